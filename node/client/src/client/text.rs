//! Formats and parses the values that the command line, the console and error messages have in common.

use std::time::Duration;

use ringhold_wire::settings::size_bytes;
use ringhold_wire::time::span_ms;
use ringhold_wire::wire::admin::{Migrated, Quota};
use serde_json::{Map, Value};

use super::{AskError, Detail, Error, Reason, each};

/// Formats 336776 as 336,776.
pub fn number(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count: `1 lane`, `2,000 lanes`.
pub fn counted(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(n), if n == 1 { "" } else { "s" })
}

/// Formats a duration in its two largest units: `2d 3h`, `3m 12s`, `1.2s`, `850ms`.
pub fn span(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..60_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{}m {}s", ms / 60_000, ms % 60_000 / 1_000),
        3_600_000..86_400_000 => format!("{}h {}m", ms / 3_600_000, ms % 3_600_000 / 60_000),
        _ => format!("{}d {}h", ms / 86_400_000, ms % 86_400_000 / 3_600_000),
    }
}

/// Formats a duration that may be short: `850ns`, `1.2µs`, `3.4ms`, then as [`span`].
pub fn fine_span(ns: u64) -> String {
    match ns {
        0..1_000 => format!("{ns}ns"),
        1_000..1_000_000 => format!("{}.{}µs", ns / 1_000, ns % 1_000 / 100),
        1_000_000..1_000_000_000 => format!("{}.{}ms", ns / 1_000_000, ns % 1_000_000 / 100_000),
        _ => span(ns / 1_000_000),
    }
}

/// Formats a size: 16 KiB, 1.5 GiB.
pub fn bytes(n: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (n.max(1).ilog2() / 10).min(units.len() as u32 - 1);
    if unit == 0 {
        return format!("{n} B");
    }
    format!("{:.1} {}", n as f64 / (1u64 << (10 * unit)) as f64, units[unit as usize])
}

/// Returns a reason as a word for programs, such as `no_actor`; numbers unknown to this build stay numbers.
pub fn reason_word(reason: u8) -> String {
    let Some(reason) = Reason::from_u8(reason) else { return reason.to_string() };
    let mut word = String::new();
    for c in format!("{reason:?}").chars() {
        if c.is_ascii_uppercase() && !word.is_empty() {
            word.push('_');
        }
        word.push(c.to_ascii_lowercase());
    }
    word
}

/// Returns a reason as a phrase for people.
pub fn reason_text(reason: u8) -> String {
    Reason::from_u8(reason).map_or_else(|| format!("reason {reason}"), |reason| reason.to_string())
}

/// Describes a failure by its reason and the text that came with it, which may be a [`Detail`].
pub fn failure_text(reason: Reason, text: &str) -> String {
    let mut detail = Detail::parse(text);
    if let Some((actor, code)) = detail.failed_at.take() {
        let there = failure_text(Reason::from_u8(code as u8).unwrap_or(reason), &detail.to_string());
        return format!("its handler has run, so do not repeat the ask. It then failed at {actor}: {there}");
    }
    match (detail.line, detail.cause) {
        (Some(line), Some(cause)) if reason.is_failed_check() => {
            format!("the handler faulted: {cause} (line {line} of the actor's source)")
        }
        (Some(line), _) => format!("{reason} (line {line} of the actor's source)"),
        _ if text.is_empty() => reason.to_string(),
        _ => format!("{reason} ({text})"),
    }
}

/// Describes why a message became a dead letter.
pub fn letter_text(reason: u8, detail: &Detail) -> String {
    Reason::from_u8(reason).map_or_else(|| reason_text(reason), |reason| failure_text(reason, &detail.to_string()))
}

/// Returns the known parts of a detail, under their names in JSON and in Python's exceptions.
pub fn detail_fields(detail: &Detail) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.extend(detail.cause.as_deref().map(|cause| ("cause".into(), cause.into())));
    fields.extend(detail.line.map(|line| ("source_line".into(), line.into())));
    if let Some((actor, code)) = &detail.failed_at {
        fields.insert("failed_actor".into(), actor.as_str().into());
        fields.insert("failed_code".into(), code.name().into());
    }
    fields
}

