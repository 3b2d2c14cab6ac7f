"""A batch does what its single messages do, whatever holds its columns."""

import array
import asyncio
import contextlib
import itertools
import math
import pickle
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Set
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import ringhold
from ringhold import _batch, _values

_starts = itertools.count(7 << 40, 1 << 24)


def fresh(rows):
    return np.arange(rows, dtype="u8") + next(_starts)


@pytest.fixture(scope="module")
def sampler(custom):
    return custom.actors("sampler").within(60)


@pytest.fixture(scope="module")
def counter(cluster):
    return cluster.actors("counter").within(60)


def unaligned(values):
    packed = np.zeros(len(values), [("pad", "u1"), ("value", values.dtype, values.shape[1:])])
    packed["value"] = values
    return packed["value"]


def forms(values, dtype, arrow):
    """Returns the same values in every container that can hold them."""
    whole = pa.array(values, arrow)
    made = {
        "list": values,
        "arrow": whole,
        "arrow slice": pa.array(values[-1:] * 3 + values, arrow)[3:],
        "arrow chunks": pa.chunked_array([whole[:1], whole[:0], whole[1:]]),
        "polars": pl.Series(whole),
        "polars slice": pl.Series(pa.concat_arrays([whole, whole]))[len(values) :],
        "pandas arrow": pd.Series(whole, dtype=pd.ArrowDtype(whole.type)),
    }
    # Among objects, pandas takes NaN for a missing value.
    if math.nan not in values:
        made["pandas objects"] = pd.Series(values, dtype=object)
    if dtype:
        plain = np.array(values, dtype)
        made["numpy"] = plain
        made["numpy backwards"] = plain[::-1].copy()[::-1]
        made["numpy strided"] = np.repeat(plain, 2, axis=0)[::2]
        made["numpy fortran"] = np.asfortranarray(plain)
        made["numpy unaligned"] = unaligned(plain)
        made["numpy big-endian"] = plain.astype(plain.dtype.newbyteorder(">"))
        if plain.ndim == 1:
            made["pandas"] = pd.Series(plain, index=range(len(plain), 0, -1))
    return made


UNSIGNED = {"a": 1, "b": 2, "c": 3, "d": 4}
SIGNED = {"e": -1, "f": -2, "g": -3, "h": -4}
FLOATS = {"single": 0.5, "double": 1.5}
OPTIONS = {"number": 7, "label": "x"}
ARRAYS = {"values": [1, 2, 3, 4], "grid": [[1, 2, 3], [4, 5, 6]]}
TEXTS = ["", "né ☃ 𝄞", "sixteen bytes ok", "short"]
DAYS = pd.period_range("2020", periods=2, freq="D")
GRIDS = [[[row, 1, 2], [3, 4, 255]] for row in range(2)]


def limits(dtype):
    return [int(np.iinfo(dtype).min), 1, int(np.iinfo(dtype).max)], dtype, pa.from_numpy_dtype(np.dtype(dtype))


@pytest.mark.parametrize(
    ("message", "others", "field", "values", "dtype", "arrow"),
    [
        *[("SetUnsigned", UNSIGNED, field, *limits(f"u{1 << at}")) for at, field in enumerate(UNSIGNED)],
        *[("SetSigned", SIGNED, field, *limits(f"i{1 << at}")) for at, field in enumerate(SIGNED)],
        ("SetUnsigned", UNSIGNED, "a", [0, 255], "i8", pa.int64()),
        ("SetSigned", SIGNED, "h", *limits("i1")),
        ("SetFloats", FLOATS, "single", [0.1, -0.0, math.inf, math.nan], "f8", pa.float64()),
        ("SetFloats", FLOATS, "double", [0.5, -math.inf, math.nan], "f4", pa.float32()),
        ("SetFloats", FLOATS, "double", [0.5, -2.0], "f2", pa.float16()),
        ("SetFloats", FLOATS, "double", [1, -(2**40)], "i8", pa.int64()),
        ("SetFlag", {}, "flag", [True, False, False, True] * 3, "?", pa.bool_()),
        ("SetText", {}, "text", TEXTS, "U", pa.string()),
        ("SetText", {}, "text", TEXTS, "U40", pa.large_string()),
        ("SetText", {}, "text", TEXTS, None, pa.string_view()),
        ("SetText", {}, "text", TEXTS * 2, None, pa.dictionary(pa.int8(), pa.string())),
        ("SetOptions", OPTIONS, "number", [0, None, 5] * 4, None, pa.int64()),
        ("SetOptions", OPTIONS, "number", [None, None], None, pa.null()),
        ("SetOptions", OPTIONS, "label", ["", None, "label"], None, pa.string()),
        ("SetArrays", ARRAYS, "values", [[row, -1, 2, 3] for row in range(4)], "i8", pa.list_(pa.int64(), 4)),
        ("SetArrays", ARRAYS, "values", [[1, 2, 3, 4], [5, 6, 7, 8]], "i2", pa.list_(pa.int16())),
        ("SetArrays", ARRAYS, "grid", GRIDS, "u2", pa.large_list(pa.list_(pa.uint8(), 3))),
        ("SetEnums", {"shape": {"Circle": {"radius": 2}}}, "colour", ["Blue", "Red"], "U", pa.string()),
        ("SetLine", {}, "line", [{"from": {"x": x, "y": 1}, "to": {"x": 2, "y": 3}} for x in (1, 2)], None, None),
    ],
)
def test_every_container_gives_the_replies_of_single_messages(sampler, message, others, field, values, dtype, arrow):
    singly = [repr(sampler[int(fresh(1)[0])].ask(message, **{**others, field: value})) for value in values]
    for form, column in forms(values, dtype, arrow).items():
        replies = sampler.ask_many(fresh(len(values)), message, **{**others, field: column})
        assert [repr(reply) for reply in replies] == singly, form


