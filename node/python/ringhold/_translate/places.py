"""Where mutable values are stored, and what is known about them at a point of a function. `objects` explains both."""

from __future__ import annotations

import enum
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from .._schema import types as t

Path = tuple[str, ...]
"""The Rust name of a root, followed by field names and `ITEM`s. It stands for a place with any indexes."""
ITEM = "[]"
STATE = "state"
"""The Rust name of the whole state."""


class Kind(enum.Enum):
    ATTRIBUTE = enum.auto()
    VARIABLE = enum.auto()
    BORROWED = enum.auto()
    """A parameter that Rust passes by reference."""
    CONSTANT = enum.auto()


@dataclass(eq=False)
class Root:
    name: str
    """As errors show it."""
    code: str
    type: t.Type
    kind: Kind
    key: Hashable = None
    """If its type is inferred, the key under which the module remembers it."""
    tag: str = ""
    """A Rust variable with the number of the link that holds now, or zero."""
    links: dict[Path, tuple[int, Place]] = field(default_factory=dict)
    """The places that it may stand for, each with a number, and with Rust variables for its indexes."""
    assigned_at: int = 0
    is_target: bool = False
    """Whether another variable is linked to it."""
    referent: Place | None = None
    """For a reference, the place that it stands for. It has no variable in Rust."""


class Step(NamedTuple):
    name: str
    """A field, or `ITEM`."""
    at: str = ""
    """The position of an item, in Rust."""


@dataclass(frozen=True)
class Place:
    root: Root
    steps: tuple[Step, ...] = ()

    @property
    def path(self) -> Path:
        return self.root.code, *(step.name for step in self.steps)

    @property
    def indexes(self) -> list[str]:
        return [step.at for step in self.steps if step.name == ITEM]

    @property
    def parent(self) -> Place:
        return replace(self, steps=self.steps[:-1])

    @property
    def type(self) -> t.Type:
        of = self.root.type
        for step in self.steps:
            of = part_type(inner(of), step.name)
        return of

    @property
    def is_borrowed(self) -> bool:
        """Whether Rust reaches it through a reference that a method returns."""
        of = self.root.type
        for step in self.steps:
            if isinstance(of, t.Option) or (step.name == ITEM and not isinstance(of, t.List)):
                return True
            of = part_type(of, step.name)
        return False

    def then(self, *steps: Step) -> Place:
        return replace(self, steps=self.steps + steps)

    def code(self, *, is_unwrapped: bool = False, is_mutable: bool = False) -> str:
        """Returns it as Rust. Its indexes must be valid, and the optional values on the way must be present."""
        code, of, suffix = self.root.code, self.root.type, "_mut" * is_mutable

        def unwrapped() -> str:
            return _found(f"{code}.as{suffix or '_ref'}()") if isinstance(of, t.Option) else code

        for step in self.steps:
            code, of = unwrapped(), inner(of)
            if step.name != ITEM:
                code = f"{code}.{t.identifier(step.name)}"
            elif isinstance(of, t.List):
                code = f"{code}[{step.at}]"
            else:
                code = _found(f"{code}.{'value_at' if isinstance(of, t.Dict) else 'get'}{suffix}({step.at})")
            of = part_type(of, step.name)
        return unwrapped() if is_unwrapped else code


def attribute_code(name: str) -> str:
    """Returns the Rust name of an attribute of the actor."""
    return f"{STATE}.{t.identifier(name)}"


def _found(option: str) -> str:
    return f"(*match {option} {{ Some(item) => item, None => unreachable!() }})"


def inner(of: t.Type) -> t.Type:
    return of.inner if isinstance(of, t.Option) else of


def part_type(of: t.Type, name: str) -> t.Type:
    if isinstance(of, t.Container):
        return of.item
    return dict(of.fields)[name] if isinstance(of, t.Record) else of.parts[int(name)]


def is_within(path: Path, outer: Path) -> bool:
    return path[: len(outer)] == outer


class Source(NamedTuple):
    """The original of a copy that has no link to it."""

    path: Path
    is_deep: bool = False
    """Only the objects inside the copy have originals."""
    is_known: bool = True
    """The originals are still at the path, and each of them was copied once."""


SOMEWHERE = Source(("?",), is_known=False)


def inside(sources: Iterable[Source]) -> tuple[Source, ...]:
    """Returns the sources of a new value whose parts have these sources."""
    given = list(sources)
    is_repeated = any(is_within(a.path, b.path) for at, a in enumerate(given) for b in given[:at] + given[at + 1 :])
    return tuple(dict.fromkeys(Source(each.path, True, each.is_known and not is_repeated) for each in given))


class Is(enum.IntEnum):
    OWNER = enum.auto()
    """The variable holds the only copy of its object."""
    LINKED = enum.auto()
    """It stands for the object at a place with the path of the source."""
    DETACHED = enum.auto()
    """That object has been removed from its place."""
    LOOSE = enum.auto()
    """It is a copy of the source."""
    STALE = enum.auto()
    """The original has changed since."""
    OWED = enum.auto()
    """The objects of the source have been stored elsewhere too, so they must still be removed from it."""


class Fact(NamedTuple):
    """Something that may be true of a variable."""

    what: Is
    variable: str
    source: Source = SOMEWHERE


@dataclass(frozen=True)
class Flow:
    """What is known at one point of a function, over all paths that lead there."""

    assigned: frozenset[str] = frozenset()
    """The Rust variables that certainly have a value."""
    facts: frozenset[Fact] = frozenset()
    writes: frozenset[int] = frozenset()
    """The numbers of the writes that may have happened."""

    def __or__(self, other: Flow) -> Flow:
        return Flow(self.assigned & other.assigned, self.facts | other.facts, self.writes | other.writes)


class Effect(enum.Enum):
    REPLACES = enum.auto()
    """The place gets another value."""
    GROWS = enum.auto()
    """The container gets an item at its end."""
    MOVES = enum.auto()
    """The items of the container may get other positions."""


class Write(NamedTuple):
    path: Path
    effect: Effect
    changed: Hashable = None
    """The `sort` of the object that it changes."""

    def displaces(self, path: Path) -> bool:
        """Returns whether another value may be at this path afterwards."""
        if self.effect == Effect.MOVES:
            return is_within(path, (*self.path, ITEM))
        return self.effect == Effect.REPLACES and is_within(path, self.path)


def sort(of: t.Type) -> Hashable:
    """Returns what the types of two copies of an object have in common, whatever their capacities."""
    parts = (part.python for part in of.walk() if isinstance(part, t.Named | t.Container | t.Text))
    return of.python, frozenset(parts)


def sorts(of: t.Type, *, is_deep: bool = False) -> set[Hashable]:
    """Returns the sorts of the objects in a value."""
    parts = list(inner(of).walk())[is_deep:]
    return {sort(part) for part in parts if isinstance(part, t.Record | t.Container)}
