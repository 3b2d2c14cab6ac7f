"""One demo and one Chromium for all tests, and for each test a page that must not report an error."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect, sync_playwright

LIMIT_S = 120
SOURCES = Path(__file__).parents[2] / "node/http/console"
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]
WIDE = {"width": 1200, "height": 800}
PHONE = {"width": 360, "height": 740}
# A table may scroll within its card, but the page must not.
FITS = "document.documentElement.scrollWidth <= document.documentElement.clientWidth"
AUDIT = """async (rules) => (await axe.run({ preload: false, resultTypes: ["violations"], ...rules })).violations
    .map(({ id, nodes }) => `${id}, ${nodes.length} times, first ${nodes[0].html}: ${nodes[0].failureSummary}`)"""


def pytest_addoption(parser):
    parser.addoption("--ringhold", type=os.path.abspath, required=True, help="the binary")
    parser.addoption("--axe", type=Path, help="axe-core's axe.min.js; without it, accessibility is not checked")
    parser.addoption("--screenshots", type=Path, help="a folder for pictures of each page")
    parser.addoption("--picture", type=Path, help="where to write the picture for the README")
    parser.addoption("--sources", action="store_true", help="load scripts and styles from the sources, not the binary")


def pytest_collection_modifyitems(items):
    """Runs the test last that kills a node."""
    items.sort(key=lambda item: "killed" in item.name)


class Program:
    """A running `ringhold` command."""

    def __init__(self, binary, folder, *arguments):
        self.log = folder / f"{arguments[0]}-{time.monotonic_ns()}.log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen([binary, *arguments], stdout=log, stderr=log, cwd=folder)

    def printed(self, pattern):
        """Waits until the program has printed `pattern`, and returns the match."""
        end = time.monotonic() + LIMIT_S
        while not (found := re.search(pattern, self.log.read_text(), re.MULTILINE)):
            assert self.process.poll() is None and time.monotonic() < end, f"no {pattern} in:\n{self.log.read_text()}"
            time.sleep(0.1)
        return found

    def stop(self):
        """Ends the program. The demo's own processes end with it."""
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture(scope="session")
def demo(pytestconfig, tmp_path_factory):
    demo = Program(pytestconfig.option.ringhold, tmp_path_factory.mktemp("demo"), "demo", "--observe", "--rate=100")
    try:
        demo.flags = demo.printed(r"ringhold top (--address .*)\n")[1].split()
        demo.url = demo.printed(r"^  console +(http://\S+)")[1]
        yield demo
    finally:
        demo.stop()


@pytest.fixture
def http(pytestconfig, demo, tmp_path):
    """Starts a further `ringhold http` for the demo's cluster."""
    started = []

    def start(*flags, listen="127.0.0.1:0"):
        server = Program(pytestconfig.option.ringhold, tmp_path, "http", "--listen", listen, *demo.flags, *flags)
        started.append(server)
        server.address = server.printed(r"listening at (?:http://)?([\d.:]+);")[1]
        return server

    yield start
    for server in started:
        server.stop()


class Cluster:
    """Nodes and a gateway that belong to one test."""

    def __init__(self, binary, folder):
        self.binary, self.folder, self.programs = binary, folder, []

    def start(self, name, text, config=""):
        """Starts the first node with a source file, and the gateway."""
        self.source = self.folder / name
        self.source.write_text(text)
        self.address = self._node("a", config, "--actors", name).address
        self.url = f"http://{self.gateway().address}"

    def gateway(self, *flags, listen="127.0.0.1:0"):
        """Starts a gateway, and returns its process."""
        gateway = self._program("http", "--listen", listen, "--address", self.address, *flags)
        gateway.address = gateway.printed(r"listening at (?:http://)?([\d.:]+);")[1]
        return gateway

    def join(self, name):
        """Starts a further node, and returns its process."""
        (self.folder / f"{name}.token").write_text(self.run("cluster", "token"))
        return self._node(name, "", f"--data-dir={name}", "--join", self.address, "--token", f"{name}.token")

    def run(self, *arguments):
        """Runs a command on the first node, and returns its output."""
        command = [self.binary, *arguments, f"--address={self.address}", f"--deadline={LIMIT_S}s"]
        return subprocess.run(command, cwd=self.folder, stdout=subprocess.PIPE, text=True, check=True).stdout

    def deploy(self, edits, *flags):
        """Replaces parts of the running source, and deploys it."""
        source = self.source.read_text()
        for old, new in edits.items():
            assert old in source
            source = source.replace(old, new)
        self.source.write_text(source)
        self.run("deploy", self.source.name, *flags)

    def _node(self, name, config, *flags):
        (self.folder / f"{name}.toml").write_text(f'[node]\nname = "{name}"\n{config}')
        node = self._program("node", "start", "--listen=127.0.0.1:0", f"--config={name}.toml", *flags)
        node.address = node.printed(r"listens on ([\d.:]+),")[1]
        return node

    def _program(self, *arguments):
        self.programs.append(Program(self.binary, self.folder, *arguments))
        return self.programs[-1]


