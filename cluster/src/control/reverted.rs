//! Detects whether this node's log was rolled back, because its data directory was restored from an older copy or its
//! disk lost synced data.
//!
//! A node that has forgotten its acknowledgements could help elect a leader that lacks committed entries, and its own
//! log cannot reveal the loss. So a starting node neither votes nor accepts entries until it has asked the other nodes
//! how far its log had reached. Each node remembers the acknowledgements that it received as the leader, and the
//! commits that it saw as a follower. The starting node participates once the leader confirms that nothing is missing
//! or, if there is no leader, once a quorum of the voters does.
//!
//! A node whose log lists it as the only member has no peers to ask, and participates immediately. If that log predates
//! the joining of other nodes, they will contact it. The node then rejects their entries, runs the check against them,
//! and stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use parking_lot::Mutex;
use ringhold_wire::log_limit::LogLimit;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::network::{Answer, Links, Request, Sender};
use super::running::Consensus;
use super::types::LogId;
use super::{Control, Inner, Timing};

/// How long a node waits for optional responses: from a possible leader or, if the node is the only voter, from
/// learners.
const PATIENCE: Duration = Duration::from_secs(1);

/// The Raft promises that a starting node finds on its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promises {
    /// The newest term in which the node has voted or accepted entries.
    pub term: u64,
    pub last: Option<LogId>,
}

impl Promises {
    /// Returns whether the node lacks an entry that it acknowledged to the leader of `term`. If the node has seen a
    /// later term, that term's leader may have truncated the entry legitimately.
    fn lack(&self, term: u64, acknowledged: LogId) -> bool {
        term >= self.term && Some(acknowledged) > self.last
    }
}

/// The state of the rollback check, both for this node and for answering other starting nodes.
pub(super) struct Verification {
    consensus: Arc<Consensus>,
    links: Links,
    timing: Timing,
    /// The identity of this node's log.
    identity: [u8; 16],
    /// Whether this node participates in Raft.
    done: AtomicBool,
    /// The last log entry at startup, if the node was the only member then.
    alone_at: OnceLock<Option<LogId>>,
    /// The addresses of unknown nodes that contacted this one before it participated, or while it was the only member.
    callers: Mutex<BTreeMap<u64, String>>,
    /// For each node, the term in which this node was its leader and the last entry that it acknowledged then.
    acknowledged: Mutex<BTreeMap<u64, (u64, LogId)>>,
    lines: LogLimit<u64>,
}

/// The result of asking the other nodes.
enum LogCheck {
    /// The node with this number reports that the starting node has lost data.
    Forgotten(u64, String),
    /// No node knows of anything missing, so the log is complete.
    Whole,
    /// Too few nodes have responded.
    Nothing,
}

impl Verification {
    pub fn new(consensus: Arc<Consensus>, links: Links, timing: Timing, identity: [u8; 16]) -> Verification {
        let (done, alone_at, callers, acknowledged, lines) = Default::default();
        Verification { consensus, links, timing, identity, done, alone_at, callers, acknowledged, lines }
    }

    pub fn is_done(&self) -> bool {
        self.done.load(SeqCst)
    }

    /// Records the followers' acknowledgements, if this node is the leader.
    pub fn note_acknowledged(&self) {
        let mut acknowledged = self.acknowledged.lock();
        self.consensus.metrics(|metrics| {
            let replication = metrics.replication.iter().filter(|_| metrics.state == ServerState::Leader).flatten();
            let entries = replication.filter_map(|(node, last)| Some((*node, (metrics.current_term, (*last)?))));
            acknowledged.extend(entries);
        });
    }

