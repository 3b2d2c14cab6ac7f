"""Constants, conversions between types, and the cases of unions.

There is no analysis of `is None` or `isinstance`. A union is unwrapped where it is used, and faults if it holds a
member that does not fit there, as CPython would raise.
"""

from __future__ import annotations

import collections
import datetime as dt
import decimal
import enum
import math
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any

from .._declare import LATER
from .._schema import hints
from .._schema import types as t
from .._schema.source import TooLarge, Unsupported
from . import inference, links
from .code import (
    BYTES_PER_STEP,
    NOTHING,
    UNKNOWN,
    Code,
    Line,
    Mismatch,
    Precedence,
    Value,
    at_place,
    composed,
    operation,
    postfix,
    quoted,
    temporary,
)
from .places import SOMEWHERE, Place, Root, Step, inside

OVERFLOW = "OverflowError: the number does not fit into 64 bits"
INEXACT = "OverflowError: the integer is beyond 2**53"
MIXED = "this number may be an `int` or a `float`, which are stored alike: test its value instead"
MICROSECOND = dt.timedelta(microseconds=1)
_CONSTANTS_PER_STEP = 4


def constant(c: Code, value: Any, name: str = "the constant") -> Value:
    c.module.spend(1 / _CONSTANTS_PER_STEP + (len(value) / BYTES_PER_STEP if type(value) is str else 0))
    made = replace(_constant(c, value, name), constant=value, is_float=type(value) is float)
    return replace(made, sources=(SOMEWHERE,)) if c.is_object(made.type) else made


