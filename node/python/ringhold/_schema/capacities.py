"""Decides whether declared sizes fit into the messages of a GPU."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from . import types as t

# The largest payload on a GPU, less a tag, a timer or an asker, and the trailer of a forwarded ask or an event.
_FIELD_BYTES_MAX = 3036 - 8 - 16 - 12


def fits(of: t.Type, key: t.Type) -> bool:
    """Returns whether the declared part of a reply fits into the largest slot of a GPU."""
    return layout(of)[0] <= _FIELD_BYTES_MAX - (0 if key == t.U64 else _padded(layout(key)[0], 8))


def fitted(of: t.Type, key: t.Type) -> t.Type:
    """Returns the type of an inferred result. If its computed capacities would keep it off a GPU, it grows instead."""
    return of if fits(of, key) else _growing(of)


def _growing(of: t.Type) -> t.Type:
    if not t.is_declared_record(of):
        of = of.with_parts([_growing(part) for part in of.parts])
    return replace(of, size=t.GROWS) if isinstance(of, t.Text | t.Vector | t.Set | t.Dict) else of


def layout(of: t.Type) -> tuple[int, int]:
    """Returns the size and the alignment in bytes, as `kernels/compiler/src/layout.rs` computes them."""
    match of:
        case _ if of.grows:
            return 16, 8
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
