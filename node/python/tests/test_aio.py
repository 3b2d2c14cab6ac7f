"""The client for asyncio."""

import asyncio
import gc
import time
import weakref

import pytest

import ringhold


def run(cluster, work):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected:
            return await work(connected)

    return asyncio.run(main())


def test_concurrent_asks_are_sent_in_order_and_get_their_own_replies(cluster):
    async def work(cluster):
        account = await cluster.actors("account")
        replies = await asyncio.gather(*(account["a-many"].ask("Deposit", cents=1) for _ in range(1000)))
        assert replies == [account.Balance(cents) for cents in range(1, 1001)]

    run(cluster, work)


def test_messages_after_a_burst_of_replies_leave_although_a_task_blocks_the_loop(cluster):
    def block_until(balance):
        deadline = time.monotonic() + 60
        while cluster.actors("account")["a-burst"].ask("Read").cents < balance:
            assert time.monotonic() < deadline

    async def follower(actor):
        await actor.ask("Read")
        await actor.tell("Deposit", cents=100)
        block_until(120)

    async def work(cluster):
        actor = (await cluster.actors("account"))["a-burst"]
        tasks = asyncio.gather(follower(actor), *(actor.ask("Deposit", cents=1) for _ in range(20)))
        await asyncio.sleep(0)
        block_until(20)
        await tasks

    run(cluster, work)


def test_tells_flush_settle_and_state(cluster):
    async def work(cluster):
        actor = (await cluster.actors("account"))["a-tells"]
        for _ in range(20_000):
            await actor.tell("Deposit", cents=1)
        await cluster.flush()
        await cluster.settle()
        assert (await actor.state()).balance == 20_000

    run(cluster, work)


def test_errors_are_raised_where_they_are_awaited(custom):
    async def work(cluster):
        with pytest.raises(ringhold.UnknownType, match="did you mean `sampler`"):
            await cluster.actors("samplr")
        sampler = await cluster.actors("sampler")
        actor = sampler["a-errors"]
        asks = [actor.ask("Divide", by=0), actor.ask("Divide")]
        *errors, reply = await asyncio.gather(*asks, actor.ask("Divide", by=10), return_exceptions=True)
        assert [type(error) for error in errors] == [ringhold.Fault, ringhold.MessageError]
        assert reply == sampler.Quotient(100)

    run(custom, work)


def test_a_cancelled_ask_disturbs_no_other_and_keeps_no_loop_alive(cluster):
    async def work(cluster):
        actor = (await cluster.actors("account"))["a-cancel"]
        asks = [asyncio.create_task(actor.ask("Deposit", cents=1)) for _ in range(3)]
        await asyncio.sleep(0)
        assert asks[1].cancel()
        first, second, third = await asyncio.gather(*asks, return_exceptions=True)
        assert (first.cents, type(second), third.cents) == (1, asyncio.CancelledError, 3)
        return weakref.ref(asyncio.get_running_loop())

    loop = run(cluster, work)
    gc.collect()
    assert loop() is None


def test_a_cluster_outlives_its_first_loop(cluster):
    connected = asyncio.run(ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir))
    account = asyncio.run(connected.actors("account"))
    assert asyncio.run(account["a-loops"].ask("Deposit", cents=1)).cents == 1
    asyncio.run(connected.close())