@pytest.mark.parametrize(
    "number",
    [
        pd.Series([3, None]),
        pd.Series([3, None], dtype="Int64"),
        pd.Series([3, pd.NA], dtype=object),
        pd.Series([3, None], dtype="category"),
        np.ma.array([3, 4], mask=[False, True]),
    ],
)
def test_missing_values_are_none(sampler, number):
    replies = sampler.ask_many(fresh(2), "SetOptions", number=number, label=pd.Series([None, "b"]))
    assert [(reply.number, reply.label) for reply in replies] == [(3, None), (None, "b")]


def test_rows_of_a_frame_are_accepted_as_single_values(sampler):
    for number in (pd.Series([3, None]), pd.Series([3, None], dtype="Int64")):
        rows = pd.DataFrame({"number": number, "label": [None, "b"]}).itertuples(index=False)
        replies = [sampler["b-rows"].ask("SetOptions", **row._asdict()) for row in rows]
        assert [(reply.number, reply.label) for reply in replies] == [(3, None), (None, "b")]


@pytest.mark.parametrize(
    "column",
    [
        np.ma.array([1.0, 2.0]),
        np.array([1, 2], ">f8"),
        np.array([1, 2], "f2"),
        pd.arrays.SparseArray([1.0, 2.0]),
        pa.array([1, 2], pa.decimal128(38, 0)),
        pa.array([Decimal("1.00"), Decimal("2.00")], pa.decimal128(9, 2)),
        pa.array([1, 2], pa.decimal256(40, 0)),
        [1.0, Decimal(2)],
    ],
)
def test_whole_numbers_of_any_type_are_integers(sampler, column):
    assert [reply.recent for reply in sampler.ask_many(fresh(2), "Push", value=column)] == [[1], [2]]


def test_a_chunked_array_with_a_schema_is_a_column(sampler):
    class Chunked:
        """Has the methods of `nanoarrow.Array`."""

        schema = None

        def __arrow_c_array__(self, requested_schema=None):
            raise ValueError("it has several chunks")

        def __arrow_c_stream__(self, requested_schema=None):
            return pa.chunked_array([[1], [2]]).__arrow_c_stream__()

    assert [reply.recent for reply in sampler.ask_many(fresh(2), "Push", value=Chunked())] == [[1], [2]]


class Bag(Set):
    """A set that is not built in."""

    def __init__(self, items):
        self.items = set(items)

    def __contains__(self, item):
        return item in self.items

    def __iter__(self):
        return iter(self.items)

    def __len__(self):
        return len(self.items)


def counts(counter, keys):
    return [reply.count for reply in counter.ask_many(keys, "Read")]


