"""The pages of actor types and of actors, on nodes that these tests share. Each test uses other actors."""

import csv
import json
import re

import pytest
from conftest import Cluster
from playwright.sync_api import expect

SOURCE = """
#[ringhold::actor(key = Text<16>)]
pub mod cart {
    pub struct Line { pub product: Text<40>, pub cents: i64 }
    pub enum Paper { Plain, Printed { #[default(1)] sheets: u8 } }
    pub struct Part { pub r#type: Text<8>, pub key: Text<8> }
    pub struct State {
        pub cents: i64,
        pub lines: Ring<Line, 64>,
        pub readings: Ring<u32, 10000>,
        pub sizes: Map<Text<8>, i64, 4>,
        pub tags: Map<Text<8>, Text<8>, 2>,
        pub part: Part,
        pub owner: ActorId,
        pub heir: Option<ActorId>,
        pub shelves: Ring<Map<Text<8>, i64, 4>, 2>,
    }
    pub enum Message {
        Deposit { cents: i64 },
        Fill { lines: u32, readings: u32 },
        Resize { sizes: Map<Text<8>, i64, 4> },
        Label { tags: Map<Text<8>, Text<8>, 2>, part: Part, owner: ActorId },
        Spoil { sizes: Map<Text<8>, i64, 4>, index: u32 },
        Wrap {
            #[default(Paper::Printed { sheets: 3 })] paper: Paper,
            #[default([("30", 1), ("4", 2), ("100", 3)])] sizes: Map<Text<8>, i64, 4>,
            #[default((4611686018427387905, true))] serial: (u64, bool),
            corners: [u8; 2],
            dots: [u8; 20],
            weight: f32,
        },
    }
    pub enum Reply { Total { cents: i64 }, Sizes { sizes: Map<Text<8>, i64, 4> } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Deposit { cents } => state.cents += cents,
            Message::Fill { lines, readings } => {
                for i in 0..lines {
                    state.lines.push(Line { product: "Darjeeling, first flush, 250 g", cents: i as i64 });
                }
                for i in 0..readings { state.readings.push(i); }
            }
            Message::Resize { sizes } => {
                state.sizes = sizes;
                state.shelves.push(sizes);
                ctx.reply(Reply::Sizes { sizes });
                return;
            }
            Message::Label { tags, part, owner } => {
                state.tags = tags;
                state.part = part;
                state.owner = owner;
                state.heir = Some(owner);
            }
            Message::Wrap { .. } => {}
            Message::Spoil { sizes, index } => state.cents = [1, 2][index] + sizes.len() as i64,
        }
        ctx.reply(Reply::Total { cents: state.cents });
    }
}

#[ringhold::actor(key = u64)]
pub mod seat {
    pub struct State { pub row: u64 }
    pub enum Message { Book { row: u64 } }
    pub enum Reply { Booked }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message { Message::Book { row } => state.row = row }
        ctx.reply(Reply::Booked);
    }
}

#[ringhold::actor]
pub mod meter {
    pub struct State { pub watts: u64, pub log: [u64; 200] }
    pub enum Message { Tick { #[default(5)] by: u64, note: Text<8> } }
    pub enum Reply { Ticked }
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.watts += 7;
        ctx.reply(Reply::Ticked);
    }
}

#[ringhold::actor(key = u64)]
pub mod badge {
    pub struct State { pub scans: u64 }
    pub enum Message { Scan }
    pub enum Reply { Scanned }
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.scans += 1;
        ctx.reply(Reply::Scanned);
    }
}
"""

