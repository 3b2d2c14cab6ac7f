//! Chooses the backend that runs a device. This module only decides, and has no side effects.
//!
//! A *backend* is hardware that can run a device: its GPU, another GPU, or the CPU. Backends are ordered by preference,
//! and each has a *circuit breaker* (M. Nygard, *Release It!*, 2007). A backend may be used while its breaker is
//! closed. The breaker opens after too many failures within a time window, or after one failure that shows that the
//! backend cannot be trusted. The device then moves to the first backend whose breaker is closed.
//!
//! While the device runs elsewhere, a backend with an open breaker is retried after a backoff, which doubles with each
//! failed retry. The breaker closes when the device has moved back.
//!
//! The last backend is never abandoned: its host is restarted indefinitely, as for a device with only one backend.

use std::collections::VecDeque;
use std::time::Duration;

use ringhold_wire::backoff::Backoff;

use super::supervisor::Remedy;

/// When breakers open, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// This many failures …
    pub failures: u32,
    /// … within this time open a breaker.
    pub window: Duration,
    /// The initial and the maximum time for which a breaker stays open.
    pub retry_min: Duration,
    pub retry_max: Duration,
}

/// The state of a backend's breaker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Closed,
    /// `until` is the time of the next retry, or `None` if an operator must fix the backend first.
    Open {
        why: String,
        until: Option<Duration>,
    },
    /// A trial host is starting on this backend while another backend runs the device.
    Trying {
        why: String,
    },
}

/// The breakers of one device's backends. See the module's documentation.
#[derive(Debug)]
pub struct Breakers {
    limits: Limits,
    breakers: Vec<Breaker>,
    current: usize,
    /// The reason for a pending request to leave the current backend.
    leaving: Option<String>,
}

#[derive(Debug)]
struct Breaker {
    state: State,
    /// The times of the backend's host failures within the window.
    failed: VecDeque<Duration>,
    /// How many times in a row the breaker has opened.
    opened: u32,
    /// The first reason why the breaker opened since the backend was last in use.
    first: Option<String>,
    /// Whether the device left the backend because it cannot be trusted.
    untrusted: bool,
}

/// How to proceed after a host has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Stay on the same backend, and restart the host or give up according to the remedy.
    Stay,
    /// Continue on this backend.
    Move(usize),
}

impl Breakers {
    /// Creates the breakers of this many backends, all closed; the first backend is in use.
    pub fn new(limits: Limits, backends: usize) -> Breakers {
        let breaker =
            || Breaker { state: State::Closed, failed: VecDeque::new(), opened: 0, first: None, untrusted: false };
        Breakers { limits, breakers: (0..backends.max(1)).map(|_| breaker()).collect(), current: 0, leaving: None }
    }

    /// Returns the backend in use.
    pub fn current(&self) -> usize {
        self.current
    }

    pub fn state(&self, backend: usize) -> &State {
        &self.breakers[backend].state
    }

    /// Records that a host of the current backend has failed. `jitter`, from 0 to 1, shortens the backoff by up to
    /// half, so that devices that failed together are not all retried together.
    pub fn failed(&mut self, now: Duration, remedy: Remedy, why: &str, jitter: f64) -> Verdict {
        let window = self.limits.window;
        let breaker = &mut self.breakers[self.current];
        breaker.failed.push_back(now);
        while breaker.failed.front().is_some_and(|at| *at + window < now) {
            breaker.failed.pop_front();
        }
        if remedy != Remedy::GiveUp && self.leaving.is_none() && breaker.failed.len() < self.limits.failures as usize {
            return Verdict::Stay;
        }
        self.fail_over(now, remedy, why, jitter)
    }

    /// Works like [`Breakers::failed`], but leaves the backend however seldom it has failed.
    pub fn fail_over(&mut self, now: Duration, remedy: Remedy, why: &str, jitter: f64) -> Verdict {
        let untrusted = remedy == Remedy::GiveUp || self.leaving.is_some();
        let Some(to) = self.others().find(|other| self.may_be_used(*other, now)) else { return Verdict::Stay };
        let why = self.leaving.take().unwrap_or_else(|| why.into());
        self.open(self.current, now, untrusted, &why, jitter);
        self.take(to);
        Verdict::Move(to)
    }

    /// Opens the breaker of the current backend, which is unavailable at startup, and returns which backend to start
    /// on.
    pub fn begin_without(&mut self, now: Duration, why: &str, jitter: f64) -> Verdict {
        if self.breakers.len() == 1 {
            return Verdict::Stay;
        }
        self.open(self.current, now, false, why, jitter);
        self.take(self.current + 1);
        Verdict::Move(self.current)
    }

