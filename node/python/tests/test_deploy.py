"""Edited classes on a running cluster, and on stored data."""

import asyncio
import itertools
import json
import subprocess
from collections import deque
from datetime import timedelta

import pytest
from waiting import until

import ringhold
from ringhold._processes import Processes
from ringhold._translate import History, Pending, translate

FIRST = """
class Kind(enum.Enum):
    CASH = 1
    CARD = 2
@ringhold.record
class Entry:
    cents: ringhold.i32
    kind: Kind
class Account(ringhold.Actor):
    key: Annotated[str, 8]
    balance: ringhold.i32
    recent: Annotated[deque[Entry], 2]
    shops: Annotated[dict[Annotated[str, 4], ringhold.u8], 2]
    closing: ringhold.Timer
    waiting: ringhold.Asker[int] | None
    def deposit(self, cents: ringhold.i32) -> int:
        self.balance += cents
        self.recent.append(Entry(cents, Kind.CARD))
        self.shops["shop"] = self.shops.get("shop", 0) + 1
        return self.balance
    def promise(self, delay: timedelta) -> None:
        self.after(delay, self.closing).bonus(100)
    def bonus(self, cents: ringhold.i32) -> None:
        self.balance += cents
"""
SECOND = """
class Kind(enum.Enum):
    GIFT = 0
    CARD = 2
    CASH = 1
@ringhold.record
class Entry:
    note: Annotated[str, 40]
    kind: Kind
    cents: int
GIFTS = [Entry("gift", Kind.GIFT, 1)]
class Account(ringhold.Actor):
    key: Annotated[str, 16]
    deposits: int
    recent: Annotated[deque[Entry], 3]
    balance: int
    shops: Annotated[dict[Annotated[str, 8], int], 4]
    closing: ringhold.Timer
    waiting: ringhold.Asker[int] | None
    def add(self, entry: Entry) -> float:
        self.deposits += 1
        self.balance += entry.cents + GIFTS[self.deposits * 0].cents
        return self.balance / 100
    def bonus(self, cents: int) -> None:
        self.balance += 2 * cents
"""
COUNTER = """
class Counter(ringhold.Actor):
    count: int
    def add(self, n: int) -> int:
        self.count += n * {}
        return self.count
"""


def pids(cluster):
    return [node.pid for node in cluster.nodes]


def test_three_nodes_keep_their_actors_and_timers(load, tmp_path):
    first, second, keys = load(FIRST), load(SECOND), [f"k{n}" for n in range(300)]
    counter, config = load(COUNTER.format(1)).Counter, {"actors": {"fast": ["counter"]}}
    data = tmp_path / "data"
    with ringhold.start(3, actors=[first.Account, counter], data_dir=data, config=config, timeout=120) as cluster:
        accounts, counters = cluster.actors(first.Account), cluster.actors(counter)
        accounts.tell_many(keys, "deposit", cents=range(300))
        counters.tell_many(range(300), "add", n=1)
        (ada := accounts["ada"]).promise(timedelta(days=1))
        accounts["bob"].promise(timedelta(seconds=3))

        assert cluster.deploy(second.Account)["ada"].closing.is_set()
        assert list(accounts.ask_many(keys, "add", entry=second.Entry("", second.Kind.GIFT, 99))) == [
            (n + 100) / 100 for n in range(300)
        ]
        state = accounts["k7"].state()
        assert (state.deposits, state.shops) == (1, {"shop": 1})
        assert state.recent == deque([second.Entry("", second.Kind.CARD, 7)]) and state.recent.maxlen == 3
        assert set(counters.ask_many(range(300), "add", n=1)) == {2}
        # On a busy machine, the timer fires before the deploy.
        until(lambda: accounts["bob"].balance in (100, 200))
        with pytest.raises(ringhold.Error, match="after `deploy`, get a new handle"):
            ada.deposit(1)

        cluster.nodes[0].kill()
        counters = cluster.deploy(load(COUNTER.format(10) + "    extra: bool").Counter)
        assert not cluster.nodes[0].running and accounts["k7"].balance == 107
        assert counters[1000].add(1) == 10
        cluster.nodes[0].start()
        deployed = type(counters[0]).__base__
    with ringhold.start(3, actors=[second.Account, deployed], data_dir=data, config=config, timeout=120) as cluster:
        assert cluster.actors(second.Account)["k7"].balance == 107 and cluster.actors(deployed)[1000].count == 10


