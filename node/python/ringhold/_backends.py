"""Finds out where the actors of a local cluster run, and waits for its GPUs."""

from __future__ import annotations

import logging
import re
import time
from typing import TYPE_CHECKING, Any, TypedDict

from .errors import Deadline, Error

if TYPE_CHECKING:
    from ._processes import Node, Processes

GPU_TIMEOUT = 600.0

_POLL_S = 0.25
# The node gives its warnings about unusable GPUs the field `gpu`.
_GPU_WARNING = re.compile(r"^\S+ +WARN (.*) gpu=\S+$", re.MULTILINE)

_log = logging.getLogger("ringhold")


class Backend(TypedDict):
    """Where a device runs now, such as `cpu` or `cuda:0`. `reason` says why that is not the device's own GPU."""

    node: str
    device: str
    backend: str
    actors: int
    shares_gpu: bool
    reason: str | None


def backends(processes: Processes) -> list[Backend]:
    """Lists the devices of the running nodes."""
    return [
        Backend(
            node=node.name,
            device=device["name"],
            backend=device["backend"],
            actors=device["actors"],
            shares_gpu=device.get("shares_gpu", False),
            reason=None if _own(device)["breaker"] == "closed" else _own(device)["why"],
        )
        for node, device in _devices(processes)
    ]


def summary(processes: Processes) -> str:
    """Returns the backends for a `repr`, or nothing if a node does not answer at once."""
    try:
        names = {device["backend"] for _, device in _devices(processes, "--deadline", "1s")}
    except Error:
        return ""
    return f" on {', '.join(sorted(names))}" if names else ""


class GpuWait:
    """Waits until every device that has a GPU runs on it, in steps between which a task can be cancelled."""

    def __init__(self, processes: Processes, timeout: float) -> None:
        if not isinstance(timeout, int | float) or not timeout >= 0:
            raise ValueError(f"timeout is {timeout!r}: it must be a number of seconds")
        self._processes = processes
        self._timeout = timeout
        self._deadline = time.monotonic() + timeout

    def poll(self) -> bool:
        """Returns whether the wait is over, and otherwise pauses."""
        why = _awaited(self._processes) or _rebalance(self._processes)
        if why is None:
            return True
        if time.monotonic() >= self._deadline:
            raise Deadline(f"the GPU was not ready within {self._timeout} s: {why}")
        time.sleep(_POLL_S)
        return False


def gpu_warnings(processes: Processes) -> list[str]:
    """Returns the warnings of the nodes about GPUs that they cannot use."""
    logs = (node.log.read_text(errors="replace") for node in processes.nodes)
    return list(dict.fromkeys(warning for log in logs for warning in _GPU_WARNING.findall(log)))


def warn_of_gpus(processes: Processes) -> None:
    """Repeats those warnings in Python's log, because the nodes log to temporary files."""
    warnings = gpu_warnings(processes)
    # A GPU whose compiler is broken may still run a cached kernel.
    if warnings and "cuda:" not in summary(processes):
        for warning in warnings:
            _log.warning("%s", warning)


def _awaited(processes: Processes) -> str | None:
    """Returns what a GPU device still waits for. Raises if there is none, or if one has failed."""
    if not any(node.running for node in processes.nodes):
        raise _unavailable("cannot wait for a GPU: no node is running")
    devices = [device for _, device in _devices(processes) if _own(device)["name"].startswith("cuda:")]
    if not devices:
        hint = "`ringhold devices` lists this machine's. Several nodes use one only if `config` has `devices`"
        raise _unavailable(f"no running node has a GPU: {'; '.join(gpu_warnings(processes)) or hint}")
    awaited = None
    for device in devices:
        own = _own(device)
        # A GPU that only waits for its kernel is due for a trial at once.
        if device["state"] == "failed" or (own["breaker"] == "open" and own["retry_ms"] != 0):
            raise _unavailable(f"cannot use {own['name']}: {own['why'] or device['detail']}")
        if own["breaker"] != "closed":
            awaited = own["why"]
        elif device["state"] != "running" or device["backend"] != own["name"]:
            awaited = f"{device['name']} is {device['state']}"
    return awaited


def _rebalance(processes: Processes) -> str | None:
    """Gives a new GPU its shards now, as the cluster would after a pause. Returns why that is not done yet."""
    node = next(node for node in processes.nodes if node.running)
    answer = processes.ask(node, "cluster", "status")
    if "error" not in answer and len(answer["devices"]) > 1:
        settings = {setting["name"]: setting["value"] for setting in answer["settings"]}
        if settings["rebalance"] != "manual":
            answer = processes.ask(node, "cluster", "rebalance", "--yes")
    return str(answer["error"]["message"]) if "error" in answer else None


def _devices(processes: Processes, *arguments: str) -> list[tuple[Node, Any]]:
    found: list[tuple[Node, Any]] = []
    for node in processes.nodes:
        if node.running:
            status = processes.ask(node, *arguments, "status")
            if "error" in status:
                raise _unavailable(f"cannot ask {node.name} for its devices: {status['error']['message']}")
            found.extend((node, device) for device in status["devices"])
    return found


def _own(device: Any) -> Any:
    """Returns the backend that a device prefers. A device that is just starting lists none."""
    return next(iter(device["backends"]), {"name": device["backend"], "breaker": "closed", "why": ""})


def _unavailable(text: str) -> Error:
    error = Error(text)
    error.code = "unavailable"
    return error
