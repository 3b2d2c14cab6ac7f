//! Converts metrics to OpenTelemetry's data model.

use std::collections::HashMap;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics,
    ScopeMetrics, Sum, metric, number_data_point,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use ringhold_actor::histogram::Counts;

use super::{Source, attribute};
use crate::telemetry::metrics::prometheus::buckets;
use crate::telemetry::metrics::{Family, Labels, Snapshot, Value, families, hardware};

/// Builds export requests from snapshots.
pub struct Exports {
    source: Source,
    /// When the node began to count.
    began_ns: u64,
    /// With delta temporality, the counters' values at the last export, and the time of that export.
    before: Option<HashMap<(String, Labels), Value>>,
    start_ns: u64,
}

/// Gauges that are UpDownCounters by the semantic conventions: sums that also decrease. They are never deltas.
const UP_DOWN: [&str; 2] = ["hw_gpu_memory_usage", "hw_gpu_memory_limit"];

/// Returns OpenTelemetry's name and unit for a metric.
fn name_of(family: &Family, own: bool) -> (String, &'static str) {
    let unit = match family.unit {
        Some(Unit::Seconds) => "s",
        Some(Unit::Bytes) => "By",
        Some(Unit::Celsius) => "Cel",
        _ => "1",
    };
    if own {
        return (format!("ringhold.{}", family.name), unit);
    }
    match family.name.rsplit_once('_') {
        Some((name, "watts")) => (name.replace('_', "."), "W"),
        Some((name, "ratio")) => (name.replace('_', "."), "1"),
        Some((_, "errors")) => (family.name.replace('_', "."), "{error}"),
        _ => (family.name.replace('_', "."), unit),
    }
}

impl Exports {
    pub fn new(source: Source, delta: bool, start_ns: u64) -> Exports {
        Exports { source, began_ns: start_ns, before: delta.then(HashMap::new), start_ns }
    }

    /// Returns whether counters are exported as deltas since the last export.
    pub fn are_deltas(&self) -> bool {
        self.before.is_some()
    }

    /// Builds the export request for a snapshot. Call [`Exports::sent`] once the request will not be retried.
    pub fn request(&self, snapshot: &Snapshot, now_ns: u64) -> ExportMetricsServiceRequest {
        let own = families(snapshot).into_iter().map(|family| (family, true));
        let all = own.chain(hardware(snapshot).into_iter().map(|family| (family, false)));
        let metrics = all.map(|(family, own)| self.metric(family, own, now_ns)).collect();
        let Source { resource, scope } = self.source.clone();
        let scope_metrics = vec![ScopeMetrics { scope: Some(scope), metrics, ..ScopeMetrics::default() }];
        ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics {
                resource: Some(resource),
                scope_metrics,
                ..ResourceMetrics::default()
            }],
        }
    }

    /// Records that the data up to this snapshot must not be sent again.
    pub fn sent(&mut self, snapshot: &Snapshot, now_ns: u64) {
        if let Some(before) = &mut self.before {
            let own = families(snapshot).into_iter().map(|family| (family, true));
            let all = own.chain(hardware(snapshot).into_iter().map(|family| (family, false)));
            *before = all
                .filter(|(family, _)| !matches!(family.kind, MetricType::Gauge))
                .flat_map(|(family, own)| {
                    let name = name_of(&family, own).0;
                    family.points.into_iter().map(move |(labels, value)| ((name.clone(), labels), value))
                })
                .collect();
            self.start_ns = now_ns;
        }
    }

    fn metric(&self, family: Family, own: bool, now_ns: u64) -> Metric {
        let (name, unit) = name_of(&family, own);
        let (is_gauge, is_up_down) = (matches!(family.kind, MetricType::Gauge), UP_DOWN.contains(&family.name));
        let start_ns = match is_gauge {
            true if is_up_down => self.began_ns,
            true => 0,
            false => self.start_ns,
        };
        let (mut numbers, mut histograms) = (Vec::new(), Vec::new());
        for (labels, value) in family.points {
            let name_of = |label: &str| if own { label.to_string() } else { label.replace('_', ".") };
            let attributes = labels.iter().map(|(label, value)| attribute(name_of(label), value)).collect();
            let before = self.before.as_ref().and_then(|before| before.get(&(name.clone(), labels)));
            match since(value, before.filter(|_| !is_gauge)) {
                Value::Number(value) => numbers.push(NumberDataPoint {
                    attributes,
                    start_time_unix_nano: start_ns,
                    time_unix_nano: now_ns,
                    value: Some(number_data_point::Value::AsDouble(value)),
                    ..NumberDataPoint::default()
                }),
                Value::Histogram(counts) => histograms.push(histogram(&counts, attributes, start_ns, now_ns)),
            }
        }
        let temporality = match self.before {
            Some(_) => AggregationTemporality::Delta,
            None => AggregationTemporality::Cumulative,
        };
        let aggregation_temporality = temporality.into();
        let data = match family.kind {
            MetricType::Gauge if is_up_down => metric::Data::Sum(Sum {
                data_points: numbers,
                aggregation_temporality: AggregationTemporality::Cumulative.into(),
                is_monotonic: false,
            }),
            MetricType::Gauge => metric::Data::Gauge(Gauge { data_points: numbers }),
            MetricType::Histogram => {
                metric::Data::Histogram(Histogram { data_points: histograms, aggregation_temporality })
            }
            _ => metric::Data::Sum(Sum { data_points: numbers, aggregation_temporality, is_monotonic: true }),
        };
        Metric { name, description: family.help.into(), unit: unit.into(), data: Some(data), ..Metric::default() }
    }
}