TRANSLATED = """// Translated from Python by `ringhold translate`. Edit the Python, and translate it again.
//@ translation 2

#[ringhold::shared]
#[allow(warnings, clippy::all)]
pub mod values {
    pub enum IntOrText_50C4439D {
        Int { value: i64 },
        Text { value: Text<64> },
    }
    pub struct Line {
        pub cents: i64,
        #[default(2)] pub quantity: i64,
    }
}

#[ringhold::actor(key = Text<64>)]
#[allow(warnings, clippy::all)]
pub mod cart {
    use super::values::*;

    pub struct State {}

    pub enum Message {
        Add { price: Decimal, #[default(1)] quantity: i64 },
        Ship {
            kg: f64, to: Text<64>, at: Timestamp, day: Date, within: Duration, boxes: Ring<i64, 4>,
            sizes: Map<i64, i64, 4>, zones: Set<i64, 4>, floor: Option<i64>, line: Line, code: IntOrText_50C4439D,
            #[default(true)] insured: bool, #[default(Some("1.50"))] tip: Option<Decimal>,
        },
    }

    pub enum Reply {
        Decimal { value: Decimal },
        Nothing,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { price, quantity } => ctx.reply(Reply::Decimal { value: price * Decimal::from(quantity) }),
            Message::Ship { .. } => ctx.reply(Reply::Nothing),
        }
    }
}
"""

UNSORTED = '{"30": 1, "4": 2, "100": 3}'


class Shop(Cluster):
    """A node that runs `SOURCE`, or what deploys have made of it."""

    def ask(self, actor, message):
        self.run("actor", "ask", *actor.split("/"), json.dumps(message))


@pytest.fixture(scope="module")
def shared_node(pytestconfig, tmp_path_factory):
    node = Shop(pytestconfig.option.ringhold, tmp_path_factory.mktemp("shop"))
    try:
        node.start("shop.rs", SOURCE)
        yield node
    finally:
        for program in node.programs:
            program.kill()


@pytest.fixture
def node(shared_node, console):
    console.url = shared_node.url
    return shared_node


def region(page, name):
    return page.get_by_role("region", name=name, exact=True)


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def textbox(page, name):
    return page.get_by_role("textbox", name=name, exact=True)


def choice(page, name="Message"):
    return page.get_by_role("combobox", name=name, exact=True)


def reply(page):
    return page.get_by_role("status", name="Reply")


def field(page, name):
    """Returns the value of a field of the open actor."""
    row = region(page, "State").get_by_role("row").filter(has=page.get_by_role("cell", name=name, exact=True))
    return row.get_by_role("cell").last


def fill(page, values):
    for name, text in values.items():
        textbox(page, name).fill(text)


def ask(page):
    """Sends the message in the form, and returns its JSON once it is answered."""
    with page.expect_response(re.compile(r"/ask\b")) as response:
        button(page, "Ask").click()
    expect(reply(page)).to_contain_text("The reply came")
    return response.value.request.post_data


def second_click(page, target):
    """Makes the second click of a double click, however long ago the first one was."""
    target.hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)


def test_a_double_click_sends_one_message(console, page, node):
    console.open("actors/cart/twice")
    for name, cents, outcome in ("Ask", "1", "The reply came"), ("Tell", "10", "has accepted"):
        textbox(page, "cents").fill(cents)
        button(page, name).click()
        expect(reply(page)).to_contain_text(outcome)
        second_click(page, button(page, name))
        expect(reply(page)).to_contain_text(outcome)

    textbox(page, "cents").fill("100")
    ask(page)
    ask(page)
    textbox(page, "cents").fill("1000")
    page.keyboard.down("Enter")
    expect(reply(page)).to_contain_text('"cents": 1211')
    # The key is still held.
    page.keyboard.down("Enter")
    page.keyboard.up("Enter")
    expect(reply(page)).to_contain_text('"cents": 1211')
    page.keyboard.press("Enter")
    expect(reply(page)).to_contain_text('"cents": 2211')


def test_a_double_click_does_not_answer_the_question_that_it_opens(console, page, node):
    node.ask("cart/doomed", {"Deposit": {"cents": 5}})
    console.open("actors/cart/doomed")
    button(page, "Delete actor").click()
    for name in "Cancel", "Confirm":
        second_click(page, button(page, name))
        expect(button(page, "Confirm")).to_be_visible()
    expect(page.get_by_role("dialog")).to_have_count(1)
    button(page, "Confirm").click()
    button(page, "Close").click()
    expect(region(page, "State")).to_contain_text("does not exist")


