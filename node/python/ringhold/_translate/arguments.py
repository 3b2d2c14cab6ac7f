"""Matches the arguments of a call with parameters."""

from __future__ import annotations

import ast
import datetime as dt
import inspect
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from .._schema import hints
from .._schema import types as t
from .._schema.classes import Signature
from .._schema.source import Unsupported
from .code import Value
from .scope import Scope
from .values import constant, convert


def bind(form: Callable[..., Any] | inspect.Signature, call: ast.Call) -> dict[str, ast.expr]:
    """Returns the arguments by the names of their parameters, in the order in which Python evaluates them."""
    if any(isinstance(each, ast.Starred) for each in call.args) or not all(each.arg for each in call.keywords):
        raise Unsupported("`*` and `**` arguments are not supported: pass each argument")
    signature = form if isinstance(form, inspect.Signature) else inspect.signature(form)
    try:
        bound = signature.bind(*call.args, **{each.arg or "": each.value for each in call.keywords})
    except TypeError as error:
        takes = ", ".join(signature.parameters)
        raise Unsupported(
            f"cannot call `{ast.unparse(call.func)}`: {error}. In a handler it takes only `({takes})`"
        ) from None
    order = {node: at for at, node in enumerate([*call.args, *(each.value for each in call.keywords)])}
    for name, parameter in signature.parameters.items():
        if parameter.kind == parameter.VAR_POSITIONAL:
            rest = list(bound.arguments.get(name, ()))
            bound.arguments[name] = ast.copy_location(ast.Tuple(rest, ast.Load()), call)
            order[bound.arguments[name]] = len(call.args) - 1
    return dict(sorted(bound.arguments.items(), key=lambda pair: order[pair[1]]))


def evaluated(s: Scope, form: inspect.Signature, types: Mapping[str, t.Type], call: ast.Call) -> dict[str, Value]:
    """Returns the value of each parameter, not yet converted."""
    nodes = bind(form, call)
    given = dict(zip(nodes, s.operands(list(nodes.values()), [types.get(name) for name in nodes]), strict=True))
    return {name: given.get(name) or _default(s, each.default) for name, each in form.parameters.items()}


def _default(s: Scope, default: Any) -> Value:
    if not isinstance(default, hints.Made):
        return constant(s, default)
    if default.factory in (time.time, time.monotonic):
        return s.seconds(default.caller)
    if default.factory == dt.datetime.now:
        return s.now(has_zone=False, reader=default.caller)
    if hints.is_constant(default.factory):
        return replace(constant(s, default.factory()), sources=())
    if not hints.is_own_function(default.factory):
        raise Unsupported("this `default_factory` is not supported: pass a value for its field")
    return s.inline(default.factory, {})


def converted(s: Scope, given: Mapping[str, Value], parameters: t.Fields, call: ast.Call) -> list[Value]:
    values = []
    for name, of in parameters:
        try:
            values.append(convert(s, given[name], of))
        except Unsupported as error:
            raise Unsupported(f"cannot pass `{name}` to `{ast.unparse(call.func)}`: {error}") from None
    return values


def matched(s: Scope, form: inspect.Signature, parameters: t.Fields, call: ast.Call) -> list[Value]:
    """Returns a value of the right type for each parameter."""
    return converted(s, evaluated(s, form, dict(parameters), call), parameters, call)


def arguments(s: Scope, signature: Signature, call: ast.Call) -> list[Value]:
    return matched(s, signature.bindable, signature.parameters, call)
