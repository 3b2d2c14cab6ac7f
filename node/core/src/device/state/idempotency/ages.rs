//! Decides which keys are certainly old, although a machine's clock can be wrong.
//!
//! A key is dated by the later of the wall clock and the steady clock, and aged by the earlier one. So setting the wall clock of a
//! running node shortens no key's life. Both clocks are wrong if the node was started with a wrong time, which looks like a long
//! downtime. So a restored device first counts only the time up to its checkpoint, and the time that it has run since.

/// The node's clocks, in µs since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    pub wall_us: u64,
    pub steady_us: u64,
}

/// The start of a device from a checkpoint that has keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restart {
    /// The steady clock at the start.
    steady_us: u64,
    /// How much later that is than the checkpoint.
    downtime_us: u64,
}

impl Restart {
    pub(super) fn new(checkpoint_us: u64, steady_us: u64) -> Restart {
        Restart { steady_us, downtime_us: steady_us.saturating_sub(checkpoint_us) }
    }

    /// Combines the restarts of two devices of a node, for keys that move between them.
    pub(super) fn merge(self, other: Restart) -> Restart {
        Restart { steady_us: self.steady_us.max(other.steady_us), downtime_us: self.downtime_us.max(other.downtime_us) }
    }
}

impl Clocks {
    /// Returns the date for a key.
    pub(super) fn latest_us(self) -> u64 {
        self.wall_us.max(self.steady_us)
    }

    /// Returns the date before which keys are at least `age_us` old.
    pub(super) fn older_than(self, age_us: u64, restart: Option<Restart>) -> u64 {
        // Once the device has run for that long, all restored keys are old enough, whatever their dates.
        let recent = restart.filter(|restart| self.steady_us.saturating_sub(restart.steady_us) < age_us);
        let trusted_us = self.steady_us.saturating_sub(recent.map_or(0, |restart| restart.downtime_us));
        trusted_us.min(self.wall_us).saturating_sub(age_us)
    }
}
