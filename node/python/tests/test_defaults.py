"""Defaults reach every client, and a deploy keeps each value, or is refused."""

import json
import subprocess
from decimal import Decimal
from pathlib import Path

import pandas as pd
import pyarrow as pa
import pytest

import ringhold
import ringhold.testing
from ringhold._schema.classes import describe
from ringhold._translate import translate

STORED = Path(__file__).parents[2] / "tests/released/c8ef4652/till.rs"

# Release 0.3.0 translated this class into `STORED`. Do not change it.
TILL = """
class Till(ringhold.Actor):
    limit: int = 500
    label: int | str | None
    def name(self, label: int | str) -> str:
        self.label = label
        return "named"
    def code(self) -> Annotated[str, 4]:
        return "T-1"
    def recent(self) -> list[int]:
        return [self.limit]
    def summary(self) -> dict:
        return {"limit": self.limit, "open": True}
"""

SHOP = """
class Status(enum.Enum):
    NEW = 0
    PAID = 1
@dataclasses.dataclass
class Tariff:
    fee: decimal.Decimal = decimal.Decimal("0.30")
    tags: set[str] = dataclasses.field(default_factory=lambda: {"a"})
class Shop(ringhold.Actor):
    tariff: Tariff
    free: Tariff = Tariff(decimal.Decimal(0), set())
    status: Status = Status.PAID
    limit: int | None = 5
    code: int | str = "é\\"]"
    opened: date = date(2026, 1, 31)
    rates: Annotated[list[float], 3] = [0.5] * 3
    low: float = -0.0
    stock: dict[tuple[int, bool], list[timedelta]] = {(1, True): [timedelta(seconds=-2)]}
    def pay(self, cents: int, times: int = 2, tariff: Tariff = Tariff()) -> decimal.Decimal:
        return cents * times + tariff.fee
"""


def command(cluster, *arguments, given=None):
    options = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s", "--json"]
    done = subprocess.run([cluster.binary, *arguments, *options], input=given, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_nodes_the_model_and_clients_without_the_class_agree_on_defaults(load):
    module = load(SHOP)
    model = ringhold.testing.Cluster().actors(module.Shop)[1]
    model.pay(1)
    with ringhold.start(actors=[module.Shop], timeout=120) as cluster:
        assert cluster.actors("shop")[1].ask("Pay", cents=5).value == Decimal("10.30")
        message = json.dumps({"Pay": {"cents": 5, "tariff": {"tags": []}}})
        assert command(cluster, "actor", "ask", "shop", "2", message) == {"Decimal": {"value": "10.30"}}
        shop = cluster.actors(module.Shop)[1]
        assert (shop.tariff, shop.free) == (module.Tariff(), module.Tariff(0, set()))
        assert repr(shop.low) == "-0.0"
        for name in module.Shop.__annotations__:
            assert getattr(shop, name) == getattr(model, name) == getattr(module.Shop, name, module.Tariff()), name
        with pytest.raises(ringhold.MessageError, match="the frame has no `times`"):
            cluster.actors("shop").tell_many([1], "Pay", pd.DataFrame({"cents": [1], "tims": [1]}))


def test_a_record_whose_default_varies_is_no_initial_value(load):
    source = """
@dataclasses.dataclass
class Visit:
    at: datetime = dataclasses.field(default_factory=lambda: datetime.now(UTC))
class Page(ringhold.Actor):
    last: Visit
    def read(self) -> None: pass
"""
    with pytest.raises(ringhold.SourceError, match=r"the default of its `at` varies: write `Visit \| None`"):
        ringhold.start(actors=[load(source).Page])


def order(load, members, attributes, head="Order(ringhold.Actor)"):
    source = f"""
Status = enum.Enum("Status", {members!r})
class {head}:
    status: Status
    {attributes}
    def put(self, status: Status, total: int) -> None:
        self.status, self.total = status, total
"""
    module = load(source)
    return getattr(module, head.partition("(")[0]), module.Status


def test_a_deploy_is_decided_by_the_values_and_drops_only_those_that_do_not_fit(load):
    first, status = order(load, "NEW PAID HELD", "total: int")
    with ringhold.start(actors=[first], timeout=120) as cluster:
        for key, (name, total) in enumerate([("PAID", 7), ("HELD", 2**53 + 1), ("HELD", 9)]):
            cluster.actors(first)[key].put(status[name], total)

        def rows():
            with cluster.snapshot() as now:
                return [(row["total"], row["limit"]) for row in now.table("order", sort="_key")]

        with pytest.raises(
            ringhold.SourceError, match=r"(?s)2 actors of `order`.* in order [12].*--drop order\.status"
        ):
            cluster.deploy(order(load, "NEW PAID", "total: int")[0])
        with pytest.raises(
            ringhold.SourceError, match="1 actor of `order`: in order 1, `total` contains 9007199254740993"
        ):
            cluster.deploy(order(load, "NEW PAID HELD", "total: float")[0])
        other = ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120)
        with other, pytest.raises(ringhold.Error, match='name="order"'):
            other.deploy(order(load, "NEW PAID HELD", "total: int", "Sale(ringhold.Actor)")[0])

        sale, status = order(
            load, "NEW PAID", "total: int | None = 1; limit: int = 5", 'Sale(ringhold.Actor, name="order")'
        )
        sales = cluster.deploy(sale, drop=["order.status"])
        assert [sales[key].status for key in range(3)] == [status.PAID, status.NEW, status.NEW]
        assert rows() == [(7, 5), (2**53 + 1, 5), (9, 5)]

        cluster.deploy(order(load, "NEW PAID", "total: int; limit: int = 6")[0])[3].ask("put", "NEW", 0)
        assert rows() == [(7, 5), (2**53 + 1, 5), (9, 5), (0, 6)]


