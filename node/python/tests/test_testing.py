"""`ringhold.testing`, which runs classes of actors without a node."""

import subprocess
import sys
import time
import uuid
from datetime import timedelta

import classes
import numpy as np
import pytest
from classes import Box, Door, Lists, Point, Shapes, Visitor

import ringhold
from ringhold.testing import Cluster

WHO = uuid.UUID(int=7)


def test_the_clock_delivers_delayed_messages_unless_their_timer_is_cancelled_or_replaced():
    cluster = Cluster()
    door, visitor = cluster.actors(Door)["front (1)"], cluster.actors(Visitor)[WHO]
    door.open(WHO, timedelta(seconds=5))
    assert (visitor.door, visitor.total, door.opened_at) == ("front (1)", 11, cluster.now)
    assert door.hold() and not door.hold()
    cluster.advance(timedelta(seconds=9))
    door.open(WHO, timedelta(seconds=1))
    door.open(WHO, timedelta(seconds=3))
    cluster.advance(timedelta(seconds=2))
    assert door.is_open
    cluster.advance(timedelta(seconds=1))
    assert (door.is_open, door.closing.is_set(), cluster.logged) == (False, False, ["closed after 3 s"])
    assert visitor.door
    cluster.advance(timedelta(milliseconds=1))
    assert not visitor.door


def test_a_fault_restores_the_state_and_keeps_the_handlers_traceback():
    lists = Cluster().actors(Lists)[1]
    lists.items = [1, 2, 3, 4]
    with pytest.raises(ringhold.Fault, match="IndexError") as raised:
        lists.put(-4, 9)
    assert (raised.traceback[-1].name, str(raised.traceback[-1].path)) == ("put", classes.__file__)
    with pytest.raises(ringhold.Fault, match="does not fit into `i32`"):
        lists.put(0, 2**40)
    assert lists.state().items == [1, 2, 3, 4]


def test_a_faulted_handler_sends_nothing(load):
    source = """
class Chain(ringhold.Actor):
    calls: int
    def go(self, n: int) -> None:
        self.calls += 1
        if self.key < 3:
            self.tell(Chain, self.key + 1).go(n)
        assert self.key != n
"""
    chain = Cluster().actors(load(source).Chain)
    with pytest.raises(ringhold.Fault, match="`chain` 1 faulted in `go`"):
        chain[0].go(1)
    assert [(actor.key, actor.calls) for actor in chain] == [(0, 1), (1, 0)]
    chain.step_every("go", 2, n=9)
    assert [actor.calls for actor in chain] == [3, 4, 5, 6]


def test_arguments_and_keys_are_checked_as_a_client_checks_them():
    cluster = Cluster()
    shapes = cluster.actors(Shapes)[1]
    for wrong in (lambda: shapes.offer(1.5), lambda: shapes.place(Point(1)), lambda: cluster.actors(Door)["x" * 13]):
        with pytest.raises(ringhold.MessageError):
            wrong()
    with pytest.raises(ringhold.NoActor):
        _ = shapes.best
    shapes.pair = (13, Point(1, 2))
    assert repr(shapes.mix((0, Point(0)), 5)) == "(Point(x=1, y=2.0), 5)"
    with pytest.raises(ringhold.NoActor, match="has stopped"):
        _ = shapes.best


def test_a_batch_takes_columns_and_single_values():
    lists = Cluster().actors(Lists)
    lists.tell_many(range(4), Lists.replace, items=[1, 2, 3, 4])
    lists.tell_many(range(4), Lists.put, at=2, value=np.arange(4) * 50)
    lists[0].items[0] = 99
    assert [actor.items for actor in lists] == [[1, 2, value, 4] for value in (0, 50, 100, 150)]
    with pytest.raises(ringhold.MessageError, match="as many rows"):
        lists.tell_many([1, 2], Lists.put, at=0, value=[1])
    with pytest.raises(ringhold.MessageError, match="by position"):
        lists.tell_many({1, 2}, Lists.put, at=0, value=[1, 2])


def test_random_numbers_repeat_with_the_seed():
    first, again, other = (Cluster(seed=seed).actors(Box)[1].draw() for seed in (1, 1, 2))
    assert first == again != other


def test_code_that_no_node_could_run_is_refused(load):
    with pytest.raises(ringhold.SourceError, match="self.log"):
        Cluster().actors(load("class A(ringhold.Actor):\n    def go(self): print(1)").A)


def test_a_debugger_stops_in_a_handler(tmp_path):
    script = tmp_path / "debugged.py"
    script.write_text(
        "import ringhold\nclass A(ringhold.Actor):\n    n: int\n    def add(self, n: int) -> None:\n"
        "        self.n += n\n        self.n *= 2\nringhold.testing.Cluster().actors(A)[1].add(21)\n"
    )
    command = [sys.executable, "-m", "pdb", "-c", "break 6", "-c", "continue", script]
    output = subprocess.run(command, input="p self.n, n\nquit\n", capture_output=True, text=True, check=False).stdout
    assert "(21, 21)" in output, output


def test_a_timer_whose_handler_faulted_is_no_longer_set_here_or_on_a_node(load):
    alarm = load("""
class FaultingAlarm(ringhold.Actor):
    ringing: ringhold.Timer
    rung: int

    def start(self) -> None:
        self.after(timedelta(milliseconds=1), self.ringing).ring()

    def ring(self) -> None:
        self.rung += 1
        raise ValueError("no bell")

    def is_pending(self) -> bool:
        return self.ringing.is_set()
""").FaultingAlarm
    local = Cluster()
    here = local.actors(alarm)[1]
    here.start()
    with pytest.raises(ringhold.Fault):
        local.advance(timedelta(seconds=1))
    assert (here.is_pending(), here.ringing.is_set(), here.rung) == (False, False, 0)

    with ringhold.start(actors=[alarm], timeout=60) as node:
        there, give_up = node.actors(alarm)[1], time.monotonic() + 60
        there.start()
        while there.is_pending() and time.monotonic() < give_up:
            time.sleep(0.01)
        assert (there.is_pending(), there.ringing.is_set(), there.rung) == (False, False, 0)
