//! The errors of creating a device, and of its checkpoints.

use ringhold_actor::former::NotConverted;
use ringhold_actor::id::Key;
use ringhold_kernels::{checkpoint, segment};
use ringhold_storage::checkpoints;

use crate::membership::NotReplicated;

/// Why a device could not be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("device `{0}`: {1}")]
    Segment(String, segment::Error),
    #[error("device `{0}`: cannot create its wake-up descriptors: {1}")]
    Bells(String, std::io::Error),
    #[error("device `{name}` cannot have GPU {gpu}: {why}")]
    Gpu { name: String, gpu: u32, why: String },
    #[error("device `{0}`: {1}")]
    Checkpoint(String, CheckpointError),
}

/// The reason why a checkpoint failed.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("the device's host exited during the checkpoint")]
    HostEnded,
    #[error(transparent)]
    Store(#[from] checkpoints::Error),
    #[error("the device sent an invalid record of a checkpoint: {0}")]
    Record(#[from] checkpoint::Error),
    #[error(transparent)]
    Replicator(#[from] NotReplicated),
    #[error("a checkpoint of device `{device}` cannot be restored: {why}")]
    Part { device: String, why: &'static str },
    #[error("the stored state of actor {key} of type `{name}` is not a valid value of its type")]
    State { name: String, key: Key },
    #[error(
        "{what} of type `{name}` was made by version {version} of the type, and cannot be converted to the current \
         version: {why}. Nothing was changed: correct the conversion, or start the release that ran before"
    )]
    NotConverted { name: String, what: String, version: u32, why: Box<NotConverted> },
}
