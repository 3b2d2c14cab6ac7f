#!/usr/bin/env python3
"""Carries modification times from one checkout to the next, so that cargo rebuilds only the crates that have changed.

.ci/mtimes.py save FILE       records the content and the time of each file and directory
.ci/mtimes.py restore FILE    sets the recorded time wherever the content is the same
"""

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path


def digests() -> dict[str, str]:
    """Hashes each file, and the names in each directory: a build script may depend on a directory."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    files = [path for path in map(Path, listed.split("\0")) if path.is_file()]
    contents = {path: path.read_bytes() for path in files}
    for directory in {parent for path in files for parent in path.parents}:
        contents[directory] = "\0".join(sorted(os.listdir(directory))).encode()
    return {str(path): hashlib.sha256(content).hexdigest() for path, content in contents.items()}


def save(record: Path) -> None:
    record.write_text(json.dumps({path: [digest, os.stat(path).st_mtime_ns] for path, digest in digests().items()}))


def restore(record: Path) -> None:
    recorded = json.loads(record.read_text())
    for path, digest in digests().items():
        old_digest, time_ns = recorded.get(path, (None, 0))
        if digest == old_digest:
            os.utime(path, ns=(time_ns, time_ns))
        else:
            os.utime(path)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["save", record]:
            save(Path(record))
        case ["restore", record]:
            restore(Path(record))
        case _:
            sys.exit(__doc__)