def test_all_of_a_large_state_is_shown(console, page, node):
    node.ask("cart/full", {"Fill": {"lines": 60, "readings": 10000}})
    console.open("actors/cart/full")
    expect(field(page, "lines")).to_contain_text("60 items")
    lines = field(page, "lines").locator(".value").inner_text()
    assert [line["cents"] for line in json.loads(lines)] == list(range(60))
    assert len(lines.splitlines()) == 62
    assert json.loads(field(page, "readings").locator(".value").inner_text()) == list(range(10000))
    console.review("large-state")
    page.set_viewport_size({"width": 360, "height": 740})
    assert region(page, "State").locator(".scroll").evaluate("(box) => box.scrollWidth <= box.clientWidth")


def test_only_an_actor_id_is_a_link(console, page, node):
    console.open("actors/cart/labelled")
    choice(page).select_option("Deposit")
    textbox(page, "cents").fill("1")
    ask(page)
    expect(field(page, "cents")).to_have_text("1")
    lookalike = '{"type": "seat", "key": "8"}'
    choice(page).select_option("Label")
    fill(page, {"tags": lookalike, "part.type": "seat", "part.key": "8", "owner.type": "seat", "owner.key": "7"})
    ask(page)
    for name in "tags", "part":
        expect(field(page, name)).to_have_text(lookalike)
    expect(region(page, "State").get_by_role("link")).to_have_text(["seat 7"])
    expect(region(page, "History").get_by_role("link")).to_have_text(["seat 7"])

    textbox(page, "owner.key").fill("9")
    ask(page)
    expect(region(page, "History").get_by_role("link")).to_have_text(["seat 7", "seat 9"] * 2 + ["seat 7"])
    console.open("actors/cart")
    row = region(page, "Table").get_by_role("row", name="labelled")
    expect(row.get_by_role("link")).to_have_text(["labelled", "seat 9"])


def test_a_dict_keeps_its_order(console, page, node):
    node.ask("cart/sized", {"Deposit": {"cents": 1}})
    console.open("actors/cart/sized")
    expect(field(page, "sizes")).to_have_text("{}")
    choice(page).select_option("Resize")
    textbox(page, "sizes").fill(UNSORTED)
    assert UNSORTED.replace(" ", "") in ask(page)
    expect(reply(page)).to_contain_text(UNSORTED[1:-1])
    expect(field(page, "sizes")).to_have_text(UNSORTED)
    expect(region(page, "History")).to_contain_text(re.compile(r"sizes\.30:.*sizes\.4:.*sizes\.100:"))
    expect(region(page, "History")).to_contain_text(f"shelves[0]: nothing → {UNSORTED}")

    # Keys that are easily mistaken for syntax, and a number that a float would round.
    awkward = f'{{"9": {2**62 + 1}, "\\"1\\":": 2, "": 3, "1": 4}}'
    textbox(page, "sizes").fill(awkward)
    ask(page)
    expect(field(page, "sizes")).to_have_text(awkward)
    textbox(page, "sizes").fill('{"1": 4, "9": 1}')
    ask(page)
    expect(field(page, "sizes")).to_have_text('{"1": 4, "9": 1}')
    textbox(page, "sizes").fill('{"9": 1, "1": 4}')
    ask(page)
    expect(region(page, "History")).to_contain_text('sizes: {"1": 4, "9": 1} → {"9": 1, "1": 4}')

    choice(page).select_option("Spoil")
    fill(page, {"sizes": UNSORTED, "index": "9"})
    button(page, "Tell").click()
    expect(region(page, "State")).to_contain_text("Faults1")
    console.open("actors/cart")
    expect(region(page, "Table").get_by_role("row", name="sized")).to_contain_text('{"9": 1, "1": 4}')
    console.open("messages")
    expect(region(page, "Dead letters")).to_contain_text(UNSORTED)


