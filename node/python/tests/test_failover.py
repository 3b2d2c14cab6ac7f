"""A node is killed while messages flow."""

import threading
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pyarrow as pa

import ringhold

ACTORS = 600
ROUNDS_AFTER = 3


def test_nothing_is_lost_or_doubled_when_a_node_is_killed():
    with ringhold.start(nodes=3, timeout=120) as cluster, ThreadPoolExecutor(4) as pool:
        counter = cluster.actors("counter")
        killed = threading.Event()

        def tell(keys, _):
            for key in keys.tolist():
                counter[key].tell("Add", amount=1)
            cluster.flush()

        def ask(keys, count):
            assert [counter[key].ask("Add", amount=1).count for key in keys.tolist()] == [count] * len(keys)

        def tell_many(keys, _):
            counter.tell_many(keys, "Add", amount=1)
            cluster.flush()

        def ask_many(keys, count):
            assert counter.ask_many(keys, "Add", amount=1).array("Count")["count"].tolist() == [count] * len(keys)

        def flow(send, keys, flowing):
            """Adds 1 to each actor in rounds, until some rounds after the kill. Returns what each should have."""
            rounds = after = 0
            try:
                while after < ROUNDS_AFTER:
                    after += killed.is_set()
                    rounds += 1
                    send(keys, rounds)
                    flowing.set()
            finally:
                flowing.set()
            return dict.fromkeys(keys.tolist(), rounds)

        senders = [(tell, ACTORS), (ask, 12), (tell_many, ACTORS), (ask_many, ACTORS)]
        flowing = [threading.Event() for _ in senders]
        flows = [
            pool.submit(flow, send, np.arange(actors, dtype="u8") + index * ACTORS, flowing[index])
            for index, (send, actors) in enumerate(senders)
        ]
        try:
            for event in flowing:
                event.wait()
            # The node that the client connected to, which founded the cluster and leads it.
            cluster.nodes[0].kill()
        finally:
            killed.set()
        expected = {key: count for each in flows for key, count in each.result().items()}

        assert [node.running for node in cluster.nodes] == [False, True, True]
        replies = counter.ask_many(np.array(list(expected), dtype="u8"), "Read")
        assert replies.array("Count")["count"].tolist() == list(expected.values())
        table = pa.table(cluster.snapshot().table("counter"))
        assert table.num_rows == len(expected)
        assert dict(zip(table["_key"].to_pylist(), table["count"].to_pylist(), strict=True)) == expected
