"""Deploys classes through a connection."""

import contextlib
import hashlib
import json
import logging
import sys
import tempfile
import threading
import weakref
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from . import _binary, _native, _source_file
from ._events import BaseConsumer
from ._processes import Processes
from ._schema.classes import is_actor_class, type_name
from ._tells import FailedTells
from ._translate import Edits, Translation, translate
from .errors import Deadline, Error, SourceError

_log = logging.getLogger("ringhold")


class BaseCluster:
    """The base of the blocking and the asyncio class for connections. Its methods block."""

    def __init__(self, connection: _native.Connection, local: Processes | None = None) -> None:
        self._connection = connection
        self._actors: dict[str | type, Any] = {}
        self._consumers: weakref.WeakSet[BaseConsumer[Any]] = weakref.WeakSet()
        self._failed_tells = FailedTells(connection)
        self._local = local
        self._last = local.translation if local else None
        """The classes that this connection has deployed, or that its nodes were started with."""
        self._attempted: Translation | None = None
        """The classes of its last deploy, which the nodes may have completed after an interruption."""
        # The thread of a cancelled `aio` deploy may still be running.
        self._deploy_lock = threading.Lock()

    def _begin_close(self) -> "_native.Call[None] | None":
        for consumer in list(self._consumers):
            consumer.close()
        # Local nodes that have lost their quorum will not be started again.
        running = [node.running for node in self._local.nodes] if self._local else [True]
        return self._connection.close(is_impatient=2 * sum(running) <= len(running))

    def _deploy(self, classes: Sequence[type], drop: Iterable[str], rename: Mapping[str, str] | None) -> None:
        """Adds classes to the program, or replaces those of their names."""
        for cls in classes:
            if not is_actor_class(cls):
                raise TypeError(f"cannot deploy {cls!r}: give subclasses of ringhold.Actor")
        edits = Edits([drop] if isinstance(drop, str) else list(drop), dict(rename or {}))
        with self._deploy_lock:
            sha256, running = self._running()
            # After another client's deploy, the known classes are outdated.
            own = [each for each in (self._last, self._attempted) if each and _sha256(each) == sha256]
            translation = _translate(classes, list(own[0].sites) if own else [], running, edits)
            if missing := sorted(set(running) - set(map(type_name, translation.sites))):
                raise Error(
                    f"cannot deploy: the cluster also runs the type `{missing[0]}`. Pass its class too. If you have "
                    f'renamed that, write `class NewName(ringhold.Actor, name="{missing[0]}")`'
                )
            # The old classes handle the messages that were sent for them, unless they never come to rest.
            with contextlib.suppress(Deadline):
                self._connection.settle(None).wait()
            self._apply(translation, sha256, edits)

    def _deploy_pending(self) -> None:
        """Replaces the program of a data directory by the actor types that `start` was given."""
        pending = self._local and self._local.pending
        if isinstance(pending, Path):
            self._send(pending.name, _source_file.read(pending), [], {})
            self._renew()
        elif pending:
            sha256, running = self._running()
            self._apply(translate(pending, running=running), sha256, Edits())

    def _running(self) -> tuple[str | None, dict[str, list[str]]]:
        """Returns the hash of the cluster's source file, and the messages of its types."""
        sha256, schemas = self._connection.source_schemas().wait()
        return sha256, _source_file.message_names(map(json.loads, schemas))

    def _apply(self, translation: Translation, running: str | None, edits: Edits) -> None:
        if _sha256(translation) != running:
            if self._local:
                self._local.prepare_deploy(translation)
            else:
                _check(translation)
            self._attempted = translation
            implied = translation.implied
            drop, rename = edits.drop + implied.drop, edits.rename | implied.rename
            self._send("actors.rs", translation.text, drop, rename)
        self._last = translation
        self._renew()

    def _send(self, file: str, text: str, drop: list[str], rename: Mapping[str, str]) -> None:
        if self._local:
            self._local.allow_deploys()
        try:
            warnings = self._connection.deploy(file, text, drop, list(rename.items())).wait()
        except Error as error:
            if error.code != "data_loss":
                raise
            options = '`cluster.deploy` takes options as drop=["…"] and rename={"…": "…"}'
            refusal = SourceError(f"{error}\n{options}")
            refusal.code = error.code
            raise refusal from None
        for warning in warnings:
            _log.warning("%s", warning)

    def _renew(self) -> None:
        """Moves the results of `actors` to the new classes, and to a new connection if a layout has changed."""
        if renewed := self._connection.renewed().wait():
            self._failed_tells.move_to(renewed)
            # Later tells must not overtake those that other threads have sent during the deploy.
            try:
                if closing := self._connection.close():
                    closing.wait()
            except Error as error:
                error.add_note("The deploy has succeeded. This error is about the messages from before it.")
                raise
            finally:
                self._connection = renewed
                self._renew_actors()
        else:
            self._renew_actors()

    def _renew_actors(self) -> None:
        for each in list(self._actors.values()):
            each._renew(self._connection, self._last.sites if self._last else ())


def _sha256(translation: Translation) -> str:
    return hashlib.sha256(translation.text.encode()).hexdigest()


def _translate(
    classes: Sequence[type], others: list[type], running: Mapping[str, list[str]], edits: Edits
) -> Translation:
    try:
        return translate(classes, others, running, edits=edits)
    except SourceError as error:
        names = set(map(type_name, classes))
        for cls in others:
            latest = getattr(sys.modules.get(cls.__module__), cls.__name__, cls)
            if type_name(cls) not in names and latest is not cls and is_actor_class(latest):
                error.args = (f"{error}\n`{cls.__name__}` has been defined again too: deploy them together",)
        raise


def _check(translation: Translation) -> None:
    """The nodes check the translation too, but cannot name the line of Python."""
    try:
        binary = _binary.find()
    except Error:
        return
    with tempfile.TemporaryDirectory(prefix="ringhold-") as folder:
        _source_file.write(translation, Path(folder, "actors.rs"), binary)
