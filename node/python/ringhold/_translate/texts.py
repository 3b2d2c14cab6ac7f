"""Text, which is UTF-8 in Rust. Its bytes have the same order and the same substrings as Python's characters."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence

from .._schema import types as t
from .._schema.source import Unsupported
from . import sequences
from .code import UNKNOWN, Mismatch, Value, chained, operation, temporary
from .scope import Scope
from .values import append_text, by_case, by_member, check_length, constant, convert, integer, items_of, joined_text

# The result of `join` grows if it could be longer.
_JOINED_BYTES_MAX = 1024
_CHARACTER = t.Text(4)
_CASES = ("lower", "upper", "capitalize", "title", "casefold")
_DIGESTS: dict[str, tuple[str, t.Type]] = {
    "crc32": ("crc", t.INT),
    "md5": ("md_five", t.Text(32)),
    "sha1": ("sha_one", t.Text(40)),
    "sha256": ("sha_two", t.Text(64)),
}
_TESTS_OF_PARTS = {"in": "contains", "startswith": "starts_with", "endswith": "ends_with"}
_SIDES = {"strip": (True, True), "lstrip": (True, False), "rstrip": (False, True)}
# The methods in `library`, and the classes of their parameters.
_IN_LIBRARY: dict[str, tuple[type, ...]] = {
    **dict.fromkeys("count find index partition removeprefix removesuffix rfind rpartition".split(), (str,)),
    **dict.fromkeys(("ljust", "rjust"), (int, str)),
    **dict.fromkeys(("rsplit", "split"), (str, int)),
    "replace": (str, str, int),
    "splitlines": (),
    "zfill": (int,),
}
# The bits of `py_classes`. Each test has those that must not occur, and those of which one must.
_DIGIT, _UPPER, _LOWER, _SPACE, _OTHER, _NOT_ASCII = (1 << bit for bit in range(6))
_TESTS = {
    "isalnum": (_SPACE | _OTHER, _DIGIT | _UPPER | _LOWER),
    "isalpha": (_DIGIT | _SPACE | _OTHER, _UPPER | _LOWER),
    "islower": (_UPPER, _LOWER),
    "isspace": (_DIGIT | _UPPER | _LOWER | _OTHER, _SPACE),
    "isupper": (_LOWER, _UPPER),
} | dict.fromkeys(("isdecimal", "isdigit", "isnumeric"), (_UPPER | _LOWER | _SPACE | _OTHER, _DIGIT))


def as_text(c: Scope, value: Value) -> Value:
    """Turns the member of an enum that derives from `str` into its text."""
    is_enum = isinstance(value.type, t.Enum) and issubclass(value.type.cls, str)
    return by_member(c, value, lambda member: member.value) if is_enum else value


def _text(c: Scope, value: Value) -> Value:
    if len(value.type.members) > 1:
        return by_case(c, value, lambda member: _text(c, member))
    value = as_text(c, value)
    if not isinstance(value.type, t.Text):
        raise Mismatch(f"expected text, found `{value.type}`: write an f-string", value.type)
    return value


def variable(c: Scope, value: Value) -> Value:
    return c.typed(_text(c, value))


def _bytes(c: Scope, value: Value) -> tuple[str, str]:
    """Returns variables with the padded bytes of a text, and with their number."""
    text = variable(c, value)
    padded = c.let(f"{text.code}.padded_bytes()", t.List(t.Int("u8"), capacity(text)))
    return padded.code, c.let(f"{text.code}.len() as i64", t.INT).code


def capacity(value: Value) -> int:
    assert isinstance(value.type, t.Text)
    return value.type.size


def length(c: Scope, value: Value) -> Value:
    """Counts the bytes that begin a character."""
    if value.constant is not UNKNOWN:
        return constant(c, len(value.constant))
    if (value := _text(c, value)).type.grows:
        return c.let(f"{c.typed(value).code}.char_count() as i64", t.INT)
    padded, _ = _bytes(c, value)
    return c.let(f"{padded}.iter().filter(|byte| **byte != 0 && **byte >> 6 != 2).count() as i64", t.INT)


def joined(c: Scope, parts: Sequence[Value], of: t.Type | None = None) -> Value:
    """Concatenates texts. `of` is a smaller type that is known to suffice."""
    texts = [_text(c, part) for part in parts]
    if all(each.constant is not UNKNOWN for each in texts):
        return constant(c, "".join(each.constant for each in texts))
    of = of if isinstance(of, t.Text) else t.Text(t.capacity_for(sum(map(capacity, texts))))
    return texts[0].retyped(of) if of.grows and [it.type for it in texts] == [of] else joined_text(c, texts, of)[0]


def padded(c: Scope, text: Value, width: int, fill: str, *, is_left: bool) -> Value:
    """Like `ljust` or `rjust`. The constant width keeps the result's capacity small."""
    text, filler = variable(c, text), c.typed(constant(c, fill))
    made = c.let('""', t.Text(t.capacity_for(capacity(text) + width * capacity(filler))), mutable=True)
    steps = [
        f"let _ = {made.code}.push_str({text.code});",
        f"for _ in {length(c, text).code}..{width} {{ let _ = {made.code}.push_str({filler.code}); }}",
    ]
    for step in steps if is_left else reversed(steps):
        c.emit(step)
    return made


