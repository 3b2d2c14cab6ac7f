//! A node's metrics.
//!
//! Each scrape or export reads one [`Snapshot`] of the node, and [`families`] converts it to metrics. The tables below
//! define all metrics, and `docs/reference/metrics.md` lists the same names. `prometheus.rs` and `native.rs` encode
//! them for Prometheus, in the format that `accepted.rs` chooses, and [`otlp`](super::otlp) encodes them for
//! OpenTelemetry.

pub mod accepted;
mod backups;
mod disks;
mod events;
pub mod native;
pub mod prometheus;
#[cfg(test)]
pub mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use ringhold_actor::histogram::Counts;
use ringhold_actor::message::Reason;
use ringhold_cluster::placement::Move;
use ringhold_wire::wire::admin::Scrub;
use ringhold_wire::wire::{ActorType, DeviceState, DeviceStatus, ShedLevel, Status, WorkerState};

use super::health::copies;
use super::health::report::Report;
use crate::device::{DeviceFigures, START_REASONS};
use crate::messaging::Router;
use crate::messaging::observed::TimeCounts;
use crate::telemetry::snapshot::type_figures;

/// The state of a node at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub status: Status,
    /// Further metrics for the same devices as in `status`.
    pub devices: Vec<DeviceFigures>,
    /// The counts of unhandled messages and of device host starts, by reason. They include retired devices.
    pub unhandled: BTreeMap<Reason, u64>,
    pub starts: BTreeMap<&'static str, u64>,
    pub events: events::EventMetrics,
    pub types: Vec<TypeSnapshot>,
    pub health: Report,
    pub cluster: ClusterFigures,
    /// `None` if the node makes no checkpoints.
    pub scrub: Option<Scrub>,
    pub times: TimeCounts,
    pub traces: TraceFigures,
    /// When the node's certificate expires, in seconds since the Unix epoch.
    pub certificate_expires_s: Option<u64>,
    /// `None` if the node makes no scheduled backups.
    pub backups: Option<backups::BackupMetrics>,
}

/// The metrics of an actor type.
#[derive(Clone, Debug)]
pub struct TypeSnapshot {
    pub about: ActorType,
    pub busy_ns: u64,
}

/// The metrics of the node's cluster membership.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterFigures {
    pub nodes: usize,
    pub has_leader: bool,
    pub leads: bool,
    pub holds_lease: bool,
    pub term: u64,
    /// The total number of shard ownership changes since the cluster was founded.
    pub shard_moves: u64,
    /// The number of local devices whose checkpoints are under-replicated.
    pub copies_missing: usize,
    /// The number of devices that have failed over to this node since it started.
    pub takeovers: u64,
    /// The ratio of this node's shard count to its fair share, if it has a share.
    pub shards_ratio: Option<f64>,
    /// On the leader, the number of unreachable shards, and the balancer's status.
    pub shards_away: Option<u32>,
    pub rebalance: Option<RebalanceFigures>,
}

/// The status of the leader's balancer.
#[derive(Clone, Copy, Debug, Default)]
pub struct RebalanceFigures {
    pub is_auto: bool,
    /// Whether something prevents shards from moving.
    pub waits: bool,
    /// The number of shards that are moving or are planned to move.
    pub planned: u32,
    /// The number of failed moves that are being retried.
    pub failing: usize,
}

/// The counters of exports to an OpenTelemetry collector.
#[derive(Clone, Copy, Debug, Default)]
pub struct TraceFigures {
    pub spans: u64,
    pub dropped: u64,
    /// The number of metric points that the collector has rejected.
    pub points_rejected: u64,
}

/// Reads a snapshot of a node. The call may block on the node's locks.
pub type Read = Arc<dyn Fn() -> Snapshot + Send + Sync>;

