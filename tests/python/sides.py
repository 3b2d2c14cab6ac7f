"""Ringhold's sides of the comparisons. Each deposits into accounts of its own, and reads their balances afterwards."""

import asyncio
import contextlib
import itertools
import sys
from pathlib import Path

import numpy as np
from turns import Child, Failed, repeat, repeat_in_tasks

import ringhold

_first_keys = itertools.count(10**7, 10**7)


class Accounts:
    """New accounts with consecutive keys, and what has been deposited into them."""

    def __init__(self, cluster, count):
        self.cluster = cluster
        self.actors = cluster.actors("account")
        self.first, self.count = next(_first_keys), count
        self.expected = np.zeros(count, dtype="i8")

    def batch(self, rows):
        """Returns the keys and the cents of a batch of deposits, which are those of the Rust peer too."""
        row = np.arange(rows)
        return (self.first + row % self.count).astype("u8"), 1 + row % 100

    def record(self, keys, cents, times):
        np.add.at(self.expected, keys - self.first, cents * times)

    def balances(self):
        return balances_of(self.actors.ask_many(self.batch(self.count)[0], "Read"))

    def settle(self):
        """Waits until all is handled, so that no turn pays for the one before."""
        self.cluster.settle(timeout=120)

    def check(self):
        balances = self.balances()
        for wrong in np.flatnonzero(balances != self.expected):
            raise Failed(f"account {self.first + wrong} has {balances[wrong]} cents, and not {self.expected[wrong]}")


def balances_of(replies):
    return replies.array("Balance")["cents"]


@contextlib.contextmanager
def tell_many(accounts, rows):
    keys, cents = accounts.batch(rows)

    def turn(seconds):
        accounts.settle()
        batches, seconds = repeat(
            lambda: accounts.actors.tell_many(keys, "Deposit", cents=cents), seconds, then=accounts.cluster.flush
        )
        accounts.record(keys, cents, batches)
        return batches * rows, seconds

    yield {"tell_many": turn}
    accounts.settle()
    accounts.check()


@contextlib.contextmanager
def durable_tells(accounts, rows, is_named):
    keys, cents = accounts.batch(rows)
    with accounts.cluster.producer(f"{accounts.first} {is_named}") as producer:
        actors = (producer if is_named else accounts.cluster).actors("account")

        def until_durable():
            if not is_named:
                accounts.cluster.flush()
                producer.actors("account")[accounts.first].tell("Read")
            producer.flush()

        def turn(seconds):
            accounts.settle()
            # A turn must span several checkpoints.
            batches, seconds = repeat(
                lambda: actors.tell_many(keys, "Deposit", cents=cents), 3 * seconds, then=until_durable
            )
            accounts.record(keys, cents, batches)
            return batches * rows, seconds

        yield {"tell_many through a producer" if is_named else "tell_many": turn}
    accounts.settle()
    accounts.check()


@contextlib.contextmanager
def step_every(accounts, asks_ms):
    """Appends the times of another client's asks during all turns to `asks_ms`."""
    (keys, cents), cluster = accounts.batch(accounts.count), accounts.cluster
    accounts.actors.tell_many(keys, "Deposit", cents=cents)
    accounts.record(keys, cents, 1)
    accounts.settle()
    with Child(sys.executable, Path(__file__).with_name("asker.py"), cluster.address, cluster.data_dir) as asker:
        asker.line()

        def turn(seconds):
            # A turn must span several checkpoints.
            seconds *= 5
            print(seconds, file=asker.process.stdin, flush=True)
            ticks, seconds = repeat(lambda: accounts.actors.step_every("Deposit", cents=5), seconds)
            asks_ms.extend(map(float, asker.line().split()))
            accounts.expected += 5 * ticks
            return ticks * accounts.count, seconds

        yield {"step_every": turn}
    accounts.check()


@contextlib.contextmanager
def rust_tells(accounts, rows, bench):
    """Tells the same accounts as `tell_many`, which checks the balances for both."""
    keys, cents = accounts.batch(rows)
    cluster = accounts.cluster
    arguments = cluster.address, cluster.data_dir, accounts.first, accounts.count, rows
    with Child(bench, "peer", "tell", *arguments) as rust:

        def turn(seconds):
            accounts.settle()
            messages, seconds = rust.turn(seconds)
            accounts.record(keys, cents, messages // rows)
            return messages, seconds

        yield {"the Rust client's tell": turn}


@contextlib.contextmanager
def ask_many(accounts, rows):
    keys, cents = accounts.batch(rows)

    def turn(seconds):
        batches, seconds = repeat(lambda: balances_of(accounts.actors.ask_many(keys, "Deposit", cents=cents)), seconds)
        accounts.record(keys, cents, batches)
        return batches * rows, seconds

    yield {"ask_many": turn}
    accounts.check()


@contextlib.contextmanager
def ask(accounts):
    account = accounts.actors[accounts.first]

    def turn(seconds):
        asks, seconds = repeat(lambda: account.ask("Deposit", cents=1), seconds)
        accounts.expected += asks
        return asks, seconds

    yield {"ask": turn}
    accounts.check()


@contextlib.contextmanager
def aio_asks(accounts):
    with asyncio.Runner() as loop:
        cluster = loop.run(ringhold.aio.connect(accounts.cluster.address, data_dir=accounts.cluster.data_dir))
        actors = loop.run(cluster.actors("account"))
        each = [actors[accounts.first + number] for number in range(accounts.count)]

        def turn(seconds):
            asks, seconds = loop.run(repeat_in_tasks(lambda account: account.ask("Deposit", cents=1), each, seconds))
            accounts.expected += asks
            return sum(asks), seconds

        yield {"aio ask": turn}
        loop.run(cluster.close())
    accounts.check()
