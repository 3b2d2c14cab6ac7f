"""The entries and methods of dicts and sets. A constant one is made of tables, and any other is a collection."""

from __future__ import annotations

import collections
from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from . import compare, objects, sequences
from .code import NOTHING, UNKNOWN, Mismatch, Value, operation, temporary
from .places import Place, inner
from .scope import Scope
from .sequences import length
from .values import (
    Arm,
    add,
    by_case,
    choose,
    constant,
    constant_items,
    convert,
    filler,
    joined_text,
    present,
    variable_type,
)

VIEWS = ("keys", "values", "items")

_MISSING = "the key is not in the dict"
_OF_DICTS = "`clear`, `copy`, `get`, `pop`, `popitem`, `setdefault` and `update`, and `items`, `keys` and `values`"
_SET_OPERATIONS = "union intersection difference symmetric_difference issubset issuperset isdisjoint".split()
_SET_CHANGES = "update intersection_update difference_update symmetric_difference_update".split()


def _type(container: Value) -> t.Dict | t.Set:
    assert isinstance(container.type, t.Dict | t.Set)
    return container.type


def named(c: Scope, container: Value) -> Value:
    """Gives a dict or a set a place, unless it is a constant."""
    container = present(c, container)
    return container if container.constant is not UNKNOWN else objects.named(c, container)


def entry(c: Scope, container: Value, view: str, at: str) -> Value:
    """Returns the key or the value at a position."""
    if container.constant is not UNKNOWN:
        keys = [each.constant for each in constant_items(c, container)]
        return sequences.row(c, keys if view == "keys" else list(container.constant.values()), at)
    if view == "values":
        return sequences.load(c, container, at)
    of = _type(container)
    method = "get" if isinstance(of, t.Set) else "key_at"
    return c.let(f"match {container.atom}.{method}({at}) {{ Some(item) => *item, None => unreachable!() }}", of.key)


def check_hashable(key: Value) -> None:
    for part in key.type.walk():
        if part.python.__hash__ is None:
            raise Unsupported(f"`{part}` is unhashable, so it cannot be looked up: use a tuple or a frozen record")


def position(c: Scope, container: Value, key: Value) -> str:
    """Returns a variable with the position of a key, or -1. Unlike Rust, it takes a key of any size."""
    of, is_constant = _type(container).key, container.constant is not UNKNOWN
    check_hashable(key)
    if of == t.HOLE:
        return c.let("-1", t.INT).code
    if any(member.python is float for member in key.type.members) and not is_constant:
        raise Mismatch("a key of a dict cannot be a float: write `int(…)`")
    if not is_constant and isinstance(key.type, t.Option) and not isinstance(of, t.Option):
        missing = constant(c, -1)
        return by_case(
            c, key, lambda it: missing if it.type == t.NONE else temporary(position(c, container, it), t.INT)
        ).code
    if found_by := _search_key(c, container, key):
        call = f"{container.atom}.position(&{found_by[0]})"
        return c.let(f"match {call} {{ Some(item) if {found_by[1]} => item as i64, _ => -1 }}", t.INT).code
    key, found, at = c.hold(key), c.let("-1", t.INT, mutable=True).code, c.temporary()
    with c.block(f"for {at} in 0i64..{length(c, container).atom}"):
        is_equal = compare.equal(c, entry(c, container, "keys", at), key)
        c.emit(f"if {is_equal.atom} {{ {found} = {at}; break; }}")
    return found


def _search_key(c: Scope, container: Value, key: Value) -> tuple[str, str] | None:
    """Returns a variable with the key in the container's type, and whether it has fitted, if Rust can search for it."""
    of = _type(container).key
    if container.constant is not UNKNOWN or of == t.HOLE:
        return None
    if _takes_all(of, key.type):
        return c.typed(convert(c, key, of)).code, "true"
    if isinstance(of, t.Text) and isinstance(key.type, t.Text):
        text, fits = joined_text(c, [key], of)
        return text.code, fits.code
    if isinstance(of, t.Int) and isinstance(key.type, t.Int):
        given = c.typed(key).code
        cast = c.let(f"{given} as {of.name}", of).code
        return cast, c.let(f"{cast} as {key.type.name} == {given} && ({cast} > 0) == ({given} > 0)", t.BOOL).code
    return None


