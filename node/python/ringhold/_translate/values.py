"""Constants, conversions between types, and the cases of unions.

There is no analysis of `is None` or `isinstance`. A union is unwrapped where it is used, and faults if it holds a
member that does not fit there, as CPython would raise.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
import enum
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from .._declare import LATER
from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from .code import NOTHING, UNKNOWN, Code, Line, Mismatch, Value, quoted

OVERFLOW = "OverflowError: the number does not fit into 64 bits"
MICROSECOND = dt.timedelta(microseconds=1)


def constant(c: Code, value: Any, name: str = "the constant") -> Value:
    return replace(_constant(c, value, name), constant=value)


def _constant(c: Code, value: Any, name: str) -> Value:
    cls = type(value)
    if value is None:
        return NOTHING
    if cls is bool:
        return Value(str(value).lower(), t.BOOL)
    if cls is int:
        if value not in t.INT.range and value not in t.U64.range:
            raise Unsupported("this integer does not fit into 64 bits: write a float")
        return _integer(value, t.INT if value in t.INT.range else t.U64)
    if cls is float:
        special = {"inf": "f64::INFINITY", "-inf": "f64::NEG_INFINITY", "nan": "f64::NAN"}
        return Value(special.get(repr(value), f"{value!r}f64"), t.FLOAT)
    if cls is str:
        return _text(value)
    if cls is dt.timedelta:
        return Value(f"Duration::from_micros({convert(c, constant(c, value // MICROSECOND), t.INT).code})", t.DELTA)
    if cls is dt.datetime:
        if value.tzinfo != dt.UTC:
            raise Unsupported(f"{name} is not in UTC: give it `tzinfo=UTC`, or use `astimezone(UTC)`")
        return Value(f"Timestamp::from_micros({(value - t.EPOCH) // MICROSECOND}i64)", t.TIME)
    if cls is tuple:
        return make_tuple([constant(c, item, name) for item in value])
    if cls is list:
        if len(rows := [id(row) for row in _lists(value)]) > len(set(rows)):
            raise Unsupported(f"the rows of {name} are one shared list: build it as `[[0] * N for _ in range(M)]`")
        return replace(make_list([constant(c, item, name) for item in value]), owner=name, is_writable=False)
    if cls is dict and value:
        keys, items = (
            make_list([constant(c, each, name) for each in part]).type for part in (value.keys(), value.values())
        )
        of_dict = t.Dict(storable(items.parts[0]), len(value), keys.parts[0]).checked()
        return Value("", of_dict, owner=name, is_writable=False)
    if value is LATER:
        raise Unsupported("`LATER` is no value: keep `self.asker()` in a public method, and write `return LATER`")
    if isinstance(value, enum.Enum):
        of = c.module.declare(hints.read(cls))
        return Value(f"{of.rust}::{t.identifier(value.name)}", of)
    if dataclasses.is_dataclass(cls) and isinstance(of := c.module.declare(hints.read(cls)), t.Record):
        fields = [convert(c, constant(c, getattr(value, field), name), ty) for field, ty in of.fields]
        return make_record(of, fields)
    raise Unsupported(
        f"{name} is of the type `{cls.__name__}`, which a handler cannot use: convert it to numbers, tuples or lists"
    )


def _lists(value: Any) -> Iterator[Any]:
    if type(value) is list:
        yield value
        for item in value:
            yield from _lists(item)


def _integer(value: int, of: t.Int) -> Value:
    return Value(f"{of.name}::MIN" if value == of.range.start < 0 else f"{value}{of.name}", of, value)


def _text(value: str) -> Value:
    if "\0" in value or any(0xD800 <= ord(each) < 0xE000 for each in value):
        raise Unsupported("text cannot contain NUL or surrogates: remove them")
    return Value(quoted(value), t.Text(max(1, len(value.encode()))))


def literal(head: str, fields: t.Fields, codes: Iterable[str]) -> str:
    """Returns a struct or a variant, or a pattern for one."""
    inside = ", ".join(f"{t.identifier(name)}: {code}" for (name, _), code in zip(fields, codes, strict=True))
    return f"{head} {{ {inside} }}" if fields else head


def make_record(of: t.Record, fields: Sequence[Value]) -> Value:
    # Rust's subset has no empty structs, so such a record is an enum with one variant.
    return Value(literal(of.rust if fields else f"{of.rust}::{of.label}", of.fields, [v.code for v in fields]), of)


def make_tuple(items: Sequence[Value]) -> Value:
    if any(item.type.is_container for item in items):
        raise Unsupported("a tuple cannot contain a list, a deque or a dict: use a variable for each")
    return Value("", t.Tuple(tuple(item.type for item in items)), items=tuple(items))


def make_list(items: Sequence[Value], item_type: t.Type | None = None) -> Value:
    if not items:
        raise Unsupported("a list keeps its length, so it cannot be empty: write `[0] * N`, or use a deque")
    return Value("", t.List(item_type or common_type(items), len(items)), items=tuple(items))


def make_dict(c: Code, entries: Iterable[tuple[Value, Value]], of: t.Dict) -> Value:
    made = c.let("Map::new()", of, mutable=True)
    for key, item in entries:
        insert(c, made, key, item)
    return made


def insert(c: Code, container: Value, key: Value, item: Value) -> None:
    of = container.type
    assert isinstance(of, t.Dict)
    key, item = c.typed(convert(c, key, of.key)), c.typed(convert(c, item, of.item))
    is_stored = c.let(f"{container.atom}.insert({key.code}, {item.code})", t.BOOL)
    c.check(is_stored.code, f"OverflowError: the dict is full, with {of.size} entries")


def joined_text(c: Code, parts: Iterable[Value], of: t.Text) -> tuple[Value, Value]:
    """Concatenates texts. Also returns whether they fit."""
    made = c.let('""', of, mutable=True)
    pushes = [f"{made.code}.push_str({c.typed(part).code})" for part in parts]
    return made, c.let(" && ".join(pushes) or "true", t.BOOL)


def items_of(c: Code, value: Value) -> tuple[Value, ...]:
    """Returns the items of a tuple, or the fields of a record."""
    if value.items is not None:
        return value.items
    if isinstance(value.type, t.Record):
        if value.constant is not UNKNOWN:
            return tuple(convert(c, constant(c, getattr(value.constant, f)), of) for f, of in value.type.fields)
        return tuple(Value(f"{value.atom}.{t.identifier(name)}", of) for name, of in value.type.fields)
    return tuple(Value(f"{value.atom}.{at}", of) for at, of in enumerate(value.type.parts))


def variant(c: Code, enum_name: str, value: Value) -> str:
    """Returns the variant that holds a value in a union or a reply."""
    fields = t.variant_fields(value.type)
    given = items_of(c, c.hold(value)) if isinstance(value.type, t.Record) else [value][: len(fields)]
    return literal(f"{enum_name}::{value.type.label}", fields, [each.code for each in given])


def widened(of: t.Type) -> t.Type:
    """Returns the type that a variable gets from a value of this type."""
    match of:
        case t.Int() if of != t.U64:
            return t.INT
        case t.Option(inner):
            return t.Option(widened(inner))
        case t.Tuple(items):
            return t.Tuple(tuple(map(widened, items)))
    return of


def storable(of: t.Type) -> t.Type:
    for part in of.walk():
        if part == t.NONE:
            raise Unsupported("cannot infer a type from `None`: annotate the variable, as in `best: int | None = None`")
        if part == t.TIMER:
            raise Unsupported("a timer cannot be copied: use the attribute itself")
        if isinstance(part, t.Tuple):
            if any(item.is_container for item in part.items):
                raise Unsupported("this pair contains a container: unpack it, as in `for i, row in …`")
            part.storable()
    return of


def common_type(values: Iterable[Value]) -> t.Type:
    first, *others = (widened(value.type) for value in values)
    for other in others:
        first = _joined(first, other)
    return first


def _joined(a: t.Type, b: t.Type) -> t.Type:
    for wide, narrow in ((a, b), (b, a)):
        if set(narrow.members) <= set(wide.members):
            return wide
        if narrow == t.NONE and not wide.is_container:
            return t.Option(wide)
    match a, b:
        case t.Int(), t.Int():
            return t.INT
        case t.Text(), t.Text():
            return t.Text(max(a.size, b.size))
        case (t.Option(inner), other) | (other, t.Option(inner)) if inner.python is other.python is str:
            return t.Option(_joined(inner, other))
        case t.Tuple(), t.Tuple() if len(a.items) == len(b.items):
            return t.Tuple(tuple(map(_joined, a.items, b.items)))
    advice = "write floats, as in `0.0` or `float(n)`" if {a, b} == {t.INT, t.FLOAT} else "annotate a variable for it"
    raise Unsupported(f"this mixes `{a}` and `{b}`: {advice}")


def owned(value: Value) -> Value:
    """Checks that a value can get a name. Python would share a container between its names, while Rust copies it."""
    if value.owner:
        raise Unsupported(f"this would share `{value.owner}` between two names: use it directly, or write `.copy()`")
    return value


def convert(c: Code, value: Value, want: t.Type) -> Value:
    """Returns the value as this type. The code of the result is complete, and an integer that does not fit faults."""
    of = value.type
    if isinstance(value.constant, dict) and isinstance(want, t.Dict):
        entries = ((constant(c, key), constant(c, item)) for key, item in value.constant.items())
        return replace(make_dict(c, entries, want), owner=value.owner, is_writable=False)
    if of == want and value.items is None and not (isinstance(of, t.Text) and value.constant is not UNKNOWN):
        return replace(value, type=storable(of)) if of != t.NONE else value
    if len(of.members) > 1:
        return by_case(c, value, lambda member: convert(c, member, want), want)
    match want:
        case t.Option(inner):
            return Value("None" if of == t.NONE else f"Some({convert(c, value, inner).code})", want)
        case t.Union(members):
            for member in members:
                if member.python is of.python:
                    return Value(variant(c, want.rust, convert(c, value, member)), want)
        case t.Int() if isinstance(of, t.Int):
            return _narrowed(c, value, of, want)
        case t.Text(size) if isinstance(value.constant, str):
            if len(value.constant.encode()) > size:
                raise Unsupported(f"this text is longer than {size} bytes: shorten it, or declare a larger size")
            return Value(value.code, want)
        case t.Text(size) if isinstance(of, t.Text):
            text, fits = joined_text(c, [value], want)
            if size < of.size:
                c.check(fits.code, f"ValueError: the text is longer than {size} bytes")
            return text
        case t.Asker(reply) if isinstance(of, t.Asker) and set(reply.members) <= set(of.reply.members):
            return Value(value.code, want)
        case t.Tuple(items) if isinstance(of, t.Tuple) and len(items) == len(of.items):
            given = items_of(c, c.hold(value))
            return Value(f"({', '.join(convert(c, *pair).code for pair in zip(given, items, strict=True))})", want)
        case t.List(item, size) if isinstance(of, t.List) and of.size == size and value.items is not None:
            code = f"[{', '.join(convert(c, each, item).code for each in value.items)}]"
            return replace(value, code=code, type=want, items=None, constant=UNKNOWN)
    raise Mismatch(f"expected `{want}`, found `{of}`{_advice(value, want)}")


def _advice(value: Value, want: t.Type) -> str:
    if str(want) == str(value.type):
        return ": it has been defined twice, so define all classes that use it again, and deploy them together"
    if want == t.FLOAT and value.type.python in (int, bool):
        return f": write `{'float(…)' if value.constant is UNKNOWN else float(value.constant)}`"
    if want.python is int and value.type in (t.FLOAT, t.BOOL):
        return ": write `int(…)`, or declare the other type"
    if value.type == t.NONE:
        return f": allow `{want} | None`. Note that a sent message gives no reply"
    if want == t.NONE:
        return ": annotate the function's result"
    return ": give both the same type"


def _narrowed(c: Code, value: Value, of: t.Int, want: t.Int) -> Value:
    low, high = want.range.start, want.range.stop - 1
    if value.constant is not UNKNOWN:
        if value.constant not in want.range:
            raise Unsupported(f"{value.constant} does not fit into `{want}`: write a number from {low} to {high}")
        return _integer(value.constant, want)
    value = c.hold(value)
    bounds = [f"{value.atom} >= {low}"] * (of.range.start < low) + [f"{value.atom} <= {high}"] * (
        of.range.stop > high + 1
    )
    if bounds:
        c.check(" && ".join(bounds), f"OverflowError: the number does not fit into `{want}`")
    return Value(f"{value.atom} as {want.name}", want)


def number(c: Code, value: Value) -> Value:
    """Returns an operand of arithmetic: an `int` or a `float`."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: number(c, member))
    if value.type == t.BOOL:
        return Value(f"{value.atom} as i64", t.INT) if value.constant is UNKNOWN else constant(c, int(value.constant))
    if value.type != t.FLOAT and not isinstance(value.type, t.Int):
        raise Mismatch(f"expected a number, found `{value.type}`: use one of its attributes or items")
    return value if value.type == t.FLOAT else convert(c, value, t.INT)


