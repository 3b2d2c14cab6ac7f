"""Classes of actors that use unsized collections, text, dates and the standard library.

The parameters `text`, `part`, `numeral` and `number` get more varied random values than the others.
"""

import bisect
import heapq
import math
import statistics
from collections import Counter, OrderedDict, deque
from datetime import date, datetime, timedelta

import ringhold


def clamp(value, low=0, high=3):
    return max(low, min(value, high))


class Collections(ringhold.Actor):
    items: list[int] = [3, 1, 2]  # noqa: RUF012
    queue: deque[int]
    ranked: list[int]
    heap: list[tuple[int, str]]
    history: tuple[int, ...] = (1, 2)
    stock: dict[str, int] = {"a": 2}  # noqa: RUF012
    recent: OrderedDict[str, int]
    counts: Counter[str]
    seen: set[int]
    title: str = "new"
    level: int = 7

    def fill(self, name: str, i: int) -> None:
        self.items.append(i)
        self.queue.appendleft(i)
        self.history = (*self.history[-4:], i)
        self.stock[name] = self.recent[name] = i
        self.counts[name] += 1
        self.seen.add(i)
        self.title = self.title[-5:] + name
        heapq.heappush(self.heap, (i, name))

    def slices(self, i: int, j: int) -> list[list[int]]:
        items = self.items[-12:]
        return [items[i:j], items[i:], items[:j], items[::-1], items[::2], items[i:j:2], items[:3] * clamp(i)]

    def edit(self, i: int, j: int) -> int:
        self.items.insert(i, j)
        del self.items[i:j]
        self.items.reverse()
        return self.items.count(i) + self.items.index(j)

    def equal(self, items: list[int], stock: dict[str, int], seen: set[int]) -> tuple[bool, bool, bool, bool]:
        return items[:1] == self.items[:1], stock == self.stock, seen == self.seen, items != sorted(items)

    def rotate(self, i: int) -> int:
        self.queue.rotate(i)
        self.queue.rotate()
        return self.queue.popleft()

    def search(self, i: int, j: int) -> tuple[int, int]:
        bisect.insort(self.ranked, i)
        bisect.insort_left(self.ranked, j)
        return bisect.bisect_left(self.ranked, j), bisect.bisect(self.ranked, i)

    def heaps(self, items: list[int]) -> tuple[int, str, list[int]]:
        heapq.heapify(items)
        priority, name = heapq.heappop(self.heap)
        return priority, name, items

    def keyed(self, i: int) -> tuple[list[int], int, int, str, int]:
        return (
            sorted(self.items, key=lambda item: item % 3, reverse=i > 0),
            min(self.items, key=lambda item: abs(item - i), default=-9),
            max(self.items, key=abs, default=9),
            max(self.stock, key=self.stock.get, default="none"),
            next((item for item in self.items if item > i), -1),
        )

    def merge(self, stock: dict[str, int], names: list[str]) -> list[dict[str, int]]:
        merged = [self.stock | stock, {**stock, **self.stock}, dict.fromkeys(names, 1)]
        self.stock.update(stock)
        self.stock.update([(name, len(name)) for name in names])
        return merged

    def evict(self, name: str, is_last: bool) -> tuple[str, int]:
        if name in self.recent:
            self.recent.move_to_end(name)
        return self.recent.popitem(last=is_last) if name else self.stock.popitem()

    def tally(self, names: list[str], stock: dict[str, int], i: int) -> tuple[int, list[tuple[str, int]]]:
        self.counts.update(names)
        self.counts.subtract(stock)
        return self.counts.total() + self.counts["absent"], self.counts.most_common(i) + Counter(names).most_common()

    def combine(self, other: set[int]) -> list[set[int]]:
        return [self.seen | other, self.seen & other, self.seen - other, self.seen ^ other, {-x for x in other}]

    def relate(self, other: set[int]) -> list[bool]:
        return [self.seen <= other, self.seen < other, self.seen.issuperset(other), self.seen.isdisjoint(other)]

    def change_set(self, other: set[int], i: int) -> list[int]:
        if i == 0:
            self.seen &= other
        elif i == 1:
            self.seen -= other
        else:
            self.seen |= other
        return sorted(self.seen)

    def with_itself(self) -> None:
        self.items = self.items[:4]
        self.items.extend(self.items)
        self.stock.update(self.stock)
        self.counts.update(self.counts)
        self.seen -= self.seen

    def comprehend(self, i: int) -> tuple[dict[int, int], list[int], int]:
        doubled = [twice for item in self.items if (twice := item * 2) > i]
        return {i: at for at, i in enumerate(self.items)}, doubled, i

    def recover(self, name: str, i: int) -> int:
        try:
            self.level += 1
            try:
                self.stock[name] //= i
                if self.items[i] > 2:
                    raise ValueError("too large")
            except ArithmeticError:
                self.level += 10
                raise
            except IndexError:
                return -1
        except (KeyError, ZeroDivisionError):
            self.level += 100
        return self.level

    def loop_else(self, i: int) -> int:
        for item in self.queue:
            try:
                if 6 // item == i:
                    break
            except ZeroDivisionError:
                continue
            self.level += 1
        else:
            return -1
        return item


