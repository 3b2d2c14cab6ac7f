//! The lease tasks. Every node renews its own lease. The leader also grants leases and fails over silent nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep};

use super::lease::LOOKS_PER_LEASE;
use super::network::{Answer, Request, Start};
use super::{Control, Dismissed, Lease, Role};
use crate::state::{Command, NodeNumber};

impl Control {
    /// Returns the lease under which this node runs its devices.
    pub fn lease(&self) -> Lease {
        self.0.lease_manager.lease()
    }

    /// Keeps renewing this incarnation's lease. Returns when the node must shut down because it was declared dead,
    /// removed or replaced.
    pub fn keep_lease(&self, start: Start) -> BoxFuture<'_, Dismissed> {
        Box::pin(self.0.lease_manager.keep(start))
    }

    /// While this node is the leader, grants leases and fails over the devices of silent nodes. Never returns.
    pub fn keep_leases(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut decided = FuturesUnordered::new();
            let mut silent = BTreeSet::new();
            loop {
                let seen = self.changes();
                let role = self.role();
                // A leader without other members sends no heartbeats, so it needs no timer.
                let others = role.0 != Role::Leader || self.members().addresses.len() > 1;
                self.0.consensus.raft().runtime_config().tick(others);
                match role {
                    (Role::Leader, term) => {
                        self.0.lease_manager.serve(term).await;
                        for (node, command) in self.0.lease_manager.give_up(&mut silent) {
                            decided.push(self.begin_elsewhere(term, node, command));
                        }
                    }
                    _ => {
                        self.0.lease_manager.serves(None);
                        silent.clear();
                    }
                }
                tokio::select! {
                    biased;
                    Some((term, node)) = decided.next() => self.0.lease_manager.settled(term, node),
                    _ = self.changed(seen) => {}
                    () = sleep(self.0.timing.lease / (2 * LOOKS_PER_LEASE as u32)), if self.state().nodes.len() > 1 => {}
                }
            }
        })
    }

    /// Declares a node permanently lost and fails over all its devices, as if it had just been declared dead. Devices
    /// without an in-sync replica restart from whichever data is available.
    ///
    /// # Errors
    /// If there is no leader, or the leader refuses.
    pub fn abandon(&self, node: NodeNumber, within: Duration) -> BoxFuture<'_, Result<(), Failed>> {
        Box::pin(async move {
            let deadline = Instant::now() + within;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(Failed::new(Code::NoQuorum, self.no_leader(within).to_string()));
                }
                let seen = self.changes();
                let answer = match self.find_leader(left).await {
                    Some(leader) if leader == self.number() => self.0.lease_manager.abandon_here(node),
                    Some(leader) => {
                        let asked = self.ask_leader(leader, &Request::Forsake { node }, left).await;
                        asked.map_err(|why| Failed::new(Code::OutcomeUnknown, why.to_string()))?
                    }
                    None => Answer::NotLeader,
                };
                match answer {
                    Answer::Ended => return Ok(()),
                    Answer::Failed(why) => return Err(Failed::new(Code::Conflict, why)),
                    _ => self.pause(seen, deadline).await,
                }
            }
        })
    }

    /// Retries the command until its outcome is known, or until this node is no longer the leader in `term`, when the
    /// outcome no longer affects its leases.
    async fn begin_elsewhere(&self, term: u64, node: NodeNumber, command: Command) -> (u64, NodeNumber) {
        while self.role() == (Role::Leader, term) {
            // Retrying is safe: a command that was already applied is refused the second time.
            match self.propose_here(command.clone(), self.0.timing.append).await {
                Ok(applied) => {
                    if let Err(refused) = applied.0 {
                        tracing::warn!("node {node} was not declared dead: {refused}");
                    }
                    break;
                }
                Err(why) => tracing::debug!("it is not known yet whether node {node} was declared dead: {why}"),
            }
            sleep(self.0.timing.heartbeat).await;
        }
        (term, node)
    }
}
