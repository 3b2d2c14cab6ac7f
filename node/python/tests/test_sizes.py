"""Texts and collections of classes, with and without a declared size."""

import hashlib
import heapq
import re
import subprocess
from collections import Counter, deque
from dataclasses import dataclass

import pyarrow as pa
import pytest

import ringhold
from ringhold._translate import translate

BOARD = """
Name, Numbers = {name}, {numbers}
@dataclasses.dataclass
class Note:
    text: Name
    tags: Numbers = dataclasses.field(default_factory=list)
class Board(ringhold.Actor):
    key: Annotated[str, 255]
    scores: {scores}
    order: Numbers
    seen: {seen}
    title: Name = "new"
    either: Name | Numbers | None
    note: Note
    closing: ringhold.Timer
    def fill(self, n: int) -> None:
        self.scores[f"p{{n}}"] = n
        self.order.append(n)
        self.seen.add(n)
        self.title += "x"
        self.either = list(self.order) if n % 2 else self.title
        self.note.tags.append(n)
    def later(self, name: Name) -> None:
        self.after(timedelta(days=1), self.closing).later(name)
    def pass_on(self, name: Name) -> Name:
        self.emit(Note(name))
        return self.forward(Board, "other").echo(name)
    def echo(self, name: Name) -> Name:
        return name
    def count(self, numbers: Numbers) -> Numbers:
        return numbers
    def summary(self) -> dict:
        return {{"title": self.title, "order": self.order}}
"""
DECLARED = BOARD.format(
    name="Annotated[str, 8]",
    numbers="Annotated[list[int], ringhold.AtMost(5)]",
    scores="Annotated[dict[Name, int], 5]",
    seen="Annotated[set[int], 5]",
)
UNSIZED = BOARD.format(name="str", numbers="list[int]", scores="dict[Name, int]", seen="set[int]")


def test_a_declared_size_is_a_limit_until_a_deploy_removes_it(load):
    declared, unsized = load(DECLARED).Board, load(UNSIZED).Board
    assert not re.search(r"String|List<|Dict<", translate([declared]).text)
    plain = ringhold.testing.Cluster().actors(unsized)["a"]
    with ringhold.start(actors=[declared], timeout=120) as cluster:
        boards = cluster.actors(declared)
        for n in range(5):
            for board in (boards["a"], boards["odd"], plain):
                board.fill(n - (board.key == "odd"))
        for board in (boards["a"], plain):
            board.later("pending")
        with pytest.raises(ringhold.Fault, match="the dict is full, with 5 entries"):
            boards["a"].fill(5)
        with pytest.raises(ringhold.MessageError):
            boards["a"].echo("x" * 9)
        before = [repr(boards[key].state()) for key in ("a", "odd")]

        boards = cluster.deploy(unsized)
        assert [repr(boards[key].state()) for key in ("a", "odd")] == before
        for n in range(5, 300):
            for board in (boards["a"], plain):
                board.fill(n)
        names = ["scores", "order", "seen", "title", "either", "note"]
        assert [getattr(boards["a"], name) for name in names] == [getattr(plain, name) for name in names]
        assert boards["a"].summary() == plain.summary() and boards["a"].closing.is_set()
        assert cluster.admin.dead_letters()["letters"] == []

        with pytest.raises(ringhold.SourceError, match="cannot convert 1 actor"):
            cluster.deploy(declared)
        assert len(cluster.actors(unsized)["a"].order) == 300


def test_arguments_and_results_arrive_whole_or_are_refused(load):
    module, page = load(UNSIZED), "é\0" * 100_000
    with ringhold.start(actors=[module.Board], timeout=120) as cluster:
        for each in (cluster, ringhold.testing.Cluster()):
            assert each.actors(module.Board)["k" * 255].pass_on(page) == page
        boards = cluster.actors(module.Board)
        assert boards["a"].idempotent("once").echo(page) == boards["a"].idempotent("once").echo(page) == page
        assert list(boards.ask_many(["a", "b"], "echo", name=[page, ""])) == [page, ""]
        assert list(boards.ask_many(["a", "b"], "count", numbers=[[1], []])) == [[1], []]
        assert list(boards.ask_many(["a", "b"], "count", numbers=[1, 2])) == [[1, 2]] * 2
        with pytest.raises(ringhold.Error) as refused:
            boards["a"].later("x" * 1_000_001)
        assert refused.value.code == "too_large" and not boards["a"].closing.is_set()


class Large(ringhold.Actor):
    """With a copy or a search from the start in each turn of its loops, it would exhaust the heap or stall."""

    log: str
    groups: dict[int, list[int]]
    counts: dict[tuple[str, int], int]
    queue: deque[int]
    notes: dict[str, str]

    def concatenate(self, n: int, word: str) -> tuple[int, int, str]:
        text = self.notes["all"] = ""
        for at in range(n):
            text = text + f"{word}{at}" + ","
            self.log += f"{at}{word}"
            self.notes["all"] += word
        return len(text), len(self.log + self.notes["all"]), hashlib.sha256(text.encode()).hexdigest()

    def read(self, text: str) -> tuple[dict[str, int], list[str], str, int]:
        words = re.findall(r"\w+", text)
        changed = re.sub(r"(\w)a", r"\1", text.title())[::-1]
        return dict(Counter(text)), text.split()[-3:], changed, len(words)

    def group(self, n: int) -> list[int]:
        for at in range(n):
            group: list[int] = self.groups.setdefault(at % 3, [])
            group.append(at)
            self._mark(group)
        return [sum(group) for group in self.groups.values()]

    def _mark(self, group):
        group[-1] += len(group)

    def churn(self, n: int) -> list[int]:
        for at in range(n):
            self.counts["k", at] = at
            self.queue.append(at)
        for at in range(n):
            key = "k", at * 7919 % n
            self.counts[key] = self.counts.pop(key) + self.counts.get(("k", at), 0) % 10 + self.queue.popleft()
        return list(self.counts.values())[::1_000]

    def rank(self, words: list[str], is_reversed: bool) -> tuple[list[str], list[str], list[str]]:
        ranked = sorted(words, key=len, reverse=is_reversed)
        del ranked[5:-5]
        heap = words.copy()
        heapq.heapify(heap)
        return ranked, sorted(words)[:5], [heapq.heappop(heap) for _ in range(len(heap))][-5:]


