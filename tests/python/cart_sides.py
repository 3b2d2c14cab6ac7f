"""The sides of `carts.py`. Each fills the same carts, scans them, is restarted, and returns its metrics by name."""

import contextlib
import os
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
from peers import import_redis, wait_for_rewrite
from scale_sides import TIMEOUT_S, allocated_bytes, batches, children, durable_redis_server
from turns import Failed

import ringhold

BATCH_ROWS = 10_000
PRODUCTS = 5_000
PRODUCT_WORDS = ("tea", "espresso", "notebook", "usb-cable", "t-shirt-blue-m", "socks", "desk-lamp")
LINES_MEAN = 2.5
LINES_MAX = 20
SHIPPING_CENTS = 490
IDLE_POLL_INTERVAL_S = 0.6
IDLE_CORES_MAX = 0.05

# The long timeouts keep a busy machine from causing a restart.
CONFIG = {
    "devices": [{"kind": "cpu", "workers": 1}],
    "node": {"lease": "10s"},
    "supervision": {"stalled_after": "60s"},
}


@dataclass
class Line:
    cents: int
    quantity: int = 0


class Cart(ringhold.Actor):
    """The cart of docs/python-actors.md."""

    key: str
    lines: dict[str, Line]
    history: list[str]
    shipping: int = SHIPPING_CENTS
    changed_at: float

    def add(self, product: str, cents: int) -> int:
        line = self.lines.setdefault(product, Line(cents))
        line.quantity += 1
        self.history.append(f"added {product}")
        self.changed_at = time.time()
        return self._total()

    def _total(self):
        return self.shipping + sum(line.cents * line.quantity for line in self.lines.values())


# `Cart.add` for Redis. The hash maps each product to "cents,quantity". It also stores the shipping cost and the time
# of the change, under short names because every cart repeats them.
ADD_SCRIPT = f"""
local cart, history, product = KEYS[1], KEYS[2], ARGV[1]
local cents, quantity = ARGV[2], 0
local stored = redis.call('HGET', cart, product)
if stored then cents, quantity = stored:match('(%d+),(%d+)') end
local now = redis.call('TIME')
local now_us = now[1] * 1000000 + now[2]
redis.call('HSET', cart, product, cents .. ',' .. (quantity + 1), '_s', {SHIPPING_CENTS}, '_t', now_us)
redis.call('RPUSH', history, 'added ' .. product)
local total = {SHIPPING_CENTS}
for _, value in ipairs(redis.call('HVALS', cart)) do
  local line_cents, line_quantity = value:match('(%d+),(%d+)')
  if line_cents then total = total + line_cents * line_quantity end
end
return total
"""


