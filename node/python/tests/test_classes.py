"""Classes of actors on nodes."""

import asyncio
import dataclasses
import json
import os
import pickle
import runpy
import subprocess
import sys
import uuid
from collections import deque
from datetime import UTC, datetime, timedelta
from pathlib import Path

import classes
import numpy as np
import pandas as pd
import pytest
from classes import Box, Circle, Door, Lists, Point, Shapes, State, Visitor
from test_http import serving
from waiting import until

import ringhold

ROOT = Path(__file__).resolve().parents[3]
BANK = ROOT / "node/python/examples/bank.py"


class Account(ringhold.Actor):
    balance: int

    def deposit(self, cents: int) -> int:
        self.balance += cents
        return self.balance

    def share(self, among: int = 2) -> None:
        self.balance //= among


@pytest.fixture(scope="module")
def cluster():
    """`Visitor` is left out, because `Door` sends to it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", "")
        with ringhold.start(actors=[Account, Box, Door, Lists, Shapes], timeout=120) as started:
            yield started


def line_of(file, text):
    [number] = [number for number, line in enumerate(Path(file).read_text().splitlines(), 1) if line.strip() == text]
    return number


def test_an_account_survives_the_loss_of_a_node_and_a_restart(tmp_path):
    with ringhold.start(nodes=3, actors=[Account], data_dir=tmp_path, timeout=120) as cluster:
        accounts = cluster.actors(Account)
        assert [accounts[key].deposit(500) for key in range(30)] == [500] * 30
        cluster.nodes[0].kill()
        assert [accounts[key].deposit(key) for key in range(30)] == [500 + key for key in range(30)]
        cluster.nodes[0].start()
    with ringhold.start(nodes=3, actors=Account, data_dir=tmp_path, timeout=120) as cluster:
        assert cluster.actors(Account)[7].deposit(1) == 508


def test_a_handle_is_an_instance_with_the_usual_methods(cluster):
    account = cluster.actors(Account)[1]
    assert isinstance(account, Account) and account.key == 1
    with pytest.raises(ringhold.NoActor):
        _ = account.balance
    account.tell(Account.deposit, 100)
    account.tell("deposit", cents=20)
    assert account.ask("Deposit", cents=3) == account.ask(Account.deposit, 0) == account.balance == 123
    assert account.idempotent("once").deposit(1) == account.idempotent("once").deposit(1) == 124
    assert account.share() is None and account.state().balance == 62
    assert cluster.actors("account")[1].ask("Deposit", cents=1).value == 63
    with pytest.raises(AttributeError):
        account.balance = 5
    with pytest.raises(ringhold.Error, match="only an actor's own methods"):
        account.stop()
    with pytest.raises(TypeError, match="ringhold.testing"):
        Account()


def test_an_attribute_is_read_again_during_a_failover(cluster, monkeypatch):
    account, state, codes = cluster.actors(Account)[9], ringhold.Actor.state, ["denied", "interrupted", "unavailable"]
    account.deposit(3)

    def failing(handle):
        if codes:
            (error := ringhold.Error()).code = codes.pop(0)
            raise error
        return state(handle)

    monkeypatch.setattr(ringhold.Actor, "state", failing)
    with pytest.raises(ringhold.Error):
        _ = account.balance
    assert account.balance == 3 and not codes


def test_wrong_calls_send_nothing(cluster):
    account = cluster.actors(Account)[2]
    with pytest.raises(TypeError, match="cannot call `deposit`: missing"):
        account.deposit()
    for wrong in ("5", 1.5, 2**63, None):
        with pytest.raises(ringhold.MessageError, match="cents"):
            account.deposit(wrong)
    with pytest.raises(ringhold.MessageError, match="its methods are deposit, share"):
        account.ask("withdraw")
    with pytest.raises(ringhold.MessageError, match="shape"):
        cluster.actors(Shapes)[2].place(Point(1))
    with pytest.raises(ringhold.MessageError, match="For text, declare `key"):
        cluster.actors(Account)["ada"]
    with pytest.raises(TypeError, match="keyword arguments"):
        cluster.actors("account")[2].ask("Deposit", 5)
    with pytest.raises(ringhold.NoActor):
        account.state()


def test_values_come_back_as_the_classes_own(cluster):
    shapes, lists = cluster.actors(Shapes)[3], cluster.actors(Lists)[3]
    assert shapes.place(Circle(4, State.BUSY)) == classes.Empty()
    assert (shapes.shape, shapes.state, shapes.pair) == (Circle(4, State.BUSY), State.IDLE, (0, Point(0)))
    assert shapes.classify(State.Done) is State.BUSY
    lists.queue(0, 9)
    assert lists.window() == lists.recent == deque([9]) and lists.recent.maxlen == 3
    assert lists.replace(np.arange(4)) and lists.total == 6
    box = cluster.actors(Box)[3]
    assert box.stop(loop=2) == 6 and 0 <= box.draw()[0] < 1 and box.draw() != box.draw()


def test_a_fault_names_its_line_and_undoes_the_message(cluster):
    account = cluster.actors(Account)[4]
    account.deposit(2**62)
    line = line_of(__file__, "self.balance += cents")
    with pytest.raises(ringhold.Fault) as raised:
        account.deposit(2**62)
    expected = f'File "{__file__}", line {line}, in deposit\n    self.balance += cents\nOverflowError'
    assert "clamp" not in str(raised.value)
    assert expected in str(raised.value) and raised.value.code == "fault_exception"
    with pytest.raises(ringhold.Fault, match="in share\n.*\nZeroDivisionError") as raised:
        account.share(0)
    assert raised.value.code == "fault_division_by_zero" and account.balance == 2**62
    assert raised.value.cause == "ZeroDivisionError: division by zero"
    with pytest.raises(ringhold.Fault, match=r"classes\.py.*in radius\n.*\nTypeError: the value is `None`$"):
        cluster.actors(Shapes)[4].radius()
    account.tell(Account.deposit, 2**62)
    until(lambda: f"in line {line} of" in cluster.nodes[0].log.read_text())
    with pytest.raises(ringhold.Fault) as raised:
        cluster.actors("account")[4].ask("Deposit", cents=2**62)
    assert raised.value.cause.startswith("OverflowError") and raised.value.source_line == line
    cluster.settle()
    assert cluster.admin.dead_letters()["letters"][0]["cause"] == raised.value.cause


def test_timers_and_messages_reach_typed_keys(cluster):
    who, door = uuid.uuid4(), cluster.actors(Door)["front (1)"]
    visitor = cluster.actors(Visitor)[who]
    door.open(who, timedelta(hours=1))
    cluster.settle()
    assert visitor.key == who
    assert (visitor.door, visitor.own, visitor.total) == ("front (1)", who, 11)
    assert door.closing.is_set() and abs(door.opened_at - datetime.now(UTC)) < timedelta(minutes=10)
    assert door.hold() and not door.hold() and not door.closing.is_set()
    door.open(who, timedelta(milliseconds=-5))
    until(lambda: visitor.total == 22 and visitor.door == "")
    assert not door.is_open and not door.closing.is_set()
    until(lambda: "closed after" in cluster.nodes[0].log.read_text())


def test_batches_tables_and_producers_accept_the_class(cluster):
    accounts, keys = cluster.actors(Account), np.arange(1000, 1100)
    accounts.tell_many(keys, Account.deposit, cents=keys)
    accounts.tell_many(ringhold.column("id"), "deposit", pd.DataFrame({"id": keys, "cents": 1}))
    with cluster.producer("feed") as producer:
        producer.actors(Account).tell_many(keys, Account.deposit, cents=2)
        producer.actors(Account)[1000].tell(Account.deposit, 4)
    replies = accounts.ask_many(keys, Account.deposit, cents=np.where(keys == 1001, 2**63 - 1, 0), errors="keep")
    assert (replies[0], pickle.loads(pickle.dumps(replies))[2:][0]) == (1007, 1005)
    assert replies.array(int)["value"][2:].tolist() == (keys[2:] + 3).tolist()
    assert list(replies.errors) == [1] and "in deposit" in str(replies.errors[1])
    with cluster.snapshot() as now:
        assert [row["_key"] for row in now.table(Account, where="balance = 1102")] == [1099]
    with cluster.changes(Account, where="balance = 1102", start="all", timeout=120) as changes:
        assert next(row for batch in changes for row in batch)["_key"] == 1099

    shapes = cluster.actors(Shapes)
    shapes.tell_many([10, 11], Shapes.place, shape=[Circle(1), None])
    assert list(shapes.ask_many([10, 11], Shapes.rank, either=np.arange(2))) == [1, 1]
    assert list(shapes.ask_many([10, 11], Shapes.place, shape=Circle(2))) == [Circle(1), classes.Empty()]


def test_every_actor_steps():
    with ringhold.start(actors=[Account], timeout=120) as cluster:
        accounts = cluster.actors(Account)
        accounts.tell_many(range(50), Account.deposit, cents=64)
        accounts.step_every(Account.share, 3)
        accounts.tell_every(Account.deposit, cents=1)
        assert set(accounts.ask_many(range(50), Account.deposit, cents=0)) == {9}
        with pytest.raises(ringhold.Fault, match="divided by zero"):
            accounts.step_every(Account.share, among=0)


def test_asyncio_awaits_the_methods(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client:
            accounts = await client.actors(Account)
            await accounts[5].tell(Account.deposit, 1)
            await accounts.tell_many([5], Account.deposit, cents=2)
            async with await client.producer("async") as producer:
                await (await producer.actors(Account))[5].tell(Account.deposit, 3)
            assert await accounts[5].deposit(4) == await accounts[5].ask(Account.deposit, 0) == 10
            assert list(await accounts.ask_many([5], Account.share)) == [None]
            assert (await accounts[5].state()).balance == 5
            with pytest.raises(ringhold.Fault, match="in share"):
                await accounts[5].share(0)

    asyncio.run(main())


def test_http_calls_a_method_and_reports_its_line(cluster):
    with serving(cluster, cluster.binary) as (http, _):
        assert http.post("/actors/account/6/ask", json={"Deposit": {"cents": 5}}).json() == {"Int": {"value": 5}}
        failed = http.post("/actors/account/6/ask", json={"Share": {"among": 0}})
        assert failed.status_code == 422 and f"line {line_of(__file__, 'self.balance //= among')} " in failed.text


def test_a_class_must_match_the_cluster(cluster, load):
    source = "class Account(ringhold.Actor):\n    def deposit(self, cents: int) -> {}:\n        return {}"
    assert cluster.actors(load(source.format("int", 0)).Account)[8].deposit(3) == 3
    with pytest.raises(ringhold.Error, match="differs from the class `Account` in the reply `Float`") as raised:
        cluster.actors(load(source.format("float", 0.0)).Account)
    assert raised.value.code == "client_layout"
    with pytest.raises(ringhold.UnknownType):
        cluster.actors(classes.Times)
    for wrong in ([], [int], [Account, "a.rs"], 5, ringhold.Actor):
        with pytest.raises(TypeError, match="subclasses of ringhold.Actor"):
            ringhold.start(actors=wrong)


@pytest.mark.parametrize(
    ("attribute", "method", "expected"),
    [
        (
            "Annotated[list[tuple[int, int, int]], 1_000_000]",
            "(self) -> None: pass",
            r"\.py:2: cannot compile this actor: .*MiB",
        ),
        (
            "Annotated[list[int], 200_000]",
            "(self) -> Annotated[list[int], 200_000]: return self.all",
            "the limit is 1,000,000",
        ),
        ("int", "(self, all: Annotated[list[int], 200_000]) -> None: pass", r"\.py:2: cannot compile this actor"),
    ],
)
def test_sizes_beyond_the_limits_are_refused(attribute, method, expected, load):
    module = load(f"class Large(ringhold.Actor):\n    all: {attribute}\n    def go{method}")
    with pytest.raises(ringhold.SourceError, match=expected):
        ringhold.start(actors=[module.Large])


def translate(*arguments):
    command = [sys.executable, "-m", "ringhold", "translate", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_a_translated_file_runs_without_python(tmp_path):
    file = tmp_path / "bank.rs"
    result = json.loads(translate(BANK, "-o", file, "--json").stdout)
    assert result == {"file": str(file), "actors": ["account"]}
    # The tests of the Rust client compile this copy.
    assert file.read_text() == (ROOT / "node/tests/processes/cli/bank.rs").read_text()
    bank = runpy.run_path(str(BANK))
    with ringhold.start(actors=file, timeout=120) as cluster:
        ada = cluster.actors(bank["Account"])["ada"]
        assert ada.deposit(5) == 5 and dataclasses.astuple(ada.pay("bob", 8)) == (3,)
        with pytest.raises(ringhold.Fault, match="AssertionError: a deposit is positive"):
            ada.deposit(0)


def test_translate_reports_errors_and_overwrites_nothing_else(tmp_path):
    source, output = tmp_path / "mine.py", tmp_path / "mine.rs"

    def refused(expected):
        done = translate(source)
        assert done.returncode == 2 and expected in done.stderr and "Traceback" not in done.stderr, done.stderr

    refused("cannot import")
    source.write_text("import ringhold\n1 / 0")
    refused("ZeroDivisionError")
    source.write_text("import ringhold")
    refused("has no actors")
    source.write_text("import ringhold\nclass Mine(ringhold.Actor):\n    def go(self) -> None: pass")
    assert translate(source).returncode == translate(source).returncode == 0
    before = output.read_text()
    source.write_text("import ringhold\nclass Mine(ringhold.Actor):\n    def go(self) -> None: print(1)")
    refused("mine.py:3: a handler cannot call `print`")
    assert output.read_text() == before
    source.write_text("import ringhold\nclass Mine(ringhold.Actor):\n    def go(self) -> None: pass")
    output.write_text("// written by hand")
    refused("is no translation")
    assert sorted(file.name for file in tmp_path.glob("*.rs*")) == ["mine.rs"]


def test_mypy_checks_actors_calls_and_replies(tmp_path):
    wrong = """
