"""The types of the Python subset, and their names in Rust."""

from __future__ import annotations

import collections
import datetime as dt
import decimal
import enum
import itertools
import re
import uuid
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, is_dataclass, replace
from dataclasses import fields as dataclass_fields
from typing import Any, ClassVar

from .. import _declare
from .source import TooLarge, Unsupported

TUPLE_ITEMS_MAX = 8
# No type beyond these is within the limits of the Rust subset.
PARTS_MAX = 1 << 14
_VALUES_MAX = 1 << 24
TOO_MANY_PARTS = f"this type has more than {PARTS_MAX:,} fields, with those of its parts: keep repeated parts in a list"
GROWS = 1 << 28
"""The size of a text or a collection that has no capacity. It exceeds every other."""
SIZE_MAX = 1 << 20
"""The largest capacity in the Rust subset."""
EXACT_MAX = 2**53
"""A float holds every integer up to this."""
DECIMAL_DIGITS = 28
_DECIMAL_EXPONENT_MAX = 99_999

KEYWORDS = frozenset(
    "abstract as async await become box break const continue do dyn else enum extern false final fn for if impl in let "
    "loop macro match mod move mut override priv pub ref return static struct trait true try type typeof unsafe "
    "unsized use virtual where while yield".split()
)
# These cannot even be raw identifiers.
UNUSABLE = frozenset(["_", "Self", "crate", "gen", "self", "super"])
_TAKEN_TYPES = frozenset(
    "Actor ActorId Asker Box Context Date Decimal Dict Duration Err Fault Key List Map Message None Ok Option Reply "
    "Result Ring Schema Self Set Some State String Text Timer Timestamp TypeId Uuid Vec".split()
)

Fields = tuple[tuple[str, "Type"], ...]


def identifier(name: str) -> str:
    """Returns the Rust spelling of a name that clients see."""
    if not name.isascii() or "__" in name or name in UNUSABLE:
        raise Unsupported(f"the name `{name}` is not supported: choose another, in ASCII and without `__`")
    return f"r#{name}" if name in KEYWORDS else name


def camel_case(name: str) -> str:
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))


class Type:
    """`str()` gives the type as a user writes it."""

    is_container: ClassVar[bool] = False

    @property
    def rust(self) -> str:
        raise NotImplementedError

    @property
    def python(self) -> type:
        """The Python class of the values. For a union, this is `object`."""
        return object

    @property
    def label(self) -> str:
        """The name of the variant that holds it in a reply or a union. Clients see it, so it has no capacity."""
        raise NotImplementedError

    @property
    def parts(self) -> tuple[Type, ...]:
        return ()

    def with_parts(self, parts: Sequence[Type]) -> Type:
        """Returns the same kind of type with other `parts`. A record keeps its own."""
        return self

    @property
    def members(self) -> tuple[Type, ...]:
        """The alternatives of a union, or else the type itself."""
        return (self,)

    def zero(self) -> Any:
        """Returns the value whose bytes are zeros."""
        return self.python()

    def walk(self) -> Iterator[Type]:
        yield self
        for part in self.parts:
            yield from part.walk()

    @property
    def has_askers(self) -> bool:
        return any(isinstance(part, Asker) for part in self.walk())

    @property
    def grows(self) -> bool:
        """Whether it is a text or a collection without a capacity."""
        return False

    @property
    def has_growing_parts(self) -> bool:
        return any(part.grows for part in self.walk())

    def __str__(self) -> str:
        return self.python.__name__


@dataclass(frozen=True)
class Int(Type):
    name: str
    is_key: bool = field(default=False, compare=False)
    """Marks the key of a class that declares none."""
    python = int

    @property
    def rust(self) -> str:
        return self.name

    @property
    def label(self) -> str:
        return "Int" if self.name == "i64" else self.name.upper()

    @property
    def range(self) -> range:
        bits = int(self.name[1:])
        return range(2**bits) if self.name[0] == "u" else range(-(2 ** (bits - 1)), 2 ** (bits - 1))

    def __str__(self) -> str:
        return "int" if self.name == "i64" else self.name