/// Reads a snapshot of a node, given its status and health.
pub fn read(router: &Router, status: Status, health: Report) -> Snapshot {
    let cluster = &router.cluster;
    let state = cluster.state();
    let spread = cluster.spread.lock().clone();
    let figures = ClusterFigures {
        nodes: state.nodes.len(),
        has_leader: cluster.control().leader().is_some(),
        leads: cluster.leads(),
        holds_lease: cluster.lease().is_some_and(|lease| lease.holds()),
        term: cluster.control().role().1,
        shard_moves: state.shards.iter().map(|shard| shard.term.saturating_sub(1)).sum(),
        copies_missing: copies::missing(&state, cluster.number()).len(),
        takeovers: router.takeovers.load(Relaxed),
        shards_ratio: spread
            .share_of(cluster.number())
            .filter(|share| share.share > 0)
            .map(|share| f64::from(share.shards) / f64::from(share.share)),
        shards_away: spread.away,
        rebalance: spread.balancing.map(|balancing| RebalanceFigures {
            is_auto: balancing.auto,
            waits: balancing.waits.is_some(),
            planned: balancing.moving.iter().chain(&balancing.planned).map(Move::count).sum(),
            failing: balancing.failed.len(),
        }),
    };
    let types =
        type_figures(router).into_iter().map(|(about, figures)| TypeSnapshot { busy_ns: figures.busy_ns, about });
    // Export zeros too, because a series that starts at 1 does not show its first increase.
    let mut unhandled: BTreeMap<Reason, u64> = Reason::ALL.iter().map(|reason| (*reason, 0)).collect();
    let mut starts: BTreeMap<&str, u64> = START_REASONS.iter().map(|reason| (*reason, 0)).collect();
    let mut devices = Vec::new();
    for device in router.devices() {
        let figures = device.figures();
        figures.unhandled.iter().for_each(|(reason, count)| *unhandled.entry(*reason).or_default() += count);
        figures.starts.iter().for_each(|(reason, count)| *starts.entry(reason).or_default() += u64::from(*count));
        if !device.is_retired() {
            devices.push(figures);
        }
    }
    Snapshot {
        devices,
        unhandled,
        starts,
        events: events::read(router, &state),
        types: types.collect(),
        times: router.sessions.observed().read(),
        cluster: figures,
        scrub: router.scrubs.read(),
        traces: TraceFigures {
            spans: router.tracer().spans(),
            dropped: router.tracer().dropped(),
            points_rejected: router.sessions.observed().points_rejected.load(Relaxed),
        },
        certificate_expires_s: cluster.certificate_expires_s(),
        backups: backups::read(router, &state),
        status,
        health,
    }
}

/// The maximum numbers of devices and actor types with their own series, and of devices with histograms. The rest are
/// aggregated as `other`, so that the number of series is bounded whatever runs on the node.
const DEVICES_MAX: usize = 16;
const HISTOGRAMS_MAX: usize = 6;
const TYPES_MAX: usize = 75;
const OTHER: &str = "other";

