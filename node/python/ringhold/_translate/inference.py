"""The types of variables and branches, which must hold all values that they get."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from .._schema import capacities, hints
from .._schema import types as t
from .._schema.source import Unsupported


def widened(of: t.Type) -> t.Type:
    """Returns the type that a variable gets from a value of this type."""
    if isinstance(of, t.Int) and of != t.U64:
        return t.INT
    return of.with_parts(list(map(widened, of.parts))) if isinstance(of, t.Option | t.Tuple) else of


def completed(of: t.Type) -> t.Type:
    """Replaces `None` by an optional type whose other member is still to be inferred."""
    if of == t.NONE:
        return t.Option(t.HOLE)
    return of.with_parts(list(map(completed, of.parts))) if isinstance(of, t.Tuple | t.Container) else of


def common(types: Iterable[t.Type]) -> t.Type:
    first, *others = map(widened, types)
    for other in others:
        first = _joined(first, other, None)
    return first


def grown(old: t.Type, new: t.Type, capacity: int) -> t.Type:
    """Returns the type of a variable that gets another value. A collection grows to at least `capacity`.

    A variable may be computed from itself, so sizes grow only once or twice. Larger values then fault.
    """
    try:
        return completed(_joined(old, widened(new), capacity))
    except Unsupported:
        return old


def _joined(a: t.Type, b: t.Type, capacity: int | None) -> t.Type:
    if a == b or b == t.HOLE:
        return a
    if a == t.HOLE:
        is_empty = isinstance(b, t.Container) and b.item == t.HOLE and capacity == 0
        return replace(b, size=capacities.NESTED_ENTRIES) if isinstance(b, t.Container) and is_empty else b
    if t.NONE in (*a.members, *b.members):
        a, b = (each.inner if isinstance(each, t.Option) else t.HOLE if each == t.NONE else each for each in (a, b))
        return t.Option(_joined(a, b, capacity))
    if set(b.members) <= set(a.members):
        return a
    if set(a.members) <= set(b.members):
        return b if capacity is None else a
    match a, b:
        case t.Entries(declared=None), t.Entries() if t.is_alike(a, b):
            return a.with_parts([_joined(of, dict(b.fields)[name], capacity and 0) for name, of in a.fields])
        case t.Int(), t.Int():
            return t.INT if capacity is None else a
        case (t.Int(), t.FLOAT) | (t.FLOAT, t.Int()):
            return t.FLOAT
        case (t.Int(), t.DECIMAL) | (t.DECIMAL, t.Int()):
            return t.DECIMAL_OR_ZERO
        case t.Text(), t.Text():
            return _text(a, b, capacity)
        case t.Tuple(), t.Tuple() if len(a.items) == len(b.items):
            return t.Tuple(tuple(_joined(x, y, capacity and 0) for x, y in zip(a.items, b.items, strict=True)))
        case _ if a.python is b.python is tuple:
            return _collection(_as_vector(a), _as_vector(b), capacity)
        case t.Container(), t.Container() if a.python is b.python:
            return _collection(a, b, capacity)
        case _ if all(isinstance(member, t.Record) for member in (*a.members, *b.members)):
            members = list(a.members)
            for new in b.members:
                alike = [each for each in members if t.is_alike(each, new)]
                members = [each for each in members if each not in alike]
                members.append(_joined(alike[0], new, capacity) if alike and isinstance(new, t.Entries) else new)
                if alike and alike[0] != new and not isinstance(new, t.Entries):
                    break
            else:
                return hints.union(members)
    raise Unsupported(f"this mixes `{a}` and `{b}`: annotate a variable for it")


def _text(a: t.Text, b: t.Text, capacity: int | None) -> t.Text:
    if b.size <= a.size or (capacity is not None and a.size >= capacities.LONG_TEXT_BYTES):
        return a
    if capacity is None or b.size == capacities.TEXT_BYTES:
        return b
    size = capacities.TEXT_BYTES if b.size < capacities.TEXT_BYTES else max(b.size, capacities.LONG_TEXT_BYTES)
    advice = f"declare it as `Annotated[str, {4 * size}]`"
    return t.Text(size, f"ValueError: the text of a variable is longer than {size} bytes (the default): {advice}")


def _as_vector(of: t.Type) -> t.Container:
    if isinstance(of, t.Container):
        return of
    return t.Vector(common([t.HOLE, *of.parts]), max(len(of.parts), 1), tuple)


def _collection(a: t.Container, b: t.Container, capacity: int | None) -> t.Container:
    if isinstance(a, t.Deque) or isinstance(b, t.Deque):
        if type(a) is not type(b) or a.size != b.size:
            raise Unsupported(f"this mixes `{a}` and `{b}`: give both the same `maxlen`")
    parts = [_joined(x, y, capacity and 0) for x, y in zip(a.parts, b.parts, strict=True)]
    if isinstance(a, t.List) and isinstance(b, t.List) and a.size != b.size:
        b = t.Vector(b.item, max(a.size, b.size))
    if isinstance(a, t.List) and not isinstance(b, t.List):
        a, b = b, a
    is_larger = b.size > a.size and (capacity is None or a.size < capacity or a.item == t.HOLE or isinstance(b, t.List))
    if capacity is None and t.HOLE in (a.item, b.item) and not isinstance(b, t.List):
        is_larger = a.item == t.HOLE
    joined = a.with_parts(parts)
    assert isinstance(joined, t.Container)
    return replace(joined, size=b.size, full=b.full) if is_larger else joined
