"""Snapshots and their tables, for plain calls and for asyncio."""

from __future__ import annotations

import functools
import gc
import html
import operator
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, Generic, Self, TypeVar

from . import _native
from ._schema.classes import type_name
from .errors import Error

Paths = str | Iterable[str]
"""Columns or an order: `"_name, balance"` or `["_name", "balance"]`."""

# Half of a tenant's limit. With this many open, snapshots that only a reference cycle holds are released first.
_COLLECT_FROM = 16
_PREVIEW_ROWS = 10
_EPOCH = datetime.fromtimestamp(0, UTC)

_V = TypeVar("_V")
_open_snapshots: weakref.WeakSet[_Snapshot[Any]] = weakref.WeakSet()


async def run(call: _native.Call[_V]) -> _V:
    from .aio import _run  # which imports this module

    return await _run(call)


def joined(paths: Paths | None) -> str | None:
    return paths if paths is None or isinstance(paths, str) else ", ".join(paths)


class _Rows:
    """One pass over a table, which continues after an interrupted or cancelled wait.

    It is not a generator, because a generator ends silently once an exception has passed through it. Python runs
    signal handlers only at calls and loops, so there are none where a position changes.
    """

    def __init__(self, reader: _native.TableReader) -> None:
        self._reader = reader
        self._next_batch = self._position = self._count = 0
        self._rows: list[dict[str, Any]] = []

    def _receive(self, number: int, batch: _native.Rows | None) -> bool:
        """Returns false at the end of the table."""
        rows = [] if batch is None else batch.dicts()
        count = len(rows)
        if number != self._next_batch:
            # Another thread or task has received this batch.
            return True
        if batch is not None:
            self._rows, self._position, self._count, self._next_batch = rows, 0, count, number + 1
        return batch is not None


class _BlockingRows(_Rows):
    def __iter__(self) -> Self:
        return self

    def __next__(self) -> dict[str, Any]:
        while self._position == self._count:
            if not self._receive(number := self._next_batch, self._reader.batch(number).wait()):
                raise StopIteration
        self._position += 1
        return self._rows[self._position - 1]


class _AsyncRows(_Rows):
    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> dict[str, Any]:
        while self._position == self._count:
            if not self._receive(number := self._next_batch, await run(self._reader.batch(number))):
                raise StopAsyncIteration
        self._position += 1
        return self._rows[self._position - 1]


class _Table:
    def __init__(
        self, snapshot: _Snapshot[Any], query: Callable[[int | None], _native.Table], limit: int | None, about: str
    ) -> None:
        """`query` returns the native table with a limit."""
        self._snapshot, self._query, self._limit, self._about = snapshot, query, limit, about
        self._native = query(limit)

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return self._native.header().names()

    def __arrow_c_schema__(self) -> object:
        return self._measured(self._native).schema()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._measured(self._open()).stream()

    def __repr__(self) -> str:
        return f"<Table {self._about} {self._snapshot._moment()}: {', '.join(self.columns)}>"

    def _repr_html_(self) -> str | None:
        """Shows the first rows in a notebook. If they cannot be read, the notebook shows `repr`."""
        try:
            self._snapshot._check_open()
            rows = list(_BlockingRows(self._query(self._limited(_PREVIEW_ROWS + 1)).reader()))
        except Error:
            return None
        lines = [_html_row("th", self.columns), *(_html_row("td", row.values()) for row in rows[:_PREVIEW_ROWS])]
        more = f", the first {_PREVIEW_ROWS} rows" if len(rows) > _PREVIEW_ROWS else ""
        caption = html.escape(f"{self._about} {self._snapshot._moment()}{more}")
        return f"<table><caption>{caption}</caption>{''.join(lines)}</table>"

    def _open(self) -> _native.Table:
        self._snapshot._check_open()
        return self._native

    def _measured(self, native: _native.Table) -> _native.Table:
        """Arrow gives all decimals of a column the same places, so they are read once beforehand."""
        if call := native.measure():
            self._snapshot._check_open()
            call.wait()
        return native

    def _limited(self, matched: int) -> int:
        return matched if self._limit is None else min(matched, self._limit)


def _html_row(tag: str, cells: Iterable[object]) -> str:
    return "<tr>" + "".join(f"<{tag}>{html.escape(str(cell))}</{tag}>" for cell in cells) + "</tr>"


class Table(_Table):
    """The actors of a type in a snapshot. Arrow's readers take it, and it iterates as dicts.

    It holds no rows: each reading fetches them again, and shows the same moment.
    """

    def count(self) -> int:
        """Returns the number of rows, without fetching them."""
        return self._limited(self._open().count().wait())

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return _BlockingRows(self._open().reader())


class AsyncTable(_Table):
    """A `Table` for asyncio. Arrow's readers wait for its rows: call them through `asyncio.to_thread`."""

    async def count(self) -> int:
        """Returns the number of rows, without fetching them."""
        return self._limited(await run(self._open().count()))

    def __aiter__(self) -> AsyncIterator[dict[str, Any]]:
        return _AsyncRows(self._open().reader())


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
        name: str | type,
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
        name, sort = type_name(name), joined(sort)
        query = functools.partial(self._native.table, self._find_type(name), (where, joined(columns), tenant), sort)
        clauses = {"of tenant": tenant, "where": where, "sort": sort, "limit": limit}
        about = " ".join([name, *(f"{word} {value!r}" for word, value in clauses.items() if value is not None)])
        return self._table_class(self, query, limit, about)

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
