"""The classes of replies, states, and the structs and enums in them."""

from __future__ import annotations

import copyreg
import dataclasses
import keyword
from collections.abc import Container, Iterator
from types import SimpleNamespace
from typing import Any, ClassVar

from . import _native


class Bits(int):
    """The 64 bits of an untyped key. Unlike a plain `int`, they also reach an actor that has a name."""

    __slots__ = ()


class GuessedName(str):
    """The name that an untyped key most likely is. Unlike a plain `str`, it also reaches an actor that has a number."""

    __slots__ = ()


class _Name(Bits):
    """A key that was given as text. A type that declares its key reads that text differently."""

    text: str | bytes


@dataclasses.dataclass(frozen=True, slots=True, init=False, repr=False)
class ActorId:
    """An actor as a value in a message or a state: the name of its type, and its key as a number."""

    type: str
    key: int

    def __init__(self, type: str, key: int | str | bytes) -> None:
        object.__setattr__(self, "type", type)
        number = Bits(_native.key_number(key))
        if isinstance(key, str | bytes):
            name = _Name(number)
            name.text, number = key, name
        object.__setattr__(self, "key", number)

    def __repr__(self) -> str:
        return f"ActorId({self.type!r}, {_native.key_name(self.key) or self.key!r})"

    def __ringhold_id__(self) -> tuple[str, int | str | bytes]:
        return self.type, self.key.text if isinstance(self.key, _Name) else self.key


class _RecordType(type):
    """Lets the classes be pickled, although no module has them as attributes."""


class Record(metaclass=_RecordType):
    """The base of the frozen dataclasses that stand for structs and variants."""

    __slots__ = ()
    __match_args__: ClassVar[tuple[str, ...]]
    __ringhold_signature__: ClassVar[str]

    def __ringhold_parts__(self) -> tuple[str, dict[str, Any]]:
        _, name, *fields = self.__ringhold_signature__.split("\n")
        return name, {field: getattr(self, own) for field, own in zip(fields, self.__match_args__, strict=True)}

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (self.__ringhold_signature__, *self.__ringhold_parts__()[1].values())


def _unpickle(signature: str, *values: object) -> Record:
    return classes[signature](*values)


def _unpickle_class(signature: str) -> type[Record]:
    return classes[signature]


def _reduce_class(made: Any) -> Any:
    signature = vars(made).get("__ringhold_signature__")
    return made.__qualname__ if signature is None else (_unpickle_class, (signature,))


copyreg.pickle(_RecordType, _reduce_class)


class _Classes(dict[str, type[Record]]):
    """Classes by their signature: a line each for the enum's name (empty for a struct), the own name, and the fields.

    All connections share them, so that their values compare equal.
    """

    def __missing__(self, signature: str) -> type[Record]:
        owner, name, *fields = signature.split("\n")
        if "<" in owner:
            # There is one `Ok`, whatever it holds.
            return self.setdefault(signature, self["\n".join([_bare(owner), name, *fields])])
        attributes = ["value" if field == "0" else _escaped(field, set(fields) - {field}) for field in fields]
        namespace = {"__ringhold_signature__": signature, "__module__": "ringhold"}
        made = dataclasses.make_dataclass(
            _escaped(name, ()), attributes, bases=(Record,), namespace=namespace, frozen=True, slots=True
        )
        return self.setdefault(signature, made)


classes = _Classes()


def attributes_of(schema: dict[str, Any], taken: Container[str]) -> dict[str, Any]:
    """Returns the classes of an actor type by name: its replies, then its structs and enums whose names are free."""
    found: dict[str, Any] = {}
    named = [each for part in ("reply", "message", "state") for each in _named(schema[part])]
    for name, value in [*vars(named[0][1]).items(), *named]:
        found.setdefault(_escaped(name, taken), value)
    return found


def _named(ty: Any) -> Iterator[tuple[str, Any]]:
    """Yields the structs within a type as classes, and its enums as namespaces of classes."""
    match ty:
        case {"Array": [item, _]}:
            yield from _named(item)
        case {"Struct": {"name": name, "fields": fields}}:
            # A state's name ends with the type of its key.
            name = "State" if name.startswith("State<") else name
            # Only a built-in type has a field "0".
            if name.isidentifier() and all(field["name"] != "0" for field in fields):
                yield name, _class("", name, fields)
            for field in fields:
                yield from _named(field["ty"])
        case {"Enum": {"name": name, "variants": variants}}:
            made = [_class(name, variant["name"], variant["fields"]) for variant in variants]
            yield _bare(name), SimpleNamespace(**{each.__name__: each for each in made})
            for variant in variants:
                for field in variant["fields"]:
                    yield from _named(field["ty"])


def _class(owner: str, name: str, fields: list[dict[str, Any]]) -> type[Record]:
    return classes["\n".join([owner, name, *(field["name"] for field in fields)])]


def _bare(name: str) -> str:
    return name.partition("<")[0]


def _escaped(name: str, taken: Container[str]) -> str:
    while keyword.iskeyword(name) or name in taken:
        name += "_"
    return name
