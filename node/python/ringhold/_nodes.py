"""A cluster on this machine, for notebooks and tests."""

from collections.abc import Mapping
from typing import Any

from . import _connect, _native
from ._cluster import Cluster
from ._connect import Folder
from ._processes import READY_TIMEOUT, ActorTypes, Local, Processes


def start(
    nodes: int = 1,
    *,
    actors: ActorTypes | None = None,
    binary: Folder | None = None,
    data_dir: Folder | None = None,
    config: Mapping[str, Any] | None = None,
    timeout: float = _connect.TIMEOUT,
    ready_timeout: float = READY_TIMEOUT,
) -> "LocalCluster":
    """Runs nodes as child processes on free ports of 127.0.0.1, and connects once they are ready.

    The nodes stop when the cluster is closed, or when Python exits.

    Args:
        nodes: How many. Three or more can lose one.
        actors: Your actor types, which replace the samples: a list of classes, or a Rust file. No compiler is needed.
        binary: A program with compiled-in actor types, as from `build`. By default the package's.
        data_dir: A directory that keeps the actors for the next start. By default a temporary one.
        config: Sections of the nodes' configuration file, such as `{"actors": {"committed": ["account"]}}`.
        timeout: As for `connect`.
        ready_timeout: Seconds that the nodes may take to start.
    """
    processes = Processes(nodes, actors, binary, data_dir, config, ready_timeout)
    try:
        return LocalCluster(processes.connect(timeout).wait(), processes)
    except BaseException:
        processes.stop()
        raise


class LocalCluster(Cluster, Local):
    """Nodes that `start` runs, and a connection to them."""

    def __init__(self, connection: _native.Connection, processes: Processes) -> None:
        Cluster.__init__(self, connection)
        Local.__init__(self, processes)

    def close(self) -> None:
        """Flushes all tells, and stops the nodes after a last checkpoint. Removes a temporary data directory."""
        try:
            super().close()
        finally:
            self._processes.stop()
