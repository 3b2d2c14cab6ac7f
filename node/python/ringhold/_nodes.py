"""A cluster on this machine, for notebooks and tests."""

import contextlib
from collections.abc import Mapping
from typing import Any

from . import _backends, _connect, _native
from ._backends import GPU_TIMEOUT, Backend
from ._cluster import Cluster
from ._connect import Folder
from ._processes import CLOSING_SETTLE_S, READY_TIMEOUT, ActorTypes, Local, Processes
from .errors import Error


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

    The nodes stop when the cluster is closed, or when Python exits. A single node shares the machine's GPUs with other
    programs, and uses the CPU until they are ready: see `LocalCluster.wait_for_gpu`.

    Args:
        nodes: How many. Three or more can lose one.
        actors: Your actor types, which replace the samples: a list of classes, or a Rust file. No compiler is needed.
        binary: A program with compiled-in actor types, as from `build`. By default the package's.
        data_dir: A directory that keeps the actors for the next start. By default a temporary one.
        config: Sections of the nodes' configuration file, such as `{"actors": {"fast": ["account"]}}`.
        timeout: As for `connect`.
        ready_timeout: Seconds that the nodes may take to start.
    """
    processes = Processes(nodes, actors, binary, data_dir, config, ready_timeout)
    try:
        cluster = LocalCluster(processes.connect(timeout).wait(), processes)
        cluster._deploy_pending()
        return cluster
    except BaseException:
        processes.stop()
        raise


class LocalCluster(Cluster, Local):
    """Nodes that `start` runs, and a connection to them."""

    def __init__(self, connection: _native.Connection, processes: Processes) -> None:
        Cluster.__init__(self, connection, processes)
        Local.__init__(self, processes)

    def backends(self) -> list[Backend]:
        """Returns where each device of the running nodes runs now, and why that is not its GPU."""
        return _backends.backends(self._processes)

    def wait_for_gpu(self, timeout: float = GPU_TIMEOUT) -> None:
        """Waits until the actors run on the GPU, whose kernel may have to be compiled first.

        Raises an `Error` with the cause if there is no GPU that works, and `Deadline` after `timeout` seconds.
        """
        wait = _backends.GpuWait(self._processes, timeout)
        while not wait.poll():
            pass

    def close(self) -> None:
        """Closes the connection, and stops the nodes after a last checkpoint. Removes a temporary data directory."""
        try:
            if self._last and self._processes.keeps_data:
                with contextlib.suppress(Error):
                    self._connection.settle(CLOSING_SETTLE_S).wait()
            super().close()
        finally:
            self._processes.stop()
