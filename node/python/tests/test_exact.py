"""Decimals, dates and sets keep their values on every way in and out, or are refused."""

import datetime as dt
import json
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import ringhold

STORED = Path(__file__).parents[2] / "tests/released/c8ef4652/invoice.rs"
DAY = dt.date(2026, 1, 31)

# Release 0.3.0 translated this class into `STORED`. Do not change it.
INVOICE = """
@ringhold.record
class Paid:
    amount: decimal.Decimal
    day: date
class Invoice(ringhold.Actor):
    key: Annotated[str, 8]
    total: decimal.Decimal
    fee: decimal.Decimal = decimal.Decimal("0.30")
    due: date
    tags: Annotated[set[Annotated[str, 8]], 4]
    days: Annotated[set[date], 4]
    paid: Annotated[dict[date, decimal.Decimal], 4]
    def pay(self, amount: decimal.Decimal, day: date) -> Paid:
        self.total += amount
        self.due = day
        self.days.add(day)
        self.paid[day] = amount
        self.emit(Paid(amount, day))
        return Paid(self.total, day)
    def pay_later(self, amount: decimal.Decimal, day: date, delay: timedelta) -> None:
        self.after(delay).pay(amount, day)
    def replace(
        self,
        tags: Annotated[set[Annotated[str, 8]], 4],
        days: Annotated[set[date], 4],
        paid: Annotated[dict[date, decimal.Decimal], 4],
    ) -> None:
        self.tags, self.days, self.paid = set(tags), set(days), dict(paid)
"""


def command(cluster, *arguments, given=None):
    options = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
    return subprocess.run([cluster.binary, *arguments, *options], input=given, capture_output=True, text=True)


def sql(cluster, query):
    options = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s", "--json"]
    return subprocess.run(
        [sys.executable, "-m", "ringhold", "sql", query, *options], capture_output=True, text=True
    ).stdout


def import_states(cluster, *states):
    lines = "".join(f"{json.dumps(state)}\n" for state in states)
    return command(cluster, "actor", "import", "-", "--type", "invoice", "--replace", "--yes", given=lines)


def test_tables_sort_filter_and_export_by_value(load):
    module = load(INVOICE)
    totals = [Decimal(text) for text in ("996.12", "16642.92", "-9.5", "0.125")]
    with ringhold.start(actors=[module.Invoice], timeout=120) as cluster:
        invoices = cluster.actors(module.Invoice)
        replies = invoices.ask_many(list("abcd"), "pay", amount=totals, day=DAY)
        array = replies.array(module.Paid)
        assert (list(array["amount"]), array["day"][0]) == (totals, np.datetime64(DAY))
        assert pa.table(replies)["amount"].to_pylist() == totals
        with cluster.snapshot() as now:
            richest = now.table(module.Invoice, where="total > 0.2 and due = '2026-01-31'", sort="total desc")
            assert [str(row["total"]) for row in richest] == ["16642.92", "996.12"]
            table = now.table(module.Invoice, columns="total, due, days, paid", sort="total")
            assert pa.schema(table).types[:2] == [pa.decimal128(38, 3), pa.date32()]
            assert pa.table(table).to_pylist() == list(table)
            assert pl.DataFrame(table)["total"].to_list() == sorted(totals)
            assert duckdb.sql('SELECT sum(total), max(due) FROM "table"').fetchall() == [(sum(totals), DAY)]
        invoices["a"].pay(Decimal("12345678901234567890"), DAY)
        printed = sql(cluster, "SELECT max(total) AS most, 'NaN' AS word, 'nan'::DOUBLE AS other FROM invoice")
        most = Decimal("12345678901234568886.12")
        assert json.loads(printed, parse_float=Decimal) == [{"most": most, "word": "NaN", "other": "NaN"}]
        invoices["e"].pay(Decimal("1E+35"), DAY)
        with cluster.snapshot() as now, pytest.raises(ringhold.Error, match="cannot convert `total` for Arrow"):
            pa.table(now.table(module.Invoice))
        assert json.loads(sql(cluster, "SELECT count(due) AS n FROM invoice")) == [{"n": 5}]
        for query in (
            "FROM invoice",
            "SELECT count(*) FROM invoice WHERE total > 5",
            "SELECT count(total) FROM invoice",
        ):
            assert "cannot convert `total` for Arrow" in sql(cluster, query)


