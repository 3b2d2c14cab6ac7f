//! What telemetry costs. A node times some of its messages, and this module runs the same cases with and without that.
//!
//! The speed of a shared machine varies all the time, by more than the effect being measured. So short runs are taken in
//! back-to-back pairs, in alternating order.

use std::time::Duration;

use crate::bench::{median, size};
use crate::definitions::{Case, Runner, Shape};
use crate::ours::{Ours, Untimed};

/// The number of pairs for each case, and the minimum duration of a run.
pub struct Pairs {
    shape: Shape,
    count: usize,
    run_min: Duration,
}

impl Pairs {
    pub const FULL: Pairs = Pairs { shape: Shape::FULL, count: 61, run_min: Duration::from_millis(60) };
    pub const QUICK: Pairs = Pairs { shape: Shape::QUICK, count: 5, run_min: Duration::from_millis(10) };
}

/// Throughput with telemetry, as a fraction of that without.
pub struct Cost {
    pub case: Case,
    pub median: f64,
    /// Half of the pairs lie between these.
    pub half: (f64, f64),
}

/// Measures each case on one worker.
pub fn run(pairs: &Pairs) -> Vec<Cost> {
    Case::ALL.into_iter().map(|case| cost(case, pairs)).collect()
}

fn cost(case: Case, Pairs { shape, count, run_min }: &Pairs) -> Cost {
    let (timed, untimed) = (Ours::OneWorker, Untimed(Ours::OneWorker));
    let n = size(case, &timed, shape, *run_min);
    let with = || timed.run(case, shape, n).as_secs_f64();
    let without = || untimed.run(case, shape, n).as_secs_f64();
    let pair = |number: usize| {
        if number.is_multiple_of(2) {
            let with = with();
            without() / with
        } else {
            let without = without();
            without / with()
        }
    };
    let mut ratios: Vec<f64> = (0..*count).map(pair).collect();
    ratios.sort_by(f64::total_cmp);
    Cost { case, median: median(&ratios), half: (ratios[count / 4], ratios[count - 1 - count / 4]) }
}
