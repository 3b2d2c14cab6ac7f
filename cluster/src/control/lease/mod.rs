//! Leases determine which node may run which devices, and until when. The protocol consists of three pure state
//! machines.
//!
//! A node runs all its devices under one lease, which the leader grants and the node keeps renewing.
//!
//! - [`Holder`] runs on every node, and tracks when the node's lease expires by its own clock.
//! - [`Grantor`] runs on the leader. It tracks the latest possible expiry of each lease, and decides whose devices fail
//!   over.
//! - [`Voter`] runs on every voter, and decides when a new leader may be elected.
//!
//! None of them reads a clock. `now_us` is the local machine's monotonic time, and the clocks of different machines are
//! unrelated.
//!
//! # Why no two nodes run a device at the same time
//!
//! The only assumption about clocks is that their rate differs from true time by at most [`DRIFT_PER_MILLE`].
//!
//! - The holder measures a lease from when it **sent** the request, and shortens it for drift ([`at_most`]). The leader
//!   measures the same duration from when it **responded**, which is later, and lengthens it ([`at_least`]). So in true
//!   time the lease expires on the holder before it expires on the leader, regardless of message delays.
//! - A leader may have been replaced without knowing it. But no newer leader existed when it sent the last message that
//!   a quorum acknowledged, so it shortens each grant by the age of that message. All its leases therefore expire at
//!   most one lease duration after the next leader's election, and the next leader starts no failover before then.
//! - After acknowledging a message, a voter elects no other leader for a while. It also waits after a restart, because
//!   it may have acknowledged a message just before. Any two quorums overlap, so at least one voter of the next leader
//!   has waited, and that leader can subtract the wait from the lease duration. After a leadership transfer no voter
//!   has waited, so the new leader must wait for the full duration.
//! - Once the leader decides to declare a node dead, it grants that node no lease until the outcome is known. A new
//!   leader grants no leases until it has applied all entries from earlier leaders, and thus knows their decisions.
//!   Each lease request states how often the node knows it was declared dead, and is denied if that count is out of
//!   date.
//! - A node that shuts down gracefully reports it after stopping its devices and releasing its lease, and requests no
//!   further lease. The report applies only to that incarnation: the next one runs the devices that are assigned to it.
//!
//! C. Gray and D. Cheriton, *Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency*
//! (1989).

mod grantor;
mod holder;
#[cfg(test)]
mod tests;
mod voter;

pub use grantor::{Grantor, LOOKS_PER_LEASE, Verdict};
pub use holder::{Event, Holder};
pub use voter::Voter;

/// The maximum clock drift, in parts per thousand. A quartz clock is a hundred times more accurate, which leaves room
/// for clocks that are being slewed.
pub const DRIFT_PER_MILLE: u64 = 10;

/// Returns a duration on the local clock during which at most `span_us` of true time passes.
pub fn at_most(span_us: u64) -> u64 {
    span_us - (span_us * DRIFT_PER_MILLE).div_ceil(1_000)
}

/// Returns a duration on the local clock during which at least `span_us` of true time passes. The result is also an
/// upper bound on the true time that passes during `span_us` on the local clock.
pub fn at_least(span_us: u64) -> u64 {
    span_us.saturating_add(span_us.saturating_mul(2 * DRIFT_PER_MILLE).div_ceil(1_000))
}
