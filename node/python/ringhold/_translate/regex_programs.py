"""Compiles a regular expression to a table of integers, which a handler runs with backtracking.

An instruction is an operation and two operands. Jumps are relative. A set of characters is two offsets into the table,
for ASCII and for the rest. Each leads to a count, and to the code points at which the set begins and ends in turn.
"""

from __future__ import annotations

import enum
import functools
import itertools
import re
import sys
from typing import NamedTuple

from .._schema.source import Unsupported

GROUPS_MAX = 9
_INSTRUCTIONS_MAX = 2000
_TOKEN = re.compile(
    r"\[\^?+\]?+(?:\\.|[^\]\\])*\]|\\(?:x..|u....|U........|N\{.*?\}|.)|\(\?(?::|P<\w+>|)"
    r"|(?:[*+?]|\{(?:[0-9]+|[0-9]*,[0-9]*)\})[?+]?|.",
    re.DOTALL,
)
_REPEATS = {"*": "0,", "+": "1,", "?": "0,1"}


class _Op(enum.IntEnum):
    CHARACTER = 0
    WORD_EDGE = 1
    CHOICE = 2
    JUMP = 3
    SAVE = 4
    START = 5
    """Its operand is 1 if any line counts."""
    END = 6
    """Its operand is 1 if any line counts, and 2 if a final line break is ignored."""
    DONE = 7


_Edges = tuple[int, ...]
_Instruction = tuple[_Op, int | _Edges, int | _Edges]


class _Part(NamedTuple):
    code: list[_Instruction]
    may_be_empty: bool
    groups: frozenset[int] = frozenset()
    """Those that every match sets."""


class Program(NamedTuple):
    table: tuple[int, ...]
    certain_groups: frozenset[int]


@functools.lru_cache
def compiled(pattern: re.Pattern[str]) -> Program:
    if pattern.groups > GROUPS_MAX or pattern.flags & re.VERBOSE or not isinstance(pattern.pattern, str):
        raise Unsupported(f"a pattern is text with up to {GROUPS_MAX} groups, and without `re.VERBOSE`: simplify it")
    whole = _Parser(pattern).group(0)
    code = [*whole.code, (_Op.DONE, 0, 0)]
    lists: list[int] = []
    offsets: dict[_Edges, int] = {}
    for operand in itertools.chain.from_iterable(code):
        if isinstance(operand, tuple) and operand not in offsets:
            offsets[operand] = 3 * len(code) + len(lists)
            lists += [len(operand), *operand]
    # The first 64 choices remember their failures. Without that, nested loops would take exponential time.
    choices = [at for at, each in enumerate(code) if each[0] == _Op.CHOICE]
    choices.sort(key=lambda at: all(isinstance(jump, int) and jump > 0 for jump in code[at][1:]))
    bits = {at: number for number, at in enumerate(choices)}
    table: list[int] = []
    for at, (op, *operands) in enumerate(code):
        table += [op + 8 * bits.get(at, 0), *(offsets[it] if isinstance(it, tuple) else it for it in operands)]
    return Program((*table, *lists), whole.groups)


@functools.lru_cache(maxsize=1024)
def _characters(atom: str, flags: int) -> tuple[_Edges, _Edges]:
    """Lets `re` say which characters an atom matches."""
    runs = re.compile(f"(?:{atom})+", flags)
    everything = _all_characters()
    low, high = (runs.finditer(everything, *bounds) for bounds in ((0, 128), (128, len(everything))))
    return tuple(edge for run in low for edge in run.span()), tuple(edge for run in high for edge in run.span())


@functools.cache
def _all_characters() -> str:
    return "".join(map(chr, range(sys.maxunicode + 1)))


class _Parser:
    """`re` has accepted the pattern, so its syntax is valid."""

    def __init__(self, pattern: re.Pattern[str]) -> None:
        self._flags = pattern.flags
        self._tokens = _TOKEN.findall(re.sub(r"^\(\?[aimsu]+\)", "", pattern.pattern))[::-1]
        self._numbers = itertools.count(1)

    def group(self, number: int) -> _Part:
        inner = self._alternatives()
        code = [(_Op.SAVE, 2 * number, 0), *inner.code, (_Op.SAVE, 2 * number + 1, 0)]
        return _Part(code, inner.may_be_empty, inner.groups | {number})

    def _alternatives(self) -> _Part:
        """Reads up to the end of the group, and including it."""
        first = _Part([], True)
        while (token := self._tokens.pop() if self._tokens else ")") not in ("|", ")"):
            part = self._repeated(self._atom(token))
            first = _Part(first.code + part.code, first.may_be_empty and part.may_be_empty, first.groups | part.groups)
            _check_size(len(first.code))
        if token == ")":
            return first
        rest = self._alternatives()
        code = [(_Op.CHOICE, 1, len(first.code) + 2), *first.code, (_Op.JUMP, len(rest.code) + 1, 0), *rest.code]
        _check_size(len(code))
        return _Part(code, first.may_be_empty or rest.may_be_empty)

    def _atom(self, token: str) -> _Part:
        if token == "(?" or re.fullmatch(r"\\[0-9B]", token):
            raise Unsupported("a pattern cannot have lookarounds, references, `\\B` or local flags: use two patterns")
        if token.startswith("("):
            return self._alternatives() if token == "(?:" else self.group(next(self._numbers))
        has_lines = bool(self._flags & re.MULTILINE)
        edges = {"^": (_Op.START, has_lines), "$": (_Op.END, 2 - has_lines), r"\A": (_Op.START, 0)}
        edges |= dict.fromkeys((r"\Z", r"\z"), (_Op.END, 0))
        if token in edges:
            return _Part([(edges[token][0], int(edges[token][1]), 0)], True)
        if token == r"\b":
            return _Part([(_Op.WORD_EDGE, *_characters(r"\w", self._flags & re.ASCII))], True)
        return _Part([(_Op.CHARACTER, *_characters(token, self._flags))], False)

    def _repeated(self, part: _Part) -> _Part:
        if not (found := re.fullmatch(r"(?:([*+?])|\{(.+)\})([?+]?)", self._tokens[-1] if self._tokens else "")):
            return part
        self._tokens.pop()
        bounds = (_REPEATS.get(found[1]) or found[2]).split(",")
        least, most = int(bounds[0] or 0), int(bounds[-1]) if bounds[-1] else None
        if found[3] == "+" or (part.may_be_empty and most != 1):
            raise Unsupported("a pattern cannot repeat possessively, or repeat what may be empty: simplify it")
        size = len(part.code)
        _check_size((size + 1) * max(least, most or 0))

        def choice(more: int, done: int) -> _Instruction:
            return (_Op.CHOICE, done, more) if found[3] else (_Op.CHOICE, more, done)

        if most is None:
            code = [*[choice(1, size + 2)] * (least == 0), *part.code * max(least, 1), choice(-size, 1)]
        else:
            code = part.code * least
            for left in range(most - least, 0, -1):
                code += [choice(1, left * (size + 1)), *part.code]
        return _Part(code, part.may_be_empty or least == 0, part.groups if least else frozenset())


def _check_size(instructions: int) -> None:
    if instructions > _INSTRUCTIONS_MAX:
        raise Unsupported("this pattern is too long, counting its repeats: write `+` and test the length")
