//! The settings of a cluster, and the values that each accepts. Nodes apply these rules, and clients check them first.

pub mod placement;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::time::{span_ms, span_text};

/// The highest replication factor that operators may set. The device's own node counts.
pub const REPLICATION_FACTOR_MAX: u32 = 3;
/// The default of `idempotency_bytes`.
pub const IDEMPOTENCY_BYTES: u64 = 256 << 20;
/// The default of `event_bytes`.
pub const EVENT_BYTES: u64 = 64 << 20;
const UNLIMITED: &str = "unlimited";
const SIZE_RULE: &str = "a number of bytes, or of KiB, MiB, GiB or TiB";

/// Why a setting cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    #[error("there is no setting `{0}`: `ringhold cluster settings` lists them")]
    Unknown(String),
    #[error("setting `{name}` cannot be `{value}`: it must be {rule}")]
    Value { name: String, value: String, rule: String },
}

/// The settings of the cluster: see [`SETTINGS`]. The agreed state stores this encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The maximum number of voters: 1, 3, 5 or 7.
    pub voters_max: u32,
    /// How many nodes store a device's checkpoints, including its own node: 1 to [`REPLICATION_FACTOR_MAX`].
    pub replication_factor: u32,
    /// The value that operators have set. `State::min_copies` returns the one in force.
    pub min_copies: u32,
    pub idempotency_retention_ms: u64,
    pub idempotency_bytes: u64,
    pub dead_letter_bytes: u64,
    pub event_bytes: u64,
    /// `None` is unlimited.
    pub event_retention_ms: Option<u64>,
    pub deploy: bool,
    pub rebalance: Rebalance,
    pub placement: placement::Settings,
}

/// Whether shards are rebalanced automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rebalance {
    /// Shards move only when an operator requests it.
    Manual,
    /// The leader also moves shards when that improves the balance.
    Auto,
}

impl fmt::Display for Rebalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rebalance::Manual => "manual",
            Rebalance::Auto => "auto",
        })
    }
}

/// The settings before the first command. They are part of the format, because old logs are replayed on them. The
/// defaults of a new cluster are applied when its first node is admitted.
impl Default for Settings {
    fn default() -> Settings {
        Settings {
            voters_max: 5,
            replication_factor: 2,
            min_copies: 1,
            idempotency_retention_ms: 24 * 3_600_000,
            idempotency_bytes: IDEMPOTENCY_BYTES,
            dead_letter_bytes: 64 << 20,
            event_bytes: EVENT_BYTES,
            event_retention_ms: None,
            deploy: false,
            rebalance: Rebalance::Manual,
            placement: placement::Settings::default(),
        }
    }
}

/// A setting: its name, its purpose, and the values it accepts.
pub struct Setting {
    pub name: &'static str,
    pub about: &'static str,
    pub rule: &'static str,
}

/// All settings.
pub const SETTINGS: &[Setting] = &[
    Setting {
        name: "voters_max",
        about: "The most nodes that vote on the cluster's decisions. With more voters, the cluster survives the loss of more of \
                them, and each decision takes a little longer.",
        rule: "1, 3, 5 or 7",
    },
    Setting {
        name: "replication_factor",
        about: "How many nodes have a device's checkpoints, including its own, if the cluster has as many. Committed state \
                survives the loss of all but one of them; each additional one is one more to wait for.",
        rule: "1, 2 or 3",
    },
    Setting {
        name: "min_copies",
        about: "How many disks must have a change of a `committed` actor before it is answered, limited by `replication_factor` and \
                by the number of nodes. While fewer replicas are in sync, commits wait.",
        rule: "1, 2 or 3",
    },
    Setting {
        name: "idempotency_retention",
        about: "How long an idempotency key is remembered after its outcome. A change also applies to the keys that are stored.",
        rule: "a time from 1s to 365d",
    },
    Setting {
        name: "idempotency_bytes",
        about: "How much memory the idempotency keys of one tenant may take for one device. Beyond that, new keys are refused.",
        rule: SIZE_RULE,
    },
    Setting {
        name: "dead_letter_bytes",
        about: "How much memory the durable dead letters of one tenant may take for one device. Beyond that, whatever causes more letters waits.",
        rule: SIZE_RULE,
    },
    Setting {
        name: "event_bytes",
        about: "How much memory the unacknowledged events of one tenant may take for one device. Beyond that, whatever causes more \
                events waits.",
        rule: SIZE_RULE,
    },
    Setting {
        name: "event_retention",
        about: "How long an event is stored for a consumer that does not acknowledge it. Older events are dropped.",
        rule: "a time of at least 1s, or `unlimited`",
    },
    Setting {
        name: "deploy",
        about: "Whether clients with the role `operate` may deploy source files. While it is off, each node runs the file that it is \
                started with.",
        rule: "`on` or `off`",
    },
    Setting {
        name: "rebalance",
        about: "Whether shards move automatically to devices that have less than their share, or only when an operator asks for it.",
        rule: "`auto` or `manual`",
    },
    placement::PLACEMENT,
    placement::AFFINITY,
    placement::WEIGHTS,
    placement::KINDS,
    placement::LOAD_BAND,
    placement::LOAD_REST,
];