def _takes_all(of: t.Type, given: t.Type) -> bool:
    """Returns whether each value of `given` converts to a key, and is equal in Rust to the same keys as in Python."""
    match of, given:
        case t.Text(), t.Text():
            return given.size <= of.size
        case t.Int(), t.Int():
            return given.range.start in of.range and given.range.stop - 1 in of.range
        case t.Tuple(), t.Tuple():
            return len(of.items) == len(given.items) and all(map(_takes_all, of.items, given.items))
        case t.Option(held), _:
            return all(member == t.NONE or _takes_all(held, member) for member in given.members)
    return of == given


def contains(c: Scope, container: Value, key: Value) -> Value:
    return operation("{} >= 0", t.BOOL, position(c, named(c, container), key))


def load(c: Scope, container: Value, key: Value) -> Value:
    container, key = named(c, container), c.hold(key)
    of = _type(container)
    if of.cls is collections.Counter:
        return _get(c, container, key, constant(c, 0))
    if of.cls is collections.defaultdict:
        return entry(c, container, "values", _opened(c, container, key, of.item))
    at = position(c, container, key)
    c.require(f"{at} >= 0", KeyError, _MISSING)
    return entry(c, container, "values", at)


def value_place(c: Scope, container: Value, key: Value) -> Place:
    """Returns the place of the value of a key that is present."""
    return sequences.item_place(objects.named(c, container), position(c, container, key))


def _changeable(c: Scope, container: Value, key: Value, item: t.Type) -> Value:
    container, of = objects.named(c, container), _type(container)
    assert container.place
    parts = [variable_type(inner(key.type)) if key.type != t.NONE else t.HOLE, item]
    wanted = of.with_parts(parts)
    assert isinstance(wanted, t.Container)
    objects.widen(c, container.place, replace(wanted, size=t.GROWS))
    return container


def _opened(c: Scope, container: Value, key: Value, item: t.Type, new: Value | None = None) -> str:
    """Returns the position of a key. A missing one is added with a new object, or else with a zero."""
    container = _changeable(c, container, key, item)
    of = _type(container)
    at = c.let(position(c, container, key), t.INT, mutable=True).code
    with c.block(f"if {at} < 0"), c.maybe():
        c.emit(f"{at} = {length(c, container).code};")
        stored = c.typed(convert(c, key, of.key)).code
        first = c.typed(convert(c, new, of.item)).code if new else filler(c, of.item).code
        with objects.growing(c, container) as code:
            add(c, code, of, first, stored)
    return at


def store(c: Scope, container: Value, key: Value, item: Value, *, is_selection: bool = False) -> None:
    if c.is_object(item.type) or c.is_object(_type(container).item):
        at = _opened(c, container, key, item.type)
        sequences.store(c, container, at, item, is_selection=is_selection)
        return
    container = _changeable(c, container, key, item.type)
    of = _type(container)
    stored = [c.typed(convert(c, each, wanted)).code for each, wanted in ((item, of.item), (key, of.key))]
    with objects.growing(c, container) as code:
        add(c, code, of, *stored)


def _get(c: Scope, container: Value, key: Value, default: Value) -> Value:
    default, at = c.hold(default), position(c, container, key)
    with c.aside() as lines:
        found = entry(c, container, "values", at)
    return choose(c, [(f"if {at} >= 0", lines, found), ("else", [], default)], None)


def _take(c: Scope, container: Value, at: str, *, is_dropped: bool) -> Value:
    """Removes the entry at a valid position, and returns its value."""
    container, of = objects.named(c, container), _type(container)
    item = temporary(c.temporary(), of.item) if isinstance(of, t.Dict) else NOTHING
    key = entry(c, container, "keys", at).code

    def remove(code: str) -> None:
        removed = f"match {code}.remove(&{key}) {{ Some(item) => item, None => unreachable!() }}"
        c.emit(f"let {item.code}: {of.item.rust} = {removed};" if item.code else f"{code}.remove(&{key});")

    return objects.removed(c, container, item, objects.move(c, container, remove, at=at, is_dropped=is_dropped))


