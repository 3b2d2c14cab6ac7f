"""`ringhold deploy FILE.py`: translates the file, and passes the translation to the binary's command."""

import contextlib
import json
import subprocess
import sys
import tempfile
import tokenize
from pathlib import Path

from . import _binary, _source_file
from ._translate import SOURCE_BYTES_MAX, Edits, translate
from .errors import Error

# `ringhold program source --python` reads the original file from these comments.
_PYTHON_LINE = "//@ python "
_INTERRUPTED = 130


def main(arguments: list[str], file_at: int, connection: list[str], edits: Edits) -> int:
    """Runs the command, and returns its exit code. `connection` has the options that select the cluster."""
    file = Path(arguments[file_at])
    try:
        binary = _binary.find()
        # The file's own output must not mix with the result.
        with contextlib.redirect_stdout(sys.stderr):
            classes = _source_file.classes_of(file)
        command = [str(binary), "--json", *connection, "actor", "types"]
        listed = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        # Nodes that cannot start their revision list no types, and still accept a deploy.
        running = _source_file.message_names(json.loads(listed.stdout)) if listed.returncode == 0 else {}
        translation = translate(classes, running=running, edits=edits)
        implied = [f"--drop={path}" for path in translation.implied.drop]
        implied += [f"--rename={path}={name}" for path, name in translation.implied.rename.items()]
        with tempfile.TemporaryDirectory(prefix="ringhold-") as folder:
            translated = Path(folder, file.with_suffix(".rs").name)
            _source_file.write(translation, translated, binary)
            translated.write_text(_with_python(translation.text, file), "utf-8")
            arguments = [*arguments[:file_at], str(translated), *arguments[file_at + 1 :]]
            return subprocess.run([binary, "deploy", *implied, *arguments], check=False).returncode
    except (Error, OSError) as error:
        return _source_file.report(error, "--json" in arguments)
    except KeyboardInterrupt:
        return _INTERRUPTED


def _with_python(text: str, file: Path) -> str:
    with tokenize.open(file) as lines:
        whole = text + "".join(f"{_PYTHON_LINE}{line}" for line in lines)
    if len(whole.encode()) <= SOURCE_BYTES_MAX:
        return whole
    print(f"note: the cluster keeps only the translation, because {file} is too large", file=sys.stderr)
    return text
