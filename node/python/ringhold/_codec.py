"""Converts between the values of a class of actors and those of the native module."""

from __future__ import annotations

import collections
import contextlib
import datetime as dt
import decimal
import enum
import json
import operator
import uuid
from collections.abc import Callable, Collection, Iterator
from functools import cached_property
from typing import Any

from . import _batch, _native
from ._declare import Asker, Timer
from ._schema import hints
from ._schema import types as t
from ._schema.classes import TEXT_KEYS, ActorClass, Message, describe, type_name
from ._schema.source import Unsupported
from ._translate import translate
from ._translate.values import EXACT_MAX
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
        # By message, the values of the fields that only the cluster's version has.
        self._added: dict[str, dict[str, Any]] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return Codec, (self.cls,)

    def check(self, actor_type: _native.ActorType) -> None:
        """Refuses a type that lacks a part of the class. The native module checks the values of each message.

        The type may be a later version: its replies may have more fields, and so may its messages, which get zeros.
        """
        schema = json.loads(actor_type.schema_text())
        messages, replies = (
            {each["name"]: {field["name"] for field in each["fields"]} for each in schema[part]["Enum"]["variants"]}
            for part in ("message", "reply")
        )
        for each in self.actor.messages.values():
            fields = {name for name, _ in each.signature.parameters}
            added = {} if messages.get(each.variant) == fields else actor_type.added_fields(each.variant, fields)
            if added is None:
                raise self._differs(f"message `{each.variant}`")
            self._added[each.variant] = added
        for label, of in self.actor.replies.items():
            if label not in replies or not replies[label] >= {name for name, _ in t.variant_fields(of)}:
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
        written = {name: _written(of, given[name]) for name, of in found.signature.parameters}
        written.update(self._added.get(found.variant, ()))
        return found.variant, written

    def batch(self, message: Any, fields: dict[str, Any], has_frame: bool) -> tuple[str, dict[str, Any]]:
        """Like `message`, where a field may be a column. A frame supplies the missing fields instead of defaults."""
        found, fields = find_message(self.actor, message), dict(fields)
        for name, of in found.signature.parameters:
            parameter = found.signature.bindable.parameters[name]
            if parameter.default is not parameter.empty and not has_frame:
                fields.setdefault(name, parameter.default)
            if name in fields and any(map(_needs_writing, of.walk())):
                fields[name] = _column(of, fields[name])
        return found.variant, self._added.get(found.variant, {}) | fields

    def reply(self, native: Any) -> Any:
        label, fields = native.__ringhold_parts__()
        return _member(self.actor.replies[label], fields) if label in self.actor.replies else native

    def key(self, native: _native.Key) -> Any:
        return _read(self.actor.key, native.value)

    def reply_name(self, kind: type) -> str:
        return next((label for label, of in self.actor.replies.items() if of.python is kind), kind.__name__)

    def state(self, native: Any) -> Any:
        types, (_, fields) = dict(self.actor.state), native.__ringhold_parts__()
        values = []
        for name, value in fields.items():
            if value is None and name in self.actor.defaults:
                # The first message that succeeds stores the default.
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

        def make(*values: Any) -> Any:
            given = dict(zip(names, values, strict=True))
            try:
                fields = {
                    name: conformed(ty, _read(ty, given[name])) if name in given else ty.zero()
                    for name, ty in of.fields
                }
            except (AttributeError, KeyError, OverflowError, TypeError, ValueError, Unsupported):
                # A value does not fit its field, or the event lacks a field that has no zero.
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
    if is_column and of.is_container:
        is_column = len(value) > 0 and _depth(next(iter(value))) >= sum(part.is_container for part in of.walk())
    return [_written(of, each) for each in value] if is_column else _written(of, value)


def _depth(value: Any) -> int:
    if isinstance(value, dict | set | frozenset):
        return 1
    return 1 + _depth(next(iter(value), None)) if isinstance(value, list | collections.deque) else 0


def _written(of: t.Type, value: Any) -> Any:
    """Leaves a value of the wrong type alone, so that the native module reports it."""
    match of:
        case t.Record(cls, fields) if _is_instance(of, value):
            if lost := _lost_member(cls, value):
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
        case t.Text(size, full) if full and isinstance(value, str) and len(value.encode(errors="replace")) > size:
            raise MessageError(full.partition(": ")[2], expected=str(of))
        case t.Container(size=size, full=full) if full and isinstance(value, Collection) and len(value) > size:
            raise MessageError(full.partition(": ")[2], expected=str(of))
        case t.Simple(takes_integers=True) if isinstance(value, int) and abs(value) > EXACT_MAX:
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


def _is_instance(of: t.Type, value: Any) -> bool:
    return isinstance(value, of.python) and not (isinstance(of, t.Entries) and set(of.keys) != set(value))  # type: ignore[call-overload]


