//! Requests that operators send to any node of a cluster, and the answers: see [`crate::wire::Request::Cluster`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringhold_actor::id::TypeId;
use ringhold_actor::schema::Schema;
use serde::{Deserialize, Serialize};

use super::layouts::TypeVersions;
use super::plan::{Move, Plan};
use super::program::{Deploy, DeployProgress, Deployed, Program, RevisionSource};
use crate::numbers::{DeviceNumber, NodeNumber};
use crate::tls::{Grant, SigningRequest};
use crate::wire;

/// A question about the cluster, or a change to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The status of the cluster. Waits up to `within_ms` for a quorum to confirm that it is the newest.
    Status { within_ms: u64 },
    /// The status of each node.
    Statuses,
    /// Which device owns which shard.
    Shards,
    /// Sets a setting.
    Set { name: String, value: String },
    /// Drains a node, or ends that: while it is draining, it is given nothing more.
    Drain { node: NodeNumber, draining: bool },
    /// Removes a node from the members.
    Remove { node: NodeNumber },
    /// Creates a token with which one node can join, valid for `valid_s`.
    Token { valid_s: u64 },
    /// Which shards would best be moved between the devices of all nodes that answer. Moves nothing.
    Plan,
    /// The load of the node's own devices, for a plan that another node makes.
    Loads,
    /// Moves shards of one device to another device. The answer comes once they have moved, however long that takes.
    Migrate { shards: Vec<Range<u32>>, to: DeviceNumber },
    /// Begins a backup: pins the newest checkpoints of all devices at one moment. The whole backup has to be done within
    /// `within_ms`.
    BackUp { within_ms: u64 },
    /// One item of the pinned checkpoint of a device that runs on `node`. `number` counts from 0; items are fetched in order.
    BackupPart { id: u64, node: NodeNumber, device: DeviceNumber, number: u64 },
    /// Ends a backup and releases its pinned checkpoints.
    EndBackup { id: u64 },
    /// Declares a node lost for good: other nodes take over its devices, without the data that only the lost node had. The answer
    /// comes once it owns nothing.
    Forsake { node: NodeNumber },
    /// As `Token`, for a node that is to receive the key of the certificate authority.
    TokenForHolder { valid_s: u64 },
    /// Issues a certificate for a key that the client has made.
    Certificate(SigningRequest),
    /// Revokes the certificate with this serial number, in hexadecimal. `expires_s`: when it expires, in seconds since the Unix
    /// epoch.
    Revoke { serial: String, expires_s: u64 },
    /// The certificates that are revoked and have not expired.
    Revoked,
    /// How long messages take on each node.
    Latencies,
    /// Adds a tenant, or gives it another quota.
    SetTenant { name: String, quota: Quota },
    /// The tenants with their quotas and usage.
    Tenants,
    /// The distribution of the shards, and the state of the leader's balancer.
    Balancing,
    /// Removes a tenant that has no actors.
    RemoveTenant { name: String },
    /// Counts the actors of the tenant with this number on the node's devices, for a removal that another node runs.
    TenantCount { number: u8 },
    /// The state of the disks of all nodes.
    Disks,
    /// The results of the node's own scrubbing.
    Scrub,
    /// The recorded access tokens, as a quorum confirms them.
    AccessTokens,
    /// The version numbers of the node's actor types.
    TypeVersions,
    /// The [details](super::Detail) of a node's dead letters.
    LetterDetails { node: NodeNumber, numbers: Vec<u64>, tenant: Option<u8> },
    /// The schema with this hash. If the connected node lacks it and `node` is set, it asks a node that runs this layout. If none
    /// does, it asks `node`.
    Schema { node: Option<NodeNumber>, layout_hash: u64 },
    /// How many queued messages and timers for an actor type the node's newest checkpoints contain.
    StoredMessages(TypeId),
    /// The revisions of the cluster's source file.
    Program,
    /// The text of a revision, by default of the current one.
    ProgramSource(Option<u32>),
    /// Activates a revision, once every node has compiled and checked it.
    Deploy(Box<Deploy>),
    /// How far the nodes have come with the deployed revision.
    DeployProgress,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Status(Box<Status>),
    Statuses {
        /// When they were asked: microseconds since the Unix epoch.
        at_us: u64,
        nodes: Vec<NodeStatus>,
    },
    Shards(Vec<Owned>),
    Done,
    /// The token as text, and when it expires: seconds since the Unix epoch.
    Token {
        text: String,
        expires_s: u64,
    },
    Plans(Vec<NodePlan>),
    Loads(Vec<Load>),
    Migrated(Migrated),
    BackupBegun(Box<BackupBegun>),
    /// The bytes of an item; `None` after the last.
    BackupPart(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
    /// The certificate and its authority's, both as PEM.
    Certificate {
        certificate: String,
        authority: String,
    },
    Revoked(Vec<Revoked>),
    /// Of the nodes that answer.
    Latencies(Vec<(NodeNumber, wire::Latencies)>),
    /// `silent` are nodes that did not answer: usage on those nodes is left out.
    Tenants {
        tenants: Vec<Tenant>,
        silent: Vec<NodeNumber>,
    },
    Balancing(Box<Balance>),
    TenantCount(TenantCount),
    Disks(Disks),
    /// `None` if the node makes no checkpoints.
    Scrub(Option<Scrub>),
    AccessTokens(Vec<TokenRecord>),
    TypeVersions(TypeVersions),
    /// The encoded details, by the numbers of their letters.
    LetterDetails(BTreeMap<u64, String>),
    Schema(Option<Box<Schema>>),
    StoredMessages(u64),
    Program(Program),
    ProgramSource(Box<RevisionSource>),
    Deploy(Box<Deployed>),
    DeployProgress(DeployProgress),
}

