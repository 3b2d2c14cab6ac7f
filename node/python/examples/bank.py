"""Accounts that pay each other. Run it, or translate it for a cluster: `ringhold translate bank.py`."""

from collections import deque
from datetime import datetime, timedelta
from typing import Annotated

import ringhold

Name = Annotated[str, 16]


@ringhold.record
class Entry:
    at: datetime
    cents: int


@ringhold.record
class Refused:
    short_by: int


class Account(ringhold.Actor):
    """A balance, with its latest changes."""

    key: Name
    balance: int
    recent: Annotated[deque[Entry], 4]

    def deposit(self, cents: int) -> int:
        assert cents > 0, "a deposit is positive"
        return self._book(cents)

    def pay(self, to: Name, cents: int, delay: timedelta | None = None) -> int | Refused:
        if cents <= 0:
            raise ValueError("a payment is positive")
        if cents > self.balance:
            return Refused(short_by=cents - self.balance)
        self.tell(Account, to, after=delay).deposit(cents)
        return self._book(-cents)

    def _book(self, cents: int) -> int:
        self.balance += cents
        self.recent.append(Entry(self.now, cents))
        return self.balance


if __name__ == "__main__":
    with ringhold.start(nodes=3, actors=[Account]) as cluster:
        accounts = cluster.actors(Account)
        accounts["ada"].deposit(500)
        print(accounts["ada"].pay("bob", 800), accounts["ada"].pay("bob", 200))
        cluster.settle()
        print(accounts["bob"].balance)
