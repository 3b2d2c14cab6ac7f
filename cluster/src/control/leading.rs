//! This node's view of which node is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::changes::Changes;
use super::lateness::Lateness;
use super::log_watch::{LOG_HUNG_AFTER, LogWatch};
use super::types::{Types, Vote};
use super::{Timing, tasks};

/// The approximate number of syncs, on different nodes, between a vote and the new leader's first message.
const SYNCS_PER_ELECTION: u32 = 4;

/// Tracks the leader by its heartbeats.
pub(super) struct Leading {
    timing: Timing,
    /// When a leader was last heard from.
    heard: Mutex<Option<Instant>>,
    /// When this node last knew of a leader, or else when it started. `None` while there is a leader.
    missed: Mutex<Option<Instant>>,
    /// The term and node number of the newest leader whose message has arrived. Raft may not have processed the message
    /// yet.
    announced: Mutex<Option<(u64, u64)>>,
    /// For each member, the vote and the send time of the last heartbeat from [`super::heartbeats`] that it
    /// acknowledged.
    acknowledged: Mutex<BTreeMap<u64, (Vote, Instant)>>,
    log: Arc<LogWatch>,
    lateness: Mutex<Lateness>,
}

impl Leading {
    pub fn new(timing: Timing) -> Leading {
        let (heard, announced, acknowledged, log, lateness) = Default::default();
        Leading { timing, heard, missed: Mutex::new(Some(Instant::now())), announced, acknowledged, log, lateness }
    }

    pub fn log(&self) -> &Arc<LogWatch> {
        &self.log
    }

    /// Records how late a timer fired.
    pub fn record_lateness(&self, late: Duration) {
        self.lateness.lock().record(late);
    }

    /// Returns how much longer than usual to wait for other nodes, because this machine is overloaded.
    pub fn patience(&self) -> Duration {
        self.lateness.lock().patience()
    }

    /// Returns whether this node may start an election. openraft's timeouts are fixed, so if votes or heartbeats took
    /// longer than they allow, each election would interrupt the previous one.
    pub fn may_campaign(&self) -> bool {
        let patience = self.patience();
        let is_led = self.heard.lock().is_some_and(|heard| heard.elapsed() < self.timing.election_max + patience);
        let is_electing = self.log.last_vote_write().is_some_and(|(written, took)| {
            written.elapsed() < (took * SYNCS_PER_ELECTION).min(LOG_HUNG_AFTER) + patience
        });
        !is_led && !is_electing
    }

    /// Records that a message from a leader has arrived.
    pub fn announce(&self, vote: &Vote) {
        let mut announced = self.announced.lock();
        *announced = announced.max(Some((vote.leader_id.term, vote.leader_id.voted_for)));
    }

    /// Returns the node from which to request a lease: the newest known leader, however long it has been silent. Asking
    /// the wrong node is harmless, but a node that sends no requests is declared dead.
    pub fn grantor(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        let announced = *self.announced.lock();
        let known = metrics.current_leader.map(|leader| (metrics.current_term, leader));
        let takes_part = metrics.running_state.is_ok() && !self.log.is_hung();
        announced.max(known).filter(|_| takes_part).map(|(_, leader)| leader)
    }

    /// Records that a member has acknowledged a heartbeat that bypassed Raft.
    pub fn acknowledged(&self, vote: Vote, member: u64, sent: Instant) {
        let mut acknowledged = self.acknowledged.lock();
        let last = acknowledged.entry(member).or_insert((vote, sent));
        if sent > last.1 {
            *last = (vote, sent);
        }
    }

    /// On the leader, returns for each member the age of the last message that the member acknowledged.
    pub fn heard_from_members(&self, metrics: &RaftMetrics<Types>) -> BTreeMap<u64, Duration> {
        let Some(heartbeats) = &metrics.heartbeat else { return BTreeMap::new() };
        let acknowledged = self.acknowledged.lock();
        let ages = heartbeats.iter().filter_map(|(member, at)| {
            let beside = acknowledged.get(member).filter(|(vote, _)| vote.leader_id.term == metrics.current_term);
            let ages = [at.as_ref().map(|at| at.elapsed()), beside.map(|(_, sent)| sent.elapsed())];
            Some((*member, ages.into_iter().flatten().min()?))
        });
        ages.chain([(metrics.id, Duration::ZERO)]).collect()
    }

    /// On the leader, returns the age of the last message that a quorum acknowledged.
    pub fn quorum_age(&self, metrics: &RaftMetrics<Types>) -> Option<Duration> {
        // The metrics are stale while Raft writes. A node that has started to vote for another one belongs to no
        // quorum.
        self.log.vote().filter(|vote| vote.leader_id.term == metrics.current_term)?;
        let heard = self.heard_from_members(metrics);
        let age_of = |voters: &BTreeSet<u64>| {
            let mut ages: Vec<Duration> = voters.iter().filter_map(|voter| heard.get(voter).copied()).collect();
            ages.sort_unstable();
            ages.get(voters.len() / 2).copied()
        };
        // Joint consensus requires a quorum of both the old and the new voters.
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.iter().map(age_of).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Records that the leader was heard from.
    pub fn heard(&self) {
        *self.heard.lock() = Some(Instant::now());
    }

    /// Returns how long this node has known of no leader, or `None` if there is one.
    pub fn missed_for(&self) -> Option<Duration> {
        self.missed.lock().map(|missed| missed.elapsed())
    }

    /// Records whether there is a leader now.
    fn record(&self, metrics: &RaftMetrics<Types>) {
        let mut missed = self.missed.lock();
        if self.leader(metrics).is_some() {
            *missed = None;
        } else if missed.is_none() {
            // The loss is noticed late, so date it back to the last contact.
            let led = metrics.last_quorum_acked.and_then(|acked| Instant::now().checked_sub(acked.elapsed()));
            *missed = led.max(*self.heard.lock()).or(Some(Instant::now()));
        }
    }

    pub fn leader(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        let leader = metrics.current_leader.filter(|_| metrics.running_state.is_ok())?;
        let counts = match leader == metrics.id {
            true => {
                let acked = self.quorum_age(metrics);
                // A sole voter needs no acknowledgements.
                let by_itself = metrics.membership_config.membership().voter_ids().eq([leader]);
                by_itself || acked.is_some_and(|acked| acked <= self.timing.election_max)
            }
            false => self.heard.lock().is_some_and(|heard| heard.elapsed() <= self.timing.election_max * 2),
        };
        counts.then_some(leader)
    }
}

/// Sends a change notification when the leader or the membership changes, and when Raft stops. The state machine sends
/// the notifications for applied entries.
pub(super) async fn watch(
    mut metrics: impl WatchReceiver<tasks::Watched, RaftMetrics<Types>>,
    leading: Arc<Leading>,
    changes: Arc<Changes>,
) {
    let about = |metrics: &RaftMetrics<Types>| {
        let members = *metrics.membership_config.log_id();
        (leading.leader(metrics), metrics.current_term, members, metrics.running_state.is_ok())
    };
    let mut last = None;
    // A leader that falls silent does not change the metrics, so they are also checked after a timeout.
    while !matches!(timeout(leading.timing.election_min, metrics.changed()).await, Ok(Err(_))) {
        let now = {
            let metrics = metrics.borrow_and_update();
            leading.record(&metrics);
            Some(about(&metrics))
        };
        if now != last {
            last = now;
            changes.happened();
        }
    }
    changes.happened();
}
