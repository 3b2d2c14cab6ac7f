//! Metrics in the binary format of Prometheus, with native histograms, which need one series instead of one per bucket.
//! Prometheus requests this format if `scrape_native_histograms` is set.

use prometheus_client::metrics::MetricType;
use prost::Message;
use ringhold_actor::histogram::{BUCKETS, Counts};

use super::prometheus::buckets;
use super::{Snapshot, Value, families, hardware};

/// The format's media type, as used in the `Accept` and `Content-Type` headers.
pub const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// The subset of the `io.prometheus.client` messages that is used here.
mod client {
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct LabelPair {
        #[prost(string, optional, tag = "1")]
        pub name: Option<String>,
        #[prost(string, optional, tag = "2")]
        pub value: Option<String>,
    }

    /// A gauge or a counter.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct Number {
        #[prost(double, optional, tag = "1")]
        pub value: Option<f64>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct Bucket {
        #[prost(uint64, optional, tag = "1")]
        pub cumulative_count: Option<u64>,
        #[prost(double, optional, tag = "2")]
        pub upper_bound: Option<f64>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct BucketSpan {
        #[prost(sint32, optional, tag = "1")]
        pub offset: Option<i32>,
        #[prost(uint32, optional, tag = "2")]
        pub length: Option<u32>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Histogram {
        #[prost(uint64, optional, tag = "1")]
        pub sample_count: Option<u64>,
        #[prost(double, optional, tag = "2")]
        pub sample_sum: Option<f64>,
        #[prost(message, repeated, tag = "3")]
        pub bucket: Vec<Bucket>,
        #[prost(sint32, optional, tag = "5")]
        pub schema: Option<i32>,
        #[prost(double, optional, tag = "6")]
        pub zero_threshold: Option<f64>,
        #[prost(uint64, optional, tag = "7")]
        pub zero_count: Option<u64>,
        #[prost(message, repeated, tag = "12")]
        pub positive_span: Vec<BucketSpan>,
        #[prost(sint64, repeated, tag = "13")]
        pub positive_delta: Vec<i64>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Metric {
        #[prost(message, repeated, tag = "1")]
        pub label: Vec<LabelPair>,
        #[prost(message, optional, tag = "2")]
        pub gauge: Option<Number>,
        #[prost(message, optional, tag = "3")]
        pub counter: Option<Number>,
        #[prost(message, optional, tag = "7")]
        pub histogram: Option<Histogram>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct MetricFamily {
        #[prost(string, optional, tag = "1")]
        pub name: Option<String>,
        #[prost(string, optional, tag = "2")]
        pub help: Option<String>,
        /// 0 is a counter, 1 a gauge, 4 a histogram.
        #[prost(int32, optional, tag = "3")]
        pub r#type: Option<i32>,
        #[prost(message, repeated, tag = "4")]
        pub metric: Vec<Metric>,
    }
}

/// Returns a histogram with both classic and native buckets. The native ones use schema 0: bucket `i` ends at 2^i.
fn histogram(counts: &Counts) -> client::Histogram {
    let mut sum = 0;
    let classic = buckets(counts).into_iter().map(|(bound, count)| {
        sum += count;
        client::Bucket { cumulative_count: Some(sum), upper_bound: Some(bound) }
    });
    let mut before = 0;
    let deltas = counts.buckets[1..].iter().map(|count| *count as i64 - std::mem::replace(&mut before, *count as i64));
    let span = client::BucketSpan { offset: Some(1 - 30), length: Some(BUCKETS as u32 - 1) };
    client::Histogram {
        sample_count: Some(counts.count()),
        sample_sum: Some(counts.sum_ns as f64 / 1e9),
        bucket: classic.collect(),
        schema: Some(0),
        zero_threshold: Some(Counts::bound_s(0)),
        zero_count: Some(counts.buckets[0]),
        positive_span: vec![span],
        positive_delta: deltas.collect(),
    }
}

/// Encodes a snapshot.
pub fn encode(snapshot: &Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    let own = families(snapshot).into_iter().map(|family| ("ringhold_", family));
    for (prefix, family) in own.chain(hardware(snapshot).into_iter().map(|family| ("", family))) {
        let (kind, suffix) = match family.kind {
            MetricType::Counter => (0, "_total"),
            MetricType::Histogram => (4, ""),
            _ => (1, ""),
        };
        let unit = family.unit.as_ref().map_or(String::new(), |unit| format!("_{}", unit.as_str()));
        let metric = family.points.iter().map(|(labels, value)| {
            let label = labels
                .iter()
                .map(|(name, value)| client::LabelPair { name: Some(name.to_string()), value: Some(value.clone()) });
            let mut metric = client::Metric { label: label.collect(), ..client::Metric::default() };
            match value {
                Value::Number(value) if kind == 0 => metric.counter = Some(client::Number { value: Some(*value) }),
                Value::Number(value) => metric.gauge = Some(client::Number { value: Some(*value) }),
                Value::Histogram(counts) => metric.histogram = Some(histogram(counts)),
            }
            metric
        });
        let family = client::MetricFamily {
            name: Some(format!("{prefix}{}{unit}{suffix}", family.name)),
            help: Some(family.help.into()),
            r#type: Some(kind),
            metric: metric.collect(),
        };
        family.encode_length_delimited(&mut bytes).expect("a vector grows");
    }
    bytes
}
