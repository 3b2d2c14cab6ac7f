"""Classes of actors that reach one mutable object by several names."""

import copy
import dataclasses
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from typing import Annotated

import ringhold


@dataclass
class Job:
    name: str
    cost: int = 1
    tags: list[int] = field(default_factory=list)

    def charge(self, amount):
        self.cost += amount
        return self.cost


@dataclass
class Team:
    lead: Job
    members: Annotated[list[Job], ringhold.AtMost(8)] = field(default_factory=list)


def cheapest(jobs):
    return min(jobs, key=lambda job: job.cost)


def transfer(source, target, amount):
    source.cost -= amount
    target.cost += 2 * amount
    return source.cost


class Jobs(ringhold.Actor):
    waiting: list[Job]
    done: deque[Job]
    named: dict[str, Job]
    current: Job | None = None

    def _find(self, name):
        for job in self.waiting:
            if job.name == name:
                return job
        return None

    def fill(self, name: str, cost: int, job: Job) -> None:
        self.waiting.append(job)
        job.cost += 1
        self.named[name] = Job(name, cost)

    def two_names(self, i: int, j: int) -> tuple[int, int]:
        first, second = self.waiting[i], self.waiting[j]
        first.cost += 1
        second.cost *= 2
        self.waiting[0].cost += 3
        return first.cost, second.cost

    def through_helper(self, a: str, b: str, amount: int) -> int:
        return transfer(self.named[a], self.named.setdefault(b, Job(b)), amount)

    def get_then_remove(self, a: str, b: str) -> int:
        if (job := self.named.get(a)) is None:
            return -1
        self.named.pop(b, None)
        job.cost += 5
        return job.cost

    def get_then_replace(self, a: str, b: str) -> int:
        job = self.named.get(a, Job("spare"))
        self.named[b] = Job(b, 9)
        job.tags.append(job.charge(2))
        return job.cost

    def remove_earlier(self, i: int, j: int) -> Job:
        job = self.waiting[i]
        del self.waiting[j]
        job.cost += 10
        return job

    def finish_cheapest(self) -> int:
        job = cheapest(self.waiting)
        self.waiting.remove(job)
        self.done.append(job)
        job.cost += 1
        return self.done[-1].cost

    def store_then_remove(self, name: str) -> bool:
        job = self.named.get(name)
        if job:
            self.done.appendleft(job)
            del self.named[name]
            job.tags.append(1)
        return job is not None

    def find_and_change(self, name: str) -> int:
        found = self._find(name)
        first = next((job for job in self.waiting if job.cost > 0), None)
        if found is None or first is None:
            return 0
        found.cost += 1
        return first.charge(found.cost)

    def begin(self) -> str:
        if self.current is not None:
            self.done.append(self.current)
            self.current = None
        self.current = job = self.waiting.pop(0)
        job.cost += 1
        return self.current.name

    def release(self) -> int:
        job, self.current = self.current, None
        if job is None:
            return 0
        job.cost -= 1
        self.waiting.insert(0, job)
        return job.cost

    def either(self, is_waiting: bool, name: str) -> int:
        job = self.waiting[-1] if is_waiting else self.named[name]
        job.cost += 1
        for each in self.named.values():
            each.cost += 1
        return job.cost

    def best_so_far(self) -> int:
        best = None
        for job in self.waiting:
            job.cost += 1
            if best is None or job.cost > best.cost:
                best = job
        if best:
            best.cost = 0
        return sum(job.cost for job in self.waiting)

    def chain(self) -> None:
        previous = None
        for job in reversed(self.waiting):
            if previous is not None:
                previous.cost += job.cost
                job.cost -= 1
            previous = job

    def first_match(self, name: str) -> int:
        for at, job in enumerate(self.waiting):
            if job.name == name:
                self.done.append(self.waiting.pop(at))
                break
        else:
            return -1
        self.done[-1].cost += 1
        return at

    def attempt(self, i: int, name: str) -> int:
        job = Job("spare")
        try:
            job = self.waiting[i]
            job.cost += 1
            job = self.named[name]
            job.cost += 10 // i
        except KeyError:
            job.cost += 100
        except (IndexError, ZeroDivisionError):
            job.tags.append(i)
        else:
            job.cost += 1000
        return job.cost

    def drain(self, budget: int) -> int:
        while self.waiting and budget > 0:
            job = self.waiting.pop()
            budget -= max(job.cost, 1)
            job.tags.clear()
            if job.cost % 2:
                self.named[job.name] = job
            else:
                self.done.append(job)
            job.cost += 1
        return budget

    def expire(self, most: int) -> None:
        for name, job in list(self.named.items()):
            if job.cost > most:
                del self.named[name]
        self.waiting = [job for job in self.waiting if job.cost <= most + 3]

    def rename(self, a: str, b: str) -> None:
        job = self.named.pop(a)
        self.named[b] = job
        job.name = b

    def reorder(self, i: int) -> list[str]:
        self.waiting.sort(key=lambda job: (-job.cost, job.name))
        self.waiting[0], self.waiting[i] = self.waiting[i], self.waiting[0]
        return [job.name for job in sorted(self.done, key=lambda job: job.cost, reverse=True)[:3]]

    def copies(self, i: int) -> tuple[Job, Job]:
        job = self.waiting[i]
        before = copy.deepcopy(job)
        job.tags.append(i)
        before.cost += 1
        return before, dataclasses.replace(job, tags=[job.cost])

    def inner_list(self, i: int, j: int) -> list[int]:
        tags = self.waiting[i].tags
        self.waiting[j].tags = [7]
        tags.append(j)
        return tags

    def evaluation_order(self, i: int) -> tuple[int, int]:
        job = self.waiting[i]
        job.cost += self.waiting[0].charge(3)
        return job.cost + self.waiting[0].charge(1), job.cost

    def search_ends_at_the_first(self, i: int) -> bool:
        return self.waiting[i].cost + 1 not in (job.charge(1) for job in self.waiting)


