#!/usr/bin/env python3
"""Looks at a running cluster with what its operators use: Prometheus with the shipped rules and dashboards, and an
OpenTelemetry collector (rotel, of PyPI).

usage: observe.py RINGHOLD PROMETHEUS ROTEL-AGENT

Fails if a dashboard's panel or an alert finds no data, if an alert does not fire when it should, if native histograms
are missing, or if the trace of a message that crossed two nodes and an emulated device is not whole.
"""

import glob
import json
import os
import re
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

ringhold, prometheus, rotel = (os.path.abspath(path) for path in sys.argv[1:4])
folder = tempfile.TemporaryDirectory(prefix="ringhold-observe-")
started = []


def free_port():
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return free.getsockname()[1]


def start(name, command, **options):
    """Starts a program that is ended with this one, and returns the path of what it prints."""
    log = os.path.join(folder.name, name)
    started.append(subprocess.Popen(command, stdout=open(log, "w"), stderr=subprocess.STDOUT, **options))
    return log


def read(path):
    with open(path, errors="replace") as file:
        return file.read()


def wait(what, look, seconds=90):
    """Waits until `look` returns something true, and returns that."""
    end = time.monotonic() + seconds
    while True:
        found = look()
        if found:
            return found
        if any(program.poll() is not None for program in started):
            raise SystemExit(f"a program ended while this waited for {what}")
        if time.monotonic() > end:
            raise SystemExit(f"not within {seconds} s: {what}")
        time.sleep(0.5)


def get(address, path, **parameters):
    with urllib.request.urlopen(
        f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=10
    ) as answer:
        return json.load(answer)["data"]


def has_data(address, query, series=1):
    try:
        return len(get(address, "query", query=query)["result"]) >= series
    except OSError:
        return False


def collector(signal_name):
    """Starts a collector that prints what it gets, and returns its address and its log."""
    http, grpc = free_port(), free_port()
    log = start(f"rotel-{signal_name}", [
        rotel, "start", "--otlp-http-endpoint", f"127.0.0.1:{http}", "--otlp-grpc-endpoint", f"127.0.0.1:{grpc}",
        "--exporter", "blackhole", "--debug-log", signal_name, "--debug-log-verbosity", "detailed",
    ])  # fmt: skip
    return f"http://127.0.0.1:{http}/v1/{signal_name}", log


def observe():
    traces, traces_log = collector("traces")
    metrics, metrics_log = collector("metrics")
    environment = {
        **os.environ,
        "PATH": f"{os.path.dirname(prometheus)}:{os.environ['PATH']}",
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": traces,
        "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT": metrics,
        "OTEL_METRIC_EXPORT_INTERVAL": "2000",
    }
    demo = start("demo", [ringhold, "demo", "--observe", "--device", "emulated", "--rate", "200"], env=environment)
    said = wait("the demo's nodes", lambda: (text := read(demo)) and "a live view" in text and text, 180)
    nodes = re.findall(r"metrics +http://(\S+)/metrics", said)
    server = re.search(r"Prometheus +http://(\S+)", said).group(1)
    connect = re.search(r"ringhold top (.*)", said).group(1).split()
    print(f"{len(nodes)} nodes run; Prometheus listens on {server}")

    def command(*arguments, **variables):
        done = subprocess.run(
            [ringhold, *arguments, *connect],
            env={**environment, **variables},
            capture_output=True,
            text=True,
            timeout=60,
        )
        if done.returncode:
            raise SystemExit(f"ringhold {' '.join(arguments)}: {done.stderr}")

    follow_a_message(command, traces_log)
    wait("metrics by OTLP", lambda: "ringhold.messages_handled" in read(metrics_log))
    print("the collector got metrics")

    # An alert on a counter that grows needs the value before.
    wait("Prometheus to look at all nodes", lambda: has_data(server, "ringhold_dead_letters_total == 0", len(nodes)))
    # A cell that the rod does not have.
    command("actor", "tell", "rod", "1", '{"Warm": {"cell": 5000, "millidegrees": 1}}')

    def alerts():
        return {alert["labels"]["alertname"] for alert in get(server, "alerts")["alerts"] if alert["state"] == "firing"}

    wait("the alert on dead letters", lambda: "RingholdDeadLetters" in alerts())
    print("a message that no actor handled made its alert fire")

    # Without a consumer, the lag has no series.
    command("events", "create", "account", "--consumer", "audit")
    queries = {f"{file}: {title}": query for file, title, query in [*panels(), *rules(server)]}
    # The demo makes no backups, so another node provides the data for this rule.
    backup_query = queries.pop("rules: RingholdBackupOverdue")

    def missing():
        return [name for name, query in queries.items() if not has_data(server, query)]

    wait("data for every panel and rule", lambda: not missing() or print("no data yet:", *missing(), sep="\n  "), 60)
    print(f"{len(queries)} queries of panels and rules return data")

    config = os.path.join(folder.name, "native.yml")
    with open(config, "w") as file:
        targets = [{"targets": [*nodes, node_with_backups()]}]
        json.dump(
            {
                "global": {"scrape_interval": "1s"},
                "scrape_configs": [{"job_name": "ringhold", "static_configs": targets}],
            },
            file,
        )
    native = f"127.0.0.1:{free_port()}"
    start("native", [
        prometheus, "--enable-feature=native-histograms", f"--config.file={config}", f"--web.listen-address={native}",
        f"--storage.tsdb.path={folder.name}/native-data",
    ])  # fmt: skip

    query = "histogram_quantile(0.99, rate(ringhold_message_wait_seconds[30s])) > 0"
    wait("native histograms", lambda: has_data(native, query))
    print("Prometheus reads native histograms")
    wait("data for the rule about backups", lambda: has_data(native, backup_query))
    print("the rule about backups returns data")


