"""Iteration: the sources of loops, and generators."""

from __future__ import annotations

import ast
import contextlib
import datetime as dt
import enum
import itertools
import types
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple, cast

from .._schema import types as t
from .._schema.source import Unsupported
from . import dicts, numbers, objects, sequences, texts
from .code import UNKNOWN, Line, Target, Value, exception_cause, operation, temporary
from .places import STATE, Effect, Flow, Is, Kind, Write, inner
from .scope import Scope, stored_names
from .values import choose, constant, integer, make_tuple, present

_ITERATORS = (reversed, enumerate, zip, iter, itertools.pairwise)
SOURCES = (range, *_ITERATORS)
UNORDERED = "this depends on the order of a set: write `sorted(…)`"
_UNEVEN = "the arguments of zip() differ in length"


class Order(enum.IntEnum):
    DEFINED = enum.auto()
    ARBITRARY = enum.auto()
    """That of a set of text or enums, which differs between runs of CPython."""
    UNKNOWN = enum.auto()
    """That of a set of integers, which is repeatable in CPython."""


@dataclass(frozen=True)
class Source:
    """Anything that a loop can run over. All of them are indexed."""

    count: Value
    item: Callable[[Value], Value]
    """Returns the item at a position."""
    size: int
    """The most items that it can have, or `GROWS`."""
    containers: tuple[Value, ...] = ()
    is_reversible: bool = False
    checks: tuple[Callable[[], None], ...] = ()
    """They run before each turn, and after the last."""
    iterator: str = ""
    """A Rust iterator over references to the same items, which is faster but borrows the container."""
    order: Order = Order.DEFINED
    named: tuple[Value, ...] = ()
    """Attributes that are its items. They may be changed, but not replaced."""
    is_even: str = ""
    """For a strict `zip`, whether its arguments have one length. CPython raises only after the last turn."""


Position = Callable[[], str]
"""Returns the Rust variable that counts the turns of a loop. A loop has one only if its body asks for it."""


class Turn(NamedTuple):
    """One element of a generator."""

    element: Value
    position: Position
    sources: list[Source]
    is_filtered: bool

    @property
    def order(self) -> Order:
        return max(each.order for each in self.sources)


def is_lazy(s: Scope, node: ast.expr) -> bool:
    """Returns whether an expression can only be iterated over: it is a generator, a range, a view or an enum."""
    match node:
        case ast.Call(func=ast.Attribute(attr=view), args=[], keywords=[]) if view in dicts.VIEWS:
            return True
        case ast.Name(id=name) if name in s.frame.iterators:
            return True
        case ast.Call(func=function):
            return any(s.static(function) is each for each in (*SOURCES, map, filter))
    return isinstance(node, ast.GeneratorExp) or isinstance(s.shared(node), enum.EnumType | range)


def is_iterator(s: Scope, node: ast.expr) -> bool:
    """Returns whether an expression has a `next`. Unlike a range or a view, it then has no `len`."""
    if isinstance(node := _as_generator(s, node), ast.Call):
        return is_lazy(s, node) and s.static(node.func) in (*_ITERATORS, map, filter)
    return isinstance(node, ast.GeneratorExp)


def is_generator(s: Scope, node: ast.expr) -> bool:
    return isinstance(_as_generator(s, node), ast.GeneratorExp)


def _as_generator(s: Scope, node: ast.expr) -> ast.expr:
    """Replaces the name of an iterator by its expression, and rewrites `map` or `filter` of one collection."""
    node = s.frame.iterators.get(node.id, node) if isinstance(node, ast.Name) else node
    match node:
        case ast.Call(func=ast.Name() as name, args=[function, items], keywords=[]) if s.static(name) in (map, filter):
            variable = "the item"
            applied: ast.expr = ast.Call(function, [ast.Name(variable, ast.Load())], [])
            if isinstance(function, ast.Lambda) and len(function.args.args) == 1:
                variable, applied = function.args.args[0].arg, function.body
            item = ast.Name(variable, ast.Load())
            tests = [item if ast.unparse(function) == "None" else applied] if s.static(name) is filter else []
            clause = ast.comprehension(ast.Name(variable, ast.Store()), items, tests, 0)
            return ast.fix_missing_locations(
                ast.copy_location(ast.GeneratorExp(item if tests else applied, [clause]), node)
            )
    return node


