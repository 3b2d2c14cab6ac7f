"""Rust functions that a translation includes if it uses them.

None of them can fault, because a fault would have no line of Python. The subset has no generics over sizes, so a
call of `py_strip_64` gets a copy of `py_strip` in which `N` is 64. A second number is `M`.

The size 0 stands for a `String`. A template with that size in its name replaces the general one, in which a line that
begins with `@Text` or `@String` is only for that type of `Text<N>`. `OFFSET` is an integer for a position in it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from ..._schema.types import GROWS
from . import decimals, digests, numbers, regexes, texts

_CALL = re.compile(r"\bpy_([a-z_]*[a-z])((?:_\d+)*)\(")
_TEMPLATES = {
    re.findall(r"pub fn (py_[a-z_]*[a-z](?:_0)*)", each)[0]: re.sub(r"^ *//.*\n", "", each, flags=re.MULTILINE)
    for module in (decimals, digests, numbers, regexes, texts)
    for each in module.SOURCE.strip().split("\n\n")
}


class Helper(NamedTuple):
    """A copy of a template."""

    template: str
    sizes: tuple[int, ...]

    @property
    def name(self) -> str:
        return "_".join(["py", self.template, *(str(size % GROWS) for size in self.sizes)])

    def callees(self) -> Iterable[Helper]:
        for template, sizes in _CALL.findall("\n".join(self.lines())):
            yield Helper(template, tuple(int(each) or GROWS for each in sizes.split("_")[1:]))

    def lines(self) -> list[str]:
        own, other = ("String", "Text") if self.sizes[:1] == (GROWS,) else ("Text", "String")
        template = _TEMPLATES.get(self.name) or _TEMPLATES[f"py_{self.template}"]
        text = re.sub(rf"(?m)^ *@{other} .*\n|@{own} ", "", template)
        text = text.replace("OFFSET", "i32" if own == "String" else "i16")
        for letter, size in zip("NM", self.sizes, strict=False):
            text = re.sub(rf"(?<![A-Za-z]){letter}(?![A-Za-z])", str(size % GROWS), text)
        return [line.strip() for line in text.replace("Text<0>", "String").splitlines()]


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
