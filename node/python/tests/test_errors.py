"""Bad input, lost nodes, Ctrl-C, fork and exit."""

import asyncio
import contextlib
import functools
import os
import pickle
import signal
import socket
import subprocess
import sys
import textwrap
import threading
from types import MappingProxyType, SimpleNamespace

import pytest

import ringhold

POINT = {"x": 1, "y": 1}


def script(cluster, code):
    """Starts a program that has `connect()` for this cluster."""
    head = f"""
        import functools, os, sys, ringhold
        address, data_dir = {cluster.address!r}, {str(cluster.data_dir)!r}
        connect = functools.partial(ringhold.connect, address, data_dir=data_dir, timeout=60)
    """
    command = [sys.executable, "-c", textwrap.dedent(head) + textwrap.dedent(code)]
    return subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def output(process):
    try:
        return process.communicate(timeout=50)
    finally:
        process.kill()


def certificate(cluster, folder, *options):
    command = [cluster.binary, "cluster", "certificate", "--authority", cluster.data_dir / "tls", "--out", folder]
    subprocess.run([*command, *options], check=True, capture_output=True)
    return folder


def test_an_unknown_type_names_the_nearest(cluster):
    with pytest.raises(ringhold.UnknownType, match="no actor type `acount`; did you mean `account`"):
        cluster.actors("acount")


@pytest.mark.parametrize(
    ("message", "fields", "path", "says"),
    [
        ("Devide", {"by": 1}, "", "did you mean `Divide`"),
        (5, {}, "", "one of SetUnsigned, "),
        ("SetFlag", {"falg": True}, "SetFlag", "unknown field `falg`; did you mean `flag`"),
        ("Divide", {}, "Divide", "the field `by` (u32), found no `by`"),
        ("Ignore", {"by": 1}, "Ignore", "expected no fields"),
        ("Divide", {"by": -1}, "Divide.by", "from 0 to 4294967295 (u32), found -1"),
        ("Divide", {"by": 2**32}, "Divide.by", "found 4294967296"),
        ("Divide", {"by": 1.5}, "Divide.by", "found 1.5"),
        ("Divide", {"by": "1"}, "Divide.by", "found '1'"),
        ("Divide", {"by": True}, "Divide.by", "found True"),
        ("Divide", {"by": None}, "Divide.by", "found None"),
        ("SetFlag", {"flag": 1}, "SetFlag.flag", "True or False"),
        ("SetFloats", {"single": 1e39, "double": 0}, "SetFloats.single", "(f32)"),
        ("SetText", {"text": "é" * 9}, "SetText.text", "up to 16 bytes in UTF-8, found 18 bytes"),
        ("SetText", {"text": "a\0b"}, "SetText.text", "a zero byte"),
        ("SetText", {"text": "\ud800"}, "SetText.text", "UTF-8"),
        ("SetArrays", {"values": [1], "grid": []}, "SetArrays.values", "4 items, found one of 1"),
        ("SetArrays", {"values": {1, 2, 3, 4}, "grid": []}, "SetArrays.values", "a sequence"),
        ("SetPair", {"pair": MappingProxyType({0: 5, 1: 6})}, "SetPair.pair", "a sequence"),
        ("SetArrays", {"values": [0] * 4, "grid": [b"abc", [1, 2, 256]]}, "SetArrays.grid[1][2]", "(u8)"),
        ("SetLine", {"line": {"from": POINT, "to": {"x": 0.5, "y": 0}}}, "SetLine.line.to.x", "(i32)"),
        ("SetLine", {"line": {"from": POINT, "from_": POINT, "to": POINT}}, "SetLine.line", "a field twice"),
        ("SetEnums", {"colour": "Gren", "shape": "Empty"}, "SetEnums.colour", "did you mean `Green`"),
        ("SetEnums", {"colour": "Red", "shape": "Circle"}, "SetEnums.shape.Circle", "no `radius`"),
        ("SetFriend", {"friend": "bob"}, "SetFriend.friend", "actors[key]"),
        ("SetFriend", {"friend": ringhold.ActorId("samplr", 1)}, "SetFriend.friend", "did you mean `sampler`"),
    ],
)
def test_a_wrong_message_is_explained_and_not_sent(custom, message, fields, path, says):
    actor = custom.actors("sampler")["e-wrong"]
    for send in (actor.ask, actor.tell):
        with pytest.raises(ValueError) as raised:
            send(message, **fields)
        error = pickle.loads(pickle.dumps(raised.value))
        assert (type(error), error.path, error.row) == (ringhold.MessageError, path, None)
        assert says in str(error) and f"expected {error.expected}, " in str(error)
    custom.flush()
    with pytest.raises(ringhold.NoActor):
        actor.state()


