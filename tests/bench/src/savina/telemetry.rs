//! The cost of telemetry. A node times some of its messages, and this module runs the same cases with and without that timing.
//!
//! The speed of a shared machine varies all the time, by more than the effect being measured. So short runs are taken in
//! back-to-back pairs, in alternating order.

use std::time::Duration;

use serde_json::json;

use super::cases::size;
use super::definitions::{Case, Runner, Shape};
use super::ours::{Ours, Untimed};
use crate::harness::{Report, percentile, rounded};

pub fn run(quick: bool, report: &mut Report) {
    report.section("Telemetry", "The throughput of one worker with telemetry, as a fraction of that without.");
    let (shape, pairs, run_min_ms) = if quick { (Shape::QUICK, 5, 10) } else { (Shape::FULL, 61, 60) };
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for case in Case::ALL {
        let ratios = ratios(case, &shape, pairs, Duration::from_millis(run_min_ms));
        let [low, median, high] = [0.25, 0.5, 0.75].map(|part| rounded(percentile(&ratios, part), 3));
        rows.push(vec![case.name().into(), median.to_string(), format!("{low} to {high}")]);
        raw[case.name()] = json!({ "median": median, "half": [low, high] });
    }
    report.table(&["case", "median", "half of the pairs"], &rows);
    report.raw("telemetry", raw);
}

fn ratios(case: Case, shape: &Shape, pairs: usize, run_min: Duration) -> Vec<f64> {
    let (timed, untimed) = (Ours::OneWorker, Untimed(Ours::OneWorker));
    let n = size(case, &timed, shape, run_min);
    let with = || timed.run(case, shape, n).as_secs_f64();
    let without = || untimed.run(case, shape, n).as_secs_f64();
    let pair = |number: usize| {
        if number.is_multiple_of(2) {
            let with = with();
            without() / with
        } else {
            let without = without();
            without / with()
        }
    };
    (0..pairs).map(pair).collect()
}
