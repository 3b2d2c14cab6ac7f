//! Decides when a device waits for a replica that is catching up. Pure logic, without I/O.
//!
//! A replica that lacks much receives it in rounds, while the device goes on. Each round sends what there is when it begins;
//! what the device commits meanwhile is left for the next one. If checkpoints are made faster than they are sent, the replica
//! would never catch up, and never be in sync. So in the end the device waits for about as long as the last round took: it
//! commits nothing that the replica lacks.

use std::time::Duration;

/// A device always waits for a replica whose last round took no longer than this.
const BRIEF: Duration = Duration::from_millis(100);

/// The rounds in which a replica catches up.
#[derive(Default)]
pub struct CatchUp {
    last: Option<Duration>,
}

impl CatchUp {
    /// Records a round that took this long and left the replica behind again. Returns whether the device is to wait for the
    /// next one: because that will be short, or because the rounds no longer get shorter.
    pub fn ended(&mut self, took: Duration) -> bool {
        let is_no_shorter = self.last.is_some_and(|last| took >= last);
        self.last = Some(took);
        took <= BRIEF || is_no_shorter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first of these rounds, given in milliseconds, after which the device waits.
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
