//! Runs the Savina cases: every runner in turn, several times, each long enough to time.

use std::time::Duration;

use serde_json::{Value, json};

use super::definitions::{Case, RUNNERS, Runner, Shape};
use super::ours::Ours;
use crate::harness::{Report, median, percentile, progress, rounded, spread};

/// The results of one runner in one case.
struct Row {
    name: &'static str,
    flavour: &'static str,
    /// The operations per second of each repetition.
    rates: Vec<f64>,
}

pub fn run(quick: bool, cases: &[Case], runners: &[Box<dyn Runner>], repetitions: Option<u32>, report: &mut Report) {
    report.section("Savina cases", "Each runner counts with its faster flavour. Rates are medians, with their range.");
    let (shape, usual, run_min_ms) = if quick { (Shape::QUICK, 3, 30) } else { (Shape::FULL, 5, 250) };
    let mut raw = json!({});
    for &case in cases {
        let rows = measure(case, runners, &shape, repetitions.unwrap_or(usual), Duration::from_millis(run_min_ms));
        raw[case.name()] = report_case(case, &rows, report);
        if case == Case::ThreadRing {
            report_hop(&rows, report);
        }
    }
    report.raw("cases", raw);
}

/// Untimed first runs determine each runner's `n`. Within each repetition all runners then take turns, so that a temporary slowdown
/// of the machine affects them all.
fn measure(case: Case, runners: &[Box<dyn Runner>], shape: &Shape, repetitions: u32, run_min: Duration) -> Vec<Row> {
    let sizes: Vec<u64> = runners.iter().map(|runner| size(case, runner.as_ref(), shape, run_min)).collect();
    let mut rows: Vec<Row> = runners
        .iter()
        .map(|runner| Row { name: runner.name(), flavour: runner.flavour(), rates: Vec::new() })
        .collect();
    for repetition in 1..=repetitions {
        for ((runner, row), n) in runners.iter().zip(&mut rows).zip(&sizes) {
            let elapsed = runner.run(case, shape, *n);
            row.rates.push(case.operations(shape, *n) as f64 / elapsed.as_secs_f64());
        }
        progress(case.name(), repetition as usize, repetitions as usize);
    }
    rows
}

/// Finds an `n` for which `runner` takes at least `run_min`, in at most three growing runs.
pub fn size(case: Case, runner: &dyn Runner, shape: &Shape, run_min: Duration) -> u64 {
    let wanted = run_min.as_secs_f64();
    let mut n = case.n_first();
    for _ in 0..3 {
        let elapsed = runner.run(case, shape, n).as_secs_f64().max(1e-7);
        if elapsed >= wanted {
            return n;
        }
        // A short run predicts a long one poorly, so grow at most 100-fold.
        n = (n as f64 * (wanted / elapsed * 1.1).min(100.0)).ceil() as u64;
    }
    n
}

fn fastest(rows: &[Row], is_wanted: impl Fn(&Row) -> bool) -> Option<&Row> {
    rows.iter().filter(|row| is_wanted(row)).max_by(|a, b| median(&a.rates).total_cmp(&median(&b.rates)))
}

/// Prints one case, and returns its JSON.
fn report_case(case: Case, rows: &[Row], report: &mut Report) -> Value {
    let all = rows.iter().map(|row| {
        let [low, median, high] = [0.0, 0.5, 1.0].map(|part| percentile(&row.rates, part).round());
        json!({
            "runner": row.name, "flavour": row.flavour, "median": median, "low": low, "high": high,
            "repetitions": row.rates.len(),
        })
    });
    let mut raw = json!({ "unit": case.unit(), "ratios": {}, "flavours": {}, "all": all.collect::<Value>() });
    let ours = fastest(rows, |row| row.name == "ours").map(|row| median(&row.rates));
    let mut table = Vec::new();
    for name in RUNNERS {
        let Some(row) = fastest(rows, |row| row.name == name) else { continue };
        raw[name] = json!(median(&row.rates).round());
        raw["flavours"][name] = json!(row.flavour);
        let ratio = ours.filter(|_| name != "ours").map(|ours| ours / median(&row.rates));
        if let Some(ratio) = ratio {
            raw["ratios"][name] = json!(rounded(ratio, 3));
        }
        let ratio = ratio.map(|ratio| format!("{ratio:.2} ×")).unwrap_or_default();
        table.push(vec![name.into(), spread(&row.rates, 0), ratio, row.flavour.into()]);
    }
    report.table(&[case.name(), case.unit(), "ours is", "flavour"], &table);
    raw
}

/// Reports the time of one hop, from the rows of [`Case::ThreadRing`]. Ringhold's result is for one worker.
fn report_hop(rows: &[Row], report: &mut Report) {
    let (mut table, mut raw) = (Vec::new(), json!({}));
    for name in RUNNERS {
        let is_wanted = |row: &Row| row.name == name && (name != "ours" || row.flavour == Ours::OneWorker.flavour());
        let Some(row) = fastest(rows, is_wanted) else { continue };
        let ns = rounded(1e9 / median(&row.rates), 1);
        table.push(vec![name.into(), ns.to_string()]);
        raw[name] = json!(ns);
    }
    report.table(&["one hop of the ring (ours on one worker)", "ns"], &table);
    report.raw("hop_ns", raw);
}
