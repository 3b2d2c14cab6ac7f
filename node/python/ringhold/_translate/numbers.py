"""The operators of `int` and `float`."""

from __future__ import annotations

import contextlib
import operator
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from .._schema import types as t
from .._schema.source import Unsupported
from .code import UNKNOWN, Code, Value, exception_cause, operation, postfix
from .values import INEXACT, OVERFLOW, constant, convert, exactly_real, may_be_integer, number, real

_BY_ZERO = "division by zero"
BY_ZERO = exception_cause(ZeroDivisionError, _BY_ZERO)
_ZERO_POWER = "zero cannot be raised to a negative power"
OUTSIDE_DOMAIN = "math domain error"
OUTSIDE_RANGE = "math range error"

_FOLDED: dict[str, Callable[[Any, Any], Any]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "//": operator.floordiv,
    "%": operator.mod,
    "**": operator.pow,
    "<<": operator.lshift,
    ">>": operator.rshift,
    "&": operator.and_,
    "|": operator.or_,
    "^": operator.xor,
}
# A constant exponent or shift beyond this is left to the handler, which faults instead of filling the memory.
_FOLDED_EXPONENT_MAX = 1024
_STRICT = {"+": "strict_add", "-": "strict_sub", "*": "strict_mul"}


def folded(c: Code, op: str, left: Value, right: Value) -> Value | None:
    """Lets Python compute an operation on constants. If it raises, the handler is left to fault."""
    if left.constant is UNKNOWN or right.constant is UNKNOWN:
        return None
    with contextlib.suppress(ArithmeticError, ValueError, TypeError, Unsupported):
        if op not in ("**", "<<") or right.constant <= _FOLDED_EXPONENT_MAX:
            return constant(c, _FOLDED[op](left.constant, right.constant))
    return None


def binary(c: Code, op: str, left: Value, right: Value) -> Value:
    if op in ("&", "|", "^") and t.BOOL in left.type.members and t.BOOL in right.type.members:
        return c.pure(operation("{} {} {}", t.BOOL, convert(c, left, t.BOOL), op, convert(c, right, t.BOOL)))
    a, b = number(c, left), number(c, right)
    is_fraction = op == "**" and b.constant is not UNKNOWN and b.constant < 0
    if t.FLOAT in (a.type, b.type) and may_be_integer(c, a) and may_be_integer(c, b) and not is_fraction:
        return _of_either(c, op, c.hold(a), c.hold(b))
    if t.FLOAT in (a.type, b.type) or is_fraction:
        return replace(_of_floats(c, op, real(c, a), real(c, b)), is_float=True)
    if op == "/":
        return replace(_of_floats(c, op, exactly_real(c, a), exactly_real(c, b)), is_float=True)
    return _of_integers(c, op, a, b)


def _of_either(c: Code, op: str, a: Value, b: Value) -> Value:
    """Computes with floats that may be integers in CPython, and faults where the results could differ."""
    result = c.hold(_of_floats(c, op, real(c, a), real(c, b)))
    floats = [each.atom for each in (a, b) if each.type == t.FLOAT]
    are_whole = " && ".join(f"{x} == {x}.trunc() && {x}.abs() <= {float(t.EXACT_MAX)}" for x in floats)
    integers = [each for each in (a, b) if each.type == t.INT]
    are_exact = [f"{each.atom}.unsigned_abs() <= {t.EXACT_MAX}" for each in integers]
    c.check(f"!({are_whole}) || ({' && '.join([f'{result.atom}.abs() < {float(t.EXACT_MAX)}', *are_exact])})", INEXACT)
    if op == "**":
        is_whole = f"{are_whole} && {real(c, b).atom} >= 0.0"
        result = c.let(f"if {is_whole} {{ {result.atom}.round() }} else {{ {result.code} }}", t.FLOAT)
    return replace(result, is_float=op == "/")


def negative(c: Code, value: Value) -> Value:
    if type(value.constant) in (int, float):
        return constant(c, -value.constant)
    value = number(c, value)
    if value.type != t.FLOAT:
        return strict(c, "-", constant(c, 0), value)
    return replace(c.pure(operation("-{}", t.FLOAT, value)), is_float=value.is_float)


def absolute(c: Code, value: Value) -> Value:
    value = c.hold(number(c, value))
    if value.type == t.INT:
        c.check(f"{value.atom} != i64::MIN", OVERFLOW)
    return c.pure(postfix("{}.abs()", value.type, value))


def multiply_add(c: Code, a: Value, b: Value, addend: Value) -> Value:
    return replace(c.let(f"{a.atom}.mul_add({b.code}, {addend.code})", t.FLOAT), is_float=True)


def strict(c: Code, op: str, a: Value, b: Value) -> Value:
    c.may_fault(OVERFLOW)
    return c.let(f"{a.atom}.{_STRICT[op]}({b.code})", t.INT)


