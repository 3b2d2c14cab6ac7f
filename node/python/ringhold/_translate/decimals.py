"""`Decimal`, which the handler language has too. `helpers.decimals` parses and formats it."""

from __future__ import annotations

import contextlib
import decimal
from collections.abc import Callable
from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from . import texts
from .code import NOTHING, UNKNOWN, Mismatch, Value, operation, postfix
from .scope import Scope
from .values import OVERFLOW, by_case, constant, integer, truth

BEYOND = "OverflowError: the decimal has too many digits, or is no finite number"
_ROUNDINGS = {
    decimal.ROUND_HALF_EVEN: "round",
    decimal.ROUND_HALF_UP: "round_half_up",
    decimal.ROUND_HALF_DOWN: "round_half_down",
    decimal.ROUND_UP: "round_up",
    decimal.ROUND_DOWN: "trunc",
    decimal.ROUND_CEILING: "ceil",
    decimal.ROUND_FLOOR: "floor",
}
_OPERATORS = {op: f"{{}} {op} {{}}" for op in "+-*/%"} | {"//": "{}.div_trunc({})"}
# Like the unary plus, a negation removes the sign of zero.
_SIGNS = {"-": "-{}", "abs": "{}.abs()", "+": "-(-{})"}
_PLACES_MAX = 99_999
_FIXED = t.Text(56)
_TRAPS = {decimal.DivisionByZero, decimal.InvalidOperation, decimal.Overflow}


def is_decimal(*values: Value) -> bool:
    return any(t.DECIMAL in value.type.members for value in values)


def _computed(c: Scope, code: str) -> Value:
    context = decimal.getcontext()
    traps = {signal for signal, is_raised in context.traps.items() if is_raised} - {decimal.FloatOperation}
    if (context.prec, context.rounding, traps) != (t.DECIMAL_DIGITS, decimal.ROUND_HALF_EVEN, _TRAPS):
        raise Unsupported("a handler computes only in the default decimal context: leave it, and use `quantize`")
    c.may_fault(BEYOND)
    return c.let(code, t.DECIMAL)


def operand(c: Scope, value: Value) -> Value:
    """Returns a variable with a decimal, or with an integer as a decimal."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: operand(c, member), t.DECIMAL)
    if value.type == t.DECIMAL:
        return c.typed(value)
    if not issubclass(value.type.python, int):
        raise Mismatch(f"cannot combine `Decimal` with `{value.type}`: use decimals or integers")
    if (value := integer(c, value)).constant is not UNKNOWN:
        return c.typed(constant(c, decimal.Decimal(value.constant)))
    return c.let(f"Decimal::from({value.code})", t.DECIMAL)


def make(c: Scope, value: Value) -> Value:
    """Translates `Decimal(…)`."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: make(c, member), t.DECIMAL)
    if type(value.constant) in (str, float):
        with contextlib.suppress(decimal.InvalidOperation):
            return constant(c, decimal.Decimal(value.constant))
    if value.type == t.FLOAT:
        raise Unsupported('a float has too many digits for a `Decimal`: write `Decimal(f"{x:.2f}")`')
    if not isinstance(value.type, t.Text):
        return replace(operand(c, value), type=t.DECIMAL)
    text, read = texts.variable(c, value), c.temporary()
    c.emit(f"let mut {read} = {c.helper('decimal_read', texts.capacity(text))}({text.code});")
    with c.block(f"if {read}.0 != 0"), c.maybe():
        text = texts.variable(c, texts.method(c, text, "strip", []))
        c.emit(f"{read} = {c.helper('decimal_read', texts.capacity(text))}({text.code});")
    c.check(f"{read}.0 != 2", "OverflowError: the text has too many digits, is not finite, or is not ASCII")
    c.require(f"{read}.0 == 0", decimal.InvalidOperation, "the text is no decimal")
    return c.let(f"{read}.1", t.DECIMAL)


def binary(c: Scope, op: str, left: Value, right: Value) -> Value:
    if op not in _OPERATORS:
        raise Unsupported(f"`{op}` is not supported for a `Decimal`: write a loop, or convert it with `float(…)`")
    for each in (left, right):
        if len(members := set(each.type.members) - {t.NONE}) > 1 and t.DECIMAL in members:
            raise Unsupported(f"cannot compute with `{each.type}`: convert it with `Decimal(…)`")
    may_be_integers = _may_be_integer(left) and _may_be_integer(right)
    if may_be_integers and op != "*" and not (op in ("+", "-") and is_decimal(left) and is_decimal(right)):
        c.doubtful_operations[op in ("+", "-")] = c.location
    a, b = operand(c, left), operand(c, right)
    if op in ("/", "//", "%") and (right.constant is UNKNOWN or not right.constant):
        divides = c.let(truth(c, b).code, t.BOOL).code
        if may_be_integers:
            given = [it.atom for it, of in ((a, left), (b, right)) if is_decimal(of)]
            zeros = [f"matches!({it}.to_parts(), (false, 0, 0, 0))" for it in given]
            c.require(f"!({' && '.join(zeros)}) || {divides}", ZeroDivisionError, "division by zero")
        is_defined = divides if op == "%" else f"{divides} || {truth(c, a).code}"
        c.require(is_defined, decimal.InvalidOperation, "division by zero")
        c.require(divides, decimal.DivisionByZero, "division by zero")
    code = _OPERATORS[op].format(a.atom, b.atom)
    if op in ("//", "%"):
        rest = c.temporary()
        c.emit(f"let {rest} = {a.atom}.checked_rem({b.atom});")
        c.require(f"{rest}.is_some()", decimal.InvalidOperation, "division impossible, too many digits")
        code = f"{rest}.unwrap_or_default()" if op == "%" else code
    result = _computed(c, code)
    return replace(result, type=t.DECIMAL_OR_ZERO) if may_be_integers else result


