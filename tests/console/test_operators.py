"""The pages for operators: dead letters, actions, the program, problems and devices."""

import json
import re
import time

import pytest
from conftest import LIMIT_S
from playwright.sync_api import expect
from test_console import BELL, MARKUP, button, confirm, region

PYTHON = f"""import ringhold

# {MARKUP}
class Cart(ringhold.Actor):
    def add(self, count: int) -> None:
        if count > 9:
            raise ValueError("no stock")
        if count < 0:
            raise KeyError("no such item")
"""
# A shortened translation, because the tests run without the Python package.
TRANSLATION = """// Translated from Python by `ringhold translate`. Edit the Python, and translate it again.
//@ translation 2

#[ringhold::actor(key = Text<32>)]
pub mod cart {
    pub struct State { pub items: i64 }
    pub enum Message { Add { count: i64 } }
    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Add { count } = message;
        //@ line 6 of shop.py: if count > 9:
        if count > 9 {
            //@ line 7 of shop.py: raise ValueError("no stock")
            panic!("ValueError: no stock");
        }
        state.items += count;
    }
}

#[ringhold::actor(key = u64)]
pub mod account {
    pub struct State { pub cents: i64 }
    pub enum Message { Pay { cents: i64 } }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {
        //@ line 9 of shop.py: raise KeyError("no such item")
        panic!("KeyError: no such item");
    }
}

#[ringhold::actor(key = Text<32>)]
pub mod customer {
    use super::cart;
    pub struct State { pub orders: i64 }
    pub enum Message { Order }
    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.send(cart::id("weekly"), cart::Message::Add { count: 10i64 });
    }
}
"""
CUSTOMER = "ada@example.com"
DIFF = """async ([older, newer]) => {
    const { commonLines } = await import("./console/diff.js");
    return commonLines(older, newer);
}"""


def deployed(python):
    """Returns the text that `ringhold deploy shop.py` sends."""
    return TRANSLATION + "".join(f"//@ python {line}" for line in python.splitlines(keepends=True))


@pytest.fixture
def shop(console, own_cluster):
    own_cluster.start("shop.rs", deployed(PYTHON))
    console.url = own_cluster.url
    return own_cluster


def fault_accounts(page, shop, count):
    for key in range(1000, 1000 + count):
        assert page.request.post(f"{shop.url}/actors/account/{key}/tell", data={"Pay": {"cents": 1}}).ok


def wait_for_letters(shop, count):
    end = time.monotonic() + LIMIT_S
    while (kept := json.loads(shop.run("deadletter", "list", "--json"))["matching"]) != count:
        assert time.monotonic() < end, f"there are {kept} dead letters"
        time.sleep(0.1)


@pytest.fixture
def letters(console, page, shop):
    """Makes one tell to a cart fault, and then 30 to accounts. Returns the card that lists them."""
    shop.run("actor", "tell", "customer", CUSTOMER, "Order")
    wait_for_letters(shop, 1)
    fault_accounts(page, shop, 30)
    wait_for_letters(shop, 31)
    console.open("messages")
    letters = region(page, "Dead letters")
    expect(letters).to_contain_text("1 to 25 of 31 letters")
    return letters


def test_an_old_letter_is_found_by_page_type_exception_and_cause(console, page, letters):
    rows, cart = letters.locator("tbody tr"), letters.get_by_role("link", name="cart weekly")
    kind, reason = letters.get_by_role("combobox", name="Type"), letters.get_by_role("combobox", name="Reason")
    cause = letters.get_by_label("Cause")
    expect(cart).to_have_count(0)
    expect(reason.get_by_role("option", name="over_quota")).to_have_count(1)
    console.review("letters")
    kind.select_option("cart")
    expect(rows).to_have_count(1)
    kind.select_option("")

    button(letters, "Older").click()
    expect(letters).to_contain_text("26 to 31 of 31 letters")
    expect(cart).to_be_visible()
    expect(button(letters, "Older")).to_be_disabled()
    reason.select_option("KeyError")
    expect(letters).to_contain_text("1 to 25 of 30 letters")
    reason.select_option("ValueError")
    expect(rows).to_have_count(1)

    cause.fill("KeyError: no stock")
    cause.press("Enter")
    expect(letters).to_contain_text("None match")
    expect(reason).to_have_value("")
    cause.fill("ValueError: no stock")
    cause.press("Enter")
    expect(rows).to_contain_text(["line 7"])
    letters.get_by_role("link", name=f"customer {CUSTOMER}").click()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"customer {CUSTOMER}")


