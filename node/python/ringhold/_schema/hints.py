"""Reads annotations, and the records and enums that they name."""

from __future__ import annotations

import collections
import dataclasses
import enum
import inspect
import sys
import types
import typing
from collections.abc import Mapping
from typing import Annotated, Any

from .._declare import Asker, Width
from . import types as t
from .source import Unsupported, blamed_on

# The limit of the Rust subset.
ITEMS_MAX = 1 << 20
_SIMPLE: dict[object, t.Type] = {int: t.INT, None: t.NONE} | {
    of.python: of for of in (t.FLOAT, t.BOOL, t.NONE, t.TIME, t.DELTA, t.UUID)
}
_SIZED = {
    list: "Annotated[list[int], 8]",
    collections.deque: "Annotated[deque[int], 8]",
    dict: "Annotated[dict[int, int], 8]",
    str: "Annotated[str, 32]",
}
_TYPES = "a number, a time, a record, an enum, a tuple, a union, or a sized `list`, `deque`, `dict` or `str`"
# The translation would ignore these.
_OVERRIDES = ("__init__", "__new__", "__post_init__", "__eq__", "__ne__", "__bool__", "__len__", "__getattribute__")


def evaluate(annotation: object, names: Mapping[str, Any]) -> Any:
    """Resolves an annotation that is, or contains, a string."""
    holder = types.SimpleNamespace(__annotations__={"it": annotation})
    try:
        return typing.get_type_hints(holder, dict(names), include_extras=True)["it"]
    except Exception as error:
        raise Unsupported(f"cannot evaluate the annotation: {error}. Define it at the top level") from None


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


def attribute_hints(cls: type, ignored: tuple[type, ...] = ()) -> dict[str, Any]:
    """Returns the annotations of a class and its bases, without those of constants."""
    found = {}
    for base in reversed([base for base in cls.__mro__ if base not in ignored]):
        names = {**getattr(sys.modules.get(base.__module__), "__dict__", {}), base.__name__: base}
        for name, annotation in inspect.get_annotations(base).items():
            if qualifier(annotation, names) not in (typing.ClassVar, typing.Final):
                with blamed_on(base, name):
                    found[name] = evaluate(annotation, names)
    return found


