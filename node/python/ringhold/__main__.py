"""`python -m ringhold` and the script `ringhold`: the binary's command line, and the commands that need Python."""

import os
import signal
import sys
from pathlib import Path

from . import _binary, _deploy_command, _source_file
from ._translate import Edits
from .errors import Error

# The binary's global options that take a value.
_WITH_VALUE = ("--address", "--config", "--data-dir", "--deadline", "--tls")
_OF_DEPLOY_WITH_VALUE = ("--drop", "--rename", "--wait")


def _command_position(arguments: list[str]) -> int:
    """Skips the global options before the command."""
    at = 0
    while at < len(arguments) and arguments[at].startswith("-"):
        at += 2 if arguments[at] in _WITH_VALUE else 1
    return at


def _deploy_python(arguments: list[str]) -> None:
    """Exits after deploying, if the arguments beside `deploy` name a Python file."""
    edits = Edits()
    connection, file_at, at = [], None, 0
    while at < len(arguments):
        length = 2 if arguments[at] in (*_WITH_VALUE, *_OF_DEPLOY_WITH_VALUE) else 1
        option, _, value = "=".join(arguments[at : at + length]).partition("=")
        if option in _WITH_VALUE:
            connection += arguments[at : at + length]
        elif option == "--drop":
            edits.drop.append(value)
        elif option == "--rename":
            path, _, name = value.partition("=")
            edits.rename[path] = name
        elif arguments[at].endswith(".py") and not arguments[at].startswith("-"):
            file_at = at
        at += length
    if file_at is not None:
        sys.exit(_deploy_command.main(arguments, file_at, connection, edits))


def main() -> None:
    arguments = sys.argv[1:]
    at = _command_position(arguments)
    if arguments[at : at + 1] == ["sql"]:
        from . import _sql

        sys.exit(_sql.main(arguments[:at] + arguments[at + 1 :]))
    if arguments[at : at + 1] == ["translate"]:
        sys.exit(_source_file.main(arguments[:at] + arguments[at + 1 :]))
    if arguments[at : at + 1] == ["deploy"]:
        _deploy_python(arguments[:at] + arguments[at + 1 :])
    try:
        binary = _binary.find()
        if binary.resolve() == Path(sys.argv[0]).resolve():
            raise Error(f"RINGHOLD_BINARY names `{binary}`, the script that looks for the binary: unset it")
        # Python ignores this signal, and the binary would inherit that.
        signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
        os.execv(binary, ["ringhold", *arguments])
    except (Error, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
