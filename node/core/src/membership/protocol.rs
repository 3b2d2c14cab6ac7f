//! The messages between the nodes of a cluster. Raft messages are carried as opaque bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use ringhold_cluster::state::{AboutDevice, DeviceNumber, Member, NodeNumber, Refused};
use ringhold_wire::wire;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::deploy::{DeployRequest, DeployResponse};
use super::quotas::FullQuota;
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
    /// Sent to a replica by the node that runs `device` in `term`.
    Replica { device: DeviceNumber, term: u64, asked: ReplicaRequest },
    /// Sent by a node that takes part in a migration.
    MigrationRequest(MigrationRequest),
    /// Asks whether the node with this number was removed, as far as the receiver knows.
    WasRemoved(NodeNumber),
    /// Asks for a certificate or token, which requires the authority's key.
    Issue(Issue),
    /// Asks whether the receiver serves clients. Sent by a node that cannot serve, and looks for nodes to take over its
    /// devices.
    Serves,
    /// Sent by a node that takes a snapshot or forwards a table request.
    Table(TableRequest),
    /// Sent by the coordinator of a snapshot.
    Snapshot(SnapshotRequest),
    /// Asks for the source file that a new node is to run.
    Program { cluster_name: String },
    /// Sent by the coordinator of a deploy.
    Deploy(DeployRequest),
    /// Lists the sender's full quotas. The reply is [`Reply::Present`].
    FullQuotas(Vec<FullQuota>),
    /// Announces that the receiver is about to be removed. The reply is [`Reply::Present`].
    PrepareToLeave,
}

/// A coordinator's request to a node that takes part in a snapshot: see `snapshot/`. `id` identifies the attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SnapshotRequest {
    /// Requests a step. It is repeated until the node has completed the step.
    Step { id: u64, purpose: Purpose, step: SnapshotStep },
    /// Ends an attempt for tables. Its pins are kept as these snapshots, each with its tenant.
    End { id: u64, snapshots: Vec<(u64, u8)> },
    /// Fetches the item with this number from a device's checkpoint in a backup.
    Part { id: u64, device: DeviceNumber, number: u64 },
    /// Releases one of the snapshots of `End`, or a backup at any step.
    Close { id: u64, purpose: Purpose },
}

/// The use of a snapshot, which determines its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    Table,
    Backup,
}

/// The answer to a [`SnapshotRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SnapshotResponse {
    /// `None` while the step is in progress.
    Reached(Option<Reached>),
    /// The snapshots for which the node has no room.
    Refused(Vec<u64>),
    /// `None` after the last item.
    Part(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
    Closed,
}

/// A node's report of a completed step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reached {
    /// For tables: the devices that are pinned or left out.
    pub devices: StepReached,
    /// For a backup: the pinned checkpoints.
    pub chains: Vec<PinnedDevice>,
}

/// A device whose newest checkpoint is pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedDevice {
    pub device: DeviceNumber,
    /// The term in which the node runs the device.
    pub term: u64,
    /// The checkpoint's epoch, and the time of its cut in microseconds since the Unix epoch. `None` if the device has
    /// no checkpoint.
    pub checkpoint: Option<(u64, u64)>,
    pub bytes: u64,
}

/// A request between nodes for tables and snapshots: see `query/`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TableRequest {
    /// Asks the leader for a snapshot.
    Lead { within_ms: u64, tenant: u8 },
    /// A client's request that this node has to answer.
    Client(Box<wire::table::Request>),
}

/// The answer to a [`TableRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TableResponse {
    Led(Result<wire::table::Snapshot, wire::Failed>),
    Client(Result<wire::table::Response, wire::Failed>),
}

/// The steps of a snapshot, in order: see `snapshot/mod.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SnapshotStep {
    Still,
    Hold,
    Cut,
    Pin,
    Release,
}

/// The progress of a node's devices in a snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StepReached {
    /// The devices that have dropped out of the snapshot, with the reasons.
    pub left_out: BTreeMap<DeviceNumber, String>,
    /// The devices whose checkpoint is pinned, each with its term and its shards.
    pub pinned: Vec<(DeviceNumber, u64, Vec<Range<u32>>)>,
}

/// A request between nodes during a migration: see `migration/mod.rs`, and `migration/retire.rs` for `Keeps`. `id`
/// identifies the migration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MigrationRequest {
    /// Asks a node to hold back its messages for these shards, and to answer once all earlier messages have arrived.
    /// The target node also prepares to receive the shards. `run` is the sender's incarnation.
    Hold { id: u64, run: u64, shards: Vec<Range<u32>>, from: DeviceNumber, to: DeviceNumber },
    /// The next part of the transferred shards, at offset `at`.
    Carry {
        id: u64,
        at: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
        last: bool,
    },
    /// Asks the target node, which now owns the shards, to answer once they are running.
    Arrive { id: u64 },
    /// Asks the source node whether the sender must continue to hold back messages.
    Look { id: u64 },
    /// Asks how many messages the receiver's devices retain for `device`. The receiver answers once it has seen
    /// `version` of the agreed state.
    Keeps { device: DeviceNumber, version: u64 },
}

/// The answer to a [`MigrationRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationResponse {
    /// No messages are in flight any more. `adoption` is the number that the target node assigns to this transfer;
    /// other nodes send 0.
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

/// The stage of a migration, as known to the source node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    UnderWay,
    CalledOff,
    Moved,
    /// The source node has since restarted, or has led so many other migrations that it has forgotten this one.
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
    /// The milliseconds since each node was last heard from. `None` if the responding node is not the leader.
    Heard(Option<Vec<(NodeNumber, u64)>>),
    Response(Box<wire::Response>),
    Replica(ReplicaResponse),
    MigrationResponse(Result<MigrationResponse, String>),
    WasRemoved(bool),
    Issued(Result<Issued, wire::Failed>),
    Serves(bool),
    Table(TableResponse),
    Snapshot(Result<SnapshotResponse, wire::Failed>),
    Program(Result<Option<Box<wire::program::RevisionSource>>, NotJoined>),
    Deploy(Result<DeployResponse, wire::Failed>),
}

/// The result of a successful join.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joined {
    pub number: NodeNumber,
    pub cluster: [u8; 16],
    pub cluster_name: String,
}

/// The reason why a node was not admitted.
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