import ringhold, ringhold.aio
from bank import Account

class Other(ringhold.Actor):
    count: ringhold.u8
    def go(self) -> None:
        self.tell(Account, "ada").deposit("5")  # wrong
        self.after(5).gone()  # wrong
        self.count = 1.5  # wrong

async def use(cluster: ringhold.Cluster, other: ringhold.aio.Cluster) -> None:
    ada = cluster.actors(Account)["ada"]
    print(ada.deposit(5) + ada.balance + ada.idempotent("a").ask(Account.deposit, 5), cluster.actors("a")[1].ask("B"))
    ada.tell(Account.deposit, cents=5)
    plain = cluster.actors("a")[1].idempotent("a")
    accepted: ringhold.Actor = plain
    plain.stop()  # wrong
    print(plain.key)  # wrong
    print(plain.now)  # wrong
    plain.ask(Account.deposit, 5)  # wrong
    plain.tell(Account, "bob")  # wrong
    ada.deposit(5.5)  # wrong
    print(ada.pay("bob", 5) + 1)  # wrong
    ada.tell(Account.deposit, "5")  # wrong
    ringhold.testing.Cluster().actors(Account)["ada"].withdraw(5)  # wrong
    print(await (await other.actors(Account))["ada"].ask(Account.deposit, 5) + "")  # wrong
"""
    (tmp_path / "wrong.py").write_text(wrong)
    (tmp_path / "bank.py").write_text(BANK.read_text())
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", os.devnull, "wrong.py", "bank.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    found = {line.split(": error")[0] for line in output.splitlines() if ": error" in line}
    assert found == {f"wrong.py:{n}" for n, line in enumerate(wrong.splitlines(), 1) if "# wrong" in line}, output
