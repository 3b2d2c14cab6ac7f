"""Comparisons."""

from __future__ import annotations

import collections
import dataclasses
from functools import partial

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import decimals, texts
from .code import NOTHING, UNKNOWN, Mismatch, Value, chained, operation, postfix
from .scope import Scope
from .sequences import length
from .values import as_tuple, by_case, choose, common_type, constant, convert, exactly_real, items_of, number

NAN_SORTED = "ValueError: cannot sort a NaN"
_SUBSETS = {"<": "issubset", ">": "issuperset"}


def _is_number(value: Value) -> bool:
    return issubclass(value.type.python, int | float) or value.type == t.DECIMAL


def _is_text(value: Value) -> bool:
    return issubclass(value.type.python, str)


def _beside_text(a: Value, b: Value) -> list[t.Type]:
    return [a.type, b.type] if _is_text(a) or _is_text(b) else []


def _compared_parts(c: Scope, value: Value) -> list[Value]:
    parts = items_of(c, c.hold(value))
    if not dataclasses.is_dataclass(cls := value.type.python):
        return list(parts)
    return [part for part, field in zip(parts, dataclasses.fields(cls), strict=True) if field.compare]


def refuse_nan(c: Scope, value: Value) -> Value:
    """Faults for a key that has no place in an order."""
    if value.type == t.FLOAT:
        c.check(f"!{value.atom}.is_nan()", NAN_SORTED)
    elif len(value.type.members) > 1 and t.FLOAT in value.type.walk():
        by_case(c, value, partial(refuse_nan, c), t.NONE)
    elif isinstance(value.type, t.Tuple | t.Record):
        for part in _compared_parts(c, value):
            refuse_nan(c, part)
    return NOTHING


def _in_turn(c: Scope, op: str, a: list[Value], b: list[Value]) -> Value:
    """Compares tuples: the first unequal items decide."""
    if not (a and b):
        return constant(c, bool(b if op[0] == "<" else a) or ("=" in op and len(a) == len(b)))
    is_equal = equal(c, a[0], b[0], is_item=True)
    with c.aside() as later:
        rest = _in_turn(c, op, a[1:], b[1:])
    with c.aside() as lines:
        try:
            first = order(c, op, a[0], b[0])
        except Mismatch:
            # CPython raises only if it gets this far.
            first = None
            c.fail(f"TypeError: `{a[0].type}` has no order")
    return choose(c, [(f"if {is_equal.atom}", later, rest), ("else", lines, first)], t.BOOL)


def _is_ordered(of: t.Type) -> bool:
    """Returns whether a dataclass has the order that `dataclasses` generates."""
    is_generated = dataclasses.is_dataclass(of.python) and getattr(of.python, "__dataclass_params__").order  # noqa: B009
    return is_generated and not hints.is_written(hints.inherited(of.python, "__lt__"))


def order(c: Scope, op: str, a: Value, b: Value) -> Value:
    """Translates `<` and its relatives."""
    if len(a.type.members) > 1 or len(b.type.members) > 1:
        b = c.hold(b)
        return by_case(c, a, lambda x: by_case(c, b, lambda y: order(c, op, x, y), t.BOOL), t.BOOL)
    a, b = as_tuple(c, a), as_tuple(c, b)
    if decimals.is_decimal(a, b) and _is_number(a) and _is_number(b):
        return decimals.order(c, op, a, b)
    if _is_number(a) and _is_number(b):
        if a.type != b.type or a.type == t.BOOL or isinstance(a.type, t.Enum):
            a, b = _alike(c, a, b)
    elif _is_text(a) and _is_text(b):
        return texts.order(c, op, a, b)
    elif (isinstance(a.type, t.Tuple) and isinstance(b.type, t.Tuple)) or (a.type == b.type and _is_ordered(a.type)):
        return _in_turn(c, op, _compared_parts(c, a), _compared_parts(c, b))
    elif isinstance(a.type, t.Set) and isinstance(b.type, t.Set):
        a, b = c.hold(a), c.hold(b)
        is_proper = constant(c, True) if "=" in op else operation("{} != {}", t.BOOL, length(c, a), length(c, b))
        return c.pure(operation("{} && {.code}", t.BOOL, c.library(_SUBSETS[op[0]], a, b), is_proper))
    elif isinstance(a.type, t.Record) and hints.is_written(hints.inherited(a.type.cls, "__lt__")):
        raise Unsupported("`__lt__` is not supported: write `@dataclass(order=True)`, or give a `key`")
    elif a.type != b.type or a.type not in (t.TIME, t.DATE, t.DELTA):
        advice = "compare numbers, texts, or times of one kind"
        raise Mismatch(f"`{a.type} {op} {b.type}` is not supported: {advice}", *_beside_text(a, b))
    return c.pure(operation("{} {} {}", t.BOOL, a, op, b))


def _alike(c: Scope, a: Value, b: Value) -> tuple[Value, Value]:
    # A key may exceed an `int`, and can still be compared with a constant.
    if all(each.type == t.U64 or (type(each.constant) is int and each.constant >= 0) for each in (a, b)):
        return convert(c, a, t.U64), convert(c, b, t.U64)
    a, b = number(c, a), number(c, b)
    return (a, b) if a.type == b.type else (exactly_real(c, a), exactly_real(c, b))


