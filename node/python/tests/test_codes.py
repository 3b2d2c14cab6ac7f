"""A refusal is classified alike in Python, on the command line and over HTTP, as the table of error codes prescribes.

The `code` of a Python exception is the result of the Rust client's `code()`.
"""

import contextlib
import json
import re
import subprocess
import time
from pathlib import Path

import httpx
import pytest

import ringhold

MANUAL = (Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
ROW = r"^\| `(\w+)` \| `\w+` \| `(\w+)` \| (\d+) `(\w+)` \| (\d) \| (\w+) \|"
TABLE = {code: row for code, *row in re.findall(ROW, MANUAL, re.MULTILINE)}


class FrontEnds:
    """The three front ends, with the same certificate."""

    def __init__(self, python, command, http):
        self.python, self.command, self.http = python, command, http

    def refuse(self, code, call, arguments, path, message=None):
        exception, status, kind, exit_code, retry = TABLE[code]
        expected = (code, retry == "safe")

        with pytest.raises(ringhold.Error) as raised:
            call(self.python)
        assert (raised.type.__name__, raised.value.code, raised.value.retry_safe) == (exception, *expected)

        ran = subprocess.run([*self.command, *arguments.split()], capture_output=True, text=True, check=False)
        error = json.loads(ran.stdout)["error"]
        assert (ran.returncode, error["code"], error["retry_safe"]) == (int(exit_code), *expected), error

        answer = self.http.post(path, content=message) if message else self.http.get(path)
        error = answer.json()["error"]
        assert (answer.status_code, error["kind"]) == (int(status), kind), error
        assert (error["code"], error["retry_safe"]) == expected


@pytest.fixture(scope="module")
def node():
    """A separate node, because the test adds a tenant and uses up its snapshots."""
    with ringhold.start(timeout=60) as started:
        connect = ["--address", started.address, "--data-dir", started.data_dir, "--deadline", "60s"]
        subprocess.run([started.binary, "cluster", "tenant", "shop", "--yes", *connect], check=True)
        yield started


@contextlib.contextmanager
def front_ends(node, tls, role):
    issue = [node.binary, "cluster", "certificate", "--authority", node.data_dir / "tls", "--out", tls]
    subprocess.run([*issue, "--role", role, "--tenant", "shop"], check=True, capture_output=True)
    command = [node.binary, "--json", "--deadline", "60s", "--address", node.address, "--tls", tls]
    with (
        ringhold.connect(node.address, tls=tls, timeout=60) as python,
        subprocess.Popen([*command, "http", "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE) as server,
    ):
        try:
            url = json.loads(server.stdout.readline())["url"]
            with httpx.Client(base_url=url, timeout=120, trust_env=False) as http:
                give_up = time.monotonic() + 120
                while http.get("/actors").status_code == 503 and time.monotonic() < give_up:
                    time.sleep(0.1)
                yield FrontEnds(python, command, http)
        finally:
            server.terminate()


def count(cluster, **options):
    with cluster.snapshot() as snapshot:
        return snapshot.table("account", **options).count()


def test_every_code_names_an_exception():
    assert len(TABLE) > 50
    for exception, *_ in TABLE.values():
        assert issubclass(getattr(ringhold, exception), ringhold.Error)


def test_another_tenants_table_is_denied_everywhere(node, tmp_path):
    with front_ends(node, tmp_path / "tls", "operate") as ends:
        ends.refuse(
            "denied",
            lambda c: count(c, tenant="default"),
            "actor count account --tenant default",
            "/tables/account/count?tenant=default",
        )


def test_refusals_are_classified_alike(node, tmp_path):
    with front_ends(node, tmp_path / "tls", "observe") as ends:
        ends.refuse("unknown_type", lambda c: c.actors("acount"), "actor inspect acount 1", "/actors/acount/1")
        ends.refuse(
            "no_actor", lambda c: c.actors("account")[1].state(), "actor inspect account 1", "/actors/account/1"
        )
        ends.refuse(
            "denied",
            lambda c: c.actors("account")[1].ask("Read"),
            "actor ask account 1 Read",
            "/actors/account/1/ask",
            message="Read",
        )
        with contextlib.ExitStack() as snapshots:
            for _ in range(32):
                snapshots.enter_context(ends.python.snapshot())
            ends.refuse("too_many_snapshots", count, "actor count account", "/tables/account/count")
