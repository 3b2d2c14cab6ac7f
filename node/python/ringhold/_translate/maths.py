"""The built-in functions of numbers, and the module `math`."""

from __future__ import annotations

import builtins
import contextlib
import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from .._schema import types as t
from .._schema.source import Unsupported
from . import numbers, times
from .code import UNKNOWN, Code, Value
from .numbers import DOMAIN, RANGE
from .values import by_case, constant, integer, make_tuple, may_be_integer, number, present, real, truth


def _plain(method: str, c: Code, x: Value, result: t.Type = t.FLOAT) -> Value:
    return replace(c.pure(f"{real(c, x).atom}.{method}()", result), is_float=True)


def _guarded(method: str, invalid: str, c: Code, x: Value) -> Value:
    """Faults if `invalid`, which follows the argument, is true. It never is for NaN."""
    x = c.hold(real(c, x))
    c.require(f"!({x.atom}{invalid})", DOMAIN)
    return _plain(method, c, x)


def _rounded(form: str, c: Code, x: Value) -> Value:
    x = number(c, x)
    return numbers.whole(c, form.format(x.atom)) if x.type == t.FLOAT else x


def _round(c: Code, x: Value, digits: Value | None = None) -> Value:
    if digits is None or digits.type == t.NONE:
        return _rounded("py_round({})", c, x)
    x, digits = number(c, x), integer(c, digits)
    if x.type == t.INT:
        return c.library("round_integer", x, digits)
    cause = "OverflowError: the number cannot be rounded exactly to these digits"
    return replace(c.unwrap(f"py_round_to({x.code}, {digits.code})", t.FLOAT, cause), is_float=x.is_float)


def _parsing(name: str, convert: Callable[[Code, Value], Value], c: Code, x: Value) -> Value:
    """Translates `int` or `float`."""

    def of_member(member: Value) -> Value:
        if not isinstance(member.type, t.Text):
            return convert(c, member)
        if member.constant is not UNKNOWN:
            with contextlib.suppress(ValueError):
                return constant(c, getattr(builtins, name)(member.constant))
        return c.library(f"parse_{name}", member)

    return by_case(c, x, of_member)


def _signed(c: Code, x: Value) -> Value:
    """Returns an argument whose sign matters even if it is zero."""
    if (x := number(c, x)).type == t.FLOAT and may_be_integer(c, x):
        raise Unsupported("this number may be an `int`, whose zero has no sign: use only floats in this class")
    return real(c, x)


def _abs(c: Code, x: Value) -> Value:
    if t.DELTA in x.type.members:
        return times.duration(numbers.absolute(c, times.micros(present(c, x))))
    return numbers.absolute(c, x)


def _divmod(c: Code, a: Value, b: Value) -> Value:
    a, b = c.hold(a), c.hold(b)
    return make_tuple([numbers.binary(c, "//", a, b), numbers.binary(c, "%", a, b)])


def _exp(c: Code, x: Value) -> Value:
    x = c.hold(real(c, x))
    result = c.hold(_plain("exp", c, x))
    c.check(f"{result.code}.is_finite() || !{x.atom}.is_finite()", RANGE)
    return result


def _log(c: Code, x: Value, base: Value | None = None) -> Value:
    natural = _guarded("ln", " <= 0.0", c, x)
    return numbers.binary(c, "/", natural, _log(c, base)) if base else natural


def _pow(c: Code, base: Value, exponent: Value) -> Value:
    return numbers.float_power(c, real(c, base), real(c, exponent))


def _atan2(c: Code, y: Value, x: Value) -> Value:
    return c.pure(f"{_signed(c, y).atom}.atan2({_signed(c, x).code})", t.FLOAT)


def _fmod(c: Code, x: Value, y: Value) -> Value:
    x, y = c.hold(real(c, x)), c.hold(real(c, y))
    rest = c.let(f"{x.atom} % {y.atom}", t.FLOAT)
    c.check(f"!{rest.code}.is_nan() || {x.atom}.is_nan() || {y.atom}.is_nan()", DOMAIN)
    return rest


def _copysign(c: Code, size: Value, sign: Value) -> Value:
    size, sign = real(c, size), c.hold(_signed(c, sign))
    c.check(f"!{sign.atom}.is_nan()", "ValueError: the sign of a NaN differs between devices")
    return c.pure(f"py_copysign({size.code}, {sign.code})", t.FLOAT)


def _scaled(factor: float, c: Code, x: Value) -> Value:
    return numbers.binary(c, "*", x, constant(c, factor))


FUNCTIONS: dict[object, Callable[..., Value]] = {
    abs: _abs,
    bool: truth,
    divmod: _divmod,
    float: partial(_parsing, "float", real),
    int: partial(_parsing, "int", partial(_rounded, "{}.trunc()")),
    ord: lambda c, text: c.library("ordinal", present(c, text)),
    math.gcd: lambda c, a, b: c.library("gcd", integer(c, a), integer(c, b)),
    round: _round,
    math.atan: partial(_plain, "atan"),
    math.atan2: _atan2,
    math.ceil: partial(_rounded, "{}.ceil()"),
    math.copysign: _copysign,
    math.cos: partial(_guarded, "cos", ".is_infinite()"),
    math.degrees: partial(_scaled, 180.0 / math.pi),
    math.exp: _exp,
    math.fabs: partial(_plain, "abs"),
    math.floor: partial(_rounded, "{}.floor()"),
    math.fmod: _fmod,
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
    math.trunc: partial(_rounded, "{}.trunc()"),
}
