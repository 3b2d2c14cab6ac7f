//! What must survive a restart.
//!
//! [`folder::DataFolder`] is the node's folder: one process at a time, one format version, one node id.
//! [`dead_letters::DeadLetters`] keeps the messages that were not handled, in sled or, for simulation, in memory.
//! [`checkpoints::Checkpoints`] keeps what devices recover from: increments in the [`commit_log`], and snapshots behind the narrow
//! trait [`blocks::Blocks`], in sled or in memory.
//! [`export`] writes checkpoints to a file and reads them back, and [`backup`] does so for a running cluster.
//! [`raft_log::RaftLog`] keeps what nodes agree on, over the same trait.
//! [`scrub`] finds and repairs damage in both while they are in use.
//! [`kernels::Kernels`] caches compiled GPU code.
//!
//! This layer knows messages but not their senders: no networks, no devices, no clocks. Time and randomness are arguments.

pub mod accepted_loss;
pub mod backup;
pub mod blocks;
pub mod checkpoints;
pub mod commit_log;
pub mod dead_letters;
pub mod export;
pub mod folder;
pub mod kernels;
mod opening;
pub mod owner;
pub mod raft_log;
pub mod scrub;
pub mod shortage;
