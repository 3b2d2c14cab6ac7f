"""The functions that consume a generator or a collection: constructors, `sum`, `min`, `next` and the like."""

from __future__ import annotations

import ast
import collections
import math
import sys
from collections.abc import Callable
from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from . import compare, decimals, dicts, loops, numbers, objects, sequences
from .code import NOTHING, UNKNOWN, Value, postfix, temporary
from .inference import widened
from .loops import Order, Turn, each
from .places import Is, Root, Source, is_within
from .scope import Scope
from .values import add, assign, constant, convert, filler, number, present, variable_type

Key = Callable[[Value], Value]
# Nested loops rarely fill all their collections, so a result that could have more items grows instead.
_NESTED_ITEMS_MAX = 256


def _require_order(turn: Turn, most: Order) -> None:
    if turn.order > most:
        raise Unsupported(loops.UNORDERED)


def _sources(s: Scope, turn: Turn, element: Value, depth: int) -> tuple[Source, ...]:
    """Returns the sources of a new container with such elements. Scopes from `depth` on end with the turn."""
    ended = {variable.code for scope in s.scoped[depth:] for variable in scope}
    containers = [each for over in turn.sources for each in over.containers if each.place]
    visited = [source.path for each in containers for source in objects.item_sources(s, each)]
    found = []
    for source in s.sources(element):
        if source.path[0] not in ended:
            is_once = len(turn.sources) == 1 and any(is_within(source.path, path) for path in visited)
            found.append(Source(source.path, True, source.is_known and is_once))
    return tuple(found)


def collect(
    s: Scope, node: ast.expr | Value, cls: type, want: t.Type | None = None, *, order: Order = Order.DEFINED
) -> Value:
    """Makes a collection of this class. The caller allows an `order` if it sorts the items or only looks them up."""
    wanted = next((each for each in want.members if each.python is cls), None) if want else None
    wanted = wanted if isinstance(wanted, t.Container) and t.HOLE not in wanted.parts else None
    is_dict = issubclass(cls, dict)
    element_type = wanted and (t.Tuple(wanted.parts) if is_dict else wanted.item)
    is_built = is_dict if isinstance(node, ast.DictComp) else cls in (set, frozenset)
    name, depth = s.temporary(), len(s.scoped)
    with s.aside() as lines, each(s, node, want=element_type, is_built=is_built) as turn:
        _require_order(turn, Order.UNKNOWN if cls in (set, frozenset) else max(order, Order(1 + is_dict)))
        parts = s.unpack(turn.element, 2) if is_dict and not turn.element.items else [turn.element]
        *key, item = turn.element.items if is_dict and turn.element.items else parts
        of = wanted or _made(s, cls, turn, [variable_type(each.type) for each in (*key, item)])
        sources = _sources(s, turn, item, depth)
        code = s.typed(convert(s, item, of.item)).code
        if isinstance(of, t.List):
            if not _has_fixed_length(turn) or turn.sources[0].count.constant != of.size:
                of = t.Vector(of.item, of.size)
        if isinstance(of, t.List):
            s.emit(f"{name}[{turn.position()}] = {code};")
        else:
            add(s, name, of, code, s.typed(convert(s, key[0], of.parts[0])).code if key else "")
    s.emit(f"let mut {name}: {of.rust} = {filler(s, of).code};")
    s.lines += lines
    return replace(temporary(name, s.module.declare(of)), sources=sources)


def _has_fixed_length(turn: Turn) -> bool:
    [first, *more] = turn.sources
    return not (more or turn.is_filtered or first.checks or first.is_even) and first.count.constant not in (UNKNOWN, 0)


def _made(s: Scope, cls: type, turn: Turn, parts: list[t.Type]) -> t.Container:
    if cls is list and _has_fixed_length(turn):
        return t.List(parts[0], turn.sources[0].count.constant)
    sizes = [max(over.size, 1) for over in turn.sources]
    size = t.capacity_for(math.prod(sizes), min(max(*sizes, _NESTED_ITEMS_MAX), t.SIZE_MAX))
    if issubclass(cls, dict):
        return t.Dict(parts[1], size, parts[0], cls)
    return t.Set(parts[0], size, cls) if cls in (set, frozenset) else t.Vector(parts[0], size, cls)