def _lost_member(cls: type, value: Any) -> str | None:
    """Describes what an instance of a subclass would lose if it were stored as the record `cls`."""
    if type(value) is cls or cls is dict:
        return None
    own = hints.constructor(cls).parameters
    lost = [
        name
        for name in getattr(value, "__dataclass_fields__", ())
        if name not in getattr(cls, "__dataclass_fields__", ())
    ]
    for base in type(value).__mro__:
        if base not in cls.__mro__:
            lost += [name for name in vars(base) if hasattr(cls, name) and name not in own and name[:2] != "__"]
    if not lost:
        return None
    name = type(value).__name__
    return f"a `{name}` would lose its `{lost[0]}` as a `{cls.__name__}`: declare the type `{cls.__name__} | {name}`"


def member_of(members: tuple[t.Type, ...], value: Any) -> t.Type | None:
    """Returns the member of a union that takes a value."""
    tests: list[Callable[[t.Type], bool]] = [
        lambda member: type(value) is member.python and _is_instance(member, value),
        lambda member: _is_instance(member, value) and not isinstance(value, enum.Enum),
        lambda member: member.python in (int, float) and hasattr(value, "__float__"),
    ]
    return next((member for test in tests for member in members if test(member)), None)


def _member(of: t.Type, fields: dict[str, Any]) -> Any:
    if isinstance(of, t.Record):
        return of.made({name: _read(ty, fields[name]) for name, ty in of.fields})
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
            return _member({member.label: member for member in members}[label], fields)
        case t.Tuple(items):
            return tuple(map(_read, items, native))
        case t.List(item):
            return [_read(item, each) for each in native]
        case t.Deque(item, size):
            return collections.deque((_read(item, each) for each in native), size)
        case t.Vector(item, _, cls) | t.Set(item, _, cls):
            return cls(_read(item, each) for each in native)
        case t.Dict(item, _, key):
            return _filled(of, {_read(key, name): _read(item, each) for name, each in dict(native).items()})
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


def _filled(of: t.Dict, entries: dict[Any, Any]) -> Any:
    made = of.zero()
    for key, item in entries.items():
        made[key] = item
    return made


def is_sequence(value: Any) -> bool:
    return isinstance(value, list | tuple | collections.deque) or getattr(value, "ndim", 0) > 0


def conformed(of: t.Type, value: Any) -> Any:
    """Returns a copy of a value as a node would store it. Raises if the type cannot hold it."""
    match of:
        case t.Option(inner):
            return None if value is None else conformed(inner, value)
        case t.Union(members) if member := member_of(members, value):
            return conformed(member, value)
        case t.Int() if hasattr(value, "__index__") and not isinstance(value, bool):
            if (number := operator.index(value)) not in of.range:
                raise OverflowError(f"{number} does not fit into `{of}`")
            return number
        case t.Simple(takes_integers=True) if isinstance(value, int) and abs(value) > EXACT_MAX:
            raise OverflowError("the integer is beyond 2**53")
        case t.FLOAT if hasattr(value, "__float__") and not (isinstance(value, bool) or is_sequence(value)):
            return float(value)
        case t.Text(size) if isinstance(value, str) and "\0" not in value:
            if len(value.encode()) > size:
                raise ValueError(of.overflow.partition(": ")[2])
            return value
        case t.DECIMAL if isinstance(value, decimal.Decimal):
            return decimal.Decimal(t.decimal_text(value))
        case t.DECIMAL if hasattr(value, "__index__") and not (isinstance(value, bool) or is_sequence(value)):
            return conformed(of, decimal.Decimal(operator.index(value)))
        case t.UUID if isinstance(value, str):
            return uuid.UUID(value)
        case t.TIME if isinstance(value, dt.datetime) and value.utcoffset() is not None:
            return value.astimezone(dt.UTC)
        case t.DATE if type(value) is dt.date:
            return value
        case t.DELTA if isinstance(value, dt.timedelta):
            return conformed(t.INT, value // dt.timedelta.resolution) * dt.timedelta.resolution
        case t.TIMER if isinstance(value, Timer):
            return Timer(value._number)
        case t.BOOL | t.NONE | t.UUID | t.Enum() | t.Asker() if isinstance(value, of.python):
            return value
        case t.Record(cls, fields) if _is_instance(of, value):
            if lost := _lost_member(cls, value):
                raise TypeError(lost)
            return of.made({name: conformed(ty, of.field_of(value, name)) for name, ty in fields})
        case t.Tuple(items) if is_sequence(value) and len(value) == len(items):
            return tuple(map(conformed, items, value))
        case t.List(item, size) if is_sequence(value) and len(value) == size:
            return [conformed(item, each) for each in value]
        case t.Deque(item, size) if is_sequence(value) and len(value) <= size:
            return collections.deque((conformed(item, each) for each in value), size)
        case t.Dict() | t.Set() | t.Vector() if _is_collection(of, value):
            if len(value) > of.size:
                raise OverflowError(of.overflow.partition(": ")[2])
            if isinstance(of, t.Dict):
                return _filled(of, {conformed(of.key, name): conformed(of.item, it) for name, it in value.items()})
            return of.cls(conformed(of.item, each) for each in value)
    raise TypeError(f"expected `{of}`, found {value!r}")


def _is_collection(of: t.Container, value: Any) -> bool:
    if isinstance(of, t.Vector):
        return is_sequence(value)
    return isinstance(value, dict if isinstance(of, t.Dict) else set | frozenset)