@pytest.mark.parametrize("unordered", [set, frozenset, Bag, lambda items: iter(set(items))])
def test_a_set_is_refused_wherever_its_order_matters(cluster, counter, unordered):
    keys = fresh(2).tolist()
    with cluster.producer(f"sets-{keys[0]}") as producer:
        produced, by_name = producer.actors("counter"), ringhold.column("id")
        for says, send in [
            ("`keys`.*`Add.amount`", lambda: counter.tell_many(unordered(keys), "Add", amount=[10, 20])),
            ("`keys`.*`Add.amount`", lambda: counter.tell_many(unordered(keys), "Add", pa.table({"amount": [1, 2]}))),
            (
                "`keys`.*`Add.amount`",
                lambda: counter.tell_many(by_name, "Add", {"id": unordered(keys), "amount": [1, 2]}),
            ),
            ("`keys`.*replies", lambda: counter.ask_many(unordered(keys), "Add", amount=10)),
            ("`keys`.*same offset", lambda: produced.tell_many(unordered(keys), "Add", amount=10)),
            ("`offsets`", lambda: produced.at(unordered([1, 2])).tell_many(keys, "Add", amount=10)),
            ("`text`.*`hashed`", lambda: ringhold.hashed(unordered("ab"))),
        ]:
            with pytest.raises(ringhold.MessageError, match=f"cannot use a set as {says}.*Pass a list"):
                send()
    with pytest.raises(ringhold.MessageError, match="Add.amount"):
        counter.tell_many(keys, "Add", amount=unordered([10, 20]))
    counter.tell_many(unordered(keys), "Add", amount=1)
    assert counts(counter, keys) == [1, 1]


def test_a_list_that_is_one_value_needs_no_order_of_the_keys(sampler):
    keys = fresh(4).tolist()
    sampler.tell_many(set(keys), "SetArrays", **ARRAYS)
    with pytest.raises(ringhold.MessageError, match="a set as `keys`.*`SetArrays.grid`"):
        sampler.tell_many(set(keys), "SetArrays", values=ARRAYS["values"], grid=GRIDS * 2)


def test_pandas_columns_with_different_indexes_are_refused(cluster, counter):
    staff = pd.DataFrame({"id": fresh(3), "email": ["a@x", "b@x", "c@x"], "amount": [9, 1, 5], "offset": [1, 2, 3]})
    ranked, by_id = staff.sort_values("amount"), staff.set_index("id")
    with cluster.producer(f"indexes-{staff.id[0]}") as producer:
        produced = producer.actors("counter")
        for send in (counter.tell_many, counter.ask_many, produced.tell_many):
            for keys, frame, fields in [
                (staff.id, None, {"amount": ranked.amount}),
                (staff.id, ranked, {}),
                (staff.id[:2], None, {"amount": staff.amount[1:]}),
                (ringhold.hashed(staff.email), ranked, {}),
                (ringhold.column("id"), {"id": staff.id, "amount": ranked.amount}, {}),
                (ringhold.hashed(ringhold.column("email")), staff, {"amount": ranked.amount}),
                (by_id.index, by_id.sort_values("amount"), {}),
            ]:
                with pytest.raises(ringhold.MessageError, match="indexes differ.*to_numpy") as raised:
                    send(keys, "Add", frame, **fields)
                assert "`keys`" in str(raised.value) and "`Add.amount`" in str(raised.value)
        with pytest.raises(ringhold.MessageError, match="`keys` and `offsets`"):
            produced.at(staff.offset).tell_many(ranked.id, "Add", ranked)
    assert counts(counter, staff.id) == [0, 0, 0]


def test_columns_that_line_up_are_sent(cluster, counter):
    staff = pd.DataFrame({"id": fresh(3), "amount": [9, 1, 5]})
    ranked, by_id = staff.sort_values("amount"), staff.set_index("id").amount
    pairs = [
        (ranked.id, staff.sort_values("amount").amount),
        (staff.id, ranked.amount.reindex(staff.index)),
        (ranked.id, ranked.amount.to_numpy()),
        (ranked.id.tolist(), ranked.amount),
        (by_id.index, by_id),
        (pd.Index(ranked.id), ranked.amount),
        (by_id.to_dict().keys(), staff.amount),
        (staff.id.to_dict().values(), staff.amount),
    ]
    for keys, amounts in pairs:
        counter.tell_many(keys, "Add", amount=amounts)
    with cluster.producer(f"aligned-{staff.id[0]}") as producer:
        producer.actors("counter").at(pd.Series([4, 5, 6], ranked.index)).tell_many(ranked.id, "Add", ranked)
    assert counts(counter, staff.id) == (staff.amount * (len(pairs) + 1)).tolist()


def test_hashed_keys_keep_an_index_only_while_they_exist():
    emails = pd.Series(["a@x", "b@x"], index=[5, 3])
    index, keys = weakref.ref(emails.index), ringhold.hashed(emails)
    assert type(keys) is np.ndarray
    del emails, keys
    assert index() is None


