"""Calls of functions, methods, records and Python's built-ins."""

from __future__ import annotations

import ast
import collections
import copy
import dataclasses
import datetime as dt
import enum
import inspect
import math
import random
import sys
import time
import types
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

from .._schema import hints
from .._schema import types as t
from .._schema.classes import own_classes
from .._schema.source import Unsupported
from . import compare, dicts, effects, loops, maths, sequences, texts, times
from .arguments import arguments, bind, matched
from .code import NOTHING, UNKNOWN, Line, Mismatch, Value
from .scope import Scope
from .values import (
    Arm,
    by_case,
    choose,
    common_type,
    constant,
    convert,
    items_of,
    make_record,
    present,
    storable,
    truth,
)

_ADVICE: dict[object, str] = {
    print: 'write `self.log(f"… {value}")`',
    math.hypot: "write `math.sqrt(x * x + y * y)`",
    pow: "write `**`",
    time.time: "write `self.now`",
    dt.datetime: "make it a constant outside the function, or compute it from `self.now`",
    dt.datetime.now: "write `self.now`",
    random.random: "write `self.random()`",
    random.gauss: "write `mean + deviation * self.random_normal()`",
    random.randint: "write `low + int(self.random() * (high - low + 1))`",
    random.uniform: "write `low + self.random() * (high - low)`",
    dict: "write a dict in braces, or use `.copy()`",
    collections.deque: "declare a deque as an attribute, and empty it with `.clear()`",
} | dict.fromkeys(loops.SOURCES, "use it in a `for`, a generator or `list(…)`")
_NO_CALL = ast.Call(ast.Name("property"), [], [])


