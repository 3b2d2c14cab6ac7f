//! A node's persistent storage.
//!
//! - [`folder::DataFolder`] is the node's data directory, with its lock, format version and node id.
//! - [`dead_letters::DeadLetters`] stores the messages that were not handled, in sled or, for simulation, in memory.
//! - [`checkpoints::Checkpoints`] stores the state that devices recover from: increments in the [`commit_log`], and
//!   snapshots behind the narrow trait [`blocks::Blocks`], in sled or in memory.
//! - [`raft_log::RaftLog`] stores the cluster's Raft log, on the same trait.
//! - [`scrub`] finds and repairs damage in the checkpoints and the Raft log while they are in use.
//! - [`archive`] writes checkpoints to a file and reads them back, and [`backup`] does so for a running cluster.
//! - [`kernels::Kernels`] caches compiled GPU code.
//!
//! This layer knows the message format, but nothing of networks, devices or clocks. Time and randomness are passed in
//! as arguments.

pub mod accepted_loss;
pub mod archive;
pub mod backup;
pub mod blocks;
pub mod checkpoints;
pub mod commit_log;
pub mod dead_letters;
mod deferred_sync;
pub mod folder;
pub mod kernels;
mod opening;
pub mod owner;
pub mod raft_log;
pub mod scratch;
pub mod scrub;
pub mod shortage;
#[cfg(test)]
mod small_disk;
