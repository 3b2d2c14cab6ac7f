"""Translates classes of actors to the Rust subset that nodes compile.

A handler gives CPython's result or faults. So the translator refuses what it cannot reproduce, and adds a check
wherever CPython would raise or a number would leave 64 bits.

Every expression becomes statements, which do all that can fault or has an effect, and a `Value`, which is free of both.
Read `code` first, then `values`, `expressions` and `statements`. `program` assembles the file.
"""

from .code import Site
from .edits import Edits
from .program import HEADER, SOURCE_BYTES_MAX, Translation, translate

__all__ = ["HEADER", "SOURCE_BYTES_MAX", "Edits", "Site", "Translation", "translate"]
