"""Feeds of the actors that change, for plain calls and for asyncio."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any, Literal, Self

from . import _native
from ._tables import Paths, joined, run
from ._values import Bits
from .errors import Error

_log = logging.getLogger("ringhold")


def follow(
    actors: _native.ActorType,
    where: str | None,
    columns: Paths | None,
    tenant: str | None,
    start: str,
    unmatched: bool,
    timeout: float | None,
) -> _native.Call[_native.Feed]:
    """Returns the call that starts a feed."""
    if not isinstance(start, str):
        raise TypeError(f'`start` is {start!r}: give "now", "all" or a cursor. To resume, write start=cursor or "all"')
    if timeout is not None and not timeout > 0:
        raise ValueError(f"`timeout` is {timeout}: give a number of seconds above zero, or None to wait for ever")
    return _native.follow(actors, (where, joined(columns), tenant), start, unmatched)


class Change:
    """A batch of a feed. Arrow's readers take it, and it iterates as dicts.

    Every batch has the feed's columns, but only one of the kind `"rows"` has rows.
    """

    def __init__(self, native: _native.Change) -> None:
        self._native, self._rows = native, native.rows

    @property
    def kind(self) -> Literal["rows", "deleted", "unmatched", "reset", "copied", "behind"]:
        """The kind of change."""
        return self._native.kind

    @property
    def actors(self) -> list[int]:
        """The `_key` of its rows, or of the actors that are deleted or unmatched."""
        return list(map(Bits, self._native.keys))

    @property
    def names(self) -> list[str | None]:
        """The text of each of `actors`, or `None`. It needs `Text` or `Uuid` keys, and the column `_name`."""
        return self._native.names

    @property
    def reason(self) -> str | None:
        """For `"behind"`: which device cannot be read, and why."""
        return self._native.reason

    @property
    def cursor(self) -> str:
        """The `start` from which to go on once this batch is handled. Rows may then come again; none is skipped."""
        return self._native.cursor

    def resets(self, key: int | str | bytes, /) -> bool:
        """Returns whether this is a `"reset"` after which the actor is to be forgotten."""
        return self._native.resets(key)

    def __len__(self) -> int:
        return len(self._rows)

    def __bool__(self) -> bool:
        """A change without rows is true too."""
        return True

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return iter(self._rows.dicts())

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        return self._rows.array()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._rows.stream()

    def __repr__(self) -> str:
        detail = "" if self.kind in ("reset", "copied") else f": {self.reason or len(self.actors)}"
        return f"<Change {self.kind}{detail}>"


class _Changes:
    def __init__(self, feed: _native.Feed, timeout: float | None) -> None:
        self._feed: _native.Feed | None = feed
        self._timeout, self._cursor = timeout, feed.cursor
        # A batch that has left the feed, but has not been returned yet.
        self._taken: list[_native.Change] = []

    @property
    def cursor(self) -> str:
        """The `start` from which to go on after the batches so far. It also advances while no actor matches."""
        return self._cursor if self._feed is None or self._taken else self._feed.cursor

    def close(self) -> None:
        """Stops following the changes. A thread or a task that waits for the next batch gets an `Error`."""
        feed, self._cursor, self._feed = self._feed, self.cursor, None
        if feed is not None:
            feed.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _open(self) -> _native.Feed:
        if self._feed is None:
            raise Error("the feed is closed: start another from its `cursor`")
        return self._feed

    def _take(self) -> Change | None:
        """Returns the batch that is ready, if any. If a signal handler raises meanwhile, the next call returns it."""
        feed = self._open()
        if not self._taken:
            self._cursor = feed.cursor
            feed.take(self._taken)
        for native in self._taken[:1]:
            if native.kind == "behind":
                _log.warning("changes are late: %s", native.reason)
            change = Change(native)
            # Another thread may have been faster. Python runs no signal handler and no other thread in these lines.
            if self._taken and self._taken[0] is native:
                del self._taken[0]
                return change
        return None


class Changes(_Changes):
    """The batches of a feed, as they come. After a timeout, it can be iterated again."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        while (change := self._take()) is None:
            if not self._open().wait(self._timeout).wait():
                raise StopIteration
        return change


class AsyncChanges(_Changes):
    """`Changes` for asyncio. A wait that is cancelled loses no batch."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        while (change := self._take()) is None:
            if not await run(self._open().wait(self._timeout)):
                raise StopAsyncIteration
        return change

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()
