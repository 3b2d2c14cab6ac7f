"""Iteration: the sources of loops, generators, and the functions that consume them."""

from __future__ import annotations

import ast
import contextlib
import enum
import itertools
import re
import sys
import types
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import cast

from .._schema import types as t
from .._schema.source import Unsupported
from . import compare, dicts, numbers, sequences
from .code import UNKNOWN, Line, Value, Write
from .scope import Scope, stored_names
from .values import constant, convert, filler, integer, number, owned, present, storable, widened


@dataclass(frozen=True)
class Source:
    """Anything that a loop can run over. All of them are indexed."""

    count: Value
    item: Callable[[str], Value]
    containers: tuple[Value, ...] = ()
    is_reversible: bool = False
    checks: tuple[Callable[[], None], ...] = ()
    """They run before each turn, and after the last."""
    iterator: str = ""
    """A Rust iterator over references to the same items, which is faster but borrows the container."""


def source(s: Scope, node: ast.expr) -> Source:
    with s.at(node):
        if isinstance(node, ast.GeneratorExp):
            raise Unsupported("a generator is supported only in `sum`, `min`, `max`, `any` and `all`: write a loop")
        if isinstance(members := s.static(node), enum.EnumType):
            return _of_container(s, constant(s, tuple(cast(type[enum.Enum], members))))
        if view := _view(s, node):
            return view
        function = s.static(node.func) if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) else None
        if not isinstance(node, ast.Call) or not any(function is each for each in SOURCES):
            return _of_container(s, s.expr(node))
        options = {each.arg: each.value for each in node.keywords}
        match node.args:
            case [_, *more] if function is range and len(more) < 3 and not options:
                return _range(s, [s.hold(integer(s, each), variables=True) for each in s.operands(node.args)])
            case [inner] if function is reversed and not options:
                return _reversed(source(s, inner))
            case [inner, *start] if (
                function is enumerate and len(start) + len(options) < 2 and set(options) <= {"start"}
            ):
                return _enumerated(s, source(s, inner), [*start, *options.values()])
            case [_, _, *_] if function is zip and set(options) <= {"strict"}:
                return _zipped(s, node.args, options.get("strict"))
        raise Unsupported(f"these arguments of `{ast.unparse(node.func)}` are not supported: pass its plain ones")


SOURCES = (range, reversed, enumerate, zip)


def _view(s: Scope, node: ast.expr) -> Source | None:
    """Recognises `keys()`, `values()` and `items()` of a dict. A record may have such methods too."""
    match node:
        case ast.Call(func=ast.Attribute(value=base, attr=view), args=[], keywords=[]) if view in dicts.VIEWS:
            is_super = isinstance(base, ast.Call) and s.static(base.func) is super
            if s.is_self(base) or is_super or isinstance(s.static(base), type | types.ModuleType):
                return None
            with s.aside() as lines:
                container = s.expr(base)
            if isinstance(container.type, t.Dict):
                s.lines += lines
                return _of_dict(s, dicts.named(container), view)
    return None


def _of_dict(s: Scope, container: Value, view: str) -> Source:
    count = s.hold(dicts.length(s, container))

    def check_size() -> None:
        s.check(f"{dicts.length(s, container).code} == {count.code}", "RuntimeError: the dict grew during the loop")

    def item(at: str) -> Value:
        if view == "items":
            return _together([dicts.entry(s, container, part, at) for part in ("keys", "values")])
        return dicts.entry(s, container, view, at)

    return Source(count, item, (container,), checks=(check_size,) * (count.constant is UNKNOWN))


def _of_container(s: Scope, value: Value) -> Source:
    if isinstance(value.type, t.Dict):
        return _of_dict(s, dicts.named(value), "keys")
    container = sequences.indexable(s, value)
    count, item = s.hold(sequences.length(s, container)), partial(sequences.load, s, container)
    is_plain = container.is_writable and not container.type.parts[0].is_container
    return Source(count, item, (container,), True, iterator=f"{container.atom}.iter()" if is_plain else "")


