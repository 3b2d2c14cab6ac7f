//! A member's background tasks, and its shutdown.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use ringhold_cluster::control::{Dismissed, Start};
use ringhold_cluster::peers::{CallError, PeerRefused};
use ringhold_cluster::state::{NodeNumber, State};
use ringhold_wire::network::on_control_runtime;
use tokio::time::{sleep, timeout};

use super::Cluster;
use super::protocol::{Message, Reply};

/// The interval at which connections to members' former addresses are closed.
const FORGET_AGAIN: Duration = Duration::from_secs(30);
/// The timeout for a stopping leader to hand over leadership.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a node to tell the cluster that it has stopped.
const ENDED_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The interval at which a node without a leader asks whether it is still a member.
const LEFT_OUT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for the answer to that question.
const LEFT_OUT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for another node to become leader before retrying the handover.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(500);
/// How long connections stay open after their certificate is revoked.
const REVOKED_GRACE: Duration = Duration::from_millis(100);
/// How often the control runtime checks that the node's other tasks still run, and after how many missed checks they
/// count as hung. Checks are counted instead of time, so that a pause of the whole process is not taken for a hang.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);
const WATCHDOG_MISSES_MAX: u32 = 10;

impl Cluster {
    /// Runs the node's cluster tasks, for as long as the node runs.
    pub async fn run(self: Arc<Cluster>) {
        let misses = Arc::new(AtomicU32::new(0));
        let control_plane = Box::pin(self.clone().run_control_plane(misses.clone()));
        let feed_watchdog = async {
            loop {
                misses.store(0, SeqCst);
                sleep(WATCHDOG_INTERVAL).await;
            }
        };
        let why = tokio::select! {
            biased;
            why = on_control_runtime(&*self.options.network, control_plane) => why,
            why = self.left_out() => why,
            successor = self.fenced() => Dismissed::Fenced(successor.explain()),
            () = feed_watchdog => return,
            () = self.maintain_store() => return,
            () = self.forget_addresses() => return,
            () = self.end_removed() => return,
            () = self.notify_old_nodes() => return,
        };
        // Only the first reason is kept.
        let _ = self.dismissed.0.set(why);
        self.dismissed.1.notify_waiters();
    }

    /// Renews the node's lease, and does the leader's work while the node leads. Resolves once the node must stop.
    async fn run_control_plane(self: Arc<Cluster>, misses: Arc<AtomicU32>) -> Dismissed {
        let control = self.control();
        tokio::select! {
            biased;
            why = control.stopped() => Dismissed::Stopped(why),
            why = self.keep_lease_unless_hung(&misses) => why,
            () = control.keep_leases() => unreachable!("it never returns"),
            () = control.keep_members() => unreachable!("it never returns"),
        }
    }

