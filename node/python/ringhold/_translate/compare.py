"""Comparisons."""

from __future__ import annotations

import enum

from .._schema import types as t
from .._schema.source import Unsupported
from . import texts
from .code import UNKNOWN, Code, Mismatch, Value
from .numbers import exactly_real
from .values import by_case, common_type, constant, convert, items_of, number


def _is_number(value: Value) -> bool:
    return value.type.python in (int, float, bool)


def order(c: Code, op: str, a: Value, b: Value) -> Value:
    """Compares numbers, times or texts."""
    if len(a.type.members) > 1 or len(b.type.members) > 1:
        b = c.hold(b)
        return by_case(c, a, lambda x: by_case(c, b, lambda y: order(c, op, x, y), t.BOOL), t.BOOL)
    if _is_number(a) and _is_number(b):
        if a.type != b.type or a.type == t.BOOL:
            a, b = _alike(c, a, b)
    elif a.type.python is b.type.python is str:
        return texts.order(c, op, a, b)
    elif a.type != b.type or a.type not in (t.TIME, t.DELTA):
        raise Mismatch(f"`{a.type} {op} {b.type}` is not supported: compare numbers, texts, or times of one kind")
    return c.pure(f"{a.atom} {op} {b.atom}", t.BOOL)


def _alike(c: Code, a: Value, b: Value) -> tuple[Value, Value]:
    # A key may exceed an `int`, and can still be compared with a constant.
    if all(each.type == t.U64 or (type(each.constant) is int and each.constant >= 0) for each in (a, b)):
        return convert(c, a, t.U64), convert(c, b, t.U64)
    a, b = number(c, a), number(c, b)
    return (a, b) if a.type == b.type else (exactly_real(c, a), exactly_real(c, b))


def equal(c: Code, a: Value, b: Value, *, is_item: bool = False) -> Value:
    """Translates `==`. Python compares items by identity first, which Rust cannot know of a NaN."""
    if len(a.type.members) > 1 or len(b.type.members) > 1:
        if t.NONE in (a.type, b.type):
            return _is_none(c, b if a.type == t.NONE else a)
        b = c.hold(b)
        return by_case(c, a, lambda x: by_case(c, b, lambda y: _equal_members(c, x, y, is_item), t.BOOL), t.BOOL)
    if is_item and a.type == b.type == t.FLOAT:
        a, b = c.hold(a), c.hold(b)
        c.check(f"!({a.atom}.is_nan() && {b.atom}.is_nan())", "ValueError: cannot compare two items that are NaN")
    if _is_number(a) and _is_number(b):
        return order(c, "==", a, b)
    if a.type.python is not b.type.python:
        if any(each.type == t.NONE or isinstance(each.type, t.Record) for each in (a, b)):
            return constant(c, False)
        raise Mismatch(f"cannot compare `{a.type}` with `{b.type}`: compare values of the same type")
    if isinstance(a.type, t.Record | t.Tuple) or a.type == t.NONE:
        if len(a.type.parts) != len(b.type.parts):
            return constant(c, False)
        pairs = zip(items_of(c, c.hold(a)), items_of(c, c.hold(b)), strict=True)
        return _all(c, [equal(c, x, y, is_item=True) for x, y in pairs])
    if isinstance(a.type, t.Text):
        return _equal_texts(c, a, b)
    if isinstance(a.type, t.Asker):
        raise Unsupported("cannot compare askers: keep a number beside each")
    if a.type.is_container or a.type == t.TIMER:
        raise Unsupported(f"cannot compare a whole {a.type.python.__name__}: compare its items with `all` and `zip`")
    return c.pure(f"{a.atom} == {b.atom}", t.BOOL)


def _equal_members(c: Code, a: Value, b: Value, is_item: bool) -> Value:
    """Members of different kinds are unequal, unless one is an enum that is also a number or text."""
    kinds = [float if _is_number(each) else each.type.python for each in (a, b)]
    if kinds[0] is kinds[1]:
        return equal(c, a, b, is_item=is_item)
    if all(issubclass(kind, int | float | str) for kind in kinds) and any(issubclass(k, enum.Enum) for k in kinds):
        raise Unsupported(f"cannot compare `{a.type}` with `{b.type}`: use the `.value` of the enum")
    return constant(c, False)


def _all(c: Code, conditions: list[Value]) -> Value:
    return c.pure(" && ".join(each.atom for each in conditions), t.BOOL) if conditions else constant(c, True)


def _equal_texts(c: Code, a: Value, b: Value) -> Value:
    if UNKNOWN not in (a.constant, b.constant):
        return constant(c, a.constant == b.constant)
    of = common_type([a, b])
    return c.pure(f"{c.typed(convert(c, a, of)).atom} == {convert(c, b, of).atom}", t.BOOL)


def _is_none(c: Code, value: Value) -> Value:
    if isinstance(value.type, t.Option):
        return Value(f"{c.hold(value).atom}.is_none()", t.BOOL)
    return constant(c, value.type == t.NONE)


def identical(c: Code, a: Value, b: Value) -> Value:
    """Translates `is`, for the values that exist only once."""
    if t.NONE in (a.type, b.type):
        return _is_none(c, b if a.type == t.NONE else a)
    for member in (*a.type.members, *b.type.members):
        if member not in (t.NONE, t.BOOL) and not isinstance(member, t.Enum):
            raise Unsupported(f"`is` cannot compare `{member}`: write `==`")
    if len({member for each in (a, b) for member in each.type.members} - {t.NONE}) > 1:
        raise Unsupported(f"cannot compare `{a.type}` with `{b.type}`: compare values of the same type")
    return equal(c, a, b)
