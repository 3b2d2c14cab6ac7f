"""Reports the tells of a connection, and optionally messages between actors, that have become dead letters."""

import contextlib
import logging
from collections.abc import Iterator
from typing import Any, Literal

from . import _native
from .admin import DeadLetters
from .errors import Denied, Error, Fault, Unreachable

# The seconds that `settle` spends on a report that the caller has not asked for.
_UNCHECKED_TIMEOUT = 1.0

Check = bool | Literal["all"]

_log = logging.getLogger("ringhold")


class FailedTells:
    """Reports each dead letter once. With `check` it raises, and otherwise it logs a warning and never fails."""

    def __init__(self, connection: _native.Connection) -> None:
        self._connection = connection
        self._is_denied = False
        # The number of the newest reported letter, by its node and by whether an actor has sent it.
        self._reported: dict[tuple[int, bool], int] = {}

    def find(self, check: Check) -> "_native.Call[DeadLetters] | None":
        """Returns the call that lists the letters, unless it is optional and has been denied before."""
        if isinstance(check, str) and check != "all":
            raise ValueError(f'check is True, False or "all", not {check!r}')
        admin = _native.Admin(self._connection)
        if check:
            return admin.failed_tells(check == "all")
        return None if self._is_denied else admin.within(_UNCHECKED_TIMEOUT).failed_tells(False)

    @contextlib.contextmanager
    def searching(self, check: Check) -> Iterator[None]:
        """Ignores a failure of the search unless `check` is set."""
        try:
            yield
        except Error as error:
            self._is_denied |= isinstance(error, Denied)
            if check:
                raise

    def report(self, found: DeadLetters, check: Check) -> None:
        new = [letter for letter in found["letters"] if letter["number"] > self._reported.get(_series(letter), -1)]
        for letter in new:
            self._reported[_series(letter)] = max(letter["number"], self._reported.get(_series(letter), -1))
        if new:
            # An actor may have sent to an id that names no actor.
            receiver = new[0]["to"] or {"type": "client", "key": "?"}
            reason = new[0]["reason"]
            cause = new[0].get("cause")
            which = "the messages" if check == "all" else "this connection's tells"
            because = f", because of `{cause}`" if cause else ""
            text = (
                f"{len(new)} of {which} failed, most recently to `{receiver['type']}` "
                f"{receiver['key']} ({reason}){because}: cluster.admin.dead_letters() lists them"
            )
            if check:
                error = Fault(text) if reason.startswith("fault_") else Error(text)
                error.cause = cause
                error.source_line = new[0].get("source_line")
                error.failed_actor = f"{receiver['type']} {receiver['key']}"
                error.failed_code = reason
                raise error
            _log.warning("%s", text)
        elif check and found["silent"]:
            silent = found["silent"][0]
            raise Unreachable(f"cannot check the dead letters of node {silent['node']}: {silent['why']}")


def _series(letter: dict[str, Any]) -> tuple[int, bool]:
    return letter["node"], letter["from"] is not None