def pop(c: Scope, container: Value, key: Value, default: Value | None, *, is_dropped: bool) -> Value:
    """Without a default, a missing key raises."""
    default, of = default and c.hold(default), _type(container)
    # No variable is linked to a plain value, so its position is not needed.
    if default is None and isinstance(of, t.Dict) and not c.is_object(of.item) and _takes_all(of.key, key.type):
        wanted, found = c.typed(convert(c, key, of.key)).code, c.temporary()
        objects.move(c, objects.named(c, container), lambda code: c.emit(f"let {found} = {code}.remove(&{wanted});"))
        c.require(f"{found}.is_some()", KeyError, _MISSING)
        return c.let(f"match {found} {{ Some(item) => item, None => unreachable!() }}", of.item)
    at = position(c, container, key)
    if default is None:
        c.require(f"{at} >= 0", KeyError, _MISSING if isinstance(of, t.Dict) else "it is not in the set")
        return _take(c, container, at, is_dropped=is_dropped)
    with c.aside() as lines, c.maybe():
        found_item = _take(c, container, at, is_dropped=is_dropped)
    arms: list[Arm] = [(f"if {at} >= 0", lines, found_item), ("else", [], default)]
    return choose(c, [(head, its, NOTHING) for head, its, _ in arms] if is_dropped else arms, None)


def method(c: Scope, container: Value, name: str, arguments: list[Value], want: t.Type | None) -> Value:
    if (name, arguments) == ("copy", []) and container.constant is not UNKNOWN and isinstance(want, t.Dict | t.Set):
        if want.python is container.type.python and t.HOLE not in want.walk() and not c.is_object(want.item):
            # This builds the copy only once, with its final capacity.
            return replace(convert(c, container, want), sources=())
    container = named(c, container)
    of, is_dropped = _type(container), want == t.NONE
    match name, arguments:
        case "copy", []:
            return sequences.copied(c, container)
        case "clear", [] if of.cls is not frozenset:
            objects.move(c, objects.named(c, container), lambda code: c.emit(f"{code}.clear();"), is_dropped=True)
            return NOTHING
        case _ if isinstance(of, t.Set):
            return _of_set(c, container, name, arguments)
        case "get", [key, *default] if len(default) < 2:
            return _get(c, container, key, [*default, NOTHING][0])
        case "pop", [key, *default] if len(default) < 2:
            return pop(c, container, key, default[0] if default else None, is_dropped=is_dropped)
        case "setdefault", [key, item]:
            key, item = c.hold(key), c.hold(item)
            if not c.sources(item) and c.is_object(item.type):
                return entry(c, container, "values", _opened(c, container, key, item.type, item))
            with c.block(f"if !{contains(c, container, key).atom}"), c.maybe():
                store(c, container, key, item)
            return entry(c, container, "values", position(c, container, key))
        case "update" | "subtract", [other] if of.cls is collections.Counter:
            sign = constant(c, 1 if name == "update" else -1)
            return c.library("add_counts" if isinstance(other.type, t.Dict) else "count_items", container, other, sign)
        case "update", [other]:
            return c.library("update_dict" if isinstance(other.type, t.Dict) else "add_pairs", container, other)
        case "most_common" | "total", _ if of.cls is collections.Counter:
            return c.library(name, container, *arguments)
        case "popitem", [*last] if len(last) <= (of.cls is collections.OrderedDict):
            return c.library(name, container, *last)
        case "move_to_end", [key] if of.cls is collections.OrderedDict:
            return c.library(name, container, key)
        case _ if name in VIEWS:
            raise Unsupported(f"a view of a dict is no value: loop over it, or write `list(….{name}())`")
    raise Unsupported(f"this call of `{name}` is not supported: a dict has {_OF_DICTS}")


def _of_set(c: Scope, container: Value, name: str, arguments: list[Value]) -> Value:
    of = _type(container)
    if name in _SET_OPERATIONS and len(arguments) == 1:
        made = c.library(name, container, *arguments)
        return replace(made, type=replace(made.type, cls=of.cls), place=None) if isinstance(made.type, t.Set) else made
    if of.cls is frozenset:
        raise Unsupported(f"a frozenset has no `{name}`: declare a `set`")
    match name, arguments:
        case "add", [item]:
            container = _changeable(c, container, item, item.type)
            stored = c.typed(convert(c, item, of.item)).code
            with objects.growing(c, container) as code:
                add(c, code, of, stored)
            return NOTHING
        case "remove" | "discard", [item]:
            return pop(c, container, item, NOTHING if name == "discard" else None, is_dropped=True)
        case _, [other] if name in _SET_CHANGES:
            return c.library(f"{name}_set", container, other)
        case "pop", []:
            raise Unsupported("`pop` depends on the order of a set: write `item = min(…)`, and remove that")
    raise Unsupported(f"this call of `{name}` is not supported: a set has `add`, `discard`, `remove` and its operators")
