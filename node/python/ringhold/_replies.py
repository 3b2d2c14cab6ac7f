"""The replies to a batch of asks."""

from __future__ import annotations

import operator
import pickle
from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING, Any, cast, overload

from . import _native
from ._batch import import_numpy
from ._codec import Codec
from .errors import Error

if TYPE_CHECKING:
    from numpy.typing import NDArray


class Replies:
    """The answers of `ask_many`, in the order of its keys.

    Arrow's readers take it as a table: `_kind` names each reply, and a field is null in the replies that lack it.
    """

    def __init__(
        self, answers: _native.Answers, errors: dict[int, Error] | None = None, codec: Codec | None = None
    ) -> None:
        self._answers, self._errors, self._codec = answers, errors, codec

    def __len__(self) -> int:
        return len(self._answers)

    @overload
    def __getitem__(self, row: slice) -> Replies: ...
    @overload
    def __getitem__(self, row: int) -> Any: ...
    def __getitem__(self, row: int | slice) -> Any:
        """Returns the reply of a row as `ask` does, or raises its error. A slice is a copy."""
        if isinstance(row, slice):
            chosen = range(len(self))[row]
            errors = {chosen.index(old): error for old, error in self.errors.items() if old in chosen}
            return Replies(self._answers.select(list(chosen)), dict(sorted(errors.items())), self._codec)
        row, rows = operator.index(row), len(self)
        if not -rows <= row < rows:
            raise IndexError(f"there is no row {row} in {rows} replies")
        return self._reply(row % rows)

    def __iter__(self) -> Iterator[Any]:
        return map(self._reply, range(len(self)))

    def __repr__(self) -> str:
        tags = memoryview(self._answers.tags).cast("i").tolist()
        counts = [(tags.count(tag), kind) for tag, kind in enumerate(self._answers.kinds)]
        shown = [f"{count} {kind}" for count, kind in [*counts, (tags.count(-1), "failed")] if count]
        return f"<Replies: {', '.join(shown) or 'none'}>"

    def __reduce__(self) -> tuple[Any, ...]:
        schema, type_names, variants = self._answers.parts()
        return _unpickle, (
            schema,
            type_names,
            bytes(self._answers.tags),
            list(map(bytes, variants)),
            self.errors,
            self._codec,
        )

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        return self._answers.rows().array()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._answers.rows().stream()

    @property
    def errors(self) -> dict[int, Error]:
        """The exception of each row that has no reply."""
        if self._errors is None:
            self._errors = cast("dict[int, Error]", self._answers.errors())
            if self._codec:
                # Many rows can share one exception.
                for error in set(self._errors.values()):
                    self._codec.explain(error)
        return self._errors

    @cached_property
    def kind(self) -> NDArray[Any]:
        """The name of each row's reply, as a NumPy array. It is `""` in rows that have none."""
        numpy = import_numpy()
        kinds: NDArray[Any] = numpy.array([*self._answers.kinds, ""])[numpy.frombuffer(self._answers.tags, "i4")]
        return kinds

    def array(self, kind: str | type, /) -> NDArray[Any]:
        """Returns the fields of one kind of reply as a read-only structured NumPy array, without a copy.

        It has a row for each key. Rows of another kind are zeros, and so are the rows in `errors`. If the reply has
        decimals, or texts or collections without a capacity, the array is a copy, with an object for each.
        """
        numpy = import_numpy()
        if not isinstance(kind, str):
            kind = self._codec.reply_name(kind) if self._codec else kind.__name__
        memory, dtype, growing = self._answers.variant(kind)
        rows = len(self)
        fields: NDArray[Any] = numpy.frombuffer(memory, dtype, rows) if len(memory) else numpy.zeros(rows, dtype)
        if (shown := _with_objects(fields.dtype)) != fields.dtype:
            raw, fields = fields, numpy.zeros(rows, shown)
            for name in shown.names:
                if name in growing:
                    fields[name] = numpy.fromiter(growing[name], object, rows)
                else:
                    _converted(raw[name], fields[name])
        fields.flags.writeable = False
        return fields

    def _picklable(self) -> Replies:
        """Drops a local or redefined class, which pickle cannot name. The replies then read as those of a type name."""
        try:
            pickle.dumps(self._codec)
        except (AttributeError, pickle.PicklingError):
            return Replies(self._answers, self.errors)
        return self

    def _reply(self, row: int) -> Any:
        if (reply := self._answers.reply(row)) is None:
            # Many rows can share one exception, whose traceback would otherwise keep growing.
            raise self.errors[row].with_traceback(None)
        return self._codec.reply(reply) if self._codec else reply


def _with_objects(dtype: Any) -> Any:
    """Replaces the raw bytes of each decimal or growing value in a dtype by an object."""
    numpy = import_numpy()
    if dtype.subdtype:
        return numpy.dtype((_with_objects(dtype.base), dtype.shape))
    if dtype.names is None:
        return numpy.dtype(object) if dtype.kind == "V" else dtype
    parts = [(name, _with_objects(dtype[name])) for name in dtype.names]
    return dtype if all(part == dtype[name] for name, part in parts) else numpy.dtype(parts)


def _converted(raw: Any, out: Any) -> None:
    """Fills an array whose dtype is from `_with_objects`."""
    if raw.dtype == out.dtype:
        out[...] = raw
    elif raw.dtype.names is None:
        out.flat = _native.decimals(raw.tobytes())
    else:
        for name in raw.dtype.names:
            _converted(raw[name], out[name])


def _unpickle(
    schema: str,
    type_names: list[str],
    tags: bytes,
    variants: list[bytes],
    errors: dict[int, Error],
    codec: Codec | None = None,
) -> Replies:
    return Replies(_native.Answers(schema, type_names, tags, variants), errors, codec)