def _range(s: Scope, bounds: list[Value]) -> Source:
    if len(bounds) == 1:
        count = constant(s, max(bounds[0].constant, 0)) if bounds[0].constant is not UNKNOWN else bounds[0]
        return Source(count, lambda at: Value(at, t.INT), is_reversible=True)
    start, stop, step = (*bounds, constant(s, 1))[:3]
    if step.constant == 0:
        # The checker refuses a division by a literal zero, even where it never runs.
        step = s.let(step.code, t.INT)
    if step.constant is UNKNOWN:
        s.check(f"{step.atom} != 0", "ValueError: the step of a range is zero")
    if UNKNOWN not in (start.constant, stop.constant, step.constant) and abs(start.constant - stop.constant) < 2**63:
        count = constant(s, len(range(start.constant, stop.constant, step.constant)))
    else:
        span, sign = numbers.strict(s, "-", stop, start).code, f"{step.atom}.signum()"
        steps = span if step.constant == 1 else f"({span} - {sign}) / {step.atom} + 1"
        count = s.let(f"if {span}.signum() == {sign} {{ {steps} }} else {{ 0 }}", t.INT)
    scale = "" if step.constant == 1 else f" * {step.atom}"
    return Source(count, lambda at: Value(f"{start.atom} + {at}{scale}", t.INT), is_reversible=True)


def _reversed(inner: Source) -> Source:
    if not inner.is_reversible:
        raise Unsupported("cannot reverse this: write `reversed(range(len(items)))`")
    return Source(inner.count, lambda at: inner.item(f"({inner.count.atom} - 1 - {at})"), inner.containers)


def _together(items: list[Value]) -> Value:
    """Returns the items of one turn. Unlike other tuples, it may contain a row of a nested list."""
    return Value("", t.Tuple(tuple(item.type for item in items)), items=tuple(items))


def _enumerated(s: Scope, inner: Source, start: list[ast.expr]) -> Source:
    inner = replace(inner, is_reversible=False, iterator="")
    if not start:
        return replace(inner, item=lambda at: _together([Value(at, t.INT), inner.item(at)]))
    with _unchanged(s, inner):
        first = s.hold(integer(s, s.expr(start[0])), variables=True)
    return replace(inner, item=lambda at: _together([numbers.strict(s, "+", first, Value(at, t.INT)), inner.item(at)]))


def _zipped(s: Scope, nodes: list[ast.expr], strict: ast.expr | None) -> Source:
    sources: list[Source] = []
    with contextlib.ExitStack() as earlier:
        for node in nodes:
            sources.append(source(s, node))
            earlier.enter_context(_unchanged(s, sources[-1]))
    if not isinstance(strict, ast.Constant | None):
        raise Unsupported("`strict` must be a literal: write `True` or `False`")
    counts = [each.count for each in sources]
    if strict and strict.value:
        same = " && ".join(f"{counts[0].atom}.max(0) == {other.atom}.max(0)" for other in counts[1:])
        s.check(same, "ValueError: the arguments of zip() differ in length")
    if all(each.constant is not UNKNOWN for each in counts):
        count = constant(s, min(each.constant for each in counts))
    else:
        count = s.let(counts[0].atom + "".join(f".min({other.code})" for other in counts[1:]), t.INT)
    containers = tuple(container for each in sources for container in each.containers)
    checks = tuple(check for each in sources for check in each.checks)
    return Source(count, lambda at: _together([each.item(at) for each in sources]), containers, checks=checks)


