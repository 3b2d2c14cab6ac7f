//! Samples how long a client's asks take.

use std::sync::atomic::{AtomicU64, Ordering::Acquire, Ordering::Relaxed, Ordering::Release};
use std::time::Duration;

use ringhold_actor::message::{Header, Kind};
use ringhold_wire::frame::session_and_number;
use tokio::time::Instant;

use super::clock::ClientClock;
use crate::messaging::observed::Observed;

/// How long to wait for the answer to a timed ask. The answer may never arrive here, because the ask's shard may have
/// moved to another node.
const TIMED_MAX: Duration = Duration::from_secs(60);

/// The one ask of a session whose answer is timed.
#[derive(Default)]
pub(super) struct TimedAsk {
    /// The low half of the ask's number plus one, or zero while no ask is timed.
    number: AtomicU64,
    /// When the ask arrived, in nanoseconds since the session's start.
    at_ns: AtomicU64,
    /// The latest timestamp that the client had seen when it asked, if this node trusts it.
    heard: AtomicU64,
}

impl TimedAsk {
    /// Starts timing a newly arrived ask, unless another one is being timed. `opened` is the session's start.
    pub fn begin(&self, header: &Header, opened: Instant, clock: &ClientClock) {
        let TimedAsk { number, at_ns, heard } = self;
        let now = opened.elapsed().as_nanos() as u64;
        let came = Duration::from_nanos(now.saturating_sub(at_ns.load(Relaxed)));
        if number.load(Relaxed) == 0 || came >= TIMED_MAX {
            at_ns.store(now, Relaxed);
            heard.store(clock.trusted(), Relaxed);
            number.store(u64::from(session_and_number(header.from()).1) + 1, Release);
        }
    }

    /// Records the latency if this answer is for the timed ask.
    pub fn end(&self, answer: &Header, opened: Instant, observed: &Observed) {
        let TimedAsk { number, at_ns, heard } = self;
        if number.load(Acquire) == u64::from(session_and_number(answer.to()).1) + 1 {
            let came = Duration::from_nanos(at_ns.load(Relaxed));
            observed.asks.record(opened.elapsed().saturating_sub(came));
            // Count only replies: the node's own refusals carry no actor's timestamp.
            let is_acausal = answer.is(Kind::Reply) && answer.hlc <= heard.load(Relaxed);
            observed.acausal.fetch_add(u64::from(is_acausal), Relaxed);
            number.store(0, Relaxed);
        }
    }
}
