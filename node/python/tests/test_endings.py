"""Cancelling, closing, interrupting and exiting cut nothing short silently."""

import asyncio
import gc
import itertools
import signal
import socket
import subprocess
import sys
import urllib.request
import weakref

import pyarrow as pa
import pytest

import ringhold

FIRST, ROWS = 9 << 56, 20_000
MINE = f"_key between {FIRST} and {FIRST + ROWS - 1}"
KEYS = list(range(FIRST, FIRST + ROWS))


class Alarm(Exception):
    pass


def raise_alarm(*_):
    raise Alarm


@pytest.fixture
def alarm():
    """Raises `Alarm` after some processor time. pytest-timeout uses the timer of real time."""
    before = signal.signal(signal.SIGPROF, raise_alarm)
    yield lambda: signal.setitimer(signal.ITIMER_PROF, 0.001)
    signal.setitimer(signal.ITIMER_PROF, 0)
    signal.signal(signal.SIGPROF, before)


@pytest.fixture(scope="module")
def counters(cluster):
    cluster.actors("counter").ask_many(KEYS, "Add", amount=1)
    return cluster


def connect(cluster):
    return ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60)


def test_a_table_continues_after_cancelled_waits(counters):
    async def main():
        async with await connect(counters) as client, await client.snapshot() as now:
            rows, keys, cancelled = aiter(now.table("counter", where=MINE)), [], 0
            # Each wait is cancelled after another number of turns of the loop, so some just as they complete.
            for turns in itertools.cycle(range(1, 8)):
                waiting = asyncio.ensure_future(anext(rows))
                for _ in range(turns):
                    await asyncio.sleep(0)
                waiting.cancel()
                try:
                    keys.append((await waiting)["_key"])
                except asyncio.CancelledError:
                    cancelled += 1
                    keys += [row["_key"] for row in [await anext(rows, None)] if row]
                except StopAsyncIteration:
                    return sorted(keys), cancelled

    keys, cancelled = asyncio.run(main())
    assert keys == KEYS and cancelled > 0


def test_a_table_continues_after_an_interrupt(counters, monkeypatch):
    receive, calls = ringhold._tables._Rows._receive, itertools.count()

    def interrupted_every_other_time(*arguments):
        if next(calls) % 2 == 0:
            raise KeyboardInterrupt
        return receive(*arguments)

    monkeypatch.setattr(ringhold._tables._Rows, "_receive", interrupted_every_other_time)
    with counters.snapshot() as now:
        rows, keys = iter(now.table("counter", where=MINE)), []
        while True:
            try:
                for row in rows:
                    keys.append(row["_key"])
                break
            except KeyboardInterrupt:
                pass
    assert sorted(keys) == KEYS


def test_the_exception_of_a_signal_handler_is_not_turned_into_a_message_error(cluster, alarm):
    account = cluster.actors("account")
    actor, message = account["n-alarm"], account.Message.Deposit(cents=0)
    for _ in range(100):
        with pytest.raises(Alarm):
            alarm()
            while True:
                actor.tell(message)


@pytest.mark.parametrize("method", ["__index__", "__float__", "__repr__", "__len__", "__ringhold_id__"])
def test_an_interrupt_in_the_code_of_a_value_is_passed_on(custom, method):
    def interrupt(_):
        raise KeyboardInterrupt

    value = type("Value", (), {method: interrupt})()
    message, fields = {
        "__float__": ("SetFloats", {"single": 0, "double": value}),
        "__len__": ("SetPair", {"pair": value}),
        "__ringhold_id__": ("SetFriend", {"friend": value}),
    }.get(method, ("Push", {"value": value}))
    with pytest.raises(KeyboardInterrupt):
        custom.actors("sampler")["n-value"].tell(message, **fields)


def test_the_exception_of_a_signal_handler_passes_an_arrow_reader(counters, alarm):
    with counters.snapshot() as now, pytest.raises(Alarm):
        table = now.table("counter", where=MINE)
        alarm()
        while True:
            try:
                pa.table(table)
            except OSError as error:
                assert "interrupted" in str(error)


