//! Drives the lease protocol: each node requests its lease, and the leader grants it. See [`super::lease`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::failpoint::Failpoint;
use super::leading::Leading;
use super::lease::{Event, Grantor, Holder, Verdict, Voter};
use super::network::{Answer, Links, Renewal, Request, Start};
use super::own_lease::{Dismissed, Lease, Suspensions};
use super::running::Consensus;
use super::types::{LogId, Types};
use super::{Role, Timing, failover};
use crate::failpoint;
use crate::state::{Command, DeviceNumber, NodeNumber, Refused, SwitchStep};

/// The number of renewals per lease duration.
const ASKS_PER_LEASE: u32 = 4;
/// The maximum number of renewals in flight.
const ASKS_MAX: usize = 8;
/// How long after its own start a leader waits for the nodes that restart with it in a deploy.
const RESTART_PATIENCE: Duration = Duration::from_secs(10);

/// Combines a node's three roles in the lease protocol: holder, grantor and voter.
pub(super) struct LeaseManager {
    consensus: Arc<Consensus>,
    links: Links,
    timing: Timing,
    lease: Lease,
    started_us: u64,
    /// The node is about to shut down, so silence from other nodes does not mean that they have failed.
    ending: AtomicBool,
    halves: Mutex<Halves>,
}

struct Halves {
    holder: Holder,
    grantor: Grantor,
    voter: Voter,
    suspensions: Suspensions,
    /// The term in which this node is the leader and has applied all entries from earlier leaders.
    serving: Option<u64>,
    /// A membership change that adds other voters is in progress.
    joining: bool,
    /// The membership at the time of a change that may have added other voters. Until the membership changes, assume
    /// that they can elect another leader.
    joined: Option<Option<LogId>>,
    /// The nodes that an operator has declared permanently lost, each with its latest incarnation.
    forsaken: BTreeMap<NodeNumber, u64>,
}

impl LeaseManager {
    /// `started_us` is the control plane's start time on the lease clock.
    pub fn new(consensus: Arc<Consensus>, links: Links, timing: Timing, lease: Lease, started_us: u64) -> LeaseManager {
        let us = |span: Duration| span.as_micros() as u64;
        let grantor = Grantor::new(us(timing.lease), us(timing.spare));
        let voter = Voter::new(started_us, us(timing.election_max));
        let halves = Halves {
            holder: Holder::default(),
            grantor,
            voter,
            suspensions: Suspensions::default(),
            serving: None,
            joining: false,
            joined: None,
            forsaken: BTreeMap::new(),
        };
        let ending = AtomicBool::new(false);
        LeaseManager { consensus, links, timing, lease, started_us, ending, halves: Mutex::new(halves) }
    }

    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    fn now_us(&self) -> u64 {
        self.lease.now_us()
    }

