"""Runs classes of actors in plain CPython, for pytest and debuggers. It needs no node.

cluster = ringhold.testing.Cluster()
account = cluster.actors(Account)[7]
assert account.deposit(500) == account.balance == 500
"""

from __future__ import annotations

import bdb
import collections
import datetime as dt
import heapq
import inspect
import itertools
import operator
import random
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager
from dataclasses import dataclass, make_dataclass, replace
from functools import partial
from types import SimpleNamespace
from typing import Any, Generic, cast

from . import _alignment
from ._actors import A, Key, Message, Method, P, R, forwarder
from ._clocks import stopped_clocks
from ._codec import advising_text_keys, bound, find_message
from ._conform import conformed, is_sequence
from ._declare import LATER, Asker, Timer
from ._faults import fault_of
from ._handles import as_method, guarded_members
from ._reach import reached, stored_classes
from ._schema import hints
from ._schema import types as t
from ._schema.classes import own_members, parts
from ._translate import Translation, translate
from .errors import Deadline, Error, Fault, MessageError, NoActor, SourceError

__all__ = ["Actors", "Cluster"]

_START = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
_MICROSECOND = dt.timedelta(microseconds=1)
# Actors that send more than this in one call probably never settle.
_MESSAGES_MAX = 1_000_000


@dataclass(frozen=True)
class _Delivery:
    to: Actors[Any]
    key: Any
    method: str
    arguments: dict[str, Any]
    timer: int = 0
    reply: Future[Any] | None = None
    """Where the answer goes, if this is an ask."""
    is_forwarded: bool = False


class Cluster:
    """Actors in this process, with a clock that only `advance` moves.

    A call returns once all messages that it led to have been handled. If any of those handlers raises, its actor's
    state is restored, and the call raises `Fault` with the handler's traceback.
    """

    def __init__(self, *, now: dt.datetime = _START, seed: int = 0) -> None:
        self._now_us: int = (conformed(t.TIME, now) - t.EPOCH) // _MICROSECOND
        self.logged: list[str] = []
        """The lines of `self.log`."""
        self._random = random.Random(seed)
        self._types: dict[type, Actors[Any]] = {}
        self._queue: collections.deque[_Delivery] = collections.deque()
        self._delayed: list[tuple[int, int, _Delivery]] = []
        self._numbers = itertools.count(1)
        self._running: _Effects | None = None
        # The ask of each asker, until it is answered.
        self._asks: dict[Asker[Any], Future[Any]] = {}

    @property
    def now(self) -> dt.datetime:
        """The time that handlers see."""
        return t.EPOCH + self._now_us * _MICROSECOND

    def actors(self, cls: type[A], /) -> Actors[A]:
        """Returns the actors of a class. Raises `SourceError` if a node could not run it."""
        if cls not in self._types:
            self._types[cls] = Actors(self, cls, translate([cls]))
        return self._types[cls]

    def begin(self, method: Callable[P, R], /, *arguments: P.args, **fields: P.kwargs) -> Future[R]:
        """Asks without waiting for a deferred reply: `waiting = cluster.begin(account.wait_for, 500)`."""
        handle: Any = getattr(method, "__self__", None)
        if not any(type(handle) is each._handle_class for each in self._types.values()):
            raise TypeError(f"cannot begin {method!r}: give a method of an actor, as in `actors[key].method`")
        return self._types[type(handle).__base__ or object]._begin(handle, method.__name__, arguments, fields)

    def advance(self, time: dt.timedelta, /) -> None:
        """Moves the clock, and delivers each delayed message at its time."""
        if time < dt.timedelta():
            raise ValueError(f"cannot advance by {time}: the clock only moves forward")
        end = self._now_us + time // _MICROSECOND
        self.settle()
        while self._delayed and self._delayed[0][0] <= end:
            self._now_us, _, delivery = heapq.heappop(self._delayed)
            self._queue.append(delivery)
            self.settle()
        self._now_us = end

    def settle(self) -> None:
        """Handles the messages that a fault has left waiting."""
        for _ in range(len(self._queue) + _MESSAGES_MAX):
            if not self._queue:
                return
            delivery = self._queue.popleft()
            delivery.to._handle(delivery)
        self._queue.clear()
        raise Error(f"the actors did not settle within {_MESSAGES_MAX:,} messages: let them pause with `self.after`")