def test_the_columns_of_a_class_are_checked_although_they_are_converted(load):
    shop = load("""
class Shop(ringhold.Actor):
    tags: set[int]
    def sell(self, price: decimal.Decimal, tags: Annotated[set[int], 4], count: int = 1) -> None:
        self.tags = set(tags)
""").Shop
    sales = pd.DataFrame({"price": [Decimal(2), Decimal(1)], "tags": [{1}, {2, 3}], "count": [1, 2]})
    ranked = sales.sort_values("price")
    with ringhold.start(actors=shop, timeout=120) as cluster:
        shops = cluster.actors(shop)
        with pytest.raises(ringhold.MessageError, match="`Sell.price` and `Sell.tags`"):
            shops.tell_many([1, 2], "sell", price=sales.price, tags=ranked.tags)
        shops.tell_many({1, 2}, "sell", price=Decimal(1), tags={7, 8})
        shops.ask_many([3, 4], "sell", price=ranked.price, tags=ranked.tags, count=ranked["count"])
        assert [shops[key].tags for key in (1, 2, 3, 4)] == [{7, 8}, {7, 8}, {2, 3}, {1}]


def test_a_column_of_nested_collections_is_told_from_one_value(load):
    shelf = load("""
class Shelf(ringhold.Actor):
    def groups(self, value: list[set[int]]) -> list[set[int]]:
        return value
    def index(self, value: Annotated[dict[int, set[int]], 2]) -> Annotated[dict[int, set[int]], 2]:
        return value
    def prices(self, value: list[decimal.Decimal] | None) -> list[decimal.Decimal] | None:
        return value
""").Shelf
    with ringhold.start(actors=shelf, timeout=120) as cluster:
        shelves = cluster.actors(shelf)
        for message, column in [
            ("groups", [[], [{1}]]),
            ("groups", [[], []]),
            ("index", [{}, {1: {2}}]),
            ("prices", [None, [Decimal(1)]]),
        ]:
            assert list(shelves.ask_many([1, 2], message, value=column)) == column
            assert list(shelves.ask_many([1, 2], message, value=column[1])) == [column[1]] * 2
        assert len(shelves.ask_many([], "index", value=[])) == 0


def test_asyncio_refuses_rows_that_may_not_line_up(cluster):
    keys, amounts = pd.Series(fresh(2)), pd.Series([1, 2], index=[1, 0])

    async def main():
        async with (
            await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected,
            await connected.producer(f"awaited-{keys[0]}") as producer,
        ):
            counter, produced = await connected.actors("counter"), await producer.actors("counter")
            for says, send, given, amount in [
                ("indexes differ", counter.tell_many, keys, amounts),
                ("indexes differ", counter.ask_many, keys, amounts),
                ("indexes differ", produced.at(amounts).tell_many, keys, 1),
                ("no order", counter.tell_many, set(keys), [1, 2]),
                ("no order", counter.ask_many, set(keys), 1),
                ("no order", produced.tell_many, set(keys), 1),
            ]:
                with pytest.raises(ringhold.MessageError, match=says):
                    await send(given, "Add", amount=amount)

    asyncio.run(main())


@pytest.mark.parametrize("source", ["reader", "relation", "lazy frame", "parquet"])
def test_files_queries_and_streams_are_frames(counter, source, tmp_path):
    table = pa.table({"id": [f"{source}-{row}@example.com" for row in range(3)], "paid": [5, 6, 7]})
    pq.write_table(table, tmp_path / "paid.parquet")
    database = duckdb.connect()
    database.register("payments", table)
    make = {
        "reader": table.to_reader,
        "relation": lambda: database.sql("SELECT id, sum(paid) AS paid FROM payments GROUP BY id"),
        "lazy frame": pl.DataFrame(table).lazy,
        "parquet": lambda: tmp_path / "paid.parquet",
    }[source]
    keys = ringhold.hashed(ringhold.column("id"))
    with pytest.raises(ringhold.MessageError, match="no column `payed`; its columns: id, paid"):
        counter.tell_many(keys, "Add", make(), amount=ringhold.column("payed"))
    counter.tell_many(keys, "Add", make(), amount=ringhold.column("paid"))
    assert [reply.count for reply in counter.ask_many(ringhold.hashed(table["id"]), "Read")] == [5, 6, 7]


