"""Consumers of events in Python."""

import asyncio
import threading
import uuid
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest
from waiting import until

import ringhold

PLANE = """
class Cause(enum.Enum):
    WEATHER = 1
    CREW = 2
@ringhold.record
class Late:
    minutes: int
@ringhold.record
class Grounded:
    cause: Cause
    by: Late | None
class Plane(ringhold.Actor):
    key: Annotated[str, 8]
    flights: int
    def departed(self, delay: int) -> int:
        self.flights += 1
        self.emit(Late(delay))
        return self.flights
    def cancelled(self) -> None:
        self.emit(Grounded(Cause.CREW, Late(7)))
class Parcel(ringhold.Actor):
    key: uuid.UUID
    def lost(self) -> None:
        self.emit(Late(0))
"""


@pytest.fixture
def flying(load):
    """The module, and two nodes that run it."""
    module = load(PLANE)
    with ringhold.start(nodes=2, actors=[module.Plane, module.Parcel], timeout=120) as cluster:
        yield module, cluster


def receive(consumer, count):
    """Returns the batches that have the next `count` events."""
    batches = []
    while sum(map(len, batches)) < count:
        batches.append(next(consumer))
    assert sum(map(len, batches)) == count
    return batches


def events_of(batches):
    return [event for batch in batches for event in batch]


def backlogs(cluster):
    return {each["name"]: each["unacknowledged"] for each in cluster.admin.consumers()}


def test_batches_are_records_and_tables_until_they_are_acknowledged(flying):
    module, cluster = flying
    planes, pager = cluster.actors(module.Plane), cluster.events(module.Plane, consumer="pager", timeout=120)
    keys = [f"N{number}" for number in range(200)]
    planes.tell_many(keys, "departed", delay=list(range(200)))
    planes["N0"].cancelled()
    batches = receive(pager, 201)
    events = events_of(batches)
    grounded = module.Grounded(module.Cause.CREW, module.Late(7))
    assert [event.value for event in events if event.key == "N0"] == [module.Late(0), grounded]
    assert {(event.key, event.value) for event in events} >= {(f"N{n}", module.Late(n)) for n in range(200)}
    assert all(abs(event.time - datetime.now(UTC)) < timedelta(minutes=10) for event in events)
    assert all(batch.gap is None for batch in batches)

    table = pa.concat_tables(map(pa.table, batches))
    assert table.column_names == ["_key", "_name", "_id", "_time", "_kind", "cause", "by", "minutes"]
    rows = [(row["_id"], row["_name"], row["_time"], row["minutes"]) for row in table.to_pylist()]
    assert rows == [(each.id, each.key, each.time, getattr(each.value, "minutes", None)) for each in events]

    listed = until(lambda: [each for each in cluster.admin.consumers() if not each["partial"]])
    assert [(each["type"], each["unacknowledged"], each["lag_us"] > 0) for each in listed] == [("plane", 201, True)]
    by_name = cluster.events("plane", consumer="pager", timeout=120)
    for call in batches[-1].ack, lambda: next(pager):
        with pytest.raises(ringhold.Error, match="fenced") as fenced:
            call()
        assert fenced.value.code == "consumer_fenced"
    again = receive(by_name, 201)
    assert {(each.id, type(each.value).__name__) for each in events_of(again)} == {
        (each.id, type(each.value).__name__) for each in events
    }
    again[-1].ack()
    assert backlogs(cluster) == {"pager": 0}
    assert list(cluster.events(module.Plane, consumer="pager", timeout=0.2)) == []
    cluster.admin.delete_consumer(module.Plane, "pager")
    assert backlogs(cluster) == {}

    parcels, key = cluster.events(module.Parcel, consumer="claims", timeout=120), uuid.uuid4()
    cluster.actors(module.Parcel)[key].lost()
    assert next(parcels)[0].key == key
    with pytest.raises(ringhold.UnknownType, match="plane"):
        cluster.events("plan", consumer="pager")
    with pytest.raises(ringhold.Error, match="invalid consumer name"):
        cluster.events("plane", consumer="")
    with pytest.raises(ValueError, match="timeout"):
        cluster.events("plane", consumer="pager", timeout=0)