def read(hint: Any, within: tuple[type, ...] = ()) -> t.Type:
    """Returns the type of an annotation. `within` lists the records that are being read."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is Annotated:
        return _annotated(arguments[0], arguments[1:], within)
    if origin in (typing.Union, types.UnionType):
        return _union([_part(each, within, "a union") for each in arguments])
    if origin is tuple and ... not in arguments:
        return t.Tuple(tuple(_value(each, within, "a tuple") for each in arguments)).storable()
    if isinstance(origin or hint, type) and issubclass(origin or hint, tuple):
        raise Unsupported("a tuple needs the type of each item: write it as `tuple[int, float]`, or write a record")
    if isinstance(hint, typing.NewType):
        return read(hint.__supertype__, within)
    if type(hint).__name__ == "TypeAliasType":
        return read(hint.__value__, within)
    if isinstance(cls := origin or hint, type | None):
        if cls in _SIMPLE:
            return _SIMPLE[cls]
        if cls in _SIZED:
            items = ", ".join(each.__name__ if isinstance(each, type) else "…" for each in arguments)
            example = f"Annotated[{cls.__name__}[{items}], 8]" if items else _SIZED[cls]
            raise Unsupported(f"a {cls.__name__} needs a size: write it as `{example}`")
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
    raise Unsupported(f"the type `{inspect.formatannotation(hint)}` is not supported: write {_TYPES}")


def read_value(hint: Any) -> t.Type:
    """Like `read`, for a place that must hold a value."""
    if (of := read(hint)) == t.NONE:
        raise Unsupported("`None` is no type for a value: write a union, such as `int | None`")
    return of


def _part(hint: Any, within: tuple[type, ...], owner: str) -> t.Type:
    if (of := read(hint, within)).is_container:
        raise Unsupported(f"{owner} cannot contain a {of.python.__name__}, which is mutable: use a tuple or a record")
    return of


def _value(hint: Any, within: tuple[type, ...], owner: str) -> t.Type:
    return read_value(hint) if hint in (None, type(None)) else _part(hint, within, owner)


def _annotated(inner: Any, notes: tuple[object, ...], within: tuple[type, ...]) -> t.Type:
    if widths := [note for note in notes if isinstance(note, Width)]:
        return t.Int(widths[-1].name)
    cls, sizes = typing.get_origin(inner) or inner, [note for note in notes if type(note) is int]
    if cls not in _SIZED or not sizes:
        return read(inner, within)
    if not 1 <= (size := sizes[-1]) <= ITEMS_MAX:
        raise Unsupported(f"invalid size {size}: write a number from 1 to {ITEMS_MAX:,}")
    if cls is str:
        return t.Text(size)
    if len(items := typing.get_args(inner)) != 1 + (cls is dict) or items[-1] in (None, type(None)):
        raise Unsupported(f"the items need a type: write it as `{_SIZED[cls]}`")
    if cls is dict:
        return t.Dict(read(items[1], within), size, read(items[0], within)).checked()
    return t.List(read(items[0], within), size) if cls is list else t.Deque(_value(items[0], within, "a deque"), size)


def _union(given: list[t.Type]) -> t.Type:
    members = {member for each in given for member in each.members}
    others = sorted(members - {t.NONE}, key=lambda member: member.label)
    numbers = [member for member in others if member.python in (int, float, bool)]
    distinct = min(len({each.python for each in others}), len({each.label for each in others}))
    if len(numbers) > 1 or distinct < len(others):
        raise Unsupported("the members of this union cannot be told apart: keep one, or wrap each in a record")
    if len(others) > 1 and any(member.has_askers for member in others):
        raise Unsupported("a union cannot contain an asker: declare a separate attribute as `Asker[…] | None`")
    inner = others[0] if len(others) == 1 else t.Union(tuple(others))
    return t.Option(inner) if t.NONE in members else inner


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
        if "__dataclass_fields__" not in vars(cls) or not (options.frozen and options.eq and options.init):
            raise Unsupported(f"`{cls.__name__}` must be frozen: decorate it with `@ringhold.record`")
        t.identifier(cls.__name__)
    _refuse_overrides(cls, _OVERRIDES)
    hints, fields = attribute_hints(cls), []
    for name in hints.keys() - {field.name for field in dataclasses.fields(cls)}:
        if isinstance(hints[name], dataclasses.InitVar):
            with blamed_on(cls, name):
                raise Unsupported("`InitVar` is not supported: write a function that makes the record")
    for field in dataclasses.fields(cls):
        with blamed_on(cls, field.name):
            if not (field.init and field.compare and field.default_factory is dataclasses.MISSING):
                raise Unsupported("this option of `field` is not supported: write a plain default")
            if field.name not in hints:
                raise Unsupported("the fields of a record are final already: write the type alone")
            t.identifier(field.name)
            if (of := _value(hints[field.name], (*within, cls), "a record")).has_askers:
                raise Unsupported("a record cannot contain an asker: keep both in a tuple")
            fields.append((field.name, of))
    return t.Record(cls, tuple(fields))


def inherited(cls: type, name: str) -> Any:
    """Returns an attribute that the instances of a class inherit, without running a descriptor."""
    return next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None)


def _refuse_overrides(cls: type, names: typing.Iterable[str]) -> None:
    for name in names:
        found = inherited(cls, name)
        found = found.__func__ if isinstance(found, staticmethod) else found
        # `dataclasses` compiles its methods from strings.
        if inspect.isfunction(found) and found.__code__.co_filename != "<string>":
            with blamed_on(cls, name):
                raise Unsupported(f"`{name}` is not supported: write a function or a method with a plain name")
