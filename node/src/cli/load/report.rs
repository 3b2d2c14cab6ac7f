//! Describes an incomplete load: which rows are certain, which are not, and which were refused.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::cli::output::{counted, number};
use crate::client::delivery::Delivery;
use crate::client::{Code, Reason};
use crate::exit::{self, Failure};
use crate::load::input::{Input, Place};
use crate::load::loader::{Loader, PROBLEMS_SHOWN_MAX};

/// How many ranges of refused rows the JSON lists.
const RANGES_MAX: usize = 10_000;

/// Adds the progress of a load to the failure that ended it. Of `total` rows, `sent` may have arrived, and `durable` have.
pub fn progress(failure: Failure, loader: &Loader, [durable, sent, total]: [u64; 3]) -> Failure {
    let places = loader.places(&[durable.saturating_sub(1), durable, sent.saturating_sub(1), sent]);
    let at = |row: u64| places.get(&row).map(|place| loader.input.describe(*place)).unwrap_or_default();
    let mut lines = Vec::new();
    for (first, end, state) in [(0, durable, "durable"), (durable, sent, "uncertain"), (sent, total, "not sent")] {
        let span = match (first, end) {
            _ if first == end => String::new(),
            (0, _) if end == total => String::new(),
            (0, _) => format!(", up to {}", at(end - 1)),
            _ if end == total => format!(", from {} on", at(first)),
            _ => format!(", from {} to {}", at(first), at(end - 1)),
        };
        lines.push(format!("  {state}: {}{span}", counted(end - first, "row")));
    }
    let next_line = places.get(&durable).map(|place| loader.input.line(*place));
    with_details(
        failure.and(&lines.join("\n")),
        json!({"sent": durable, "unconfirmed": sent - durable, "next_line": next_line}),
    )
}

/// Returns the failure for a last line that was held back, if there is one. `outcome` describes the `rows` before it.
pub fn unfinished(input: &Input, rows: u64, outcome: &str) -> Option<Failure> {
    input.unfinished.as_ref()?;
    let line = input.line(Place::at(input.text.len()));
    let text = format!(
        "cannot load line {line} of {}: no line break ends it, so it may be incomplete. {} before it {outcome}. Run the command again \
         when the line is complete, or add --complete if it is",
        input.name,
        counted(rows, "row"),
    );
    let failure = Failure { code: exit::FAILED, ..Failure::coded(Code::InvalidArgument, text) };
    Some(with_details(failure, json!({"unfinished_line": line, "retry_safe": true})))
}

/// The rows whose messages became dead letters.
#[derive(Default)]
pub struct Refused {
    counts: BTreeMap<Reason, u64>,
    first: Vec<(u64, Reason)>,
    /// The first and the last row of each run, counted from 1.
    ranges: Vec<[u64; 2]>,
    pub doubt: Option<&'static str>,
}

impl Refused {
    /// Collects the refusals of a delivery that began after the `skipped` rows.
    pub fn of(delivery: &Delivery, skipped: u64) -> Refused {
        let mut all = Refused { doubt: delivery.doubt(), ..Refused::default() };
        delivery.refused(|index, reason| {
            let row = skipped + index;
            *all.counts.entry(reason).or_default() += 1;
            if all.first.len() < PROBLEMS_SHOWN_MAX {
                all.first.push((row, reason));
            }
            if let Some([_, last]) = all.ranges.last_mut().filter(|[_, last]| *last == row) {
                *last += 1;
            } else if all.ranges.len() < RANGES_MAX {
                all.ranges.push([row + 1; 2]);
            }
        });
        all
    }

    /// Returns the code of the first refusal.
    pub fn code(&self) -> Option<Code> {
        self.first.first().map(|(_, reason)| Code::from(*reason))
    }

    /// Returns the warning for a count that may be inexact.
    pub fn warning(&self) -> Option<String> {
        self.doubt.map(|why| {
            format!("the count of refused rows may be inexact, because {why}: see `ringhold deadletter list`")
        })
    }

    pub fn add_to(&self, mut failure: Failure, loader: &Loader) -> Failure {
        let places = loader.places(&self.first.iter().map(|(row, _)| *row).collect::<Vec<_>>());
        let (count, mut problems) = (self.counts.values().sum::<u64>(), Vec::new());
        for (reason, count) in &self.counts {
            failure = failure.and(&format!("{} of the sent rows became dead letters: {reason}", number(*count)));
            let rows = self.first.iter().filter(|(_, of)| of == reason).filter_map(|(row, _)| places.get(row));
            let listed: Vec<String> = rows.clone().map(|place| loader.input.describe(*place)).collect();
            if !listed.is_empty() {
                failure = failure.and(&format!(
                    "  {}{}",
                    listed.join(", "),
                    if *count > listed.len() as u64 { ", …" } else { "" }
                ));
            }
            problems.extend(rows.map(|place| loader.problem_json(&place.problem(reason.to_string()))));
        }
        let details = json!({"refused": count, "refused_exact": self.doubt.is_none(), "refused_rows": self.ranges});
        failure = with_details(failure.and(&self.warning().unwrap_or_default()), details);
        if count > 0 { with_details(failure, json!({"refusals": problems})) } else { failure }
    }
}

pub fn with_details(mut failure: Failure, more: Value) -> Failure {
    if let (Value::Object(details), Value::Object(more)) = (failure.details.get_or_insert_with(|| json!({})), more) {
        details.extend(more);
    }
    failure
}
