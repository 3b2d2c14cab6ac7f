#!/usr/bin/env python3
"""Measures how one node scales with its number of actors, beside Redis.

It needs Linux, the package `ringhold` and NumPy. Redis is skipped if it is missing. See tests/README.md.
"""

import argparse
import json
import os
import platform
import sys
from pathlib import Path

import scale_sides
from turns import Failed, Skipped

import ringhold

SIDES = {"ringhold": scale_sides.measure_ringhold, "redis": scale_sides.measure_redis}

# The rows of the table, by their names in the JSON output.
LABELS = {
    "create_ns": "create, ns per account",
    "step_every_ns": "step_every, ns per account and tick",
    "tell_ns": "random tell, ns",
    "incrby_ns": "random INCRBY, ns",
    "create_ask_max_ms": "longest ask during create, ms",
    "step_every_ask_max_ms": "longest ask during step_every, ms",
    "tell_ask_max_ms": "longest ask during the tells, ms",
    "count_ask_max_ms": "longest ask during the count, ms",
    "count_s": "count of the table, s",
    "host_restart_s": "restart of the device host, s",
    "node_restart_s": "restart of the node, s",
    "restart_s": "restart, s",
    "disk_peak_ratio": "peak data directory / live data",
    "node_memory_peak_ratio": "peak memory of the node / live data",
    "host_memory_peak_ratio": "peak memory of the host / live data",
}


def actor_count(text):
    count = float(text)
    if count < 1 or not count.is_integer():
        raise argparse.ArgumentTypeError(f"invalid count {text}: use a positive integer, such as 50000 or 1e6")
    return int(count)


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("built", type=Path, help="the directory with the program `ringhold`: target/release")
    parser.add_argument("--actors", nargs="+", type=actor_count, metavar="N", help="the sizes; by default 1e6 and 1e7")
    parser.add_argument("--grade", choices=("fast", "committed"), default="fast", help="the accounts' durability")
    parser.add_argument("--quick", action="store_true", help="only show that it works: the results are no measurement")
    parser.add_argument("--json", action="store_true", help="print one JSON object as the last line")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM")
    options = parser.parse_args()
    options.binary = options.built.resolve() / "ringhold"
    if not options.binary.is_file():
        parser.error(f"cannot find {options.binary}: build it as described in tests/README.md")
    options.actors = options.actors or ([10_000, 30_000] if options.quick else [1_000_000, 10_000_000])
    options.tells = 50_000 if options.quick else 20_000_000
    options.steps = 4 * options.tells
    # `ringhold.start` would raise the node's default lease to 2 s. Quick runs keep that, for busy machines.
    options.lease = "2s" if options.quick else "400ms"
    options.appendfsync = "always" if options.grade == "committed" else "everysec"
    return options


def describe_method(options):
    method = {
        "all": f"Python {platform.python_version()} on {os.cpu_count()} cores. Wall times of one run for each size"
        + (", which are no measurement. " if options.quick else ". ")
        + "A phase ends when its deposits are handled and durable. Restarts follow a SIGKILL, find a warm page cache, "
        "and end with the first reply. All balances are checked after the restarts."
    }
    for name, measure in SIDES.items():
        method[name] = " ".join(measure.__doc__.format(**vars(options)).split())
    return method


def summarize(runs):
    """Returns each metric's values in the order of the sizes, and the ratio of the last to the first."""
    return {
        metric: {"values": [run[metric] for run in runs], "ratio": runs[-1][metric] / runs[0][metric]}
        for metric in LABELS
        if metric in runs[0]
    }


def report(sizes, results, skipped):
    def print_row(label, cells):
        print(f"{label:<40}" + "".join(f"{cell:>14}" for cell in cells))

    print()
    print_row("accounts", [*(f"{count:,}" for count in sizes), "last/first"])
    for name, summary in results.items():
        print(name)
        for metric, row in summary.items():
            values = [f"{value:,.0f}" if value >= 100 else f"{value:#.3g}" for value in row["values"]]
            print_row(f"  {LABELS[metric]}", [*values, f"{row['ratio']:.2f}"])
    for name, why in skipped.items():
        print(f"{name}\n  skipped: {why}")


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    method = describe_method(options)
    print(method["all"], *(f"{name}: {method[name]}" for name in SIDES), sep="\n\n", end="\n\n")
    runs = {name: [] for name in SIDES}
    skipped = {}
    for count in options.actors:
        workload = scale_sides.Workload(count, options.tells)
        for name, measure in SIDES.items():
            if name in skipped:
                continue
            print(f"measuring {name} with {count:,} accounts", file=sys.stderr)
            try:
                runs[name].append(measure(workload, options))
            except Skipped as why:
                skipped[name] = str(why)
    results = {name: summarize(runs[name]) for name in SIDES if name not in skipped}
    report(options.actors, results, skipped)
    if options.json:
        settings = {"quick": options.quick, "grade": options.grade, "actors": options.actors}
        print(json.dumps(settings | {"method": method, "results": results, "skipped": skipped}))


if __name__ == "__main__":
    try:
        main()
    except (Failed, ringhold.Error) as error:
        sys.exit(f"error: {error}")
