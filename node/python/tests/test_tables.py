"""Snapshots, their tables in each reader, and `python -m ringhold sql`."""

import asyncio
import gc
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import ringhold
import ringhold.aio
from ringhold import _sql

# Enough for several pages of each device.
FIRST, COUNT = 7 << 56, 40_000
MINE = f"_key between {FIRST} and {FIRST + COUNT - 1}"
TOTAL = sum(range(COUNT))

READERS = {
    "pyarrow": lambda table: pa.table(table)["balance"].to_pylist(),
    "polars": lambda table: pl.DataFrame(table)["balance"].to_list(),
    "pandas": lambda table: pd.DataFrame.from_arrow(table)["balance"].tolist(),
    "duckdb": lambda table: [row[0] for row in duckdb.connect().from_arrow(table).select("balance").fetchall()],
    "dicts": lambda table: [row["balance"] for row in table],
}


@pytest.fixture(scope="module")
def now(cluster):
    """A snapshot in which the balances are 0, 1, 2 … They have changed since."""
    account, cents = cluster.actors("account"), np.arange(COUNT, dtype="u8")
    account.tell_many(cents + FIRST, "Deposit", cents=cents)
    cluster.settle(60)
    with cluster.snapshot() as snapshot:
        account[FIRST].ask("Deposit", cents=1_000_000)
        yield snapshot


@pytest.mark.parametrize("reader", READERS)
def test_each_reader_sees_the_moment_of_the_snapshot(now, reader):
    assert sorted(READERS[reader](now.table("account", where=MINE))) == list(range(COUNT))
    assert READERS[reader](now.table("account", where=f"{MINE} and balance < 0")) == []


def test_duckdb_finds_a_table_by_its_variable_and_reads_it_twice_on_many_threads(now):
    accounts = now.table("account", where=MINE)  # noqa: F841
    database = duckdb.connect(config={"threads": 8})
    query = "SELECT count(*), sum(a.balance) FROM accounts a JOIN accounts b USING (_key) WHERE a.balance = b.balance"
    assert database.sql(query).fetchall() == [(COUNT, TOTAL)]
    assert len(database.sql("FROM accounts LIMIT 3").fetchall()) == 3


def test_threads_read_one_table_at_once_and_go_on_with_each_others_streams(now):
    table = now.table("account", where=MINE, columns="balance")
    stream = pa.RecordBatchReader.from_stream(table)
    first = stream.read_next_batch()
    with ThreadPoolExecutor(len(READERS)) as pool:
        assert list(pool.map(lambda read: sum(read(table)), READERS.values())) == [TOTAL] * len(READERS)
        assert len(first) + len(pool.submit(stream.read_all).result()) == COUNT


def test_nodes_sort_limit_and_choose_columns(now):
    table = now.table("account", where=MINE, sort=["balance desc"], limit=2, columns=["_key", "balance"])
    assert list(table) == [{"_key": FIRST + cents, "balance": cents} for cents in (COUNT - 1, COUNT - 2)]
    assert (table.count(), now.table("account", where=MINE).count()) == (2, COUNT)
    assert list(now.table("account", limit=0)) == []
    assert pa.schema(table) == pa.schema([("_key", pa.uint64()), ("balance", pa.int64())])
    assert repr(table).startswith(f"<Table account where '{MINE}' sort 'balance desc' limit 2 at {now.at:%Y-%m-%d}")
    assert repr(table).endswith("UTC: _key, balance>")
    assert abs(datetime.now(UTC) - now.at) < timedelta(minutes=10)