    /// Records that a leader's message has arrived. Drop the returned guard before acknowledging the message.
    pub fn hears(&self) -> LeaderMessage<'_> {
        self.halves.lock().voter.hears();
        LeaderMessage { lease_manager: self, acknowledged: true }
    }

    /// Returns whether the vote that this node has just cast may be used to elect a leader.
    pub fn may_elect(&self) -> bool {
        let halves = self.halves.lock();
        halves.voter.may_elect(self.now_us())
    }

    /// Keeps renewing this incarnation's lease. Returns when the node must shut down because it was declared dead,
    /// removed or replaced.
    pub async fn keep(&self, start: Start) -> Dismissed {
        let given_up = start.given_up;
        let own = self.consensus.number() as NodeNumber;
        let mut asks = FuturesUnordered::new();
        let mut due = interval(self.timing.lease / ASKS_PER_LEASE);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_due, mut asked) = (true, None);
        // A newly elected leader may first have to apply the entries from earlier leaders.
        let (mut again, mut is_again) = (Instant::now(), false);
        let mut was_known = false;
        loop {
            let seen = self.consensus.changes().count();
            let state = self.consensus.state();
            if state.times_given_up(own) > given_up {
                self.lease.show(0);
                return Dismissed::GivenUp;
            }
            // Once this incarnation has been admitted, any other incarnation must be a later one.
            let is_known = state.nodes.get(&own).map(|member| member.incarnation == start.run);
            if was_known && is_known == Some(false) {
                self.lease.show(0);
                return Dismissed::Replaced;
            }
            was_known |= is_known == Some(true);
            let leader = self.consensus.metrics(|metrics| self.consensus.leading().grantor(metrics));
            // Send a request to a newly elected leader immediately.
            let alone = self.is_alone();
            if !alone && (is_due || leader != asked) && asks.len() < ASKS_MAX {
                (is_due, is_again, asked) = (false, false, leader);
                if let Some(leader) = leader {
                    asks.push(self.renew(leader, own, start));
                }
            }
            tokio::select! {
                biased;
                Some((sent_us, renewal)) = asks.next() => match renewal {
                    Renewal::Granted { span_us } => {
                        let mut sent_us = sent_us;
                        failpoint!(Failpoint::CountsFromTheAnswer => sent_us = self.now_us());
                        self.lease_event(&mut self.halves.lock(), Event::Granted { sent_us, span_us });
                    }
                    Renewal::NotNow => (again, is_again) = (Instant::now() + self.timing.heartbeat, true),
                    Renewal::GivenUp { times } => {
                        tracing::warn!("the node was declared dead {times} times, and knew of only {given_up}");
                        self.lease.show(0);
                        return Dismissed::GivenUp;
                    }
                    Renewal::Removed => {
                        self.lease.show(0);
                        return Dismissed::Removed;
                    }
                },
                // A sole voter sends no requests, so it needs no timer.
                _ = due.tick(), if !alone => is_due = true,
                () = sleep_until(again), if !alone && is_again => (is_due, is_again) = (true, false),
                _ = self.consensus.changes().since(seen) => {}
            }
        }
    }

    /// Requests this node's lease. Returns the send time and the response.
    pub async fn renew(&self, leader: u64, node: NodeNumber, start: Start) -> (u64, Renewal) {
        let sent_us = self.now_us();
        let ends = self.ending.load(SeqCst);
        if leader == self.consensus.number() {
            return (sent_us, self.renew_here(node, start, ends));
        }
        let Some(peer) = self.consensus.peer(leader) else { return (sent_us, Renewal::NotNow) };
        let request = Request::Renew { node, start, ends };
        match self.links.ask(leader, &peer.address, &request, self.timing.lease).await {
            Ok(Answer::Renewed(renewal)) => (sent_us, renewal),
            _ => (sent_us, Renewal::NotNow),
        }
    }

    /// Handles a lease request.
    pub fn renew_here(&self, node: NodeNumber, start: Start, ends: bool) -> Renewal {
        let Start { run, given_up } = start;
        let mut halves = self.halves.lock();
        let now_us = self.now_us();
        let age = self.consensus.metrics(|metrics| halves.age(metrics, self.consensus.leading()));
        let Some(age) = age else { return Renewal::NotNow };
        // The state is current: leases are granted only after all earlier decisions about the node have been applied.
        let state = self.consensus.state();
        let times = state.times_given_up(node);
        if times > given_up {
            return Renewal::GivenUp { times };
        }
        if state.was_removed(node) {
            return Renewal::Removed;
        }
        // Nor is a lease granted to an earlier incarnation of a restarted node.
        if times < given_up || state.nodes.get(&node).is_none_or(|member| member.incarnation != run) {
            return Renewal::NotNow;
        }
        if ends {
            halves.grantor.ends(node.into(), run);
        }
        let age_us = age.as_micros() as u64;
        if halves.suspensions.may_span(self.lease.suspended_us(), now_us, age_us) {
            return Renewal::NotNow;
        }
        match halves.grantor.asked(now_us, (node.into(), run), age_us) {
            Verdict::Granted { span_us } => {
                halves.voter.led(now_us.saturating_sub(age_us));
                Renewal::Granted { span_us }
            }
            Verdict::NotNow => Renewal::NotNow,
        }
    }

    /// Returns whether this node is the leader and the only voter. Such a node grants its own lease, even while its
    /// Raft instance is halted.
    fn is_alone(&self) -> bool {
        let mut halves = self.halves.lock();
        let was_alone = halves.holder == Holder::Alone;
        let alone =
            self.consensus.metrics(|metrics| halves.is_alone(metrics) || was_alone && metrics.running_state.is_err());
        match (alone, was_alone) {
            (true, false) => self.lease_event(&mut halves, Event::Alone),
            (false, true) => self.lease_event(&mut halves, self.joined()),
            (true, true) | (false, false) => {}
        }
        alone
    }

    fn joined(&self) -> Event {
        Event::Joined { lease_us: self.timing.lease.as_micros() as u64 }
    }

    fn lease_event(&self, halves: &mut Halves, event: Event) {
        let now_us = self.now_us();
        if let Event::Joined { .. } = event {
            halves.voter.led(now_us);
        }
        halves.holder.step(now_us, event);
        self.lease.show(halves.holder.until_us());
    }

    /// Records that other nodes are about to become voters, and may elect another leader from now on.
    pub fn others_will_vote(&self) {
        let mut halves = self.halves.lock();
        halves.joining = true;
        self.lease_event(&mut halves, self.joined());
    }

    /// Records the outcome of adding voters. Pass `refused` only if the change has certainly failed, not if it may
    /// still be committed.
    pub fn others_vote(&self, refused: bool) {
        let mut halves = self.halves.lock();
        halves.joining = false;
        if !refused {
            halves.joined = Some(self.consensus.metrics(|metrics| *metrics.membership_config.log_id()));
        }
    }

    /// Records the term in which this node grants leases, or `None` if it is not the leader.
    pub fn serves(&self, term: Option<u64>) {
        let mut halves = self.halves.lock();
        halves.serving = term;
        // A declaration from another term may be out of date: the node may have returned.
        halves.forsaken.clear();
        match term {
            Some(term) => {
                let mut before_us = 0;
                failpoint!(Failpoint::DoesNotWait => before_us = 2 * self.timing.lease.as_micros() as u64);
                let now_us = self.now_us();
                let handed_over = self.links.was_handed_over(term);
                let waited_us = if handed_over { 0 } else { halves.voter.waited_us(now_us) };
                halves.grantor.leads(now_us - before_us, term, waited_us);
            }
            None => halves.grantor.follows(),
        }
    }

    /// Starts to grant leases in a term, once all entries from earlier leaders are applied.
    pub async fn serve(&self, term: u64) {
        if self.halves.lock().serving == Some(term) {
            return;
        }
        let within = self.timing.election_max;
        let deadline = Instant::now() + within;
        let read = self.consensus.read_index_here(within).await;
        // A restarted node continues in its term, so entries from before the restart may still be committed.
        let last = self.consensus.metrics(|metrics| metrics.last_log_index);
        if let Ok(Some(index)) = read
            && let Ok(true) = self.consensus.applied_by(last.unwrap_or(0).max(index), deadline).await
            && self.consensus.role() == (Role::Leader, term)
        {
            self.serves(Some(term));
        }
    }

    /// Returns the nodes that have shut down or been silent for too long, each with the command that fails its devices
    /// over. `silent` tracks the nodes whose silence has already been logged.
    pub fn give_up(&self, silent: &mut BTreeSet<NodeNumber>) -> Vec<(NodeNumber, Command)> {
        let mut halves = self.halves.lock();
        let now_us = self.now_us();
        let state = self.consensus.state();
        let Some(term) = halves.serving.filter(|_| !self.ending.load(SeqCst)) else {
            return Vec::new();
        };
        // Nothing can be committed while this node's disk stalls, and other nodes may be silent because they share the
        // disk. The gap in the checks gives them time to renew afterwards.
        let leading = self.consensus.leading();
        if leading.log().pending_for().is_some_and(|pending| pending > self.timing.lease) {
            return Vec::new();
        }
        halves.grantor.set_patience(leading.patience().as_micros() as u64);
        let restarted_us = self.started_us + RESTART_PATIENCE.as_micros() as u64;
        if now_us < restarted_us {
            let stopped = state.nodes.keys().filter(|node| state.switch_step(**node) == Some(SwitchStep::Stopped));
            stopped.for_each(|node| halves.grantor.expects(u64::from(*node), restarted_us));
        }
        // The leader never declares itself dead: without a quorum it cannot commit, and with one it holds its lease.
        let nodes = state.nodes.iter().map(|(node, member)| (u64::from(*node), member.incarnation));
        let nodes = nodes.filter(|(node, _)| *node != self.consensus.number());
        let heard = self.consensus.heard();
        let shows_life = |node| heard.get(&node).is_some_and(|heard| *heard < self.timing.election_max);
        let given_up: Vec<_> =
            halves.grantor.give_up(now_us, nodes, shows_life).into_iter().map(|node| node as NodeNumber).collect();
        let live = self.live(&halves, now_us);
        silent.retain(|node| !live.contains(node));
        halves.forsaken.retain(|node, _| !live.contains(node));
        let mut decided = Vec::new();
        for node in given_up {
            let run = state.nodes[&node].incarnation;
            let loses = halves.forsaken.get(&node) == Some(&run);
            let devices = failover::choose(&state, node, &live, loses);
            let ended = halves.grantor.has_ended(node.into());
            if silent.insert(node) && !ended {
                let (all, shards) = state.devices_of(node).fold((0, 0), |(devices, shards), (device, _)| {
                    (devices + 1, shards + state.shards_of(device).count())
                });
                tracing::warn!(
                    "node {node} is silent, and its lease has expired: {} of its {all} devices fail over to other nodes; it has \
                     {shards} shards",
                    devices.len()
                );
            }
            // A deploy can go on without a node only once that is declared dead.
            match devices.is_empty() && !state.awaits_stop_of(node) {
                // None of its devices can fail over.
                true => halves.grantor.settled(term, node.into()),
                false => {
                    let times = state.times_given_up(node);
                    let command = match (loses, ended) {
                        (true, _) => Command::Lose { node, run, times, devices },
                        (false, true) => Command::Ended { node, run, times, devices },
                        (false, false) => Command::GiveUp { node, times, devices },
                    };
                    decided.push((node, command));
                }
            }
        }
        decided
    }

    pub fn abandon_here(&self, node: NodeNumber) -> Answer {
        let mut halves = self.halves.lock();
        let (role, term) = self.consensus.role();
        if role != Role::Leader || halves.serving != Some(term) {
            return Answer::NotLeader;
        }
        let Some(run) = self.consensus.state().nodes.get(&node).map(|member| member.incarnation) else {
            return Answer::Failed(Refused::NoSuchNode(node).to_string());
        };
        if node == self.consensus.number() as NodeNumber || self.live(&halves, self.now_us()).contains(&node) {
            return Answer::Failed(Refused::Lives(node).to_string());
        }
        halves.forsaken.insert(node, run);
        Answer::Ended
    }

    /// Records that a command from [`LeaseManager::give_up`] has a known outcome, or no longer matters.
    pub fn settled(&self, term: u64, node: NodeNumber) {
        self.halves.lock().grantor.settled(term, node.into());
    }

    /// Returns the nodes that can be assigned work.
    fn live(&self, halves: &Halves, now_us: u64) -> BTreeSet<NodeNumber> {
        let state = self.consensus.state();
        let is_last = |node: &u64| {
            let member = state.nodes.get(&(*node as NodeNumber));
            member.is_some_and(|member| halves.grantor.knows(*node, member.incarnation))
        };
        let holders = halves.grantor.holders(now_us).into_iter().filter(is_last);
        let mut live: BTreeSet<_> = holders.map(|node| node as NodeNumber).collect();
        // A sole voter never requests its lease from another node.
        if self.lease.holds() && !self.ending.load(SeqCst) {
            live.insert(self.consensus.number() as NodeNumber);
        }
        live
    }

    pub fn will_end(&self) {
        self.ending.store(true, SeqCst);
    }

    /// Releases this node's lease permanently.
    pub fn ended(&self) {
        self.lease_event(&mut self.halves.lock(), Event::Ended);
    }

    pub fn ending(&self, nodes: &BTreeSet<u64>) -> BTreeSet<u64> {
        let halves = self.halves.lock();
        nodes.iter().copied().filter(|node| halves.grantor.is_ending(*node)).collect()
    }

    pub fn has_ended(&self, node: u64) -> bool {
        self.halves.lock().grantor.has_ended(node)
    }

    /// Returns whether this node knows that a node is shutting down.
    fn ends(&self, halves: &Halves, node: u64) -> bool {
        match node == self.consensus.number() {
            true => self.ending.load(SeqCst),
            false => halves.grantor.is_ending(node),
        }
    }

    /// Decides which nodes take over the devices of a node that has shut down. With `meets`, waits for nodes that have
    /// not been heard from yet.
    pub fn others_go_on(&self, node: NodeNumber, start: Start, meets: bool) -> Next {
        let mut halves = self.halves.lock();
        let (role, term) = self.consensus.role();
        if role != Role::Leader || halves.serving != Some(term) {
            return Next::Answer(Answer::NotLeader);
        }
        let state = self.consensus.state();
        let Start { run, given_up } = start;
        let counts = state.nodes.get(&node).is_some_and(|member| member.incarnation == run);
        if !counts || state.times_given_up(node) != given_up {
            return Next::Answer(Answer::Ended);
        }
        let heard = self.consensus.heard();
        let stays = |voter: u64| {
            let is_live = heard.get(&voter).is_some_and(|heard| *heard < self.timing.election_max);
            voter != u64::from(node) && is_live && !self.ends(&halves, voter)
        };
        if !majority_stays(&self.consensus.members().voters, stays) {
            // None of the remaining nodes could run the devices.
            return Next::Answer(Answer::Failed(format!("without node {node} there is no quorum")));
        }
        halves.grantor.ended(node.into(), run);
        let live = self.live(&halves, self.now_us());
        let devices = failover::choose(&state, node, &live, false);
        let may_come =
            |other: &NodeNumber| *other != node && !self.ends(&halves, (*other).into()) && !live.contains(other);
        let left = || state.devices_of(node).filter(|(number, _)| !devices.contains_key(number));
        if meets && left().any(|(_, device)| device.in_sync.iter().any(may_come)) {
            return Next::Meet;
        }
        let shards: usize = devices.keys().map(|device| state.shards_of(*device).count()).sum();
        tracing::info!(
            "node {node} has shut down cleanly: {} of its {} devices, with {shards} shards, move to other nodes",
            devices.len(),
            state.devices_of(node).count()
        );
        Next::Agree(devices)
    }
}

