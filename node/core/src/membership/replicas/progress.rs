//! The replication progress of a device's replicas, as tracked by the node that runs the device.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use ringhold_cluster::state::{Device, NodeNumber, State};
use ringhold_storage::checkpoints::Mark;

/// The state of all replicas, and the data that they should store.
#[derive(Default)]
pub struct ReplicaProgress {
    /// The error from reading the newest checkpoint for sending, if that failed.
    pub unreadable: Option<String>,
    /// The number of adoptions so far. An adoption contains shards that moved to the device since its last checkpoint.
    pub adoptions: u64,
    /// The number and content of the newest adoption, while it is being made durable here.
    pub adopting: (u64, Weak<Vec<u8>>),
    /// The last checkpoint whose sending began before it was durable here. Cleared when a commit waits for the
    /// replicas.
    pub ahead: Option<Mark>,
    pub copies: BTreeMap<NodeNumber, ReplicaState>,
}

impl ReplicaProgress {
    /// Returns whether a replica's newest checkpoint, `has`, is one that the local disk failed to store. `newest` is
    /// the newest local checkpoint. The replica's checkpoint contains all committed data, and no output held for it has
    /// been released, so the device can continue from either checkpoint.
    pub fn is_ahead(&self, has: Option<Mark>, newest: Option<Mark>) -> bool {
        has > newest && has == self.ahead
    }
}

/// The state of one replica.
#[derive(Default)]
pub struct ReplicaState {
    /// The incarnation of the replica's node that reported the following fields.
    pub run: Option<u64>,
    /// The newest checkpoint that the replica has reported.
    pub has: Option<Mark>,
    /// Like `has`, but not cleared when the replica has to be queried again.
    pub had: Option<Mark>,
    /// The count of adoptions when the replica last stored all of them.
    pub adopted: Option<u64>,
    /// Set when this replica was proposed as in sync: the count of changes to the in-sync set at that time. Until the
    /// set changes again, the replica may be a member.
    pub entering: Option<u64>,
    /// Set when commits wait for this replica because it has almost caught up: the number of times that its node had
    /// been declared dead by then. If the node is declared dead again, commits stop waiting.
    pub awaited: Option<u64>,
    /// The reason why the replica does not store the newest checkpoint.
    pub why: String,
    /// The timeout for the replica's next response. Not used while the replica delays commits that could continue
    /// without it.
    pub patience: Duration,
}

impl ReplicaState {
    /// Records the incarnation of the replica's node. After a restart, clears the reported position, so that the
    /// replica is queried again.
    pub fn is_of(&mut self, run: Option<u64>) {
        if self.run != run {
            (self.run, self.has, self.adopted) = (run, None, None);
        }
    }

    /// Records the newest checkpoint that the replica has reported.
    pub fn says(&mut self, has: Option<Mark>) {
        (self.has, self.had) = (has, has);
    }

    /// Records how long a request took, or waited without a response. The next request may take twice as long, up to
    /// `max`.
    pub fn took(&mut self, took: Duration, max: Duration) {
        self.patience = (2 * took).max(self.patience * 3 / 4).min(max);
    }

    /// Returns whether the replica has lost data, given that it now reports `has` as its newest checkpoint.
    pub fn has_lost(&self, has: Option<Mark>) -> bool {
        has < self.had
    }

    /// Returns whether the replica stores the newest checkpoint and all adoptions.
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
