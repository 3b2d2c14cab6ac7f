#!/usr/bin/env python3
"""Measures the memory, processor time and disk space that shopping carts cost one node, beside Redis.

It needs Linux, the package `ringhold`, NumPy and PyArrow. Redis is skipped if it is missing. See tests/README.md.
"""

import argparse
import json
import os
import platform
import sys

import sizes
from cart_sides import BATCH_ROWS, LINES_MEAN, Workload, measure_redis, measure_ringhold
from turns import Failed

import ringhold

SIDES = {"ringhold": measure_ringhold, "redis": measure_redis}

# The rows of the table, by their names in the JSON output.
LABELS = {
    "memory_bytes": "memory with buffers, bytes per cart",
    "add_cpu_us": "add, processor µs per message",
    "scan_cpu_s": "scan of all carts, processor s",
    "restart_cpu_s": "restart, processor s",
    "disk_bytes": "disk, bytes per cart",
}


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--carts", nargs="+", type=sizes.actor_count, metavar="N", help="the sizes; by default 1e5 and 1e6"
    )
    options = sizes.parse_with_common_options(parser)
    options.carts = options.carts or ([3_000] if options.quick else [100_000, 1_000_000])
    options.idle_timeout_s = 1 if options.quick else 9
    options.appendfsync = "always"
    return options


def describe_method(options):
    return (
        f"Python {platform.python_version()} on {os.cpu_count()} cores. One run for each size"
        + (", which is no measurement. " if options.quick else ". ")
        + f"Batches of {BATCH_ROWS:,} adds fill the carts with {LINES_MEAN} lines on average, and are timed until the "
        "last reply. A fifth of the carts then get one more add. Memory (proportional set size) and disk (allocated "
        "blocks) are the growth since the empty server. Times are the server's processor time. Restarts follow a "
        "SIGKILL, find a warm page cache, and end with the first reply. Both sides must give the same expected replies."
    )


def summarize(runs):
    """Returns each metric's values in the order of the sizes, for each side and for their ratio."""
    results = {name: {metric: [run[metric] for run in runs[name]] for metric in LABELS} for name in runs}
    if "redis" in results:
        ratios = results["ringhold/redis"] = {}
        for metric in LABELS:
            pairs = zip(results["ringhold"][metric], results["redis"][metric], strict=True)
            # With very few carts, Redis may not grow at all.
            ratios[metric] = [ours / theirs if theirs > 0 else None for ours, theirs in pairs]
    return results


def report(counts, results, skipped):
    print()
    sizes.print_row("carts", [f"{count:,}" for count in counts])
    for name, summary in results.items():
        print(name)
        for metric, values in summary.items():
            cells = ["-" if value is None else sizes.format_value(value) for value in values]
            sizes.print_row(f"  {LABELS[metric]}", cells)
    sizes.print_skipped(skipped)


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    method = sizes.print_method(describe_method(options), SIDES, options)
    runs, skipped = sizes.measure_sides(SIDES, map(Workload, options.carts), options, "carts")
    results = summarize(runs)
    report(options.carts, results, skipped)
    if options.json:
        settings = {"quick": options.quick, "carts": options.carts}
        print(json.dumps(settings | {"method": method, "results": results, "skipped": skipped}))


if __name__ == "__main__":
    try:
        main()
    except (Failed, ringhold.Error) as error:
        sys.exit(f"error: {error}")