def iterable(s: Scope, node: ast.expr, *, order: Order = Order.DEFINED) -> Value:
    """Translates an argument that is iterated over. A generator, a range, a view or text becomes a list."""
    if loops.is_lazy(s, node):
        return collect(s, node, list, order=order)
    value = present(s, s.expr(node))
    if loops.order_of(value.type) > order:
        raise Unsupported(loops.UNORDERED)
    is_keyed = isinstance(value.type, t.Dict) and order == Order.DEFINED
    return collect(s, value, list) if is_keyed or isinstance(value.type, t.Text) else value


def pour(s: Scope, node: ast.expr, container: Value) -> Value:
    """Adds each element of a generator at once, because the next may depend on it, or may raise."""
    container = objects.named(s, present(s, container))
    of, mark = sequences.type_of(container), len(s.writes)
    with each(s, node) as turn:
        _require_order(turn, Order.UNKNOWN if isinstance(of, t.Set) else Order(1 + isinstance(of, t.Dict)))
        if of.python is collections.Counter:
            key = s.hold(turn.element)
            dicts.store(s, container, key, numbers.binary(s, "+", dicts.load(s, container, key), constant(s, 1)))
        elif isinstance(of, t.Dict):
            dicts.store(s, container, *s.unpack(turn.element, 2))
        elif isinstance(of, t.Set):
            dicts.method(s, container, "add", [turn.element], t.NONE)
        else:
            sequences.method(s, container, "append", [turn.element], t.NONE)
    s.protected(container, s.writes[mark:])
    return NOTHING


def total(s: Scope, node: ast.expr, start: Value) -> Value:
    """Translates `sum`. From 3.12 on, CPython compensates for the rounding of floats."""
    name, lost = s.temporary(), s.temporary()
    start = s.hold(start if start.type in (t.DELTA, t.DECIMAL) else number(s, start), variables=True)
    with s.aside() as lines, each(s, node) as turn:
        is_decimal = decimals.is_decimal(start, turn.element)
        term = s.hold(present(s, turn.element) if start.type == t.DELTA or is_decimal else number(s, turn.element))
        of = t.FLOAT if t.FLOAT in (start.type, term.type) else start.type
        of = t.DECIMAL_OR_ZERO if is_decimal and start.type != t.DECIMAL else of
        _require_order(turn, Order.DEFINED if of in (t.FLOAT, t.DECIMAL) else Order.UNKNOWN)
        is_compensated = term.type == t.FLOAT and sys.version_info >= (3, 12)
        if of == t.DELTA:
            after = f"Duration::from_micros({numbers.strict(s, '+', *map(_micros, (temporary(name, of), term))).code})"
        else:
            after = s.hold((decimals.binary if is_decimal else numbers.binary)(s, "+", temporary(name, of), term)).code
        if is_compensated:
            first, second = (f"{{ {a} - {after} + {b} }}" for a, b in ((name, term.atom), (term.atom, name)))
            s.emit(f"{lost} += if {name}.abs() >= {term.atom}.abs() {first} else {second};")
        s.emit(f"{name} = {after};")
    # The sum of no floats is 0.0, as the manual says.
    start = constant(s, 0.0) if of == t.FLOAT and start.constant == 0 else start
    s.emit(f"let mut {name}: {of.rust} = {convert(s, start, of).code};")
    if is_compensated:
        s.emit(f"let mut {lost} = 0f64;")
    s.lines += lines
    if is_compensated:
        s.emit(f"if {lost} != 0.0 && {lost}.is_finite() {{ {name} += {lost}; }}")
    return temporary(name, of)


def _micros(value: Value) -> Value:
    if value.type != t.DELTA:
        raise Unsupported(f"cannot add `{value.type}` to a `timedelta`: start the sum with 0")
    return postfix("{}.as_micros()", t.INT, value)


def quantified(s: Scope, node: ast.expr, test: Callable[[Value], Value], *, is_any: bool) -> Value:
    """Translates `any` or `all`. A list comprehension runs to its end first, so it may fault later than a generator."""
    result = s.let(str(not is_any).lower(), t.BOOL, mutable=True)
    end = s.target()
    with each(s, node, end.label) as turn, s.block(f"if {'' if is_any else '!'}{test(turn.element).atom}"):
        s.emit(f"{result.code} = {str(is_any).lower()};")
        # Any item of a set might come first, and raise.
        if not isinstance(node, ast.ListComp) and turn.order != Order.UNKNOWN:
            s.jump(end)
    return result


