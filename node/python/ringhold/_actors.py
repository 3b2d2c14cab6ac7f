"""Actor types and actors."""

from __future__ import annotations

import contextlib
import copy
import datetime as dt
import json
import time
import uuid
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Concatenate, Generic, ParamSpec, Self, TypeVar, cast, overload

from . import _batch, _native
from ._asks import Asks
from ._codec import Codec, advising_text_keys
from ._declare import TYPE_NAME, Behaviour, effects_of
from ._handles import guarded_members
from ._replies import Replies
from ._schema.classes import type_name
from ._values import ActorId, Record, attributes_of
from .errors import Error

_FAILOVER_MAX_S = 30
_RETRY_PAUSE_S = 0.1

Key = int | str | bytes | uuid.UUID
Message = str | Record | dict[str, Any]
Method = Callable[..., Any]
"""A public method of a class of actors, as a message: `Account.deposit`."""

A = TypeVar("A", bound="Actor")
P = ParamSpec("P")
R = TypeVar("R")


def encoded(codec: Codec | None, message: Any, arguments: tuple[Any, ...], fields: dict[str, Any]) -> tuple[Any, Any]:
    """Returns a message and its fields as the native module takes them."""
    if codec:
        return codec.message(message, arguments, fields)
    if arguments:
        raise TypeError("the fields of a message are keyword arguments, unless `actors` was given a class")
    return message, fields


def batched(codec: Codec | None, message: Any, frame: Any, fields: dict[str, Any]) -> tuple[Any, Any, Any]:
    """Returns the last arguments of `_batch.prepare`."""
    if codec:
        message, fields = codec.batch(message, fields, frame is not None)
    return message, frame, fields


def explaining(codec: Codec | None) -> contextlib.AbstractContextManager[None]:
    return codec.explaining() if codec else contextlib.nullcontext()


def forwarder(name: str, ask: Callable[..., Any]) -> Method:
    """Returns a method of a handle that asks the actor."""

    def method(handle: Any, /, *arguments: Any, **fields: Any) -> Any:
        return ask(handle, name, *arguments, **fields)

    method.__name__ = method.__qualname__ = name
    return method


class BaseActors:
    """The base of the blocking and the asyncio class for actor types."""

    # Without this, Python would iterate by `actors[0]`, `actors[1]` and so on, for ever.
    __iter__ = None

    def __init__(self, actor_type: _native.ActorType, codec: Codec | None = None) -> None:
        self._type, self._codec = actor_type, codec
        if codec:
            codec.check(actor_type)
        else:
            vars(self).update(attributes_of(json.loads(actor_type.schema_text()), taken=dir(self)))

    def _renew(self, connection: _native.Connection, classes: Iterable[type]) -> None:
        """Continues on the connection that follows a deploy, with the deployed class of its name."""
        if self._type.name in connection.type_names():
            actor_type = connection.actor_type(self._type.name)
            found = (
                [cls for cls in (*classes, self._codec.cls) if type_name(cls) == actor_type.name] if self._codec else []
            )
            # Other threads may be using this object.
            self.__dict__ = vars(type(self)(actor_type, *cast(Any, found[:1])))

    def within(self, seconds: float, /) -> Self:
        """Returns the same actors with another timeout for their asks."""
        other = copy.copy(self)
        other._type = self._type.within(seconds)
        return other

    def __repr__(self) -> str:
        return f"<ringhold actors {self._type.name!r}>"

    if TYPE_CHECKING:
        # The classes of replies are known only at run time.
        def __getattr__(self, name: str) -> Any: ...


class BaseActor:
    """The base of the blocking and the asyncio class for actors."""

    __slots__ = ("_key", "_type")
    _codec: ClassVar[Codec | None] = None

    def __init__(self, actor_type: _native.ActorType | None = None, key: Key = 0) -> None:
        if actor_type is None:
            name = type(self).__name__
            raise TypeError(f"an actor lives in a cluster: write ringhold.testing.Cluster().actors({name})[key]")
        self._type = actor_type
        self._key = actor_type.key(key)

    @property
    def id(self) -> ActorId:
        """This actor as replies and states name it."""
        return ActorId(self._type.name, self._key.number)

    def idempotent(self, key: str | uuid.UUID, /) -> Self:
        """Returns the same actor with an idempotency key: `idempotent("order-17").ask("Deposit", cents=500)`.

        The actor handles only the first message with this key, from any client. A repeat gets the first reply.
        """
        if not isinstance(key, str | uuid.UUID):
            raise TypeError(f"an idempotency key is a str or a uuid.UUID, not {type(key).__name__}")
        other = copy.copy(self)
        other._type = self._type.idempotent(str(key))
        return other

    def __ringhold_id__(self) -> tuple[str, int | str]:
        return self._type.name, self._key.value

    def __repr__(self) -> str:
        return f"<ringhold actor {self._type.name}[{self._key.value!r}]>"


