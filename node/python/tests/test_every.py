"""Messages to every actor of a type. They would reach the actors of other tests, so they have their own cluster."""

import asyncio

import pytest

import ringhold


@pytest.fixture(scope="module")
def cluster():
    with ringhold.start(nodes=3, timeout=60) as started:
        yield started


def test_every_existing_actor_gets_each_message_in_order(cluster):
    accounts = cluster.actors("account")
    accounts.tell_many(range(1000), "Deposit", cents=1)
    accounts.tell_every("Deposit", cents=10)
    accounts[1000].tell("Deposit", cents=11)
    accounts.step_every("Deposit", cents=100)
    accounts.step_every("Deposit", 3, cents=1000)
    accounts.step_every("Deposit", 0, cents=5)
    with pytest.raises(ringhold.MessageError, match="cent"):
        accounts.tell_every("Deposit", cent=1)
    for ticks in -1, 1.5, "2":
        with pytest.raises(ValueError, match="number of ticks"):
            accounts.step_every("Deposit", ticks, cents=1)
    assert list(accounts.ask_many(range(1002), "Read").array("Balance")["cents"]) == [3111] * 1001 + [0]


def test_a_fault_names_its_actor(cluster):
    rods = cluster.actors("rod")
    rods["bar"].ask("Warm", cell=1, millidegrees=1)
    with pytest.raises(ringhold.Fault, match="tick 1 of 2 failed: `rod` bar") as raised:
        rods.step_every("Warm", 2, cell=5000, millidegrees=1)
    assert (raised.value.code, raised.value.ticks_done) == ("fault_index_out_of_bounds", 0)
    assert [letter["to"]["key"] for letter in cluster.admin.dead_letters()["letters"]] == ["bar"]


def test_tasks_step_at_the_same_time(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected:
            counters = await connected.actors("counter")
            await counters[1].tell("Read")
            await counters.tell_every("Add", amount=100)
            await asyncio.gather(*(counters.step_every("Add", 2, amount=1) for _ in range(3)))
            return await counters[1].ask("Read")

    assert asyncio.run(main()).count == 106


def test_make_durable_outlasts_both_the_client_and_the_node():
    with ringhold.start(timeout=120, config={"checkpoints": {"interval": "10m"}}) as cluster:
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client:
            client.actors("account")[1].tell("Deposit", cents=1)
            client.actors("account").tell_every("Deposit", cents=2)
            client.make_durable()
        cluster.nodes[0].kill()
        cluster.nodes[0].start()
        assert cluster.actors("account")[1].ask("Read").cents == 3
