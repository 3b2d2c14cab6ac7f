"""Reads annotations, and the records and enums that they name."""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import enum
import functools
import inspect
import itertools
import os
import sys
import types
import typing
from collections.abc import Callable, Mapping
from typing import Annotated, Any

from .._declare import Asker, AtMost, Width
from . import types as t
from .source import TooLarge, Unsupported, blamed_on

_SIMPLE: dict[object, t.Type] = {int: t.INT, None: t.NONE} | {
    of.python: of for of in (t.FLOAT, t.BOOL, t.NONE, t.TIME, t.DATE, t.DELTA, t.DECIMAL, t.UUID)
}
_DICTS = (dict, collections.Counter, collections.defaultdict, collections.OrderedDict)
# The class that holds the values of each kind of collection.
_COLLECTIONS: dict[object, type] = {cls: cls for cls in (*_DICTS, collections.deque, frozenset, list, set, tuple)} | {
    collections.abc.Iterable: list,
    collections.abc.Mapping: dict,
    collections.abc.Sequence: list,
}
_TYPES = "a number, `str`, a time, a dataclass, an enum, a union, or a `list`, `tuple`, `deque`, `dict` or `set`"
# The modules and classes that can give another value each time.
_VARYING = ("date", "datetime", "os", "random", "secrets", "time", "uuid")
# The translation would ignore these.
_OVERRIDES = "__init__ __new__ __eq__ __ne__ __bool__ __len__ __getattribute__ __setattr__".split()


def evaluate(annotation: object, names: Mapping[str, Any]) -> Any:
    """Resolves an annotation that is, or contains, a string."""
    holder = types.SimpleNamespace(__annotations__={"it": annotation})
    try:
        _check_aliases(eval(annotation, dict(names)) if isinstance(annotation, str) else annotation)
        return typing.get_type_hints(holder, dict(names), include_extras=True)["it"]
    except TooLarge:
        raise
    except Exception as error:
        raise Unsupported(f"cannot evaluate the annotation: {error}. Define it at the top level") from None


def _check_aliases(hint: object) -> None:
    """`typing` expands each use of an alias, which can take exponential time."""
    parts = [hint]
    for part in parts:
        parts += typing.get_args(part)
        if len(parts) > t.PARTS_MAX:
            raise TooLarge(t.TOO_MANY_PARTS)


def qualifier(annotation: object, names: Mapping[str, Any]) -> object:
    """Returns the part of an annotation before its brackets, without evaluating the rest."""
    if not isinstance(annotation, str):
        return typing.get_origin(annotation) or annotation
    first, *others = annotation.partition("[")[0].strip().split(".")
    # The name may have been imported only for type checkers.
    found = names.get(first, typing if first == "typing" else getattr(typing, first, None))
    for name in others:
        found = getattr(found, name, None)
    return found


def annotations_of(cls: type, ignored: tuple[type, ...] = ()) -> dict[str, Callable[[], Any]]:
    """Returns a function that evaluates each annotation of a class and its bases, except those of constants."""
    found: dict[str, Callable[[], Any]] = {}
    for base in reversed([base for base in cls.__mro__ if base not in ignored]):
        names = {**getattr(sys.modules.get(base.__module__), "__dict__", {}), base.__name__: base}
        for name, annotation in inspect.get_annotations(base).items():
            if qualifier(annotation, names) not in (typing.ClassVar, typing.Final):
                found[name] = functools.partial(evaluate, annotation, names)
    return found


def read(hint: Any, within: tuple[type, ...] = ()) -> t.Type:
    """Returns the type of an annotation. `within` lists the records and collections that are being read."""
    t.check_size(of := _read(hint, within))
    return of


def _read(hint: Any, within: tuple[type, ...]) -> t.Type:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is Annotated:
        return _annotated(arguments[0], arguments[1:], within)
    if origin in (typing.Union, types.UnionType):
        return union([read(each, within) for each in arguments])
    if origin is typing.Literal:
        return union([read(type(each), within) for each in arguments])
    if origin is tuple and ... not in arguments:
        return t.Tuple(tuple(read_value(each, within) for each in arguments)).storable()
    if isinstance(hint, typing.NewType):
        return read(hint.__supertype__, within)
    if type(hint).__name__ == "TypeAliasType":
        return read(hint.__value__, within)
    if isinstance(cls := origin or hint, type | None):
        if cls in _SIMPLE:
            return _SIMPLE[cls]
        if cls is str:
            return t.STRING
        if cls in _COLLECTIONS:
            return _collection(_COLLECTIONS[cls], arguments, within)
        if cls is Asker:
            if not arguments:
                raise Unsupported("an asker needs the type of its reply: write it as `Asker[int]`")
            return t.Asker(read(arguments[0], within))
        if cls is t.TIMER.python:
            raise Unsupported("a `Timer` cannot be passed or nested: declare it as an attribute of the actor")
        if cls and issubclass(cls, enum.Enum):
            return _enum(cls)
        if cls and origin is None and dataclasses.is_dataclass(cls):
            return _record(cls, within)
        if cls and origin is None and (is_named_tuple(cls) or typing.is_typeddict(cls)):
            return _plain_record(cls, within)
    if hint in (Any, object):
        return t.Option(t.Union(()).with_parts([t.BOOL, t.FLOAT, t.INT, read(str)]))
    raise Unsupported(f"the type `{inspect.formatannotation(hint)}` is not supported: write {_TYPES}")


