//! Detects whether this node's log was rolled back: its data folder was restored from an older copy, or its disk has lost synced
//! data.
//!
//! A node that has forgotten what it acknowledged could elect a leader that lacks committed entries. Its log alone does not show
//! that. So a node that starts neither votes nor accepts entries before it has asked the others how far its log had come: each
//! node remembers what was acknowledged to it while it led, and what was agreed while it followed. The node takes part once the
//! leader knows of nothing more, or, if there is no leader, a majority of the voters.
//!
//! A node that was the only member of its cluster when it ended has no others to ask, and takes part at once. If its log is from
//! before others joined, those nodes call it: it then accepts nothing from them, asks them, and stops.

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

/// How long a node waits for answers that it could do without: from a possible leader, or, if it is the only voter, from nodes
/// that do not vote.
const PATIENCE: Duration = Duration::from_secs(1);

/// What a node that starts finds on its disk of its promises to others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promises {
    /// The newest term in which it has voted or accepted entries.
    pub term: u64,
    pub last: Option<LogId>,
}

impl Promises {
    /// Returns whether the node had acknowledged this entry to the leader of a term, and lacks it. If the node has heard of a
    /// later term, its leader may have truncated the entry rightfully.
    fn lack(&self, term: u64, acknowledged: LogId) -> bool {
        term >= self.term && Some(acknowledged) > self.last
    }
}

/// What this node knows about its own start, and those of other nodes.
pub(super) struct Verification {
    consensus: Arc<Consensus>,
    links: Links,
    timing: Timing,
    /// The identity of this node's log.
    identity: [u8; 16],
    /// This node takes part.
    done: AtomicBool,
    /// The last entry of its log when it started, if it was the only member.
    alone_at: OnceLock<Option<LogId>>,
    /// The addresses of nodes that called before that and are not members as far as this node knows.
    callers: Mutex<BTreeMap<u64, String>>,
    /// The last entry that each node has acknowledged to this one, and the term in which this one led then.
    acknowledged: Mutex<BTreeMap<u64, (u64, LogId)>>,
    lines: LogLimit<u64>,
}

/// What the other nodes know.
enum LogCheck {
    /// This node reports what the starting node has forgotten.
    Forgotten(u64, String),
    /// They know of nothing more: the log is complete.
    Whole,
    /// Too few have answered.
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

    /// Records what others have acknowledged, if this node leads.
    pub fn note_acknowledged(&self) {
        let mut acknowledged = self.acknowledged.lock();
        self.consensus.metrics(|metrics| {
            let replication = metrics.replication.iter().filter(|_| metrics.state == ServerState::Leader).flatten();
            let entries = replication.filter_map(|(node, last)| Some((*node, (metrics.current_term, (*last)?))));
            acknowledged.extend(entries);
        });
    }

    /// Records a node that calls while this one does not take part yet, or that treats this one as a member although it knows of
    /// no other.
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

    /// Returns whether this node was the only member of its cluster when it started, and has added none since. Then no other node
    /// has entries for its log, unless the log was rolled back.
    pub fn is_still_alone(&self) -> bool {
        let Some(last) = self.alone_at.get() else { return false };
        self.consensus.metrics(|metrics| metrics.membership_config.log_id() <= last)
    }

    /// Answers a node that has started. `alone`: as far as it knows, it is the only voter.
    pub fn answer_started(&self, node: u64, promises: Promises, alone: bool) -> Answer {
        let forgotten = self.forgotten(node, promises, alone);
        if let Some(what) = &forgotten
            && let Some(left_out) = self.lines.admit(node)
        {
            tracing::error!(
                left_out,
                "node {node} has come back with an older copy of its data folder, or its disk has lost data: {what}. It is \
                 told to stop"
            );
        }
        Answer::Started { number: self.consensus.number(), leader: self.consensus.leader(), forgotten }
    }

    /// Returns what a starting node had promised beyond these promises, as far as this node knows.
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
        // A leader has every agreed entry on its disk.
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
            async move { (*number, links.ask(*number, address, request, within).await) }
        });
        let (mut heard, mut leads) = (BTreeSet::new(), self.consensus.leader());
        for (asked, answer) in join_all(asked).await {
            match answer {
                Ok(Answer::Started { number, forgotten: Some(what), .. }) => return LogCheck::Forgotten(number, what),
                Ok(Answer::Started { number, leader, forgotten: None }) => {
                    heard.insert(number);
                    leads = leader.or(leads);
                }
                // The previous release does not know this request.
                Ok(_) => drop(heard.insert(asked)),
                Err(_) => {}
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

    /// Records that the node has started without knowing of another member. Returns whether [`verify_alone`] has to run.
    pub fn starts_alone(&self, promises: Promises) -> bool {
        // A new node has no members at all yet. Set only here, so it cannot fail.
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

/// Lets a node that has started with these promises take part once it may, or stops it.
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

/// Stops a node that has started with these promises as the only member, once another node knows of more. Returns when a member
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
            // A node that was added in the meantime rightfully knows of more.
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
        "the data folder of node {node} is older than what the node has promised its cluster, according to node {by}: {what}. \
         The folder was restored from an older copy, or its disk has lost data. Use the newer folder if you have it. Otherwise \
         remove the node (`ringhold node remove {node}`), and let it join as a new one with an empty data folder"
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
