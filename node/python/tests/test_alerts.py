"""The flights become alerts in SQLite while every process is killed, shards move, and the class is deployed."""

import contextlib
import pickle
import signal
import sqlite3
import subprocess
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

import pyarrow as pa
from test_resumed_flights import move_shards, prepare
from waiting import until

import ringhold

HERE = Path(__file__).parent
# Each disturbance takes one step of the flights, and at least one step remains after the last.
STEPS = 15
# The feed is slow during a disturbance, so that its step outlasts the disturbance.
TRICKLE_ROWS = 20
TRICKLE_INTERVAL_S = 0.05

# The digest covers all of an aircraft's flights, so a lost, doubled or reordered message changes every later alert.
AIRCRAFT = """
@ringhold.record
class Alert:
    sequence: int
    streak: int
    digest: int
class Aircraft(ringhold.Actor):
    streak: int
    digest: int
    def flown(self, sequence: int, departure_delay: int) -> None:
        self._count(sequence, departure_delay >= 15)
    def diverted(self, sequence: int) -> None:
        self._count(sequence, True)
    def cancelled(self, sequence: int) -> None:
        self._count(sequence, True)
    def ping(self) -> None:
        pass
    def _count(self, sequence: int, is_disrupted: bool) -> None:
        self.digest = (31 * self.digest + sequence) % 1_000_000_007
        self.streak = self.streak + 1 if is_disrupted else 0
        if self.streak >= 2:
            self.emit(Alert(sequence, self.streak, self.digest))
"""
# The second version numbers its alerts. The new attribute and the new field displace the old ones.
NUMBERING_AIRCRAFT = AIRCRAFT.replace("    streak: int\n", "    number: int\n    streak: int\n").replace(
    "self.emit(Alert(sequence,", "self.number += 1; self.emit(Alert(sequence, self.number,"
)

TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE ids (id INTEGER PRIMARY KEY);
CREATE TABLE alerts (id, tail, sequence, streak, digest, number);
CREATE TABLE skipped (id, tail, sequence, streak, digest, number);
"""


def sequential(flights):
    """Returns the alerts and the last state of each aircraft."""
    alerts, states = defaultdict(list), {}
    for flight in flights.itertuples():
        streak, digest = states.get(flight.tail, (0, 0))
        digest = (31 * digest + flight.sequence) % 1_000_000_007
        streak = streak + 1 if flight.outcome != "Flown" or flight.departure_delay >= 15 else 0
        states[flight.tail] = streak, digest
        if streak >= 2:
            alerts[flight.tail].append((flight.sequence, streak, digest))
    return alerts, states


class Pipeline:
    """The processes of the feeder and the consumer, and the consumer's database."""

    def __init__(self, cluster, directory, batches, alerts):
        self.cluster = cluster
        self.directory = directory
        (directory / "batches").write_bytes(pickle.dumps(batches))
        alerting = {sequence for each in alerts.values() for sequence, _, _ in each}
        self.is_alerting = [sequence in alerting for _, _, batch in batches for sequence in batch["sequence"]]
        """For each of the producer's offsets, whether its message causes an alert."""
        self.rows = len(self.is_alerting)
        self.fed = 0
        self.stack = contextlib.ExitStack()
        self.database = sqlite3.connect(directory / "alerts.db", timeout=120)
        self.stack.callback(self.database.close)
        self.database.executescript(TABLES)

    def close(self):
        self.stack.close()

    def spawn(self, script, *arguments):
        addresses = ",".join(node.address for node in self.cluster.nodes)
        command = [sys.executable, HERE / script, addresses, self.cluster.data_dir, *arguments]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def start_feeder(self):
        self.feeder = self.spawn("feeder.py", self.directory / "batches")

    def start_consumer(self, mode):
        self.consumer = self.spawn("alert_store.py", self.directory / "alerts.db", mode)
        assert self.consumer.stdout.readline() == "opened\n"

    def replace_feeder(self):
        kill(self.feeder)
        self.start_feeder()

    def replace_consumer(self, mode):
        kill(self.consumer)
        self.start_consumer(mode)

    def count(self, table):
        assert self.consumer.poll() is None, "the consumer has failed"
        return self.database.execute(f"SELECT count(*) FROM {table}").fetchone()[0]

    def feed(self, rows):
        """Returns once the feeder has sent the rows before this offset, which need not be durable yet."""
        self.fed = rows
        print(rows, file=self.feeder.stdin, flush=True)
        assert self.feeder.stdout.readline(), "the feeder has failed"

    @contextlib.contextmanager
    def step(self):
        """Feeds a step of the flights, and checks that new alerts are stored both before and after the block.

        It yields the offset up to which the block may feed.
        """
        third = self.rows // STEPS // 3
        end = self.fed + 3 * third
        self.feed_until_stored(self.fed + third)
        yield end - third
        self.feed_until_stored(end)
        assert self.count("alerts") < sum(self.is_alerting)

    def feed_until_stored(self, rows):
        """Waits only for the first of the new alerts, so that the others may still be under way."""
        earlier = sum(self.is_alerting[: self.fed])
        self.feed(rows)
        until(lambda: self.count("alerts") > earlier)

    def feed_during(self, disturb):
        """Takes a step in which another thread calls `disturb`."""
        with self.step() as limit, ThreadPoolExecutor(1) as pool:
            disturbance = pool.submit(disturb)
            while not disturbance.done():
                self.feed(min(self.fed + TRICKLE_ROWS, limit))
                wait([disturbance], TRICKLE_INTERVAL_S)
            disturbance.result()

    @contextlib.contextmanager
    def unacknowledged(self):
        """Runs a consumer that commits without acknowledging, and kills it after the block.

        The block's alerts must therefore stay in the cluster, and the next instance must receive and skip them.
        """
        self.feed_during(partial(self.replace_consumer, "hold"))
        stored = self.count("alerts")
        yield
        last = self.count("alerts")
        assert last > stored
        self.feed_during(partial(self.replace_consumer, "ack"))
        missing = "SELECT id FROM alerts WHERE rowid > ? AND rowid <= ? EXCEPT SELECT id FROM skipped"
        until(lambda: self.count("skipped") and not self.database.execute(missing, [stored, last]).fetchall())


