//! A node's side of the lease protocol.

use super::at_most;

/// Whether a node holds its lease. See the `lease` module for the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Holder {
    /// The node has never been granted a lease.
    #[default]
    Without,
    /// The lease expires at this time on the node's clock, which may be in the past.
    Until(u64),
    /// The node is the leader and the only voter. No other leader can be elected without it, so no other leader can
    /// reassign its devices.
    Alone,
    /// The node has shut down. It holds no lease, and ignores grants that arrive late.
    Ended,
}

/// An event that changes whether a node holds its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The lease that the node requested at `sent_us` was granted for `span_us`.
    Granted { sent_us: u64, span_us: u64 },
    /// The node is the leader and the only voter.
    Alone,
    /// Other nodes are about to become voters. The node's self-granted lease now expires after `lease_us`, like any
    /// other.
    Joined { lease_us: u64 },
    /// The node has stopped all its devices.
    Ended,
}

impl Holder {
    /// Applies an event.
    pub fn step(&mut self, now_us: u64, event: Event) {
        *self = match (event, *self) {
            (Event::Ended, _) | (_, Holder::Ended) => Holder::Ended,
            (Event::Alone, _) | (Event::Granted { .. }, Holder::Alone) => Holder::Alone,
            // Responses may arrive out of order.
            (Event::Granted { sent_us, span_us }, before) => {
                Holder::Until(before.until_us().max(sent_us + at_most(span_us)))
            }
            (Event::Joined { lease_us }, Holder::Alone) => Holder::Until(now_us + at_most(lease_us)),
            (Event::Joined { .. }, before) => before,
        };
    }

    /// Returns the lease's expiry time: 0 without a lease, and `u64::MAX` if the node is the only voter.
    pub fn until_us(&self) -> u64 {
        match *self {
            Holder::Without | Holder::Ended => 0,
            Holder::Until(until_us) => until_us,
            Holder::Alone => u64::MAX,
        }
    }
}
