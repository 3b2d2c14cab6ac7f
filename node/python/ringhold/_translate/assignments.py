"""Assignments and `del`."""

from __future__ import annotations

import ast
import functools
import typing
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from .._schema import hints
from .._schema import types as t
from .._schema.source import Consequence, Unsupported
from . import consumers, dicts, expressions, loops, objects, sequences, texts
from .code import NOTHING, Value
from .places import Effect, Kind, Place, Root, Step, inner
from .scope import Scope
from .values import as_tuple, constant, items_of, make_list, present

_IN_PLACE: dict[type, str] = {ast.BitOr: "update", ast.BitAnd: "intersection_update", ast.Sub: "difference_update"}
_IN_PLACE[ast.BitXor] = "symmetric_difference_update"


class _Target(NamedTuple):
    """An attribute, a field or an item, whose container and index have been evaluated."""

    held: list[Value]
    load: Callable[[], Value]
    store: Callable[..., None]
    place: Callable[[], Place] | None = None


def annotate(s: Scope, target: ast.expr, annotation: ast.expr, node: ast.expr | None) -> None:
    """Translates an annotated assignment. CPython ignores the annotation, so an unsupported one is ignored too."""
    if not isinstance(target, ast.Name):
        raise Unsupported("an attribute is declared in the class: move the annotation there")
    text = annotation.value if isinstance(annotation, ast.Constant) and annotation.value else ast.unparse(annotation)
    of = None
    if hints.qualifier(text, s.frame.outer) is not typing.Final or "[" in str(text):
        try:
            if not (hints.is_vague(hint := hints.evaluate(text, s.frame.outer)) and node):
                of = hints.read_value(hint)
        except Unsupported:
            if not node:
                raise
    if not of:
        if node:
            assign(s, [target], node)
        return
    of = s.module.declare(of)
    value = s.expr(node, of) if node else None
    if value and isinstance(of, t.Dict) and isinstance(value.type, t.Dict):
        of = replace(of, cls=value.type.cls)
    if value and isinstance(of, t.Vector) and isinstance(value.type, t.Deque):
        of = t.Deque(of.item, value.type.size)
    existing = s.frame.variables.get(target.id)
    if isinstance(existing, Root) and existing.referent:
        del s.frame.variables[target.id]
    if value and value.type == of and target.id not in s.frame.variables and s.refer(target.id, value, assignments=1):
        return
    is_inferred = t.lacks_size(of)
    variable = s.frame.variables.get(target.id) or s.declare(target.id, of, is_inferred=is_inferred)
    if variable.type != of and not is_inferred:
        raise Unsupported(f"`{target.id}` has another type already: choose another name")
    if value:
        s.assign(target.id, value)


def wanted(s: Scope, target: ast.expr) -> t.Type | None:
    """Returns the declared type of a target without evaluating it. An inferred type may still change."""
    match target:
        case ast.Name(id=name) if isinstance(variable := s.frame.variables.get(name), Root):
            return None if variable.key else variable.type
        case ast.Attribute(value=base, attr=name) if s.is_self(base):
            return dict(s.module.actor.state).get(name)
        case ast.Attribute(value=base, attr=name) if isinstance(record := inner(wanted(s, base) or t.NONE), t.Record):
            return dict(record.fields).get(name)
        case ast.Subscript(value=base) if isinstance(container := wanted(s, base), t.Container):
            return container.item
    return None


def assign(s: Scope, targets: list[ast.expr], node: ast.expr) -> None:
    if len(targets) == 1 and _swapped(s, targets[0], node):
        return
    if len(targets) == 1 and (appending := _as_appending(s, targets[0], node)):
        update(s, appending)
        return
    if isinstance(targets[0], ast.Tuple | ast.List) and len(targets) == 1 and loops.is_lazy(s, node):
        value = consumers.iterable(s, node)
    else:
        value = s.expr(node, wanted(s, targets[0]) if len(targets) == 1 else None)
    if len(targets) == 1:
        store(s, targets[0], value, is_selection=_is_selection(s, node, targets[0]))
        return
    if value.type.is_container and not value.code:
        value = objects.held(s, value)
    value = s.hold(value, variables=True)
    for target in targets:
        store(s, target, value)


def _as_appending(s: Scope, target: ast.expr, node: ast.expr) -> ast.AugAssign | None:
    """Rewrites `text = text + a + b` as `text += a + b`, if the text grows."""
    variable = s.frame.variables.get(target.id) if isinstance(target, ast.Name) else None
    if (
        not isinstance(target, ast.Name | ast.Attribute)
        or (variable.type if variable else wanted(s, target)) != t.STRING
    ):
        return None
    parts: list[ast.expr] = []
    while isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add):
        parts.insert(0, node.right)
        node = node.left
    if (
        not parts
        or ast.unparse(node) != ast.unparse(target)
        or any(isinstance(it, ast.Call) for it in ast.walk(target))
    ):
        return None
    rest = functools.reduce(lambda a, b: ast.copy_location(ast.BinOp(a, ast.Add(), b), b), parts)
    return ast.AugAssign(target, ast.Add(), rest)


