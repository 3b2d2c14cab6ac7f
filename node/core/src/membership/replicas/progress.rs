//! What the node that runs a device knows about its replicas.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use ringhold_cluster::state::{Device, NodeNumber, State};
use ringhold_storage::checkpoints::Mark;

/// The state of all replicas, and what they are to have.
#[derive(Default)]
pub struct ReplicaProgress {
    /// Why the newest checkpoint cannot be read to be sent, if that fails.
    pub unreadable: Option<String>,
    /// How many adoptions there have been: shards that moved to the device since its last checkpoint.
    pub adoptions: u64,
    /// The number and content of the newest adoption, while it is being made durable here.
    pub adopting: (u64, Weak<Vec<u8>>),
    /// The checkpoint that was last sent before it was durable here, until a commit waits for the replicas.
    pub ahead: Option<Mark>,
    pub copies: BTreeMap<NodeNumber, ReplicaState>,
}

impl ReplicaProgress {
    /// Returns whether a replica has a checkpoint that was refused by the disk here, where this is the newest one. It contains all
    /// that is committed, and nothing that was held for it has been released, so the device can go on from either.
    pub fn is_ahead(&self, has: Option<Mark>, newest: Option<Mark>) -> bool {
        has > newest && has == self.ahead
    }
}

/// The state of one replica.
#[derive(Default)]
pub struct ReplicaState {
    /// The incarnation of its node that reported the following.
    pub run: Option<u64>,
    /// The newest checkpoint that it has reported.
    pub has: Option<Mark>,
    /// The same, but not cleared when the replica has to be asked again.
    pub had: Option<Mark>,
    /// The count of adoptions when it last had all of them.
    pub adopted: Option<u64>,
    /// Set when this replica was proposed as in sync: the count of changes to the in-sync set at that time. Until the set
    /// changes once more, the replica may be in it.
    pub entering: Option<u64>,
    /// Set when commits wait for this replica to catch up, because it lacks little: how often its node had been given up at
    /// that time. If the node is given up again, commits no longer wait.
    pub awaited: Option<u64>,
    /// Why it does not have the newest checkpoint.
    pub why: String,
    /// How long its next answer may take, unless commits wait for it needlessly.
    pub patience: Duration,
}

impl ReplicaState {
    /// Forgets what the replica reported if its node has restarted: then it has to be asked again.
    pub fn is_of(&mut self, run: Option<u64>) {
        if self.run != run {
            (self.run, self.has, self.adopted) = (run, None, None);
        }
    }

    /// Records the newest checkpoint that the replica has.
    pub fn says(&mut self, has: Option<Mark>) {
        (self.has, self.had) = (has, has);
    }

    /// Records how long a request took, or waited without an answer. The next one may take twice as long, up to `max`.
    pub fn took(&mut self, took: Duration, max: Duration) {
        self.patience = (2 * took).max(self.patience * 3 / 4).min(max);
    }

    /// Returns whether the replica has lost data, if this is the newest checkpoint that it has.
    pub fn has_lost(&self, has: Option<Mark>) -> bool {
        has < self.had
    }

    /// Returns whether the replica has everything.
    pub fn is_whole(&self, newest: Option<Mark>, adoptions: u64) -> bool {
        self.has == newest && self.adopted == Some(adoptions)
    }

    /// Returns whether the replica may be in sync although this node has not learned so yet.
    pub fn may_enter(&self, device: &Device) -> bool {
        self.entering.is_some_and(|changes| changes >= device.changes)
    }

    /// Returns whether commits wait for the replica although it is not known to be in sync.
    pub fn is_needed(&self, state: &State, device: &Device, node: NodeNumber) -> bool {
        self.may_enter(device) || self.awaited == Some(state.times_given_up(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_just_sent_and_refused_here_is_ahead() {
        let mark = |epoch| Some(Mark { epoch, at_us: epoch * 1_000 });
        let mut known = ReplicaProgress::default();
        assert!(!known.is_ahead(None, None) && !known.is_ahead(mark(5), mark(4)), "it may be of an earlier start");
        known.ahead = mark(5);
        assert!(known.is_ahead(mark(5), mark(4)) && known.is_ahead(mark(5), None));
        assert!(!known.is_ahead(mark(5), mark(5)), "it is durable here");
        assert!(!known.is_ahead(mark(4), mark(4)) && !known.is_ahead(mark(5), mark(6)));
    }

    #[test]
    fn what_a_replica_has_said_counts_until_its_node_is_started_again() {
        let mark = |epoch| Some(Mark { epoch, at_us: epoch * 1_000 });
        let mut copy = ReplicaState::default();
        copy.is_of(Some(7));
        assert!(!copy.has_lost(None));
        copy.says(mark(5));
        copy.adopted = Some(0);
        copy.is_of(Some(7));
        assert!(copy.is_whole(mark(5), 0));
        copy.is_of(Some(8));
        assert!(!copy.is_whole(mark(5), 0), "it is asked again");
        assert!(!copy.has_lost(mark(5)) && !copy.has_lost(mark(6)));
        assert!(copy.has_lost(mark(4)) && copy.has_lost(None));
    }
}
