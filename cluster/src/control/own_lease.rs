//! A node's view of its own lease: whether the lease is valid now, and why it was lost permanently.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use ringhold_wire::network::Network;
use tokio::sync::Notify;

use super::failpoint::Failpoint;
use crate::failpoint;

/// Tells whether a node may run its devices now. Clones share the state.
#[derive(Clone)]
pub struct Lease(Arc<Shown>);

struct Shown {
    network: Arc<dyn Network>,
    /// The expiry time, on the clock of [`Network::steady_us`].
    until_us: AtomicU64,
    granted: Notify,
}

impl Lease {
    pub(super) fn new(network: Arc<dyn Network>) -> Lease {
        Lease(Arc::new(Shown { network, until_us: AtomicU64::new(0), granted: Notify::new() }))
    }

    /// Returns whether the node holds the lease at this moment. If so, output that existed before the call may be sent,
    /// because it was produced while no other node could run the devices.
    pub fn holds(&self) -> bool {
        // Read the expiry before the clock. A lease that is granted between the two reads is seen by the next call.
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

    pub(super) fn now_us(&self) -> u64 {
        self.0.network.steady_us()
    }

    pub(super) fn show(&self, until_us: u64) {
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

/// Why this incarnation has lost its lease permanently.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dismissed {
    /// The node was declared dead while it was silent, and its devices may be running elsewhere.
    #[error(
        "the node was silent for longer than its lease, and its cluster has declared it dead: other nodes have taken over \
         its devices. The node drops them, and rejoins with devices that have no actors yet"
    )]
    GivenUp,
    /// The node is no longer a member of the cluster.
    #[error(
        "the node was removed from its cluster, and exits. To join again it needs an empty data directory and another token"
    )]
    Removed,
    /// Another process, started later from a copy of the data directory, has taken this node's place.
    #[error(
        "another process runs as this node, with a copy of its data directory, and has taken over its devices: this one \
         shuts down. From now on, use only the other process's directory"
    )]
    Replaced,
    /// `cluster recover` has replaced the node's cluster. The text names the new cluster and the remedy.
    #[error("{0}")]
    Fenced(String),
    /// The node's control plane has failed permanently.
    #[error("the node shuts down, because its control plane has stopped: {0}")]
    Stopped(String),
}