def test_start_converts_stored_actors_and_refuses_a_loss(load, tmp_path, monkeypatch):
    monkeypatch.setattr(ringhold._nodes, "CLOSING_SETTLE_S", 120)
    versions = [
        load(COUNTER.format(1) + more).Counter
        for more in ("    def gone(self): pass", "    a: int", "    a: int\n    b: int")
    ]
    data = tmp_path / "data"
    with ringhold.start(actors=versions[0], data_dir=data, timeout=120) as cluster:
        cluster.actors(versions[0])[1].add(5)
    # A start that fails must not oblige later ones to keep its attributes.
    with pytest.raises(ringhold.Error, match="did not start"):
        ringhold.start(actors=versions[2], data_dir=data, config={"node": {"lease": "never"}})
    with ringhold.start(actors=versions[1], data_dir=data, timeout=120) as cluster:
        assert cluster.actors(versions[1])[1].add(1) == 6
    with pytest.raises(ringhold.SourceError, match="`self.a` is gone"):
        ringhold.start(actors=versions[0], data_dir=data)
    text = (file := data / "python-layouts.json").read_text()
    for damaged in ("", "[]", text[:-1], text.replace("pub a:", "pub b:")):
        file.write_text(damaged)
        with pytest.raises(ringhold.Error, match="is damaged"):
            ringhold.start(actors=versions[1], data_dir=data)


def test_a_refused_deploy_stops_nothing(load):
    first = load(FIRST).Account
    with ringhold.start(actors=[first], timeout=120) as cluster:
        ada, before = cluster.actors(first)["ada"], pids(cluster)
        ada.promise(timedelta(days=1))
        for old, new, expected in [
            ("balance", "total", "`self.balance` is gone"),
            ("bonus", "reward", "pending messages to `Account.bonus`.*when no timers are pending"),
            (
                "def bonus(self, cents: ringhold.i32",
                "def bonus(self, cents: int, times: int = 1",
                "instead of its default",
            ),
            ("return self.balance", "print(1)", "cannot call `print`"),
            ("    closing:", "    large: Annotated[list[tuple[int, int, int]], 1_000_000]\n    closing:", "MiB"),
        ]:
            with pytest.raises(ringhold.SourceError, match=expected):
                cluster.deploy(load(FIRST.replace(old, new)).Account)
        with pytest.raises(TypeError, match="subclasses of ringhold.Actor"):
            cluster.deploy("account")
        assert cluster.deploy(first)["ada"].deposit(1) == 1
        assert ada.deposit(1) == 2 and pids(cluster) == before
    with pytest.raises(ringhold.Error, match="was closed"):
        cluster.deploy(first)


def test_methods_come_and_go(load, monkeypatch):
    """Each layout returns, which a node refuses in a list of former versions."""
    tick = "    def later(self): self.after(1).tick()\n    def tick(self): self.count += 1\n"
    with ringhold.start(timeout=120) as cluster:
        for n, more in enumerate(["", tick, "", tick], 1):
            counter = cluster.deploy(load(COUNTER.format(1) + more).Counter)[1]
            assert counter.add(1) == n
        counter.later()
        until(lambda: counter.count == 5)

        def interrupt(processes, nodes):
            nodes[0].stop()
            raise KeyboardInterrupt

        last = load(COUNTER.format(10) + tick).Counter
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(Processes, "restart", interrupt)
            cluster.deploy(last)
        assert cluster.deploy(last)[1].add(1) == 15


WALLET = """
class Wallet(ringhold.Actor):
    balance: int
    def deposit(self, cents: int{}) -> int:
        assert cents < self.balance + 100
        self.balance += cents
        return self.balance
    def {}(self, cents: int) -> None:
        assert self.balance >= cents
        self.balance -= cents
"""


def test_dead_letters_and_old_classes_are_converted_or_refused(load):
    first = load(WALLET.format("", "withdraw")).Wallet
    with ringhold.start(actors=first, timeout=120) as cluster:

        def messages():
            return [letter["message"] for letter in cluster.admin.dead_letters()["letters"]]

        wallet = cluster.actors(first)[1]
        wallet.tell("withdraw", 50)
        wallet.tell("deposit", 150)
        wallet.tell("deposit", 1000)
        until(lambda: len(messages()) == 3)

        # `refund` takes the tag of `withdraw`.
        wallets = cluster.deploy(load(WALLET.format(", note: int = 0", "refund")).Wallet)
        assert wallets[1].deposit(60) == 60
        assert cluster.admin.retry_dead_letters(all=True)["left"] == {"malformed": 1}
        until(lambda: len(messages()) == 2)
        assert wallets[1].balance == 210
        assert messages() == [{"Deposit": {"cents": 1000, "note": 0}}, {"Withdraw": {"cents": 50}}]
        old = load(WALLET.format("", "refund")).Wallet
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client:
            assert client.actors(old)[1].deposit(1) == 211
            assert list(client.actors(old).ask_many([2, 3], "deposit", cents=[2, 3])) == [2, 3]

        # Zero would be the wrong value for this parameter.
        cluster.deploy(load(WALLET.format(", note: int = 0, times: int = 1", "refund")).Wallet)
        assert cluster.admin.retry_dead_letters(all=True)["left"] == {"malformed": 2}
        assert messages()[0] == {"Deposit": {"cents": 1000, "note": 0}}
        with (
            ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client,
            pytest.raises(ringhold.Error, match="in the message `Deposit`"),
        ):
            client.actors(old)


