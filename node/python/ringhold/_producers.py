"""Named producers: sequences of tells that another process can continue."""

from __future__ import annotations

import copy
from typing import Any, Self

from . import _batch, _native
from ._actors import Key, Message, Method, batched, encoded
from ._codec import Codec
from ._schema.classes import type_name
from .admin import _Run


class BaseProducer:
    """The base of the blocking and the asyncio class for producers."""

    def __init__(self, native: _native.Producer, connection: _native.Connection) -> None:
        self._native = native
        self._connection = connection

    @property
    def position(self) -> int:
        """The offset before which all messages are durable: 0 at first. Read the source from here after opening."""
        return self._native.position

    @property
    def next_offset(self) -> int:
        """The offset of the next message, unless `at` gives another. A message that is not sent takes no offset."""
        return self._native.next_offset

    @property
    def fingerprint(self) -> bytes:
        """The description of the source that `flush` has stored last, in any instance. It is empty at first."""
        return self._native.fingerprint

    def __repr__(self) -> str:
        return f"<ringhold producer at {self.position}>"


class BaseProducerActors:
    # Without this, Python would iterate by `actors[0]`, `actors[1]` and so on, for ever.
    __iter__ = None

    def __init__(self, producer: BaseProducer, named: str | type) -> None:
        self._producer = producer._native
        self._type = producer._connection.actor_type(type_name(named))
        self._codec = Codec(named) if isinstance(named, type) else None
        if self._codec:
            self._codec.check(self._type)
        self._offsets: object = None
        self._order = _batch.Order("a producer must give each message the same offset in every run")

    def at(self, offsets: Any, /) -> Self:
        """Returns the same actors for a batch with these increasing offsets: a column, or the first row's offset."""
        other = copy.copy(self)
        other._offsets = _batch.offsets(offsets)
        other._order = self._order._replace(offsets=offsets)
        return other

    def _key(self, key: Key) -> _native.Key:
        if self._offsets is not None:
            raise TypeError("give one actor its offset after the key: actors[key].at(offset)")
        return self._type.key(key)


class BaseProducerActor:
    def __init__(self, actors: BaseProducerActors, key: _native.Key) -> None:
        self._producer, self._type, self._codec = actors._producer, actors._type, actors._codec
        self._key = key
        self._offset: int | None = None

    def at(self, offset: int, /) -> Self:
        """Returns the same actor for a message with this offset, which must exceed those of earlier messages."""
        other = copy.copy(self)
        other._offset = _batch.offset(offset)
        return other

    def _tell(
        self, message: Message | Method, arguments: tuple[Any, ...], fields: dict[str, Any]
    ) -> _native.Call[None]:
        return self._producer.tell(
            self._type, self._key, *encoded(self._codec, message, arguments, fields), self._offset
        )


class ProducerActor(BaseProducerActor):
    """One actor, for a producer's messages."""

    def tell(self, message: Message | Method, /, *arguments: Any, **fields: Any) -> None:
        """Sends a message, and waits only if too many are under way."""
        self._tell(message, arguments, fields).wait()


class ProducerActors(BaseProducerActors):
    """The actors of one type, for a producer's messages."""

    def __getitem__(self, key: Key) -> ProducerActor:
        return ProducerActor(self, self._key(key))

    def tell_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> None:
        """Sends messages as `Actors.tell_many` does. Each row takes one offset."""
        batch = _batch.prepare(self._type, keys, *batched(self._codec, message, frame, fields), self._order)
        batch.produce(self._producer, self._offsets).wait()


class Producer(BaseProducer):
    """Sends the messages of a replayable source exactly once, from `Cluster.producer`.

    The source must return the same message for an offset every time. An exception that leaves a `with` block closes
    the producer without waiting, and the next instance continues from the last saved position.
    """

    def actors(self, named: str | type, /) -> ProducerActors:
        """Returns the actors of a type, by its name or its class. All types share the producer's offsets."""
        return ProducerActors(self, named)

    def flush(self, *, fingerprint: bytes | None = None) -> None:
        """Waits until all messages are durable, and saves the position after them.

        It also stores the `fingerprint`, of up to 4,096 bytes, with which the next instance can recognise the source.
        """
        self._native.flush(fingerprint).wait()

    def skip_to(self, offset: int, /) -> None:
        """Declares that the source has no further messages before this offset, so the position can advance to it."""
        self._native.skip_to(_batch.offset(offset)).wait()

    def reached(self) -> int:
        """Returns the offset below which the cluster may drop messages as duplicates. It is at least the position."""
        return self._native.reached().wait()

    def close(self) -> None:
        """Flushes, and closes the producer's connections."""
        self.__exit__(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if call := self._native.close(error is None):
            call.wait()


class AsyncProducerActor(BaseProducerActor):
    """One actor, for a producer's messages."""

    _run: _Run

    async def tell(self, message: Message | Method, /, *arguments: Any, **fields: Any) -> None:
        await self._run(self._tell(message, arguments, fields))


class AsyncProducerActors(BaseProducerActors):
    """The actors of one type, for a producer's messages."""

    _run: _Run

    def __getitem__(self, key: Key) -> AsyncProducerActor:
        actor = AsyncProducerActor(self, self._key(key))
        actor._run = self._run
        return actor

    async def tell_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> None:
        """If this is cancelled, the producer's `next_offset` shows how far it got."""
        batch = await _batch.prepare_aside(self._type, keys, *batched(self._codec, message, frame, fields), self._order)
        await self._run(batch.produce(self._producer, self._offsets))


class AsyncProducer(BaseProducer):
    """The methods of `ringhold.Producer`, to be awaited. Await each tell before the next, to keep their order."""

    def __init__(self, native: _native.Producer, connection: _native.Connection, run: _Run) -> None:
        super().__init__(native, connection)
        self._run = run

    async def actors(self, named: str | type, /) -> AsyncProducerActors:
        actors = AsyncProducerActors(self, named)
        actors._run = self._run
        return actors

    async def flush(self, *, fingerprint: bytes | None = None) -> None:
        await self._run(self._native.flush(fingerprint))

    async def skip_to(self, offset: int, /) -> None:
        await self._run(self._native.skip_to(_batch.offset(offset)))

    async def reached(self) -> int:
        reached: int = await self._run(self._native.reached())
        return reached

    async def close(self) -> None:
        await self.__aexit__(None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        if call := self._native.close(error is None):
            await self._run(call)
