#!/usr/bin/env python3
"""Measures how one node scales with its number of actors, beside Redis.

It needs Linux, the package `ringhold` and NumPy. Redis is skipped if it is missing. See tests/README.md.
"""

import argparse
import json
import os
import platform
import sys

import scale_sides
import sizes
from turns import Failed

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


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--actors", nargs="+", type=sizes.actor_count, metavar="N", help="the sizes; by default 1e6 and 1e7"
    )
    parser.add_argument("--grade", choices=("fast", "committed"), default="fast", help="the accounts' durability")
    options = sizes.parse_with_common_options(parser)
    options.actors = options.actors or ([10_000, 30_000] if options.quick else [1_000_000, 10_000_000])
    options.tells = 50_000 if options.quick else 20_000_000
    options.steps = 4 * options.tells
    # `ringhold.start` would raise the node's default lease to 2 s. Quick runs keep that, for busy machines.
    options.lease = "2s" if options.quick else "400ms"
    options.appendfsync = "always" if options.grade == "committed" else "everysec"
    return options


def describe_method(options):
    return (
        f"Python {platform.python_version()} on {os.cpu_count()} cores. Wall times of one run for each size"
        + (", which are no measurement. " if options.quick else ". ")
        + "A phase ends when its deposits are handled and durable. Restarts follow a SIGKILL, find a warm page cache, "
        "and end with the first reply. All balances are checked after the restarts."
    )


def summarize(runs):
    """Returns each metric's values in the order of the sizes, and the ratio of the last to the first."""
    return {
        metric: {"values": [run[metric] for run in runs], "ratio": runs[-1][metric] / runs[0][metric]}
        for metric in LABELS
        if metric in runs[0]
    }


def report(counts, results, skipped):
    print()
    sizes.print_row("accounts", [*(f"{count:,}" for count in counts), "last/first"])
    for name, summary in results.items():
        print(name)
        for metric, row in summary.items():
            sizes.print_row(f"  {LABELS[metric]}", [*map(sizes.format_value, row["values"]), f"{row['ratio']:.2f}"])
    sizes.print_skipped(skipped)


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    method = sizes.print_method(describe_method(options), SIDES, options)
    workloads = (scale_sides.Workload(count, options.tells) for count in options.actors)
    runs, skipped = sizes.measure_sides(SIDES, workloads, options, "accounts")
    results = {name: summarize(runs[name]) for name in runs}
    report(options.actors, results, skipped)
    if options.json:
        settings = {"quick": options.quick, "grade": options.grade, "actors": options.actors}
        print(json.dumps(settings | {"method": method, "results": results, "skipped": skipped}))


if __name__ == "__main__":
    try:
        main()
    except (Failed, ringhold.Error) as error:
        sys.exit(f"error: {error}")
