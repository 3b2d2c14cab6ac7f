//! Orderly shutdown: a node first announces that it is about to shut down, so that nothing is given to it; then that it has, so
//! that its devices fail over without waiting for its lease to expire. See [`super::lease`].

use std::collections::BTreeSet;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::lease_manager::Next;
use super::network::{Answer, Request, Start};
use super::{Control, Error, Role};
use crate::state::{Command, NodeNumber, Refused};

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
        self.0.lease_manager.will_end();
    }

    /// Tells the leader about [`Control::will_end`] at once, and not only with the next lease renewal. Waits only briefly for the
    /// answer.
    pub fn say_that_it_ends(&self, start: Start) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(leader) = self.leader() {
                let _ =
                    timeout(TOLD_WITHIN, self.0.lease_manager.renew(leader, self.number() as NodeNumber, start)).await;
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
            self.0.lease_manager.ended();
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
        self.0.lease_manager.ending(nodes)
    }

    /// Returns whether the last start of a node has reported to this node, the leader, that it has shut down.
    pub fn has_ended(&self, node: u64) -> bool {
        self.0.lease_manager.has_ended(node)
    }

    /// Answers a node that has shut down. The node may repeat the request, and this future may be dropped at any time.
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
}
