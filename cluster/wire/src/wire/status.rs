//! Status and health of a node and its devices.

#[cfg(doc)]
use ringhold_actor::message::Reason;
use serde::{Deserialize, Serialize};

use super::NodeName;

/// The status of a node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub node: NodeName,
    pub state: NodeState,
    /// The address for clients.
    pub address: String,
    pub pid: u32,
    /// When the status was taken, in microseconds since the Unix epoch. Two of them give rates.
    pub at_us: u64,
    pub uptime_ms: u64,
    pub slot_bytes: u32,
    pub payload_bytes_max: u32,
    pub actor_types: u32,
    pub devices: Vec<DeviceStatus>,
    pub sessions: Vec<SessionStatus>,
    /// The dead letters that are kept now, and all of them since the node started.
    pub dead_letters_kept: u64,
    pub dead_letters: u64,
    /// The dead letters since the start that could not be kept, and why the disk accepts none now, if it does not.
    pub dead_letters_lost: u64,
    pub dead_letters_failed: Option<String>,
    /// The transport's counters, by name.
    pub transport: Vec<Counter>,
    pub shedding: Shedding,
    /// Describes the quotas of events and dead letters that make messages wait.
    pub full_quotas: Vec<String>,
    /// Other nodes to which this one has sent requests.
    pub peers: Vec<PeerStatus>,
}

/// Load shedding: the work that a node refuses because it is short of memory or capacity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shedding {
    pub level: ShedLevel,
    /// The use of the scarcest resource: 100 means that it is exhausted.
    pub pressure_percent: u64,
    /// The scarce resource, if anything is refused.
    pub why: String,
    /// The numbers refused since the node started.
    pub sessions: u64,
    pub creations: u64,
    /// Tells are never refused. This counts how often one has held up its client for lack of resources.
    pub tells: u64,
    pub asks: u64,
}

/// The work that is refused. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShedLevel {
    #[default]
    Nothing,
    /// New sessions are refused.
    Sessions,
    /// Asks to actors that do not exist are refused.
    Creation,
    /// Clients' tells wait.
    Tells,
    /// All asks are refused.
    Asks,
}

/// The health of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Whether it should keep running (liveness).
    pub live: Verdict,
    /// Whether it should receive work (readiness).
    pub ready: Verdict,
    pub devices: Vec<DeviceHealth>,
    /// The reasons of `ready`, for programs.
    pub findings: Vec<(Severity, String)>,
}

/// How serious one of a node's [findings](Health::findings) is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Severity {
    /// The node is not ready.
    Error,
    /// The node is ready, but its stored data is damaged.
    Damaged,
    /// The node works, but not as intended.
    Degraded,
    /// The node works as configured, but data is at risk.
    Warning,
}

impl Health {
    /// Creates the health of a node, which is ready unless a finding is an error.
    pub fn new(live: Verdict, findings: Vec<(Severity, String)>, devices: Vec<DeviceHealth>) -> Health {
        let reasons = findings.iter().map(|(severity, text)| match severity {
            Severity::Error => text.clone(),
            Severity::Damaged | Severity::Degraded => format!("degraded: {text}"),
            Severity::Warning => format!("warning: {text}"),
        });
        let ok = findings.iter().all(|(severity, _)| *severity != Severity::Error);
        Health { live, ready: Verdict { ok, reasons: reasons.collect() }, devices, findings }
    }
}

/// Yes or no, with the reasons for a no, or the reservations about a yes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub ok: bool,
    pub reasons: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceHealth {
    pub name: String,
    pub state: DeviceState,
    pub verdict: DeviceVerdict,
    /// Why it is degraded or down; empty if it is well.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceVerdict {
    Well,
    /// It works, but not as intended.
    Degraded,
    #[default]
    Down,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    #[default]
    Starting,
    Running,
    /// Running, but not every device is.
    Degraded,
    Draining,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionStatus {
    pub number: u32,
    pub address: String,
    /// The program name and version that the client sent.
    pub client: String,
    pub uptime_ms: u64,
    pub messages_in: u64,
    pub answers_out: u64,
    pub asks_waiting: u32,
    /// Whether the node currently applies backpressure, because the devices are full or the client does not read its answers.
    pub held_back: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    pub name: String,
    pub value: u64,
}

/// The status of a device at one moment. Counters start with the node, and survive restarts of the device.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub name: String,
    /// The kind of the backend that currently runs it.
    pub kind: DeviceKind,
    /// The backend that currently runs it: `cuda:0`, `cpu`.
    pub backend: String,
    /// The backends that can run it, in order of preference.
    pub backends: Vec<BackendStatus>,
    /// Whether it shares its GPU with other programs: its kernel runs in short launches, and not while it is idle.
    pub shares_gpu: bool,
    pub state: DeviceState,
    /// An explanation of the state for people: since when, and why.
    pub detail: String,
    /// The process id of the device host; `None` if the device runs inside the node.
    pub pid: Option<u32>,
    pub restarts: u32,
    pub uptime_ms: u64,
    /// When the status was taken, in microseconds since the Unix epoch. Two of them give rates.
    pub at_us: u64,
    /// The age of the oldest heartbeat among the workers that are handling a message; zero if there are none.
    pub heartbeat_age_ms: u64,
    pub workers: Vec<WorkerStatus>,
    pub actors: u64,
    pub actors_created: u64,
    pub memory_bytes: u64,
    pub handled: u64,
    /// Messages handled per second, measured over about the last second.
    pub handled_per_s: u64,
    pub faults: u64,
    pub replies: u64,
    /// Messages that its actors have sent, to any actor.
    pub sent: u64,
    /// Pending timers.
    pub timers: u64,
    /// Messages queued in inboxes and rings, and the capacity for them.
    pub inbox_used: u64,
    pub inbox_slots: u64,
    /// Messages on spill lists now, and all that ever were.
    pub spilled_now: u64,
    pub spilled: u64,
    pub dead_letters: u64,
    /// Messages not handled, by [`Reason`] (as a number).
    pub unhandled: Vec<(u8, u64)>,
    /// `None` if the device uses its host's clock, or if nothing is known of its own yet.
    pub clock: Option<ClockStatus>,
    /// `None` if the device makes no checkpoints.
    pub checkpoints: Option<CheckpointStatus>,
    /// The number of shards that it owns.
    pub shards: u32,
}