def whole(c: Code, rounded: str) -> Value:
    """Converts a float without a fraction."""
    value = c.let(rounded, t.FLOAT)
    c.require(f"!{value.code}.is_nan()", ValueError, "cannot convert float NaN to integer")
    if c.catcher(OverflowError):
        c.require(f"!{value.code}.is_infinite()", OverflowError, "cannot convert float infinity to integer")
    c.check(
        f"{value.code} >= {-(2.0**63)} && {value.code} < {2.0**63}", "OverflowError: the float is no 64-bit integer"
    )
    return operation("{} as i64", t.INT, value)


def float_power(c: Code, base: Value, exponent: Value, *, is_operator: bool = True) -> Value:
    """Translates `**`, or else `math.pow`, which raises other exceptions."""
    base, exponent = c.hold(base), c.hold(exponent)
    x, y = base.atom, exponent.atom
    power = c.let(f"{x} * {x}" if exponent.constant == 2 else f"{x}.powf({exponent.code})", t.FLOAT)
    # From finite operands, Python raises or returns a complex number in exactly these cases.
    with c.block(f"if !{power.code}.is_finite() && {x}.is_finite() && {y}.is_finite()"), c.maybe():
        if exponent.constant != 2 and is_operator:
            c.require(f"{x} != 0.0", ZeroDivisionError, _ZERO_POWER)
            c.check(f"!{power.code}.is_nan()", "ArithmeticError: the power is complex")
        elif exponent.constant != 2:
            c.require(f"{x} != 0.0 && !{power.code}.is_nan()", ValueError, OUTSIDE_DOMAIN)
        c.throw(OverflowError, exception_cause(OverflowError, OUTSIDE_RANGE))
    return power


def _divides(c: Code, divisor: Value) -> bool:
    """Records and returns whether a division can fault."""
    if may_be_zero := divisor.constant is UNKNOWN or divisor.constant == 0:
        c.may_fault(BY_ZERO, "fault_division_by_zero")
        if c.catcher(ZeroDivisionError):
            c.require(f"{divisor.atom} != {'0.0' if divisor.type == t.FLOAT else 0}", ZeroDivisionError, _BY_ZERO)
    return may_be_zero


def _of_floats(c: Code, op: str, a: Value, b: Value) -> Value:
    if op == "**":
        return float_power(c, a, b)
    if op in ("/", "//", "%") and _divides(c, b := c.hold(b)):
        # Only the division of integers faults in Rust.
        c.emit(f"if {b.atom} == 0.0 {{ let _ = 1 / ({b.atom} as i64); }}")
    if op in ("//", "%"):
        return c.pure(postfix("{}({.code}, {.code})", t.FLOAT, c.helper("mod" if op == "%" else "floor_div"), a, b))
    if op not in ("+", "-", "*", "/"):
        raise Unsupported(f"`{op}` needs integers: write `int(…)`")
    return c.pure(operation("{} {} {}", t.FLOAT, a, op, b))


def _of_integers(c: Code, op: str, a: Value, b: Value) -> Value:
    if op in _STRICT:
        return strict(c, op, a, b)
    if op in ("&", "|", "^"):
        return c.pure(operation("{} {} {}", t.INT, a, op, b))
    a, b = c.hold(a), c.hold(b)
    if op in ("//", "%"):
        return _floored(c, op, a, b)
    may_be_negative = b.constant is UNKNOWN or b.constant < 0
    if may_be_negative and op != "**":
        c.require(f"{b.atom} >= 0", ValueError, "negative shift count")
    elif may_be_negative:
        if a.constant in (UNKNOWN, 0):
            c.require(f"{b.atom} >= 0 || {a.atom} != 0", ZeroDivisionError, _ZERO_POWER)
        c.check(f"{b.atom} >= 0", "ValueError: negative exponent of an integer: write `float(…)` for the base")
    if op == "**":
        if b.constant == 2:
            return strict(c, "*", a, a)
        return c.unwrap(f"{c.helper('pow')}({a.code}, {b.code})", t.INT, OVERFLOW)
    if op == ">>":
        return c.pure(operation("{} >> {}.min(63)", t.INT, a, b))
    shifted = c.let(f"{a.atom} << {b.atom}.min(63)", t.INT)
    c.check(f"{a.atom} == 0 || ({b.atom} < 64 && {shifted.code} >> {b.atom}.min(63) == {a.atom})", OVERFLOW)
    return shifted


def _floored(c: Code, op: str, a: Value, b: Value) -> Value:
    if not _divides(c, b) and b.constant > 0:
        return c.pure(postfix("{}.{}_euclid({.code})", t.INT, a, "rem" if op == "%" else "div", b))
    if b.constant == 0:
        # The checker refuses a division by a literal zero, even where it never runs.
        b = c.let(b.code, t.INT)
    rest = c.let(f"{a.atom} % {b.atom}", t.INT).code
    is_rounded_up = f"{rest} != 0 && ({rest} ^ {b.atom}) < 0"
    if op == "%":
        return c.let(f"if {is_rounded_up} {{ {rest} + {b.atom} }} else {{ {rest} }}", t.INT)
    c.check(f"{a.atom} != i64::MIN || {b.atom} != -1", OVERFLOW)
    return c.let(f"{a.atom} / {b.atom} - (({is_rounded_up}) as i64)", t.INT)
