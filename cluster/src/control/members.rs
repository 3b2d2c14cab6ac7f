//! The leader's maintenance of Raft's membership and voter set.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::voters::{self, Candidate, Presence};
use tokio::time::{Instant, sleep, timeout};

use super::network::{Answer, Request};
use super::types::{Peer, Types};
use super::{Control, Error, Members, replicas};
use crate::state::{Command, NodeNumber, State};

/// The interval between two checks of the members.
const LOOK: Duration = Duration::from_secs(1);

/// Which node is the leader after the voter set was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leads {
    This,
    /// This node has transferred leadership, because it is leaving the voter set.
    Another,
}

/// A guard that keeps a node from becoming a voter while it is being removed.
pub(super) struct Leaving<'a> {
    all: &'a Mutex<BTreeSet<u64>>,
    number: u64,
}

impl<'a> Leaving<'a> {
    fn new(all: &'a Mutex<BTreeSet<u64>>, number: u64) -> Leaving<'a> {
        all.lock().insert(number);
        Leaving { all, number }
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(&self.number);
    }
}

impl Control {
    /// Returns the members, as far as this node knows.
    pub fn members(&self) -> Members {
        self.0.consensus.members()
    }

    /// Returns a member's current address. `known` is its address in the membership, which a more recently reported
    /// address may override.
    pub fn address_of(&self, number: u64, known: &str) -> String {
        self.0.links.address_of(number, known)
    }

    /// On the leader, returns the time since each member was last heard from. Members that were never heard from are
    /// omitted.
    pub fn heard(&self) -> BTreeMap<u64, Duration> {
        self.0.consensus.heard()
    }