def test_several_letters_are_retried_or_dropped_at_once(page, shop, letters):
    dialog, boxes = page.get_by_role("dialog"), letters.get_by_role("checkbox", name="Select letter")
    boxes.nth(0).check()
    boxes.nth(1).check()
    button(letters, "Retry 2 selected").click()
    button(dialog, "Confirm").click()
    expect(dialog.get_by_role("alert")).to_contain_text("2 messages failed again")
    expect(dialog).not_to_contain_text("Done")
    expect(dialog.locator(".good")).to_have_count(0)
    button(dialog, "Close").click()
    expect(button(letters, "Retry selected")).to_be_disabled()

    button(letters, "Older").click()
    expect(boxes).to_have_count(6)
    letters.get_by_role("checkbox", name="Select this page").check()
    letters.get_by_role("row", name="cart weekly").get_by_role("checkbox").uncheck()
    button(letters, "Drop 5 selected").click()
    confirm(page)
    expect(letters).to_contain_text("26 to 26 of 26 letters")

    # The cause is typed but not applied, and one more letter arrives after the preview.
    letters.get_by_label("Cause").fill("KeyError")
    letters.get_by_role("button", name="Drop all that match").dispatch_event("click")
    expect(dialog).to_contain_text("Drop 25 dead letters")
    fault_accounts(page, shop, 1)
    wait_for_letters(shop, 27)
    confirm(page)
    letters.get_by_label("Cause").fill("")
    expect(letters.get_by_role("link", name=re.compile("^(account|cart)"))).to_have_text(
        ["account 1000", "cart weekly"]
    )


def test_double_clicks_make_one_backup_which_is_then_listed(console, page, shop):
    def second_click(target):
        """Sends the second half of a double click whose first half has put `target` under the pointer."""
        target.hover()
        page.mouse.down(click_count=2)
        page.mouse.up(click_count=2)

    posted = []
    page.on("request", lambda request: request.method == "POST" and posted.append(request.url.rsplit("/")[-1]))
    console.open("operate")
    card, dialog = region(page, "Back up"), page.get_by_role("dialog")
    expect(card).to_contain_text("contains no backup")
    button(card, "Back up").evaluate("(button) => { button.click(); button.click(); }")
    expect(button(dialog, "Confirm")).to_be_enabled()
    second_click(button(dialog, "Confirm"))
    expect(button(dialog, "Cancel")).to_be_visible()
    assert posted == ["preview"]

    button(dialog, "Confirm").dblclick()
    second_click(button(dialog, "Close"))
    expect(dialog).to_contain_text("Done.")
    assert posted == ["preview", "backup"]
    button(dialog, "Close").click()
    expect(card.get_by_role("cell")).to_have_text([re.compile(r"\d\d:\d\d:\d\d"), re.compile(r"/backup-\d+")])


