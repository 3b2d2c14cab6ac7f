//! The metrics of events and their consumers.

use prometheus_client::registry::Unit;
use ringhold_cluster::state::{Consumer, State};
use ringhold_wire::tls::DEFAULT_TENANT;

use super::{Family, Labels, Metric, OTHER, count, counter, gauge};
use crate::messaging::Router;

/// The maximum number of consumers with their own series.
const CONSUMERS_MAX: usize = 10;
const LABELS: [&str; 3] = ["tenant", "actor_type", "consumer"];

#[derive(Clone, Debug, Default)]
pub struct EventMetrics {
    pub(super) discarded: u64,
    pub(super) expired: u64,
    pub(super) quota_ratio: f64,
    /// In the order in which the consumers were created.
    pub(super) lags: Vec<Lag>,
}

#[derive(Clone, Debug)]
pub(super) struct Lag {
    /// The values of [`LABELS`].
    pub names: [String; 3],
    pub lag_us: u64,
}

pub(super) fn read(router: &Router, state: &State) -> EventMetrics {
    let mut metrics = EventMetrics::default();
    for device in router.devices() {
        let dispatcher = device.dispatcher.lock();
        metrics.discarded += dispatcher.events_discarded();
        metrics.expired += dispatcher.events().expired();
        metrics.quota_ratio = dispatcher.events().quota_ratio().max(metrics.quota_ratio);
    }
    let tenants = state.tenants();
    let lag = |of: Consumer| {
        let lag_us = router.lag_us(&of);
        let tenant = tenants.iter().find(|tenant| tenant.number == of.opening.tenant);
        let tenant = tenant.map_or(DEFAULT_TENANT, |tenant| &tenant.name);
        Lag { names: [tenant.into(), of.opening.type_name, of.opening.name], lag_us }
    };
    EventMetrics { lags: state.consumers().map(lag).collect(), ..metrics }
}

const METRICS: &[Metric<EventMetrics>] = &[
    counter("events_discarded", "Events that were dropped while their type had no consumer", |e| count(e.discarded)),
    counter("events_expired", "Unacknowledged events that were dropped after `event_retention`", |e| count(e.expired)),
    gauge("event_quota_ratio", None, "The largest share of `event_bytes` that a tenant uses on a device", |e| {
        Some(e.quota_ratio)
    }),
];

const LAG: Metric<()> = gauge(
    "consumer_lag",
    Some(Unit::Seconds),
    "Age of the node's oldest event that a consumer has not acknowledged",
    |()| None,
);

pub(super) fn families(metrics: &EventMetrics) -> impl Iterator<Item = Family> {
    let (named, others) = metrics.lags.split_at(metrics.lags.len().min(CONSUMERS_MAX));
    let other =
        others.iter().map(|lag| lag.lag_us).max().map(|lag_us| Lag { names: [OTHER; 3].map(String::from), lag_us });
    let point = |Lag { names, lag_us }| (LABELS.into_iter().zip(names).collect(), Some(lag_us as f64 / 1e6));
    let lags = LAG.family(named.iter().cloned().chain(other).map(point));
    METRICS.iter().map(|metric| metric.family([(Labels::new(), (metric.read)(metrics))])).chain([lags])
}
