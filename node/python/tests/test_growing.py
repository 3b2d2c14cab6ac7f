"""Calls a Rust file's actors, whose texts and collections have no capacity."""

import pickle

import jsonschema
import pyarrow as pa
import pytest
from test_http import serving

import ringhold

SOURCE = """
#[ringhold::actor(key = Text<12>)]
pub mod shelf {
    pub struct State {
        pub label: String, pub sizes: List<u32>, pub notes: Dict<String, List<String>>, pub tags: Set<String>
    }
    pub enum Message {
        Put { label: String, sizes: List<u32>, number: u8 },
        File { notes: Dict<String, List<String>>, tags: Set<String> },
        Double { times: u32 },
    }
    pub enum Reply { Had { label: String, sizes: List<u32>, number: u8 }, Done }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { label, sizes, number } => {
                ctx.reply(Reply::Had { label: state.label, sizes: state.sizes, number });
                state.label = label;
                state.sizes = sizes;
                return ctx.emit(Reply::Had { label, sizes, number });
            }
            Message::File { notes, tags } => { state.notes = notes; state.tags = tags; }
            Message::Double { times } => for _ in 0..times {
                let label = state.label;
                state.label.push_str(label);
            },
        }
        ctx.reply(Reply::Done);
    }
}

#[ringhold::actor]
pub mod wide {
    pub struct State {}
    pub enum Message { Read }
    pub enum Reply { Page { text: Text<900000> } }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}
"""
LABELS = ["", "é\0x", "y" * 70_000]
SIZES = [[1, 2], [], list(range(5_000))]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    source = tmp_path_factory.mktemp("growing") / "shelf.rs"
    source.write_text(SOURCE)
    with ringhold.start(actors=source, timeout=120) as started:
        yield started


def test_values_are_sent_read_and_listed(node):
    shelf, notes, tags = node.actors("shelf")["one"], {"b": ["x", ""], "a": []}, {"old", "", "new"}
    shelf.ask("File", notes=notes, tags=tags)
    shelf.ask("Put", label=LABELS[2], sizes=SIZES[2], number=0)
    state = shelf.state()
    assert (state.label, state.sizes, list(state.notes.items()), state.tags) == (
        LABELS[2],
        SIZES[2],
        list(notes.items()),
        tags,
    )
    with node.snapshot() as now:
        table = now.table("shelf", where="notes['b'][0] = 'x' and tags['old'] is not null")
        [row] = pa.table(table).to_pylist()
        assert list(table) == [row]
    assert (row["label"], row["sizes"], row["tags"]) == (LABELS[2], SIZES[2], ["", "new", "old"])
    assert row["notes"] == [{"key": key, "value": value} for key, value in notes.items()]


def test_batches_and_their_events_have_rows_of_any_length(node):
    shelves, keys = node.actors("shelf"), ["a", "b", "c"]
    with node.events("shelf", consumer="readers", timeout=120) as events:
        shelves.tell_many(keys, "Put", label=pa.array(LABELS), sizes=SIZES, number=200)
        received = {}
        for batch in events:
            rows = pa.table(batch).to_pylist()
            assert [row["label"] for row in rows] == [event.value.label for event in batch]
            received |= {row["_name"]: row["sizes"] for row in rows if row["number"] == 200}
            batch.ack()
            if len(received) == 3:
                break
    assert received == dict(zip(keys, SIZES, strict=True))

    asked = shelves.ask_many(keys, "Put", label="same", sizes=list(range(100)), number=[1, 2, 3])
    for replies in (asked, pickle.loads(pickle.dumps(asked)), asked[::-1][::-1]):
        assert [(reply.label, reply.sizes) for reply in replies] == list(zip(LABELS, SIZES, strict=True))
        assert replies.array("Had").tolist() == list(zip(LABELS, SIZES, [1, 2, 3], strict=True))
        assert pa.table(replies)["label"].to_pylist() == LABELS
    assert shelves["b"].state().sizes == list(range(100))


def test_what_is_too_large_changes_nothing(node):
    shelves = node.actors("shelf")
    shelves["large"].ask("Put", label="kept", sizes=[], number=0)
    with pytest.raises(ringhold.Error) as refused:
        shelves["large"].ask("Put", label="x" * 1_000_001, sizes=[], number=0)
    assert refused.value.code == "too_large"
    with pytest.raises(ringhold.MessageError, match="row 1"):
        shelves.tell_many("large", "Put", label=["first", "x" * 1_000_001], sizes=[[], []], number=0)
    with pytest.raises(ringhold.Fault, match="more than 16 MiB") as fault:
        shelves["large"].ask("Double", times=23)
    assert (fault.value.code, shelves["large"].state().label) == ("fault_too_large", "kept")


def test_the_gateway_describes_them_and_bounds_a_batch(node):
    with serving(node, node.binary) as (http, document):
        message = {"File": {"notes": {"a": ["x"] * 100}, "tags": ["y"]}}
        jsonschema.validate(message, {"$ref": "#/components/schemas/shelf.Message", **document})
        assert http.post("/actors/shelf/web/ask", json=message).raise_for_status().json() == "Done"
        assert http.get("/actors/shelf/web").raise_for_status().json()["state"]["notes"] == message["File"]["notes"]
        refused = http.post("/actors/wide/ask", json=[{"key": key, "message": "Read"} for key in range(600)])
        assert (refused.status_code, "512 MiB" in refused.text) == (413, True)