def test_dicts_have_the_values_that_arrow_has(custom):
    actor = custom.actors("sampler")["table"]
    actor.ask("SetUnsigned", a=255, b=2, c=3, d=2**64 - 1)
    actor.ask("SetSigned", e=-128, f=-2, g=-3, h=-(2**63))
    actor.ask("SetFloats", single=0.5, double=float("inf"))
    actor.ask("SetText", text="Tromsø")
    actor.ask("SetFlag", flag=True)
    actor.ask("SetOptions", number=7, label=None)
    actor.ask("SetArrays", values=[1, 2, 3, 4], grid=[[1, 2, 3], [4, 5, 6]])
    actor.ask("Push", value=9)
    actor.ask("Count", word="fjord")
    with custom.snapshot() as now:
        table = now.table("sampler", where="_name = 'table'")
        [row] = table
        pa.table(table).validate(full=True)
        assert [row] == pa.table(table).to_pylist() == pl.DataFrame(table).to_dicts()
        assert duckdb.from_arrow(table).select("text, counts[1].key, shape.kind").fetchall() == [
            ("Tromsø", "fjord", "Empty")
        ]
    expected = {"d": 2**64 - 1, "h": -(2**63), "double": float("inf"), "flag": True, "number": 7, "label": None}
    expected |= {"grid": [[1, 2, 3], [4, 5, 6]], "recent": [9], "counts": [{"key": "fjord", "value": 1}]}
    assert {name: row[name] for name in expected} == expected


@pytest.mark.parametrize("part", ["where", "sort", "columns"])
def test_a_wrong_text_is_refused_at_once_with_its_place(now, part):
    text = "balance < 0 or balanse < 0" if part == "where" else "_key, balanse"
    with pytest.raises(ringhold.Error, match="did you mean `balance`") as raised:
        now.table("account", **{part: text})
    *_, shown, caret = str(raised.value).splitlines()
    assert shown.index("balanse") == caret.index("^")


def test_other_wrong_arguments_are_refused(now):
    with pytest.raises(ringhold.UnknownType, match="account"):
        now.table("acount")
    with pytest.raises(ValueError, match="`limit` is -1"):
        now.table("account", limit=-1)
    with pytest.raises(ringhold.Error, match="nobody"):
        now.table("account", tenant="nobody").count()


@pytest.mark.parametrize("reader", READERS)
def test_an_error_of_the_nodes_reaches_the_reader(now, reader):
    table = now.table("account", tenant="nobody")
    pa.RecordBatchReader.from_stream(table).close()  # nothing is asked until rows are read
    with pytest.raises(Exception, match="nobody"):
        READERS[reader](table)


def test_a_closed_snapshot_never_passes_for_an_empty_one(cluster):
    with cluster.snapshot() as snapshot:
        table = snapshot.table("account")
        opened = pa.RecordBatchReader.from_stream(table)
    for read in (pa.table, list, lambda table: table.count()):
        with pytest.raises(ringhold.Error, match="the snapshot is closed"):
            read(table)
    with pytest.raises(OSError, match="take another"):
        opened.read_all()
    assert "closed" in repr(table)


def test_snapshots_that_are_garbage_do_not_use_up_the_limit_and_tables_keep_theirs(custom):
    kept = custom.snapshot().table("sampler")
    count = kept.count()
    gc.disable()
    try:
        for _ in range(34):
            cycle = [custom.snapshot()]
            cycle.append(cycle)
    finally:
        gc.enable()
    assert kept.count() == count


# DuckDB may wait on a thread of its own, which no signal reaches.
@pytest.mark.parametrize("reader", ["pyarrow", "polars", "dicts"])
def test_ctrl_c_ends_a_reading_that_waits_for_a_node(custom, reader):
    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored if a shell runs this in the background
    with custom.snapshot() as snapshot:
        table, node = snapshot.table("sampler"), custom.nodes[0].pid
        os.kill(node, signal.SIGSTOP)
        try:
            with pytest.raises(KeyboardInterrupt):
                threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start()
                try:
                    READERS[reader](table)
                except Exception as error:
                    # The reader's own error comes first, and the interpreter raises the signal at its next check.
                    for _ in itertools.repeat(None, 1000):
                        str(error)
                    raise
        finally:
            os.kill(node, signal.SIGCONT)


def test_a_forked_child_gets_errors_and_leaves_the_snapshot_to_its_parent(now):
    table = now.table("account", where=MINE)
    opened = pa.RecordBatchReader.from_stream(table)
    if (child := os.fork()) == 0:
        try:
            for read in (table.count, opened.read_next_batch):
                with pytest.raises(Exception, match="fork"):
                    read()
            now.close()
            os._exit(0)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert len(opened.read_all()) == COUNT


