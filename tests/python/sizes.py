"""The options, runs and table of the benchmarks that measure each side once for each size."""

import argparse
import sys
from pathlib import Path

from turns import Skipped


def actor_count(text):
    count = float(text)
    if count < 1 or not count.is_integer():
        raise argparse.ArgumentTypeError(f"invalid count {text}: use a positive integer, such as 50000 or 1e6")
    return int(count)


def parse_with_common_options(parser):
    """Adds the common options to the parser, and parses the command line. `binary` is the path of `ringhold`."""
    parser.add_argument("built", type=Path, help="the directory with the program `ringhold`: target/release")
    parser.add_argument("--quick", action="store_true", help="only show that it works: the results are no measurement")
    parser.add_argument("--json", action="store_true", help="print one JSON object as the last line")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM")
    options = parser.parse_args()
    options.binary = options.built.resolve() / "ringhold"
    if not options.binary.is_file():
        parser.error(f"cannot find {options.binary}: build it as described in tests/README.md")
    return options


def print_method(summary, sides, options):
    """Prints and returns the summary and each side's docstring, which may name options in braces."""
    method = {name: " ".join(measure.__doc__.format(**vars(options)).split()) for name, measure in sides.items()}
    print(summary, *(f"{name}: {text}" for name, text in method.items()), sep="\n\n", end="\n\n")
    return {"all": summary} | method


def measure_sides(sides, workloads, options, noun):
    """Returns each side's metrics for each workload, and the reason for each skipped side."""
    runs = {name: [] for name in sides}
    skipped = {}
    for workload in workloads:
        for name, measure in sides.items():
            if name in skipped:
                continue
            print(f"measuring {name} with {workload.count:,} {noun}", file=sys.stderr)
            try:
                runs[name].append(measure(workload, options))
            except Skipped as why:
                skipped[name] = str(why)
                del runs[name]
    return runs, skipped


def format_value(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:#.3g}"


def print_row(label, cells):
    print(f"{label:<40}" + "".join(f"{cell:>14}" for cell in cells))


def print_skipped(skipped):
    for name, why in skipped.items():
        print(f"{name}\n  skipped: {why}")
