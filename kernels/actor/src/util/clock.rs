//! Clocks as traits, so that the simulator can replace them.

use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// A source of time. It may jump, even backwards, but stamps made with [`crate::hlc`] never follow it backwards.
pub trait Clock: Send + Sync {
    /// Microseconds since the Unix epoch.
    fn now_us(&self) -> u64;
}

/// A source of time that does not jump.
pub trait SteadyClock: Send {
    /// Returns nanoseconds since the Unix epoch, based on the machine's wall time when this clock was created.
    fn now_ns(&self) -> u64;
}

/// The machine's monotonic clock, counted from the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock {
    /// The offset to add to the machine's monotonic count.
    pub offset_ns: u64,
}

impl MonotonicClock {
    /// Creates a clock that starts at the current wall time.
    pub fn start() -> MonotonicClock {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64);
        MonotonicClock { offset_ns: since.wrapping_sub(monotonic_ns()) }
    }

    /// Returns this process's clock, which starts on first use. Processes that share a segment with this one use it too.
    pub fn of_this_process() -> MonotonicClock {
        static STARTED: OnceLock<MonotonicClock> = OnceLock::new();
        *STARTED.get_or_init(MonotonicClock::start)
    }
}

fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

impl SteadyClock for MonotonicClock {
    fn now_ns(&self) -> u64 {
        monotonic_ns().wrapping_add(self.offset_ns)
    }
}

impl Clock for MonotonicClock {
    fn now_us(&self) -> u64 {
        self.now_ns() / 1_000
    }
}