/// The state of a cluster's nodes and their disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// Of the nodes that scrub and have answered.
    pub scrubs: BTreeMap<NodeNumber, Scrub>,
    /// Each node's health, or why it did not report it.
    pub health: BTreeMap<NodeNumber, Result<super::Health, String>>,
}

/// A node's scrubbing results since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// The number of completed scrubs.
    pub completed: u64,
    /// The time since the last of them, or since the node started.
    pub age_ms: u64,
    /// The bytes that were verified.
    pub bytes: u64,
    /// How often damage was found, and how often it was repaired.
    pub found: u64,
    pub repaired: u64,
    /// Descriptions of the damage that is not repaired yet.
    pub unrepaired: Vec<String>,
}

/// The distribution of a cluster's shards, and the state of its balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balance {
    /// By node.
    pub shares: Vec<NodeShare>,
    /// `None` if the leader has only just been elected.
    pub balancing: Option<Balancing>,
}

/// The shards of a node, and its share of all by the weights of its devices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeShare {
    pub node: NodeNumber,
    pub shards: u32,
    pub share: u32,
    /// The node owns far more than its share. If `placement` does not balance shard counts, this also requires an eligible node
    /// without shards.
    pub is_far_over: bool,
}

/// The state of the balancer, for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balancing {
    /// Whether shards move automatically.
    pub auto: bool,
    /// The current move, and the planned ones.
    pub moving: Option<Move>,
    pub planned: Vec<Move>,
    /// Why nothing moves now, if something keeps shards from moving.
    pub waits: Option<String>,
    /// Moves that have failed and are tried again.
    pub failed: Vec<FailedMove>,
    /// Shards that were moved since this node leads.
    pub moved: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    pub from: DeviceNumber,
    pub to: DeviceNumber,
    pub why: String,
    /// How often it has failed in a row, and when it is tried again.
    pub times: u32,
    pub again_ms: u64,
}

/// A tenant's limits in the whole cluster; `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub actors: Option<u64>,
    /// The memory that its actors take.
    pub memory_bytes: Option<u64>,
    /// Messages of its clients in a second.
    pub messages_per_s: Option<u64>,
}

/// A tenant with its quota and usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub name: String,
    pub quota: Quota,
    pub uses: wire::TenantUse,
}

/// The actors of a tenant on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCount {
    pub actors: u64,
    /// The shards that were counted: those that the node's running devices serve.
    pub shards: Vec<Range<u32>>,
    /// Whether the quota lets one of these devices create an actor of the tenant.
    pub may_create: bool,
}

/// The public facts about an access token. The agreed state stores this encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// In hexadecimal.
    pub serial: String,
    pub name: String,
    pub grant: Grant,
    /// When it was issued, in RFC 3339, and at whose request.
    pub issued: String,
    pub by: String,
    /// Seconds since the Unix epoch.
    pub expires_s: u64,
}

/// A revoked certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    /// In hexadecimal.
    pub serial: String,
    /// When it expires: seconds since the Unix epoch.
    pub expires_s: u64,
}

/// A cluster at one moment, as seen by the node that was asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub name: String,
    /// A UUID.
    pub id: String,
    /// The node that was asked.
    pub asked: NodeNumber,
    pub leader: Option<NodeNumber>,
    /// Grows with each election.
    pub term: u64,
    /// Whether a quorum has just confirmed that this is the newest state.
    pub agreed: bool,
    /// Why not, if not.
    pub why_not: String,
    /// Indexes of the log on this node: the last entry, the last applied entry, the last entry in its newest snapshot.
    pub last_log: u64,
    pub applied: u64,
    pub snapshot: u64,
    pub shards: u32,
    pub nodes: Vec<Node>,
    pub devices: Vec<Device>,
    pub types: Vec<ActorType>,
    pub settings: Vec<Setting>,
}