def test_lists_hold_what_arrays_cannot(sampler):
    keys = fresh(2)
    assert [reply.pair for reply in sampler.ask_many(keys, "SetPair", pair=[(1, 2.5), (3, 4.5)])] == [
        (1, 2.5),
        (3, 4.5),
    ]
    assert [reply.pair for reply in sampler.ask_many(keys, "SetPair", pair=(1, 2.5))] == [(1, 2.5)] * 2
    friends = [sampler["ada"], sampler[5]]
    assert [reply.friend for reply in sampler.ask_many(keys, "SetFriend", friend=friends)] == [f.id for f in friends]
    assert sampler.ask_many(keys, "SetText", text=np.array([b"a", "é".encode()]))[1].text == "é"


def test_a_nan_has_one_pattern(sampler):
    odd = np.array([0xFFF8_0000_0000_0001], "u8").view("f8")
    floats = sampler.ask_many(fresh(1), "SetFloats", single=odd, double=odd).array("Floats")
    assert (floats["single"].view("u4")[0], floats["double"].view("u8")[0]) == (0x7FC0_0000, 0x7FF8 << 48)


def test_keys_name_the_same_actors_in_every_container(counter):
    numbers, names = fresh(3).tolist(), ["batch-é", "b8 bytes", "b"]
    more = [range(numbers[0], numbers[0] + 3), tuple(numbers), iter(numbers), array.array("q", numbers)]
    more += [pd.Index(numbers), np.array(numbers, "f8"), pd.arrays.SparseArray(numbers)]
    encoded = [np.array([name.encode() for name in names], "S8"), pl.Series(names, dtype=pl.Categorical)]
    for keys, columns in (
        (numbers, [*forms(numbers, "i8", pa.uint64()).values(), *more]),
        (names, [*forms(names, "U", pa.string()).values(), *encoded]),
    ):
        for column in columns:
            counter.tell_many(column, "Add", amount=range(1, 4))
        assert [counter[key].ask("Read").count for key in keys] == [len(columns) * amount for amount in (1, 2, 3)]


def test_hashed_takes_a_column():
    texts = ["ada@example.com", "", "né" * 50]
    for form, column in forms(texts, "U", pa.string()).items():
        assert ringhold.hashed(column).tolist() == [ringhold.hashed(text) for text in texts], form
    for column in (np.array([b"ab", b"cd"], object), pa.array([b"ab", b"cd"], pa.binary(2))):
        assert ringhold.hashed(column).tolist() == [ringhold.hashed("ab"), ringhold.hashed("cd")]
    for column in (["a", None], pa.array(["a", None])):
        with pytest.raises(ringhold.MessageError, match="row 1"):
            ringhold.hashed(column)


@pytest.mark.parametrize("make", [dict, pd.DataFrame, pl.DataFrame, pa.table, pa.record_batch, "records"])
def test_a_frame_supplies_the_fields_that_are_not_named(sampler, make):
    fields = ["from", "class", "key", "keys", "timeout", "message", "cls", "kind"]
    columns = {"id": fresh(2), **{name: [at, at + 10] for at, name in enumerate(fields)}}
    frame = pd.DataFrame(columns).to_records() if make == "records" else make(columns)
    replies = sampler.ask_many(frame["id"], "SetAwkward", frame, keys=99, class_=[5, 6])
    assert replies.array("Awkward").tolist() == [(0, 5, 2, 99, 4, 5, 6, 7), (10, 6, 12, 99, 14, 15, 16, 17)]
    if make not in (dict, "records"):
        with pytest.raises(TypeError, match="one column"):
            sampler.tell_many(frame, "Ignore")


