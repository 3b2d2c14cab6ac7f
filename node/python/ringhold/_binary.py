"""Finds the program `ringhold`, which is the node and the command line."""

import os
from pathlib import Path

from .errors import Error

PACKAGED = Path(__file__).parent / "bin" / "ringhold"


def find(named: str | os.PathLike[str] | None = None) -> Path:
    """Returns the first there is of: `named`, RINGHOLD_BINARY, the package's own binary, `ringhold` on PATH."""
    if named is not None:
        return _checked(Path(named), "the binary")
    if variable := os.environ.get("RINGHOLD_BINARY"):
        return _checked(Path(variable), "RINGHOLD_BINARY")
    if PACKAGED.exists():
        return _checked(PACKAGED, "the package's binary")
    for folder in os.get_exec_path():
        if _is_native(found := Path(folder, "ringhold")):
            return found.absolute()
    raise Error(
        "this installation of the package has no binary `ringhold`, and there is none on PATH. Build one in a clone "
        "with `cargo build --release`, and set RINGHOLD_BINARY to its target/release/ringhold; or install a wheel "
        "made by deploy/packages/wheel, which includes it"
    )


def _checked(path: Path, what: str) -> Path:
    path = path.expanduser().absolute()
    if not path.is_file():
        raise Error(f"{what} `{path}` is not a file: name a built program, such as target/release/ringhold")
    if not os.access(path, os.X_OK):
        advice = "use `actors=path` or `ringhold.build(path)`" if path.suffix == ".rs" else "see `chmod +x`"
        raise Error(f"{what} `{path}` is not executable: {advice}")
    return path


def _is_native(path: Path) -> bool:
    """Tells the program from this package's script of the same name, and from shims that lead to that script."""
    try:
        with path.open("rb") as file:
            return file.read(4) == b"\x7fELF" and os.access(path, os.X_OK)
    except OSError:
        return False


def cache() -> Path:
    """Returns the user's directory for built programs and compiled kernels. Raises `RuntimeError` without a home."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "ringhold"
