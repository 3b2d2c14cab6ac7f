//! Measurements and observations that are not part of the replicated state.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::{DeviceNumber, NodeNumber, Shard};

/// The observations of the cluster at the time of a plan.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The time of the plan, in seconds since the Unix epoch.
    pub now_s: u32,
    /// Nodes that respond.
    pub alive: BTreeSet<NodeNumber>,
    /// Devices that can neither release nor receive shards now, although their nodes respond.
    pub failed: BTreeSet<DeviceNumber>,
    /// Measurements of devices.
    pub devices: BTreeMap<DeviceNumber, DeviceLoad>,
    /// The messages that each shard handles per second, where known. The rest of a device's load is divided evenly
    /// among its other shards.
    pub shards: BTreeMap<u32, u64>,
}

impl View {
    /// Returns whether a shard was moved less than `seconds` ago.
    pub(super) fn has_moved_within(&self, shard: &Shard, seconds: u32) -> bool {
        shard.moved_s > 0 && self.now_s.saturating_sub(shard.moved_s) < seconds
    }
}

/// Measurements of a device; `None` if unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceLoad {
    /// The messages that the device handles per second.
    pub per_second: Option<u64>,
    /// The memory that the device's actors use, or would use on a GPU if that is more.
    pub memory_used_bytes: Option<u64>,
}