/// A guard that exists while a leader's message is being processed.
pub(super) struct LeaderMessage<'a> {
    lease_manager: &'a LeaseManager,
    /// True unless the message is refused.
    acknowledged: bool,
}

impl LeaderMessage<'_> {
    /// Records that the message is not acknowledged.
    pub fn refuses(&mut self) {
        self.acknowledged = false;
    }
}

impl Drop for LeaderMessage<'_> {
    fn drop(&mut self) {
        let mut halves = self.lease_manager.halves.lock();
        halves.voter.heard(self.lease_manager.now_us(), self.acknowledged);
    }
}

impl Halves {
    /// Returns whether the node is the leader and the only voter, and that cannot change without its vote.
    fn is_alone(&self, metrics: &RaftMetrics<Types>) -> bool {
        let membership = &metrics.membership_config;
        // Until an entry of its own term is applied, this node may not know that an earlier leader declared it dead.
        let applied = metrics.last_applied.as_ref().map(|last| last.committed_leader_id().term);
        metrics.state == ServerState::Leader
            && applied == Some(metrics.current_term)
            && membership.membership().voter_ids().eq([metrics.id])
            && !self.joining
            && self.joined != Some(*membership.log_id())
    }

    /// Returns the age of the last message with which a quorum acknowledged this node as the leader, or `None` if the
    /// node may not grant leases.
    fn age(&self, metrics: &RaftMetrics<Types>, leading: &Leading) -> Option<Duration> {
        let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
        if !leads || self.serving != Some(metrics.current_term) {
            return None;
        }
        let mut is_alone = self.is_alone(metrics);
        failpoint!(Failpoint::GrantsWithoutMajority => is_alone = true);
        match is_alone {
            true => Some(Duration::ZERO),
            false => leading.quorum_age(metrics),
        }
    }
}

/// Returns whether the remaining voters form a quorum.
fn majority_stays(voters: &BTreeSet<u64>, stays: impl Fn(u64) -> bool) -> bool {
    2 * voters.iter().filter(|voter| stays(**voter)).count() > voters.len()
}

/// The leader's next step for a node that has shut down.
pub(super) enum Next {
    /// Propose that these devices start on these nodes.
    Agree(BTreeMap<DeviceNumber, NodeNumber>),
    /// Wait for other nodes to request their leases.
    Meet,
    Answer(Answer),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_left_has_to_be_a_majority_of_those_that_vote() {
        let stay = |voters: u64, stay: &[u64]| majority_stays(&(1..=voters).collect(), |voter| stay.contains(&voter));
        assert!(stay(1, &[1]) && stay(3, &[2, 3]) && stay(5, &[1, 2, 5]));
        assert!(!stay(1, &[]) && !stay(3, &[2]) && !stay(4, &[1, 2]) && !stay(5, &[3, 4]));
        assert!(!stay(3, &[1, 4, 5]), "others do not count");
    }
}
