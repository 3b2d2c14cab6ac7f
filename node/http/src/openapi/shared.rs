//! The parts of the document that all actor types share: parameters, errors and common schemas.

use std::collections::BTreeMap;

use ringhold_actor::id::KeyType;
use serde_json::{Map, Value, json};

use super::schemas::{Schemas, array, integer, object, reference, tuple};
use crate::body::JSON;
use crate::error::KINDS;

const KEY: &str = "A whole number. If the actor type declares no key, also a name of up to eight bytes; `hash:TEXT` is the hash of \
                   a longer text, and `name:` and `number:` say which is meant where both could be.";

/// A duration of up to an hour.
const TIMEOUT: &str = "^(([1-9][0-9]{0,5}|[12][0-9]{6}|3[0-5][0-9]{5}|3600000)ms|\
                       ([1-9][0-9]{0,2}|[12][0-9]{3}|3[0-5][0-9]{2}|3600)s|([1-9]|[1-5][0-9]|60)m|1h)$";

pub fn text() -> Value {
    json!({"type": "string"})
}

pub fn count() -> Value {
    integer("uint64", 0, u64::MAX)
}

/// Returns the name of the path parameter for keys of this type, and the schema of their text.
pub fn key(of: KeyType) -> (String, Value) {
    let matching = |pattern: &str, about: &str| json!({"type": "string", "pattern": pattern, "description": about});
    match of {
        KeyType::Untyped => {
            ("key".into(), matching("^(hash:.*|name:.{1,8}|group:[0-9]+/[0-9]+|(number:)?[0-9]{1,20}|.{1,8})$", KEY))
        }
        KeyType::U64 => ("key_u64".into(), matching("^(0|[1-9][0-9]{0,19})$", "A whole number of up to 64 bits.")),
        KeyType::Text(bytes) => {
            let about = format!("Up to {bytes} bytes of UTF-8, without NUL.");
            (
                format!("key_text{bytes}"),
                json!({"type": "string", "minLength": 1, "maxLength": bytes, "description": about}),
            )
        }
        KeyType::Uuid => ("key_uuid".into(), json!({"type": "string", "format": "uuid"})),
    }
}

pub fn schemas() -> Schemas {
    let mut schemas = Schemas::default();
    schemas.define("Key", json!({"description": KEY, "oneOf": [count(), text()]}));
    let mut shards = array(tuple(vec![count(), count()]));
    shards["description"] = "Ranges of shards: the first, and the one after the last.".into();
    schemas.define("Reset", object([("shards", shards.clone())]));
    schemas.define("Lacking", object([("device", text()), ("node", text()), ("shards", shards), ("why", text())]));
    schemas.define("RowKey", object([("_key", count()), ("_name", json!({"type": ["string", "null"]}))]));
    schemas.define("Count", object([("type", text()), ("at_us", count()), ("count", count())]));
    let what = schemas.define("SentEvery.What", object([("type", text())]));
    schemas.define("SentEvery", object([("sent", what)]));
    let what = schemas.define("Stepped.What", object([("type", text()), ("ticks", count())]));
    schemas.define("Stepped", object([("stepped", what)]));
    for (name, field) in [("Sent", ("key", reference("Key"))), ("SentMany", ("count", count()))] {
        let what = schemas.define(&format!("{name}.What"), object([("type", text()), field]));
        schemas.define(name, object([("sent", what)]));
    }
    let actor = schemas.define("Deleted.What", object([("type", text()), ("key", reference("Key"))]));
    schemas.define("Deleted", object([("deleted", actor)]));
    schemas.define("TableFormat", json!({"type": "string", "enum": ["json", "jsonl", "csv"]}));
    let problem = problem(&mut schemas);
    schemas.define("Error", object([("error", problem)]));
    schemas.define("ActorType", actor_type());
    schemas
}

fn problem(schemas: &mut Schemas) -> Value {
    let about = |about: &str| json!({"type": "string", "description": about});
    let kinds: Vec<&str> = KINDS.iter().map(|(word, ..)| *word).collect();
    let properties = json!({
        "kind": schemas.define("ErrorKind", json!({"type": "string", "enum": kinds})),
        "status": {"type": "integer"},
        "message": about("The cause and the remedy, for people."),
        "code": about("The error code, if the error comes from the cluster or its client."),
        "retry_safe": {"type": "boolean", "description": "With `code`: whether the request may be repeated unchanged."},
        "cause": about("The cause of a fault, such as `overflow` or the text of an assertion."),
        "source_line": {"type": "integer", "description": "The line of a fault in the actor's source."},
        "failed_actor": about("The actor at which a forwarded ask has failed. The first actor's changes remain."),
        "failed_code": about("The code of the failure at that actor."),
        "parameter": about("The parameter that is wrong."),
        "line": {"type": "integer", "description": "The line of a batch that is wrong, from 1."},
        "index": {"type": "integer", "description": "The message of a batch that is wrong, from 0."},
        "ticks_done": {"type": "integer", "description": "How many ticks were completed before the failed one."},
        "path": about("Where a message is wrong, such as `Deposit.cents`."),
        "expected": about("What should be there."),
        "found": about("What is there."),
        "hint": {"type": ["string", "null"]},
        "allow": about("The methods of the path."),
        "lacking": array(reference("Lacking")),
    });
    schemas.define(
        "Problem",
        json!({"type": "object", "required": ["kind", "status", "message"], "properties": properties}),
    )
}

