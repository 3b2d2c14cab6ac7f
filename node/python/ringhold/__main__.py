"""`python -m ringhold` and the script `ringhold`: the binary's command line, and `sql`."""

import os
import signal
import sys
from pathlib import Path

from . import _binary
from .errors import Error


def main() -> None:
    arguments = sys.argv[1:]
    if arguments[:1] == ["sql"]:
        from . import _sql

        sys.exit(_sql.main(arguments[1:]))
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
