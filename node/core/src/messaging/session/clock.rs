//! The logical clock that a client carries from one node to the next.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ringhold_actor::hlc::Hlc;

/// The latest timestamp that a client reports having seen. The node follows it only while it is plausible.
#[derive(Default)]
pub(crate) struct ClientClock {
    heard: AtomicU64,
    /// Whether the client has reported an implausible timestamp.
    doubted: AtomicBool,
}

impl ClientClock {
    /// Records a timestamp that the client reports having seen.
    pub fn observe(&self, heard: Hlc) {
        self.heard.fetch_max(heard.0, Relaxed);
    }

    /// Returns `now`, or a time later than the client's timestamp if that timestamp is plausible. Calls `warn` for the
    /// first implausible one.
    pub(super) fn time(&self, now: Hlc, warn: impl FnOnce(Hlc)) -> Hlc {
        let heard = Hlc(self.heard.load(Relaxed));
        later_than(heard, now).unwrap_or_else(|| {
            if !self.doubted.swap(true, Relaxed) {
                warn(heard);
            }
            now
        })
    }

    /// Returns the latest timestamp that the client has seen; zero once it has reported an implausible one.
    pub(super) fn trusted(&self) -> u64 {
        if self.doubted.load(Relaxed) { 0 } else { self.heard.load(Relaxed) }
    }
}

/// How far a client's timestamp may be ahead of the node's own clock. Clocks set by any time service are far closer. A
/// client that lies, or was answered by a node with a wrong clock, cannot move other timestamps further than this.
const AHEAD_MAX: Duration = Duration::from_secs(10);

/// Returns `now`, or the time just after `heard` if that is ahead; `None` if it is implausibly far ahead.
fn later_than(heard: Hlc, now: Hlc) -> Option<Hlc> {
    // Compare with the node's own time. A clock that has followed other clocks could be pushed ahead step by step.
    (heard.us() <= now.us() + AHEAD_MAX.as_micros() as u64).then(|| Hlc(heard.0 + 1).max(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_takes_a_nodes_clock_along_as_far_as_clocks_may_differ() {
        let (now, ahead_max) = (Hlc::at_us(1_000_000_000), AHEAD_MAX.as_micros() as u64);
        assert_eq!(later_than(Hlc(0), now), Some(now));
        assert_eq!(later_than(Hlc::at_us(now.us() - 5), now), Some(now));
        for ahead in [0, 2_000_000, ahead_max] {
            let heard = Hlc(Hlc::at_us(now.us() + ahead).0 + 7);
            assert!(later_than(heard, now).is_some_and(|time| time > heard), "{ahead} µs ahead");
        }
        for wild in [Hlc::at_us(now.us() + ahead_max + 1), Hlc(u64::MAX)] {
            assert_eq!(later_than(wild, now), None, "{wild:?}");
        }
    }
}