def test_the_plan_lists_who_can_fail_and_no_event_gets_an_invented_value(load, tmp_path):
    def account(fields, parameter):
        source = f"""
@ringhold.record
class Paid:
    {fields}
class Account(ringhold.Actor):
    def pay(self, {parameter}: int) -> None:
        self.emit(Paid({parameter}))
"""
        return load(source)

    old, grown, renamed = (
        account("cents: int", "cents"),
        account("cents: int; fee: int = 3", "cents"),
        account("amount: int = 0", "amount"),
    )
    with ringhold.start(actors=[old.Account], timeout=120) as cluster:
        cluster.actors(old.Account)[1].pay(500)
        with cluster.events(grown.Account, consumer="ledger", timeout=60) as events:
            assert [event.value for event in next(events)] == [grown.Paid(500, 3)]
        with cluster.events(renamed.Account, consumer="ledger", timeout=60) as events:
            assert [event.value.cents for event in next(events)] == [500]

        cluster.deploy(grown.Account)
        (tmp_path / "next.rs").write_text(translate([renamed.Account]).text)
        edits = ["--rename", "account.Paid.cents=amount", "--rename", "account.Pay.cents=amount"]
        [plan] = command(cluster, "deploy", "--check", tmp_path / "next.rs", *edits)["plan"]
        lists = ["broken_messages", "broken_json_messages", "broken_replies", "broken_events", "consumers"]
        assert [plan[name] for name in lists] == [[], ["Pay"], ["Paid"], ["Paid"], ["ledger"]]


