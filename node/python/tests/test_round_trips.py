"""Random values of every type that a class can declare arrive unchanged through every way into and out of a cluster.

RINGHOLD_PROGRAM_SEED selects other values.
"""

import dataclasses
import enum
import importlib
import itertools
import json
import math
import operator
import random
import re
import struct
import subprocess
import sys
import uuid
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import pyarrow as pa
import pytest
from test_http import serving
from test_same_results import SEED

import ringhold
from ringhold._schema import types as t
from ringhold._schema.classes import describe

ROWS = 40
HINTS = {
    **{name: f"ringhold.{name}" for name in ("i8", "i16", "i32", "u8", "u16", "u32", "u64")},
    "whole": "int",
    "real": "float",
    "flag": "bool",
    "text": "Text",
    "price": "Decimal",
    "day": "date",
    "moment": "datetime",
    "span": "timedelta",
    "token": "UUID | None",
    "colour": "Colour",
    "maybe_whole": "int | None",
    "maybe_real": "float | None",
    "maybe_text": "Text | None",
    "maybe_price": "Decimal | None",
    "maybe_day": "date | None",
    "maybe_colour": "Colour | None",
    "maybe_list": "Annotated[list[int], AtMost(3)] | None",
    "scalar": "int | Text | bool | None",
    "shape": "Point | Line | Empty | None",
    "point": "Point",
    "line": "Line",
    "pair": "tuple[ringhold.i16, Text, float]",
    "fixed": "Annotated[list[float], 2]",
    "texts": "Annotated[list[Text | None], AtMost(3)]",
    "prices": "Annotated[list[Decimal], AtMost(3)]",
    "grid": "Annotated[list[Annotated[list[ringhold.u8], AtMost(3)]], AtMost(3)]",
    "recent": "Annotated[deque[Point], 3]",
    "days": "Annotated[set[date], 3]",
    "tags": "Annotated[set[Text], 3]",
    "totals": "Annotated[dict[Text, Decimal], 3]",
    "spans": "Annotated[dict[int, timedelta], 3]",
    "cells": "Annotated[dict[tuple[ringhold.i8, Colour], Annotated[set[int], 3]], 3]",
}
PRELUDE = """
import enum, ringhold
from collections import deque
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, NamedTuple
from uuid import UUID
from ringhold import AtMost
Text = Annotated[str, 24]
class Colour(enum.Enum):
    RED = 1
    NA = 2
class Point(NamedTuple):
    x: ringhold.i32
    y: float
@dataclass
class Line:
    start: Point
    label: Text | None
    at: datetime
@dataclass
class Empty:
    pass
"""
PIECES = [
    *"\"',;|\t\n\r \\=+-@a7é☃𝄞\u00a0\ufeff",
    "\r\n",
    "''",
    "NA",
    "NULL",
    "\\N",
    "null",
    "true",
    "1.5",
    "{}",
    "Total",
]
FLOATS = [0.0, -0.0, math.nan, math.inf, -math.inf, 5e-324, sys.float_info.max, 1.234, 1e16, 2.0**53 + 2, 0.1 + 0.2]


def source():
    """Returns a module whose class stores, emits and returns each type."""
    events = "".join(f"@dataclass\nclass Got{t.camel_case(name)}:\n    value: {HINTS[name]}\n" for name in HINTS)
    state = "".join(f"    {name}: {hint}\n" for name, hint in HINTS.items())
    methods = "".join(
        f"    def put_{name}(self, value: {hint}) -> {hint}:\n"
        f"        self.emit(Got{t.camel_case(name)}(value))\n"
        f"        self.{name} = value\n"
        f"        return self.{name}\n"
        for name, hint in HINTS.items()
    )
    return f"{PRELUDE}{events}class Box(ringhold.Actor):\n{state}{methods}"


