"""Consumers of the events that actors emit, for plain calls and for asyncio."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Generic, NamedTuple, Self, TypeVar

from . import _native
from ._codec import EventCodec
from ._schema.classes import type_name
from ._tables import run
from .errors import Error

_log = logging.getLogger("ringhold")


class Event(NamedTuple):
    """An event. Its `id` is unique in the cluster, and stays the same if the event is delivered again."""

    id: int
    key: Any
    time: datetime
    value: Any


class Gap(NamedTuple):
    """Events that the consumer will never receive. `events_max` is `None` if a device has lost its data."""

    events_max: int | None


class _EventBatch:
    def __init__(self, native: _native.EventBatch, codec: EventCodec) -> None:
        self._native, self._codec = native, codec

    @property
    def gap(self) -> Gap | None:
        """The gap, if events are missing since the previous batch and the consumer has `accept_gaps`."""
        gap = self._native.gap
        return None if gap is None else Gap(*gap)

    def to_json(self) -> list[str]:
        """Returns each event as the JSON object that webhooks and `ringhold events follow` have."""
        return self._native.to_json()

    def __len__(self) -> int:
        return len(self._native)

    def __bool__(self) -> bool:
        """A batch with only a gap is true too."""
        return True

    def __iter__(self) -> Iterator[Event]:
        return iter(self._events)

    def __getitem__(self, index: int) -> Event:
        return self._events[index]

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        return self._native.rows(self._codec.kinds).array()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._native.rows(self._codec.kinds).stream()

    def __repr__(self) -> str:
        return f"<EventBatch: {len(self)} events{'' if self.gap is None else ' after a gap'}>"

    @cached_property
    def _events(self) -> list[Event]:
        native, codec = self._native, self._codec
        columns = native.ids(), codec.keys(native.keys()), native.times(), native.values(codec.maker)
        return list(map(partial(tuple.__new__, Event), zip(*columns, strict=True)))


class EventBatch(_EventBatch):
    """Events that have arrived together. It iterates as `Event`s, and Arrow's readers take it as a table.

    The table has the columns `_key`, `_name`, `_id`, `_time` and `_kind`, and a column for each field.
    """

    def ack(self) -> None:
        """Acknowledges this batch and all earlier ones, and waits until that is durable."""
        self._native.ack().wait()


class AsyncEventBatch(_EventBatch):
    """`EventBatch` for asyncio."""

    async def ack(self) -> None:
        """Acknowledges this batch and all earlier ones, and waits until that is durable."""
        await run(self._native.ack())


_Batch = TypeVar("_Batch", bound=_EventBatch)


def begin(
    connection: _native.Connection, of: str | type, name: str, timeout: float | None, accept_gaps: bool
) -> tuple[_native.Call[_native.Consumer], EventCodec]:
    """Returns the call that opens a consumer, and the codec of its events."""
    if timeout is not None and not timeout > 0:
        raise ValueError(f"`timeout` is {timeout}: give a number of seconds above zero, or None to wait for ever")
    call = _native.Consumer.open(connection, type_name(of), name, accept_gaps)
    return call, EventCodec(of if isinstance(of, type) else None)


class BaseConsumer(Generic[_Batch]):
    _batch_class: type[_Batch]

    def __init__(self, native: _native.Consumer, codec: EventCodec, name: str, timeout: float | None) -> None:
        self._native: _native.Consumer | None = native
        self._codec, self._name, self._timeout = codec, name, timeout
        # A batch that has left the native consumer, but has not been returned yet.
        self._taken: list[_native.EventBatch] = []

    def close(self) -> None:
        """Ends this instance. The cluster keeps storing events for the consumer until it is deleted."""
        native, self._native = self._native, None
        if native is not None:
            native.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Consumer {self._name!r}>"

    def _open(self) -> _native.Consumer:
        if self._native is None:
            error = Error(f"the consumer `{self._name}` was closed, or its cluster was: open it again")
            error.code = "client_closed"
            raise error
        return self._native

    def _take(self) -> _Batch | None:
        """Returns the batch that is ready, if any. If a signal handler raises meanwhile, the next call returns it."""
        consumer = self._open()
        if not self._taken:
            consumer.take(self._taken)
        for native in self._taken[:1]:
            batch = self._batch_class(native, self._codec)
            if gap := batch.gap:
                count = "an unknown number" if gap.events_max is None else f"at most {gap.events_max}"
                _log.warning("the consumer `%s` has missed events: %s", self._name, count)
            # Another thread may have been faster. Python runs no signal handler and no other thread in these lines.
            if self._taken and self._taken[0] is native:
                del self._taken[0]
                return batch
        return None


class Consumer(BaseConsumer[EventBatch]):
    """An instance of a named consumer. It iterates over batches, and can be iterated again after a timeout."""

    _batch_class = EventBatch

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> EventBatch:
        while (batch := self._take()) is None:
            if not self._open().wait(self._timeout).wait():
                raise StopIteration
        return batch


class AsyncConsumer(BaseConsumer[AsyncEventBatch]):
    """`Consumer` for asyncio. A wait that is cancelled loses no batch."""

    _batch_class = AsyncEventBatch

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AsyncEventBatch:
        while (batch := self._take()) is None:
            if not await run(self._open().wait(self._timeout)):
                raise StopAsyncIteration
        return batch

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()
