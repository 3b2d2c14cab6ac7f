"""Converts between the values of a class of actors and those of the native module."""

from __future__ import annotations

import collections
import contextlib
import datetime as dt
import decimal
import json
import uuid
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any

from . import _alignment, _batch, _native
from ._conform import conformed, filled, is_instance, is_sequence, lost_member, member_of
from ._declare import Asker, Timer
from ._schema import defaults, hints
from ._schema import types as t
from ._schema.classes import TEXT_KEYS, ActorClass, Message, describe, type_name
from ._schema.source import Unsupported
from ._translate import translate
from .errors import Error, Fault, MessageError, SourceError


def find_message(actor: ActorClass, message: Any) -> Message:
    """Looks up a method, its name, or the name of its variant."""
    name = getattr(message, "__name__", message)
    for each in actor.messages.values():
        if name in (each.name, each.variant):
            return each
    raise MessageError(f"`{actor.name}` has no message `{name}`: its methods are {', '.join(actor.messages)}")


def bound(message: Message, arguments: tuple[Any, ...], fields: dict[str, Any]) -> dict[str, Any]:
    """Returns the value of every parameter."""
    try:
        found = message.signature.bindable.bind(*arguments, **fields)
    except TypeError as error:
        raise TypeError(f"cannot call `{message.name}`: {error}") from None
    found.apply_defaults()
    return found.arguments


@contextlib.contextmanager
def advising_text_keys(actor: ActorClass, key: object) -> Iterator[None]:
    try:
        yield
    except MessageError as error:
        if isinstance(key, str) and actor.key == t.U64:
            error.args = (f"{error}. {TEXT_KEYS}",)
        raise