fn histogram(counts: &Counts, attributes: Vec<KeyValue>, start_ns: u64, now_ns: u64) -> HistogramDataPoint {
    let buckets = buckets(counts);
    HistogramDataPoint {
        attributes,
        start_time_unix_nano: start_ns,
        time_unix_nano: now_ns,
        count: counts.count(),
        sum: Some(counts.sum_ns as f64 / 1e9),
        bucket_counts: buckets.iter().map(|(_, count)| *count).collect(),
        // The last bucket has no upper bound.
        explicit_bounds: buckets.iter().map(|(bound, _)| *bound).filter(|bound| bound.is_finite()).collect(),
        ..HistogramDataPoint::default()
    }
}

/// Returns the increase since `before`. A counter that has decreased was reset.
fn since(now: Value, before: Option<&Value>) -> Value {
    match (now, before) {
        (Value::Number(now), Some(Value::Number(before))) if now >= *before => Value::Number(now - before),
        (Value::Histogram(now), Some(Value::Histogram(before))) => Value::Histogram(Box::new(now.since(before))),
        (now, _) => now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::tests::full;

    fn export(exports: &Exports) -> HashMap<String, Metric> {
        let request = exports.request(&full(1, 1), 50);
        let metrics = request.resource_metrics[0].scope_metrics[0].metrics.clone();
        metrics.into_iter().map(|metric| (metric.name.clone(), metric)).collect()
    }

    /// See <https://opentelemetry.io/docs/specs/semconv/hardware/gpu/>.
    #[test]
    fn a_gpus_metrics_are_those_of_the_semantic_conventions() {
        let source = Source { resource: Default::default(), scope: Default::default() };
        for delta in [false, true] {
            let mut exports = Exports::new(source.clone(), delta, 20);
            exports.sent(&full(1, 1), 30);
            let metrics = export(&exports);
            let errors = &metrics["hw.errors"];
            let Some(metric::Data::Sum(sum)) = &errors.data else { panic!("{errors:?}") };
            let keys: Vec<&str> = sum.data_points[0].attributes.iter().map(|pair| pair.key.as_str()).collect();
            assert_eq!((keys, errors.unit.as_str()), (vec!["hw.id", "hw.type", "error.type"], "{error}"));
            assert!(sum.is_monotonic);
            for name in ["hw.gpu.memory.usage", "hw.gpu.memory.limit"] {
                let Some(metric::Data::Sum(sum)) = &metrics[name].data else { panic!("{name} is no UpDownCounter") };
                assert!(!sum.is_monotonic && metrics[name].unit == "By");
                assert_eq!(sum.aggregation_temporality(), AggregationTemporality::Cumulative);
                assert_eq!(sum.data_points[0].start_time_unix_nano, 20);
            }
            assert!(matches!(metrics["hw.gpu.utilization"].data, Some(metric::Data::Gauge(_))));
            let Some(metric::Data::Sum(handled)) = &metrics["ringhold.messages_handled"].data else { panic!() };
            let value = Some(number_data_point::Value::AsDouble(if delta { 0.0 } else { 7.0 }));
            assert_eq!(
                (handled.data_points[0].value, handled.data_points[0].attributes[0].key.as_str()),
                (value, "device")
            );
        }
    }
}
