//! The part of a cluster's agreed state that clients read, to write the manifest of a backup.
//!
//! The encoding of `State` in `ringhold-cluster` is frozen, because backups and clients of earlier releases depend on it. These types
//! mirror its first fields, and a test beside `State` checks that they still match.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::ControlError;
use super::admin::Place;
use super::control::decode_prefix;
use crate::numbers::{DeviceNumber, NodeNumber};

/// The identity, actor types and devices of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub id: [u8; 16],
    pub name: String,
    /// The name and layout hash of each actor type on any node.
    pub types: BTreeSet<(String, u64)>,
    pub devices: BTreeMap<DeviceNumber, DeviceSummary>,
}

/// A device in a [`Summary`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceSummary {
    pub name: String,
    pub kind: String,
    /// In ascending order.
    pub shards: Vec<u32>,
}

#[derive(Deserialize)]
struct State {
    cluster: Option<([u8; 16], String)>,
    nodes: BTreeMap<NodeNumber, Member>,
    devices: BTreeMap<DeviceNumber, Device>,
    /// The owner and term of each shard, and when it last moved.
    shards: Vec<(Option<DeviceNumber>, u64, u32)>,
}

#[derive(Deserialize)]
struct Member {
    _before: ([u8; 16], u64, [String; 4], (u16, u16)),
    types: BTreeMap<String, u64>,
    _after: (bool, u32, Vec<String>),
}

#[derive(Deserialize)]
struct Device {
    _node: NodeNumber,
    name: String,
    kind: String,
    _hardware: (u32, Option<u64>, Place),
    _replication: (u64, Vec<NodeNumber>, Vec<NodeNumber>, u64, bool),
}

impl Summary {
    /// Decodes [`BackupBegun::state`](super::admin::BackupBegun::state).
    pub fn decode(bytes: &[u8]) -> Result<Summary, ControlError> {
        // The first two bytes are the version.
        let State { cluster, nodes, devices, shards } = decode_prefix(bytes.get(2..).unwrap_or_default())?.0;
        let (id, name) = cluster.ok_or_else(|| ControlError::Decode("the cluster has not been founded".into()))?;
        // Entries for former versions of a type have a NUL in their names.
        let types = nodes.into_values().flat_map(|member| member.types).filter(|(name, _)| !name.contains('\0'));
        let devices = devices.into_iter().map(|(number, Device { name, kind, .. })| {
            let owned = (0..).zip(&shards).filter(|(_, (owner, ..))| *owner == Some(number));
            (number, DeviceSummary { name, kind, shards: owned.map(|(shard, _)| shard).collect() })
        });
        Ok(Summary { id, name, types: types.collect(), devices: devices.collect() })
    }
}
