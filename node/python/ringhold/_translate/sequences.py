"""The items and methods of lists, deques and tuples."""

from __future__ import annotations

import collections
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import inference, objects
from .code import NOTHING, UNKNOWN, Code, Mismatch, Value, exception_cause, loaded, operation, temporary
from .places import ITEM, SOMEWHERE, Place, Step, inside
from .values import (
    add,
    as_tuple,
    constant,
    constant_items,
    convert,
    empty,
    integer,
    items_of,
    make_list,
    make_record,
    make_tuple,
    present,
    variable_type,
)

_OUTSIDE = "index out of range"
OUTSIDE = exception_cause(IndexError, _OUTSIDE)
_METHODS = "`append`, `clear`, `copy`, `count`, `extend`, `index`, `insert`, `pop`, `remove`, `reverse` and `sort`"


def indexable(c: Code, value: Value) -> Value:
    """Returns a sequence that has a place. A tuple becomes a list, if its items have a common type."""
    value = as_tuple(c, present(c, value))
    if isinstance(value.type, t.Tuple):
        made = make_list(c, items_of(c, c.hold(value)))
        value = replace(made, constant=value.constant if value.constant is UNKNOWN else list(value.constant))
    if isinstance(value.type, t.Set) and value.constant is not UNKNOWN:
        value = constant(c, [each.constant for each in constant_items(c, value)])
    if not isinstance(value.type, t.List | t.Deque | t.Vector):
        raise Mismatch(f"`{value.type}` has no items in a handler: use a list, a deque or a tuple", value.type)
    return objects.named(c, value)


def type_of(container: Value) -> t.Container:
    assert isinstance(container.type, t.Container)
    return container.type


def item_place(container: Value, at: str) -> Place:
    assert container.place
    return container.place.then(Step(ITEM, at))


def length(c: Code, value: Value) -> Value:
    """Returns the length of any collection."""
    value = as_tuple(c, present(c, value))
    if isinstance(value.type, t.List | t.Tuple):
        return constant(c, value.type.size if isinstance(value.type, t.List) else len(value.type.items))
    if not isinstance(value.type, t.Container):
        raise Mismatch(f"`len` of `{value.type}` is not supported: use it on a collection or on text", value.type)
    if not value.code:
        return constant(c, len(value.constant if value.items is None else value.items))
    return operation("{}.len() as i64", t.INT, c.hold(value))


def from_end(c: Code, index: Value, size: Value) -> str:
    """Counts a negative index from the end."""
    index = c.hold(integer(c, index))
    if index.constant is not UNKNOWN:
        return c.let(index.code if index.constant >= 0 else f"{size.atom} + {index.atom}", t.INT).code
    return c.let(f"if {index.atom} < 0 {{ {index.atom} + {size.atom} }} else {{ {index.code} }}", t.INT).code


def position(c: Code, container: Value, index: Value, detail: str = _OUTSIDE) -> str:
    """Returns the position of an item. It may still be outside a list of plain values that keeps its length."""
    size, of = length(c, container), type_of(container)
    is_caught = c.catcher(IndexError) is not None
    if type(index.constant) in (int, bool) and size.constant is not UNKNOWN and not is_caught:
        if not -size.constant <= index.constant < size.constant:
            raise Unsupported(f"the index {index.constant} is out of range: there are {size.constant} items")
        return str(index.constant % size.constant)
    at = from_end(c, index, size)
    if not isinstance(of, t.List) or c.is_object(of.item) or is_caught:
        c.require(f"{at} >= 0 && {at} < {size.atom}", IndexError, detail)
    else:
        c.may_fault(OUTSIDE, "fault_index_out_of_bounds")
    return at


def load(c: Code, container: Value, at: str) -> Value:
    return objects.part(c, container, Step(ITEM, at))


def store(c: Code, container: Value, at: str, value: Value, *, is_selection: bool = False) -> None:
    objects.store(c, item_place(container, at), value, is_selection=is_selection)


def subscript(c: Code, value: Value, index: Value) -> Value:
    value = as_tuple(c, present(c, value))
    if isinstance(value.type, t.Tuple) and type(index.constant) is int:
        if not -len(value.type.items) <= index.constant < len(value.type.items):
            raise Unsupported(f"the index {index.constant} is out of range: there are {len(value.type.items)} items")
        return items_of(c, value)[index.constant]
    if rows := table(c, value):
        return row(c, rows, position(c, Value("", t.List(t.INT, len(rows))), index))
    container = indexable(c, value)
    return load(c, container, position(c, container, index))


