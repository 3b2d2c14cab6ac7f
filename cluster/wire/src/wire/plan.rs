//! The result of planning: the moves, the obstacles, and the devices before and after. `Display` is for people.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::numbers::{DeviceNumber, NodeNumber, Ranges};

/// After a move, a device's measured load is out of date for this time: it is measured over a second, and the times of moves are
/// rounded to a second.
pub const SETTLED_S: u32 = 3;

/// Which shards should move where, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// In the recommended order. No shard is in two of them.
    pub moves: Vec<Move>,
    /// Moves that are needed but impossible.
    pub obstacles: Vec<Obstacle>,
    /// The unit of the loads in `before` and `after`.
    pub measure: Measure,
    /// By device.
    pub before: BTreeMap<DeviceNumber, Share>,
    pub after: BTreeMap<DeviceNumber, Share>,
}

/// Shards that move from one device to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub shards: Vec<Range<u32>>,
    pub from: DeviceNumber,
    pub to: DeviceNumber,
    pub why: Why,
    /// The distance that they move.
    pub near: Near,
}

/// The distance between two devices. Nearer is less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Near {
    /// They are connected by NVLink.
    Nvlink,
    /// They are behind the same PCIe switch.
    PcieSwitch,
    /// They are attached to the same NUMA node.
    Numa,
    /// They belong to the same node.
    Node,
    /// Their nodes are in the same zone.
    Zone,
    /// None of these.
    Apart,
}

impl Near {
    /// Describes the distance in a few words.
    pub fn words(self) -> &'static str {
        match self {
            Near::Nvlink => "joined by NVLink",
            Near::PcieSwitch => "behind the same PCIe switch",
            Near::Numa => "next to the same memory",
            Near::Node => "of the same node",
            Near::Zone => "in the same zone",
            Near::Apart => "of another node",
        }
    }
}

/// Why shards move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Why {
    /// Their device may not keep shards.
    Barred(Barred),
    /// Most of their group is on the destination.
    Together,
    /// Their device has more shards than its share.
    Even { has: u32, share: u32 },
    /// The load of their device in percent of the mean, relative to the devices' weights.
    Load { percent: u32 },
}

/// Why a device may not receive shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Barred {
    /// Its node does not respond.
    NodeGone(NodeNumber),
    /// It has failed, or is of a kind that cannot give or take shards.
    Failed,
    /// Its node is draining.
    Draining(NodeNumber),
    /// Its kind is not in the setting `kinds`.
    Kind,
    /// Its weight is 0.
    Weight,
    /// It stands in for a device of a node that was given up, and other devices are available.
    StandsIn,
    /// Its node has an older version of an actor type than another one.
    Behind(NodeNumber),
}

/// An obstacle that prevents a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// Shards have to move, and no device may take them; with the reason for each device.
    Nowhere { shards: Vec<Range<u32>>, from: DeviceNumber, barred: BTreeMap<DeviceNumber, Barred> },
    /// Shards do not fit into the free memory of a device, or of any device.
    Memory { shards: Vec<Range<u32>>, from: DeviceNumber, to: Option<DeviceNumber> },
    /// Shards that no device of the cluster owns.
    NoOwner(Vec<Range<u32>>),
    /// Devices whose load is not known, or has not settled after a move. Nothing is moved for load.
    LoadUnknown(Vec<DeviceNumber>),
}

/// The unit of loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Measure {
    /// Loads are not known for all devices.
    Nothing,
    /// Messages per second.
    PerSecond,
}

/// The shards and the load of a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub shards: u32,
    /// In the unit of [`Plan::measure`]. In [`Plan::after`] it is an estimate.
    pub load: Option<u64>,
}

impl Move {
    /// How many shards it moves.
    pub fn count(&self) -> u32 {
        count(&self.shards)
    }
}

impl Plan {
    /// How many shards it moves.
    pub fn count(&self) -> u32 {
        self.moves.iter().map(Move::count).sum()
    }
}

fn count(shards: &[Range<u32>]) -> u32 {
    shards.iter().map(|range| range.end - range.start).sum()
}

fn shards_text(shards: &[Range<u32>]) -> String {
    match count(shards) {
        1 => format!("shard {}", Ranges(shards)),
        // Shards that were assigned in turn have too many ranges to list.
        count if shards.len() > 8 => format!("{count} shards ({}, …)", Ranges(&shards[..4])),
        count => format!("{count} shards ({})", Ranges(shards)),
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Why::Barred(barred) => barred.fmt(f),
            Why::Together => f.write_str("most of their group is there"),
            Why::Even { has, share } => write!(f, "it has {has} shards and its share is {share}"),
            Why::Load { percent } => write!(f, "its load is {percent} % of the mean"),
        }
    }
}

impl fmt::Display for Barred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Barred::NodeGone(node) => write!(f, "node {node} does not answer"),
            Barred::Failed => f.write_str("it does not work, or cannot give or take shards"),
            Barred::Draining(node) => write!(f, "node {node} is draining"),
            Barred::Kind => f.write_str("it is not of a kind in `kinds`"),
            Barred::Weight => f.write_str("its weight is 0"),
            Barred::StandsIn => f.write_str("it stands in for a device of a node that was declared dead"),
            Barred::Behind(node) => write!(f, "node {node} has an older version of an actor type than others"),
        }
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Move { shards, from, to, why, near } = self;
        write!(f, "{} from device {from} to device {to}, {}: {why}", shards_text(shards), near.words())
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Nowhere { shards, from, barred } => {
                write!(f, "{} of device {from} have nowhere to go", shards_text(shards))?;
                for (number, (device, why)) in barred.iter().filter(|(device, _)| *device != from).enumerate() {
                    match number {
                        0 => write!(f, ": device {device}, {why}")?,
                        1..8 => write!(f, "; device {device}, {why}")?,
                        _ => return f.write_str("; …"),
                    }
                }
                Ok(())
            }
            Obstacle::Memory { shards, from, to: Some(to) } => {
                write!(
                    f,
                    "{} of device {from} stay there: device {to} has no memory left for them",
                    shards_text(shards)
                )
            }
            Obstacle::Memory { shards, from, to: None } => {
                write!(f, "{} of device {from} stay there: no device has memory left for them", shards_text(shards))
            }
            Obstacle::NoOwner(shards) => write!(f, "{} belong to no device of the cluster", shards_text(shards)),
            Obstacle::LoadUnknown(devices) => {
                let devices: Vec<String> = devices.iter().map(DeviceNumber::to_string).collect();
                write!(
                    f,
                    "nothing is moved for load: the load of device {} is not known (after a move it takes {SETTLED_S} s)",
                    devices.join(", ")
                )
            }
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.moves.len(), self.count()) {
            (0, _) => writeln!(f, "Nothing is moved.")?,
            (_, 1) => writeln!(f, "1 shard moves:")?,
            (_, count) => writeln!(f, "{count} shards move:")?,
        }
        for (number, each) in self.moves.iter().enumerate() {
            writeln!(f, "{:>3}. {each}", number + 1)?;
        }
        if !self.obstacles.is_empty() {
            writeln!(f, "What cannot be done:")?;
        }
        for obstacle in &self.obstacles {
            writeln!(f, "  - {obstacle}")?;
        }
        let load = |share: &Share| match (share.load, self.measure) {
            (Some(load), Measure::PerSecond) => format!(", {load} messages/s"),
            _ => String::new(),
        };
        for (device, before) in &self.before {
            let after = self.after.get(device).copied().unwrap_or_default();
            write!(f, "device {device}: {} shards{}", before.shards, load(before))?;
            if after != *before {
                write!(f, "; then {}{}", after.shards, load(&after))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
