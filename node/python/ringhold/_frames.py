"""Reads the frames of batches. A file, a query or a stream is read once, so all its columns have the same rows."""

from __future__ import annotations

import dataclasses
import importlib
import os
from collections.abc import Collection, Mapping
from typing import Any

from .errors import MessageError


@dataclasses.dataclass(frozen=True)
class ColumnName:
    """A column of a batch's frame, from `column`."""

    name: str
    is_hashed: bool = False


def column(name: str, /) -> ColumnName:
    """Names a column of the frame, as the keys or a field of a batch.

    account.tell_many(column("id"), "Deposit", "payments.parquet", cents=column("amount"))
    """
    return ColumnName(name)


def is_lazy(frame: Any) -> bool:
    """Returns whether this is a file, a query or a stream, which takes time to read."""
    kind = type(frame)
    is_stream = hasattr(kind, "__arrow_c_stream__") and not hasattr(kind, "__getitem__")
    is_query = _is_lazy_frame(frame) or _is_relation(frame) or _is_dataset(frame)
    return isinstance(frame, str | os.PathLike) or is_query or is_stream


def read(frame: Any, required: Collection[str], optional: Collection[str]) -> dict[str, Any]:
    """Returns the frame's columns with these names. Raises `MessageError` if a required one is missing."""
    if isinstance(frame, str | os.PathLike):
        frame = _open_parquet(os.fspath(frame))
    present = _names(frame)
    for name in required:
        if name not in present:
            known = ", ".join(map(str, present)) or "none"
            raise MessageError(f"the frame has no column `{name}`; its columns: {known}", name, None, "a column")
    names = [name for name in dict.fromkeys([*required, *optional]) if name in present]
    if not names:
        return {}
    frame = _collect(frame, names)
    return {name: frame[name] for name in names}


def _is_lazy_frame(frame: Any) -> bool:
    """Recognizes Polars' `LazyFrame`."""
    return hasattr(type(frame), "collect_schema") and hasattr(type(frame), "collect")


def _is_relation(frame: Any) -> bool:
    """Recognizes a relation of DuckDB."""
    return hasattr(type(frame), "fetchall") and hasattr(type(frame), "project")


def _is_dataset(frame: Any) -> bool:
    """Recognizes a dataset of PyArrow."""
    return hasattr(type(frame), "to_table") and hasattr(type(frame), "scanner")


def _open_parquet(path: str) -> Any:
    if not os.path.exists(path):
        raise FileNotFoundError(f"cannot read the frame `{path}`: there is no such Parquet file")
    if dataset := _library("pyarrow.dataset"):
        return dataset.dataset(path, format="parquet")
    if polars := _library("polars"):
        return polars.scan_parquet(path)
    if duckdb := _library("duckdb"):
        return duckdb.read_parquet(path)
    raise ImportError("reading Parquet needs PyArrow, Polars or DuckDB: pip install pyarrow")


def _names(frame: Any) -> Collection[Any]:
    names: Collection[Any] | None
    if isinstance(frame, Mapping):
        names = frame
    elif _is_lazy_frame(frame):
        names = frame.collect_schema().names()
    elif hasattr(type(frame), "column_names"):
        names = frame.column_names
    elif hasattr(frame, "columns"):
        names = frame.columns
    else:
        # An Arrow reader or dataset has a schema, and a structured array a dtype.
        names = getattr(getattr(frame, "schema", getattr(frame, "dtype", None)), "names", None)
    if names is None:
        raise TypeError(
            f"the third argument must be a data frame, an Arrow table or reader, a DuckDB relation, the path of a "
            f"Parquet file, a structured array or a dict, not {type(frame).__name__}: pass a single column by the "
            "name of its field"
        )
    return names


def _collect(frame: Any, names: list[str]) -> Any:
    """Returns a frame in memory that has at least these columns."""
    if _is_dataset(frame):
        return frame.to_table(columns=names)
    if _is_lazy_frame(frame):
        return frame.select(names).collect()
    if not is_lazy(frame):
        return frame
    if _is_relation(frame):
        frame = frame.project(", ".join('"' + name.replace('"', '""') + '"' for name in names))
    if pyarrow := _library("pyarrow"):
        return pyarrow.table(frame)
    if polars := _library("polars"):
        return polars.DataFrame(frame)
    if _is_relation(frame):
        rows = frame.fetchall()
        return {name: [row[at] for row in rows] for at, name in enumerate(names)}
    raise ImportError(f"reading a {type(frame).__name__} needs PyArrow or Polars: pip install pyarrow")


def _library(name: str) -> Any:
    try:
        return importlib.import_module(name)
    except ImportError:
        return None
