"""Times Ringhold and its peers in alternating turns, and runs the programs that take part."""

import asyncio
import contextlib
import statistics
import subprocess
import time
from dataclasses import dataclass, field


class Skipped(Exception):
    """A peer cannot run here. The text says why."""


class Failed(Exception):
    """A program has failed, or has not done the work that was counted."""


@dataclass
class Comparison:
    """The messages a second of each side, turn by turn. Ringhold's side is the first."""

    name: str
    budget: float | None
    rates: dict[str, list[float]] = field(default_factory=dict)
    skipped: str | None = None
    other_asks_ms: list[float] | None = None

    def summary(self):
        """Returns the figures, and their ratio to those of the fastest peer in the same round of turns."""
        peer = ratio = None
        if not self.skipped:
            ours, *peers = self.rates
            peer = max(peers, key=lambda name: statistics.median(self.rates[name]))
            ratio = spread([a / b for a, b in zip(self.rates[ours], self.rates[peer], strict=True)])
        return {
            "name": self.name,
            "messages_per_s": {name: spread(rates) for name, rates in self.rates.items()},
            "peer": peer,
            "ratio": ratio,
            "budget": self.budget,
            "met": ratio and self.budget and ratio["median"] >= self.budget,
            "other_asks_ms": self.other_asks_ms and spread(self.other_asks_ms),
            "skipped": self.skipped,
        }


def spread(values):
    return {"median": statistics.median(values), "min": min(values), "max": max(values)}


def compare(name, budget, options, ours, peers):
    """Runs all sides in turns, in reverse order every other round. The first round is not counted.

    `ours` and `peers` are context managers that yield sides by name. A side works for at least the given seconds, and
    returns how many messages it has sent and in what time. Leaving the context checks that they were all handled.
    """
    comparison = Comparison(name, budget)
    with contextlib.ExitStack() as stack:
        sides = stack.enter_context(ours)
        try:
            sides |= stack.enter_context(peers)
        except Skipped as why:
            comparison.skipped = str(why)
        comparison.rates = {name: [] for name in sides}
        for number in range(0 if options.warm_up else 1, options.turns + 1):
            for name in reversed(sides) if number % 2 else sides:
                messages, seconds = sides[name](options.seconds)
                if number > 0:
                    comparison.rates[name].append(messages / seconds)
    return comparison


def repeat(work, seconds, then=lambda: None):
    """Calls `work` until the time is over, and `then` once. Returns the number of calls, and the time of it all."""
    started, calls = time.perf_counter(), 0
    while calls == 0 or time.perf_counter() - started < seconds:
        work()
        calls += 1
    then()
    return calls, time.perf_counter() - started


async def repeat_in_tasks(work, arguments, seconds):
    """Awaits `work` until the time is over, in one task for each argument. Returns each task's calls, and the time."""

    async def task(argument):
        calls = 0
        while calls == 0 or time.perf_counter() - started < seconds:
            await work(argument)
            calls += 1
        return calls

    started = time.perf_counter()
    calls = await asyncio.gather(*map(task, arguments))
    return calls, time.perf_counter() - started


class Child:
    """A program that is spoken to in lines, and killed when its context is left."""

    def __init__(self, *command, **options):
        self.name = str(command[0])
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen([str(word) for word in command], text=True, **pipes, **options)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def line(self):
        line = self.process.stdout.readline()
        if not line:
            raise Failed(f"{self.name} has ended with status {self.process.wait()}")
        return line.strip()

    def turn(self, seconds):
        """Has the program take a turn. Returns how many messages it has sent, and in what time."""
        print(seconds, file=self.process.stdin, flush=True)
        messages, seconds = self.line().split()
        return int(messages), float(seconds)
