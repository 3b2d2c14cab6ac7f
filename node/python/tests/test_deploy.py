"""Edited classes on a running cluster, and on stored data."""

import asyncio
import json
import os
import re
import subprocess
import sys
import threading
from collections import deque
from datetime import timedelta

import pytest
from waiting import until

import ringhold
from ringhold._translate import translate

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


def command(cluster, *arguments):
    """Runs the package's command line, and returns its JSON."""
    options = ["--json", "--address", cluster.address, "--data-dir", cluster.data_dir]
    done = subprocess.run([sys.executable, "-m", "ringhold", *arguments, *options], capture_output=True, check=False)
    return json.loads(done.stdout)


def revision(cluster):
    return command(cluster, "program")["current"]


@pytest.mark.parametrize("name", ["calendar", "mailbox", "queue", "random"])
def test_a_file_in_the_current_directory_may_be_named_like_a_standard_module(name, tmp_path):
    source = f"import {name}, ringhold\nassert {name}.__file__ != __file__\n"
    source += "class Tally(ringhold.Actor):\n    def get(self) -> int: return {}\n"
    # This is the script that pip writes for the wheel.
    (script := tmp_path / "bin/ringhold").parent.mkdir()
    script.write_text("import sys\nfrom ringhold.__main__ import main\nsys.exit(main())\n")
    with ringhold.start(timeout=120) as cluster:
        options = ["--address", cluster.address, "--data-dir", cluster.data_dir]
        for number, program in enumerate([["-m", "ringhold"], [script]]):
            (tmp_path / f"{name}.py").write_text(source.format(number))
            for arguments in (["translate", f"{name}.py"], ["check", f"{name}.rs"], ["deploy", f"{name}.py", *options]):
                subprocess.run([sys.executable, "-B", *program, *arguments], cwd=tmp_path, check=True)
            assert cluster.actors("tally")[1].ask("Get").value == number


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
    with pytest.raises(ringhold.SourceError, match="removes `a`"):
        ringhold.start(actors=versions[0], data_dir=data)
    # The stored program lacks a type that the configuration names.
    account, config = load(SECOND).Account, {"actors": {"fast": ["account"]}}
    for count in (7, 8):
        with ringhold.start(actors=[versions[1], account], data_dir=data, config=config, timeout=120) as cluster:
            assert (cluster.actors(versions[1])[1].add(1), revision(cluster)) == (count, 3)


def test_a_refused_deploy_stops_nothing(load):
    first = load(FIRST).Account
    with ringhold.start(actors=[first], timeout=120) as cluster:
        ada = cluster.actors(first)["ada"]
        ada.deposit(0)
        ada.promise(timedelta(days=1))
        for old, new, expected in [
            ("balance", "total", "--rename account.balance=total"),
            ("CARD", "CHIP", "in account ada, `recent.kind` holds a variant.*--rename account.recent.kind.CARD=CHIP"),
            ("return self.balance", "print(1)", "cannot call `print`"),
            ("    closing:", "    large: Annotated[list[tuple[int, int, int]], 1_000_000]\n    closing:", "MiB"),
        ]:
            with pytest.raises(ringhold.SourceError, match=expected):
                cluster.deploy(load(FIRST.replace(old, new)).Account)
        with pytest.raises(TypeError, match="subclasses of ringhold.Actor"):
            cluster.deploy("account")
        assert cluster.deploy(first)["ada"].deposit(1) == 1
        assert ada.deposit(1) == 2 and revision(cluster) == 1
    with pytest.raises(ringhold.Error, match="was closed"):
        cluster.deploy(first)


def test_methods_come_and_go(load):
    tick = "    def later(self): self.after(1).tick()\n    def tick(self): self.count += 1\n"
    with ringhold.start(timeout=120) as cluster:
        for n, more in enumerate(["", tick, "", tick], 1):
            counter = cluster.deploy(load(COUNTER.format(1) + more).Counter)[1]
            assert counter.add(1) == n
        counter.later()
        until(lambda: counter.count == 5)


def test_an_interrupted_deploy_is_completed_by_the_next(load, monkeypatch):
    account, first = load(FIRST).Account, load(COUNTER.format(1)).Counter
    last = load(COUNTER.format(10) + "    more: int").Counter
    with ringhold.start(actors=[account, first], timeout=120) as cluster:
        assert cluster.actors(first)[1].add(5) == 5
        send = cluster._send

        def interrupt(*arguments):
            send(*arguments)
            raise KeyboardInterrupt

        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(cluster, "_send", interrupt)
            cluster.deploy(last)
        assert cluster.deploy(last)[1].add(1) == 15
        assert cluster.actors(account)["ada"].deposit(1) == 1 and revision(cluster) == 2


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

        cluster.deploy(load(WALLET.format(", times: int, note: int = 0", "refund")).Wallet)
        assert cluster.admin.retry_dead_letters(all=True)["left"] == {"malformed": 2}
        assert messages()[0] == {"Deposit": {"cents": 1000, "note": 0}}
        with (
            ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client,
            pytest.raises(ringhold.Error, match="in the message `Deposit`"),
        ):
            client.actors(old)


