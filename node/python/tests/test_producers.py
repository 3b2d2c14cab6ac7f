"""Named producers."""

import asyncio
import time

import numpy as np
import pandas as pd
import pytest

import ringhold

FIRST = 69_000_000


def counts(cluster, keys):
    return cluster.actors("counter").ask_many(keys, "Read").array("Count")["count"].tolist()


def until(is_done):
    while not is_done():
        time.sleep(0.05)


def test_a_load_continues_after_an_exception(cluster):
    frame = pd.DataFrame({"id": FIRST + np.arange(1000) % 10, "amount": 1})
    with pytest.raises(KeyError), cluster.producer("frame") as producer:
        assert producer.position == 0
        producer.actors("counter").tell_many(frame.id[:300], "Add", frame[:300])
        producer.flush()
        producer.actors("counter").tell_many(frame.id[300:600], "Add", frame[300:600])
        until(lambda: sum(counts(cluster, frame.id[:10])) == 600)
        raise KeyError
    for _ in range(2):
        with cluster.producer("frame") as producer:
            start = producer.position
            assert start >= 300
            producer.actors("counter").tell_many(frame.id[start:], "Add", frame[start:])
        assert (producer.position, counts(cluster, frame.id[:10])) == (1000, [100] * 10)
    with pytest.raises(ringhold.Error, match="producer was closed"):
        producer.actors("counter")[FIRST].tell("Add", amount=1)
    assert {each["name"]: each["position"] for each in cluster.admin.producers()}["frame"] == 1000
    cluster.admin.delete_producer("frame")
    assert "frame" not in [each["name"] for each in cluster.admin.producers()]


def test_invalid_offsets_send_nothing(cluster):
    keys = [FIRST + 100, FIRST + 101]
    with cluster.producer("offsets") as producer:
        counter = producer.actors("counter")
        counter.at(np.array([5, 9])).tell_many(keys, "Add", amount=1)
        counter.at(20).tell_many(keys, "Add", amount=1)
        counter[keys[0]].at(30).tell("Add", amount=1)
        counter[keys[1]].tell("Add", amount=1)
        for offsets in [31, 40], [41, 40], [40, 40], [40], [40, -1], [40, 40.5], [40, None], [40, 2**63], 2**64 - 1:
            with pytest.raises(ringhold.MessageError):
                counter.at(offsets).tell_many(keys, "Add", amount=1)
        for offset, error in (-1, ValueError), (1.5, TypeError), ("7", TypeError):
            with pytest.raises(error):
                counter[keys[0]].at(offset)
        with pytest.raises(TypeError, match="after the key"):
            counter.at(50)[keys[0]]
        assert producer.next_offset == 32
    with cluster.producer("offsets") as producer:
        # Messages without offsets follow skipped ones, and only the last is new.
        producer.actors("counter")[keys[0]].at(28).tell("Add", amount=1)
        producer.actors("counter")[keys[0]].tell("Add", amount=1)
        producer.actors("counter").at([30]).tell_many(keys[:1], "Add", amount=1)
        producer.actors("counter").tell_many(keys, "Add", amount=1)
    assert counts(cluster, keys) == [3, 4]
    with pytest.raises(ringhold.MessageError, match="producer name"):
        cluster.producer("")


def test_a_second_instance_fences_the_first(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as other:
            producer = await other.producer("fenced")
            counter = await producer.actors("counter")
            await counter.tell_many([FIRST + 200], "Add", amount=1)
            await counter[FIRST + 200].at(7).tell("Add", amount=1)
            # Closing the cluster closes its producers.

    first = cluster.producer("fenced")
    asyncio.run(main())
    with pytest.raises(ringhold.Error) as raised, first:
        first.actors("counter")[FIRST + 200].at(100).tell("Add", amount=1)
    assert (raised.value.code, counts(cluster, [FIRST + 200])) == ("producer_fenced", [2])
    with cluster.producer("fenced") as third:
        assert third.position == 8


def test_a_fingerprint_and_skipped_offsets_outlast_their_instance(cluster):
    with cluster.producer("described") as producer:
        assert (producer.fingerprint, producer.reached()) == (b"", 0)
        producer.flush(fingerprint=b"topic 7")
        with pytest.raises(ringhold.MessageError, match="the limit is 4096"):
            producer.flush(fingerprint=bytes(4097))
        assert producer.fingerprint == b"topic 7"
        producer.actors("counter")[FIRST + 400].at(3).tell("Add", amount=1)
        for offset in 10, 5:
            producer.skip_to(offset)
        assert producer.next_offset == 10

    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as other:
            producer = await other.producer("described")
            assert (producer.fingerprint, producer.position, await producer.reached()) == (b"topic 7", 10, 10)
            await producer.skip_to(12)
            await producer.flush(fingerprint=b"")
            assert (producer.fingerprint, producer.position) == (b"", 12)

    asyncio.run(main())
