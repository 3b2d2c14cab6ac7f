"""A batch of asks, and the error that it raises for its failed rows."""

from __future__ import annotations

import asyncio
import copy
from typing import Any

from . import _batch, _frames, _native
from ._codec import Codec, find_message
from ._replies import Replies
from .errors import Error, MessageError

_ORDER = _batch.Order("`ask_many` returns its replies by position")


class Asks:
    """One call of `ask_many`, blocking or with asyncio. The caller waits between `start` and `finish`."""

    def __init__(
        self,
        actors: _native.ActorType,
        codec: Codec | None,
        keys: Any,
        message: Any,
        frame: Any,
        fields: dict[str, Any],
    ) -> None:
        self._actors = actors
        self._codec = codec
        self._message = message
        self._keeps_errors = False
        if "errors" in fields and not self._has_errors_field():
            fields = dict(fields)
            self._keeps_errors = _keeps_errors(fields.pop("errors"))
        if codec:
            message, fields = codec.batch(message, fields, frame is not None)
        self._batch, self._keys = _batch.prepare_with_keys(actors, keys, message, frame, fields, _ORDER)

    @classmethod
    async def aside(
        cls, actors: _native.ActorType, codec: Codec | None, keys: Any, message: Any, frame: Any, fields: dict[str, Any]
    ) -> Asks:
        """Like the constructor, but reads a lazy frame without holding up the event loop."""
        if _frames.is_lazy(frame):
            return await asyncio.to_thread(cls, actors, codec, keys, message, frame, fields)
        return cls(actors, codec, keys, message, frame, fields)

    def start(self) -> _native.Call[_native.Answers]:
        return self._batch.ask()

    def finish(self, answers: _native.Answers) -> Replies:
        replies = Replies(answers, codec=self._codec)
        if not self._keeps_errors and replies.errors:
            raise self._failure(replies)
        return replies

    def _has_errors_field(self) -> bool:
        if self._codec:
            return "errors" in dict(find_message(self._codec.actor, self._message).signature.parameters)
        return isinstance(self._message, str) and "errors" in _native.field_names(self._actors, self._message)

    def _failure(self, replies: Replies) -> Error:
        """Returns a copy of the first failed row's error, because other rows may share the original."""
        errors = replies.errors
        row = min(errors)
        error = copy.copy(errors[row])
        rows = "row" if len(replies) == 1 else "rows"
        remedy = "" if self._has_errors_field() else ', or pass `errors="keep"` to have them returned'
        error.args = (
            f"{len(errors):,} of {len(replies):,} {rows} failed, first row {row}: {errors[row]}\n"
            f"Read the replies and errors of all rows from `error.replies`{remedy}.",
        )
        error.replies = replies
        error.row = row
        error.retry_safe = len(errors) == len(replies) and all(each.retry_safe for each in errors.values())
        if isinstance(error, MessageError) and error.failed_actor is None:
            # Without `failed_actor`, this class means that nothing was sent.
            error.failed_actor = f"{self._actors.name} {self._key_text(row)}"
            error.failed_code = error.code
        return error

    def _key_text(self, row: int) -> str:
        key = self._keys.to_list()[row] if isinstance(self._keys, _batch.Column) else self._keys
        return key.decode(errors="replace") if isinstance(key, bytes) else str(key)


def _keeps_errors(option: object) -> bool:
    if not isinstance(option, str) or option not in ("raise", "keep"):
        raise ValueError(f'`errors` is {option!r}, and the message has no field of that name: give "raise" or "keep"')
    return option == "keep"