fn actor_type() -> Value {
    let texts = ["name", "about", "key", "type_id", "layout_hash"].map(|name| (name, text()));
    let counts = ["state_bytes", "message_bytes", "reply_bytes", "threads_per_actor"];
    let totals = ["actors", "handled", "faults"].map(|name| (name, count()));
    let layouts = ["state", "message", "reply"].map(|name| (name, json!({"description": "The binary layout."})));
    let others =
        [("version", json!({"type": ["integer", "null"]})), ("examples", array(json!({"description": "A message."})))];
    let mut schema =
        object(texts.into_iter().chain(counts.map(|name| (name, count()))).chain(totals).chain(layouts).chain(others));
    schema["description"] = "An actor type, with the counters of one node.".into();
    schema["additionalProperties"] = true.into();
    schema
}

pub fn parameters() -> Map<String, Value> {
    let (switch, timeout) = (json!({"type": "boolean"}), json!({"type": "string", "pattern": TIMEOUT}));
    let all = [
        (
            "accept_gaps",
            "query",
            switch.clone(),
            "Continue after events that were dropped, instead of failing with `event_gap`.",
        ),
        (
            "integers",
            "query",
            json!({"type": "string", "enum": ["number", "string"]}),
            "With `string`, the response has a string wherever an actor's schema or `_key` has a 64-bit integer. Requests may always \
             use strings.",
        ),
        (
            "timeout",
            "query",
            timeout,
            "How long to wait for the cluster, such as `500ms` or `30s`. Default: the server's --deadline.",
        ),
        ("tenant", "query", text(), "Another tenant than the caller's. It needs the role `operate`."),
        ("where", "query", text(), "A filter, such as `balance < 0 and not closed`."),
        ("sort", "query", text(), "An order, such as `balance desc, _name`. Without it the order is not defined."),
        ("ticks", "query", count(), "How many steps to run, one after the other. The default is 1."),
        ("limit", "query", count(), "The most rows."),
        ("columns", "query", text(), "The columns, such as `_name,balance`; `*` stands for all fields of the state."),
        (
            "format",
            "query",
            reference("TableFormat"),
            "A JSON array, JSON lines or CSV. If it is left out, `Accept` decides; failing that, JSON lines. \
             Generated clients usually need `json`.",
        ),
        (
            "escape",
            "query",
            switch.clone(),
            "In CSV, put an apostrophe before text that looks like a formula. Default: true.",
        ),
        ("bom", "query", switch.clone(), "Begin CSV with a byte-order mark, which Excel needs for UTF-8."),
        ("start", "query", text(), "`now` (the default), `all` to begin with the whole table, or the id of an event."),
        ("unmatched", "query", switch, "Also report actors that change and do not match the filter."),
        ("Last-Event-ID", "header", text(), "The id of the last event that was read. It overrides `start`."),
        (
            "Idempotency-Key",
            "header",
            text(),
            "1 to 255 bytes, such as a UUID. A repeat of the request with the same key has no second effect, and gets the first reply.",
        ),
        ("traceparent", "header", text(), "The W3C trace that the messages belong to. An invalid value is ignored."),
    ];
    let describe = |(name, place, schema, about): (&str, &str, Value, &str)| {
        (name.into(), json!({"name": name, "in": place, "required": false, "description": about, "schema": schema}))
    };
    all.into_iter().map(describe).collect()
}

/// Describes the response for each status of an error.
pub fn errors() -> Map<String, Value> {
    let mut meanings = BTreeMap::<u16, Vec<String>>::new();
    for (word, status, meaning) in KINDS {
        meanings.entry(status.as_u16()).or_default().push(format!("`{word}`: {meaning}"));
    }
    let describe = |(status, meanings): (u16, Vec<String>)| {
        let mut response =
            json!({"description": meanings.join(" "), "content": {JSON: {"schema": reference("Error")}}});
        if matches!(status, 429 | 503) {
            response["headers"] =
                json!({"Retry-After": {"description": "Seconds to wait.", "schema": {"type": "integer"}}});
        }
        (status.to_string(), response)
    };
    meanings.into_iter().map(describe).collect()
}
