//! Leases between nodes: each node asks for its own, and the leader grants them. See [`super::lease`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::metrics::RaftMetrics;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use ringhold_wire::network::{BoxFuture, Network};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

use super::failpoint::Failpoint;
use super::lease::{Event, Grantor, Holder, LOOKS_PER_LEASE, Verdict, Voter};
use super::network::{Answer, Renewal, Request, Start};
use super::types::{LogId, Types};
use super::{Control, Role, Timing, failover};
use crate::failpoint;
use crate::state::{Command, NodeNumber, Refused};

/// How often a node renews its lease while one lasts.
const ASKS_PER_LEASE: u32 = 4;
/// The most renewals that may be in flight at a time.
const ASKS_MAX: usize = 8;

/// Tells whether a node may run its devices now. Clones share the state.
#[derive(Clone)]
pub struct Lease(Arc<Shown>);

struct Shown {
    network: Arc<dyn Network>,
    /// By [`Network::steady_us`].
    until_us: AtomicU64,
    granted: Notify,
}

impl Lease {
    fn new(network: Arc<dyn Network>) -> Lease {
        Lease(Arc::new(Shown { network, until_us: AtomicU64::new(0), granted: Notify::new() }))
    }

    /// Returns whether the node holds the lease at this moment. Output that existed before the call may be sent: it was produced
    /// while no other node could have the devices.
    pub fn holds(&self) -> bool {
        // Read before the time: a lease that is granted between the two counts the next time.
        let until_us = self.0.until_us.load(SeqCst);
        let mut holds = until_us > self.0.network.steady_us();
        failpoint!(Failpoint::GoesOnWithout => holds = until_us > 0);
        holds
    }

    /// Waits until the node holds the lease.
    pub async fn held(&self) {
        loop {
            let granted = self.0.granted.notified();
            if self.holds() {
                return;
            }
            granted.await;
        }
    }

    fn show(&self, until_us: u64) {
        if self.0.until_us.swap(until_us, SeqCst) != until_us {
            self.0.granted.notify_waiters();
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lease(until {} us)", self.0.until_us.load(SeqCst))
    }
}

/// Why a node has to shut down: it has lost its lease for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dismissed {
    /// It was given up while it was silent: its devices may run elsewhere.
    #[error(
        "the node was silent for longer than its lease, and its cluster has given it up: other nodes have taken over its \
         devices. It shuts down at once; after a restart it is a member as before, with devices that have no actors yet"
    )]
    GivenUp,
    /// It is no longer a member of the cluster.
    #[error(
        "the node was removed from its cluster, and ends. To join again it needs an empty data folder and another token"
    )]
    Removed,
    /// Another process has taken this node's place: it was started later, with a copy of the data folder.
    #[error(
        "another process runs as this node, with a copy of its data folder, and has taken over its devices: this one \
         shuts down. From now on, use only the other process's folder"
    )]
    Replaced,
    /// Its control plane has stopped for good.
    #[error("the node shuts down, because its control plane has stopped: {0}")]
    Stopped(String),
}

/// All parts that a node has in leases.
pub(super) struct LeaseManager {
    lease: Lease,
    /// The node is about to shut down. If others no longer reach it, that says nothing about them.
    pub(super) ending: AtomicBool,
    pub(super) halves: Mutex<Halves>,
}

pub(super) struct Halves {
    holder: Holder,
    pub(super) grantor: Grantor,
    voter: Voter,
    /// The term in which this node leads and has applied everything that earlier leaders left.
    pub(super) serving: Option<u64>,
    /// A change that lets other nodes vote is being agreed on.
    joining: bool,
    /// The membership as it was when other nodes were added as voters with an unknown outcome. Until the membership changes, they
    /// may elect another leader.
    joined: Option<Option<LogId>>,
    /// Nodes that an operator has declared lost for good, each with its last start.
    forsaken: BTreeMap<NodeNumber, u64>,
}

