"""`ringhold events`, with a webhook on loopback that fails and stalls."""

import base64
import contextlib
import hmac
import http.server
import json
import os
import subprocess
import threading
import time
from pathlib import Path

import pytest
from waiting import until

import ringhold

SECRET = bytes(range(32))


@ringhold.record
class Late:
    minutes: int


class Plane(ringhold.Actor):
    def departed(self, delay: int) -> None:
        self.emit(Late(delay))


@pytest.fixture(scope="module")
def nodes():
    with ringhold.start(nodes=2, actors=Plane, timeout=120) as started:
        yield started


class Pager:
    """A consumer with events of `count` planes, and the commands about it."""

    def __init__(self, cluster, name, count):
        self.cluster, self.name = cluster, name
        assert json.loads(self.run("create", "--json").stdout)["created"]
        # It starts at the oldest stored event, which may be from another test.
        self.run("follow", "--until-empty")
        cluster.actors(Plane).ask_many(range(count), "departed", delay=list(range(count)))

    def command(self, action, *more):
        place = ["--address", self.cluster.address, "--data-dir", self.cluster.data_dir, "--deadline", "120s"]
        return [self.cluster.binary, "events", action, "plane", "--consumer", self.name, *place, *more]

    def run(self, *arguments, code=0, stdout=subprocess.PIPE):
        ran = subprocess.run(self.command(*arguments), stdout=stdout, stderr=subprocess.PIPE, text=True, check=False)
        assert ran.returncode == code, ran.stderr
        return ran

    def backlog(self):
        def complete():
            return [
                each for each in self.cluster.admin.consumers() if each["name"] == self.name and not each["partial"]
            ]

        return until(complete)[0]["unacknowledged"]


@contextlib.contextmanager
def webhook(answer, bytes_max=1 << 20):
    """Yields a URL and its requests so far. `answer` maps the number of a request to a status or a failure."""
    requests, ended = [], threading.Event()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            request = {"headers": self.headers, "path": self.path, "body": body, "at": time.monotonic()}
            requests.append(request)
            request["status"] = 413 if len(body) > bytes_max else answer(len(requests) - 1)
            if request["status"] == "stall":
                ended.wait()
            if request["status"] in ("stall", "close"):
                self.close_connection = True
                return
            self.send_response(request["status"])
            self.send_header("Content-Length", "0")
            self.send_header("Location", "/elsewhere")
            if request["status"] == 429:
                self.send_header("Retry-After", "2")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/hidden", requests
        finally:
            ended.set()
            server.shutdown()


def accepted(requests):
    return [event for each in requests if each["status"] == 200 for event in json.loads(each["body"])["events"]]


def test_a_request_is_signed_and_repeated_with_its_key_until_it_succeeds(nodes, tmp_path):
    pager, failures = Pager(nodes, "hook", 25), [429, "stall", "close", 307, 200, 500]
    (tmp_path / "secret").write_bytes(b"whsec_" + base64.b64encode(SECRET) + b"\n")
    flags = ["--secret-file", tmp_path / "secret", "--header", "X-Team: ops", "--batch", "10", "--timeout", "2s"]
    with webhook(lambda number: failures[number] if number < len(failures) else 200) as (url, requests):
        ran = pager.run("forward", "--url", url, *flags, "--until-empty", "--json")
    assert (json.loads(ran.stdout), pager.backlog()) == ({"forwarded": 25}, 0)
    assert {event["key"]: event["value"] for event in accepted(requests)} == {
        number: {"Late": {"minutes": number}} for number in range(25)
    }
    assert len({(each["headers"]["Idempotency-Key"], each["body"]) for each in requests[:5]}) == 1
    assert len({each["headers"]["Idempotency-Key"] for each in requests}) == len({each["body"] for each in requests})
    assert requests[1]["at"] - requests[0]["at"] >= 2
    for request in requests:
        headers, body = request["headers"], request["body"]
        signed = hmac.digest(
            SECRET, f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body, "sha256"
        )
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(signed).decode()}"
        assert headers["X-Team"] == "ops" and len(json.loads(body)["events"]) <= 10
    assert "no response within 2.0s" in ran.stderr and "redirects are not followed" in ran.stderr
    assert "hidden" not in ran.stderr


def test_only_accepted_events_are_acknowledged(nodes):
    pager = Pager(nodes, "picky", 1)
    for delay in 1, 2:
        nodes.actors(Plane)[0].departed(delay)
    with webhook(lambda number: 200 if number == 0 else 400) as (url, before):
        ran = pager.run("forward", "--url", url, "--batch", "1", "--attempts", "2", code=1)
        assert "400 Bad Request. The events stay stored" in ran.stderr and pager.backlog() == 2
        with subprocess.Popen(pager.command("forward", "--url", url), stderr=subprocess.PIPE, text=True) as failing:
            try:
                until(lambda: len(before) > 3)
                with webhook(lambda _: 200) as (other, after):
                    pager.run("forward", "--url", other, "--batch", "1", "--until-empty")
                assert "fenced" in failing.communicate(timeout=120)[1] and failing.returncode == 1
            finally:
                failing.kill()
    assert [event["value"]["Late"]["minutes"] for event in accepted(before + after)] == [0, 1, 2]
    assert before[1]["headers"]["Idempotency-Key"] == after[0]["headers"]["Idempotency-Key"]