def _is_selection(s: Scope, node: ast.expr, target: ast.expr) -> bool:
    """Returns whether an expression only filters, slices or sorts the target."""
    match node:
        case ast.ListComp(elt=ast.Name(id=name), generators=[ast.comprehension(target=ast.Name(id=item), iter=whole)]):
            return name == item and _is_selection(s, whole, target)
        case ast.Subscript(value=whole, slice=ast.Slice()):
            return _is_selection(s, whole, target)
        case ast.Call(func=ast.Name() as function, args=[whole]) if s.static(function) is sorted:
            return _is_selection(s, whole, target)
    has_calls = any(isinstance(each, ast.Call) for each in ast.walk(target))
    return ast.unparse(node) == ast.unparse(target) and not has_calls


def _swapped(s: Scope, target: ast.expr, node: ast.expr) -> bool:
    """Translates `a[i], a[j] = a[j], a[i]` for objects, each of which would otherwise have two places for a moment."""
    match target, node:
        case ast.Tuple(elts=[ast.Subscript() as first, ast.Subscript() as second]), ast.Tuple(elts=[_, _] as values):
            is_swap = [ast.unparse(each) for each in values] == [ast.unparse(second), ast.unparse(first)]
            # CPython evaluates the second index after the first store.
            indexes = [each for part in (first.slice, second.slice) for each in ast.walk(part)]
            has_calls = any(isinstance(each, ast.Call) for each in ast.walk(target))
            if (
                has_calls
                or any(isinstance(each, ast.Subscript) for each in indexes)
                or not is_swap
                or ast.unparse(first.value) != ast.unparse(second.value)
            ):
                return False
            with s.aside() as lines:
                whole = s.expr(first.value)
            if whole.type.python is list and s.is_object(whole.type.parts[0]):
                s.lines += lines
                whole = sequences.indexable(s, whole)
                at = [sequences.position(s, whole, s.expr(each.slice)) for each in (second, first)]
                sequences.swap(s, whole, *at)
                return True
    return False


def store(s: Scope, target: ast.expr, value: Value, *, is_selection: bool = False) -> None:
    match target:
        case ast.Name(id="_"):
            pass
        case ast.Name(id=name):
            s.assign(name, value)
        case ast.Tuple(elts=targets) | ast.List(elts=targets):
            is_starred = any(isinstance(each, ast.Starred) for each in targets)
            items = _starred(s, targets, value) if is_starred else s.unpack(value, len(targets))
            for each, item in zip(targets, items, strict=True):
                store(s, each.value if isinstance(each, ast.Starred) else each, item)
        case ast.Attribute() | ast.Subscript():
            held = [value]
            s.then(held, partial(_target, s, target)).store(held[0], is_selection=is_selection)
        case _:
            raise Unsupported("this target is not supported: assign to names, attributes or items")


def _starred(s: Scope, targets: list[ast.expr], value: Value) -> list[Value]:
    """Unpacks a value into targets of which one has a `*`."""
    [before] = [at for at, each in enumerate(targets) if isinstance(each, ast.Starred)]
    after, value = len(targets) - before - 1, as_tuple(s, present(s, value))
    if isinstance(value.type, t.Tuple) and len(value.type.items) >= before + after:
        items = items_of(s, s.hold(value, variables=True))
        end = len(items) - after
        rest = NOTHING if ast.unparse(targets[before]) == "*_" else make_list(s, items[before:end])
        return [*items[:before], rest, *items[end:]]
    whole = sequences.indexable(s, value)
    size = sequences.length(s, whole).atom
    s.require(f"{size} >= {before + after}", ValueError, "not enough values to unpack")
    positions = [
        s.let(at, t.INT).code for at in (*map(str, range(before)), *(f"{size} - {n}" for n in range(after, 0, -1)))
    ]
    items = tuple(s.hold(sequences.load(s, whole, at), variables=True) for at in positions)
    rest = sequences.sliced(s, whole, constant(s, before), constant(s, -after or None), NOTHING, None)
    return [*items[:before], consumers.collect(s, rest, list), *items[before:]]


def _target(s: Scope, node: ast.Attribute | ast.Subscript) -> _Target:
    if isinstance(node, ast.Attribute):
        return _attribute(s, node.attr) if s.is_self(node.value) else _field(s, s.expr(node.value), node.attr)
    if isinstance(node.slice, ast.Slice):
        raise Unsupported("cannot assign to a slice: assign the whole list, as in `items = items[:i] + others`")
    base, index = s.operands([node.value, node.slice])
    base = present(s, base)
    if isinstance(base.type, t.Dict):
        container, key = dicts.named(s, base), s.hold(index, variables=True)
        load, store = partial(dicts.load, s, container, key), partial(dicts.store, s, container, key)
        return _Target([container], load, store, partial(dicts.value_place, s, container, key))
    if isinstance(base.type, t.Entries):
        return _field(s, base, expressions.key_of(base.type, index))
    if issubclass(base.type.python, tuple | str):
        raise Unsupported(f"cannot change a {base.type.python.__name__}: change a list, as in `list(…)`")
    container = sequences.indexable(s, base)
    at = sequences.position(s, container, index)
    item = Value("", t.NONE, place=sequences.item_place(container, at).then(Step("")))
    # The position is valid only as long as no item moves.
    held = [container] if isinstance(container.type, t.List) else [container, item]
    load, store = partial(sequences.load, s, container, at), partial(sequences.store, s, container, at)
    return _Target(held, load, store, partial(sequences.item_place, container, at))


