//! A voter's side of the lease protocol.

use super::at_most;

/// Enforces the lease protocol's rule for voters: after acknowledging a leader's message, a voter helps elect no other
/// leader for a fixed period. A new leader therefore knows that this period has passed since the last message on which
/// an earlier leader could have based a lease. See the `lease` module.
#[derive(Clone, Debug)]
pub struct Voter {
    /// The length of that period.
    silence_us: u64,
    /// When the voter last acknowledged a message. Initially the start time, because it may have acknowledged one just
    /// before a restart.
    heard_us: u64,
    /// The number of leaders' messages that are being processed, and may yet be acknowledged.
    hearing: u32,
}

impl Voter {
    /// Creates a voter's initial state. `silence_us` is the period in which it elects no other leader, and must be the
    /// same on all nodes.
    pub fn new(now_us: u64, silence_us: u64) -> Voter {
        Voter { silence_us, heard_us: now_us, hearing: 0 }
    }

    /// Records that a leader's message has arrived and is being processed.
    pub fn hears(&mut self) {
        self.hearing += 1;
    }

    /// Records that a message has been processed, and whether it is acknowledged or refused.
    pub fn heard(&mut self, now_us: u64, acknowledged: bool) {
        self.hearing -= 1;
        if acknowledged {
            self.heard_us = self.heard_us.max(now_us);
        }
    }

    /// Records that this node, as the leader, granted a lease based on a message that it sent at `sent_us` and a quorum
    /// acknowledged. This node is part of that quorum.
    pub fn led(&mut self, sent_us: u64) {
        self.heard_us = self.heard_us.max(sent_us);
    }

    /// Returns whether this node's vote may be used to elect a leader.
    pub fn may_elect(&self, now_us: u64) -> bool {
        self.hearing == 0 && now_us >= self.heard_us.saturating_add(self.silence_us)
    }

    /// Returns a lower bound on the true time since the last message on which an earlier leader based a lease. Valid
    /// only for a leader whose voters all obeyed the waiting period.
    pub fn waited_us(&self, now_us: u64) -> u64 {
        if self.may_elect(now_us) { at_most(self.silence_us) } else { 0 }
    }
}
