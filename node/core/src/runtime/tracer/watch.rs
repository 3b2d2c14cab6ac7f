//! Tracing without a collector, for as long as traces are read.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

/// How long messages are traced after traces were read.
const WATCHED_FOR: Duration = Duration::from_secs(30);

/// Whether messages are traced although nothing is exported. One trace may begin after each [`Watch::tick`], whatever
/// the load.
#[derive(Default)]
pub(super) struct Watch {
    /// When traces were last read, by the wall clock.
    read_us: Mutex<u64>,
    is_on: AtomicBool,
    has_turn: AtomicBool,
}

impl Watch {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Returns whether a new trace may begin.
    #[inline]
    pub fn has_turn(&self) -> bool {
        self.has_turn.load(Relaxed)
    }

    pub fn take_turn(&self) {
        self.has_turn.store(false, Relaxed);
    }

    /// Records that traces were read.
    pub fn renew(&self, now_us: u64) {
        let mut read_us = self.read_us.lock();
        *read_us = now_us;
        self.is_on.store(true, Relaxed);
    }

    /// Allows another trace to begin, or ends an expired watch. Returns whether the watch has just ended.
    pub fn tick(&self, now_us: u64) -> bool {
        let read_us = self.read_us.lock();
        // A clock that is set back must not keep tracing on.
        let goes_on = self.is_on() && read_us.abs_diff(now_us) < WATCHED_FOR.as_micros() as u64;
        self.has_turn.store(goes_on, Relaxed);
        self.is_on.swap(goes_on, Relaxed) && !goes_on
    }
}