def equal(c: Scope, a: Value, b: Value, *, is_item: bool = False) -> Value:
    """Translates `==`. Python compares items by identity first, which Rust cannot know of a NaN."""
    if len(a.type.members) > 1 or len(b.type.members) > 1:
        if t.NONE in (a.type, b.type):
            return _is_none(c, b if a.type == t.NONE else a)
        b = c.hold(b)
        return by_case(c, a, lambda x: by_case(c, b, lambda y: _equal_members(c, x, y, is_item), t.BOOL), t.BOOL)
    if is_item and a.type == b.type == t.FLOAT:
        a, b = c.hold(a), c.hold(b)
        c.check(f"!({a.atom}.is_nan() && {b.atom}.is_nan())", "ValueError: cannot compare two items that are NaN")
    a, b = as_tuple(c, a), as_tuple(c, b)
    if dict in (a.type.python, b.type.python) and isinstance(a.type, t.Entries) | isinstance(b.type, t.Entries):
        if t.NONE not in (a.type, b.type) and not (isinstance(b.type, t.Entries) and t.is_alike(a.type, b.type)):
            raise Unsupported(f"cannot compare `{a.type}` with `{b.type}`: compare their values")
        b = b if t.NONE in (a.type, b.type) else convert(c, b, a.type)
    if t.HOLE in (a.type, b.type):
        return constant(c, False)
    if isinstance(a.type, t.Enum) and a.type == b.type:
        return c.pure(operation("{} == {}", t.BOOL, a, b))
    if _is_number(a) and _is_number(b):
        return order(c, "==", a, b)
    if _is_text(a) and _is_text(b):
        return _equal_texts(c, texts.as_text(c, a), texts.as_text(c, b))
    if (a.type.is_container or b.type.is_container) and t.NONE not in (a.type, b.type):
        return _equal_collections(c, a, b)
    if a.type.python is not b.type.python:
        if any(each.type == t.NONE or isinstance(each.type, t.Record) for each in (a, b)):
            return constant(c, False)
        advice = "compare values of the same type"
        raise Mismatch(f"cannot compare `{a.type}` with `{b.type}`: {advice}", *_beside_text(a, b))
    if isinstance(a.type, t.Record | t.Tuple) or a.type == t.NONE:
        if len(a.type.parts) != len(b.type.parts):
            return constant(c, False)
        pairs = zip(_compared_parts(c, a), _compared_parts(c, b), strict=True)
        return _all(c, [equal(c, x, y, is_item=True) for x, y in pairs])
    if isinstance(a.type, t.Asker):
        raise Unsupported("cannot compare askers: keep a number beside each")
    if a.type == t.TIMER:
        raise Unsupported("cannot compare timers: write `.is_set()`")
    return c.pure(operation("{} == {}", t.BOOL, a, b))


def _equal_collections(c: Scope, a: Value, b: Value) -> Value:
    classes = {a.type.python, b.type.python}
    # Two of these ignore zeros, or compare their order too.
    is_special = classes in ({collections.Counter}, {collections.OrderedDict})
    if isinstance(a.type, t.Dict) and isinstance(b.type, t.Dict) and not is_special:
        return c.library("equal_dicts", a, b)
    if isinstance(a.type, t.Set) and isinstance(b.type, t.Set):
        return c.library("equal_sets", a, b)
    if len(classes) > 1 or is_special:
        raise Mismatch(f"cannot compare `{a.type}` with `{b.type}`: compare two lists, two dicts or two sets")
    return c.library("equal_sequences", a, b)


def _equal_members(c: Scope, a: Value, b: Value, is_item: bool) -> Value:
    """Members of different kinds are unequal."""
    a, b = as_tuple(c, a), as_tuple(c, b)
    kinds = [float if _is_number(it) else str if _is_text(it) else it.type.python for it in (a, b)]
    is_alike = kinds[0] is kinds[1] or (isinstance(a.type, t.Dict | t.Set) and type(a.type) is type(b.type))
    return equal(c, a, b, is_item=is_item) if is_alike else constant(c, False)


def _all(c: Scope, conditions: list[Value]) -> Value:
    return c.pure(chained("&&", conditions)) if conditions else constant(c, True)


def _equal_texts(c: Scope, a: Value, b: Value) -> Value:
    if UNKNOWN not in (a.constant, b.constant):
        return constant(c, a.constant == b.constant)
    if a.type.grows or b.type.grows:
        return texts.order(c, "==", a, b)
    of = common_type([a, b])
    return c.pure(operation("{} == {}", t.BOOL, c.typed(convert(c, a, of)), convert(c, b, of)))


def _is_none(c: Scope, value: Value) -> Value:
    if isinstance(value.type, t.Option):
        return postfix("{}.is_none()", t.BOOL, c.hold(value))
    return constant(c, value.type == t.NONE)


def identical(c: Scope, a: Value, b: Value) -> Value:
    """Translates `is`, for the values that exist only once."""
    if t.NONE in (a.type, b.type):
        return _is_none(c, b if a.type == t.NONE else a)
    for member in (*a.type.members, *b.type.members):
        if member not in (t.NONE, t.BOOL, t.HOLE) and not isinstance(member, t.Enum):
            raise Unsupported(f"`is` cannot compare `{member}`: write `==`")
    if len({member for each in (a, b) for member in each.type.members} - {t.NONE}) > 1:
        raise Unsupported(f"cannot compare `{a.type}` with `{b.type}`: compare values of the same type")
    return equal(c, a, b)
