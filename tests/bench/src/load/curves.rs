//! Draws each curve that the watch has sampled, and checks whether it rises in the second half of the run.

use std::ops::Range;

use serde_json::json;

use super::chart::{Line, Mark, svg};
use super::trend::Trend;
use super::watch::{Sample, Seen};
use crate::harness::{Report, percentile, rounded};

/// A curve that must not rise by more than `floor`, as a fraction of its mean, in the half that is judged.
struct Curve {
    name: &'static str,
    unit: &'static str,
    floor: f64,
    of: fn(&Sample) -> Option<f64>,
}

const MIB: f64 = 1_048_576.0;
const CURVES: [Curve; 5] = [
    Curve { name: "memory", unit: "MiB", floor: 0.05, of: |sample| Some(sample.memory_bytes as f64 / MIB) },
    Curve { name: "latency p99", unit: "ms", floor: 0.5, of: |sample| sample.p99_ms },
    Curve { name: "files", unit: "open", floor: 0.05, of: |sample| Some(sample.files as f64) },
    Curve { name: "disk", unit: "MiB", floor: 0.25, of: |sample| Some(sample.disk_bytes as f64 / MIB) },
    Curve { name: "clients", unit: "MiB", floor: 0.1, of: |sample| Some(sample.clients_memory_bytes as f64 / MIB) },
];

/// Asks that take longer than this make the run fail, whatever disturbs them.
const LONGEST_MS: f64 = 10_000.0;
/// The fraction of the run after a disturbance that is not judged, while queues drain and memory is released.
const REST: f64 = 0.05;

/// In a run shorter than this, curves may rise `SHORT_TIMES` as much: caches are still filling, and each second weighs more.
const SHORT_S: f64 = 600.0;
const SHORT_TIMES: f64 = 4.0;
/// The fewest undisturbed seconds that are needed to judge the curves.
const SAMPLES_MIN: usize = 3;

/// Judges the samples within `length_s`, and reports the result.
pub fn judge(seen: &Seen, length_s: f64, marks: &[Mark], report: &mut Report) {
    let disturbed_s = marks.last().map_or(0.0, |mark| mark.to_s + REST * length_s);
    let quiet = disturbed_s.max(length_s / 2.0)..length_s;
    tell_disturbances(seen, &quiet, marks, report);
    tell_trends(seen, &quiet, if length_s < SHORT_S { SHORT_TIMES } else { 1.0 }, report);
    if seen.asks_failed > 0 {
        let why = seen.why.as_deref().unwrap_or_default();
        report.fail(format!("{} asks failed beside the load; the first one: {why}", seen.asks_failed));
    }
    if seen.samples.iter().filter(|sample| quiet.contains(&sample.at_s)).count() < SAMPLES_MIN {
        report.fail("no undisturbed time was left to judge the curves by: use more --minutes, or fewer --actors");
    }
    let longest = seen.samples.iter().filter_map(|sample| sample.longest_ms).fold(0.0, f64::max);
    if longest > LONGEST_MS {
        report.fail(format!("an ask beside the load took {:.1} s", longest / 1e3));
    }
    if let Some(restarts) = seen.samples.last().map(|sample| sample.restarts).filter(|restarts| *restarts > 0) {
        report.fail(format!("device hosts were replaced {restarts} times"));
    }
    draw(seen, marks, report);
    report.raw("disturbances", json!(marks));
    report.raw("samples", json!(seen.samples));
}

