"""Snapshots and their tables, for plain calls and for asyncio."""

from __future__ import annotations

import gc
import operator
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, Generic, Self, TypeVar

from . import _native
from .errors import Error

Paths = str | Iterable[str]
"""Columns or an order: `"_name, balance"` or `["_name", "balance"]`."""

# Half of a tenant's limit. With this many open, snapshots that only a reference cycle holds are released first.
_COLLECT_FROM = 16
_EPOCH = datetime.fromtimestamp(0, UTC)

_V = TypeVar("_V")
_open_snapshots: weakref.WeakSet[_Snapshot[Any]] = weakref.WeakSet()


async def run(call: _native.Call[_V]) -> _V:
    from .aio import _run  # which imports this module

    return await _run(call)


def joined(paths: Paths | None) -> str | None:
    return paths if paths is None or isinstance(paths, str) else ", ".join(paths)


class _Table:
    def __init__(self, snapshot: _Snapshot[Any], native: _native.Table, limit: int | None, about: str) -> None:
        self._snapshot, self._native, self._limit, self._about = snapshot, native, limit, about

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return self._native.header().names()

    def __arrow_c_schema__(self) -> object:
        return self._native.header().array()[0]

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._open().stream()

    def __repr__(self) -> str:
        return f"<Table {self._about} {self._snapshot._moment()}: {', '.join(self.columns)}>"

    def _open(self) -> _native.Table:
        self._snapshot._check_open()
        return self._native

    def _limited(self, matched: int) -> int:
        return matched if self._limit is None else min(matched, self._limit)


class Table(_Table):
    """The actors of a type in a snapshot. Arrow's readers take it, and it iterates as dicts.

    It holds no rows: each reading fetches them again, and shows the same moment.
    """

    def count(self) -> int:
        """Returns the number of rows, without fetching them."""
        return self._limited(self._open().count().wait())

    def __iter__(self) -> Iterator[dict[str, Any]]:
        reader = self._open().reader()
        while (rows := reader.next().wait()) is not None:
            yield from rows.dicts()


class AsyncTable(_Table):
    """A `Table` for asyncio. Arrow's readers wait for its rows: call them through `asyncio.to_thread`."""

    async def count(self) -> int:
        """Returns the number of rows, without fetching them."""
        return self._limited(await run(self._open().count()))

    async def __aiter__(self) -> AsyncIterator[dict[str, Any]]:
        reader = self._open().reader()
        while (rows := await run(reader.next())) is not None:
            for row in rows.dicts():
                yield row


_T = TypeVar("_T", bound=_Table)


class _Snapshot(Generic[_T]):
    _table_class: type[_T]

    def __init__(self, native: _native.Snapshot, find_type: Callable[[str], _native.ActorType]) -> None:
        self._native, self._find_type = native, find_type
        _open_snapshots.add(self)

    @property
    def at(self) -> datetime:
        """The moment, by the clock of the cluster's leader."""
        return _EPOCH + timedelta(microseconds=self._native.at_us)

    def table(
        self,
        name: str,
        /,
        *,
        where: str | None = None,
        sort: Paths | None = None,
        limit: int | None = None,
        columns: Paths | None = None,
        tenant: str | None = None,
    ) -> _T:
        """Returns the actors of a type that match `where`, such as `"balance < 0"`. The texts are checked at once."""
        self._check_open()
        if limit is not None and not 0 <= (limit := operator.index(limit)) < 2**64:
            raise ValueError(f"`limit` is {limit}: give a number of rows, or None for all")
        sort = joined(sort)
        native = self._native.table(self._find_type(name), (where, joined(columns), tenant), sort, limit)
        clauses = {"of tenant": tenant, "where": where, "sort": sort, "limit": limit}
        about = " ".join([name, *(f"{word} {value!r}" for word, value in clauses.items() if value is not None)])
        return self._table_class(self, native, limit, about)

    def __repr__(self) -> str:
        return f"<Snapshot {self._moment()}>"

    def _moment(self) -> str:
        return f"at {self.at:%Y-%m-%d %H:%M:%S} UTC{'' if self in _open_snapshots else ', closed'}"

    def _check_open(self) -> None:
        if self not in _open_snapshots:
            raise Error("the snapshot is closed: read its tables inside its `with` block, or take another")

    def _close(self) -> _native.Call[None] | None:
        _open_snapshots.discard(self)
        return self._native.close()


class Snapshot(_Snapshot[Table]):
    """All actors of a cluster at one moment. Nodes keep it until it is closed, or it and its tables are garbage."""

    _table_class = Table

    def close(self) -> None:
        """Has the nodes release it. Its tables cannot be read afterwards."""
        if call := self._close():
            call.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncSnapshot(_Snapshot[AsyncTable]):
    """A `Snapshot` for asyncio."""

    _table_class = AsyncTable

    async def close(self) -> None:
        """Has the nodes release it. Its tables cannot be read afterwards."""
        if call := self._close():
            await run(call)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


def take(connection: _native.Connection) -> _native.Call[_native.Snapshot]:
    """Returns the call that takes a snapshot."""
    if len(_open_snapshots) >= _COLLECT_FROM:
        gc.collect()
    return _native.snapshot(connection)