class Auction(ringhold.Actor):
    closing: ringhold.Timer

    def open(self, price: int) -> None:
        self.after(timedelta(days=1), self.closing).close(price)

    def close(self, price: int) -> None:
        self.log(f"sold for {price}")


@pytest.mark.parametrize("device", ["cpu", "emulated"])
def test_a_restore_of_one_type_replaces_its_timers_with_those_of_the_backup(device, tmp_path):
    with ringhold.start(actors=Auction, config={"devices": [{"kind": device, "workers": 1}]}, timeout=120) as cluster:
        auctions = cluster.actors(Auction)
        auctions.ask_many([1, 2], Auction.open, price=5)
        cluster.admin.backup(tmp_path / "backup")
        for key, options in [(1, []), (2, ["--drop-timers"])]:
            auctions[key].open(6)
            command(cluster, "cluster", "restore", tmp_path / "backup", "--type", "auction", "--yes", *options)
            # This turns its timers into dead letters.
            command(cluster, "actor", "stop", "auction", str(key), "--yes")
        letters = cluster.admin.dead_letters()["letters"]
        assert [letter["message"]["CloseByClosing"]["price"] for letter in letters] == [5]


def test_a_restored_backup_starts_with_a_later_class(load, tmp_path):
    old, new = (load(COUNTER.format(1) + more).Counter for more in ("", "    more: int"))
    with ringhold.start(actors=old, timeout=120) as cluster:
        cluster.actors(old)[1].add(5)
        cluster.admin.backup(tmp_path / "backup")
    restore = ["cluster", "restore", tmp_path / "backup", "--data-dir", data := tmp_path / "data"]
    subprocess.run([cluster.binary, *restore], check=True, capture_output=True)
    with ringhold.start(actors=new, data_dir=data, timeout=120) as cluster:
        assert (cluster.actors(new)[1].add(1), cluster.actors(new)[1].more) == (6, 0)


def test_a_data_directory_runs_its_classes_without_them_and_they_are_deployed_together(load, tmp_path):
    account, counter = load(FIRST).Account, load(COUNTER.format(1)).Counter
    with ringhold.start(actors=[account, counter], data_dir=tmp_path / "data", timeout=120) as cluster:
        cluster.actors(counter)[1].add(5)
    edited = load(COUNTER.format(1) + "    more: int").Counter
    with ringhold.start(data_dir=tmp_path / "data", timeout=120) as cluster:
        assert cluster.actors(counter)[1].add(1) == 6
        with pytest.raises(ringhold.Error, match="also runs the type `account`"):
            cluster.deploy(edited)
        assert cluster.deploy(edited, account)[1].add(1) == 7


def test_any_connection_renames_drops_and_reports_a_removed_method(load, caplog):
    first = load(FIRST).Account
    text = FIRST.replace("balance", "total").replace("bonus", "reward").replace("    waiting:", "    #")
    with ringhold.start(actors=first, timeout=120) as cluster:
        cluster.actors(first)["ada"].deposit(5)
        cluster.actors(first)["ada"].promise(timedelta(days=1))
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client:
            accounts = client.deploy(load(text).Account, rename={"account.balance": "total"}, drop=["account.waiting"])
            assert accounts["ada"].deposit(1) == accounts["ada"].total == 6
        assert "could not convert 1 timer with `BonusByClosing`" in caplog.text
        # The classes that this connection knows must not undo the other one's deploy.
        with pytest.raises(ringhold.Error, match="also runs the type `account`"):
            cluster.deploy(load(COUNTER.format(1)).Counter)


def test_pending_timers_follow_the_edits_of_their_method_and_attribute(load, caplog):
    first = load(FIRST).Account
    second = FIRST.replace("bonus", "reward").replace("closing", "ending")
    rename = {"account.Bonus": "Reward", "account.closing": "ending"}
    third = second.partition("    def promise")[0] + "    def gift(self, n: int) -> None:\n        self.balance += 1\n"
    with ringhold.start(actors=first, timeout=120) as cluster:
        cluster.actors(first)["ada"].promise(timedelta(days=1))
        cluster.deploy(load(second).Account, rename=rename)
        assert revision(cluster) == 2 and "could not convert" not in caplog.text
        for text, options in [
            (third, ["--rename", "account.Reward=Gift", "--rename=account.Reward.cents=n"]),
            (third.replace(", n: int", "") + "print('no JSON')\n", ["--drop", "account.Gift.n"]),
        ]:
            deployed = command(cluster, "deploy", load(text).__file__, *options)
            assert deployed["unconverted"] == []