def test_closing_a_feed_or_its_cluster_ends_a_wait(cluster):
    async def main():
        client = await connect(cluster)
        async with await client.changes("carrier", where="_key = 1") as first:
            second = await client.changes("carrier", where="_key = 1")
            waits = [asyncio.ensure_future(drain(feed)) for feed in (first, second)]
            await asyncio.sleep(0)
        with pytest.raises(ringhold.Error, match="the feed is closed"):
            await waits[0]
        await client.close()
        with pytest.raises(ringhold.Error, match="was closed"):
            await waits[1]

    async def drain(feed):
        async for _ in feed:
            pass

    asyncio.run(main())


def test_a_loop_that_is_closed_while_a_task_waits_is_collected(cluster):
    async def wait_for_ever(feed):
        async for _ in feed:
            pass

    client, loop = asyncio.run(connect(cluster)), asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    task = weakref.ref(loop.create_task(wait_for_ever(asyncio.run(client.changes("carrier", where="_key = 1")))))
    loop.run_until_complete(asyncio.sleep(0))
    gc.collect()
    assert task() is not None, "an open loop keeps its waiting tasks"
    loop.close()
    loop = weakref.ref(loop)
    gc.collect()
    assert loop() is None
    asyncio.run(client.close())


def program(cluster, key, code):
    """Returns a program with `tell(count)`, which deposits that many cents one by one."""
    return f"""
import atexit, signal, sys
atexit.register(lambda: at_exit())
at_exit = lambda: None
import ringhold
actor = ringhold.connect({cluster.address!r}, data_dir={str(cluster.data_dir)!r}, timeout=60).actors("account")[{key!r}]
def tell(count):
    for _ in range(count):
        actor.tell("Deposit", cents=1)
{code}
"""


def balance(cluster, key):
    cluster.settle(60)
    return cluster.actors("account")[key].ask("Read").cents


@pytest.mark.parametrize(
    ("key", "code", "status"),
    [
        ("n-hook", "at_exit = lambda: tell(50_000)", 0),
        ("n-term", "tell(50_000); signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM),
        # As a program with its own handler does.
        ("n-own", "signal.signal(15, lambda *_: sys.exit()); tell(50_000); signal.raise_signal(15)", 0),
    ],
)
def test_tells_are_delivered_however_the_program_ends(cluster, key, code, status):
    ended = subprocess.run([sys.executable, "-c", program(cluster, key, code)], capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (status, "")
    assert balance(cluster, key) == 50_000


APPLICATIONS = """
async def asgi(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})
        return
    for phase in ("startup", "shutdown"):
        await receive()
        tell(50_000)
        await send({"type": f"lifespan.{phase}.complete"})

def wsgi(environment, respond):
    global at_exit
    at_exit = lambda: tell(50_000)
    tell(50_000)
    respond("204 No Content", [])
    return []
"""

# The timeouts are long, so that gunicorn kills no worker on a busy machine.
GUNICORN = "gunicorn --bind fd://{fd} --no-control-socket --timeout 300 --graceful-timeout 300"


@pytest.mark.parametrize(
    ("key", "server"),
    [
        ("n-asgi", "uvicorn --fd {fd} shop:asgi"),
        ("n-sync", f"{GUNICORN} shop:wsgi"),
        ("n-thread", f"{GUNICORN} --threads 2 shop:wsgi"),
        ("n-both", f"{GUNICORN} --worker-class uvicorn.workers.UvicornWorker shop:asgi"),
    ],
    ids=["uvicorn", "gunicorn", "gunicorn with threads", "gunicorn with uvicorn"],
)
def test_tells_are_delivered_when_a_web_server_is_stopped(cluster, tmp_path, key, server):
    (tmp_path / "shop.py").write_text(program(cluster, key, APPLICATIONS))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", *server.format(fd=listener.fileno()).split()]
        with subprocess.Popen(command, cwd=tmp_path, pass_fds=[listener.fileno()]) as process:
            try:
                direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
                direct.open(f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=240).close()
                process.terminate()
                process.wait(240)
            finally:
                process.kill()
    assert balance(cluster, key) == 100_000
