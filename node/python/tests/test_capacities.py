"""Default capacities, default values and clocks, with the features that they meet."""

import json
import re
import subprocess
import time
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest

import ringhold
from ringhold._translate import translate

BOARD = """
@dataclasses.dataclass
class Note:
    text: str
    tags: list[int] = dataclasses.field(default_factory=list)
class Board(ringhold.Actor):
    key: Annotated[str, 255]
    scores: dict[str, int]
    order: list[int]
    seen: set[int]
    title: str
    groups: dict[int, list[int]]
    note: Note
    closing: ringhold.Timer
    def score(self, n: int) -> None:
        self.scores[f"p{n}"] = n
    def append(self, n: int) -> None:
        self.order.append(n)
    def see(self, n: int) -> None:
        self.seen.add(n)
    def name(self, n: int) -> None:
        self.title += "x"
    def group(self, n: int) -> None:
        self.groups.setdefault(1, []).append(n)
    def tag(self, n: int) -> None:
        self.note.tags.append(n)
    def names(self) -> list[str]:
        self.emit(Note("listed"))
        return list(self.scores)
    def pass_on(self, names: list[str]) -> list[str]:
        self.after(timedelta(days=1), self.closing).pass_on(names)
        return self.forward(Board, "other").echo(names)
    def echo(self, names: list[str]) -> list[str]:
        return names
"""
FULL = {"score": 64, "append": 64, "see": 64, "name": 64, "group": 16, "tag": 16}
ATTRIBUTES = {"score": "scores", "append": "order", "see": "seen", "name": "title", "group": "groups", "tag": "tags"}


def overflows(board):
    """Fills each attribute, and returns the causes of the faults that follow."""
    causes = {}
    for method, size in FULL.items():
        for n in range(size):
            getattr(board, method)(n)
        with pytest.raises(ringhold.Fault) as raised:
            getattr(board, method)(size)
        causes[method] = raised.value.cause
    return causes


def test_a_fault_names_the_annotation_that_keeps_the_data(load, capfd):
    module = load(BOARD)
    with ringhold.start(actors=[module.Board], timeout=120) as cluster:
        note = capfd.readouterr().err
        assert "`scores`: 64 entries, 64 bytes of text" in note and "up to 15,416 bytes" in note
        causes = overflows(board := cluster.actors(module.Board)["a"])
        assert causes == overflows(ringhold.testing.Cluster().actors(module.Board)["a"])
        assert causes["score"] == (
            "OverflowError: `self.scores` is full, with 64 entries (the default): "
            "declare `Annotated[dict[str, int], 256]`"
        )
        before, source = board.state(), BOARD
        cluster.deploy(module.Board)
        assert not capfd.readouterr().err
        for method, cause in causes.items():
            [annotation] = re.findall("declare `(.*)`", cause)
            source = re.sub(rf"(?m)^(    {ATTRIBUTES[method]}: )[^=\n]*", rf"\g<1>{annotation} ", source)
        board = cluster.deploy(load(source).Board)["a"]
        assert repr(board.state()) == repr(before)
        for method, size in FULL.items():
            getattr(board, method)(size)
        assert (len(board.scores), len(board.title), len(board.groups[1])) == (65, 65, 17)


def test_arguments_and_results_arrive_whole_or_are_refused(load):
    module = load(BOARD)
    [(_, names)] = translate([module.Board]).actors[module.Board].messages["pass_on"].signature.parameters
    most = ["é" * 32] * names.size
    with ringhold.start(actors=[module.Board], timeout=120) as cluster:
        for each in (cluster, ringhold.testing.Cluster()):
            board = each.actors(module.Board)["k" * 255]
            assert board.pass_on(most) == most
            for wrong, cause in (([*most, ""], f"only {names.size}"), (["x" * 65], r"Annotated\[str, 256\]")):
                with pytest.raises(ringhold.MessageError, match=cause):
                    board.echo(wrong)
            for n in range(names.size):
                board.score(n)
            assert len(board.names()) == names.size
            board.score(-1)
            with pytest.raises(ringhold.Fault, match=f"holds only {names.size}"):
                board.names()
        boards = cluster.actors(module.Board)
        assert boards["a"].idempotent("once").echo(most) == boards["a"].idempotent("once").echo(most) == most
        assert list(boards.ask_many(["a", "b"], "echo", names=[["x"], []])) == [["x"], []]
        assert list(boards.ask_many(["a", "b"], "echo", names=["x", "y"])) == [["x", "y"]] * 2


BUCKET = """
class Bucket(ringhold.Actor):
    tokens: float = 10
    prices: dict[str, int] = {"tea": 3}
    used: int
    def take(self, n: int) -> float:
        assert n >= 0
        self.tokens -= n
        self.prices["tea"] += n
        return self.tokens
"""


def test_defaults_survive_faults_loads_deploys_and_restarts(load, tmp_path):
    bucket, data_dir = load(BUCKET).Bucket, tmp_path / "data"
    with ringhold.start(actors=[bucket], data_dir=data_dir, timeout=120) as cluster:
        buckets = cluster.actors(bucket)
        with pytest.raises(ringhold.Fault):
            buckets[1].take(-1)
        assert (buckets[1].tokens, buckets[1].prices) == (10.0, {"tea": 3})
        assert (buckets[1].take(10), buckets[2].take(1), buckets[1].take(0)) == (0.0, 9.0, 0.0)

        (file := tmp_path / "rows.csv").write_text("_key,tokens,used\n3,0,1\n4,,2\n")
        options = ["--address", cluster.address, "--data-dir", data_dir, "--deadline", "60s", "--json"]
        command = [cluster.binary, "actor", "import", file, "--type", "bucket", "--yes", *options]
        assert "error" not in json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
        assert (buckets[3].take(0), buckets[4].take(0)) == (0.0, 10.0)

        buckets = cluster.deploy(load(BUCKET.replace("used: int", "used: int = 1").replace(" = 10", "")).Bucket)
        assert (buckets[1].used, buckets[4].tokens) == (0, 10.0)
        bucket = load(BUCKET.replace("= 10", "= 20\n    label: str = 'new'")).Bucket
        buckets = cluster.deploy(bucket)
        assert (buckets[1].take(0), buckets[1].label, buckets[2].label, buckets[5].take(0)) == (0.0, "new", "new", 20.0)
    with ringhold.start(actors=[bucket], data_dir=data_dir, timeout=120) as cluster:
        assert cluster.actors(bucket)[1].prices == {"tea": 13}
        rows = pa.table(cluster.snapshot().table(bucket, columns="tokens")).to_pylist()
        assert sorted(row["tokens"] for row in rows) == [0.0, 0.0, 9.0, 10.0, 20.0]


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
    test.advance(timedelta(seconds=1.5))
    assert test.actors(module.Watch)[1].read() == (test.now.timestamp(),) * 2 + (test.now,) * 2
    assert (module.clock, module.datetime) == (time, datetime)
    with ringhold.start(actors=[module.Watch], timeout=120) as cluster:
        seconds, again, stamped, now = cluster.actors(module.Watch)[1].read()
        assert seconds == again == now.timestamp() and stamped == now and now.tzinfo == UTC
