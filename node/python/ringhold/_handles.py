"""The members of a class on a client's handle. The handle derives from the class, so it must override all its code."""

from __future__ import annotations

import contextlib
import copy
import functools
import inspect
from collections.abc import Callable
from typing import Any

from ._schema.classes import ActorClass, own_members
from ._schema.source import Unsupported, blamed_on
from .errors import Error, SourceError

_UNCHANGED = ("__annotate__", "__annotate_func__", "__dict__", "__weakref__")


def guarded_members(
    cls: type,
    actor: ActorClass,
    read_state: Callable[[Any], Any],
    around: Callable[[Any], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
) -> dict[str, Any]:
    """Returns replacements for the members that are neither messages nor attributes, and would run in the client.

    Args:
        around: Returns the context in which the function of a member runs.
    """
    state_names = [name for name, _ in actor.state]
    view_class = type(cls.__name__, (cls,), {name: _Attribute(name) for name in state_names})

    def run(name: str, function: Callable[..., Any], handle: Any, /, *arguments: Any, **fields: Any) -> Any:
        """Runs a property or a private method on a copy of one state."""

        @functools.cache
        def states() -> tuple[dict[str, Any], dict[str, Any]]:
            state = read_state(handle)
            before = {each: getattr(state, each) for each in state_names}
            return before, copy.deepcopy(before)

        view: Any = object.__new__(view_class)
        vars(view).update(key=handle.key, __ringhold_states__=states)
        with around(function):
            result = function(view, *arguments, **fields)
        # `repr` tells a NaN from other numbers, and not from itself.
        if states.cache_info().currsize and repr(states()[0]) != repr(states()[1]):
            raise Error(f"`{name}` changes the actor, so a client cannot use it: call it from a public method")
        return result

    members: dict[str, Any] = {}
    for name, member in own_members(cls).items():
        if name in (*actor.messages, *state_names, *_UNCHANGED) or isinstance(member, staticmethod | classmethod):
            continue
        if inspect.isfunction(member):
            members[name] = as_method(functools.partial(run, name, member))
        elif isinstance(member, property | functools.cached_property):
            getter = member.fget if isinstance(member, property) else member.func
            members[name] = property(getter and functools.partial(run, name, getter))
        elif hasattr(type(member), "__get__"):
            members[name] = property(functools.partial(_refuse, cls, name))
    return members


def as_method(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda handle, /, *arguments, **fields: function(handle, *arguments, **fields)


class _Attribute:
    """An attribute of a view. The first use of any of them reads the whole state."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, view: Any, owner: type | None = None) -> Any:
        return self if view is None else view.__ringhold_states__()[1][self._name]

    def __set__(self, view: Any, value: Any) -> None:
        view.__ringhold_states__()[1][self._name] = value


def _refuse(cls: type, name: str, handle: object) -> None:
    try:
        with blamed_on(cls, name):
            raise Unsupported(f"`{name}` is no message, because it is not a plain method: remove its decorator")
    except Unsupported as error:
        raise SourceError(str(error)) from None
