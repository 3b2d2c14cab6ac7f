//! Pure logic that estimates this machine's overload from the delay of the control plane's timers.
//!
//! An overloaded node cannot tell a dead peer from a slow one, so it waits longer before it starts an election or
//! declares a node dead. Waiting longer is always safe.
//!
//! A. Dadgar, J. Phillips and J. Currey, *Lifeguard: Local Health Awareness for More Accurate Failure Detection*
//! (2018).

use std::collections::VecDeque;
use std::time::Duration;

/// The size of the sample window. One sample is taken per heartbeat interval.
const SAMPLES_MAX: usize = 32;
/// The normal timer delay on an idle machine.
const RESOLUTION: Duration = Duration::from_millis(2);
/// A round trip is delayed by scheduling several times, on two machines.
const PATIENCE_FACTOR: u32 = 8;
const PATIENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Lateness(VecDeque<Duration>);

impl Lateness {
    /// Records how late a timer fired.
    pub fn record(&mut self, late: Duration) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(late);
    }

    /// Returns how much longer than usual to wait for other nodes.
    pub fn patience(&self) -> Duration {
        let mut samples = Vec::from(self.0.clone());
        samples.sort_unstable();
        // Ignore the largest delay: a single pause does not indicate overload.
        let late = samples.iter().rev().nth(1).copied().unwrap_or_default();
        (late.saturating_sub(RESOLUTION) * PATIENCE_FACTOR).min(PATIENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_grows_with_lasting_overload_and_ends_with_it() {
        let mut lateness = Lateness::default();
        let mut after = |late_ms, times| {
            (0..times).for_each(|_| lateness.record(Duration::from_millis(late_ms)));
            lateness.patience().as_millis()
        };
        assert_eq!(after(1, 10), 0, "an idle machine");
        assert_eq!(after(9_000, 1), 0, "a single pause");
        assert_eq!(after(102, 3), 800);
        assert_eq!(after(9_000, 1), 3_000, "bounded");
        assert_eq!(after(1, SAMPLES_MAX), 0);
    }
}
