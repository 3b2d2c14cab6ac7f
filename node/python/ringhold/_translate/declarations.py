"""Writes types as Rust declarations."""

from __future__ import annotations

from collections.abc import Iterable

from .._schema import types as t
from .values import literal


def variant(name: str, fields: t.Fields) -> str:
    return f"{literal(name, fields, [of.rust for _, of in fields])},"


def enum(name: str, members: Iterable[t.Type]) -> list[str]:
    return [f"pub enum {name} {{", *(variant(each.label, t.variant_fields(each)) for each in members), "}"]


def struct(name: str, fields: t.Fields) -> list[str]:
    return [f"pub struct {name} {{", *(f"pub {t.identifier(field)}: {of.rust}," for field, of in fields), "}"]


def value_type(of: t.Type) -> list[str]:
    """Declares a record, an enum or a union."""
    if isinstance(of, t.Enum):
        return [f"pub enum {of.rust} {{", *(f"{t.identifier(member.name)}," for member in of.cls), "}"]
    return struct(of.rust, of.fields) if isinstance(of, t.Record) and of.fields else enum(of.rust, of.members)