def test_events_stay_readable_through_a_deploy_that_changes_and_removes_them(flying, load):
    old, cluster = flying
    running = cluster.events(old.Plane, consumer="running", timeout=120)
    cluster.events(old.Plane, consumer="later").close()
    cluster.actors(old.Plane)["N1"].departed(5)
    cluster.actors(old.Plane)["N1"].cancelled()
    text = PLANE.replace("    minutes: int\n", "    minutes: int\n    gate: int = 9\n")
    new = load(text.replace("Grounded", "Stopped"))
    cluster.deploy(new.Plane, new.Parcel)["N1"].departed(6)

    assert [each.value for each in events_of(receive(running, 3))][::2] == [old.Late(5), old.Late(6)]
    batches = receive(cluster.events(new.Plane, consumer="later", timeout=120), 3)
    first, removed, last = (each.value for each in events_of(batches))
    assert (first, last) == (new.Late(5, 9), new.Late(6, 9))
    assert (type(removed).__name__, removed.by.minutes) == ("Grounded", 7)
    rows = [row for batch in batches for row in pa.table(batch).to_pylist()]
    assert [(row["_kind"], row["gate"]) for row in rows] == [("Late", 9), ("Grounded", None), ("Late", 9)]

    retyped = load(text.replace("gate: int = 9", 'gate: Annotated[str, 4] = "B2"'))
    cluster.deploy(retyped.Plane, retyped.Parcel)["N1"].departed(7)
    batches = receive(cluster.events(retyped.Plane, consumer="later", timeout=120), 4)
    *_, unfit, last = (each.value for each in events_of(batches))
    assert (isinstance(unfit, retyped.Late), unfit.gate, last) == (False, 9, retyped.Late(7, "B2"))
    rows = [row for batch in batches for row in pa.table(batch).to_pylist()]
    assert [(row["gate"], row.get("Late_gate")) for row in rows[2:]] == [(None, 9), ("B2", None)]


def test_an_ask_at_the_quota_names_the_consumer_that_lags(flying):
    module, cluster = flying
    cluster.events(module.Plane, consumer="pager").close()
    cluster.actors(module.Plane)["N1"].departed(5)
    cluster.admin.set_settings(event_bytes=100)
    # Opening a consumer applies the setting on all nodes.
    cluster.events(module.Parcel, consumer="claims").close()

    def is_explained():
        try:
            with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=1) as impatient:
                impatient.actors(module.Plane)["N1"].departed(6)
        except ringhold.Error as error:
            # Closing fails too, with the ask's error as its context.
            return any(
                "did not reply" in str(each) and "`pager` of `plane` lags" in str(each)
                for each in (error, error.__context__)
            )

    until(is_explained)
    cluster.admin.delete_consumer(module.Plane, "pager")


def test_events_beyond_the_retention_are_a_gap(flying, caplog):
    module, cluster = flying
    cluster.events(module.Plane, consumer="pager").close()
    cluster.admin.set_settings(event_retention="1s")
    cluster.actors(module.Plane)["N1"].departed(5)
    until(lambda: [(each["unacknowledged"], each["partial"]) for each in cluster.admin.consumers()] == [(0, False)])
    with pytest.raises(ringhold.Error, match="accept_gaps") as raised:
        next(cluster.events(module.Plane, consumer="pager", timeout=120))
    assert raised.value.code == "event_gap"
    batch = next(cluster.events(module.Plane, consumer="pager", timeout=120, accept_gaps=True))
    assert (batch.gap, list(batch), pa.table(batch).num_rows, bool(batch)) == (ringhold.Gap(1), [], 0, True)
    assert "`pager` has missed events: at most 1" in caplog.text


def test_asyncio_loses_no_batch_to_a_cancelled_wait_and_closing_ends_a_wait(flying):
    module, local = flying

    async def consume():
        async with await ringhold.aio.connect(local.address, data_dir=local.data_dir, timeout=120) as cluster:
            planes, pager = await cluster.actors(module.Plane), await cluster.events(module.Plane, consumer="pager")
            received = []
            for delay in range(20):
                waiting = asyncio.ensure_future(anext(pager))
                await planes["N1"].departed(delay)
                if not waiting.cancel():
                    received += waiting.result()
                await asyncio.wait([waiting])
            await planes["N1"].departed(20)
            async for batch in pager:
                received += batch
                if received[-1].value.minutes == 20:
                    await batch.ack()
                    break
            assert [each.value.minutes for each in received] == list(range(21))
            assert [each["unacknowledged"] for each in await cluster.admin.consumers()] == [0]
            waiting = asyncio.ensure_future(anext(pager))
            await asyncio.sleep(0)
        with pytest.raises(ringhold.Error, match="was closed"):
            await waiting

    asyncio.run(consume())
    pager = local.events(module.Plane, consumer="pager")
    threading.Timer(0.05, pager.close).start()
    with pytest.raises(ringhold.Error, match="was closed"):
        next(pager)
