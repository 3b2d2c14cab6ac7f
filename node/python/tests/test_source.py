"""Actor types from a source file, on a machine without compilers."""

import re
import subprocess
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

import ringhold

ROOT = Path(__file__).resolve().parents[3]
KEYS = np.arange(200, dtype="u8")
HOUR_US = 3_600_000_000


@pytest.fixture(autouse=True)
def no_compilers(monkeypatch):
    monkeypatch.setenv("PATH", "")


def examples(folder):
    """Joins the order book and the example applications, which are otherwise unchanged."""
    names = ["order_book", "payments", "rate_limiter", "traffic"]
    text = "".join((ROOT / f"node/examples/{name}.rs").read_text() for name in names)
    file = folder / "all examples.rs"
    file.write_text(re.sub(r"^//!.*", "", text, flags=re.MULTILINE))
    return file


def work(cluster, turn):
    """Uses each example, and checks that it remembers the earlier turns."""
    book, card, hour, bucket, junction = map(cluster.actors, ["book", "card", "hour", "bucket", "junction"])
    book.tell_many(KEYS, "Place", buys=True, price=100, quantity=5)
    assert {book[key].ask("Best").bid.quantity for key in KEYS[::10].tolist()} == {5 * turn}

    for second in range(4):
        card.tell_many(KEYS, "Paid", payment={"at_s": 10 * turn + second, "cents": 25})
    junction[turn].tell("Start", queues=[10, 0, 10, 0])
    junction[turn].tell("Tick", tick=0)
    cluster.settle()
    summary = hour[0].ask("Report").summary
    assert (summary.bursts, summary.cents) == (len(KEYS) * turn, 100 * len(KEYS) * turn)
    junctions = pa.table(cluster.snapshot().table("junction"))["_key"].to_pylist()
    assert len(junctions) > turn and sum(junction[key].ask("Count").cars for key in junctions) == 20 * turn

    assert bucket["ada"].ask("Take", limit={"burst": 10, "every_us": HOUR_US}).left == 10 - turn


def test_the_examples_survive_a_failover_a_backup_and_a_restore(tmp_path):
    file, backup, restored = examples(tmp_path), tmp_path / "backup", tmp_path / "restored"
    with ringhold.start(nodes=3, actors=file, timeout=120) as cluster:
        with pytest.raises(ringhold.UnknownType):
            cluster.actors("account")
        work(cluster, 1)
        cluster.nodes[0].kill()
        work(cluster, 2)
        cluster.nodes[0].start()
        cluster.admin.backup(backup)
    file.unlink()
    restore = [cluster.binary, "cluster", "restore", backup, "--data-dir", restored]
    refused = subprocess.run([*restore, "--no-program"], capture_output=True, text=True, check=False)
    assert refused.returncode != 0 and "`--actors`" in refused.stderr
    subprocess.run(restore, check=True)
    with ringhold.start(nodes=3, data_dir=restored, timeout=120) as cluster:
        work(cluster, 3)


def test_the_quick_start_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    page = (ROOT / "docs/first-actor.md").read_text()
    Path("meters.rs").write_text(re.search(r"```rust.*?\n(.*?)^(# |```)", page, re.DOTALL | re.MULTILINE)[1])
    with ringhold.start(actors="meters.rs", config={"actors": {"fast": ["district"]}}, timeout=60) as cluster:
        meter = cluster.actors("meter")
        assert meter["m-17"].ask("Used", watt_hours=350).watt_hours == 350
        with pytest.raises(ringhold.Fault, match="divided by zero"):
            meter["m-18"].ask("Average")


def test_a_problem_in_the_file_is_raised_with_its_line_and_code(tmp_path):
    file = tmp_path / "wrong.rs"
    with pytest.raises(ringhold.Error, match=r"^cannot read .*wrong\.rs"):
        ringhold.start(actors=file)
    file.write_text("#[ringhold::actor]\npub mod meter { pub struct State { pub total: usize } }\n")
    with pytest.raises(ringhold.Error, match=r"wrong\.rs:2:\d+: ") as raised:
        ringhold.start(actors=file)
    assert raised.value.code == "invalid_source" and "log" not in str(raised.value)
    with pytest.raises(ValueError, match="remove one"):
        ringhold.start(actors=file, config={"actors": {"source": file}})