@pytest.mark.parametrize(
    ("message", "fields", "path", "row", "says"),
    [
        ("SetUnsigned", {**UNSIGNED, "a": np.array([1, 256])}, "SetUnsigned.a", 1, "0 to 255"),
        ("SetUnsigned", {**UNSIGNED, "a": [1, 256]}, "SetUnsigned.a", 1, "0 to 255"),
        ("SetUnsigned", {**UNSIGNED, "a": 256}, "SetUnsigned.a", None, "0 to 255"),
        ("SetUnsigned", {**UNSIGNED, "d": range(0, -2, -1)}, "SetUnsigned.d", 1, "-1"),
        ("SetSigned", {**SIGNED, "h": np.array([0, 2**63], "u8")}, "SetSigned.h", 1, "i64"),
        ("Push", {"value": np.array([1, 1.5])}, "Push.value", 1, "whole"),
        ("Push", {"value": pa.array([Decimal("1.0"), Decimal("1.5")])}, "Push.value", 1, "whole"),
        ("Push", {"value": np.array([1, 2049], "f2")}, "Push.value", 1, "whole"),
        ("Push", {"value": pd.Series([1, None])}, "Push.value", 1, "NaN"),
        ("Push", {"value": pl.Series([1, None])}, "Push.value", 1, "null"),
        ("Push", {"value": np.ma.array([1, 2], mask=[0, 1])}, "Push.value", 1, "None"),
        ("Push", {"value": np.array([True, False])}, "Push.value", 0, "u32"),
        ("Push", {"value": np.array([1, 2], "M8[ns]")}, "Push.value", 0, "u32"),
        ("Push", {"value": np.array([1, 2], "m8[ns]")}, "Push.value", 0, "u32"),
        ("Push", {"value": DAYS}, "Push.value", 0, "Period"),
        ("Push", {"value": DAYS.astype("category")}, "Push.value", 0, "Period"),
        ("SetArrays", {**ARRAYS, "values": [pd.DataFrame(np.eye(4))] * 2}, "SetArrays.values", 0, "a sequence"),
        ("Push", {"value": np.array([1, 2**24 + 1], "f4")}, "Push.value", 1, "rounded"),
        ("Push", {"value": np.ones((2, 2), "u4")}, "Push.value", 0, "list of 2"),
        ("Push", {"value": np.arange(3)}, "Push.value", None, "3 rows"),
        ("Push", {"valeu": np.arange(2)}, "Push", None, "did you mean `value`"),
        ("Psuh", {"value": np.arange(2)}, "", None, "did you mean `Push`"),
        ("SetUnsigned", {**UNSIGNED, "d": np.array([1, 2.0**53])}, "SetUnsigned.d", 1, "rounded"),
        ("SetFloats", {**FLOATS, "single": np.array([1, 1e39])}, "SetFloats.single", 1, "too large"),
        ("SetText", {"text": np.array(["a", "é" * 9])}, "SetText.text", 1, "18 bytes"),
        ("SetText", {"text": np.array([b"a", b"\xff"])}, "SetText.text", 1, "UTF-8"),
        ("SetText", {"text": np.array(["a", "\ud800"])}, "SetText.text", 1, "UTF-8"),
        ("SetText", {"text": pa.array(["a", "b\0"])}, "SetText.text", 1, "zero byte"),
        ("SetArrays", {**ARRAYS, "values": np.zeros((2, 3))}, "SetArrays.values", 0, "list of 3"),
        ("SetArrays", {**ARRAYS, "grid": np.array(GRIDS) + [[[0]], [[1]]]}, "SetArrays.grid[1][2]", 1, "256"),
    ],
)
def test_a_wrong_value_is_named_and_nothing_is_sent(custom, sampler, message, fields, path, row, says):
    keys = fresh(2)
    for send in (sampler.tell_many, sampler.ask_many):
        with pytest.raises(ringhold.MessageError, match=says) as raised:
            send(keys, message, **fields)
        assert (raised.value.path, raised.value.row) == (path, row)
        assert raised.value.expected
    custom.flush()
    with pytest.raises(ringhold.NoActor):
        sampler[int(keys[0])].state()


@pytest.mark.parametrize(
    ("keys", "says"),
    [
        (np.array([1, -1]), "-1"),
        ([1, -1], "-1"),
        (pa.array([1, None]), "null"),
        (np.array(["a", ""]), "1 to 8 bytes"),
        (np.array(["a", "nine byte"]), "ringhold.hashed"),
        (["a", "nine byte"], "ringhold.hashed"),
    ],
)
def test_a_wrong_key_is_named(counter, keys, says):
    with pytest.raises(ringhold.MessageError, match=says) as raised:
        counter.tell_many(keys, "Read")
    assert (raised.value.path, raised.value.row) == ("keys", 1)


def test_columns_are_told_from_what_resembles_them(counter):
    with pytest.raises(ringhold.MessageError, match="expected a key"):
        counter.tell_many(bytearray(b"bob"), "Read")
    with pytest.raises(TypeError, match="one column"):
        counter.tell_many(pa.table({"key": fresh(2)}).to_reader(), "Read")
    assert _batch.column_of(_values.classes["\nGrid\nrows\ncolumns"](2, 3)) is None


def test_a_batch_whose_result_cannot_fit_in_memory_raises(counter):
    with pytest.raises(MemoryError, match="smaller batches"):
        counter.ask_many(range(1 << 60), "Read")
    with pytest.raises(ringhold.MessageError, match="row 0"):
        ringhold.hashed(range(1 << 60))


