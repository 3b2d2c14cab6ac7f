"""Calls of the user's functions, of methods and of records."""

from __future__ import annotations

import ast
import collections
import enum
import inspect
import logging
import re
import types
import typing
from collections.abc import Hashable
from functools import partial
from typing import Any

from .._schema import hints
from .._schema import types as t
from .._schema.classes import Signature, own_classes, read_parameters, read_signature
from .._schema.source import Consequence, Unsupported
from .._schema.trees import tree_of
from ..errors import SourceError
from . import builtin, compare, consumers, decimals, dicts, effects, formats, loops, regexes, sequences, texts, times
from .arguments import bind, converted, evaluated, matched
from .code import NOTHING, UNKNOWN, Mismatch, Value
from .places import STATE, Is, Kind
from .scope import Scope
from .values import by_case, constant, convert, filler

_NO_CALL = ast.Call(ast.Name("property"), [], [])
# The methods that iterate over their argument, and the most arbitrary order in which they may do so.
_ITERATING = {"extend": loops.Order.DEFINED, "join": loops.Order.DEFINED, "update": loops.Order.ARBITRARY}
_ITERATING["subtract"] = loops.Order.ARBITRARY


def call(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if isinstance(node.func, ast.Name) and node.func.id in s.frame.nested:
        return s.call_nested(s.frame.nested[node.func.id], node)
    if not isinstance(node.func, ast.Attribute):
        return _static(s, s.static(node.func), node, want)
    base, name = node.func.value, node.func.attr
    if isinstance(pattern := s.shared(base), re.Pattern):
        return regexes.call(s, name, node, pattern)
    if name == "hexdigest" and not node.args and (digest := builtin.hex_digest(s, base)):
        return digest
    if (found := own_member(s, base, name)) is not None:
        return _on_actor(s, found, name, node)
    if how := sending(s, node):
        if how == "forward":
            raise Unsupported("a forwarded message gives the reply: write `return self.forward(Class, key).method(…)`")
        return effects.send(s, node, how)
    if node.args and s.is_self(node.args[0]) and isinstance(s.static(base), type):
        raise Unsupported(f"cannot call a method through its class: write `self.{name}(…)` or `super().{name}(…)`")
    if isinstance(s.static(base), logging.Logger) or s.static(base) is logging:
        return effects.log_record(s, name, node)
    if s.static(base) is str and node.args:
        # As in `key=str.lower`.
        method = ast.copy_location(ast.Attribute(node.args[0], name, ast.Load()), node)
        return call(s, ast.copy_location(ast.Call(method, node.args[1:], node.keywords), node), want)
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
    if s.frame.self_name and isinstance(base, ast.Call) and not base.args and s.static(base.func) is super:
        defining = s.frame.outer["__class__"]
        classes = classes[classes.index(defining) + 1 :]
    elif not s.is_self(base):
        return None
    elif name in dict(s.module.actor.state):
        return NOTHING
    found = next((vars(cls)[name] for cls in classes if name in vars(cls)), UNKNOWN)
    return NOTHING if found is None else found


def _on_actor(s: Scope, member: Any, name: str, node: ast.Call) -> Value:
    if name in s.module.actor.invalid:
        raise Consequence
    if isinstance(member, staticmethod):
        return _static(s, member.__func__, node, None)
    if inspect.isfunction(member):
        return helper(s, member, node, is_method=True)
    if member is UNKNOWN and (result := effects.method(s, name, node)):
        return result
    if member is UNKNOWN and effects.attribute(s, name):
        raise Unsupported(f"`{name}` is an attribute: remove the parentheses")
    if isinstance(member, classmethod):
        raise Unsupported(f"`{name}` is a class method: make it a plain or a static method")
    if name.startswith("__"):
        raise Unsupported("private names with `__` are not supported: begin it with one underscore")
    if name in dict(s.module.actor.state):
        raise Unsupported(f"`{name}` is an attribute, which hides the method: rename the attribute")
    raise Unsupported(f"`{s.module.cls.__name__}` has no plain method `{name}`: define it with `def {name}(self, …)`")


def helper(
    s: Scope, function: Any, node: ast.Call = _NO_CALL, *, is_method: bool = False, receiver: Value | None = None
) -> Value:
    """Calls a function of the user's: a method of the actor, a method of a value, or neither."""
    owner = s.module.cls if is_method else receiver.type.python if receiver else None
    if is_method and effects.deferrals(s.module, function):
        if function.__name__.startswith("_"):
            raise Unsupported(
                f"only a public method can reply later: move `asker` or `forward` out of `{function.__name__}`"
            )
        raise Unsupported(f"`{function.__name__}` replies later, so it has no result: forward the message to it")
    signature = _fixed_signature(s, function, owner)
    first = [receiver] if receiver else []
    form = read_parameters(function, owner)[0]
    given = s.then(first, partial(evaluated, s, form, dict(signature.parameters) if signature else {}, node))
    values = [*first, *given.values()]
    if signature and not s.catchers and not any(_needs_identity(s, each) for each in values):
        callee = s.module.function(function, is_method, receiver.type if receiver else None)
        has_aliases = any(s.facts(what) for what in (Is.LINKED, Is.LOOSE, Is.OWED))
        is_lent = is_method and any(each.place and each.place.root.kind == Kind.ATTRIBUTE for each in values)
        if callee.is_self_contained and not is_lent and not (has_aliases and callee.writes):
            passed = [
                *(convert(s, each, each.type) for each in first),
                *converted(s, given, signature.parameters, node),
            ]
            codes = [f"&{s.hold(each).atom}" if each.type.is_container else s.typed(each).code for each in passed]
            s.module.called.add(callee.name)
            s.reads += [STATE] * is_method + callee.reads
            for write in callee.writes:
                s.wrote(write)
            code = f"{callee.name}({', '.join([STATE, 'ctx'] * is_method + codes)})"
            if signature.result != t.NONE:
                return s.let(code, signature.result, mutable=signature.result.is_container)
            s.emit(f"{code};")
            return NOTHING
    named = dict(zip(function.__code__.co_varnames, first, strict=False))
    return s.inline(function, named | given, is_method=is_method)


def _fixed_signature(s: Scope, function: Any, owner: type | None) -> Signature | None:
    """Returns the signature of a function that needs no inlining. An inlined function takes each call's types."""
    try:
        signature = read_signature(function, owner)
    except SourceError:
        return None
    if signature.result == t.NONE and any(
        isinstance(it, ast.Return) and it.value for it in ast.walk(tree_of(function))
    ):
        return None
    for of in (*dict(signature.parameters).values(), signature.result):
        if of == t.HOLE or t.lacks_size(of) or (s.is_object(of) and not _is_plain_container(s, of)):
            return None
    return signature


def _is_plain_container(s: Scope, of: t.Type) -> bool:
    return of.is_container and not any(s.module.is_changed(part) for part in of.walk())


def _needs_identity(s: Scope, value: Value) -> bool:
    return s.is_object(value.type) and not _is_plain_container(s, value.type)


def _on_value(s: Scope, receiver: Value, name: str, node: ast.Call, want: t.Type | None) -> Value:
    of = receiver.type
    if isinstance(of, t.Record) and name == "_replace" and issubclass(of.cls, tuple) and not node.args:
        return builtin.replaced(s, receiver, node)
    if isinstance(of, t.Named) and hints.is_written(method := hints.inherited(of.cls, name)):
        return helper(s, method, node, receiver=receiver)
    if of == t.TIMER:
        return effects.timer_method(s, receiver, name, node)
    if type(receiver.constant) is str and name == "format" and all(each.arg for each in node.keywords):
        names = [*map(str, range(len(node.args))), *(each.arg or "" for each in node.keywords)]
        values = s.operands([*node.args, *(each.value for each in node.keywords)])
        return formats.template(s, receiver.constant, dict(zip(names, values, strict=True)))
    if of in (t.TIME, t.DATE) and name == "strftime":
        if type(text := s.expr(bind(lambda format: None, node)["format"]).constant) is not str:
            raise Unsupported('a format must be constant: write it out, as in `"%H:%M"`')
        return formats.strftime(s, receiver, text)
    if of in (t.TIME, t.DATE) and name == "replace":
        return builtin.replaced_time(s, receiver, node)
    if of == t.DECIMAL and name in decimals.METHODS:
        nodes, earlier = bind(decimals.METHODS[name], node), [receiver]
        values = s.then(earlier, partial(s.operands, list(nodes.values())))
        return decimals.method(s, earlier[0], name, dict(zip(nodes, values, strict=True)))
    if isinstance(of, regexes.Match) and not node.keywords:
        return regexes.method(s, receiver, name, s.operands(node.args))
    if times.is_time(receiver):
        value = times.method(s, receiver, name)
        bind(lambda: None, node)
        return value
    if isinstance(of, t.Asker) and name == "answer":
        receiver, answer = _after(s, receiver, list(bind(lambda reply, /: None, node).values()), of.reply)
        return effects.answer(s, receiver, answer)
    if of.python is list and name == "sort":
        nodes = bind(lambda *, key=None, reverse=False: None, node)
        return builtin.sort(s, sequences.indexable(s, receiver), nodes)
    if not (of.is_container or issubclass(of.python, str | tuple)):
        raise Mismatch(
            f"this call of `{of}.{name}` is not supported: write a helper function", *[of] * hasattr(str, name)
        )
    if (
        name == ("update" if isinstance(of, t.Dict | t.Set) else "extend")
        and of.is_container
        and of.python is not tuple
    ):
        if len(node.args) == 1 and not node.keywords and loops.is_generator(s, node.args[0]):
            return consumers.pour(s, node.args[0], receiver)
    earlier = [receiver]
    given = s.then(earlier, partial(_method_arguments, s, receiver, name, node))
    if issubclass(of.python, str):
        return texts.method(s, earlier[0], name, given)
    if isinstance(of, t.Dict | t.Set):
        return dicts.method(s, earlier[0], name, given, want)
    if name in ("count", "index", "remove") and len(given) == 1:
        container = sequences.indexable(s, earlier[0])
        found = consumers.search(s, container, given[0], counts=name == "count")
        if name != "count":
            s.require(f"{found.code} >= 0", ValueError, "the item is not there")
        if name != "remove":
            return found
        if not issubclass(of.python, tuple):
            sequences.take(s, container, found.code, is_dropped=True)
            return NOTHING
    if issubclass(of.python, tuple):
        raise Mismatch(f"this call of `{of}.{name}` is not supported: write a helper function")
    if name == "rotate" and of.python is collections.deque and len(given) < 2:
        s.library(name, sequences.indexable(s, earlier[0]), *given)
        return NOTHING
    return sequences.method(s, earlier[0], name, given, want)


def _method_arguments(s: Scope, receiver: Value, name: str, node: ast.Call) -> list[Value]:
    of, nodes = receiver.type, list(node.args)
    match name, nodes, node.keywords:
        case "split" | "rsplit", [], [ast.keyword(arg="maxsplit", value=most)]:
            nodes = [ast.copy_location(ast.Constant(None), node), most]
        case ("split" | "rsplit", [_], [ast.keyword(arg="maxsplit", value=last)]) | (
            "popitem",
            [],
            [ast.keyword("last", last)],
        ):
            nodes.append(last)
        case _, _, [_, *_]:
            raise Unsupported(f"`{name}` takes no keywords in a handler: pass its arguments by position")
    if len(nodes) == 1 and isinstance(of, t.Set) and name not in ("add", "discard", "remove"):
        return [consumers.iterable(s, nodes[0], order=loops.Order.UNKNOWN)]
    if len(nodes) == 1 and name in _ITERATING:
        return [consumers.iterable(s, nodes[0], order=_ITERATING[name])]
    is_declared = isinstance(of, t.Container) and receiver.place and not receiver.place.root.key
    item = of.parts[-1] if is_declared and name in ("append", "appendleft", "insert", "setdefault") else None
    return s.operands(nodes, [*[None] * (len(nodes) - 1), item])


def _after(s: Scope, first: Value, nodes: list[ast.expr], want: t.Type | None) -> list[Value]:
    earlier = [first]
    later = s.then(earlier, partial(s.operands, nodes, [want] * len(nodes)))
    return [*earlier, *later]


def _static(s: Scope, function: Any, node: ast.Call, want: t.Type | None) -> Value:
    if isinstance(function, Hashable) and (value := builtin.call(s, function, node, want)):
        return value
    if typing.is_typeddict(function) and not node.args and isinstance(declared := hints.read(function), t.Entries):
        keys: list[ast.expr | None] = [ast.Constant(each.arg) for each in node.keywords]
        literal = ast.copy_location(ast.Dict(keys, [each.value for each in node.keywords]), node)
        return s.expr(ast.fix_missing_locations(literal), declared)
    if isinstance(function, type) and hints.is_record(function):
        of = s.module.declare(hints.read(function))
        assert isinstance(of, t.Record)
        fields = matched(s, hints.constructor(function), of.fields, node)
        return builtin.constructed(s, of, fields)
    if hints.is_own_function(function):
        return helper(s, function, node)
    if isinstance(function, enum.EnumType):
        return member_of(s, function, s.expr(bind(lambda value, /: None, node)["value"]), is_named=False)
    raise Unsupported(f"a handler cannot call `{ast.unparse(node.func)}`: {builtin.advice(function)}")


def member_of(s: Scope, cls: Any, wanted: Value, *, is_named: bool) -> Value:
    """Translates `Enum(value)` or `Enum[name]`."""
    of, wanted = s.module.declare(hints.read(cls)), s.hold(wanted)
    if wanted.type == of and not is_named:
        return wanted
    if is_named:
        dicts.check_hashable(wanted)
    if "_missing_" in vars(cls):
        raise Unsupported("`_missing_` is not supported: look the member up in a constant dict")
    found, is_found = s.let(filler(s, of).code, of, mutable=True), s.let("false", t.BOOL, mutable=True)
    for name, member in cls.__members__.items():
        is_equal = compare.equal(s, wanted, constant(s, name if is_named else member.value))
        s.emit(f"if {is_equal.atom} {{ {found.code} = {constant(s, member).code}; {is_found.code} = true; }}")
    s.require(is_found.code, KeyError if is_named else ValueError, f"that is no member of {cls.__name__}")
    return found