def test_a_column_arrives_exactly_or_is_refused(load):
    module = load(INVOICE)
    amount, midnight = Decimal("-1234567890123456789012345.678"), pd.Series([pd.Timestamp(DAY)])
    with ringhold.start(actors=[module.Invoice], timeout=120) as cluster:
        invoices, keys = cluster.actors("invoice"), iter("abcdefghijklmnopqrstuvwxyz")

        def paid(**fields):
            return invoices.ask_many([next(keys)], "Pay", **{"amount": amount, "day": DAY, **fields})[0]

        for column in ([amount], pa.array([amount]), pl.Series([amount]), pd.Series([amount]), np.array([str(amount)])):
            assert str(paid(amount=column).amount) == str(amount)
        for column in (pa.array([DAY]), np.array([DAY], "M8[D]"), midnight, midnight.dt.tz_localize("UTC"), [str(DAY)]):
            assert paid(day=column).day == DAY
        for fields, says in [
            ({"amount": np.array([0.1])}, "not exact"),
            ({"amount": 0.1}, "not exact"),
            ({"amount": pa.array([Decimal("1" * 29)])}, "28 digits"),
            ({"amount": pa.array(["1,200.00"])}, "write a decimal like"),
            ({"day": midnight + pd.Timedelta(hours=9)}, "no time of day"),
            ({"day": midnight.dt.tz_localize("UTC").dt.tz_convert("America/New_York")}, "convert the column to dates"),
            ({"day": dt.datetime(2026, 1, 31, tzinfo=dt.UTC)}, r"\.date\(\)"),
        ]:
            with pytest.raises(ringhold.MessageError, match=says):
                paid(**fields)
        invoices["set"].ask("Replace", tags={"b", "a"}, days=[DAY], paid={DAY: 5})
        state = invoices["set"].state()
        assert (state.tags, state.days, state.paid) == ({"a", "b"}, {DAY}, {DAY: Decimal(5)})
        with pytest.raises(ringhold.MessageError, match="each item of a set once"):
            invoices["set"].ask("Replace", tags=[], days=[DAY, str(DAY)], paid={})


def test_the_values_of_a_stored_translation_convert_at_the_next_deploy(load, tmp_path, caplog):
    module = load(INVOICE)
    later = DAY + dt.timedelta(days=1)

    def check(invoices):
        state = invoices["ada"].state()
        assert (str(state.total), str(state.fee), state.due) == ("12.50", "0.30", DAY)
        assert (state.tags, state.days, state.paid) == ({"a", "b"}, {DAY, later}, {later: Decimal("1.5")})

    options = {"data_dir": tmp_path / "data", "timeout": 120}
    with ringhold.start(actors=STORED, **options) as cluster:
        invoices = cluster.actors(module.Invoice)
        assert invoices["ada"].pay(Decimal("12.50"), DAY) == module.Paid(Decimal("12.50"), DAY)
        invoices["ada"].replace({"a", "b"}, {DAY, later}, {later: Decimal("1.5")})
        invoices["new"].pay_later(Decimal(1), DAY, dt.timedelta(days=1))
        check(invoices)
        for wrong, says in [
            ({"total": "1,200.00"}, '`total` contains "1,200.00", which is no Decimal'),
            ({"due": "2026-01-30T23:00:00Z"}, "`due` contains .* no time of day"),
            ({"days": ["2026-01-31", "2026-01-31"]}, '`days` contains "2026-01-31" twice'),
        ]:
            assert import_states(cluster, {"_name": "bob", **wrong}).returncode == 0
            with pytest.raises(ringhold.Error, match=f"1 actor of `invoice`: in invoice bob, {says}") as refused:
                cluster.deploy(module.Invoice)
            assert refused.value.code == "data_loss"
        assert import_states(cluster, {"_name": "bob", "total": "7"}).returncode == 0

        pending = cluster.actors("invoice")["new"]
        pending.ask("PayLater", amount="1", day="2026-01-31T09:30:00Z", delay="1d")

        invoices = cluster.deploy(module.Invoice)
        assert "could not convert 1 timer" in caplog.text
        check(invoices)
        with cluster.snapshot() as now:
            rows = now.table(module.Invoice, columns="total", sort="total")
            assert [row["total"] for row in rows] == [0, 7, Decimal("12.50")]
        with cluster.events(module.Invoice, consumer="audit", timeout=60) as events:
            assert [event.value for event in next(events)] == [module.Paid(Decimal("12.50"), DAY)]
        assert "could not convert" not in (done := command(cluster, "deploy", "--rollback")).stdout
        assert done.returncode == 0, done.stderr
    with ringhold.start(**options) as cluster:
        check(cluster.actors(module.Invoice))