def is_vague(hint: Any) -> bool:
    """Returns whether an annotation leaves a type open, as `dict` or `list[Any]` do."""
    arguments = typing.get_args(hint)
    if typing.get_origin(hint) in (Annotated, typing.Literal):
        return False
    is_bare = not arguments and (typing.get_origin(hint) or hint) in (*_COLLECTIONS, Any, object)
    return is_bare or any(map(is_vague, arguments))


def is_named_tuple(cls: type) -> bool:
    return issubclass(cls, tuple) and hasattr(cls, "_fields")


def is_record(cls: type) -> bool:
    return dataclasses.is_dataclass(cls) or is_named_tuple(cls)


def read_value(hint: Any, within: tuple[type, ...] = ()) -> t.Type:
    """Like `read`, for a place that must hold a value."""
    if (of := read(hint, within)) == t.NONE:
        raise Unsupported("`None` is no type for a value: write a union, such as `int | None`")
    return of


def _collection(cls: type, arguments: tuple[Any, ...], within: tuple[type, ...]) -> t.Container:
    arguments = (*arguments, int) if cls is collections.Counter else arguments[:1] if cls is tuple else arguments
    if len(arguments) != 1 + (cls in _DICTS):
        items = (
            "str, int" if cls in _DICTS and cls is not collections.Counter else "int, ..." if cls is tuple else "int"
        )
        other = ", or write a `TypedDict` for values of several types" if cls is dict else ""
        raise Unsupported(f"the items need a type: write it as `{cls.__name__}[{items}]`{other}")
    *key, item = (read_value(each, (*within, cls)) for each in arguments)
    if key:
        return t.Dict(item, t.GROWS, key[0], cls)
    return t.Set(item, t.GROWS, cls) if cls in (set, frozenset) else t.Vector(item, t.GROWS, cls)


def _annotated(inner: Any, notes: tuple[object, ...], within: tuple[type, ...]) -> t.Type:
    if widths := [note for note in notes if isinstance(note, Width)]:
        return t.Int(widths[-1].name)
    of, sizes = read(inner, within), [note for note in notes if type(note) is int or isinstance(note, AtMost)]
    if not isinstance(of, t.Text | t.Container) or not sizes:
        return of
    size = sizes[-1].size if isinstance(sizes[-1], AtMost) else sizes[-1]
    if type(size) is not int or not 1 <= size <= t.SIZE_MAX:
        raise Unsupported(f"invalid size {size!r}: write a number from 1 to {t.SIZE_MAX:,}")
    if isinstance(of, t.Vector) and of.cls is not tuple and not isinstance(sizes[-1], AtMost):
        return t.List(of.item, size) if of.cls is list else t.Deque(of.item, size)
    return dataclasses.replace(of, size=size)


def union(given: list[t.Type]) -> t.Type:
    members = {member for each in given for member in each.members}
    if {t.INT, t.FLOAT} <= members:
        members = {*members - {t.INT, t.FLOAT}, dataclasses.replace(t.FLOAT, takes_integers=True)}
    others = sorted(members - {t.NONE}, key=lambda member: member.label)
    if not others:
        return t.NONE
    numbers = [member for member in others if member.python in (int, float)]
    is_ambiguous = any(t.is_alike(a, b) or a.label == b.label for a, b in itertools.combinations(others, 2))
    if len(numbers) > 1 or is_ambiguous:
        raise Unsupported("the members of this union cannot be told apart: keep one, or wrap each in a record")
    if len(others) > 1 and any(member.has_askers for member in others):
        raise Unsupported("a union cannot contain an asker: declare a separate attribute as `Asker[…] | None`")
    inner = others[0] if len(others) == 1 else t.Union(tuple(others))
    return t.Option(inner) if t.NONE in members else inner


def refined(of: t.Type, default: Any) -> t.Type:
    """Adds what only a default value shows: the `maxlen` of a deque, and the class of a dict."""
    if isinstance(of, t.Vector) and isinstance(default, collections.deque) and default.maxlen:
        return t.Deque(of.item, default.maxlen)
    if not isinstance(of, t.Dict) or type(default) not in _DICTS[1:]:
        return of
    if isinstance(default, collections.defaultdict):
        made = default.default_factory() if default.default_factory else None
        of = dataclasses.replace(of, item=refined(of.item, made))
        if not t.is_zero(of.item, made):
            raise Unsupported("a `defaultdict` must make zeros or empty values: write a dict, and use `setdefault`")
    return dataclasses.replace(of, cls=type(default))


def _enum(cls: type[enum.Enum]) -> t.Enum:
    with blamed_on(cls):
        if issubclass(cls, enum.Flag) or not len(cls):
            raise Unsupported("flags and empty enums are not supported: write an `Enum` with members, or an `int`")
        for member in cls:
            t.identifier(member.name)
        t.identifier(cls.__name__)
    _refuse_overrides(cls, [name for name in _OVERRIDES if name not in ("__init__", "__new__")])
    return t.Enum(cls)


