//! The settings of a cluster, and the values that each accepts. Nodes apply these rules, and clients check them first.

pub mod events;
pub mod idempotency;
pub mod letters;
pub mod placement;

use serde::{Deserialize, Serialize};

/// The highest replication factor that operators may set. The device's own node counts.
pub const REPLICATION_FACTOR_MAX: u32 = 3;

/// Why a setting cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    #[error("there is no setting `{0}`: `ringhold cluster settings` lists them")]
    Unknown(String),
    #[error("setting `{name}` cannot be `{value}`: it must be {rule}")]
    Value { name: String, value: String, rule: String },
}

/// The settings of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The maximum number of voters: 1, 3, 5 or 7.
    pub voters_max: u32,
    /// How many nodes store a device's checkpoints, including its own node: 1 to [`REPLICATION_FACTOR_MAX`].
    pub replication_factor: u32,
    pub placement: placement::Settings,
}

/// The settings before the first command. They are part of the format, because old logs are replayed on them. The
/// defaults of a new cluster are applied when its first node is admitted.
impl Default for Settings {
    fn default() -> Settings {
        Settings { voters_max: 5, replication_factor: 2, placement: placement::Settings::default() }
    }
}

/// A setting: its name, its purpose, and the values it accepts.
pub struct Setting {
    pub name: &'static str,
    pub about: &'static str,
    pub rule: &'static str,
}

pub const MIN_COPIES: Setting = Setting {
    name: "min_copies",
    about: "How many disks must have a change of a `committed` actor before it is answered, limited by `replication_factor` and \
            by the number of nodes. While fewer replicas are in sync, commits wait.",
    rule: "1, 2 or 3",
};

pub const REBALANCE: Setting = Setting {
    name: "rebalance",
    about: "Whether shards move automatically to devices that have less than their share, or only when an operator asks for it.",
    rule: "`auto` or `manual`",
};

pub const DEPLOY: Setting = Setting {
    name: "deploy",
    about: "Whether clients with the role `operate` may deploy source files. While it is off, each node runs the file that it is \
            started with.",
    rule: "`on` or `off`",
};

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
    MIN_COPIES,
    idempotency::RETENTION,
    idempotency::BYTES,
    letters::BYTES,
    events::BYTES,
    events::RETENTION,
    DEPLOY,
    REBALANCE,
    placement::PLACEMENT,
    placement::AFFINITY,
    placement::WEIGHTS,
    placement::KINDS,
    placement::LOAD_BAND,
    placement::LOAD_REST,
];

impl Settings {
    /// Returns the value of a setting as text; `None` for settings that the agreed state stores elsewhere.
    pub fn get(&self, name: &str) -> Option<String> {
        match name {
            "voters_max" => Some(self.voters_max.to_string()),
            "replication_factor" => Some(self.replication_factor.to_string()),
            _ => self.placement.get(name),
        }
    }

    /// Checks that a setting accepts this value.
    pub fn check(name: &str, value: &str) -> Result<(), InvalidSetting> {
        match name {
            "rebalance" if ["auto", "manual"].contains(&value) => Ok(()),
            "deploy" if ["on", "off"].contains(&value) => Ok(()),
            "min_copies" if copies(value).is_some() => Ok(()),
            _ if idempotency::parse(name, value).or(events::parse(name, value)).is_some() => Ok(()),
            _ if name == letters::BYTES.name && value.parse::<u64>().is_ok() => Ok(()),
            _ => Settings::default().set(name, value),
        }
    }

    /// Changes a setting that this struct stores. All values of other settings are refused.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), InvalidSetting> {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
            return Err(InvalidSetting::Unknown(name.into()));
        };
        let bad = || InvalidSetting::Value { name: name.into(), value: value.into(), rule: setting.rule.into() };
        match name {
            "voters_max" => {
                self.voters_max = value.parse().ok().filter(|n| [1, 3, 5, 7].contains(n)).ok_or_else(bad)?;
            }
            "replication_factor" => self.replication_factor = copies(value).ok_or_else(bad)?,
            _ => self.placement.set(name, value).ok_or_else(bad)?,
        }
        Ok(())
    }
}

/// Parses a number of replicas.
fn copies(value: &str) -> Option<u32> {
    value.parse().ok().filter(|copies| (1..=REPLICATION_FACTOR_MAX).contains(copies))
}