def test_asyncio_reads_tables(cluster, now):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir) as client:
            async with await client.snapshot() as snapshot:
                table = snapshot.table("account", where=MINE)
                assert await table.count() == COUNT
                assert sum([row["balance"] async for row in table]) == TOTAL + 1_000_000
                assert len(await asyncio.to_thread(pl.DataFrame, table)) == COUNT

    asyncio.run(main())


def sql_arguments(cluster, query):
    return [query, "--address", cluster.address, "--data-dir", str(cluster.data_dir)]


def test_sql_needs_duckdb_alone(cluster, now):
    without = "import sys, runpy; sys.modules.update(dict.fromkeys(['pyarrow', 'numpy', 'pandas', 'polars']))"
    program = f"{without}; runpy.run_module('ringhold', run_name='__main__')"
    arguments = sql_arguments(cluster, f"SELECT sum(balance) FROM account WHERE {MINE}")
    ran = subprocess.run([sys.executable, "-c", program, "sql", *arguments], capture_output=True, text=True)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert str(TOTAL + 1_000_000) in ran.stdout


def test_sql_writes_files_and_reports_errors(cluster, now, tmp_path, capsys, monkeypatch):
    file = tmp_path / "accounts.parquet"
    assert _sql.main(sql_arguments(cluster, f"COPY (FROM account WHERE {MINE}) TO '{file}'")) == 0
    assert len(pl.read_parquet(file)) == COUNT
    assert _sql.main(sql_arguments(cluster, "FROM acount")) == 1
    assert '"account"' in capsys.readouterr().err
    monkeypatch.setitem(sys.modules, "duckdb", None)
    assert _sql.main(["SELECT 1"]) == 1
    assert "pip install 'ringhold[sql]'" in capsys.readouterr().err


def test_sql_follows_global_options_and_prints_all_columns_into_a_pipe(cluster, now):
    def sql(query, *options):
        where = ["--address", cluster.address, "--data-dir", str(cluster.data_dir), "--deadline", "60s"]
        return subprocess.check_output([sys.executable, "-m", "ringhold", *where, *options, "sql", query], text=True)

    wide = sql("SELECT " + ", ".join(f"{at} AS a_long_column_name_{at}" for at in range(40)))
    assert all(f"a_long_column_name_{at} " in wide for at in range(40))
    twice = f"SELECT count(*) AS n FROM account WHERE {MINE} AND _key IN (SELECT _key FROM account)"
    assert json.loads(sql(twice, "--json")) == [{"n": COUNT}]


def test_sql_copies_a_table_that_duckdb_cannot_read_twice(cluster, now, capsys, monkeypatch):
    """DuckDB 1.1 to 1.4 fail in this way."""
    run = _sql._run

    def run_as_before_1_5(tables, arguments, copies):
        if not copies:
            raise duckdb.InvalidInputException("Invalid Input Error: The ArrowArrayStream was already released")
        run(tables, arguments, copies)

    monkeypatch.setattr(_sql, "_run", run_as_before_1_5)
    twice = f"SELECT count(*) AS n FROM account WHERE {MINE} AND _key IN (SELECT _key FROM account)"
    assert _sql.main(["--json", *sql_arguments(cluster, twice)]) == 0
    assert json.loads(capsys.readouterr().out) == [{"n": COUNT}]
    assert _sql.main(sql_arguments(cluster, f"SELECT 1; {twice}")) == 1
    assert "needs DuckDB 1.5" in capsys.readouterr().err


def test_a_notebook_shows_the_first_rows(cluster):
    cluster.actors("account").ask_many(range(11 << 56, (11 << 56) + 11), "Deposit", cents=1)
    with cluster.snapshot() as snapshot:
        table = snapshot.table("account")
        assert table._repr_html_().count("<tr>") == 11 and "the first 10 rows" in table._repr_html_()
        assert "balance &lt; 5" in snapshot.table("account", where="balance < 5")._repr_html_()
    assert table._repr_html_() is None
