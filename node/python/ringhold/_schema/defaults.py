"""The defaults of parameters and of the fields of records, and the values with which attributes start."""

from __future__ import annotations

import inspect
from typing import Any

from . import hints
from . import types as t
from .source import Unsupported


def of_signature(signature: inspect.Signature) -> dict[str, Any]:
    """Returns the defaults that are the same in every call."""
    given = {name: each.default for name, each in signature.parameters.items() if each.default is not each.empty}
    return {
        name: default.factory() if isinstance(default, hints.Made) else default
        for name, default in given.items()
        if not isinstance(default, hints.Made) or hints.is_constant(default.factory)
    }


def of_record(of: t.Type) -> dict[str, Any]:
    return of_signature(hints.constructor(of.python)) if hints.is_record(of.python) else {}


def has_any(of: t.Type) -> bool:
    """Returns whether an attribute of this type starts with the defaults of a record."""
    if isinstance(of, t.Record) and hints.is_record(of.cls):
        parameters = hints.constructor(of.cls).parameters.values()
        if any(each.default is not each.empty for each in parameters):
            return True
    return isinstance(of, t.Record | t.Tuple | t.List) and any(map(has_any, of.parts))


def initial(of: t.Type) -> Any:
    """Returns the value of an attribute without a default: the fields of records have theirs, and the rest is zero."""
    if not has_any(of):
        return of.zero()
    match of:
        case t.List(item, size):
            return [initial(item) for _ in range(size)]
        case t.Record(cls, fields):
            defaults = of_record(of)
            for name, parameter in hints.constructor(cls).parameters.items() if hints.is_record(cls) else ():
                if isinstance(parameter.default, hints.Made) and name not in defaults:
                    raise Unsupported(
                        f"all actors start with the same `{of}`, but the default of its `{name}` varies: write "
                        f"`{of} | None`, and assign it in a method"
                    )
            return of.made({name: defaults[name] if name in defaults else initial(part) for name, part in fields})
    return tuple(map(initial, of.parts))
