//! The tasks that keep leases: a node's own, and on the leader those of all nodes, with the failover of silent ones.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ringhold_wire::network::BoxFuture;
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

    /// Renews the lease of this start of the node, until the node has to shut down: because it was given up, removed or replaced.
    pub fn keep_lease(&self, start: Start) -> BoxFuture<'_, Dismissed> {
        Box::pin(self.0.lease_manager.keep(start))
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
                    Some(leader) if leader == self.number() => self.0.lease_manager.abandon_here(node),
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