def source(s: Scope, node: ast.expr) -> Source:
    with s.at(node := _as_generator(s, node)):
        if isinstance(node, ast.GeneratorExp):
            raise Unsupported("a generator cannot be used here: write a list comprehension")
        if isinstance(members := s.shared(node), enum.EnumType):
            return of_value(s, constant(s, tuple(cast(type[enum.Enum], members))))
        if isinstance(known := s.shared(node), range):
            return _range(s, [constant(s, each) for each in (known.start, known.stop, known.step)])
        if view := _view(s, node):
            return view
        function = s.static(node.func) if isinstance(node, ast.Call) else None
        if not isinstance(node, ast.Call) or not any(function is each for each in SOURCES):
            return of_value(s, s.expr(node))
        options = {each.arg: each.value for each in node.keywords}
        match node.args:
            case [_, *more] if function is range and len(more) < 3 and not options:
                return _range(s, [s.hold(integer(s, each), variables=True) for each in s.operands(node.args)])
            case [only] if function is iter and not options:
                return replace(source(s, only), is_reversible=False)
            case [only] if function is itertools.pairwise and not options:
                return _pairs(s, _ordered(source(s, only)))
            case [only] if function is reversed and not options:
                return _reversed(source(s, only))
            case [first, *start] if function is enumerate and len(start) + len(options) < 2 and {*options} <= {"start"}:
                return _enumerated(s, _ordered(source(s, first)), [*start, *options.values()])
            case [_, _, *_] if function is zip and set(options) <= {"strict"}:
                return _zipped(s, node.args, options.get("strict"))
        raise Unsupported(f"these arguments of `{ast.unparse(node.func)}` are not supported: pass its plain ones")


def _ordered(over: Source) -> Source:
    if over.order != Order.DEFINED:
        raise Unsupported(UNORDERED)
    return over


def _view(s: Scope, node: ast.expr) -> Source | None:
    """Recognises `keys()`, `values()` and `items()` of a dict. A record may have such methods too."""
    match node:
        case ast.Call(func=ast.Attribute(value=base, attr=view), args=[], keywords=[]) if view in dicts.VIEWS:
            is_super = isinstance(base, ast.Call) and s.static(base.func) is super
            if s.is_self(base) or is_super or isinstance(s.static(base), type | types.ModuleType):
                return None
            before = s.flow
            with s.aside() as lines:
                container = s.expr(base)
            if isinstance(inner(container.type), t.Dict):
                s.lines += lines
                return _of_dict(s, dicts.named(s, container), view)
            s.flow = before
    return None


def order_of(of: t.Type) -> Order:
    if not isinstance(of, t.Set):
        return Order.DEFINED
    # CPython seeds the hashes of text, enums and dates at random.
    is_seeded = any(
        issubclass(part.python, str | dt.date) or part.python.__hash__ is enum.Enum.__hash__ for part in of.walk()
    )
    return Order.ARBITRARY if is_seeded else Order.UNKNOWN


def _of_dict(s: Scope, container: Value, view: str) -> Source:
    count, of = s.hold(sequences.length(s, container)), sequences.type_of(container)

    def check_size() -> None:
        cause = f"RuntimeError: the {'set' if isinstance(of, t.Set) else 'dict'} grew during the loop"
        s.check(f"{sequences.length(s, container).code} == {count.code}", cause)

    def item(at: Value) -> Value:
        if view == "items":
            return make_tuple([dicts.entry(s, container, part, at.atom) for part in ("keys", "values")])
        return dicts.entry(s, container, view, at.atom)

    order = Order.DEFINED if s.frame.is_library else order_of(of)
    checks = (check_size,) if count.constant is UNKNOWN else ()
    return Source(count, item, of.size, (container,), isinstance(of, t.Dict), checks, order=order)


