"""Text, which is UTF-8 in Rust. Its bytes have the same order and the same substrings as Python's characters."""

from __future__ import annotations

from collections.abc import Sequence

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from .code import UNKNOWN, Code, Mismatch, Value
from .values import by_case, constant, convert, items_of, joined_text, make_list

_DIGITS_MAX = 20
_METHODS = "text has only `startswith` and `endswith` in a handler: prepare it in the client"


def _text(c: Code, value: Value) -> Value:
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: _text(c, member))
    if not isinstance(value.type, t.Text):
        raise Mismatch(f"expected text, found `{value.type}`: write an f-string")
    return value


def _bytes(c: Code, value: Value) -> tuple[str, str]:
    """Returns variables with the padded bytes of a text, and with their number."""
    text = c.typed(_text(c, value))
    padded = c.let(f"{text.code}.padded_bytes()", t.List(t.Int("u8"), _size(text)))
    return padded.code, c.let(f"{text.code}.len() as i64", t.INT).code


def _size(value: Value) -> int:
    assert isinstance(value.type, t.Text)
    return value.type.size


def length(c: Code, value: Value) -> Value:
    """Counts the bytes that begin a character."""
    if value.constant is not UNKNOWN:
        return constant(c, len(value.constant))
    padded, _ = _bytes(c, value)
    return c.let(f"{padded}.iter().filter(|byte| **byte != 0 && **byte >> 6 != 2).count() as i64", t.INT)


def joined(c: Code, parts: Sequence[Value]) -> Value:
    texts = [_text(c, part) for part in parts]
    if all(each.constant is not UNKNOWN for each in texts):
        return constant(c, "".join(each.constant for each in texts))
    if (size := sum(map(_size, texts))) > hints.ITEMS_MAX:
        raise Unsupported(f"this text can exceed {hints.ITEMS_MAX:,} bytes: join shorter ones")
    return joined_text(c, texts, t.Text(size))[0]


def formatted(c: Code, value: Value) -> Value:
    """Translates `str(value)`, and a field of an f-string."""
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: formatted(c, member))
    if isinstance(value.type, t.Text):
        return value
    if value.type == t.NONE:
        return constant(c, "None")
    if value.type == t.BOOL:
        return c.let(f'if {value.atom} {{ "True" }} else {{ "False" }}', t.Text(len("False")))
    if not isinstance(value.type, t.Int):
        # Unlike a mismatch, this also refuses a union that has such a member.
        raise Unsupported(f"cannot format `{value.type}`: format an integer, or the `.name` of an enum")
    return _decimal(c, c.hold(value), value.type)


def _decimal(c: Code, value: Value, of: t.Int) -> Value:
    digits = make_list([constant(c, digit) for digit in "0123456789"])
    table = c.module.constant(convert(c, digits, digits.type).code, digits.type)
    made, is_signed = c.let('""', t.Text(_DIGITS_MAX), mutable=True), of.range.start < 0
    if is_signed:
        c.emit(f'if {value.atom} < 0 {{ {made.code} = "-"; }}')
    size = c.let(f"{value.atom}{'.unsigned_abs()' * is_signed} as u64", t.U64).code
    unit = c.let("1", t.U64, mutable=True).code
    c.emit(f"while {size} / {unit} >= 10 {{ {unit} *= 10; }}")
    c.emit(f"while {unit} > 0 {{ let _ = {made.code}.push_str({table}[{size} / {unit} % 10]); {unit} /= 10; }}")
    return made


def order(c: Code, op: str, a: Value, b: Value) -> Value:
    (left, left_length), (right, right_length) = _bytes(c, a), _bytes(c, b)
    common = c.let(f"{left_length}.min({right_length})", t.INT).code
    at = c.let("0", t.INT, mutable=True).code
    c.emit(f"while {at} < {common} && {left}[{at}] == {right}[{at}] {{ {at} += 1; }}")
    by_byte, by_length = f"{left}[{at}] {op} {right}[{at}]", f"{left_length} {op} {right_length}"
    return c.let(f"if {at} < {common} {{ {by_byte} }} else {{ {by_length} }}", t.BOOL)


def has(c: Code, text: Value, part: Value, where: str = "in") -> Value:
    """Translates `in`, `startswith` or `endswith`."""
    (whole, whole_length), (wanted, count) = _bytes(c, text), _bytes(c, part)
    last, start, at = c.let(f"{whole_length} - {count}", t.INT).code, c.temporary(), c.temporary()
    is_there = f"(0i64..{count}).all(|{at}| {whole}[{start} + {at}] == {wanted}[{at}])"
    if where == "in":
        return c.let(f"(0i64..{last} + 1).any(|{start}| {is_there})", t.BOOL)
    c.emit(f"let {start}: i64 = {'0' if where == 'startswith' else last};")
    return c.let(f"{last} >= 0 && {is_there}", t.BOOL)


def method(c: Code, text: Value, name: str, arguments: list[Value]) -> Value:
    if name not in ("startswith", "endswith") or len(arguments) != 1:
        raise Mismatch(f"this call of `{name}` is not supported: {_METHODS}")
    parts = items_of(c, c.hold(arguments[0])) if isinstance(arguments[0].type, t.Tuple) else arguments
    return c.pure(" || ".join([has(c, text, part, name).code for part in parts]) or "false", t.BOOL)