def call(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if not isinstance(node.func, ast.Attribute):
        return _static(s, s.static(node.func), node, want)
    base, name = node.func.value, node.func.attr
    if (found := own_member(s, base, name)) is not None:
        return _on_actor(s, found, name, node)
    if how := sending(s, node):
        if how == "forward":
            raise Unsupported("a forwarded message gives the reply: write `return self.forward(Class, key).method(…)`")
        return effects.send(s, node, how)
    if node.args and s.is_self(node.args[0]) and isinstance(s.static(base), type):
        raise Unsupported(f"cannot call a method through its class: write `self.{name}(…)` or `super().{name}(…)`")
    if isinstance(s.static(base), types.ModuleType | type):
        return _static(s, s.static(node.func), node, want)
    return by_case(s, s.expr(base), lambda receiver: _on_value(s, receiver, name, node, want))


def sending(s: Scope, node: ast.expr | None) -> str | None:
    """Recognises `self.tell(…).name(…)`, and returns `tell`, or likewise `after` or `forward`."""
    match node:
        case ast.Call(func=ast.Attribute(value=ast.Call(func=ast.Attribute(value=base, attr=how)))):
            return how if how in effects.ADDRESSES and own_member(s, base, how) is UNKNOWN else None
    return None


def own_member(s: Scope, base: ast.expr, name: str) -> Any:
    """Looks up a member of `self` or `super()`, which is `UNKNOWN` if it is missing. Other bases give `None`."""
    classes = own_classes(s.module.cls)
    if s.self_name and isinstance(base, ast.Call) and not base.args and s.static(base.func) is super:
        defining = s.outer["__class__"]
        classes = classes[classes.index(defining) + 1 :]
    elif not s.is_self(base):
        return None
    elif name in dict(s.module.actor.state):
        return NOTHING
    found = next((vars(cls)[name] for cls in classes if name in vars(cls)), UNKNOWN)
    return NOTHING if found is None else found


def _on_actor(s: Scope, member: Any, name: str, node: ast.Call) -> Value:
    if isinstance(member, staticmethod):
        return _static(s, member.__func__, node, None)
    if inspect.isfunction(member):
        return helper(s, member, node, is_method=True)
    if member is UNKNOWN and (result := effects.method(s, name, node)):
        return result
    if member is UNKNOWN and effects.attribute(s, name):
        raise Unsupported(f"`{name}` is an attribute: remove the parentheses")
    if name.startswith("__"):
        raise Unsupported("private names with `__` are not supported: begin it with one underscore")
    if name in dict(s.module.actor.state):
        raise Unsupported(f"`{name}` is an attribute, which hides the method: rename the attribute")
    raise Unsupported(f"`{s.module.cls.__name__}` has no plain method `{name}`: define it with `def {name}(self, …)`")


def helper(
    s: Scope, function: Any, node: ast.Call = _NO_CALL, *, is_method: bool = False, receiver: Value | None = None
) -> Value:
    """Calls a function of the user's: a method of the actor, a method of a value, or neither."""
    callee = s.module.function(function, is_method, receiver.type if receiver else None)
    if callee.defers:
        raise Unsupported(f"`{function.__name__}` replies later, so it has no result: forward the message to it")
    if callee.shared_result:
        raise Unsupported(f"`{function.__name__}` would share `{callee.shared_result}`: let it return a `.copy()`")
    first = [convert(s, receiver, receiver.type)] if receiver else []
    values = s.then(first, partial(arguments, s, callee.signature, node))
    passed = ["state", "ctx"] * is_method
    for value in [*first, *values]:
        if is_method and (value.owner or "").startswith("self."):
            raise Unsupported(f"the method can use `{value.owner}` itself: remove the argument, or pass a `.copy()`")
        held = value if value.owner and value.is_writable else s.typed(value)
        passed.append(f"&{held.atom}" if value.type.is_container else held.code)
    s.writes += callee.writes
    code, result = f"{callee.name}({', '.join(passed)})", callee.signature.result
    if result != t.NONE:
        return s.let(code, result, mutable=result.is_container)
    s.emit(f"{code};")
    return NOTHING


def _on_value(s: Scope, receiver: Value, name: str, node: ast.Call, want: t.Type | None) -> Value:
    of = receiver.type
    if isinstance(of, t.Named) and inspect.isfunction(method := hints.inherited(of.cls, name)):
        return helper(s, method, node, receiver=receiver)
    if of == t.TIMER:
        return effects.timer_method(s, receiver, name, node)
    if of in (t.TIME, t.DELTA):
        value = times.method(s, receiver, name)
        bind(lambda: None, node)
        return value
    if isinstance(of, t.Asker) and name == "answer":
        return effects.answer(s, *_after(s, receiver, [_one(node)], of.reply))
    if isinstance(of, t.Text | t.Dict) and not node.keywords:
        receiver, *given = _after(s, receiver, node.args, None)
        if isinstance(of, t.Text):
            return texts.method(s, receiver, name, given)
        return dicts.method(s, dicts.named(receiver), name, given, want)
    if not (of.is_container or (isinstance(of, t.Tuple) and name in ("count", "index"))) or node.keywords:
        raise Mismatch(f"this call of `{of}.{name}` is not supported: write a helper function")
    receiver, *given = _after(s, receiver, node.args, of.item if isinstance(of, t.Container) else None)
    if name not in ("count", "index") or len(given) != 1:
        return sequences.method(s, receiver, name, given)
    found = loops.search(s, receiver, given[0], counts=name == "count")
    if name == "index":
        s.check(f"{found.code} >= 0", "ValueError: the item is not there")
    return found


def _after(s: Scope, first: Value, nodes: list[ast.expr], want: t.Type | None) -> list[Value]:
    earlier = [first]
    later = s.then(earlier, partial(s.operands, nodes, [want] * len(nodes)))
    return [*earlier, *later]


def _static(s: Scope, function: Any, node: ast.Call, want: t.Type | None) -> Value:
    known = function if isinstance(function, Hashable) else None
    if known in _SPECIAL:
        return _SPECIAL[known](s, node, want)
    if known in maths.FUNCTIONS:
        implementation = maths.FUNCTIONS[known]
        try:
            inspect.signature(implementation).bind(s, *node.args, **{f"{each.arg}=": 0 for each in node.keywords})
        except TypeError:
            raise Unsupported(f"wrong arguments for `{ast.unparse(node.func)}`: pass its numbers by position") from None
        return implementation(s, *s.operands(node.args))
    if isinstance(function, type) and dataclasses.is_dataclass(function):
        of = s.module.declare(hints.read(function))
        assert isinstance(of, t.Record)
        made = make_record(of, matched(s, inspect.signature(function), of.fields, node))
        return s.pure(made.code, of)
    if inspect.isfunction(function) and str(function.__module__).partition(".")[0] not in sys.stdlib_module_names:
        return helper(s, function, node)
    if isinstance(function, enum.EnumType):
        raise Unsupported("an enum cannot be called: index a constant tuple of its members")
    advice = _ADVICE.get(known, "write a function with annotations, from numbers, `math` and loops")
    raise Unsupported(f"a handler cannot call `{ast.unparse(node.func)}`: {advice}")


def _one(node: ast.Call) -> ast.expr:
    return bind(lambda value, /: None, node)["value"]


def _extreme(op: str, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if len(node.args) > 1 and not node.keywords:
        values = [present(s, each) for each in s.operands(node.args)]
        of = storable(common_type(values))
        best, *others = (s.hold(convert(s, each, of)) for each in values)
        for other in others:
            best = s.let(f"if {compare.order(s, op, other, best).code} {{ {other.code} }} else {{ {best.code} }}", of)
        return best
    nodes = bind(lambda items, /, *, key=None, default=None: None, node)
    mark = len(s.writes)
    default = s.hold(s.expr(nodes["default"], want)) if "default" in nodes else None
    found = loops.extreme(s, op, nodes["items"], partial(_apply, s, nodes["key"]) if "key" in nodes else None)
    # Only the variables of the generator itself are replaced without being attributes.
    has_effects = any(write.owner.startswith("self.") or not write.is_replaced for write in s.writes[mark:])
    if default and default.constant is UNKNOWN and has_effects:
        raise Unsupported("this call changes what its default may read: compute the default in an earlier statement")
    assert isinstance(found.type, t.Option)
    if default is None:
        return s.unwrap(found.code, found.type.inner, "ValueError: the sequence is empty")
    name = s.temporary()
    arms: list[Arm] = [(f"Some({name}) =>", [], Value(name, found.type.inner)), ("None =>", [], default)]
    return choose(s, arms, None, f"match {found.code}")


def _apply(s: Scope, key: ast.expr, element: Value) -> Value:
    name = f"item {s.temporary()}"
    body: ast.expr = ast.copy_location(ast.Call(key, [ast.copy_location(ast.Name(name), key)], []), key)
    if isinstance(key, ast.Lambda):
        if len(key.args.args) != 1:
            raise Unsupported("a key has one parameter: write `lambda item: …`")
        name, body = key.args.args[0].arg, key.body
    with s.binding(ast.Name(name, ast.Store()), element, is_private=True):
        return s.hold(s.expr(body))


def _isinstance(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda value, classes, /: None, node)
    classes = tuple(_classes(s, nodes["classes"]))
    value = s.expr(nodes["value"])
    return by_case(s, value, lambda member: constant(s, issubclass(member.type.python, classes)), t.BOOL)


def _classes(s: Scope, node: ast.expr) -> list[Any]:
    match node:
        case ast.Constant(value=None):
            return [type(None)]
        case ast.Tuple(elts=parts):
            return [cls for part in parts for cls in _classes(s, part)]
        case ast.BinOp(left=left, op=ast.BitOr(), right=right):
            return [*_classes(s, left), *_classes(s, right)]
    if not isinstance(found := s.static(node), type | types.UnionType) or getattr(found, "_is_protocol", False):
        raise Unsupported("`isinstance` needs the classes of records, enums or numbers: name them")
    return [found]


def _length(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    def of(value: Value) -> Value:
        if isinstance(value.type, t.Text):
            return texts.length(s, value)
        return dicts.length(s, value) if isinstance(value.type, t.Dict) else sequences.length(s, value)

    return by_case(s, present(s, s.expr(_one(node))), of)


def _list(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    return loops.collect(s, loops.source(s, _one(node)), lambda item: item, want)


def _sorted(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda items, /, *, reverse=False: None, node)
    is_reversed = s.expr(nodes["reverse"]).constant if "reverse" in nodes else False
    if not isinstance(is_reversed, bool):
        raise Unsupported("`reverse` must be a constant: write `True` or `False`")
    made = loops.collect(s, loops.source(s, nodes["items"]), lambda item: item, want)
    # Equal items keep their order in both directions.
    turn = [Line(f"{made.code}.reverse();", s.line)] * is_reversed
    s.lines += turn
    sequences.sort(s, made)
    s.lines += turn
    return made


def _replace(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    names = [each.arg for each in node.keywords]
    first = present(s, s.expr(node.args[0])) if len(node.args) == 1 else NOTHING
    if not isinstance(of := first.type, t.Record) or not set(names) <= dict(of.fields).keys():
        raise Unsupported("cannot replace this: pass a record, and some of its fields by name")
    first = s.hold(first)
    given = s.operands([each.value for each in node.keywords], [dict(of.fields)[name or ""] for name in names])
    changed = dict(zip(names, given, strict=True))
    fields = zip(of.fields, items_of(s, first), strict=True)
    return s.pure(make_record(of, [convert(s, changed.get(name, old), ty) for (name, ty), old in fields]).code, of)


def _timedelta(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    units = [inspect.Parameter(unit, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=0) for unit in times.UNITS]
    nodes = bind(inspect.Signature(units), node)
    amounts = dict(zip(nodes, s.operands(list(nodes.values())), strict=True))
    if all(type(each.constant) in (int, float) and abs(each.constant) < 10**6 for each in amounts.values()):
        return constant(s, dt.timedelta(**{unit: each.constant for unit, each in amounts.items()}))
    return times.construct(s, amounts)


def _quantified(is_any: bool, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    return loops.quantified(s, _one(node), partial(truth, s), is_any=is_any)


_SPECIAL: dict[object, Callable[[Scope, ast.Call, t.Type | None], Value]] = {
    all: partial(_quantified, False),
    any: partial(_quantified, True),
    copy.deepcopy: lambda s, node, want: sequences.copied(s, s.expr(_one(node))),
    dataclasses.replace: _replace,
    dt.timedelta: _timedelta,
    isinstance: _isinstance,
    len: _length,
    list: _list,
    max: partial(_extreme, ">"),
    min: partial(_extreme, "<"),
    sorted: _sorted,
    str: lambda s, node, want: texts.formatted(s, s.expr(_one(node))),
    sum: lambda s, node, want: loops.total(s, _one(node)),
}
