"""Ringhold for asyncio: the same names, to be awaited.

async with await ringhold.aio.connect(data_dir="ringhold-data") as cluster:
    account = await cluster.actors("account")
    print(await account["alice"].ask("Deposit", cents=500))
"""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, Generic, Self, TypeVar, cast, overload

from . import _backends, _batch, _changes, _connect, _events, _native, _tables
from ._actors import A, BaseActor, BaseActors, Key, Message, Method, P, R, batched, encoded, explaining, forwarder
from ._asks import Asks
from ._backends import GPU_TIMEOUT, Backend
from ._changes import AsyncChanges as Changes
from ._codec import Codec
from ._deploy import BaseCluster
from ._events import AsyncConsumer as Consumer
from ._events import AsyncEventBatch as EventBatch
from ._processes import CLOSING_SETTLE_S, READY_TIMEOUT, ActorTypes, Local, Processes
from ._producers import AsyncProducer as Producer
from ._replies import Replies
from ._schema.classes import type_name
from ._tables import AsyncSnapshot as Snapshot
from ._tables import AsyncTable as Table
from ._tells import Check
from .admin import AsyncAdmin as Admin
from .errors import Error

__all__ = [
    "Actor",
    "Actors",
    "Admin",
    "Changes",
    "ClassActor",
    "ClassActors",
    "Cluster",
    "Consumer",
    "EventBatch",
    "LocalCluster",
    "Producer",
    "Snapshot",
    "Table",
    "connect",
    "start",
]

_T = TypeVar("_T")


class _Waits:
    """The waiting calls of one event loop.

    Futures refer to their loop, and the garbage collector cannot see into the native module. So the loop owns this
    object, which owns the futures, and all other references are weak. A closed loop is then collected with its tasks.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.poller = _native.Poller()
        self.futures: set[asyncio.Future[Any]] = set()
        loop.add_reader(self.poller.fileno(), self._poll)

    def _poll(self) -> None:
        if self.poller.poll():
            asyncio.get_running_loop().call_soon(self.poller.end_gathering)


_waits: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[_Waits]] = weakref.WeakKeyDictionary()


async def _run(call: _native.Call[_T]) -> _T:
    """Waits for a call without holding up the loop. Cancelling drops it."""
    loop = asyncio.get_running_loop()
    reference = _waits.get(loop)
    if reference is None or (waits := reference()) is None:
        waits = _Waits(loop)
        _waits[loop] = weakref.ref(waits)
    future: asyncio.Future[_T] = loop.create_future()
    number = None
    try:
        waits.futures.add(future)
        number = waits.poller.start(call, weakref.proxy(future))
        return await future
    except BaseException:
        if number is not None:
            waits.poller.cancel(number)
        raise
    finally:
        waits.futures.discard(future)


async def connect(
    address: str | Iterable[str] = _connect.ADDRESS,
    *,
    data_dir: _connect.Folder | None = None,
    tls: _connect.Folder | None = None,
    timeout: float = _connect.TIMEOUT,
    stuck_after: float = _connect.STUCK_AFTER,
) -> Cluster:
    """Connects as `ringhold.connect` does."""
    return Cluster(await _run(_connect.begin(address, data_dir, tls, timeout, stuck_after)))


class Actor(BaseActor):
    """One actor. Its first message creates it."""

    __slots__ = ()

    async def ask(self, message: Message, /, **fields: Any) -> Any:
        """Sends a message and returns the reply. If this is cancelled, the message may still be handled."""
        return await _run(self._type.ask(self._key, message, fields))

    async def tell(self, message: Message, /, **fields: Any) -> None:
        """Sends a message, and waits only if too many are under way. `Cluster.flush` waits until a node has it."""
        if call := self._type.tell(self._key, message, fields):
            await _run(call)

    async def state(self) -> Any:
        """Returns the actor's state, without sending it a message. Raises `NoActor` if it has none."""
        return await _run(self._type.state(self._key))