impl LeaseManager {
    pub fn new(timing: &Timing, network: Arc<dyn Network>) -> LeaseManager {
        let us = |span: Duration| span.as_micros() as u64;
        let grantor = Grantor::new(us(timing.lease), us(timing.spare));
        let voter = Voter::new(network.steady_us(), us(timing.election_max));
        let halves = Halves {
            holder: Holder::default(),
            grantor,
            voter,
            serving: None,
            joining: false,
            joined: None,
            forsaken: BTreeMap::new(),
        };
        LeaseManager { lease: Lease::new(network), ending: AtomicBool::new(false), halves: Mutex::new(halves) }
    }

    pub(super) fn now_us(&self) -> u64 {
        self.lease.0.network.steady_us()
    }

    /// Records that a message of a leader has arrived. Drop the returned guard before the message is acknowledged.
    pub fn hears(&self) -> Hearing<'_> {
        self.halves.lock().voter.hears();
        Hearing { lease_manager: self, acknowledged: true }
    }

    /// Returns whether a leader may be elected with the vote that this node has just given.
    pub fn may_elect(&self) -> bool {
        let halves = self.halves.lock();
        halves.voter.may_elect(self.now_us())
    }
}

/// A message of a leader is being processed.
pub(super) struct Hearing<'a> {
    lease_manager: &'a LeaseManager,
    /// Assumed until the message is refused.
    acknowledged: bool,
}

impl Hearing<'_> {
    /// Records that the message is not acknowledged.
    pub fn refuses(&mut self) {
        self.acknowledged = false;
    }
}

impl Drop for Hearing<'_> {
    fn drop(&mut self) {
        let mut halves = self.lease_manager.halves.lock();
        halves.voter.heard(self.lease_manager.now_us(), self.acknowledged);
    }
}

impl Halves {
    /// Returns whether the node leads and is the only voter, and that cannot change without it.
    fn is_alone(&self, metrics: &RaftMetrics<Types>) -> bool {
        let membership = &metrics.membership_config;
        // Otherwise an earlier leader may have given this node up, and this one does not know it yet.
        let applied = metrics.last_applied.as_ref().map(|last| last.committed_leader_id().term);
        metrics.state == ServerState::Leader
            && applied == Some(metrics.current_term)
            && membership.membership().voter_ids().eq([metrics.id])
            && !self.joining
            && self.joined != Some(*membership.log_id())
    }

    /// Returns how long ago this node sent the last message by which a majority has acknowledged that it leads; `None` if it may
    /// not grant leases.
    fn age(&self, metrics: &RaftMetrics<Types>) -> Option<Duration> {
        let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
        if !leads || self.serving != Some(metrics.current_term) {
            return None;
        }
        let mut is_alone = self.is_alone(metrics);
        failpoint!(Failpoint::GrantsWithoutMajority => is_alone = true);
        match is_alone {
            true => Some(Duration::ZERO),
            false => metrics.last_quorum_acked.map(|acked| acked.elapsed()),
        }
    }
}

impl Control {
    /// Returns the lease under which this node runs its devices.
    pub fn lease(&self) -> Lease {
        self.0.lease_manager.lease.clone()
    }

