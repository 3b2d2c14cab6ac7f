"""Typed keys, and the warnings for types that declare none."""

import subprocess
import sys
import time
import uuid

import numpy as np
import pyarrow as pa
import pytest
from test_http import serving

import ringhold

# Two texts with the same 64-bit FNV-1a hash.
FIRST, SECOND = "8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"


def rows_of(cluster, name, where):
    with cluster.snapshot() as now:
        return list(now.table(name, where=where))


def test_a_text_key_reaches_one_actor_from_every_kind_of_column_and_comes_back(custom):
    accounts, keys = custom.actors("mail_account"), ["F", "007", "10001", "name:01", "zoë@example.com"]
    for column in (keys, np.array(keys), pa.array(keys)):
        accounts.ask_many(column, "Deposit", cents=1_000)
    assert [accounts[key].ask("Deposit", cents=1).cents for key in keys] == [3_001] * len(keys)
    assert sorted(row["_name"] for row in rows_of(custom, "mail_account", "balance = 3001")) == sorted(keys)
    assert accounts["007"].state() == accounts.State(balance=3_001)
    assert repr(accounts["007"]) == "<ringhold actor mail_account['007']>"


@pytest.mark.parametrize("key", [10001, "", "x" * 41, "a\0b", None])
def test_a_key_of_another_type_is_refused(custom, key):
    accounts = custom.actors("mail_account")
    with pytest.raises(ringhold.MessageError):
        accounts[key]
    for column in ([key], pa.array([key])):
        with pytest.raises(ringhold.MessageError, match="row 0"):
            accounts.tell_many(column, "Read")


def test_colliding_keys_are_not_merged(custom):
    accounts = custom.actors("mail_account")
    assert accounts[FIRST].ask("Deposit", cents=5).cents == 5
    for call in (lambda: accounts[SECOND].ask("Deposit", cents=7), accounts[SECOND].state):
        with pytest.raises(ringhold.Error) as refused:
            call()
        assert refused.value.code == "key_collision"
    assert accounts[FIRST].ask("Read").cents == 5


def test_the_console_names_the_receiver_of_a_dead_letter(custom):
    accounts = custom.actors("mail_account")
    accounts[FIRST].ask("Read")
    accounts[SECOND].tell("Read")
    with serving(custom, custom.binary) as (http, _):
        path, give_up = "/console/letters?type=mail_account&reason=key_collision", time.monotonic() + 60
        while not (letters := http.get(path).raise_for_status().json()["letters"]) and time.monotonic() < give_up:
            time.sleep(0.1)
    assert [(letter["key"], letter["key_is"]) for letter in letters] == [(SECOND, "text")]


def test_a_text_key_is_exported_named_when_it_is_deleted_and_imported(custom, tmp_path):
    def run(*arguments):
        to = ["--address", custom.address, "--data-dir", custom.data_dir, "--deadline", "60s"]
        subprocess.run([custom.binary, "actor", *arguments, *to], check=True)

    key, where = "gone@example.com", "balance = 4242"
    custom.actors("mail_account")[key].ask("Deposit", cents=4242)
    run("export", "mail_account", "--where", where, "--out", tmp_path / "export")
    with custom.changes("mail_account", timeout=60) as feed:
        run("delete", "mail_account", "--where", where, "--yes")
        assert next(batch for batch in feed if batch.kind == "deleted").names == [key]
    run("import", tmp_path / "export", "--yes")
    assert [row["_name"] for row in rows_of(custom, "mail_account", where)] == [key]


def test_every_spelling_of_a_uuid_is_one_actor(custom):
    tickets, key = custom.actors("ticket"), uuid.UUID("123e4567-e89b-12d3-a456-426614174000")
    tickets.ask_many([key, key.hex], "Use")
    tickets.ask_many(pa.array([str(key).upper()]), "Use")
    assert tickets[key].state() == tickets.State(uses=3)
    assert [row["_name"] for row in rows_of(custom, "ticket", "uses = 3")] == [str(key)]
    seats = custom.actors("seat")
    seats[1].ask("Sell", ticket=key)
    seats.ask_many([2], "Sell", ticket=pa.array([key.hex.upper()]))
    assert seats[1].state().ticket == seats[2].state().ticket == str(key)


def test_a_u64_key_is_a_number_however_it_is_given(custom):
    seats = custom.actors("seat")
    for keys in ([31024], ["31024"], np.array([31024]), pa.array(["31024"])):
        seats.ask_many(keys, "Take")
    assert seats["31024"].ask("Take") == seats.Taken(key=31024, times=5)
    assert [(row["_key"], row["_name"]) for row in rows_of(custom, "seat", "times = 5")] == [(31024, None)]
    with pytest.raises(ringhold.MessageError, match="not a number"):
        seats["0y"]


def refusal_of(call, *arguments, **fields):
    with pytest.raises(ringhold.Error) as refused:
        call(*arguments, **fields)
    return refused.value.code