class Codec:
    """The view that a class gives of its actor type in a cluster."""

    def __init__(self, cls: type) -> None:
        self.cls, self.actor = cls, describe(cls)
        if any(each.signature.result == t.HOLE for each in self.actor.messages.values()):
            self.actor = translate([cls]).actors[cls]
        # By message, the fields that only the cluster's version has.
        self._added: dict[str, set[str]] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return Codec, (self.cls,)

    def check(self, actor_type: _native.ActorType) -> None:
        """Refuses a type that lacks a part of the class. The native module checks the values of each message.

        The type may be a later version: its replies may have more fields, and its messages more with defaults.
        """
        schema = json.loads(actor_type.schema_text())
        messages, replies = (
            {each["name"]: {it["name"]: it for it in each["fields"]} for each in schema[part]["Enum"]["variants"]}
            for part in ("message", "reply")
        )
        for each in self.actor.messages.values():
            own, fields = {name for name, _ in each.signature.parameters}, messages.get(each.variant)
            if fields is None or own - fields.keys() or not all(_has_default(fields[it]) for it in fields.keys() - own):
                raise self._differs(f"message `{each.variant}`")
            self._added[each.variant] = fields.keys() - own
        for label, of in self.actor.replies.items():
            found = [label] if label in replies else [it for it in replies if _native.ActorType.may_succeed(it, label)]
            if not any(replies[name].keys() >= dict(t.variant_fields(of)).keys() for name in found):
                raise self._differs(f"reply `{label}`")

    def _differs(self, part: str) -> Error:
        error = Error(
            f"the cluster's `{self.actor.name}` differs from the class `{self.cls.__name__}` in the {part}: "
            "deploy this version of the class, or use the deployed one"
        )
        error.code = "client_layout"
        return error

    def message(self, message: Any, arguments: tuple[Any, ...], fields: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        found = find_message(self.actor, message)
        given = bound(found, arguments, fields)
        return found.variant, {name: _written(of, given[name]) for name, of in found.signature.parameters}

    def batch(self, message: Any, fields: dict[str, Any], has_frame: bool) -> tuple[str, dict[str, Any]]:
        """Like `message`, where a field may be a column. A frame supplies the missing fields instead of defaults."""
        found, fields = find_message(self.actor, message), dict(fields)
        for name, of in found.signature.parameters:
            parameter = found.signature.bindable.parameters[name]
            if parameter.default is not parameter.empty and not has_frame:
                fields.setdefault(name, parameter.default)
            if name in fields and any(map(_needs_writing, of.walk())):
                fields[name] = _alignment.inherit_index(fields[name], _column(of, fields[name]))
        return found.variant, dict.fromkeys(self._added.get(found.variant, ()), _batch.DEFAULT) | fields

    def reply(self, native: Any) -> Any:
        label, fields = native.__ringhold_parts__()
        of = _labelled(self.actor.replies, label, fields)
        return _member(of, fields) if of else native

    def key(self, native: _native.Key) -> Any:
        return _read(self.actor.key, native.value)

    def reply_name(self, kind: type) -> str:
        return next((label for label, of in self.actor.replies.items() if of.python is kind), kind.__name__)

    def state(self, native: Any) -> Any:
        types, (_, fields) = dict(self.actor.state), native.__ringhold_parts__()
        values = []
        for name, value in fields.items():
            if value is None and name in self.actor.defaults and not isinstance(types[name], t.Option):
                # In a program that release 0.3.0 has stored, only an actor's first message assigns the default.
                values.append(conformed(types[name], self.actor.defaults[name]))
            else:
                values.append(_read(types[name], value) if name in types else value)
        return type(native)(*values)

    @contextlib.contextmanager
    def explaining(self) -> Iterator[None]:
        try:
            yield
        except Fault as fault:
            self.explain(fault)
            raise

    def explain(self, error: Exception) -> None:
        """Adds the file, the source and the cause to the line that a fault names."""
        if not isinstance(error, Fault) or error.source_line is None or error._is_explained:
            return
        error._is_explained = True
        text = str(error)
        name = error.failed_actor.partition(" ")[0] if error.failed_actor else self.actor.name
        causes = collections.defaultdict(list)
        for site in self._sites.get(name, ()):
            if (site.location.line, site.code) == (error.source_line, error.code):
                causes[site.location, site.function].append(site.cause)
        exception = (error.cause or "").partition(":")[0]
        for (at, function), possible in causes.items():
            # The fault is from another revision of the class, in which this line was different.
            if exception[:1].isupper() and all(each.partition(":")[0] != exception for each in possible):
                continue
            # An earlier release's stored translation does not know the exception.
            shown = error.cause if error.cause in possible else ", or\n".join(possible)
            text += f'\n  File "{at.file}", line {at.line}, in {function}\n    {at.text}\n{shown}'
        error.args = (text,)

    @cached_property
    def _sites(self) -> dict[str, list[Any]]:
        try:
            return {type_name(cls): sites for cls, sites in translate([self.cls]).sites.items()}
        except SourceError:
            # A client may have the class without its source.
            return {}


class EventCodec:
    """Converts events to the records that a class emits. Without a class, they stay as the native module reads them."""

    def __init__(self, cls: type | None) -> None:
        self._records = translate([cls]).events[cls] if cls else {}
        self._has_uuid_keys = cls is not None and describe(cls).key == t.UUID
        self.kinds = list(self._records) if cls else None

    def keys(self, keys: list[Any]) -> list[Any]:
        return [uuid.UUID(key) for key in keys] if self._has_uuid_keys else keys

    def maker(self, emitted: Any, type_names: list[str]) -> Callable[..., Any]:
        """Returns the function that makes a value from the fields of this native class, whose types are given."""
        _, label, *names = emitted.__ringhold_signature__.split("\n")
        if (of := self._records.get(label)) is None:
            return emitted  # type: ignore[no-any-return]
        is_same = list(zip(names, type_names, strict=True)) == [(name, ty.rust) for name, ty in of.fields]
        parameters = hints.constructor(of.cls).parameters.values() if hints.is_record(of.cls) else ()
        is_positional = names == [each.name for each in parameters if each.kind != each.KEYWORD_ONLY]
        if (
            is_same
            and is_positional
            and not hasattr(of.cls, "__post_init__")
            and not any(_is_converted(ty) for _, ty in of.fields)
        ):
            return of.cls

        missing = {name: ty for name, ty in of.fields if name not in names}
        given = {name: None for name, ty in missing.items() if isinstance(ty, t.Option)} | defaults.of_record(of)
        # A field that the event lacks has no value, or may have been renamed.
        if missing.keys() - given.keys() or (missing and set(names) - dict(of.fields).keys()):
            return emitted  # type: ignore[no-any-return]

        def make(*values: Any) -> Any:
            read = dict(zip(names, values, strict=True))
            try:
                fields = {
                    name: conformed(ty, given[name] if name in missing else _read(ty, read[name]))
                    for name, ty in of.fields
                }
            except (AttributeError, KeyError, OverflowError, TypeError, ValueError, Unsupported):
                # A value does not fit its field.
                return emitted(*values)
            return of.made(fields)

        return make


def _is_converted(of: t.Type) -> bool:
    """Returns whether `_read` changes values of this type."""
    unchanged = (int, float, bool, str, list, dict, set, decimal.Decimal, dt.date, dt.datetime, dt.timedelta)
    return any(
        isinstance(it, t.Entries) or not (it.python in unchanged or isinstance(it, t.Option | t.Tuple))
        for it in of.walk()
    )


def _needs_writing(of: t.Type) -> bool:
    return of == t.DECIMAL or isinstance(of, t.Named | t.Union | t.Set | t.Dict)


def _column(of: t.Type, value: Any) -> Any:
    if t.DECIMAL in of.members and not isinstance(value, list) and (column := _batch.column_of(value)):
        # The native module reads a column of decimals in place.
        return value if set(of.members) <= {t.DECIMAL, t.NONE} else _column(of, column.to_list())
    is_array = getattr(value, "ndim", 0) > 0 and any(isinstance(member, t.Union) for member in of.walk())
    is_tuple = isinstance(value, tuple) and not any(issubclass(member.python, tuple | list) for member in of.members)
    has_objects = getattr(getattr(value, "dtype", None), "kind", None) == "O"
    is_column = isinstance(value, list) or is_array or is_tuple or has_objects
    if not is_column and (column := _batch.column_of(value)) and not column.may_be_value:
        # The native module reads it, as it does the columns of a frame.
        return value
    held = of.inner if isinstance(of, t.Option) else of
    if is_column and isinstance(held, t.Container):
        is_column = _has_rows(of, held, value)
        # Once written, the rows of a column may resemble the items of one value.
        return _alignment.Rows(_written(of, each) for each in value) if is_column else _written(of, value)
    return [_written(of, each) for each in value] if is_column else _written(of, value)


def _has_rows(of: t.Type, held: t.Container, values: Any) -> bool:
    """Returns whether a sequence is a column of collections. A sequence that fits the field is one value instead."""
    has_length = len(values) == held.size if isinstance(held, t.List) else len(values) <= held.size
    if has_length and _has_shape(held, values):
        return False
    return len(values) == 0 or any(_has_shape(of, each) for each in values)


def _has_shape(of: t.Type, value: Any) -> bool:
    """Returns whether a value is nested as the type is. Its scalars and lengths are checked later."""
    match of:
        case t.Option() | t.Union():
            return value is None or any(_has_shape(member, value) for member in of.members if member != t.NONE)
        case t.Dict():
            return isinstance(value, dict)
        case t.Set():
            return isinstance(value, set | frozenset)
        case t.Container(item):
            return is_sequence(value) and all(_has_shape(item, each) for each in value)
        case t.Tuple(items):
            return is_sequence(value) and len(value) == len(items) and all(map(_has_shape, items, value))
        case t.Record():
            return is_instance(of, value) or not is_sequence(value)
    return not (is_sequence(value) or isinstance(value, set | frozenset))


def _written(of: t.Type, value: Any) -> Any:
    """Leaves a value of the wrong type alone, so that the native module reports it."""
    match of:
        case t.Record(cls, fields) if is_instance(of, value):
            if lost := lost_member(cls, value):
                raise MessageError(lost, expected=str(of))
            return {name: _written(ty, of.field_of(value, name)) for name, ty in fields} if fields else of.label
        case t.Enum(cls) if isinstance(value, cls):
            return value.name
        case t.Option(inner) if value is not None:
            return _written(inner, value)
        case t.Union(members) if member := member_of(members, value):
            inside = _written(member, value) if isinstance(member, t.Record) else {"value": _written(member, value)}
            return {member.label: inside} if t.variant_fields(member) else member.label
        case t.Tuple(items) if isinstance(value, tuple) and len(value) == len(items):
            return tuple(map(_written, items, value))
        case t.Simple(takes_integers=True) if isinstance(value, int) and abs(value) > t.EXACT_MAX:
            raise MessageError(f"{value} is beyond 2**53: declare an `int`", expected="int | float")
        case t.DECIMAL:
            try:
                return t.decimal_text(conformed(of, value))
            except (OverflowError, TypeError) as error:
                raise MessageError(str(error), expected=str(of)) from None
        case t.DATE if isinstance(value, dt.datetime):
            raise MessageError(f"expected a `date`, found {value!r}: pass its `.date()`", expected=str(of))
        case t.Dict(item, _, key) if isinstance(value, dict):
            return [(_written(key, name), _written(item, each)) for name, each in value.items()]
        case t.Set(item) if isinstance(value, set | frozenset):
            # The same set must give the same message in every process.
            return sorted((_written(item, each) for each in value), key=repr)
        case t.Dict() | t.Set():
            raise MessageError(f"expected `{of}`, found {value!r}", expected=str(of))
        case t.Container(item) if isinstance(value, list | tuple | collections.deque):
            return [_written(item, each) for each in value]
    return value


def _has_default(field: dict[str, Any]) -> bool:
    ty = field["ty"]
    return "default" in field or (isinstance(ty, dict) and ty.get("Enum", {}).get("name", "").startswith("Option<"))


def _labelled(types: dict[str, t.Type], label: str, fields: dict[str, Any]) -> t.Type | None:
    """Returns the type in a variant. The program may be one that release 0.3.0 has stored, with other labels."""
    if label in types:
        return types[label]
    later = (of for name, of in types.items() if _native.ActorType.may_succeed(label, name))
    alike = [of for of in later if dict(t.variant_fields(of)).keys() == fields.keys()]
    deques = (of for of in alike if isinstance(of, t.Deque) and label == f"{of.label}{of.size}")
    return next(deques, alike[0] if alike else None)


def _member(of: t.Type, fields: dict[str, Any]) -> Any:
    if isinstance(of, t.Record):
        given = {} if len(fields) >= len(of.fields) else defaults.of_record(of)
        return of.made(
            {
                name: conformed(ty, given[name]) if name in given and name not in fields else _read(ty, fields[name])
                for name, ty in of.fields
            }
        )
    return None if of == t.NONE else _read(of, fields["value"])


def _read(of: t.Type, native: Any) -> Any:
    match of:
        case t.Record():
            return _member(of, native.__ringhold_parts__()[1])
        case t.Enum(cls):
            return cls[native.__ringhold_parts__()[0]]
        case t.Option(inner):
            return None if native is None else _read(inner, native)
        case t.Union(members):
            label, fields = native.__ringhold_parts__()
            if not (member := _labelled({each.label: each for each in members}, label, fields)):
                raise KeyError(label)
            return _member(member, fields)
        case t.Tuple(items):
            return tuple(map(_read, items, native))
        case t.List(item):
            return [_read(item, each) for each in native]
        case t.Deque(item, size):
            return collections.deque((_read(item, each) for each in native), size)
        case t.Vector(item, _, cls) | t.Set(item, _, cls):
            return cls(_read(item, each) for each in native)
        case t.Dict(item, _, key):
            return filled(of, {_read(key, name): _read(item, each) for name, each in dict(native).items()})
        # Programs and events that release 0.3.0 stored have a timestamp for a date, and text for a decimal.
        case t.DATE if isinstance(native, dt.datetime):
            return native.date()
        case t.DECIMAL if isinstance(native, str):
            return decimal.Decimal(native or 0, decimal.Context(traps=[]))
        case t.Asker():
            return Asker()
        case t.UUID:
            return uuid.UUID(native)
        case t.TIMER:
            return Timer(int(bool(native)), _is_copy=True)
    return native
