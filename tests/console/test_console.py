"""The console in Chromium, on the cluster of `ringhold demo --observe`. The last test kills one of its nodes."""

import csv
import io
import os
import re
import signal
from urllib.parse import quote

from PIL import Image
from playwright.sync_api import expect

MARKUP = "<b>x</b>"
BEYOND_FLOATS = 2**62 + 1
BELL = """#[ringhold::actor]
pub mod bell {
    pub struct State { pub rings: u64 }
    pub enum Message { Ring }
    pub enum Reply { Rung { rings: u64 } }
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.rings += 1;
        ctx.emit(Reply::Rung { rings: state.rings });
    }
}
"""


def region(page, name):
    return page.get_by_role("region", name=name, exact=True)


def button(within, name):
    return within.get_by_role("button", name=name, exact=True)


def ask(page, message, **fields):
    """Asks the actor whose page is open, and returns where the outcome is shown."""
    page.get_by_role("combobox", name="Message").select_option(message)
    for name, value in fields.items():
        page.get_by_role("textbox", name=name).fill(str(value))
    button(page, "Ask").click()
    outcome = page.get_by_role("status", name="Reply")
    expect(outcome).not_to_contain_text("Sending")
    return outcome


def confirm(page):
    """Confirms the action whose preview is open, and returns what the page then says."""
    dialog = page.get_by_role("dialog")
    button(dialog, "Confirm").click()
    expect(button(dialog, "Close")).to_be_visible()
    said = dialog.inner_text()
    assert "Done." in said
    button(dialog, "Close").click()
    return said


def test_a_table_is_filtered_and_a_wrong_filter_is_explained(console, page):
    console.open("actors")
    expect(page.get_by_role("link", name="aircraft", exact=True)).to_be_visible()
    console.review("types")
    page.get_by_role("link", name="airport", exact=True).click()
    table, where = page.get_by_role("table", name="Actors of airport"), page.get_by_role("textbox", name="Filter")
    expect(table.get_by_role("link").nth(2)).to_be_visible()

    where.fill('_name in ("JFK", "LGA")')
    page.get_by_role("textbox", name="Sort").fill("_name")
    where.press("Enter")
    expect(table.get_by_role("link")).to_have_text(["JFK", "LGA"])
    page.reload()
    expect(table.get_by_role("link")).to_have_text(["JFK", "LGA"])
    console.review("table")

    where.fill("_handeld > 0")
    where.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("_handled")
    expect(table).to_have_count(0)
    where.fill(f"_name = {MARKUP}")
    where.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text(MARKUP)
    console.review("wrong-filter")


def test_an_actor_is_asked_and_its_name_is_shown_as_typed(console, page):
    console.open("actors/account")
    page.get_by_role("textbox", name="Key").fill(MARKUP)
    button(page, "Open").click()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"account {MARKUP}")
    expect(region(page, "State")).to_contain_text("does not exist")

    expect(ask(page, "Deposit", cents="many").get_by_role("alert")).to_contain_text("many")
    expect(page.get_by_role("textbox", name="cents")).to_be_focused()
    expect(ask(page, "Deposit", cents=500)).to_contain_text(re.compile(r'"Balance".*"cents": 500', re.DOTALL))
    expect(region(page, "History")).to_contain_text("Created")
    ask(page, "Withdraw", cents=120)
    expect(region(page, "History")).to_contain_text("balance: 500 → 380")
    console.review("actor")

    # This turns tracing on. The form does so too, but waits only briefly for it.
    assert page.request.get(f"{console.url}/console/traces").ok
    ask(page, "Deposit", cents=BEYOND_FLOATS).get_by_role("link", name="Show its trace").click()
    steps = page.get_by_role("list", name="Steps")
    expect(steps).to_contain_text(f"Ask account {MARKUP}")
    expect(steps).to_contain_text(f"Handler of account {MARKUP}")
    expect(steps.locator(".timebar").first).to_be_visible()
    console.review("trace")

    console.open("actors/account")
    page.get_by_role("link", name=MARKUP, exact=True).click()
    expect(region(page, "State").get_by_role("row", name="balance")).to_contain_text(str(BEYOND_FLOATS + 380))


