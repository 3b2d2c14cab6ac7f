"""Reports the tells of a connection that have become dead letters."""

import contextlib
import logging
from collections.abc import Iterator

from . import _native
from .admin import DeadLetters
from .errors import Denied, Error, Fault, Unreachable

# The seconds that `settle` spends on a report that the caller has not asked for.
_UNCHECKED_TIMEOUT = 1.0

_log = logging.getLogger("ringhold")


class FailedTells:
    """Reports each dead letter once. With `check` it raises, and otherwise it logs a warning and never fails."""

    def __init__(self, connection: _native.Connection) -> None:
        self._connection = connection
        self._is_denied = False
        # The number of the newest reported letter of each node.
        self._reported: dict[int, int] = {}

    def find(self, check: bool) -> "_native.Call[DeadLetters] | None":
        """Returns the call that lists the letters, unless it is optional and has been denied before."""
        admin = _native.Admin(self._connection)
        if check:
            return admin.failed_tells()
        return None if self._is_denied else admin.within(_UNCHECKED_TIMEOUT).failed_tells()

    @contextlib.contextmanager
    def searching(self, check: bool) -> Iterator[None]:
        """Ignores a failure of the search unless `check` is set."""
        try:
            yield
        except Error as error:
            self._is_denied |= isinstance(error, Denied)
            if check:
                raise

    def report(self, found: DeadLetters, check: bool) -> None:
        new = [letter for letter in found["letters"] if letter["number"] > self._reported.get(letter["node"], -1)]
        for letter in new:
            self._reported[letter["node"]] = max(letter["number"], self._reported.get(letter["node"], -1))
        if new:
            receiver, reason = new[0]["to"], new[0]["reason"]
            text = (
                f"{len(new)} of this connection's tells failed, most recently to `{receiver['type']}` "
                f"{receiver['key']} ({reason}): cluster.admin.dead_letters() lists them"
            )
            if check:
                raise Fault(text) if reason.startswith("fault_") else Error(text)
            _log.warning("%s", text)
        elif check and found["silent"]:
            silent = found["silent"][0]
            raise Unreachable(f"cannot check the dead letters of node {silent['node']}: {silent['why']}")
