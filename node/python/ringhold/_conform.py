"""Checks Python values against the types of a class, as a node would store them."""

from __future__ import annotations

import collections
import datetime as dt
import decimal
import enum
import operator
import uuid
from collections.abc import Callable
from typing import Any

from ._declare import Timer
from ._schema import hints
from ._schema import types as t


def is_instance(of: t.Type, value: Any) -> bool:
    return isinstance(value, of.python) and not (isinstance(of, t.Entries) and set(of.keys) != set(value))  # type: ignore[call-overload]


def lost_member(cls: type, value: Any) -> str | None:
    """Describes what an instance of a subclass would lose if it were stored as the record `cls`."""
    if type(value) is cls or cls is dict:
        return None
    own = hints.constructor(cls).parameters
    lost = [
        name
        for name in getattr(value, "__dataclass_fields__", ())
        if name not in getattr(cls, "__dataclass_fields__", ())
    ]
    for base in type(value).__mro__:
        if base not in cls.__mro__:
            lost += [name for name in vars(base) if hasattr(cls, name) and name not in own and name[:2] != "__"]
    if not lost:
        return None
    name = type(value).__name__
    return f"a `{name}` would lose its `{lost[0]}` as a `{cls.__name__}`: declare the type `{cls.__name__} | {name}`"


def member_of(members: tuple[t.Type, ...], value: Any) -> t.Type | None:
    """Returns the member of a union that takes a value."""
    tests: list[Callable[[t.Type], bool]] = [
        lambda member: type(value) is member.python and is_instance(member, value),
        lambda member: is_instance(member, value) and not isinstance(value, enum.Enum),
        lambda member: member.python in (int, float) and hasattr(value, "__float__"),
    ]
    return next((member for test in tests for member in members if test(member)), None)


def filled(of: t.Dict, entries: dict[Any, Any]) -> Any:
    made = of.zero()
    for key, item in entries.items():
        made[key] = item
    return made


def is_sequence(value: Any) -> bool:
    return isinstance(value, list | tuple | collections.deque) or getattr(value, "ndim", 0) > 0


def conformed(of: t.Type, value: Any) -> Any:
    """Returns a copy of a value as a node would store it. Raises if the type cannot hold it."""
    match of:
        case t.Option(inner):
            return None if value is None else conformed(inner, value)
        case t.Union(members) if member := member_of(members, value):
            return conformed(member, value)
        case t.Int() if hasattr(value, "__index__") and not isinstance(value, bool):
            if (number := operator.index(value)) not in of.range:
                raise OverflowError(f"{number} does not fit into `{of}`")
            return number
        case t.Simple(takes_integers=True) if isinstance(value, int) and abs(value) > t.EXACT_MAX:
            raise OverflowError("the integer is beyond 2**53")
        case t.FLOAT if hasattr(value, "__float__") and not (isinstance(value, bool) or is_sequence(value)):
            return float(value)
        case t.Text(size) if isinstance(value, str) and (of.grows or "\0" not in value):
            if len(value.encode()) > size:
                raise ValueError(of.overflow.partition(": ")[2])
            return value
        case t.DECIMAL if isinstance(value, decimal.Decimal):
            return decimal.Decimal(t.decimal_text(value))
        case t.DECIMAL if hasattr(value, "__index__") and not (isinstance(value, bool) or is_sequence(value)):
            return conformed(of, decimal.Decimal(operator.index(value)))
        case t.UUID if isinstance(value, str):
            return uuid.UUID(value)
        case t.TIME if isinstance(value, dt.datetime) and value.utcoffset() is not None:
            return value.astimezone(dt.UTC)
        case t.TIME if isinstance(value, dt.datetime):
            raise TypeError(f"expected `datetime` with a zone, found {value!r}: give it `tzinfo=UTC`")
        case t.DATE if type(value) is dt.date:
            return value
        case t.DELTA if isinstance(value, dt.timedelta):
            return conformed(t.INT, value // dt.timedelta.resolution) * dt.timedelta.resolution
        case t.TIMER if isinstance(value, Timer):
            return Timer(value._number)
        case t.BOOL | t.NONE | t.UUID | t.Enum() | t.Asker() if isinstance(value, of.python):
            return value
        case t.Record(cls, fields) if is_instance(of, value):
            if lost := lost_member(cls, value):
                raise TypeError(lost)
            return of.made({name: conformed(ty, of.field_of(value, name)) for name, ty in fields})
        case t.Tuple(items) if is_sequence(value) and len(value) == len(items):
            return tuple(map(conformed, items, value))
        case t.List(item, size) if is_sequence(value) and len(value) == size:
            return [conformed(item, each) for each in value]
        case t.Deque(item, size) if is_sequence(value) and len(value) <= size:
            return collections.deque((conformed(item, each) for each in value), size)
        case t.Dict() | t.Set() | t.Vector() if _is_collection(of, value):
            if len(value) > of.size:
                raise OverflowError(of.overflow.partition(": ")[2])
            if isinstance(of, t.Dict):
                return filled(of, {conformed(of.key, name): conformed(of.item, it) for name, it in value.items()})
            return of.cls(conformed(of.item, each) for each in value)
    raise TypeError(f"expected `{of}`, found {value!r}")


def _is_collection(of: t.Container, value: Any) -> bool:
    if isinstance(of, t.Vector):
        return is_sequence(value)
    return isinstance(value, dict if isinstance(of, t.Dict) else set | frozenset)
