"""The module `re`, for constant patterns."""

from __future__ import annotations

import ast
import contextlib
import re
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from .._schema import types as t
from .._schema.source import Unsupported
from . import regex_programs, texts
from .arguments import bind
from .code import UNKNOWN, Mismatch, Value, operation
from .scope import Scope
from .values import (
    add,
    append_text,
    constant,
    convert,
    empty,
    items_of,
    make_entries,
    make_record,
    make_tuple,
    variable_type,
)

FUNCTIONS = ("search", "match", "fullmatch", "findall", "split", "sub")
_SPANS = t.List(t.Int("i32"), 2 * (regex_programs.GROUPS_MAX + 1))
# The tables for a longer text would not fit on the stack, so it is searched as one that grows.
_TEXT_BYTES_MAX = 4096


@dataclass(frozen=True)
class Match(t.Record):
    """Its fields are the text before the match, and each group."""

    pattern: re.Pattern[str] = field(kw_only=True)

    @property
    def label(self) -> str:
        return f"Match{zlib.crc32(repr([self.pattern.pattern, self.pattern.flags, self.parts[0].rust]).encode()):08X}"

    def __str__(self) -> str:
        return f"a match of {self.pattern.pattern!r}"


def function(name: str, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    """Translates a function of `re`."""
    if name == "sub":
        nodes = bind(lambda pattern, repl, string, *, flags=0: None, node)
    elif name == "split":
        nodes = bind(lambda pattern, string, *, flags=0: None, node)
    else:
        nodes = bind(lambda pattern, string, flags=0: None, node)
    return _apply(s, name, _pattern(s, nodes.pop("pattern"), nodes.pop("flags", None)), nodes)


def call(s: Scope, name: str, node: ast.Call, pattern: re.Pattern[str]) -> Value:
    """Translates a method of a pattern."""
    if name not in FUNCTIONS:
        raise Unsupported(f"`{name}` is not supported for a pattern: write one of {', '.join(FUNCTIONS)}")
    return _apply(s, name, pattern, bind((lambda repl, string: None) if name == "sub" else (lambda string: None), node))


def _apply(s: Scope, name: str, pattern: re.Pattern[str], nodes: dict[str, ast.expr]) -> Value:
    if isinstance(repl := nodes.get("repl"), ast.Lambda) or (repl and callable(s.shared(repl))):
        raise Unsupported("a replacement cannot be a function: write constant text, or a loop over `findall`")
    given = dict(zip(nodes, s.operands(list(nodes.values())), strict=True))
    text = texts.variable(s, given["string"])
    if texts.capacity(text) > _TEXT_BYTES_MAX:
        text = s.typed(convert(s, text, t.STRING))
    if name == "sub":
        return _substituted(s, pattern, text, given["repl"].constant)
    if name in ("findall", "split"):
        return (_found if name == "findall" else _split)(s, pattern, text)
    return _match(s, pattern, text, _search(s, pattern, text, "0", str(FUNCTIONS.index(name))))


def _pattern(s: Scope, source: ast.expr, flags: ast.expr | None) -> re.Pattern[str]:
    known = s.shared(source)
    try:
        return re.compile(known if isinstance(known, re.Pattern) else s.expr(source).constant, _flags(s, flags))
    except (re.error, ValueError, OverflowError) as error:
        raise Unsupported(f"this pattern is invalid: {error}") from None
    except TypeError:
        raise Unsupported("a pattern and its flags must be constant: write them out, or use `in` for text") from None


def _flags(s: Scope, node: ast.expr | None) -> int:
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.BitOr):
        return _flags(s, node.left) | _flags(s, node.right)
    return int(node.value if isinstance(node, ast.Constant) else s.static(node)) if node else 0  # type: ignore[arg-type]


def _search(s: Scope, pattern: re.Pattern[str], text: Value, start: str, mode: str) -> str:
    table = regex_programs.compiled(pattern).table
    program = s.module.constant(str(list(table)), t.List(_SPANS.item, len(table)))
    # The subset cannot borrow a constant.
    copy = s.temporary()
    search = s.helper("search", texts.capacity(text), len(table))
    found = f"({{ let {copy} = {program}; {search}({text.code}, &{copy}, {start}, {mode}) }})"
    return s.unwrap(found, _SPANS, "OverflowError: the pattern needs too deep a search for this text").code


def _between(s: Scope, text: Value, start: str, end: str) -> Value:
    return texts.cut(s, text, operation("{} as i64", t.INT, start), operation("{} as i64", t.INT, end))


def _group(s: Scope, text: Value, spans: str, number: int) -> Value:
    """Returns empty text for a group that is not set."""
    return _between(s, text, f"{spans}[{2 * number}]", f"{spans}[{2 * number + 1}]")