def table(c: Code, value: Value) -> list[Any]:
    """Returns the items of a constant sequence if `row` must read them, because no constant of Rust can grow."""
    rows = list(value.constant) if type(value.constant) in (list, tuple) else []
    return rows if _are_columns(rows) and any(part.has_growing_parts for part in value.type.parts) else []


def _are_columns(rows: list[Any]) -> bool:
    """Returns whether these are records of one class, or tuples of one length."""
    shapes = {len(each) if type(each) is tuple else type(each) for each in rows}
    return len(shapes) == 1 and (type(rows[0]) is tuple or hints.is_record(type(rows[0])))


def row(c: Code, rows: list[Any], at: str) -> Value:
    """Returns an item of a constant list. A record that grows is put together from a table for each field."""
    if not table(c, whole := constant(c, rows)):
        return load(c, indexable(c, whole), at)
    if isinstance(of := constant(c, rows[0]).type, t.Record):
        fields = [convert(c, row(c, [getattr(each, name) for each in rows], at), ty) for name, ty in of.fields]
        return replace(c.let(make_record(of, fields).code, of), sources=(SOMEWHERE,) * c.is_object(of))
    return make_tuple([row(c, list(column), at) for column in zip(*rows, strict=True)])


def raw(container: Value, at: str) -> Value:
    """Returns a copy of an item, without regard to its identity."""
    return loaded(item_place(container, at), type_of(container).item)


def bounds(c: Code, size: Value, start: Value, stop: Value) -> tuple[str, str]:
    """Returns the first position of a slice, and the one after its last."""

    def bound(given: Value, default: str) -> str:
        if given.type == t.NONE:
            return default
        if isinstance(given.type, t.Option):
            given = c.let(f"{convert(c, given, t.Option(t.INT)).atom}.unwrap_or({default})", t.INT)
        return f"{from_end(c, given, size)}.max(0).min({size.code})"

    first = c.let(bound(start, "0i64"), t.INT).code
    return first, c.let(f"({bound(stop, size.code)}).max({first})", t.INT).code


def new(c: Code, cls: type, item: t.Type, size: int, want: t.Type | None) -> t.Vector:
    """Returns the type of a new sequence. Building the wanted one at once saves a copy."""
    for member in want.members if want else ():
        if isinstance(member, t.Vector) and member.cls is cls:
            return member
    return t.Vector(variable_type(item), t.capacity_for(size), cls)


def copy_range(c: Code, made: str, of: t.Container, container: Value, turns: str) -> None:
    with c.block(f"for {(at := c.temporary())} in {turns}"):
        add(c, made, of, c.typed(convert(c, c.typed(raw(container, at)), of.item)).code)


def sliced(c: Code, value: Value, start: Value, stop: Value, step: Value, want: t.Type | None) -> Value:
    value = as_tuple(c, present(c, value))
    is_known = all(isinstance(each.constant, int | None) for each in (start, stop, step)) and step.constant != 0
    if isinstance(value.type, t.Tuple) and is_known:
        return make_tuple(items_of(c, c.hold(value))[start.constant : stop.constant : step.constant])
    if (cls := value.type.python) is collections.deque:
        raise Unsupported("a deque has no slices: write `list(…)[…]`")
    container = indexable(c, value)
    of = new(c, cls, type_of(container).item, type_of(container).size, want)
    first, end = bounds(c, length(c, container), start, stop)
    made = empty(c, of)
    copy_range(c, made.code, of, container, f"({first}..{end}){stepping(start, stop, step)}")
    return replace(made, sources=objects.item_sources(c, container))


def stepping(start: Value, stop: Value, step: Value) -> str:
    """Returns the adapter of a range for the step of a slice."""
    if step.type == t.NONE:
        return ""
    if step.constant == -1 and start.type == stop.type == t.NONE:
        return ".rev()"
    if type(step.constant) is not int or not 0 < step.constant < 2**31:
        raise Unsupported("this step is not supported: write a positive constant, or reverse the slice with `[::-1]`")
    return f".step_by({step.constant})"


