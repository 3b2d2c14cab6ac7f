//! The placement settings that operators can change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Setting;
use crate::numbers::{DeviceNumber, Ranges};

/// The maximum length of a setting's value, in bytes.
const TEXT_BYTES_MAX: usize = 65_536;
/// The largest weight of a device.
pub const WEIGHT_MAX: u32 = 1_000_000;

/// How devices are chosen for shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// Balances the number of shards by weight.
    #[default]
    RoundRobin,
    /// Balances the measured load by weight, once a device deviates by more than a tolerance band.
    Load,
    /// Balances the number of shards by weight, and keeps groups together.
    Affinity,
    /// Balances the number of shards by weight, and moves each shard as short a distance as possible.
    Topology,
}

impl Strategy {
    const NAMES: [(&'static str, Strategy); 4] = [
        ("round-robin", Strategy::RoundRobin),
        ("load", Strategy::Load),
        ("affinity", Strategy::Affinity),
        ("topology", Strategy::Topology),
    ];
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, _) = Strategy::NAMES.iter().find(|(_, strategy)| strategy == self).expect("each has a name");
        f.write_str(name)
    }
}

/// Groups of shards that stay together: `0-63;64-70,80`. No shard is in two groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups(pub Vec<Vec<Range<u32>>>);

impl FromStr for Groups {
    type Err = ();

    fn from_str(text: &str) -> Result<Groups, ()> {
        let groups = listed(text, ';').map(|group| group.split(',').map(range).collect()).collect::<Result<_, _>>()?;
        let groups: Vec<Vec<Range<u32>>> = groups;
        let mut all: Vec<&Range<u32>> = groups.iter().flatten().collect();
        all.sort_by_key(|range| range.start);
        if all.windows(2).any(|pair| pair[0].end > pair[1].start) { Err(()) } else { Ok(Groups(groups)) }
    }
}

impl fmt::Display for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        joined(f, self.0.iter().map(|group| Ranges(group)), ";")
    }
}

fn range(text: &str) -> Result<Range<u32>, ()> {
    let number = |text: &str| text.trim().parse::<u32>().ok().filter(|n| *n < u32::MAX).ok_or(());
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = number(first)?..number(last)? + 1;
    if range.is_empty() { Err(()) } else { Ok(range) }
}

/// The weights of devices, where they differ from the number of workers: `cuda=40;cpu=1;3=0`.
///
/// A device gets a new number after a failover, but keeps its kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    pub kinds: BTreeMap<String, u32>,
    /// These take precedence over the weights of kinds.
    pub devices: BTreeMap<DeviceNumber, u32>,
}

impl FromStr for Weights {
    type Err = ();

    fn from_str(text: &str) -> Result<Weights, ()> {
        let mut weights = Weights::default();
        for each in listed(text, ';') {
            let (of, weight) = each.split_once('=').ok_or(())?;
            let weight = weight.trim().parse().ok().filter(|weight| *weight <= WEIGHT_MAX).ok_or(())?;
            let before = match kind(of.trim()) {
                Ok(kind) => weights.kinds.insert(kind, weight),
                Err(()) => weights.devices.insert(of.trim().parse().map_err(|_| ())?, weight),
            };
            if before.is_some() {
                return Err(());
            }
        }
        Ok(weights)
    }
}

impl fmt::Display for Weights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = self.kinds.iter().map(|(kind, weight)| format!("{kind}={weight}"));
        let devices = self.devices.iter().map(|(device, weight)| format!("{device}={weight}"));
        joined(f, kinds.chain(devices), ";")
    }
}

/// The kinds of devices that may have shards; empty for all kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kinds(pub BTreeSet<String>);

impl Kinds {
    pub fn allow(&self, kind: &str) -> bool {
        self.0.is_empty() || self.0.contains(kind)
    }
}

impl FromStr for Kinds {
    type Err = ();

    fn from_str(text: &str) -> Result<Kinds, ()> {
        if text.trim() == "any" {
            Ok(Kinds::default())
        } else {
            listed(text, ',').map(kind).collect::<Result<_, _>>().map(Kinds)
        }
    }
}

fn kind(name: &str) -> Result<String, ()> {
    if ["cpu", "cuda", "emulated"].contains(&name) { Ok(name.into()) } else { Err(()) }
}

impl fmt::Display for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { f.write_str("any") } else { joined(f, &self.0, ",") }
    }
}

/// Splits a list, which may be empty.
fn listed(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let parts = (!text.trim().is_empty()).then(|| text.split(separator));
    parts.into_iter().flatten().map(str::trim)
}

fn joined<T: fmt::Display>(
    f: &mut fmt::Formatter<'_>,
    parts: impl IntoIterator<Item = T>,
    separator: &str,
) -> fmt::Result {
    for (number, part) in parts.into_iter().enumerate() {
        let separator = if number == 0 { "" } else { separator };
        write!(f, "{separator}{part}")?;
    }
    Ok(())
}

