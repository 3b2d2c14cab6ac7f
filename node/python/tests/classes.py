"""Classes of actors that use the whole Python subset."""

import copy
import dataclasses
import enum
import math
import uuid
from collections import deque
from datetime import UTC, datetime, timedelta
from typing import Annotated, ClassVar

import ringhold
from ringhold import i8, i32, record, u8, u32, u64

SIZE, NO_SHARES = 4, 0
STEPS = ((0, 1), (1, 0), (0, -1), (-1, 0))
WEIGHTS = [0.5, 0.25, 0.125, 0.125, 1e16, -1e16, 3.0, 0.1, 0.2, 0.3]
LAUNCH = datetime(2026, 3, 1, 9, 30, tzinfo=UTC)


class State(enum.Enum):
    IDLE = 5
    BUSY = 7
    Done = -1

    def following(self) -> "State":
        return State.BUSY if self is State.IDLE else State.Done


@record
class Point:
    x: int
    y: float = 1.5

    @property
    def size(self) -> float:
        return abs(self.x) + abs(self.y)

    def moved(self, by: int = 1) -> "Point":
        return dataclasses.replace(self, x=self.x + by)


@record
class Circle:
    radius: u8
    type: State = State.IDLE


@record
class Square:
    radius: i32
    corner: Point


@record
class Empty:
    pass


ORIGIN = Point(0, 0.0)
Shape = Circle | Square | Empty


def gcd(a: int, b: int) -> int:
    while b:
        a, b = b, a % b
    return abs(a)


def largest(items: Annotated[list[i32], SIZE], *, scale: int = 1) -> int:
    return max(items) * scale


class Counting(ringhold.Actor):
    calls: u32

    def _count(self) -> int:
        self.calls += 1
        return self.calls


