//! Tracks the write that Raft has in progress on its log.
//!
//! openraft handles nothing else while it waits for a write. The parts of the control plane that must not wait for the
//! disk read this record instead of asking openraft.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::failpoint::Failpoint;
use super::types::Vote;
use crate::failpoint;

/// A write that takes longer than this counts as hung. Until then, heartbeats and leases continue without the disk.
/// Afterwards they stop, so that another node takes over leadership and the devices: a node that cannot write its log
/// can learn of no further decisions.
pub const LOG_HUNG_AFTER: Duration = Duration::from_secs(5);

/// Tracks the writes to a node's log. Raft performs one at a time.
#[derive(Default)]
pub(super) struct LogWatch(Mutex<Writes>);

#[derive(Default)]
struct Writes {
    vote: Option<Vote>,
    pending_since: Option<Instant>,
    /// When the last vote became durable, and how long the write took.
    voted: Option<(Instant, Duration)>,
}

/// A guard for a write in progress. Drop it when the write has finished.
pub(super) struct Write<'a>(&'a LogWatch);

impl LogWatch {
    pub fn begin_write(&self) -> Write<'_> {
        self.0.lock().pending_since = Some(Instant::now());
        Write(self)
    }

    /// Records the node's vote. Call this before writing the vote: no other node may learn of a vote that is not
    /// recorded here.
    pub fn set_vote(&self, vote: Option<Vote>) {
        self.0.lock().vote = vote;
    }

    /// Returns the node's newest vote, which may not be durable yet.
    pub fn vote(&self) -> Option<Vote> {
        self.0.lock().vote
    }

    /// Records that a vote has become durable, and how long the write took.
    pub fn vote_written(&self, took: Duration) {
        self.0.lock().voted = Some((Instant::now(), took));
    }

    /// Returns when the last vote became durable, and how long the write took.
    pub fn last_vote_write(&self) -> Option<(Instant, Duration)> {
        self.0.lock().voted
    }

    /// Returns for how long the write in progress has been waiting for the disk.
    pub fn pending_for(&self) -> Option<Duration> {
        self.0.lock().pending_since.map(|since| since.elapsed())
    }

    pub fn is_hung(&self) -> bool {
        failpoint!(Failpoint::IgnoresHungLog => return false);
        self.pending_for().is_some_and(|pending| pending >= LOG_HUNG_AFTER)
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        self.0.0.lock().pending_since = None;
    }
}