def _call(c: Scope, name: str, text: Value, of: t.Type, *arguments: object) -> Value:
    """Calls one of the `helpers`. The sizes of its texts are part of its name."""
    given = [variable(c, each) if isinstance(each, Value) else each for each in (text, *arguments)]
    sizes = [capacity(each) for each in given if isinstance(each, Value)]
    sizes += [of.size] if name == "cut" and isinstance(of, t.Text) else []
    codes = ", ".join(each.code if isinstance(each, Value) else str(each) for each in given)
    return c.let(f"{c.helper(name, *sizes)}({codes})", of)


def size(c: Scope, text: Value) -> Value:
    return c.let(f"{variable(c, text).code}.len() as i64", t.INT)


def cut(c: Scope, text: Value, start: Value, end: Value) -> Value:
    return _call(c, "cut", text, _text(c, text).type, start.code, end.code)


def find_bytes(c: Scope, text: Value, part: Value, start: Value) -> Value:
    return _call(c, "find", _beside(c, text, part), t.INT, _beside(c, part, text), start.code)


def _beside(c: Scope, text: Value, other: Value) -> Value:
    """Makes a text one that grows if the other does."""
    return convert(c, text, t.STRING) if (text := _text(c, text)).type.grows or _text(c, other).type.grows else text


def space_at(c: Scope, text: Value, offset: Value) -> Value:
    return _call(c, "space", text, t.INT, offset.code)


def byte_at(c: Scope, text: Value, offset: Value) -> Value:
    return c.let(f"{variable(c, text).code}.byte({offset.code}).unwrap_or(0) as i64", t.INT)


def is_printable(c: Scope, text: Value) -> Value:
    """Returns whether `repr` escapes nothing."""
    return _call(c, "is_printable", text, t.BOOL)


def digest(c: Scope, name: str, text: Value) -> Value:
    """Returns the `hexdigest()` of a hash from `hashlib`, or the CRC-32."""
    return _call(c, _DIGESTS[name][0], text, _DIGESTS[name][1])


def _between(c: Scope, text: Value, start: str, end: str, of: t.Type) -> Value:
    """Returns the characters between two positions."""
    return _call(c, "cut", text, of, *(_call(c, "offset", text, t.INT, each).code for each in (start, end)))


def _character(c: Scope, text: Value, at: str) -> Value:
    if not text.type.grows:
        return _between(c, text, at, f"{at} + 1", _CHARACTER)
    return _character_at(c, text, _call(c, "offset", text, t.INT, at))


def _character_at(c: Scope, text: Value, offset: Value) -> Value:
    return cut(c, text, offset, _call(c, "step", text, t.INT, offset.code, 1))


def characters(c: Scope, text: Value) -> Callable[[str], Value]:
    """Returns a function that reads the character at a position. A `String` is searched from the last position."""
    if not text.type.grows:
        return lambda at: _character(c, text, at)
    position, offset = (c.let("0", t.INT, mutable=True) for _ in range(2))

    def character(at: str) -> Value:
        found = _call(c, "step", text, t.INT, offset.code, f"({at}) - {position.code}")
        c.emit(f"{offset.code} = {found.code}; {position.code} = {at};")
        return _character_at(c, text, found)

    return character


def subscript(c: Scope, text: Value, index: Value) -> Value:
    text = c.hold(_text(c, text))
    count = length(c, text)
    at = sequences.from_end(c, index, count)
    c.require(f"{at} >= 0 && {at} < {count.atom}", IndexError, "string index out of range")
    return _character(c, text, at)


def sliced(c: Scope, text: Value, start: Value, stop: Value, step: Value) -> Value:
    text = c.hold(_text(c, text))
    first, end = sequences.bounds(c, length(c, text), start, stop)
    if not (adapter := sequences.stepping(start, stop, step)):
        return _between(c, text, first, end, text.type)
    made, character = c.let('""', text.type, mutable=True), characters(c, text)
    with c.block(f"for {(at := c.temporary())} in ({first}..{end}){adapter}"):
        c.emit(f"let _ = {made.code}.push_str({character(at).code});")
    return made


def _join(c: Scope, separator: Value, items: Value) -> Value:
    items, separator = sequences.indexable(c, items), c.typed(separator)
    if (of := sequences.type_of(items)).item == t.HOLE:
        return constant(c, "")
    name, at = c.temporary(), c.temporary()
    with c.aside() as lines, c.block(f"for {at} in 0i64..{sequences.length(c, items).atom}"):
        item = c.typed(_text(c, sequences.load(c, items, at)))
        most = of.size * (capacity(item) + capacity(separator))
        made = t.Text(t.capacity_for(most, _JOINED_BYTES_MAX))
        append_text(c, temporary(name, made), separator, f"{at} > 0")
        append_text(c, temporary(name, made), item)
    c.emit(f'let mut {name}: {made.rust} = "";')
    c.lines += lines
    return temporary(name, made)


