"""`datetime`, `date` and `timedelta`. Every `datetime` is in UTC."""

from __future__ import annotations

import datetime as dt

from .._schema import types as t
from .._schema.source import Unsupported
from . import numbers
from .code import Mismatch, Value, exception_cause, operation, postfix
from .scope import Scope
from .values import MICROSECOND, constant, integer, integer_literal, items_of, number, present

_OUTSIDE = "date value out of range"
OUT_OF_RANGE = exception_cause(OverflowError, _OUTSIDE)
_SECOND, _DAY = 10**6, 86_400 * 10**6
UNITS = {
    "days": _DAY,
    "seconds": _SECOND,
    "microseconds": 1,
    "milliseconds": 1000,
    "minutes": 60 * _SECOND,
    "hours": 3600 * _SECOND,
    "weeks": 7 * _DAY,
}
_FIRST, _LAST = ((each.replace(tzinfo=dt.UTC) - t.EPOCH) // MICROSECOND for each in (dt.datetime.min, dt.datetime.max))
# The unit of each attribute, and the number at which it wraps.
_ATTRIBUTES: dict[t.Type, dict[str, tuple[int, int | None]]] = {
    t.DELTA: {"days": (_DAY, None), "seconds": (_SECOND, 86_400), "microseconds": (1, _SECOND)},
    t.TIME: {"hour": (3600 * _SECOND, 24), "minute": (60 * _SECOND, 60), "second": (_SECOND, 60)}
    | {"microsecond": (1, _SECOND)},
    t.DATE: {},
}
_CALENDAR = ("year", "month", "day")
FIELDS = (*_CALENDAR, *_ATTRIBUTES[t.TIME])
_OFFERED: dict[t.Type, str] = {
    t.DELTA: "`days`, `seconds`, `microseconds` or `total_seconds()`",
    t.TIME: "its fields from `year` to `microsecond`, `date()`, `weekday()`, `timestamp()` or `isoformat()`",
    t.DATE: "`year`, `month`, `day`, `weekday()`, `toordinal()` or `isoformat()`",
}


def is_time(value: Value) -> bool:
    return any(member in _OFFERED for member in value.type.members)


def micros(value: Value) -> Value:
    if isinstance(value.constant, dt.timedelta):
        return integer_literal(value.constant // MICROSECOND, t.INT)
    return postfix("{}.as_micros()", t.INT, value)


def duration(length: Value) -> Value:
    return postfix("Duration::from_micros({.code})", t.DELTA, length)


def timestamp(c: Scope, since_1970: Value, raised: type = OverflowError) -> Value:
    at = c.hold(since_1970)
    c.require(f"{at.code} >= {_FIRST} && {at.code} <= {_LAST}", raised, _OUTSIDE)
    return from_micros(c, at)


def binary(c: Scope, op: str, left: Value, right: Value) -> Value:
    left, right = present(c, left), present(c, right)
    if t.DATE in (left.type, right.type) and t.TIME not in (left.type, right.type):
        # A date ignores the part of a `timedelta` beyond its days.
        result = binary(c, op, *(_whole_days(each) for each in (left, right)))
        return _date(c, result) if result.type == t.TIME else result
    a, b = (each.type if is_time(each) else number(c, each).type for each in (left, right))
    if (a, op, b) == (t.DELTA, "/", t.INT):
        return duration(_divided(c, c.hold(micros(left)), c.hold(integer(c, right))))
    forms = {(t.TIME, "+", t.DELTA), (t.DELTA, "+", t.TIME), (t.TIME, "-", t.DELTA), (t.TIME, "-", t.TIME)}
    forms |= {(t.DELTA, each, t.DELTA) for each in ("+", "-", "%", "//", "/")}
    if (a, op, b) not in {*forms, (t.DELTA, "*", t.INT), (t.INT, "*", t.DELTA), (t.DELTA, "//", t.INT)}:
        raise Unsupported(f"`{a} {op} {b}` is not supported: compute with `total_seconds()`, or with integers")
    result = numbers.binary(c, op, *(micros(each) if is_time(each) else each for each in (left, right)))
    if a == b and op in ("/", "//"):
        return result
    return timestamp(c, result) if (a == t.TIME) != (b == t.TIME) else duration(result)


def _whole_days(value: Value) -> Value:
    if value.type == t.DELTA:
        return duration(operation("{0}.div_euclid({1}) * {1}", t.INT, micros(value), _DAY))
    return midnight(value) if value.type == t.DATE else value


def midnight(date: Value) -> Value:
    return postfix("{}.midnight()", t.TIME, date)


def _divided(c: Scope, a: Value, b: Value) -> Value:
    """Rounds a quotient to the nearest integer, and a half to the even one."""
    low, rest = (c.hold(numbers.binary(c, op, a, b)).atom for op in ("//", "%"))
    beyond = c.let(f"{rest}.unsigned_abs()", t.U64).code
    missing = c.let(f"{b.atom}.unsigned_abs() - {beyond}", t.U64).code
    return c.let(f"{low} + ({beyond} > {missing} || ({beyond} == {missing} && {low} & 1 == 1)) as i64", t.INT)


def from_ymd(c: Scope, *fields: Value) -> Value:
    return c.let(f"Date::from_ymd({', '.join(integer(c, each).code for each in fields)})", t.Option(t.DATE))


def _date(c: Scope, value: Value) -> Value:
    if value.type == t.DATE:
        return value
    c.may_fault(OUT_OF_RANGE)
    return c.let(f"{value.atom}.date()", t.DATE)


def from_micros(c: Scope, since_1970: Value) -> Value:
    return postfix("Timestamp::from_micros({.code})", t.TIME, since_1970)


def fields(c: Scope, value: Value) -> list[Value]:
    """Returns the arguments that would make a date or a time."""
    return [*_calendar(c, value), *(attribute(c, value, name) for name in _ATTRIBUTES[value.type])]


def _calendar(c: Scope, value: Value) -> tuple[Value, ...]:
    return items_of(c, c.let(f"{_date(c, value).atom}.ymd()", t.Tuple((t.INT,) * len(_CALENDAR))))


def _days(c: Scope, value: Value) -> Value:
    return c.let(f"{_date(c, value).atom}.as_days()", t.INT)


def construct(c: Scope, arguments: dict[str, Value]) -> Value:
    """Translates `timedelta(…)`."""
    amounts = {unit: number(c, amount) for unit, amount in arguments.items()}
    total = constant(c, 0)
    for unit, amount in amounts.items():
        if amount.type == t.FLOAT:
            if len(amounts) > 1:
                raise Unsupported("a float must be the only argument of `timedelta`: add two `timedelta`s")
            return duration(_from_float(c, c.hold(amount), UNITS[unit]))
        total = numbers.strict(c, "+", total, numbers.strict(c, "*", integer(c, amount), constant(c, UNITS[unit])))
    return duration(total)


def _from_float(c: Scope, amount: Value, unit: int) -> Value:
    """Like CPython, scales the whole part exactly and the fraction as a float, and rounds a half to even."""
    exact = numbers.strict(c, "*", numbers.whole(c, f"{amount.atom}.trunc()"), constant(c, unit))
    scaled = c.let(f"({amount.atom} - {amount.atom}.trunc()) * {float(unit)}", t.FLOAT).code
    total = numbers.strict(c, "+", exact, operation("{} as i64", t.INT, scaled))
    rest = c.let(f"{scaled} - {scaled}.trunc()", t.FLOAT).code
    is_kept = f"{rest}.abs() == 0.5 && {total.code} & 1 == 0"
    return numbers.strict(c, "+", total, c.let(f"if {is_kept} {{ 0 }} else {{ {rest}.round() as i64 }}", t.INT))


def attribute(c: Scope, value: Value, name: str) -> Value:
    c.use_zone(value.type)
    if name in _CALENDAR and value.type != t.DELTA:
        return _calendar(c, value)[_CALENDAR.index(name)]
    if name not in (known := _ATTRIBUTES[value.type]):
        raise Mismatch(f"`{value.type}.{name}` is not supported: use {_OFFERED[value.type]}")
    unit, wraps_at = known[name]
    units = postfix("{}.div_euclid({})", t.INT, micros(value), unit)
    return c.pure(postfix("{}.rem_euclid({})", t.INT, units, wraps_at) if wraps_at else units)


def method(c: Scope, value: Value, name: str) -> Value:
    if (value.type, name) in ((t.DELTA, "total_seconds"), (t.TIME, "timestamp")):
        return numbers.binary(c, "/", micros(value), constant(c, _SECOND))
    c.use_zone(value.type)
    if value.type != t.DELTA and name in ("weekday", "isoweekday"):
        return c.pure(operation("{}.weekday() + {}", t.INT, _date(c, value), int(name == "isoweekday")))
    if value.type != t.DELTA and name == "toordinal":
        return c.pure(operation("{} + {}", t.INT, _days(c, value), t.EPOCH.toordinal()))
    if value.type != t.DELTA and name == "isoformat":
        return c.library("date_text" if value.type == t.DATE else "time_text", value)
    if (value.type, name) == (t.TIME, "date"):
        return _date(c, value)
    raise Mismatch(f"`{value.type}.{name}` is not supported: use {_OFFERED[value.type]}")