@contextlib.contextmanager
def _unchanged(s: Scope, over: Source) -> Iterator[None]:
    """Refuses a block that replaces an iterated list, changes such a deque, or removes from such a dict."""
    mark = len(s.writes)
    yield
    for container in over.containers:
        owner = container.owner or ""
        harmful = [Write(owner, True), *[Write(owner, False)] * isinstance(container.type, t.Deque)]
        if any(write in harmful for write in s.writes[mark:]):
            raise Unsupported(f"`{owner}` is changed while a loop runs over it: loop over a `.copy()`, or over indexes")


@contextlib.contextmanager
def looping(s: Scope, over: Source, label: str = "") -> Iterator[tuple[str, Value]]:
    """Opens a loop, and yields the position and the item of a turn."""
    at, mark = s.temporary(), len(s.writes)
    with s.aside() as first:
        for check in over.checks:
            check()
        if over.checks:
            s.emit(f"if {at} == {over.count.atom} {{ break; }}")
        item = over.item(at)
    with _unchanged(s, over), s.aside() as body:
        yield at, item
    # The body must not need the position, change the container, or lend the state to a method.
    is_changed = any(write.owner == each.owner for write in s.writes[mark:] for each in over.containers)
    if over.iterator and not is_changed and not any(re.search(rf"\b{at}\b|\(state, ctx", line.text) for line in body):
        turns, first = over.iterator, [Line(f"let {item.code}: {item.type.rust} = *{at};", s.line)]
    else:
        turns = f"0i64..{over.count.atom}{' + 1' * bool(over.checks)}"
    with s.block(f"{label}{': ' * bool(label)}for {at} in {turns}"):
        s.lines += first + body


@contextlib.contextmanager
def each(s: Scope, node: ast.expr, label: str = "") -> Iterator[Value]:
    """Opens the loops of a generator, a comprehension or a source, and yields one element."""
    with contextlib.ExitStack() as opened:
        if not isinstance(node, ast.GeneratorExp | ast.ListComp):
            yield opened.enter_context(looping(s, source(s, node), label))[1]
            return
        _refuse_early_reads(node.generators)
        for clause in node.generators:
            _, item = opened.enter_context(looping(s, source(s, clause.iter), label))
            label = ""
            opened.enter_context(s.binding(clause.target, item, is_private=True))
            for test in clause.ifs:
                opened.enter_context(s.block(f"if {s.condition(test).atom}"))
        element = s.expr(node.elt)
        yield owned(element) if isinstance(node, ast.ListComp) else element


def _refuse_early_reads(clauses: list[ast.comprehension]) -> None:
    """Only the first source of a generator sees the outer variables that its targets hide."""
    unbound = {name for clause in clauses for name in stored_names(clause.target)}
    for before, clause in itertools.pairwise(clauses):
        unbound -= set(stored_names(before.target))
        for node in (inner for part in (*before.ifs, clause.iter) for inner in ast.walk(part)):
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) and node.id in unbound:
                raise Unsupported(f"`{node.id}` is used before its `for`: rename one of the two variables")


def collect(s: Scope, over: Source, element: Callable[[Value], Value], want: t.Type | None) -> Value:
    """Makes a list with one element for each item."""
    if over.checks:
        raise Unsupported("a list needs a constant length, which a dict lacks: loop over the dict, or over a `.copy()`")
    if (size := over.count.constant) is UNKNOWN or size == 0:
        raise Unsupported(
            "a list needs a constant length: build it from a list, or pad it, as in "
            "`[items[i] if i < len(items) else math.inf for i in range(N)]`"
        )
    name = s.temporary()
    with s.aside() as lines, looping(s, over) as (at, item):
        value = owned(element(item))
        of = t.List(want.item if isinstance(want, t.List) else storable(widened(value.type)), size)
        s.emit(f"{name}[{at}] = {convert(s, value, of.item).code};")
    s.emit(f"let mut {name}: {of.rust} = {filler(s, of)};")
    s.lines += lines
    return Value(name, of)


