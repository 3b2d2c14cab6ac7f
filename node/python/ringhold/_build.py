"""Makes a node's binary of a Rust file with actor types, in a cargo project that the user need not see."""

import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import _binary
from .errors import Error

REPOSITORY = "https://github.com/ringhold/ringhold"
# `deploy/packages/wheel` writes it.
COMMIT_FILE = _binary.PACKAGED.with_name("commit")

_NOT_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|\br(#*)".*?"\1|"(?:\\.|[^"\\])*"|'\\?.'""", re.DOTALL)
_ACTOR = re.compile(r"#\[\s*(?:ringhold\s*::\s*)?actor\b[^\]]*\]\s*(?:#\[[^\]]*\]\s*)*(pub\b[^m]*)?mod\s+([\w#]+)")
_MAIN = re.compile(r"\bfn\s+main\s*\(\s*\)")
_PROGRESS = re.compile(r" +(Compiling|Updating|Locking|Adding|Downloading|Downloaded|Blocking|Finished) ")

_MANIFEST = """\
[package]
name = "{name}"
edition = "2024"

[[bin]]
name = "{name}"
path = {main}

[dependencies]
ringhold = {{ path = {ringhold}, default-features = false }}

[profile.dev]
debug = false
incremental = false

[workspace]
"""

_MAIN_RS = """\
#[path = {path}]
pub mod actors;
pub use actors::*;

fn main() -> std::process::ExitCode {{
    let mut registry = ringhold::Registry::new();
{registrations}
    ringhold::cli::main(registry)
}}
"""


def build(
    path: str | os.PathLike[str], /, *, release: bool = True, source: str | os.PathLike[str] | None = None
) -> Path:
    """Compiles a Rust file with `#[ringhold::actor]` modules, and returns the binary for `start(binary=…)`.

    The first build compiles Ringhold too, which takes minutes. A file with a `main` registers its own types.

    Args:
        path: The Rust file.
        release: Whether to optimise.
        source: A clone of Ringhold's repository. By default RINGHOLD_SOURCE, or else the commit that this package was
            made of, which git fetches once.

    Raises:
        Error: The file is missing, has no actor type or does not compile; or cargo or Ringhold's source is missing.
    """
    file = Path(path).expanduser().resolve()
    main = _main(file)
    cargo = shutil.which("cargo") or shutil.which(Path.home() / ".cargo" / "bin" / "cargo")
    if cargo is None:
        raise Error(f"`{file}` cannot be built: there is no `cargo` on PATH. Install Rust: https://rustup.rs")
    cache = _binary.cache()
    clone = _clone(source or os.environ.get("RINGHOLD_SOURCE"), cache)

    # All projects share one target directory, so each binary needs a unique name.
    digest = hashlib.sha256(bytes(file) + b"\0" + bytes(clone)).hexdigest()[:12]
    name = f"actors-{re.sub(r'[^A-Za-z0-9]', '-', file.stem)[:40]}-{digest}"
    project = cache / "projects" / name
    target = Path(os.environ.get("CARGO_TARGET_DIR") or cache / "target").absolute()
    with _locked(project):
        if main:
            _write(project / "main.rs", main)
        root = _quoted("main.rs" if main else file)
        _write(project / "Cargo.toml", _MANIFEST.format(name=name, main=root, ringhold=_quoted(clone / "node")))
        # Cargo trims its copy, so another copy tells when the clone's has changed.
        if (lock := clone / "Cargo.lock").exists() and _write(project / "source.lock", lock.read_text("utf-8")):
            shutil.copyfile(lock, project / "Cargo.lock")
        command = [cargo, "build", "--color=never", "--message-format=json-render-diagnostics"]
        return _compile([*command, f"--target-dir={target}", *(["--release"] if release else [])], project, file)


def _main(file: Path) -> str | None:
    """Returns a program that registers the file's actor types, or None if the file is a program."""
    try:
        code = _NOT_CODE.sub(" ", file.read_text("utf-8"))
    except OSError as error:
        raise Error(f"`{file}` cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise Error(f"`{file}` is not text in UTF-8: name a file of Rust source") from None
    if _MAIN.search(code):
        return None
    actors = _ACTOR.findall(code)
    if not actors:
        raise Error(f"`{file}` has no actor type: write `#[ringhold::actor] pub mod NAME {{ … }}` in it")
    for public, name in actors:
        if not public:
            raise Error(f"the actor type `{name}` in `{file}` is private: write `pub mod {name}`")
    line = '    registry.register::<actors::{}::Actor>().expect("the actor types have distinct names");'
    return _MAIN_RS.format(path=_quoted(file), registrations="\n".join(line.format(name) for _, name in actors))


def _clone(named: str | os.PathLike[str] | None, cache: Path) -> Path:
    """Returns the directory with Ringhold's source."""
    advice = f"`git clone {REPOSITORY}`, and name the clone with `source=` or RINGHOLD_SOURCE"
    if named:
        clone = Path(named).expanduser().resolve()
        if not (clone / "node" / "Cargo.toml").is_file():
            raise Error(f"`{clone}` is not a clone of Ringhold, because it has no node/Cargo.toml: {advice}")
        return clone
    if not COMMIT_FILE.exists():
        raise Error(f"building actor types needs Ringhold's source: {advice}")
    commit = COMMIT_FILE.read_text().strip()
    clone = cache / "source" / commit
    with _locked(clone.parent):
        if not clone.exists():
            with tempfile.TemporaryDirectory(dir=clone.parent) as folder:
                (new := Path(folder, "new")).mkdir()
                for step in ["init"], ["fetch", "--depth=1", REPOSITORY, commit], ["checkout", commit]:
                    _git(step, new, advice)
                new.rename(clone)
    return clone


def _git(arguments: list[str], folder: Path, advice: str) -> None:
    # Variables such as GIT_DIR, which hooks run with, would lead git to the user's repository.
    environment = {
        key: value for key, value in os.environ.items() if key not in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")
    }
    try:
        subprocess.run(
            ["git", *arguments],
            cwd=folder,
            env={**environment, "GIT_TERMINAL_PROMPT": "0"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=True,
        )
    except (OSError, subprocess.CalledProcessError) as error:
        why = error if isinstance(error, OSError) else error.stderr.decode(errors="replace").strip()
        raise Error(f"git cannot fetch Ringhold's source: {why}\nInstead, {advice}") from None


def _compile(command: list[str], project: Path, file: Path) -> Path:
    said, announced = [], False
    with (
        tempfile.TemporaryFile() as artifacts,
        subprocess.Popen(
            command, cwd=project, stdin=subprocess.DEVNULL, stdout=artifacts, stderr=subprocess.PIPE
        ) as cargo,
    ):
        try:
            for raw in cargo.stderr or ():
                line = raw.decode(errors="replace")
                if not _PROGRESS.match(line):
                    said.append(line)
                elif not announced and "Compiling" in line and project.name not in line:
                    print(f"Compiling Ringhold for {file.name}. This takes minutes, once.", file=sys.stderr)
                    announced = True
        except BaseException:
            cargo.kill()
            raise
        if cargo.wait() != 0:
            raise Error(f"`{file}` cannot be built:\n{''.join(said).rstrip()}")
        artifacts.seek(0)
        messages = [json.loads(line) for line in artifacts if line.startswith(b"{")]
    sys.stderr.writelines(said)
    return Path([message["executable"] for message in messages if message.get("executable")][-1])


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Creates a directory, and locks it against other builds."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        lock = (folder / "lock").open("w")
    except OSError as error:
        raise Error(f"cannot write `{folder}`: {error.strerror}. Set XDG_CACHE_HOME to move it") from None
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _write(file: Path, text: str) -> bool:
    """Writes a file unless it has this text, because cargo goes by its time. Returns whether it wrote."""
    if file.exists() and file.read_text("utf-8") == text:
        return False
    file.write_text(text, "utf-8")
    return True


def _quoted(path: Path | str) -> str:
    """Returns a string literal of both TOML and Rust."""
    return json.dumps(str(path), ensure_ascii=False)
