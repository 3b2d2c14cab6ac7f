//! A node's configuration: one TOML file, in which every field has a default.
//!
//! Each field is declared once, in `Config::visit`, with its rule and its documentation. Reading, checking and printing
//! (`ringhold config default`) are passes over that declaration, so they cannot disagree. A file is checked as a whole:
//! [`Config::load`] returns every problem, each with field, value, rule and fix.

mod check;
mod cores;
mod defaults;
mod fields;
mod load;
mod location;
mod print;
mod read;
#[doc(hidden)]
pub mod rule;
#[doc(hidden)]
mod source;
mod typed;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

pub use crate::runtime::logs::{Format, Level, Log};
pub use cores::{CoreList, Cores};
#[doc(hidden)]
pub use load::Checks;
pub use location::{Location, S3Url};
pub use ringhold_wire::secret;
#[doc(hidden)]
pub use source::Source;

use rule::Rule;

/// The configuration of a node. `Config::default()` works as it is. Later releases add fields, so end a
/// struct literal with `..Default::default()`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    pub node: Node,
    pub tls: Tls,
    pub devices: Devices,
    pub queues: Queues,
    pub actors: Actors,
    pub limits: Limits,
    pub checkpoints: Checkpoints,
    pub backup: Backup,
    pub dead_letters: DeadLetters,
    pub health: Health,
    pub telemetry: Telemetry,
    pub supervision: Supervision,
    pub log: Log,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The node's display name. `None` means the host name.
    pub name: Option<String>,
    pub cluster: String,
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    /// The `HOST:PORT` at which other nodes reach this node. `None` means the listen address.
    pub advertise: Option<String>,
    /// The node's failure domain.
    pub zone: Option<String>,
    /// Nodes of the cluster to join, as `HOST:PORT`. If this is empty, a node without a cluster founds one.
    pub join: Vec<String>,
    /// How long the node may run its devices without hearing from the leader. Must be the same on all nodes of a
    /// cluster.
    pub lease: Duration,
    pub drain_timeout: Duration,
}

/// The node's TLS files. Set all three or none. With none, the node creates its own certificate authority in the data
/// directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tls {
    pub ca_file: Option<PathBuf>,
    pub certificate_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

/// The node's devices. There must be at least one.
#[derive(Clone, Debug, PartialEq)]
pub struct Devices(pub Vec<Device>);

#[derive(Clone, Debug, PartialEq)]
pub struct Device {
    pub kind: DeviceKind,
    /// `None` derives the name from the device's kind and number: see [`Config::device_name`].
    pub name: Option<String>,
    /// `None` lets the node choose.
    pub workers: Option<u32>,
    /// The index of a CUDA device's GPU.
    pub gpu: u32,
    /// The memory size of a device that has dedicated memory. `None` lets the node choose.
    pub memory_bytes: Option<u64>,
    pub cores: Cores,
    pub host: Host,
    pub fallback: Fallback,
    /// Whether it leaves its GPU to other programs while it is idle. `None` follows `RINGHOLD_SHARE_GPU`.
    pub share: Option<bool>,
}

/// The backend that a device fails over to if its GPU fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// An unused GPU of this machine, or else the CPU.
    Auto,
    Cpu,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceKind {
    /// A CUDA device on each usable GPU, or a CPU device if there is none. This is decided when a node starts: see
    /// `device::cuda::plan`.
    Auto,
    Cpu,
    /// A GPU's ring kernel.
    Cuda,
    /// A GPU's ring kernel, compiled for the CPU and run by threads. For experiments and tests.
    Emulated,
}

impl DeviceKind {
    /// Each kind with its name in a configuration file.
    pub const ALL: [(&str, DeviceKind); 4] = [
        ("auto", DeviceKind::Auto),
        ("cpu", DeviceKind::Cpu),
        ("cuda", DeviceKind::Cuda),
        ("emulated", DeviceKind::Emulated),
    ];

    pub fn word(self) -> &'static str {
        DeviceKind::ALL.iter().find(|(_, kind)| *kind == self).expect("every kind is listed").0
    }
}

/// Where a device runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// In a dedicated process, so that a crash affects only this device's state.
    Process,
    /// In the node's process.
    InProcess,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Queues {
    pub ingress_slots: u32,
    pub egress_slots: u32,
    pub inbox_slots: u32,
    pub slot_bytes: u32,
    pub overflow: Overflow,
    pub high_water_percent: u32,
    pub low_water_percent: u32,
    pub target_delay: Duration,
    pub refuse_after: Duration,
    pub batch_messages: u32,
    pub batch_delay: Duration,
}