def joined(c: Code, left: Value, right: Value, want: t.Type | None) -> Value:
    """Translates `+`."""
    left, right = present(c, left), present(c, right)
    if (cls := left.type.python) is not right.type.python or cls not in (list, tuple):
        raise Unsupported(f"cannot add `{right.type}` to `{left.type}`: add two lists, or two tuples")
    if isinstance(left.type, t.Tuple) and isinstance(right.type, t.Tuple):
        return make_tuple([*items_of(c, c.hold(left)), *items_of(c, c.hold(right))])
    parts = [indexable(c, each) for each in (left, right)]
    item = inference.common(type_of(each).item for each in parts)
    of = new(c, cls, item, sum(type_of(each).size for each in parts), want)
    made = empty(c, of)
    for each in parts:
        copy_range(c, made.code, of, each, f"0i64..{length(c, each).atom}")
    return replace(made, sources=inside(source for each in parts for source in objects.item_sources(c, each)))


def copied(c: Code, container: Value) -> Value:
    """Returns a shallow copy of any collection."""
    container = objects.named(c, container)
    return replace(c.let(container.code, container.type, mutable=True), sources=objects.item_sources(c, container))


def _resizable(c: Code, container: Value, name: str) -> None:
    assert container.place
    of = type_of(container)
    if not isinstance(of, t.Deque):
        objects.widen(c, container.place, t.Vector(t.HOLE, t.GROWS, of.python))
    if isinstance(of, t.List):
        advice = f"declare it as `list[{of.item}]`, or as `Annotated[list[{of.item}], ringhold.AtMost({of.size})]`"
        raise Unsupported(f"a list with a size keeps its length, so it has no `{name}`: {advice}")


def _adding(c: Code, container: Value, work: Callable[[str], None]) -> None:
    if isinstance(container.type, t.Deque):
        objects.move(c, container, work)
        return
    with objects.growing(c, container) as ring:
        work(ring)


def _item(c: Code, container: Value, item: Value) -> tuple[Value, str]:
    objects.widen(c, item_place(container, "0"), item.type)
    return objects.prepared(c, item, type_of(container).item)


def _append(c: Code, container: Value, item: Value) -> None:
    item, code = _item(c, container, item)
    _adding(c, container, lambda ring: add(c, ring, type_of(container), code))
    objects.keep(c, item_place(container, f"{length(c, container).atom} - 1"), item)


def _shift(c: Code, container: Value, turns: str, offset: str) -> None:
    """Replaces each item of a range by its neighbour."""
    with c.block(f"for {(at := c.temporary())} in {turns}"):
        neighbour = c.typed(raw(container, f"{at} {offset}"))
        c.emit(f"{item_place(container, at).code(is_mutable=True)} = {neighbour.code};")


def _insert(c: Code, container: Value, index: Value, item: Value) -> None:
    item, code = _item(c, container, item)
    at, end = bounds(c, length(c, container), index, NOTHING)

    def work(ring: str) -> None:
        if container.type.grows:
            c.emit(f"{ring}.insert({at}, {code});")
            return
        last = c.let(end, t.INT, mutable=True).code
        if isinstance(container.type, t.Deque):
            c.emit(f"if {ring}.is_full() {{ {ring}.pop_last(); {last} -= 1; }}")
        add(c, ring, type_of(container), code)
        _shift(c, container, f"({at} + 1..{last} + 1).rev()", "- 1")
        c.emit(f"{item_place(container, at).code(is_mutable=True)} = {code};")

    objects.move(c, container, work)
    objects.keep(c, item_place(container, at), item)


def extend(c: Code, container: Value, others: Value) -> None:
    _resizable(c, container, "extend")
    others = indexable(c, others)
    objects.widen(c, item_place(container, "0"), type_of(others).item)
    sources = objects.item_sources(c, others)
    # Copy first, because `d.extend(d)` drops items from a full deque while reading it.
    copy = objects.unchanging(c.let(others.code, others.type))
    turns = f"0i64..{length(c, copy).atom}"
    _adding(c, container, lambda ring: copy_range(c, ring, type_of(container), copy, turns))
    objects.keep(c, item_place(container, "0"), Value("", type_of(others).item, sources=sources))