def _match(s: Scope, pattern: re.Pattern[str], text: Value, spans: str) -> Value:
    certain = regex_programs.compiled(pattern).certain_groups
    groups = [(f"group_{at}", text.type if at in certain else t.Option(text.type)) for at in range(pattern.groups + 1)]
    of = s.module.declare(Match(re.Match, (("before", text.type), *groups), pattern=pattern))
    result = s.let("None", t.Option(of), mutable=True)
    with s.block(f"if {spans}[0] >= 0"):
        parts = [_between(s, text, "0", f"{spans}[0]")]
        for at in range(pattern.groups + 1):
            part = _group(s, text, spans, at)
            optional = f"({spans}[{2 * at}] >= 0).then_some({part.code})"
            parts.append(part if at in certain else s.let(optional, t.Option(text.type)))
        s.emit(f"{result.code} = Some({make_record(of, parts).code});")
    return result


@contextlib.contextmanager
def _each_match(s: Scope, pattern: re.Pattern[str], text: Value) -> Iterator[tuple[str, str]]:
    """Opens a loop. Yields the spans of a match, and a variable with the end of the last one."""
    end, mode = s.let("0", _SPANS.item, mutable=True).code, s.let("0", t.Int("u8"), mutable=True).code
    with s.block("loop"):
        spans = _search(s, pattern, text, end, mode)
        s.emit(f"if {spans}[0] < 0 {{ break; }}")
        yield spans, end
        s.emit(f"{end} = {spans}[1]; {mode} = if {spans}[0] == {end} {{ 3 }} else {{ 0 }};")


def _found(s: Scope, pattern: re.Pattern[str], text: Value) -> Value:
    item = variable_type(t.Tuple((text.type,) * pattern.groups)) if pattern.groups > 1 else text.type
    made = empty(s, of := t.Vector(item, t.GROWS))
    with _each_match(s, pattern, text) as (spans, _):
        groups = [_group(s, text, spans, at) for at in range(1, pattern.groups + 1) or [0]]
        add(s, made.code, of, convert(s, make_tuple(groups) if groups[1:] else groups[0], item).code)
    return made


def _split(s: Scope, pattern: re.Pattern[str], text: Value) -> Value:
    if pattern.groups:
        raise Unsupported("`split` cannot keep groups: write `(?:…)`, or use `findall`")
    made = empty(s, of := t.Vector(text.type, t.GROWS))
    with _each_match(s, pattern, text) as (spans, end):
        add(s, made.code, of, _between(s, text, end, f"{spans}[0]").code)
    add(s, made.code, of, _between(s, text, end, f"{text.code}.len()").code)
    return made


def _substituted(s: Scope, pattern: re.Pattern[str], text: Value, template: object) -> Value:
    if not isinstance(template, str):
        raise Unsupported("a replacement must be constant text: write it out, or use `replace`")
    pieces = re.split(r"\\(?:([1-9])(?![0-9])|g<(\w+)>)", template)
    if any("\\" in each for each in pieces[::3]):
        raise Unsupported("a replacement has only the escapes `\\1` and `\\g<name>`: write the character itself")
    references = (digit or name for digit, name in zip(pieces[1::3], pieces[2::3], strict=True))
    numbers = [_number(pattern, int(each) if each.isdecimal() else each) for each in references]
    made = s.let('""', t.STRING if template else text.type, mutable=True)
    append = partial(append_text, s, made)
    with _each_match(s, pattern, text) as (spans, end):
        append(_between(s, text, end, f"{spans}[0]"))
        append(constant(s, pieces[0]))
        for number, words in zip(numbers, pieces[3::3], strict=True):
            append(_group(s, text, spans, number))
            append(constant(s, words))
    append(_between(s, text, end, f"{text.code}.len()"))
    return made


def _number(pattern: re.Pattern[str], group: object) -> int:
    number = pattern.groupindex.get(group) if isinstance(group, str) else group
    if type(number) is not int or not 0 <= number <= pattern.groups:
        advice = "write its number or name as a constant" if group is UNKNOWN else "check its number or name"
        raise Mismatch(f"the pattern has no such group: {advice}")
    return number


def method(s: Scope, match: Value, name: str, arguments: list[Value]) -> Value:
    assert isinstance(of := match.type, Match)
    before, *groups = items_of(s, s.hold(match))
    match name, arguments:
        case "group", _:
            chosen = [groups[_number(of.pattern, each.constant)] for each in arguments] or groups[:1]
            return make_tuple(chosen) if chosen[1:] else chosen[0]
        case "groups", []:
            return make_tuple(groups[1:])
        case "groupdict", [] if named := of.pattern.groupindex:
            return make_entries(s, list(named), [groups[at] for at in named.values()])
        case "start" | "end" | "span", []:
            start = texts.length(s, before)
            end = s.let(f"{start.code} + {texts.length(s, groups[0]).code}", t.INT)
            return {"start": start, "end": end, "span": make_tuple([start, end])}[name]
    raise Mismatch(f"this call of `{name}` is not supported: write `group`, `groups()`, `groupdict()` or `span()`")