class Actor(BaseActor, Behaviour):
    """One actor. Its first message creates it.

    Derive from this class to write actors in Python: annotated attributes are the state, public methods the messages,
    and their results the replies.
    """

    __slots__ = ()

    @overload
    def ask(self, message: Message, /, **fields: Any) -> Any: ...
    @overload
    def ask(self, message: Callable[Concatenate[Self, P], R], /, *arguments: P.args, **fields: P.kwargs) -> R: ...
    def ask(self, message: Message | Method, /, *arguments: Any, **fields: Any) -> Any:
        """Sends a message and returns the reply: `ask("Withdraw", cents=500)`."""
        call = self._type.ask(self._key, *encoded(self._codec, message, arguments, fields))
        if not self._codec:
            return call.wait()
        with self._codec.explaining():
            return self._codec.reply(call.wait())

    @overload
    def tell(self, message: Message, /, **fields: Any) -> None: ...
    @overload
    def tell(self, to: type[A], key: Key, /, *, after: dt.timedelta | int | None = None) -> A: ...
    @overload
    def tell(self, message: Callable[Concatenate[Self, P], Any], /, *arguments: P.args, **fields: P.kwargs) -> None: ...
    def tell(self, message: Any, /, *arguments: Any, **fields: Any) -> Any:
        """Sends a message, and waits only if too many are under way. `Cluster.flush` waits until a node has it.

        In a handler, it addresses another actor: `self.tell(Account, 7).deposit(500)`.
        """
        if arguments or self._codec:
            if isinstance(message, type):
                return effects_of(self).address(message, *arguments, **fields)
            message, fields = encoded(self._codec, message, arguments, fields)
        if call := self._type.tell(self._key, message, fields):
            call.wait()
        return None

    def state(self) -> Any:
        """Returns the actor's state, without sending it a message. Raises `NoActor` if it has none."""
        state = self._type.state(self._key).wait()
        return self._codec.state(state) if self._codec else state


if TYPE_CHECKING:

    class PlainActor(Actor):
        """An actor whose type was given by name. Type checkers reject the members that only a class has."""

        def ask(self, message: Message, /, **fields: Any) -> Any: ...  # type: ignore[override]
        def tell(self, message: Message, /, **fields: Any) -> None: ...  # type: ignore[override]

        # No handle is a `_Handler`.
        @property
        def key(self: _Handler) -> Any: ...  # type: ignore[misc]
        @property
        def now(self: _Handler) -> Any: ...  # type: ignore[misc, override]
        @property
        def now_us(self: _Handler) -> Any: ...  # type: ignore[misc, override]

        after = asker = emit = forward = log = random = random_normal = stop = None  # type: ignore[assignment]

    class _Handler: ...

else:
    PlainActor = Actor


class Actors(BaseActors):
    """The actors of one type. `actors[key]` is one of them, and the classes of its replies are attributes."""

    def __getitem__(self, key: Key) -> PlainActor:
        return PlainActor(self._type, key)

    def tell_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> None:
        """Sends a message for each key: `tell_many(keys, "Deposit", cents=amounts)`.

        A field is a column or one value for all rows. Fields that are not named come from the columns of `frame`,
        and `ringhold.column(name)` selects one of them. If any value is wrong, nothing is sent.
        """
        _batch.prepare(self._type, keys, *batched(self._codec, message, frame, fields)).tell().wait()

    def ask_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> Replies:
        """Sends messages as `tell_many` does, and returns their replies.

        If any row fails, this raises the error of the first such `row`, with all rows in its `replies`. With
        `errors="keep"` it returns the replies instead, and their `errors` lists the failed rows. The default is
        `errors="raise"`. If the message has a field named `errors`, the keyword is that field.
        """
        asks = Asks(self._type, self._codec, keys, message, frame, fields)
        return asks.finish(asks.start().wait())

    def tell_every(self, message: Message | Method, /, **fields: Any) -> None:
        """Sends a message to every existing actor: `tell_every("Heat", watts=5)`. It waits as `Actor.tell` does."""
        self._type.tell_every(*encoded(self._codec, message, (), fields)).wait()

    def step_every(self, message: Message | Method, ticks: int = 1, /, **fields: Any) -> None:
        """Sends a message to every existing actor and settles, `ticks` times: `step_every("Heat", 100, watts=5)`.

        The timeout of `within` applies to each tick. If an actor faults, the others finish the tick, and `Fault` is
        raised. The error's `ticks_done` counts the earlier ticks.
        """
        variant, fields = encoded(self._codec, message, (), fields)
        with explaining(self._codec):
            self._type.step_every(variant, ticks, fields).wait()


class ClassActors(Actors, Generic[A]):
    """The actors of a class. A method of `actors[key]` asks that actor, and an attribute reads its state."""

    def __init__(self, actor_type: _native.ActorType, cls: type[A]) -> None:
        super().__init__(actor_type, codec := Codec(cls))
        members = guarded_members(cls, codec.actor, _state)
        members |= {"_codec": codec, "key": property(lambda handle: codec.key(handle._key))}
        members |= {name: property(partial(_attribute, name)) for name, _ in codec.actor.state}
        members |= {name: forwarder(name, Actor.ask) for name in codec.actor.messages}
        members[TYPE_NAME] = codec.actor.name
        self._actor = codec.actor
        self._handle = cast(type[A], type(cls.__name__, (cls,), members))

    def __getitem__(self, key: Key) -> A:  # type: ignore[override]
        if type(key) is int:
            return self._handle(self._type, key)
        with advising_text_keys(self._actor, key):
            return self._handle(self._type, key)


def _attribute(name: str, handle: Actor) -> Any:
    return getattr(_state(handle), name)


def _state(handle: Actor) -> Any:
    """Like a method, reading an attribute outlasts the failover of its actor."""
    deadline = time.monotonic() + _FAILOVER_MAX_S
    while True:
        try:
            return Actor.state(handle)
        except Error as error:
            if error.code not in ("interrupted", "unavailable") or time.monotonic() > deadline:
                raise
        time.sleep(_RETRY_PAUSE_S)
