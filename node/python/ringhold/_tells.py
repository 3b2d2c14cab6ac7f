"""Reports the tells of a connection, and optionally messages between actors, that have become dead letters."""

import contextlib
import logging
from collections.abc import Iterator
from typing import Literal

from . import _native
from .admin import DeadLetters
from .errors import Error, Fault, Unreachable

# The seconds that `settle` spends on a report that the caller has not asked for.
_UNCHECKED_TIMEOUT = 1.0

Check = bool | Literal["all"]

_log = logging.getLogger("ringhold")


class FailedTells:
    """With `check` it raises for the failures that it has not raised before. Otherwise it logs the new ones."""

    def __init__(self, connection: _native.Connection) -> None:
        self._connection = connection
        # The failures of earlier connections, by whether actors have sent the messages.
        self._inherited: dict[bool, DeadLetters] = {}

    def find(self, check: Check) -> "_native.Call[DeadLetters]":
        """Returns the call that counts the new failures, and lists the newest."""
        if isinstance(check, str) and check != "all":
            raise ValueError(f'check is True, False or "all", not {check!r}')
        admin = _native.Admin(self._connection)
        return (admin if check else admin.within(_UNCHECKED_TIMEOUT)).failed_tells(check == "all", bool(check))

    def move_to(self, connection: _native.Connection) -> None:
        """Continues with another connection, and keeps the failures of the present one for the next check."""
        with self.searching(False):
            # The second search finds only the actors' failures, because the first has taken the others.
            self._inherited[False] = self._with_inherited(self.find(True).wait(), False)
            self._inherited[True] = self._with_inherited(self.find("all").wait(), True)
        self._connection = connection

    def _with_inherited(self, found: DeadLetters, of_actors: bool) -> DeadLetters:
        if earlier := self._inherited.pop(of_actors, None):
            found["matching"] += earlier["matching"]
            found["letters"] += earlier["letters"]
        return found

    @contextlib.contextmanager
    def searching(self, check: Check) -> Iterator[None]:
        """Ignores a failure of the search unless `check` is set."""
        try:
            yield
        except Error:
            if check:
                raise

    def report(self, found: DeadLetters, check: Check) -> None:
        if check:
            found = self._with_inherited(found, False)
        if check == "all":
            found = self._with_inherited(found, True)
        if found["letters"]:
            newest = found["letters"][0]
            # An actor may have sent to an id that names no actor.
            receiver = newest["to"] or {"type": "client", "key": "?"}
            reason = newest["reason"]
            cause = newest.get("cause")
            which = "the messages" if check == "all" else "this connection's tells"
            because = f", because of `{cause}`" if cause else ""
            text = (
                f"{found['matching']} of {which} failed, most recently to `{receiver['type']}` "
                f"{receiver['key']} ({reason}){because}: cluster.admin.dead_letters() lists them"
            )
            if check:
                error = Fault(text) if reason.startswith("fault_") else Error(text)
                error.cause = cause
                error.source_line = newest.get("source_line")
                error.failed_actor = f"{receiver['type']} {receiver['key']}"
                error.failed_code = reason
                raise error
            _log.warning("%s", text)
        elif check and found["silent"]:
            silent = found["silent"][0]
            raise Unreachable(f"cannot check the dead letters of node {silent['node']}: {silent['why']}")
