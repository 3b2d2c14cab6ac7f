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
    if of.changes.iter().any(|change| change.path.is_empty() && change.is_loss()) {
        lines.push("its present clients stop working, and its pending messages become dead letters".into());
        return lines;
    }
    let affected = Affected::of(of);
    let consumers = quoted(of.consumers.iter().map(String::as_str));
    let warnings = [
        (
            affected.broken_messages,
            "present clients can no longer send {}, and pending ones become dead letters".into(),
        ),
        (affected.limited_messages, "present clients can send {} only with values that fit".into()),
        (affected.broken_json, "callers that send JSON must change {}".into()),
        (affected.broken_replies, "present clients get an error instead of {}".into()),
        (
            affected.limited_replies,
            "present clients get an error instead of {} if a value does not fit their layout".into(),
        ),
        (affected.changed_json, "callers that read JSON must expect another form of {}".into()),
        (
            affected.broken_events,
            format!("if {{}} is an event, {consumers} can read it only in the version that has emitted it"),
        ),
    ];
    let warnings = warnings.into_iter().filter(|(names, _): &(_, String)| !names.is_empty());
    lines.extend(warnings.map(|(names, text)| text.replacen("{}", &quoted(names.into_iter()), 1)));
    lines
}

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// The messages and replies with which a program that has not been changed can fail.
struct Affected<'a> {
    /// These cannot be converted.
    broken_messages: BTreeSet<&'a str>,
    broken_replies: BTreeSet<&'a str>,
    /// These can be converted with some values.
    limited_messages: BTreeSet<&'a str>,
    limited_replies: BTreeSet<&'a str>,
    /// JSON has no layout, so it is not converted.
    broken_json: BTreeSet<&'a str>,
    changed_json: BTreeSet<&'a str>,
    /// Consumers match events by name. It is empty if there are no consumers.
    broken_events: BTreeSet<&'a str>,
}

impl Affected<'_> {
    fn of(plan: &TypePlan) -> Affected<'_> {
        let roots = |part: Part, is_affected: &dyn Fn(&Change) -> bool| -> BTreeSet<&str> {
            plan.changes.iter().filter(|change| change.part == part && is_affected(change)).map(Change::root).collect()
        };
        let broken = |part| roots(part, &Change::is_loss);
        let unless_broken = |part, is_affected: &dyn Fn(&Change) -> bool| &roots(part, is_affected) - &broken(part);
        let has_other_name = |change: &Change| matches!(change.effect, Effect::Renamed { .. } | Effect::Dropped);
        // JSON writes a decimal as text.
        let has_other_form = |change: &Change| match &change.effect {
            Effect::Resized { from, to } | Effect::Limited { from, to } => {
                let is_number = |name: &str| name.starts_with(['i', 'u']);
                is_number(from) && to == "Decimal" || from == "Decimal" && is_number(to)
            }
            _ => has_other_name(change),
        };
        let breaks_events = |change: &Change| {
            let is_other = change.is_loss() || has_other_name(change) || change.effect == Effect::Required;
            is_other && !plan.consumers.is_empty()
        };
        // A handler probably sends the new reply in place of the removed one.
        let whole_replies =
            |effect: Effect| roots(Part::Reply, &|change| change.effect == effect && change.path == change.root());
        let mut replaced = whole_replies(Effect::Removed);
        if whole_replies(Effect::Added).is_empty() {
            replaced.clear();
        }
        Affected {
            broken_messages: broken(Part::Message),
            broken_replies: &broken(Part::Reply) | &replaced,
            limited_messages: unless_broken(Part::Message, &Change::is_limit),
            limited_replies: unless_broken(Part::Reply, &Change::is_limit),
            broken_json: unless_broken(Part::Message, &has_other_name),
            changed_json: unless_broken(Part::Reply, &has_other_form),
            broken_events: roots(Part::Reply, &breaks_events),
        }
    }
}

pub(super) fn to_json(plan: &BTreeMap<String, TypePlan>) -> Value {
    let type_json = |(name, of): (&String, &TypePlan)| {
        let affected = Affected::of(of);
        json!({
            "type": name,
            "actors": of.actors,
            "changes": of.changes.iter().map(change_json).collect::<Value>(),
            "broken_messages": affected.broken_messages,
            "broken_replies": affected.broken_replies,
            "limited_messages": affected.limited_messages,
            "limited_replies": affected.limited_replies,
            "broken_json_messages": affected.broken_json,
            "changed_json_replies": affected.changed_json,
            "broken_events": affected.broken_events,
            "consumers": of.consumers,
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
        Effect::Required if change.part == Part::Reply => "added",
        Effect::Required => "required",
        Effect::Resized { .. } | Effect::Limited { .. } => "resized",
        Effect::Trimmed => "trimmed",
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