def test_an_offset_outside_of_its_array_is_refused(sampler):
    offsets = np.array([0, 1, 2], "i4")
    texts = pa.Array.from_buffers(pa.string(), 2, [None, pa.py_buffer(offsets), pa.py_buffer(b"ab")])
    offsets[1] = 1 << 30
    with pytest.raises(ringhold.MessageError, match="outside"):
        sampler.tell_many(fresh(2), "SetText", text=texts)


def test_large_batches_arrive_once_and_in_order(counter):
    keys, amounts = fresh(1_000), np.arange(60_000)
    counter.tell_many(np.tile(keys, 60), "Add", amount=amounts)
    counts = counter.ask_many(np.tile(keys, 10), "Read").array("Count")["count"]
    assert (counts == np.tile(amounts.reshape(60, -1).sum(axis=0), 10)).all()
    added = counter.ask_many(int(fresh(1)[0]), "Add", amount=amounts[:10_000])
    assert (added.array(counter.Count)["count"] == amounts[:10_000].cumsum()).all()


def test_replies_keep_their_rows_among_errors_and_other_kinds(sampler):
    replies = sampler.ask_many(fresh(3), "Divide", by=[10, 0, 500], errors="keep")
    assert (len(replies), replies.kind.tolist()) == (3, ["Quotient", "", "Quotient"])
    assert (replies[0], replies[-1]) == (sampler.Quotient(100), sampler.Quotient(2))
    assert list(replies.errors) == [1] and isinstance(replies.errors[1], ringhold.Fault)
    assert repr(replies) == "<Replies: 2 Quotient, 1 failed>"
    with pytest.raises(ringhold.Fault, match="`sampler`"):
        replies[1]
    with pytest.raises(IndexError):
        replies[3]
    with pytest.raises(ringhold.MessageError, match="Quotient"):
        replies.array("Quotent")
    values = replies.array("Quotient")["value"]
    assert np.shares_memory(values, replies.array("Quotient")) and not values.flags.writeable
    assert replies.array("Counted")["count"].tolist() == [0, 0, 0]
    del replies
    assert values.tolist() == [100, 0, 2]

    words = sampler.ask_many(int(fresh(1)[0]), "Count", word=list("abcdea"))
    assert words.kind.tolist() == ["Counted"] * 4 + ["Full", "Counted"]
    assert words.array("Counted")["count"].tolist() == [1, 1, 1, 1, 0, 2]

    none = sampler.ask_many([], "Divide", by=pa.chunked_array([], pa.int8()))
    assert (len(none), none.errors, len(none.kind), len(none.array("Quotient"))) == (0, {}, 0, 0)


def test_replies_can_be_sliced_pickled_and_read_as_a_table(sampler):
    replies = sampler.ask_many(fresh(4), "Divide", by=[10, 0, 500, 1], errors="keep")
    for part in (
        replies[:0:-1],
        pickle.loads(pickle.dumps(replies))[:0:-1],
        pickle.loads(pickle.dumps(replies[:0:-1])),
    ):
        assert (part.kind.tolist(), part[0], list(part.errors)) == (["Quotient", "Quotient", ""], replies[3], [2])
        with pytest.raises(ringhold.Fault):
            part[2]
    assert len(replies[9:]) == 0 and pickle.loads(pickle.dumps(sampler.Quotient)) is sampler.Quotient

    pa.table(replies).validate(full=True)
    columns = pl.DataFrame(replies).select("_kind", "value", "count").to_dict(as_series=False)
    assert columns == {
        "_kind": ["Quotient", None, *["Quotient"] * 2],
        "value": [100, None, 2, 1000],
        "count": [None] * 4,
    }


def test_arrays_of_replies_show_nested_values(sampler):
    def fields(kind, message, **given):
        return sampler.ask_many(fresh(2), message, **given).array(kind)

    options = fields("Options", "SetOptions", number=[None, 4], label="hi")
    assert options.tolist() == [((False, 0), (True, b"hi")), ((True, 4), (True, b"hi"))]
    assert fields("Arrays", "SetArrays", values=np.arange(4), grid=GRIDS)["grid"].tolist() == GRIDS
    enums = fields("Enums", "SetEnums", colour=["Red", "Blue"], shape={"Circle": {"radius": 2}})
    assert (enums["colour"]["kind"].tolist(), enums["shape"]["Circle"]["radius"].tolist()) == ([0, 2], [2, 2])
    assert fields("Friend", "SetFriend", friend=sampler[9])["friend"]["key"].tolist() == [9, 9]


