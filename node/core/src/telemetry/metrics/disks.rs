//! The metrics of scrubbing. A node without checkpoints has none.

use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

use super::{Metric, Snapshot, count, counter, gauge};

pub(super) const SCRUB: &[Metric<Snapshot>] = &[
    counter("scrubs", "Completed scrubs of the stored data", |s| count(s.scrub.as_ref()?.completed)),
    gauge("scrub_age", Some(Unit::Seconds), "Time since the last completed scrub, or since the node started", |s| {
        Some(s.scrub.as_ref()?.age_ms as f64 / 1e3)
    }),
    Metric {
        name: "scrub_read",
        help: "Stored data that scrubs have verified",
        unit: Some(Unit::Bytes),
        kind: MetricType::Counter,
        read: |s| count(s.scrub.as_ref()?.bytes),
        merge: |a, b| a + b,
    },
    counter("scrub_damage", "How often scrubs have found damage", |s| count(s.scrub.as_ref()?.found)),
    counter("scrub_repairs", "How often damage was repaired", |s| count(s.scrub.as_ref()?.repaired)),
    gauge("scrub_unrepaired", None, "Stores, devices and replicas with damage that is not repaired yet", |s| {
        count(s.scrub.as_ref()?.unrepaired.len() as u64)
    }),
];
