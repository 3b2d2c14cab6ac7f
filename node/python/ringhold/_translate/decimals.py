"""`Decimal`, which is text in Rust. `helpers.decimals` has the arithmetic."""

from __future__ import annotations

import contextlib
import decimal
from collections.abc import Callable
from dataclasses import replace

from .._schema import types as t
from .._schema.source import Unsupported
from . import texts
from .code import NOTHING, UNKNOWN, Code, Mismatch, Value
from .values import OVERFLOW, by_case, constant, integer, items_of, present, truth

BEYOND = "OverflowError: the decimal has too many digits, or is no finite number"
# In the order of `py_decimal_rescale`.
_MODES = [f"ROUND_{each}" for each in "HALF_EVEN HALF_UP HALF_DOWN UP DOWN CEILING FLOOR".split()]
_CALLS = {"+": "add({}, false)", "-": "add({}, true)", "*": "multiply({})", "/": "divide({})"}
_CALLS |= {"//": "split({}, false)", "%": "split({}, true)"}
_SIGNS = {"-": -1, "abs": 0, "+": 1}
_TRAPS = {decimal.DivisionByZero, decimal.InvalidOperation, decimal.Overflow}


def is_decimal(*values: Value) -> bool:
    return any(t.DECIMAL in value.type.members for value in values)


def _call(c: Code, call: str, of: t.Type = t.DECIMAL, cause: str = BEYOND) -> Value:
    context = decimal.getcontext()
    traps = {signal for signal, is_raised in context.traps.items() if is_raised} - {decimal.FloatOperation}
    if (context.prec, context.rounding, traps) != (t.DECIMAL_DIGITS, decimal.ROUND_HALF_EVEN, _TRAPS):
        raise Unsupported("a handler computes only in the default decimal context: leave it, and use `quantize`")
    return c.unwrap(f"py_decimal_{call}", of, cause)