def test_ctrl_c_stops_a_batch_after_its_first_rows(custom, sampler):
    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored if a shell runs this in the background
    key = next(_starts)
    column = np.broadcast_to(np.uint64(key), 1 << 40)

    def interrupt():
        # This runs only if the batch leaves the interpreter free.
        while 1 not in sampler[key].ask("Push", value=0).recent:
            pass
        signal.raise_signal(signal.SIGINT)

    thread = threading.Thread(target=interrupt)
    with pytest.raises(KeyboardInterrupt):
        thread.start()
        sampler.tell_many(column, "Push", value=1)
    thread.join()
    custom.flush()
    assert sampler.ask_many(column[:3], "Push", value=[4, 5, 6])[2].recent == [4, 5, 6]


@pytest.mark.parametrize(("send", "rows"), [("tell_many", 1 << 40), ("ask_many", 1 << 24)])
def test_closing_stops_the_batch_of_another_thread_and_delivers_what_it_has_sent(cluster, counter, send, rows):
    key = next(_starts)
    with (
        ThreadPoolExecutor() as pool,
        ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as other,
    ):
        keys = np.broadcast_to(np.uint64(key), rows)
        options = {"errors": "keep"} if send == "ask_many" else {}
        batch = pool.submit(getattr(other.actors("counter"), send), keys, "Add", amount=1, **options)
        while counter[key].ask("Read").count == 0:
            assert not batch.done()
    cluster.settle(60)
    count = counter[key].ask("Read").count
    with pytest.raises(ringhold.Error, match="was closed") as raised:
        batch.result()[count]
    if send == "tell_many":
        assert raised.value.sent == count
    else:
        with contextlib.suppress(ringhold.Unreachable):
            assert batch.result()[count - 1].count == count


def test_a_batch_to_a_dead_node_says_how_far_it_came():
    with ringhold.start() as local:
        clients = [ringhold.connect(local.address, data_dir=local.data_dir, timeout=60, stuck_after=0.2) for _ in "ab"]
        asked, told = (client.actors("counter") for client in clients)
        local.nodes[0].kill()

        with pytest.raises(ringhold.Deadline, match="20,000 of 20,000 rows failed") as raised:
            asked.within(0.05).ask_many(range(20_000), "Read")
        assert not raised.value.retry_safe and pickle.loads(pickle.dumps(raised.value)).row == 0
        errors = raised.value.replies.errors
        assert list(errors) == list(range(20_000))
        assert [kind for kind, _ in itertools.groupby(map(type, errors.values()))] == [
            ringhold.Deadline,
            ringhold.Unreachable,
        ]

        with pytest.raises(ringhold.Unreachable) as raised:
            told.tell_many(np.broadcast_to(np.uint64(1), 1 << 40), "Read")
        assert raised.value.sent > 0
        for client in clients:
            with contextlib.suppress(ringhold.Error):
                client.close()


def test_asyncio_has_the_same_batches(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected:
            counter, keys = await connected.actors("counter"), fresh(100)
            await asyncio.gather(*(counter.tell_many(keys, "Add", amount=range(100)) for _ in range(3)))
            with pytest.raises(ringhold.MessageError):
                await counter.tell_many(keys, "Add", amount=np.full(100, 0.5))
            return await counter.ask_many(keys, "Read")

    assert asyncio.run(main()).array("Count")["count"].tolist() == list(range(0, 300, 3))


@pytest.mark.parametrize(
    ("missing", "column"),
    [
        ("numpy pyarrow", "['p', 'q']"),
        ("numpy pyarrow", "__import__('polars').Series(['p', 'q'])"),
        ("pyarrow", "__import__('pandas').Series(['p', 'q'], dtype='string')"),
    ],
)
def test_no_other_library_is_needed(cluster, missing, column):
    program = f"""
import sys
class Missing:
    def find_spec(name, *_):
        if name in {missing.split()}:
            raise ModuleNotFoundError(name=name)
sys.meta_path.insert(0, Missing)
import ringhold
with ringhold.connect({cluster.address!r}, data_dir={str(cluster.data_dir)!r}, timeout=60) as cluster:
    keys = ringhold.hashed({column})
    assert list(keys) == [ringhold.hashed("p"), ringhold.hashed("q")]
    assert [reply.count for reply in cluster.actors("counter").ask_many(keys, "Add", amount=0)] == [0, 0]
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=120)
