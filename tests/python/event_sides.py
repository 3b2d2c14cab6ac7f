"""Actors that emit events, and their peers: the same actors without events, and Redis streams."""

import contextlib
import functools
import statistics
import time

import numpy as np
from peers import PIPELINE_SIZES, name_of, redis_server, wait_for_rewrite
from turns import Failed, repeat

import ringhold

ACTORS = 1_000
REDIS_READ_COUNT = 10_000
TIMEOUT_S = 120


@ringhold.record
class Sold:
    cents: int


class QuietTill(ringhold.Actor):
    takings: int

    def sell(self, cents: int) -> None:
        self.takings += cents

    def add(self, cents: int) -> int:
        self.takings += cents
        return self.takings


class Till(ringhold.Actor):
    takings: int

    def sell(self, cents: int) -> None:
        self.takings += cents
        self.emit(Sold(cents))

    def add(self, cents: int) -> int:
        self.takings += cents
        return self.takings


def start(binary):
    return ringhold.start(binary=binary, actors=[Till, QuietTill], timeout=TIMEOUT_S)


def sales(rows):
    """Returns the keys and the cents of a batch of messages."""
    row = np.arange(rows)
    return row % ACTORS, 1 + row % 100


def takings(actors):
    """Returns the sum over all actors. The replies follow earlier tells, so those are handled and durable."""
    replies = actors.ask_many(np.arange(ACTORS), "add", cents=0)
    return int(replies.array("Int")["value"].sum())


def check(what, found, expected):
    if found != expected:
        raise Failed(f"wrong {what}: {found} instead of {expected}")


def open_consumer(cluster):
    return cluster.events(Till, consumer="bench", timeout=TIMEOUT_S)


def next_batch(consumer):
    batch = next(consumer, None)
    if batch is None:
        raise Failed(f"no event has arrived for {TIMEOUT_S} s")
    if batch.gap:
        raise Failed(f"the consumer has missed events: {batch.gap}")
    return batch


def check_drained(cluster):
    check("backlogs", [each["unacknowledged"] for each in cluster.admin.consumers()], [0])


def sum_records(batch):
    return sum(event.value.cents for event in batch)


def sum_table(batch):
    import pyarrow

    return int(pyarrow.table(batch)["cents"].to_numpy().sum())


def consume(consumer, cents, read):
    """Reads and acknowledges the events of one batch of messages, and checks their number and their sum."""
    events = total = 0
    while events < len(cents):
        batch = next_batch(consumer)
        events += len(batch)
        total += read(batch)
        batch.ack()
    check("number and sum of events", (events, total), (len(cents), cents.sum()))


def repeat_timed(work, seconds, between=lambda: None):
    """Calls `work` until its calls add up to the time, and `between` after each. Returns the times of `work`."""
    times, total = [], 0
    while not times or total < seconds:
        started = time.perf_counter()
        work()
        times.append(time.perf_counter() - started)
        total += times[-1]
        between()
    return times


@contextlib.contextmanager
def durable_tells(cluster, cls, rows):
    keys, cents = sales(rows)
    actors = cluster.actors(cls)
    total = int(cents.sum())
    expected = takings(actors)

    def send():
        nonlocal expected
        actors.tell_many(keys, "sell", cents=cents)
        expected += total
        check("takings", takings(actors), expected)

    def drain():
        # An open instance would fetch events during the timed part.
        with open_consumer(cluster) as consumer:
            events = 0
            while events < rows:
                batch = next_batch(consumer)
                events += len(batch)
            batch.ack()
        check("number of events", events, rows)

    def turn(seconds):
        times = repeat_timed(send, seconds, drain) if cls is Till else repeat_timed(send, seconds)
        return len(times) * rows, sum(times)

    open_consumer(cluster).close()
    yield {"with emit" if cls is Till else "without emit": turn}
    check_drained(cluster)


@contextlib.contextmanager
def end_to_end(cluster, rows, side, read):
    keys, cents = sales(rows)
    tills = cluster.actors(Till)

    def send_and_consume():
        tills.tell_many(keys, "sell", cents=cents)
        consume(consumer, cents, read)

    def turn(seconds):
        batches, seconds = repeat(send_and_consume, seconds)
        return batches * rows, seconds

    with open_consumer(cluster) as consumer:
        yield {side: turn}
    check_drained(cluster)


@contextlib.contextmanager
def redis_streams(program, rows):
    keys, cents = sales(rows)
    entries = [{b"key": b"%d" % key, b"cents": b"%d" % amount} for key, amount in zip(keys, cents, strict=True)]

    def send_and_consume(size):
        for first in range(0, rows, size):
            pipeline = client.pipeline(transaction=False)
            for entry in entries[first : first + size]:
                pipeline.xadd("sales", entry)
            pipeline.execute()
        events = total = 0
        while events < rows:
            [(_, batch)] = client.xreadgroup("bench", "only", {"sales": ">"}, count=REDIS_READ_COUNT)
            total += sum(int(entry[b"cents"]) for _, entry in batch)
            events += client.xack("sales", "bench", *(entry_id for entry_id, _ in batch))
        check("number and sum of entries in Redis", (events, total), (rows, cents.sum()))

    def turn(size, seconds):
        batches, seconds = repeat(lambda: send_and_consume(size), seconds)
        check("entries left in Redis", client.xtrim("sales", maxlen=0, approximate=False), batches * rows)
        client.bgrewriteaof()
        wait_for_rewrite(client)
        return batches * rows, seconds

    with redis_server(program) as (redis, client, _):
        # Nothing reads the server's output any more, so it must not fill the pipe.
        client.config_set("loglevel", "warning")
        client.config_set("auto-aof-rewrite-percentage", 0)
        client.config_set("appendfsync", "always")
        client.config_set("appendonly", "yes")
        wait_for_rewrite(client)
        client.xgroup_create("sales", "bench", mkstream=True)
        name = name_of(redis, client)
        yield {f"{name}, pipelines of {size:,}": functools.partial(turn, size) for size in PIPELINE_SIZES}
        check("unacknowledged entries in Redis", client.xpending("sales", "bench")["pending"], 0)


@contextlib.contextmanager
def event_latency(cluster):
    """A turn counts as one message in the median time, so its rate is 1 / p50."""
    till, batch = cluster.actors(Till)[0], None

    def send_and_receive():
        nonlocal batch
        # A tell does not wait, so the consumer waits before the commit.
        till.tell("sell", cents=1)
        batch = next_batch(consumer)
        check("events", [event.value for event in batch], [Sold(1)])

    def turn(seconds):
        times = repeat_timed(send_and_receive, seconds)
        batch.ack()
        return 1, statistics.median(times)

    with open_consumer(cluster) as consumer:
        yield {"from tell to event": turn}
    check_drained(cluster)


@contextlib.contextmanager
def ask_latency(cluster):
    """The rate is 1 / p50, as for `event_latency`."""
    till = cluster.actors(Till)[1]
    expected = till.add(0)

    def turn(seconds):
        nonlocal expected
        times = repeat_timed(lambda: till.add(1), seconds)
        expected += len(times)
        return 1, statistics.median(times)

    yield {"durable ask": turn}
    check("takings", till.add(0), expected)
