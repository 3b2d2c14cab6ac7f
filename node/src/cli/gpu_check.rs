//! `gpu-check`: runs the check and prints its report. Each line is printed once it is known, in case the driver crashes.

use std::io::{Write, stderr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::output::{self, Output, counted, printable};
use crate::exit::{self, Failure};
use crate::gpu_check::correctness::Checked;
use crate::gpu_check::device::TIMEOUT;
use crate::gpu_check::figure::Figure;
use crate::gpu_check::kernel::Launches;
use crate::gpu_check::steps::{self, Event};
use crate::gpu_check::{latency, speed};
use crate::values::time;

/// The medians of "Predicted speed" in `docs/internals/ring-kernel.md`, in the units of the figures.
const PREDICTED: [(&str, f64); 6] = [
    (latency::CLOCK, 1.98e9),
    (latency::SAME_WORKER, 370.0),
    (latency::OTHER_WORKER, 1150.0),
    (speed::ASK, 4.0),
    (speed::HOT, 3.2e6),
    (speed::ALL, 1.2e9),
];

/// The most characters of a failure in the text report.
const DETAIL_MAX: usize = 400;
/// How long the driver's exit handlers may take. They wait for a kernel that hangs.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub struct Options {
    /// The GPU's number, as `ringhold devices` lists it
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    gpu: u32,

    /// Stop a launch before it has run for this long, from 1s to 1m; a GPU that other programs keep busy may need longer
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = launch_timeout)]
    launch_timeout: Duration,
}

fn launch_timeout(text: &str) -> Result<Duration, String> {
    let is_allowed = |timeout: &Duration| (Duration::from_secs(1)..=TIMEOUT).contains(timeout);
    Some(time(text)?).filter(is_allowed).ok_or_else(|| "it must be from 1s to 1m".into())
}

pub fn run(Options { gpu, launch_timeout }: Options, output: Output) -> Result<u8, Failure> {
    // Nothing can interrupt a call to the driver, so another thread makes the calls.
    let (sender, events) = mpsc::channel();
    let steps = std::thread::spawn(move || steps::run(gpu, launch_timeout, |event| _ = sender.send(event)));
    let (mut report, mut is_compiling, timeout) = (Report::default(), false, TIMEOUT + launch_timeout * 2);
    let mut launches: Option<Arc<Launches>> = None;
    let ended = loop {
        let answers = || launches.as_ref().map(|launches| launches.answers.load(Relaxed));
        let answers_before = answers();
        match events.recv_timeout(timeout) {
            Ok(event) => {
                if let Event::Launching(of_kernel) = &event {
                    launches.clone_from(of_kernel);
                }
                is_compiling = matches!(event, Event::Compiling(_));
                let lines = report.add(event);
                if !output.json {
                    output::print(&lines);
                }
            }
            // On a busy GPU, a step may take longer than the timeout. Each of its waits has its own.
            Err(RecvTimeoutError::Timeout) if is_compiling || answers() != answers_before => {}
            Err(RecvTimeoutError::Timeout) => break Err(format!("the driver has not answered for {timeout:?}")),
            Err(RecvTimeoutError::Disconnected) => break steps.join().unwrap_or(Err("a step panicked".into())),
        }
    };
    let mut last = String::new();
    if let Err(why) = &ended {
        if report.measurements.is_empty() {
            force_exit_later(exit::USAGE);
            return Err(Failure::usage(format!("nothing was measured on cuda:{gpu}: {}", one_line(why, usize::MAX))));
        }
        last = report.check("the remaining steps", Err(why.clone()));
    }
    let verdict = match report.failures {
        0 => "All checks passed".into(),
        failures => format!("{} FAILED", counted(failures, "step")),
    };
    output.result(&report, || {
        format!("{last}{verdict}. Please paste this into {}/issues\n", env!("CARGO_PKG_REPOSITORY"))
    });
    if ended.is_err() {
        force_exit_later(exit::FAILED);
    }
    Ok(if report.failures == 0 { exit::OK } else { exit::FAILED })
}

fn force_exit_later(code: u8) {
    std::thread::spawn(move || {
        std::thread::sleep(EXIT_TIMEOUT);
        // SAFETY: it ends the process, and runs no other code.
        unsafe { libc::_exit(code.into()) }
    });
}

#[derive(Default, Serialize)]
struct Report {
    setup: Map<String, Value>,
    checks: Vec<Value>,
    measurements: Vec<Value>,
    failures: u64,
    /// Whether a table has begun since the last line about the setup.
    #[serde(skip)]
    in_table: bool,
}

