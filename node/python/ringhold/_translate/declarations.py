"""Writes types as Rust declarations, with the defaults of their fields."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
from collections.abc import Iterable, Mapping
from typing import Any

from .._conform import conformed, member_of
from .._schema import defaults
from .._schema import types as t
from .code import quoted
from .values import MICROSECOND, literal


def variant(name: str, fields: t.Fields, given: Mapping[str, Any]) -> str:
    inside = ", ".join(f"{_attribute(of, given, field)}{t.identifier(field)}: {of.rust}" for field, of in fields)
    return f"{name} {{ {inside} }}," if fields else f"{name},"


def enum(name: str, members: Mapping[str, t.Type], *, has_defaults: bool = True) -> list[str]:
    variants = (variant(label, t.variant_fields(of), _defaults(of, has_defaults)) for label, of in members.items())
    return [f"pub enum {name} {{", *variants, "}"]


def struct(name: str, fields: t.Fields, given: Mapping[str, Any]) -> list[str]:
    lines = (f"{_attribute(of, given, field)}pub {t.identifier(field)}: {of.rust}," for field, of in fields)
    return [f"pub struct {name} {{", *lines, "}"]


def value_type(of: t.Type, *, has_defaults: bool = True) -> list[str]:
    """Declares a record, an enum or a union."""
    if isinstance(of, t.Enum):
        return [f"pub enum {of.rust} {{", *(f"{t.identifier(member.name)}," for member in of.cls), "}"]
    if isinstance(of, t.Record) and of.fields:
        return struct(of.rust, of.fields, _defaults(of, has_defaults))
    return enum(of.rust, {member.label: member for member in of.members}, has_defaults=has_defaults)


def _defaults(of: t.Type, has_defaults: bool) -> Mapping[str, Any]:
    return defaults.of_record(of) if has_defaults else {}


def has_default(of: t.Type, given: Mapping[str, Any], name: str) -> bool:
    """Returns whether the schema gets a default for a field."""
    return bool(_attribute(of, given, name))


def _attribute(of: t.Type, given: Mapping[str, Any], name: str) -> str:
    # A default of another type fails only in the calls that rely on it.
    with contextlib.suppress(OverflowError, TypeError, ValueError):
        if given.get(name) is not None and not of.has_askers and of != t.TIMER:
            return f"#[default({_constant(of, conformed(of, given[name]))})] "
    return ""


def _constant(of: t.Type, value: Any) -> str:
    """Writes a value as `#[default]` takes it."""
    match of:
        case t.Option(inner):
            return "None" if value is None else f"Some({_constant(inner, value)})"
        case t.Union(members) if member := member_of(members, value):
            return _fields(f"{of.rust}::{member.label}", member, value)
        case t.Record(fields=fields):
            return _fields(of.rust if fields else f"{of.rust}::{of.label}", of, value)
        case t.Enum():
            return f"{of.rust}::{t.identifier(value.name)}"
        case t.Tuple(items):
            return f"({', '.join(map(_constant, items, value))})"
        case t.Dict(item, _, key):
            return _array(f"({_constant(key, name)}, {_constant(item, each)})" for name, each in value.items())
        case t.Set(item):
            return _array(sorted(_constant(item, each) for each in value))
        case t.Container(item):
            codes = [_constant(item, each) for each in value]
            return f"[{codes[0]}; {of.size}]" if isinstance(of, t.List) and len(set(codes)) == 1 else _array(codes)
    return _scalar(of, value)


def _scalar(of: t.Type, value: Any) -> str:
    match of:
        case t.Int(name) if value == of.range.start < 0:
            return f"{name}::MIN"
        case t.Int():
            return str(value)
        case t.BOOL:
            return str(value).lower()
        case t.FLOAT if math.isfinite(value):
            return f"{value!r}f64"
        case t.FLOAT:
            return "f64::NAN" if math.isnan(value) else f"f64::{'NEG_' * (value < 0)}INFINITY"
        case t.TIME:
            return f"Timestamp::from_micros({(value - t.EPOCH) // MICROSECOND})"
        case t.DATE:
            return f"Date::from_days({(value - t.EPOCH.date()) // dt.timedelta(days=1)})"
        case t.DELTA:
            return f"Duration::from_micros({_scalar(t.INT, value // MICROSECOND)})"
    return quoted(str(value))


def _fields(head: str, of: t.Type, value: Any) -> str:
    fields = t.variant_fields(of)
    parts = (_constant(part, of.field_of(value, name) if isinstance(of, t.Record) else value) for name, part in fields)
    return literal(head, fields, parts)


def _array(items: Iterable[str]) -> str:
    return f"[{', '.join(items)}]"
