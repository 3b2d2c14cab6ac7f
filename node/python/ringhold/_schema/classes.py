"""Reads the signatures of functions, and the attributes and methods of a class of actors."""

from __future__ import annotations

import builtins
import contextlib
import dataclasses
import functools
import inspect
import operator
import re
from collections import ChainMap
from collections.abc import Mapping
from dataclasses import dataclass
from types import FunctionType
from typing import Any

from .._declare import TYPE_NAME, Behaviour
from . import capacities, defaults, hints
from . import types as t
from .source import Problems, Unsupported, blamed, blamed_on, location_of
from .trees import reloaded_annotations

TEXT_KEYS = "For text, declare `key: str` in the class"

_KEY_BYTES = 64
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
    """`HOLE` if the annotation leaves it open, until the translation has inferred it."""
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

    @property
    def own_label(self) -> str:
        """The name of the reply for a result whose type has no name that could last."""
        return f"{self.variant}Result"


@dataclass(frozen=True)
class ActorClass:
    name: str
    key: t.Type
    state: t.Fields
    messages: dict[str, Message]
    """By the method's name. Like the replies they are sorted, so that reordering methods preserves the layout."""
    replies: dict[str, t.Type]
    """By label. Results that differ only in their capacities share a reply."""
    defaults: dict[str, Any]
    """The values that the class gives its attributes, unless they would start so anyway."""
    invalid: frozenset[str]
    """The attributes and methods that are left out because they have problems."""

    def with_results(self, results: Mapping[str, t.Type]) -> ActorClass:
        """Adds the inferred results of some messages."""
        messages: dict[str, Message] = {}
        for name, message in self.messages.items():
            signature = dataclasses.replace(message.signature, result=results.get(name, message.signature.result))
            messages[name] = _message(name, signature, messages)
        return dataclasses.replace(self, messages=messages, replies=_replies(messages, self.key))

    def reply_label(self, member: t.Type, message: Message | None = None) -> str | None:
        """Returns the reply that holds a member of a result. `message` is the one that is being answered, if known."""
        own = [message.own_label] if message else []
        labels = (label for label in (*own, member.label, *self.replies) if label in self.replies)
        return next((label for label in labels if t.joined(self.replies[label], member) == self.replies[label]), None)

    def initial_state(self) -> dict[str, Any]:
        return {name: self.defaults[name] if name in self.defaults else defaults.initial(of) for name, of in self.state}


def visible_names(function: FunctionType) -> ChainMap[str, Any]:
    """Returns the names that a function sees, apart from its own variables."""
    enclosed = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):
            enclosed[name] = cell.cell_contents
    return ChainMap(enclosed, function.__globals__, vars(builtins))


def read_parameters(function: FunctionType, owner: type | None) -> tuple[inspect.Signature, dict[str, Any]]:
    """Returns the parameters of a function, or of a method of `owner` without `self`, and its annotations."""
    if hasattr(function, "__wrapped__") or function.__name__ != function.__code__.co_name:
        with blamed(location_of(inspect.unwrap(function))):
            raise Unsupported(_DECORATED)
    scopes = visible_names(function).new_child({owner.__name__: owner} if owner else {}).maps
    names: dict[str, Any] = functools.reduce(operator.or_, reversed(scopes), {})
    with blamed(location_of(function)):
        whole = inspect.signature(function)
        parameters = list(whole.parameters.values())
        annotations = inspect.get_annotations(function) | reloaded_annotations(function)
        if owner and not (parameters and parameters[0].kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD):
            raise Unsupported("a method needs `self` as its first parameter")
        if owner:
            annotations.pop(parameters.pop(0).name, None)
        if any(each.kind == each.VAR_KEYWORD for each in parameters):
            raise Unsupported("`**` parameters are not supported: name each parameter")
        evaluated = {name: hints.evaluate(each, names) for name, each in annotations.items()}
        return whole.replace(parameters=parameters), evaluated