def test_the_keyboard_alone_reaches_the_form(console, page):
    def tab_to(target):
        expect(target).to_be_visible()
        for _ in range(100):
            page.keyboard.press("Tab")
            if target.evaluate("(target) => target === document.activeElement"):
                expect(target).not_to_have_css("outline-style", "none")
                return
        raise AssertionError(f"Tab does not reach {target}")

    console.open("")
    tab_to(page.get_by_role("application", name="Shard map"))
    page.keyboard.press("End")
    expect(page.get_by_role("status", name="Shard", exact=True)).to_contain_text(re.compile(r"Shard [1-9]\d* is on"))
    for link in "Actors", "account":
        tab_to(page.get_by_role("link", name=link, exact=True))
        page.keyboard.press("Enter")
    tab_to(page.get_by_role("textbox", name="Key"))
    page.keyboard.type("keys\n")
    tab_to(page.get_by_role("textbox", name="cents"))
    page.keyboard.type("42\n")
    expect(page.get_by_role("status", name="Reply")).to_contain_text('"cents": 42')


def test_a_dead_letter_is_shown_and_sent_again(console, page):
    actor = f"actors/rod/{quote(MARKUP, safe='')}"
    console.open(actor)
    expect(ask(page, "Warm", cell=0, millidegrees=7)).to_contain_text('"warmest": 7')
    expect(ask(page, "Warm", cell=5000).get_by_role("alert")).to_contain_text("index")
    button(page, "Tell").click()
    expect(region(page, "State")).to_contain_text("Faults2")

    page.get_by_role("link", name="Messages").click()
    letter = region(page, "Dead letters").get_by_role("row").filter(has_text=f"rod {MARKUP}")
    expect(letter).to_contain_text(re.compile("index.*5000"))
    button(letter, "Retry").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile(f"5000.*{MARKUP}"))
    assert not console.has_markup()
    button(page, "Confirm").click()
    button(page, "Close").click()
    console.open(actor)
    expect(region(page, "State")).to_contain_text("Faults3")


def test_an_action_changes_nothing_until_it_is_confirmed(console, page, demo):
    def tenants():
        return [tenant["name"] for tenant in page.request.get(f"{demo.url}/console/operate").json()["tenants"]]

    console.open("operate")
    form, dialog = page.get_by_role("form", name="Add or change tenant"), page.get_by_role("dialog")
    form.get_by_label("Name").fill(MARKUP)
    console.review("operate")
    button(form, "Add or change tenant").click()
    expect(dialog.get_by_role("alert")).to_contain_text(MARKUP)
    expect(button(dialog, "Confirm")).to_be_hidden()
    button(dialog, "Close").click()

    form.get_by_label("Name").fill("shop")
    form.get_by_label("Actors").fill("1000")
    button(form, "Add or change tenant").click()
    expect(dialog).to_contain_text("from none to 1,000")
    expect(dialog).to_contain_text("ringhold cluster tenant")
    console.review("preview")
    button(dialog, "Cancel").click()
    expect(dialog).to_have_count(0)
    assert "shop" not in tenants()

    button(form, "Add or change tenant").click()
    confirm(page)
    expect(region(page, "Tenants").get_by_role("row", name="shop")).to_contain_text("of 1,000")
    assert "shop" in tenants()


def test_a_table_is_paged_and_downloaded(console, page):
    console.open("actors/airport")
    first = page.get_by_role("table", name="Actors of airport").get_by_role("link").first
    expect(region(page, "Table")).to_contain_text("1 to 50 of")
    expect(button(page, "Previous")).to_be_disabled()
    before = first.inner_text()
    button(page, "Next").click()
    expect(region(page, "Table")).to_contain_text("51 to ")
    expect(first).not_to_have_text(before)

    page.get_by_role("textbox", name="Filter").fill('_name in ("JFK", "LGA")')
    button(page, "Apply").click()
    with page.expect_download() as download:
        button(page, "Download CSV").click()
    with download.value.path().open(encoding="utf-8-sig", newline="") as file:
        assert sorted(row["_name"] for row in csv.DictReader(file)) == ["JFK", "LGA"]


def test_a_message_to_a_guessed_name_does_not_exclude_the_number(console, page, cli):
    cli("actor", "ask", "account", "whichever:31043", '{"Deposit": {"cents": 70}}')
    console.open("actors/account/Cy")
    expect(region(page, "State").get_by_role("row", name="balance")).to_contain_text("70")
    expect(ask(page, "Deposit", cents=7)).to_contain_text("77")
    assert "77" in str(cli("actor", "ask", "account", "number:31043", "Read"))


