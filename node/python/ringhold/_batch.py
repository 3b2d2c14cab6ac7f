"""Batches: recognizes the columns among the arguments of a call."""

from __future__ import annotations

import array
import asyncio
import operator
import sys
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, overload

from . import _alignment, _frames, _native
from ._frames import ColumnName
from ._values import Record
from .errors import MessageError

# Arrow's letters for NumPy's time units.
_TIME_UNITS = {"s": "s", "ms": "m", "us": "u", "ns": "n"}


class Column(NamedTuple):
    """A value for each row, as the native module takes it."""

    array: object
    """It is read in place if it has the buffer protocol or Arrow's C interface, and its type allows that."""
    to_list: Callable[[], list[Any]]
    """Otherwise this converts it."""
    may_be_value: bool = False
    """It is one value for all rows if the field's type takes it as a whole, as `[i32; 2]` takes `[1, 2]`."""
    time_format: str | None = None
    """The Arrow type of the times that `array` has as integers. NumPy's times do not have the buffer protocol."""


DEFAULT = object()
"""As the value of a field, it leaves the field out even if a frame has such a column."""


class Order(NamedTuple):
    """The use that a call makes of the order of its rows, apart from matching its columns."""

    reason: str
    """Why the keys need an order, for an error."""
    offsets: object = None
    """A producer's offsets, as they were given."""


def prepare(
    actors: _native.ActorType,
    keys: Any,
    message: object,
    frame: Any,
    fields: dict[str, Any],
    order: Order | None = None,
) -> _native.Batch:
    """Makes the batch of a call. `fields` have priority over the columns of `frame`."""
    return prepare_with_keys(actors, keys, message, frame, fields, order)[0]


def prepare_with_keys(
    actors: _native.ActorType, keys: Any, message: object, frame: Any, fields: dict[str, Any], order: Order | None
) -> tuple[_native.Batch, Any]:
    """Like `prepare`, and also returns the column of keys, or the one key."""
    absent: list[str] = []
    named = [value.name for value in (keys, *fields.values()) if isinstance(value, ColumnName)]
    if frame is not None:
        if not isinstance(message, str):
            raise TypeError("a frame supplies the fields of a message that is given by its name")
        missing = [name for name in _native.field_names(actors, message) if not {name, f"{name}_"} & fields.keys()]
        spellings = [spelling for name in missing for spelling in (name, f"{name}_")]
        found = _frames.read(frame, named, spellings)
        keys, fields = _resolved(keys, found), {name: _resolved(value, found) for name, value in fields.items()}
        fields |= {name: found[name] for name in spellings if name in found}
        absent = [name for name in missing if not {name, f"{name}_"} & found.keys()]
    elif named:
        raise TypeError(f"column({named[0]!r}) needs a frame: pass one as the third argument")
    fields = {name: value for name, value in fields.items() if value is not DEFAULT}
    columns = {name: column for name, value in fields.items() if (column := column_of(value))}
    if order:
        _alignment.require_order("keys", keys, order.reason)
    key_column = _keys(keys)
    batch = _native.Batch(actors, key_column, message, fields, list(columns.items()))
    if absent:
        # The column of a field with a default may be misspelt.
        raise MessageError(f"the frame has no `{absent[0]}`: add that column, or pass the field as a keyword")
    if _alignment.is_unordered(keys) and (name := _field_with_rows(actors, message, fields, columns)):
        _alignment.require_order("keys", keys, f"the rows of `{name}` are matched with the keys by position")
    # A field may be named `keys` or `offsets`.
    labelled = {f"{message}.{name}": fields[name] for name in columns}
    _alignment.require_same_index({"keys": keys, **labelled, "offsets": order.offsets if order else None})
    return batch, key_column


def _field_with_rows(
    actors: _native.ActorType, message: object, fields: dict[str, Any], columns: dict[str, Column]
) -> str | None:
    """Returns the path of a field of a valid batch that has a value for each row, unless all fields are constant."""
    for name, column in columns.items():
        if not column.may_be_value:
            return f"{message}.{name}"
    try:
        # The native module decides whether a list is one value. Only such a list is valid in a batch without keys.
        _native.Batch(actors, column_of([]), message, fields, list(columns.items()))
    except MessageError as error:
        return error.path
    return None


def offsets(value: Any) -> Any:
    """Returns the column of a producer's offsets, or the first of consecutive ones."""
    _alignment.require_order("offsets", value, "offsets are matched with the keys by position")
    return column_of(value) or offset(value)


def offset(value: Any) -> int:
    if (number := operator.index(value)) not in range(2**64):
        raise ValueError(f"an offset is a non-negative integer of 64 bits, not {number}")
    return number


async def prepare_aside(
    actors: _native.ActorType,
    keys: Any,
    message: object,
    frame: Any,
    fields: dict[str, Any],
    order: Order | None = None,
) -> _native.Batch:
    """Like `prepare`, but reads a lazy frame without holding up the event loop."""
    if _frames.is_lazy(frame):
        return await asyncio.to_thread(prepare, actors, keys, message, frame, fields, order)
    return prepare(actors, keys, message, frame, fields, order)


def _resolved(value: Any, columns: dict[str, Any]) -> Any:
    if not isinstance(value, ColumnName):
        return value
    return hashed(columns[value.name]) if value.is_hashed else columns[value.name]


