"""A gateway with a login behind a real nginx, in Chromium."""

import re
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest
from playwright.sync_api import expect
from test_console import BELL, ask

MANUAL = Path(__file__).parents[2] / "docs/gateway.md"
FOLLOW = """(url) => {
    window.seen = [];
    window.source = new EventSource(url);
    for (const name of ["progress", "rows", "batch"]) {
        source.addEventListener(name, (event) => seen.push(`${name} ${event.data}`));
    }
}"""


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as unused:
        return f"127.0.0.1:{unused.getsockname()[1]}"


def self_signed(folder):
    """Makes a certificate for the loopback address, and returns the directives with which nginx serves it."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", "proxy.key"]
    command = ["openssl", "req", "-x509", "-subj", "/CN=127.0.0.1", "-out", "proxy.pem", *key]
    subprocess.run(command, cwd=folder, check=True)
    return "ssl_certificate proxy.pem; ssl_certificate_key proxy.key;"


@pytest.fixture
def nginx(tmp_path):
    """Starts nginx with the manual's configuration. A second address serves an empty page of another origin."""
    assert shutil.which("nginx"), "there is no `nginx` on PATH: .ci/install unpacks Debian's"
    started = []

    def start(listen, gateway, other=None, https=False):
        locations = re.search(r"```nginx\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
        kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
        page = f"server {{ listen {other}; default_type text/html; return 200 '<title>App</title>'; }}" if other else ""
        listener = f"listen {listen} ssl; {self_signed(tmp_path)}" if https else f"listen {listen};"
        (tmp_path / "nginx.conf").write_text(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}\n"
            f"http {{ access_log off; {' '.join(f'{kind}_temp_path {kind};' for kind in kinds)}\n"
            f"server {{ {listener} {locations.replace('127.0.0.1:7481', gateway)} }} {page} }}"
        )
        started.append(subprocess.Popen(["nginx", "-e", "stderr", "-p", tmp_path, "-c", tmp_path / "nginx.conf"]))
        # nginx writes this file once it listens.
        while not (tmp_path / "nginx.pid").exists():
            assert started[-1].poll() is None, "nginx did not start"
            time.sleep(0.05)

    yield start
    for process in started:
        process.kill()
        process.wait()


def sign_in(page, token):
    page.get_by_label("Token").fill(token)
    page.get_by_role("button", name="Sign in").click()


def test_the_console_signs_in_below_a_path_until_its_token_is_revoked(console, page, http, nginx, cli):
    listen = free_address()
    console.url = f"http://{listen}/ringhold"
    nginx(listen, http("--login", "--public-url", console.url).address)
    cli("cluster", "tenant", "team", "--yes")
    token = cli("http", "token", "create", "--name=maria", "--role=use", "--tenant=team")["token"]

    console.open("actors/account/maria")
    sign_in(page, token[:-9])
    expect(page.get_by_role("alert")).to_contain_text("truncated or damaged")
    console.review("sign-in")
    sign_in(page, token)
    expect(page.get_by_role("banner")).to_contain_text("maria (token) · role use · tenant team")
    page.get_by_role("textbox", name="cents").fill("42")
    page.get_by_role("button", name="Ask", exact=True).click()
    expect(page.get_by_role("status", name="Reply")).to_contain_text('"cents": 42')
    assert cli("actor", "inspect", "account", "maria", "--tenant=team")["state"]["balance"] == 42
    console.review("signed-in")

    cli("events", "create", "account", "--consumer=ledger", "--tenant=team")
    console.open("events")
    expect(page.get_by_role("table", name="Event consumers")).to_contain_text("ledger")

    console.open("actors/account/maria")
    page.get_by_role("button", name="Sign out").click()
    sign_in(page, token)
    expect(page.get_by_role("row", name="balance")).to_contain_text("42")
    cli("http", "token", "revoke", token)
    expect(page.get_by_role("form", name="Sign in").get_by_role("alert")).to_contain_text("revoked")
    assert page.evaluate("sessionStorage.length") == 0


def test_an_event_source_of_another_origin_outlasts_the_gateway_but_not_its_token(browser, http, nginx, cli):
    listen, app = free_address(), free_address()
    while app == listen:
        app = free_address()
    flags = "--login", "--public-url", f"http://{listen}/ringhold", "--allow-origin", f"http://{app}"
    gateway = http(*flags)
    nginx(listen, gateway.address, app)
    token = cli("http", "token", "create", "--name=feed", "--role=observe")["token"]

    with browser.new_page() as page:
        page.set_default_timeout(120_000)
        page.goto(f"http://{app}/")
        page.evaluate(FOLLOW, f"http://{listen}/ringhold/changes/account?access_token={token}")
        page.wait_for_function("seen.length > 0")

        gateway.stop()
        page.evaluate("window.opened = 0; source.onopen = () => opened++; null")
        # Only nginx can have answered the second attempt.
        page.wait_for_function("opened > 1")
        cli("actor", "ask", "account", "meantime", '{"Deposit": {"cents": 7}}')
        http(*flags, listen=gateway.address)
        page.wait_for_function("seen.some((event) => event.startsWith('rows') && event.includes('meantime'))")

        cli("http", "token", "revoke", token)
        page.wait_for_function("source.readyState === EventSource.CLOSED")


def test_the_console_and_a_consumer_work_behind_https_across_a_restart(console, page, own_cluster, nginx):
    listen = free_address()
    console.url = f"https://{listen}/ringhold"
    own_cluster.start("bell.rs", BELL)
    flags = "--login", "--public-url", console.url
    gateway = own_cluster.gateway(*flags)
    nginx(listen, gateway.address, https=True)
    token = own_cluster.run("http", "token", "create", "--name=maria", "--role=use").strip()

    console.open("actors/bell/door")
    sign_in(page, token)
    expect(page.get_by_role("banner")).to_contain_text("maria (token)")
    ask(page, "Ring")
    expect(page.get_by_role("row", name="rings").first).to_contain_text("1")

    # The console's own policy forbids the scripts with which Playwright waits.
    with page.context.browser.new_page(ignore_https_errors=True) as app:
        app.set_default_timeout(120_000)
        app.goto(f"{console.url}/ready")
        app.evaluate(FOLLOW, f"{console.url}/events/bell/pager?access_token={token}")
        app.wait_for_function("""seen.some((event) => event.includes('"door"'))""")

        gateway.stop()
        app.evaluate("window.opened = 0; source.onopen = () => opened++; null")
        # Only nginx can have answered the second attempt.
        app.wait_for_function("opened > 1")
        banner = page.get_by_role("status", name="Connection")
        expect(banner).to_contain_text("ringhold http does not answer")
        own_cluster.run("actor", "tell", "bell", "meantime", "Ring")
        own_cluster.gateway(*flags, listen=gateway.address)
        app.wait_for_function("""seen.some((event) => event.includes('"meantime"'))""")
    expect(banner).to_be_empty()
    console.open("events")
    expect(page.get_by_role("table", name="Event consumers")).to_contain_text("pager")
