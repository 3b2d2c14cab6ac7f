"""Ringhold's exceptions. Messages are for people: programs use the class, `code` and `retry_safe`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._replies import Replies

__all__ = [
    "Deadline",
    "Denied",
    "Error",
    "Fault",
    "MessageError",
    "NoActor",
    "Overloaded",
    "SourceError",
    "UnknownType",
    "Unreachable",
]


class Error(Exception):
    """The base of Ringhold's errors."""

    code: str | None = None
    """The cause, as the manual's table of error codes names it. `None` for errors of the package itself."""

    retry_safe: bool = False
    """Whether a retry cannot apply the operation twice, and may succeed after a pause."""

    cause: str | None = None
    """The cause of a fault on a node, such as `"ValueError: too late"` or the text of a Rust assertion."""

    source_line: int | None = None
    """The line of that fault in the actor's source."""

    failed_actor: str | None = None
    """The actor at which a forwarded ask or a checked tell has failed, such as `"account 2"`."""

    failed_code: str | None = None
    """The code of the failure at that actor."""

    replies: Replies | None = None
    """If rows of `ask_many` have failed, the replies and errors of all its rows."""

    row: int | None = None
    """The first row of a batch that has failed or is invalid."""

    sent: int = 0
    """If `tell_many` has ended early, the number of its rows that were sent."""

    ticks_done: int = 0
    """If `step_every` has failed, the number of ticks before the failed one."""

    def __reduce__(self) -> str | tuple[Any, ...]:
        if self.replies is None:
            return super().__reduce__()
        return type(self), self.args, vars(self) | {"replies": self.replies._picklable()}


class UnknownType(Error, LookupError):
    """The cluster has no actor type of this name."""

    code: str | None = "unknown_type"


class MessageError(Error, ValueError):
    """A key, a message, a field or a value does not fit the schema. Nothing was sent, unless `failed_actor` is set.

    `path` says where (`Deposit.cents`), `row` in which row of a batch, and `expected` what would fit.
    """

    code: str | None = "invalid_argument"

    def __init__(self, text: str, path: str = "", row: int | None = None, expected: str = "") -> None:
        super().__init__(text)
        self.path = path
        self.row = row
        self.expected = expected


class SourceError(Error):
    """A class of actors uses Python that cannot be translated. `file` and `line` say where, if that is known."""

    code: str | None = "invalid_source"

    def __init__(self, text: str, file: str | None = None, line: int | None = None) -> None:
        super().__init__(text)
        self.file = file
        self.line = line
        self.problems: list[SourceError] = [self]
        """One error for each problem that the message lists. `file` and `line` are those of the first."""


class Denied(Error):
    """The certificate is not accepted, or its role or tenant does not allow the request."""


class Fault(Error):
    """The actor's handler faulted, or returned without a reply."""

    _is_explained = False
    """Whether the message already shows the line of Python."""


class NoActor(Error, LookupError):
    """The actor has no state: it has had no message yet, or has stopped."""

    code: str | None = "no_actor"


class Overloaded(Error):
    """A node or a device is full, or the tenant is over its quota. Try again later."""


class Unreachable(Error, ConnectionError):
    """No node answers, the connection was lost, or a table cannot be read now."""


class Deadline(Error, TimeoutError):
    """No answer came in time. A message may still be handled."""

    code: str | None = "deadline_exceeded"
