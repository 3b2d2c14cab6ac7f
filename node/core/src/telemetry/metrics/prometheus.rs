//! Metrics as text: OpenMetrics, and the older format 0.0.4 of Prometheus.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use ringhold_actor::histogram::{BUCKETS, Counts};

use super::{Family, Labels, Snapshot, Value, families, hardware};

/// All durations up to this bucket (60 nanoseconds) are merged into one bucket.
const FIRST_BUCKET: usize = 6;

#[derive(Debug)]
struct Scrape(Vec<Family>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for Family { name, help, unit, kind, points } in &self.0 {
            let mut family = encoder.encode_descriptor(name, help, unit.as_ref(), *kind)?;
            for (labels, value) in points {
                one(&mut family.encode_family(labels)?, value, matches!(kind, MetricType::Counter))?;
            }
        }
        Ok(())
    }
}

fn one(encoder: &mut MetricEncoder, value: &Value, is_counter: bool) -> fmt::Result {
    match value {
        Value::Number(value) if is_counter && value.fract() == 0.0 => {
            // The format expects integers to be written without a fraction.
            encoder.encode_counter::<Labels, u64, f64>(&(*value as u64), None)
        }
        Value::Number(value) if is_counter => encoder.encode_counter::<Labels, f64, f64>(value, None),
        Value::Number(value) => encoder.encode_gauge(value),
        Value::Histogram(counts) => {
            encoder.encode_histogram::<Labels>(counts.sum_ns as f64 / 1e9, counts.count(), &buckets(counts), None)
        }
    }
}

/// Returns the upper bound of each bucket in seconds, and the bucket's count.
pub fn buckets(counts: &Counts) -> Vec<(f64, u64)> {
    let short = counts.buckets[..=FIRST_BUCKET].iter().sum();
    let others = (FIRST_BUCKET + 1..BUCKETS).map(|bucket| (Counts::bound_s(bucket), counts.buckets[bucket]));
    [(Counts::bound_s(FIRST_BUCKET), short)].into_iter().chain(others).collect()
}

/// Encodes a snapshot as OpenMetrics.
pub fn encode(snapshot: &Snapshot) -> String {
    let (mut own, mut other) = (Registry::with_prefix("ringhold"), Registry::default());
    own.register_collector(Box::new(Scrape(families(snapshot))));
    other.register_collector(Box::new(Scrape(hardware(snapshot))));
    let mut text = String::new();
    let encoded = text::encode_registry(&mut text, &own)
        .and_then(|()| text::encode_registry(&mut text, &other))
        .and_then(|()| text::encode_eof(&mut text));
    encoded.expect("a string takes any text");
    text
}

/// Converts OpenMetrics text to format 0.0.4. In that format a counter's `TYPE` and `HELP` lines use the name of its
/// samples, and a few other lines do not exist.
pub fn plain(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len() + 4_096);
    let mut help = None;
    for line in open_metrics.split_inclusive('\n') {
        if let Some(about) = line.strip_prefix("# HELP ") {
            help = about.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|about| about.split_once(' ')) {
            let end = if kind.trim_end() == "counter" { "_total" } else { "" };
            if let Some((_, help)) = help.take() {
                text.push_str(&format!("# HELP {name}{end} {help}"));
            }
            text.push_str(&format!("# TYPE {name}{end} {kind}"));
        } else if !line.starts_with("# ") {
            text.push_str(line);
        }
    }
    text
}