pub type Labels = Vec<(&'static str, String)>;

/// All series of one name.
#[derive(Clone, Debug)]
pub struct Family {
    /// The name without prefix, unit and `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub unit: Option<Unit>,
    pub kind: MetricType,
    pub points: Vec<(Labels, Value)>,
}

#[derive(Clone, Debug)]
pub enum Value {
    Number(f64),
    Histogram(Box<Counts>),
}

/// The definition of a metric: its name without prefix, unit and `_total`, its description, and a function that reads
/// it from a `T`. That function returns `None` if there is no value.
struct Metric<T: ?Sized> {
    name: &'static str,
    help: &'static str,
    unit: Option<Unit>,
    kind: MetricType,
    read: fn(&T) -> Option<f64>,
    /// How to aggregate the values of the devices or types in `other`.
    merge: fn(f64, f64) -> f64,
}

const fn counter<T: ?Sized>(name: &'static str, help: &'static str, read: fn(&T) -> Option<f64>) -> Metric<T> {
    Metric { name, help, unit: None, kind: MetricType::Counter, read, merge: |a, b| a + b }
}

const fn gauge<T: ?Sized>(
    name: &'static str,
    unit: Option<Unit>,
    help: &'static str,
    read: fn(&T) -> Option<f64>,
) -> Metric<T> {
    Metric { name, help, unit, kind: MetricType::Gauge, read, merge: |a, b| a + b }
}

/// A gauge that is aggregated by its maximum.
const fn worst<T: ?Sized>(
    name: &'static str,
    unit: Option<Unit>,
    help: &'static str,
    read: fn(&T) -> Option<f64>,
) -> Metric<T> {
    Metric { name, help, unit, kind: MetricType::Gauge, read, merge: f64::max }
}

fn flag(is_so: bool) -> Option<f64> {
    Some(f64::from(u8::from(is_so)))
}

fn count(value: u64) -> Option<f64> {
    Some(value as f64)
}

/// A counter of seconds.
const fn seconds<T: ?Sized>(name: &'static str, help: &'static str, read: fn(&T) -> Option<f64>) -> Metric<T> {
    Metric { name, help, unit: Some(Unit::Seconds), kind: MetricType::Counter, read, merge: |a, b| a + b }
}

const NODE: &[Metric<Snapshot>] = &[
    gauge("live", None, "Whether the node should be left running", |s| flag(s.health.health.live.ok)),
    gauge("ready", None, "Whether the node serves clients and no replica of its checkpoints is missing", |s| {
        flag(s.health.health.ready.ok)
    }),
    gauge("serving", None, "Whether the node serves clients", |s| flag(s.health.serving.ok)),
    gauge("uptime", Some(Unit::Seconds), "How long the node has run", |s| Some(s.status.uptime_ms as f64 / 1e3)),
    gauge("sessions", None, "Connected clients", |s| count(s.status.sessions.len() as u64)),
    gauge("asks_waiting", None, "Asks of clients that wait for their answers", |s| {
        count(s.status.sessions.iter().map(|session| u64::from(session.asks_waiting)).sum())
    }),
    gauge("sessions_held_back", None, "Clients that are slowed down now", |s| {
        count(s.status.sessions.iter().filter(|session| session.held_back).count() as u64)
    }),
    gauge("dead_letters_kept", None, "Dead letters that are kept now", |s| count(s.status.dead_letters_kept)),
    counter("dead_letters", "Dead letters since the node started", |s| count(s.status.dead_letters)),
    counter("dead_letters_lost", "Dead letters since the node started that could not be stored", |s| {
        count(s.status.dead_letters_lost)
    }),
    gauge(
        "load_shedding_level",
        None,
        "Load shedding level, from 0 (nothing is refused) to 4 (asks are refused)",
        |s| {
            count(match s.status.shedding.level {
                ShedLevel::Nothing => 0,
                ShedLevel::Sessions => 1,
                ShedLevel::Creation => 2,
                ShedLevel::Tells => 3,
                ShedLevel::Asks => 4,
            })
        },
    ),
    gauge("load_pressure_ratio", None, "Use of the scarcest resource: 1 means that it is exhausted", |s| {
        Some(s.status.shedding.pressure_percent as f64 / 100.0)
    }),
    gauge("cluster_nodes", None, "Nodes of the cluster", |s| count(s.cluster.nodes as u64)),
    gauge("cluster_has_leader", None, "Whether the node knows a leader of its cluster", |s| flag(s.cluster.has_leader)),
    gauge("cluster_leads", None, "Whether the node leads its cluster", |s| flag(s.cluster.leads)),
    gauge("lease_held", None, "Whether the node holds the lease under which it runs its devices", |s| {
        flag(s.cluster.holds_lease)
    }),
    gauge("copies_missing", None, "Devices whose checkpoints are on fewer nodes than they should be", |s| {
        count(s.cluster.copies_missing as u64)
    }),
    gauge("cluster_term", None, "The Raft term, which grows with each leader election", |s| count(s.cluster.term)),
    counter("cluster_shard_moves", "Changes of a shard's owner", |s| count(s.cluster.shard_moves)),
    gauge("shards_share_ratio", None, "The node's shards in relation to its share: 1 is even", |s| {
        s.cluster.shards_ratio
    }),
    gauge("shards_unreachable", None, "Shards of silent nodes, as the leader knows", |s| {
        s.cluster.shards_away.map(f64::from)
    }),
    gauge("rebalance_auto", None, "Whether automatic rebalancing is enabled, as the leader knows", |s| {
        s.cluster.rebalance.and_then(|rebalance| flag(rebalance.is_auto))
    }),
    gauge("rebalance_waiting", None, "Whether automatic rebalancing is blocked", |s| {
        s.cluster.rebalance.and_then(|rebalance| flag(rebalance.waits))
    }),
    gauge("rebalance_planned_shards", None, "Shards that rebalancing is moving or has planned to move", |s| {
        s.cluster.rebalance.map(|rebalance| f64::from(rebalance.planned))
    }),
    gauge("rebalance_failing_moves", None, "Moves that have failed and are tried again", |s| {
        s.cluster.rebalance.map(|rebalance| rebalance.failing as f64)
    }),
    counter("device_takeovers", "Devices that the node took over from others", |s| count(s.cluster.takeovers)),
    counter(
        "causality_violations",
        "Answers with a timestamp earlier than one that the client had already seen",
        |s| count(s.times.acausal),
    ),
    counter("trace_spans", "Spans of traces that were exported", |s| count(s.traces.spans)),
    counter("trace_spans_dropped", "Spans of traces that were lost", |s| count(s.traces.dropped)),
    counter("metric_points_rejected", "Points of metrics that the OpenTelemetry collector has rejected", |s| {
        count(s.traces.points_rejected)
    }),
    gauge("certificate_expiry_timestamp", Some(Unit::Seconds), "When the node's certificate expires", |s| {
        s.certificate_expires_s.map(|at| at as f64)
    }),
];

const DEVICE: &[Metric<DeviceStatus>] = &[
    gauge("device_running", None, "Whether the device runs", |d| flag(d.state == DeviceState::Running)),
    counter("device_host_restarts", "How often the device's host was replaced", |d| count(d.restarts.into())),
    gauge("device_shards", None, "Shards that the device owns", |d| count(d.shards.into())),
    gauge("device_actors", None, "Actors on the device", |d| count(d.actors)),
    counter("device_actors_created", "Actors created on the device", |d| count(d.actors_created)),
    gauge("device_memory", Some(Unit::Bytes), "Memory that the device's actors take", |d| count(d.memory_bytes)),
    counter("messages_handled", "Messages that the device's actors have handled", |d| count(d.handled)),
    counter("messages_sent", "Messages that the device's actors have sent", |d| count(d.sent)),
    counter("message_faults", "Messages whose handler failed", |d| count(d.faults)),
    counter("messages_spilled", "Messages that had to wait on a spill list", |d| count(d.spilled)),
    gauge("spill_messages", None, "Messages on spill lists now", |d| count(d.spilled_now)),
    gauge("inbox_used_slots", None, "Messages in the device's queues", |d| count(d.inbox_used)),
    gauge("inbox_slots", None, "Capacity of the device's queues", |d| count(d.inbox_slots)),
    gauge("timers", None, "Timers that have not fired", |d| count(d.timers)),
    gauge("workers", None, "Workers of the device", |d| count(d.workers.len() as u64)),
    gauge("workers_busy", None, "Workers that are handling messages", |d| {
        count(d.workers.iter().filter(|worker| worker.state == WorkerState::Busy).count() as u64)
    }),
    worst("heartbeat_age", Some(Unit::Seconds), "Age of the oldest heartbeat of a busy worker", |d| {
        Some(d.heartbeat_age_ms as f64 / 1e3)
    }),
    worst("clock_drift_ratio", None, "How much faster the host's clock runs than the device's", |d| {
        d.clock.map(|clock| clock.drift_ppb as f64 / 1e9)
    }),
    worst("clock_error", Some(Unit::Seconds), "Bound on the error of the device's time", |d| {
        d.clock.map(|clock| clock.error_ns as f64 / 1e9)
    }),
    counter("clock_pauses", "How often the device was paused because its time was wrong", |d| {
        d.clock.and_then(|clock| count(clock.pauses))
    }),
    counter("checkpoints", "Checkpoints made", |d| d.checkpoints.as_ref().and_then(|c| count(c.count))),
    gauge("checkpoint_failing", None, "Whether the last checkpoint failed", |d| {
        d.checkpoints.as_ref().and_then(|c| flag(c.failed.is_some()))
    }),
    worst("checkpoint_age", Some(Unit::Seconds), "Time since the last checkpoint became durable", |d| {
        d.checkpoints.as_ref()?.age_ms.map(|ms| ms as f64 / 1e3)
    }),
    worst("checkpoint_pause", Some(Unit::Seconds), "How long the last checkpoint paused the device", |d| {
        d.checkpoints.as_ref().map(|c| c.pause_us as f64 / 1e6)
    }),
    worst("checkpoint_duration", Some(Unit::Seconds), "How long the last checkpoint took to be durable", |d| {
        d.checkpoints.as_ref().map(|c| c.took_us as f64 / 1e6)
    }),
    gauge("checkpoint_size", Some(Unit::Bytes), "Size of the last checkpoint", |d| {
        d.checkpoints.as_ref().and_then(|c| count(c.bytes))
    }),
    gauge("retained", Some(Unit::Bytes), "Messages that are retained until a checkpoint covers them", |d| {
        d.checkpoints.as_ref().and_then(|c| count(c.retained_bytes))
    }),
    counter("recoveries", "Recoveries from a checkpoint", |d| d.checkpoints.as_ref().and_then(|c| count(c.recoveries))),
];

const FIGURES: &[Metric<DeviceFigures>] = &[
    seconds("worker_busy", "Time in which the device's workers were busy", |d| Some(d.totals.busy_ns as f64 / 1e9)),
    counter("worker_throttles", "How often a worker took no messages from outside, because its queue was full", |d| {
        count(d.totals.throttles)
    }),
    Metric {
        name: "queue_window",
        help: "The smallest window of the device's workers: how many new messages may wait at a worker",
        unit: None,
        kind: MetricType::Gauge,
        read: |d| d.window.and_then(count),
        merge: f64::min,
    },
    counter("clients_slowed", "How often clients were made to wait because they had filled a queue", |d| {
        count(d.slowed)
    }),
    gauge("idempotency_keys", None, "Idempotency keys that are remembered", |d| count(d.idempotency_keys.0 as u64)),
    worst("idempotency_quota_ratio", None, "The largest share of `idempotency_bytes` that a tenant uses", |d| {
        Some(d.idempotency_keys.1)
    }),
    gauge("dead_letters_durable", None, "Dead letters that are kept in checkpoints", |d| count(d.durable_letters.0)),
    worst("dead_letter_quota_ratio", None, "The largest share of `dead_letter_bytes` that a tenant uses", |d| {
        Some(d.durable_letters.1)
    }),
    worst("message_age", Some(Unit::Seconds), "Age of the oldest message that a worker is handling", |d| {
        Some(d.oldest_us as f64 / 1e6)
    }),
    counter("messages_from_future", "Timed messages whose timestamp was later than the device's time", |d| {
        count(d.totals.from_future)
    }),
    worst("logical_clock_ahead", Some(Unit::Seconds), "How far a worker's timestamps are ahead of the time", |d| {
        Some(d.ahead_us as f64 / 1e6)
    }),
    gauge("device_uptime", Some(Unit::Seconds), "Uptime of the device's current host", |d| {
        Some(d.uptime.as_secs_f64())
    }),
    worst("device_start_duration", Some(Unit::Seconds), "How long the device's current host took to start", |d| {
        Some(d.start.as_secs_f64())
    }),
    gauge("device_memory_limit", Some(Unit::Bytes), "Memory that the device has for actors, if it has its own", |d| {
        (d.memory.1 > 0).then_some(d.memory.1 as f64)
    }),
    worst("device_memory_ratio", None, "Used share of the device's memory for actors", |d| {
        (d.memory.1 > 0).then(|| d.memory.0 as f64 / d.memory.1 as f64)
    }),
    worst(
        "device_memory_fragmentation_ratio",
        None,
        "Share of the actors' allocated memory that is no longer in use",
        |d| (d.memory.0 > 0).then(|| d.free_bytes as f64 / d.memory.0 as f64),
    ),
    counter("kernel_launches", "Launches of the ring kernel, on a shared GPU", |d| count(d.launches?.0)),
    gauge("kernel_suspended", None, "1 while a device on a shared GPU is idle, with no kernel running", |d| {
        count(d.launches?.1.into())
    }),
    counter("clock_samples", "How often the device's clock was compared with the host's", |d| count(d.clock?.0)),
    seconds("clock_paused", "How long the device was paused because its time was wrong", |d| {
        Some(d.clock?.1.as_secs_f64())
    }),
];

const GPU: &[Metric<DeviceFigures>] = &[
    gauge("hw_gpu_utilization_ratio", None, "Share of time in which the GPU ran a kernel", |d| {
        Some(d.gpu?.0.utilization_percent? as f64 / 100.0)
    }),
    gauge("hw_gpu_memory_usage", Some(Unit::Bytes), "Memory of the GPU that is used", |d| {
        d.gpu?.0.memory_used_bytes.and_then(count)
    }),
    gauge("hw_gpu_memory_limit", Some(Unit::Bytes), "Memory of the GPU", |d| d.gpu?.0.memory_bytes.and_then(count)),
    gauge("hw_temperature", Some(Unit::Celsius), "Temperature of the GPU", |d| {
        d.gpu?.0.temperature_celsius.and_then(count)
    }),
    gauge("hw_power_watts", None, "Power that the GPU draws", |d| Some(d.gpu?.0.power_milliwatts? as f64 / 1e3)),
];

const TYPE: &[Metric<TypeSnapshot>] = &[
    gauge("type_actors", None, "Actors of the type", |t| count(t.about.actors)),
    gauge("type_memory", Some(Unit::Bytes), "Memory that actors of the type take", |t| count(t.about.memory_bytes)),
    counter("type_messages_handled", "Messages that actors of the type have handled", |t| count(t.about.handled)),
    counter("type_message_faults", "Messages whose handler failed, by actor type", |t| count(t.about.faults)),
    seconds("type_busy", "Time that handlers of the type took, estimated from those that were timed", |t| {
        Some(t.busy_ns as f64 / 1e9)
    }),
];

/// Converts a snapshot to metrics. Metrics without any value are omitted.
pub fn families(snapshot: &Snapshot) -> Vec<Family> {
    let Snapshot { status, devices, types, times, .. } = snapshot;
    let mut all = Vec::new();
    for metric in NODE.iter().chain(disks::SCRUB) {
        all.push(metric.family([(Labels::new(), (metric.read)(snapshot))]));
    }
    for metric in backups::METRICS {
        all.push(metric.family([(Labels::new(), snapshot.backups.as_ref().and_then(metric.read))]));
    }
    all.extend(events::families(&snapshot.events));
    for metric in DEVICE {
        let values = status.devices.iter().map(|device| (device.name.as_str(), (metric.read)(device)));
        all.push(metric.family(bounded("device", values, DEVICES_MAX, metric.merge)));
    }
    for metric in FIGURES {
        let values = devices.iter().map(|device| (device.name.as_str(), (metric.read)(device)));
        all.push(metric.family(bounded("device", values, DEVICES_MAX, metric.merge)));
    }
    for metric in TYPE {
        let values = types.iter().map(|t| (t.about.schema.name.as_str(), (metric.read)(t)));
        all.push(metric.family(bounded("actor_type", values, TYPES_MAX, metric.merge)));
    }
    let of_devices = |read: fn(&DeviceFigures) -> Counts| {
        let mut points: Vec<(Labels, Value)> = Vec::new();
        let mut other = Counts::default();
        for (number, device) in devices.iter().enumerate() {
            match number < HISTOGRAMS_MAX {
                true => points.push((vec![("device", device.name.clone())], Value::Histogram(Box::new(read(device))))),
                false => other.add(&read(device)),
            }
        }
        if devices.len() > HISTOGRAMS_MAX {
            points.push((vec![("device", OTHER.into())], Value::Histogram(Box::new(other))));
        }
        points
    };
    all.push(histogram(
        "message_wait",
        "How long messages waited, from being sent or arriving at the node until their handler began; sampled, and \
         weighted by the messages since the previous sample",
        of_devices(|device| device.timings.waits),
    ));
    all.push(histogram(
        "handler_duration",
        "How long handlers ran, for the sampled messages",
        of_devices(|d| d.timings.handlers),
    ));
    let of_node = |counts| vec![(Labels::new(), Value::Histogram(Box::new(counts)))];
    let help = "How long clients' asks took, from their arrival at the node to the answer; one ask per client is timed at a \
         time";
    all.push(histogram("ask_duration", help, of_node(times.asks)));
    let help = "How long the node took to pass a batch of clients' messages on to its devices";
    all.push(histogram("enqueue_duration", help, of_node(times.enqueue)));
    let help = "How long the node took to forward a batch of a device's outgoing messages";
    all.push(histogram("dequeue_duration", help, of_node(times.dequeue)));

    let named = |label: &'static str, name: &str| vec![(label, name.to_string())];
    let shedding = &status.shedding;
    let refused = [
        ("session", shedding.sessions),
        ("creation", shedding.creations),
        ("tell", shedding.tells),
        ("ask", shedding.asks),
    ];
    let shed = counter::<()>("load_refused", "Requests refused, or tells delayed, for lack of resources", |()| None);
    all.push(shed.family(refused.map(|(what, value)| (named("what", what), count(value)))));
    let not_handled = counter::<()>("messages_not_handled", "Messages that no actor handled", |()| None);
    let reasons = snapshot.unhandled.iter().map(|(reason, value)| (named("reason", &name_of(*reason)), count(*value)));
    all.push(not_handled.family(reasons));
    let hosts = counter::<()>("device_host_starts", "Device hosts started, by cause", |()| None);
    all.push(hosts.family(snapshot.starts.iter().map(|(reason, value)| (named("reason", reason), count(*value)))));
    let transport = counter::<()>("transport_events", "Events of the transport", |()| None);
    all.push(transport.family(status.transport.iter().map(|c| (named("event", &c.name), count(c.value)))));
    let build = vec![("version", status.node.version.clone()), ("cluster", status.node.cluster.clone())];
    let about = gauge::<()>("build_info", None, "The node's version and the name of its cluster; always 1", |()| None);
    all.push(about.family([(build, Some(1.0))]));
    all.retain(|family| !family.points.is_empty());
    all
}

/// Returns the GPU metrics, under OpenTelemetry's names for hardware metrics.
pub fn hardware(snapshot: &Snapshot) -> Vec<Family> {
    let devices = || {
        let known = snapshot.devices.iter().filter_map(|device| Some((device, device.gpu?.0.uuid)));
        let mut seen = Vec::new();
        // Report each GPU once, even if several devices share it.
        known.filter(move |(_, uuid)| (!seen.contains(uuid)).then(|| seen.push(*uuid)).is_some()).take(DEVICES_MAX)
    };
    let labels = |uuid: u128| {
        let text = format!("{uuid:032x}");
        let id = format!("GPU-{}-{}-{}-{}-{}", &text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]);
        vec![("hw_id", id), ("hw_type", "gpu".to_string())]
    };
    let mut all: Vec<Family> = GPU
        .iter()
        .map(|metric| metric.family(devices().map(|(device, uuid)| (labels(uuid), (metric.read)(device)))))
        .collect();
    let errors = devices().flat_map(|(device, uuid)| {
        let (usage, xids) = device.gpu.expect("it was just seen");
        let error = |kind: &str, value| {
            let mut labels = labels(uuid);
            labels.push(("error_type", kind.into()));
            (labels, value)
        };
        [error("xid", count(xids)), error("uncorrected_memory", usage.ecc_uncorrected.and_then(count))]
    });
    all.push(counter::<()>("hw_errors", "Errors that the GPU has reported", |()| None).family(errors));
    all.retain(|family| !family.points.is_empty());
    all
}

