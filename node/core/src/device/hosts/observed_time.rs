//! The clock used to detect stalled hosts. It advances only with polls.
//!
//! A node that is paused, because it was stopped or its machine was suspended or overloaded, cannot observe its hosts,
//! which were often paused too. When the node resumes, it knows only that a host made no progress between two polls. So
//! a long gap between polls counts as one ordinary interval, and only consecutive polls can show that a host is
//! stalled.

use std::time::Duration;

/// A clock that skips long gaps between polls: see the module's documentation.
#[derive(Debug)]
pub struct ObservedTime {
    /// The interval between polls, if nothing delays them.
    every: Duration,
    /// The time of the last poll.
    last: Duration,
    /// The observed time at the last poll.
    now: Duration,
}

impl ObservedTime {
    pub fn new(every: Duration, at: Duration) -> ObservedTime {
        ObservedTime { every, last: at, now: at }
    }

    /// Returns the observed time. It never goes back, and is never ahead of the clock.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Records a poll at this time, and returns the observed time.
    pub fn look(&mut self, at: Duration) -> Duration {
        let gap = at.saturating_sub(self.last);
        // A poll that is a little late counts in full.
        self.now += if gap <= self.every * 2 { gap } else { self.every };
        self.last = at;
        self.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::hosts::supervisor::tests::{LIMITS, at};
    use crate::device::hosts::supervisor::{Beat, Effect, Event, Supervisor};

    const EVERY: Duration = Duration::from_millis(100);

    /// Returns the supervisor of a running host, and its observed clock.
    fn running() -> (Supervisor, ObservedTime) {
        let (mut supervisor, mut looks) = (Supervisor::new(LIMITS, 1, at(0)), ObservedTime::new(EVERY, at(0)));
        supervisor.step(looks.look(at(0)), Event::Launched);
        supervisor.step(looks.look(at(10)), Event::Up);
        (supervisor, looks)
    }

    fn busy() -> Event {
        Event::Beats(vec![Beat { busy: true, finished: 7, begun_us: 0, hand: None }])
    }

    #[test]
    fn a_look_that_comes_late_is_no_stall() {
        let (mut supervisor, mut looks) = running();
        let mut now = 100;
        for pause in [5_000u64, 1_000, 60_000, 5_000] {
            for _ in 0..3 {
                assert_eq!(supervisor.step(looks.look(at(now)), busy()), vec![]);
                now += 100;
            }
            now += pause;
            assert_eq!(supervisor.step(looks.look(at(now)), busy()), vec![], "after {pause} ms without a poll");
        }
    }

    #[test]
    fn a_host_that_hangs_is_found_though_looks_come_late() {
        let found_after = |late: u64| {
            let (mut supervisor, mut looks) = running();
            let mut now: u64 = 100;
            while supervisor.step(looks.look(at(now)), busy()).is_empty() {
                now += 100 + late;
            }
            now - 100
        };
        assert_eq!(found_after(0), 5_000);
        assert!((5_000..5_190).contains(&found_after(90)), "each of them a little");
        assert_eq!(found_after(900), 50_000, "each of them far too late");
    }

    #[test]
    fn a_host_that_is_slow_to_come_up_is_not_killed_for_a_pause_of_its_node() {
        let (mut supervisor, mut looks) = running();
        supervisor.step(looks.look(at(20)), Event::Over("crash".into()));
        assert_eq!(supervisor.step(looks.look(at(20)), Event::Tick), vec![Effect::Launch]);
        assert_eq!(supervisor.step(looks.look(at(60_000)), Event::Tick), vec![]);
        assert_eq!(supervisor.step(looks.look(at(60_002)), Event::Up), vec![]);
    }
}
