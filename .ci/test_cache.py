"""Tests the shared build on a small crate: it compiles every change, and nothing else."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

import pytest


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.setenv("RINGHOLD_CI_TARGET", str(tmp_path / "cache"))
    path = tmp_path / "first clone"
    subprocess.run(["cargo", "new", "-q", "--vcs=git", "--name=small", path], check=True)
    shutil.copytree(Path(__file__).parent, path / ".ci")
    (path / "src/main.rs").write_text('fn main() { print!("{}", include_str!("word")) }')
    (path / "src/word").write_text("one")
    subprocess.run(["git", "add", "."], cwd=path, check=True)
    assert run(path).stdout == "one"
    return path


def run(checkout, **variables):
    command = [checkout / ".ci/cargo", "run"]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)


def test_a_fresh_clone_compiles_nothing(checkout, tmp_path):
    ran = run(shutil.copytree(checkout, tmp_path / "second", copy_function=shutil.copy))
    assert ran.stdout == "one"
    assert "Compiling" not in ran.stderr


def test_a_change_with_an_old_time_is_compiled(checkout):
    (checkout / "src/word").write_text("two")
    os.utime(checkout / "src/word", (0, 0))
    assert run(checkout).stdout == "two"


def test_a_deleted_file_fails_the_build(checkout):
    (checkout / "src/word").unlink()
    assert run(checkout).returncode == 101


def test_a_directory_can_replace_a_file(checkout):
    (checkout / "src/word").unlink()
    (checkout / "src/word").mkdir()
    (checkout / "src/word/new").write_text("two")
    (checkout / "src/main.rs").write_text('fn main() { print!("{}", include_str!("word/new")) }')
    assert run(checkout).stdout == "two"


def test_the_lock_file_reaches_the_checkout(checkout):
    assert 'name = "small"' in (checkout / "Cargo.lock").read_text()


@pytest.mark.parametrize(("stale", "compiles"), [("incremental/stale", False), ("build/stale", True)])
def test_builds_over_the_limit_are_deleted(checkout, tmp_path, stale, compiles):
    path = tmp_path / "cache/target/debug" / stale
    path.write_bytes(os.urandom(41 << 20))
    ran = run(checkout, RINGHOLD_CI_BUILDS_MIB="40")
    assert (ran.stdout, path.exists(), "Compiling" in ran.stderr) == ("one", False, compiles)


def test_the_files_of_a_running_check_do_not_change(checkout, tmp_path):
    (checkout / "src/word").write_text("two")
    with (tmp_path / "cache/run.lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "another run" in run(checkout).stderr
    assert (tmp_path / "cache/source/src/word").read_text() == "one"


def test_a_directory_with_other_files_is_refused(checkout, tmp_path):
    notes = tmp_path / "home/source/notes"
    notes.parent.mkdir(parents=True)
    notes.touch()
    assert "contains other files" in run(checkout, RINGHOLD_CI_TARGET=str(tmp_path / "home")).stderr
    assert notes.exists()


def test_a_library_is_compiled_again_only_for_another_source_or_option(tmp_path):
    calls, compiler = tmp_path / "calls", tmp_path / "c++"
    # Its arguments are `-shared OPTION -o LIBRARY SOURCE`. It refuses an empty source.
    compiler.write_text(f'#!/bin/sh\necho >>"{calls}"\ntest -s "$5" && echo "$2 $(cat "$5")" >"$4"\n')
    compiler.chmod(0o755)
    variables = os.environ | {"RINGHOLD_CI_CXX": str(compiler), "RINGHOLD_COMPILED": str(tmp_path)}

    def build(name, option, text):
        source, library = tmp_path / f"{name}.cpp", tmp_path / f"{name}.so"
        source.write_text(text)
        command = [Path(__file__).with_name("cached-c++"), "-shared", option, "-o", library, source]
        has_passed = subprocess.run(command, env=variables, check=False).returncode == 0
        return library.read_text().strip() if has_passed else None, len(calls.read_text())

    assert build("a", "-O1", "one") == ("-O1 one", 1)
    assert build("b", "-O1", "one") == ("-O1 one", 1)
    assert build("c", "-O1", "two") == ("-O1 two", 2)
    assert build("d", "-O2", "two") == ("-O2 two", 3)
    assert [build("e", "-O1", ""), build("e", "-O1", "")] == [(None, 4), (None, 5)]
