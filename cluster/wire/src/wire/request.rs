//! Requests from clients to nodes, and the responses other than status.

use ringhold_actor::id::{Form, Key, TypeId};
use ringhold_actor::schema::Schema;
use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::Close;
use super::{
    DeadLetters, DeviceStatus, Failed, FailureQuery, Failures, Health, LetterFilter, LettersDone, Owners, Status, admin,
};

/// A request from a client to a node, one per stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Status,
    Devices,
    /// The health of the node and its devices.
    Health,
    /// Every actor type with its schema and counters.
    ActorTypes,
    /// The state of one actor.
    Inspect {
        type_id: TypeId,
        key: Key64,
    },
    /// Waits until no actor of the cluster has anything left to do. With a timeout of zero, only the receiving node is checked.
    Settle {
        timeout_ms: u64,
    },
    /// The newest dead letters that match the filter.
    DeadLetters {
        filter: LetterFilter,
        limit: u32,
    },
    /// Retries the failed backends of a device now, after an operator has fixed them.
    Retry {
        device: String,
    },
    /// Sends dead letters again as tells, oldest first. Each is kept until its device has accepted it.
    RetryDeadLetters {
        filter: LetterFilter,
        /// How long to wait for space in the device's queues.
        timeout_ms: u64,
    },
    /// Deletes dead letters.
    DropDeadLetters {
        filter: LetterFilter,
    },
    /// Drains and stops the node, as SIGTERM does.
    Drain {
        timeout_ms: u64,
    },
    /// Which node owns which shard.
    Owners,
    /// A query about the cluster, or a change to it.
    Cluster(admin::Request),
    /// Moves a device to another backend, so that an operator can work on the current one, until [`Request::Retry`].
    LeaveBackend {
        device: String,
    },
    /// A request about the dead letters of another node of the cluster, by its number.
    DeadLettersOf {
        node: u32,
        request: LetterRequest,
    },
    /// The actors that currently handle the most messages.
    Busy(Busy),
    /// Stops an actor. Its queued messages and timers to itself are not handled.
    StopActor {
        type_id: TypeId,
        key: Key64,
        /// Whether its state is deleted too.
        frees: bool,
    },
    /// How long messages take on the node.
    Latencies,
    /// Changes how much the node logs, until it restarts: `error`, `warn`, `info`, `debug` or `trace`.
    LogLevel {
        level: String,
    },
    /// Each tenant's usage of the node.
    TenantUse,
    /// A request about an actor as an operator names it.
    OfActor {
        actor: NamedActor,
        request: ActorRequest,
    },
    /// Whose actors the client reaches.
    Tenancy,
    /// A request for a table of actors, or for its changes.
    Table(super::table::Request),
    /// A step of an import, or a deletion by filter.
    Edit(super::EditRequest),
    /// The recent metrics, slow asks and traces that nodes keep in memory.
    Recent(super::recent::Request),
    /// The last lines of the node's audit log, the newest first.
    Audit {
        /// Whether to read the separate log of issued certificates, which other changes never displace.
        issued_only: bool,
        limit: u32,
    },
    /// The failed messages of a client, or of its tenant's actors.
    Failures(FailureQuery),
    /// Sends the messages of another node's dead letters to actors of this node, and waits until they are durable.
    Resend {
        /// The letters as they are stored.
        letters: Vec<Vec<u8>>,
        /// How long to wait for space in the device's queues.
        timeout_ms: u64,
    },
}

/// Requests about the dead letters of any node: see the [`Request`]s with these names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LetterRequest {
    List { filter: LetterFilter, limit: u32 },
    Retry { filter: LetterFilter, timeout_ms: u64 },
    Drop { filter: LetterFilter },
}

impl From<LetterRequest> for Request {
    fn from(request: LetterRequest) -> Request {
        match request {
            LetterRequest::List { filter, limit } => Request::DeadLetters { filter, limit },
            LetterRequest::Retry { filter, timeout_ms } => Request::RetryDeadLetters { filter, timeout_ms },
            LetterRequest::Drop { filter } => Request::DropDeadLetters { filter },
        }
    }
}

/// An actor as an operator names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedActor {
    /// The id of the type itself, whichever the tenant.
    pub type_id: TypeId,
    pub key: Key64,
    /// The key as it was typed. The audit log has it.
    pub typed: String,
    /// The tenant whose actor it is; `None` for that of the client.
    pub tenant: Option<String>,
}

/// A request about a [`NamedActor`]: see the [`Request`]s with these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorRequest {
    Inspect,
    StopActor { frees: bool },
}

impl NamedActor {
    /// Returns the request that names the actor by its id alone.
    pub fn by_id(&self, request: ActorRequest) -> Request {
        let (type_id, key) = (self.type_id, self.key);
        match request {
            ActorRequest::Inspect => Request::Inspect { type_id, key },
            ActorRequest::StopActor { frees } => Request::StopActor { type_id, key, frees },
        }
    }
}