class Nests(ringhold.Actor):
    rows: list[list[int]]
    groups: defaultdict[str, list[int]]
    tables: dict[str, dict[int, int]]
    members: Annotated[dict[int, set[str]], 8]
    recent: OrderedDict[str, list[int]]
    teams: Annotated[dict[str, Team], 8]

    def fill(self, name: str, i: int, row: list[int]) -> None:
        self.groups[name].append(i)
        self.tables.setdefault(name, {})[i] = len(row)
        self.members.setdefault(i, set()).add(name)
        self.recent[name] = row[:]
        self.teams.setdefault(name, Team(Job(name))).members.append(Job(name, i))
        self.rows.append(row)

    def two_groups(self, a: str, b: str) -> tuple[list[int], list[int]]:
        first, second = self.groups[a], self.groups[b]
        first.append(1)
        second += [2]
        return first, second

    def rebind(self, i: int) -> list[int]:
        row = self.rows[i]
        row = [*row, 1]
        row.append(2)
        return row

    def shift(self, i: int, j: int) -> int:
        self.rows[i].append(self.rows[j].pop())
        return len(self.rows[i])

    def leave(self, i: int, name: str) -> int:
        names = self.members[i]
        names.discard(name)
        if not names:
            del self.members[i]
        names.add("late")
        return len(names)

    def count(self, a: str, b: str, i: int) -> dict[int, int]:
        table = self.tables.setdefault(a, {})
        other = self.tables.get(b, {})
        table[i] = table.get(i, 0) + 1
        other[0] = 9
        return table

    def touch(self, name: str) -> tuple[str, list[int]]:
        self.recent.move_to_end(name)
        self.recent[name].append(0)
        oldest, row = self.recent.popitem(last=False)
        row.append(1)
        return oldest, row

    def trim(self, most: int) -> None:
        for row in self.rows:
            del row[most:]
        for group in self.groups.values():
            group.sort(reverse=True)

    def flush(self, name: str) -> list[int]:
        group = self.groups[name]
        self.groups[name] = []
        group.append(3)
        self.groups[name].append(4)
        return group

    def take_all(self) -> list[list[int]]:
        rows, self.rows = self.rows, []
        self.rows.append([len(rows)])
        return rows[:8]

    def local_names(self, i: int) -> list[list[int]]:
        made = [[0], [1], []]
        row = same = made[i]
        row.append(5)
        same.append(6)
        made[0].append(len(row))
        return made

    def promote(self, a: str, b: str) -> int:
        team = self.teams[a]
        lead = team.lead
        team.lead = self.teams[b].members.pop()
        lead.cost += 1
        team.members.append(lead)
        lead.cost += 1
        return team.lead.cost

    def disband(self, a: str, b: str) -> int:
        job = max(self.teams[a].members, key=lambda each: each.cost)
        del self.teams[b]
        job.cost += 4
        return job.cost

    def raise_all(self) -> dict[str, int]:
        for team in self.teams.values():
            for job in team.members:
                job.cost += 1
                team.lead.cost += job.cost
        return {name: team.lead.cost for name, team in self.teams.items()}

    def flatten(self) -> list[int]:
        return [item for row in self.rows[-3:] for item in row if item]


ACTORS = [Jobs, Nests]