class Actors(Generic[A]):
    """The actors of one class. A method of `actors[key]` is a message, and its attributes can be read and set."""

    def __init__(self, cluster: Cluster, cls: type[A], translation: Translation) -> None:
        self._cluster, self._cls, self._actor = cluster, cls, translation.actors[cls]
        self._sites = translation.sites[cls]
        self._clock_readers = translation.clock_readers[cls]
        self.emitted: list[tuple[Any, Any]] = []
        """The events of `self.emit` in their order, each as its actor's key and the record."""
        self._states: dict[Any, dict[str, Any]] = {}
        self._state_class = make_dataclass("State", list(dict(self._actor.state)), frozen=True)
        members = guarded_members(cls, self._actor, self._state, self._client_clocks)
        members |= {"ask": as_method(self._ask), "tell": as_method(self._tell), "state": as_method(self._state)}
        members |= dict.fromkeys(("id", "idempotent"), property(_needs_nodes))
        members["__repr__"] = lambda handle: f"<test actor {self._actor.name}[{handle.key!r}]>"
        members |= {name: property(partial(self._get, name), partial(self._set, name)) for name, _ in self._actor.state}
        members |= {name: forwarder(name, self._ask) for name in self._actor.messages}
        self._handle_class = type(cls.__name__, (cls,), members)

    def __getitem__(self, key: Key) -> A:
        if key == "":
            raise MessageError("a key cannot be empty")
        handle: Any = object.__new__(self._handle_class)
        with advising_text_keys(self._actor, key):
            handle.key = _argument("the key", self._actor.key, key)
        return cast(A, handle)

    def __iter__(self) -> Iterator[A]:
        """Iterates over the existing actors."""
        return iter([self[key] for key in self._states])

    def tell_many(self, keys: Iterable[Key], message: Message | Method, /, **fields: Any) -> None:
        """Sends a message for each key. A field is a column, unless its parameter takes it as one value."""
        found = find_message(self._actor, message)
        types = dict(found.signature.parameters)
        columns = {name: list(value) for name, value in fields.items() if _is_column(types.get(name, t.NONE), value)}
        given = {f"{found.variant}.{name}": fields[name] for name in columns}
        for name in given:
            _alignment.require_order("keys", keys, f"the rows of `{name}` are matched with the keys by position")
        _alignment.require_same_index({"keys": keys, **given})
        keys = list(keys)
        if any(len(column) != len(keys) for column in columns.values()):
            raise MessageError(f"there are {len(keys)} keys: give each column as many rows")
        rows = ({**fields, **{name: column[row] for name, column in columns.items()}} for row in range(len(keys)))
        self._cluster._queue += [
            self._delivery(self[key].key, message, (), row) for key, row in zip(keys, rows, strict=True)
        ]
        self._cluster.settle()

    def tell_every(self, message: Message | Method, /, **fields: Any) -> None:
        """Sends a message to every existing actor."""
        self._cluster._queue += [self._delivery(key, message, (), fields) for key in self._states]
        self._cluster.settle()

    def step_every(self, message: Message | Method, ticks: int = 1, /, **fields: Any) -> None:
        """Does so `ticks` times."""
        for _ in range(ticks):
            self.tell_every(message, **fields)

    def _ask(self, handle: A, message: Message | Method, /, *arguments: Any, **fields: Any) -> Any:
        if not (reply := self._begin(handle, message, arguments, fields)).done():
            raise Deadline("the reply is deferred: write `cluster.begin(actor.method, …)`, which returns a future")
        return reply.result()

    def _begin(self, handle: A, message: Any, arguments: tuple[Any, ...], fields: dict[str, Any]) -> Future[Any]:
        reply: Future[Any] = Future()
        self._deliver(replace(self._delivery(handle.key, message, arguments, fields), reply=reply))
        return reply

    def _tell(self, handle: A, message: Message | Method, /, *arguments: Any, **fields: Any) -> None:
        self._deliver(self._delivery(handle.key, message, arguments, fields))

    def _deliver(self, delivery: _Delivery) -> None:
        self._cluster.settle()
        self._handle(delivery)
        self._cluster.settle()

    def _client_clocks(self, member: object) -> AbstractContextManager[None]:
        functions = reached(member, stored_classes(self._cls, self._actor)) if inspect.isfunction(member) else []
        return stopped_clocks(functions, self._cluster.now, is_client=True)

    def _state(self, handle: A) -> Any:
        return self._state_class(**{name: self._get(name, handle) for name in self._existing(handle)})

    def _existing(self, handle: A) -> dict[str, Any]:
        if handle.key not in self._states:
            raise NoActor(f"`{self._actor.name}` {handle.key} does not exist: it has had no message, or has stopped")
        return self._states[handle.key]

    def _get(self, name: str, handle: A) -> Any:
        value = conformed(dict(self._actor.state)[name], self._existing(handle)[name])
        return replace(value, _is_copy=True) if isinstance(value, Timer) else value

    def _set(self, name: str, handle: A, value: Any) -> None:
        value = _argument(f"`{name}`", dict(self._actor.state)[name], value)
        self._states.setdefault(handle.key, self._new_state())[name] = value

    def _new_state(self) -> dict[str, Any]:
        return self._copy(self._actor.initial_state())

    def _copy(self, state: dict[str, Any]) -> dict[str, Any]:
        return {name: conformed(of, state[name]) for name, of in self._actor.state}

    def _delivery(self, key: Any, message: Any, arguments: tuple[Any, ...], fields: dict[str, Any]) -> _Delivery:
        found = find_message(self._actor, message)
        if any(map(operator.is_not, found.signature.read_from, parts(getattr(self._cls, found.name, None)))):
            raise SourceError(f"`{found.name}` has been edited since this test cluster began: create a new cluster")
        given = bound(found, arguments, fields)
        values = {name: _argument(f"`{name}`", of, given[name]) for name, of in found.signature.parameters}
        return _Delivery(self, key, found.name, values)

    def _handle(self, delivery: _Delivery) -> None:
        """Runs a handler on a copy of the state, and keeps the copy and the effects if it succeeds."""
        cluster = self._cluster
        # As on a node, a message creates its actor even if it faults. A timer does not.
        if delivery.key not in self._states and not delivery.timer:
            self._states[delivery.key] = self._new_state()
        if delivery.timer and Timer(delivery.timer) not in self._states.get(delivery.key, {}).values():
            signature = self._actor.messages[delivery.method].signature
            self._drop_asks(delivery, map(cluster._asks.get, _askers(signature.parameters, delivery.arguments)))
            return
        if delivery.timer:
            # The timer is over even if its handler faults.
            next(each for each in self._states[delivery.key].values() if each == Timer(delivery.timer)).cancel()
        state = self._copy(self._states[delivery.key])
        signature = self._actor.messages[delivery.method].signature
        actor, effects = object.__new__(self._cls), _Effects(cluster, delivery.reply, signature.result)
        had = [*_askers(self._actor.state, state), *_askers(signature.parameters, delivery.arguments)]
        clock = {"now": cluster.now, "now_us": cluster._now_us}
        vars(actor).update({name: value for name, value in clock.items() if name not in own_members(self._cls)})
        vars(actor).update(state, key=delivery.key, _effects=effects)
        given = inspect.BoundArguments(signature.bindable, collections.OrderedDict(delivery.arguments))
        cluster._running = effects
        try:
            with stopped_clocks(self._clock_readers, cluster.now):
                result = signature.function(actor, *given.args, **given.kwargs)
            if result is not LATER:
                if result is None and t.NONE not in signature.result.members:
                    raise TypeError(f"the function ended without returning `{signature.result}`")
                effects.answers.append((delivery.reply, conformed(signature.result, result)))
            state = self._copy(vars(actor))
        except bdb.BdbQuit:
            raise
        except Exception as error:
            text = f"`{self._actor.name}` {delivery.key} faulted in `{delivery.method}`: {error!r}"
            fault = fault_of(text, error, self._sites)
            if delivery.is_forwarded:
                fault.failed_actor, fault.failed_code = f"{self._actor.name} {delivery.key}", fault.code
            _finish(delivery.reply, fault)
            raise fault.with_traceback(error.__traceback__) from error
        finally:
            cluster._running = None
        self._states[delivery.key] = state
        if effects.stops:
            del self._states[delivery.key]
        self.emitted += [(delivery.key, event) for event in effects.events]
        for delay_us, sent in effects.sent:
            if delay_us > 0:
                heapq.heappush(cluster._delayed, (cluster._now_us + delay_us, next(cluster._numbers), sent))
            else:
                cluster._queue.append(sent)
        for reply, value in effects.answers:
            _finish(reply, value)
        kept = [] if effects.stops else list(_askers(self._actor.state, state))
        for _, sent in effects.sent:
            kept += _askers(sent.to._actor.messages[sent.method].signature.parameters, sent.arguments)
        still_open = [*map(cluster._asks.get, kept), *(sent.reply for _, sent in effects.sent)]
        self._drop_asks(delivery, {delivery.reply, *map(cluster._asks.get, had)}.difference(still_open))

    def _drop_asks(self, delivery: _Delivery, replies: Iterable[Future[Any] | None]) -> None:
        for reply in replies:
            fault = Fault(f"`{self._actor.name}` {delivery.key} dropped an ask without a reply")
            fault.code = "no_reply"
            _finish(reply, fault)


