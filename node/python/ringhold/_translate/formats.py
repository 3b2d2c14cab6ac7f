"""`str(…)` and the fields of f-strings."""

from __future__ import annotations

import itertools
import re
import string
from collections.abc import Mapping
from functools import partial

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import decimals, numbers, sequences, texts, times
from .code import UNKNOWN, Value
from .scope import Scope
from .values import by_case, by_member, check_length, choose, constant, items_of, may_be_integer, number, real

_SPECIFICATION = re.compile(
    r"(?:(?P<fill>.)?(?P<align>[<>]))?(?P<sign>[-+ ]?)(?P<zero>0?)(?P<width>\d{0,3})(?P<group>[,_]?)"
    r"(?:\.(?P<places>\d{1,2}))?(?P<kind>[dfs%]?)"
)
_NUMBERED = {"Y": "year", "m": "month", "d": "day", "H": "hour", "M": "minute", "S": "second"}
_DAYS = "monday tuesday wednesday thursday friday saturday sunday".split()
_MONTHS = "- january february march april may june july august september october november december".split()
_PLACES_MAX = 15
# Twenty digits, their separators and a point.
_DIGITS_BYTES = 28


def formatted(c: Scope, value: Value, specification: str = "", conversion: str = "") -> Value:
    """Translates a field of an f-string. `conversion` is `s` for `str(value)`, or `r` for `repr(value)`."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: formatted(c, member, specification, conversion))
    if value.type == t.HOLE:
        return constant(c, "")
    if isinstance(value.type, t.Enum) or (value.constant is not UNKNOWN and not c.is_object(value.type)):
        work = partial(_of_constant, specification, conversion)
        try:
            return by_member(c, value, work) if value.constant is UNKNOWN else constant(c, work(value.constant))
        except (OverflowError, TypeError, ValueError) as error:
            raise Unsupported(f"cannot format this: {error}") from None
    if value.type in (t.TIME, t.DATE) and specification and not conversion:
        return strftime(c, value, specification)
    if conversion or not specification:
        value = _plain(c, value, conversion)
    if not specification:
        return value
    if not (found := _SPECIFICATION.fullmatch(specification)):
        raise Unsupported(f"the format `{specification}` is not supported: write a width, `d`, or digits as in `.2f`")
    options = found.groupdict("")
    is_text = isinstance(value.type, t.Text)
    if is_text and (any(options[name] for name in ("sign", "zero", "group", "places")) or options["kind"] not in "s"):
        raise Unsupported(f"the format `{specification}` is not supported for text: write a width, as in `<10`")
    if value.type == t.DECIMAL:
        text = _decimal(c, value, options)
    else:
        text = value if is_text else _number(c, number(c, value), options)
    if not options["width"] or (options["zero"] and not options["align"]):
        return text
    is_left = (options["align"] or ("<" if is_text else ">")) == "<"
    return texts.padded(c, text, int(options["width"]), options["fill"] or options["zero"] or " ", is_left=is_left)


def _of_constant(specification: str, conversion: str, value: object) -> str:
    check_length(max(map(int, re.findall(r"\d+", specification)), default=0))
    return format(string.Formatter().convert_field(value, conversion or None), specification)


def template(c: Scope, text: str, given: Mapping[str, Value]) -> Value:
    """Translates `str.format`. The keys of positional arguments are their numbers."""
    positions, are_automatic = itertools.count(), set()

    def filled(text: str, depth: int) -> Value:
        parts = []
        for words, name, options, conversion in _fields(text):
            parts.append(constant(c, words))
            if name is None:
                continue
            are_automatic.update([not name] if not name or name.isdecimal() else [])
            if len(are_automatic) > 1:
                raise Unsupported("this format mixes `{}` with numbered fields: number all of them, or none")
            if (name := name or str(next(positions))) not in given:
                raise Unsupported(f"the field `{name}` has no plain argument: write an f-string")
            if depth > 1 or conversion not in (None, "a", "r", "s"):
                raise Unsupported(f"the field `{name}` is invalid: write it as `{{{name}}}`, or as `{{{name}!r:>8}}`")
            if (specification := filled(options or "", depth + 1).constant) is UNKNOWN:
                raise Unsupported("a format must be constant: write it out, as in `{:.2f}`")
            parts.append(formatted(c, given[name], specification, conversion or ""))
        return texts.joined(c, parts)

    return filled(text, 0)


def _fields(text: str) -> list[tuple[str, str | None, str | None, str | None]]:
    try:
        return list(string.Formatter().parse(text))
    except ValueError as error:
        raise Unsupported(f"this format is invalid: {error}. Write `{{{{` or `}}}}` for a brace") from None


def percent(c: Scope, text: str, given: Value) -> Value:
    """Translates `%` with the usual conversions."""
    values = list(items_of(c, c.hold(given))) if isinstance(given.type, t.Tuple) else [given]
    parts = []
    for at, piece in enumerate(re.split(r"(%[\d.]*.?)", text)):
        if at % 2 == 0 or piece == "%%":
            parts.append(constant(c, piece.replace("%%", "%")))
        elif piece == "%":
            raise Unsupported("this format is incomplete: write `%%` for a percent sign")
        elif not values or issubclass(given.type.python, tuple) != isinstance(given.type, t.Tuple):
            raise Unsupported("the arguments do not match this format: write an f-string")
        elif piece in ("%s", "%r"):
            parts.append(formatted(c, values.pop(0), conversion=piece[1]))
        elif re.fullmatch(r"%\d*d|%\d*(\.\d+)?f", piece, re.ASCII):
            parts.append(formatted(c, number(c, values.pop(0)), piece[1:]))
        else:
            raise Unsupported(f"the format `{piece}` is not supported: write an f-string")
    if values:
        raise Unsupported("the arguments do not match this format: write an f-string")
    return texts.joined(c, parts)


def strftime(c: Scope, when: Value, text: str) -> Value:
    """Writes the names of days and months in English, as CPython does unless a program sets a locale."""
    when, parts = c.hold(when), []
    moment = times.midnight(when) if when.type == t.DATE else when
    for at, piece in enumerate(re.split(r"%(.)", text)):
        if at % 2 == 0 or piece == "%":
            parts.append(constant(c, piece))
        elif piece in _NUMBERED:
            parts.append(formatted(c, times.attribute(c, moment, _NUMBERED[piece]), "" if piece == "Y" else "02"))
        elif piece in "aAbB":
            names = [each.title() for each in (_DAYS if piece in "aA" else _MONTHS)]
            index = times.method(c, when, "weekday") if piece in "aA" else times.attribute(c, when, "month")
            table = constant(c, [name[:3] if piece.islower() else name for name in names])
            parts.append(sequences.subscript(c, table, index))
        else:
            raise Unsupported(f"`%{piece}` is not supported: write `%Y`, `%m`, `%d`, `%H`, `%M`, `%S`, `%a` or `%b`")
    return texts.joined(c, parts)


def _plain(c: Scope, value: Value, conversion: str) -> Value:
    if isinstance(value.type, t.Text):
        return _quoted(c, value) if conversion in ("r", "a") else value
    if value.type == t.DECIMAL:
        text = decimals.text(c, value)
        return (
            texts.joined(c, [constant(c, "Decimal('"), text, constant(c, "')")]) if conversion in ("r", "a") else text
        )
    if value.type == t.BOOL:
        return c.let(f'if {value.atom} {{ "True" }} else {{ "False" }}', t.Text(len("False")))
    if isinstance(value.type, t.Int):
        return _signed(c, c.hold(value), "", 1, "")
    if isinstance(value.type, t.Record) and not hints.is_written(hints.inherited(value.type.cls, "__format__")):
        for name in ("__repr__",) if conversion in ("r", "a") else ("__str__", "__repr__"):
            method = hints.inherited(value.type.cls, name)
            if hints.is_written(method) and not hasattr(method, "__wrapped__") and conversion != "a":
                return c.inline(method, {method.__code__.co_varnames[0]: value})
    if value.type == t.DATE and conversion not in ("r", "a"):
        return c.library("date_text", value)
    if value.type == t.TIME and conversion not in ("r", "a"):
        return c.library("time_text", value, constant(c, " "))
    # Unlike a mismatch, this also refuses a union that has such a member.
    advice = (
        "give it a number of digits, as in `{x:.2f}`" if value.type == t.FLOAT else "format numbers and text instead"
    )
    raise Unsupported(f"cannot format `{value.type}`: {advice}")


def _quoted(c: Scope, text: Value) -> Value:
    c.check(texts.is_printable(c, text).code, "ValueError: `repr` would have to escape this text")
    return texts.joined(c, [constant(c, "'"), text, constant(c, "'")])


def _digits(c: Scope, magnitude: str, least: str, places: int, group: str, width: int) -> Value:
    size = max(_DIGITS_BYTES if places or group else 20, width + 1)
    return c.let(f"{c.helper('digits', size)}({magnitude}, {least}, {places}, {ord(group or chr(0))})", t.Text(size))


def _sign(c: Scope, is_negative: str, sign: str) -> Value:
    return c.let(f'if {is_negative} {{ "-" }} else {{ "{sign.strip("-")}" }}', t.Text(1))


def _signed(c: Scope, value: Value, sign: str, width: int, group: str) -> Value:
    assert isinstance(value.type, t.Int)
    is_signed = value.type.range.start < 0
    prefix = _sign(c, f"{value.atom} < 0" if is_signed else "false", sign)
    magnitude = f"{value.atom}{'.unsigned_abs()' if is_signed else ''} as u64"
    digits = _digits(c, magnitude, f"({width} - {prefix.code}.len() as i64).max(1)", 0, group, width)
    return texts.joined(c, [prefix, digits], digits.type)


def _decimal(c: Scope, value: Value, options: dict[str, str]) -> Value:
    kind, group = options["kind"], options["group"]
    if options["zero"] or group == "_" or (kind not in ("f", "%") and (kind or options["places"])):
        raise Unsupported("cannot format a `Decimal` in this way: write a format such as `,.2f`")
    if not kind:
        is_plain = f"!{decimals.text(c, value).code}.padded_bytes().contains(&69)"
        c.check(is_plain, "OverflowError: the decimal has too many digits to format without `f`")
    is_negative, digits = decimals.fixed(c, value, 2 * (kind == "%"), int(options["places"] or -1), group)
    return texts.joined(c, [_sign(c, is_negative, options["sign"]), digits, constant(c, kind.strip("f"))])


def _number(c: Scope, value: Value, options: dict[str, str]) -> Value:
    width = int(options["width"] or 0) if options["zero"] and not options["align"] else 0
    if width and options["group"]:
        raise Unsupported("leading zeros cannot be grouped: remove the `0`")
    if value.type == t.INT and options["kind"] in "d" and not options["places"]:
        return _signed(c, c.hold(value), options["sign"], width, options["group"])
    if options["kind"] not in ("f", "%") or (places := int(options["places"] or 6)) > _PLACES_MAX:
        raise Unsupported(f"cannot format `{value.type}` in this way: give it up to {_PLACES_MAX} digits, as in `.2f`")
    suffix, may_be_zero = "%" if options["kind"] == "%" else "", may_be_integer(c, value)
    x = c.hold(numbers.binary(c, "*", real(c, value), constant(c, 100.0)) if suffix else real(c, value)).atom
    if may_be_zero:
        c.check(f"{x}.to_bits() != 1u64 << 63", "ValueError: cannot tell whether this zero has a sign")
    prefix = _sign(c, f"{x}.to_bits() >> 63 == 1 && !{x}.is_nan()", options["sign"])
    with c.aside() as finite:
        call = f"{c.helper('scaled')}({x}.abs(), {10.0**places})"
        scaled = c.unwrap(call, t.FLOAT, "OverflowError: too many digits to format")
        least = f"({width - bool(places) - len(suffix)} - {prefix.code}.len() as i64).max({places + 1})"
        digits = _digits(c, f"{scaled.code} as u64", least, places, options["group"], width)
    with c.aside() as other:
        if width:
            c.fail("ValueError: only a finite number can get leading zeros")
        word = None if width else c.let(f'if {x}.is_nan() {{ "nan" }} else {{ "inf" }}', t.Text(3))
    body = choose(c, [(f"if {x}.is_finite()", finite, digits), ("else", other, word)], None)
    return texts.joined(c, [prefix, body, constant(c, suffix)])