def test_keys_outlast_a_revision_that_cannot_read_their_messages(load):
    old = load(COUNTER.format(1).replace("-> int:", "-> int:\n        assert n > 0")).Counter
    new = load(COUNTER.format(1).replace("n: int", "n: int, fee: int = 0")).Counter
    with ringhold.start(actors=old, timeout=120) as cluster:
        assert cluster.actors(old)[1].idempotent("used").ask(old.add, 7) == 7
        with pytest.raises(ringhold.Fault, match="assert n > 0"):
            cluster.actors(old)[1].idempotent("fault").ask(old.add, 0)
        counter = cluster.deploy(new)[1]
        with pytest.raises(ringhold.Fault, match="AssertionError") as repeated:
            counter.idempotent("fault").ask(new.add, 0)
        assert "OverflowError" not in str(repeated.value)

        assert command(cluster, "deploy", "--rollback")["revision"] == 3
        assert counter.idempotent("used").ask(new.add, 7) == 7
        sends = [counter.idempotent("ask").ask, counter.idempotent("tell").tell]
        for send in sends:
            with pytest.raises(ringhold.Error) as refused:
                send(new.add, 1)
            assert refused.value.code == "malformed"
        assert command(cluster, "deploy", "--rollback", "2")["revision"] == 4
        for send in sends * 2:
            send(new.add, 1)
        assert counter.add(0) == 9


def test_a_pending_timer_outlives_the_code_that_has_set_it(load, caplog):
    first = load(FIRST).Account
    with ringhold.start(actors=first, timeout=120) as cluster:
        cluster.actors(first)["ada"].promise(timedelta(days=1))
        cluster.deploy(load(FIRST.replace("self.after(delay, self.closing).bonus(100)", "pass")).Account)
        assert revision(cluster) == 2 and "could not convert" not in caplog.text


def test_a_service_gets_a_field_under_load_is_rolled_back_and_restored(load, tmp_path):
    first, second = (load(COUNTER.format(1) + more) for more in ("", "    visits: int  # Größe\n"))
    stop, counts = threading.Event(), []

    def count(counter):
        while not stop.is_set():
            counts.append(counter.add(1))

    with ringhold.start(3, actors=first.Counter, timeout=120) as cluster:
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client:
            (load_thread := threading.Thread(target=count, args=[client.actors(first.Counter)[1]])).start()
            try:
                until(lambda: counts)
                plan = command(cluster, "deploy", second.__file__)["plan"]
                assert [(each["actors"], each["changes"][0]["path"]) for each in plan] == [(1, "visits")]
                assert command(cluster, "program", "source", "--python")["source"].endswith("# Größe\n")
                assert command(cluster, "deploy", "--rollback")["error"]["code"] == "data_loss"
                assert command(cluster, "deploy", "--rollback", "--drop", "counter.visits")["revision"] == 3
                listed = [(each["file"], each["rollback_to"]) for each in command(cluster, "program")["revisions"]]
                names = [os.path.basename(module.__file__) for module in (first, second)]
                assert listed == [(names[0], None), (names[1], None), (names[0], 1)]
                before = len(counts)
                until(lambda: len(counts) > before)
            finally:
                stop.set()
                load_thread.join()
        assert counts == list(range(1, len(counts) + 1))
        cluster.admin.backup(tmp_path / "backup")
    restore = ["cluster", "restore", tmp_path / "backup", "--data-dir", data := tmp_path / "data"]
    subprocess.run([cluster.binary, *restore], check=True, capture_output=True)
    with ringhold.start(data_dir=data, timeout=120) as cluster:
        assert cluster.actors(first.Counter)[1].count == len(counts)


def test_an_actor_that_never_settles_can_be_repaired(load):
    busy = COUNTER.format(1) + "    def spin(self) -> None:\n        self.count = {}\n        {}"
    with ringhold.start(actors=load(busy.format(1, "self.tell(Counter, 1).spin()")).Counter, timeout=120) as cluster:
        cluster.actors("counter")[1].tell("Spin")
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=15) as client:
            client.deploy(repaired := load(busy.format(2, "pass")).Counter)
        until(lambda: cluster.actors(repaired)[1].count == 2)


def test_classes_replace_only_samples_without_actors(load):
    first, counter = load(FIRST).Account, load(COUNTER.format(1)).Counter

    async def main():
        async with await ringhold.aio.start(timeout=120) as cluster:
            sample = (await cluster.actors("account"))[1]
            await sample.ask("Deposit", cents=5)
            for cls in (first, counter):
                with pytest.raises(ringhold.Error, match="type `account` has actors"):
                    await cluster.deploy(cls)
            assert (await sample.ask("Read")).cents == 5
        async with await ringhold.aio.start(timeout=120) as cluster:
            accounts = await cluster.deploy(first)
            assert await accounts["ada"].deposit(5) == await (await cluster.deploy(counter))[1].add(5) == 5
            assert await accounts["ada"].deposit(5) == 10 and cluster.types == ["account", "counter"]

    asyncio.run(main())