def _test(c: Scope, text: Value, name: str) -> Value:
    forbidden, required = _TESTS[name]
    found = _call(c, "classes", text, t.INT).code
    c.check(f"{found} & {forbidden} != 0 || {found} & {_NOT_ASCII} == 0", f"ValueError: `{name}` knows only ASCII")
    return c.pure(operation("{0} & {1} == 0 && {0} & {2} != 0", t.BOOL, found, forbidden, required))


def order(c: Scope, op: str, a: Value, b: Value) -> Value:
    a, b = _text(c, a), _text(c, b)
    if a.type.grows or b.type.grows:
        # Only a `String` can be compared with any other text.
        a, op, b = (a, op, b) if a.type.grows else (b, op.translate(str.maketrans("<>", "><")), a)
        return c.pure(operation("{} {} {}", t.BOOL, a, op, b if b.constant is not UNKNOWN else c.typed(b)))
    (left, left_length), (right, right_length) = _bytes(c, a), _bytes(c, b)
    common = c.let(f"{left_length}.min({right_length})", t.INT).code
    at = c.let("0", t.INT, mutable=True).code
    c.emit(f"while {at} < {common} && {left}[{at}] == {right}[{at}] {{ {at} += 1; }}")
    by_byte, by_length = f"{left}[{at}] {op} {right}[{at}]", f"{left_length} {op} {right_length}"
    return c.let(f"if {at} < {common} {{ {by_byte} }} else {{ {by_length} }}", t.BOOL)


def has(c: Scope, text: Value, part: Value, where: str = "in") -> Value:
    """Translates `in`, `startswith` or `endswith`."""
    part = _text(c, part)
    if (text := _beside(c, text, part)).type.grows:
        return c.let(f"{c.typed(text).code}.{_TESTS_OF_PARTS[where]}({c.typed(part).code})", t.BOOL)
    (whole, whole_length), (wanted, count) = _bytes(c, text), _bytes(c, part)
    last, start, at = c.let(f"{whole_length} - {count}", t.INT).code, c.temporary(), c.temporary()
    is_there = f"(0i64..{count}).all(|{at}| {whole}[{start} + {at}] == {wanted}[{at}])"
    if where == "in":
        return c.let(f"(0i64..{last} + 1).any(|{start}| {is_there})", t.BOOL)
    c.emit(f"let {start}: i64 = {'0' if where == 'startswith' else last};")
    return c.let(f"{last} >= 0 && {is_there}", t.BOOL)


def method(c: Scope, text: Value, name: str, arguments: list[Value]) -> Value:
    text = _text(c, text)
    if all(each.constant is not UNKNOWN for each in (text, *arguments)) and name in (*_CASES, *_SIDES, "join"):
        given = [each.constant for each in arguments]
        try:
            check_length(len(text.constant) * len(given[0]) if name == "join" and given else 0)
            return constant(c, getattr(text.constant, name)(*given))
        except TypeError as error:
            raise Mismatch(f"cannot call `{name}`: {error}") from None
    match arguments:
        case [part] if name in ("startswith", "endswith"):
            parts = items_of(c, c.hold(part)) if isinstance(part.type, t.Tuple) else arguments
            return c.pure(chained("||", [has(c, text, each, name) for each in parts] or [constant(c, False)]))
        case [items] if name == "join":
            return _join(c, text, items)
        case [] if name in _SIDES:
            return _call(c, "strip", text, text.type, *(str(side).lower() for side in _SIDES[name]))
        case [characters] if name in _SIDES:
            return c.library("strip_characters", text, _text(c, characters), *(constant(c, x) for x in _SIDES[name]))
        case [] if name in _CASES:
            changed = _call(c, "case", text, t.Option(t.Tuple((text.type, t.BOOL))), _CASES.index(name), "false")
            cause = f"ValueError: `{name}` knows only the letters of Latin-1"
            return c.let(f"{c.unwrap(changed.code, changed.type.parts[0], cause).code}.0", text.type)
        case [] if name in _TESTS:
            return _test(c, text, name)
        case [] if name == "isascii":
            return c.pure(operation("{} & {} == 0", t.BOOL, _call(c, "classes", text, t.INT), _NOT_ASCII))
        case [first, *most] if name in ("rsplit", "split") and first.type == t.NONE:
            return c.library(name, text, first, *(integer(c, each) for each in most))
        case _ if name in _IN_LIBRARY:
            pairs = itertools.zip_longest(arguments, _IN_LIBRARY[name][: len(arguments)])
            given = [it if cls is None else (integer if cls is int else _text)(c, it) for it, cls in pairs]
            return c.library(name, text, *given)
    if name == "encode":
        raise Unsupported(
            "a handler has no `bytes`: write `encode()` only inside `len`, `crc32`, `md5`, `sha1` or `sha256`"
        )
    known = ", ".join(f"`{each}`" for each in ("strip", "lower", "upper", "split", "join", "replace", "startswith"))
    raise Mismatch(f"this call of `{name}` is not supported: text has {known} and similar methods in a handler")
