#!/usr/bin/env python3
"""Times the operations on a dict within one handler, beside the same method in CPython.

It needs the package `ringhold`. See tests/README.md.
"""

import argparse
import json
import statistics
import sys
import time
from types import SimpleNamespace

import sizes

import ringhold

OPERATIONS = 1_000_000
ROUNDS = 7


class Counts(ringhold.Actor):
    by_number: dict[int, int]
    by_name: dict[str, int]
    names: list[str]

    def fill(self, entries: int) -> None:
        for number in range(entries):
            self.names.append(f"product {number}")
            self.by_number[number] = self.by_name[self.names[-1]] = 0

    def update(self, times: int, entries: int) -> None:
        for turn in range(times):
            self.by_number[turn * 7919 % entries] += 1

    def update_by_text(self, times: int, entries: int) -> None:
        for turn in range(times):
            self.by_name[self.names[turn * 7919 % entries]] += 1

    def pop_and_insert(self, times: int, entries: int) -> None:
        for turn in range(times):
            key = turn * 7919 % entries
            self.by_number[key] = self.by_number.pop(key) + 1


def measure(actor, entries, times):
    """Returns the median nanoseconds of each operation on a node and in CPython."""
    plain = SimpleNamespace(by_number={}, by_name={}, names=[])
    actor.fill(entries)
    Counts.fill(plain, entries)
    results = {}
    for name in ("update", "update_by_text", "pop_and_insert"):
        sides = {"ringhold": (getattr(actor, name), ()), "cpython": (getattr(Counts, name), (plain,))}
        taken = {side: [] for side in sides}
        for _ in range(ROUNDS):
            for side, (method, first) in sides.items():
                began = time.perf_counter()
                method(*first, times, entries)
                taken[side].append((time.perf_counter() - began) / times * 1e9)
        results[name] = {side: statistics.median(values) for side, values in taken.items()}
    if (list(actor.by_number.items()), actor.by_name) != (list(plain.by_number.items()), plain.by_name):
        sys.exit("error: the node's dicts differ from those of CPython")
    return results


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--entries", nargs="+", type=sizes.actor_count, default=[1_000, 100_000], metavar="N")
    options = sizes.parse_with_common_options(parser)
    times = 1_000 if options.quick else OPERATIONS
    print(f"The median of {ROUNDS} alternating asks with {times:,} operations each, to a `fast` actor.\n")
    config = {"actors": {"fast": ["counts"]}}
    with ringhold.start(actors=[Counts], binary=options.binary, config=config, timeout=120) as cluster:
        results = {entries: measure(cluster.actors(Counts)[entries], entries, times) for entries in options.entries}
    sizes.print_row("ns per operation", ["ringhold", "cpython", "ratio"])
    for entries, operations in results.items():
        for name, ns in operations.items():
            cells = map(sizes.format_value, (*ns.values(), ns["ringhold"] / ns["cpython"]))
            sizes.print_row(f"{name}, {entries:,} entries", cells)
    if options.json:
        print(json.dumps({"quick": options.quick, "results": results}))


if __name__ == "__main__":
    main()