impl Report {
    /// Records an event, and returns its lines.
    fn add(&mut self, event: Event) -> String {
        match event {
            Event::Fact(name, text) => {
                let gap = if std::mem::take(&mut self.in_table) { "\n" } else { "" };
                let line = format!("{gap}{name:<9} {}\n", printable(&text));
                self.setup.insert(name.into(), text.into());
                line
            }
            Event::Compiling(what) => {
                let _ = writeln!(stderr(), "compiling {what}");
                String::new()
            }
            Event::Launching(_) => String::new(),
            Event::Checked(name, result) => self.check(name, result),
            Event::Measured(figures) => {
                let rows: String = figures.into_iter().map(|figure| self.figure(figure)).collect();
                let heading = row("", ["median", "worst 1 %", "predicted for an H200"].map(String::from));
                if std::mem::replace(&mut self.in_table, true) { rows } else { format!("\n{heading}{rows}") }
            }
        }
    }

    fn check(&mut self, name: &str, result: Checked) -> String {
        let (Ok(detail) | Err(detail)) = &result;
        self.checks.push(json!({"name": name, "passed": result.is_ok(), "detail": detail}));
        self.failures += u64::from(result.is_err());
        format!("{:<9} {name}: {}\n", if result.is_ok() { "ok" } else { "FAILED" }, one_line(detail, DETAIL_MAX))
    }

    fn figure(&mut self, Figure { name, unit, percentiles, method, samples, .. }: Figure) -> String {
        let [median, tail] = [0, 1].map(|at| percentiles.get(at).map(|(_, value)| *value));
        let tail = tail.filter(|_| samples.len() >= 100);
        let predicted = PREDICTED.iter().find(|(of, _)| name.starts_with(of)).map(|(_, value)| *value);
        self.measurements.push(json!({
            "name": name, "unit": unit, "median": median, "worst_percent": tail, "predicted": predicted,
            "samples": samples.len(), "method": method,
        }));
        row(&name, [median, tail, predicted].map(|value| value.map(|value| quantity(value, &unit)).unwrap_or_default()))
    }
}

fn row(name: &str, [median, tail, predicted]: [String; 3]) -> String {
    format!("{}\n", format!("{name:<40}{median:>12}{tail:>12}   {predicted}").trim_end())
}

/// Formats a value with three digits and a metric prefix.
fn quantity(value: f64, unit: &str) -> String {
    let (value, unit) = match unit {
        "ns" => (value / 1e9, "s"),
        "us" => (value / 1e6, "s"),
        _ => (value, unit.trim_start_matches("messages")),
    };
    let prefixes = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k"), (1.0, ""), (1e-3, "m"), (1e-6, "µ")];
    let (scale, prefix) = prefixes.into_iter().find(|(scale, _)| value >= *scale).unwrap_or((1e-9, "n"));
    let decimals = [10.0, 100.0].into_iter().filter(|limit| value / scale < *limit).count();
    format!("{:.decimals$} {prefix}{unit}", value / scale)
}

fn one_line(text: &str, most: usize) -> String {
    let line = printable(&text.split_whitespace().collect::<Vec<_>>().join(" "));
    match line.char_indices().nth(most) {
        Some((end, _)) => format!("{}… (--json has the rest)", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_predictions_are_the_published_ones() {
        let page = include_str!("../../../docs/internals/ring-kernel.md");
        let [clock, same, other, ask, hot, all] = PREDICTED.map(|(_, value)| value);
        let cells = [
            format!("{} GHz", clock / 1e9),
            format!("| {same} ns |\n"),
            format!("| {} ns |\n", output::number(other as u64)),
            format!("| {ask:.1} µs |\n"),
            format!("| {} M |\n", hot / 1e6),
            format!("| {all:e} |\n"),
        ];
        assert_eq!(cells.iter().find(|cell| !page.contains(*cell)), None);
    }

    #[test]
    fn a_figure_stands_beside_its_prediction() {
        let words = |figure| one_line(&Report::default().figure(figure), DETAIL_MAX);
        let hop = Figure::new(latency::SAME_WORKER, "ns", (1..=1_500).map(f64::from).collect(), &[50.0, 99.0]);
        assert!(words(hop).starts_with("hop within a worker 750 ns 1.4"));
        let hot = Figure::new(speed::HOT, "messages/s", vec![12.34e6], &[50.0, 1.0]);
        assert_eq!(words(hot), "messages to one actor 12.3 M/s 3.20 M/s", "one sample has no worst percent");
    }

    #[test]
    fn a_compilers_complaints_take_one_line() {
        let line = Report::default().check("step", Err("error: ä\n".repeat(1_000)));
        assert!(line.lines().count() == 1 && line.chars().count() < 450, "{line}");
    }
}
