"""Extends the drops and renames of a deploy to the messages that the translation adds for timers and forwarded asks."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .program import Module


@dataclass
class Edits:
    """The options `drop` and `rename`. Their paths start with the name of a type, and refer to its running layout."""

    drop: list[str] = field(default_factory=list)
    rename: dict[str, str] = field(default_factory=dict)

    def former(self, actor: str, name: str) -> str:
        """Returns the name that a message or an attribute has before the deploy."""
        renamed = (path.rpartition(".") for path, new in self.rename.items() if new == name)
        return next((old for owner, _, old in renamed if owner == actor), name)

    def add_implied(self, given: Edits, module: Module, running: Collection[str]) -> None:
        """Adds the edits that follow from those of a class's methods, parameters and timers, unless they are given."""
        actor = module.actor.name
        for variant in module.variants():
            former = variant.name_before(given, actor)
            if not (variant.timer or variant.asked) or former not in running:
                continue
            path = f"{actor}.{former}"
            if former != variant.name and path not in given.rename:
                self.rename[path] = variant.name
            method = given.former(actor, variant.message.variant)
            # Such a path may name a field of the reply, which the variant lacks.
            if method in module.replies:
                continue
            prefix = f"{actor}.{method}."
            self.drop += [f"{path}.{each.removeprefix(prefix)}" for each in given.drop if each.startswith(prefix)]
            for each, new in given.rename.items():
                implied = f"{path}.{each.removeprefix(prefix)}"
                if each.startswith(prefix) and implied not in given.rename:
                    self.rename[implied] = new
