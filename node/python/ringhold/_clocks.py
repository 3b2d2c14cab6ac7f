"""Lets clock functions read the clock of `ringhold.testing`, and finds those that a client would misuse."""

from __future__ import annotations

import contextlib
import datetime as dt
import dis
import time
from collections.abc import Iterator, Sequence
from types import BuiltinMethodType, FunctionType, SimpleNamespace
from typing import Any

from ._reach import codes_of, function_of, names_of, reached, stored_classes
from ._schema.classes import ActorClass, own_members, visible_names

_NOW = dt.datetime.now
_LOCAL_CLOCKS = {"fromtimestamp", "now", "today", "utcnow"}
_ORDERING = {"max", "min", "sorted"}


def comparing_member(cls: type, actor: ActorClass) -> FunctionType | None:
    """Returns a member that runs in clients, and may compare or subtract a stored time and the local time."""
    classes = stored_classes(cls, actor)
    for owner in classes:
        for name, member in own_members(owner).items():
            if (owner is cls and name in actor.messages) or name in ("__init__", "__post_init__"):
                continue
            if (function := function_of(member)) and not isinstance(member, staticmethod | classmethod):
                functions = reached(function, classes)
                if any(map(_reads_clock, functions)) and any(map(_compares, functions)):
                    return function
    return None


def _reads_clock(function: FunctionType) -> bool:
    visible = visible_names(function)
    return any(name in _LOCAL_CLOCKS or _identity(visible.get(name)) == id(_NOW) for name in names_of(function))


def _compares(function: FunctionType) -> bool:
    instructions = (each for code in codes_of(function.__code__) for each in dis.get_instructions(code))
    has_operator = any(each.opname == "COMPARE_OP" or each.argrepr in ("-", "-=") for each in instructions)
    return has_operator or not _ORDERING.isdisjoint(names_of(function))


@contextlib.contextmanager
def stopped_clocks(functions: Sequence[FunctionType], now: dt.datetime, *, is_client: bool = False) -> Iterator[None]:
    """Replaces the names by which these functions reach a clock. The modules themselves stay as they are.

    `datetime.now()` without a zone returns UTC in a handler, and the local time in a client.
    """
    with contextlib.ExitStack() as replaced:
        substitutes = _substitutes(now, is_client) if functions else {}
        for function in functions:
            for name in names_of(function):
                if _identity(original := function.__globals__.get(name)) in substitutes:
                    replaced.callback(function.__globals__.__setitem__, name, original)
                    function.__globals__[name] = substitutes[_identity(original)]
            for cell in function.__closure__ or ():
                # The cell of a variable without a value raises.
                with contextlib.suppress(ValueError):
                    if _identity(original := cell.cell_contents) in substitutes:
                        replaced.callback(setattr, cell, "cell_contents", original)
                        cell.cell_contents = substitutes[_identity(original)]
        yield


def _identity(value: object) -> int:
    """Each access to `datetime.now` makes another object, as for a `default_factory`."""
    return id(_NOW if isinstance(value, BuiltinMethodType) and value == _NOW else value)


def _substitutes(moment: dt.datetime, is_client: bool) -> dict[int, Any]:
    class Delegating(type):
        def __instancecheck__(cls, value: object) -> bool:
            return isinstance(value, dt.datetime)

    class Stopped(dt.datetime, metaclass=Delegating):
        @classmethod
        def now(cls, tz: dt.tzinfo | None = None) -> Any:
            if is_client and tz is None:
                return moment.astimezone().replace(tzinfo=None)
            return moment.astimezone(tz or dt.UTC)

    clocks = {"time": moment.timestamp, "monotonic": moment.timestamp}
    return {
        id(time): SimpleNamespace(**vars(time) | clocks),
        id(time.time): moment.timestamp,
        id(time.monotonic): moment.timestamp,
        id(dt): SimpleNamespace(**vars(dt) | {"datetime": Stopped}),
        id(dt.datetime): Stopped,
        id(_NOW): Stopped.now,
    }