@dataclass(frozen=True)
class Simple(Type):
    cls: type
    rust_name: str
    variant: str
    takes_integers: bool = field(default=False, compare=False)
    """Marks the `float` that stands for `int | float`, and the `Decimal` that may be the integer 0 in CPython."""

    @property
    def rust(self) -> str:
        return self.rust_name

    @property
    def python(self) -> type:
        return self.cls

    @property
    def label(self) -> str:
        return self.variant

    def zero(self) -> Any:
        if self == UUID:
            raise Unsupported("a UUID has no initial value: write `UUID | None`")
        return EPOCH if self == TIME else EPOCH.date() if self == DATE else self.cls()

    def __str__(self) -> str:
        return "None" if self == NONE else self.cls.__name__


EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
INT, U64 = Int("i64"), Int("u64")
DEFAULT_KEY = Int("u64", is_key=True)
FLOAT = Simple(float, "f64", "Float")
BOOL = Simple(bool, "bool", "Bool")
NONE = Simple(type(None), "()", "Nothing")
TIME = Simple(dt.datetime, "Timestamp", "Timestamp")
DATE = Simple(dt.date, "Date", "Date")
DELTA = Simple(dt.timedelta, "Duration", "Duration")
DECIMAL = Simple(decimal.Decimal, "Decimal", "Decimal")
DECIMAL_OR_ZERO = replace(DECIMAL, takes_integers=True)
UUID = Simple(uuid.UUID, "Uuid", "Uuid")
TIMER = Simple(_declare.Timer, "Timer", "Timer")
HOLE = Simple(object, "bool", "Unknown")
"""The items of an empty collection, or the other member of a variable that began as `None`, until they are inferred."""


@dataclass(frozen=True)
class Text(Type):
    size: int
    python = str
    label = "Text"

    @property
    def grows(self) -> bool:
        return self.size == GROWS

    @property
    def overflow(self) -> str:
        return f"ValueError: the text is longer than {self.size} bytes"

    @property
    def rust(self) -> str:
        return "String" if self.grows else f"Text<{self.size}>"

    def __str__(self) -> str:
        return "str" if self.grows else f"Annotated[str, {self.size}]"


STRING = Text(GROWS)


def capacity_for(most: int, limit: int = SIZE_MAX) -> int:
    """Returns the size for a computed value of at most this many bytes or items. Above the limit, it grows instead."""
    return max(most, 1) if most <= limit else GROWS


@dataclass(frozen=True)
class Asker(Type):
    reply: Type
    module: str = ""
    """The module of the actor that was asked, if that is another."""
    python = _declare.Asker
    label = "Asker"

    @property
    def rust(self) -> str:
        return f"{self.module}::Asker" if self.module else "Asker"

    def zero(self) -> Any:
        raise Unsupported(f"an asker has no initial value: write `{self} | None`")

    def __str__(self) -> str:
        return f"Asker[{self.reply}]"


@dataclass(frozen=True)
class Named(Type):
    """A class of the user's."""

    cls: type

    @property
    def python(self) -> type:
        return self.cls

    @property
    def label(self) -> str:
        return identifier(camel_case(self.cls.__name__))

    @property
    def rust(self) -> str:
        return f"{self.label}Value" if self.label in _TAKEN_TYPES else self.label


@dataclass(frozen=True)
class Record(Named):
    fields: Fields

    @property
    def parts(self) -> tuple[Type, ...]:
        return tuple(of for _, of in self.fields)

    def zero(self) -> Any:
        return self.made({name: of.zero() for name, of in self.fields})

    def made(self, fields: dict[str, Any]) -> Any:
        """Returns the value that has these fields. `__post_init__` has seen a stored value already."""
        if not hasattr(self.cls, "__post_init__"):
            return self.cls(**fields)
        value: Any = object.__new__(self.cls)
        for name, each in fields.items():
            object.__setattr__(value, name, each)
        return value

    def field_of(self, value: Any, name: str) -> Any:
        return getattr(value, name)


