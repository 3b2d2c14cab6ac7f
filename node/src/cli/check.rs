//! `check`: checks a source file of actors, and lists its types.

use std::path::Path;

use ringhold_actor::message::{PLAIN_BYTES_MAX, VALUE_BYTES_MAX, slot_bytes_for};
use ringhold_source::Declared;
use serde_json::{Value, json};

use super::output::{Output, Table, number, printable};
use crate::exit::{self, Failure};
use crate::source::checker;

pub fn run(path: &Path, output: Output) -> Result<u8, Failure> {
    let ((actors, _), file) = (checker::check(path)?, path.display().to_string());
    let result = json!({"file": file, "actors": actors.iter().map(actor_json).collect::<Vec<_>>(), "slot_bytes": slot_bytes(&actors)});
    output.result(result, || summary(&actors, &printable(&file)));
    Ok(exit::OK)
}

/// Uses the names of `actor types`.
fn actor_json(Declared { schema, version, formers, event_bytes, .. }: &Declared) -> Value {
    let former = |(version, hash): &(u32, u64)| json!({"version": version, "layout_hash": format!("{hash:016x}")});
    json!({
        "name": schema.name,
        "about": schema.about,
        "type_id": format!("0x{:08x}", schema.type_id().0),
        "layout_hash": format!("{:016x}", schema.layout_hash()),
        "version": version,
        "formers": formers.iter().map(former).collect::<Vec<_>>(),
        "key": schema.key_type().to_string(),
        "state_bytes": schema.state.size(),
        "message_bytes": schema.message.size(),
        "reply_bytes": schema.reply.size(),
        "event_bytes": event_bytes,
        "threads_per_actor": schema.threads_per_actor,
    })
}

/// Returns the smallest slot of a GPU that holds all messages, replies and events, or the largest if values grow.
fn slot_bytes(actors: &[Declared]) -> Option<usize> {
    let sizes = actors.iter().flat_map(|Declared { schema, event_bytes, grows, .. }| {
        let [message, reply] = [&schema.message, &schema.reply].map(|ty| if ty.grows() { 0 } else { ty.size() });
        let event = event_bytes.filter(|_| !schema.reply.grows()).unwrap_or(0);
        [message, reply, event, if *grows { PLAIN_BYTES_MAX } else { 0 }]
    });
    slot_bytes_for(sizes.max().unwrap_or(0))
}

fn summary(actors: &[Declared], name: &str) -> String {
    let mut table =
        Table::new(["TYPE", "LAYOUT", ">VERSION", ">STATE BYTES", ">MESSAGE BYTES", ">REPLY BYTES", "ABOUT"]);
    for Declared { schema, version, .. } in actors {
        let [state, message, reply] = [&schema.state, &schema.message, &schema.reply]
            .map(|ty| number(ty.size() as u64) + if ty.grows() { "+" } else { "" });
        let layout = format!("{:016x}", schema.layout_hash());
        table.row([schema.name.clone(), layout, version.to_string(), state, message, reply, schema.about.clone()]);
    }
    table.drop_if_empty("ABOUT");
    let mut text = format!("{name} is valid\n\n{}", table.text());
    if actors.iter().any(|of| of.schema.reply.size() > VALUE_BYTES_MAX) {
        text.push_str(&format!("\nA reply exceeds {VALUE_BYTES_MAX} bytes, so its asks would fail: make it smaller\n"));
    } else if slot_bytes(actors).is_none() {
        text.push_str(&format!(
            "\nA message, reply or event exceeds {PLAIN_BYTES_MAX} bytes, so it needs CPU devices\n"
        ));
    }
    text
}