def read_signature(function: FunctionType, owner: type | None) -> Signature:
    """Reads a function whose parameters all have types."""
    bindable, annotations = read_parameters(function, owner)
    with blamed(location_of(function)):
        parameters = []
        for name in bindable.parameters:
            if bindable.parameters[name].kind == inspect.Parameter.VAR_POSITIONAL:
                raise Unsupported("a message cannot have a `*` parameter: name each parameter, or take a list")
            if name not in annotations:
                raise Unsupported(f"`{name}` needs a type: write it as `{name}: int`")
            parameters.append((name, hints.read_value(annotations[name])))
        returned = annotations.get("return")
        result = t.HOLE if hints.is_vague(returned) else hints.read(returned)
        return Signature(function, bindable, tuple(parameters), result, parts(function))


def is_actor_class(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Behaviour) and bool(own_classes(value))


def own_classes(cls: type) -> list[type]:
    """Returns the class and its bases, without those of this package."""
    return [base for base in cls.__mro__[:-1] if not base.__module__.startswith("ringhold.")]


def own_members(cls: type) -> dict[str, Any]:
    """Returns the methods and constants of those classes."""
    return {name: member for base in reversed(own_classes(cls)) for name, member in vars(base).items()}


def type_name(named: str | type) -> str:
    """Returns the name of an actor type in a cluster: `OrderBook` is `order_book`, unless it declares one."""
    if not isinstance(named, type):
        return named
    if not is_actor_class(named):
        raise TypeError(f"{named.__name__} is no class of actors: derive it from ringhold.Actor")
    if declared := vars(named).get(TYPE_NAME):
        return str(declared)
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", named.__name__).lower().strip("_")


def describe(cls: type, problems: Problems | None = None) -> ActorClass:
    """Reads a class as it is now. The result is not cached, because a class can be edited in place.

    With `problems`, it adds its errors to them and leaves out the members concerned.
    """
    found = problems or Problems()
    name, members = type_name(cls), own_members(cls)
    annotations = hints.annotations_of(cls, tuple(set(cls.__mro__) - set(own_classes(cls))))
    key: t.Type = t.U64
    with found.noting(), blamed_on(cls, "key"):
        key = _key(annotations.pop("key", lambda: t.DEFAULT_KEY)(), members)
    state: dict[str, t.Type] = {}
    given: dict[str, Any] = {}
    for field, annotation in annotations.items():
        with found.noting(), blamed_on(cls, field):
            state[field] = _attribute(field, annotation(), members, given)
    messages: dict[str, Message] = {}
    replies: dict[str, t.Type] = {}
    public = [each for each, member in members.items() if inspect.isfunction(member) and not each.startswith("_")]
    for method, member in sorted(members.items()):
        with found.noting():
            _check_member(cls, method, member)
            if method in public:
                with blamed(location_of(member)):
                    messages[method] = _message(method, read_signature(member, cls), messages)
    with found.noting(), blamed_on(cls):
        replies = _replies(messages, key)
        if not t.identifier(name).removeprefix("r#").isidentifier():
            raise Unsupported("the name of a class must begin with a letter: rename it")
        if not public:
            raise Unsupported(f"`{cls.__name__}` has no messages: add a public method")
    if not problems:
        found.check()
    invalid = frozenset({*annotations, *public} - {*state, *messages})
    return ActorClass(name, key, tuple(state.items()), messages, replies, given, invalid)


def _check_member(cls: type, name: str, member: object) -> None:
    if not inspect.isfunction(member):
        if hasattr(member, "__wrapped__") and not isinstance(member, staticmethod | classmethod):
            with blamed_on(cls, name):
                raise Unsupported(_DECORATED)
    elif name.startswith("__") and name.endswith("__") and name not in _HARMLESS:
        with blamed(location_of(member)):
            advice = "declare each attribute in the class, as in `limit: int = 10`"
            raise Unsupported(f"`{name}` is not supported: {advice if name == '__init__' else 'give it a plain name'}")