def _attribute(s: Scope, name: str) -> _Target:
    if not (value := s.attribute(name)):
        raise Unsupported(f"cannot assign to `self.{name}`: declare a new attribute as `{name}: int` in the class")
    root = s.roots[f"state.{t.identifier(name)}"]
    return _Target([], lambda: value, partial(objects.store, s, Place(root)), lambda: Place(root))


def _field(s: Scope, record: Value, name: str) -> _Target:
    record = present(s, record)
    if not isinstance(of := record.type, t.Record) or name not in dict(of.fields):
        raise Unsupported(f"cannot assign to `{name}` of `{of}`: assign to a field of one dataclass")
    if issubclass(of.cls, tuple):
        raise Unsupported(f"`{of}` is a tuple: assign `record._replace({name}=…)` as a whole")
    if not isinstance(of, t.Entries) and getattr(of.cls, "__dataclass_params__").frozen:  # noqa: B009
        raise Unsupported(f"`{of}` is frozen: assign `dataclasses.replace(record, {name}=…)` as a whole")
    if not s.module.is_changed(of):
        s.module.mark_changed(of)
        raise Consequence
    record = objects.named(s, record)
    assert record.place
    value = items_of(s, record)[list(dict(of.fields)).index(name)]
    place = record.place.then(Step(name))
    return _Target([record], lambda: value, partial(objects.store, s, place), lambda: place)


def update(s: Scope, node: ast.AugAssign) -> None:
    if isinstance(name := node.target, ast.Name):
        place = partial(Place, variable) if isinstance(variable := s.frame.variables.get(name.id), Root) else None
        target = _Target([], partial(s.read, name.id), partial(s.assign, name.id), place)
    else:
        assert not isinstance(node.target, ast.Name)
        target = _target(s, node.target)
    earlier = [*target.held, target.load()]
    of = inner(earlier[-1].type)
    if not of.is_container or of.python in (tuple, frozenset):
        mark = len(s.writes)
        right = s.then(earlier, partial(s.expr, node.value))
        if target.place and earlier[-1].type == t.STRING and isinstance(node.op, ast.Add) and not s.writes[mark:]:
            objects.append_text(s, target.place(), texts.variable(s, right))
            return
        for each in target.held[:1]:
            # CPython would count a negative index from the new end.
            if each.place and isinstance(each.type, t.Vector):
                if any(it.path == each.place.path and it.effect == Effect.GROWS for it in s.writes[mark:]):
                    raise Unsupported(
                        f"{each.place.root.name} grows while it is in use: split this into two statements"
                    )
        target.store(expressions.binary(s, node.op, earlier[-1], right))
    elif isinstance(of, t.Dict | t.Set) and type(node.op) in _IN_PLACE:
        right = s.then(earlier, partial(s.expr, node.value))
        if type(inner(right.type)) is not type(of) or (isinstance(of, t.Dict) and of.cls.__name__ == "Counter"):
            raise Unsupported(f"cannot combine `{of}` with `{right.type}` in this way: call `update`")
        dicts.method(s, earlier[-1], _IN_PLACE[type(node.op)], [present(s, right)], t.NONE)
    elif isinstance(node.op, ast.Add) and not isinstance(of, t.Dict | t.Set):
        if loops.is_generator(s, node.value):
            consumers.pour(s, node.value, earlier[-1])
            return
        right = s.then(earlier, partial(consumers.iterable, s, node.value))
        sequences.extend(s, sequences.indexable(s, earlier[-1]), right)
    else:
        raise Unsupported(f"this operator is not supported for `{of}`: write a loop")


def delete(s: Scope, target: ast.expr) -> None:
    match target:
        case ast.Subscript(value=base, slice=ast.Slice(lower=start, upper=stop, step=None)):
            nodes = [each or ast.copy_location(ast.Constant(None), target) for each in (start, stop)]
            container, *bounds = s.operands([base, *nodes])
            sequences.delete_slice(s, _list(s, container), *bounds)
        case ast.Subscript(value=base, slice=index):
            container, key = s.operands([base, index])
            if isinstance(of := inner(container.type), t.Dict):
                # A `Counter` ignores a missing key.
                default = NOTHING if of.cls.__name__ == "Counter" else None
                dicts.pop(s, dicts.named(s, container), key, default, is_dropped=True)
            else:
                container = _list(s, container)
                sequences.take(s, container, sequences.position(s, container, key), is_dropped=True)
        case _:
            raise Unsupported("`del` removes only the items of a dict or a list: assign another value")


def _list(s: Scope, value: Value) -> Value:
    if inner(value.type).python is tuple or (value.place and value.place.root.kind == Kind.CONSTANT):
        raise Unsupported("cannot change a tuple or a constant: change a list, as in `list(…)`")
    return sequences.indexable(s, value)
