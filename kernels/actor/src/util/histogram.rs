//! A lock-free histogram of durations.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Bucket `n` counts durations below 2^n / 2^30 seconds. The bounds range from a nanosecond to 32 seconds, and the last bucket
/// counts everything longer. They are the bounds of Prometheus' native histograms of schema 0, and never change. Ring kernels
/// have the same buckets: see `kernels/cuda/telemetry.cuh`.
pub const BUCKETS: usize = 37;

/// Counts durations in buckets whose bounds are powers of two.
#[repr(C)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum_ns: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum_ns: AtomicU64::new(0) }
    }
}

/// Returns the bucket of a duration.
fn bucket(ns: u64) -> usize {
    let units = (u128::from(ns) << 30) / 1_000_000_000;
    ((128 - units.leading_zeros()) as usize).min(BUCKETS - 1)
}

impl Histogram {
    /// Counts a duration. Any thread may call it at any time.
    pub fn record(&self, span: Duration) {
        let ns = span.as_nanos() as u64;
        self.buckets[bucket(ns)].fetch_add(1, Relaxed);
        self.sum_ns.fetch_add(ns, Relaxed);
    }

    /// Counts a duration `times` times. It avoids atomic additions, so only one thread may record.
    pub fn record_alone(&self, ns: u64, times: u64) {
        let add = |word: &AtomicU64, by: u64| word.store(word.load(Relaxed).wrapping_add(by), Relaxed);
        add(&self.buckets[bucket(ns)], times);
        add(&self.sum_ns, ns.saturating_mul(times));
    }

    /// Returns the current counts.
    pub fn read(&self) -> Counts {
        let buckets = std::array::from_fn(|bucket| self.buckets[bucket].load(Relaxed));
        Counts { buckets, sum_ns: self.sum_ns.load(Relaxed) }
    }
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// The number of durations in each bucket.
    pub buckets: [u64; BUCKETS],
    /// The sum of all durations.
    pub sum_ns: u64,
}

impl Default for Counts {
    fn default() -> Counts {
        Counts { buckets: [0; BUCKETS], sum_ns: 0 }
    }
}

impl Counts {
    /// Returns the total number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Adds the counts of another snapshot.
    pub fn add(&mut self, other: &Counts) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(sum, count)| *sum += count);
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
    }

    /// Returns the difference from an earlier snapshot, or all counts if the histogram has been reset since then.
    #[must_use]
    pub fn since(&self, before: &Counts) -> Counts {
        if self.buckets.iter().zip(before.buckets).any(|(now, before)| *now < before) {
            return *self;
        }
        let buckets = std::array::from_fn(|bucket| self.buckets[bucket] - before.buckets[bucket]);
        Counts { buckets, sum_ns: self.sum_ns.wrapping_sub(before.sum_ns) }
    }

    /// Returns the upper bound of a bucket in seconds. The last bucket's bound is infinite.
    pub fn bound_s(bucket: usize) -> f64 {
        if bucket == BUCKETS - 1 { f64::INFINITY } else { 2f64.powi(bucket as i32 - 30) }
    }

    /// Estimates the duration that this share of all durations stays below, as closely as the buckets allow. Returns `None` if
    /// nothing was counted.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut left = (self.count() as f64 * share).max(1.0);
        if self.count() == 0 {
            return None;
        }
        for (bucket, count) in self.buckets.iter().enumerate() {
            let count = *count as f64;
            if count > 0.0 && left <= count {
                // The last bucket has no upper bound, and the first no lower one.
                let low = if bucket == 0 { 0.0 } else { Counts::bound_s(bucket - 1) };
                let high = if bucket == BUCKETS - 1 { low } else { Counts::bound_s(bucket) };
                return Some(Duration::from_secs_f64(low + (high - low) * left / count));
            }
            left -= count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_below_the_next_power_of_two() {
        let histogram = Histogram::default();
        let spans = [0, 700, 5_000, 1_000_000, 600_000_000, 100_000_000_000].map(Duration::from_nanos);
        for span in spans {
            histogram.record(span);
        }
        histogram.record_alone(700, 2);
        let counts = histogram.read();
        assert_eq!((counts.count(), counts.sum_ns, counts.buckets[BUCKETS - 1]), (8, 100_601_007_100, 1));
        for ns in [1u64, 3, 999, 1_000, 1_024, 123_456_789] {
            let bucket = bucket(ns);
            let (above, below) = (Counts::bound_s(bucket - 1), Counts::bound_s(bucket));
            assert!(above <= ns as f64 / 1e9 && (ns as f64 / 1e9) < below, "{ns}: {above} to {below}");
        }
    }

    #[test]
    fn a_quantile_lies_in_the_bucket_that_has_it() {
        let histogram = Histogram::default();
        assert_eq!(histogram.read().quantile(0.5), None);
        (0..99).for_each(|_| histogram.record(Duration::from_micros(10)));
        histogram.record(Duration::from_millis(50));
        let counts = histogram.read();
        let at = |share| counts.quantile(share).unwrap();
        assert!((7..=16).contains(&at(0.5).as_micros()), "{:?}", at(0.5));
        assert!((31..=63).contains(&at(1.0).as_millis()), "{:?}", at(1.0));
        let mut later = counts;
        later.add(&counts);
        assert_eq!((later.since(&counts), counts.since(&later)), (counts, counts));
    }
}