/// Reports how each disturbance affected the other clients, compared with an undisturbed period.
fn tell_disturbances(seen: &Seen, quiet: &Range<f64>, marks: &[Mark], report: &mut Report) {
    let head = ["from", "beside the steady load", "asks, p50", "p99", "longest", "handled"];
    let mut rows = Vec::new();
    let disturbed = marks.iter().map(|mark| (mark.from_s..mark.to_s + 1.0, format!("{}: {}", mark.name, mark.text)));
    for (time, label) in disturbed.chain([(quiet.clone(), "nothing".into())]) {
        let samples: Vec<&Sample> = seen.samples.iter().filter(|sample| time.contains(&sample.at_s)).collect();
        let ms = |of: fn(&Sample) -> Option<f64>, part| {
            let values: Vec<f64> = samples.iter().filter_map(|sample| of(sample)).collect();
            if values.is_empty() { "-".into() } else { format!("{:.1} ms", percentile(&values, part)) }
        };
        let per_s = match &samples[..] {
            [first, .., last] => last.handled.saturating_sub(first.handled) as f64 / (last.at_s - first.at_s) / 1e6,
            _ => f64::NAN,
        };
        rows.push(vec![
            format!("{:.0} s", time.start),
            label,
            ms(|sample| sample.p50_ms, 0.5),
            ms(|sample| sample.p99_ms, 0.5),
            ms(|sample| sample.longest_ms, 1.0),
            if per_s.is_nan() { "-".into() } else { format!("{per_s:.3} M/s") },
        ]);
    }
    report.table(&head, &rows);
}

/// Reports the curves of the undisturbed period, and whether they rise by more than `times` their `floor`.
fn tell_trends(seen: &Seen, quiet: &Range<f64>, times: f64, report: &mut Report) {
    let mut rows = Vec::new();
    for curve in &CURVES {
        let judged: Vec<(f64, f64)> = points(seen, curve.of).into_iter().filter(|(s, _)| quiet.contains(s)).collect();
        let trend = Trend::of(&judged);
        let rises = trend.rises(curve.floor * times);
        let slope = format!("{:.3} ± {:.3} {}", trend.slope * 60.0, trend.error * 60.0, curve.unit);
        let [rise, floor] = [trend.drift(), curve.floor * times].map(|part| format!("{:.1} %", part * 100.0));
        if rises {
            report.fail(format!("{} rises by {rise} while nothing disturbs it: {slope} a minute", curve.name));
        }
        let verdict = if rises { "**rises**" } else { "ok" };
        let mean = format!("{:.1} {}", trend.mean, curve.unit);
        rows.push(vec![curve.name.into(), mean, slope, rise, floor, verdict.into()]);
        match curve.name {
            "memory" => {
                report.summary("memory_slope_bytes_per_s", json!((trend.slope * MIB).round()));
                report.summary("memory_slope_error_bytes_per_s", json!((trend.error * MIB).round()));
            }
            "latency p99" => report.summary("latency_p99_drift", json!(rounded(trend.drift(), 4))),
            _ => {}
        }
    }
    report.table(&["undisturbed", "mean", "slope a minute", "rises by", "at most", ""], &rows);
}

fn draw(seen: &Seen, marks: &[Mark], report: &mut Report) {
    let line = |name, of| Line { name, points: points(seen, of) };
    let bytes = [
        line("nodes", |sample| Some(sample.memory_bytes as f64 / MIB)),
        line("clients", |sample| Some(sample.clients_memory_bytes as f64 / MIB)),
    ];
    report.picture("memory", svg("Memory", "MiB", &bytes, marks));
    let latency = [line("p50", |sample| sample.p50_ms), line("p99", |sample| sample.p99_ms)];
    report.picture("latency", svg("Latency of asks", "ms", &latency, marks));
    let files = line("files", |sample| Some(sample.files as f64));
    report.picture("files", svg("File descriptors of the nodes", "open", &[files], marks));
    let disk = line("disk", |sample| Some(sample.disk_bytes as f64 / MIB));
    report.picture("disk", svg("Data directories", "MiB", &[disk], marks));
    let rate = seen.samples.windows(2).map(|pair| {
        let handled = pair[1].handled.saturating_sub(pair[0].handled) as f64;
        (pair[1].at_s, handled / (pair[1].at_s - pair[0].at_s) / 1e6)
    });
    let rate = Line { name: "handled", points: rate.collect() };
    report.picture("messages", svg("Messages, with those of the disturbances", "M/s", &[rate], marks));
}

fn points(seen: &Seen, of: fn(&Sample) -> Option<f64>) -> Vec<(f64, f64)> {
    seen.samples.iter().filter_map(|sample| Some((sample.at_s, of(sample)?))).collect()
}
