//! Requests that import actors into a running cluster, or delete those that match a filter.
//!
//! A client sends them to any node, which divides the work among the nodes that own the shards. Rows to import can be larger than
//! a request, so they are *staged* in numbered pieces first, a batch at a time.

use std::ops::Range;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_actor::schema::Schema;
use serde::{Deserialize, Serialize};

use super::{Code, Failed, Key64, REQUEST_BYTES_MAX};

/// Bytes of a row to import before its state: key u64, handled u64, faults u32, all little-endian. The state follows as
/// `Packing::exported` writes it.
pub const IMPORT_HEAD_BYTES: usize = 20;
/// Bytes of an imported timer before its payload: see [`EditStep::Import`].
pub const IMPORT_TIMER_BYTES: usize = 16;
/// The most bytes of rows that are imported at a time.
pub const IMPORT_BATCH_BYTES_MAX: usize = 128 << 20;
/// The size of each piece of a client's batch but the last.
pub const IMPORT_PIECE_BYTES: usize = REQUEST_BYTES_MAX - 1_024;
/// How long the devices of one node may take for an edit, with the waits for their turn.
pub const EDIT_WORK_LIMIT: Duration = Duration::from_secs(300);
/// The most keys that the outcome of an edit lists.
pub const EDITED_KEYS_MAX: usize = 20;

/// A request to change actors from outside. All are about one type of one tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditRequest {
    /// From a client, the id of the type itself. Between nodes, that of the tenant's actors.
    pub type_id: TypeId,
    /// The layout that the sender knows: of the whole type, and of its state alone.
    pub layout_hash: u64,
    pub state_hash: u64,
    /// The tenant whose actors are meant; `None` for that of the client.
    pub tenant: Option<String>,
    pub scope: EditScope,
    pub step: EditStep,
}

/// The operation of an [`EditRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditStep {
    /// Asks whether rows of this layout can be imported, and how many at a time.
    Check,
    /// A piece of the batch with this id, which has `batch_bytes` in all. Piece 0 restarts the batch; the others may come
    /// in any order, and more than once.
    Stage {
        batch: u64,
        batch_bytes: u64,
        number: u32,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Imports a staged batch.
    Import {
        batch: u64,
        existing: Existing,
        /// Whether each row is followed by its actor's messages to itself: their number as a `u32`, and for each its due time
        /// (`u64`, µs), its stamp (`u64`) and its payload, which may be packed.
        has_timers: bool,
        /// Where the rows are from, for the audit log.
        source: String,
    },
    /// Deletes the actors that match the filter, or all.
    Delete { filter: Option<String> },
}

/// Where an edit applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditScope {
    /// In the whole cluster. Shards that are unavailable are retried for this long.
    Cluster { limit_ms: u64 },
    /// In those of these shards that the node owns. Only other nodes ask for this.
    Node { shards: Vec<Range<u32>> },
}

/// How an import treats a row whose actor exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Existing {
    /// The actor stays as it is. Of several rows with one key, the first counts.
    #[default]
    Keep,
    /// The row replaces the actor. Of several rows with one key, the last counts.
    Replace,
}

/// How many actors an import or a deletion has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edited {
    /// Rows that became new actors.
    pub created: u64,
    /// Rows that replaced an actor.
    pub replaced: u64,
    /// Rows that were left out because their actor exists.
    pub kept: u64,
    pub deleted: u64,
}

impl std::ops::AddAssign for Edited {
    fn add_assign(&mut self, more: Edited) {
        self.created += more.created;
        self.replaced += more.replaced;
        self.kept += more.kept;
        self.deleted += more.deleted;
    }
}

/// The response to an [`EditRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EditResponse {
    /// A batch may have this many rows.
    Checked {
        rows_max: u64,
    },
    Staged,
    /// The node has no room for the batch now, or no longer has it: stage it again later.
    NotStaged(String),
    /// The node does not know the sender's layout. It has this one.
    OtherLayout {
        schema: Box<Schema>,
        /// The change to the type's module that would let the node convert the sender's layout.
        advice: String,
    },
    Ended(EditOutcome),
}

/// The result of an import or a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditOutcome {
    pub edited: Edited,
    /// Keys of actors that were changed: at most [`EDITED_KEYS_MAX`].
    pub keys: Vec<Key64>,
    /// The shards in which it is complete and durable.
    pub shards: Vec<Range<u32>>,
    /// Why it is not complete in all that were asked for.
    pub failure: Option<EditFailure>,
}

/// Why an edit is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EditFailure {
    /// It may succeed later: a device restarts, or shards have moved.
    #[error("{0}")]
    NotNow(String),
    /// It fails until something is changed, such as a quota.
    #[error("{0}")]
    Refused(String),
}

impl From<EditFailure> for Failed {
    fn from(failure: EditFailure) -> Failed {
        match failure {
            // Some devices may have been edited.
            EditFailure::NotNow(why) => Failed::new(Code::OutcomeUnknown, why),
            EditFailure::Refused(why) => Failed::new(Code::Conflict, why),
        }
    }
}
