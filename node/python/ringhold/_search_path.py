"""Keeps the user's files from hiding standard modules under `python -m ringhold`. The package imports this first."""

import os
import sys

# While Python imports the package of `-m`, the first argument is `-m`, and the others are those after the module.
_IS_COMMAND = sys.argv[:1] == ["-m"] and sys.orig_argv[-len(sys.argv) :][:1] in (["ringhold"], ["-mringhold"])

# Python has put the current directory first, unless that directory has been removed.
if _IS_COMMAND and not sys.flags.safe_path and os.path.isdir(sys.path[0]) and os.path.samefile(sys.path[0], "."):
    sys.path.append(sys.path.pop(0))
