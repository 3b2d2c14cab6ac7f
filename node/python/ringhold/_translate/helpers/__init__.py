"""Rust functions that a translation includes if it uses them.

None of them can fault, because a fault would have no line of Python. The subset has no generics over sizes, so a
call of `py_strip_64` gets a copy of `py_strip` in which `N` is 64. A second number is `M`.
"""

from __future__ import annotations

import re

from . import decimals, digests, numbers, regexes, texts

_USE = re.compile(r"\b(py_[a-z_]*[a-z](?=[_\d]*\())((?:_\d+)*)")
_TEMPLATES = {
    re.findall(r"pub fn (py_[a-z_]*[a-z])", each)[0]: each
    for module in (decimals, digests, numbers, regexes, texts)
    for each in module.SOURCE.strip().split("\n\n")
}


def lines(code: str) -> list[str]:
    """Returns the items that the code uses, directly or not."""
    found: dict[tuple[str, str], str] = {}
    waiting = [code]
    while waiting:
        for name, sizes in _USE.findall(waiting.pop()):
            if (name, sizes) not in found and name in _TEMPLATES:
                text = re.sub(r"^ *//.*\n", "", _TEMPLATES[name], flags=re.MULTILINE)
                for letter, size in zip("NM", sizes.split("_")[1:], strict=False):
                    text = re.sub(rf"(?<![A-Za-z]){letter}(?![A-Za-z])", size, text)
                found[name, sizes] = text
                waiting.append(text)
    return [line.strip() for key in sorted(found) for line in found[key].splitlines()]