def draw(rng, of):
    def among(low, high):
        return rng.choice([low, high, max(low, min(high, rng.randint(-2000, 2000))), rng.randint(low, high)])

    match of:
        case t.Int():
            return among(of.range[0], of.range[-1])
        case t.FLOAT:
            return rng.choice([rng.choice(FLOATS), round(rng.uniform(-9, 9), 3), *struct.unpack("d", rng.randbytes(8))])
        case t.BOOL:
            return rng.random() < 0.5
        case t.Text(size):
            text = "".join(rng.choices(PIECES, k=rng.choice([0, 1, 1, 2, 3, size])))
            return text.encode()[:size].decode(errors="ignore")
        case t.DECIMAL:
            # A column of Arrow holds 28 digits before the point and 10 after it.
            return Decimal(among(1 - 10**28, 10**28 - 1)).scaleb(-rng.choice([0, 2, 3, 10]))
        case t.DATE:
            return date.fromordinal(among(1, date.max.toordinal()))
        case t.TIME:
            since_start = timedelta(microseconds=among(0, (datetime.max - datetime.min) // timedelta.resolution))
            return datetime.min.replace(tzinfo=UTC) + since_start
        case t.DELTA:
            return timedelta(microseconds=among(1 - 2**63, 2**63 - 1))
        case t.UUID:
            return uuid.UUID(int=among(0, 2**128 - 1))
        case t.NONE:
            return None
        case t.Enum(cls):
            return rng.choice(list(cls))
        case t.Option() | t.Union():
            return draw(rng, rng.choice(of.members))
        case t.Record(cls, fields):
            return cls(**{name: draw(rng, ty) for name, ty in fields})
        case t.Tuple(items):
            return tuple(draw(rng, item) for item in items)
        case t.List(item, size):
            return [draw(rng, item) for _ in range(size)]
        case t.Dict(item, size, key):
            return {draw(rng, key): draw(rng, item) for _ in range(rng.randint(0, size))}
        case t.Container(item, size):
            return of.python(draw(rng, item) for _ in range(rng.randint(0, size)))
    raise NotImplementedError(of)


def exact(value):
    """Returns a form in which NaN equals itself, but 1 differs from True, 0.0 from -0.0, and 1.0 from 1.00."""
    kind = type(value).__name__
    if dataclasses.is_dataclass(value):
        return kind, exact(vars(value))
    if isinstance(value, dict):
        return kind, [(exact(key), exact(item)) for key, item in value.items()]
    if isinstance(value, set):
        return kind, sorted(map(exact, value))
    if isinstance(value, list | tuple | deque):
        return kind, list(map(exact, value))
    return kind, value.name if isinstance(value, enum.Enum) else str(value)


def plain(of, value, is_json):
    """Returns the documented form of a value in JSON, or else in the `to_pylist` of an Arrow table."""
    match of:
        case t.Option(inner):
            return None if value is None else plain(inner, value, is_json)
        case t.Enum():
            return value.name
        case t.UUID:
            return str(value)
        case t.Record(_, fields):
            return {name: plain(ty, getattr(value, name), is_json) for name, ty in fields}
        case t.Union(members):
            member = next(each for each in members if each.python is type(value))
            inside = plain(member, value, is_json)
            inside = inside if isinstance(member, t.Record) else {"value": inside}
            if is_json:
                return {member.label: inside} if t.variant_fields(member) else member.label
            variants = {each.label: inside if each == member else None for each in members if t.variant_fields(each)}
            return {"kind": member.label, **variants}
        case t.Tuple(items):
            parts = [plain(ty, part, is_json) for ty, part in zip(items, value, strict=True)]
            return parts if is_json else {str(at): part for at, part in enumerate(parts)}
        case t.Dict(item, _, key):
            pairs = [[plain(key, name, is_json), plain(item, each, is_json)] for name, each in value.items()]
            if is_json:
                return pairs if key.parts else {str(name): each for name, each in pairs}
            return [{"key": name, "value": each} for name, each in pairs]
        case t.Container(item):
            return [plain(item, each, is_json) for each in (sorted(value) if isinstance(value, set) else value)]
    if not is_json:
        return value
    match of:
        case t.FLOAT if not math.isfinite(value):
            return str(value).replace("nan", "NaN")
        case t.DECIMAL | t.DATE:
            return str(value)
        case t.TIME:
            return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
        case t.DELTA:
            return f"{Decimal(value // timedelta.resolution).scaleb(-6).normalize():f}s"
    return value


def comparable(of, found):
    """Prepares a `plain` value for `exact`. A set has any order, and Arrow pads the places of decimals."""
    match of, found:
        case _, None:
            return None
        case t.Option(inner), _:
            return comparable(inner, found)
        case t.DECIMAL, Decimal():
            return found.as_integer_ratio()
        case t.Set(), _:
            return sorted(found)
        case t.Dict(item), [{"key": _}, *_]:
            return [(entry["key"], comparable(item, entry["value"])) for entry in found]
        case t.Dict(item), list():
            return [(key, comparable(item, each)) for key, each in found]
        case t.Container(item), list():
            return [comparable(item, each) for each in found]
    return found


class Boxes:
    """A node with the class `Box`, and a column of random values for each of its attributes."""

    def __init__(self, cluster, cls):
        self.cluster, self.cls, self.actors = cluster, cls, cluster.actors(cls)
        self.types = dict(describe(cls).state)
        rng = random.Random(SEED)
        self.values = {name: [draw(rng, of) for _ in range(ROWS)] for name, of in self.types.items()}
        self._starts = itertools.count(0, ROWS)

    def fresh(self):
        start = next(self._starts)
        return range(start, start + ROWS)

    def filled(self):
        """Returns the keys of new actors with the values, and a filter that selects them."""
        keys = self.fresh()
        for name, column in self.values.items():
            self.actors.tell_many(keys, f"put_{name}", value=column)
        self.cluster.settle(120, check=True)
        return keys, f"_key between {keys[0]} and {keys[-1]}"

    def run(self, *arguments):
        to = ["--address", self.cluster.address, "--data-dir", self.cluster.data_dir, "--deadline", "120s"]
        return subprocess.run([self.cluster.binary, *arguments, *to], check=True, stdout=subprocess.PIPE).stdout

    def check(self, name, column):
        assert list(map(exact, column)) == list(map(exact, self.values[name])), name

    def check_plain(self, name, column, is_json):
        of = self.types[name]
        expected = [exact(comparable(of, plain(of, value, is_json))) for value in self.values[name]]
        assert [exact(comparable(of, found)) for found in column] == expected, name

    def check_states(self, keys, cls=None):
        actors = self.cluster.actors(cls or self.cls)
        states = [actors[key].state() for key in keys]
        for name in self.values:
            self.check(name, [getattr(state, name) for state in states])


@pytest.fixture(scope="module")
def define(tmp_path_factory):
    """Imports source text, and returns its class `Box`."""
    directory, numbers = tmp_path_factory.mktemp("boxes"), itertools.count()

    def define(text):
        name = f"round_trips_{next(numbers)}"
        (directory / f"{name}.py").write_text(text)
        importlib.invalidate_caches()
        return importlib.import_module(name).Box

    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        yield define


@pytest.fixture(scope="module")
def boxes(define):
    cls = define(source())
    with ringhold.start(actors=cls, timeout=120) as cluster:
        yield Boxes(cluster, cls)


def test_single_calls_carry_every_value(boxes):
    keys = boxes.fresh()
    # Concurrent calls share their commits.
    with ThreadPoolExecutor(ROWS) as pool:
        for name, column in boxes.values.items():
            calls = [getattr(boxes.actors[key], f"put_{name}") for key in keys]
            boxes.check(name, pool.map(operator.call, calls, column))
    boxes.check_states(keys)


def test_batches_of_lists_carry_every_value(boxes):
    keys = boxes.fresh()
    for name, column in boxes.values.items():
        boxes.check(name, boxes.actors.ask_many(keys, f"put_{name}", value=column))
    boxes.check_states(keys)


def test_arrow_tables_show_every_value_and_batches_take_their_columns(boxes):
    _, where = boxes.filled()
    with boxes.cluster.snapshot() as now:
        view = now.table("box", where=where, sort="_key")
        table, rows = pa.table(view), list(view)
    table.validate(full=True)
    keys, refused = boxes.fresh(), set()
    for name, of in boxes.types.items():
        boxes.check_plain(name, table[name].to_pylist(), is_json=False)
        boxes.check_plain(name, [row[name] for row in rows], is_json=False)
        try:
            replies = boxes.actors.ask_many(keys, f"put_{name}", value=table[name])
        except ringhold.MessageError:
            refused.add(name)
        else:
            boxes.check_plain(name, [plain(of, reply, is_json=False) for reply in replies], is_json=False)
    # A batch takes unions, tuples and dicts only in lists.
    assert refused == {"scalar", "shape", "pair", "totals", "spans", "cells"}


def test_json_carries_every_value(boxes):
    keys = boxes.fresh()
    with serving(boxes.cluster, boxes.cluster.binary) as (http, _):
        for name, of in boxes.types.items():
            fields = [{"value": plain(of, value, is_json=True)} for value in boxes.values[name]]
            variant = t.camel_case(f"put_{name}")
            asks = [{"key": key, "message": {variant: each}} for key, each in zip(keys, fields, strict=True)]
            answer = http.post("/actors/box/ask", json=asks)
            assert answer.is_success and all("reply" in each for each in answer.json()), answer.text
        states = [http.get(f"/actors/box/{key}").json()["state"] for key in keys]
    boxes.check_states(keys)
    for name in boxes.types:
        boxes.check_plain(name, [state[name] for state in states], is_json=True)


def test_events_carry_every_value(boxes):
    with boxes.cluster.events(boxes.cls, consumer="reader", timeout=120) as consumer:
        keys, _ = boxes.filled()
        events = (event for batch in consumer for event in batch if event.key in keys)
        found = {(type(it.value).__name__, it.key): it.value for it in itertools.islice(events, ROWS * len(HINTS))}
    boxes.cluster.admin.delete_consumer("box", "reader")
    for name in HINTS:
        boxes.check(name, [found[f"Got{t.camel_case(name)}", key].value for key in keys])


@pytest.mark.parametrize("form", ["csv", "jsonl", "export"])
def test_an_import_restores_every_value(boxes, tmp_path, form):
    keys, where = boxes.filled()
    path = tmp_path / f"boxes.{form}"
    if form == "export":
        boxes.run("actor", "export", "box", "--where", where, "--out", path)
    else:
        path.write_bytes(boxes.run("actor", "list", "box", "--where", where, "--format", form))
    assert json.loads(boxes.run("actor", "delete", "box", "--where", where, "--yes", "--json"))["deleted"] == ROWS
    boxes.run("actor", "import", path, "--type", "box", "--yes")
    boxes.check_states(keys)


@pytest.mark.parametrize(
    ("name", "misfit"),
    [
        ("u8", 256),
        ("u64", -1),
        ("whole", 2**63),
        ("text", "é" * 13),
        ("text", "a\0b"),
        ("price", Decimal("NaN")),
        ("price", Decimal("1." + "1" * 28)),
        ("price", 0.1),
        ("day", datetime(2026, 1, 31, 9, tzinfo=UTC)),
        ("moment", datetime(2026, 1, 31)),
        ("span", timedelta.max),
        ("tags", set("abcd")),
    ],
)
def test_a_value_that_would_change_is_refused(boxes, name, misfit):
    with pytest.raises(ringhold.MessageError):
        boxes.actors[boxes.fresh()[0]].ask(f"put_{name}", misfit)
    with pytest.raises(ringhold.MessageError):
        boxes.actors.tell_many(boxes.fresh(), f"put_{name}", value=[*boxes.values[name][1:], misfit])


def test_a_deploy_and_its_rollback_keep_every_value(boxes, define):
    keys, _ = boxes.filled()
    # Integers, text and collections grow, an enum is renumbered, and a new attribute moves all others.
    changed = re.sub(r"ringhold\.[iu](8|16|32)", "int", source()).replace("str, 24", "str, 40")
    changed = (
        changed.replace("AtMost(3)", "AtMost(4)").replace(", 3]", ", 4]").replace("RED = 1", "NEW = 0\n    RED = 1")
    )
    cls = define(changed.replace("(ringhold.Actor):\n", "(ringhold.Actor):\n    added: ringhold.u8 = 1\n"))
    boxes.cluster.deploy(cls)
    boxes.check_states(keys, cls)
    boxes.run("deploy", "--rollback", "--drop", "box.added")
    with ringhold.connect(boxes.cluster.address, data_dir=boxes.cluster.data_dir, timeout=120) as cluster:
        Boxes(cluster, boxes.cls).check_states(keys)
