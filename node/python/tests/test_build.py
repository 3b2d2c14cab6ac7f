"""Binaries with actor types of one's own."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import ringhold
from ringhold import _build

CLONE = Path(__file__).parents[3]
COUNTER_V2 = Path(__file__).with_name("counter_v2.rs").read_text()

METERS = """\
//! Not an actor type: #[ringhold::actor] pub mod nothing, and no fn main() either.
#[ringhold::shared]
pub mod tariff {
    pub const FACTOR: u64 = 2;
}

#[ringhold::actor]
pub mod meter {
    use super::tariff::*;
    pub struct State { pub total: u64 }
    pub enum Message { Used { amount: u64 } }
    pub enum Reply { Total { total: u64 } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Used { amount } = message;
        state.total += amount * FACTOR;
        ctx.reply(Reply::Total { total: state.total });
    }
}

#[ringhold::actor(threads_per_actor = 1)]
/// Does nothing.
#[allow(unused)]
pub mod idle {
    pub struct State { pub nothing: u8 }
    pub enum Message { Wake }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}
"""

MAIN = """
fn main() -> std::process::ExitCode {
    let mut registry = ringhold::Registry::new();
    registry.register::<meter::Actor>().unwrap();
    ringhold::cli::main(registry)
}
"""


def build(file):
    return ringhold.build(file, source=CLONE, release=False)


def cached(name, text):
    """Writes a file with the same path in every run, so that the cache does not grow."""
    file = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ringhold", name)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


@pytest.mark.cargo
def test_an_upgrade_keeps_the_old_layout_working_and_adds_types(tmp_path):
    binary = build(cached("counter and meters.rs", METERS + COUNTER_V2))
    with ringhold.start(data_dir=tmp_path) as before:
        cluster = ringhold.connect(before.address, data_dir=tmp_path, timeout=60)
        counter = cluster.actors("counter")
        assert counter[1].ask("Add", amount=5).count == 5
    command = [binary, "node", "start", "--listen", before.address, "--data-dir", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:
        try:
            with cluster:
                assert counter[1].ask("Add", amount=2).count == 7
                assert counter[1].state().total == 7
                assert cluster.actors("meter")[1].ask("Used", amount=5).total == 10
                with pytest.raises(ringhold.UnknownType, match="no actor type `account`"):
                    cluster.actors("account")[1].ask("Read")
        finally:
            node.kill()


@pytest.mark.cargo
def test_a_file_is_built_once_and_again_after_each_edit():
    file = cached("my meters.rs", METERS)
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(build, [file, file])
    made = first.stat().st_mtime_ns
    assert first == second == build(file) and first.stat().st_mtime_ns == made
    with ringhold.start(binary=first) as cluster:
        assert cluster.actors("meter")[1].ask("Used", amount=5).total == 10
        cluster.actors("idle")

    file.write_text(METERS.replace("state.total +=", "state.totl +="))
    with pytest.raises(ringhold.Error, match=r"ringhold/my meters\.rs:15:"):
        build(file)

    file.write_text(METERS.replace("= 2;", "= 3;") + MAIN)
    with ringhold.start(binary=build(file)) as cluster:
        assert cluster.actors("meter")[1].ask("Used", amount=5).total == 15
        with pytest.raises(ringhold.UnknownType):
            cluster.actors("idle")


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (None, "No such file"),
        (b"\xff\xfe", "not text"),
        (b"// #[ringhold::actor] pub mod a {}\npub mod b {}", "has no actor type"),
        (b"#[ringhold::actor]\nmod meter {}", "write `pub mod meter`"),
    ],
)
def test_a_wrong_file_says_what_to_do(tmp_path, text, says):
    if text is not None:
        (tmp_path / "a.rs").write_bytes(text)
    with pytest.raises(ringhold.Error, match=says):
        build(tmp_path / "a.rs")


def test_missing_source_or_cargo_says_how_to_get_it(tmp_path, monkeypatch):
    file = Path(__file__).with_name("actors.rs")
    with pytest.raises(ringhold.Error, match="is not a clone of Ringhold"):
        ringhold.build(file, source=tmp_path)
    monkeypatch.delenv("RINGHOLD_SOURCE", raising=False)
    monkeypatch.setattr(_build, "COMMIT_FILE", tmp_path / "none")
    with pytest.raises(ringhold.Error, match="git clone .* RINGHOLD_SOURCE"):
        ringhold.build(file)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(ringhold.Error, match="Install Rust"):
        build(file)


def test_the_commit_of_the_wheel_is_fetched_once(tmp_path, monkeypatch):
    origin = tmp_path / "origin"
    origin.mkdir()

    def git(*arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", "-C", origin, *identity, *arguments], text=True)

    git("init", "-q")
    for text in "released", "later":
        (origin / "file").write_text(text)
        git("add", "file")
        git("commit", "-qm", text)
    monkeypatch.setattr(_build, "REPOSITORY", origin.as_uri())
    monkeypatch.setattr(_build, "COMMIT_FILE", tmp_path / "commit")

    (tmp_path / "commit").write_text("1" * 40)
    with pytest.raises(ringhold.Error, match="git cannot fetch"):
        _build._clone(None, tmp_path)
    (tmp_path / "commit").write_text(git("rev-parse", "HEAD~"))
    clone = _build._clone(None, tmp_path)
    assert (clone / "file").read_text() == "released"
    origin.rename(tmp_path / "gone")
    assert _build._clone(None, tmp_path) == clone