    /// Adds a node as a learner, which receives the log and does not vote. The node must be running and have this
    /// number. An existing member may have a new address, but must not have lost its log.
    ///
    /// This function and the following ones must be called on the leader.
    pub fn add_learner<'a>(&'a self, number: u64, address: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let peer = self.meet(number, address).await?;
            match self.0.consensus.peer(number) {
                Some(known) if known == peer => Ok(()),
                Some(_) => self.set_peer(number, peer).await,
                None => self.change(ChangeMembers::AddNodes([(number, peer)].into()), true).await,
            }
        })
    }

    /// Replaces the voter set. Each voter must be a member. Former voters become learners.
    pub fn change_voters(&self, voters: BTreeSet<u64>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if voters.iter().eq([&self.number()]) {
                return self.change(ChangeMembers::ReplaceAllVoters(voters), true).await;
            }
            self.0.lease_manager.others_will_vote();
            let began = Instant::now();
            let changed = self.change(ChangeMembers::ReplaceAllVoters(voters), true).await;
            // A change that timed out may still be committed.
            self.0.lease_manager.others_vote(changed.is_err() && began.elapsed() < self.0.timing.change);
            changed
        })
    }

    /// Removes a learner from the members.
    pub fn remove(&self, number: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.members().voters.contains(&number) {
                return Err(Error::Votes(number));
            }
            self.change(ChangeMembers::RemoveNodes([number].into()), true).await
        })
    }

    /// Transfers leadership to another voter, if this node is the leader. Call this before stopping the node. Does not
    /// wait for the outcome.
    pub fn hand_over(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let voters = self.members().voters;
            self.hand_over_to(&voters).await.map(|_| ())
        })
    }

    /// While this node is the leader, keeps Raft's membership in line with the agreed state, and maintains the voter
    /// set. Never returns.
    pub fn keep_members(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Silence is measured from the election, because this node has no earlier information about the members.
            let mut leads_since = None;
            loop {
                sleep(LOOK).await;
                // Failures are retried in the next round. `heard` shows which nodes are unreachable.
                leads_since = match self.leader() == Some(self.number()) {
                    true => leads_since.or(Some(Instant::now())),
                    false => None,
                };
                self.0.verification.note_acknowledged();
                if let Some(since) = leads_since
                    && let Err(why) = self.maintain_members(since.elapsed()).await
                {
                    tracing::debug!("cannot update the members, and will retry: {why}");
                }
                if let Some(since) = leads_since
                    && let Err(why) = self.maintain_replicas(since.elapsed()).await
                {
                    tracing::debug!("cannot update the replicas, and will retry: {why}");
                }
            }
        })
    }

    /// Returns how many nodes should vote, if fewer do, as far as this node knows.
    pub fn lacks_voters(&self) -> Option<usize> {
        let (state, voters) = (self.state(), self.members().voters);
        let spare =
            state.nodes.iter().filter(|(node, member)| !member.draining && !voters.contains(&u64::from(**node)));
        Some(voters::wanted(voters.len(), spare.count(), state.settings.voters_max)).filter(|all| *all > voters.len())
    }

    /// If this node is the leader, updates the voter set immediately instead of in the next round, and waits until the
    /// learners that should vote have caught up and do. Call this before the node stops, with a timeout.
    ///
    /// Also waits for a change that is in progress: until it completes, a commit needs a quorum of the former voters
    /// too, and this node may be the only one.
    pub fn maintain_voters(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            while self.leader() == Some(self.number()) {
                if let Err(why) = self.maintain_members(Duration::ZERO).await {
                    tracing::debug!("cannot update the voters before the node stops: {why}");
                }
                if self.lacks_voters().is_none() && !self.members().changing {
                    return;
                }
                sleep(self.0.timing.heartbeat).await;
            }
        })
    }

    /// Runs one round of [`Control::keep_members`], with at most one change of each kind. `led` is how long this node
    /// has been the leader.
    async fn maintain_members(&self, led: Duration) -> Result<(), Error> {
        let state = self.state();
        let members = self.members();
        let elsewhere =
            |(number, address): &(u64, &str)| members.addresses.get(number).is_none_or(|known| known != address);
        let mut failed = Ok(());
        let wanted = state.nodes.iter().map(|(number, member)| (u64::from(*number), member.address.as_str()));
        for (number, address) in wanted.filter(elsewhere) {
            let added = self.add_learner(number, address).await;
            failed = failed.and(added);
        }
        match self.choose_voters(led, self.0.timing.election_max * 2).await {
            // The next leader takes over from here.
            Ok(Leads::Another) => return failed,
            chosen => failed = failed.and(chosen.map(drop)),
        }
        let is_member = |number: &u64| state.nodes.contains_key(&(*number as NodeNumber));
        // Before the first node is admitted, even the cluster's founder is missing from the state.
        let gone = members.learners.iter().find(|number| !state.nodes.is_empty() && !is_member(number));
        if let Some(gone) = gone {
            self.remove(*gone).await?;
        }
        // A draining node is about to be stopped or removed. It keeps its vote, but transfers leadership.
        let drains = |number: &u64| state.nodes.get(&(*number as NodeNumber)).is_some_and(|member| member.draining);
        if drains(&self.number()) {
            let staying = self.members().voters.into_iter().filter(|number| !drains(number)).collect();
            self.hand_over_to(&staying).await?;
        }
        failed
    }

    /// Changes the voter set if necessary. `led` is how long this node has been the leader. A node counts as present
    /// only if it has responded during the last `within`.
    async fn choose_voters(&self, led: Duration, within: Duration) -> Result<Leads, Error> {
        let (state, members) = (self.state(), self.members());
        let candidates = self.candidates(&state, &members, led, within);
        let voters = voters::choose(&candidates, &members.voters, state.settings.voters_max);
        if voters == members.voters && !members.changing {
            return Ok(Leads::This);
        }
        if !voters::follow(&candidates, &voters) {
            return Err(Error::Change("too few of the future voters are reachable and have the whole log".into()));
        }
        if !voters.contains(&self.number()) && self.hand_over_to(&voters).await? {
            return Ok(Leads::Another);
        }
        self.change_voters(voters).await.map(|()| Leads::This)
    }

    /// Returns the candidates for the voter set, as seen by this node, the leader.
    fn candidates(
        &self,
        state: &State,
        members: &Members,
        led: Duration,
        within: Duration,
    ) -> BTreeMap<u64, Candidate> {
        let (heard, leaving) = (self.heard(), self.0.leaving.lock().clone());
        let (last, matching) = self.0.consensus.metrics(|metrics| {
            let matching = metrics.replication.iter().flatten();
            let matching = matching.filter_map(|(number, log)| Some((*number, (*log)?.index())));
            (metrics.last_log_index.unwrap_or(0), matching.collect::<BTreeMap<u64, u64>>())
        });
        let has_log = |number| matching.get(&number).is_some_and(|index| index + voters::BEHIND_MAX >= last);
        let presence = |number: u64| match heard.get(&number) {
            _ if number == self.number() => Presence::Follows,
            Some(heard) if *heard <= within && has_log(number) => Presence::Follows,
            heard if heard.copied().unwrap_or(led) > voters::LOST_AFTER => Presence::Lost,
            _ => Presence::Behind,
        };
        let nodes = state.nodes.iter().map(|(number, member)| (u64::from(*number), member));
        let nodes = nodes.filter(|(number, _)| members.addresses.contains_key(number) && !leaving.contains(number));
        nodes
            .map(|(number, member)| {
                let (zone, serving) = (member.zone.clone(), !member.draining);
                (number, Candidate { zone, serving, presence: presence(number) })
            })
            .collect()
    }

    /// Demotes a voter that is about to be removed, while it can still take part in the change. Otherwise the other
    /// voters would wait for it, and might have no quorum without it. If the voter set shrinks, silent voters are
    /// demoted first.
    ///
    /// The node cannot become a voter again while the returned guard exists.
    pub(super) async fn take_vote(&self, node: NodeNumber, within: Duration) -> Result<Leaving<'_>, Error> {
        if State::clone(&self.state()).apply(Command::Remove { node }).is_err() {
            return Ok(Leaving::new(&self.0.leaving, node.into()));
        }
        self.demote(node, within).await
    }

    /// Makes a member a learner, for as long as the returned guard exists.
    pub(super) async fn demote(&self, node: NodeNumber, within: Duration) -> Result<Leaving<'_>, Error> {
        let number = u64::from(node);
        let leaving = Leaving::new(&self.0.leaving, number);
        let began = Instant::now();
        let mut why = "no other node is serving, reachable and has the whole log".to_owned();
        loop {
            let members = self.members();
            if !members.voters.contains(&number) && !members.changing {
                return Ok(leaving);
            }
            if began.elapsed() >= within {
                return Err(Error::Change(format!("cannot remove node {node} from the voters: {why}")));
            }
            // Give the live members time to respond.
            sleep(self.0.timing.heartbeat * 2).await;
            if self.leader() != Some(self.number()) {
                return Err(Error::NotLeader(self.leader()));
            }
            match self.choose_voters(Duration::ZERO, began.elapsed()).await {
                Ok(Leads::This) => {}
                Ok(Leads::Another) => return Err(Error::NotLeader(None)),
                Err(Error::Change(failed)) => why = failed,
                Err(error) => return Err(error),
            }
        }
    }

    /// Proposes new replica sets for the devices that need them. `led` is how long this node has been the leader.
    async fn maintain_replicas(&self, led: Duration) -> Result<(), Error> {
        let (state, heard) = (self.state(), self.heard());
        let limit = replicas::lost_after(self.0.timing.lease);
        let silent = |node: &NodeNumber| heard.get(&u64::from(*node)).copied().unwrap_or(led) > limit;
        let lost = state.nodes.keys().copied().filter(silent).collect();
        // A new leader has not heard from any node yet.
        let is_heard = |node| node == self.number() || heard.get(&node).is_some_and(|ago| *ago <= self.0.timing.lease);
        for (device, replicas) in replicas::choose(&state, &lost) {
            if replicas::is_premature(&state.devices[&device], &replicas, |node| {
                !is_heard(node.into()) && !silent(&node)
            }) {
                continue;
            }
            let command = Command::Replicate { device, replicas };
            if let Err(refused) = self.propose(command, self.0.timing.change).await? {
                tracing::debug!("the replicas stay as they are: {refused}");
            }
        }
        Ok(())
    }

    /// Transfers leadership to the best of these nodes: a live voter, preferably not shutting down, with the longest
    /// log. Returns false if there is none.
    async fn hand_over_to(&self, voters: &BTreeSet<u64>) -> Result<bool, Error> {
        let heard = self.heard();
        // A node that is shutting down would have to hand over again.
        let ending = self.ending(voters);
        let to = self.0.consensus.metrics(|metrics| {
            let matching = |number: &u64| metrics.replication.as_ref()?.get(number).copied().flatten();
            let live = |number: &u64| heard.get(number).is_some_and(|heard| *heard < self.0.timing.election_min);
            let able = |number: &u64| *number != self.number() && voters.contains(number) && live(number);
            let able = metrics.membership_config.membership().voter_ids().filter(able);
            able.max_by_key(|number| (!ending.contains(number), matching(number)))
        });
        let Some(to) = to else { return Ok(false) };
        self.0.consensus.raft().trigger().transfer_leader(to).await.map_err(|e| Error::Stopped(e.to_string()))?;
        Ok(true)
    }

    /// Asks the node at an address for its identity, and checks that it is the expected one.
    async fn meet(&self, number: u64, address: &str) -> Result<Peer, Error> {
        let unreachable = |why| Error::Unreachable { number, address: address.into(), why };
        let answer = match number == self.number() {
            true => Ok(Answer::Who { number, log: self.0.identity, leader: None, elsewhere: Vec::new() }),
            false => self.0.links.ask_address(address, &Request::Who, self.0.timing.append).await,
        };
        let (found, log) = match answer {
            Ok(Answer::Who { number, log, .. }) => (number, log),
            Ok(Answer::Failed(why) | Answer::Unknown(why)) | Err(why) => return Err(unreachable(why)),
            Ok(_) => return Err(unreachable("the response is of an unexpected kind".into())),
        };
        if found != number {
            return Err(Error::OtherNode { number, address: address.into(), found });
        }
        match self.0.consensus.peer(number) {
            Some(known) if known.log != log => Err(Error::OtherLog { number, address: address.into() }),
            _ => Ok(Peer { address: address.into(), log }),
        }
    }

    /// Updates a member's address. The caller must have verified the identity of the member's log, or two nodes could
    /// share one number.
    async fn set_peer(&self, number: u64, peer: Peer) -> Result<(), Error> {
        self.change(ChangeMembers::SetNodes([(number, peer)].into()), true).await
    }

    async fn change(&self, change: ChangeMembers<u64, Peer>, retain: bool) -> Result<(), Error> {
        if self.leader() != Some(self.number()) {
            return Err(Error::NotLeader(self.leader()));
        }
        let raft = self.0.consensus.raft();
        self.bounded(raft.change_membership(change, retain)).await
    }

    async fn bounded<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<Types, ClientWriteError<Types>>>>,
    ) -> Result<(), Error> {
        let within = self.0.timing.change;
        match timeout(within, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(e))) => Err(Error::Stopped(e.to_string())),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => Err(Error::NotLeader(to.leader_id)),
            Ok(Err(RaftError::APIError(e))) => Err(Error::Change(e.to_string())),
            Err(_) => Err(Error::Change(format!("no quorum has agreed within {} ms", within.as_millis()))),
        }
    }
}