class Lists(Counting):
    LIMIT: ClassVar[int] = 100
    items: Annotated[list[i32], SIZE]
    grid: Annotated[list[Annotated[list[float], 3]], 2]
    recent: Annotated[deque[int], 3]
    points: Annotated[deque[Point], 2]

    def _count(self) -> int:
        self.items[0] += 1
        return super()._count() * 2

    @property
    def total(self) -> int:
        return sum(self.items)

    @staticmethod
    def _twice(n: int) -> int:
        return 2 * n

    def put(self, at: int, value: int) -> int:
        self.items[at] = value
        self.items[at - 1] -= self._twice(value) % self.LIMIT
        return self.total + largest(self.items, scale=-1)

    def order(self, at: int) -> tuple[int, int, int]:
        self.items[self._count() % SIZE] += self.items[0] + self._count() + self.items[0]
        self.items[at], self.items[0] = self.items[0], self.items[at]
        return self.calls, self._count(), self.calls

    def arrange(self, how: u8) -> Annotated[list[i32], SIZE]:
        if how % 5 == 0:
            self.items.sort()
        elif how % 5 == 1:
            self.items.reverse()
        elif how // (how % 7) > 20:
            self.items = [x // 2 + i for i, x in enumerate(self.items, 3)]
        elif how % 5 == 3:
            self.items = [how] * SIZE
        else:
            other = self.items.copy()
            other[1] = self.items.count(0) + self.items.index(self.items[2])
            self.items = sorted(other)
        return self.items

    def replace(self, items: Annotated[list[i32], SIZE]) -> bool:
        before = list(self.items)
        self.items = items.copy()
        return all(a <= b for a, b in zip(before, items, strict=True)) or not any(items)

    def heat(self, row: int, by: float) -> float:
        old = copy.deepcopy(self.grid)
        self.grid[row][-1] += by
        for y, cells in enumerate(self.grid):
            for x in range(len(cells)):
                for dx, dy in STEPS:
                    if not (0 <= x + dx < 3 and 0 <= y + dy < 2):
                        continue
                    cells[x] += WEIGHTS[dx + dy] * old[y + dy][x + dx] / 8
        self.grid[0].sort()
        return sum(cell * weight for cells in self.grid for cell in cells for weight in WEIGHTS if cell)

    def queue(self, how: u8, value: int) -> int | None:
        if how % 8 < 2:
            self.recent.append(value)
        elif how % 8 < 4:
            self.recent.appendleft(value)
        elif how % 8 == 4:
            return len(self.recent) + self.recent.pop()
        elif how % 8 == 5:
            return self.recent.popleft()
        elif how % 8 == 6:
            self.recent[value] //= 2
        elif value in self.recent:
            self.recent.clear()
        return min(self.recent, default=None)

    def window(self) -> Annotated[deque[int], 3]:
        return self.recent

    def nearest(self, point: Point) -> Point:
        if point not in self.points:
            self.points.append(point.moved())
        return min(reversed(self.points), key=lambda other: abs(other.size - point.size))

    def walk(self, start: i8, stop: i8, step: i8) -> int:
        total, i = 0, -1
        for i in range(start, stop, step):
            if i % 11 == 10:
                break
            total += gcd(i, stop)
        for k in reversed(range(start, stop)):
            total = (total * 3 + k) % 1009
        while True:
            total += 1
            if total % 7 == 0:
                last = total
                break
        return last + i + sum([n > 0 for n in self.items])


class Shapes(ringhold.Actor):
    state: State
    shape: Shape | None
    best: int | None
    pair: tuple[u8, Point]
    big: u64
    _hidden: bool

    def place(self, shape: Shape | None) -> Shape | None:
        was, self.shape = self.shape, shape
        self._hidden = was == shape
        return was if was is not None else Empty()

    def rank(self, either: State | int | None) -> int:
        if NO_SHARES:
            return sum(range(0, 5, NO_SHARES)) // NO_SHARES
        return sum(i for i, state in enumerate(State) for _, _ in STEPS if either == state) + isinstance(
            either, int | None
        )

    def radius(self) -> int:
        return self.shape.radius

    def classify(self, other: State) -> State | float | Point:
        self.state = self.state.following() if self.state in (State.IDLE, State.BUSY) else other
        if isinstance(self.shape, Square):
            return self.shape.corner if self.shape.corner != ORIGIN else ORIGIN.moved(by=-2)
        if isinstance(self.shape, Circle | Empty) and self._hidden:
            return math.pi * other.value
        return self.state

    def offer(self, price: int | None) -> bool:
        best: int | None = None
        if price and (self.best is None or price < self.best):
            best = price
        self.best = best
        return best == price

    def raise_best(self, by: int = 2) -> int:
        self.best += by
        return self.best

    def mix(self, pair: tuple[u8, Point], big: u64) -> tuple[Point, u64]:
        count, point = self.pair
        self.pair = (count + pair[0], Point(y=point.y - pair[1].y, x=point.x ^ pair[-1].x))
        self.big = max(self.big, big) if big != 7 else self.key
        if count == 13:
            self.stop()
        return point, self.big

    def name(self, state: State) -> int:
        if state is State.IDLE:
            return 1
        if state == State.BUSY:
            return 2


class Times(ringhold.Actor):
    seen: datetime
    spent: timedelta

    def visit(self, at: datetime, stay: timedelta) -> timedelta:
        self.spent += abs(stay) % timedelta(hours=5) - stay // 3
        self.seen = max(self.seen, at + stay) if at > LAUNCH else at - 2 * self.spent
        return -(self.seen - LAUNCH)

    def parts(self, at: datetime, stay: timedelta) -> tuple[int, int, int, int, int, int, int]:
        return at.hour, at.minute, at.second, at.weekday(), stay.days, stay.seconds, stay.microseconds

    def seconds(self, stay: timedelta, unit: i8) -> tuple[float, float, int]:
        return (
            stay.total_seconds(),
            LAUNCH.timestamp() + stay / timedelta(unit),
            stay // timedelta(minutes=unit, days=1),
        )

    def length(self, x: float, half: i32) -> tuple[timedelta, timedelta, timedelta]:
        return timedelta(seconds=x), timedelta(milliseconds=x), timedelta(microseconds=half / 2)


class Door(ringhold.Actor):
    """Closes unless it is held."""

    key: Annotated[str, 12]
    is_open: bool
    closing: ringhold.Timer
    opened_at: datetime

    def open(self, by: uuid.UUID, stay: timedelta) -> None:
        self.is_open, self.opened_at = True, self.now
        self.after(stay, self.closing).close(by)
        self.tell(Visitor, by).entered(self.key, (1, Point(2)), [3, 4])

    def hold(self) -> bool:
        was_set = self.closing.is_set()
        self.closing.cancel()
        return was_set

    def close(self, by: uuid.UUID) -> None:
        self.is_open = False
        self.log(f"closed after {(self.now - self.opened_at) // timedelta(seconds=1)} s")
        self.tell(Visitor, by, after=1_000).leave()


class Visitor(ringhold.Actor):
    key: uuid.UUID
    door: Annotated[str, 12]
    own: uuid.UUID | None
    total: int

    def entered(self, door: Annotated[str, 12], pair: tuple[int, Point], more: Annotated[list[int], 2]) -> None:
        self.door, self.own = door, self.key
        self.total += pair[0] + pair[1].x + sum(more) + (door == "front (1)")

    def leave(self) -> None:
        if self.door and self.own == self.key:
            self.door = ""


class Box(ringhold.Actor):
    """It has no state, and its name is a keyword in Rust."""

    def draw(self) -> tuple[float, float]:
        return self.random(), self.random_normal()

    def stop(self, loop: int, N: int = 3) -> int:
        return loop * N


Word = Annotated[str, 6]
RATES = {"ab": 1.5, "é": -2.0, "": 0.25}
NEXT = {State.IDLE: (State.BUSY, 1), State.BUSY: (State.Done, 2)}


class Tables(ringhold.Actor):
    counts: Annotated[dict[Word, i32], 3]
    places: Annotated[dict[u8, Point | None], 2]
    by_state: Annotated[dict[State, Shape], 3]

    def count(self, word: Word, by: i8) -> int:
        if word not in self.counts and len(self.counts) == 3:
            del self.counts[min(self.counts, key=self.counts.get)]
        self.counts[word] = self.counts.get(word, 0) + by
        self.counts[word] *= 2
        return len(self.counts)

    def take(self, word: Annotated[str, 9], how: u8) -> int | None:
        if how % 4 == 0:
            return self.counts.pop(word)
        if how % 4 == 1:
            return self.counts.pop(word, None)
        return self.counts[word] if how % 4 == 2 else self.counts.get(word)

    def halve(self, grows: bool) -> Annotated[dict[Word, i32], 3]:
        for word, count in self.counts.items():
            self.counts[word] = count // 2
            if grows and len(self.counts) == 1:
                self.counts["new"] = 1
                if count % 3:
                    break
        for word in self.counts.copy():
            if not self.counts[word]:
                del self.counts[word]
        return self.counts

    def place(self, at: int, point: Point | None) -> Point | None:
        if len(self.places) > 1 and at not in self.places:
            self.places.clear()
        return self.places.setdefault(abs(at) % 3, point) if at else self.places.get(at - 300, ORIGIN)

    def rate(self, word: Word, given: Annotated[dict[State, Shape], 3]) -> float:
        self.by_state = given.copy() if given else {State.Done: Empty(), State.IDLE: Circle(2), State.Done: Circle(3)}  # noqa: F601
        rates: Annotated[dict[Word, float], 4] = RATES.copy()
        rates[word] = 3.0
        steps = len(rates) + sum(NEXT[state][1] * at for at, state in enumerate(self.by_state.keys()) if state in NEXT)
        return RATES.get(word, 4.0) * steps + sum(RATES.values()) + RATES[max(RATES)]


class Texts(ringhold.Actor):
    name: Annotated[str, 12]
    other: Word | None

    def compare(self, a: Word, b: Annotated[str, 9]) -> tuple[bool, bool, bool, bool, bool, bool, bool, int]:
        return a < b, a >= b, a == b, a in b, b.startswith(a), b.endswith((a, "é")), self.name <= "b", len(a + b)

    def extend(self, more: Word) -> Annotated[str, 12]:
        self.name = max(more, "ab") if len(self.name) > 3 else self.name + more
        return self.name

    def shorten(self, text: Annotated[str, 9]) -> bool:
        was, self.other = self.other, text if text != "a" else None
        return was == text

    def show(self, n: int | None, big: u64, state: State, flag: bool) -> Annotated[str, 80]:
        text: Annotated[str, 80] = f"{n}({self.other})"
        text += str(big) + f"{state.name} {flag}{-(2**63)}"
        return text


class Patterns(ringhold.Actor):
    last: int

    def shape(self, shape: Shape | None) -> int:
        match shape:
            case Circle(0) | Empty():
                size = 0
            case Circle(radius, State.BUSY | State.Done as state) if radius > self._next() % 4:
                size = radius * state.value
            case Square(corner=Point(x, y=1.5)) | Square(x, Point(1 | -1)):
                size = x
            case Circle() | Square() as other:
                size = -other.radius
            case None:
                size = 99
        return size

    def _next(self) -> int:
        self.last += 1
        return self.last

    def pair(self, a: int, b: State | float | None, flag: bool) -> float:
        match a, b, flag:
            case (0, None, _) | (_, State.IDLE, False):
                a = 50
            case (1 | 2 as a, float(x), True) if x > 0:
                return a * x
            case _, float() as x, False:
                return x
            case a, State() as x, _ if a % 2:
                return float(x.value)
            case _, 0, _:
                raise ValueError
        return float(a)

    def word(self, word: Word | None, state: State) -> int:
        for turn in range(3):
            match word:
                case "a" | "ab" if turn:
                    break
                case str(text) if len(text) > turn:
                    continue
                case None:
                    return turn
            self.last += 1
        match state:
            case State.IDLE:
                return self.last
            case State.BUSY:
                return -self.last


class Stock(ringhold.Actor):
    """Answers buyers once it has enough."""

    count: int
    buyers: Annotated[deque[tuple[int, ringhold.Asker[int | Empty]]], 2]
    watcher: ringhold.Asker[None] | None

    def add(self, count: int) -> int:
        assert count > 0
        self.count += count
        while self.buyers and self.buyers[0][0] <= self.count:
            wanted, buyer = self.buyers.popleft()
            self.count -= wanted
            buyer.answer(self.count)
        if self.watcher:
            self.watcher.answer(None)
            self.watcher = None
        return self.count

    def buy(self, count: int) -> int | Empty:
        if count > self.count:
            self.buyers.append((count, self.asker()))
            return ringhold.LATER
        self.count -= count
        return self.count

    def buy_within(self, count: int, delay: timedelta) -> int | Empty:
        asker = self.asker()
        if count == 0:
            return self.count
        self.after(delay).give_up(asker)
        self.buyers.append((count, self.asker()))
        return ringhold.LATER

    def watch(self) -> None:
        self.watcher = self.asker()
        return ringhold.LATER

    def buy_from(self, other: int, count: int) -> int | Empty:
        return self.forward(Stock, other).buy(count)

    def give_up(self, asker: ringhold.Asker[Empty]) -> None:
        asker.answer(Empty())

    def close(self) -> None:
        self.stop()


class Supplier(ringhold.Actor):
    def deliver(self, to: int, count: int) -> int | None:
        if count == 0:
            return None
        return self.forward(Stock, to).add(count)