def comprehension(s: Scope, node: ast.ListComp, want: t.Type | None) -> Value:
    clause, *more = node.generators
    if more or clause.ifs:
        raise Unsupported("a list needs a constant length: write one `for` without `if`, or a loop")

    def element(item: Value) -> Value:
        with s.binding(clause.target, item, is_private=True):
            return s.expr(node.elt, want.item if isinstance(want, t.List) else None)

    return collect(s, source(s, clause.iter), element, want)


def total(s: Scope, node: ast.expr) -> Value:
    """Translates `sum`. From 3.12 on, CPython compensates for the rounding of floats."""
    name, lost = s.temporary(), s.temporary()
    with s.aside() as lines, each(s, node) as element:
        term = s.hold(number(s, element))
        is_compensated = term.type == t.FLOAT and sys.version_info >= (3, 12)
        after = s.hold(numbers.binary(s, "+", Value(name, term.type), term)).code
        if is_compensated:
            first, second = (f"{{ {a} - {after} + {b} }}" for a, b in ((name, term.atom), (term.atom, name)))
            s.emit(f"{lost} += if {name}.abs() >= {term.atom}.abs() {first} else {second};")
        s.emit(f"{name} = {after};")
    for variable in [name, lost][: 1 + is_compensated]:
        s.emit(f"let mut {variable} = 0{term.type.rust};")
    s.lines += lines
    if is_compensated:
        s.emit(f"if {lost} != 0.0 && {lost}.is_finite() {{ {name} += {lost}; }}")
    return Value(name, term.type)


def quantified(s: Scope, node: ast.expr, test: Callable[[Value], Value], *, is_any: bool) -> Value:
    """Translates `any` or `all`. A list comprehension runs to its end first, so it may fault later than a generator."""
    result = s.let(str(not is_any).lower(), t.BOOL, mutable=True)
    label = f"'{s.temporary()}"
    with each(s, node, label) as element, s.block(f"if {'!' * (not is_any)}{test(element).atom}"):
        s.emit(f"{result.code} = {str(is_any).lower()};")
        if not isinstance(node, ast.ListComp):
            s.emit(f"break {label};")
    return result


def extreme(s: Scope, op: str, node: ast.expr, key: Callable[[Value], Value] | None) -> Value:
    """Returns the first least or greatest element, as an optional value."""
    best, rank = s.temporary(), s.temporary()
    elements = source(s, node) if key and isinstance(node, ast.ListComp) else None
    with s.aside() as lines, contextlib.ExitStack() as opened:
        element = opened.enter_context(looping(s, elements))[1] if elements else opened.enter_context(each(s, node))
        if not key:
            element = present(s, element)
        if t.NONE in element.type.members or any(part.is_container for part in element.type.walk()):
            raise Unsupported(f"cannot choose among `{element.type}`: choose an index instead")
        element = s.hold(convert(s, element, storable(widened(element.type))))
        measure = present(s, key(element)) if key else element
        measure = s.hold(convert(s, measure, storable(widened(measure.type))))
        is_better = compare.order(s, op, measure, Value(rank, measure.type))
        with s.block(f"if {best}.is_none() || {is_better.atom}"):
            s.emit(f"{best} = Some({element.code});")
            s.emit(f"{rank} = {measure.code};")
    s.emit(f"let mut {best}: Option<{element.type.rust}> = None;")
    s.emit(f"let mut {rank}: {measure.type.rust} = {filler(s, measure.type)};")
    s.lines += lines
    return Value(best, t.Option(element.type))


def search(s: Scope, container: Value, wanted: Value, *, counts: bool) -> Value:
    """Returns how many items equal a value, or else the position of the first or -1."""
    wanted, result = s.hold(wanted), s.let("0" if counts else "-1", t.INT, mutable=True)
    with looping(s, _of_container(s, container)) as (at, item):
        with s.block(f"if {compare.equal(s, item, wanted, is_item=True).atom}"):
            s.emit(f"{result.code} += 1;" if counts else f"{result.code} = {at}; break;")
    return result
