"""The patterns of `match`. A pattern is first tested as a whole, and only then are its names assigned."""

from __future__ import annotations

import ast
from collections.abc import Callable, Hashable
from functools import partial

from .._schema import types as t
from .._schema.source import Unsupported
from . import compare
from .code import UNKNOWN, Mismatch, Value, operation, temporary
from .expressions import lazily
from .scope import Scope, stored_names
from .values import MIXED, Arm, as_tuple, by_case, choose, constant, items_of, may_be_integer, truth

# The positional pattern of these classes matches the whole value.
_WHOLE = (bool, float, int, str, tuple)

Parts = list[tuple[ast.pattern, Value]]


def test(s: Scope, pattern: ast.pattern, value: Value) -> Value:
    match pattern:
        case ast.MatchAs(pattern=inner):
            return test(s, inner, value) if inner else constant(s, True)
        case ast.MatchOr(patterns=alternatives):
            return lazily(s, False, [partial(test, s, each, value) for each in alternatives])
        case ast.MatchValue(value=wanted):
            # A guard could change anything else between the test and the captures.
            if (expected := s.expr(wanted)).constant is UNKNOWN:
                raise Unsupported("a pattern compares only with constants: write `case x if x == …`")
            return compare.equal(s, value, expected)
        case ast.MatchSingleton(value=wanted):
            return by_case(s, value, partial(_is, s, wanted), t.BOOL)
        case ast.MatchClass() | ast.MatchSequence():
            return by_case(s, value, partial(_test_parts, s, pattern), t.BOOL)
    raise Unsupported("this pattern is not supported: match a tuple, a class or a value, and name each part")


def _is(s: Scope, wanted: bool | None, member: Value) -> Value:
    if wanted is None or member.type != t.BOOL:
        return constant(s, wanted is None and member.type == t.NONE)
    return truth(s, member) if wanted else operation("!{}", t.BOOL, member)


def _test_parts(s: Scope, pattern: ast.pattern, member: Value) -> Value:
    if (parts := _parts(s, pattern, member)) is None:
        return constant(s, False)
    return lazily(s, True, [partial(test, s, *part) for part in parts]) if parts else constant(s, True)


def _parts(s: Scope, pattern: ast.pattern, member: Value) -> Parts | None:
    """Pairs the inner patterns with the parts of a value. Returns `None` if the value has another class or length."""
    of = member.type
    if isinstance(pattern, ast.MatchSequence):
        if any(isinstance(each, ast.MatchStar) for each in pattern.patterns):
            raise Unsupported("`*` is not supported in a pattern: write `_` for each item")
        if isinstance(of, t.List | t.Vector | t.Deque):
            raise Unsupported("a pattern cannot match a list: test its `len`")
        of = (member := as_tuple(s, member)).type
        if not isinstance(of, t.Tuple) or len(of.items) != len(pattern.patterns):
            return None
        return list(zip(pattern.patterns, items_of(s, s.hold(member)), strict=True))
    assert isinstance(pattern, ast.MatchClass)
    if not isinstance(cls := s.static(pattern.cls), type) or getattr(cls, "_is_protocol", False):
        raise Unsupported("a pattern needs the class of a record, an enum or a number: name one")
    if of == t.FLOAT and cls in (int, float) and may_be_integer(s, member):
        raise Unsupported(MIXED)
    if not issubclass(of.python, cls):
        return None
    if cls in _WHOLE and len(pattern.patterns) < 2 and not pattern.kwd_attrs:
        return [(each, member) for each in pattern.patterns]
    fields = dict(zip(dict(of.fields), items_of(s, s.hold(member)), strict=True)) if isinstance(of, t.Record) else {}
    names = [*getattr(cls, "__match_args__", ())[: len(pattern.patterns)], *pattern.kwd_attrs]
    inner = [*pattern.patterns, *pattern.kwd_patterns]
    if len(fields.keys() & names) != len(inner):
        raise Unsupported(f"this pattern does not fit `{of}`: match each of its fields once at most")
    return [(each, fields[name]) for each, name in zip(inner, names, strict=True)]


