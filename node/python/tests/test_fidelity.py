"""A node runs exactly the class that it was given, and nothing of that class runs unnoticed in a client."""

import functools
import importlib
import os
import subprocess
import sys
from collections import deque
from datetime import timedelta
from pathlib import Path
from typing import Annotated

import pytest

import ringhold
from ringhold._translate import translate

TILL = """
class Till(ringhold.Actor):
    def pay(self, cents: int) -> int:
        if cents > 5:
            cents -= 1
            cents -= 10
        return cents + math.floor(1)
"""


@ringhold.record
class Item:
    cents: int

    def price(self) -> int:
        return self.cents


@ringhold.record
class Taxed(Item):
    tax: int


class Free(Item):
    def price(self) -> int:
        return 0


class Shelf(ringhold.Actor):
    free: int = 0
    reserved: int
    recent: Annotated[deque[int], 4]
    expiry: ringhold.Timer

    @property
    def total(self) -> int:
        return self.free + self._reserved()

    @functools.partialmethod
    def decorated(self) -> None:
        self.recent.append(1)

    def _reserved(self) -> int:
        return self.reserved

    def _note(self) -> None:
        self.recent.append(1)

    def reserve(self, item: Item) -> int:
        assert item.cents >= 0, "negative"
        self.free -= 1
        self.reserved += 2
        return 10 // item.price()

    def forward_to(self, key: int) -> int:
        return self.forward(Shelf, key).reserve(Item(-1))

    def lose(self) -> int:
        self.asker()
        return ringhold.LATER

    def leave(self) -> None:
        self.after(timedelta(milliseconds=1), self.expiry).reserve(Item(1))
        self.stop()


@pytest.fixture(scope="module")
def node():
    with ringhold.start(actors=[Shelf], timeout=120) as cluster:
        yield cluster


@pytest.fixture(params=["node", "testing"])
def shelves(request):
    return (request.getfixturevalue("node") if request.param == "node" else ringhold.testing.Cluster()).actors(Shelf)


def test_a_property_reads_one_state(node, monkeypatch):
    shelf = node.actors(Shelf)[1]
    shelf.reserve(Item(1))
    state = ringhold.Actor.state

    def state_before_a_message(handle):
        found = state(handle)
        shelf.reserve(Item(1))
        return found

    monkeypatch.setattr(ringhold.Actor, "state", state_before_a_message)
    assert [shelf.total, shelf.total] == [1, 2]


def test_a_client_cannot_lose_a_write(shelves):
    shelf = shelves[2]
    shelf.reserve(Item(1))
    assert (shelf.total, shelf._reserved()) == (1, 2)
    with pytest.raises(ringhold.Error, match="`_note` changes the actor"):
        shelf._note()
    with pytest.raises(ringhold.SourceError, match="`decorated` is no message"):
        shelf.decorated()
    with pytest.raises(ringhold.Error, match="can cancel a timer"):
        shelf.expiry.cancel()
    assert not shelf.recent


def test_an_instance_of_a_subclass_is_not_cut_down(shelves):
    for item, lost in ((Taxed(1, 2), "tax"), (Free(1), "price")):
        with pytest.raises(ringhold.MessageError, match=f"would lose its `{lost}`"):
            shelves[3].reserve(item)
        with pytest.raises(ringhold.MessageError, match=f"would lose its `{lost}`"):
            shelves.tell_many([3], Shelf.reserve, item=[item])
    with pytest.raises(ringhold.NoActor) as raised:
        shelves[3].state()
    assert raised.value.code == "no_actor"


def test_the_test_cluster_reports_faults_as_a_node_does(node):
    def faults(shelf):
        for call in (lambda: shelf.reserve(Item(0)), lambda: shelf.reserve(Item(-1)), lambda: shelf.forward_to(5)):
            with pytest.raises(ringhold.Fault) as raised:
                call()
            yield [getattr(raised.value, name) for name in ("code", "cause", "source_line", "failed_actor")]
        with pytest.raises(ringhold.Fault) as raised:
            shelf.lose()
        yield raised.value.code

    assert list(faults(ringhold.testing.Cluster().actors(Shelf)[4])) == list(faults(node.actors(Shelf)[4]))