/// The status that a node reports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: NodeNumber,
    pub name: String,
    /// Or why there is no answer.
    pub status: Result<Box<wire::Status>, String>,
}

/// A node in a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub number: NodeNumber,
    /// A UUID.
    pub id: String,
    pub name: String,
    pub address: String,
    pub zone: String,
    pub release: String,
    pub role: Role,
    pub draining: bool,
    /// How long ago the leader last heard from it; 0 for the leader itself. `None`: the leader has not heard from it, or could
    /// not be asked.
    pub heard_ms: Option<u64>,
    pub devices: u32,
    pub shards: u32,
}

/// A node's role in the consensus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It does not receive the log yet.
    #[default]
    Joining,
    /// It receives the log, and does not vote.
    Learner,
    Voter,
    Leader,
}

/// A device in a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub number: DeviceNumber,
    pub node: NodeNumber,
    pub name: String,
    pub kind: String,
    pub workers: u32,
    pub memory_bytes: Option<u64>,
    /// Where in its node's machine it is, as far as known.
    pub place: Place,
    pub shards: u32,
    /// Grows each time another node takes over the device, or its own node restarts without its data.
    pub term: u64,
    /// The nodes that replicate its checkpoints, beside its own.
    pub replicas: Vec<NodeNumber>,
    /// The nodes that have everything it has committed, including its own.
    pub in_sync: Vec<NodeNumber>,
}

/// The position of a device in its machine, as far as the machine reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The NUMA node that it is attached to.
    pub numa_node: Option<u32>,
    /// The PCI address of its GPU: `0000:3b:00.0`.
    pub pci: Option<String>,
    /// The PCI address of the switch that it is behind.
    pub pcie_switch: Option<String>,
    /// The PCI addresses at the other ends of its NVLinks: other GPUs, or NVLink switches.
    pub nvlinks: BTreeSet<String>,
}

/// An actor type in a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorType {
    pub name: String,
    pub layout_hash: u64,
    pub nodes: Vec<NodeNumber>,
}

/// A [`Setting`] that each node's configuration sets.
pub const LEASE: &str = "node.lease";
/// A [`Setting`] that the releases of the nodes determine: see `State::version` in `ringhold-cluster`.
pub const STATE_VERSION: &str = "state.version";

/// A setting in a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    pub name: String,
    pub value: String,
    pub about: String,
    /// Which values it accepts.
    pub rule: String,
}

/// Shards that belong to one device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned {
    /// `None`: no device owns them.
    pub device: Option<DeviceNumber>,
    pub shards: Vec<Range<u32>>,
    /// The largest of their terms.
    pub term: u64,
}

/// The plan for a node, or why there is none: then nothing is moved from it or to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlan {
    pub node: NodeNumber,
    pub plan: Result<Plan, String>,
}

/// The load of a device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub device: DeviceNumber,
    /// Whether it can give and take shards now.
    pub movable: bool,
    /// Messages that it handles per second.
    pub per_second: u64,
    /// The memory that its actors use, or would use on a GPU if that is more.
    pub memory_bytes: u64,
    /// Messages per second of the shards that are busier than its others, if known.
    pub shards: Vec<(u32, u64)>,
}

/// The result of a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrated {
    pub shards: u32,
    /// Bytes transferred.
    pub bytes: u64,
    /// How long the shards were quiesced: no message was admitted for them.
    pub stood_us: u64,
    /// From beginning to end.
    pub took_us: u64,
}

/// A backup that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupBegun {
    pub id: u64,
    /// The moment of the backup: it contains exactly the state that was durable then. Microseconds since the Unix epoch, by the
    /// clock of the node that was asked.
    pub at_us: u64,
    /// For how long no device committed anything.
    pub held_us: u64,
    /// The cluster's replicated state: see `State::to_bytes` in `ringhold-cluster`.
    pub state: Vec<u8>,
    pub cluster_id: [u8; 16],
    pub cluster_name: String,
    /// The name and layout hash of each actor type on any node.
    pub types: Vec<(String, u64)>,
    /// By number.
    pub devices: Vec<BackupDevice>,
}

/// A device in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDevice {
    pub device: DeviceNumber,
    pub name: String,
    pub kind: String,
    pub shards: Vec<Range<u32>>,
    /// The node that runs it.
    pub node: NodeNumber,
    /// Its checkpoint, and when that was cut: microseconds since the Unix epoch. `None` if it has none.
    pub checkpoint: Option<(u64, u64)>,
    /// The approximate size of its part of the backup.
    pub bytes: u64,
}
