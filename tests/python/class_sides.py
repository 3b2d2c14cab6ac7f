"""Actors that are written in Python, and their peers: the same actors in Rust, and the same model in Mesa."""

import contextlib
import importlib.util
import itertools
import json
import math
import sys
import tempfile
import time
from collections import deque
from pathlib import Path
from typing import Annotated

import numpy as np
from turns import Failed, Skipped, repeat

import ringhold

NOTEBOOK = Path(__file__).parents[2] / "node/python/examples/epidemic.ipynb"
WINDOW_IN_RUST = Path(__file__).with_name("window.rs")
# Without checkpoints, a worker's time is all that differs.
HANDLERS_ONLY = {"devices": [{"kind": "cpu", "workers": 1}], "checkpoints": {"enabled": "off"}}
DAYS = 120

_names = (f"cell_{number}" for number in itertools.count())


@ringhold.record
class Balance:
    cents: int


class Account(ringhold.Actor):
    balance: int
    operations: ringhold.u32

    def deposit(self, cents: int) -> Balance:
        self.balance += cents
        self.operations += 1
        return Balance(self.balance)


class Window(ringhold.Actor):
    recent: Annotated[deque[int], 100]
    deviation: float

    def add(self, delay: int) -> None:
        self.recent.append(delay)
        mean = sum(self.recent) / len(self.recent)
        self.deviation = math.sqrt(sum((each - mean) * (each - mean) for each in self.recent) / len(self.recent))


@contextlib.contextmanager
def imported(source):
    with tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, f"{next(_names)}.py")).write_text(source)
        spec = importlib.util.spec_from_file_location(file.stem, file)
        spec.loader.exec_module(module := sys.modules.setdefault(file.stem, importlib.util.module_from_spec(spec)))
        yield module


def start(binary, actors, name):
    config = HANDLERS_ONLY | {"actors": {"fast": [name]}}
    return ringhold.start(binary=binary, actors=actors, config=config, timeout=120)


@contextlib.contextmanager
def deposits(side, binary, types, count):
    with start(binary, types, "account") as cluster:
        accounts, all_ticks = cluster.actors("account"), []
        accounts.tell_many(np.arange(count), "Deposit", cents=0)

        def turn(seconds):
            ticks, seconds = repeat(lambda: accounts.step_every("Deposit", cents=5), seconds)
            all_ticks.append(ticks)
            return ticks * count, seconds

        yield {side: turn}
        if (
            accounts.ask_many(np.arange(count), "Deposit", cents=0).array("Balance")["cents"] != 5 * sum(all_ticks)
        ).any():
            raise Failed(f"{side} has not made all deposits")


@contextlib.contextmanager
def windows(side, binary, types, count):
    with start(binary, types, "window") as cluster:
        actors, delays = cluster.actors("window"), itertools.cycle(range(100))
        actors.tell_many(np.arange(count), "Add", delay=0)

        def tick():
            actors.step_every("Add", delay=next(delays))

        def turn(seconds):
            ticks, seconds = repeat(tick, seconds)
            return ticks * count, seconds

        for _ in range(100):
            tick()
        yield {side: turn}
        if not math.isclose(actors[count - 1].state().deviation, np.arange(100).std()):
            raise Failed(f"{side} has a wrong deviation")


def edited(fields):
    attributes = "".join(f"    field_{number}: int\n" for number in range(fields))
    method = "    def deposit(self, cents: int) -> int:\n        self.balance += cents\n        return self.balance\n"
    return imported(f"import ringhold\nclass Account(ringhold.Actor):\n    balance: int\n{attributes}{method}")


@contextlib.contextmanager
def deploys(binary, count):
    edits = itertools.count(1)
    with edited(0) as first, ringhold.start(binary=binary, actors=first.Account, timeout=120) as cluster:
        cluster.actors(first.Account).ask_many(np.arange(count), "deposit", cents=0)

        def turn(_):
            started = time.perf_counter()
            with edited(number := next(edits)) as cell:
                if cluster.deploy(cell.Account)[0].deposit(1) != number:
                    raise Failed("a deploy has lost a balance")
            return 1, time.perf_counter() - started

        yield {"deploy": turn}


@contextlib.contextmanager
def new_clusters(binary):
    def turn(_):
        started = time.perf_counter()
        with edited(1) as cell, ringhold.start(binary=binary, actors=cell.Account, timeout=120) as cluster:
            cluster.actors(cell.Account)[0].deposit(1)
            return 1, time.perf_counter() - started

    yield {"start, without any data": turn}


@contextlib.contextmanager
def notebook_model(side):
    """Imports the notebook's class and constants, for a grid with this side."""
    [cell] = [
        text
        for each in json.loads(NOTEBOOK.read_text())["cells"]
        if "class Person" in (text := "".join(each["source"]))
    ]
    with imported(f"import enum, ringhold\n{cell}\nSIDE = {side}\n") as model:
        yield model


def first_cases(model):
    return np.random.default_rng(1).integers(model.SIDE**2, size=10)


def check_spread(who, infected, model):
    if not 0.8 < infected / model.SIDE**2 < 0.99:
        raise Failed(f"{who} has infected {infected} people, which this model does not")


@contextlib.contextmanager
def epidemic(binary, model):
    def turn(_):
        config = {"actors": {"fast": ["person"]}}
        with ringhold.start(binary=binary, actors=model.Person, config=config, timeout=120) as cluster:
            people = cluster.actors(model.Person)
            people.tell_many(np.arange(model.SIDE**2), "live", day=0)
            people.tell_many(first_cases(model), "expose", day=0)
            cluster.settle()
            started = time.perf_counter()
            for day in range(1, DAYS + 1):
                people.step_every("live", day=day)
            seconds = time.perf_counter() - started
            with cluster.snapshot() as now:
                infected = sum(1 for _ in now.table(model.Person, where="infected_on > 0", columns="_key"))
        check_spread("Ringhold", infected, model)
        return DAYS * model.SIDE**2, seconds

    yield {"step_every": turn}


@contextlib.contextmanager
def mesa_epidemic(model):
    """Runs the notebook's own methods, with a direct call for each message. It uses no grid and no shuffling."""
    if not importlib.util.find_spec("mesa"):
        raise Skipped("Mesa is missing: pip install mesa")
    import mesa

    class Person(mesa.Agent):
        expose, live, _someone, _near = (vars(model.Person)[name] for name in ("expose", "live", "_someone", "_near"))
        # Mesa's own `random` is a generator.
        random = None

        def __init__(self, world, key):
            super().__init__(world)
            self.key, self.stage, self.infected_on, self.random = key, model.Stage.SUSCEPTIBLE, 0, world.random.random

        def tell(self, _, key):
            return self.model.people[key]

    def turn(_):
        world = mesa.Model(seed=1)
        world.people = [Person(world, key) for key in range(model.SIDE**2)]
        for key in first_cases(model):
            world.people[key].expose(0)
        started = time.perf_counter()
        for day in range(1, DAYS + 1):
            world.agents.do("live", day)
        seconds = time.perf_counter() - started
        check_spread("Mesa", sum(person.infected_on > 0 for person in world.people), model)
        return DAYS * model.SIDE**2, seconds

    yield {f"Mesa {mesa.__version__}": turn}
