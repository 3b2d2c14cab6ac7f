"""Rust functions that a translation includes if it uses them.

None of them can fault, because a fault would have no line of Python. The subset has no generics over sizes, so a
call of `py_strip_64` gets a copy of `py_strip` in which `N` is 64. A second number is `M`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from . import decimals, digests, numbers, regexes, texts

# A call in a template. Its sizes are numbers, or the template's own.
_CALL = re.compile(r"\bpy_([a-z_]*[a-z])((?:_(?:\d+|N|M))*)\(")
_TEMPLATES = {
    re.findall(r"pub fn py_([a-z_]*[a-z])", each)[0]: re.sub(r"^ *//.*\n", "", each, flags=re.MULTILINE)
    for module in (decimals, digests, numbers, regexes, texts)
    for each in module.SOURCE.strip().split("\n\n")
}


class Helper(NamedTuple):
    """A copy of a template."""

    template: str
    sizes: tuple[int, ...]

    @property
    def name(self) -> str:
        return "_".join(["py", self.template, *map(str, self.sizes)])

    def callees(self) -> Iterable[Helper]:
        own = dict(zip("NM", self.sizes, strict=False))
        for template, sizes in _CALL.findall(_TEMPLATES[self.template]):
            yield Helper(template, tuple(own[each] if each in own else int(each) for each in sizes.split("_")[1:]))

    def lines(self) -> list[str]:
        text = _TEMPLATES[self.template]
        for letter, size in zip("NM", self.sizes, strict=False):
            text = re.sub(rf"(?<![A-Za-z]){letter}(?![A-Za-z])", str(size), text)
        return [line.strip() for line in text.splitlines()]


def lines(called: Iterable[Helper]) -> list[str]:
    """Returns the definitions of these functions, and of all that they call."""
    found: set[Helper] = set()
    waiting = list(called)
    while waiting:
        if (helper := waiting.pop()) not in found:
            found.add(helper)
            waiting += helper.callees()
    ordered = sorted(found, key=lambda each: (each.template, each.name))
    return [line for helper in ordered for line in helper.lines()]
