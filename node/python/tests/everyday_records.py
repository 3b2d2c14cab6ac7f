"""Classes with records of other kinds, compound keys, nested functions and formats, for comparisons with CPython."""

import logging
from collections import Counter
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from datetime import UTC, date, datetime
from itertools import pairwise
from typing import Any, NamedTuple, TypedDict

import ringhold

log = logging.getLogger(__name__)


class Bid(NamedTuple):
    amount: int
    bidder: str = "unknown"

    def doubled(self):
        return self._replace(amount=2 * self.amount)


class Entry(TypedDict):
    name: str
    votes: list[int]


@dataclass
class Part:
    name: str
    count: int
    sizes: list[int] = field(default_factory=list)

    def __post_init__(self):
        if self.count == 5:
            raise ValueError("five")
        self.count += 1

    def __str__(self):
        return f"{self.count} of {self.name!r}"


class Records(ringhold.Actor):
    bids: list[Bid]
    entries: list[Entry]
    parts: list[Part]
    setting: Any

    def bid(self, given: Bid, amount: int) -> tuple[int, str]:
        self.bids = [*self.bids[-5:], max(given, Bid(amount % 9).doubled())]
        log.info("%d bids", len(self.bids))
        first, *others = self.bids
        *_, bidder = first
        least = sorted(others)[0] if bidder in [each[1] for each in others] else Bid(len(others), bidder)
        return least[:2]

    def vote(self, name: str, vote: int) -> Entry:
        entry = next(filter(lambda each: each["name"] == name, self.entries), None)
        if entry is None:
            del self.entries[:-5]
            self.entries.append(entry := Entry(name=name, votes=[]))
        entry["votes"] = entry["votes"][-3:] + [vote]
        return entry

    def add(self, name: str, count: int) -> str:
        with suppress(IndexError):
            self.parts.pop(3)
        self.parts.append(Part(name[:1] if name.isascii() else "?", count % 7))
        return f"{len(self.parts)}, {str(self.parts[-1]):>12} and %s" + "%03d%%" % count  # noqa: UP031

    def show(self, at: int) -> dict[str, Any]:
        if at < 0:
            return {"ok": False, "names": sorted({each.name for each in self.parts}), "setting": self.setting is None}
        return asdict(self.parts[at % 3])

    def configure(self, value: int, text: str) -> bool:
        was_text = isinstance(self.setting, str)
        self.setting = value
        if text:
            self.setting = text
        return was_text


@dataclass(frozen=True)
class Tag:
    name: str


@dataclass(frozen=True)
class Price:
    name: str
    tag: Tag
    note: str | None = None


PRICES = [Price("a", Tag("")), Price("é", Tag("new"), "rare"), Price("ab", Tag("old"))]
OFFERS = ((2, PRICES[1]), (3, Price("c", Tag("sale"))))
BY_NAME = {each.name: each for each in PRICES}


class Keys(ringhold.Actor):
    cells: dict[tuple[int, int], list[int]]
    days: set[date]
    left: list[int]
    right: list[int]
    counts: Counter[int]
    narrow: dict[ringhold.u8, int]

    def look_up(self, x: int, number: int) -> tuple[bool, int, bool, int]:
        self.narrow[x % 4] = number
        maybe = x if number > 0 else None
        found = x + 256 * (number % 2) in self.narrow, self.narrow.get(maybe, -1), self.key in self.counts
        return found[0], found[1], found[2], self.narrow.pop(x) if number % 3 == 0 else 0

    def prices(self, x: int, name: str) -> tuple[str, int, bool, list[int]]:
        first, (count, second) = PRICES[x], OFFERS[x % 2]
        known = BY_NAME.get(name, second)
        return first.name + known.tag.name, count, known in PRICES, [len(each.name) for each in reversed(PRICES)]

    def changes(self) -> list[int]:
        last = self.left
        return [at for at, row in enumerate(self.cells.values()) if row != last and (last := row)]

    def mark(self, x: int, y: int) -> int:
        def near(dx):
            return len(self.cells.get(((x + dx) % 3, y % 3), []))

        marks = self.cells.setdefault((x % 3, y % 3), [])
        marks.append(x)
        if len(marks) > 3:
            del self.cells[x % 3, y % 3]
        return sum(near(x) for x in (-1, 0, 1)) + len(marks)

    def restart(self, x: int) -> int:
        short = [x]
        self.left = short
        self.left.append(1)
        try:
            self.left.extend(6 // each for each in (1, x, 2))
            assert x > 0, self.left.pop()
        except (ZeroDivisionError, AssertionError):
            return -len(short)
        return len(short)

    def grid(self) -> dict[tuple[int, int], int]:
        return {cell: len(marks) for cell, marks in self.cells.items()}

    def visit(self, day: int, others: set[date]) -> list[int]:
        self.days ^= {date.fromisoformat(f"2024-02-{day % 32:02}")}
        gaps = pairwise(sorted(self.days | others))
        return [(later - earlier).days for earlier, later in gaps]

    def stamp(self, seconds: int) -> str:
        when = datetime.fromtimestamp(seconds * 99_991 % 2**33, UTC)
        return f"{when:%a %d %B %Y, %H:%M:%S} " + when.date().strftime("%A %b %m%%")

    def spread(self, values: list[int]) -> int:
        for side in (self.left, self.right):
            del side[:-4]
            side.extend(value % 6 for value in values if value % 6 not in side)
            side.reverse()
        self.left.pop()
        self.counts.update(map(len, (self.left, self.right)))
        return len(self.counts.keys() & values) + len({*self.left, *self.right})


ACTORS = [Records, Keys]
