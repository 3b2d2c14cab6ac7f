#!/usr/bin/env python3
"""Makes a directory equal to the checkout in the current directory, without the files that git ignores.

.ci/mirror.py DIRECTORY

Cargo compares modification times. So a file with the same content is not touched, and any other gets the present time.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path


def content(path: Path) -> Path | tuple[bool, bytes] | None:
    """Returns the target of a link, or the executable bit and the bytes of a file."""
    if path.is_symlink():
        return path.readlink()
    return (bool(path.stat().st_mode & 0o100), path.read_bytes()) if path.is_file() else None


def remove_others(directory: Path, files: set[Path]) -> None:
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            remove_others(path, files)
            if not any(path.iterdir()):
                path.rmdir()
        elif path not in files:
            path.unlink()


def mirror(directory: Path) -> None:
    link = directory / ".git"
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()) and not link.is_file():
        sys.exit(f"cannot mirror the checkout: {directory} contains other files. Change RINGHOLD_CI_TARGET")
    # The checks list files and read commits with git.
    link.write_bytes(b"gitdir: " + subprocess.check_output(["git", "rev-parse", "--absolute-git-dir"]))

    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
    files = [path for path in map(Path, os.fsdecode(listed).split("\0")) if path.is_symlink() or path.is_file()]
    remove_others(directory, {link, *(directory / path for path in files)})
    for path in files:
        copy = directory / path
        if content(copy) != content(path):
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.unlink(missing_ok=True)
            shutil.copy(path, copy, follow_symlinks=False)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    mirror(Path(sys.argv[1]))