def test_deploy_needs_checkpoints_and_the_configuration_must_fit(load):
    counter = load(COUNTER.format(1)).Counter
    with ringhold.start(config={"checkpoints": {"enabled": "off"}}) as cluster:
        with pytest.raises(ringhold.Error, match="makes no checkpoints"):
            cluster.deploy(counter)
    config = {"limits": {"memory_bytes": 2**30}}
    with ringhold.start(actors=counter, config=config, timeout=120) as cluster:
        cluster.actors(counter).tell_many(range(100), "add", n=0)
        with pytest.raises(ringhold.Overloaded, match="would take 762 MiB"):
            cluster.deploy(load(COUNTER.format(1) + "    large: Annotated[list[int], 1_000_000]").Counter)
        assert cluster.actors(counter)[1].add(1) == 1


def test_a_deploy_counts_the_growth_of_stored_items_but_not_of_capacities(load):
    def shelf(capacity, field=""):
        source = f"""
@dataclasses.dataclass
class Book:
    number: int
    {field}
class Shelf(ringhold.Actor):
    books: Annotated[list[Book], ringhold.AtMost({capacity})]
    def fill(self) -> None:
        for number in range(50):
            self.books.append(Book(number))
"""
        return load(source).Shelf

    with ringhold.start(actors=shelf(100), config={"limits": {"memory_bytes": 2**30}}, timeout=120) as cluster:
        cluster.actors("shelf").tell_many(range(20_000), "Fill")
        cluster.snapshot().close()
        wide = "; ".join(f"page{number}: int = 1" for number in range(100))
        with pytest.raises(ringhold.Overloaded, match=r"would take \d{3,} MiB"):
            cluster.deploy(shelf(100, wide))
        assert len(cluster.deploy(shelf(4_000))[7].books) == 50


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
    ("Small", "Rated"),
    ("int", "int | None"),
    ("int", "decimal.Decimal"),
    # These depend on the values, which are the initial ones.
    ("int", "float"),
    ("int", "ringhold.u8"),
    ("Annotated[str, 5]", "Annotated[str, 4]"),
    ("Large | None", "Small | None"),
    ("Small | None", "Small | Large | None"),
    ("list[int]", "list[timedelta]"),
]
LOST = [
    ("Many", "Few"),
    ("Large", "Small"),
    ("int | None", "int"),
    ("int", "timedelta"),
    ("ringhold.u64", "ringhold.Timer"),
    ("Bare", "Small"),
    ("Small | None", "Named | None"),
    ("Annotated[list[int], 2]", "Annotated[list[int], 3]"),
    ("Annotated[list[int], 2]", "Annotated[deque[int], 2]"),
]


def with_attributes(load, attributes):
    lines = "".join(f"    {line}\n" for line in attributes)
    return load(f"{TYPES}class It(ringhold.Actor):\n{lines}    def go(self) -> None: pass").It


def test_the_nodes_convert_exactly_the_changes_that_lose_nothing(load):
    def version(changes):
        types = [new if (old, new) in changes else old for old, new in KEPT + LOST]
        return with_attributes(load, [f"a{n}: {each}" for n, each in enumerate(types)])

    with ringhold.start(actors=(old := version([])), timeout=120) as cluster:
        cluster.actors(old)[1].go()
        cluster.deploy(version(KEPT))
        for change in LOST:
            with pytest.raises(ringhold.SourceError, match=rf"--drop it\.a{(KEPT + LOST).index(change)}\b"):
                cluster.deploy(version([*KEPT, change]))
        with pytest.raises(ringhold.SourceError) as raised:
            cluster.deploy(version(KEPT + LOST))
        cluster.deploy(version(KEPT + LOST), drop=re.findall(r"--drop ([\w.]+)", str(raised.value)))[1].go()
        for key in ("uuid.UUID", "Annotated[str, 36]"):
            with pytest.raises(ringhold.SourceError, match="changes the keys"):
                cluster.deploy(with_attributes(load, [f"key: {key}"]))


def test_a_translation_names_the_fields_that_must_not_start_at_zero(load):
    cls = with_attributes(load, ["a: Rated | None", "b: Small | Named | None", "c: tuple[int, uuid.UUID] | None"])
    marks = [line.split()[-1] for line in translate([cls]).text.splitlines() if line.startswith("//@ required")]
    assert marks == ["it.b.Named.who", "it.c.1"]