def test_a_download_has_the_typed_filter_and_back_returns_to_the_page(console, page, node):
    for key in range(60):
        assert page.request.post(f"{node.url}/actors/seat/{key}/ask?timeout=100s", data={"Book": {"row": key}}).ok
    console.open("actors/seat?sort=row")
    button(page, "Next").click()
    page.get_by_role("link", name="55", exact=True).click()
    expect(field(page, "row")).to_have_text("55")
    page.go_back()
    expect(region(page, "Table")).to_contain_text("51 to 60 of 60")
    expect(textbox(page, "Sort")).to_have_value("row")

    fill(page, {"Filter": "row < 3", "Sort": "row desc"})
    with page.expect_download() as download:
        button(page, "Download CSV").click()
    with download.value.path().open(encoding="utf-8-sig", newline="") as file:
        assert [row["row"] for row in csv.DictReader(file)] == ["2", "1", "0"]
    textbox(page, "Filter").fill("roww < 3")
    button(page, "Download CSV").click()
    expect(page.get_by_role("alert")).to_contain_text("roww")


def test_an_open_table_follows_a_deploy(console, page, node):
    node.ask("meter/hall", {"Tick": {"note": ""}})
    console.open("actors/meter")
    titles = region(page, "Table").get_by_role("columnheader")
    expect(titles).to_have_text(["Key", "watts", "_handled", "_faults"])
    textbox(page, "Filter").fill("watts > 0")
    node.deploy({"watts": "power", "pub log:": "pub volts: u64, pub log:"}, "--rename=meter.watts=power")
    expect(titles).to_have_text(["Key", "power", "volts", "_handled", "_faults"])
    expect(page.get_by_role("alert")).to_have_count(0)

    expect(textbox(page, "Filter")).to_have_value("watts > 0")
    button(page, "Apply").click()
    expect(page.get_by_role("alert")).to_contain_text(re.compile("unknown field.*watts"))
    textbox(page, "Filter").fill("power > 0")
    button(page, "Apply").click()
    expect(region(page, "Table").get_by_role("link")).to_have_text(["hall"])
    expect(page.get_by_role("alert")).to_have_count(0)


def test_a_refused_table_is_read_again(console, page, node):
    page.route("**/tables/meter?*", lambda route: route.continue_(url=f"{route.request.url}&where=next>0"))
    console.open("actors/meter")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("unknown field.*next"))
    page.unroute("**/tables/meter?*")
    expect(page.get_by_role("alert")).to_have_count(0)


def test_the_gateway_has_the_names_and_defaults_of_a_deploy_at_once(page, own_cluster):
    own_cluster.start("shop.rs", SOURCE)
    own_cluster.deploy({"state.watts += 7;": "let Message::Tick { by, .. } = _message; state.watts = by;"})
    for default, field in enumerate(["amps", "ohms", "hertz"], 6):
        own_cluster.deploy(
            {"pub log:": f"pub {field}: u64, pub log:", f"default({default - 1})] by": f"default({default})] by"}
        )
        asked = page.request.post(f"{own_cluster.url}/actors/meter/hall/ask", data={"Tick": {"note": ""}})
        assert asked.ok, asked.text()
        table = page.request.get(f"{own_cluster.url}/tables/meter?format=json&columns=watts,{field}")
        assert table.json() == [{"watts": default, field: 0}]


