"""The items and methods of lists, deques and tuples."""

from __future__ import annotations

from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from .code import NOTHING, UNKNOWN, Code, Mismatch, Value, Write
from .values import constant, convert, integer, items_of, make_list, present, storable

OUTSIDE = "IndexError: index out of range"
_OF_LISTS = "`copy`, `count`, `index`, `reverse` and `sort`"
_OF_DEQUES = "`append`, `appendleft`, `clear`, `copy`, `count`, `index`, `pop` and `popleft`"


def indexable(c: Code, value: Value) -> Value:
    """Returns a container that has a name in Rust. A tuple becomes a list, if its items have a common type."""
    value = present(c, value)
    if isinstance(value.type, t.Tuple):
        value = replace(make_list(items_of(c, c.hold(value))), constant=value.constant, is_writable=False)
    if not isinstance(value.type, t.List | t.Deque):
        raise Mismatch(f"`{value.type}` has no items in a handler: use a list, a deque or a tuple")
    if value.owner and value.items is None:
        return value
    of = storable(value.type)
    code = convert(c, value, of).code
    if value.constant is not UNKNOWN:
        return Value(c.module.constant(code, of), of, owner=value.owner or "the constant", is_writable=False)
    name = c.let(code, of, mutable=True).code
    return Value(name, of, owner=name, is_writable=value.is_writable)


def length(c: Code, value: Value) -> Value:
    value = present(c, value)
    if isinstance(value.type, t.Deque):
        return Value(f"{indexable(c, value).atom}.len() as i64", t.INT)
    if not isinstance(value.type, t.List | t.Tuple):
        raise Mismatch(f"`len` of `{value.type}` is not supported: use it on a collection or on text")
    return constant(c, value.type.size if isinstance(value.type, t.List) else len(value.type.items))


def position(c: Code, container: Value, index: Value) -> str:
    """Counts a negative index from the end. The result may still be outside a list of plain values."""
    size, index = length(c, container), c.hold(integer(c, index))
    assert isinstance(container.type, t.Container)
    if UNKNOWN not in (index.constant, size.constant):
        if not -size.constant <= index.constant < size.constant:
            raise Unsupported(f"the index {index.constant} is out of range: there are {size.constant} items")
        return str(index.constant % size.constant)
    at = c.let(f"if {index.atom} < 0 {{ {index.atom} + {size.atom} }} else {{ {index.code} }}", t.INT).code
    if isinstance(container.type, t.Deque) or container.type.item.is_container:
        c.check(f"{at} >= 0 && {at} < {size.atom}", OUTSIDE)
    else:
        c.may_fault(OUTSIDE, "fault_index_out_of_bounds")
    return at


def load(c: Code, container: Value, at: str) -> Value:
    of = container.type
    assert isinstance(of, t.Container)
    if isinstance(of, t.Deque):
        return c.let(f"match {container.atom}.get({at}) {{ Some(item) => *item, None => unreachable!() }}", of.item)
    if of.item.is_container:
        return replace(container, code=f"{container.atom}[{at}]", type=of.item)
    return c.let(f"{container.atom}[{at}]", of.item)


def store(c: Code, container: Value, at: str, value: Value) -> None:
    of = container.type
    assert isinstance(of, t.Container)
    code = convert(c, value, of.item).code
    write(c, container, is_replaced=of.item.is_container)
    if isinstance(of, t.Deque):
        item = c.let(code, of.item).code
        c.emit(f"if let Some(slot) = {container.atom}.get_mut({at}) {{ *slot = {item}; }}")
    else:
        c.emit(f"{container.atom}[{at}] = {code};")


def subscript(c: Code, value: Value, index: Value) -> Value:
    value = present(c, value)
    if isinstance(value.type, t.Tuple) and type(index.constant) is int:
        if not -len(value.type.items) <= index.constant < len(value.type.items):
            raise Unsupported(f"the index {index.constant} is out of range: there are {len(value.type.items)} items")
        return items_of(c, value)[index.constant]
    container = indexable(c, value)
    return load(c, container, position(c, container, index))


def write(c: Code, container: Value, *, is_replaced: bool = False) -> None:
    if not container.is_writable:
        raise Unsupported("cannot change a parameter, a constant or a tuple: change a `.copy()` of it")
    c.writes.append(Write(container.owner or "", is_replaced))


def copied(c: Code, value: Value) -> Value:
    return c.let(convert(c, value, storable(value.type)).code, value.type, mutable=True)


def sort(c: Code, container: Value) -> None:
    assert isinstance(container.type, t.List)
    item, name = container.type.item, container.atom
    if item == t.FLOAT:
        c.check(f"!{name}.iter().any(|x| x.is_nan())", "ValueError: cannot sort a NaN")
        # Only the slower sort keeps the two zeros in their order.
        has_both = f"{name}.iter().any(|x| x.to_bits() == 1u64 << 63)"
        c.emit(f"if {has_both} {{ {name}.sort_by_key(|x| *x + 0.0); }} else {{ {name}.sort(); }}")
    elif isinstance(item, t.Int) or item in (t.BOOL, t.TIME, t.DELTA):
        c.emit(f"{name}.sort();")
    else:
        raise Unsupported(f"cannot sort `{item}`: sort a list of numbers or times")


def method(c: Code, value: Value, name: str, arguments: list[Value]) -> Value:
    """Translates the methods that do not search."""
    container = indexable(c, value)
    of = container.type
    assert isinstance(of, t.Container)
    if (name, arguments) == ("copy", []):
        if of.item.is_container:
            raise Unsupported("this copy would share the inner containers: write `copy.deepcopy(…)`")
        return copied(c, container)
    write(c, container, is_replaced=of.item.is_container)
    if isinstance(of, t.Deque):
        return _of_deque(c, container.atom, of, name, arguments)
    match name, arguments:
        case "reverse", []:
            c.emit(f"{container.atom}.reverse();")
        case "sort", []:
            sort(c, container)
        case "append" | "extend" | "insert" | "pop" | "remove" | "clear", _:
            raise Unsupported(f"a list keeps its length: assign to an item, or use `Annotated[deque[{of.item}], N]`")
        case _:
            raise Unsupported(f"this call of `{name}` is not supported: a list has {_OF_LISTS}")
    return NOTHING


def _of_deque(c: Code, ring: str, of: t.Deque, name: str, arguments: list[Value]) -> Value:
    # A ring adds only at the right and takes only from the left, so the other ends are reached by turning it.
    turn = f"for _ in 1..{ring}.len() {{ if let Some(item) = {ring}.pop() {{ {ring}.push(item); }} }}"
    match name, arguments:
        case "append", [item]:
            c.emit(f"{ring}.push({c.hold(convert(c, item, of.item)).code});")
        case "appendleft", [item]:
            held = c.hold(convert(c, item, of.item), variables=True).code
            with c.block(f"if {ring}.is_full()"):
                c.emit(turn)
            c.emit(f"{ring}.push({held});")
            c.emit(turn)
        case "clear", []:
            c.emit(f"{ring}.clear();")
        case "pop" | "popleft", []:
            if name == "pop":
                c.emit(turn)
            return c.unwrap(f"{ring}.pop()", of.item, "IndexError: pop from an empty deque")
        case _:
            raise Unsupported(f"this call of `{name}` is not supported: a deque has {_OF_DEQUES}")
    return NOTHING