class Workload:
    """The adds that fill the carts in random order, later adds to a fifth of the carts, and the expected replies.

    An add is a row of key, product, cents and the cart's total afterwards.
    """

    def __init__(self, count):
        random = np.random.default_rng(1)
        self.count = count
        self.keys = [f"user-{cart:07}" for cart in range(count)]
        names = [f"sku-{product:05}-{PRODUCT_WORDS[product % len(PRODUCT_WORDS)]}" for product in range(PRODUCTS)]
        totals = [SHIPPING_CENTS] * count

        def adds(carts):
            products = random.integers(0, PRODUCTS, len(carts))
            for cart, product in zip(carts.tolist(), products.tolist(), strict=True):
                cents = 99 + 7 * product % 5_000
                totals[cart] += cents
                yield self.keys[cart], names[product], cents, totals[cart]

        lines = np.minimum(random.geometric(1 / LINES_MEAN, count), LINES_MAX)
        filling_order = random.permutation(np.repeat(np.arange(count), lines))
        self.filling = list(adds(filling_order))
        self.later = list(adds(random.permutation(count)[: count // 5]))


def measure_ringhold(workload, options):
    """A new node with one worker, `committed` carts and a lease of 10 s gets the adds through `ask_many`. The scan
    reads a new snapshot's table as Arrow. All results include the device host. Memory and disk are sampled once the
    node is idle."""
    with ringhold.start(binary=options.binary, actors=Cart, config=CONFIG, timeout=TIMEOUT_S) as cluster:
        carts = cluster.actors(Cart)
        node = cluster.nodes[0]

        def add(keys, products, cents):
            return carts.ask_many(keys, Cart.add, product=products, cents=cents)

        def scan():
            with cluster.snapshot() as snapshot:
                return sum(batch.num_rows for batch in pa.RecordBatchReader.from_stream(snapshot.table(Cart)))

        def settle():
            wait_until_idle(node.pid, options.idle_timeout_s)

        server = Server("Ringhold", node.pid, cluster.data_dir, workload)
        server.fill(add)
        settle()
        server.send(add, workload.later)
        settle()
        server.sample_sizes()
        server.scan(scan)

        node.kill()
        node.start()
        carts[workload.keys[0]].state()
        server.restarted(node.pid, scan)
    return server.metrics


def measure_redis(workload, options):
    """A new server with `appendfsync {appendfsync}` stores a hash and a list for each cart, and gets the adds as calls
    of a Lua script, over a Unix socket without TLS. It rewrites its append-only file before the later adds. The scan
    is HGETALL and LRANGE for each cart, with keys that the client already knows."""
    redis = import_redis(options.redis_server)

    @contextlib.contextmanager
    def started(directory):
        with (
            durable_redis_server(directory, options) as (pid, path),
            redis.Redis(unix_socket_path=path, socket_timeout=TIMEOUT_S) as client,
        ):
            yield pid, client

    def add(keys, products, cents):
        pipeline = client.pipeline(transaction=False)
        for key, *arguments in zip(keys, products, cents, strict=True):
            pipeline.evalsha(script, 2, key, f"{key}:h", *arguments)
        return pipeline.execute()

    def scan():
        found = 0
        for keys in batches(workload.keys, BATCH_ROWS):
            pipeline = client.pipeline(transaction=False)
            for key in keys:
                pipeline.hgetall(key).lrange(f"{key}:h", 0, -1)
            replies = pipeline.execute()
            found += sum(1 for lines, history in batches(replies, 2) if lines and history)
        return found

    with tempfile.TemporaryDirectory() as directory:
        with started(directory) as (pid, client):
            script = client.script_load(ADD_SCRIPT)
            server = Server("Redis", pid, directory, workload)
            server.fill(add)
            # BGREWRITEAOF fails during an automatic rewrite.
            client.config_set("auto-aof-rewrite-percentage", 0)
            wait_for_rewrite(client)
            client.bgrewriteaof()
            wait_for_rewrite(client)
            server.send(add, workload.later)
            server.sample_sizes()
            server.scan(scan)
        with started(directory) as (pid, client):
            client.hgetall(workload.keys[0])
            server.restarted(pid, lambda: client.dbsize() // 2)
    return server.metrics


class Server:
    """Collects the metrics of a server that starts empty, and checks its replies."""

    def __init__(self, name, pid, directory, workload):
        self.name = name
        self.pid = pid
        self.directory = directory
        self.workload = workload
        self.empty_sizes = self._sizes()
        self.metrics = {}

    def send(self, add, rows):
        for batch in batches(rows, BATCH_ROWS):
            keys, products, cents, totals = map(list, zip(*batch, strict=True))
            for key, reply, total in zip(keys, add(keys, products, cents), totals, strict=True):
                if reply != total:
                    raise Failed(f"wrong total in {self.name}: cart {key} has {reply} cents instead of {total}")

    def fill(self, add):
        before_s = processor_s(self.pid)
        self.send(add, self.workload.filling)
        self.metrics["add_cpu_us"] = 1e6 * (processor_s(self.pid) - before_s) / len(self.workload.filling)

    def sample_sizes(self):
        for metric, size in self._sizes().items():
            self.metrics[metric] = (size - self.empty_sizes[metric]) / self.workload.count

    def scan(self, scan):
        before_s = processor_s(self.pid)
        self._check_count(scan(), "in the scan")
        self.metrics["scan_cpu_s"] = processor_s(self.pid) - before_s

    def restarted(self, pid, count_carts):
        """Records the processor time of the new process so far, then checks that no cart is lost."""
        self.pid = pid
        self.metrics["restart_cpu_s"] = processor_s(pid)
        self._check_count(count_carts(), "after the restart")

    def _sizes(self):
        return {"memory_bytes": memory_bytes(self.pid), "disk_bytes": allocated_bytes(self.directory)}

    def _check_count(self, found, when):
        if found != self.workload.count:
            raise Failed(f"wrong count in {self.name} {when}: {found:,} carts instead of {self.workload.count:,}")


def sum_over_family(measure, pid):
    """Adds up a measurement of a process and all its descendants."""
    total = measure(pid)
    for child in children(pid):
        # A child may exit meanwhile.
        with contextlib.suppress(OSError):
            total += sum_over_family(measure, child)
    return total


def memory_bytes(pid):
    """Returns the proportional set size of a process family, in which shared memory counts once."""

    def measure(pid):
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
        return sum(1_024 * int(line.split()[1]) for line in lines if line.startswith("Pss:"))

    return sum_over_family(measure, pid)


def processor_s(pid):
    """Returns the processor time of a process family, including the children that have exited."""

    def measure(pid):
        # The id of the process's clock, as `clock_getcpuclockid` makes it. /proc only counts ticks of 10 ms.
        own_s = time.clock_gettime(~pid << 3 | 2)
        cutime, cstime = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        return own_s + (int(cutime) + int(cstime)) / os.sysconf("SC_CLK_TCK")

    return sum_over_family(measure, pid)


def wait_until_idle(pid, timeout_s):
    """Waits for background work, such as a compaction."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        before_s = processor_s(pid)
        time.sleep(IDLE_POLL_INTERVAL_S)
        if processor_s(pid) - before_s < IDLE_CORES_MAX * IDLE_POLL_INTERVAL_S:
            return
    print(f"warning: the node is still busy after {timeout_s} s, which may affect the results", file=sys.stderr)