class ClassActor(Actor, Generic[A]):
    """One actor of a class. Its methods can be awaited, and type checkers understand `ask(Account.deposit, 500)`."""

    __slots__ = ()

    @overload
    async def ask(self, message: Message, /, **fields: Any) -> Any: ...
    @overload
    async def ask(self, message: Callable[Concatenate[A, P], R], /, *arguments: P.args, **fields: P.kwargs) -> R: ...
    async def ask(self, message: Message | Method, /, *arguments: Any, **fields: Any) -> Any:
        assert self._codec
        with self._codec.explaining():
            variant, fields = self._codec.message(message, arguments, fields)
            return self._codec.reply(await super().ask(variant, **fields))

    @overload
    async def tell(self, message: Message, /, **fields: Any) -> None: ...
    @overload
    async def tell(
        self, message: Callable[Concatenate[A, P], Any], /, *arguments: P.args, **fields: P.kwargs
    ) -> None: ...
    async def tell(self, message: Message | Method, /, *arguments: Any, **fields: Any) -> None:
        variant, fields = encoded(self._codec, message, arguments, fields)
        await super().tell(variant, **fields)

    async def state(self) -> Any:
        assert self._codec
        return self._codec.state(await super().state())

    if TYPE_CHECKING:
        # The methods of the class are added at run time.
        def __getattr__(self, name: str) -> Any: ...


class Actors(BaseActors):
    """The actors of one type. `actors[key]` is one of them, and the classes of its replies are attributes."""

    def __getitem__(self, key: Key) -> Actor:
        return Actor(self._type, key)

    async def tell_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> None:
        """Sends a message for each key, as `ringhold.Actors.tell_many` does. Cancelling sends no further rows."""
        batch = await _batch.prepare_aside(self._type, keys, *batched(self._codec, message, frame, fields))
        await _run(batch.tell())

    async def ask_many(self, keys: Any, message: Message | Method, frame: Any = None, /, **fields: Any) -> Replies:
        """Returns a reply for each key, and raises if a row fails, as `ringhold.Actors.ask_many` does."""
        asks = await Asks.aside(self._type, self._codec, keys, message, frame, fields)
        return asks.finish(await _run(asks.start()))

    async def tell_every(self, message: Message | Method, /, **fields: Any) -> None:
        """Sends a message to every existing actor. If this is cancelled, all of them receive it or none."""
        await _run(self._type.tell_every(*encoded(self._codec, message, (), fields)))

    async def step_every(self, message: Message | Method, ticks: int = 1, /, **fields: Any) -> None:
        """Runs steps as `ringhold.Actors.step_every` does. Cancelling begins no further tick."""
        variant, fields = encoded(self._codec, message, (), fields)
        with explaining(self._codec):
            await _run(self._type.step_every(variant, ticks, fields))


class ClassActors(Actors, Generic[A]):
    """The actors of a class."""

    def __init__(self, actor_type: _native.ActorType, cls: type[A]) -> None:
        super().__init__(actor_type, codec := Codec(cls))
        members = {"_codec": codec, **{name: forwarder(name, ClassActor.ask) for name in codec.actor.messages}}
        self._handle = cast(type[ClassActor[A]], type(cls.__name__, (ClassActor,), members))

    def __getitem__(self, key: Key) -> ClassActor[A]:
        return self._handle(self._type, key)