def test_a_name_and_the_number_with_its_bits_never_reach_one_actor(tmp_path):
    for is_first_start in (True, False):
        with ringhold.start(data_dir=tmp_path, timeout=60) as cluster:
            accounts = cluster.actors("account")
            for owner, other in [("Al", 27_713), (28_482, "Bo")]:
                if is_first_start:
                    accounts[owner].idempotent("first").ask("Deposit", cents=500)
                stranger = accounts[other]
                assert refusal_of(stranger.ask, "Withdraw", cents=500) == "key_collision"
                assert refusal_of(stranger.state) == "key_collision"
                assert refusal_of(stranger.idempotent("first").ask, "Deposit", cents=500) == "idempotency_key_reused"
                for column in ([other], np.array([other]), pa.array([other])):
                    assert refusal_of(accounts.ask_many, column, "Read") == "key_collision"
                assert accounts[owner].ask("Read").cents == 500
            rows = {row["_key"]: (row["_name"], row["_handled"]) for row in rows_of(cluster, "account", None)}
            handled = 2 if is_first_start else 3
            assert rows == {27_713: ("Al", handled), 28_482: (None, handled)}
            assert [row["_name"] for row in rows_of(cluster, "account", "_name in ('Al', 'Bo')")] == ["Al"]


def test_a_refused_name_keeps_its_letter_until_the_number_is_deleted(tmp_path):
    with ringhold.start(data_dir=tmp_path / "data", timeout=60) as cluster:

        def run(*arguments):
            to = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
            return subprocess.run([cluster.binary, *arguments, *to], capture_output=True, text=True, check=False)

        accounts = cluster.actors("account")
        accounts[27_713].ask("Deposit", cents=500)
        accounts["Al"].tell("Deposit", cents=7)
        cluster.flush()
        assert run("actor", "export", "account", "--out", tmp_path / "export").returncode == 0
        assert run("actor", "delete", "account", "Al", "--yes").returncode != 0
        assert accounts[27_713].state().balance == 500
        assert run("actor", "delete", "account", "number:27713", "--yes").returncode == 0
        assert run("deadletter", "retry", "--all", "--yes").returncode == 0
        cluster.settle(check=False)
        assert accounts["Al"].state().balance == 7
        assert run("actor", "import", tmp_path / "export", "--replace", "--yes").returncode != 0
        assert accounts["Al"].state().balance == 7


@pytest.mark.parametrize("extension", ["csv", "jsonl"])
def test_a_listing_keeps_names_numbers_and_undecided_keys(tmp_path, extension):
    with ringhold.start(data_dir=tmp_path / "data", timeout=60) as cluster:

        def run(*arguments):
            to = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
            return subprocess.run([cluster.binary, "actor", *arguments, *to], stdout=subprocess.PIPE, check=True).stdout

        accounts = cluster.actors("account")
        for key in ("Al", "A", 66, 28_482, 7):
            accounts[key].ask("Deposit", cents=500)
        run("ask", "account", "whichever:Cy", '{"Deposit": {"cents": 500}}')
        listed = run("list", "account", "--format", extension, "--sort", "_key")
        (tmp_path / f"all.{extension}").write_bytes(listed)
        run("delete", "account", "--all", "--yes")
        run("import", tmp_path / f"all.{extension}", "--type", "account", "--yes")
        assert run("list", "account", "--format", extension, "--sort", "_key") == listed
        for other in (27_713, 65, "B", "Bo"):
            assert refusal_of(accounts[other].ask, "Read") == "key_collision"
        assert accounts[31_043].ask("Read").cents == 500


WARNS = """
import warnings
import numpy, ringhold

with ringhold.start(timeout=60) as cluster, warnings.catch_warnings(record=True) as warned:
    warnings.simplefilter("always")
    accounts, counters = cluster.actors("account"), cluster.actors("counter")
    accounts.tell_many(["JFK", 10001, 65], "Read")
    accounts["10001"], accounts["F"], accounts["name:01"]
    counters.tell_many(numpy.array(["GE", "007"]), "Read")
for warning in warned:
    if warning.category is UserWarning:
        print(str(warning.message).partition(" is ambiguous")[0])
"""


def test_an_ambiguous_untyped_name_warns_once_for_each_type():
    printed = subprocess.run([sys.executable, "-c", WARNS], check=True, stdout=subprocess.PIPE, text=True).stdout
    assert printed.splitlines() == [
        'the key "10001" of `account`',
        'the key "name:01" of `account`',
        'the key "007" of `counter`',
    ]


LINKED = """
#[ringhold::actor]
pub mod cell {
    pub struct State { pub peer: ActorId, pub visits: u64 }
    pub enum Message { Link { peer: ActorId }, Visit }
    pub enum Reply { Visited { visits: u64 } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Link { peer } => {
                state.peer = peer;
                ctx.send(peer, Message::Visit);
            }
            Message::Visit => {
                state.visits += 1;
                ctx.emit(Reply::Visited { visits: state.visits });
            }
        }
        ctx.reply(Reply::Visited { visits: state.visits });
    }
}
"""


def test_a_key_that_python_has_read_reaches_its_actor_and_excludes_no_other(tmp_path):
    (tmp_path / "cell.rs").write_text(LINKED)
    with ringhold.start(actors=tmp_path / "cell.rs", timeout=60) as cluster:
        cells, events = cluster.actors("cell"), iter(cluster.events("cell", consumer="all", timeout=60))
        # A handler creates each of them, so their forms are unknown. Tables guess wrong for the last two.
        for key in ("alice", "A", 31_043):
            cells[0].ask("Link", peer=cells[key])
            cluster.settle()
            bits = int.from_bytes(key.encode(), "little") if isinstance(key, str) else key
            (row,) = rows_of(cluster, "cell", f"_key = {bits}")
            emitter = next(event.key for batch in events for event in batch if event.value.visits == 1)
            read = [cells[0].state().peer.key, row["_key"], emitter]
            assert [cells[each].ask("Visit").visits for each in [*read, key, *read]] == list(range(2, 9))
            assert cells.ask_many(read, "Visit")[-1].visits == 11