def operand(c: Code, value: Value) -> Value:
    """Returns a variable with a decimal, or with an integer as a decimal."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: operand(c, member), t.DECIMAL)
    if value.type == t.DECIMAL:
        return c.typed(value)
    if not issubclass(value.type.python, int):
        raise Mismatch(f"cannot combine `Decimal` with `{value.type}`: use decimals or integers")
    if (value := integer(c, value)).constant is not UNKNOWN:
        return c.typed(constant(c, decimal.Decimal(value.constant)))
    return _call(c, f"store(py_decimal_of_int({value.code}))")


def _loaded(c: Code, value: Value) -> str:
    return _call(c, f"load({operand(c, value).code})", t.Simple(object, "Py_Decimal", "")).code


def make(c: Code, value: Value) -> Value:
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
    text = texts.variable(c, texts.method(c, value, "strip", []))
    read = c.temporary()
    c.emit(f"let {read} = py_decimal_read_{texts.capacity(text)}({text.code});")
    c.check(f"{read}.count != -2", "OverflowError: the text has too many digits, is not finite, or is not ASCII")
    c.require(f"{read}.count >= 0", "InvalidOperation: the text is no decimal", decimal.InvalidOperation)
    return _call(c, f"store({read})")


def binary(c: Code, op: str, left: Value, right: Value) -> Value:
    if op not in _CALLS:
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
            zeros = [f'{it.code} == "0"' for it, given in ((a, left), (b, right)) if is_decimal(given)]
            c.require(f"!({' && '.join(zeros)}) || {divides}", "ZeroDivisionError: division by zero")
        is_defined = divides if op == "%" else f"{divides} || {truth(c, a).code}"
        c.require(is_defined, "InvalidOperation: division by zero", decimal.InvalidOperation)
        c.require(divides, "DivisionByZero: division by zero", decimal.DivisionByZero)
    return _call(c, _CALLS[op].format(f"{a.code}, {b.code}"), t.DECIMAL_OR_ZERO if may_be_integers else t.DECIMAL)


def _may_be_integer(value: Value) -> bool:
    """A sum of no decimals is the integer 0 in CPython. Only a division tells it from `Decimal(0)`."""
    return any(isinstance(it, t.Int) or getattr(it, "takes_integers", False) for it in value.type.members)


def check_divisions(c: Code) -> None:
    """Refuses a function that may add an integer to the sum of no decimals, and divide the result."""
    if len(c.doubtful_operations) == 2:
        advice = "begin each sum of decimals with `Decimal(0)`"
        raise c.doubtful_operations[False].error(f"this may divide two integers in CPython: {advice}")


def signed(c: Code, how: str, value: Value) -> Value:
    return _call(c, f"signed({operand(c, value).code}, {_SIGNS[how]})")


def order(c: Code, op: str, a: Value, b: Value) -> Value:
    if any(issubclass(each.type.python, float) for each in (a, b)):
        raise Unsupported("cannot compare a `Decimal` with a float: write that as a `Decimal` too")
    sign = _call(c, f"compare({operand(c, a).code}, {operand(c, b).code})", t.INT)
    return Value(f"{sign.code} {op} 0", t.BOOL)


def whole(c: Code, value: Value, rounding: str) -> Value:
    return _call(c, f"whole({_loaded(c, value)}, {_MODES.index(rounding)})", t.INT, OVERFLOW)


def real(c: Code, value: Value) -> Value:
    return Value(_call(c, f"float({operand(c, value).code})", t.FLOAT).code, t.FLOAT, is_float=True)


def rounded(c: Code, value: Value, digits: Value) -> Value:
    return _call(c, f"quantize({operand(c, value).code}, 0i64.saturating_sub({digits.code}), 0)")


def text(c: Code, value: Value) -> Value:
    return _call(c, f"store({_loaded(c, value)})", t.Text(t.DECIMAL_BYTES))


def fixed(c: Code, value: Value, power: int, places: int, group: str) -> tuple[str, Value]:
    """Returns whether a decimal has a minus, and its digits without an exponent."""
    value = operand(c, value)
    digits = _call(c, f"fixed({value.code}, {power}, {places}, {ord(group or chr(0))})", t.Text(56))
    return f"{_loaded(c, value)}.is_negative", digits


def method(c: Code, value: Value, name: str, given: dict[str, Value]) -> Value:
    mode = given.get("rounding", NOTHING).constant or decimal.ROUND_HALF_EVEN
    if mode not in _MODES:
        raise Unsupported("`rounding` must be a constant other than `ROUND_05UP`: write one such as `ROUND_HALF_UP`")
    own = operand(c, value).code
    if name == "is_zero":
        return Value(f"!({truth(c, value).code})", t.BOOL)
    if name == "normalize":
        return _call(c, f"normalize({own})")
    if name == "to_integral_value":
        exponent = f"{_loaded(c, value)}.exponent.max(0)"
    elif isinstance(unit := given["exp"].constant, decimal.Decimal):
        exponent = str(unit.as_tuple().exponent)
    else:
        exponent = f"{_loaded(c, given['exp'])}.exponent"
    return _call(c, f"quantize({own}, {exponent}, {_MODES.index(mode)})")


METHODS: dict[str, Callable[..., None]] = {
    "is_zero": lambda: None,
    "normalize": lambda: None,
    "quantize": lambda exp, rounding=None: None,
    "to_integral_value": lambda rounding=None: None,
}
"""The parameters of each method."""


def check_argument(c: Code, value: Value) -> Value:
    """Faults if a client has sent other text for a decimal, which must not reach the state."""
    of = value.type
    if t.DECIMAL not in of.walk():
        return NOTHING
    if len(of.members) > 1:
        by_case(c, value, lambda member: check_argument(c, member), t.NONE)
    elif of == t.DECIMAL:
        c.check(f"py_decimal_load({value.code}).is_some()", "ValueError: an argument is no decimal of up to 28 digits")
    elif isinstance(of, t.Container):
        is_map = isinstance(of, t.Dict) and not t.is_listed(of)
        with c.block(f"for {(item := c.temporary())} in {value.atom}.{'values' if is_map else 'iter'}()"):
            check_argument(c, Value(f"{item}.1" if isinstance(of, t.Dict) and not is_map else f"(*{item})", of.item))
    else:
        for part in items_of(c, present(c, value)):
            check_argument(c, part)
    return NOTHING