@pytest.fixture
def own_cluster(pytestconfig, tmp_path):
    cluster = Cluster(pytestconfig.option.ringhold, tmp_path)
    yield cluster
    # Nothing is read afterwards, and an orderly exit would wait for the other nodes.
    for program in cluster.programs:
        program.kill()


@pytest.fixture
def console_of_source(own_cluster):
    """Starts a node that runs a source file, and returns the URL of its console."""

    def start(name, text):
        own_cluster.start(name, text)
        return own_cluster.url

    return start


@pytest.fixture
def cli(pytestconfig, demo):
    """Runs a command on the demo's cluster, and returns its result."""

    def run(*arguments):
        command = [pytestconfig.option.ringhold, *arguments, *demo.flags, "--json", f"--deadline={LIMIT_S}s"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    return run


@pytest.fixture(scope="session")
def browser():
    chromium = shutil.which("chromium")
    assert chromium, "there is no `chromium` on PATH: install Debian's package of that name"
    expect.set_options(timeout=LIMIT_S * 1000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu", *QUIET])


class Console:
    """A page, and what has gone wrong on it."""

    def __init__(self, page, url, options):
        self.page, self.url, self.options, self.problems = page, url, options, []
        page.set_default_timeout(LIMIT_S * 1000)
        page.on("pageerror", lambda error: self.problems.append(error.stack))
        page.on("console", self._logged)
        page.on("request", self._requested)
        page.on("response", self._answered)
        # An ask may come during a failover, which takes long on a busy machine.
        page.route(re.compile(r"/(ask|tell)$"), lambda route: route.continue_(url=f"{route.request.url}?timeout=100s"))
        if options.sources:
            files = re.compile(r"/console/\w+\.(js|css)$")
            page.route(files, lambda route: route.fulfill(path=SOURCES / route.request.url.rsplit("/")[-1]))

    def _logged(self, message):
        # Chromium logs violations of the page's policy as errors, and also each refusal, which the page explains.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.problems.append(message.text)

    def _requested(self, request):
        if urlsplit(request.url.removeprefix("blob:"))[:2] != urlsplit(self.url)[:2]:
            self.problems.append(f"a request for {request.url}")

    def _answered(self, response):
        if response.status == 500 or (not response.ok and response.request.resource_type != "fetch"):
            self.problems.append(f"status {response.status} for {response.url}")

    def open(self, address):
        self.page.goto(f"{self.url}/#/{address}")

    def screenshot(self, name):
        if self.options.screenshots:
            self.page.screenshot(path=self.options.screenshots / f"{name}.png", full_page=True)

    def has_markup(self):
        """Tells whether the name `<b>x</b>` has become an element."""
        return self.page.locator("b").filter(has_text=re.compile("^x$")).count() > 0

    def review(self, name):
        """Checks what must hold on every page: on a wide screen in light colours, and on a phone in dark ones."""
        page, wide = self.page, self.page.viewport_size
        assert not self.has_markup()
        if self.options.axe and page.evaluate("typeof axe") == "undefined":
            page.evaluate(self.options.axe.read_text())
        for scheme, size, rules in ("dark", PHONE, {}), ("light", wide, {"runOnly": ["color-contrast"]}):
            page.emulate_media(color_scheme=scheme)
            page.set_viewport_size(size)
            self.screenshot(f"{name}-{scheme}")
            found = page.evaluate(AUDIT, rules) if self.options.axe else []
            found += [] if page.evaluate(FITS) else ["the page is wider than the screen"]
            self.problems += [f"{name}, {scheme}: {problem}" for problem in found]


@pytest.fixture
def console(request, pytestconfig, demo, browser):
    assert demo.process.poll() is None, f"the demo has ended:\n{demo.log.read_text()}"
    # The tests' HTTPS proxy has a self-signed certificate.
    page = browser.new_page(viewport=WIDE, locale="en-US", reduced_motion="reduce", ignore_https_errors=True)
    console = Console(page, demo.url, pytestconfig.option)
    failed = request.session.testsfailed
    yield console
    if request.session.testsfailed > failed:
        console.screenshot(request.node.name)
        print(page.locator("body").inner_text(), demo.log.read_text(), sep="\n\n")
    page.close()
    if console.problems:
        pytest.fail("\n".join(console.problems))


@pytest.fixture
def page(console):
    return console.page