def can_match(s: Scope, pattern: ast.pattern, value: Value) -> bool:
    """Returns whether the type of the value has the classes and the lengths that a pattern requires."""
    match pattern:
        case ast.MatchAs(pattern=ast.pattern() as inner):
            return can_match(s, inner, value)
        case ast.MatchOr(patterns=alternatives):
            return all(can_match(s, each, value) for each in alternatives)
        case ast.MatchClass() | ast.MatchSequence():
            return any(_fits(s, pattern, member) for member in value.type.members)
    return True


def _fits(s: Scope, pattern: ast.pattern, member: t.Type) -> bool:
    with s.aside():
        parts = _parts(s, pattern, temporary("it", member))
    return parts is not None and all(can_match(s, *part) for part in parts)


def captured(s: Scope, pattern: ast.pattern, value: Value, name: str) -> Value:
    """Returns the value of one name in a pattern that has matched."""
    match pattern:
        case ast.MatchAs(pattern=inner) if pattern.name == name:
            return _narrowed(s, inner, value) if inner else value
        case ast.MatchAs(pattern=ast.pattern() as inner):
            return captured(s, inner, value, name)
        case ast.MatchOr(patterns=[only]):
            return captured(s, only, value, name)
        case ast.MatchOr(patterns=[first, *others]):
            arms: list[Arm] = []
            for head, each in ((f"if {test(s, first, value).atom}", first), ("else", ast.MatchOr(others))):
                with s.aside() as lines:
                    arms.append((head, lines, captured(s, each, value, name)))
            return choose(s, arms, None)

    def of_part(member: Value, parts: Parts) -> Value:
        return next(captured(s, each, part, name) for each, part in parts if name in stored_names(each))

    return _unwrapped(s, pattern, value, of_part)


def _narrowed(s: Scope, pattern: ast.pattern, value: Value) -> Value:
    """Unwraps a union, if the pattern matches only one of its members."""
    if isinstance(pattern, ast.MatchClass | ast.MatchSequence):
        if sum(_fits(s, pattern, member) for member in value.type.members) == 1:
            return _unwrapped(s, pattern, value, lambda member, parts: member)
    return value


def _unwrapped(s: Scope, pattern: ast.pattern, value: Value, work: Callable[[Value, Parts], Value]) -> Value:
    def of_member(member: Value) -> Value:
        if not _fits(s, pattern, member.type):
            raise Mismatch("this pattern can never match: remove it")
        return work(member, _parts(s, pattern, member) or [])

    # The test has excluded the members for which this would fault.
    sites = dict(s.module.sites)
    result = by_case(s, value, of_member)
    s.module.sites = sites
    return result


def possibilities(of: t.Type) -> set[Hashable]:
    """Divides a type into the parts that patterns can cover: the members of unions and enums, `True` and `False`."""
    found: set[Hashable] = set()
    for member in of.members:
        values = list(member.cls) if isinstance(member, t.Enum) else [True, False] if member == t.BOOL else [None]
        found |= {(member, each) for each in values}
    return found


def covered(s: Scope, pattern: ast.pattern, of: t.Type) -> set[Hashable]:
    """Returns the possibilities that certainly match."""
    match pattern:
        case ast.MatchAs(pattern=inner):
            return covered(s, inner, of) if inner else possibilities(of)
        case ast.MatchOr(patterns=alternatives):
            return set().union(*(covered(s, each, of) for each in alternatives))
        case ast.MatchSingleton(value=wanted):
            return {(t.NONE if wanted is None else t.BOOL, wanted)}
        case ast.MatchValue(value=node):
            wanted = s.static(node)
            return {(each, wanted) for each in of.members if isinstance(each, t.Enum) and type(wanted) is each.cls}
    found: set[Hashable] = set()
    for member in of.members:
        with s.aside():
            parts = _parts(s, pattern, temporary("it", member))
        if parts is not None and all(possibilities(v.type) <= covered(s, each, v.type) for each, v in parts):
            found |= possibilities(member)
    return found