def node_with_backups():
    """Starts a single node with a backup schedule, and returns the address of its metrics."""
    address, config = f"127.0.0.1:{free_port()}", os.path.join(folder.name, "backups.toml")
    with open(config, "w") as file:
        file.write(f'[health]\nlisten = "{address}"\n[backup]\ndestination = "{folder.name}/backups"\n')
    start("node-with-backups", [
        ringhold, "node", "start", "--config", config, "--listen", "127.0.0.1:0", "--data-dir", f"{folder.name}/data",
    ])  # fmt: skip
    return address


def panels():
    variables = {"$job": "ringhold", "$instance": ".+", "$__rate_interval": "30s"}
    for path in sorted(glob.glob(os.path.join(os.path.dirname(__file__), "../deploy/grafana/*.json"))):
        board = json.loads(read(path))
        for panel in board["panels"]:
            for target in panel.get("targets", []):
                query = target["expr"]
                for name, value in variables.items():
                    query = query.replace(name, value)
                yield os.path.basename(path), f"{panel['title']} ({target['refId']})", query


def rules(server):
    for group in get(server, "rules")["groups"]:
        for rule in group["rules"]:
            if rule["health"] != "ok":
                raise SystemExit(f"{rule['name']}: {rule.get('lastError')}")
            # What an alert compares is there also while it does not fire.
            query = rule["query"]
            if rule["type"] == "alerting":
                query = re.sub(r"(?<=[\w)\]}]) (==|[<>]=?) [\d.]+(e\+\d+)?( \* [\d.]+)?", "", query)
            yield "rules", rule["name"], query


def follow_a_message(command, log):
    """Sends flights to some aircraft, until the trace of one shows two nodes and the emulated device."""
    sent = {}
    flight = {
        "sequence": 1,
        "leg": 1,
        "scheduled": 600,
        "carrier": 21825,
        "block": 90,
        "departure_delay": 3,
        "arrival_delay": 1,
    }
    for number in range(16):
        trace, parent = secrets.token_hex(16), secrets.token_hex(8)
        sent[trace] = parent
        message = {"Flown": {**flight, "origin": 1_000_000 + number, "destination": 2_000_000 + number}}
        command(
            "actor",
            "tell",
            "aircraft",
            f"{9_000_000 + number}",
            json.dumps(message),
            TRACEPARENT=f"00-{trace}-{parent}-01",
        )

    def spans_of(trace):
        found, node = [], None
        for line in read(log).splitlines():
            name, _, value = line.strip().partition(":")
            name, value = name.strip(), value.strip().removeprefix("Str(").removesuffix(")")
            if name == "-> service.instance.id":
                node = value
            elif name == "Trace ID":
                found.append({"trace": value, "node": node})
            elif found and name in ("ID", "Name", "-> ringhold.device"):
                found[-1][name] = value
            elif found and name in ("Parent ID", "-> ID") and value:
                # A message that is told has a link instead of a parent.
                found[-1]["cause"] = value
        return [span for span in found if span["trace"] == trace]

    def whole():
        """An aircraft tells two airports and its carrier: that makes four messages, each with its handler."""
        for trace, parent in sent.items():
            spans = spans_of(trace)
            ids = {span["ID"] for span in spans} | {parent}
            if len(spans) != 8 or any(span.get("cause") not in ids for span in spans):
                continue
            across = {span["node"] for span in spans}
            if len(across) > 1 and any("emulated" in span.get("-> ringhold.device", "") for span in spans):
                return spans
        return None

    spans = wait("the whole trace of a message over two nodes and an emulated device", whole, 30)
    print("the collector got the whole trace of a message:")
    for span in spans:
        print(f"  {span['node']:12} {span.get('-> ringhold.device', ''):16} {span['Name']}")


try:
    observe()
except BaseException:
    for log in glob.glob(os.path.join(folder.name, "*")):
        if os.path.isfile(log):
            print(f"--- {os.path.basename(log)} ends with:\n{read(log)[-2000:]}", file=sys.stderr)
    raise
finally:
    for program in started:
        program.send_signal(signal.SIGTERM)
    for program in started:
        try:
            program.wait(30)
        except subprocess.TimeoutExpired:
            program.kill()
