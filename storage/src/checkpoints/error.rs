//! The errors of the checkpoint store.

use ringhold_kernels::checkpoint;

use super::{DEVICE_NAME_BYTES_MAX, FORMAT, Mismatch, PARTS_MAX, Part};
use crate::blocks;

/// An error from the checkpoint store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Blocks(#[from] blocks::Error),
    #[error("the disk failed while the checkpoint was being written, and the store has been reopened since")]
    Reopened,
    #[error(
        "the checkpoints have format {found}, and this build of Ringhold reads {FORMAT}: use the release that wrote \
         them"
    )]
    OtherFormat { found: u32 },
    #[error(
        "the checkpoint directory contains unrecognized data: {0}. Restore a backup, or move the directory away and start the \
             node, which then waits for a replica or for `ringhold storage accept-loss`"
    )]
    Foreign(String),
    #[error(transparent)]
    Damaged(#[from] Damage),
    #[error("no checkpoint {epoch} of `{device}` is kept: `ringhold storage list` shows the available checkpoints")]
    Unknown { device: String, epoch: u64 },
    #[error("cannot write checkpoint {epoch} of `{device}`: its epoch must be greater than {newest}")]
    Stale { device: String, epoch: u64, newest: u64 },
    #[error("cannot base checkpoint {epoch} of `{device}` on checkpoint {base} ({why}): take a full checkpoint")]
    Base { device: String, epoch: u64, base: u64, why: String },
    #[error("invalid device name `{0}`: a name has 1 to {DEVICE_NAME_BYTES_MAX} bytes, none of them zero")]
    Device(String),
    #[error("invalid record for {part} of checkpoint {epoch} of `{device}`: {source}")]
    Records { device: String, epoch: u64, part: Part, source: checkpoint::Error },
    #[error("received an invalid checkpoint: its pieces {0}")]
    Piece(String),
    #[error(
        "`{name}` rejects writes of term {term}: its device is in term {heard} by now, and another node may run it"
    )]
    OlderTerm { name: String, term: u64, heard: u64 },
    #[error("the stored term of `{name}` {what}: the replica must be rebuilt")]
    Term { name: String, what: String },
    #[error("checkpoint {epoch} of `{device}` has more than {PARTS_MAX} parts")]
    Parts { device: String, epoch: u64 },
    #[error(
        "checkpoint {epoch} of `{device}` contains actor types that do not match this binary: {}",
        list(mismatches)
    )]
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
