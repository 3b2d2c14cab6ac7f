//! Samples how long a client's asks take.

use std::sync::atomic::{AtomicU64, Ordering::Acquire, Ordering::Relaxed, Ordering::Release};
use std::time::Duration;

use ringhold_kernels::message::{Header, Kind};
use ringhold_wire::frame::session_and_number;
use tokio::time::Instant;

use super::clock::ClientClock;
use crate::messaging::observed::Observed;

/// How long the answer to a timed ask is waited for. It may never come here: the ask's shard may have moved to another node.
const TIMED_MAX: Duration = Duration::from_secs(60);

/// The one ask of a session whose answer is timed.
#[derive(Default)]
pub(super) struct TimedAsk {
    /// The low half of its number plus one; zero while there is none.
    number: AtomicU64,
    /// When it came, in nanoseconds since the session's start.
    at_ns: AtomicU64,
    /// The latest timestamp that the client had seen when it asked, as far as this node believes it.
    heard: AtomicU64,
}

impl TimedAsk {
    /// Times the answer to an ask that has just come, unless another one is being timed. `opened` is the session's start.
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

    /// Records the time of the answer to an ask if it is the one that is timed.
    pub fn end(&self, answer: &Header, opened: Instant, observed: &Observed) {
        let TimedAsk { number, at_ns, heard } = self;
        if number.load(Acquire) == u64::from(session_and_number(answer.to()).1) + 1 {
            let came = Duration::from_nanos(at_ns.load(Relaxed));
            observed.asks.record(opened.elapsed().saturating_sub(came));
            // The node's own refusals say nothing of what an actor has seen.
            let is_acausal = answer.is(Kind::Reply) && answer.hlc <= heard.load(Relaxed);
            observed.acausal.fetch_add(u64::from(is_acausal), Relaxed);
            number.store(0, Relaxed);
        }
    }
}
