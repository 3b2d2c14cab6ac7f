#!/usr/bin/env python3
"""Measures the Python package and `ringhold http` beside Rust, Numba, Mesa, Redis, Ray and a bare hyper server.

It needs the package `ringhold` and NumPy. A peer that is missing is skipped. See tests/README.md.
"""

import argparse
import contextlib
import importlib.util
import json
import math
import os
import platform
import shutil
import sys
from pathlib import Path

import class_sides
import decimal_sides
import event_sides
import peers
import sides
import web
from sides import Accounts
from turns import Comparison, Failed, compare

import ringhold


def tell(cluster, options):
    """Batches of {rows:,} deposits into `fast` accounts, with keys and cents as NumPy arrays, until `flush` returns.
    The Rust client tells the same rows to the same accounts, one by one from a vector, in a process of its own."""
    for count in 1, options.rows:
        accounts = Accounts(cluster, count)
        ours, rust = sides.tell_many(accounts, options.rows), sides.rust_tells(accounts, options.rows, options.bench)
        yield compare(f"tells to {count:,} actors" if count > 1 else "tells to one actor", 0.9, options, ours, rust)


def producer(cluster, options):
    """The batches of `tell` to `fast` accounts, through a named producer until its `flush` returns. The peer sends them
    without one, and then also waits for a checkpoint: for the `flush` of a producer with a single row."""
    for count in 1, options.rows:
        accounts = Accounts(cluster, count)
        ours, plain = (sides.durable_tells(accounts, options.rows, is_named) for is_named in (True, False))
        yield compare(f"tells to {count:,} actors" if count > 1 else "tells to one actor", 0.9, options, ours, plain)


def every(cluster, options):
    """Ticks of `step_every` deposit into {rows:,} `fast` accounts, on one worker. Meanwhile another process asks a
    `fast` counter every 10 ms. Numba runs the same deposit over arrays on one thread, without ordering or
    durability."""
    asks = []
    ours = sides.step_every(Accounts(cluster, options.rows), asks)
    comparison = compare("actors stepped", None, options, ours, peers.numba_deposits(options.rows))
    comparison.other_asks_ms = asks
    yield comparison


def ask_many(cluster, options):
    """Batches of {rows:,} deposits to 10,000 `fast` accounts, until the balances are an array. Redis gets INCRBY for as
    many keys, in pipelines without a transaction, with hiredis, and without TLS or persistence."""
    ours = sides.ask_many(Accounts(cluster, 10_000), options.rows)
    yield compare("asks in batches", 20, options, ours, peers.redis_pipelines(options.redis_server, 10_000))


def aio(cluster, options):
    """1,000 tasks on asyncio's own loop await one deposit after the other, each for a `fast` account of its own. Redis
    gets INCRBY through `redis.asyncio`."""
    ours = sides.aio_asks(Accounts(cluster, 1_000))
    yield compare("asks of 1,000 tasks", 2, options, ours, peers.redis_asyncio(options.redis_server, 1_000))


def ask(cluster, options):
    """One deposit at a time into one `fast` account. Ray's is `ray.get(account.deposit.remote(1))`, in a network
    namespace of its own, without dashboard and usage statistics."""
    yield compare(
        "one ask at a time", 10, options, sides.ask(Accounts(cluster, 1)), peers.ray_calls(options.ray_python)
    )


def http(cluster, options):
    """One thread of wrk posts deposits for 1,000 `fast` accounts on 64 connections; failed requests do not count. The
    bare server reads the same body and returns the same headers and as many bytes. Each server has one thread."""
    name, budget, accounts = "asks over HTTP", 0.5, Accounts(cluster, 1_000)
    if not shutil.which("wrk"):
        yield Comparison(name, budget, skipped="there is no `wrk`: install it")
        return
    with web.ringhold_http(accounts, options.binary) as address:
        bare = web.bare_hyper(web.post(address, accounts.first), accounts, options.bench)
        yield compare(name, budget, options, web.asks(address, accounts), bare)