    /// Renews the node's lease, except while its other tasks hang: then other nodes have to take over its devices.
    async fn keep_lease_unless_hung(&self, misses: &AtomicU32) -> Dismissed {
        loop {
            let hangs = async {
                while misses.fetch_add(1, SeqCst) < WATCHDOG_MISSES_MAX {
                    sleep(WATCHDOG_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                why = self.control().keep_lease(self.this_start()) => return why,
                () = hangs => {}
            }
            let hung_s = (WATCHDOG_INTERVAL * WATCHDOG_MISSES_MAX).as_secs();
            tracing::error!("the node's tasks have not run for {hung_s} s: it stops renewing its lease until they do");
            while misses.load(SeqCst) > 0 {
                // Hand over leadership, because a leader never declares itself dead.
                let _ = timeout(HAND_OVER_TIMEOUT, self.hand_over()).await;
                sleep(WATCHDOG_INTERVAL).await;
            }
        }
    }

    /// Closes connections to addresses that no member has any more, because it moved or was removed. Never returns.
    async fn forget_addresses(&self) {
        let (mut present, mut left) = (BTreeSet::new(), BTreeSet::new());
        let mut seen = self.changes();
        loop {
            left.extend(std::mem::replace(&mut present, self.addresses()));
            left.retain(|address| !present.contains(address));
            left.iter().for_each(|address| self.peers.forget(address));
            // A task that has not learned of the change yet may connect once more.
            seen = timeout(FORGET_AGAIN, self.changed(seen)).await.unwrap_or(seen);
        }
    }

    /// Closes the connections of removed nodes, after a delay that lets them receive their last answers. Otherwise a
    /// removed node that was just starting would wait for the cluster forever. Never returns.
    async fn end_removed(&self) {
        loop {
            let state = self.state();
            sleep(LEFT_OUT_INTERVAL).await;
            self.peers.end_removed(|node| state.was_removed(node));
        }
    }

    /// Resolves once another node reports that this node is no longer a member. A removed or replaced node is not sent
    /// the Raft log, so it has to ask. It asks only while it knows no leader.
    async fn left_out(&self) -> Dismissed {
        let (control, own) = (self.control(), self.number());
        let mut turn = 0;
        loop {
            sleep(LEFT_OUT_INTERVAL).await;
            let state = self.state();
            let others: Vec<NodeNumber> = state.nodes.keys().copied().filter(|number| *number != own).collect();
            if control.leader().is_some() || others.is_empty() {
                continue;
            }
            let other = others[turn % others.len()];
            turn += 1;
            match self.call_member(&state, other, &Message::WasRemoved(own), LEFT_OUT_TIMEOUT).await {
                Ok(Reply::WasRemoved(true)) => return Dismissed::Removed,
                Err(CallError::Refused { refused: PeerRefused::Removed { number, .. }, .. }) if number == own => {
                    return Dismissed::Removed;
                }
                Err(CallError::Refused { refused: PeerRefused::SameIdentity { .. }, .. }) => {
                    return Dismissed::Replaced;
                }
                _ => {}
            }
        }
    }

    /// Deletes replicas that the cluster no longer wants here. Never returns.
    async fn maintain_store(&self) {
        let Some(held) = &self.options.held else { return std::future::pending().await };
        held.forget_unwanted(self.control()).await;
    }

    /// Closes connections to nodes whose certificates are revoked, and calls `end_sessions` to do the same for clients.
    /// Never returns.
    pub(crate) async fn end_changed(self: Arc<Cluster>, end_sessions: impl Fn(&State)) {
        let (mut seen, mut before) = (self.changes(), Arc::new(State::default()));
        loop {
            let state = self.state();
            // Numbers are not reused, so these two counts change whenever a tenant is added or removed.
            let tenants = |state: &State| (state.tenants().len(), state.removed_tenants().len());
            if !state.revoked().eq(before.revoked()) || tenants(&state) != tenants(&before) {
                // The client that requested the revocation may itself use that certificate, and should still get its
                // response.
                sleep(REVOKED_GRACE).await;
                end_sessions(&state);
                // So should a node that has requested its own removal.
                if before.nodes.keys().any(|node| state.was_removed(*node)) {
                    sleep(LEFT_OUT_INTERVAL).await;
                }
                self.peers.end_revoked();
            }
            before = state;
            seen = self.changed(seen).await;
        }
    }

    /// Resolves once the node has been declared dead or removed, or can no longer take part in the cluster. The node
    /// must then stop, because its devices may run elsewhere.
    pub async fn dismissed(&self) -> Dismissed {
        loop {
            let told = self.dismissed.1.notified();
            if let Some(why) = self.dismissed.0.get() {
                return why.clone();
            }
            told.await;
        }
    }

    /// Prepares the node to stop: it is assigned no more work, and hands over leadership. A leader first promotes the
    /// learners that should vote, and is replaced as a voter if it is leaving the cluster.
    pub async fn prepare_to_end(&self) {
        let control = self.control();
        control.will_end();
        // Announce the shutdown now, so that the node is assigned no more work, and again to the new leader after the
        // handover.
        control.say_that_it_ends(self.this_start()).await;
        let leaves = self.state().nodes.get(&self.number()).is_some_and(|member| member.draining);
        if leaves || control.lacks_voters().is_some() || control.members().changing {
            let _ = timeout(HAND_OVER_TIMEOUT, control.maintain_voters()).await;
        }
        let _ = timeout(HAND_OVER_TIMEOUT, self.hand_over()).await;
        control.say_that_it_ends(self.this_start()).await;
    }

    /// Stops accepting requests and messages from other nodes for this node's actors. Consensus and checkpoint
    /// replication continue.
    pub fn close(&self) {
        self.closed.set();
    }

    /// Returns whether [`Cluster::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.closed.is_set()
    }

    /// Ends the node's participation in the cluster at shutdown. A leader hands over leadership, to avoid the wait for
    /// an election. If `nothing_runs`, the node reports that it has stopped, so that other nodes need not wait for its
    /// lease to expire.
    pub async fn end(&self, nothing_runs: bool) {
        let control = self.control();
        self.over.store(true, SeqCst);
        let ending = async {
            let _ = timeout(HAND_OVER_TIMEOUT, self.hand_over()).await;
            if self.state().nodes.len() == 1 {
                return;
            }
            let said = match nothing_runs {
                true => control.ended(self.this_start(), ENDED_TIMEOUT).await.map_err(|why| why.to_string()),
                false => Err("not all of its devices have shut down cleanly".into()),
            };
            match said {
                Ok(()) => tracing::info!("the cluster knows that the node has stopped"),
                Err(why) => {
                    tracing::info!(
                        "its devices start on other nodes that have replicas, once its lease has expired: {why}"
                    );
                }
            }
        };
        tokio::select! {
            biased;
            // Keep serving as leader: other nodes may be stopping too, and need a leader to report to.
            () = control.keep_leases() => {}
            () = ending => {}
        }
        control.shutdown().await;
        self.peers.stop();
    }

    fn this_start(&self) -> Start {
        Start { run: self.incarnation, given_up: self.known.lock().given_up }
    }

    /// Returns once another node is the leader, or no other node can be.
    async fn hand_over(&self) {
        let control = self.control();
        while self.leads() && control.members().voters.len() > 1 {
            let seen = control.changes();
            if control.hand_over().await.is_err() {
                return;
            }
            let _ = timeout(HAND_OVER_PAUSE, control.changed(seen)).await;
        }
    }
}