/// Describes a completed move of shards.
pub fn migration(done: &Migrated) -> String {
    format!(
        "{} moved with {} in {}; they stood still for {}",
        counted(u64::from(done.shards), "shard"),
        bytes(done.bytes),
        fine_span(done.took_us * 1_000),
        fine_span(done.stood_us * 1_000)
    )
}

/// Returns an error's message, with advice for users of the `ringhold` command.
pub fn explain(error: &Error) -> String {
    const START: &str = "start one with `ringhold node start`";
    match error {
        Error::Unreachable { address, detail } if !error.is_replaced_cluster() => {
            format!("no node answers at {address}: {START}, or name another with --address ({detail})")
        }
        Error::NoneAnswers { tried } => {
            format!("no node answers at {}: {START}, or name others with --address", each(tried))
        }
        error => error.to_string(),
    }
}

/// Returns a failed ask's message, with advice for users of the `ringhold` command.
pub fn explain_ask(error: &AskError) -> String {
    match error {
        AskError::NotSent(error) => explain(error),
        // The actor's device may be unable to run anywhere at the moment.
        AskError::Deadline { cause: None, .. } => {
            format!("{error}. `ringhold health` and `ringhold cluster status` show whether something is wrong")
        }
        error => error.to_string(),
    }
}

/// Parses a duration above zero.
pub fn duration(text: &str) -> Result<Duration, String> {
    match span_ms(text) {
        Some(ms) if ms > 0 => Ok(Duration::from_millis(ms)),
        _ => Err("write a whole number and a unit: 500ms, 5s, 1m".into()),
    }
}

/// One limit of a quota; `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit(pub Option<u64>);

/// Parses a number, or `none`.
pub fn count_limit(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit(None)),
        _ => text.parse().map(|count| Limit(Some(count))).map_err(|_| "write a whole number, or none".into()),
    }
}

/// Parses a size with its unit, or `none`.
pub fn size_limit(text: &str) -> Result<Limit, String> {
    match (text, size_bytes(text)) {
        ("none", _) => Ok(Limit(None)),
        (_, Some(bytes)) => Ok(Limit(Some(bytes))),
        _ => Err("write a whole number and a unit, or none: 500MiB, 4GiB".into()),
    }
}

/// Returns a quota in which the given limits of actors, memory and messages replace the old ones.
pub fn with_limits(old: Quota, [actors, memory, messages]: [Option<Limit>; 3]) -> Quota {
    let or = |new: Option<Limit>, old| new.map_or(old, |Limit(new)| new);
    Quota {
        actors: or(actors, old.actors),
        memory_bytes: or(memory, old.memory_bytes),
        messages_per_s: or(messages, old.messages_per_s),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_spans_read_well() {
        assert_eq!([0, 999, 1_000, 336_776].map(number), ["0", "999", "1,000", "336,776"]);
        assert_eq!([0, 1, 2_000].map(|n| counted(n, "lane")), ["0 lanes", "1 lane", "2,000 lanes"]);
        assert_eq!([5, 1_250, 192_000, 3_660_000, 180_000_000].map(span), ["5ms", "1.2s", "3m 12s", "1h 1m", "2d 2h"]);
        assert_eq!([7, 1_250, 3_490_000, 2_100_000_000].map(fine_span), ["7ns", "1.2µs", "3.4ms", "2.1s"]);
        assert_eq!([0, 1_023, 1_536, 3 << 30].map(bytes), ["0 B", "1023 B", "1.5 KiB", "3.0 GiB"]);
    }

    #[test]
    fn limits_are_numbers_with_units_or_none() {
        let sizes = ["none", "7", "500MiB", "4 GiB", "2TiB"].map(|text| size_limit(text).unwrap().0);
        assert_eq!(sizes, [None, Some(7), Some(500 << 20), Some(4 << 30), Some(2 << 40)]);
        for wrong in ["", "GiB", "4GB", "-1", "1.5GiB", "99999999999TiB"] {
            assert!(size_limit(wrong).is_err(), "{wrong}");
        }
        assert_eq!((count_limit("none"), count_limit("5")), (Ok(Limit(None)), Ok(Limit(Some(5)))));
        assert!(count_limit("5k").is_err());
    }
}
