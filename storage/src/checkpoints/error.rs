//! The errors of the checkpoint store.

use ringhold_kernels::checkpoint;

use super::{DEVICE_NAME_BYTES_MAX, FORMAT, Mismatch, PARTS_MAX, Part};
use crate::blocks;

/// An error from the checkpoint store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Blocks(#[from] blocks::Error),
    #[error("the disk failed while the checkpoint was written, and has been opened anew since")]
    Reopened,
    #[error(
        "the checkpoints have format {found}, and this build of Ringhold reads {FORMAT}: use the Ringhold that wrote them"
    )]
    OtherFormat { found: u32 },
    #[error("the folder of the checkpoints holds something else: {0}; move it away")]
    Foreign(String),
    #[error(transparent)]
    Damaged(#[from] Damage),
    #[error("no checkpoint {epoch} of `{device}` is kept: `ringhold storage list` shows those that are")]
    Unknown { device: String, epoch: u64 },
    #[error("checkpoint {epoch} of `{device}` is none after {newest}: epochs grow")]
    Stale { device: String, epoch: u64, newest: u64 },
    #[error("checkpoint {epoch} of `{device}` cannot tell changes since {base} ({why}): take a full one")]
    Base { device: String, epoch: u64, base: u64, why: String },
    #[error("`{0}` is no name of a device: it has 1 to {DEVICE_NAME_BYTES_MAX} bytes, none of them zero")]
    Device(String),
    #[error("{part} of checkpoint {epoch} of `{device}` is given what is no record: {source}")]
    Records { device: String, epoch: u64, part: Part, source: checkpoint::Error },
    #[error("what was sent of a checkpoint is none: its pieces {0}")]
    Piece(String),
    #[error("`{name}` takes nothing of term {term}: its device is in term {heard} by now, and another node may run it")]
    OlderTerm { name: String, term: u64, heard: u64 },
    #[error("the term that `{name}` has heard of last {what}: have its copy made anew")]
    Term { name: String, what: String },
    #[error("checkpoint {epoch} of `{device}` has more than {PARTS_MAX} parts")]
    Parts { device: String, epoch: u64 },
    #[error("checkpoint {epoch} of `{device}` holds actors that this binary runs otherwise: {}", list(mismatches))]
    Types { device: String, epoch: u64, mismatches: Vec<Mismatch> },
}

/// Describes the damage to a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("checkpoint {epoch} of `{device}` is damaged: {what}")]
pub struct Damage {
    pub device: String,
    pub epoch: u64,
    pub what: String,
}

fn list(mismatches: &[Mismatch]) -> String {
    mismatches.iter().map(Mismatch::to_string).collect::<Vec<_>>().join("; ")
}