/// The policy for a client's message when its device is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    Block,
    DropOldest,
    DropNewest,
    Reject,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Actors {
    /// The file with the node's actor types. Only the command line compiles it.
    pub source: Option<PathBuf>,
    /// Whether a node without a source file runs the one that its cluster keeps.
    pub program: bool,
    /// The names of the actor types whose replies do not wait for a disk. All others are `committed`, unless they were
    /// registered with `Registry::register_fast`.
    pub fast: Vec<String>,
    pub threads_per_actor: u32,
    /// The names of the actor types that are `committed` even if they were registered with `Registry::register_fast`.
    pub committed: Vec<String>,
    /// The names of the actor types whose actors are shared by all tenants.
    pub shared: Vec<String>,
    /// How long a worker may spend on one message, by actor type name. Other types use `supervision.stalled_after`.
    pub deadlines: BTreeMap<String, Duration>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoints {
    pub enabled: bool,
    pub interval: Duration,
    /// The interval while `committed` actors are active.
    pub committed_interval: Duration,
    pub retained_bytes: u64,
    pub kept: u32,
    /// The time from the end of one scrub to the start of the next.
    pub scrub_interval: Duration,
    pub scrub_bytes_per_second: u64,
}

/// Scheduled backups of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    /// Where backups are stored. `None` if this node makes no scheduled backups.
    pub destination: Option<Location>,
    pub interval: Duration,
    /// How many complete backups are kept.
    pub kept: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    pub sessions: u32,
    /// The memory limit of the node and its device hosts together. `None` means the limit of the node's container or
    /// systemd unit, if there is one.
    pub memory_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// The address of the HTTP health endpoint. `None` disables the endpoint.
    pub listen: Option<SocketAddr>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Telemetry {
    /// The collector that metrics and traces are sent to, if any.
    pub otlp: Option<String>,
    /// Traces one in this many messages. Zero traces none.
    pub traced_one_in: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeadLetters {
    pub kept: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Supervision {
    pub stalled_after: Duration,
    pub restart_backoff_min: Duration,
    pub restart_backoff_max: Duration,
    pub breaker_failures: u32,
    pub breaker_window: Duration,
    pub breaker_retry_min: Duration,
    pub breaker_retry_max: Duration,
}

/// The maximum number of devices on a node, including stand-ins that it has taken over and devices that it has since
/// retired.
pub const DEVICES_MAX: usize = 256;

/// The default address on which a node listens and to which a client connects.
pub const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7420);

impl Devices {
    /// Returns a device's configured name, or else its kind and its number among the devices of that kind. Kind `auto`
    /// counts as a CPU device, which it becomes if there is no GPU.
    pub fn name(&self, index: usize) -> String {
        let kind = |device: &Device| if device.kind == DeviceKind::Auto { DeviceKind::Cpu } else { device.kind };
        let device = &self.0[index];
        let number = self.0[..index].iter().filter(|other| kind(other) == kind(device)).count();
        device.name.clone().unwrap_or_else(|| format!("{}{number}", kind(device).word()))
    }
}

/// A pass over all fields, in the order of the file.
trait Visitor: Sized {
    /// Starts the table `[name]`, which contains the following fields.
    fn section(&mut self, name: &'static str, about: &'static str);

    /// Visits the tables `[[name]]`. `each` visits the fields of one table.
    fn sections<T: Default>(
        &mut self,
        name: &'static str,
        about: &'static str,
        items: &mut Vec<T>,
        each: fn(&mut T, &mut Self),
    );

    fn field<T, R: Rule<T>>(&mut self, name: &'static str, value: &mut T, rule: R, about: &'static str);
}

impl Config {
    /// Returns the configured name, or the kind and the number among the devices of that kind: `cpu0`, `cpu1`.
    pub fn device_name(&self, index: usize) -> String {
        self.devices.name(index)
    }

    /// Returns this configuration as a file that documents every field.
    pub fn to_toml(&self) -> String {
        print::print(self.clone())
    }
}

/// The command-line flags that override values of the file.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// `--data-dir`
    pub data_dir: Option<PathBuf>,
    /// `--listen`; port 0 takes any free port.
    pub listen: Option<SocketAddr>,
    /// `--join`. If this is empty, the file's value applies.
    pub join: Vec<String>,
}

impl Overrides {
    fn apply(&self, config: &mut Config, lines: &mut read::Lines) {
        if let Some(data_dir) = &self.data_dir {
            config.node.data_dir = data_dir.clone();
            lines.forget("node.data_dir");
        }
        if let Some(listen) = self.listen {
            config.node.listen = listen;
            lines.forget("node.listen");
        }
        if !self.join.is_empty() {
            config.node.join = self.join.clone();
            lines.forget("node.join");
        }
    }
}

/// One problem in a configuration, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Problem {
    /// The field's path, such as `queues.slot_bytes` or `devices[1].workers`.
    pub field: String,
    /// The line in the file, counted from 1. `None` for a default or a flag.
    pub line: Option<usize>,
    /// The value as written, in TOML.
    pub value: String,
    /// The rule that the value breaks.
    pub rule: String,
    /// The suggested fix.
    pub fix: String,
}

/// Why a configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the configuration {} cannot be read: {source}{}", path.display(),
        if source.kind() == std::io::ErrorKind::NotFound { "; write one with `ringhold config default`" } else { "" }
    )]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("the configuration {} is not text: line {line} holds bytes that are not UTF-8. Save it as UTF-8; PowerShell's \
         `Out-File` and `Set-Content` take `-Encoding utf8`", path.display())]
    NotText { path: PathBuf, line: usize },
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// All problems found in a configuration.
#[derive(Debug, thiserror::Error)]
pub struct Invalid {
    pub file: Option<PathBuf>,
    pub problems: Vec<Problem>,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.problems.len();
        write!(f, "the configuration has {count} error{}", if count == 1 { "" } else { "s" })?;
        for problem in &self.problems {
            write!(f, "\n\n")?;
            match (&self.file, problem.line) {
                (Some(file), Some(line)) => write!(f, "{}:{line}: ", file.display())?,
                (None, Some(line)) => write!(f, "line {line}: ")?,
                (_, None) => {}
            }
            write!(f, "{problem}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let equals = if self.value.is_empty() { "" } else { " = " };
        write!(f, "{}{equals}{}\n  rule: {}\n  fix:  {}", self.field, self.value, self.rule, self.fix)
    }
}

#[cfg(test)]
mod tests;
