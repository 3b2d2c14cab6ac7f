//! Replicates devices' checkpoints to other nodes.
//!
//! The cluster agrees on which nodes are to have copies of a device's checkpoints (its *replicas*), and which of these are
//! *in sync*: a checkpoint is committed once it is durable on all of those. The node that runs the device sends each replica what
//! it lacks, and proposes changes to the in-sync replicas. One that has everything is added. One that does not answer is
//! removed, and only once the cluster has agreed on that does anything commit without it. So an in-sync replica has everything
//! committed, whatever has failed since, unless its disk has lost data. So before a device starts, its node compares the in-sync
//! copies. No replica is removed if fewer than `min_copies` would be left: then commits wait.
//!
//! | | file |
//! |---|---|
//! | the device's node: what is sent, and which replicas a commit waits for | `replicator.rs`, `replicator/send.rs`, `progress.rs` |
//! | when a commit waits for a replica that is not in sync yet | `catch_up.rs` |
//! | the replica's node: what is stored, and what is refused | `store.rs` |
//! | which copy a device starts from, and how a worse one is repaired | `position.rs`, `compare.rs`, `fetch.rs` |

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

/// What a device's node sends to a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Asks for the newest checkpoint of the copy.
    Newest,
    /// A [`Piece`](ringhold_storage::checkpoints::Piece) of a checkpoint that the copy lacks.
    Piece(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A part of an adoption: shards that have moved to the device since its last checkpoint. These `bytes` begin at offset
    /// `from`, of `total`.
    Adoption {
        number: u64,
        total: u64,
        from: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Confirms that a copy whose newest checkpoint is this one has everything. This request and the following ones are sent only to
    /// nodes that read version 4 of the agreed state.
    Confirm(Option<(u64, u64)>),
    /// Asks the node to check its copy, and to report its [`Position`].
    Position,
    /// Asks for what a copy lacks whose newest checkpoint is `has`. The items are counted from 0, and asked for in order.
    Fetch { has: Option<(u64, u64)>, item: u64 },
}

/// The answer to an [`ReplicaRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaResponse {
    /// The epoch of the copy's newest checkpoint, and the time of its cut. What the copy lacks is to be sent.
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