@dataclass(frozen=True)
class Entries(Record):
    """A dict with fixed keys, whose values have a type each. It is stored like a dataclass."""

    declared: type | None = None
    """Its `TypedDict`, unless it was inferred from a literal."""

    @property
    def label(self) -> str:
        if self.declared:
            return identifier(camel_case(self.declared.__name__))
        return f"Dict{_digest(sorted(self.keys))}"

    @property
    def rust(self) -> str:
        return super().rust if self.declared else f"Dict{_digest([(name, of.rust) for name, of in self.fields])}"

    @property
    def keys(self) -> list[str]:
        return [name for name, _ in self.fields]

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return self if self.declared else replace(self, fields=tuple(zip(self.keys, parts, strict=True)))

    def field_of(self, value: Any, name: str) -> Any:
        return value[name]

    def __str__(self) -> str:
        return self.declared.__name__ if self.declared else f"dict with the keys {', '.join(self.keys)}"


def _digest(value: object) -> str:
    return f"{zlib.crc32(repr(value).encode()):08X}"


def is_declared_record(of: Type) -> bool:
    return isinstance(of, Record) and not (isinstance(of, Entries) and not of.declared)


def lacks_size(of: Type) -> bool:
    """Returns whether an annotation leaves a size open. The fields of records do not count."""
    return of.grows or (not is_declared_record(of) and any(map(lacks_size, of.parts)))


def is_alike(a: Type, b: Type) -> bool:
    """Returns whether two types stand for the same member of a union."""
    if isinstance(a, Entries) and isinstance(b, Entries):
        return set(a.keys) == set(b.keys)
    # The matches of two patterns have different groups.
    return a == b if a.python is re.Match else a.python is b.python


@dataclass(frozen=True)
class Enum(Named):
    cls: type[enum.Enum]

    def zero(self) -> Any:
        return next(iter(self.cls))


@dataclass(frozen=True)
class Union(Type):
    """Its alternatives are sorted by label, because `typing` does not preserve their order."""

    alternatives: tuple[Type, ...]

    @property
    def label(self) -> str:
        return "Or".join(member.label for member in self.alternatives)

    @property
    def rust(self) -> str:
        # Unions with one label are different types in Rust if their capacities differ.
        members = [member.rust for member in self.alternatives]
        is_sized = any(not is_declared_record(it) and (it.parts or isinstance(it, Text)) for it in self.alternatives)
        return f"{self.label}_{_digest(members)}" if is_sized else self.label

    @property
    def parts(self) -> tuple[Type, ...]:
        return self.alternatives

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return Union(tuple(sorted(parts, key=lambda member: member.label)))

    @property
    def members(self) -> tuple[Type, ...]:
        return self.alternatives

    def zero(self) -> Any:
        raise Unsupported(f"a union starts as `None`: write `{self} | None`")

    def __str__(self) -> str:
        return " | ".join(map(str, self.alternatives))


@dataclass(frozen=True)
class Option(Type):
    inner: Type

    @property
    def rust(self) -> str:
        return f"Option<{self.inner.rust}>"

    @property
    def label(self) -> str:
        is_number = self.inner in (INT, FLOAT)
        return f"Option{self.inner.rust.upper() if is_number else self.inner.label}"

    @property
    def parts(self) -> tuple[Type, ...]:
        return (self.inner,)

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return Option(*parts)

    @property
    def members(self) -> tuple[Type, ...]:
        return (*self.inner.members, NONE)

    def zero(self) -> None:
        return None

    def __str__(self) -> str:
        return f"{self.inner} | None"


