"""Runs the nodes of a cluster as child processes that do not outlive Python."""

import contextlib
import json
import os
import selectors
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from . import _backends, _binary, _connect, _exit, _native, _source_file
from ._schema.classes import is_actor_class, type_name
from ._translate import Translation, layouts_file, translate
from .errors import Error

ActorTypes = str | os.PathLike[str] | type | Iterable[type]
"""A Rust file, or classes of actors."""

READY_TIMEOUT = 120.0
CLOSING_SETTLE_S = 5.0
"""How long `close` lets classes settle, so that the next `start` finds no messages for methods that it removes."""

_ANY_PORT = "127.0.0.1:0"
_POLL_S = 0.05
_SELECT_MAX_S = 60
_STOP_LIMIT_S = 40
_LOG_LINES = 8
# The codes for a file of actors that is invalid, too large or unreadable.
_SOURCE_ERRORS = ("invalid_source", "source_limit", "invalid_argument")

# Leads the nodes' process group, which a Ctrl-C for Python does not reach. Its input ends when Python does, however
# that ends. PR_SET_PDEATHSIG would end the nodes with the thread that started them.
_WATCHDOG = 'trap "" TERM; read -r _; kill -TERM 0; sleep 3; rm -rf -- "$1"; kill -KILL 0'


class Node:
    """A node of a local cluster."""

    address: str
    """Where it listens, as `HOST:PORT`."""

    def __init__(
        self, cluster: "Processes", name: str, data_dir: Path, log: Path, process: "subprocess.Popen[bytes]"
    ) -> None:
        self.name = name
        self.data_dir = data_dir
        self.log = log
        """The file that it logs to, until the cluster is closed."""
        self.address = ""
        self._cluster, self._process = cluster, process

    @property
    def pid(self) -> int:
        """The id of its latest process."""
        return self._process.pid

    @property
    def running(self) -> bool:
        """Whether its process is still there."""
        return self._process.poll() is None

    def kill(self) -> None:
        """Kills the node with SIGKILL, as a crash would, and waits until it is gone."""
        self._process.kill()
        self._process.wait()

    def stop(self) -> None:
        """Stops the node with SIGTERM, after a last checkpoint, and waits until it is gone."""
        self._process.terminate()
        self._wait_until_stopped()

    def _wait_until_stopped(self) -> None:
        try:
            self._process.wait(_STOP_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise Error(f"{self.name} did not stop within {_STOP_LIMIT_S} s, and was killed") from None

    def start(self, *, wait: bool = True) -> None:
        """Starts a stopped or killed node again, with its address and data, and waits until it is ready.

        A node is only ready with a quorum. So if several are down, start all but the last with `wait=False`.
        """
        self._cluster.start_again(self, wait)

    def restart(self) -> None:
        """Stops the node, and starts it again."""
        self.stop()
        self.start()

    def __repr__(self) -> str:
        return f"<Node {self.name} at {self.address}, {f'process {self.pid}' if self.running else 'ended'}>"

    def _failure(self, why: str) -> Error:
        lines = self.log.read_text(errors="replace").splitlines()[-_LOG_LINES:]
        log = "\nIts log ends with:\n  " + "\n  ".join(lines) if lines else ""
        return Error(f"{self.name} did not start: {why}{log}")

    def _read_address(self) -> None:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        try:
            said = json.loads(line)
            if said.get("error", {}).get("code") in _SOURCE_ERRORS:
                # The log would only repeat it.
                error = Error(said["error"]["message"])
                error.code = said["error"]["code"]
                raise error
            if "error" in said:
                raise self._failure(said["error"]["message"])
            self.address = said["listening"]
        except (ValueError, LookupError, TypeError, AttributeError):
            raise self._failure("it exited or answered without an address. Is the binary Ringhold's?") from None


class Processes:
    """The nodes of one cluster, and the temporary directory with their configurations and logs."""

    def __init__(
        self,
        count: int,
        actors: ActorTypes | None,
        binary: str | os.PathLike[str] | None,
        data_dir: str | os.PathLike[str] | None,
        config: Mapping[str, Any] | None,
        timeout: float,
    ) -> None:
        """Starts the nodes, and waits until they are ready. After an error, none is left."""
        if not isinstance(count, int) or count < 1:
            raise ValueError(f"nodes is {count!r}: it must be a whole number from 1 on")
        self.binary = _binary.find(binary)
        self.nodes: list[Node] = []
        self.sections = _sections(count, config or {})
        self.translation: Translation | None = None
        """The classes that the nodes have started with."""
        self.pending: Path | list[type] | None = None
        """The actor types to deploy, because the nodes have started with the program of their data directory."""
        source = None if actors is None else _source(actors, self.sections)
        self._timeout, self._deadline = timeout, time.monotonic() + timeout
        self._folder = Path(tempfile.mkdtemp(prefix="ringhold-"))
        self._watchdog = subprocess.Popen(
            ["/bin/sh", "-c", _WATCHDOG, "ringhold-watchdog", self._folder],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
        _running.add(self)
        try:
            self.data_dir = self._folder / "data" if data_dir is None else Path(data_dir).expanduser().absolute()
            program = self._stored_program()
            # Without checkpoints there are no actors to convert, and nothing can be deployed.
            has_actors = self.sections.get("checkpoints", {}).get("enabled") != "off"
            if source and program and (program["deployed"] or (isinstance(source, list) and has_actors)):
                self._start_stored(count, program, source)
            elif isinstance(source, list):
                self._start_classes(count, source)
            else:
                self._set("actors", "source", source)
                self._start(count)
        except BaseException:
            self.stop(orderly=False)
            raise

    @property
    def is_open(self) -> bool:
        return self in _running

    @property
    def keeps_data(self) -> bool:
        """Whether a later `start` may find the actors."""
        return self.is_open and self._folder not in self.data_dir.parents

    def connect(self, timeout: float) -> "_native.Call[_native.Connection]":
        addresses = [node.address for node in sorted(self.nodes, key=lambda node: not node.running)]
        return _connect.begin(addresses, self.data_dir, None, timeout, _connect.STUCK_AFTER)

    def stop(self, *, orderly: bool = True) -> None:
        """Stops the nodes, after a last checkpoint if `orderly`. Does nothing the second time, or after a fork."""
        try:
            _running.remove(self)
        except KeyError:
            return
        try:
            if orderly:
                for node in self.nodes:
                    node._process.terminate()
                deadline = time.monotonic() + _STOP_LIMIT_S
                for node in self.nodes:
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        node._process.wait(deadline - time.monotonic())
        finally:
            # The watchdog has not been waited for, so no other group can have its number.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._watchdog.pid, signal.SIGKILL)
            for process in [self._watchdog, *(node._process for node in self.nodes)]:
                # This closes its pipes and waits for it.
                with process:
                    pass
            shutil.rmtree(self._folder, ignore_errors=True)

    def start_again(self, node: Node, wait: bool) -> None:
        """Starts a node unless it is running."""
        if not self.is_open:
            raise Error(f"cannot start {node.name}: its cluster is closed, or belongs to the parent process")
        if not node.running:
            # This closes its pipe. A member of a cluster finds the other nodes without `--join`.
            with node._process:
                pass
            node._process = self._run(node.name, node.data_dir, node.log, "--listen", node.address)
        deadline = time.monotonic() + self._timeout
        while wait and (reasons := self._not_ready(node)):
            if not node.running:
                raise node._failure(f"it exited with status {node._process.returncode}")
            if time.monotonic() > deadline:
                raise node._failure(f"it was not ready in time ({reasons})")
            time.sleep(_POLL_S)

    def prepare_deploy(self, translation: Translation) -> None:
        """Checks a translation, and writes the configuration that the nodes read for a deploy."""
        _source_file.write(translation, self._folder / "next.rs", self.binary)
        for node in self.nodes:
            self._configure(node.name)

    def allow_deploys(self) -> None:
        """A data directory of an earlier release has them turned off. If this fails, the deploy reports why."""
        for node in [node for node in self.nodes if node.running][:1]:
            self.ask(node, "cluster", "settings", "deploy=on")

    def _set(self, section: str, key: str, value: object) -> None:
        if value is not None:
            self.sections = {**self.sections, section: {**self.sections.get(section, {}), key: value}}

    def _stored_program(self) -> Any:
        """Returns the revisions in the data directory if a node runs one."""
        program = self._command("program", "--local") if self.data_dir.exists() else {}
        return None if program.get("current") is None else program

    def _start_stored(self, count: int, program: Any, source: Path | list[type]) -> None:
        """Starts the stored program, with a configuration that does not name the classes which it lacks."""
        current = next(each for each in program["revisions"] if each["revision"] == program["current"])
        names: set[str] = set()
        if isinstance(source, list):
            self.prepare_deploy(translation := translate(source))
            names.update(map(type_name, translation.sites))
        added = names - {each["name"] for each in current["types"]}
        wanted = self.sections
        for key, value in wanted.get("actors", {}).items():
            if isinstance(value, Mapping):
                self._set("actors", key, {name: each for name, each in value.items() if name not in added})
            elif isinstance(value, list | tuple):
                self._set("actors", key, [name for name in value if name not in added])
        self._start(count)
        self.sections, self.pending = wanted, source

    def _start_classes(self, count: int, classes: list[type]) -> None:
        imported = layouts_file.read(self.data_dir)
        self.translation = translate(classes, imported=imported)
        _source_file.write(self.translation, path := self._folder / "actors.rs", self.binary)
        self._set("actors", "source", path)
        self._start(count)
        if imported:
            while self._command("program", "--local").get("current") is None:
                self._pause("it has not recorded its classes")
            (self.data_dir / layouts_file.NAME).unlink()

    def _configure(self, name: str) -> Path:
        """Writes the configuration file of a node."""
        file, named = self._folder / f"{name}.toml", {**self.sections, "node": {**self.sections["node"], "name": name}}
        file.write_text("".join(f"{_toml(key)} = {_toml(value)}\n" for key, value in named.items()), "utf-8")
        return file

    def _start(self, count: int) -> None:
        folders = [self.data_dir, *(self.data_dir / f"node-{number}" for number in range(2, count + 1))]
        if _is_member(self.data_dir / f"node-{count + 1}"):
            had = 1 + sum(map(_is_member, self.data_dir.glob("node-*")))
            raise Error(f"`{self.data_dir}` has the data of {had} nodes, not of {count}: start it with nodes={had}")
        returning = [folder for folder in folders[1:] if _is_member(folder)]
        # A node of several reports its address only once there is a quorum, and the others need it before that.
        listen = _free_address() if returning else _ANY_PORT
        first = self._spawn("node-1", self.data_dir, "--listen", listen)
        for folder in returning:
            self._spawn(folder.name, folder, "--listen", _ANY_PORT, "--join", listen)
        self._wait_for_addresses([node for node in self.nodes if not node.address])
        for folder in folders[1:]:
            if folder not in returning:
                token = self._folder / f"{folder.name}.token"
                token.write_text(self._token())
                self._spawn(folder.name, folder, "--listen", _ANY_PORT, "--join", first.address, "--token", str(token))
        self._wait_for_addresses([node for node in self.nodes if not node.address])
        while missing := self._missing():
            self._pause(missing)
        _backends.warn_of_gpus(self)

    def _spawn(self, name: str, data_dir: Path, *arguments: str) -> Node:
        log = self._folder / f"{name}.log"
        self.nodes.append(Node(self, name, data_dir, log, self._run(name, data_dir, log, *arguments)))
        return self.nodes[-1]

    def _run(self, name: str, data_dir: Path, log: Path, *arguments: str) -> "subprocess.Popen[bytes]":
        command = [str(self.binary), "node", "start", "--json", "--config", str(self._configure(name))]
        # If Python is a service of systemd, its nodes must not report in its name.
        environment = {key: value for key, value in os.environ.items() if key != "NOTIFY_SOCKET"}
        # A node looks for NVRTC among this interpreter's packages.
        environment["PYTHONPATH"] = os.pathsep.join(map(str, sys.path))
        environment.setdefault("RINGHOLD_SHARE_GPU", "1")
        with contextlib.suppress(RuntimeError):
            environment.setdefault("RINGHOLD_KERNEL_CACHE", str(_binary.cache() / "kernels"))
        try:
            with log.open("ab") as stderr:
                return subprocess.Popen(
                    [*command, "--data-dir", str(data_dir), *arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=stderr,
                    process_group=self._watchdog.pid,
                    env=environment,
                )
        except OSError as error:
            raise Error(f"`{self.binary}` cannot be run: {error.strerror}") from None

    def _wait_for_addresses(self, nodes: list[Node]) -> None:
        """Waits for all new nodes at once, because one may be waiting for another that has failed."""
        with selectors.DefaultSelector() as selector:
            for node in (waiting := list(nodes)):
                if node._process.stdout:
                    selector.register(node._process.stdout, selectors.EVENT_READ, node)
            while waiting:
                events = selector.select(min(self._deadline - time.monotonic(), _SELECT_MAX_S))
                for key, _ in events:
                    key.data._read_address()
                    selector.unregister(key.fileobj)
                    waiting.remove(key.data)
                if not events and time.monotonic() >= self._deadline:
                    raise waiting[0]._failure("it did not listen in time; `ready_timeout` gives it longer")

    def _token(self) -> str:
        while "error" in (answer := self.ask(self.nodes[0], "cluster", "token", "--valid", "10m")):
            self._pause(answer["error"]["message"])
        return str(answer["token"])

    def _missing(self) -> str | None:
        """Returns the first thing that the cluster lacks before it serves, and can lose a node."""
        first = self.nodes[0]
        if len(self.nodes) > 1:
            status = self.ask(first, "cluster", "status")
            if "error" in status:
                return str(status["error"]["message"])
            settings = {setting["name"]: setting["value"] for setting in status["settings"]}
            voters = sum(node["role"] in ("leader", "voter") for node in status["nodes"])
            # An even number of voters survives no more failures than one fewer.
            if not status["agreed"] or voters < min((len(self.nodes) - 1) | 1, int(settings["voters_max"])):
                return f"{voters} of {len(self.nodes)} nodes vote. {status['why_not']}"
            balancing = status["rebalance"]["balancing"] or {}
            if any(node["shards"] == 0 for node in status["nodes"]) or balancing.get("planned"):
                # The cluster would do this automatically, after a pause.
                self.ask(first, "cluster", "rebalance", "--yes")
                return "the shards are not spread over all nodes"
            if balancing.get("moving"):
                return "shards are moving"
            copies = min(len(self.nodes), int(settings["replication_factor"]))
            if any(len(device["in_sync"]) < copies for device in status["devices"]):
                return "not all checkpoints are replicated"
        return next(filter(None, map(self._not_ready, self.nodes)), None)

    def _not_ready(self, node: Node) -> str | None:
        """Returns why a node is not ready, or `None` if it is."""
        health = self.ask(node, "health", "ready")
        if health.get("ready"):
            return None
        return f"{node.name}: {health['error']['message'] if 'error' in health else health['reasons']}"

    def _pause(self, missing: str) -> None:
        """Waits before the next poll, or raises if waiting is of no use."""
        for node in self.nodes:
            if not node.running:
                raise node._failure(f"it exited with status {node._process.returncode}")
        if time.monotonic() > self._deadline:
            raise self.nodes[0]._failure(f"its cluster was not ready ({missing}); `ready_timeout` gives it longer")
        time.sleep(_POLL_S)

    def ask(self, node: Node, *arguments: str) -> Any:
        """Runs a `ringhold` command as the operator, and returns its JSON output."""
        return self._command("--address", node.address, *arguments)

    def _command(self, *arguments: str) -> Any:
        command = [str(self.binary), "--json", "--data-dir", str(self.data_dir), *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        try:
            return json.loads(done.stdout)
        except ValueError:
            return {"error": {"message": done.stderr.decode(errors="replace").strip()}}


class Local:
    """The nodes of a cluster from `start`."""

    def __init__(self, processes: Processes) -> None:
        self._processes = processes
        self.nodes = tuple(processes.nodes)
        self.binary = processes.binary
        self.address = self.nodes[0].address
        """The first node's address. With `data_dir`, it lets other programs connect."""
        self.data_dir = processes.data_dir
        """The first node's data directory, which contains the certificates."""

    def __repr__(self) -> str:
        running = sum(node.running for node in self.nodes)
        where = _backends.summary(self._processes)
        return f"<LocalCluster at {self.address}, {running} of {len(self.nodes)} nodes running{where}>"


def _free_address() -> str:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def _is_member(folder: Path) -> bool:
    return (folder / "tls" / "node.pem").exists()


def _sections(count: int, config: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the nodes' configuration: the user's, over defaults for a machine that Python keeps busy too."""
    sections: dict[str, Any] = {"node": {"lease": "2s", "drain_timeout": "5s"}}
    if count > 1:
        # Each node would take most of a GPU's memory, or half of the cores.
        sections["devices"] = [{"kind": "cpu", "workers": max(1, len(os.sched_getaffinity(0)) // (2 * count))}]
    for key, value in config.items():
        sections[key] = {**sections[key], **value} if key == "node" else value
    return sections


def _source(actors: ActorTypes, sections: Mapping[str, Any]) -> Path | list[type]:
    if "source" in sections.get("actors", {}):
        raise ValueError("both `actors` and the config's `actors.source` give the actor types: remove one")
    if isinstance(actors, str | os.PathLike):
        if (path := Path(actors).expanduser().absolute()).suffix == ".py":
            raise ValueError(f"actors is a file of Python, {path.name}: import it, and give a list of its classes")
        return path
    classes = list(actors) if isinstance(actors, Iterable) else [actors]
    if not classes or not all(map(is_actor_class, classes)):
        raise TypeError(
            f"actors is {actors!r}: give a list of subclasses of ringhold.Actor, or the path of a Rust file"
        )
    return classes


def _toml(value: object) -> str:
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_toml(str(key))} = {_toml(item)}" for key, item in value.items()) + " }"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_toml, value)) + "]"
    if isinstance(value, os.PathLike):
        return _toml(os.fspath(value))
    if isinstance(value, str | int | float):
        return json.dumps(value, ensure_ascii=False)
    raise TypeError(f"invalid value {value!r} in config: use strings, numbers, lists and dicts")


_running: set[Processes] = set()


def _stop_all() -> None:
    for processes in list(_running):
        processes.stop()


def _disown() -> None:
    """Keeps a forked child from ending its parent's nodes, and from keeping them alive."""
    while _running:
        pipe = _running.pop()._watchdog.stdin
        assert pipe is not None
        pipe.close()


_exit.after_closing.append(_stop_all)
os.register_at_fork(after_in_child=_disown)
