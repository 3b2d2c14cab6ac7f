//! Replicates devices' checkpoints to other nodes.
//!
//! The cluster agrees on which nodes should store a device's checkpoints (its *replicas*), and which of these are *in
//! sync*: a checkpoint is committed once it is durable on all in-sync replicas. A *copy* is any node's set of the
//! device's checkpoints: a replica, or the checkpoints on the device's own node.
//!
//! The node that runs the device sends each replica its missing data, and proposes changes to the in-sync set. A
//! replica that has caught up is added. A replica that does not respond is removed, and nothing commits without it
//! until the cluster has agreed on the removal. A replica is not removed if fewer than `min_copies` would be left;
//! commits wait instead.
//!
//! An in-sync replica therefore stores all committed data after any failure, unless its disk has lost data. To detect
//! such a loss, a device's node compares the in-sync copies before the device starts.
//!
//! | | file |
//! |---|---|
//! | the device's node: sending, and waiting for replicas | `replicator.rs`, `replicator/send.rs`, `progress.rs` |
//! | when a commit waits for a replica that is not in sync yet | `catch_up.rs` |
//! | the replica's node: storing data, and rejecting stale requests | `store.rs` |
//! | choosing the copy to start from, and repairing a worse copy | `position.rs`, `compare.rs`, `fetch.rs` |
//! | continuing with a loss, and keeping the other copies | `compare/loss.rs`, `store/aside.rs` |

mod catch_up;
mod compare;
mod fetch;
mod position;
mod progress;
mod replicator;
mod store;

use ringhold_storage::checkpoints::{Mark, Taken};
use serde::{Deserialize, Serialize};

pub use compare::Comparison;
use position::Position;
pub use replicator::{NotReplicated, Replicator};
pub use store::ReplicaStore;

/// A request from a device's node to a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Asks for the replica's newest checkpoint.
    Newest,
    /// A [`Piece`](ringhold_storage::checkpoints::Piece) of a checkpoint that the replica is missing.
    Piece(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A part of an adoption: shards that have moved to the device since its last checkpoint. `bytes` begins at offset
    /// `from` of the adoption, whose size is `total`.
    Adoption {
        number: u64,
        total: u64,
        from: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Confirms that the replica is up to date if its newest checkpoint is the given one.
    Confirm(Option<(u64, u64)>),
    /// Asks the node to check its copy, and to report its [`Position`].
    Position,
    /// Asks for one item of the data missing from a copy whose newest checkpoint is `has`. Items are numbered from 0,
    /// and must be requested in order.
    Fetch { has: Option<(u64, u64)>, item: u64 },
    /// Like `Fetch`, for the intact part of a damaged copy.
    Salvage { has: Option<(u64, u64)>, item: u64 },
    /// Asks the node to set its copy aside, because an operator has accepted a loss at this time. The response is `Whole`
    /// once the copy may be overwritten, and `Some` if it may not.
    SetAside { accepted_s: u64 },
}

/// The response to a [`ReplicaRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaResponse {
    /// The epoch of the replica's newest checkpoint, and the time of its cut. The sender should continue from there.
    Has(Option<(u64, u64)>),
    /// The piece was accepted, and the next one is expected.
    Some,
    /// The checkpoint, or the adoption, is durable.
    Whole,
    Position(Position),
    /// An [`Item`](ringhold_storage::checkpoints::Item); `None` after the last.
    Item(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
}

impl From<Option<Mark>> for ReplicaResponse {
    fn from(newest: Option<Mark>) -> ReplicaResponse {
        ReplicaResponse::Has(newest.map(|Mark { epoch, at_us }| (epoch, at_us)))
    }
}

impl From<Taken> for ReplicaResponse {
    fn from(taken: Taken) -> ReplicaResponse {
        match taken {
            Taken::Some => ReplicaResponse::Some,
            Taken::Whole => ReplicaResponse::Whole,
            Taken::Not { newest } => newest.into(),
        }
    }
}
