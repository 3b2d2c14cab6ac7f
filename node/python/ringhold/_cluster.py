"""A connection to a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Self, overload

from . import _changes, _connect, _events, _native, _tables
from ._actors import A, Actor, Actors, ClassActors
from ._changes import Changes
from ._deploy import BaseCluster
from ._events import Consumer
from ._producers import Producer
from ._schema.classes import type_name
from ._tables import Snapshot
from ._tells import Check
from .admin import Admin


def connect(
    address: str | Iterable[str] = _connect.ADDRESS,
    *,
    data_dir: _connect.Folder | None = None,
    tls: _connect.Folder | None = None,
    timeout: float = _connect.TIMEOUT,
    stuck_after: float = _connect.STUCK_AFTER,
) -> Cluster:
    """Connects to the first node that answers, and learns the cluster's actor types.

    Args:
        address: `HOST:PORT`, or several.
        data_dir: The data directory of a node on this machine, which has certificates. By default `ringhold-data`.
        tls: Instead, a directory from `ringhold cluster certificate`.
        timeout: Seconds to wait for a connection, and for each reply.
        stuck_after: Seconds for which `tell`, `flush`, `make_durable` and `close` wait while a node makes no progress.
    """
    return Cluster(_connect.begin(address, data_dir, tls, timeout, stuck_after).wait())


class Cluster(BaseCluster):
    """A connection to a cluster, from `connect`. Threads may share it, and it reconnects automatically."""

    _actors: dict[str | type, Actors]

    @property
    def types(self) -> list[str]:
        """The names of the actor types that this connection has learned."""
        return self._connection.type_names()

    @property
    def admin(self) -> Admin:
        """Manages the cluster's nodes, shards, backups, settings, tenants, consumers, certificates and dead letters."""
        return Admin(_native.Admin(self._connection))

    @overload
    def actors(self, name: str, /) -> Actors: ...
    @overload
    def actors(self, cls: type[A], /) -> ClassActors[A]: ...
    def actors(self, named: str | type[Actor], /) -> Actors:
        """Returns the actors of a type, by its name or its class. Raises `UnknownType` if the cluster lacks it."""
        if named not in self._actors:
            if (name := type_name(named)) not in self.types:
                self._connection.refresh().wait()
            found = self._connection.actor_type(name)
            self._actors[named] = ClassActors(found, named) if isinstance(named, type) else Actors(found)
        return self._actors[named]

    def deploy(
        self, cls: type[A], /, *more: type[Actor], drop: Iterable[str] = (), rename: Mapping[str, str] | None = None
    ) -> ClassActors[A]:
        """Adds or replaces classes in the running cluster, keeps all actors, and returns those of the first class.

        New attributes get their defaults. A change that would lose data raises `SourceError` before anything stops.

        Args:
            drop: The attributes whose values may be lost, such as `["account.note"]`.
            rename: The new names of attributes, such as `{"account.balance": "cents"}`.
        """
        self._deploy([cls, *more], drop, rename)
        return self.actors(cls)

    def producer(self, name: str, /) -> Producer:
        """Opens a named producer, whose messages are handled once even if this program is killed and run again.

        It is created if necessary. Its previous instance is fenced, and gets errors with the code `producer_fenced`.
        """
        return Producer(_native.Producer.open(self._connection, name).wait(), self._connection)

    def flush(self) -> None:
        """Waits until the nodes have admitted all earlier tells, and those to `committed` types are durable."""
        self._connection.flush().wait()

    def make_durable(self) -> None:
        """Waits until all earlier messages are durable, also those to `fast` types."""
        self._connection.make_durable().wait()

    def settle(self, timeout: float | None = None, *, check: Check = False) -> None:
        """Waits until no actor has anything left to do, timers aside, and flushes. Raises `Deadline` after `timeout`.

        If tells of this connection have become dead letters, it logs a warning, or raises an `Error` with `check`.
        `check="all"` also raises for messages between actors that have failed since this connection was made.
        """
        self._connection.settle(timeout).wait()
        with self._failed_tells.searching(check):
            self._failed_tells.report(self._failed_tells.find(check).wait(), check)

    def snapshot(self) -> Snapshot:
        """Returns all actors at one moment, with the effects of every ask that was answered before."""
        return Snapshot(_tables.take(self._connection).wait(), lambda name: self.actors(name)._type)

    def changes(
        self,
        name: str | type[Actor],
        /,
        *,
        where: str | None = None,
        columns: _tables.Paths | None = None,
        tenant: str | None = None,
        start: str = "now",
        unmatched: bool = False,
        timeout: float | None = None,
    ) -> Changes:
        """Follows the actors of a type that change and match `where`. It misses no change made after it returns.

        Args:
            start: `"now"`, `"all"` to begin with the whole table, or a cursor.
            unmatched: Whether to report the keys of actors that change and do not match.
            timeout: Seconds without a batch after which a loop over the feed ends.
        """
        actor_type = self.actors(type_name(name))._type
        call = _changes.follow(actor_type, where, columns, tenant, start, unmatched, timeout)
        return Changes(call.wait(), timeout)

    def events(
        self, name: str | type[Actor], /, *, consumer: str, timeout: float | None = None, accept_gaps: bool = False
    ) -> Consumer:
        """Opens a named consumer of a type's events, which receives those that it has not acknowledged.

        A new consumer starts at the oldest event that is still stored. The consumer's previous instance is fenced,
        and gets errors with the code `consumer_fenced`.

        Args:
            timeout: Seconds without a batch after which a loop over the consumer ends.
            accept_gaps: Continue if events were dropped, and report that in `batch.gap`. Otherwise the loop raises an
                error with the code `event_gap`.
        """
        call, codec = _events.begin(self._connection, name, consumer, timeout, accept_gaps)
        opened = Consumer(call.wait(), codec, consumer, timeout)
        self._consumers.add(opened)
        return opened

    def close(self) -> None:
        """Closes the consumers, waits until all tells and answered asks are durable, and disconnects."""
        if call := self._begin_close():
            call.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
