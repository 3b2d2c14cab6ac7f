"""The flights are loaded through a producer while the feeder and the nodes are killed, and shards move."""

import pickle
import subprocess
import sys
import time
from collections import Counter, defaultdict
from pathlib import Path

import pyarrow as pa

import ringhold

HERE = Path(__file__).parent
ROUNDS = 4
U64 = 2**64


def sequential(flights):
    """Returns the state of every actor, by type and key."""
    states = {name: defaultdict(Counter) for name in ["aircraft", "airport", "carrier"]}

    def receive(name, key, kind, **sums):
        mixed = flight.sequence << 8 | kind
        mixed = (mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9 % U64
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EB % U64
        mixed ^= mixed >> 31
        state = states[name][key]
        state.update(received=1, **sums)
        state["received_sum"] = (state["received_sum"] + mixed) % U64
        state["received_xor"] ^= mixed
        return state

    for flight in flights.itertuples():
        plane, delay, late = states["aircraft"][flight.tail], flight.departure_delay, flight.arrival_delay
        plane[flight.outcome.lower()] += 1
        plane["leg"], plane["order"] = flight.leg, (plane["order"] ^ flight.sequence) * 0x100000001B3 % U64
        if flight.outcome != "Flown":
            receive("airport", flight.destination, 4, missed=1)
        if flight.outcome == "Cancelled":
            receive("airport", flight.origin, 2, cancelled=1)
            receive("carrier", flight.carrier, 3, flights=1, cancelled=1)
            continue
        slack = max(flight.scheduled - plane["ready"], 0)
        minutes = max(min(plane["last_delay"] - slack, delay), 0) if plane["last_airport"] else 0
        knock_on = {"knock_ons": int(minutes > 0), "knock_on_minutes": minutes}
        plane.update(knock_on)
        if minutes:
            receive("airport", plane["last_airport"], 5, knock_ons_caused=1, knock_on_minutes_caused=minutes)
        if minutes > plane["worst_knock_on"]:
            plane["worst_knock_on"], plane["worst_sequence"] = minutes, flight.sequence
        left = {"departure_delay_minutes": delay, "departures_late": int(delay >= 15)}
        suffered = {f"{name}_suffered": value for name, value in knock_on.items()}
        origin = receive("airport", flight.origin, 1, departures=1, **left, **suffered)
        origin["worst_delay"] = max(origin["worst_delay"], delay)
        if flight.outcome == "Diverted":
            receive("carrier", flight.carrier, 2, flights=1, diverted=1, **left, **knock_on)
            plane["last_airport"] = plane["last_delay"] = plane["ready"] = 0
            continue
        arrived = {"arrival_delay_minutes": late, "arrivals_late": int(late >= 15)}
        destination = receive("airport", flight.destination, 3, arrivals=1, **arrived)
        destination["worst_delay"] = max(destination["worst_delay"], late)
        receive("carrier", flight.carrier, 1, flights=1, **left, **arrived, **knock_on)
        plane["last_airport"], plane["last_delay"] = flight.destination, late
        plane["ready"] = flight.scheduled + 2 * (flight.block + 30)
    return states


def prepare(flights):
    """Numbers the flights. Returns them in batches of one kind that keep each aircraft's order, with their offsets."""
    flights["sequence"], flights["leg"] = flights.index + 1, flights.groupby("tail").cumcount() + 1
    for name in ["tail", "carrier", "origin", "destination"]:
        flights[name] = flights[name].to_numpy("S8").view("u8")
    flights["run"] = (flights.outcome != flights.groupby("tail").outcome.shift()).groupby(flights["tail"]).cumsum()
    batches, first = [], 0
    for (_, outcome), batch in flights.groupby(["run", "outcome"]):
        batches.append((first, outcome, batch))
        first += len(batch)
    return batches


def test_every_actor_equals_the_sequential_computation(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(HERE.parent / "examples")
    from flights_data import read_flights

    flights = read_flights()
    (tmp_path / "batches").write_bytes(pickle.dumps(prepare(flights)))
    step = len(flights) // (4 * ROUNDS)
    with ringhold.start(nodes=3, timeout=120) as cluster:
        addresses = ",".join(node.address for node in cluster.nodes)
        command = [sys.executable, HERE / "feeder.py", addresses, cluster.data_dir, tmp_path / "batches"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

        def feed(feeder, rows, meanwhile=lambda: None):
            print(rows, file=feeder.stdin, flush=True)
            meanwhile()
            return int(feeder.stdout.readline())

        for turn in range(ROUNDS):
            node, rows = cluster.nodes[turn % 3], 4 * turn * step
            with subprocess.Popen(command, **pipes) as feeder:
                try:
                    feed(feeder, rows + step)
                    feed(feeder, rows + 2 * step, lambda node=node: (node.kill(), node.start()))
                    feed(feeder, rows + 3 * step, lambda node=node: move_shards(cluster, node))
                    assert feed(feeder, rows + 4 * step) <= rows + 4 * step
                finally:
                    feeder.kill()
        with subprocess.Popen(command, **pipes) as feeder:
            feed(feeder, len(flights))
        assert (feeder.returncode, cluster.admin.producers()[0]["position"]) == (0, len(flights))

        cluster.settle(300)
        with cluster.snapshot() as now:
            for name, expected in sequential(flights).items():
                rows = pa.table(now.table(name)).to_pylist()
                found = {row["_key"]: Counter({f: v for f, v in row.items() if f[0] != "_"}) for row in rows}
                assert found == expected, name


def move_shards(cluster, node):
    """Moves shards away from a node, and back. A node that has just started can keep them from moving for a while."""
    for undo in False, True:
        cluster.admin.drain(node.name, undo=undo)
        while not (result := cluster.admin.rebalance())["migrated"]:
            print(result)
            time.sleep(0.5)