/// A device's checkpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointStatus {
    /// The number of the last checkpoint. Numbers increase for as long as the data directory exists.
    pub epoch: u64,
    /// Checkpoints made since the node started.
    pub count: u64,
    /// The time since the last checkpoint became durable; `None` before the first.
    pub age_ms: Option<u64>,
    pub bytes: u64,
    /// How long the device was paused for the last checkpoint, and how long it took to become durable.
    pub pause_us: u64,
    pub took_us: u64,
    /// Why the last attempt failed, if it did.
    pub failed: Option<String>,
    /// The size of the messages that are retained until a checkpoint covers them.
    pub retained_bytes: u64,
    /// The number of recoveries from a checkpoint, and the time from the end of the old host to the recovery: of the last one,
    /// and the maximum.
    pub recoveries: u64,
    pub recovery_us: u64,
    pub recovery_max_us: u64,
    /// The recoveries that moved the device to another backend.
    pub moves: u64,
    pub last_recovery: Option<RecoveryStatus>,
}

/// The last recovery of a device. Times are measured from the moment when the node noticed that the old host had to be replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryStatus {
    pub why: String,
    /// The backend before and after the recovery.
    pub from: String,
    pub to: String,
    /// The times until the old host was gone, until the new one was launched, and until the device was running with all its
    /// state.
    pub gone_us: u64,
    pub launched_us: u64,
    pub running_us: u64,
}

/// A backend that can run a device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendStatus {
    pub name: String,
    pub breaker: BreakerState,
    /// Why its circuit breaker opened. Empty if that is closed.
    pub why: String,
    /// The time until the next retry if the breaker is open; `None` if an operator has to fix the backend first.
    pub retry_ms: Option<u64>,
}

/// The state of a backend's circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BreakerState {
    #[default]
    Closed,
    /// The backend has failed, and the device runs on another one.
    Open,
    /// A host is being started on this backend, while the device still runs on another one.
    Trying,
}

/// How a device's own clock relates to its host's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStatus {
    /// Host time minus device time.
    pub offset_ns: i64,
    /// The growth of the offset, in nanoseconds per second; positive if the device's clock is slow.
    pub drift_ppb: i64,
    /// The current bound on the error of the device's time after mapping.
    pub error_ns: u64,
    /// Clock samples taken since the host started.
    pub samples: u64,
    /// How often the device has been paused since then because its time was wrong.
    pub pauses: u64,
    /// Whether it is paused now.
    pub paused: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceKind {
    #[default]
    Cpu,
    Cuda,
    Emulated,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceState {
    #[default]
    Starting,
    Running,
    /// A worker has been handling a message for longer than its deadline.
    Stalled,
    /// The device host is gone, and another one is starting.
    Restarting,
    Stopping,
    Stopped,
    /// Declared dead: its last host exited in a way after which the device cannot be trusted.
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkerStatus {
    pub number: u32,
    pub state: WorkerState,
    pub heartbeat_age_ms: u64,
    /// How long it has been handling its current message; zero if idle.
    pub busy_ms: u64,
    pub handled: u64,
    pub actors: u64,
    pub inbox_used: u64,
    pub inbox_slots: u64,
    pub spilled_now: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    #[default]
    Idle,
    Busy,
    Stalled,
    Dead,
}

/// The status of an address that this node has called.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub address: String,
    pub state: PeerState,
    /// How long it has been in this state.
    pub for_ms: u64,
    /// The name and the release of the node there; empty if not known.
    pub node: String,
    pub release: String,
    /// Why there is no connection, or was none before this one.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// Not needed so far, or since it was lost.
    Idle,
    Connecting,
    Connected,
    /// The last attempt failed; the next one waits for the back-off.
    Waiting,
}