def classes(_, options):
    """Ticks of `step_every` for `fast` actors on one worker, without checkpoints. The account's peer is compiled into
    the binary. The window's peer is a source file, and each message takes the deviation of 100 numbers."""
    for name, work, cls, (peer, rust), count in [
        ("deposits", class_sides.deposits, class_sides.Account, ("Rust, compiled in", None), options.rows),
        ("windows", class_sides.windows, class_sides.Window, ("Rust", class_sides.WINDOW_IN_RUST), options.rows // 20),
    ]:
        ours = work("Python", options.binary, cls, count)
        yield compare(name, round(1 / 1.2, 3), options, ours, work(peer, options.binary, rust, count))


def decimals(_, options):
    """A Python handler applies one operation 32,000 times to 32 random operands, and stores each result. CPython maps
    its own function over the same operands. They have 8 digits with two places, or all 28 digits."""
    with decimal_sides.calculator(options.binary) as actor:
        for digits in 8, 28:
            for operation in decimal_sides.OPERATIONS:
                both = decimal_sides.sides(actor, operation, *decimal_sides.operands(digits))
                yield compare(f"{operation[1]}, {digits} digits", 1, options, both, contextlib.nullcontext({}))


def deploy(_, options):
    """From defining a class with one more attribute until its first reply, on a node with 10,000 `committed` actors."""
    ours = class_sides.deploys(options.binary, 10_000)
    yield compare("edits", None, options, ours, class_sides.new_clusters(options.binary))


def agents(_, options):
    """The 120 days of `epidemic.ipynb` for {rows:,} `fast` people, without creating them, in three turns without a
    warm-up. Mesa runs the same methods with `agents.do`."""
    few = argparse.Namespace(**vars(options) | {"turns": min(options.turns, 3), "warm_up": False})
    with class_sides.notebook_model(math.isqrt(options.rows)) as model:
        ours = class_sides.epidemic(options.binary, model)
        yield compare("agent steps", 50, few, ours, class_sides.mesa_epidemic(model))


def events(_, options):
    """1,000 `committed` actors, written in Python, emit an event for each message. Emitting: batches of {rows:,} tells
    until they are handled and durable, beside the same handler without `emit`. The events are stored within the default
    `event_bytes`, and their consumer drains them between the timed batches. End to end: batches of a tenth as many,
    from `tell_many` until the last `ack`. Both sides sum a field and acknowledge every batch that they read. Redis gets
    XADD in pipelines, then XREADGROUP and XACK for 10,000 entries at a time, with hiredis and `appendfsync always`, and
    without TLS. Its stream is trimmed and its log rewritten between the turns. Latency: the rates are 1 / p50. A client
    cannot see the commit, so the time runs from one tell until the waiting consumer has its event, which is an upper
    bound. The peer is an ask that changes an actor of the same type, and emits nothing."""
    with event_sides.start(options.binary) as cluster:
        tills = event_sides.Till, event_sides.QuietTill
        ours, quiet = (event_sides.durable_tells(cluster, cls, options.rows) for cls in tills)
        yield compare("durable tells", round(1 / 1.5, 3), options, ours, quiet)

        rows = options.rows // 10
        for name, side, read in [
            ("events as records", "for event in batch", event_sides.sum_records),
            ("events as Arrow tables", "pyarrow.table(batch)", event_sides.sum_table),
        ]:
            if read is event_sides.sum_table and not importlib.util.find_spec("pyarrow"):
                yield Comparison(name, 3, skipped="PyArrow is missing: pip install pyarrow")
                continue
            ours = event_sides.end_to_end(cluster, rows, side, read)
            yield compare(name, 3, options, ours, event_sides.redis_streams(options.redis_server, rows))

        ours, asks = event_sides.event_latency(cluster), event_sides.ask_latency(cluster)
        yield compare("one event at a time (1 / p50)", round(1 / 3, 3), options, ours, asks)


SECTIONS = {
    section.__name__: section
    for section in (tell, producer, every, ask_many, aio, ask, http, classes, decimals, deploy, agents, events)
}


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("built", type=Path, help="the folder with the programs `ringhold` and `bench`: target/release")
    parser.add_argument("--only", action="append", choices=SECTIONS, help="run this section; may be repeated")
    parser.add_argument("--quick", action="store_true", help="only show that it works: the figures are no measurement")
    parser.add_argument("--json", action="store_true", help="print one JSON object as the last line")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM")
    parser.add_argument(
        "--ray-python", metavar="PYTHON", help="an interpreter that has Ray; without it, Ray is skipped"
    )
    options = parser.parse_args()
    options.binary, options.bench = options.built.resolve() / "ringhold", options.built.resolve() / "bench"
    for program in options.binary, options.bench:
        if not program.is_file():
            parser.error(f"there is no {program}: build it as tests/README.md says")
    options.warm_up = not options.quick
    options.turns, options.seconds, options.rows = (1, 0.05, 10_000) if options.quick else (9, 1, 1_000_000)
    return options


def report(summary):
    def spread(figure, form):
        return "{median:{form}} ({min:{form}} to {max:{form}})".format(**figure, form=form)

    print(f"  {summary['name']}, a second")
    for side, rates in summary["messages_per_s"].items():
        print(f"    {side:<52} {spread(rates, ',.0f' if rates['min'] >= 100 else '.2f')}")
    if summary["skipped"]:
        print(f"    skipped: {summary['skipped']}")
    else:
        verdict = f"; budget {summary['budget']}: {'met' if summary['met'] else 'missed'}" if summary["budget"] else ""
        print(f"    {'ratio':<52} {spread(summary['ratio'], '.3f')}{verdict}")
    if summary["other_asks_ms"]:
        print(f"    {'the asks of another client, ms':<52} {spread(summary['other_asks_ms'], '.1f')}")


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    method = {
        "all": f"Python {platform.python_version()} on {os.cpu_count()} cores, over loopback. "
        "Each section has a new node with the default settings, except for the grade that it names. "
        f"Medians and ranges of alternating turns, {options.turns} for each side and of at least {options.seconds} s, "
        + ("which are no measurement. " if options.quick else "after one that is not counted. ")
        + "A ratio is to the fastest peer, turn by turn. All balances are checked afterwards."
    }
    print(method["all"])
    summaries = []
    for name in options.only or SECTIONS:
        method[name] = " ".join(SECTIONS[name].__doc__.format(rows=options.rows).split())
        print(f"\n{name}: {method[name]}")
        config = {"actors": {"fast": ["account", "counter"]}}
        if name == "every":
            config["devices"] = [{"kind": "cpu", "workers": 1}]
        with ringhold.start(binary=options.binary, config=config) as cluster:
            for comparison in SECTIONS[name](cluster, options):
                summaries.append({"section": name, **comparison.summary()})
                report(summaries[-1])
    if options.json:
        print(json.dumps({"quick": options.quick, "method": method, "comparisons": summaries}))


if __name__ == "__main__":
    try:
        main()
    except (Failed, ringhold.Error) as error:
        sys.exit(f"error: {error}")
