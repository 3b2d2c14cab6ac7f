"""`ringhold http` and a bare hyper server under wrk."""

import contextlib
import http.client
import json
import math
import subprocess
import sys
from pathlib import Path

from turns import Child, Failed

CONNECTIONS = 64
BODY = '{"Deposit": {"cents": 1}}'
# With as much to begin with, all replies have the same length.
OPENING_BALANCE = 10**6


def post(address, key):
    """Deposits once. Returns the headers of the reply that the server does not add by itself, and its body."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        connection.request("POST", f"/actors/account/{key}/ask", BODY, {"Content-Type": "application/json"})
        reply = connection.getresponse()
        body = reply.read().decode()
    if reply.status != 200:
        raise Failed(f"{address} has answered {reply.status}: {body}")
    return [f"{name}:{value}" for name, value in reply.getheaders() if name not in ("date", "content-length")], body


def wrk(address, accounts, seconds):
    """Returns how many requests have succeeded, and in what time."""
    command = ["wrk", "--threads=1", f"--connections={CONNECTIONS}", f"--duration={math.ceil(seconds)}"]
    command += ["--script", Path(__file__).with_name("post.lua"), f"http://{address}"]
    command += ["--", BODY, str(accounts.first), str(accounts.count)]
    printed = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    succeeded, failed, microseconds = map(int, printed.splitlines()[-1].split())
    if failed:
        print(f"{failed} requests to {address} have failed, and are not counted", file=sys.stderr)
    return succeeded, microseconds / 1e6


@contextlib.contextmanager
def ringhold_http(accounts, binary):
    """Yields the address of `ringhold http`."""
    cluster = accounts.cluster
    accounts.actors.tell_many(accounts.batch(accounts.count)[0], "Deposit", cents=OPENING_BALANCE)
    accounts.settle()
    options = "--json", "--listen", "127.0.0.1:0", "--address", cluster.address, "--data-dir", cluster.data_dir
    with Child(binary, "http", *options) as server:
        yield json.loads(server.line())["listening"]


@contextlib.contextmanager
def asks(address, accounts):
    counted = turns = 0

    def turn(seconds):
        nonlocal counted, turns
        succeeded, seconds = wrk(address, accounts, seconds)
        counted, turns = counted + succeeded, turns + 1
        return succeeded, seconds

    before = accounts.balances().sum()
    yield {"ringhold http": turn}
    deposited = accounts.balances().sum() - before
    # When a turn ends, each connection may have a request whose reply wrk does not wait for.
    if not counted <= deposited <= counted + turns * CONNECTIONS:
        raise Failed(f"{deposited} cents were deposited by {counted} requests")


@contextlib.contextmanager
def bare_hyper(reply, accounts, bench):
    headers, body = reply
    with Child(bench, "peer", "http", body, *headers) as server:
        address = server.line()
        if post(address, accounts.first) != reply:
            raise Failed("the bare server's reply differs from that of `ringhold http`")
        yield {"bare hyper": lambda seconds: wrk(address, accounts, seconds)}