@dataclass(frozen=True)
class Tuple(Type):
    items: tuple[Type, ...]
    python = tuple

    def storable(self) -> Tuple:
        """Returns this type, unless Rust lacks it. Other tuples can still be unpacked, indexed and iterated."""
        if not 2 <= len(self.items) <= TUPLE_ITEMS_MAX:
            raise Unsupported(f"a stored tuple has 2 to {TUPLE_ITEMS_MAX} items: write a record or a list")
        return self

    @property
    def rust(self) -> str:
        return f"({', '.join(item.rust for item in self.items)})"

    @property
    def label(self) -> str:
        return "".join(["Tuple", *(item.label for item in self.items)])

    @property
    def parts(self) -> tuple[Type, ...]:
        return self.items

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return Tuple(tuple(parts))

    def zero(self) -> Any:
        return tuple(item.zero() for item in self.items)

    def __str__(self) -> str:
        return f"tuple[{', '.join(map(str, self.items))}]"


@dataclass(frozen=True)
class Container(Type):
    item: Type
    size: int
    is_container: ClassVar[bool] = True

    @property
    def grows(self) -> bool:
        return self.size == GROWS

    @property
    def overflow(self) -> str:
        return f"OverflowError: the {self.python.__name__} is full, with {self.size} entries"

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return replace(self, item=parts[0])

    @property
    def label(self) -> str:
        return f"{self.python.__name__.title()}{self.item.label}"

    @property
    def parts(self) -> tuple[Type, ...]:
        return (self.item,)

    def __str__(self) -> str:
        return self._sized(f"{self.python.__name__}[{self.item}]", self.size)

    def _sized(self, text: str, size: object) -> str:
        return text if self.grows else f"Annotated[{text}, {size}]"


@dataclass(frozen=True)
class List(Container):
    """A list that keeps its length."""

    python = list

    @property
    def rust(self) -> str:
        return f"[{self.item.rust}; {self.size}]"

    @property
    def label(self) -> str:
        return f"{super().label}{self.size}"

    def zero(self) -> Any:
        if not isinstance(self.item, Int | Simple | Text | Enum):
            return [self.item.zero() for _ in range(self.size)]
        return [self.item.zero()] * self.size


@dataclass(frozen=True)
class Vector(Container):
    """A list, a deque or a tuple of any length up to its size."""

    cls: type = list

    @property
    def python(self) -> type:
        return self.cls

    @property
    def rust(self) -> str:
        return f"List<{self.item.rust}>" if self.grows else f"Ring<{self.item.rust}, {self.size}>"

    def __str__(self) -> str:
        items = f"{self.item}, ..." if self.cls is tuple else self.item
        return self._sized(f"{self.cls.__name__}[{items}]", f"ringhold.AtMost({self.size})")


@dataclass(frozen=True)
class Set(Container):
    cls: type = set

    @property
    def python(self) -> type:
        return self.cls

    @property
    def key(self) -> Type:
        return self.item

    @property
    def rust(self) -> str:
        return f"Set<{self.item.rust}>" if self.grows else f"Set<{self.item.rust}, {self.size}>"


@dataclass(frozen=True)
class Deque(Container):
    """A deque whose `maxlen` is its size."""

    python = collections.deque

    @property
    def rust(self) -> str:
        return f"Ring<{self.item.rust}, {self.size}>"

    def zero(self) -> Any:
        return collections.deque(maxlen=self.size)


