"""Nodes as child processes, and the command line."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from waiting import until

import ringhold
from ringhold import _binary


def add(cluster, key, amount):
    return cluster.actors("counter")[key].ask("Add", amount=amount).count


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def command(*arguments, **variables):
    return subprocess.run(
        [sys.executable, "-m", "ringhold", *arguments], capture_output=True, text=True, env={**os.environ, **variables}
    )


def test_a_node_outlives_the_thread_that_started_it_and_closing_leaves_nothing():
    started = []
    thread = threading.Thread(target=lambda: started.append(ringhold.start()))
    thread.start()
    thread.join()
    with started[0] as cluster:
        assert add(cluster, 1, 5) == 5
        with ringhold.connect(cluster.address, data_dir=cluster.data_dir) as second:
            assert add(second, 1, 1) == 6
    assert not is_running(cluster.nodes[0].pid)
    assert not cluster.data_dir.parent.exists()
    cluster.close()


def test_three_nodes_can_lose_one_when_start_returns():
    with ringhold.start(nodes=3, config={"node": {"lease": "10s"}}) as cluster:
        where = ["--address", cluster.address, "--data-dir", str(cluster.data_dir)]
        status = json.loads(command("--json", "--deadline", "60s", *where, "cluster", "status").stdout)
    assert sorted(node["role"] for node in status["nodes"]) == ["leader", "voter", "voter"]
    assert {node["address"] for node in status["nodes"]} == {node.address for node in cluster.nodes}
    assert all(device["shards"] > 1000 and len(device["in_sync"]) == 3 for device in status["devices"])


def test_a_data_folder_keeps_the_actors_also_when_nodes_are_added(tmp_path):
    folder = tmp_path / 'a "data" folder'
    for before, nodes in enumerate([1, 3, 3]):
        with ringhold.start(nodes, data_dir=folder) as cluster:
            counter = cluster.actors("counter")
            for key in range(30):
                assert counter[key].ask("Read").count == before
                counter[key].tell("Add", amount=1)
    with pytest.raises(ringhold.Error, match="start it with nodes=3"):
        ringhold.start(data_dir=folder)


def test_a_node_can_be_stopped_and_started_again():
    with ringhold.start(timeout=120) as cluster:
        node = cluster.nodes[0]
        address, pid = node.address, node.pid
        assert add(cluster, 1, 1) == 1
        node.stop()
        assert not node.running
        node.start()
        assert add(cluster, 1, 1) == 2
        node.restart()
        assert add(cluster, 1, 1) == 3
        assert (node.address, node.running) == (address, True) and node.pid != pid
    assert not is_running(node.pid)
    with pytest.raises(ringhold.Error, match="its cluster is closed"):
        node.start()


def test_a_configuration_that_names_committed_types_still_starts():
    with ringhold.start(timeout=120, config={"actors": {"committed": ["counter"]}}) as cluster:
        assert add(cluster, 1, 1) == 1


def test_a_failed_start_shows_the_error_of_the_node(cluster, tmp_path):
    with pytest.raises(ringhold.Error, match="did you mean `committed`"):
        ringhold.start(config={"actors": {"comitted": ["counter"]}})
    with ringhold.start(data_dir=tmp_path) as first:
        with pytest.raises(ringhold.Error, match=f"node-1 did not start: .*{tmp_path}"):
            ringhold.start(data_dir=tmp_path)
        assert add(first, 1, 1) == 1


@pytest.mark.parametrize(
    ("options", "error", "says"),
    [
        ({"nodes": 0}, ValueError, "from 1 on"),
        ({"binary": "no/such/file"}, ringhold.Error, "is not a file"),
        ({"binary": Path(__file__).with_name("actors.rs")}, ringhold.Error, "ringhold.build"),
        ({"binary": "/bin/true"}, ringhold.Error, "Is the binary Ringhold's"),
        ({"config": {"log": {"level": None}}}, TypeError, "invalid value None in config"),
    ],
)
def test_wrong_options_say_what_to_do(options, error, says):
    with pytest.raises(error, match=says):
        ringhold.start(**options)


PROGRAM = """
import os, sys, time, ringhold
cluster = ringhold.start()
if os.fork() == 0:
    sys.exit()
os.wait()
try:
    print(cluster.nodes[0].pid, cluster.data_dir.parent, flush=True)
    # Python handles a signal that arrives just before a sleep only after that sleep.
    for _ in range(6000):
        time.sleep(0.1)
except KeyboardInterrupt:
    print(cluster.actors("counter")[1].ask("Add", amount=7).count, flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("killed", [False, True])
def test_nodes_survive_a_fork_and_an_interrupt_and_end_with_python(killed):
    # A shell leaves SIGINT ignored for what it runs in the background.
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)" + PROGRAM
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", program], process_group=0, **pipes) as python:
        pid, folder = python.stdout.readline().strip().split(" ", 1)
        # As a terminal and a notebook do.
        os.killpg(python.pid, signal.SIGINT)
        assert python.stdout.readline() == "7\n"
        if killed:
            python.kill()
    assert python.returncode == (-signal.SIGKILL if killed else 0)
    until(lambda: not is_running(pid) and not Path(folder).exists())


def test_asyncio_starts_and_stops_nodes():
    async def main():
        async with await ringhold.aio.start() as cluster:
            counter = await cluster.actors("counter")
            assert (await counter[1].ask("Add", amount=4)).count == 4
        assert not cluster.nodes[0].running

    asyncio.run(main())


def test_the_search_for_a_binary_passes_over_scripts(tmp_path, monkeypatch):
    real = _binary.find()
    for name in "scripts", "programs":
        (tmp_path / name).mkdir()
    (tmp_path / "scripts/ringhold").write_text("#!/bin/sh\nexec python -m ringhold\n")
    (tmp_path / "scripts/ringhold").chmod(0o755)
    monkeypatch.delenv("RINGHOLD_BINARY", raising=False)
    monkeypatch.setattr(_binary, "PACKAGED", tmp_path / "none")
    monkeypatch.setenv("PATH", f"{tmp_path}/scripts:{tmp_path}/programs")
    with pytest.raises(ringhold.Error, match="cargo build --release"):
        ringhold.start()
    (tmp_path / "programs/ringhold").symlink_to(real)
    assert _binary.find() == tmp_path / "programs/ringhold"


def test_the_command_line_has_the_exit_codes_of_the_binary():
    assert command("--version").stdout.startswith("ringhold ")
    assert command("no-such-command").returncode == 2
    missing = command("--version", RINGHOLD_BINARY="/no/such/file")
    assert missing.returncode == 1 and missing.stderr.startswith("error: RINGHOLD_BINARY")
