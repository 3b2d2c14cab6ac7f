//! Decides when a device waits for a replica that is catching up. Pure logic, without I/O.
//!
//! A replica that is far behind catches up in rounds while the device keeps running. Each round sends the checkpoints
//! that exist when it begins, and leaves later commits for the next round. If checkpoints are created faster than they
//! are sent, the replica would never get in sync. So the device eventually waits for the replica, for about as long as
//! the last round took: during that time it commits nothing that the replica does not store.

use std::time::Duration;

/// A device always waits for a replica whose last round took no longer than this.
const BRIEF: Duration = Duration::from_millis(100);

/// Tracks the duration of a replica's catch-up rounds.
#[derive(Default)]
pub struct CatchUp {
    last: Option<Duration>,
}

impl CatchUp {
    /// Records the duration of a round after which the replica was still behind. Returns whether the device should wait
    /// for the next round: either because that round will be short, or because the rounds no longer get shorter.
    pub fn ended(&mut self, took: Duration) -> bool {
        let is_no_shorter = self.last.is_some_and(|last| took >= last);
        self.last = Some(took);
        took <= BRIEF || is_no_shorter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the index of the first round after which the device waits. Durations are in milliseconds.
    fn waits_after(rounds: &[u64]) -> Option<usize> {
        let mut known = CatchUp::default();
        rounds.iter().position(|took| known.ended(Duration::from_millis(*took)))
    }

    #[test]
    fn a_device_waits_once_little_is_missing_or_the_rest_does_not_shrink() {
        assert_eq!(waits_after(&[60_000, 5_000, 400, 101]), None, "the rounds still get shorter");
        assert_eq!(waits_after(&[60_000, 5_000, 400, 100]), Some(3));
        assert_eq!(waits_after(&[80]), Some(0));
        assert_eq!(waits_after(&[390, 210, 440]), Some(2), "checkpoints are made as fast as they are sent");
        assert_eq!(waits_after(&[2_000, 2_000]), Some(1));
    }
}