/// A request for the actors that handle the most messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Busy {
    /// Only those of this type.
    pub type_id: Option<TypeId>,
    /// The most actors to return.
    pub limit: u32,
    /// Whether to include the whole cluster, or only the node that receives the request.
    pub all_nodes: bool,
    /// Only those of the tenant with this number. The client's node sets it.
    #[doc(hidden)]
    pub tenant: Option<u8>,
}

/// A [`Key`] as it is encoded on control streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key64(pub u64);

impl From<Key> for Key64 {
    fn from(key: Key) -> Key64 {
        Key64(key.0)
    }
}

impl From<Key64> for Key {
    fn from(key: Key64) -> Key {
        Key(key.0)
    }
}

/// The response to a [`Request`]: one variant for each kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Status(Box<Status>),
    Devices(Vec<DeviceStatus>),
    Health(Health),
    ActorTypes(Vec<ActorType>),
    Inspected(ActorState),
    Settled(Settled),
    /// The names of the device's backends that are retried.
    Retrying(Vec<String>),
    DeadLetters(DeadLetters),
    /// The response to both retry and drop.
    DeadLettersDone(LettersDone),
    /// The drain has begun; the connection will close with [`Close::Stopping`].
    Draining,
    Failed(Failed),
    Owners(Owners),
    Cluster(admin::Response),
    /// The backend that the device moves to.
    LeavingBackend(String),
    Busy(BusyOfTenants),
    StoppedActor(StoppedActor),
    Latencies(Latencies),
    /// The level before.
    LogLevel(String),
    /// By the tenant's number.
    TenantUse(Vec<(u8, TenantUse)>),
    Tenancy(Tenancy),
    Table(super::table::Response),
    Edit(super::EditResponse),
    Recent(super::recent::Response),
    /// Each line is a JSON object.
    Audit(Vec<String>),
    /// The answer of each node, by its number.
    Failures(Vec<(u32, Result<Failures, Failed>)>),
    /// For each letter, `None` if its message is durable, or else the number of the reason why it was not sent.
    Resent(Vec<Option<u8>>),
}

/// Whose actors a client reaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenancy {
    /// The client's tenant.
    pub own: String,
    /// The other tenants, for a client of the default one. No other client may name any.
    pub others: Vec<String>,
    /// The types of which all tenants have the same actors.
    pub shared: Vec<TypeId>,
}

/// A tenant's usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantUse {
    pub actors: u64,
    /// The memory that these take.
    pub memory_bytes: u64,
    /// Messages of its clients in a second, over about the last one.
    pub messages_per_s: u64,
}

impl TenantUse {
    /// Adds the tenant's usage on another node.
    pub fn add(&mut self, more: &TenantUse) {
        self.actors += more.actors;
        self.memory_bytes += more.memory_bytes;
        self.messages_per_s += more.messages_per_s;
    }
}

/// How long messages took on a node since it started: how many took how long, in the buckets of
/// [`Histogram`](ringhold_actor::histogram::Histogram).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies {
    /// From an ask's arrival to its answer.
    pub asks: Vec<u64>,
    /// From when a message was sent until its handler began, by device.
    pub waits: Vec<(String, Vec<u64>)>,
    /// How many new messages may wait at a worker now, by device; the smallest of its workers' windows.
    pub windows: Vec<(String, u64)>,
}

/// The answer to [`Request::Busy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyOfTenants {
    /// Sorted by load, the busiest first. Each with the tenant whose actor it is, unless that was removed.
    pub actors: Vec<(BusyActor, Option<String>)>,
    /// Nodes that did not respond, so that their actors are missing.
    pub silent: Vec<SilentNode>,
}

/// An actor that handles many messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyActor {
    pub type_id: TypeId,
    pub key: Key64,
    pub node: String,
    pub device: String,
    /// Messages handled per second, measured over about half a second.
    pub per_second: u64,
}

/// A node that did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentNode {
    pub node: String,
    pub why: String,
}

/// The answer to [`Request::StopActor`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedActor {
    pub device: String,
    /// The number of its messages and timers to itself, which are now dead letters.
    pub not_run: u64,
}

/// An actor type on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActorType {
    pub type_id: TypeId,
    pub layout_hash: u64,
    pub schema: Schema,
    /// Whether it was written in Python.
    pub is_python: bool,
    pub actors: u64,
    /// The memory that they take.
    pub memory_bytes: u64,
    pub handled: u64,
    pub faults: u64,
}

/// A consistent snapshot of the state of one actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorState {
    pub type_id: TypeId,
    pub key: Key64,
    pub form: Form,
    pub device: String,
    pub worker: u32,
    pub handled: u64,
    pub faults: u32,
    pub layout_hash: u64,
    /// Encoded in the layout of the type's schema.
    pub state: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// Whether everything was handled in time. Pending timers do not count.
    pub settled: bool,
    /// The number of messages still queued.
    pub queued: u64,
    pub waited_ms: u64,
}