@pytest.mark.parametrize("key", [-1, 2**64, 1.0, True, None, "", "a\0"])
def test_what_is_no_key_is_refused(cluster, key):
    with pytest.raises(ringhold.MessageError, match="expected a key"):
        cluster.actors("account")[key]


def test_a_long_name_suggests_its_hash(cluster):
    with pytest.raises(ringhold.MessageError, match=r"9 bytes: use ringhold\.hashed"):
        cluster.actors("account")["alexandra"]


def test_a_fault_names_the_actor(custom):
    sampler = custom.actors("sampler")
    with pytest.raises(ringhold.Fault, match="`sampler` e-fault did not reply: the handler divided by zero"):
        sampler["e-fault"].ask("Divide", by=0)
    with pytest.raises(ringhold.Fault, match="without a reply"):
        sampler["e-fault"].ask("Ignore")
    assert sampler.within(float("inf"))["e-fault"].ask("Divide", by=1).value == 1000
    with pytest.raises(ValueError, match="above zero"):
        sampler.within(-1)


def test_a_role_that_is_too_low_is_named_with_the_one_that_is_needed(cluster, tmp_path):
    cluster.actors("account")["e-role"].ask("Deposit", cents=3)
    with ringhold.connect(cluster.address, tls=certificate(cluster, tmp_path / "tls", "--role", "observe")) as observer:
        actor = observer.actors("account")["e-role"]
        for send in (actor.ask, actor.tell):
            with pytest.raises(ringhold.Denied, match=r"needs the role `use`.* has `observe`"):
                send("Read")
        assert actor.state().balance == 3


def test_the_certificates_of_another_cluster_are_denied(cluster, custom):
    with pytest.raises(ringhold.Denied, match="another cluster"):
        ringhold.connect(cluster.address, data_dir=custom.data_dir)


def test_no_node_and_no_certificates(cluster, tmp_path):
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(ringhold.Unreachable, match=address):
            ringhold.connect(address, data_dir=cluster.data_dir, timeout=0.1)
    with pytest.raises(ringhold.Unreachable, match="no node has been started with this data directory"):
        ringhold.connect(cluster.address, data_dir=tmp_path)
    with pytest.raises(ringhold.Error, match="contains no ca"):
        ringhold.connect(cluster.address, tls=tmp_path)


def test_a_host_and_a_port_are_no_list_of_addresses(tmp_path):
    with pytest.raises(TypeError, match="HOST:PORT"):
        ringhold.connect(("127.0.0.1", 1), data_dir=tmp_path)


def test_a_closed_cluster_says_so(cluster):
    with ringhold.connect(cluster.address, data_dir=cluster.data_dir) as other:
        actor = other.actors("account")["e-closed"]
        actor.tell("Deposit", cents=1)
    other.close()
    for use in (other.flush, other.settle, actor.state, lambda: actor.tell("Read")):
        with pytest.raises(ringhold.Error, match="was closed"):
            use()
    cluster.settle(60)
    assert cluster.actors("account")["e-closed"].ask("Read").cents == 1


