"""Handlers that emit events, in `ringhold.testing` and on a node."""

import re
from datetime import timedelta

import pytest
from waiting import until

import ringhold
from ringhold._translate import translate

PLANE = """
@ringhold.record
class Late:
    minutes: int
    reason: Annotated[str, 8] | None = None
@ringhold.record
class Landed:
    pass
class Plane(ringhold.Actor):
    key: Annotated[str, 24]
    flights: int
    last: Late | Landed | None
    def departed(self, delay: int, seats: int) -> int:
        self.flights += 1
        if delay > 120:
            self._note(Late(minutes=delay))
            self.emit(Late(delay // seats, "per seat"))
        return self.flights
    def lands_in(self, time: timedelta) -> None:
        self.after(time).landed()
    def landed(self) -> None:
        self._note(Landed())
    def repeat(self) -> None:
        self.emit(self.last)
    def _note(self, event: Late | Landed) -> None:
        self.last = event
        self.emit(event)
"""


def fly(planes):
    """Causes five events, and two faults."""
    with pytest.raises(ringhold.Fault, match="TypeError"):
        planes["N1"].repeat()
    assert (planes["N1"].departed(5, 0), planes["N1"].departed(130, 2)) == (1, 2)
    with pytest.raises(ringhold.Fault, match="ZeroDivisionError"):
        planes["N1"].departed(140, 0)
    planes["N2"].landed()
    planes.step_every("repeat")


def test_a_test_cluster_shows_the_events_of_the_handlers_that_have_succeeded(load):
    module, cluster = load(PLANE), ringhold.testing.Cluster()
    planes = cluster.actors(module.Plane)
    fly(planes)
    late, landed = ("N1", module.Late(130)), ("N2", module.Landed())
    assert planes.emitted == [late, ("N1", module.Late(65, "per seat")), landed, late, landed]
    planes.emitted.clear()
    planes["N2"].lands_in(timedelta(hours=1))
    assert not planes.emitted
    cluster.advance(timedelta(hours=1))
    assert planes.emitted == [landed]


def test_a_test_cluster_faults_on_an_event_that_a_node_could_not_store(load):
    module = load(PLANE.replace("minutes: int", "minutes: ringhold.u8"))
    planes = ringhold.testing.Cluster().actors(module.Plane)
    with pytest.raises(ringhold.Fault, match="300 does not fit into `u8`") as raised:
        planes["N1"].departed(300, 2)
    assert raised.value.cause == "OverflowError: the number does not fit into `u8`"
    assert not planes.emitted


def test_a_node_emits_as_many_events(load):
    module = load(PLANE)
    with ringhold.start(actors=module.Plane, timeout=120) as cluster:
        planes = cluster.actors(module.Plane)
        fly(planes)
        cluster.events(module.Plane, consumer="pager").close()
        assert until(lambda: (count := cluster.admin.consumers()[0]["unacknowledged"]) >= 5 and count) == 5
        assert list(planes.ask_many(["N1", "N3"], "departed", delay=0, seats=1)) == [3, 1]


def test_a_deploy_adds_and_removes_events_and_clients_of_both_classes_continue(load):
    silent = load(re.sub(r"self\.emit\(.*", "pass", PLANE)).Plane
    emitting = load(PLANE).Plane
    with ringhold.start(actors=silent, timeout=120) as cluster:
        assert cluster.actors(silent)["N1"].departed(130, 1) == 1
        assert cluster.deploy(emitting)["N1"].departed(130, 1) == 2
        assert cluster.actors(silent)["N1"].departed(130, 1) == 3
        assert cluster.deploy(silent)["N1"].departed(130, 1) == 4
        assert cluster.actors(emitting)["N1"].departed(130, 1) == 5


def replies_of(cls):
    return re.findall(
        r"^ {8}(\w+)", translate([cls]).text.partition("pub enum Reply {")[2].partition("\n    }")[0], re.M
    )


def test_only_the_emitted_records_become_replies_in_the_order_of_their_names(load):
    assert replies_of(load(PLANE).Plane) == ["Int", "Landed", "Late", "Nothing"]
    assert replies_of(load(re.sub(r"self\.emit\(.*", "pass", PLANE)).Plane) == ["Int", "Nothing"]


def test_a_class_keeps_its_own_member_named_emit(load):
    source = """
class Lamp(ringhold.Actor):
    lumens: int
    def emit(self, lumens: int) -> None:
        self.lumens += lumens
    def flash(self) -> int:
        self.emit(5)
        return self.lumens
"""
    lamp = load(source).Lamp
    lamps = ringhold.testing.Cluster().actors(lamp)
    assert (lamps[1].flash(), lamps.emitted) == (5, []) and "ctx.emit" not in translate([lamp]).text