def take(c: Code, container: Value, at: str, *, is_dropped: bool, method: str = "") -> Value:
    """Removes the item at a valid position. For the first or the last, `method` names that of `Ring`."""
    _resizable(c, container, "pop")
    of = type_of(container)
    item = temporary(c.temporary(), of.item) if of.grows else c.let(raw(container, at).code, of.item)

    def work(ring: str) -> None:
        if of.grows:
            c.emit(f"let {item.code}: {of.item.rust} = {ring}.remove({at});")
            return
        if method:
            c.emit(f"{ring}.{method}();")
            return
        with c.block(f"if {at} == 0"):
            c.emit(f"{ring}.pop();")
        with c.block("else", continues=True):
            _shift(c, container, f"{at}..{length(c, container).atom} - 1", "+ 1")
            c.emit(f"{ring}.pop_last();")

    return objects.removed(c, container, item, objects.move(c, container, work, at=at, is_dropped=is_dropped))


def delete_slice(c: Code, container: Value, start: Value, stop: Value) -> None:
    _resizable(c, container, "del")
    first, end = bounds(c, length(c, container), start, stop)

    def work(ring: str) -> None:
        count = c.let(f"{end} - {first}", t.INT).code
        if container.type.grows:
            at, is_kept = c.let("-1", t.INT, mutable=True).code, "{0} < {1} || {0} >= {2}"
            c.emit(f"if {first} == 0 {{ for _ in 0..{count} {{ {ring}.pop(); }} }}")
            c.emit(f"else {{ {ring}.retain(|_| {{ {at} += 1; {is_kept.format(at, first, end)} }}); }}", continues=True)
            return
        _shift(c, container, f"{first}..{length(c, container).atom} - {count}", f"+ {count}")
        c.emit(f"for _ in 0..{count} {{ {ring}.pop_last(); }}")

    objects.move(c, container, work)


def swap(c: Code, container: Value, first: str, second: str) -> None:
    objects.move(c, container, lambda _: _exchange(c, container, first, second))


def _exchange(c: Code, container: Value, first: str, second: str) -> None:
    if container.type.grows:
        assert container.place
        c.emit(f"{container.place.code(is_unwrapped=True, is_mutable=True)}.swap({first}, {second});")
        return
    items = [c.typed(raw(container, at)).code for at in (second, first)]
    for at, item in zip((first, second), items, strict=True):
        c.emit(f"{item_place(container, at).code(is_mutable=True)} = {item};")


def _reverse(c: Code, container: Value, ring: str) -> None:
    if isinstance(container.type, t.List) or container.type.grows:
        c.emit(f"{ring}.reverse();")
        return
    size = c.let(length(c, container).code, t.INT).code
    with c.block(f"for {(at := c.temporary())} in 0..{size} / 2"):
        _exchange(c, container, at, f"{size} - 1 - {at}")


def method(c: Code, value: Value, name: str, arguments: list[Value], want: t.Type | None) -> Value:
    """Translates the methods of lists and deques that neither search nor sort."""
    container = indexable(c, value)
    is_deque = container.type.python is collections.deque
    if name in ("append", "appendleft", "insert", "pop", "popleft", "clear"):
        _resizable(c, container, name)
    match name, arguments:
        case "copy", []:
            return copied(c, container)
        case "append", [item]:
            _append(c, container, item)
        case "appendleft", [item] if is_deque:
            _insert(c, container, constant(c, 0), item)
        case "insert", [index, item] if not isinstance(container.type, t.Deque):
            _insert(c, container, integer(c, index), item)
        case "extend", [others]:
            extend(c, container, others)
        case "clear", []:
            objects.move(c, container, lambda ring: c.emit(f"{ring}.clear();"), is_dropped=True)
        case "reverse", []:
            objects.move(c, container, lambda ring: _reverse(c, container, ring))
        case ("pop", []) | ("popleft", []) if is_deque or name == "pop":
            detail = f"pop from {'an empty deque' if is_deque else 'empty list'}"
            at = position(c, container, constant(c, -1 if name == "pop" else 0), detail)
            return take(c, container, at, is_dropped=want == t.NONE, method="pop_last" if name == "pop" else "pop")
        case "pop", [index] if not is_deque:
            return take(c, container, position(c, container, index), is_dropped=want == t.NONE)
        case _:
            more = ", and a deque has `appendleft`, `popleft` and `rotate`"
            raise Unsupported(f"this call of `{name}` is not supported: a list has {_METHODS}{more}")
    return NOTHING