impl Settings {
    /// Returns the value of a setting as text; `None` if there is no such setting.
    pub fn get(&self, name: &str) -> Option<String> {
        Some(match name {
            "voters_max" => self.voters_max.to_string(),
            "replication_factor" => self.replication_factor.to_string(),
            "min_copies" => self.min_copies.to_string(),
            "idempotency_retention" => span_text(self.idempotency_retention_ms),
            "idempotency_bytes" => self.idempotency_bytes.to_string(),
            "dead_letter_bytes" => self.dead_letter_bytes.to_string(),
            "event_bytes" => self.event_bytes.to_string(),
            "event_retention" => self.event_retention_ms.map_or(UNLIMITED.into(), span_text),
            "deploy" => if self.deploy { "on" } else { "off" }.into(),
            "rebalance" => self.rebalance.to_string(),
            _ => self.placement.get(name)?,
        })
    }

    /// Checks that a setting accepts this value.
    pub fn check(name: &str, value: &str) -> Result<(), InvalidSetting> {
        Settings::default().set(name, value)
    }

    /// Changes a setting.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), InvalidSetting> {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
            return Err(InvalidSetting::Unknown(name.into()));
        };
        let invalid = || InvalidSetting::Value { name: name.into(), value: value.into(), rule: setting.rule.into() };
        self.parse(name, value).ok_or_else(invalid)
    }

    fn parse(&mut self, name: &str, value: &str) -> Option<()> {
        match (name, value) {
            ("voters_max", _) => self.voters_max = value.parse().ok().filter(|n| [1, 3, 5, 7].contains(n))?,
            ("replication_factor", _) => self.replication_factor = copies(value)?,
            ("min_copies", _) => self.min_copies = copies(value)?,
            ("idempotency_retention", _) => {
                self.idempotency_retention_ms = span_ms(value).filter(|ms| (1_000..=365 * 86_400_000).contains(ms))?;
            }
            ("idempotency_bytes", _) => self.idempotency_bytes = size_bytes(value)?,
            ("dead_letter_bytes", _) => self.dead_letter_bytes = size_bytes(value)?,
            ("event_bytes", _) => self.event_bytes = size_bytes(value)?,
            ("event_retention", UNLIMITED) => self.event_retention_ms = None,
            ("event_retention", _) => self.event_retention_ms = Some(span_ms(value).filter(|ms| *ms >= 1_000)?),
            ("deploy", "on" | "off") => self.deploy = value == "on",
            ("rebalance", "auto") => self.rebalance = Rebalance::Auto,
            ("rebalance", "manual") => self.rebalance = Rebalance::Manual,
            _ => self.placement.set(name, value)?,
        }
        Some(())
    }
}

/// Parses a size, such as `7`, `500MiB` or `4 GiB`.
pub fn size_bytes(text: &str) -> Option<u64> {
    let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("", 0)];
    units.iter().find_map(|(unit, bits)| {
        let count: u64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        count.checked_mul(1 << bits)
    })
}

/// Parses a number of replicas.
fn copies(value: &str) -> Option<u32> {
    value.parse().ok().filter(|copies| (1..=REPLICATION_FACTOR_MAX).contains(copies))
}
