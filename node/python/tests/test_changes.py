"""Feeds: their kinds of batches, cursors and timeouts."""

import asyncio
import itertools
import os
import signal
import subprocess

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import ringhold
import ringhold.aio

# A feed that waits so long has lost something.
PATIENCE = 60


def first(changes, kind="rows"):
    return next(batch for batch in changes if batch.kind == kind)


def test_a_batch_is_read_as_dicts_and_by_each_reader(cluster):
    with cluster.changes("account", where="_name = 'feed-1'", columns=["_name", "balance"], timeout=PATIENCE) as feed:
        cluster.actors("account")["feed-1"].ask("Deposit", cents=5)
        batch = first(feed)
    rows = [{"_name": "feed-1", "balance": 5}]
    assert list(batch) == pa.record_batch(batch).to_pylist() == pa.table(batch).to_pylist() == rows
    assert pl.DataFrame(batch).to_dicts() == pd.DataFrame.from_arrow(batch).to_dict("records") == rows
    assert duckdb.sql("FROM batch").fetchall() == [("feed-1", 5)]
    assert (repr(batch), len(batch), batch.actors) == ("<Change rows: 1>", 1, [int.from_bytes(b"feed-1", "little")])
    with pytest.raises(ringhold.Error, match="the feed is closed"):
        next(feed)


def test_a_feed_goes_on_from_the_cursor_of_a_batch(cluster):
    actor, options = cluster.actors("account")["feed-2"], {"where": "_name = 'feed-2'", "timeout": PATIENCE}
    actor.ask("Deposit", cents=1)
    with cluster.changes("account", start="all", **options) as feed:
        reset = next(feed)
        assert (reset.kind, list(reset), len(pa.table(reset))) == ("reset", [], 0)
        resets = [reset]
        while (batch := next(feed)).kind != "rows":
            resets.append(batch)
        assert any(reset.resets("feed-2") for reset in resets) and not batch.resets("feed-2")
    assert [row["balance"] for row in batch] == [1]
    assert feed.cursor == batch.cursor
    actor.ask("Deposit", cents=1)
    cluster.snapshot().close()
    with cluster.changes("account", start=batch.cursor, **options) as feed:
        assert [row["balance"] for row in first(feed)] == [2]


@pytest.mark.parametrize("start", ["all", "whole"])
def test_the_end_of_the_initial_copy_is_marked(cluster, start):
    keys = range(10 << 56, (10 << 56) + 100)
    cluster.actors("account").ask_many(keys, "Deposit", cents=1)
    cluster.snapshot().close()
    with cluster.changes("account", where=f"_key between {keys[0]} and {keys[-1]}", start=start) as feed:
        copy = itertools.takewhile(lambda batch: batch.kind != "copied", feed)
        assert {row["_key"] for batch in copy for row in batch} == set(keys)


def test_a_feed_names_actors_that_no_longer_match_or_exist(cluster):
    key = 8 << 56
    with cluster.changes("account", where=f"_key = {key} and balance > 9", unmatched=True, timeout=PATIENCE) as feed:
        cluster.actors("account")[key].ask("Deposit", cents=1)
        assert next(batch.kind for batch in feed if key in batch.actors) == "unmatched"
        where = ["--address", cluster.address, "--data-dir", cluster.data_dir]
        subprocess.run([cluster.binary, "actor", "delete", "account", str(key), "--yes", *where], check=True)
        deleted = first(feed, "deleted")
    assert (deleted.actors, list(deleted)) == ([key], [])


def test_a_timeout_ends_the_loop_and_loses_nothing(cluster):
    with cluster.changes("account", where="_name = 'feed-3'", timeout=0.01) as feed:
        assert list(feed) == []
        cluster.actors("account")["feed-3"].ask("Deposit", cents=3)
        rows = next(filter(None, ([row for batch in feed for row in batch] for _ in range(100 * PATIENCE))))
    assert [row["balance"] for row in rows] == [3]


def test_wrong_arguments_are_refused_at_once(cluster):
    with pytest.raises(ringhold.Error, match="did you mean `balance`"):
        cluster.changes("account", where="balanse < 0")
    with pytest.raises(ringhold.Error, match='"now", "all" or a cursor'):
        cluster.changes("account", start="everything")
    with pytest.raises(TypeError, match='"now", "all" or a cursor'):
        cluster.changes("account", start=None)
    with pytest.raises(ringhold.Error, match="another actor type"):
        cluster.changes("account", start=cluster.changes("carrier").cursor)
    for timeout in (0, -1, float("nan")):
        with pytest.raises(ValueError, match="`timeout`"):
            cluster.changes("account", timeout=timeout)


def test_a_feed_says_when_it_is_behind_and_catches_up(custom, caplog):
    with custom.changes("sampler", where="_name = 'behind'", columns="flag", timeout=PATIENCE) as feed:
        os.kill(custom.nodes[0].pid, signal.SIGSTOP)
        try:
            behind = first(feed, "behind")
        finally:
            os.kill(custom.nodes[0].pid, signal.SIGCONT)
        custom.actors("sampler")["behind"].tell("SetFlag", flag=True)
        assert list(first(feed)) == [{"flag": True}]
    assert "device" in behind.reason and behind.reason in caplog.text


def test_asyncio_waits_that_are_cancelled_lose_nothing(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir) as client:
            feed = await client.changes("account", where="_name = 'feed-4'")
            cluster.actors("account")["feed-4"].ask("Deposit", cents=4)
            for _ in range(1000 * PATIENCE):
                try:
                    return list(await asyncio.wait_for(anext(feed), 0.001))
                except TimeoutError:
                    pass

    assert [row["balance"] for row in asyncio.run(main())] == [4]
