"""The sides of `scale.py`. Each makes the same deposits, is killed and restarted, and returns its metrics by name."""

import contextlib
import json
import multiprocessing
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import numpy as np
from sides import balances_of
from turns import Child, Failed, Skipped

import ringhold

# A key of 8 bytes and a state of 16.
ACCOUNT_BYTES = 24
BATCH_ROWS = 1_000_000
PIPELINE_ROWS = 10_000
CENTS_LIMIT = 10_000
ASK_INTERVAL_S = 0.01
DISK_SAMPLE_INTERVAL_S = 0.2
# Only clients use this timeout, so that a long pause is a result and not an error.
TIMEOUT_S = 600


class Workload:
    """A deposit that creates each account, deposits into random accounts, and the balances after both."""

    def __init__(self, count, tells):
        random = np.random.default_rng(1)
        self.count = count
        self.keys = np.arange(count)
        # All amounts have four digits, so all Redis commands have the same length.
        self.opening_cents = random.integers(1_000, CENTS_LIMIT, count)
        self.random_cents = random.integers(1_000, CENTS_LIMIT, tells)
        self.random_keys = random.integers(0, count, tells)
        self.balances = self.opening_cents.copy()
        np.add.at(self.balances, self.random_keys, self.random_cents)


def measure_ringhold(workload, options):
    """A new node with one worker, `{grade}` accounts, a lease of {lease} and otherwise default settings.
    `tell_many` creates the accounts, `step_every` makes about {steps:,} deposits in at least two ticks, and
    `tell_many` makes {tells:,} into random accounts. Then a new snapshot's table is counted with a filter on the
    balance. During these phases, another process asks an account every 10 ms. Live data is 24 bytes of key and state
    per account. Peaks include the restarts: the data directory's allocated blocks, sampled every 0.2 s, and each
    process's resident set, in which shared memory counts for both."""
    config = {
        "devices": [{"kind": "cpu", "workers": 1}],
        "actors": {"fast": ["account"] if options.grade == "fast" else []},
        "node": {"lease": options.lease},
    }
    ticks = max(2, options.steps // workload.count)
    with ringhold.start(binary=options.binary, config=config, timeout=TIMEOUT_S) as cluster:
        node = WatchedNode(cluster)
        with disk_samples(cluster.data_dir) as disk_bytes:
            metrics = run_phases(cluster, node, workload, ticks)
            metrics["host_restart_s"] = node.restart_host()
            metrics["node_restart_s"] = node.restart()
        for name, peak_bytes in {"disk": max(disk_bytes), **node.peak_bytes}.items():
            metrics[f"{name}_peak_ratio"] = peak_bytes / (ACCOUNT_BYTES * workload.count)
        accounts = cluster.actors("account")
        balances = [balances_of(accounts.ask_many(keys, "Read")) for keys in batches(workload.keys, BATCH_ROWS)]
        node.check_host()
        check_balances("Ringhold", np.concatenate(balances), workload.balances + ticks)
    return metrics


def run_phases(cluster, node, workload, ticks):
    accounts = cluster.actors("account")
    metrics = {}

    def until_durable():
        cluster.settle(check=True)
        # A durable message may still be queued. This one follows all handlers, so its commit includes their effects.
        accounts[0].tell("Read")
        cluster.make_durable()

    def deposit(all_keys, all_cents):
        for keys, cents in zip(batches(all_keys, BATCH_ROWS), batches(all_cents, BATCH_ROWS), strict=True):
            accounts.tell_many(keys, "Deposit", cents=cents)
        until_durable()

    def step():
        accounts.step_every("Deposit", ticks, cents=1)
        until_durable()

    def count():
        with cluster.snapshot() as snapshot:
            rows = snapshot.table("account", where="balance > 0").count()
        if rows != workload.count:
            raise Failed(f"wrong count: the table contains {rows:,} accounts instead of {workload.count:,}")

    def phase(name, work, *arguments):
        with concurrent_asks(cluster) as asks_s:
            seconds = timed(work, *arguments)
        node.check_host()
        metrics[f"{name}_ask_max_ms"] = 1_000 * max(asks_s)
        return seconds

    tells = len(workload.random_keys)
    metrics["create_ns"] = 1e9 * phase("create", deposit, workload.keys, workload.opening_cents) / workload.count
    metrics["step_every_ns"] = 1e9 * phase("step_every", step) / (ticks * workload.count)
    metrics["tell_ns"] = 1e9 * phase("tell", deposit, workload.random_keys, workload.random_cents) / tells
    metrics["count_s"] = phase("count", count)
    return metrics


class WatchedNode:
    """Restarts a cluster's only node and its device host, and records their peak memory across the restarts."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.node = cluster.nodes[0]
        self.account = cluster.actors("account")[0]
        self.expected_restarts = 0
        self.peak_bytes = {"node_memory": 0, "host_memory": 0}

    def check_host(self):
        """Fails if the device host has restarted more often than it was killed."""
        target = "--address", self.node.address, "--data-dir", self.node.data_dir, "--deadline", f"{TIMEOUT_S}s"
        status = subprocess.run([self.cluster.binary, "status", "--json", *target], capture_output=True, text=True)
        if status.returncode != 0:
            raise self._failure(f"cannot read the node's status: {(status.stdout + status.stderr).strip()}")
        if json.loads(status.stdout)["devices"][0]["restarts"] > self.expected_restarts:
            raise self._failure("the device host restarted unexpectedly")

    def restart_host(self):
        """Returns the seconds from killing the device host until the first reply."""
        pid = self._find_host()
        self.expected_restarts += 1
        return self._time_restart(lambda: os.kill(pid, signal.SIGKILL))

    def restart(self):
        """Returns the seconds from killing the node until the first reply."""

        def kill_and_start():
            self.node.kill()
            self.node.start(wait=False)

        self.expected_restarts = 0
        return self._time_restart(kill_and_start)

    def _time_restart(self, kill):
        self._sample_memory()
        seconds = timed(kill) + timed(self.account.ask, "Read")
        self.check_host()
        self._sample_memory()
        return seconds

    def _sample_memory(self):
        for name, pid in ("node_memory", self.node.pid), ("host_memory", self._find_host()):
            self.peak_bytes[name] = max(self.peak_bytes[name], 1_024 * process_status(pid, "VmHWM"))

    def _find_host(self):
        for pid in children(self.node.pid):
            # The child may have exited since.
            with contextlib.suppress(OSError):
                if b"\0device-host\0" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return pid
        raise self._failure("the device host exited unexpectedly")

    def _failure(self, why):
        lines = self.node.log.read_text(errors="replace").splitlines()
        return Failed("\n  ".join([f"{why}. The node's log ends with:", *lines[-10:]]))


@contextlib.contextmanager
def concurrent_asks(cluster):
    """Runs a client in another process. Yields a list that afterwards contains the seconds of each of its asks."""
    context = multiprocessing.get_context("spawn")
    pipe, child_pipe = context.Pipe()
    asker = context.Process(target=ask_until_stopped, args=(cluster.address, cluster.data_dir, child_pipe))
    asker.start()
    child_pipe.close()
    asks_s = []
    try:
        pipe.recv()
        yield asks_s
        pipe.send("stop")
        asks_s.extend(pipe.recv())
        asker.join(TIMEOUT_S)
    except (EOFError, BrokenPipeError, ConnectionResetError):
        raise Failed("cannot time the other client's asks: its process exited") from None
    finally:
        asker.kill()
        asker.join()


def ask_until_stopped(address, data_dir, pipe):
    with ringhold.connect(address, data_dir=data_dir, timeout=TIMEOUT_S) as cluster:
        account = cluster.actors("account")[0]
        account.ask("Read")
        pipe.send("ready")
        asks_s = []
        while not asks_s or not pipe.poll(ASK_INTERVAL_S):
            asks_s.append(timed(account.ask, "Read"))
        pipe.send(asks_s)


@contextlib.contextmanager
def disk_samples(directory):
    """Yields a list to which a thread appends the directory's size in bytes."""
    samples = []
    stopped = threading.Event()

    def sample():
        while not stopped.wait(DISK_SAMPLE_INTERVAL_S):
            samples.append(allocated_bytes(directory))

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield samples
        samples.append(allocated_bytes(directory))
    finally:
        stopped.set()
        sampler.join()


def measure_redis(workload, options):
    """A new server gets the deposits of `tell_many` as INCRBY on keys of 8 bytes, in pipelines of 10,000 that NumPy
    encodes, over a Unix socket without TLS. It writes an append-only file with `appendfsync {appendfsync}`, and the
    deposits end with WAITAOF, which waits for the next fsync."""
    if not shutil.which(options.redis_server):
        raise Skipped(f"cannot find `{options.redis_server}`: install Redis, or name it with --redis-server")
    with tempfile.TemporaryDirectory() as directory:
        with durable_redis(directory, options) as redis:
            try:
                redis.make_durable()
            except Failed as error:
                raise Skipped(f"cannot use WAITAOF, which requires Redis 7.2: {error}") from None
            redis.deposit(workload.keys, workload.opening_cents)
            incrby_s = timed(redis.deposit, workload.random_keys, workload.random_cents)
            killed = time.perf_counter()
        with durable_redis(directory, options) as redis:
            redis.balances(workload.keys[:1])
            restart_s = time.perf_counter() - killed
            balances = [redis.balances(keys) for keys in batches(workload.keys, PIPELINE_ROWS)]
    check_balances("Redis", np.concatenate(balances), workload.balances)
    return {"incrby_ns": 1e9 * incrby_s / len(workload.random_keys), "restart_s": restart_s}


@contextlib.contextmanager
def durable_redis(directory, options):
    """Starts a server with the data in the directory, yields a client, and kills the server."""
    with durable_redis_server(directory, options) as (_, path), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(TIMEOUT_S)
        connection.connect(path)
        yield RedisClient(connection)


@contextlib.contextmanager
def durable_redis_server(directory, options):
    """Starts a server with the data in the directory, yields its pid and its socket's path, and kills it."""
    path = os.path.join(directory, "socket")
    storage = "--dir", directory, "--save", "", "--appendonly", "yes", "--appendfsync", options.appendfsync
    with Child(options.redis_server, "--port", 0, "--unixsocket", path, *storage, process_group=0) as server:
        while "ready to accept connections" not in server.line().lower():
            pass
        try:
            yield server.process.pid, path
        finally:
            # The group includes the child that Redis forks to rewrite its file.
            os.killpg(server.process.pid, signal.SIGKILL)


class RedisClient:
    """Encodes whole pipelines with NumPy. With redis-py, the client's time would hide how the server scales."""

    def __init__(self, connection):
        self.connection = connection
        self.amounts = np.arange(CENTS_LIMIT).astype("S4")

    def deposit(self, all_keys, all_cents):
        for keys, cents in zip(batches(all_keys, PIPELINE_ROWS), batches(all_cents, PIPELINE_ROWS), strict=True):
            self._incrby(keys, self.amounts[cents])
        self.make_durable()

    def make_durable(self):
        self._request(b"WAITAOF 1 0 0\r\n", reply_lines=3)

    def balances(self, keys):
        return np.array([int(reply[1:]) for reply in self._incrby(keys, np.array(b"0")).split()])

    def _incrby(self, keys, amounts):
        parts = b"*3\r\n$6\r\nINCRBY\r\n$8\r\n", keys, b"\r\n$%d\r\n" % amounts.itemsize, amounts, b"\r\n"
        commands = np.rec.fromarrays(np.broadcast_arrays(*parts))
        return self._request(commands.tobytes(), reply_lines=len(keys))

    def _request(self, commands, reply_lines):
        self.connection.sendall(commands)
        chunks = []
        while reply_lines > 0:
            chunk = self.connection.recv(65_536)
            if not chunk:
                raise Failed("cannot read a reply: Redis closed the connection")
            # No balance is negative, so a minus sign starts an error.
            if b"-" in chunk:
                raise Failed(f"Redis refused a command: {chunk[chunk.index(b'-') :].splitlines()[0].decode()}")
            chunks.append(chunk)
            reply_lines -= chunk.count(b"\n")
        return b"".join(chunks)


def check_balances(system, balances, expected):
    for key in np.flatnonzero(balances != expected):
        raise Failed(f"wrong balance in {system}: account {key} has {balances[key]} cents instead of {expected[key]}")


def batches(array, rows):
    return (array[start : start + rows] for start in range(0, len(array), rows))


def timed(work, *arguments):
    started = time.perf_counter()
    work(*arguments)
    return time.perf_counter() - started


def process_status(pid, name):
    """Returns a number from /proc/PID/status. Sizes are in KiB."""
    lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def children(pid):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        # A process may exit during the search.
        with contextlib.suppress(OSError):
            if process_status(process.name, "PPid") == pid:
                found.append(int(process.name))
    return found


def allocated_bytes(directory):
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            # The node deletes files meanwhile.
            with contextlib.suppress(FileNotFoundError):
                total += 512 * Path(parent, name).stat().st_blocks
    return total
