"""The capacities of text and collections that declare no size."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from . import types as t

TEXT_BYTES = 64
LONG_TEXT_BYTES = 256
"""For results and variables."""
ENTRIES = 64
NESTED_ENTRIES = 16
"""For a collection inside another or inside a record, where capacities multiply."""
UNNAMED = "OverflowError: the value exceeds its default capacity"

# The largest payload on a GPU, less a tag.
_SLOT_BYTES = 3036 - 8
# That leaves room for a timer or an asker in the message, and for the trailer of a forwarded ask or an event.
_FIELD_BYTES_MAX = _SLOT_BYTES - 16 - 12
_GROWTH = 4


def defaults_in(of: t.Type) -> Iterator[t.Text | t.Container]:
    """Yields the parts with a default capacity, except those in records."""
    if isinstance(of, t.Text | t.Container) and of.full:
        yield of
    if not t.is_declared_record(of):
        for part in of.parts:
            yield from defaults_in(part)


def _mapped(of: t.Type, change: Callable[[t.Text | t.Container], t.Type]) -> t.Type:
    """Changes the parts with a default capacity. A record has the same capacities wherever it is used."""
    if not t.is_declared_record(of):
        of = of.with_parts([_mapped(part, change) for part in of.parts])
    return change(of) if isinstance(of, t.Text | t.Container) and of.full else of


def named(of: t.Type, subject: str) -> t.Type:
    """Gives each default capacity the cause of the fault that exceeding it raises."""

    def with_cause(part: t.Text | t.Container) -> t.Type:
        def enlarged(other: t.Text | t.Container) -> t.Type:
            is_same = other.python is part.python and len([*other.walk()]) == len([*part.walk()])
            return replace(other, size=_GROWTH * max(other.size, 16), full="") if is_same else other

        is_whole = any(part == member for member in of.members)
        what = subject if is_whole else f"a {part.python.__name__} in {subject}"
        advice = f"(the default): declare `{_mapped(of, enlarged)}`"
        if isinstance(part, t.Text):
            return replace(part, full=f"ValueError: {what} is longer than {part.size} bytes {advice}")
        return replace(part, full=f"OverflowError: {what} is full, with {part.size} entries {advice}")

    return _mapped(of, with_cause)


def resized(of: t.Type, entries: int) -> t.Type:
    """Returns the type for a result or a variable, whose text is longer and whose outer collection has this size."""
    if isinstance(of, t.Option | t.Union | t.Tuple):
        return of if isinstance(of, t.Tuple) else of.with_parts([resized(part, entries) for part in of.parts])
    if isinstance(of, t.Text | t.Container) and of.full:
        return replace(of, size=LONG_TEXT_BYTES if isinstance(of, t.Text) else entries)
    return of


def as_defaults(of: t.Type) -> t.Type:
    """Lets the collections of an inferred type shrink, as if they had no declared size."""
    if not t.is_declared_record(of):
        of = of.with_parts([as_defaults(part) for part in of.parts])
    return replace(of, full=of.full or of.overflow) if isinstance(of, t.Vector | t.Set | t.Dict) else of


def fits(fields: Sequence[t.Type], key: t.Type) -> bool:
    """Returns whether a message or a reply fits into the largest slot of a GPU."""
    room = _FIELD_BYTES_MAX - (0 if key == t.U64 else _padded(layout(key)[0], 8))
    return _struct([layout(of) for of in fields])[0] <= room


def fitted(fields: Sequence[t.Type], key: t.Type) -> list[t.Type]:
    """Shrinks the collections of a message or a reply until it fits into the largest slot, so that it runs on a GPU.

    If it cannot fit, it keeps its capacities.
    """

    def limited(part: t.Text | t.Container) -> t.Type:
        if isinstance(part, t.Text) or part.size <= entries:
            return part
        cause = f"a message holds only {entries} of these entries: send fewer, or declare shorter text in them"
        return replace(part, size=entries, full=f"OverflowError: {cause}")

    for entries in range(ENTRIES, 0, -1):  # noqa: B007
        smaller = [_mapped(of, limited) for of in fields]
        if fits(smaller, key):
            return smaller
    return smaller if _struct([layout(of) for of in smaller])[0] <= _SLOT_BYTES else list(fields)


def layout(of: t.Type) -> tuple[int, int]:
    """Returns the size and the alignment in bytes, as `kernels/compiler/src/layout.rs` computes them."""
    match of:
        case t.Int(name):
            return int(name[1:]) // 8, int(name[1:]) // 8
        case t.Text(size):
            return size, 1
        case t.DECIMAL:
            return 16, 8
        case t.List(item, size):
            return _array(item, size)
        case t.Dict(item, size, key):
            return _struct([(4, 4), _array(key, size), _array(item, size)])
        case t.Set(item, size):
            return _struct([(4, 4), _array(item, size)])
        case t.Container(item, size):
            return _struct([(8, 4), _array(item, size)])
        case t.Option() | t.Union():
            sizes, alignments = zip(*map(layout, of.parts), strict=True)
            return _struct([(4, 4), (max(sizes), max(alignments))])
        case t.Record() | t.Tuple() if of.parts:
            return _struct([layout(part) for part in of.parts])
        case t.Named():
            return 4, 4
        case t.Asker() | t.UUID | t.TIMER:
            return 16, 8
    return (1, 1) if of == t.BOOL else (8, 8)


def _array(item: t.Type, length: int) -> tuple[int, int]:
    size, alignment = layout(item)
    return size * length, alignment


def _struct(fields: Sequence[tuple[int, int]]) -> tuple[int, int]:
    end = 0
    for size, alignment in fields:
        end = _padded(end, alignment) + size
    widest = max((alignment for _, alignment in fields), default=1)
    return _padded(end, widest), widest


def _padded(size: int, alignment: int) -> int:
    return -(-size // alignment) * alignment