@overload
def hashed(text: str, /) -> int: ...
@overload
def hashed(text: Any, /) -> Any: ...
def hashed(text: Any, /) -> Any:
    """Returns the key for text of any length: its 64-bit FNV-1a hash, as `hash:TEXT` on the command line.

    For a column of texts it returns a NumPy array of keys, or a list if NumPy is not installed.
    """
    if isinstance(text, ColumnName):
        return ColumnName(text.name, is_hashed=True)
    _alignment.require_order("text", text, "`hashed` returns its keys by position")
    column = _keys(text)
    if not isinstance(column, Column):
        return _native.hashed(text.decode() if isinstance(text, bytes) else text)
    keys = _native.hash_column(column)
    try:
        return _alignment.inherit_index(text, import_numpy().frombuffer(keys, "u8").copy())
    except ImportError:
        return memoryview(keys).cast("Q").tolist()


def _keys(keys: Any) -> Any:
    """Returns the column of any iterable of keys, or the one key."""
    if isinstance(keys, str | bytes | bytearray) or getattr(keys, "ndim", None) == 0:
        return keys
    return column_of(keys) or (column_of(list(keys)) if isinstance(keys, Iterable) else keys)


def column_of(value: Any) -> Column | None:
    """Returns `None` for a scalar value."""
    # A library that the program has not imported cannot have made the value.
    numpy, pandas = sys.modules.get("numpy"), sys.modules.get("pandas")
    if isinstance(value, list | range):
        return Column(value, lambda: list(value), may_be_value=not isinstance(value, _alignment.Rows))
    if isinstance(value, array.array | memoryview):
        return Column(value, value.tolist, may_be_value=True)
    if numpy and isinstance(value, numpy.ndarray):
        return _of_numpy(value) if value.ndim else None
    if pandas and isinstance(value, pandas.Series | pandas.Index | pandas.api.extensions.ExtensionArray):
        return _of_pandas(pandas.Series(value, copy=False))
    # A struct of the actor may have fields with any names.
    if not isinstance(value, Record) and _is_frame(type(value)):
        raise TypeError(
            f"expected one column, found a {type(value).__name__}: pass it as the third argument, and choose a column "
            "with ringhold.column('id')"
        )
    if hasattr(value, "__arrow_c_array__") or hasattr(value, "__arrow_c_stream__"):
        return Column(value, getattr(value, "to_pylist", None) or getattr(value, "to_list", lambda: list(value)))
    return None


def _is_frame(kind: type) -> bool:
    """A reader of Arrow's tables has a `schema`, but so does an array of nanoarrow."""
    return hasattr(kind, "columns") or (hasattr(kind, "schema") and not hasattr(kind, "__arrow_c_array__"))


def _of_numpy(values: Any, zone: str = "UTC") -> Column:
    """NumPy's times count from 1970 in UTC. `zone` is the zone that they were shown in, or empty for local times."""
    numpy = import_numpy()
    if not values.dtype.isnative:
        values = values.astype(values.dtype.newbyteorder("="))
    if hasattr(values, "mask"):
        # The buffer of a masked array does not show its mask.
        if numpy.ma.is_masked(values) or values.dtype.names:
            return Column(None, lambda: _to_list(values))
        return _of_numpy(values.data)._replace(may_be_value=False)
    if values.dtype.kind not in "mM":
        return Column(values, lambda: _to_list(values), may_be_value=True)
    if numpy.datetime_data(values.dtype)[0] in ("W", "D", "h", "m"):
        values = values.astype(f"{values.dtype.kind}8[s]")
    unit, count = numpy.datetime_data(values.dtype)
    if unit not in _TIME_UNITS or count != 1:
        return Column(None, lambda: _to_list(values))
    time_format = f"ts{_TIME_UNITS[unit]}:{zone}" if values.dtype.kind == "M" else f"tD{_TIME_UNITS[unit]}"
    return Column(values.view("i8"), lambda: _to_list(values), time_format=time_format)


def _to_list(values: Any) -> list[Any]:
    """Keeps times and narrow floats as NumPy's scalars, because `tolist` would lose their unit or their precision."""
    if values.dtype.kind in "mM" or (values.dtype.kind == "f" and values.dtype.itemsize < 8):
        masked = import_numpy().ma.masked
        return [_to_list(value) if values.ndim > 1 else None if value is masked else value for value in values]
    converted: list[Any] = values.tolist()
    return converted


def _of_pandas(series: Any) -> Column:
    pandas = sys.modules["pandas"]
    if isinstance(series.dtype, pandas.DatetimeTZDtype):
        return _of_numpy(series.to_numpy(f"M8[{series.dtype.unit}]"), zone=str(series.dtype.tz))
    if isinstance(series.dtype, pandas.SparseDtype):
        return _of_pandas(series.sparse.to_dense())
    if isinstance(series.dtype, import_numpy().dtype) and series.dtype.kind != "O":
        return _of_numpy(series.to_numpy(), zone="")._replace(may_be_value=False)
    # pandas exports its own types through PyArrow, and periods as plain numbers.
    held = getattr(series.dtype, "categories", series).dtype.name
    is_exported = series.dtype != object and "pyarrow" in sys.modules and not held.startswith("period")
    return Column(series if is_exported else None, lambda: series.to_numpy(object, na_value=None).tolist())


def import_numpy() -> Any:
    try:
        import numpy
    except ImportError as error:
        raise ImportError("arrays of replies need NumPy: pip install 'ringhold[numpy]'") from error
    return numpy
