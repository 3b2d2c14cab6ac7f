//! The last hour of metrics, in steps that are aligned to the same wall-clock times on all nodes.

use std::collections::{BTreeMap, VecDeque};

use ringhold_actor::histogram::{BUCKETS, Counts};
use ringhold_wire::wire::recent::{HOUR, Point, STEP};

const STEP_US: u64 = STEP.as_micros() as u64;
const STEPS_MAX: usize = (HOUR.as_secs() / STEP.as_secs()) as usize;
const _: () = assert!(STEPS_MAX * size_of::<Step>() <= 65 << 10);
/// The delay between the end of a step and its publication. By then all nodes have closed the step, so their sum is
/// complete.
const CLOSED_AFTER_US: u64 = 500_000;

/// A node's counters since it started.
#[derive(Clone, Default)]
pub(super) struct Totals {
    /// Messages handled on this node. Never decreases: an arriving device counts from zero, and a departing device
    /// keeps its count.
    pub handled: u64,
    pub asks: u64,
    pub dead_letters: u64,
    pub latencies: Counts,
}

/// A node's counts for one step.
struct Step {
    end_us: u64,
    handled: u64,
    asks: u64,
    dead_letters: u64,
    latencies: [u32; BUCKETS],
}

pub(super) struct History {
    /// The closed steps, oldest first.
    steps: VecDeque<Step>,
    /// The end of the current step, and the totals at its start.
    end_us: u64,
    before: Totals,
}

const fn end_of_step(at_us: u64) -> u64 {
    (at_us / STEP_US + 1) * STEP_US
}

impl History {
    pub fn new(now_us: u64, totals: Totals) -> History {
        History { steps: VecDeque::with_capacity(STEPS_MAX), end_us: end_of_step(now_us), before: totals }
    }

    /// Closes the current step if the time is now outside it. The totals are read only in that case.
    pub fn advance(&mut self, now_us: u64, totals: impl FnOnce() -> Totals) {
        if end_of_step(now_us) == self.end_us {
            return;
        }
        let (now, before) = (totals(), &self.before);
        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
        }
        self.steps.push_back(Step {
            end_us: self.end_us,
            handled: now.handled.saturating_sub(before.handled),
            asks: now.asks.saturating_sub(before.asks),
            dead_letters: now.dead_letters.saturating_sub(before.dead_letters),
            latencies: now.latencies.since(&before.latencies).buckets.map(|count| count as u32),
        });
        // If the clock was set back, drop the steps whose times will be recorded again.
        self.steps.retain(|step| step.end_us <= now_us);
        (self.end_us, self.before) = (end_of_step(now_us), now);
    }

    /// Returns the steps of the last hour.
    pub fn points(&self, now_us: u64) -> Vec<Point> {
        let ages = CLOSED_AFTER_US..HOUR.as_micros() as u64;
        let point = |step: &Step| Point {
            at_us: step.end_us,
            handled: step.handled,
            asks: step.asks,
            dead_letters: step.dead_letters,
            latencies: (0..).zip(step.latencies).filter(|(_, count)| *count > 0).collect(),
        };
        self.steps.iter().filter(|step| ages.contains(&now_us.saturating_sub(step.end_us))).map(point).collect()
    }
}

/// Adds up the points of several nodes.
pub(super) fn merge(points: Vec<Point>) -> Vec<Point> {
    let mut sums = BTreeMap::<u64, Point>::new();
    for point in points {
        let sum = sums.entry(point.at_us).or_insert(Point { at_us: point.at_us, ..Point::default() });
        sum.handled += point.handled;
        sum.asks += point.asks;
        sum.dead_letters += point.dead_letters;
        for (bucket, count) in point.latencies {
            match sum.latencies.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
                Ok(at) => sum.latencies[at].1 = sum.latencies[at].1.saturating_add(count),
                Err(at) => sum.latencies.insert(at, (bucket, count)),
            }
        }
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Returns the history of a node that runs in these seconds, and times one ask in each.
    fn of_seconds(seconds: std::ops::Range<u64>) -> History {
        let totals = |count| {
            let mut latencies = Counts::default();
            latencies.buckets[20] = count;
            Totals { handled: count, latencies, ..Totals::default() }
        };
        let mut history = History::new(seconds.start * SECOND, totals(seconds.start));
        seconds.for_each(|second| history.advance(second * SECOND, || totals(second)));
        history
    }

    #[test]
    fn nodes_that_start_at_different_times_have_the_same_steps() {
        let points = [3..25, 12..25].map(|seconds| of_seconds(seconds).points(25 * SECOND)).concat();
        let sums: Vec<_> = merge(points).into_iter().map(|p| (p.at_us / SECOND, p.handled, p.latencies)).collect();
        assert_eq!(sums, [(10, 7, vec![(20, 7)]), (20, 18, vec![(20, 18)])]);
    }

    #[test]
    fn an_hour_is_kept_and_no_more() {
        let history = of_seconds(0..10_005);
        assert_eq!((history.points(10_005 * SECOND).len(), history.steps.capacity()), (STEPS_MAX, STEPS_MAX));
    }

    #[test]
    fn no_time_has_two_points_after_the_clock_is_set_back() {
        let mut history = of_seconds(0..55);
        (25..45).for_each(|second| history.advance(second * SECOND, Totals::default));
        let times: Vec<u64> = history.points(45 * SECOND).iter().map(|point| point.at_us / SECOND).collect();
        assert_eq!(times, [10, 20, 30, 40]);
    }
}
