"""The names with which users declare actors in Python."""

from __future__ import annotations

import dataclasses
import datetime as dt
import enum
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any, Generic, Self, TypeAlias, TypeVar, cast, dataclass_transform

from .errors import Error

if TYPE_CHECKING:
    from .testing import _Effects

_T = TypeVar("_T")


@dataclasses.dataclass(frozen=True)
class Width:
    """Marks an `int` that is stored as this Rust type."""

    name: str


@dataclasses.dataclass(frozen=True)
class AtMost:
    """Limits a list that starts empty: `Annotated[list[int], ringhold.AtMost(500)]`."""

    size: int


i8: TypeAlias = Annotated[int, Width("i8")]
i16: TypeAlias = Annotated[int, Width("i16")]
i32: TypeAlias = Annotated[int, Width("i32")]
u8: TypeAlias = Annotated[int, Width("u8")]
u16: TypeAlias = Annotated[int, Width("u16")]
u32: TypeAlias = Annotated[int, Width("u32")]
u64: TypeAlias = Annotated[int, Width("u64")]


@dataclass_transform(frozen_default=True)
def record(cls: type[_T], /) -> type[_T]:
    """Makes a class a frozen dataclass, for states, messages and replies."""
    return dataclasses.dataclass(frozen=True)(cls)


@dataclasses.dataclass
class Timer:
    """An attribute that holds one delayed message, which can be cancelled or replaced: see `Actor.after`."""

    _number: int = 0
    _is_copy: bool = dataclasses.field(default=False, repr=False, compare=False)

    def is_set(self) -> bool:
        """Returns whether its message is still to come."""
        return self._number != 0

    def cancel(self) -> None:
        """Drops its message, if there is one."""
        if self._is_copy:
            raise Error("only an actor's own methods can cancel a timer")
        self._number = 0


@dataclasses.dataclass(frozen=True, eq=False)
class Asker(Generic[_T]):
    """The right to answer one ask, from `Actor.asker`. An attribute keeps it as `Asker[Reply] | None`."""

    _answer: Callable[[Any], None] | None = dataclasses.field(default=None, repr=False)

    def answer(self, reply: _T, /) -> None:
        """Answers the ask. Only the first answer counts."""
        if self._answer is None:
            raise Error("only an actor's own methods can answer")
        self._answer(reply)


class Later(enum.Enum):
    LATER = enum.auto()


LATER: Any = Later.LATER
"""A method returns this instead of a reply, if it has kept `self.asker()`."""


TYPE_NAME = "__ringhold_name__"
"""The attribute of a class that declares the name of its actor type. Subclasses are other types."""


class Behaviour:
    """The attributes and methods of `self` in a handler. A node runs their translation, and `testing` runs these."""

    __slots__ = ()

    key: Any
    """This actor's key: an `int`, unless the class declares `key: UUID` or `key: Annotated[str, N]`."""
    now: dt.datetime
    """The time of the message that is being handled, in UTC."""
    now_us: int
    """The same, in microseconds since 1970."""

    def __init_subclass__(cls, /, name: str | None = None, **options: Any) -> None:
        """`class Wallet(ringhold.Actor, name="account")` keeps the actors of a class that was named `Account`."""
        super().__init_subclass__(**options)
        if name is not None:
            if not (isinstance(name, str) and re.fullmatch(r"[a-z][a-z0-9]*(_[a-z0-9]+)*", name)):
                raise ValueError(f"invalid name {name!r}: write it as clients see it, such as 'order_book'")
            setattr(cls, TYPE_NAME, name)

    def after(self, delay: dt.timedelta | int, timer: Timer | None = None) -> Self:
        """Sends a message to this actor later: `self.after(timedelta(seconds=5)).expire()`.

        An `int` counts microseconds. With `timer`, an attribute, the message replaces that timer's earlier one.
        """
        return cast(Self, effects_of(self).address(type(self), self.key, delay, timer))

    def asker(self) -> Asker[Any]:
        """Returns the right to answer the current message later. Keep it, and `return ringhold.LATER`."""
        return effects_of(self).asker()

    def forward(self, to: type[_T], key: Any, /) -> _T:
        """Lets another actor reply to the current message: `return self.forward(Account, 7).deposit(500)`."""
        return cast(_T, effects_of(self).address(to, key, forwards=True))

    def emit(self, event: object, /) -> None:
        """Emits a record as an event: `self.emit(Late(minutes=5))`. A handler that raises emits nothing."""
        effects_of(self).emit(event)

    def stop(self) -> None:
        """Deletes this actor when the handler has ended."""
        effects_of(self).stops = True

    def log(self, text: str, /) -> None:
        """Writes a line to the node's log. It is a literal, or an f-string with up to three numbers."""
        effects_of(self).log(text)

    def random(self) -> float:
        """Returns a repeatable and predictable random number from 0 up to but excluding 1."""
        return effects_of(self).random.random()

    def random_normal(self) -> float:
        """Returns such a number from the normal distribution with mean 0 and standard deviation 1."""
        return effects_of(self).random.gauss()


def effects_of(actor: Behaviour) -> _Effects:
    if (effects := getattr(actor, "_effects", None)) is None:
        raise Error("only an actor's own methods can call this, on `self`")
    return cast("_Effects", effects)