    /// Renews the lease of this start of the node, until the node has to shut down: because it was given up, removed or replaced.
    pub fn keep_lease(&self, start: Start) -> BoxFuture<'_, Dismissed> {
        Box::pin(async move {
            let given_up = start.given_up;
            let own = self.number() as NodeNumber;
            let mut asks = FuturesUnordered::new();
            let mut due = interval(self.0.timing.lease / ASKS_PER_LEASE);
            due.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut is_due, mut asked) = (true, None);
            // A leader that was just elected may first have to find out what earlier leaders left.
            let (mut again, mut is_again) = (Instant::now(), false);
            let mut was_known = false;
            loop {
                let seen = self.changes();
                let state = self.state();
                if state.times_given_up(own) > given_up {
                    self.0.lease_manager.lease.show(0);
                    return Dismissed::GivenUp;
                }
                // Once this start has been admitted, another incarnation can only be a later one.
                let is_known = state.nodes.get(&own).map(|member| member.incarnation == start.run);
                if was_known && is_known == Some(false) {
                    self.0.lease_manager.lease.show(0);
                    return Dismissed::Replaced;
                }
                was_known |= is_known == Some(true);
                let leader = self.leader();
                // A newly elected leader is asked at once.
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
                            failpoint!(Failpoint::CountsFromTheAnswer => sent_us = self.0.lease_manager.now_us());
                            self.lease_event(&mut self.0.lease_manager.halves.lock(), Event::Granted { sent_us, span_us });
                        }
                        Renewal::NotNow => (again, is_again) = (Instant::now() + self.0.timing.heartbeat, true),
                        Renewal::GivenUp { times } => {
                            tracing::warn!("the node was given up {times} times, and knew of only {given_up}");
                            self.0.lease_manager.lease.show(0);
                            return Dismissed::GivenUp;
                        }
                        Renewal::Removed => {
                            self.0.lease_manager.lease.show(0);
                            return Dismissed::Removed;
                        }
                    },
                    // The only voter asks no other node, and need not wake up for it.
                    _ = due.tick(), if !alone => is_due = true,
                    () = sleep_until(again), if !alone && is_again => (is_due, is_again) = (true, false),
                    _ = self.changed(seen) => {}
                }
            }
        })
    }

    /// Asks for this node's lease. Returns when it was asked, and the answer.
    pub(super) async fn renew(&self, leader: u64, node: NodeNumber, start: Start) -> (u64, Renewal) {
        let sent_us = self.0.lease_manager.now_us();
        let ends = self.0.lease_manager.ending.load(SeqCst);
        if leader == self.number() {
            return (sent_us, self.renew_here(node, start, ends));
        }
        let Some(peer) = self.peer(leader) else { return (sent_us, Renewal::NotNow) };
        let request = Request::Renew { node, start, ends };
        match self.0.links.ask(leader, &peer.address, &request, self.0.timing.lease).await {
            Ok(Answer::Renewed(renewal)) => (sent_us, renewal),
            _ => (sent_us, Renewal::NotNow),
        }
    }

    /// Answers a node that asks for its lease.
    pub(super) fn renew_here(&self, node: NodeNumber, start: Start, ends: bool) -> Renewal {
        let Start { run, given_up } = start;
        let mut halves = self.0.lease_manager.halves.lock();
        let now_us = self.0.lease_manager.now_us();
        let age = self.metrics(|metrics| halves.age(metrics));
        let Some(age) = age else { return Renewal::NotNow };
        // The current state: it contains what was decided about the node before, or nothing is granted.
        let state = self.state();
        let times = state.times_given_up(node);
        if times > given_up {
            return Renewal::GivenUp { times };
        }
        if state.was_removed(node) {
            return Renewal::Removed;
        }
        // An earlier start of a node that has restarted holds nothing either.
        if times < given_up || state.nodes.get(&node).is_none_or(|member| member.incarnation != run) {
            return Renewal::NotNow;
        }
        if ends {
            halves.grantor.ends(node.into(), run);
        }
        let age_us = age.as_micros() as u64;
        match halves.grantor.asked(now_us, (node.into(), run), age_us) {
            Verdict::Granted { span_us } => {
                halves.voter.led(now_us.saturating_sub(age_us));
                Renewal::Granted { span_us }
            }
            Verdict::NotNow => Renewal::NotNow,
        }
    }

    /// Returns whether this node leads and is the only voter. Then it grants its lease to itself, even while its Raft is
    /// interrupted: there is no other voter.
    fn is_alone(&self) -> bool {
        let mut halves = self.0.lease_manager.halves.lock();
        let was_alone = halves.holder == Holder::Alone;
        let alone = self.metrics(|metrics| halves.is_alone(metrics) || was_alone && metrics.running_state.is_err());
        match (alone, was_alone) {
            (true, false) => self.lease_event(&mut halves, Event::Alone),
            (false, true) => self.lease_event(&mut halves, self.joined()),
            (true, true) | (false, false) => {}
        }
        alone
    }

    fn joined(&self) -> Event {
        Event::Joined { lease_us: self.0.timing.lease.as_micros() as u64 }
    }

    pub(super) fn lease_event(&self, halves: &mut Halves, event: Event) {
        let now_us = self.0.lease_manager.now_us();
        if let Event::Joined { .. } = event {
            halves.voter.led(now_us);
        }
        halves.holder.step(now_us, event);
        self.0.lease_manager.lease.show(halves.holder.until_us());
    }

    /// Records that other nodes are about to vote: from now on they may elect another leader.
    pub(super) fn others_will_vote(&self) {
        let mut halves = self.0.lease_manager.halves.lock();
        halves.joining = true;
        self.lease_event(&mut halves, self.joined());
    }

    /// Records the outcome: refused for certain, or agreed on, or still possible.
    pub(super) fn others_vote(&self, refused: bool) {
        let mut halves = self.0.lease_manager.halves.lock();
        halves.joining = false;
        if !refused {
            halves.joined = Some(self.metrics(|metrics| *metrics.membership_config.log_id()));
        }
    }

    /// Grants leases while this node leads, and fails over the devices of silent nodes. Never returns.
    pub fn keep_leases(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut decided = FuturesUnordered::new();
            let mut silent = BTreeSet::new();
            loop {
                let seen = self.changes();
                let role = self.role();
                // A leader without other members has no heartbeats to send, so there is nothing to wake up for.
                let others = role.0 != Role::Leader || self.members().addresses.len() > 1;
                self.raft().runtime_config().tick(others);
                match role {
                    (Role::Leader, term) => {
                        self.serve(term).await;
                        for (node, command) in self.give_up(&mut silent) {
                            decided.push(self.begin_elsewhere(term, node, command));
                        }
                    }
                    _ => {
                        self.serves(None);
                        silent.clear();
                    }
                }
                tokio::select! {
                    biased;
                    Some((term, node)) = decided.next() => self.0.lease_manager.halves.lock().grantor.settled(term, node.into()),
                    _ = self.changed(seen) => {}
                    () = sleep(self.0.timing.lease / (2 * LOOKS_PER_LEASE as u32)), if self.state().nodes.len() > 1 => {}
                }
            }
        })
    }

    fn serves(&self, term: Option<u64>) {
        let mut halves = self.0.lease_manager.halves.lock();
        halves.serving = term;
        // What was reported about a node in another term may be out of date: it may have come back.
        halves.forsaken.clear();
        match term {
            Some(term) => {
                let mut before_us = 0;
                failpoint!(Failpoint::DoesNotWait => before_us = 2 * self.0.timing.lease.as_micros() as u64);
                let now_us = self.0.lease_manager.now_us();
                let handed_over = self.0.links.was_handed_over(term);
                let waited_us = if handed_over { 0 } else { halves.voter.waited_us(now_us) };
                halves.grantor.leads(now_us - before_us, term, waited_us);
            }
            None => halves.grantor.follows(),
        }
    }

    /// Starts to grant leases in a term, once everything that earlier leaders left is applied.
    async fn serve(&self, term: u64) {
        if self.0.lease_manager.halves.lock().serving == Some(term) {
            return;
        }
        let within = self.0.timing.election_min;
        let deadline = Instant::now() + within;
        let read = self.read_index_here(within).await;
        // A node that has restarted continues in its term: entries in its log from before may still be committed.
        let last = self.metrics(|metrics| metrics.last_log_index);
        if let Ok(Some(index)) = read
            && let Ok(true) = self.applied_by(last.unwrap_or(0).max(index), deadline).await
            && self.role() == (Role::Leader, term)
        {
            self.serves(Some(term));
        }
    }

    /// Returns the nodes that have been silent for too long or have shut down, and for each the command that fails its devices
    /// over. `silent`: the nodes for which that has been logged.
    fn give_up(&self, silent: &mut BTreeSet<NodeNumber>) -> Vec<(NodeNumber, Command)> {
        let mut halves = self.0.lease_manager.halves.lock();
        let now_us = self.0.lease_manager.now_us();
        let state = self.state();
        let Some(term) = halves.serving.filter(|_| !self.0.lease_manager.ending.load(SeqCst)) else {
            return Vec::new();
        };
        // The leader cannot give itself up: without a majority it decides nothing, and with one it has its lease.
        let nodes = state.nodes.iter().map(|(node, member)| (u64::from(*node), member.incarnation));
        let nodes = nodes.filter(|(node, _)| *node != self.number());
        let heard = self.heard();
        let shows_life = |node| heard.get(&node).is_some_and(|heard| *heard < self.0.timing.election_max);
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
            match devices.is_empty() {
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

    /// Lets other nodes take over the devices of a node that is lost for good, even those of which no other node has everything:
    /// they restart from whatever there is. It is as if the node had been given up just then.
    ///
    /// # Errors
    /// If no node leads, or the leader refuses.
    pub fn abandon(&self, node: NodeNumber, within: Duration) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let deadline = Instant::now() + within;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(self.no_leader(within).to_string());
                }
                let seen = self.changes();
                let answer = match self.find_leader(left).await {
                    Some(leader) if leader == self.number() => self.abandon_here(node),
                    Some(leader) => {
                        let asked = self.ask_leader(leader, &Request::Forsake { node }, left).await;
                        asked.map_err(|why| why.to_string())?
                    }
                    None => Answer::NotLeader,
                };
                match answer {
                    Answer::Ended => return Ok(()),
                    Answer::Failed(why) => return Err(why),
                    _ => self.pause(seen, deadline).await,
                }
            }
        })
    }

    pub(super) fn abandon_here(&self, node: NodeNumber) -> Answer {
        let mut halves = self.0.lease_manager.halves.lock();
        let (role, term) = self.role();
        if role != Role::Leader || halves.serving != Some(term) {
            return Answer::NotLeader;
        }
        let Some(run) = self.state().nodes.get(&node).map(|member| member.incarnation) else {
            return Answer::Failed(Refused::NoSuchNode(node).to_string());
        };
        if node == self.number() as NodeNumber || self.live(&halves, self.0.lease_manager.now_us()).contains(&node) {
            return Answer::Failed(Refused::Lives(node).to_string());
        }
        halves.forsaken.insert(node, run);
        Answer::Ended
    }

    /// Returns the nodes to which something can be given.
    pub(super) fn live(&self, halves: &Halves, now_us: u64) -> BTreeSet<NodeNumber> {
        let state = self.state();
        let is_last = |node: &u64| {
            let member = state.nodes.get(&(*node as NodeNumber));
            member.is_some_and(|member| halves.grantor.knows(*node, member.incarnation))
        };
        let holders = halves.grantor.holders(now_us).into_iter().filter(is_last);
        let mut live: BTreeSet<_> = holders.map(|node| node as NodeNumber).collect();
        // The only voter asks no other node for its lease.
        if self.0.lease_manager.lease.holds() && !self.0.lease_manager.ending.load(SeqCst) {
            live.insert(self.number() as NodeNumber);
        }
        live
    }

    /// Proposes the command until its outcome is known, or until this node no longer leads in the term: then it no longer matters
    /// to its leases.
    async fn begin_elsewhere(&self, term: u64, node: NodeNumber, command: Command) -> (u64, NodeNumber) {
        while self.role() == (Role::Leader, term) {
            // A command that has already been applied is refused the second time.
            match self.propose_here(command.clone(), self.0.timing.append).await {
                Ok(applied) => {
                    if let Err(refused) = applied.0 {
                        tracing::warn!("node {node} was not given up: {refused}");
                    }
                    break;
                }
                Err(why) => tracing::debug!("it is not known yet whether node {node} was given up: {why}"),
            }
            sleep(self.0.timing.heartbeat).await;
        }
        (term, node)
    }
}