def _constant(c: Code, value: Any, name: str) -> Value:
    cls = type(value)
    if value is None:
        return NOTHING
    if cls is bool:
        return Value(str(value).lower(), t.BOOL, precedence=Precedence.NAME)
    if cls is int:
        if value not in t.INT.range and value not in t.U64.range:
            raise Unsupported("this integer does not fit into 64 bits: write a float")
        return integer_literal(value, t.INT if value in t.INT.range else t.U64)
    if cls is float:
        return _float(value)
    if cls is str:
        return _text(value)
    if cls is decimal.Decimal:
        try:
            return _decimal(value)
        except OverflowError as error:
            raise Unsupported(f"{error}: write such a decimal as text, or use `None` for no limit") from None
    if cls is dt.timedelta:
        return postfix("Duration::from_micros({.code})", t.DELTA, convert(c, constant(c, value // MICROSECOND), t.INT))
    if cls is dt.datetime:
        if value.tzinfo != dt.UTC:
            raise Unsupported(f"{name} is not in UTC: give it `tzinfo=UTC`, or use `astimezone(UTC)`")
        if value is not t.EPOCH:
            c.use_zone(t.TIME)
        return postfix("Timestamp::from_micros({}i64)", t.TIME, (value - t.EPOCH) // MICROSECOND)
    if cls is dt.date:
        return postfix("Date::from_days({}i64)", t.DATE, (value - t.EPOCH.date()).days)
    if cls is tuple:
        return make_tuple([constant(c, item, name) for item in value])
    if cls is list:
        if _repeats_list(value, set()):
            raise Unsupported(f"the rows of {name} are one shared list: build it as `[[0] * N for _ in range(M)]`")
        return make_list(c, [constant(c, item, name) for item in value])
    if cls in (set, frozenset, collections.deque):
        item = _item_type(c, value, name)
        if cls is collections.deque:
            return Value("", t.Deque(item, value.maxlen) if value.maxlen else t.Vector(item, len(value) or 1, cls))
        return Value("", t.Set(item, len(value) or 1, cls))
    if isinstance(value, dict) and cls.__module__ in ("builtins", "collections"):
        key, item = (_item_type(c, part, name) for part in (value, value.values()))
        return Value("", t.Dict(item, len(value) or 1, key, cls))
    if value is LATER:
        raise Unsupported("`LATER` is no value: keep `self.asker()` in a public method, and write `return LATER`")
    if isinstance(value, enum.Enum):
        of = c.module.declare(hints.read(cls))
        return postfix("{}::{}", of, of.rust, t.identifier(value.name))
    if hints.is_record(cls) and isinstance(of := c.module.declare(hints.read(cls)), t.Record):
        fields = [convert(c, constant(c, getattr(value, field), name), ty) for field, ty in of.fields]
        return make_record(of, fields)
    raise Unsupported(
        f"{name} is of the type `{cls.__name__}`, which a handler cannot use: use numbers, text or collections"
    )


def _item_type(c: Code, items: Iterable[Any], name: str) -> t.Type:
    with c.aside():
        types = [constant(c, item, name).type for item in items]
    return inference.completed(inference.common([t.HOLE, *types]))


def constant_items(c: Code, value: Value) -> list[Value]:
    """Returns the items or keys of a constant. A set is sorted, to give repeatable Rust."""
    given = sorted(value.constant, key=repr) if isinstance(value.type, t.Set) else value.constant
    return [constant(c, each) for each in given]


def _repeats_list(value: list[Any], seen: set[int]) -> bool:
    if id(value) in seen:
        return True
    seen.add(id(value))
    return any(type(item) is list and _repeats_list(item, seen) for item in value)


def integer_literal(value: int, of: t.Int) -> Value:
    if value == of.range.start < 0:
        return Value(f"{of.name}::MIN", of, value, precedence=Precedence.POSTFIX)
    return Value(f"{value}{of.name}", of, value, precedence=Precedence.OPERATOR if value < 0 else Precedence.POSTFIX)


def _float(value: float) -> Value:
    if not math.isfinite(value):
        return postfix("f64::{}", t.FLOAT, "NAN" if math.isnan(value) else "INFINITY" if value > 0 else "NEG_INFINITY")
    return (operation if math.copysign(1, value) < 0 else postfix)("{!r}f64", t.FLOAT, value)


def _decimal(value: decimal.Decimal) -> Value:
    sign, digits, exponent = decimal.Decimal(t.decimal_text(value)).as_tuple()
    upper, lower = divmod(int("".join(map(str, digits))), 10**18)
    if not upper and (lower or not sign):
        return postfix("Decimal::new({}, {})", t.DECIMAL, -lower if sign else lower, -int(exponent))
    parts = f"{str(bool(sign)).lower()}, {upper}, {lower}, {-int(exponent)}"
    return postfix("Decimal::from_parts({}).unwrap_or_default()", t.DECIMAL, parts)


def check_length(length: int) -> None:
    """Refuses a constant text, before it is made."""
    if length > t.SIZE_MAX:
        raise TooLarge(f"this text has more than {t.SIZE_MAX:,} characters: write a shorter one")


def _text(value: str) -> Value:
    check_length(len(value))
    if re.search("[\0\ud800-\udfff]", value):
        raise Unsupported("text cannot contain NUL or surrogates: remove them")
    return Value(quoted(value), t.Text(max(1, len(value.encode()))), precedence=Precedence.POSTFIX)


def literal(head: str, fields: t.Fields, codes: Iterable[str]) -> str:
    """Returns a struct or a variant, or a pattern for one."""
    inside = ", ".join(f"{t.identifier(name)}: {code}" for (name, _), code in zip(fields, codes, strict=True))
    return f"{head} {{ {inside} }}" if fields else head


def _structure(head: str, of: t.Type, fields: t.Fields, given: Sequence[Value]) -> Value:
    code = literal(head, fields, [each.code for each in given])
    return composed(code, of, Precedence.OPERATOR if fields else Precedence.POSTFIX, given)


def _listed(template: str, of: t.Type, items: Sequence[Value]) -> Value:
    """Returns a tuple or an array. The template has its brackets."""
    return composed(template.format(", ".join(each.code for each in items)), of, Precedence.POSTFIX, items)


def make_record(of: t.Record, fields: Sequence[Value]) -> Value:
    # Rust's subset has no empty structs, so such a record is an enum with one variant.
    return _structure(of.rust if fields else f"{of.rust}::{of.label}", of, of.fields, fields)


def make_tuple(items: Sequence[Value]) -> Value:
    return Value("", t.Tuple(tuple(item.type for item in items)), items=tuple(items))


def make_list(c: Code, items: Sequence[Value], item_type: t.Type | None = None) -> Value:
    if not items:
        return Value("", t.Vector(t.HOLE, t.GROWS), items=())
    return Value("", t.List(item_type or inference.completed(common_type(items)), len(items)), items=tuple(items))


def empty(c: Code, of: t.Container) -> Value:
    return c.let(filler(c, of).code, c.module.declare(of), mutable=True)


def add(c: Code, code: str, of: t.Container, item: str, key: str = "") -> None:
    """Adds an item to the container that the code names. Only a deque with a `maxlen` drops another for it."""
    if isinstance(of, t.Dict | t.Set):
        call = f"{code}.insert({f'{key}, {item}' if isinstance(of, t.Dict) else item})"
        if of.grows:
            c.emit(f"{call};")
        else:
            c.check(c.let(call, t.BOOL).code, of.overflow)
        return
    if not (of.grows or isinstance(of, t.Deque)):
        c.check(f"!{code}.is_full()", of.overflow)
    c.emit(f"{code}.push({item});")


def make_collection(c: Code, of: t.Container, items: Sequence[Value], keys: Sequence[Value] = ()) -> Value:
    made = empty(c, of)
    for at, item in enumerate(items):
        key = c.typed(convert(c, keys[at], of.key)).code if isinstance(of, t.Dict) else ""
        add(c, made.code, of, c.typed(convert(c, item, of.item)).code, key)
    return replace(made, sources=inside(source for item in items for source in c.sources(item)))


def joined_text(c: Code, parts: Sequence[Value], of: t.Text) -> tuple[Value, Value]:
    """Concatenates texts. Also returns whether they fit."""
    if not of.grows:
        made = c.let('""', of, mutable=True)
        pushes = [f"{made.code}.push_str({c.typed(part).code})" for part in parts]
        return made, c.let(" && ".join(pushes) or "true", t.BOOL)
    shares = bool(parts) and parts[0].type == of
    made = c.let(parts[0].code if shares else "String::new()", of, mutable=True)
    for part in parts[shares:]:
        append_text(c, made, part)
    return made, constant(c, True)


def append_text(c: Code, text: Value, part: Value, condition: str = "") -> None:
    """Appends to a mutable text, if the condition holds. Faults if a declared size is exceeded."""
    assert isinstance(text.type, t.Text)
    call = (
        f"{text.code}.push_str({part.code if type(part.constant) is str and text.type.grows else c.typed(part).code})"
    )
    if not text.type.grows:
        c.check(f"!({condition}) || {call}" if condition else call, text.type.overflow)
    elif part.constant != "":
        c.emit(f"if {condition} {{ {call}; }}" if condition else f"{call};")


def items_of(c: Code, value: Value) -> tuple[Value, ...]:
    """Returns the items of a tuple, or the fields of a record."""
    if value.items is not None:
        return value.items
    of = value.type
    if isinstance(of, t.Record) and value.constant is not UNKNOWN:
        return tuple(convert(c, constant(c, getattr(value.constant, name)), ty) for name, ty in of.fields)
    names = [name for name, _ in of.fields] if isinstance(of, t.Record) else map(str, range(len(of.parts)))
    items = []
    for name, part in zip(names, of.parts, strict=True):
        item = postfix("{}.{}", part, value, t.identifier(name))
        if c.is_object(part):
            sources = tuple(each._replace(is_deep=False) for each in value.sources)
            item = replace(item, place=value.place and value.place.then(Step(name)), sources=sources)
        items.append(item)
    return tuple(items)


def as_tuple(c: Code, value: Value) -> Value:
    """Turns a `NamedTuple` into a plain tuple."""
    is_named = isinstance(value.type, t.Record) and issubclass(value.type.cls, tuple)
    return make_tuple(items_of(c, c.hold(value))) if is_named else value


def make_entries(c: Code, keys: Sequence[str], items: Sequence[Value], of: t.Entries | None = None) -> Value:
    """Makes a dict with fixed keys."""
    for key in keys:
        if not key.isidentifier():
            raise Unsupported(f"the values of this dict have several types, so `{key}` must be a name: use `_` in it")
    named = dict(zip(keys, items, strict=True))
    of = c.module.declare(of or t.Entries(dict, tuple((key, variable_type(it.type)) for key, it in named.items())))
    fields = [convert(c, named[key], part) for key, part in of.fields]
    sources = inside(source for each in fields for source in c.sources(each))
    return replace(c.let(make_record(of, fields).code, of), sources=sources)


def variant(c: Code, of: t.Type, value: Value, label: str = "") -> Value:
    """Returns the variant that holds a value in a union or a reply. By default it has the label of the value's type."""
    fields = t.variant_fields(value.type)
    given = items_of(c, c.hold(value)) if isinstance(value.type, t.Record) else [value][: len(fields)]
    return _structure(f"{of.rust}::{label or value.type.label}", of, fields, given)


def storable(of: t.Type) -> t.Type:
    for part in of.walk():
        if part == t.NONE:
            raise Unsupported("cannot infer a type from `None`: annotate the variable, as in `best: int | None = None`")
        if part == t.TIMER:
            raise Unsupported("a timer cannot be copied: use the attribute itself")
        if isinstance(part, t.Tuple):
            part.storable()
    return of


def variable_type(of: t.Type) -> t.Type:
    """Returns a type that Rust can store for a value. A very short or long tuple becomes one of any length."""
    of = inference.completed(inference.widened(of))
    if isinstance(of, t.Tuple) and not 2 <= len(of.items) <= t.TUPLE_ITEMS_MAX:
        of = t.Vector(inference.common([t.HOLE, *of.items]), len(of.items) or 1, tuple)
    return storable(of.with_parts([variable_type(part) for part in of.parts]) if isinstance(of, t.Tuple) else of)


def common_type(values: Iterable[Value]) -> t.Type:
    return inference.common(value.type for value in values)


def convert(c: Code, value: Value, want: t.Type) -> Value:
    """Returns the value as this type. The code of the result is complete, and a value that does not fit faults."""
    of = value.type
    is_written = value.items is not None or not value.code or (isinstance(of, t.Text) and value.constant is not UNKNOWN)
    if of == want and (not is_written or of == t.NONE):
        return replace(value, type=storable(of)) if of != t.NONE else value
    if not c.is_object(of):
        return _converted(c, value, want)
    if value.place and of == t.Option(want):
        return present(c, value)
    sources = c.sources(value)
    if value.place and not value.is_name:
        value = c.let(value.code, of)
    return replace(_converted(c, replace(value, place=None, sources=()), want).retyped(want), sources=sources)


def _converted(c: Code, value: Value, want: t.Type) -> Value:
    of = value.type
    if of == t.HOLE:
        # An empty collection has no items, so this never runs.
        return filler(c, want)
    if len(of.members) > 1:
        return by_case(c, value, lambda member: convert(c, member, want), want)
    match want:
        case t.Option(inner):
            return postfix("None", want) if of == t.NONE else postfix("Some({.code})", want, convert(c, value, inner))
        case t.Union(members):
            alike = [each for each in members if t.is_alike(each, of)]
            for member in alike or [each for each in members if each == t.FLOAT and isinstance(of, t.Int)]:
                return variant(c, want, convert(c, value, member))
        case t.Int() if isinstance(of, t.Int):
            return _narrowed(c, value, of, want)
        case t.FLOAT if isinstance(of, t.Int):
            c.module.mix_numbers()
            return exactly_real(c, number(c, value)).retyped(want)
        case t.DECIMAL if type(value.constant) is int and value.constant == 0:
            return constant(c, decimal.Decimal(0))
        case t.Text(size) if type(value.constant) is str:
            if len(value.constant.encode()) > size:
                raise Unsupported(f"this text is longer than {size} bytes: shorten it, or declare a larger size")
            if want.grows:
                return postfix("String::from({})", want, quoted(value.constant))
            return value.retyped(want)
        case t.Text(size) if isinstance(of, t.Text):
            if want.grows:
                return postfix("String::from({})", want, c.typed(value))
            text, fits = joined_text(c, [value], want)
            if of.grows:
                c.check(f"{value.atom}.len() <= {size}", want.overflow)
            if size < of.size:
                c.check(
                    fits.code, "ValueError: text with a declared size cannot contain NUL" if of.grows else want.overflow
                )
            return text
        case t.Asker(reply) if isinstance(of, t.Asker) and set(reply.members) <= set(of.reply.members):
            return value.retyped(want)
        case t.Tuple(items) if isinstance(of, t.Tuple) and len(items) == len(of.items):
            given = items_of(c, c.hold(value))
            return _listed("({})", want, [convert(c, *pair) for pair in zip(given, items, strict=True)])
        case t.Entries() if t.is_alike(of, want) and isinstance(of, t.Entries):
            named = dict(zip(of.keys, items_of(c, c.hold(value)), strict=True))
            return make_record(want, [convert(c, named[name], part) for name, part in want.fields])
        case t.Dict() if isinstance(of, t.Entries) and want.cls is dict:
            return make_collection(c, want, items_of(c, c.hold(value)), [constant(c, key) for key in of.keys])
        case t.Container() if (
            of.python is want.python and not isinstance(of, t.Entries) and _maxlen(of) == _maxlen(want)
        ):
            if not (isinstance(of, t.List) and isinstance(want, t.List) and of.size != want.size):
                return _collection(c, value, want)
    wants_text = any(member.python is str for member in want.members)
    raise Mismatch(f"expected `{want}`, found `{of}`{_advice(value, want)}", *[of] * wants_text)


def _maxlen(of: t.Type) -> int | None:
    return of.size if isinstance(of, t.Deque) else None


def _collection(c: Code, value: Value, want: t.Container) -> Value:
    """Converts the capacity or the items of a collection."""
    of = value.type
    if value.items is None and not value.code:
        keys = constant_items(c, value)
        items = [constant(c, each) for each in value.constant.values()] if isinstance(of, t.Dict) else keys
        return make_collection(c, want, items, keys)
    if value.items is not None and isinstance(want, t.List) and value.items:
        return _listed("[{}]", want, [convert(c, each, want.item) for each in value.items])
    if not isinstance(want, t.List) and (value.items is not None or isinstance(of, t.Tuple)):
        return make_collection(c, want, items_of(c, c.hold(value)))
    assert isinstance(of, t.Container)
    whole, at = c.typed(value if value.code else empty(c, of)).code, c.temporary()
    if isinstance(want, t.List):
        made = c.let(filler(c, want).code, want, mutable=True)
        if not isinstance(of, t.List):
            c.check(f"{whole}.len() == {want.size}", f"ValueError: the list must have {want.size} items")
    else:
        made = empty(c, want)
    with c.block(f"for {at} in {whole}.iter(){'.enumerate()' * isinstance(want, t.List)}"):
        if isinstance(want, t.List):
            c.emit(f"{made.code}[{at}.0] = {convert(c, operation('*{}.1', of.item, at), want.item).code};")
        elif isinstance(of, t.Dict) and isinstance(want, t.Dict):
            key = c.typed(convert(c, operation("*{}.0", of.key, at), want.key)).code
            add(c, made.code, want, c.typed(convert(c, operation("*{}.1", of.item, at), want.item)).code, key)
        else:
            add(c, made.code, want, c.typed(convert(c, operation("*{}", of.item, at), want.item)).code)
    return made


def assign(c: Code, variable: Root, value: Value, *, is_named: bool = False) -> None:
    links.bind(c, variable, value, convert(c, value, variable.type).code, is_named=is_named)


def outgoing(c: Code, value: Value, want: t.Type) -> Value:
    """Converts a reply. Its receiver gets an equal collection of the declared class."""
    for member in want.members:
        if isinstance(member, t.Tuple) and not any(t.is_alike(value.type, each) for each in want.members):
            value = as_tuple(c, value)
        if isinstance(member, t.Dict | t.Set) and type(member) is type(value.type):
            value = replace(value, type=replace(value.type, cls=member.cls))
        if isinstance(member, t.Vector) and isinstance(value.type, t.Deque) and member.cls is collections.deque:
            value = replace(value, type=t.Vector(value.type.item, value.type.size, member.cls))
    return convert(c, value, want)


def _advice(value: Value, want: t.Type) -> str:
    if str(want) == str(value.type):
        return ": it has been defined twice, so define all classes that use it again, and deploy them together"
    if want == t.FLOAT and value.type == t.BOOL:
        return f": write `{'float(…)' if value.constant is UNKNOWN else float(value.constant)}`"
    if want == t.DECIMAL and value.type.python in (int, str):
        return ": write `Decimal(…)`"
    if want == t.FLOAT and value.type == t.DECIMAL:
        return ": write `float(…)`"
    if want.python is int and value.type in (t.FLOAT, t.BOOL, t.DECIMAL):
        return ": write `int(…)`, or declare the other type"
    if value.type == t.NONE:
        return f": allow `{want} | None`"
    if want.python is value.type.python is collections.deque:
        return ": declare the `maxlen` in the class, as in `recent: deque[int] = deque(maxlen=10)`"
    if value.type == t.HOLE:
        return ": annotate the variable"
    if isinstance(value.type, t.Set) and want.python is list:
        return ": the items of a set have no order, so write `sorted(…)`"
    if want == t.NONE:
        return ": annotate the function's result"
    return ": give both the same type"


def _narrowed(c: Code, value: Value, of: t.Int, want: t.Int) -> Value:
    low, high = want.range.start, want.range.stop - 1
    if value.constant is not UNKNOWN:
        if value.constant not in want.range:
            raise Unsupported(f"{value.constant} does not fit into `{want}`: write a number from {low} to {high}")
        return integer_literal(value.constant, want)
    value = c.hold(value)
    bounds = [f"{value.atom} >= {low}"] * (of.range.start < low) + [f"{value.atom} <= {high}"] * (
        of.range.stop > high + 1
    )
    if bounds:
        c.check(" && ".join(bounds), f"OverflowError: the number does not fit into `{want}`")
    return operation("{} as {}", want, value, want.name)


def number(c: Code, value: Value) -> Value:
    """Returns an operand of arithmetic: an `int` or a `float`."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: number(c, member))
    if value.type == t.BOOL:
        return operation("{} as i64", t.INT, value) if value.constant is UNKNOWN else constant(c, int(value.constant))
    if isinstance(value.type, t.Enum) and issubclass(value.type.cls, int | float):
        return by_member(c, value, lambda member: member.value)
    if value.type == t.DECIMAL:
        # Unlike a mismatch, this also refuses a union that has such a member.
        raise Unsupported("a `Decimal` is not supported here: use `int(…)`, `float(…)` or an f-string")
    if value.type != t.FLOAT and not isinstance(value.type, t.Int):
        raise Mismatch(f"expected a number, found `{value.type}`: use one of its attributes or items")
    return value if value.type == t.FLOAT else convert(c, value, t.INT)


def integer(c: Code, value: Value) -> Value:
    return convert(c, number(c, value), t.INT)


def real(c: Code, value: Value) -> Value:
    """Converts a number as `float()` does."""
    if (value := number(c, value)).type == t.FLOAT:
        return replace(value, is_float=True)
    if value.constant is UNKNOWN:
        return replace(operation("{} as f64", t.FLOAT, value), is_float=True)
    return constant(c, float(value.constant))


def exactly_real(c: Code, value: Value) -> Value:
    """Converts an operand that Python would not round."""
    if value.type == t.INT and (value.constant is UNKNOWN or float(value.constant) != value.constant):
        value = c.hold(value)
        c.check(f"{value.atom}.unsigned_abs() <= {t.EXACT_MAX}", INEXACT)
    return real(c, value)


def may_be_integer(c: Code, value: Value) -> bool:
    """Returns whether a number may be an `int` in CPython."""
    return value.type != t.FLOAT or (c.module.mixes_numbers and not value.is_float)


def present(c: Code, value: Value) -> Value:
    """Unwraps an optional value."""
    if not isinstance(value.type, t.Option):
        return value
    if not value.place or len(value.type.members) > 2:
        return convert(c, replace(value, place=None, sources=c.sources(value)), value.type.inner)
    c.check(f"{value.atom}.is_some()", "TypeError: the value is `None`")
    return at_place(value.place, value.type.inner)


def by_member(c: Code, value: Value, work: Callable[[Any], Any]) -> Value:
    """Returns the constant that `work` computes from whichever member an enum is."""
    assert isinstance(value.type, t.Enum)
    if value.constant is not UNKNOWN:
        return constant(c, work(value.constant))
    subject = c.hold(value).code
    arms: list[Arm] = []
    for member in value.type.cls:
        with c.aside() as lines:
            arms.append((f"{constant(c, member).code} =>", lines, constant(c, work(member))))
    return choose(c, arms, None, f"match {subject}")


def truth(c: Code, value: Value) -> Value:
    of = value.type
    if len(of.members) > 1:
        return by_case(c, value, lambda member: truth(c, member), t.BOOL)
    if of == t.BOOL:
        return value
    if value.constant is not UNKNOWN:
        return constant(c, bool(value.constant))
    if isinstance(of, t.Enum) and not all(of.cls):
        return by_member(c, value, bool)
    if of == t.TIMER:
        raise Unsupported("a timer is always true: write `.is_set()`")
    if of == t.DECIMAL:
        return operation("!{}.is_zero()", t.BOOL, c.hold(value))
    if value.items is not None:
        return constant(c, bool(value.items))
    if isinstance(of, t.Text | t.Container) and not isinstance(of, t.List):
        return operation("!{}.is_empty()", t.BOOL, c.hold(value))
    zero = "0" if isinstance(of, t.Int) else {t.FLOAT.rust: "0.0", t.DELTA.rust: "Duration::ZERO"}.get(of.rust)
    return operation("{} != {}", t.BOOL, value, zero) if zero else constant(c, of != t.NONE)


def cases(c: Code, of: t.Type) -> list[tuple[str, Value]]:
    """Returns a pattern for each member of a union, with the value that it binds."""
    if isinstance(of, t.Option):
        return [*((f"Some({pattern})", value) for pattern, value in cases(c, of.inner)), ("None", NOTHING)]
    if not isinstance(of, t.Union):
        return [(name := c.temporary(), temporary(name, of))]
    found = []
    for member in of.members:
        fields = t.variant_fields(member)
        bound = [temporary(c.temporary(), field_type) for _, field_type in fields]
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
        if subject.place and value.type == t.Option(member.type):
            pattern, member = "Some(_)", at_place(subject.place, member.type)
        elif c.is_object(member.type):
            member = replace(member, sources=c.sources(subject))
        try:
            with c.aside() as lines, c.maybe():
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
    """Emits branches, and returns the value of the one that is taken. Without `around`, they are an `if` chain."""
    of = want or common_type(value for _, _, value in arms if value)
    variable = None
    if of == t.NONE:
        result = NOTHING
    elif c.is_object(of) and any(value and c.sources(value) for _, _, value in arms):
        variable = c.hidden(want or variable_type(of))
        result = at_place(Place(variable), variable.type)
    else:
        result = temporary(c.temporary(), c.module.declare(storable(want) if want else variable_type(of)))
        c.emit(f"let {result.code}: {result.type.rust};")
    if around:
        c.emit(f"{around} {{")
    for number, (head, lines, value) in enumerate(arms):
        with c.block(head, continues=number > 0 and not around):
            c.lines += lines
            if value and variable:
                with c.maybe():
                    assign(c, variable, value)
            elif value and (code := convert(c, value, result.type).code):
                c.emit(f"{result.code} = {code};")
    if around:
        c.close()
    return replace(result, is_float=all(value.is_float for _, _, value in arms if value))


def filler(c: Code, of: t.Type) -> Value:
    """Returns any value of a type, for a variable that is assigned before it is read."""
    match of:
        case t.List(item, size):
            return postfix("[{.code}; {}]", of, filler(c, item), size)
        case t.Container():
            return postfix("{}::new()", of, of.rust.partition("<")[0])
        case t.Union([first, *_]):
            fields = t.variant_fields(first)
            return _structure(f"{of.rust}::{first.label}", of, fields, [filler(c, part) for _, part in fields])
        case t.Record():
            return make_record(of, [filler(c, part) for part in of.parts])
        case t.Tuple(items):
            return _listed("({})", of, [filler(c, item) for item in items])
        case t.HOLE:
            return constant(c, False).retyped(of)
        case t.UUID | t.Asker():
            return postfix("({{ let item: Option<{}> = None; item.unwrap_or_default() }})", of, of.rust)
    return convert(c, constant(c, of.zero()), of).retyped(of)
