//! Prints the samples of each case, then one table of ratios and goals, and stores the same results as JSON.

use serde_json::{Map, Value, json};

use super::load::Sample;
use crate::harness::{Report, grouped};

/// A bound on the ratio of Ringhold's result to a reference.
#[derive(Clone, Copy)]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
    Unset,
}

pub struct Results<'a> {
    report: &'a mut Report,
    case: String,
    goal_rows: Vec<Vec<String>>,
    goals: Vec<Value>,
    samples: Vec<Value>,
    versions: Map<String, Value>,
    skipped: Map<String, Value>,
}

impl<'a> Results<'a> {
    pub fn new(report: &'a mut Report) -> Results<'a> {
        Results {
            report,
            case: String::new(),
            goal_rows: Vec::new(),
            goals: Vec::new(),
            samples: Vec::new(),
            versions: Map::new(),
            skipped: Map::new(),
        }
    }

    pub fn begin_case(&mut self, name: &str, description: &str) {
        self.case = name.to_string();
        self.report.say(&format!("### `{name}`\n\n{description}.\n"));
    }

    pub fn version(&mut self, system: &str, version: &str) {
        self.report.say(&format!("{system}: version {version}.\n"));
        self.versions.insert(system.into(), json!(version));
    }

    pub fn skipped(&mut self, what: &str, why: &str) {
        self.report.say(&format!("{what}: skipped: {why}.\n"));
        self.skipped.insert(what.into(), json!(why));
    }

    pub fn samples(&mut self, samples: &[(&str, &Sample)]) {
        let mut rows = Vec::new();
        for &(system, sample) in samples {
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(|part| sample.percentile_ms(part));
            let (per_second, bytes, syncs) = (sample.per_second(), sample.bytes_each(), sample.syncs_each());
            rows.push(vec![
                system.to_string(),
                grouped(per_second, 0),
                grouped(p50, 3),
                grouped(p99, 3),
                grouped(max, 1),
                bytes.map(|bytes| grouped(bytes, 0)).unwrap_or_default(),
                syncs.map(|syncs| grouped(syncs, 3)).unwrap_or_default(),
            ]);
            self.samples.push(json!({
                "case": self.case, "system": system, "operations": sample.operations, "per_s": per_second,
                "p50_ms": p50, "p99_ms": p99, "max_ms": max, "bytes_each": bytes, "syncs_each": syncs,
            }));
        }
        self.report.table(&["", "per second", "p50, ms", "p99, ms", "longest, ms", "bytes each", "syncs each"], &rows);
    }

    /// Compares a result of Ringhold with a reference. `theirs` is `None` if the reference was skipped.
    pub fn compare(&mut self, metric: &str, ours: f64, reference: &str, theirs: Option<f64>, goal: Goal) {
        let ratio = theirs.map(|theirs| ours / theirs);
        let (bound, met) = match goal {
            Goal::AtMost(bound) => (format!("≤ {bound} ×"), ratio.map(|ratio| ratio <= bound)),
            Goal::AtLeast(bound) => (format!("≥ {bound} ×"), ratio.map(|ratio| ratio >= bound)),
            Goal::Unset => (String::new(), None),
        };
        self.goals.push(json!({
            "case": self.case, "metric": metric, "ringhold": ours, "reference": reference, "reference_value": theirs,
            "ratio": ratio, "goal": bound, "met": met,
        }));
        self.goal_rows.push(vec![
            format!("`{}`: {metric}", self.case),
            grouped(ours, 3),
            reference.to_string(),
            theirs.map_or_else(|| "skipped".to_string(), |theirs| grouped(theirs, 3)),
            ratio.map(|ratio| format!("{ratio:.2} ×")).unwrap_or_default(),
            bound,
            met.map_or("", |met| if met { "met" } else { "**missed**" }).to_string(),
        ]);
    }

    pub fn finish(self) {
        self.report.say("### Goals\n");
        self.report.table(&["", "Ringhold", "compared with", "its result", "ratio", "goal", ""], &self.goal_rows);
        let raw =
            json!({ "samples": self.samples, "goals": self.goals, "versions": self.versions, "skipped": self.skipped });
        self.report.raw("durable", raw);
    }
}