def _key(hint: Any, members: dict[str, Any]) -> t.Type:
    key = hint if hint is t.DEFAULT_KEY else t.U64 if hint is int else hints.read(hint)
    key = t.Text(_KEY_BYTES) if key == t.STRING else key
    if "key" in members or not (key in (t.U64, t.UUID) or (isinstance(key, t.Text) and key.size <= _KEY_BYTES_MAX)):
        raise Unsupported(f"invalid `key`: declare it as `int`, `UUID`, or `Annotated[str, N]` up to {_KEY_BYTES_MAX}")
    return key


def _attribute(name: str, hint: Any, members: dict[str, Any], given: dict[str, Any]) -> t.Type:
    """Reads an attribute, and adds its default to `given` unless the attribute would start so anyway."""
    t.identifier(name)
    if name in _RESERVED:
        raise Unsupported(f"the name `{name}` is reserved: choose another")
    of = t.TIMER if hint is t.TIMER.python else hints.read_value(hint)
    if inspect.isfunction(default := members.get(name)):
        raise Unsupported(f"`{name}` is both an attribute and a method: rename one")
    if isinstance(default, dataclasses.Field):
        factory = default.default_factory
        default = default.default if factory is dataclasses.MISSING else factory()
        if not (factory is dataclasses.MISSING or hints.is_constant(factory) or hints.is_record(type(default))):
            raise Unsupported("all actors start with the same default: assign this attribute in a method instead")
    of = hints.refined(of, default)
    if name not in members or default is dataclasses.MISSING:
        defaults.initial(of)
    elif isinstance(of, t.Union) or of == t.UUID or defaults.has_any(of) or not t.is_zero(of, default):
        given[name] = default
    return of


def _message(name: str, signature: Signature, earlier: dict[str, Message]) -> Message:
    message = Message(name, t.identifier(t.camel_case(name)), signature)
    if any(other.variant == message.variant for other in earlier.values()):
        raise Unsupported(f"another method is also the message `{message.variant}`: rename one")
    for parameter, _ in message.signature.parameters:
        t.identifier(parameter)
    if message.signature.result.has_askers:
        raise Unsupported("a reply cannot contain an asker: return another value")
    named = {it.label: it for other in earlier.values() for it in other.signature.result.members}
    for member in message.signature.result.members:
        other = named.get(member.label, member)
        if other != member and any(isinstance(it, t.Named) and not _has_own_reply(it) for it in (member, other)):
            raise Unsupported(f"two types of replies are named `{member.label}`: rename one")
    return message


def _replies(messages: dict[str, Message], key: t.Type) -> dict[str, t.Type]:
    """Names each reply after its type, or else after its method. No name depends on the order of the methods."""
    results = [(each, of) for each in messages.values() for of in each.signature.result.members if of != t.HOLE]
    replies: dict[str, t.Type] = {}
    for message, of in results:
        alike = [other for _, other in results if other.label == of.label and not _has_own_reply(other)]
        shared = None if _has_own_reply(of) else _shared(alike, key)
        # A second such member of one result is named after its type.
        is_own = not shared and replies.setdefault(message.own_label, of) == of
        if not is_own and replies.setdefault(of.label, shared or of) != (shared or of):
            raise Unsupported(f"two types of replies are named `{of.label}`: return a record instead")
    return dict(sorted(replies.items()))


def _shared(types: list[t.Type], key: t.Type) -> t.Type | None:
    """Returns the reply that holds all these results, if one does."""
    shared: t.Type | None = types[0]
    for of in types:
        shared = shared and t.joined(shared, of)
    return shared if shared in types or (shared and capacities.fits(shared, key)) else None


def _has_own_reply(of: t.Type) -> bool:
    """An inferred dict has no name, and deques with different `maxlen` cannot share a reply."""
    return not t.is_declared_record(of) and (isinstance(of, t.Entries | t.Deque) or any(map(_has_own_reply, of.parts)))