@dataclass(frozen=True)
class Dict(Container):
    """Its items are the values."""

    key: Type
    cls: type = dict
    """A `defaultdict` makes the zero of its items."""

    @property
    def python(self) -> type:
        return self.cls

    @property
    def rust(self) -> str:
        parts = f"{self.key.rust}, {self.item.rust}"
        return f"Dict<{parts}>" if self.grows else f"Map<{parts}, {self.size}>"

    @property
    def label(self) -> str:
        return f"{self.cls.__name__.title()}{self.key.label}{self.item.label}"

    @property
    def parts(self) -> tuple[Type, ...]:
        return (self.key, self.item)

    def with_parts(self, parts: Sequence[Type]) -> Type:
        return replace(self, key=parts[0], item=parts[1])

    def zero(self) -> Any:
        if self.cls is collections.defaultdict:
            is_plain = self.item in (INT, FLOAT, BOOL, DECIMAL) or isinstance(self.item, Text | Vector | Set)
            return collections.defaultdict(self.item.python if is_plain else self.item.zero)
        return self.cls()

    def __str__(self) -> str:
        parts = self.key if self.cls is collections.Counter else f"{self.key}, {self.item}"
        return self._sized(f"{self.cls.__name__}[{parts}]", self.size)


def check_size(of: Type) -> int:
    """Returns the number of a type's parts. Refuses a type that is too large to examine, or to make its zero."""
    if (count := len(list(itertools.islice(of.walk(), PARTS_MAX + 1)))) > PARTS_MAX:
        raise TooLarge(TOO_MANY_PARTS)
    if _values(of) > _VALUES_MAX:
        raise TooLarge(f"this type holds more than {_VALUES_MAX:,} values: give its lists smaller sizes")
    return count


def _values(of: Type) -> int:
    if isinstance(of, List):
        return of.size * _values(of.item)
    return sum(map(_values, of.parts)) if isinstance(of, Record | Tuple) else 1


def check_keys(of: Dict | Set) -> None:
    """Equal keys must be indistinguishable, and must stay as they are."""
    for part in of.key.walk():
        if is_dataclass(part.python) and not all(each.compare for each in dataclass_fields(part.python)):
            raise Unsupported(
                f"`{part}` ignores a field in comparisons, so it cannot be a key: use a tuple of the others"
            )
        is_mutable = part.python.__hash__ is None
        if is_mutable or part.is_container or part in (FLOAT, DECIMAL) or isinstance(part, Asker | Union):
            what = "a key of a dict" if isinstance(of, Dict) else "an item of a set"
            raise Unsupported(f"{what} cannot be `{of.key}`: use an integer, text, an enum, a time, or a tuple of them")


def decimal_text(value: decimal.Decimal) -> str:
    """Returns the text of a decimal. Raises `OverflowError` if a handler cannot hold it."""
    _, digits, exponent = value.as_tuple()
    if isinstance(exponent, str) or len(digits) > DECIMAL_DIGITS or abs(exponent) > _DECIMAL_EXPONENT_MAX:
        raise OverflowError(f"{value!r} is no finite decimal of up to {DECIMAL_DIGITS} digits")
    return str(value).upper()


def is_zero(of: Type, value: Any) -> bool:
    """Returns whether a value is the zero of its type. `Decimal("0.00")` and `-0.0` are not."""
    return bool(value == of.zero()) and not re.search(r"Decimal\('(?!0')|-0\.0\b", repr(value))


def variant_fields(member: Type) -> Fields:
    """Returns the fields of a member's variant. A record lends its own."""
    if isinstance(member, Record):
        return member.fields
    return () if member == NONE else (("value", member),)


def joined(a: Type, b: Type) -> Type | None:
    """Returns the type that holds the values of both, if they differ only in their capacities."""
    if a == b:
        return a
    if type(a) is not type(b) or a.python is not b.python or len(a.parts) != len(b.parts) or isinstance(a, Named):
        return None
    parts = [part for pair in zip(a.parts, b.parts, strict=True) if (part := joined(*pair))]
    if len(parts) < len(a.parts):
        return None
    if isinstance(a, Text | Container) and isinstance(b, Text | Container):
        is_exact = isinstance(a, List | Deque)
        return None if is_exact and a.size != b.size else (b if b.size > a.size else a).with_parts(parts)
    return a.with_parts(parts) if parts else None
