"""Classes that use the standard library, for comparisons with CPython."""

import calendar
import hashlib
import hmac
import re
import statistics
import zlib
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import ROUND_HALF_UP, Decimal, InvalidOperation

import ringhold

CENT = Decimal("0.01")
OPEN_HOURS, STEPS = range(1, 3), range(9, 0, -4)
PAIR = re.compile(r"(?P<name>[^\W\d]+)(?:\s*,\s*(?P<rest>\S+))?")


@dataclass
class Posting:
    amount: Decimal
    memo: str = ""


class Ledger(ringhold.Actor):
    balance: Decimal = Decimal("0.00")
    limit: Decimal | None
    fees: Decimal
    postings: list[Posting]
    by_memo: defaultdict[str, Decimal]

    def post(self, given: list[Posting]) -> Decimal:
        for posting in given:
            self.balance += posting.amount
            self.by_memo[posting.memo] -= posting.amount
        self.postings = (self.postings + given)[-6:]
        if self.limit is not None and self.balance < -10 * self.limit:
            raise ValueError("overdrawn")
        return sum(each.amount for each in given) + self.fees

    def restrict(self, numeral: str) -> str:
        try:
            self.limit = abs(Decimal(numeral.lower().replace("n", ""))).quantize(CENT, rounding=ROUND_HALF_UP)
        except InvalidOperation:
            self.limit = None
        return f"limit {self.limit}"

    def charge(self, rates: dict[str, Decimal], parts: int) -> Decimal | None:
        total = 0
        for memo, rate in rates.items():
            total += max(self.by_memo.get(memo, 0) * rate, 0)
        self.fees = round(self.fees + total * CENT, 2)
        try:
            return (self.fees + 1) / parts if self.fees else None
        except ZeroDivisionError:
            return self.fees.normalize()

    def double(self, amount: Decimal) -> Decimal:
        return 2 * amount

    def average(self, memo: str) -> Decimal | None:
        amounts = [each.amount for each in self.postings if each.memo == memo]
        try:
            return (sum(amounts) / len(amounts)).quantize(CENT)
        except ZeroDivisionError:
            return None

    def statement(self) -> list[str]:
        return [f"{each.memo:<3}{each.amount:>12,.2f}" for each in sorted(self.postings, key=lambda it: -it.amount)]


class Parser(ringhold.Actor):
    SEPARATOR = re.compile(r"[,\s]+")

    names: list[str]

    def read(self, text: str) -> tuple[str, int, int] | None:
        if not (found := PAIR.search(text)):
            return None
        name, rest = found.groups()
        self.names = [*self.names[-3:], rest or found["name"]]
        return name, found.start(), found.end()

    def classify(self, text: str) -> dict[str, str]:
        if found := re.match("(a)", text):
            return {"first": found[1]}
        if found := re.search(r"(\d)(.)", text) or re.search("(A)(.)", text):
            return {found.group(1): format(found[2], ">3")}
        return found.groupdict() if (found := re.match("(?P<all>.*)", text)) else {}

    def spread(self, values: list[int]) -> float | None:
        try:
            return round(statistics.stdev(values), 6)
        except statistics.StatisticsError:
            return None

    def words(self, text: str) -> list[str]:
        return self.SEPARATOR.split(re.sub(r"(a)(b)?", r"\2-\1", text, flags=re.IGNORECASE | re.ASCII))

    def number(self, numeral: str) -> int:
        return int(re.match(r"\D*(\d{1,3})", numeral).group(1))

    def bucket(self, text: str, parts: int) -> tuple[int, int, int]:
        digest = hashlib.sha256(f"{self.key}:{text}".encode()).hexdigest()
        return int(digest, 16) % parts, int(digest[:8], 16) ^ zlib.crc32(text.encode("utf-8")), len(text.encode())

    def check(self, text: str, part: str, most: int) -> list[str]:
        self._require(most, 0, 1, 2, -1)
        if hmac.compare_digest(part, "a") or most in OPEN_HOURS:
            return text.rsplit(part, most)
        return text.rsplit(maxsplit=most + sum(each for each in STEPS if each in STEPS) % 2)

    def _require(self, value: int, *allowed: int) -> None:
        if value not in allowed or len(allowed) != 4:
            raise PermissionError("not allowed")

    def renew(self, day: date, months: int) -> date:
        years, month = divmod(day.month - 1 + months, 12)
        last = calendar.monthrange(day.year + years, month + 1)[1]
        return day.replace(year=day.year + years, month=month + 1, day=min(day.day, last))

    def opening(self, day: date, hour: int) -> tuple[str, int, bool]:
        when = datetime(day.year, day.month, day.day, 23, 59, tzinfo=UTC).replace(hour=5 * hour, microsecond=7)
        return when.isoformat(), int(calendar.monthrange(day.year, day.month)[0]), calendar.isleap(day.year)


ACTORS = [Ledger, Parser]