def test_large_values_give_the_results_of_cpython():
    words = [f"{n * 7919 % 10_007}ñ{'a' * (n % 5)}" for n in range(40_000)]
    calls = [("concatenate", 50_000, "é"), ("read", " ".join(words)), ("group", 200_000), ("churn", 100_000)]
    calls += [("rank", words, False), ("rank", words, True)]
    plain = ringhold.testing.Cluster().actors(Large)
    with ringhold.start(actors=[Large], config={"supervision": {"stalled_after": "60s"}}, timeout=120) as cluster:
        for key, (name, *arguments) in enumerate(calls):
            got, expected = (getattr(actors[key], name)(*arguments) for actors in (cluster.actors(Large), plain))
            assert got == expected, name


def test_a_constant_table_is_written_once(load):
    source = """
@ringhold.record
class Price:
    name: str
    cents: int
PRICES = [Price(f"product {n}", n) for n in range(500)]
class Till(ringhold.Actor):
    def total(self, n: int) -> int:
        return PRICES[n].cents + PRICES[n + 1].cents + sum(len(each.name) for each in PRICES)
"""
    assert translate([load(source).Till]).text.count('"product 499"') == 1


def test_a_limit_of_growth_names_a_line_of_the_class(load):
    source = """
class Page(ringhold.Actor):
    text: str
    short: Annotated[str, 8]
    def repeat(self, times: int) -> str:
        return "0123456789" * times
    def keep(self, times: int) -> None:
        self.text = "0123456789" * times
    def shorten(self, text: str) -> None:
        self.short = text
"""
    cls = load(source).Page
    with ringhold.start(actors=[cls], timeout=120) as cluster:
        page = cluster.actors(cls)[1]
        for call, argument, line, cause in (
            (page.repeat, 100_001, 6, "1,000,000 bytes"),
            (page.keep, 1_700_000, 3, "16 MiB"),
            (page.shorten, "a\0", 11, "cannot contain NUL"),
            (page.shorten, "a" * 9, 11, "longer than 8 bytes"),
        ):
            with pytest.raises(ringhold.Fault, match=cause) as fault:
                call(argument)
            assert fault.value.source_line == line
        assert (page.text, page.short) == ("", "")


@dataclass
class Line:
    quantity: int
    note: str = ""


class Cart(ringhold.Actor):
    key: str
    lines: dict[str, Line]

    def add(self, products: list[str], note: str) -> int:
        for product in products:
            line = self.lines.setdefault(product, Line(0))
            line.quantity += 1
            line.note += note
        return len(self.lines)


class EditedCart(Cart, name="cart"):
    coupons: list[str]


def test_a_shop_keeps_every_line_through_a_kill_a_move_a_deploy_and_a_restore(tmp_path):
    keys = [f"customer {n}" for n in range(600)]
    products = [[f"product {n + at}" for at in range(3 if n % 100 else 3_000)] for n in range(len(keys))]

    def check(cls, notes):
        rows = pa.table(cluster.snapshot().table(cls)).to_pylist()
        line = {"quantity": len(notes), "note": notes}
        expected = {
            key: [{"key": name, "value": line} for name in own] for key, own in zip(keys, products, strict=True)
        }
        assert {row["_name"]: row["lines"] for row in rows} == expected

    def add(cls, note):
        counts = cluster.actors(cls).ask_many(keys, "add", products=products, note=note)
        assert list(counts) == list(map(len, products))

    with ringhold.start(nodes=3, actors=[Cart], timeout=120) as cluster:
        add(Cart, "a")
        cluster.nodes[1].kill()
        add(Cart, "b")
        cluster.nodes[1].start()
        cluster.admin.set_settings(rebalance="manual", weights="0=4")
        assert cluster.admin.rebalance()["migrated"]
        check(Cart, "ab")
        cluster.deploy(EditedCart)
        cluster.admin.backup(tmp_path / "backup")
        add(EditedCart, "c")
        check(EditedCart, "abc")
        where = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "120s"]
        restore = [cluster.binary, "cluster", "restore", tmp_path / "backup", "--type", "cart", "--yes"]
        subprocess.run(restore + where, check=True, capture_output=True)
        check(EditedCart, "ab")


def test_a_key_must_compare_all_its_fields(load):
    source = """
@dataclasses.dataclass(frozen=True)
class Tag:
    number: int
    note: str = dataclasses.field(compare=False)
class Tags(ringhold.Actor):
    def count(self, n: int) -> int:
        return len({Tag(n, "a"), Tag(n, "b")})
"""
    with pytest.raises(ringhold.SourceError, match="`Tag` ignores a field in comparisons"):
        translate([load(source).Tags])
