"""The built-in functions of numbers, and the module `math`."""

from __future__ import annotations

import builtins
import contextlib
import decimal
import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from .._schema import types as t
from .._schema.source import Unsupported
from . import decimals, numbers, texts, times
from .code import UNKNOWN, Value, postfix
from .numbers import OUTSIDE_DOMAIN, OUTSIDE_RANGE
from .scope import Scope
from .values import by_case, constant, integer, make_tuple, may_be_integer, number, present, real, truth

_ROUNDINGS = {decimal.ROUND_CEILING: "ceil", decimal.ROUND_DOWN: "trunc", decimal.ROUND_FLOOR: "floor"}


def _plain(method: str, c: Scope, x: Value, result: t.Type = t.FLOAT) -> Value:
    return replace(c.pure(postfix("{}.{}()", result, real(c, x), method)), is_float=True)


def _guarded(method: str, invalid: str, c: Scope, x: Value) -> Value:
    """Faults if `invalid`, which follows the argument, is true. It never is for NaN."""
    x = c.hold(real(c, x))
    c.require(f"!({x.atom}{invalid})", ValueError, OUTSIDE_DOMAIN)
    return _plain(method, c, x)


def _rounded(rounding: str, c: Scope, x: Value) -> Value:
    if decimals.is_decimal(x):
        return decimals.whole(c, x, rounding)
    x = number(c, x)
    if x.type != t.FLOAT:
        return x
    if rounding == decimal.ROUND_HALF_EVEN:
        return numbers.whole(c, f"{c.helper('round')}({x.atom})")
    return numbers.whole(c, f"{x.atom}.{_ROUNDINGS[rounding]}()")


def _round(c: Scope, x: Value, digits: Value | None = None) -> Value:
    if digits is None or digits.type == t.NONE:
        return _rounded(decimal.ROUND_HALF_EVEN, c, x)
    if decimals.is_decimal(x):
        return decimals.rounded(c, x, integer(c, digits))
    x, digits = number(c, x), integer(c, digits)
    if x.type == t.INT:
        return c.library("round_integer", x, digits)
    cause = "OverflowError: the number cannot be rounded exactly to these digits"
    return replace(c.unwrap(f"{c.helper('round_to')}({x.code}, {digits.code})", t.FLOAT, cause), is_float=x.is_float)


def _parsing(name: str, convert: Callable[[Scope, Value], Value], c: Scope, x: Value) -> Value:
    """Translates `int` or `float`."""

    def of_member(member: Value) -> Value:
        if not isinstance(member.type, t.Text):
            return convert(c, member)
        if member.constant is not UNKNOWN:
            with contextlib.suppress(ValueError):
                return constant(c, getattr(builtins, name)(member.constant))
        return c.library(f"parse_{name}", member)

    return by_case(c, x, of_member)


def _int(c: Scope, x: Value, base: Value | None = None) -> Value:
    if base is None:
        return _parsing("int", partial(_rounded, decimal.ROUND_DOWN), c, x)
    if base.constant not in (10, 16):
        raise Unsupported("`int` has only the bases 10 and 16 in a handler: write a loop")
    return c.library("parse_int" if base.constant == 10 else "parse_hex", texts.variable(c, x))


def to_float(c: Scope, x: Value) -> Value:
    return (decimals.real if x.type == t.DECIMAL else real)(c, x)


def _signed(c: Scope, x: Value) -> Value:
    """Returns an argument whose sign matters even if it is zero."""
    if (x := number(c, x)).type == t.FLOAT and may_be_integer(c, x):
        raise Unsupported("this number may be an `int`, whose zero has no sign: use only floats in this class")
    return real(c, x)


def _abs(c: Scope, x: Value) -> Value:
    if decimals.is_decimal(x):
        return decimals.signed(c, "abs", x)
    if t.DELTA in x.type.members:
        return times.duration(numbers.absolute(c, times.micros(present(c, x))))
    return numbers.absolute(c, x)


def _divmod(c: Scope, a: Value, b: Value) -> Value:
    a, b = c.hold(a), c.hold(b)
    binary = decimals.binary if decimals.is_decimal(a, b) else numbers.binary
    # For decimals, `divmod` raises the exception of `%`.
    rest = binary(c, "%", a, b)
    return make_tuple([binary(c, "//", a, b), rest])