def test_a_class_of_release_0_3_keeps_its_actors_clients_and_exports(load, tmp_path):
    def check(till):
        assert (till.name("a"), till.code(), till.recent()) == ("named", "T-1", [500])
        assert (till.summary(), till.label, till.limit) == ({"limit": 500, "open": True}, "a", 500)

    module = load(TILL)
    with ringhold.start(actors=STORED, timeout=120) as cluster:
        connected = ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120)
        with connected:
            check(connected.actors(module.Till)[1])
            command(cluster, "actor", "import", "-", "--type", "till", "--yes", given='{"_key": 2, "limit": null}')
            command(cluster, "actor", "export", "till", "--out", tmp_path / "export")
            tills = cluster.deploy(module.Till)
            assert (tills[1].label, tills[2].limit) == ("a", 500)
            check(connected.actors(module.Till)[1])
        check(tills[1])
        replies = [command(cluster, "actor", "ask", "till", "1", name) for name in ("Code", "Recent", "Summary")]
        assert [name for reply in replies for name in reply] == ["Text", "ListInt", "SummaryResult"]

    manifest = tmp_path / "export/export.json"
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"release": "0.3.0"}))
    with ringhold.start(actors=[module.Till], timeout=120) as cluster:
        assert command(cluster, "actor", "import", tmp_path / "export", "--yes")["created"] == 2
        tills = cluster.actors(module.Till)
        assert (tills[1].label, tills[2].limit) == ("a", 500)


def test_another_method_renames_no_reply(load):
    def labels(*results):
        methods = "".join(
            f"    def m{n}(self) -> {of}: raise ValueError\n" for n, of in reversed([*enumerate(results)])
        )
        return set(describe(load(f"class It(ringhold.Actor):\n{methods}").It).replies)

    assert labels("Annotated[deque[int], 2]", "list[str]") == {"M0Result", "ListText"}
    assert labels(
        "Annotated[deque[int], 2]", "list[str]", "Annotated[deque[int], 5]", "Annotated[list[str], ringhold.AtMost(2)]"
    ) == {
        "M0Result",
        "M2Result",
        "ListText",
    }


BUCKET = """
class Bucket(ringhold.Actor):
    tokens: float = 10
    prices: dict[str, int] = {"tea": 3}
    used: int
    def take(self, n: int) -> float:
        assert n >= 0
        self.tokens -= n
        self.prices["tea"] += n
        return self.tokens
"""


def test_defaults_survive_faults_loads_deploys_and_restarts(load, tmp_path):
    bucket, data_dir = load(BUCKET).Bucket, tmp_path / "data"
    with ringhold.start(actors=[bucket], data_dir=data_dir, timeout=120) as cluster:
        buckets = cluster.actors(bucket)
        with pytest.raises(ringhold.Fault):
            buckets[1].take(-1)
        assert (buckets[1].tokens, buckets[1].prices) == (10.0, {"tea": 3})
        assert (buckets[1].take(10), buckets[2].take(1), buckets[1].take(0)) == (0.0, 9.0, 0.0)

        (file := tmp_path / "rows.csv").write_text("_key,tokens,used\n3,0,1\n4,,2\n")
        options = ["--address", cluster.address, "--data-dir", data_dir, "--deadline", "60s", "--json"]
        command = [cluster.binary, "actor", "import", file, "--type", "bucket", "--yes", *options]
        assert "error" not in json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
        assert (buckets[3].take(0), buckets[4].take(0)) == (0.0, 10.0)

        buckets = cluster.deploy(load(BUCKET.replace("used: int", "used: int = 1").replace(" = 10", "")).Bucket)
        assert (buckets[1].used, buckets[4].tokens) == (0, 10.0)
        bucket = load(BUCKET.replace("= 10", "= 20\n    label: str = 'new'")).Bucket
        buckets = cluster.deploy(bucket)
        assert (buckets[1].take(0), buckets[1].label, buckets[2].label, buckets[5].take(0)) == (0.0, "new", "new", 20.0)
    with ringhold.start(actors=[bucket], data_dir=data_dir, timeout=120) as cluster:
        assert cluster.actors(bucket)[1].prices == {"tea": 13}
        rows = pa.table(cluster.snapshot().table(bucket, columns="tokens")).to_pylist()
        assert sorted(row["tokens"] for row in rows) == [0.0, 0.0, 9.0, 10.0, 20.0]
