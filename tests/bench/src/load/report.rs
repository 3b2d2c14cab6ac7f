//! The results. They are printed as they arrive, and kept for the files of `--out`. Any failed check makes the run fail.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Failure;
use crate::chart::{Line, Mark, svg};
use crate::plain::Differences;

#[derive(Default)]
pub struct Report {
    text: String,
    /// All results, including those that the last line of `--json` omits.
    raw: Map<String, Value>,
    /// The fields of that line.
    summary: Map<String, Value>,
    pictures: Vec<(&'static str, String)>,
    failures: Vec<String>,
    differences: Differences,
}

impl Report {
    /// Starts a report with the machine, the commit and the command line.
    pub fn new() -> Report {
        let mut report = Report::default();
        let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model =
            cpu.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1)).unwrap_or("unknown");
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        let build = if cfg!(debug_assertions) { "dev" } else { "release" };
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        report.raw("machine", json!({ "cores": cores, "cpu": model }));
        report.raw("commit", json!(commit()));
        report.raw("command", json!(command));
        report.raw("build", json!(build));
        report.say(&format!("# Load\n\n`load {command}`, {build} build of {}, on {cores} cores, {model}\n", commit()));
        // These fields must be present even if parts are skipped.
        for field in ["messages_per_s", "memory_slope_bytes_per_s", "latency_p99_drift"] {
            report.summary(field, Value::Null);
        }
        report
    }

    pub fn say(&mut self, text: &str) {
        println!("{text}");
        self.text += text;
        self.text.push('\n');
    }

    pub fn table(&mut self, rows: &[Vec<String>]) {
        let columns = rows.first().map_or(0, Vec::len);
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let mut text = String::new();
        for (number, row) in rows.iter().enumerate() {
            let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            text += &format!("| {} |\n", cells.join(" | "));
            if number == 0 {
                let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
                text += &format!("| {} |\n", rule.join(" | "));
            }
        }
        self.say(&text);
    }

    /// Makes the run fail for this reason.
    pub fn fail(&mut self, why: impl Into<String>) {
        self.failures.push(why.into());
    }

    /// Records states that were compared with the plain computation.
    pub fn compared(&mut self, differences: Differences) {
        self.differences += differences;
    }

    pub fn picture(&mut self, file: &'static str, title: &str, unit: &str, lines: &[Line], marks: &[Mark]) {
        self.pictures.push((file, svg(title, unit, lines, marks)));
    }

    pub fn raw(&mut self, name: &str, value: Value) {
        self.raw.insert(name.into(), value);
    }

    /// Sets a field of the last line of `--json`.
    pub fn summary(&mut self, name: &str, value: Value) {
        self.summary.insert(name.into(), value);
    }

    /// Ends the report with the verdict. Returns whether the run passed.
    pub fn verdict(&mut self) -> bool {
        let Differences { lost, doubled, states, compared } = self.differences;
        if lost + doubled + states > 0 {
            let (lost, doubled, states) = (grouped(lost), grouped(doubled), grouped(states));
            self.fail(format!("{lost} messages lost, {doubled} handled twice, {states} states differ"));
        }
        let ok = self.failures.is_empty();
        let compared = grouped(compared);
        match ok {
            true => self.say(&format!("**ok**: all {compared} states are what a plain computation gives.")),
            false => self.say(&format!("**Not ok** ({compared} states compared):\n\n- {}", self.failures.join("\n- "))),
        }
        let failures = std::mem::take(&mut self.failures);
        let rest = [("ok", json!(ok)), ("lost", json!(lost)), ("doubled", json!(doubled)), ("why", json!(failures))];
        for (name, value) in rest.into_iter().chain([("states_that_differ", json!(states))]) {
            self.summary(name, value);
        }
        ok
    }

    /// Returns the last line of `--json`.
    pub fn line(&self) -> String {
        Value::Object(self.summary.clone()).to_string()
    }

    /// # Errors
    /// If a file cannot be written. The error says where.
    pub fn write(&self, folder: &Path) -> Result<(), Failure> {
        let mut all = self.raw.clone();
        all.insert("summary".into(), Value::Object(self.summary.clone()));
        let pictures: String =
            self.pictures.iter().map(|(file, _)| format!("\n![{}]({file}.svg)\n", file.replace('-', " "))).collect();
        let mut files = vec![
            ("report.md".to_string(), format!("{}{pictures}", self.text)),
            ("load.json".to_string(), format!("{:#}\n", Value::Object(all))),
        ];
        files.extend(self.pictures.iter().map(|(file, svg)| (format!("{file}.svg"), svg.clone())));
        let written = files.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text));
        written.map_err(|e| format!("cannot write to {}: {e}", folder.display()).into())
    }
}

/// Returns the commit of the local sources, if there are any.
fn commit() -> String {
    let describe = ["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty=, changed", "--exclude=*"];
    let output = Command::new("git").args(describe).output().ok().filter(|output| output.status.success());
    output.map_or("unknown".into(), |output| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

/// Formats 1234567 as `1,234,567`.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

pub fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