def test_an_operator_deletes_an_actor_of_another_tenant_and_finds_that_in_the_log(console, page, cli, tmp_path):
    cli("cluster", "tenant", "lab", "--yes")
    cli("cluster", "certificate", "--role=use", "--tenant=lab", "--name=robot", f"--out={tmp_path / 'robot'}")
    cli("actor", "ask", "account", "sample", '{"Deposit": {"cents": 77}}', f"--tls={tmp_path / 'robot'}")

    console.open("actors/account/sample")
    expect(region(page, "State")).to_contain_text("does not exist")
    page.get_by_role("combobox", name="Tenant").select_option("lab")
    expect(region(page, "State").get_by_role("row", name="balance")).to_contain_text("77")
    button(page, "Delete actor").click()
    confirm(page)
    expect(region(page, "State")).to_contain_text("does not exist")

    page.get_by_role("link", name="Events").click()
    expect(region(page, "Event consumers")).to_contain_text("ringhold events list --tenant lab")
    log = page.get_by_role("table", name="Audit log")
    expect(log.get_by_role("row", name="Delete actor").first).to_contain_text('"tenant": "lab"')
    console.review("events")
    page.get_by_role("link", name="Operate").click()
    button(page, "Revoke robot").click()
    confirm(page)
    expect(page.get_by_role("table", name="Issued certificates").get_by_role("row", name="robot")).to_contain_text(
        "revoked"
    )


def test_the_role_observe_is_offered_nothing(console, page, http):
    console.open("operate")
    form = page.get_by_role("form", name="Issue certificate")
    form.get_by_label("Role").select_option("observe")
    form.get_by_label("Name").fill("wall")
    button(form, "Issue certificate").click()
    folder = re.search(r"/\S+/certificate-[\w-]+", confirm(page))[0]

    page.goto("about:blank")
    console.url = f"http://{http('--tls', folder).address}"
    console.open("operate")
    expect(page.get_by_role("banner")).to_contain_text("role observe")
    expect(region(page, "Certificates")).to_contain_text("wall")
    expect(page.locator("main :is(button, input, select)")).to_have_count(0)
    console.open("actors/airport/JFK")
    expect(region(page, "State").get_by_role("table")).to_be_visible()
    expect(region(page, "Ask or tell")).to_contain_text("a certificate with the role use")
    expect(page.locator("main :is(button, input, select)")).to_have_count(0)


def test_a_revision_is_listed_and_its_source_is_shown_as_text(console, page, console_of_source):
    text = f"""// {MARKUP}
#[ringhold::actor]
pub mod bell {{
    pub struct State {{ pub rings: u64 }}
    pub enum Message {{ Ring }}
    pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) {{ state.rings += 1; }}
}}
"""
    console.url = console_of_source("<i>bell.rs", text)
    console.open("program")
    row = region(page, "Revisions").get_by_role("row").filter(has_text="<i>bell.rs")
    expect(row).to_contain_text("bell v1")
    row.get_by_role("link", name="Revision 1").click()
    assert region(page, "Source").locator("pre").text_content() == text
    expect(region(page, "Source").locator("[data-number='3']")).to_have_text("pub mod bell {")
    console.review("program")


def test_the_hour_and_its_slowest_asks_are_shown(console, page):
    console.open("messages")
    expect(page.get_by_role("img", name=re.compile("^Messages a second.*at most [1-9]"))).to_be_visible()
    expect(page.get_by_role("img", name=re.compile(r"^Latency of asks.*p99: now .*, at most \d"))).to_be_visible()
    expect(region(page, "The last hour").locator("path").first).to_have_attribute("d", re.compile("^M[^N]+L"))
    slowest = region(page, "Slowest asks").locator("ol > li").first
    expect(slowest.get_by_role("link").first).to_be_visible()
    expect(slowest.get_by_role("listitem").first).to_have_text(re.compile(r": [\d.,]+\s[nµm]?s$"))
    expect(region(page, "Traces").get_by_role("table")).to_be_visible()
    console.review("messages")


def test_a_consumer_is_listed_with_its_unacknowledged_events(console, page, own_cluster):
    own_cluster.start("bell.rs", BELL)
    console.url = own_cluster.url
    console.open("events")
    consumers = region(page, "Event consumers")
    expect(consumers).to_contain_text("stored up to a quota")
    expect(page.get_by_role("heading", level=2).first).to_have_text("Event consumers")

    own_cluster.run("events", "create", "bell", f"--consumer={MARKUP}")
    own_cluster.run("actor", "tell", "bell", "door", '"Ring"')
    page.reload()
    cells = [f"{MARKUP}of bell", re.compile(r"\d"), "1", re.compile(r"\d\d:\d\d:\d\d")]
    expect(consumers.get_by_role("cell")).to_have_text(cells)
    expect(consumers).not_to_contain_text("are unavailable")
    expect(region(page, "Audit log").get_by_role("row", name="Open consumer")).to_contain_text(MARKUP)
    assert not console.has_markup()

    own_cluster.run("events", "follow", "bell", f"--consumer={MARKUP}", "--until-empty")
    page.reload()
    expect(consumers.get_by_role("cell")).to_have_text([cells[0], "–", "0", cells[3]])