def test_a_restored_backup_refuses_another_class_and_then_starts_with_its_own(load, tmp_path):
    old, new = (load(COUNTER.format(1) + more).Counter for more in ("", "    more: int"))
    with ringhold.start(actors=old, timeout=120) as cluster:
        cluster.actors(old)[1].add(5)
        cluster.admin.backup(tmp_path / "backup")
    restore = ["cluster", "restore", tmp_path / "backup", "--data-dir", data := tmp_path / "data"]
    subprocess.run([cluster.binary, *restore], check=True, capture_output=True)
    with pytest.raises(ringhold.Error, match="did not start: checkpoint .* `counter` has the layout"):
        ringhold.start(actors=new, data_dir=data)
    for count, cls in enumerate([old, new], 6):
        with ringhold.start(actors=cls, data_dir=data, timeout=120) as cluster:
            assert cluster.actors(cls)[1].add(1) == count


def test_a_data_directory_runs_its_classes_without_them_and_they_are_deployed_together(load, tmp_path):
    account, counter = load(FIRST).Account, load(COUNTER.format(1)).Counter
    with ringhold.start(actors=[account, counter], data_dir=tmp_path / "data", timeout=120) as cluster:
        cluster.actors(counter)[1].add(5)
    edited = load(COUNTER.format(1) + "    more: int").Counter
    with ringhold.start(data_dir=tmp_path / "data", timeout=120) as cluster:
        assert cluster.actors(counter)[1].add(1) == 6
        assert json.loads((tmp_path / "data/python-layouts.json").read_text())["pending"] == "ANY"
        with pytest.raises(ringhold.Error, match="also runs the type `account`"):
            cluster.deploy(edited)
        assert cluster.deploy(edited, account)[1].add(1) == 7


def test_classes_do_not_seem_to_replace_a_revision_that_the_command_line_has_deployed(load, tmp_path):
    data, file = tmp_path / "data", tmp_path / "counter.rs"
    edited = load(COUNTER.format(1) + "    more: int").Counter
    with ringhold.start(actors=load(COUNTER.format(1)).Counter, data_dir=data, timeout=120) as cluster:
        command = [cluster.binary, "--address", cluster.address, "--data-dir", data]
        file.write_bytes(subprocess.check_output([*command, "program", "source"]))
        subprocess.run([*command, "deploy", file], check=True)
        with pytest.raises(ringhold.Error, match="a revision from `ringhold deploy`"):
            cluster.deploy(edited)
    with pytest.raises(ringhold.Error, match="a revision from `ringhold deploy`"):
        ringhold.start(actors=edited, data_dir=data)


def test_an_actor_that_never_settles_can_be_repaired(load):
    busy = COUNTER.format(1) + "    def spin(self) -> None:\n        self.count = {}\n        {}"
    with ringhold.start(actors=load(busy.format(1, "self.tell(Counter, 1).spin()")).Counter, timeout=120) as cluster:
        cluster.actors("counter")[1].tell("Spin")
        settle = cluster.settle
        cluster.settle = lambda: settle(0.2)
        with pytest.raises(ringhold.SourceError, match="`Counter.spin`.*has settled"):
            cluster.deploy(load(COUNTER.format(1)).Counter)
        counter = cluster.deploy(load(busy.format(2, "pass")).Counter)[1]
        until(lambda: counter.count == 2)


def test_classes_replace_only_samples_without_actors(load):
    first, counter = load(FIRST).Account, load(COUNTER.format(1)).Counter

    async def main():
        async with await ringhold.aio.start(timeout=120) as cluster:
            sample = (await cluster.actors("account"))[1]
            await sample.ask("Deposit", cents=5)
            for cls in (first, counter):
                with pytest.raises(ringhold.Error, match="the type `account` would be lost"):
                    await cluster.deploy(cls)
            assert (await sample.ask("Read")).cents == 5
        async with await ringhold.aio.start(timeout=120) as cluster:
            accounts = await cluster.deploy(first)
            assert await accounts["ada"].deposit(5) == await (await cluster.deploy(counter))[1].add(5) == 5
            assert await accounts["ada"].deposit(5) == 10 and cluster.types == ["account", "counter"]

    asyncio.run(main())