def of_value(s: Scope, value: Value) -> Source:
    value = texts.as_text(s, present(s, value))
    if isinstance(value.type, t.Dict | t.Set):
        return _of_dict(s, dicts.named(s, value), "keys")
    if isinstance(of := value.type, t.Text):
        text = s.let(value.code, of)
        character = texts.characters(s, text)
        return Source(texts.length(s, text), lambda at: character(at.atom), of.size, is_reversible=True)
    if value.items and all(each.place and each.place.root.kind == Kind.ATTRIBUTE for each in value.items):
        if not any(each.place and each.place.steps for each in value.items):
            items = value.items
            return Source(
                constant(s, len(items)), partial(_one_of, s, items), len(items), is_reversible=True, named=items
            )
    if rows := sequences.table(s, value):
        return Source(constant(s, len(rows)), lambda at: sequences.row(s, rows, at.atom), len(rows), is_reversible=True)
    container = sequences.indexable(s, value)
    of = sequences.type_of(container)
    count = s.hold(sequences.length(s, container))
    is_plain = not s.is_object(of.item) and value.constant is UNKNOWN
    iterator = f"{container.atom}.iter()" if is_plain else ""
    return Source(count, lambda at: sequences.load(s, container, at.atom), of.size, (container,), True, (), iterator)


def _one_of(s: Scope, attributes: tuple[Value, ...], at: Value) -> Value:
    """Returns one of the containers that a loop names, as in `for side in (self.bids, self.asks)`."""
    heads = [f"{number} =>" for number in range(len(attributes) - 1)] + ["_ =>"]
    return choose(s, [(head, [], each) for head, each in zip(heads, attributes, strict=True)], None, f"match {at.atom}")


def _range(s: Scope, bounds: list[Value]) -> Source:
    start, stop, step = (constant(s, 0), *bounds, constant(s, 1)) if len(bounds) == 1 else (*bounds, constant(s, 1))[:3]
    if step.constant == 0:
        # The checker refuses a division by a literal zero, even where it never runs.
        step = s.let(step.code, t.INT)
    if step.constant is UNKNOWN:
        s.require(f"{step.atom} != 0", ValueError, "the step of a range is zero")
    if UNKNOWN not in (start.constant, stop.constant, step.constant) and abs(start.constant - stop.constant) < 2**63:
        count = constant(s, len(range(start.constant, stop.constant, step.constant)))
    elif len(bounds) == 1:
        count = stop
    else:
        span, sign = numbers.strict(s, "-", stop, start).code, f"{step.atom}.signum()"
        steps = span if step.constant == 1 else f"({span} - {sign}) / {step.atom} + 1"
        count = s.let(f"if {span}.signum() == {sign} {{ {steps} }} else {{ 0 }}", t.INT)

    def item(at: Value) -> Value:
        offset = "" if start.constant == 0 else "{0} + "
        scale = "" if step.constant == 1 else " * {2}"
        return operation(offset + "{1}" + scale, t.INT, start, at, step) if offset or scale else at

    size = t.GROWS if count.constant is UNKNOWN else count.constant
    return Source(count, item, size, is_reversible=True)


def _reversed(over: Source) -> Source:
    if not over.is_reversible:
        raise Unsupported("cannot reverse this: write `reversed(list(…))`")

    def item(at: Value) -> Value:
        return over.item(operation("{} - 1 - {}", t.INT, over.count, at))

    return replace(over, item=item, iterator="", is_reversible=False)