def _exp(c: Scope, x: Value) -> Value:
    x = c.hold(real(c, x))
    result = c.hold(_plain("exp", c, x))
    c.require(f"{result.code}.is_finite() || !{x.atom}.is_finite()", OverflowError, OUTSIDE_RANGE)
    return result


def _log(c: Scope, x: Value, base: Value | None = None) -> Value:
    natural = _guarded("ln", " <= 0.0", c, x)
    return numbers.binary(c, "/", natural, _log(c, base)) if base else natural


def _pow(c: Scope, base: Value, exponent: Value) -> Value:
    return numbers.float_power(c, real(c, base), real(c, exponent), is_operator=False)


def _arc(is_sine: bool, c: Scope, x: Value) -> Value:
    """Translates `asin` or `acos`."""
    own = c.hold(real(c, x)).atom
    c.require(f"!({own}.abs() > 1.0)", ValueError, OUTSIDE_DOMAIN)
    other = c.let(f"(-{own}).mul_add({own}, 1.0).sqrt()", t.FLOAT).code
    return replace(c.let(f"{own}.atan2({other})" if is_sine else f"{other}.atan2({own})", t.FLOAT), is_float=True)


def _atan2(c: Scope, y: Value, x: Value) -> Value:
    return c.pure(postfix("{}.atan2({.code})", t.FLOAT, _signed(c, y), _signed(c, x)))


def _fmod(c: Scope, x: Value, y: Value) -> Value:
    x, y = c.hold(real(c, x)), c.hold(real(c, y))
    rest = c.let(f"{x.atom} % {y.atom}", t.FLOAT)
    c.require(f"!{rest.code}.is_nan() || {x.atom}.is_nan() || {y.atom}.is_nan()", ValueError, OUTSIDE_DOMAIN)
    return rest


def _copysign(c: Scope, size: Value, sign: Value) -> Value:
    size, sign = real(c, size), c.hold(_signed(c, sign))
    c.check(f"!{sign.atom}.is_nan()", "ValueError: the sign of a NaN differs between devices")
    return c.pure(postfix("{}({.code}, {.code})", t.FLOAT, c.helper("copysign"), size, sign))


def _scaled(factor: float, c: Scope, x: Value) -> Value:
    return numbers.binary(c, "*", x, constant(c, factor))


FUNCTIONS: dict[object, Callable[..., Value]] = {
    abs: _abs,
    bool: truth,
    divmod: _divmod,
    float: partial(_parsing, "float", to_float),
    int: _int,
    ord: lambda c, text: c.library("ordinal", present(c, text)),
    math.gcd: lambda c, a, b: c.library("gcd", integer(c, a), integer(c, b)),
    round: _round,
    math.acos: partial(_arc, False),
    math.asin: partial(_arc, True),
    math.atan: partial(_plain, "atan"),
    math.atan2: _atan2,
    math.ceil: partial(_rounded, decimal.ROUND_CEILING),
    math.copysign: _copysign,
    math.cos: partial(_guarded, "cos", ".is_infinite()"),
    math.degrees: partial(_scaled, 180.0 / math.pi),
    math.exp: _exp,
    math.fabs: partial(_plain, "abs"),
    math.floor: partial(_rounded, decimal.ROUND_FLOOR),
    math.fmod: _fmod,
    math.hypot: lambda c, x, y: c.library("hypot", real(c, x), real(c, y)),
    math.isfinite: lambda c, x: _plain("is_finite", c, x, t.BOOL),
    math.isinf: lambda c, x: _plain("is_infinite", c, x, t.BOOL),
    math.isnan: lambda c, x: _plain("is_nan", c, x, t.BOOL),
    math.log: _log,
    math.log10: partial(_guarded, "log10", " <= 0.0"),
    math.log2: partial(_guarded, "log2", " <= 0.0"),
    math.pow: _pow,
    math.radians: partial(_scaled, math.pi / 180.0),
    math.sin: partial(_guarded, "sin", ".is_infinite()"),
    math.sqrt: partial(_guarded, "sqrt", " < 0.0"),
    math.tan: partial(_guarded, "tan", ".is_infinite()"),
    math.tanh: partial(_plain, "tanh"),
    math.trunc: partial(_rounded, decimal.ROUND_DOWN),
}