    /// Records an unknown caller, so that the check includes it. Applies while this node does not participate yet, and
    /// when the caller addresses it as a member although this node knows of no other members.
    pub fn note_caller(&self, sender: &Sender, request: &Request) {
        let is_for_this_log =
            matches!(request, Request::Raft { to, log, .. } if *to == self.consensus.number() && *log == self.identity);
        let is_alone = is_for_this_log && self.is_still_alone();
        let counts = is_alone || !self.is_done();
        if counts && !sender.address.is_empty() && self.consensus.peer(sender.number).is_none() {
            self.callers.lock().insert(sender.number, sender.address.clone());
            if is_alone {
                self.consensus.changes().happened();
            }
        }
    }

    /// Returns whether this node was the only member at startup, and has added none since. In that case, no other node
    /// has entries for its log unless the log was rolled back.
    pub fn is_still_alone(&self) -> bool {
        let Some(last) = self.alone_at.get() else { return false };
        self.consensus.metrics(|metrics| metrics.membership_config.log_id() <= last)
    }

    /// Handles the check of a starting node. `alone` is set if that node knows of no other voter.
    pub fn answer_started(&self, node: u64, promises: Promises, alone: bool) -> Answer {
        let forgotten = self.forgotten(node, promises, alone);
        if let Some(what) = &forgotten
            && let Some(left_out) = self.lines.admit(node)
        {
            tracing::error!(
                left_out,
                "node {node} has come back with an older copy of its data directory, or its disk has lost data: {what}. It is \
                 told to stop"
            );
        }
        Answer::Started { number: self.consensus.number(), leader: self.consensus.leader(), forgotten }
    }

    /// Describes a promise that the starting node made and that is missing from `promises`, if this node knows of one.
    fn forgotten(&self, node: u64, promises: Promises, alone: bool) -> Option<String> {
        self.note_acknowledged();
        let ends = promises.last.map_or("is empty".into(), |last| format!("ends at entry {}", last.index()));
        let acknowledged = self.acknowledged.lock().get(&node).copied();
        if let Some((_, last)) = acknowledged.filter(|(term, last)| promises.lack(*term, *last)) {
            return Some(format!("its log {ends}, and it had acknowledged entry {}", last.index()));
        }
        let (vote, agreed) = self.consensus.metrics(|metrics| (metrics.vote, metrics.cluster_committed));
        // A candidate votes for itself first.
        if vote.leader_id.voted_for == node && vote.leader_id.term > promises.term {
            let (had, has) = (vote.leader_id.term, promises.term);
            return Some(format!("it had stood for election in term {had}, and knows of none after term {has}"));
        }
        // A leader stores every committed entry.
        let has_led = vote.committed && vote.leader_id.voted_for == node;
        if let Some(agreed) = agreed.filter(|agreed| has_led && promises.lack(vote.leader_id.term, *agreed)) {
            return Some(format!("its log {ends}, and entry {} was agreed on while it led", agreed.index()));
        }
        let agreed = agreed.filter(|agreed| alone && Some(*agreed) > promises.last)?;
        Some(format!("its log {ends}, and entry {}, which needed its vote, was agreed on", agreed.index()))
    }

    async fn ask_about_start(&self, promises: Promises, waited: Duration) -> LogCheck {
        let own = self.consensus.number();
        let members = self.consensus.members();
        let alone = members.voters.iter().eq([&own]);
        let mut others = members.addresses.clone();
        others.extend(self.callers.lock().clone());
        others.remove(&own);
        if others.is_empty() {
            return LogCheck::Whole;
        }
        let request = Request::Started { node: own, promises, alone };
        let (links, within) = (&self.links, self.timing.election_min);
        let asked = others.iter().map(|(number, address)| {
            let request = &request;
            async move { links.ask(*number, address, request, within).await }
        });
        let (mut heard, mut leads) = (BTreeSet::new(), self.consensus.leader());
        for answer in join_all(asked).await {
            match answer {
                Ok(Answer::Started { number, forgotten: Some(what), .. }) => return LogCheck::Forgotten(number, what),
                Ok(Answer::Started { number, leader, forgotten: None }) => {
                    heard.insert(number);
                    leads = leader.or(leads);
                }
                Ok(_) | Err(_) => {}
            }
        }
        let all = others.keys().all(|number| heard.contains(number));
        heard.insert(own);
        let majority = 2 * members.voters.intersection(&heard).count() > members.voters.len();
        let is_known = match leads {
            Some(leader) => heard.contains(&leader),
            None => majority && (all || !alone),
        };
        if is_known || majority && waited >= PATIENCE { LogCheck::Whole } else { LogCheck::Nothing }
    }

