//! The messages between nodes of a cluster, apart from those of Raft, which are opaque here.

use std::collections::BTreeMap;
use std::ops::Range;

use ringhold_cluster::state::{AboutDevice, DeviceNumber, Member, NodeNumber, Refused};
use ringhold_wire::wire;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::replicas::{ReplicaRequest, ReplicaResponse};
use crate::membership::issue::{Issue, Issued};

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// A message between the control planes of two nodes.
    Raft(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Asks to become a member.
    Join(Box<Join>),
    /// Asks which node answers at an address.
    Present,
    /// Asks the leader when it last heard from the other nodes.
    Heard,
    /// Forwards a client's request that only this node can answer.
    Request(Box<wire::Request>),
    /// Sent by the node that runs a device, in this term, to one of its replicas.
    Replica { device: DeviceNumber, term: u64, asked: ReplicaRequest },
    /// Sent by a node that takes part in a migration.
    MigrationRequest(MigrationRequest),
    /// Sent by the node that makes a backup.
    Backup(BackupRequest),
    /// Asks whether the node with this number was removed, as far as the receiver knows.
    WasRemoved(NodeNumber),
    /// Asks for a certificate or token, which takes the authority's key.
    Issue(Issue),
    /// Asks whether the node serves clients, from one that cannot and looks for others to take over its devices.
    Serves,
    /// Sent by a node that takes a snapshot, or that forwards a request for a table. Only in version 3 of the agreed state and later.
    Table(TableRequest),
}

/// What the node that makes a backup asks of those that run devices: see `admin/backup/`. `id` identifies the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Stops all commits of the node's devices until [`BackupRequest::Release`], or until a limit of some seconds.
    Hold { id: u64 },
    /// Pins the newest checkpoint of each device. Sent once all nodes hold.
    Pin { id: u64 },
    /// Lets devices commit again, and asks whether none did since the node has held.
    Release { id: u64 },
    /// Fetches the item of this number from the pinned checkpoint of a device.
    Part { id: u64, device: DeviceNumber, number: u64 },
    /// Ends the backup: the checkpoints need not stay pinned.
    End { id: u64 },
}

/// The answer to a [`BackupRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupResponse {
    Holds,
    Pinned(Vec<PinnedDevice>),
    /// Whether nothing was committed since the node has held.
    Released(bool),
    /// `None` after the last item.
    Part(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
    Ended,
}

/// A device whose newest checkpoint is pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedDevice {
    pub device: DeviceNumber,
    /// The term in which the node runs the device.
    pub term: u64,
    /// The epoch of its checkpoint, and the time of the cut in microseconds since the Unix epoch. `None` if it has none.
    pub checkpoint: Option<(u64, u64)>,
    pub bytes: u64,
}

/// What nodes ask each other for tables: see `admin/table/`. `id` identifies an attempt at a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TableRequest {
    /// Asks the leader for a snapshot.
    Lead {
        within_ms: u64,
        tenant: u8,
    },
    Step {
        id: u64,
        step: SnapshotStep,
    },
    /// Ends an attempt. What it has pinned is kept as these snapshots, each of a tenant.
    End {
        id: u64,
        snapshots: Vec<(u64, u8)>,
    },
    /// A client's request that this node has to answer.
    Client(Box<wire::table::Request>),
}

/// The answer to a [`TableRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TableResponse {
    Led(Result<wire::table::Snapshot, String>),
    /// `None` while the step is under way.
    Reached(Result<Option<StepReached>, String>),
    /// The snapshots for which the node has no room.
    Refused(Vec<u64>),
    Client(Result<wire::table::Response, wire::Failed>),
}

/// The steps of a snapshot, in order: see `admin/table/snapshot.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SnapshotStep {
    Still,
    Hold,
    Cut,
    Pin,
}

/// How far the devices of a node have got in a snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StepReached {
    /// Those that take no further part, and why.
    pub left_out: BTreeMap<DeviceNumber, String>,
    /// Those whose checkpoint is pinned, each with its term and its shards.
    pub pinned: Vec<(DeviceNumber, u64, Vec<Range<u32>>)>,
}

/// What nodes ask each other during a migration: see `migration/mod.rs`, and `migration/retire.rs` for the last request. `id`
/// identifies the migration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MigrationRequest {
    /// Asks a node to hold what it would send to these shards, and to answer once everything sent before has arrived. The
    /// target's node also prepares for the shards. `run` is the incarnation of the node that asks.
    Hold { id: u64, run: u64, shards: Vec<Range<u32>>, from: DeviceNumber, to: DeviceNumber },
    /// The next part of the transferred shards, at offset `at`.
    Carry {
        id: u64,
        at: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
        last: bool,
    },
    /// Asks the target's node, which now owns the shards, to answer once they run there.
    Arrive { id: u64 },
    /// Asks the source's node, from one that holds messages, whether it still has to.
    Look { id: u64 },
    /// Asks how many messages a node's devices retain for this one, once the node knows the agreed state of this version.
    Keeps { device: DeviceNumber, version: u64 },
}

/// The answer to a [`MigrationRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationResponse {
    /// Nothing is in flight any more. `adoption` is the number that the target's node gives to the transferred shards; 0 from
    /// other nodes.
    Holds {
        adoption: u64,
    },
    Carried,
    Arrived,
    Stage(Stage),
    Keeps {
        messages: u64,
    },
}

/// The stage of a migration, as the source's node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    UnderWay,
    CalledOff,
    Moved,
    /// The source's node has restarted since, or has led many other migrations.
    Unknown,
}

/// A node that wants to become a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Join {
    /// The name of the cluster that the node wants to join.
    pub cluster_name: String,
    pub member: Member,
    pub devices: Vec<AboutDevice>,
}

/// The answer to a [`Message`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    Raft(#[serde(with = "serde_bytes")] Vec<u8>),
    Joined(Result<Joined, NotJoined>),
    Present,
    /// How long ago each node was last heard from, in milliseconds. `None` if the node that answers does not lead.
    Heard(Option<Vec<(NodeNumber, u64)>>),
    Response(Box<wire::Response>),
    Replica(ReplicaResponse),
    MigrationResponse(Result<MigrationResponse, String>),
    Backup(Result<BackupResponse, String>),
    WasRemoved(bool),
    Issued(Result<Issued, String>),
    Serves(bool),
    Table(TableResponse),
}

/// A node that has become a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joined {
    pub number: NodeNumber,
    pub cluster: [u8; 16],
    pub cluster_name: String,
}

/// Why a node has not become a member.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum NotJoined {
    #[error(
        "it is configured for cluster `{wanted}`, but this is `{actual}`: correct `node.cluster`, or join another node"
    )]
    OtherName { wanted: String, actual: String },
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The node may try again.
    #[error("{0}")]
    NotNow(String),
}

/// Encodes a message or a reply.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = wire::encode(value).map_err(|e| e.to_string())?;
    // The stream already frames a request with its length.
    bytes.drain(..4);
    Ok(bytes)
}

/// Decodes a message or a reply.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    wire::decode(bytes).map_err(|e| e.to_string())
}