def test_a_request_that_is_too_large_is_divided_and_a_webhook_that_is_gone_ends_the_command(nodes):
    pager = Pager(nodes, "small", 40)
    with webhook(lambda _: 410) as (url, requests):
        assert "410 Gone. The events stay stored" in pager.run("forward", "--url", url, code=1).stderr
    assert (len(requests), pager.backlog()) == (1, 40)
    with webhook(lambda _: 200, bytes_max=50) as (url, requests):
        assert (
            "413 Payload Too Large to a single event"
            in pager.run("forward", "--url", url, "--attempts=1", code=1).stderr
        )
    with webhook(lambda _: 200, bytes_max=600) as (url, requests):
        pager.run("forward", "--url", url, "--attempts=1", "--until-empty")
    assert sorted(event["key"] for event in accepted(requests)) == list(range(40))
    assert 0 < sum(each["status"] == 413 for each in requests) <= 4


def test_a_gap_has_a_separate_request_so_that_an_event_keeps_its_id(nodes):
    pager = Pager(nodes, "late", 1)
    nodes.admin.set_settings(event_retention="1s")
    until(lambda: pager.backlog() == 0)
    nodes.admin.set_settings(event_retention="unlimited")
    nodes.actors(Plane)[0].departed(7)
    with webhook(lambda number: 500 if json.loads(requests[number]["body"])["events"] else 200) as (url, requests):
        pager.run("forward", "--url", url, "--accept-gaps", "--attempts=1", code=1)
    with webhook(lambda _: 200) as (url, after):
        pager.run("forward", "--url", url, "--accept-gaps", "--until-empty")
    gap = json.loads(requests[0]["body"])
    assert gap["gap"] and not gap["events"] and len(accepted(after)) == 1
    assert requests[-1]["headers"]["webhook-id"] == after[-1]["headers"]["webhook-id"]


@pytest.mark.parametrize("in_files", [True, False])
def test_the_process_list_shows_no_secret(nodes, tmp_path, in_files):
    pager = Pager(nodes, f"quiet-{in_files}", 1)
    with webhook(lambda _: 200) as (url, requests):
        (tmp_path / "url").write_text(f"{url}/é\r\n", encoding="utf-8-sig")
        (tmp_path / "headers").write_text("Authorization: Bearer hidden\r\n\r\nX-Team: ops", encoding="utf-16")
        files = ["--url-file", tmp_path / "url", "--header-file", tmp_path / "headers"]
        flags = files if in_files else [f"--url={url}/é", "--header", "Authorization: Bearer hidden"]
        with subprocess.Popen(pager.command("forward", *flags)) as forwarding:
            try:
                until(lambda: requests)
                arguments = Path(f"/proc/{forwarding.pid}/cmdline").read_text()
            finally:
                forwarding.kill()
    assert "hidden" not in arguments and pager.name in arguments
    assert (requests[0]["path"], requests[0]["headers"]["Authorization"]) == ("/hidden/%C3%A9", "Bearer hidden")


def test_the_commands_wait_for_a_cluster_that_is_down_at_their_start():
    with ringhold.start(actors=Plane, timeout=120) as cluster:
        command = Pager(cluster, "early", 1).command("follow", "--until-empty")
        command[command.index("120s")] = "3s"
        cluster.nodes[0].kill()
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as following:
            try:
                assert "trying again" in following.stderr.readline()
                cluster.nodes[0].restart()
                assert "Late" in following.communicate(timeout=120)[0] and following.returncode == 0
            finally:
                following.kill()


def test_wrong_arguments_are_refused_before_the_consumer_is_opened(nodes, tmp_path):
    pager, url = Pager(nodes, "running", 0), "http://127.0.0.1:9/"
    with nodes.events(Plane, consumer="running", timeout=120) as running:
        (tmp_path / "secret").write_text("hunter2")
        for flags in (
            ["--url", "127.0.0.1:9"],
            ["--url", "http://me:hunter2@127.0.0.1:9/"],
            ["--url", url, "--secret-file", tmp_path / "secret"],
            ["--url", url, "--secret-file", "hunter2"],
            ["--url", url, "--header", "hunter2"],
            ["--url-file", f"{url}hunter2"],
            ["--url", url, "--batch", "0"],
        ):
            assert "hunter2" not in pager.run("forward", *flags, code=2).stderr
        assert "already exists" in pager.run("create").stdout
        nodes.actors(Plane)[1].departed(1)
        next(running).ack()


def test_printed_events_are_acknowledged_only_if_their_reader_takes_them(nodes, tmp_path):
    pager = Pager(nodes, "printer", 3)
    with open("/dev/full", "w") as full:
        assert "No space left" in pager.run("follow", stdout=full, code=1).stderr
    reader, writer = os.pipe()
    with subprocess.Popen(pager.command("follow"), stdout=writer) as following:
        os.close(writer)
        os.read(reader, 1)
        os.close(reader)
    assert (following.returncode, pager.backlog()) == (0, 3)

    with open(tmp_path / "events", "w") as file:
        pager.run("follow", "--until-empty", stdout=file)
    events = list(map(json.loads, (tmp_path / "events").read_text().splitlines()))
    assert sorted((each["key"], each["value"]["Late"]["minutes"]) for each in events) == [(0, 0), (1, 1), (2, 2)]
    assert pager.backlog() == 0
    assert "--yes" in pager.run("delete", code=2).stderr
    pager.run("delete", "--yes")
    assert "has no consumer" in pager.run("delete", "--yes", code=1).stderr