    /// Leaves the current backend for `to`, unless that has failed, and makes it due for a trial at once. This counts as no failure.
    pub fn defer(&mut self, to: usize, now: Duration, why: &str) -> Verdict {
        if to <= self.current || self.breakers[to].state != State::Closed {
            return Verdict::Stay;
        }
        self.breakers[self.current].state = State::Open { why: why.into(), until: Some(now) };
        self.take(to);
        Verdict::Move(to)
    }

    /// Makes a backend whose breaker is open due for a trial.
    pub fn make_due(&mut self, backend: usize, now: Duration) {
        if let State::Open { until, .. } = &mut self.breakers[backend].state {
            *until = Some(now);
        }
    }

    fn may_be_used(&self, backend: usize, now: Duration) -> bool {
        match &self.breakers[backend].state {
            State::Closed => true,
            State::Open { until, .. } => until.is_some_and(|until| now >= until),
            State::Trying { .. } => false,
        }
    }

    fn open(&mut self, backend: usize, now: Duration, untrusted: bool, why: &str, jitter: f64) {
        let backoff = Backoff { first: self.limits.retry_min, longest: self.limits.retry_max };
        let breaker = &mut self.breakers[backend];
        let pause = backoff.after(breaker.opened, jitter);
        breaker.opened += 1;
        breaker.failed.clear();
        // The flag stays set until the backend is in use again, so a failed retry needs an operator once more.
        breaker.untrusted |= untrusted;
        let why = match &breaker.first {
            Some(first) if first != why => format!("{first}; latest retry: {why}"),
            _ => breaker.first.insert(why.into()).clone(),
        };
        breaker.state = State::Open { why, until: (!breaker.untrusted).then(|| now + pause) };
    }

    fn take(&mut self, backend: usize) {
        self.current = backend;
        let breaker = &mut self.breakers[backend];
        (breaker.state, breaker.first, breaker.untrusted) = (State::Closed, None, false);
    }

    /// Records an operator's request to leave the current backend, which is then retried only on request. Returns the
    /// backend that the device will move to, if one is usable.
    pub fn leave(&mut self, now: Duration, why: &str) -> Option<usize> {
        let to = self.others().find(|other| self.may_be_used(*other, now))?;
        self.leaving = Some(why.into());
        Some(to)
    }

    /// Like [`Breakers::leave`], for a reason that rules out every backend but the last.
    pub fn leave_for_last(&mut self, now: Duration, why: &str) {
        let last = self.breakers.len() - 1;
        for backend in self.others().filter(|other| *other != last) {
            self.open(backend, now, true, why, 0.0);
        }
        self.make_due(last, now);
        self.leaving = Some(why.into());
    }

