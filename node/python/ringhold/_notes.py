"""Describes the capacities that a class gets because it declares none."""

from __future__ import annotations

from ._schema import types as t
from ._schema.classes import ActorClass


def default_capacities(cls: type, actor: ActorClass, state_bytes: int) -> str | None:
    """Returns `None` if the class declares all its sizes."""
    signatures = {name: each.signature for name, each in actor.messages.items()}
    carried = {name: [*dict(each.parameters).values(), each.result] for name, each in signatures.items()}
    attributes = [f"  `{name}`: {_sizes(of)}" for name, of in actor.state if _sizes(of)]
    if not attributes and not any(_sizes(of) for types in carried.values() for of in types):
        return None
    size = f", and each actor takes up to {state_bytes:,} bytes" if attributes else " in its messages"
    lines = [f"`{cls.__name__}` has default capacities{size}:", *attributes]
    return "\n".join(lines)


def _sizes(of: t.Type) -> str:
    parts = [part for part in of.walk() if isinstance(part, t.Text | t.Container) and part.full]
    units = (f"{part.size} {'bytes of text' if isinstance(part, t.Text) else 'entries'}" for part in parts)
    return ", ".join(dict.fromkeys(units))
