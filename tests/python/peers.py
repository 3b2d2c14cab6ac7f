"""Numba, Redis and Ray, doing what an account does: adding to a number, and returning it."""

import asyncio
import contextlib
import functools
import importlib.util
import itertools
import os
import resource
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import numpy as np
from turns import Child, Failed, Skipped, repeat, repeat_in_tasks

# Which is fastest depends on the machine, so all are timed.
PIPELINE_SIZES = (100, 1_000, 10_000)
POOL_SIZES = (50, 1_000)


@contextlib.contextmanager
def numba_deposits(count):
    """Deposits into all accounts, with one array for each field of their state."""
    if not importlib.util.find_spec("numba"):
        raise Skipped("Numba is missing: pip install numba")
    import numba

    @numba.njit("void(i8[::1], u4[::1], i8)")
    def deposit(balances, operations, cents):
        for account in range(len(balances)):
            balances[account] += cents
            operations[account] += 1

    balances, operations, all_ticks = np.zeros(count, "i8"), np.zeros(count, "u4"), []

    def turn(seconds):
        ticks, seconds = repeat(lambda: deposit(balances, operations, 5), seconds)
        all_ticks.append(ticks)
        return ticks * count, seconds

    yield {f"Numba {numba.__version__}": turn}
    if (balances != 5 * sum(all_ticks)).any():
        raise Failed("Numba has not made all deposits")


def import_redis(program):
    """Returns the module `redis`, or raises `Skipped` if the server or the client is missing."""
    if not shutil.which(program):
        raise Skipped(f"there is no `{program}`: install Redis, or name it with --redis-server")
    if not all(map(importlib.util.find_spec, ("redis", "hiredis"))):
        raise Skipped("redis-py or hiredis is missing: pip install redis hiredis")
    import redis

    return redis


@contextlib.contextmanager
def redis_server(program):
    """Starts a server on loopback that stores nothing on disk. Yields the module `redis`, a client, and the port."""
    redis = import_redis(program)
    # For the largest pool, in this process and in the server.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    options = "--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "no", "--tcp-backlog", 2048
    with tempfile.TemporaryDirectory() as folder, Child(program, *options, "--dir", folder) as server:
        while "Ready to accept connections" not in server.line():
            pass
        with redis.Redis("127.0.0.1", port) as client:
            yield redis, client, port


def wait_for_rewrite(client):
    """Waits until Redis is not rewriting its append-only file."""
    while (info := client.info("persistence"))["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]:
        time.sleep(0.01)
    if not info["aof_enabled"] or info["aof_last_bgrewrite_status"] != "ok":
        raise Failed("Redis cannot rewrite its append-only file")


def check_redis(client, keys, expected):
    total = sum(int(value or 0) for value in client.mget(keys))
    if total != expected:
        raise Failed(f"the numbers in Redis add up to {total}, and not to {expected}")


def name_of(redis, client):
    return f"redis-py {redis.__version__}, Redis {client.info('server')['redis_version']}"


@contextlib.contextmanager
def redis_pipelines(program, count):
    keys = [b"%d" % number for number in range(count)]
    next_keys, added = itertools.cycle(keys), 0

    def send(size):
        pipeline = client.pipeline(transaction=False)
        for key in itertools.islice(next_keys, size):
            pipeline.incrby(key, 1)
        pipeline.execute()

    def turn(size, seconds):
        nonlocal added
        pipelines, seconds = repeat(lambda: send(size), seconds)
        added += pipelines * size
        return pipelines * size, seconds

    with redis_server(program) as (redis, client, _):
        name = name_of(redis, client)
        yield {f"{name}, pipelines of {size:,}": functools.partial(turn, size) for size in PIPELINE_SIZES}
        check_redis(client, keys, added)


@contextlib.contextmanager
def redis_asyncio(program, count):
    keys = [b"%d" % number for number in range(count)]
    added = 0

    def turn(pooled, seconds):
        nonlocal added
        calls, seconds = loop.run(repeat_in_tasks(lambda key: pooled.incrby(key, 1), keys, seconds))
        added += sum(calls)
        return sum(calls), seconds

    with redis_server(program) as (redis, client, port), asyncio.Runner() as loop, contextlib.ExitStack() as stack:
        sides = {}
        for size in POOL_SIZES:
            # Only a pool with fewer connections than tasks has to make them wait, which costs time.
            kind = redis.asyncio.BlockingConnectionPool if size < count else redis.asyncio.ConnectionPool
            no_timeouts = {"socket_timeout": None, "socket_connect_timeout": None}
            pool = kind(host="127.0.0.1", port=port, max_connections=size, **no_timeouts)
            stack.callback(loop.run, pool.disconnect())
            pooled = redis.asyncio.Redis(connection_pool=pool)
            sides[f"{name_of(redis, client)}, pool of {size:,}"] = functools.partial(turn, pooled)
        yield sides
        check_redis(client, keys, added)


@contextlib.contextmanager
def ray_calls(python):
    """Runs Ray in a network namespace with nothing but loopback, and in a PID namespace that ends its processes."""
    if not python:
        raise Skipped("name a Python that has Ray with --ray-python")
    as_root = ["--map-root-user"] if os.geteuid() else []
    isolated = ["unshare", *as_root, "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    isolated += ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    has_ray = "import importlib.util as u, sys; sys.exit(None if u.find_spec('ray') else 'Ray is not installed')"
    try:
        subprocess.run([*isolated, python, "-c", has_ray], check=True, capture_output=True, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        why = getattr(error, "stderr", str(error)).strip()
        raise Skipped(f"Ray cannot run in a network namespace of its own: {why}") from None

    script = Path(__file__).with_name("ray_peer.py")
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        Child(*isolated, python, script, folder) as ray,
    ):
        yield {f"Ray {ray.line()}, actor call": ray.turn}