def test_a_cancelled_timer_creates_no_actor_in_the_test_cluster():
    cluster = ringhold.testing.Cluster()
    cluster.actors(Shelf)[1].leave()
    cluster.advance(timedelta(milliseconds=1))
    assert not list(cluster.actors(Shelf))


def test_a_class_that_was_edited_in_place_is_deployed_as_it_is_now(load):
    till = load(TILL).Till
    edited = load("def pay(self, fee: int = 3, cents: int = 0) -> int:\n    return cents - fee").pay
    tested = ringhold.testing.Cluster().actors(till)[1]
    with ringhold.start(actors=[till], timeout=120) as cluster:
        assert cluster.actors(till)[1].pay(100) == 90
        for name in ("__code__", "__defaults__", "__annotations__"):
            setattr(till.pay, name, getattr(edited, name))
        with pytest.raises(ringhold.SourceError, match="create a new cluster"):
            tested.pay(100)
        till.pay.__defaults__ = (0, 0)
        assert cluster.deploy(till)[1].pay(cents=100, fee=7) == 93
        till.pay = load("def pay(self, fee: int = 5, cents: int = 0) -> int:\n    return cents * fee").pay
        assert cluster.deploy(till)[1].pay(cents=100) == 500


@pytest.mark.parametrize(
    ("old", "new"),
    [("10", "11"), ("floor(1)", "floor(1.0)"), ("            cents -= 10", "        cents -= 10"), ("return", "retur")],
)
def test_an_edit_of_the_file_is_refused_until_the_module_is_reloaded(old, new, load, tmp_path, monkeypatch):
    module = load(TILL)
    file = Path(module.__file__)
    text = file.read_text()
    file.write_text(text.replace(old, new))
    with pytest.raises(ringhold.SourceError, match="importlib.reload"):
        translate([module.Till])
    file.write_text(text.replace("cents > 5", "cents > 12345"))
    monkeypatch.syspath_prepend(tmp_path)
    assert "12345" in translate([importlib.reload(module).Till]).text


def test_lines_that_have_only_moved_are_found(load):
    module = load(TILL)
    file = Path(module.__file__)
    file.write_text("# a comment\n" + TILL.replace("10", "20").replace("Till", "Other") + file.read_text())
    assert "10i64" in translate([module.Till]).text


def test_autoreload_gives_the_edited_method(tmp_path):
    script = """
import os, pathlib, time
from IPython.core.interactiveshell import InteractiveShell
from ringhold._translate import translate
shell, file = InteractiveShell.instance(), pathlib.Path("till.py")
shell.run_cell("%load_ext autoreload\\n%autoreload 2\\nfrom till import Till").raise_error()
for turn, (old, new) in enumerate([("10", "777"), ("cents: int", "cents: int, fee: int = 1"), ("777", "fee + 888")], 1):
    shell.run_cell("pass")
    file.write_text(file.read_text().replace(old, new))
    os.utime(file, (time.time() + 10 * turn,) * 2)
    shell.run_cell("pass")
    text = translate([shell.user_ns["Till"]]).text
    assert ["777i64", "fee: i64", "888i64"][turn - 1] in text, text
"""
    (tmp_path / "till.py").write_text("import math, ringhold\n" + TILL)
    environment = os.environ | {"IPYTHONDIR": str(tmp_path)}
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=environment, check=True)


def test_a_type_may_have_a_name_that_begins_or_ends_like_a_qualifier(load):
    source = """
import typing as ty
@ringhold.record
class FinalOfSemiFinal:
    points: int
class Game(ringhold.Actor):
    score: "FinalOfSemiFinal | None"
    LIMIT: "ty.ClassVar[int]" = 5
    def finish(self) -> None:
        made: FinalOfSemiFinal
        made = FinalOfSemiFinal(self.LIMIT)
        self.score = made
"""
    game = ringhold.testing.Cluster().actors(load(source).Game)[1]
    game.finish()
    assert list(vars(game.state())) == ["score"] and game.score.points == 5