def test_deploy_needs_checkpoints_and_the_configuration_must_fit(load):
    counter, second = load(COUNTER.format(1)).Counter, load(SECOND).Account
    with ringhold.start(config={"checkpoints": {"enabled": "off"}}) as cluster:
        with pytest.raises(ringhold.Error, match="without checkpoints"):
            cluster.deploy(counter)
    config = {"queues": {"slot_bytes": 128}, "limits": {"memory_bytes": 2**30}}
    with ringhold.start(actors=counter, config=config, timeout=120) as cluster:
        cluster.actors(counter).tell_many(range(100), "add", n=0)
        with pytest.raises(ringhold.Overloaded, match="would take 762 MiB"):
            cluster.deploy(load(COUNTER.format(1) + "    large: Annotated[list[int], 1_000_000]").Counter)
        with pytest.raises(ringhold.Error, match="slot_bytes"):
            cluster.deploy(second)
        assert cluster.actors(counter)[1].add(1) == 1


TYPES = """
class Few(enum.Enum):
    A = 1
class Many(enum.Enum):
    B = 1
    A = 2
@ringhold.record
class Bare:
    pass
@ringhold.record
class Small:
    x: ringhold.u8
@ringhold.record
class Large:
    x: int
    y: float = 0.0
@ringhold.record
class Rated:
    x: int
    rate: float = 1.0
@ringhold.record
class Named:
    x: int
    who: uuid.UUID
"""
KEPT = [
    ("ringhold.u32", "int"),
    ("ringhold.i8", "ringhold.i16"),
    ("Few", "Many"),
    ("Small", "Large"),
    ("Small | None", "Large | None"),
    ("Small | int | None", "Small | Bare | int | None"),
    ("tuple[ringhold.u8, bool]", "tuple[int, bool, float]"),
    ("Annotated[str, 4]", "Annotated[str, 5]"),
    ("Annotated[list[Small], 2]", "Annotated[list[Large], 2]"),
    ("Annotated[deque[Few], 2]", "Annotated[deque[Many], 3]"),
    ("Annotated[dict[Few, Small], 2]", "Annotated[dict[Many, Large], 3]"),
]
LOST = [
    *((new, old) for old, new in KEPT),
    ("int", "float"),
    ("int", "ringhold.u64"),
    ("int", "int | None"),
    ("int", "timedelta"),
    ("ringhold.u64", "ringhold.Timer"),
    ("Bare", "Small"),
    ("Small", "Rated"),
    ("Small | None", "Small | Large | None"),
    ("Small | None", "Named | None"),
    ("Annotated[list[int], 2]", "Annotated[list[int], 3]"),
    ("Annotated[list[int], 2]", "Annotated[deque[int], 2]"),
]


def edited(load, *edits, pending=Pending.NONE):
    """Translates each list of attributes after the one before."""
    history = History()
    for attributes in edits:
        lines = "".join(f"    {line}\n" for line in attributes)
        module = load(f"{TYPES}class It(ringhold.Actor):\n{lines}    def go(self) -> None: pass")
        translation = translate([module.It], history=history)
        history = History(translation.layouts, pending)
    return translation


@pytest.mark.parametrize(("old", "new"), LOST)
def test_a_loss_names_the_attribute(old, new, load):
    with pytest.raises(ringhold.SourceError, match="cannot keep the actors of `It`, because .*`self.it") as raised:
        edited(load, [f"it: {old}"], [f"it: {new}"])
    assert str(raised.value).endswith(f"it: {new}")


def test_a_node_accepts_every_change_that_the_translator_does(load, tmp_path):
    old, new = ([f"a{n}: {pair[side]}" for n, pair in enumerate(KEPT)] for side in (0, 1))
    edits = [old, new, new[::-1], new, *([*new, *(f"b{n}: bool" for n in range(count))] for count in range(5))]
    ringhold._source_file.write(edited(load, *edits), tmp_path / "it.rs", ringhold._binary.find())


def test_a_key_can_only_grow(load):
    for old, new in itertools.permutations(["int", "uuid.UUID", "Annotated[str, 36]"], 2):
        with pytest.raises(ringhold.SourceError, match="`key` was"):
            edited(load, [f"key: {old}"], [f"key: {new}"])
