"""Batches: recognizing columns, and the replies to many asks."""

from __future__ import annotations

import array
import operator
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple, overload

from . import _native
from ._values import Record

if TYPE_CHECKING:
    from numpy.typing import NDArray


class Column(NamedTuple):
    """A value for each row, as the native module takes it."""

    array: object
    """It is read in place if it has the buffer protocol or Arrow's C interface, and its type allows that."""
    to_list: Callable[[], list[Any]]
    """Otherwise this converts it."""
    may_be_value: bool = False
    """It is one value for all rows if the field's type takes it as a whole, as `[i32; 2]` takes `[1, 2]`."""


class Replies:
    """The answers of `ask_many`, in the order of its keys."""

    def __init__(self, answers: _native.Answers) -> None:
        self._answers = answers

    def __len__(self) -> int:
        return len(self._answers)

    def __getitem__(self, row: int) -> Any:
        """Returns the reply of a row as `ask` does, or raises its error."""
        row, rows = operator.index(row), len(self)
        if not -rows <= row < rows:
            raise IndexError(f"there is no row {row} in {rows} replies")
        return self._answers.reply(row % rows)

    def __iter__(self) -> Iterator[Any]:
        return map(self._answers.reply, range(len(self)))

    def __repr__(self) -> str:
        tags = memoryview(self._answers.tags).cast("i").tolist()
        counts = [(tags.count(tag), kind) for tag, kind in enumerate(self._answers.kinds)]
        shown = [f"{count} {kind}" for count, kind in [*counts, (tags.count(-1), "failed")] if count]
        return f"<Replies: {', '.join(shown) or 'none'}>"

    @cached_property
    def errors(self) -> dict[int, Exception]:
        """The exception of each row that has no reply."""
        return self._answers.errors()

    @cached_property
    def kind(self) -> NDArray[Any]:
        """The name of each row's reply, as a NumPy array. It is `""` in rows that have none."""
        numpy = _numpy()
        kinds: NDArray[Any] = numpy.array([*self._answers.kinds, ""])[numpy.frombuffer(self._answers.tags, "i4")]
        return kinds

    def array(self, kind: str | type, /) -> NDArray[Any]:
        """Returns the fields of one kind of reply as a read-only structured NumPy array, without a copy.

        It has a row for each key. Rows of another kind, and rows that failed, are zeros.
        """
        numpy = _numpy()
        memory, dtype = self._answers.variant(kind if isinstance(kind, str) else kind.__name__)
        fields: NDArray[Any] = numpy.frombuffer(memory, dtype) if len(memory) else numpy.zeros(len(self), dtype)
        fields.flags.writeable = False
        return fields


def prepare(actors: _native.ActorType, keys: Any, message: object, frame: Any, fields: dict[str, Any]) -> _native.Batch:
    """Makes the batch of a call. `fields` have priority over the columns of `frame`."""
    if frame is not None:
        if not isinstance(message, str):
            raise TypeError("a frame supplies the fields of a message that is given by its name")
        present = _column_names(frame)
        for name in _native.field_names(actors, message):
            if name not in fields and f"{name}_" not in fields:
                fields.update({column: frame[column] for column in (name, f"{name}_") if column in present})
    columns = {name: column for name, value in fields.items() if (column := _column(value))}
    return _native.Batch(actors, _keys(keys), message, fields, list(columns.items()))


@overload
def hashed(text: str, /) -> int: ...
@overload
def hashed(text: Any, /) -> Any: ...
def hashed(text: Any, /) -> Any:
    """Returns the key for text of any length: its 64-bit FNV-1a hash, as `hash:TEXT` on the command line.

    For a column of texts it returns a NumPy array of keys, or a list if NumPy is not installed.
    """
    column = _keys(text)
    if not isinstance(column, Column):
        return _native.hashed(text)
    keys = _native.hash_column(column)
    try:
        return _numpy().frombuffer(keys, "u8").copy()
    except ImportError:
        return memoryview(keys).cast("Q").tolist()


def _keys(keys: Any) -> Any:
    """Returns the column of any iterable of keys, or the one key."""
    if isinstance(keys, str | bytes | bytearray) or getattr(keys, "ndim", None) == 0:
        return keys
    return _column(keys) or (_column(list(keys)) if isinstance(keys, Iterable) else keys)


def _column(value: Any) -> Column | None:
    """Returns `None` for a scalar value."""
    # A library that the program has not imported cannot have made the value.
    numpy, pandas = sys.modules.get("numpy"), sys.modules.get("pandas")
    if isinstance(value, list | range):
        return Column(value, lambda: list(value), may_be_value=True)
    if isinstance(value, array.array | memoryview):
        return Column(value, value.tolist, may_be_value=True)
    if numpy and isinstance(value, numpy.ndarray):
        return _of_numpy(value) if value.ndim else None
    if pandas and isinstance(value, pandas.Series | pandas.Index | pandas.api.extensions.ExtensionArray):
        return _of_pandas(pandas.Series(value, copy=False))
    # A frame has `columns`, and a reader of Arrow's tables a `schema`. So may a struct of the actor.
    if not isinstance(value, Record) and (hasattr(type(value), "columns") or hasattr(type(value), "schema")):
        raise TypeError(f"expected one column, found a {type(value).__name__}: choose one, as in frame['id']")
    if hasattr(value, "__arrow_c_array__") or hasattr(value, "__arrow_c_stream__"):
        return Column(value, getattr(value, "to_pylist", None) or getattr(value, "to_list", lambda: list(value)))
    return None


def _of_numpy(values: Any) -> Column:
    if values.dtype.kind in "mM":
        # `tolist` would turn some times into plain numbers.
        return Column(None, lambda: list(values))
    # The buffer of a masked array does not show its mask.
    return Column(None, values.tolist) if hasattr(values, "mask") else Column(values, values.tolist, may_be_value=True)


def _of_pandas(series: Any) -> Column:
    if isinstance(series.dtype, _numpy().dtype) and series.dtype.kind != "O":
        return _of_numpy(series.to_numpy())._replace(may_be_value=False)
    # pandas exports its own types through PyArrow: periods as plain numbers, and sparse columns not at all.
    held = getattr(series.dtype, "categories", series).dtype.name
    is_exported = series.dtype != object and "pyarrow" in sys.modules and not held.startswith(("period", "Sparse"))
    return Column(series if is_exported else None, lambda: series.to_numpy(object, na_value=None).tolist())


def _column_names(frame: Any) -> Any:
    if isinstance(frame, Mapping):
        return frame
    if hasattr(type(frame), "column_names"):
        return frame.column_names
    if hasattr(frame, "columns"):
        return frame.columns
    if names := getattr(getattr(frame, "dtype", None), "names", None):
        return names
    raise TypeError(
        f"the third argument must be a data frame, an Arrow table, a structured array or a dict, not "
        f"{type(frame).__name__}: pass a single column by the name of its field"
    )


def _numpy() -> Any:
    try:
        import numpy
    except ImportError as error:
        raise ImportError("arrays of replies need NumPy: pip install 'ringhold[numpy]'") from error
    return numpy