def _finish(reply: Future[Any] | None, outcome: Any) -> None:
    """Only the first answer counts."""
    if reply and not reply.done():
        (reply.set_exception if isinstance(outcome, Fault) else reply.set_result)(outcome)


def _askers(fields: t.Fields, values: dict[str, Any]) -> Iterator[Asker[Any]]:
    waiting = [values[name] for name, of in fields if of.has_askers]
    while waiting:
        if isinstance(part := waiting.pop(), Asker):
            yield part
        elif isinstance(part, dict) or is_sequence(part):
            waiting += part.values() if isinstance(part, dict) else part


def _needs_nodes(handle: object) -> None:
    raise AttributeError("a test cluster has no ids or idempotency keys: use `ringhold.start`")


class _Effects:
    """Collects the effects of one run of a handler."""

    def __init__(self, cluster: Cluster, reply: Future[Any] | None, result: t.Type) -> None:
        self._cluster, self._reply, self._result = cluster, reply, result
        self.random = cluster._random
        self.log = cluster.logged.append
        self.stops = False
        self.sent: list[tuple[int, _Delivery]] = []
        """Each with its delay in microseconds."""
        self.answers: list[tuple[Future[Any] | None, Any]] = []
        self.events: list[Any] = []

    def emit(self, event: Any) -> None:
        if not hints.is_record(type(event)):
            raise TypeError(f"an event must be a record, found {event!r}")
        self.events.append(conformed(hints.read(type(event)), event))

    def asker(self) -> Asker[Any]:
        def answer(value: Any) -> None:
            if not self._cluster._running:
                raise Error("only an actor's own methods can answer")
            self._cluster._running.answers.append((self._reply, conformed(self._result, value)))

        asker: Asker[Any] = Asker(answer)
        if self._reply:
            self._cluster._asks[asker] = self._reply
            self._reply.add_done_callback(lambda _: self._cluster._asks.pop(asker))
        return asker

    def address(
        self,
        cls: type,
        key: Any,
        after: dt.timedelta | int | None = None,
        timer: Timer | None = None,
        *,
        forwards: bool = False,
    ) -> Any:
        """Returns an object whose methods send messages."""
        to: Actors[Any] = self._cluster.actors(cls)

        def send(name: str, /, *arguments: Any, **fields: Any) -> Any:
            delivery = to._delivery(to[key].key, name, arguments, fields)
            if forwards:
                self.sent.append((0, replace(delivery, reply=self._reply, is_forwarded=True)))
                return LATER
            delay_us = after // _MICROSECOND if isinstance(after, dt.timedelta) else after or 0
            if timer:
                timer._number = next(self._cluster._numbers)
            self.sent.append((delay_us, replace(delivery, timer=timer._number) if timer else delivery))
            return None

        return SimpleNamespace(**{name: partial(send, name) for name in to._actor.messages})


def _argument(what: str, of: t.Type, value: Any) -> Any:
    try:
        return conformed(of, value)
    except (TypeError, ValueError, OverflowError) as error:
        raise MessageError(f"invalid value for {what}: {error}", expected=str(of)) from None


def _is_column(of: t.Type, value: Any) -> bool:
    try:
        conformed(of, value)
    except (TypeError, ValueError, OverflowError):
        return is_sequence(value) or isinstance(value, range)
    return False