def _chosen(s: Scope, found: Root, element: Value) -> None:
    """Assigns an element to a variable whose type is not yet known."""
    found.type = s.module.declare(variable_type(element.type))
    found.is_target = True
    with s.maybe():
        assign(s, found, element)


def first(s: Scope, node: ast.expr) -> tuple[Value, Value]:
    """Returns whether there is an element, and the first one."""
    is_found, found, end = s.let("false", t.BOOL, mutable=True), s.hidden(t.HOLE), s.target()
    with each(s, node, end.label) as turn:
        _require_order(turn, Order.DEFINED)
        _chosen(s, found, turn.element)
        s.emit(f"{is_found.code} = true;")
        s.jump(end)
    return is_found, s.value_of(found)


def extreme(s: Scope, op: str, node: ast.expr | Value, key: Key | None) -> tuple[Value, Value]:
    """Returns whether there is an element, and the first least or greatest one."""
    is_found, best, rank = s.let("false", t.BOOL, mutable=True), s.hidden(t.HOLE), s.temporary()
    if key and isinstance(node, ast.ListComp):
        node = s.expr(node)
    with s.aside() as lines, each(s, node) as turn:
        _require_order(turn, Order.ARBITRARY if key else Order.UNKNOWN)
        element = s.hold(turn.element if key else present(s, turn.element))
        measure = _plain(s, key(element) if key else element)
        is_better = s.let(f"!{is_found.code}", t.BOOL, mutable=True).code
        with s.block(f"if {is_found.code}"):
            s.emit(f"{is_better} = {compare.order(s, op, measure, temporary(rank, measure.type)).code};")
        with s.block(f"if {is_better}"):
            _chosen(s, best, element)
            s.emit(f"{rank} = {measure.code}; {is_found.code} = true;")
    s.emit(f"let mut {rank}: {measure.type.rust} = {filler(s, measure.type).code};")
    s.lines += lines
    return is_found, s.value_of(best)


def _plain(s: Scope, measure: Value) -> Value:
    """Returns a copy of a key in a variable."""
    of = s.module.declare(variable_type(measure.type))
    return s.let(convert(s, measure, of).code, of)


def search(s: Scope, container: Value, wanted: Value, *, counts: bool) -> Value:
    """Returns how many items equal a value, or else the position of the first or -1."""
    wanted, result = s.hold(wanted), s.let("0" if counts else "-1", t.INT, mutable=True)
    with loops.looping(s, loops.of_value(s, container)) as (position, item):
        with s.block(f"if {compare.equal(s, item, wanted, is_item=True).atom}"):
            s.emit(f"{result.code} += 1;" if counts else f"{result.code} = {position()}; break;")
    return result


def sort(s: Scope, container: Value, key: Key | None, reverse: Value) -> Value:
    """Sorts a list in place. Equal items keep their order in both directions."""
    of = sequences.type_of(container)
    if of.item == t.HOLE:
        return NOTHING
    if (isinstance(of, t.List) or of.grows) and not key and reverse.constant is not UNKNOWN:
        if widened(of.item) in (t.INT, t.U64, t.FLOAT, t.BOOL, t.TIME, t.DELTA):
            objects.move(s, container, lambda array: _sort_array(s, array, of.item, reverse.constant))
            return NOTHING
    keys, positions = s.temporary(), _scratch(t.Int("u32"), of)
    order, spare = (s.let(filler(s, positions).code, positions, mutable=True).code for _ in range(2))
    with s.aside() as lines, loops.looping(s, loops.of_value(s, container)) as (position, item):
        at = position()
        mark = len(s.reads)
        measure = _plain(s, key(item) if key else item)
        if _is_read(s, container, s.reads[mark:]):
            raise Unsupported("CPython empties a list while it sorts it, so the key cannot read it: write `sorted(…)`")
        compare.refuse_nan(s, measure)
        for array, value in ((keys, measure.code), (order, f"{at} as u32"), (spare, "0")):
            s.emit(f"{array}.push({value});" if of.grows else f"{array}[{at}] = {value};")
    measures = _scratch(measure.type, of)
    s.emit(f"let mut {keys}: {measures.rust} = {filler(s, measures).code};")
    s.lines += lines
    _merge(s, sequences.length(s, container), temporary(keys, measures), (order, spare), reverse)
    before = s.let(container.code, of)

    def rearrange(_: str) -> None:
        with s.block(f"for {(at := s.temporary())} in 0i64..{sequences.length(s, before).atom}"):
            moved = s.typed(sequences.raw(objects.unchanging(before), f"{order}[{at}]"))
            s.emit(f"{sequences.item_place(container, at).code(is_mutable=True)} = {moved.code};")

    objects.move(s, container, rearrange)
    return NOTHING


