//! Delays between the retries of a failed operation.

use std::time::Duration;

/// An exponential back-off.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub first: Duration,
    pub longest: Duration,
}

impl Backoff {
    /// Returns the pause before the next attempt: the first one, doubled for each failure in a row before the last, up to the
    /// longest. `chance`: see [`shortened`].
    pub fn after(self, failures_before: u32, chance: f64) -> Duration {
        let doubled = self.first.saturating_mul(1 << failures_before.min(20));
        shortened(doubled.min(self.longest), chance)
    }
}

/// Shortens a pause by up to half, so that operations that failed together are not retried together. `chance`: a random number from 0 to 1.
pub fn shortened(pause: Duration, chance: f64) -> Duration {
    pause.mul_f64(1.0 - chance.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_are_shortened_by_half_at_most() {
        let ms = Duration::from_millis;
        let backoff = Backoff { first: ms(50), longest: ms(1_000) };
        assert_eq!([0, 1, 4, 5, 500].map(|before| backoff.after(before, 0.0)), [50, 100, 800, 1_000, 1_000].map(ms));
        assert_eq!((backoff.after(1, 1.0), backoff.after(500, 1.0)), (ms(50), ms(500)));
    }
}
