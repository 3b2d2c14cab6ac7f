//! Prints what a deploy does to the types, and to their pending messages.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::former::Part;
use ringhold_actor::schema::lineage::{Change, Effect};
use ringhold_wire::wire::program::{TypePlan, Unconverted};
use serde_json::{Value, json};

use crate::cli::output::{counted, printable};
use crate::client::admin::deploy::unconverted_lines;

pub(super) fn text(plan: &BTreeMap<String, TypePlan>) -> String {
    let mut text = String::new();
    for (name, of) in plan {
        for line in lines(of) {
            text.push_str(&printable(&format!("{name}: {line}")));
            text.push('\n');
        }
    }
    text
}

fn lines(of: &TypePlan) -> Vec<String> {
    let listed = |is_of_state: bool| {
        let changes = of.changes.iter().filter(|change| (change.part == Part::State) == is_of_state);
        Some(changes.map(ToString::to_string).collect::<Vec<_>>().join(", ")).filter(|line| !line.is_empty())
    };
    let mut lines = Vec::new();
    if let Some(line) = listed(true) {
        let actors = counted(of.actors, "actor");
        lines.push(if of.actors > 0 { format!("{line}; {actors} to convert") } else { line });
    }
    lines.extend(listed(false));
    if lines.is_empty() {
        lines.push("reorders fields or variants, or renames their types".into());
    }
    let quoted = |part| {
        let names: Vec<String> = broken(of, part).iter().map(|name| format!("`{name}`")).collect();
        Some(names.join(", ")).filter(|names| !names.is_empty())
    };
    if of.changes.iter().any(|change| change.path.is_empty() && change.is_loss()) {
        lines.push("its present clients stop working, and its pending messages become dead letters".into());
    } else if let Some(names) = quoted(Part::Message) {
        lines.push(format!("present clients can no longer send {names}, and pending ones become dead letters"));
    }
    lines.extend(quoted(Part::Reply).map(|names| format!("present clients get an error instead of {names}")));
    lines
}

/// Returns the messages or replies that cannot be converted, or not with every value.
fn broken(of: &TypePlan, part: Part) -> BTreeSet<&str> {
    of.changes.iter().filter(|change| change.part == part && change.is_loss()).map(Change::root).collect()
}

pub(super) fn to_json(plan: &BTreeMap<String, TypePlan>) -> Value {
    let type_json = |(name, of): (&String, &TypePlan)| {
        json!({
            "type": name,
            "actors": of.actors,
            "changes": of.changes.iter().map(change_json).collect::<Value>(),
            "broken_messages": broken(of, Part::Message),
            "broken_replies": broken(of, Part::Reply),
        })
    };
    plan.iter().map(type_json).collect()
}

fn change_json(change: &Change) -> Value {
    let part = match change.part {
        Part::State if change.path.is_empty() => "type",
        Part::State => "state",
        Part::Message => "message",
        Part::Reply => "reply",
    };
    let kind = match change.effect {
        Effect::Added => "added",
        Effect::Required => "required",
        Effect::Resized { .. } => "resized",
        Effect::Renamed { .. } => "renamed",
        Effect::Dropped => "dropped",
        Effect::Removed => "removed",
        Effect::Replaced { .. } => "replaced",
    };
    json!({"part": part, "path": change.path, "kind": kind, "text": change.to_string()})
}

pub(super) fn unconverted_text(all: &[Unconverted]) -> String {
    let mut text: String = unconverted_lines(all).iter().map(|line| printable(line) + "\n").collect();
    if all.iter().any(|of| of.tells + of.timers > 0) {
        text.push_str("`ringhold deadletter list` shows the letters\n");
    }
    text
}

pub(super) fn unconverted_json(all: &[Unconverted]) -> Value {
    let to_json = |Unconverted { type_name, message, tells, timers, asks }: &Unconverted| json!({"type": type_name, "message": message, "tells": tells, "timers": timers, "asks": asks});
    all.iter().map(to_json).collect()
}
