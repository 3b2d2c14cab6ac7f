"""The types of variables and branches, which must hold all values that they get."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported

_SHORT_TEXT_BYTES = 64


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
        first = _joined(first, other, False)
    return first


def grown(old: t.Type, new: t.Type) -> t.Type:
    """Returns the type of a variable that gets another value.

    A variable may be computed from itself, so it loses its capacity if that would have to rise again and again.
    """
    try:
        return completed(_joined(old, widened(new), True))
    except Unsupported:
        return old


def _joined(a: t.Type, b: t.Type, is_variable: bool) -> t.Type:
    if a == b or b == t.HOLE:
        return a
    if a == t.HOLE:
        return b
    if t.NONE in (*a.members, *b.members):
        a, b = (each.inner if isinstance(each, t.Option) else t.HOLE if each == t.NONE else each for each in (a, b))
        return t.Option(_joined(a, b, is_variable))
    if set(b.members) <= set(a.members):
        return a
    if set(a.members) <= set(b.members):
        return a if is_variable else b
    match a, b:
        case t.Entries(declared=None), t.Entries() if t.is_alike(a, b):
            return a.with_parts([_joined(of, dict(b.fields)[name], is_variable) for name, of in a.fields])
        case t.Int(), t.Int():
            return a if is_variable else t.INT
        case (t.Int(), t.FLOAT) | (t.FLOAT, t.Int()):
            return t.FLOAT
        case (t.Int(), t.DECIMAL) | (t.DECIMAL, t.Int()):
            return t.DECIMAL_OR_ZERO
        case t.Text(), t.Text():
            return _text(a, b, is_variable)
        case t.Tuple(), t.Tuple() if len(a.items) == len(b.items):
            return t.Tuple(tuple(_joined(x, y, is_variable) for x, y in zip(a.items, b.items, strict=True)))
        case _ if a.python is b.python is tuple:
            return _collection(_as_vector(a), _as_vector(b), is_variable)
        case t.Container(), t.Container() if a.python is b.python:
            return _collection(a, b, is_variable)
        case _ if all(isinstance(member, t.Record) for member in (*a.members, *b.members)):
            members = list(a.members)
            for new in b.members:
                alike = [each for each in members if t.is_alike(each, new)]
                members = [each for each in members if each not in alike]
                members.append(_joined(alike[0], new, is_variable) if alike and isinstance(new, t.Entries) else new)
                if alike and alike[0] != new and not isinstance(new, t.Entries):
                    break
            else:
                return hints.union(members)
    raise Unsupported(f"this mixes `{a}` and `{b}`: annotate a variable for it")


def _text(a: t.Text, b: t.Text, is_variable: bool) -> t.Text:
    if b.size <= a.size:
        return a
    if not is_variable:
        return b
    return t.Text(max(b.size, _SHORT_TEXT_BYTES)) if a.size < _SHORT_TEXT_BYTES else t.STRING


def _as_vector(of: t.Type) -> t.Container:
    if isinstance(of, t.Container):
        return of
    return t.Vector(common([t.HOLE, *of.parts]), max(len(of.parts), 1), tuple)


def _collection(a: t.Container, b: t.Container, is_variable: bool) -> t.Container:
    if isinstance(a, t.Deque) or isinstance(b, t.Deque):
        if type(a) is not type(b) or a.size != b.size:
            raise Unsupported(f"this mixes `{a}` and `{b}`: give both the same `maxlen`")
    parts = [_joined(x, y, is_variable) for x, y in zip(a.parts, b.parts, strict=True)]
    is_fixed = isinstance(a, t.List) or isinstance(b, t.List)
    if isinstance(a, t.List) and isinstance(b, t.List) and a.size != b.size:
        b = t.Vector(b.item, max(a.size, b.size))
    if isinstance(a, t.List) and not isinstance(b, t.List):
        a, b = b, a
    size = a.size
    if not is_variable and t.HOLE in (a.item, b.item) and not isinstance(b, t.List):
        size = b.size if a.item == t.HOLE else a.size
    elif b.size > a.size:
        size = t.GROWS if is_variable and not is_fixed else b.size
    joined = a.with_parts(parts)
    assert isinstance(joined, t.Container)
    return replace(joined, size=size)
