"""Deferred and forwarded replies, on nodes and in `ringhold.testing`."""

import asyncio
from datetime import timedelta

import pytest
from classes import Empty, Stock, Supplier

import ringhold


@pytest.fixture(scope="module")
def nodes():
    with ringhold.start(nodes=3, actors=[Supplier], timeout=120) as cluster:
        yield cluster


class OnNodes:
    """Gives a real cluster the `begin` of a test cluster."""

    def __init__(self, cluster, runner):
        self.actors, self._cluster, self._runner = cluster.actors, cluster, runner
        self.client = runner.run(ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=120))

    def begin(self, method, *arguments):
        async def ask():
            actors = await self.client.actors(type(method.__self__).__base__)
            task = asyncio.create_task(actors[method.__self__.key].ask(method.__name__, *arguments))
            await asyncio.sleep(0)
            # One client's messages to one actor stay in order.
            await actors[method.__self__.key].buy(0)
            await self.client.settle()
            return task

        return self._runner.run(ask())

    def result(self, task):
        return self._runner.get_loop().run_until_complete(task)


class InPython(ringhold.testing.Cluster):
    def result(self, future):
        self.advance(timedelta(seconds=1))
        return future.result(0)


@pytest.fixture(params=["nodes", "testing"])
def cluster(request):
    if request.param == "testing":
        yield InPython()
        return
    with asyncio.Runner() as runner:
        yield (cluster := OnNodes(request.getfixturevalue("nodes"), runner))
        runner.run(cluster.client.close())


def test_a_later_message_answers(cluster):
    stock = cluster.actors(Stock)[1]
    first, second, watching = cluster.begin(stock.buy, 5), cluster.begin(stock.buy, 2), cluster.begin(stock.watch)
    assert [wanted for wanted, _ in stock.buyers] == [5, 2] and isinstance(stock.watcher, ringhold.Asker)
    assert stock.add(6) == 1 and (cluster.result(first), cluster.result(watching)) == (1, None)
    assert not second.done() and stock.watcher is None
    assert stock.add(4) == cluster.result(second) == 3
    assert stock.buy(1) == 2


def test_an_asker_travels_with_a_timer_and_a_forwarded_message(cluster):
    stocks = cluster.actors(Stock)
    assert cluster.result(cluster.begin(stocks[2].buy_within, 1, timedelta(milliseconds=10))) == Empty()
    buying = cluster.begin(stocks[6].buy_within, 1, timedelta(days=1))
    assert stocks[6].add(3) == cluster.result(buying) == stocks[6].buy_within(0, timedelta()) == 2
    for key in range(10, 20):
        buying = cluster.begin(stocks[2].buy_from, key, 5)
        assert cluster.actors(Supplier)[key].deliver(key, 5 + key) == cluster.result(buying) == key
    assert cluster.actors(Supplier)[1].deliver(1, 0) is None


def test_an_ask_fails_when_its_asker_is_dropped(cluster):
    stock = cluster.actors(Stock)[3]
    evicted, stopped = cluster.begin(stock.buy, 5), cluster.begin(stock.buy, 6)
    stock.tell(Stock.buy, 7)
    with pytest.raises(ringhold.Fault, match="without a reply"):
        cluster.result(evicted)
    stock.close()
    with pytest.raises(ringhold.Fault, match="without a reply"):
        cluster.result(stopped)


def test_a_fault_of_the_receiver_fails_a_forwarded_ask(cluster):
    with pytest.raises(ringhold.Fault, match="OverflowError"):
        cluster.actors(Stock)[4].buy_from(5, -(2**63))


def test_a_fault_in_another_class_fails_the_ask_and_is_a_dead_letter(nodes):
    with ringhold.connect(nodes.address, data_dir=nodes.data_dir, timeout=120) as client:
        # The letters are on several nodes.
        for key in range(100, 120):
            with pytest.raises(ringhold.Fault, match="in add\n") as raised:
                client.actors(Supplier)[4].deliver(key, -1)
            assert (raised.value.failed_actor, raised.value.retry_safe) == (f"stock {key}", False)
        client.settle(check=True)
        with pytest.raises(ringhold.Fault, match="20 of the messages failed") as settled:
            client.settle(check="all")
        client.settle(check="all")
        causes = {letter["cause"] for letter in client.admin.dead_letters(limit=20)["letters"]}
        assert causes == {raised.value.cause} == {settled.value.cause}


def test_a_test_cluster_cannot_wait():
    cluster = ringhold.testing.Cluster()
    with pytest.raises(ringhold.Deadline, match="cluster.begin"):
        cluster.actors(Stock)[1].buy(1)
    with pytest.raises(TypeError, match="a method of an actor"):
        cluster.begin(Stock.buy, 1)
    with pytest.raises(ringhold.Error, match="own methods"):
        cluster.actors(Stock)[1].buyers[0][1].answer(1)