def _quantized(c: Scope, own: str, method: str, places: Value) -> Value:
    # The bound must be a decimal itself. Beyond that range, the rounding faults if the result does not fit.
    lowest, highest = t.DECIMAL_DIGITS - _PLACES_MAX, t.DECIMAL_DIGITS + _PLACES_MAX
    if places.constant is not UNKNOWN and lowest <= places.constant <= highest:
        fits = f"{own}.abs() < Decimal::new(1, {places.constant - t.DECIMAL_DIGITS})"
    else:
        bound = f"Decimal::new(1, {places.atom}.min({highest}) - {t.DECIMAL_DIGITS})"
        fits = f"{places.atom} < {lowest} || {own}.abs() < {bound}"
    c.require(fits, decimal.InvalidOperation, "the result has too many digits")
    return _computed(c, f"{own}.{method}({places.code})")


def _may_be_integer(value: Value) -> bool:
    """A sum of no decimals is the integer 0 in CPython. Only a division tells it from `Decimal(0)`."""
    return any(isinstance(it, t.Int) or getattr(it, "takes_integers", False) for it in value.type.members)


def check_divisions(c: Scope) -> None:
    """Refuses a function that may add an integer to the sum of no decimals, and divide the result."""
    if len(c.doubtful_operations) == 2:
        advice = "begin each sum of decimals with `Decimal(0)`"
        raise c.doubtful_operations[False].error(f"this may divide two integers in CPython: {advice}")


def signed(c: Scope, how: str, value: Value) -> Value:
    return _computed(c, _SIGNS[how].format(operand(c, value).atom))


def order(c: Scope, op: str, a: Value, b: Value) -> Value:
    if any(issubclass(each.type.python, float) for each in (a, b)):
        raise Unsupported("cannot compare a `Decimal` with a float: write that as a `Decimal` too")
    return operation("{} {} {}", t.BOOL, operand(c, a), op, operand(c, b))


def whole(c: Scope, value: Value, rounding: str) -> Value:
    rounded = _computed(c, f"{operand(c, value).atom}.{_ROUNDINGS[rounding]}(0)")
    return c.unwrap(f"{rounded.code}.to_i64()", t.INT, OVERFLOW)


def real(c: Scope, value: Value) -> Value:
    return replace(c.let(f"{operand(c, value).atom}.to_f64()", t.FLOAT), is_float=True)


def rounded(c: Scope, value: Value, digits: Value) -> Value:
    return _quantized(c, operand(c, value).atom, "round", c.hold(digits))


def text(c: Scope, value: Value) -> Value:
    return c.let(f"{operand(c, value).atom}.to_text()", t.Text(40))


def fixed(c: Scope, value: Value, power: int, places: int, group: str) -> tuple[str, Value]:
    """Returns whether a decimal has a minus, and its digits without an exponent."""
    own = operand(c, value).atom
    if places >= 0:
        own = _computed(c, f"{own}.round({own}.places().min({places + power}))").code
    call = f"{c.helper('decimal_digits', _FIXED.size)}({own}, {power}, {places}, {ord(group or chr(0))})"
    digits = c.unwrap(call, _FIXED, BEYOND)
    return f"{own}.is_sign_negative()", digits


def method(c: Scope, value: Value, name: str, given: dict[str, Value]) -> Value:
    mode = given.get("rounding", NOTHING).constant or decimal.ROUND_HALF_EVEN
    if mode not in _ROUNDINGS:
        raise Unsupported("`rounding` must be a constant other than `ROUND_05UP`: write one such as `ROUND_HALF_UP`")
    if name == "is_zero":
        return postfix("{}.is_zero()", t.BOOL, operand(c, value))
    own = operand(c, value).atom
    if name == "normalize":
        return _computed(c, f"{own}.normalize()")
    if name == "to_integral_value":
        return _computed(c, f"{own}.{_ROUNDINGS[mode]}({own}.places().min(0))")
    if isinstance(unit := given["exp"].constant, decimal.Decimal) and unit.is_finite():
        places = constant(c, -int(unit.as_tuple().exponent))
    else:
        places = c.let(f"{operand(c, given['exp']).atom}.places()", t.INT)
    return _quantized(c, own, _ROUNDINGS[mode], places)


METHODS: dict[str, Callable[..., None]] = {
    "is_zero": lambda: None,
    "normalize": lambda: None,
    "quantize": lambda exp, rounding=None: None,
    "to_integral_value": lambda rounding=None: None,
}
"""The parameters of each method."""
