"""Refuses the columns of a batch whose rows may not line up.

A batch matches rows by position. A set has no positions, and pandas users expect rows to be matched by index.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Mapping, MappingView, Reversible, Set
from typing import Any, TypeVar

from .errors import MessageError

T = TypeVar("T")

_SET_ITERATOR = type(iter(set[int]()))

# The pandas index of each living array or list that was converted from a series, by the `id` of that array or list.
_inherited_indexes: dict[int, Any] = {}


class Rows(list[Any]):
    """A list that is known to be a column, and not one value. Unlike a `list`, it supports weak references."""


def is_unordered(value: object) -> bool:
    """The views of a dict and the ordered sets of other libraries are also a `Set`, but have an order."""
    return isinstance(value, Set | _SET_ITERATOR) and not isinstance(value, MappingView | Reversible)


def require_order(name: str, value: object, reason: str) -> None:
    """Raises `MessageError` for a set. `reason` explains why the order matters."""
    if is_unordered(value):
        text = f"cannot use a set as `{name}`: a set has no order, but {reason}. Pass a list in the intended order"
        raise MessageError(text, name, None, "a column with an order")


def require_same_index(columns: Mapping[str, object]) -> None:
    """Raises `MessageError` if pandas objects label their rows differently. Other columns have no labels."""
    indexes = {name: index for name, column in columns.items() if (index := _index_of(column)) is not None}
    if not indexes:
        return
    first, labels = next(iter(indexes.items()))
    for name, column in columns.items():
        differs = not indexes[name].equals(labels) if name in indexes else _is_reordered(column, labels)
        if differs:
            raise MessageError(
                f"cannot match the rows of `{first}` and `{name}`: their pandas indexes differ. Take both from one "
                "data frame, align them with `.reindex()`, or pass `.to_numpy()` to match them by position",
                name,
                None,
                f"a column with the index of `{first}`",
            )


def inherit_index(source: object, converted: T) -> T:
    """Returns `converted`. If that is a list or an array of the rows of a series, it keeps the index for the check."""
    index = _index_of(source)
    if index is None or converted is source or not isinstance(converted, list | sys.modules["numpy"].ndarray):
        return converted
    column: Any = Rows(converted) if isinstance(converted, list) else converted
    _inherited_indexes[id(column)] = index
    weakref.finalize(column, _inherited_indexes.pop, id(column))
    return column  # type: ignore[no-any-return]


def _index_of(column: object) -> Any:
    pandas = sys.modules.get("pandas")
    return column.index if pandas and isinstance(column, pandas.Series) else _inherited_indexes.get(id(column))


def _is_reordered(column: object, labels: Any) -> bool:
    """Recognizes `frame.index` beside a column of the sorted frame. An index with other labels is just values."""
    if not isinstance(column, sys.modules["pandas"].Index) or column.nlevels != labels.nlevels:
        return False
    return not column.equals(labels) and bool(column.isin(labels).all() and labels.isin(column).all())