def test_an_open_form_follows_a_deploy_and_keeps_its_input(console, page, node):
    console.open("actors/meter/cellar")
    note = textbox(page, "note")
    note.fill("typed")
    typed_in = note.element_handle()
    # The second request is made only once the answer to the first has been handled.
    for _ in range(2):
        page.wait_for_event("response", lambda response: response.url == f"{node.url}/actors")
    assert typed_in.evaluate("(input) => input === document.activeElement && input.value") == "typed"

    node.deploy({"Message { Tick { #[default(5)]": "Message { Reset, Tick { #[default(6)]"})
    expect(choice(page).get_by_role("option")).to_have_text(["Reset", "Tick"])
    expect(region(page, "Ask or tell")).to_contain_text("A deploy has changed the messages")
    expect(note).to_be_focused()
    assert json.loads(ask(page)) == {"Tick": {"by": 6, "note": "typed"}}
    choice(page).select_option("Reset")
    assert json.loads(ask(page)) == "Reset"


def test_an_open_page_follows_a_new_type_of_keys(console, page, node):
    console.open("actors/badge")
    expect(region(page, "Open an actor")).to_contain_text("u64")
    node.deploy({"key = u64)]\npub mod badge": "key = Text<16>)]\npub mod badge"})
    expect(region(page, "Open an actor")).to_contain_text("Text<16>")
    node.ask("badge/front door", "Scan")
    page.get_by_role("link", name="front door").click()
    expect(field(page, "scans")).to_have_text("1")


def test_the_form_starts_with_the_defaults_and_invents_no_zero(console, page, node):
    console.open("actors/cart/gift")
    choice(page).select_option("Wrap")
    expect(textbox(page, "sizes")).to_have_value(UNSORTED)
    button(page, "Ask").click()
    expect(reply(page)).to_contain_text("weight needs a value")
    textbox(page, "weight").fill("0.5")
    defaults = {"paper": {"Printed": {"sheets": 3}}, "sizes": json.loads(UNSORTED), "serial": [2**62 + 1, True]}
    assert json.loads(ask(page)) == {"Wrap": {**defaults, "corners": [0, 0], "dots": [0] * 20, "weight": 0.5}}


def test_the_form_of_a_python_class_has_its_types_and_defaults(console, page, own_cluster):
    own_cluster.start("shop.rs", TRANSLATED)
    console.url = own_cluster.url
    console.open("actors/cart")
    expect(region(page, "Open an actor")).to_contain_text("str, up to 64 bytes")
    console.open("actors/cart/ada")
    labels = region(page, "Ask or tell").locator("label > span")
    expect(labels).to_have_text(["Message", "price Decimal, such as 12.50", "quantity int"])
    expect(textbox(page, "quantity")).to_have_value("1")
    button(page, "Ask").click()
    expect(reply(page)).to_contain_text("price needs a value")
    expect(textbox(page, "price")).to_be_focused()
    fill(page, {"price": "12.50", "quantity": ""})
    assert json.loads(ask(page)) == {"Add": {"price": "12.50", "quantity": 1}}

    choice(page).select_option("Ship")
    expect(labels).to_have_text(
        [
            "Message",
            "kg float",
            "to str, up to 64 bytes",
            "at datetime, with its zone",
            "day date",
            "within timedelta, such as 1.5s or 2h",
            "boxes list[int], up to 4 items, as JSON",
            "sizes dict[int, int], up to 4 items, as JSON",
            "zones set[int], up to 4 items, as JSON",
            "floor int | None",
            "line.cents int",
            "line.quantity int",
            "code int | str",
            "code.Int.value int",
            "insured bool",
            "tip Decimal | None",
            "tip Decimal, such as 12.50",
        ]
    )
    typed = {"at": "2026-01-31T09:30:00Z", "day": "2026-01-31", "within": "2h"}
    fill(page, {**typed, "kg": "1.5", "zones": "[3]", "line.cents": "5", "code.Int.value": "4"})
    untouched = {"to": "", "boxes": [], "sizes": {}, "floor": None, "insured": True, "tip": "1.50"}
    others = {"kg": 1.5, "zones": [3], "line": {"cents": 5, "quantity": 2}, "code": {"Int": {"value": 4}}}
    assert json.loads(ask(page)) == {"Ship": typed | untouched | others}
    console.review("python-form")