class Words(ringhold.Actor):
    def split(self, text: str, i: int) -> list[list[str]]:
        return [text.split(), text.split(None, i), text.split(",", i), text.splitlines()]

    def separate(self, text: str, part: str) -> tuple[list[str], tuple[str, str, str], tuple[str, str, str]]:
        return text.split(part), text.partition(part), text.rpartition(part)

    def find(self, text: str, part: str) -> list[int]:
        return [text.find(part), text.rfind(part), text.count(part), len(text)]

    def index(self, text: str, name: str) -> int:
        return text.index(name) + ord(text[-1])

    def replace(self, text: str, name: str, i: int) -> list[str]:
        return [text.replace(name or ",", "--"), text.replace("a", name, i), name.join(text.split())]

    def strip(self, text: str, part: str) -> list[str]:
        bare = [text.strip(), text.lstrip(), text.rstrip(), text.strip(part), text.lstrip(part), text.rstrip(part)]
        return [*bare, text.removeprefix(part), text.removesuffix(part)]

    def pad(self, part: str, i: int) -> list[str]:
        return [part.ljust(i), part.rjust(i, "é"), part.zfill(i), part * i, f"{part:>4}|{part:*<3}|{part:2}"]

    def cases(self, text: str) -> list[str]:
        text = text.replace("€", "").replace("😀", "")
        return [text.lower(), text.upper(), text.title(), text.capitalize(), text.casefold()]

    def classify(self, part: str) -> list[bool]:
        if not part.isascii():
            return []
        return [part.isalnum(), part.isalpha(), part.isdigit(), part.islower(), part.isupper(), part.isspace()]

    def relate(self, text: str, part: str) -> list[bool]:
        return [text.startswith((part, "a")), text.endswith(part), part in text, text < part]

    def slices(self, text: str, i: int, j: int) -> list[str]:
        return [text[i:j], text[i:], text[:j], text[::-1], text[::2], "".join(sorted(text))]

    def parse_integer(self, numeral: str) -> int | None:
        try:
            return int(numeral)
        except ValueError:
            return None

    def parse_float(self, numeral: str) -> float:
        return float(numeral)

    def format_integer(self, number: int, p: bool) -> list[str]:
        plain = f"{number} {number:+d} {number:06} {number: d} {number:<6}| {p} {p:d}"
        return [plain, f"{number * 999:,} {number:_} {number:.1f} {number:0>7}", str(number)]

    def format_float(self, x: float) -> list[str]:
        return [f"{x:.2f} {x:.0f} {x:f}", f"{x:+,.1f} {x:09.3f}", f"{x:>10.2f} {x:.1%}"]


class Measures(ringhold.Actor):
    samples: list[float]
    total: float = 0
    rate: float = 1.5
    day: date = date(2024, 2, 29)

    def fill(self, x: float, i: int) -> float:
        self.samples.append(x if i else 1)
        self.total += i
        return self.total

    def whole_numbers(self, i: int, x: float) -> list[float]:
        total = 0
        for sample in self.samples:
            total += sample
        self.rate = i
        return [total, max(0, x), min(x, 1), sum(self.samples), clamp(x), self.rate / 2, x if i else 0]

    def averages(self) -> list[float]:
        samples = self.samples
        return [statistics.mean(samples), statistics.fmean(samples), statistics.median(samples), math.fsum(samples)]

    def integer_averages(self, items: list[int]) -> tuple[float, float]:
        return statistics.mean(items), statistics.median(items)

    def rounded(self, x: float, number: int, i: int) -> tuple[float, float, float, int, int]:
        return round(x, 2), round(x, 0), round(x, 5), round(number, -1), round(number, -2) + math.gcd(number, i * 6)

    def close(self, x: float, y: float) -> list[bool]:
        return [math.isclose(x, x + y * 1e-9), math.isclose(x, y, rel_tol=0.5), math.isclose(x, y, abs_tol=2)]

    def calendar(self, day: date) -> list[int]:
        return [day.year, day.month, day.day, day.weekday(), day.isoweekday(), day.toordinal(), (day - self.day).days]

    def make_date(self, number: int, i: int, j: int) -> str:
        self.day = date(abs(number), i + 1, 28 + j)
        return f"{self.day} {self.day.isoformat()}"

    def shift(self, day: date, by: timedelta) -> tuple[date, date, bool]:
        return day + by, day - by, day < self.day

    def moments(self, when: datetime) -> tuple[str, str, date, int]:
        return when.isoformat(), str(when), when.date(), when.year + when.hour


ACTORS = [Collections, Words, Measures]
