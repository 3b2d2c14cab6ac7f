"""Actor types and actors."""

from __future__ import annotations

import copy
import json
import uuid
from typing import TYPE_CHECKING, Any, Self

from . import _batch, _native
from ._replies import Replies
from ._values import ActorId, Record, attributes_of

Key = int | str | bytes | uuid.UUID
Message = str | Record | dict[str, Any]


class BaseActors:
    """The base of the blocking and the asyncio class for actor types."""

    # Without this, Python would iterate by `actors[0]`, `actors[1]` and so on, for ever.
    __iter__ = None

    def __init__(self, actor_type: _native.ActorType) -> None:
        self._type = actor_type
        vars(self).update(attributes_of(json.loads(actor_type.schema_text()), taken=dir(self)))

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

    def __init__(self, actor_type: _native.ActorType, key: Key) -> None:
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


class Actor(BaseActor):
    """One actor. Its first message creates it."""

    __slots__ = ()

    def ask(self, message: Message, /, **fields: Any) -> Any:
        """Sends a message and returns the reply: `ask("Withdraw", cents=500)`."""
        return self._type.ask(self._key, message, fields).wait()

    def tell(self, message: Message, /, **fields: Any) -> None:
        """Sends a message, and waits only if too many are under way. `Cluster.flush` waits until a node has it."""
        if call := self._type.tell(self._key, message, fields):
            call.wait()

    def state(self) -> Any:
        """Returns the actor's state, without sending it a message. Raises `NoActor` if it has none."""
        return self._type.state(self._key).wait()


class Actors(BaseActors):
    """The actors of one type. `actors[key]` is one of them, and the classes of its replies are attributes."""

    def __getitem__(self, key: Key) -> Actor:
        return Actor(self._type, key)

    def tell_many(self, keys: Any, message: Message, frame: Any = None, /, **fields: Any) -> None:
        """Sends a message for each key: `tell_many(keys, "Deposit", cents=amounts)`.

        A field is a column or one value for all rows. Fields that are not named come from the columns of `frame`,
        and `ringhold.column(name)` selects one of them. If any value is wrong, nothing is sent.
        """
        _batch.prepare(self._type, keys, message, frame, fields).tell().wait()

    def ask_many(self, keys: Any, message: Message, frame: Any = None, /, **fields: Any) -> Replies:
        """Sends messages as `tell_many` does, and returns their replies. Rows that failed are in its `errors`."""
        return Replies(_batch.prepare(self._type, keys, message, frame, fields).ask().wait())

    def tell_every(self, message: Message, /, **fields: Any) -> None:
        """Sends a message to every existing actor: `tell_every("Heat", watts=5)`. It waits as `Actor.tell` does."""
        self._type.tell_every(message, fields).wait()

    def step_every(self, message: Message, ticks: int = 1, /, **fields: Any) -> None:
        """Sends a message to every existing actor and settles, `ticks` times: `step_every("Heat", 100, watts=5)`.

        The timeout of `within` applies to each tick. If an actor faults, the others finish the tick, and `Fault` is
        raised. The error's `ticks_done` counts the earlier ticks.
        """
        self._type.step_every(message, ticks, fields).wait()