    /// Returns all backends except the current one, in order of preference.
    fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let current = self.current;
        (0..self.breakers.len()).filter(move |other| *other != current)
    }

    /// Starts a trial, and returns its backend. That is a backend which is preferred to the current one and due for a
    /// retry, or any usable backend if the device is to leave the current one.
    pub fn trial(&mut self, now: Duration) -> Option<usize> {
        let trying = |breaker: &Breaker| matches!(breaker.state, State::Trying { .. });
        if self.breakers.iter().any(trying) {
            return None;
        }
        let last = if self.leaving.is_some() { self.breakers.len() } else { self.current };
        let backend = self.others().take_while(|other| *other < last).find(|other| self.may_be_used(*other, now))?;
        let why = match &self.breakers[backend].state {
            State::Open { why, .. } => why.clone(),
            State::Closed | State::Trying { .. } => String::new(),
        };
        self.breakers[backend].state = State::Trying { why };
        Some(backend)
    }

    /// Records that the backend on trial has failed.
    pub fn trial_failed(&mut self, backend: usize, now: Duration, remedy: Remedy, why: &str, jitter: f64) {
        self.open(backend, now, remedy == Remedy::GiveUp, why, jitter);
    }

    /// Records that a trial was abandoned through no fault of its backend, which is retried after a while.
    pub fn trial_abandoned(&mut self, backend: usize, now: Duration) {
        let until = Some(now + self.limits.retry_min);
        let breaker = &mut self.breakers[backend];
        if let State::Trying { why } = &breaker.state {
            breaker.state = State::Open { why: why.clone(), until };
        }
    }

    /// Records that the device has moved to the backend on trial.
    pub fn trial_succeeded(&mut self, backend: usize, now: Duration) {
        if let Some(why) = self.leaving.take() {
            self.open(self.current, now, true, &why, 0.0);
        }
        self.take(backend);
    }

    /// Records that the current host has run long enough to be considered healthy, which resets its backend's backoff.
    pub fn proven(&mut self) {
        self.breakers[self.current].opened = 0;
    }

    /// Makes every open breaker due for a retry, at an operator's request, and cancels a request to leave a backend.
    /// Returns how many breakers were open.
    pub fn retry(&mut self, now: Duration) -> usize {
        self.leaving = None;
        let mut due = 0;
        for breaker in &mut self.breakers {
            if let State::Open { until, .. } = &mut breaker.state {
                (*until, due) = (Some(now), due + 1);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        failures: 3,
        window: Duration::from_secs(60),
        retry_min: Duration::from_secs(10),
        retry_max: Duration::from_secs(35),
    };

    fn at(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    fn fails(breakers: &mut Breakers, s: u64) -> Verdict {
        breakers.failed(at(s), Remedy::Restart, "crash", 0.0)
    }

    #[test]
    fn failures_open_a_breaker_only_where_they_come_close_together() {
        let mut breakers = Breakers::new(LIMITS, 2);
        for hour in 1..100 {
            assert_eq!(fails(&mut breakers, hour * 3_600), Verdict::Stay);
            assert_eq!(fails(&mut breakers, hour * 3_600 + 59), Verdict::Stay);
        }
        let mut breakers = Breakers::new(LIMITS, 2);
        assert_eq!((fails(&mut breakers, 0), fails(&mut breakers, 30)), (Verdict::Stay, Verdict::Stay));
        assert_eq!(fails(&mut breakers, 60), Verdict::Move(1));
        assert_eq!(breakers.current(), 1);
        assert_eq!(breakers.state(0), &State::Open { why: "crash".into(), until: Some(at(70)) });
    }

    #[test]
    fn a_backend_that_is_not_to_be_trusted_is_left_at_once_and_not_tried_again_unasked() {
        let mut breakers = Breakers::new(LIMITS, 3);
        assert_eq!(breakers.failed(at(1), Remedy::GiveUp, "Xid 79", 0.0), Verdict::Move(1));
        assert_eq!(breakers.trial(at(1_000_000)), None);
        assert_eq!(breakers.retry(at(1_000_000)), 1);
        assert_eq!(breakers.trial(at(1_000_000)), Some(0));
    }

    #[test]
    fn a_backend_that_is_not_to_be_trusted_is_not_tried_for_ever_because_it_was_asked_for_once() {
        let mut breakers = Breakers::new(LIMITS, 2);
        breakers.failed(at(1), Remedy::GiveUp, "Xid 79", 0.0);
        breakers.retry(at(2));
        assert_eq!(breakers.trial(at(2)), Some(0));
        // An abandoned trial is not the backend's fault.
        breakers.trial_abandoned(0, at(3));
        assert_eq!(breakers.state(0), &State::Open { why: "Xid 79".into(), until: Some(at(13)) });
        assert_eq!((breakers.trial(at(12)), breakers.trial(at(13))), (None, Some(0)));
        breakers.trial_failed(0, at(14), Remedy::Restart, "it was not ready", 0.0);
        assert_eq!(
            breakers.state(0),
            &State::Open { why: "Xid 79; latest retry: it was not ready".into(), until: None }
        );
        assert_eq!(breakers.trial(at(1_000_000)), None);
    }

    #[test]
    fn the_last_backend_is_not_left_for_none() {
        let mut breakers = Breakers::new(LIMITS, 1);
        assert!((0..100).all(|s| fails(&mut breakers, s) == Verdict::Stay));
        assert_eq!(breakers.failed(at(100), Remedy::GiveUp, "gone", 0.0), Verdict::Stay);
        assert_eq!(breakers.state(0), &State::Closed);
        let mut breakers = Breakers::new(LIMITS, 2);
        assert_eq!(breakers.failed(at(1), Remedy::GiveUp, "gone", 0.0), Verdict::Move(1));
        assert!((1..100).all(|s| fails(&mut breakers, s) == Verdict::Stay), "the other cannot be trusted");
    }

    #[test]
    fn an_open_breaker_is_tried_once_at_a_time_and_later_each_time() {
        let mut breakers = Breakers::new(LIMITS, 2);
        (0..3).for_each(|s| _ = fails(&mut breakers, s));
        let (mut now, mut waits) = (2, vec![]);
        for _ in 0..4 {
            let since = now;
            while breakers.trial(at(now)).is_none() {
                now += 1;
            }
            waits.push(now - since);
            assert_eq!(breakers.trial(at(now)), None, "it is being tried");
            breakers.trial_failed(0, at(now), Remedy::Restart, "again", 0.0);
        }
        assert_eq!(waits, [10, 20, 35, 35]);
        assert!(breakers.retry(at(now)) == 1 && breakers.trial(at(now)) == Some(0));
        breakers.trial_succeeded(0, at(now));
        assert_eq!((breakers.current(), breakers.state(0)), (0, &State::Closed));
        breakers.proven();
        (now..now + 3).for_each(|s| _ = fails(&mut breakers, s));
        assert_eq!(breakers.state(0), &State::Open { why: "crash".into(), until: Some(at(now + 2 + 10)) });
    }

    #[test]
    fn a_backend_is_left_because_somebody_wants_so_and_comes_back_only_when_asked_to() {
        let mut breakers = Breakers::new(LIMITS, 3);
        assert_eq!(breakers.trial(at(0)), None);
        assert_eq!(breakers.leave(at(0), "by hand"), Some(1));
        assert_eq!((breakers.trial(at(0)), breakers.current()), (Some(1), 0));
        // The trial was abandoned through no fault of the backend, so the request to leave still stands.
        breakers.trial_abandoned(1, at(1));
        assert_eq!(breakers.trial(at(1)), Some(2));
        breakers.trial_failed(2, at(2), Remedy::Restart, "crash", 0.0);
        assert_eq!((breakers.trial(at(10)), breakers.trial(at(11))), (None, Some(1)));
        breakers.trial_succeeded(1, at(12));
        assert_eq!((breakers.current(), breakers.state(1)), (1, &State::Closed));
        assert_eq!(breakers.state(0), &State::Open { why: "by hand".into(), until: None });
        assert_eq!(breakers.trial(at(1_000_000)), None, "another that is less preferred is no reason to move");
        assert_eq!(breakers.retry(at(1_000_000)), 2);
        assert_eq!(breakers.trial(at(1_000_000)), Some(0));
        breakers.trial_succeeded(0, at(1_000_001));
        assert_eq!((breakers.current(), breakers.state(0), breakers.state(1)), (0, &State::Closed, &State::Closed));
        // If a host fails before its backend is left, the device leaves at once.
        breakers.leave(at(2_000_000), "by hand");
        assert_eq!(fails(&mut breakers, 2_000_000), Verdict::Move(1));
        assert_eq!(breakers.state(0), &State::Open { why: "by hand".into(), until: None });
        assert_eq!(Breakers::new(LIMITS, 1).leave(at(0), "by hand"), None);
    }

    #[test]
    fn a_device_that_has_outgrown_its_gpu_tries_no_other() {
        let mut breakers = Breakers::new(LIMITS, 3);
        breakers.leave_for_last(at(0), "too large");
        assert_eq!(breakers.trial(at(0)), Some(2));
        breakers.trial_succeeded(2, at(1));
        assert_eq!(breakers.state(0), &State::Open { why: "too large".into(), until: None });
        assert_eq!(breakers.trial(at(1_000_000)), None);
        assert_eq!((breakers.retry(at(1_000_000)), breakers.trial(at(1_000_000))), (2, Some(0)));
    }

    #[test]
    fn jitter_shortens_a_pause_by_half_of_it_at_most() {
        for (jitter, until) in [(0.0, 10_000), (0.5, 7_500), (1.0, 5_000)] {
            let mut breakers = Breakers::new(LIMITS, 2);
            (0..2).for_each(|_| _ = fails(&mut breakers, 0));
            breakers.failed(at(0), Remedy::RestartLater, "no driver", jitter);
            let expected = State::Open { why: "no driver".into(), until: Some(Duration::from_millis(until)) };
            assert_eq!(breakers.state(0), &expected);
        }
    }

    #[test]
    fn a_device_whose_gpu_is_gone_when_its_node_starts_begins_with_the_next_backend() {
        let mut breakers = Breakers::new(LIMITS, 2);
        assert_eq!(breakers.begin_without(at(0), "no driver", 0.0), Verdict::Move(1));
        assert_eq!(breakers.trial(at(9)), None);
        assert_eq!(breakers.trial(at(10)), Some(0));
        assert_eq!(Breakers::new(LIMITS, 1).begin_without(at(0), "no driver", 0.0), Verdict::Stay);
    }
}