def _pairs(s: Scope, over: Source) -> Source:
    if over.checks or over.is_even:
        raise Unsupported("`pairwise` needs a list here: write `list(…)`")
    count = s.let(f"{over.count.atom} - 1", t.INT)

    def pair(at: Value) -> Value:
        return make_tuple([over.item(at), over.item(operation("{} + 1", t.INT, at))])

    return Source(count, pair, over.size, over.containers)


def _enumerated(s: Scope, over: Source, start: list[ast.expr]) -> Source:
    over = replace(over, is_reversible=False, iterator="")
    if not start:
        return replace(over, item=lambda at: make_tuple([at, over.item(at)]))
    mark = len(s.writes)
    first = s.hold(integer(s, s.expr(start[0])), variables=True)
    _check_unchanged(over, s.writes[mark:])
    return replace(over, item=lambda at: make_tuple([numbers.strict(s, "+", first, at), over.item(at)]))


def _zipped(s: Scope, nodes: list[ast.expr], strict: ast.expr | None) -> Source:
    sources: list[Source] = []
    for node in nodes:
        mark, later = len(s.writes), _ordered(source(s, node))
        for earlier in sources:
            _check_unchanged(earlier, s.writes[mark:])
        if later.is_even:
            s.check(later.is_even, exception_cause(ValueError, _UNEVEN))
        sources.append(later)
    if not isinstance(strict, ast.Constant | None):
        raise Unsupported("`strict` must be a literal: write `True` or `False`")
    counts = [each.count for each in sources]
    same = " && ".join(f"{counts[0].atom}.max(0) == {other.atom}.max(0)" for other in counts[1:])
    is_even = s.let(same, t.BOOL).code if strict and strict.value else ""
    if all(each.constant is not UNKNOWN for each in counts):
        count = constant(s, min(each.constant for each in counts))
    else:
        count = s.let(counts[0].atom + "".join(f".min({other.code})" for other in counts[1:]) + ".max(0)", t.INT)
    containers = tuple(container for each in sources for container in each.containers)
    checks = tuple(check for each in sources for check in each.checks)
    size = min(each.size for each in sources)

    def item(at: Value) -> Value:
        return make_tuple([each.item(at) for each in sources])

    return Source(count, item, size, containers, checks=checks, is_even=is_even)


def _check_unchanged(over: Source, writes: list[Write]) -> None:
    """Refuses to replace an iterated container, or to move its items. A dict or a set checks its size at run time."""
    for container in (*over.containers, *over.named):
        if not (place := container.place):
            continue
        harmful = [Effect.MOVES] if isinstance(container.type, t.Dict | t.Set) else [Effect.MOVES, Effect.GROWS]
        if container in over.named or (isinstance(container.type, t.List) and not container.type.item.is_container):
            harmful = []
        if any(each.displaces(place.path) or (each.path == place.path and each.effect in harmful) for each in writes):
            raise _changed(container)


def _changed(container: Value) -> Unsupported:
    assert container.place
    advice = "loop over a `.copy()`, or leave the loop after the change"
    return Unsupported(f"{container.place.root.name} is changed while a loop runs over it: {advice}")


