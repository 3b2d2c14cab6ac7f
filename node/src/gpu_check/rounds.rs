//! Fits work to a device of unknown speed.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Yields the size of each round until the time is over, and at least one. The size doubles after a round that took less than a tenth
/// of the time. So the last round overruns the time by at most a fifth, unless even the smallest size is too large.
pub struct Rounds {
    size: u64,
    size_max: u64,
    since: Instant,
    time: Duration,
    round_began: Option<Instant>,
}

impl Rounds {
    pub fn new(sizes: RangeInclusive<u64>, since: Instant, time: Duration) -> Rounds {
        Rounds { size: *sizes.start(), size_max: *sizes.end(), since, time, round_began: None }
    }

    fn next_at(&mut self, now: Instant) -> Option<u64> {
        if let Some(began) = self.round_began.replace(now) {
            if now >= self.since + self.time {
                return None;
            }
            if now < began + self.time / 10 {
                self.size = (self.size * 2).min(self.size_max);
            }
        }
        Some(self.size)
    }

    /// Runs all rounds, and returns the results for the largest size. The smaller ones were the warm-up.
    pub fn largest<T, E>(self, mut round: impl FnMut(u64) -> Result<T, E>) -> Result<Vec<T>, E> {
        let (mut results, mut largest) = (Vec::new(), 0);
        for size in self {
            if std::mem::replace(&mut largest, size) != size {
                results.clear();
            }
            results.push(round(size)?);
        }
        Ok(results)
    }
}

impl Iterator for Rounds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.next_at(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kernel::WORK_TIME;
    use super::*;

    #[test]
    fn rounds_are_long_enough_to_time_and_end_within_half_a_second_at_any_speed() {
        for unit_ns in (0..17).map(|power| 3u64.pow(power)) {
            let began = Instant::now();
            let (mut rounds, mut now, mut last) = (Rounds::new(1..=1 << 40, began, WORK_TIME), began, Duration::ZERO);
            while let Some(size) = rounds.next_at(now) {
                last = Duration::from_nanos(size * unit_ns);
                now += last;
            }
            assert!(last >= WORK_TIME / 10 && now - began < Duration::from_millis(500), "{unit_ns} ns");
        }
    }
}
