"""Reads the signatures of functions, and the attributes and methods of a class of actors."""

from __future__ import annotations

import builtins
import contextlib
import inspect
import re
from collections import ChainMap
from collections.abc import Mapping
from dataclasses import dataclass
from types import FunctionType
from typing import Any

from .._declare import Behaviour
from ..errors import SourceError
from . import hints
from . import types as t
from .source import Unsupported, blamed, blamed_on, location_of
from .trees import reloaded_annotations

TEXT_KEYS = "For text, declare `key: Annotated[str, 32]` in the class"

_KEY_BYTES_MAX = 255
# The attributes of handles, and the columns that every table has.
_RESERVED = ("_type", "_key", "_name", "_handled", "_faults", "_effects", "_codec")
_DECORATED = "a decorator is not supported: remove it, and call a helper instead"
_HARMLESS = ("__repr__", "__str__", "__annotate__", "__annotate_func__")


@dataclass(frozen=True)
class Signature:
    function: FunctionType
    bindable: inspect.Signature
    """The parameters without `self`."""
    parameters: t.Fields
    result: t.Type
    read_from: tuple[object, ...]
    """The `parts` of the function at the time of reading."""


def parts(function: object) -> tuple[object, ...]:
    """Returns the objects that an edit of a function replaces."""
    return function, *(getattr(function, name, None) for name in ("__code__", "__defaults__", "__kwdefaults__"))


@dataclass(frozen=True)
class Message:
    name: str
    variant: str
    signature: Signature


@dataclass(frozen=True)
class ActorClass:
    name: str
    key: t.Type
    state: t.Fields
    messages: dict[str, Message]
    """By the method's name. Like the replies they are sorted, so that reordering methods preserves the layout."""
    replies: dict[str, t.Type]


def visible_names(function: FunctionType) -> Mapping[str, Any]:
    """Returns the names that a function sees, apart from its own variables."""
    enclosed = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):
            enclosed[name] = cell.cell_contents
    return ChainMap(enclosed, function.__globals__, vars(builtins))


def read_signature(function: FunctionType, owner: type | None) -> Signature:
    """Reads a function, or a method of `owner`."""
    if hasattr(function, "__wrapped__") or function.__name__ != function.__code__.co_name:
        with blamed(location_of(inspect.unwrap(function))):
            raise Unsupported(_DECORATED)
    names = {**visible_names(function), **({owner.__name__: owner} if owner else {})}
    with blamed(location_of(function)):
        whole = inspect.signature(function)
        parameters = list(whole.parameters.values())
        if owner and not (parameters and parameters.pop(0).kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD):
            raise Unsupported("a method needs `self` as its first parameter")
        annotations = inspect.get_annotations(function) | reloaded_annotations(function)
        typed = []
        for each in parameters:
            if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                raise Unsupported("`*` and `**` parameters are not supported: name each parameter")
            if each.name not in annotations:
                raise Unsupported(f"`{each.name}` needs a type: write it as `{each.name}: int`")
            typed.append((each.name, hints.read_value(hints.evaluate(annotations[each.name], names))))
        returned = hints.evaluate(annotations.get("return"), names)
        bindable = whole.replace(parameters=parameters)
        return Signature(function, bindable, tuple(typed), hints.read(returned), parts(function))


def is_actor_class(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Behaviour) and bool(own_classes(value))


def own_classes(cls: type) -> list[type]:
    """Returns the class and its bases, without those of this package."""
    return [base for base in cls.__mro__[:-1] if not base.__module__.startswith("ringhold.")]


def own_members(cls: type) -> dict[str, Any]:
    """Returns the methods and constants of those classes."""
    return {name: member for base in reversed(own_classes(cls)) for name, member in vars(base).items()}


def type_name(named: str | type) -> str:
    """Returns the name of an actor type in a cluster: `OrderBook` is `order_book`."""
    if not isinstance(named, type):
        return named
    if not is_actor_class(named):
        raise TypeError(f"{named.__name__} is no class of actors: derive it from ringhold.Actor")
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", named.__name__).lower().strip("_")


def describe(cls: type) -> ActorClass:
    """Reads a class as it is now. The result is not cached, because a class can be edited in place."""
    try:
        return _describe(cls)
    except Unsupported as error:
        raise SourceError(str(error)) from None


def _describe(cls: type) -> ActorClass:
    name, members = type_name(cls), own_members(cls)
    attributes = hints.attribute_hints(cls, tuple(set(cls.__mro__) - set(own_classes(cls))))
    with blamed_on(cls, "key"):
        key = _key(attributes.pop("key", t.U64), members)
    state = tuple((field, _attribute(cls, field, hint, members)) for field, hint in attributes.items())
    messages: dict[str, Message] = {}
    replies: dict[str, t.Type] = {}
    for method, member in sorted(members.items()):
        if not inspect.isfunction(member):
            if hasattr(member, "__wrapped__") and not isinstance(member, staticmethod | classmethod):
                with blamed_on(cls, method):
                    raise Unsupported(_DECORATED)
            continue
        with blamed(location_of(member)):
            if method.startswith("__") and method.endswith("__") and method not in _HARMLESS:
                raise Unsupported(f"`{method}` is not supported: attributes start as zero, and messages change them")
            if not method.startswith("_"):
                messages[method] = _message(cls, method, member, messages, replies)
    with blamed_on(cls):
        if not t.identifier(name).removeprefix("r#").isidentifier():
            raise Unsupported("the name of a class must begin with a letter: rename it")
        if not messages:
            raise Unsupported(f"`{cls.__name__}` has no messages: add a public method")
    return ActorClass(name, key, state, messages, dict(sorted(replies.items())))


def _key(hint: Any, members: dict[str, Any]) -> t.Type:
    key = t.U64 if hint in (int, t.U64) else hints.read(hint)
    if "key" in members or not (key in (t.U64, t.UUID) or (isinstance(key, t.Text) and key.size <= _KEY_BYTES_MAX)):
        raise Unsupported(f"invalid `key`: declare it as `int`, `UUID`, or `Annotated[str, N]` up to {_KEY_BYTES_MAX}")
    return key


def _attribute(cls: type, name: str, hint: Any, members: dict[str, Any]) -> t.Type:
    with blamed_on(cls, name):
        t.identifier(name)
        if name in _RESERVED:
            raise Unsupported(f"the name `{name}` is reserved: choose another")
        of = t.TIMER if hint is t.TIMER.python else hints.read_value(hint)
        zero = of.zero()
        if inspect.isfunction(members.get(name)):
            raise Unsupported(f"`{name}` is both an attribute and a method: rename one")
        if name in members and members[name] != zero:
            raise Unsupported(
                f"attributes start as zero, so `{name}` cannot have this default: set it in a message, make it "
                "optional, or declare a constant with `ClassVar`"
            )
        return of


def _message(
    cls: type, name: str, function: FunctionType, earlier: dict[str, Message], replies: dict[str, t.Type]
) -> Message:
    message = Message(name, t.identifier(t.camel_case(name)), read_signature(function, cls))
    if any(other.variant == message.variant for other in earlier.values()):
        raise Unsupported(f"another method is also the message `{message.variant}`: rename one")
    for parameter, _ in message.signature.parameters:
        t.identifier(parameter)
    if message.signature.result.has_askers:
        raise Unsupported("a reply cannot contain an asker: return another value")
    for member in message.signature.result.members:
        if replies.setdefault(member.label, member) != member:
            raise Unsupported(f"two types of replies are named `{member.label}`: rename one")
    return message
