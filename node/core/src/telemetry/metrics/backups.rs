//! The metrics of scheduled backups.

use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::registry::Unit;
use ringhold_cluster::state::State;

use super::{Metric, count, counter, gauge};
use crate::messaging::Router;

#[derive(Clone, Copy, Debug, Default)]
pub struct BackupMetrics {
    /// When the cluster's last good backup began, since the Unix epoch; zero if there is none.
    last_good_us: u64,
    interval_us: u64,
    failures: u64,
}

pub(super) fn read(router: &Router, state: &State) -> Option<BackupMetrics> {
    let (interval_us, failures) = (router.backups.interval_us.load(Relaxed), router.backups.failures.load(Relaxed));
    (interval_us > 0).then(|| BackupMetrics {
        last_good_us: state.last_backup_us().unwrap_or(0),
        interval_us,
        failures,
    })
}

pub(super) const METRICS: &[Metric<BackupMetrics>] = &[
    gauge(
        "backup_last_success_timestamp",
        Some(Unit::Seconds),
        "When the last good scheduled backup of the cluster began; 0 if there is none",
        |b| Some(b.last_good_us as f64 / 1e6),
    ),
    gauge("backup_interval", Some(Unit::Seconds), "The interval of scheduled backups", |b| {
        Some(b.interval_us as f64 / 1e6)
    }),
    counter("backup_failures", "Failed attempts of the node to make a scheduled backup or to delete old ones", |b| {
        count(b.failures)
    }),
];
