"""`python -m ringhold` and the script `ringhold`: the binary's command line, `sql` and `translate`."""

import os
import signal
import sys
from pathlib import Path

from . import _binary, _source_file
from .errors import Error

# The binary's global options that take a value.
_WITH_VALUE = ("--address", "--config", "--data-dir", "--deadline", "--tls")


def _command_position(arguments: list[str]) -> int:
    """Skips the global options before the command."""
    at = 0
    while at < len(arguments) and arguments[at].startswith("-"):
        at += 2 if arguments[at] in _WITH_VALUE else 1
    return at


def main() -> None:
    arguments = sys.argv[1:]
    at = _command_position(arguments)
    if arguments[at : at + 1] == ["sql"]:
        from . import _sql

        sys.exit(_sql.main(arguments[:at] + arguments[at + 1 :]))
    if arguments[at : at + 1] == ["translate"]:
        sys.exit(_source_file.main(arguments[:at] + arguments[at + 1 :]))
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
