"""Restarts the nodes of a local cluster with edited classes."""

import contextlib
import os
import threading
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from . import _native
from ._actors import BaseActors
from ._processes import Node, Processes
from ._schema.classes import is_actor_class, type_name
from ._translate import Pending, Translation
from .errors import Error, Overloaded, SourceError

# A device publishes its counts more often than this.
_QUIET_S = 0.25
_CONTAINER_LIMIT = Path("/sys/fs/cgroup/memory.max")


class Deployer:
    """Its public methods are the steps of a deploy. The connection is closed during `restart`."""

    def __init__(self, processes: Processes) -> None:
        self._processes = processes
        # The thread of a cancelled `aio` deploy may still be restarting the nodes.
        self._lock = threading.Lock()
        self._prepared: tuple[Translation, dict[str, Any]] | None = None
        self.restarting: list[Node] = []
        """The nodes of a deploy that has begun, until there is a connection again."""

    def check(self, classes: Sequence[type]) -> None:
        """Refuses what can be refused without asking the nodes."""
        processes = self._processes
        for cls in classes:
            if not is_actor_class(cls):
                raise TypeError(f"cannot deploy {cls!r}: give subclasses of ringhold.Actor")
        if not processes.is_open:
            raise Error("cannot deploy: the cluster was closed, or belongs to the parent process")
        if "source" in processes.sections.get("actors", {}) and not processes.deployed.classes:
            raise Error("cannot deploy classes beside a Rust file: start the cluster with classes")
        if processes.sections.get("checkpoints", {}).get("enabled") == "off":
            raise Error("cannot deploy without checkpoints, because a restart would lose all actors: turn them on")
        processes.deployed.translate(classes, Pending.NONE)

    def prepare(self, classes: Sequence[type], is_settled: bool) -> bool:
        """Raises if the nodes would refuse the classes, or lose data. Returns whether they must restart."""
        processes, nodes = self._processes, [node for node in self._processes.nodes if node.running]
        try:
            translation = processes.deployed.translate(classes, Pending.DELAYED if is_settled else Pending.ANY)
        except SourceError:
            if not (is_settled and self._has_no_timers(nodes)):
                raise
            translation = processes.deployed.translate(classes, Pending.NONE)
        sections, state_bytes = processes.sections_for(translation)
        if not self.restarting:
            if sections == processes.sections:
                processes.deployed.record(translation)
                return False
            if not nodes:
                raise Error("cannot deploy: no node is running. Start them first")
            processes.refuse_deployed()
            if not processes.deployed.classes:
                self._check_program(nodes[0], classes)
            types = [found for node in nodes for found in self._ask(node, "actor", "types")]
            self._check_upgrade(nodes[0], sections, types)
            self._check_memory(len(nodes), types, state_bytes)
        self._prepared = translation, sections
        self.restarting = self.restarting or nodes
        return True

    def restart(self) -> None:
        assert self._prepared
        with self._lock:
            self._processes.deployed.record(self._prepared[0])
            self._processes.sections = self._prepared[1]
            self._processes.restart(self.restarting)

    def resume(self, connection: _native.Connection, handles: Iterable[BaseActors]) -> _native.Connection:
        """Ends a deploy, and moves the cluster's actor types to its new connection."""
        self.restarting = []
        for each in handles:
            each._renew(connection, self._processes.deployed.classes)
        return connection

    def _has_no_timers(self, nodes: list[Node]) -> bool:
        """A repeating timer is briefly absent, so the nodes must also have handled nothing in between."""
        before = self._counts(nodes)
        time.sleep(_QUIET_S)
        return before == self._counts(nodes) and not any(timers for timers, _ in before)

    def _counts(self, nodes: list[Node]) -> list[tuple[int, int]]:
        devices = [device for node in nodes for device in self._ask(node, "devices")["devices"]]
        return [(device["timers"] + device["inbox_used"], device["handled"]) for device in devices]

    def _check_program(self, node: Node, classes: Sequence[type]) -> None:
        """Nodes that have started without classes may run the cluster's program, which the deploy replaces."""
        revisions = self._processes.ask(node, "program").get("revisions", [])
        running = {found["name"] for revision in revisions if revision["nodes"] for found in revision["types"]}
        if missing := sorted(running - set(map(type_name, classes))):
            raise Error(f"cannot deploy: the cluster also runs the type `{missing[0]}`. Deploy all classes together")

    def _check_upgrade(self, node: Node, sections: dict[str, Any], types: list[Any]) -> None:
        file = self._processes.configure(node.name, sections)
        problems = self._ask(node, "node", "upgrade-check", "--config", str(file))["problems"]
        # Classes replace the samples, of which only those without actors may change or go.
        for name in (found["name"] for found in types if found["actors"]):
            if any(problem.startswith(f"`{name}` has ") for problem in problems):
                raise Error(f"cannot deploy: the actors of the type `{name}` would be lost. Start a new cluster")
        about_types = tuple(f"`{found['name']}` has " for found in types)
        for problem in problems:
            if not problem.startswith(about_types):
                raise Error(f"cannot deploy: {problem}")

    def _check_memory(self, node_count: int, types: list[Any], state_bytes: dict[str, int]) -> None:
        """States that have outgrown the memory could not be shrunk again. A checkpoint needs a copy of them."""
        before = sum(found["actors"] * found["state_bytes"] for found in types)
        after = sum(found["actors"] * state_bytes.get(found["name"], found["state_bytes"]) for found in types)
        limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
        with contextlib.suppress(OSError, ValueError):
            limits.append(int(_CONTAINER_LIMIT.read_text()))
        if each := self._processes.sections.get("limits", {}).get("memory_bytes"):
            limits.append(each * node_count)
        if after > max(before, min(limits) // 2):
            raise Overloaded(
                f"cannot deploy: the states would take {after >> 20:,} MiB, more than half of the "
                f"{min(limits) >> 20:,} MiB that the nodes may use: make the attributes smaller"
            )

    def _ask(self, node: Node, *arguments: str) -> Any:
        if "error" in (answer := self._processes.ask(node, *arguments)):
            error = Error(f"cannot deploy: {answer['error']['message']}")
            error.code = answer["error"].get("code")
            raise error
        return answer