class Cluster(BaseCluster):
    """A connection to a cluster, from `connect`. Tasks and loops may share it, and it reconnects automatically."""

    _actors: dict[str | type, Actors]

    @property
    def types(self) -> list[str]:
        """The names of the actor types that this connection has learned."""
        return self._connection.type_names()

    @property
    def admin(self) -> Admin:
        """Manages the cluster, as `ringhold.Cluster.admin` does."""
        return Admin(_native.Admin(self._connection), _run)

    @overload
    async def actors(self, name: str, /) -> Actors: ...
    @overload
    async def actors(self, cls: type[A], /) -> ClassActors[A]: ...
    async def actors(self, named: str | type[A], /) -> Actors:
        """Returns the actors of a type, by its name or its class. Raises `UnknownType` if the cluster lacks it."""
        if named not in self._actors:
            if (name := type_name(named)) not in self.types:
                await _run(self._connection.refresh())
            found = self._connection.actor_type(name)
            self._actors[named] = ClassActors(found, named) if isinstance(named, type) else Actors(found)
        return self._actors[named]

    async def deploy(
        self, cls: type[A], /, *more: type, drop: Iterable[str] = (), rename: Mapping[str, str] | None = None
    ) -> ClassActors[A]:
        """Adds or replaces classes as `ringhold.Cluster.deploy` does. The nodes may complete a cancelled deploy."""
        await asyncio.to_thread(self._deploy, [cls, *more], drop, rename)
        return await self.actors(cls)

    async def producer(self, name: str, /) -> Producer:
        """Opens a named producer as `ringhold.Cluster.producer` does."""
        return Producer(await _run(_native.Producer.open(self._connection, name)), self._connection, _run)

    async def flush(self) -> None:
        """Waits until the nodes have admitted all earlier tells, and those to `committed` types are durable."""
        await _run(self._connection.flush())

    async def make_durable(self) -> None:
        """Waits until all earlier messages are durable, also those to `fast` types."""
        await _run(self._connection.make_durable())

    async def settle(self, timeout: float | None = None, *, check: Check = False) -> None:
        """Waits until no actor has anything left to do, timers aside, and flushes. Raises `Deadline` after `timeout`.

        If tells of this connection have become dead letters, it logs a warning, or raises an `Error` with `check`.
        `check="all"` also raises for messages between actors that have failed since this connection was made.
        """
        await _run(self._connection.settle(timeout))
        with self._failed_tells.searching(check):
            self._failed_tells.report(await _run(self._failed_tells.find(check)), check)

    async def snapshot(self) -> Snapshot:
        """Returns all actors at one moment, with the effects of every ask that was answered before."""
        return Snapshot(await _run(_tables.take(self._connection)), self._connection.actor_type)

    async def changes(
        self,
        name: str | type,
        /,
        *,
        where: str | None = None,
        columns: _tables.Paths | None = None,
        tenant: str | None = None,
        start: str = "now",
        unmatched: bool = False,
        timeout: float | None = None,
    ) -> Changes:
        """Starts a feed as `ringhold.Cluster.changes` does, for `async for`."""
        actor_type = (await self.actors(type_name(name)))._type
        call = _changes.follow(actor_type, where, columns, tenant, start, unmatched, timeout)
        return Changes(await _run(call), timeout)

    async def events(
        self, name: str | type, /, *, consumer: str, timeout: float | None = None, accept_gaps: bool = False
    ) -> Consumer:
        """Opens a consumer as `ringhold.Cluster.events` does, for `async for`."""
        call, codec = _events.begin(self._connection, name, consumer, timeout, accept_gaps)
        opened = Consumer(await _run(call), codec, consumer, timeout)
        self._consumers.add(opened)
        return opened

    async def close(self) -> None:
        """Closes the consumers, waits until all tells and answered asks are durable, and disconnects."""
        if call := self._begin_close():
            await _run(call)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def start(
    nodes: int = 1,
    *,
    actors: ActorTypes | None = None,
    binary: _connect.Folder | None = None,
    data_dir: _connect.Folder | None = None,
    config: Mapping[str, Any] | None = None,
    timeout: float = _connect.TIMEOUT,
    ready_timeout: float = READY_TIMEOUT,
) -> LocalCluster:
    """Runs nodes as `ringhold.start` does."""
    loop = asyncio.get_running_loop()
    starting = loop.run_in_executor(None, Processes, nodes, actors, binary, data_dir, config, ready_timeout)
    try:
        processes = await asyncio.shield(starting)
        cluster = LocalCluster(await _run(processes.connect(timeout)), processes)
        try:
            await asyncio.to_thread(cluster._deploy_pending)
        except Error:
            # The nodes have run the stored classes, so they need a last checkpoint.
            await asyncio.to_thread(processes.stop)
            raise
        return cluster
    except BaseException:
        # A thread cannot be cancelled, so its nodes are stopped once they are there.
        starting.add_done_callback(lambda done: None if done.exception() else done.result().stop(orderly=False))
        raise


class LocalCluster(Cluster, Local):
    """Nodes that `start` runs, and a connection to them."""

    def __init__(self, connection: _native.Connection, processes: Processes) -> None:
        Cluster.__init__(self, connection, processes)
        Local.__init__(self, processes)

    async def backends(self) -> list[Backend]:
        """Returns where each device runs now, as `ringhold.LocalCluster.backends` does."""
        return await asyncio.to_thread(_backends.backends, self._processes)

    async def wait_for_gpu(self, timeout: float = GPU_TIMEOUT) -> None:
        """Waits until the actors run on the GPU, as `ringhold.LocalCluster.wait_for_gpu` does."""
        wait = _backends.GpuWait(self._processes, timeout)
        while not await asyncio.to_thread(wait.poll):
            pass

    async def close(self) -> None:
        """Closes the connection, and stops the nodes after a last checkpoint. Removes a temporary data directory."""
        try:
            if self._last and self._processes.keeps_data:
                with contextlib.suppress(Error):
                    await _run(self._connection.settle(CLOSING_SETTLE_S))
            await super().close()
        finally:
            await asyncio.to_thread(self._processes.stop)