@contextlib.contextmanager
def looping(s: Scope, over: Source, label: str = "", again: Target | None = None) -> Iterator[tuple[Position, Value]]:
    """Opens a loop, and yields the position and the item of a turn. A statement gives the target of `continue`."""
    at, mark, entry = s.temporary(), len(s.writes), s.flow
    roots = [each.place.root for each in over.containers if each.place]
    first_read = len(s.reads)

    def position() -> str:
        s.reads.append(at)
        return at

    with s.aside() as body, s.scope():
        with s.aside() as first:
            for check in over.checks:
                check()
            if over.is_even:
                s.require(f"{at} != {over.count.atom} || {over.is_even}", ValueError, _UNEVEN)
            if has_last_check := over.checks or over.is_even:
                s.emit(f"if {at} == {over.count.atom} {{ break; }}")
            item = over.item(temporary(at, t.INT))
        for root in roots:
            objects.check_readable(s, root)
        yield position, item
    writes = s.writes[mark:]
    if again is None:
        s.flow |= entry
        _check_generator(s, writes, entry)
        if over.order == Order.UNKNOWN and any(s.is_attribute(write.path[0]) for write in writes):
            raise Unsupported(UNORDERED)
    for each in over.containers:
        # The variable of such a loop is the row itself, which must stay in place even if the loop ends.
        if isinstance(each.type, t.List) and each.type.item.is_container:
            if any(write.displaces(sequences.item_place(each, at).path) for write in writes):
                raise _changed(each)
    repeated = {number for flow in again.flows for number in flow.writes} if again else range(mark, len(s.writes))
    _check_unchanged(over, [s.writes[number] for number in repeated if number >= mark])
    # The body must not need the position, change the container, or lend the state to a method.
    is_changed = any(write.path[0] == root.code for write in writes for root in roots)
    if over.iterator and not is_changed and {at, STATE}.isdisjoint(s.reads[first_read:]):
        turns, first = over.iterator, [Line(f"let {item.code}: {item.type.rust} = *{at};", s.location)]
    else:
        turns = f"0i64..{over.count.atom}{' + 1' if has_last_check else ''}"
    with s.block(f"{label}: for {at} in {turns}" if label else f"for {at} in {turns}"):
        s.lines += first + body


def _check_generator(s: Scope, writes: list[Write], entry: Flow) -> None:
    """A generator is translated only once, so a change of objects in it must not affect its later turns."""
    if any(write.changed for write in writes) and any(fact.what != Is.OWNER for fact in s.flow.facts - entry.facts):
        raise Unsupported("this changes objects while others are in use: write a `for` loop")


@contextlib.contextmanager
def each(
    s: Scope, node: ast.expr | Value, label: str = "", want: t.Type | None = None, *, is_built: bool = False
) -> Iterator[Turn]:
    """Opens the loops of a generator, a list comprehension or a source.

    Other comprehensions drop repeated keys, so their loops are opened only to build them. The element is then an item
    of the set, or a key and a value.
    """
    with contextlib.ExitStack() as opened:
        node = node if isinstance(node, Value) else _as_generator(s, node)
        is_keyed = is_built and isinstance(node, ast.SetComp | ast.DictComp)
        if not (is_keyed or isinstance(node, ast.GeneratorExp | ast.ListComp)):
            over = of_value(s, node) if isinstance(node, Value) else source(s, node)
            position, item = opened.enter_context(looping(s, over, label))
            yield Turn(item, position, [over], False)
            return
        assert isinstance(node, ast.GeneratorExp | ast.ListComp | ast.SetComp | ast.DictComp)
        _refuse_early_reads(node.generators)
        sources = []
        for clause in node.generators:
            sources.append(source(s, clause.iter))
            position, item = opened.enter_context(looping(s, sources[-1], label))
            label = ""
            with s.at(clause.target):
                opened.enter_context(s.binding(clause.target, item, is_private=True))
            for test in clause.ifs:
                opened.enter_context(s.block(f"if {s.condition(test).atom}"))
                opened.enter_context(s.maybe())
                opened.enter_context(s.scope())
        if isinstance(node, ast.DictComp):
            element = make_tuple(s.operands([node.key, node.value], want.parts if want else ()))
        else:
            element = s.expr(node.elt, want)
        yield Turn(element, position, sources, any(clause.ifs for clause in node.generators))


def _refuse_early_reads(clauses: list[ast.comprehension]) -> None:
    """Only the first source of a generator sees the outer variables that its targets hide."""
    unbound = {name for clause in clauses for name in stored_names(clause.target)}
    for before, clause in itertools.pairwise(clauses):
        unbound -= set(stored_names(before.target))
        for node in (child for part in (*before.ifs, clause.iter) for child in ast.walk(part)):
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) and node.id in unbound:
                raise Unsupported(f"`{node.id}` is used before its `for`: rename one of the two variables")
