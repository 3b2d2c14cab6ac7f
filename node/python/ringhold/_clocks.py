"""Lets `time.time()` and `datetime.now(…)` read the clock of `ringhold.testing`."""

from __future__ import annotations

import contextlib
import datetime as dt
import time
from collections.abc import Iterator, Sequence
from types import BuiltinMethodType, FunctionType, SimpleNamespace
from typing import Any

_NOW = dt.datetime.now


@contextlib.contextmanager
def stopped_clocks(functions: Sequence[FunctionType], now: dt.datetime) -> Iterator[None]:
    """Replaces the names by which these functions reach a clock. The modules themselves stay as they are."""
    with contextlib.ExitStack() as replaced:
        substitutes = _substitutes(now) if functions else {}
        for function in functions:
            for name in function.__code__.co_names + _nested_names(function):
                if _identity(original := function.__globals__.get(name)) in substitutes:
                    replaced.callback(function.__globals__.__setitem__, name, original)
                    function.__globals__[name] = substitutes[_identity(original)]
            for cell in function.__closure__ or ():
                if _identity(original := cell.cell_contents) in substitutes:
                    replaced.callback(setattr, cell, "cell_contents", original)
                    cell.cell_contents = substitutes[_identity(original)]
        yield


def _identity(value: object) -> int:
    """Each access to `datetime.now` makes another object, as for a `default_factory`."""
    return id(_NOW if isinstance(value, BuiltinMethodType) and value == _NOW else value)


def _nested_names(function: FunctionType) -> tuple[str, ...]:
    """Returns the names in a function's generators and lambdas."""
    waiting = list(function.__code__.co_consts)
    names: list[str] = []
    while waiting:
        code = waiting.pop()
        waiting += getattr(code, "co_consts", ())
        names += getattr(code, "co_names", ())
    return tuple(names)


def _substitutes(moment: dt.datetime) -> dict[int, Any]:
    class Delegating(type):
        def __instancecheck__(cls, value: object) -> bool:
            return isinstance(value, dt.datetime)

    class Stopped(dt.datetime, metaclass=Delegating):
        @classmethod
        def now(cls, tz: dt.tzinfo | None = None) -> Any:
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