def test_python_is_shown_with_its_line_numbers_and_compared_across_a_rollback(console, page, shop):
    (shop.folder / "shop.rs").write_text(deployed(PYTHON.replace("import ringhold", "import ringhold as rh")))
    shop.run("deploy", "shop.rs")
    shop.run("deploy", "--rollback")
    console.open("program/1")
    revisions, source, changes = region(page, "Revisions"), region(page, "Source"), region(page, "Changes")
    expect(revisions.get_by_role("row", name="Revision 3")).to_contain_text(re.compile("rollback to 1.*shop.py"))
    expect(revisions.locator(".badge")).to_have_count(1)
    expect(source.get_by_role("heading", level=3)).to_have_text(["shop.py"])
    assert source.locator("pre").text_content() == PYTHON
    expect(source.locator("[data-number='7']")).to_contain_text("ValueError")
    source.get_by_text("Show the translation").click()
    expect(source).to_contain_text("pub mod cart")

    page.get_by_label("From revision").select_option("2")
    page.get_by_label("To revision").select_option("3")
    button(page, "Compare").click()
    expect(changes.get_by_role("deletion")).to_have_text(["import ringhold as rh"])
    expect(changes.get_by_role("insertion")).to_have_text(["import ringhold"])
    expect(changes).not_to_contain_text("KeyError")
    console.review("changes")
    console.open("program/1/3")
    expect(changes).to_contain_text("the same text")


def test_a_whole_file_and_an_excerpt_are_compared_by_the_lines_that_run(console, page):
    def revision(number, running, whole=None):
        excerpts = [{"file": "shop.py", "is_whole": False, "lines": running}]
        python = [{"file": "shop.py", "is_whole": True, "lines": whole}] if whole else excerpts
        body = {"file": "shop.py", "source": str(number), "python": python, "excerpts": excerpts}
        page.route(f"{console.url}/console/program/{number}", lambda route: route.fulfill(json=body))

    revision(1, [[4, "def add(self):"], [9, "return 1"]])
    whole = [[1, "class Cart:"], [2, "    def add(self):"], [3, "        return 2"]]
    revision(2, [[2, "def add(self):"], [3, "return 2"]], whole)
    console.open("program/1")
    expect(region(page, "Source")).to_contain_text("only the lines of this file that run")
    expect(region(page, "Source").locator("[data-number='9']")).to_have_text("return 1")
    console.open("program/1/2")
    expect(region(page, "Changes").locator("ins, del")).to_have_text(["return 1", "return 2"])


def test_a_difference_of_ten_thousand_lines_is_correct(console, page):
    def common(older, newer):
        pairs = page.evaluate(DIFF, [older, newer])
        assert all(older[x] == newer[y] for x, y in pairs)
        assert all(list(side) == sorted(set(side)) for side in zip(*pairs, strict=True))
        return len(pairs)

    console.open("program")
    lines = [f"line {i}" for i in range(10_000)]
    assert common(list("abcabba"), list("cbabac")) == 4
    assert common([], lines) == 0
    assert common(lines, [line if i % 2 else "new" for i, line in enumerate(lines)]) == 5000
    assert common(lines, lines[100:] + lines[:100]) == 9900
    # The worst case: all lines occur in both texts, and no two in the same order.
    assert common(lines, lines[::-1]) <= 1


def test_the_audit_log_names_nested_requests(console, page):
    named = {
        "Delete consumer": {"Table": {"Events": {"action": {"Delete": {"name": "pager"}}, "tenant": 0}}},
        "Retry dead letters": {"DeadLettersOf": {"node": 2, "request": {"Retry": {"timeout_ms": 1}}}},
        "Retry device": {"Retry": {"device": "gpu0"}},
        "Undo drain": {"Cluster": {"Drain": {"node": 2, "draining": False}}},
        "Stop node": {"Drain": {"timeout_ms": 1}},
        "Remove tenant": {"Cluster": {"RemoveTenant": {"name": "Lab"}}},
        "Check deploy": {"Deploy": {"file": "shop.rs", "check": True}},
        "Rejoin": "Rejoin",
    }
    line = {"time": "2027-01-01T00:00:00Z", "subject": "operator", "outcome": "done"}
    log = {"silent": [], "events": [{"node": 1, "line": {**line, "what": what}} for what in named.values()]}
    page.route(f"{console.url}/console/events", lambda route: route.fulfill(json=log))
    console.open("events")
    requests = region(page, "Audit log").locator("td:nth-child(3)")
    expect(requests).to_have_text([re.compile(rf"^{name}(\{{|$)") for name in named])
    expect(requests.nth(1)).to_contain_text('"node": 2')


