"""Finds the fields that must not start at zero, so that a node refuses to convert values that lack them."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import TYPE_CHECKING

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported

if TYPE_CHECKING:
    from .program import Module


def paths(module: Module) -> Iterator[str]:
    """Returns their paths below the type, as `ringhold deploy --drop` writes them."""
    for name, of in module.actor.state:
        yield from _within(of, name)
    for each in module.variants():
        yield from _among(each.fields, each.message.signature.bindable, each.name)


def _among(fields: t.Fields, defaults: inspect.Signature | None, parent: str) -> Iterator[str]:
    for name, of in fields:
        parameter = defaults.parameters.get(name) if defaults else None
        if not _may_be_zero(of, parameter):
            yield f"{parent}.{name}"
        yield from _within(of, f"{parent}.{name}")


def _may_be_zero(of: t.Type, parameter: inspect.Parameter | None) -> bool:
    has_default = parameter is not None and parameter.default is not parameter.empty
    try:
        # The zero of a long list would be expensive.
        zero = (of.item if isinstance(of, t.List) and not has_default else of).zero()
    except Unsupported:
        return False
    default = parameter.default if parameter and has_default else zero
    return not has_default or t.is_zero(of, default.factory() if isinstance(default, hints.Made) else default)


def _constructor(of: t.Type) -> inspect.Signature | None:
    return hints.constructor(of.python) if hints.is_record(of.python) else None


def _within(of: t.Type, path: str) -> Iterator[str]:
    match of:
        case t.Record():
            yield from _among(of.fields, _constructor(of), path)
        case t.Tuple(items):
            yield from _among(tuple((str(at), item) for at, item in enumerate(items)), None, path)
        case t.Union():
            for member in of.members:
                yield from _among(t.variant_fields(member), _constructor(member), f"{path}.{member.label}")
        case t.Container(inner) | t.Option(inner):
            yield from _within(inner, path)