def test_a_forked_child_reconnects_and_leaves_its_parent_alone(cluster):
    code = """
        import warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        with connect() as cluster:
            actor = cluster.actors("account")["e-fork"]
            if os.fork() == 0:
                try:
                    actor.ask("Read")
                except ringhold.Error as error:
                    print(str(error).split(": ")[-1])
                print(connect().actors("account")["e-fork"].ask("Deposit", cents=1))
                sys.exit()
            assert os.wait()[1] == 0
            print(actor.ask("Deposit", cents=1))
    """
    assert output(script(cluster, code)) == ("connect in the child\nBalance(cents=1)\nBalance(cents=2)\n", "")


def test_tells_are_delivered_at_exit(cluster):
    code = """
        import multiprocessing, threading

        def tell():
            actor = connect().actors("account")["e-exit"]
            for _ in range(2000):
                actor.tell("Deposit", cents=1)
            return actor

        def ask_for_ever(actor):
            try:
                while True:
                    actor.ask("Read")
            except ringhold.Error:
                pass

        worker = multiprocessing.get_context("fork").Process(target=tell)
        worker.start()
        worker.join()
        threading.Thread(target=ask_for_ever, args=[tell()], daemon=True).start()
        dropped_at_once = tell() is None
    """
    process = script(cluster, code)
    assert (*output(process), process.returncode) == ("", "", 0)
    cluster.settle(60)
    assert cluster.actors("account")["e-exit"].ask("Read").cents == 6000


def test_a_tenant_over_its_quota_is_overloaded(tmp_path):
    with ringhold.start() as cluster:
        where = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
        tenant = [cluster.binary, "cluster", "tenant", "shop", "--actors", "0", "--yes"]
        subprocess.run(tenant + where, check=True, capture_output=True)
        tls = certificate(cluster, tmp_path / "tls", "--role", "use", "--tenant", "shop")
        with ringhold.connect(cluster.address, tls=tls) as shop, pytest.raises(ringhold.Overloaded, match="quota"):
            for key in range(100_000):
                shop.actors("account")[key].ask("Deposit", cents=1)


@pytest.fixture(scope="module")
def orphans():
    """Clients whose node was killed: one of each kind, and a program that tells and ends when it gets a line."""
    code = """
        actor = connect(stuck_after=0.1).actors("account")[1]
        print(flush=True)
        input()
        actor.tell("Deposit", cents=1)
    """
    with ringhold.start() as cluster:
        connect = functools.partial(ringhold.connect, cluster.address, data_dir=cluster.data_dir)
        plain = connect(timeout=60, stuck_after=0.1)
        awaited = asyncio.run(ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, stuck_after=0.1))
        with script(cluster, code) as program:
            program.stdout.readline()
            cluster.nodes[0].kill()
            print(file=program.stdin, flush=True)
            yield SimpleNamespace(connect=connect, plain=plain, awaited=awaited, program=program)
        for close in (plain.close, lambda: asyncio.run(awaited.close())):
            with contextlib.suppress(ringhold.Error):
                close()


def test_without_a_node_asks_end_at_their_deadline(orphans):
    async def ask():
        await (await orphans.awaited.actors("account")).within(0.05)["bob"].ask("Read")

    for wait in (lambda: orphans.plain.actors("account").within(0.05)["bob"].ask("Read"), lambda: asyncio.run(ask())):
        with pytest.raises(TimeoutError, match="`account` bob did not reply within 50 ms") as raised:
            wait()
        assert raised.type is ringhold.Deadline


def test_ctrl_c_ends_every_wait(orphans):
    actor = orphans.plain.actors("account")[1]
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        for wait in (lambda: actor.ask("Read"), actor.state, orphans.connect):
            with pytest.raises(KeyboardInterrupt):
                threading.Timer(0.02, os.kill, [os.getpid(), signal.SIGINT]).start()
                wait()
    finally:
        signal.signal(signal.SIGINT, before)


def test_tells_that_cannot_be_delivered_are_reported(orphans):
    orphans.plain.actors("account")[1].tell("Deposit", cents=1)
    with pytest.raises(ringhold.Unreachable, match="has accepted or committed nothing"):
        orphans.plain.flush()
    said = output(orphans.program)[1]
    assert "a cluster was left open, and closing it failed" in said and "may be lost" in said
    assert orphans.program.returncode == 120
