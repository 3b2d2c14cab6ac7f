"""Timestamps and durations, as single values, in columns and in tables."""

import datetime as dt
import time

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import ringhold

AT = dt.datetime(2026, 1, 31, 9, 30, tzinfo=dt.UTC)
STAY = dt.timedelta(seconds=90)
UNITS = ["s", "ms", "us", "ns"]


@pytest.fixture(scope="module")
def parking(custom):
    return custom.actors("parking").within(60)


@pytest.mark.parametrize(
    ("at", "stay"),
    [
        (AT, STAY),
        (AT.astimezone(dt.timezone(dt.timedelta(hours=-5))), "1m30s"),
        ("2026-01-31T10:30:00+01:00", pd.Timedelta(STAY)),
        (pd.Timestamp(AT), np.timedelta64(90_000_000_000, "ns")),
        (np.datetime64("2026-01-31T09:30"), np.timedelta64(90, "s")),
    ],
)
def test_every_form_of_a_time_arrives_as_the_same(parking, at, stay):
    assert parking[1].ask("Park", at=at, stay=stay) == parking.Ticket(until=AT + STAY, stay=STAY)


@pytest.mark.parametrize("unit", UNITS)
def test_every_unit_of_a_column_arrives_as_the_same(parking, unit):
    at, stay = pa.array([AT, AT], pa.timestamp(unit, "Europe/Berlin")), pa.array([STAY, None], pa.duration(unit))
    forms = {
        "arrow": (at, stay),
        "polars": (pl.Series(at), pl.Series(stay)),
        "pandas": (at.to_pandas(), stay.to_pandas()),
        "numpy": (at.to_numpy(), stay.to_numpy(zero_copy_only=False)),
        "list": (at.to_pylist(), stay.to_pylist()),
        "text": (pa.array([AT.isoformat()] * 2), pa.array(["90s", None])),
    }
    for form, (at, stay) in forms.items():
        replies = parking.ask_many([2, 3], "Park", at=at, stay=stay)
        assert list(replies) == [parking.Ticket(AT + STAY, STAY), parking.Ticket(AT, None)], form
    assert replies.array("Ticket")["until"][0] == np.datetime64("2026-01-31T09:31:30")
    assert pa.table(replies)["until"].to_pylist() == [AT + STAY, AT]


def test_duckdb_supplies_dates_and_intervals(parking):
    query = duckdb.connect()
    frame = query.sql("SELECT DATE '2026-01-31' AS \"at\", INTERVAL 90 SECOND AS stay")
    assert parking.ask_many([4], "Park", frame)[0].until == AT.replace(hour=0, minute=0) + STAY
    with pytest.raises(ringhold.MessageError, match="months"):
        parking.tell_many([4], "Park", query.sql("SELECT INTERVAL 1 MONTH AS stay"), at=AT)


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"at": AT.replace(tzinfo=None)}, "no time zone"),
        ({"at": pd.Series([AT]).dt.tz_localize(None)}, "without a time zone"),
        ({"at": pa.array([0], pa.timestamp("s"))}, "without a time zone"),
        ({"at": 1_769_851_800}, "use a datetime"),
        ({"at": np.array(["NaT"], "M8[s]")}, "only an `Option`"),
        ({"at": np.array([90], "m8[s]")}, "a duration"),
        ({"stay": np.array([90])}, "no unit"),
        ({"stay": np.array([1], "m8[M]")}, "unit"),
    ],
)
def test_an_ambiguous_time_is_refused(parking, fields, says):
    with pytest.raises(ringhold.MessageError, match=says):
        parking.tell_many([5], "Park", **{"at": AT, "stay": STAY, **fields})


@pytest.mark.parametrize("unit", UNITS)
def test_a_time_never_passes_for_a_number(custom, unit):
    sampler = custom.actors("sampler")
    for times in (np.array([90], f"m8[{unit}]"), np.array([90], f"M8[{unit}]")):
        for value in (times, times[0], list(times), np.ma.array(times), pd.Series(times), pa.array(times)):
            with pytest.raises(ringhold.MessageError, match="f64"):
                sampler.tell_many(["t-number"], "SetFloats", single=0, double=value)
    with pytest.raises(ringhold.MessageError, match="extension type"):
        sampler.tell_many(["t-number"], "Push", value=pa.array(pd.period_range("2020", periods=1, freq="D")))


def test_tables_have_times_and_filter_by_them(custom, parking):
    parking[6].ask("Park", at=AT, stay=STAY)
    assert (parking[6].state().until, parking[6].state().total) == (AT + STAY, STAY)
    with custom.snapshot() as now:
        table = now.table(
            "parking", where="_key = 6 and until > '2026-01-31' and total = '90s'", columns="until, total"
        )
        assert pa.schema(table).types == [pa.timestamp("us", "UTC"), pa.duration("us")]
        assert list(table) == pa.table(table).to_pylist() == [{"until": AT + STAY, "total": STAY}]


def test_a_timestamp_beyond_the_year_9999_is_text(parking):
    assert parking[7].ask("Park", at="+010000-01-01", stay=None).until == "+010000-01-01T00:00:00.000000Z"


def test_the_clocks_read_the_time_of_the_message(load):
    source = """
import time as clock
from time import monotonic
def stamp() -> datetime:
    return datetime.now(timezone.utc)
@dataclasses.dataclass
class Lap:
    seconds: float = dataclasses.field(default_factory=clock.time)
    ends: list[datetime] = dataclasses.field(default_factory=lambda: [datetime.now(timezone.utc)])
class Watch(ringhold.Actor):
    def read(self) -> tuple[float, float, datetime, datetime]:
        assert isinstance(stamp(), datetime) and Lap() == Lap(clock.time(), [self.now])
        return clock.time(), max(monotonic() for _ in range(2)), stamp(), self.now
"""
    module, test = load(source), ringhold.testing.Cluster()
    test.advance(dt.timedelta(seconds=1.5))
    assert test.actors(module.Watch)[1].read() == (test.now.timestamp(),) * 2 + (test.now,) * 2
    assert (module.clock, module.datetime) == (time, dt.datetime)
    with ringhold.start(actors=[module.Watch], timeout=120) as cluster:
        seconds, again, stamped, now = cluster.actors(module.Watch)[1].read()
        assert seconds == again == now.timestamp() and stamped == now and now.tzinfo == dt.UTC