def _record(cls: type, within: tuple[type, ...]) -> t.Record:
    if cls in within:
        raise Unsupported(f"`{cls.__name__}` cannot contain itself: store an index or a key instead")
    with blamed_on(cls):
        options = getattr(cls, "__dataclass_params__")  # noqa: B009
        if "__dataclass_fields__" not in vars(cls) or not (options.eq and options.init):
            raise Unsupported(f"`{cls.__name__}` must be a plain dataclass: decorate it with `@dataclass`")
        t.identifier(cls.__name__)
    _refuse_overrides(cls, _OVERRIDES)
    annotations, fields = annotations_of(cls), []
    for name in annotations.keys() - {field.name for field in dataclasses.fields(cls)}:
        with blamed_on(cls, name):
            if isinstance(annotations[name](), dataclasses.InitVar):
                raise Unsupported("`InitVar` is not supported: write a function that makes the record")
    for field in dataclasses.fields(cls):
        with blamed_on(cls, field.name):
            if not field.init:
                raise Unsupported("this option of `field` is not supported: write a plain default")
            if field.name not in annotations:
                raise Unsupported("`Final` is not supported for a field: write the type alone")
            t.identifier(field.name)
            if (of := read_value(annotations[field.name](), (*within, cls))).has_askers:
                raise Unsupported("a record cannot contain an asker: keep both in a tuple")
            if of.is_container and field.default_factory is not dataclasses.MISSING:
                of = refined(of, field.default_factory())
            fields.append((field.name, of))
    return t.Record(cls, tuple(fields))


def _plain_record(cls: type, within: tuple[type, ...]) -> t.Record:
    """Reads a `NamedTuple` or a `TypedDict`."""
    if cls in within:
        raise Unsupported(f"`{cls.__name__}` cannot contain itself: store an index or a key instead")
    annotations, fields = annotations_of(cls), []
    with blamed_on(cls):
        t.identifier(cls.__name__)
        if getattr(cls, "__optional_keys__", ()) or not annotations:
            raise Unsupported(f"each field of `{cls.__name__}` needs a type, and must be required: write `T | None`")
    if is_named_tuple(cls):
        _refuse_overrides(cls, [name for name in _OVERRIDES if name != "__new__"])
    for name, annotation in annotations.items():
        with blamed_on(cls, name):
            t.identifier(name)
            if (of := read_value(annotation(), (*within, cls))).has_askers:
                raise Unsupported("a record cannot contain an asker: keep both in a tuple")
            fields.append((name, of))
    return t.Record(cls, tuple(fields)) if is_named_tuple(cls) else t.Entries(dict, tuple(fields), cls)


class Made(typing.NamedTuple):
    """The default of a field with a `default_factory`."""

    factory: Callable[[], Any]
    caller: Any
    """The `__init__` of the record."""


def is_constant(factory: Callable[[], Any]) -> bool:
    """Returns whether a `default_factory` is called during the translation. Others may read a clock or the like."""
    if isinstance(factory, type):
        return True
    if inspect.isfunction(factory):
        used = [factory.__globals__.get(name) for name in factory.__code__.co_names]
        if any(inspect.isroutine(each) or getattr(each, "__name__", "") in _VARYING for each in used):
            return False
    return isinstance(made := factory(), collections.abc.Collection) and not isinstance(made, str)


def constructor(cls: type) -> inspect.Signature:
    """Returns the signature of a record."""
    if is_named_tuple(cls):
        return inspect.signature(cls)
    factories = {field.name: field.default_factory for field in dataclasses.fields(cls)}
    return inspect.Signature(
        [
            each
            if (factory := factories[name]) is dataclasses.MISSING
            else each.replace(default=Made(factory, inherited(cls, "__init__")))
            for name, each in inspect.signature(cls).parameters.items()
        ]
    )


def inherited(cls: type, name: str) -> Any:
    """Returns an attribute that the instances of a class inherit, without running a descriptor."""
    return next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None)


def is_written(member: object) -> bool:
    """Returns whether a member is a function of the user's. `dataclasses` compiles its methods from strings."""
    return inspect.isfunction(member) and member.__code__.co_filename != "<string>"


def is_own_function(function: object) -> typing.TypeGuard[types.FunctionType]:
    """Returns whether a function is outside the standard library. A user's module may have a name from there."""
    if not inspect.isfunction(function):
        return False
    is_named_so = str(function.__module__).partition(".")[0] in sys.stdlib_module_names
    return not (is_named_so and function.__code__.co_filename.startswith(("<", os.path.dirname(inspect.__file__))))


def _refuse_overrides(cls: type, names: typing.Iterable[str]) -> None:
    for name in names:
        found = inherited(cls, name)
        found = found.__func__ if isinstance(found, staticmethod) else found
        if is_written(found):
            with blamed_on(cls, name):
                raise Unsupported(f"`{name}` is not supported: write a function or a method with a plain name")
