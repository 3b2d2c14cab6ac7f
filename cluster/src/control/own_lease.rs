//! What a node sees of its own lease: whether it holds it now, and why it has lost it for good.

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
    /// By [`Network::steady_us`].
    until_us: AtomicU64,
    granted: Notify,
}

impl Lease {
    pub(super) fn new(network: Arc<dyn Network>) -> Lease {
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

/// Why this start of a node has lost its lease for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dismissed {
    /// It was given up while it was silent: its devices may run elsewhere.
    #[error(
        "the node was silent for longer than its lease, and its cluster has given it up: other nodes have taken over its \
         devices. It drops them, and rejoins with devices that have no actors yet"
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
    /// `cluster recover` has replaced its cluster. The text says by which, and what to do.
    #[error("{0}")]
    Fenced(String),
    /// Its control plane has stopped for good.
    #[error("the node shuts down, because its control plane has stopped: {0}")]
    Stopped(String),
}