    /// Records that the node has started as the only known member. Returns whether [`verify_alone`] must run.
    pub fn starts_alone(&self, promises: Promises) -> bool {
        // A new node has no members yet. `alone_at` is set only here, so `set` cannot fail.
        !self.consensus.members().addresses.is_empty() && self.alone_at.set(promises.last).is_ok()
    }

    /// Starts to vote and to accept entries.
    pub async fn take_part(&self) {
        if !self.done.swap(true, SeqCst) {
            self.callers.lock().clear();
            self.consensus.changes().happened();
            // Also needed if Raft was restarted in the meantime.
            self.consensus.stand_for_election().await;
        }
    }
}

/// Checks the promises that this node started with, then either lets it participate or stops it.
pub(super) async fn verify(control: Weak<Inner>, promises: Promises) {
    let began = Instant::now();
    loop {
        let Some(control) = control.upgrade().map(Control) else { return };
        match control.0.verification.ask_about_start(promises, began.elapsed()).await {
            LogCheck::Forgotten(by, what) => return control.0.consensus.stop(reverted(control.number(), by, &what)),
            LogCheck::Whole => return control.0.verification.take_part().await,
            LogCheck::Nothing => {}
        }
        let pause = control.0.timing.heartbeat;
        drop(control);
        sleep(pause).await;
    }
}

/// For a node that started as the only member: stops it if another node reports missing promises. Returns when a member
/// is added.
pub(super) async fn verify_alone(control: Weak<Inner>, promises: Promises) {
    loop {
        let Some(control) = control.upgrade().map(Control) else { return };
        if !control.0.verification.is_still_alone() {
            return;
        }
        let seen = control.changes();
        let is_called = !control.0.verification.callers.lock().is_empty();
        if is_called {
            let known = control.0.verification.ask_about_start(promises, PATIENCE).await;
            // A node that was added in the meantime legitimately knows of later entries.
            if let LogCheck::Forgotten(by, what) = known
                && control.0.verification.is_still_alone()
            {
                return control.0.consensus.stop(reverted(control.number(), by, &what));
            }
            control.0.verification.callers.lock().clear();
        }
        let (changes, pause) = (control.0.consensus.changes().clone(), control.0.timing.heartbeat);
        drop(control);
        sleep(pause).await;
        changes.since(seen).await;
    }
}

fn reverted(node: u64, by: u64, what: &str) -> String {
    format!(
        "the data directory of node {node} is older than what the node has promised its cluster, according to node {by}: {what}. \
         The directory was restored from an older copy, or its disk has lost data. Use the newer directory if you have it. Otherwise \
         run `ringhold node rejoin`, or remove the node (`ringhold node remove {node}`) and let it join as a new one with an empty data directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_acknowledged_counts_unless_a_later_leader_may_have_cut_it_off() {
        let entry = LogId::new_term_index;
        let promises = |term, last| Promises { term, last };
        assert!(!promises(5, Some(entry(5, 9))).lack(5, entry(5, 9)), "it has it");
        assert!(!promises(5, Some(entry(5, 10))).lack(5, entry(5, 9)), "it has more than it had said");
        assert!(promises(5, Some(entry(5, 8))).lack(5, entry(5, 9)));
        assert!(promises(4, None).lack(5, entry(5, 9)));
        assert!(!promises(6, Some(entry(6, 8))).lack(5, entry(5, 9)), "another leader has replaced it");
        assert!(!promises(6, Some(entry(4, 8))).lack(5, entry(5, 9)), "or may have");
    }
}