def kill(process):
    process.kill()
    assert process.wait() == -signal.SIGKILL, "the process had failed before it was killed"


def test_the_stored_alerts_equal_the_sequential_computation(tmp_path, monkeypatch, load):
    monkeypatch.syspath_prepend(HERE.parent / "examples")
    from flights_data import read_flights

    flights = read_flights()
    batches = prepare(flights)
    alerts, states = sequential(flights)
    with (
        ringhold.start(nodes=3, actors=load(AIRCRAFT).Aircraft, timeout=120) as cluster,
        contextlib.closing(Pipeline(cluster, tmp_path, batches, alerts)) as pipeline,
    ):

        def restart(node):
            node.kill()
            node.start()

        def fail_over(node):
            node.kill()
            cluster.actors("aircraft").ask_many(list(states), "Ping")
            node.start()

        def kill_feeder():
            with pipeline.step() as limit:
                pipeline.feed(limit)
                pipeline.replace_feeder()

        first, second, third = cluster.nodes
        pipeline.start_consumer("ack")
        pipeline.start_feeder()
        pipeline.feed_during(partial(restart, first))
        kill_feeder()
        with pipeline.unacknowledged():
            pipeline.feed_during(partial(move_shards, cluster, second))
            pipeline.feed_during(partial(restart, second))
        kill_feeder()
        with pipeline.unacknowledged():
            pipeline.feed_during(partial(cluster.deploy, load(NUMBERING_AIRCRAFT).Aircraft))
            pipeline.feed_during(partial(fail_over, third))
        pipeline.feed_during(partial(move_shards, cluster, first))
        kill_feeder()
        pipeline.feed_during(partial(fail_over, first))

        pipeline.feed(len(flights))
        pipeline.feeder.stdin.close()
        assert (pipeline.feeder.wait(), cluster.admin.producers()[0]["position"]) == (0, len(flights))
        cluster.settle(300)
        until(lambda: pipeline.count("alerts") >= sum(pipeline.is_alerting))
        until(lambda: [(each["unacknowledged"], each["partial"]) for each in cluster.admin.consumers()] == [(0, False)])
        kill(pipeline.consumer)
        stored = pipeline.database.execute("SELECT * FROM alerts ORDER BY rowid").fetchall()
        skipped = pipeline.database.execute("SELECT * FROM skipped").fetchall()
        with cluster.snapshot() as now:
            actors = pa.table(now.table("aircraft")).to_pylist()

    assert {actor["_key"]: (actor["streak"], actor["digest"]) for actor in actors} == states
    found, ids, numbers = defaultdict(list), defaultdict(list), defaultdict(list)
    for event_id, tail, sequence, streak, digest, number in stored:
        found[tail].append((sequence, streak, digest))
        ids[tail].append(event_id)
        numbers[tail].append(number)
    assert found == alerts
    for actor in actors:
        tail, since_deploy = actor["_key"], actor["number"]
        assert ids[tail] == sorted(ids[tail])
        assert numbers[tail] == [0] * (len(ids[tail]) - since_deploy) + list(range(1, since_deploy + 1))
    # Events of both layouts were delivered again, unchanged.
    assert set(skipped) <= set(stored)
    assert {number > 0 for *_, number in skipped} == {False, True}