def test_a_full_quota_of_events_is_a_problem_that_names_the_consumer(console, page, own_cluster):
    own_cluster.start("bell.rs", BELL)
    console.url = own_cluster.url
    own_cluster.run("events", "create", "bell", "--consumer=pager")
    own_cluster.run("actor", "tell", "bell", "door", "Ring")
    console.open("")
    summary = region(page, "Summary")
    expect(summary).to_contain_text("All is well")

    own_cluster.run("cluster", "settings", "--yes", "event_bytes=1")
    expect(page.get_by_role("list", name="Problems")).to_contain_text(re.compile("pager.*event_bytes"))
    expect(summary).not_to_contain_text(re.compile("All is well|are available"))


def test_drains_warn_of_the_last_copy_and_spare_the_last_node(console, page, own_cluster):
    own_cluster.start("bell.rs", BELL)
    console.url = own_cluster.url
    own_cluster.join("b")
    last = own_cluster.join("c")
    console.open("")
    expect(page.get_by_role("article")).to_have_count(3)
    expect(page.get_by_role("heading", level=1)).to_have_text("All is well", use_inner_text=True)

    console.open("operate")
    dialog = page.get_by_role("dialog")
    button(page, "Drain node 3").click()
    expect(dialog).to_contain_text("2 copies of each actor remain")
    button(dialog, "Confirm").click()
    button(dialog, "Close").click()
    button(page, "Drain node 2").click()
    expect(dialog.locator(".warning")).to_contain_text(["Only one copy"])
    button(dialog, "Confirm").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Only one copy")
    expect(dialog).not_to_contain_text("Done")
    console.review("outcome")
    button(dialog, "Close").click()
    button(page, "Drain node 1").click()
    expect(dialog.get_by_role("alert")).to_contain_text("no other node could take its shards")
    expect(button(dialog, "Confirm")).to_be_hidden()
    button(dialog, "Close").click()
    console.open("")
    expect(page.get_by_role("list", name="Problems")).to_contain_text("only one copy")

    console.open("program")
    runs_on = region(page, "Revisions").get_by_role("cell").last
    expect(runs_on).to_have_text("1 (a), 2 (b), 3 (c)")
    last.kill()
    expect(runs_on).to_have_text("1 (a), 2 (b)")


def test_a_gpu_device_is_shown_with_its_actors(console, page, own_cluster):
    own_cluster.start("shop.rs", deployed(PYTHON), '[[devices]]\nkind = "emulated"\nname = "gpu0"\nworkers = 1\n')
    console.url = own_cluster.url
    for count in 3, 10:
        own_cluster.run("actor", "tell", "cart", "weekly", json.dumps({"Add": {"count": count}}))
    wait_for_letters(own_cluster, 1)

    console.open("")
    device = page.get_by_role("table", name="Devices of node 1 (a)").get_by_role("row", name="gpu0")
    expect(device.get_by_role("cell")).to_contain_text(["gpu0", "running", "4,096", "1"])
    expect(page.get_by_role("heading", level=1)).to_have_text("All is well", use_inner_text=True)
    page.get_by_role("link", name="Node 1 (a)").click()
    expect(region(page, "Devices").get_by_title("emulated")).to_contain_text("gpu0")
    expect(device).not_to_contain_text(re.compile("NaN|undefined|null"))
    console.review("gpu")
    console.open("messages")
    letter = region(page, "Dead letters").get_by_role("row", name="cart weekly")
    expect(letter).to_contain_text(re.compile(r"ValueError: no stock.*node 1 \(a\), gpu0"))
    letter.get_by_role("link").click()
    expect(region(page, "State").get_by_role("row", name="items")).to_contain_text("3")