/// The values of the placement settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub strategy: Strategy,
    pub affinity: Groups,
    pub weights: Weights,
    pub kinds: Kinds,
    /// How far over the mean a device's load must be before shards are moved for it.
    pub load_band_percent: u32,
    /// The cooldown after a move, during which a shard is not moved again, however high its device's load.
    pub load_rest_s: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            strategy: Strategy::default(),
            affinity: Groups::default(),
            weights: Weights::default(),
            kinds: Kinds::default(),
            load_band_percent: 20,
            load_rest_s: 300,
        }
    }
}

pub const PLACEMENT: Setting = Setting {
    name: "placement",
    about: "How a plan chooses devices for shards: by even counts, by measured load, by groups that stay together, or by \
            even counts and short moves.",
    rule: "`round-robin`, `load`, `affinity` or `topology`",
};
pub const AFFINITY: Setting = Setting {
    name: "affinity",
    about: "Groups of shards that stay together where `placement` is `affinity`.",
    rule: "groups separated by semicolons, each of shards and ranges with commas, no shard twice, as in `0-63;64-70,80`; or \
           empty",
};
pub const WEIGHTS: Setting = Setting {
    name: "weights",
    about: "Weights of devices, by kind or number: twice the weight gets twice as much. The default is the number of workers. A \
            device of weight 0 gets nothing.",
    rule: "`KIND=WEIGHT` and `DEVICE=WEIGHT` separated by semicolons, none twice, weights from 0 to 1000000, as in \
           `cuda=40;cpu=1;3=0`; or empty",
};
pub const KINDS: Setting = Setting {
    name: "kinds",
    about: "Kinds of devices that may have shards. Every shard may hold actors of every type: if one of the types needs a \
            GPU, all shards do.",
    rule: "`any`, or some of `cpu`, `cuda` and `emulated` separated by commas",
};
pub const LOAD_BAND: Setting = Setting {
    name: "load_band_percent",
    about: "How far over the mean a device's load must be before shards are moved for it, where `placement` is `load`.",
    rule: "1 to 1000",
};
pub const LOAD_REST: Setting = Setting {
    name: "load_rest_s",
    about: "How long a shard that has moved is not moved again for load, in seconds, where `placement` is `load`.",
    rule: "0 to 86400",
};

impl Settings {
    /// Returns the value of a setting as text, or `None` if it is not a placement setting.
    pub fn get(&self, name: &str) -> Option<String> {
        match name {
            "placement" => Some(self.strategy.to_string()),
            "affinity" => Some(self.affinity.to_string()),
            "weights" => Some(self.weights.to_string()),
            "kinds" => Some(self.kinds.to_string()),
            "load_band_percent" => Some(self.load_band_percent.to_string()),
            "load_rest_s" => Some(self.load_rest_s.to_string()),
            _ => None,
        }
    }

    /// Changes a placement setting. Returns `None` if the value is invalid or the name is not a placement setting.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Option<()> {
        if value.len() > TEXT_BYTES_MAX {
            return None;
        }
        match name {
            "placement" => {
                self.strategy =
                    Strategy::NAMES.iter().find(|(name, _)| *name == value).map(|(_, strategy)| *strategy)?;
            }
            "affinity" => self.affinity = value.parse().ok()?,
            "weights" => self.weights = value.parse().ok()?,
            "kinds" => self.kinds = value.parse().ok()?,
            "load_band_percent" => self.load_band_percent = value.parse().ok().filter(|n| (1..=1_000).contains(n))?,
            "load_rest_s" => self.load_rest_s = value.parse().ok().filter(|n| *n <= 86_400)?,
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_set_reads_back_and_what_breaks_a_rule_changes_nothing() {
        let mut settings = Settings::default();
        for (name, right, wrong) in [
            ("placement", &["load", "affinity", "topology", "round-robin"][..], &["", "loads", "Load"][..]),
            ("affinity", &["", "0-63;64-70,80", "5"], &["0-3;3-4", "5-4", "a", "1;;2", "4294967295", "1,,2", "0-9;4"]),
            (
                "weights",
                &["", "0=4;3=0", "cpu=1;cuda=40;3=0"],
                &["0", "0=1;0=2", "cpu=1;cpu=1", "gpu=1", "70000=1", "0=-1", "0=1000001", "0=1;"],
            ),
            ("kinds", &["any", "cpu", "cpu,cuda"], &["gpu", "cpu,", "any,cpu"]),
            ("load_band_percent", &["1", "1000"], &["0", "1001", ""]),
            ("load_rest_s", &["0", "86400"], &["86401", "-1"]),
        ] {
            for value in right {
                settings.set(name, value).unwrap_or_else(|| panic!("{name} may be {value}"));
                assert_eq!(settings.get(name).as_deref(), Some(*value));
            }
            let before = settings.clone();
            for value in wrong {
                assert_eq!(settings.set(name, value), None, "{name} = {value}");
            }
            assert_eq!(settings, before);
        }
        assert_eq!(settings.set("kinds", ""), Some(()));
        assert_eq!(settings.get("kinds").as_deref(), Some("any"));
        assert_eq!(settings.set("affinity", &"0;".repeat(TEXT_BYTES_MAX)), None);
    }
}