def integer(c: Code, value: Value) -> Value:
    return convert(c, number(c, value), t.INT)


def real(c: Code, value: Value) -> Value:
    """Converts a number as `float()` does."""
    if (value := number(c, value)).type == t.FLOAT:
        return value
    return Value(f"{value.atom} as f64", t.FLOAT) if value.constant is UNKNOWN else constant(c, float(value.constant))


def present(c: Code, value: Value) -> Value:
    """Unwraps an optional value."""
    return convert(c, value, value.type.inner) if isinstance(value.type, t.Option) else value


def truth(c: Code, value: Value) -> Value:
    of = value.type
    if len(of.members) > 1:
        return by_case(c, value, lambda member: truth(c, member), t.BOOL)
    if of == t.BOOL:
        return value
    if value.constant is not UNKNOWN:
        return constant(c, bool(value.constant))
    if isinstance(of, t.Enum) and not all(of.cls):
        raise Unsupported(f"some members of `{of}` are false: compare with a member")
    if of == t.TIMER:
        raise Unsupported("a timer is always true: write `.is_set()`")
    if isinstance(of, t.Text | t.Deque | t.Dict):
        return Value(f"!{value.atom}.is_empty()", t.BOOL)
    zero = "0" if isinstance(of, t.Int) else {t.FLOAT.rust: "0.0", t.DELTA.rust: "Duration::ZERO"}.get(of.rust)
    return Value(f"{value.atom} != {zero}", t.BOOL) if zero else constant(c, of != t.NONE)


