"""Asks, tells and states, with every kind of value."""

import dataclasses
import json
import math
import pickle
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

import ringhold
from ringhold._values import attributes_of


@pytest.fixture
def sampler(custom):
    return custom.actors("sampler")


def test_replies_are_classes_that_match_takes(cluster):
    account = cluster.actors("account")
    assert account["m-alice"].ask("Deposit", cents=300) == account.Balance(300)
    match account["m-alice"].ask("Withdraw", cents=500):
        case account.Balance(cents):
            pytest.fail(f"paid, and {cents} are left")
        case account.Refused(short_by):
            assert short_by == 200
    reply = account["m-alice"].ask("Read")
    assert repr(reply) == "Balance(cents=300)"
    assert reply != account.Refused(300)
    assert dataclasses.asdict(reply) == {"cents": 300}
    assert {pickle.loads(pickle.dumps(reply))} == {reply}


def test_tells_arrive_before_a_later_ask(cluster):
    actor = cluster.actors("account")["m-tells"]
    # More than the outbox holds.
    for _ in range(20_000):
        actor.tell("Deposit", cents=1)
    assert actor.ask("Read").cents == 20_000


def test_the_state_shows_what_was_told_once_settled(cluster):
    actor = cluster.actors("account")["m-state"]
    actor.tell("Deposit", cents=7)
    cluster.flush()
    cluster.settle(60)
    assert actor.state().balance == 7


@pytest.mark.parametrize(
    ("typed", "key"),
    [
        ("m-name", "m-name"),
        ("name:70417", "70417"),
        ("7041700", 7041700),
        ("hash:a long name", ringhold.hashed("a long name")),
    ],
)
def test_keys_are_those_of_the_command_line(cluster, typed, key):
    command = [cluster.binary, "actor", "ask", "account", typed, json.dumps({"Deposit": {"cents": 41}})]
    where = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
    subprocess.run(command + where, check=True, capture_output=True)
    assert cluster.actors("account")[key].ask("Read").cents == 41


def test_a_message_may_be_one_value(cluster):
    account = cluster.actors("account")
    account["m-value"].tell(account.Message.Deposit(cents=1))
    assert account["m-value"].ask({"Deposit": {"cents": 2}}).cents == 3


def test_threads_share_a_cluster(cluster):
    actor = cluster.actors("account")["m-thread"]
    with ThreadPoolExecutor(8) as pool:
        replies = pool.map(lambda _: actor.ask("Deposit", cents=1).cents, range(400))
    assert sorted(replies) == list(range(1, 401))


def test_any_of_several_addresses_will_do(cluster):
    with ringhold.connect([node.address for node in cluster.nodes], tls=cluster.data_dir / "tls") as other:
        assert "account" in other.types
        assert other.actors("account")["m-other"].ask("Read") == cluster.actors("account").Balance(0)


@pytest.mark.parametrize(
    ("message", "fields"),
    [
        ("SetUnsigned", {"a": 255, "b": 65535, "c": 2**32 - 1, "d": 2**64 - 1}),
        ("SetSigned", {"e": -128, "f": -32768, "g": -(2**31), "h": -(2**63)}),
        ("SetFloats", {"single": -math.inf, "double": 0.1}),
        ("SetFlag", {"flag": True}),
        ("SetText", {"text": "é" * 8}),
        ("SetOptions", {"number": 0, "label": None}),
        ("SetOptions", {"number": None, "label": ""}),
        ("SetArrays", {"values": [1, -2, 3, -4], "grid": [[1, 2, 3], [4, 5, 6]]}),
        ("SetPair", {"pair": (1, 2.5)}),
        ("SetFriend", {"friend": ringhold.ActorId("sampler", "bob")}),
        ("SetFriend", {"friend": None}),
    ],
)
def test_values_come_back_as_they_were_sent(sampler, message, fields):
    reply, state = sampler["m-echo"].ask(message, **fields), sampler["m-echo"].state()
    for name, value in fields.items():
        assert repr(getattr(reply, name)) == repr(getattr(state, name)) == repr(value)


def test_structs_and_enums_are_written_as_classes_or_as_in_json(sampler):
    actor = sampler["m-nested"]
    line = sampler.Line(from_=sampler.Point(1, 0.5), to=sampler.Point(2, 1.5))
    assert actor.ask("SetLine", line=line).line == line
    assert actor.ask("SetLine", line={"from": {"x": 1, "y": 0.5}, "to": line.to}).line == line
    enums = sampler.Enums(sampler.Colour.Blue(), sampler.Shape.Circle(radius=2.0))
    assert actor.ask("SetEnums", colour=enums.colour, shape=enums.shape) == enums
    assert actor.ask("SetEnums", colour="Blue", shape={"Circle": {"radius": 2}}) == enums
    assert actor.ask("SetOutcome", outcome=sampler.Result.Err(-1)).outcome == sampler.Result.Err(value=-1)
    assert actor.ask("SetOutcome", outcome={"Ok": 5}).outcome == sampler.Result.Ok(5)
    assert actor.ask("SetFriend", friend=sampler[5]).friend == sampler[5].id


def test_rings_are_lists_and_maps_are_dicts(sampler):
    actor = sampler["m-ring"]
    for value, word in enumerate("abaab"):
        actor.tell("Count", word=word)
        recent = actor.ask("Push", value=value).recent
    assert recent == [2, 3, 4]
    assert actor.state().counts == {"a": 3, "b": 2}


def test_numpy_values_are_numbers_too(sampler):
    np = pytest.importorskip("numpy")
    actor = sampler[np.uint64(7041701)]
    assert actor.ask("SetArrays", values=np.arange(4), grid=np.ones((2, 3), "u1")).values == [0, 1, 2, 3]
    assert actor.ask("SetFlag", flag=np.True_).flag is True
    assert math.isnan(actor.ask("SetFloats", single=-np.float32("nan"), double=np.int8(1)).single)


def test_a_field_may_have_any_name(sampler):
    reply = sampler["m-names"].ask(
        "SetAwkward", from_=1, key=3, keys=4, timeout=5, message=6, cls=7, kind=8, **{"class": 2}
    )
    assert reply == sampler.Awkward(1, 2, 3, 4, 5, 6, 7, 8)
    assert (reply.from_, reply.class_) == (1, 2)


def test_names_that_are_taken_get_an_underscore():
    def enum(name, *variants):
        fields = [{"name": name, "ty": "U8"} for name in ("in", "in_")]
        return {"Enum": {"name": name, "variants": [{"name": each, "fields": fields} for each in variants]}}

    state = {"Struct": {"name": "State", "fields": []}}
    schema = {"reply": enum("Reply", "None", "within", "State"), "message": enum("Message"), "state": state}
    found = attributes_of(schema, taken=dir(ringhold.Actors))
    assert list(found) == ["None_", "within_", "State", "Reply", "Message"]
    assert found["State"] is found["Reply"].State
    assert repr(found["None_"](1, 2)) == "None_(in__=1, in_=2)"
