//! The CPU device: a thread per worker.

mod pages;
pub mod table;
pub mod worker;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ringhold_actor::clock::{Clock, MonotonicClock};
use ringhold_actor::registry::Registry;
use ringhold_actor::stack;

use crate::cpu::worker::{Bells, Worker, workers};
use crate::segment::Segment;
use crate::segment::bell::{Bell, EventBell};

/// Idle steps before a worker parks. It polls for about a microsecond, so that it is awake for a reply to a message that it has
/// just sent, but never burns a core to wait.
const IDLE_STEPS_MAX: u32 = 16;
/// How long a worker stays awake after a message if it [expects a cut](CutForecast).
const LINGER_US: u64 = 200;
/// A cut that comes this soon after a message was probably requested for that message's output.
const CUT_FOLLOWS_US: u64 = 1_000;

/// Threads that run a device. Dropping it does not stop them: the segment's stop word does.
pub struct Host {
    threads: Vec<JoinHandle<()>>,
}

/// Starts the workers of a device, which report when they are up. `own` holds each worker's bell, `node` the node's. If there is
/// a `timer`, it times some of the messages.
pub fn start(
    segment: &Arc<Segment>,
    registry: &Arc<Registry>,
    own: Vec<Arc<EventBell>>,
    node: Arc<dyn Bell>,
    clock: &Arc<dyn Clock>,
    timer: Option<MonotonicClock>,
) -> io::Result<Host> {
    let as_bells = own.iter().map(|bell| bell.clone() as Arc<dyn Bell>).collect();
    let bells = Bells { workers: Arc::new(as_bells), node: node.clone() };
    let mut threads = Vec::new();
    // Rust's own setting for thread stack sizes applies too.
    let usual_bytes = std::env::var("RUST_MIN_STACK").ok().and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
    let stack_bytes = stack::USUAL_BYTES.max(usual_bytes) + registry.stack_bytes();
    for (mut worker, bell) in workers(segment, registry, &bells).into_iter().zip(own) {
        if let Some(timer) = timer {
            worker.time_by(timer);
        }
        let clock = clock.clone();
        let name = format!("worker-{}", worker.index());
        threads.push(
            std::thread::Builder::new()
                .name(name)
                .stack_size(stack_bytes)
                .spawn(move || run(worker, &bell, &*clock))?,
        );
    }
    Ok(Host { threads })
}

impl Host {
    /// Waits until all workers have ended. An error names a worker that panicked instead.
    pub fn join(self) -> Result<(), String> {
        let mut failed = Vec::new();
        for thread in self.threads {
            let name = thread.thread().name().unwrap_or("worker").to_owned();
            if thread.join().is_err() {
                failed.push(name);
            }
        }
        if failed.is_empty() { Ok(()) } else { Err(format!("panicked: {}", failed.join(", "))) }
    }

    /// Returns whether any worker has ended, cleanly or not.
    pub fn is_over(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }
}

/// Predicts whether the node is about to request a cut, as it does after each message to a `committed` type. Waking a worker for
/// that would take longer than the cut itself.
#[derive(Default)]
struct CutForecast {
    cuts: u64,
    /// When the last message ran, unless a cut has followed it.
    ran_us: Option<u64>,
    /// Whether the last cut followed a message closely.
    follows: bool,
}

impl CutForecast {
    fn observe(&mut self, cuts: u64, has_run: bool, now_us: u64) {
        if cuts != self.cuts {
            self.cuts = cuts;
            self.follows = self.ran_us.take().is_some_and(|ran_us| now_us.saturating_sub(ran_us) < CUT_FOLLOWS_US);
        }
        if has_run {
            self.ran_us = Some(now_us);
        }
    }

    /// Returns whether a cut is worth waiting for. After a wrong prediction there is none until the next cut.
    fn expects_cut(&mut self, now_us: u64) -> bool {
        let Some(ran_us) = self.ran_us else { return false };
        self.follows &= now_us.saturating_sub(ran_us) < LINGER_US;
        self.follows
    }
}

fn run(mut worker: Worker, bell: &EventBell, clock: &dyn Clock) {
    let (mut idle_steps, mut forecast) = (0, CutForecast::default());
    loop {
        let now_us = clock.now_us();
        let step = worker.step(now_us);
        if worker.may_end(step.idle) {
            return worker.end();
        }
        let has_cut = worker.cuts_made() != forecast.cuts;
        forecast.observe(worker.cuts_made(), step.ran > 0, now_us);
        // The next step streams the cut.
        if step.ran > 0 || has_cut || worker.has_progressed {
            idle_steps = 0;
            continue;
        }
        idle_steps += 1;
        if idle_steps < IDLE_STEPS_MAX {
            std::hint::spin_loop();
        } else if forecast.expects_cut(now_us) {
            std::thread::yield_now();
        } else if !step.idle {
            // Output is waiting for room at its receiver, and no bell signals that: poll again soon.
            std::thread::sleep(Duration::from_micros(50));
        } else if worker.park() {
            bell.wait(step.next_timer_us.map(|due| Duration::from_micros(due.saturating_sub(now_us).max(1))));
            worker.unpark();
            idle_steps = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_waits_for_a_cut_only_while_cuts_follow_its_messages() {
        let mut forecast = CutForecast::default();
        forecast.observe(0, true, 0);
        assert!(!forecast.expects_cut(1));
        forecast.observe(1, false, 100);
        assert!(!forecast.expects_cut(101), "no message has run since the cut");
        forecast.observe(1, true, 5_000);
        assert!(forecast.expects_cut(5_001));
        assert!(!forecast.expects_cut(5_000 + LINGER_US));
        forecast.observe(1, true, 6_000);
        assert!(!forecast.expects_cut(6_001), "the last prediction was wrong");
        forecast.observe(2, false, 6_000 + CUT_FOLLOWS_US);
        forecast.observe(2, true, 9_000);
        assert!(!forecast.expects_cut(9_001), "the last cut came late");
    }
}