def cases(c: Code, of: t.Type) -> list[tuple[str, Value]]:
    """Returns a pattern for each member of a union, with the value that it binds."""
    if isinstance(of, t.Option):
        return [*((f"Some({pattern})", value) for pattern, value in cases(c, of.inner)), ("None", NOTHING)]
    if not isinstance(of, t.Union):
        return [(name := c.temporary(), Value(name, of))]
    found = []
    for member in of.members:
        fields = t.variant_fields(member)
        bound = [Value(c.temporary(), field_type) for _, field_type in fields]
        value = make_record(member, bound) if isinstance(member, t.Record) else bound[0]
        found.append((literal(f"{of.rust}::{member.label}", fields, [each.code for each in bound]), value))
    return found


Arm = tuple[str, list[Line], Value | None]
"""The head of a branch, its statements, and its value unless it faults."""


def by_case(c: Code, value: Value, work: Callable[[Value], Value], want: t.Type | None = None) -> Value:
    """Applies `work` to whichever member a union holds."""
    if len(value.type.members) == 1:
        return work(value)
    subject, errors = c.hold(value), []
    arms: list[Arm] = []
    for pattern, member in cases(c, value.type):
        try:
            with c.aside() as lines:
                arms.append((f"{pattern} =>", lines, work(member)))
        except Mismatch as error:
            errors.append(error)
            with c.aside() as lines:
                c.fail(f"TypeError: the value is `{member.type}`")
            arms.append((f"{pattern} =>", lines, None))
    if len(errors) == len(arms):
        raise errors[0]
    return choose(c, arms, want, f"match {subject.code}")


def choose(c: Code, arms: list[Arm], want: t.Type | None, around: str | None = None) -> Value:
    """Emits branches, and returns the value of the one that is taken."""
    of = want or common_type(value for _, _, value in arms if value)
    result = NOTHING if of == t.NONE else Value(c.temporary(), storable(of))
    if result.code:
        c.emit(f"let {result.code}: {of.rust};")
    if around:
        c.emit(f"{around} {{")
    for head, lines, value in arms:
        with c.block(head):
            c.lines += lines
            if value and (code := convert(c, owned(value), of).code):
                c.emit(f"{result.code} = {code};")
    if around:
        c.emit("}")
    return result


def filler(c: Code, of: t.Type) -> str:
    """Returns any value of a type, for an array whose items are assigned afterwards."""
    match of:
        case t.List(item, size):
            return f"[{filler(c, item)}; {size}]"
        case t.Deque():
            return "Ring::new()"
        case t.Dict():
            return "Map::new()"
        case t.Union(members):
            return convert(c, constant(c, members[0].zero()), of).code
    return convert(c, constant(c, of.zero()), of).code
