"""Finds the fields of stored records that must not start at zero, so that a node refuses values that lack them."""

from __future__ import annotations

from collections.abc import Iterator

from .._schema import defaults, hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import declarations


def paths(fields: t.Fields, parent: str = "") -> Iterator[str]:
    """Returns their paths below the type, as `ringhold deploy --drop` writes them."""
    for name, of in fields:
        yield from _within(of, f"{parent}{name}")


def _among(fields: t.Fields, owner: t.Type, path: str) -> Iterator[str]:
    given = defaults.of_record(owner)
    parameters = hints.constructor(owner.python).parameters if hints.is_record(owner.python) else {}
    for name, of in fields:
        default = parameters[name].default if name in parameters else None
        is_varying = isinstance(default, hints.Made) and name not in given
        if is_varying or not (declarations.has_default(of, given, name) or _has_initial_value(of)):
            yield f"{path}.{name}"
    yield from paths(fields, f"{path}.")


def _has_initial_value(of: t.Type) -> bool:
    try:
        # The value of a long list would be expensive.
        defaults.initial(of.item if isinstance(of, t.List) else of)
    except Unsupported:
        return False
    return True


def _within(of: t.Type, path: str) -> Iterator[str]:
    match of:
        case t.Record():
            yield from _among(of.fields, of, path)
        case t.Tuple(items):
            yield from _among(tuple((str(at), item) for at, item in enumerate(items)), t.NONE, path)
        case t.Union():
            for member in of.members:
                yield from _among(t.variant_fields(member), member, f"{path}.{member.label}")
        case t.Container(inner) | t.Option(inner):
            yield from _within(inner, path)