def _is_read(s: Scope, container: Value, reads: list[str]) -> bool:
    assert container.place
    paths = [container.place.path, *(place.path for _, place in s.resolved(container.place))]
    aliases = [it.variable for it in s.facts(Is.LINKED) if any(is_within(path, it.source.path) for path in paths)]
    aliases += [
        it.code for it in s.references if it.referent and any(is_within(path, it.referent.path) for path in paths)
    ]
    return any(root in reads for root in (*(path[0] for path in paths), *aliases))


def _scratch(item: t.Type, like: t.Container) -> t.Container:
    return t.Vector(item, t.GROWS) if like.grows else t.List(item, like.size)


def _merge(s: Scope, length: Value, keys: Value, positions: tuple[str, str], reverse: Value) -> None:
    """Sorts the first `positions` by their keys, by merging runs of doubling width into the second."""
    (order, spare), count = positions, s.let(length.code, t.INT).code
    width, left, right, middle, end = (s.let(each, t.INT, mutable=True).code for each in "10000")
    with s.block(f"while {width} < {count}"):
        s.emit(f"{end} = 0;")
        with s.block(f"for {(to := s.temporary())} in 0i64..{count}"):
            bounds = f"{middle} = ({to} + {width}).min({count}); {end} = ({middle} + {width}).min({count});"
            s.emit(f"if {to} == {end} {{ {bounds} {left} = {to}; {right} = {middle}; }}")
            takes_right = s.let(f"{left} == {middle}", t.BOOL, mutable=True).code
            with s.block(f"if !{takes_right} && {right} < {end}"):
                pair = [left, right] if reverse.constant is True else [right, left]
                if reverse.constant is UNKNOWN:
                    pair = [f"if {reverse.atom} {{ {b} }} else {{ {a} }}" for a, b in (pair, pair[::-1])]
                a, b = (s.let(f"{keys.code}[{order}[{at}]]", sequences.type_of(keys).item) for at in pair)
                s.emit(f"{takes_right} = {compare.order(s, '<', a, b).code};")
            taken = f"if {takes_right} {{ {right} += 1; {right} - 1 }} else {{ {left} += 1; {left} - 1 }}"
            s.emit(f"{spare}[{to}] = {order}[{s.let(taken, t.INT).code}];")
        s.emit(f"for {to} in 0i64..{count} {{ {order}[{to}] = {spare}[{to}]; }}")
        s.emit(f"{width} *= 2;")


def _sort_array(s: Scope, array: str, item: t.Type, is_reversed: bool) -> None:
    if is_reversed:
        s.emit(f"{array}.reverse();")
    if item == t.FLOAT:
        s.check(f"!{array}.iter().any(|x| x.is_nan())", compare.NAN_SORTED)
        # Only the slower sort keeps the two zeros in their order.
        has_both = f"{array}.iter().any(|x| x.to_bits() == 1u64 << 63)"
        s.emit(f"if {has_both} {{ {array}.sort_by_key(|x| *x + 0.0); }} else {{ {array}.sort(); }}")
    else:
        s.emit(f"{array}.sort();")
    if is_reversed:
        s.emit(f"{array}.reverse();")


def empty_collection(s: Scope, cls: type, want: t.Type | None, item: t.Type = t.HOLE) -> Value:
    """Translates a call such as `set()`. The parts that `want` does not give are inferred later."""
    of: t.Container = t.Vector(item, t.GROWS, cls)
    if issubclass(cls, dict):
        of = t.Dict(t.INT if cls is collections.Counter else item, t.GROWS, t.HOLE, cls)
    elif cls in (set, frozenset):
        of = t.Set(item, t.GROWS, cls)
    for member in want.members if want else ():
        if type(member) is type(of) and isinstance(member, t.Dict | t.Set | t.Vector):
            of = replace(member, cls=cls)
    return s.let(filler(s, of).code, of, mutable=True)
