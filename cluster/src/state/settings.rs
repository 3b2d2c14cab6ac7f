//! The settings of the cluster.

use serde::{Deserialize, Serialize};

use super::copies::{self, MIN_COPIES};
use super::rebalance::REBALANCE;
use super::{REPLICATION_FACTOR_MAX, Rebalance, Refused, placement};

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
    REBALANCE,
    placement::PLACEMENT,
    placement::AFFINITY,
    placement::WEIGHTS,
    placement::KINDS,
    placement::LOAD_BAND,
    placement::LOAD_REST,
];

impl Settings {
    /// Returns the value of a setting as text; `None` if it is not among these: see [`State::setting`](super::State::setting).
    pub(super) fn get(&self, name: &str) -> Option<String> {
        match name {
            "voters_max" => Some(self.voters_max.to_string()),
            "replication_factor" => Some(self.replication_factor.to_string()),
            _ => self.placement.get(name),
        }
    }

    /// Checks that a setting accepts this value.
    pub fn check(name: &str, value: &str) -> Result<(), Refused> {
        match name {
            _ if name == REBALANCE.name => Rebalance::parse(value).map(|_| ()),
            _ if name == MIN_COPIES.name => copies::parse(value).map(|_| ()),
            _ => Settings::default().set(name, value),
        }
    }

    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), Refused> {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
            return Err(Refused::NoSuchSetting(name.into()));
        };
        let bad = || Refused::BadSetting { name: name.into(), value: value.into(), rule: setting.rule.into() };
        match name {
            "voters_max" => {
                self.voters_max = value.parse().ok().filter(|n| [1, 3, 5, 7].contains(n)).ok_or_else(bad)?;
            }
            "replication_factor" => {
                let factors = 1..=REPLICATION_FACTOR_MAX;
                self.replication_factor = value.parse().ok().filter(|n| factors.contains(n)).ok_or_else(bad)?;
            }
            _ => self.placement.set(name, value).ok_or_else(bad)?,
        }
        Ok(())
    }
}