def test_a_large_lag_stands_out_and_incomplete_data_is_explained(console, page):
    usual = {"type": "account", "opened_us": 1, "ready": True, "unacknowledged": 1234, "partial": True}
    listed = [
        {**usual, "name": MARKUP, "lag_us": 301_000_000},
        {**usual, "name": "mailer", "lag_us": 300_000_000},
        {**usual, "name": "w" * 64, "lag_us": 0, "unacknowledged": 0, "ready": False},
    ]
    page.route(f"{console.url}/events", lambda route: route.fulfill(json=listed))
    console.open("events")
    consumers = region(page, "Event consumers")
    expect(consumers.locator(".badge")).to_have_text(["5 min 1 s behind", "incomplete: open it again"])
    expect(consumers).to_contain_text("Some shards are unavailable")
    console.review("consumers")


def test_the_page_says_when_nothing_answers_and_goes_on_by_itself(console, page, http):
    server = http()
    console.url = f"http://{server.address}"
    console.open("")
    banner, heading = page.get_by_role("status", name="Connection"), page.get_by_role("heading", level=1)
    expect(page.get_by_role("article")).to_have_count(3)

    server.stop()
    expect(banner).to_contain_text(re.compile("ringhold http does not answer.*data below is old"))
    expect(heading).to_contain_text("Last known", use_inner_text=True)
    console.review("silent")
    http(listen=server.address)
    expect(banner).to_be_empty()
    expect(heading).not_to_contain_text("Last known", use_inner_text=True)


def test_the_shards_of_a_killed_node_move_on_the_map(console, page, demo, pytestconfig):
    console.open("")
    heading, owners = page.get_by_role("heading", level=1), page.get_by_role("list", name="Shards by node")
    expect(page.get_by_role("article")).to_have_count(3)
    expect(heading).to_have_text("All is well", use_inner_text=True)
    node = page.request.get(f"{demo.url}/console/cluster").json()["nodes"][-1]
    label = f"Node {node['number']}"
    name = f"{label} ({node['name']})"
    expect(owners).to_contain_text(re.compile(f"{re.escape(name)}: [1-9]"))
    console.review("cluster")
    drawn = page.get_by_role("application", name="Shard map").get_by_role("img")
    expect(drawn).to_contain_text(name)
    before = drawn.inner_html()

    os.kill(int(demo.printed(rf"^  node {node['name']} +process (\d+)")[1]), signal.SIGKILL)
    expect(heading).to_have_text(f"{name} does not answer", use_inner_text=True)
    expect(page.get_by_role("article", name=name)).to_contain_text("does not answer")
    expect(page.get_by_role("list", name="Problems")).to_contain_text(name)
    expect(owners).to_contain_text(f"{name}: 0 shards")
    expect(region(page, "Moves")).to_contain_text(f"from {name.lower()}")
    expect(region(page, "Summary")).to_contain_text("The other nodes own all shards.")
    if pytestconfig.option.picture:
        # Two nodes cannot hold three copies, so these problems remain.
        expect(page.get_by_role("list", name="Problems")).to_contain_text(re.compile(r"@\d+ has its checkpoints on 2"))
        picture = Image.open(io.BytesIO(page.screenshot(full_page=True))).convert("RGB")
        picture.quantize(method=Image.Quantize.MAXCOVERAGE).save(pytestconfig.option.picture, optimize=True)
    assert drawn.inner_html() != before
    expect(drawn).not_to_contain_text(label)
    console.review("killed")
    page.get_by_role("link", name=name).click()
    expect(heading).to_have_text(name)
    expect(page.get_by_role("list", name="Problems")).to_contain_text("Restart it")
    console.review("node")
    page.get_by_role("link", name="Events").click()
    expect(page.get_by_role("table", name="Cluster events")).to_contain_text(f"{name} has stopped answering")

    console.open("actors/account/after")
    expect(ask(page, "Deposit", cents=9)).to_contain_text('"cents": 9')
