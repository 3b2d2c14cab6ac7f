//! Orderly shutdown: a node first announces that it is about to shut down, so that nothing is given to it; then that it has, so
//! that its devices fail over without waiting for its lease to expire. See [`super::lease`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::lease::Event;
use super::lease_manager::Halves;
use super::network::{Answer, Request, Start};
use super::{Control, Error, Role, failover};
use crate::state::{Command, DeviceNumber, NodeNumber, Refused};

/// How long a node that is about to shut down waits until the leader knows.
const TOLD_WITHIN: Duration = Duration::from_millis(200);
/// How long a leader, which may just have been elected, waits to hear from nodes that could take over the devices.
const MEETS_WITHIN: Duration = Duration::from_secs(1);
/// The interval between two checks for such nodes.
const MEETS_AGAIN: Duration = Duration::from_millis(10);

impl Control {
    /// Records that the node is about to shut down. From now on it gives up no other node, even if it still leads, and tells the
    /// leader that nothing is to be given to it.
    pub fn will_end(&self) {
        self.0.lease_manager.ending.store(true, SeqCst);
    }

    /// Tells the leader about [`Control::will_end`] at once, and not only with the next lease renewal. Waits only briefly for the
    /// answer.
    pub fn say_that_it_ends(&self, start: Start) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(leader) = self.leader() {
                let _ = timeout(TOLD_WITHIN, self.renew(leader, self.number() as NodeNumber, start)).await;
            }
        })
    }

    /// Reports that this start of the node runs nothing any more: drops its lease for good, and asks the leader to fail its
    /// devices over. Returns once that is agreed on.
    ///
    /// # Errors
    /// If no leader has confirmed it in time. Then, as far as this node knows, its lease has to expire first.
    pub fn ended(&self, start: Start, within: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.lease_event(&mut self.0.lease_manager.halves.lock(), Event::Ended);
            let deadline = Instant::now() + within;
            let request = Request::Ended { node: self.number() as NodeNumber, start };
            let mut last = None;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(last.unwrap_or_else(|| self.no_leader(within)));
                }
                // A leader cannot settle its own end: no other node could continue from that once it is gone.
                if self.role().0 == Role::Leader {
                    return Err(Error::NoOther);
                }
                let seen = self.changes();
                if let Some(leader) = self.find_leader(left).await {
                    // Do not wait for a dead leader until the deadline: another may lead by then, and the request can be repeated.
                    match self.ask_leader(leader, &request, left.min(within / 2)).await {
                        Ok(Answer::Ended) => return Ok(()),
                        Ok(Answer::Unknown(why) | Answer::Failed(why)) => last = Some(Error::Unknown { leader, why }),
                        Ok(_) => {}
                        Err(why) => last = Some(why),
                    }
                }
                self.pause(seen, deadline).await;
            }
        })
    }

    /// Returns which of these nodes have reported that they are shutting down, if this node leads.
    pub fn ending(&self, nodes: &BTreeSet<u64>) -> BTreeSet<u64> {
        let halves = self.0.lease_manager.halves.lock();
        nodes.iter().copied().filter(|node| halves.grantor.is_ending(*node)).collect()
    }

    /// Returns whether the last start of a node has reported to this node, the leader, that it has shut down.
    pub fn has_ended(&self, node: u64) -> bool {
        self.0.lease_manager.halves.lock().grantor.has_ended(node)
    }

    /// Returns whether this node knows that a node is shutting down.
    fn ends(&self, halves: &Halves, node: u64) -> bool {
        match node == self.number() {
            true => self.0.lease_manager.ending.load(SeqCst),
            false => halves.grantor.is_ending(node),
        }
    }

    /// Answers a node that has shut down. The node may repeat the request, and this future may be dropped at any time.
    pub(super) async fn ended_here(&self, node: NodeNumber, start: Start) -> Answer {
        let (began, mut unknown) = (Instant::now(), String::new());
        while began.elapsed() < MEETS_WITHIN + self.0.timing.append {
            let meets = began.elapsed() < MEETS_WITHIN;
            let devices = match self.others_go_on(node, start, meets) {
                Next::Agree(devices) => devices,
                Next::Meet => {
                    sleep(MEETS_AGAIN).await;
                    continue;
                }
                Next::Answer(answer) => return answer,
            };
            let Start { run, given_up: times } = start;
            let command = Command::Ended { node, run, times, devices };
            match self.propose_here(command, self.0.timing.append).await {
                Ok(applied) => match applied.0 {
                    Ok(_) => return Answer::Ended,
                    // Another decision came first.
                    Err(Refused::CannotBegin { .. } | Refused::NoSuchDevice(_)) => sleep(MEETS_AGAIN).await,
                    Err(refused) => {
                        tracing::debug!("the shutdown of node {node} no longer matters to the cluster: {refused}");
                        return Answer::Ended;
                    }
                },
                Err(Error::NotLeader(_)) => return Answer::NotLeader,
                Err(why) => {
                    unknown = why.to_string();
                    sleep(MEETS_AGAIN).await;
                }
            }
        }
        Answer::Unknown(unknown)
    }

    /// Decides which nodes take over the devices of a node that has shut down. `meets`: whether to wait for nodes that have not
    /// been heard from yet.
    fn others_go_on(&self, node: NodeNumber, start: Start, meets: bool) -> Next {
        let mut halves = self.0.lease_manager.halves.lock();
        let (role, term) = self.role();
        if role != Role::Leader || halves.serving != Some(term) {
            return Next::Answer(Answer::NotLeader);
        }
        let state = self.state();
        let Start { run, given_up } = start;
        let counts = state.nodes.get(&node).is_some_and(|member| member.incarnation == run);
        if !counts || state.times_given_up(node) != given_up {
            return Next::Answer(Answer::Ended);
        }
        let heard = self.heard();
        let stays = |voter: u64| {
            let is_live = heard.get(&voter).is_some_and(|heard| *heard < self.0.timing.election_max);
            voter != u64::from(node) && is_live && !self.ends(&halves, voter)
        };
        if !majority_stays(&self.members().voters, stays) {
            // None of the remaining nodes could run the devices.
            return Next::Answer(Answer::Failed(format!("without node {node} there is no majority of the voters")));
        }
        halves.grantor.ended(node.into(), run);
        let live = self.live(&halves, self.0.lease_manager.now_us());
        let devices = failover::choose(&state, node, &live, false);
        let may_come =
            |other: &NodeNumber| *other != node && !self.ends(&halves, (*other).into()) && !live.contains(other);
        let left = || state.devices_of(node).filter(|(number, _)| !devices.contains_key(number));
        if meets && left().any(|(_, device)| device.in_sync.iter().any(may_come)) {
            return Next::Meet;
        }
        let shards: usize = devices.keys().map(|device| state.shards_of(*device).count()).sum();
        tracing::info!(
            "node {node} has shut down in good order: {} of its {} devices, with {shards} shards, move to other nodes",
            devices.len(),
            state.devices_of(node).count()
        );
        Next::Agree(devices)
    }
}

/// Returns whether the voters that stay are a majority.
fn majority_stays(voters: &BTreeSet<u64>, stays: impl Fn(u64) -> bool) -> bool {
    2 * voters.iter().filter(|voter| stays(**voter)).count() > voters.len()
}

/// The leader's next step for a node that has shut down.
enum Next {
    /// Propose that these devices start on these nodes.
    Agree(BTreeMap<DeviceNumber, NodeNumber>),
    /// Wait for other nodes to ask for their leases.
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
