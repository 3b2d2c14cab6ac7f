//! Graceful shutdown, in two steps. A node first announces its shutdown, so that it is assigned no new work. It then
//! reports that it has stopped, so that its devices fail over without waiting for its lease to expire. See
//! [`super::lease`].

use std::collections::BTreeSet;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::lease_manager::Next;
use super::network::{Answer, Request, Start};
use super::{Control, Error, Role};
use crate::state::{Command, NodeNumber, Refused};

/// How long a stopping node waits for the leader to acknowledge its announcement.
const TOLD_WITHIN: Duration = Duration::from_millis(200);
/// How long a leader, which may be newly elected, waits to hear from nodes that could take over the devices.
const MEETS_WITHIN: Duration = Duration::from_secs(1);
/// The interval between two checks for such nodes.
const MEETS_AGAIN: Duration = Duration::from_millis(10);

impl Control {
    /// Records that the node is about to shut down. From now on it declares no other node dead, even if it is still the
    /// leader, and asks the leader to assign it no new work.
    pub fn will_end(&self) {
        self.0.lease_manager.will_end();
    }

    /// Reports [`Control::will_end`] to the leader immediately, instead of with the next lease renewal. Waits only
    /// briefly for the response.
    pub fn say_that_it_ends(&self, start: Start) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(leader) = self.leader() {
                let _ =
                    timeout(TOLD_WITHIN, self.0.lease_manager.renew(leader, self.number() as NodeNumber, start)).await;
            }
        })
    }

    /// Reports that this incarnation of the node has stopped all its devices. Releases the lease permanently, asks the
    /// leader to fail the devices over, and returns once the failover is committed.
    ///
    /// # Errors
    /// If no leader confirms the failover in time. The node must then assume that the failover waits for its lease to
    /// expire.
    pub fn ended(&self, start: Start, within: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.0.lease_manager.ended();
            let deadline = Instant::now() + within;
            let request = Request::Ended { node: self.number() as NodeNumber, start };
            let mut last = None;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(last.unwrap_or_else(|| self.no_leader(within)));
                }
                // A leader cannot commit its own shutdown: once it is gone, no other node could continue from that
                // decision.
                if self.role().0 == Role::Leader {
                    return Err(Error::NoOther);
                }
                let seen = self.changes();
                if let Some(leader) = self.find_leader(left).await {
                    // Do not wait for a dead leader until the deadline: a new one may be elected, and the request is
                    // idempotent.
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

    /// Returns the subset of `nodes` that have announced their shutdown. Only meaningful on the leader.
    pub fn ending(&self, nodes: &BTreeSet<u64>) -> BTreeSet<u64> {
        self.0.lease_manager.ending(nodes)
    }

    /// Returns whether a node's latest incarnation has reported to this node, the leader, that it has shut down.
    pub fn has_ended(&self, node: u64) -> bool {
        self.0.lease_manager.has_ended(node)
    }

    /// Handles a node's report that it has shut down. The request is idempotent, and this future is cancel-safe.
    pub(super) async fn ended_here(&self, node: NodeNumber, start: Start) -> Answer {
        let (began, mut unknown) = (Instant::now(), String::new());
        while began.elapsed() < MEETS_WITHIN + self.0.timing.append {
            let meets = began.elapsed() < MEETS_WITHIN;
            let devices = match self.0.lease_manager.others_go_on(node, start, meets) {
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
                    // A conflicting decision was committed first.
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
}
