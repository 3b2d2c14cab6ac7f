"""The entries and methods of dicts. A constant dict is a pair of tables, and any other is a `Map`."""

from __future__ import annotations

from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from . import compare, sequences
from .code import NOTHING, UNKNOWN, Code, Mismatch, Value
from .values import Arm, choose, constant, convert, insert

VIEWS = ("keys", "values", "items")
NO_SIZE = "a new dict needs a size: annotate the variable, as in `seen: Annotated[dict[int, int], 8] = {}`"

_MISSING = "KeyError: the key is not in the dict"
_METHODS = "`clear`, `copy`, `get`, `pop` and `setdefault`, and in loops `items`, `keys` and `values`"


def _type(container: Value) -> t.Dict:
    assert isinstance(container.type, t.Dict)
    return container.type


def named(container: Value) -> Value:
    """Makes a new dict the owner of its entries."""
    return container if container.owner else replace(container, owner=container.code)


def length(c: Code, container: Value) -> Value:
    if container.constant is not UNKNOWN:
        return constant(c, len(container.constant))
    return Value(f"{container.atom}.len() as i64", t.INT)


def entry(c: Code, container: Value, view: str, at: str) -> Value:
    """Returns the key or the value at a position."""
    of = _type(container).key if view == "keys" else _type(container).item
    if container.constant is UNKNOWN:
        found = f"{container.atom}.{view}().skip({at} as u32).next()"
        return c.let(f"match {found} {{ Some(item) => *item, None => unreachable!() }}", of)
    column = constant(c, list(getattr(container.constant, view)()))
    return sequences.load(c, sequences.indexable(c, column), at)


def _position(c: Code, container: Value, key: Value) -> str:
    """Returns a variable with the position of a key, or -1. Unlike a `Map`, it takes a key of any size."""
    if any(member.python is float for member in key.type.members):
        raise Mismatch("a key of a dict cannot be a float: write `int(…)`")
    key, found, at = c.hold(key), c.let("-1", t.INT, mutable=True).code, c.temporary()
    with c.block(f"for {at} in 0i64..{length(c, container).atom}"):
        is_equal = compare.equal(c, entry(c, container, "keys", at), key)
        c.emit(f"if {is_equal.atom} {{ {found} = {at}; break; }}")
    return found


def contains(c: Code, container: Value, key: Value) -> Value:
    return Value(f"{_position(c, container, key)} >= 0", t.BOOL)


def load(c: Code, container: Value, key: Value) -> Value:
    at = _position(c, container, key)
    c.check(f"{at} >= 0", _MISSING)
    return entry(c, container, "values", at)


def store(c: Code, container: Value, key: Value, item: Value) -> None:
    sequences.write(c, container)
    insert(c, container, key, item)


def _get(c: Code, container: Value, key: Value, default: Value | None, *, removes: bool) -> Value:
    """Returns a value, or else the default. Without one, a missing key is a fault."""
    if removes:
        # A loop cannot notice that one key has replaced another.
        sequences.write(c, container, is_replaced=True)
    default, at = default and c.hold(default), _position(c, container, key)
    with c.aside() as lines:
        found = entry(c, container, "values", at)
        if removes:
            c.emit(f"{container.atom}.remove(&{entry(c, container, 'keys', at).code});")
    if default is None:
        c.check(f"{at} >= 0", _MISSING)
        c.lines += lines
        return found
    arms: list[Arm] = [(f"if {at} >= 0", lines, found), ("else", [], default)]
    return choose(c, arms, None)


def method(c: Code, container: Value, name: str, arguments: list[Value], want: t.Type | None = None) -> Value:
    match name, arguments:
        case "get", [key, *default] if len(default) < 2:
            return _get(c, container, key, [*default, NOTHING][0], removes=False)
        case "pop", [key, *default] if len(default) < 2:
            return _get(c, container, key, default[0] if default else None, removes=True)
        case "setdefault", [key, item]:
            key, item = c.hold(key), c.hold(item)
            with c.block(f"if !{contains(c, container, key).atom}"):
                store(c, container, key, item)
            return load(c, container, key)
        case "clear", []:
            sequences.write(c, container, is_replaced=True)
            c.emit(f"{container.atom}.clear();")
            return NOTHING
        case "copy", [] if container.constant is not UNKNOWN:
            if not isinstance(want, t.Dict):
                raise Unsupported(NO_SIZE)
            return Value(convert(c, container, want).code, want)
        case "copy", []:
            return sequences.copied(c, container)
    raise Unsupported(f"this call of `{name}` is not supported: a dict has {_METHODS}")
