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
    /// The expiry time, on the clock of [`Network::lease_us`].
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
        let mut holds = until_us > self.0.network.lease_us();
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
        self.0.network.lease_us()
    }

    /// Returns how long the machine has been suspended in all, or slightly less.
    pub(super) fn suspended_us(&self) -> u64 {
        self.now_us().saturating_sub(self.0.network.steady_us())
    }

    pub(super) fn show(&self, until_us: u64) {
        if self.0.until_us.swap(until_us, SeqCst) != until_us {
            self.0.granted.notify_waiters();
        }
    }
}

/// Notices that the machine has been suspended. Raft measures the age of its acknowledgements on a clock that then stands still.
#[derive(Default)]
pub(super) struct Suspensions {
    /// The largest [`Lease::suspended_us`] so far, and when it last grew.
    total_us: Option<u64>,
    resumed_us: u64,
}

impl Suspensions {
    /// A smaller difference between the two clocks is an error of measurement.
    const SUSPENSION_MIN_US: u64 = 1_000;

    /// Returns whether a suspension may lie between now and something of this age.
    pub fn may_span(&mut self, suspended_us: u64, now_us: u64, age_us: u64) -> bool {
        let total_us = self.total_us.get_or_insert(suspended_us);
        if suspended_us > *total_us + Self::SUSPENSION_MIN_US {
            *total_us = suspended_us;
            self.resumed_us = now_us;
        }
        now_us.saturating_sub(age_us) < self.resumed_us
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine whose steady clock stands still.
    #[derive(Debug, Default)]
    struct Suspended(AtomicU64);

    impl Network for Suspended {
        fn steady_us(&self) -> u64 {
            0
        }

        fn lease_us(&self) -> u64 {
            self.0.load(SeqCst)
        }
    }

    #[test]
    fn a_suspension_ends_the_lease_and_invalidates_earlier_acknowledgements() {
        let machine = Arc::new(Suspended::default());
        let lease = Lease::new(machine.clone());
        let mut suspensions = Suspensions::default();
        lease.show(1_000_000);
        assert!(lease.holds() && !suspensions.may_span(lease.suspended_us(), 0, 500));
        machine.0.store(60_000_000, SeqCst);
        assert!(!lease.holds() && suspensions.may_span(lease.suspended_us(), 60_000_000, 500));
        assert!(suspensions.may_span(lease.suspended_us(), 60_100_000, 100_500));
        assert!(!suspensions.may_span(lease.suspended_us(), 60_100_000, 500));
    }
}