impl<T: ?Sized> Metric<T> {
    /// Returns the family of this metric, without the series that have no value.
    fn family(&self, values: impl IntoIterator<Item = (Labels, Option<f64>)>) -> Family {
        let points = values.into_iter().filter_map(|(labels, value)| Some((labels, Value::Number(value?))));
        Family { name: self.name, help: self.help, unit: self.unit.clone(), kind: self.kind, points: points.collect() }
    }
}

fn histogram(name: &'static str, help: &'static str, points: Vec<(Labels, Value)>) -> Family {
    Family { name, help, unit: Some(Unit::Seconds), kind: MetricType::Histogram, points }
}

/// Labels each value with its name. The values after the first `most` are merged into one.
fn bounded<'a>(
    label: &'static str,
    values: impl Iterator<Item = (&'a str, Option<f64>)>,
    most: usize,
    merge: fn(f64, f64) -> f64,
) -> Vec<(Labels, Option<f64>)> {
    let (mut all, mut other) = (Vec::new(), None);
    for (number, (name, value)) in values.enumerate() {
        match (number < most, value) {
            (true, _) => all.push((vec![(label, name.to_string())], value)),
            (false, Some(value)) => other = Some(other.map_or(value, |sum| merge(sum, value))),
            (false, None) => {}
        }
    }
    all.push((vec![(label, OTHER.to_string())], other));
    all
}

/// Returns the name of a [`Reason`] as a label: `unknown_type`.
fn name_of(reason: Reason) -> String {
    let mut name = String::new();
    for letter in format!("{reason:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.extend(letter.to_lowercase());
    }
    name
}
