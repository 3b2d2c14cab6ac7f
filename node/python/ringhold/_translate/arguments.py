"""Matches the arguments of a call with parameters."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from typing import Any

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
    written = [*call.args, *(each.value for each in call.keywords)]
    return dict(sorted(bound.arguments.items(), key=lambda pair: written.index(pair[1])))


def matched(s: Scope, form: inspect.Signature, parameters: t.Fields, call: ast.Call) -> list[Value]:
    """Returns a value of the right type for each parameter."""
    nodes, types = bind(form, call), dict(parameters)
    given = dict(zip(nodes, s.operands(list(nodes.values()), [types[name] for name in nodes]), strict=True))
    values = []
    for name, of in parameters:
        try:
            values.append(convert(s, given.get(name) or constant(s, form.parameters[name].default), of))
        except Unsupported as error:
            raise Unsupported(f"cannot pass `{name}` to `{ast.unparse(call.func)}`: {error}") from None
    return values


def arguments(s: Scope, signature: Signature, call: ast.Call) -> list[Value]:
    return matched(s, signature.bindable, signature.parameters, call)
