//! Rings bells and reads the wall time on behalf of a ring kernel, which can do neither. It also says when to launch a kernel that
//! returns.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::{Duration, Instant};

use ringhold_actor::clock::SteadyClock;

use crate::ring_kernel::clock_host::ClockHost;
use crate::ring_kernel::clock_map::Options;
use crate::ring_kernel::relaunch::{self, Due, LAUNCH_TIME};
use crate::segment::Segment;
use crate::segment::bell::{Bell, EventBell, wake};
use crate::segment::ring::Consumer;

/// How long the pump spins for a reply after a push. A GPU should answer in a few microseconds, far less than the shortest sleep.
const SPIN: Duration = Duration::from_micros(20);

/// The intervals between polls: soon after activity, when more is likely, and otherwise, when polls should cost next to nothing.
const BUSY_INTERVAL: Duration = Duration::from_micros(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(1);

/// The next action of the thread that owns a pump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// [Wait](Pump::wait) for this long, and step again.
    Wait(Duration),
    /// Launch the kernel again.
    Launch,
    /// The kernel has ended for good.
    End,
}

/// Polls a segment on behalf of the ring kernel that serves it. It is a state machine: the thread that waits for the kernel to
/// end calls [`Pump::step`] repeatedly.
pub struct Pump {
    segment: Arc<Segment>,
    node: Arc<dyn Bell>,
    clock: ClockHost,
    up: bool,
    /// How many slots the ingress rings' readers had freed when the node was last notified of room.
    freed: u64,
    /// [`Segment::swept_shards`] at that time.
    swept: Option<u64>,
    /// How much cut data had come up when the node was last notified of it.
    staged: u64,
    /// Polls since something last happened.
    idle: u32,
    /// When a kernel that returns was last launched.
    launched: Option<Instant>,
}

impl Pump {
    /// Creates a pump. Do so before the first launch, so that the kernel never reports unmapped time. `options` describe the device's
    /// clock.
    pub fn new(segment: Arc<Segment>, node: Arc<dyn Bell>, options: Options) -> Pump {
        segment.worker(0).parked.0.store(1, Relaxed);
        let clock = ClockHost::new(segment.clone(), Box::new(segment.host_clock()), options);
        Pump { segment, node, clock, up: false, freed: 0, swept: None, staged: 0, idle: 0, launched: None }
    }

    /// Prepares a launch of a kernel that returns. [`Pump::step`] does so for all but the first.
    pub fn begin_launch(&mut self) {
        self.clock.resume();
        relaunch::begin_launch(&self.segment);
        self.launched = Some(Instant::now());
    }

    /// Polls once. Find out first whether the kernel `is_running`, so that the poll sees its last writes.
    pub fn step(&mut self, is_running: bool) -> Next {
        if is_running {
            let pause = self.look();
            // A busy device stands still from the end of one launch until the next.
            let ends_soon = self.launched.is_some_and(|launched| launched.elapsed() + IDLE_INTERVAL >= LAUNCH_TIME);
            return Next::Wait(if ends_soon { pause.min(BUSY_INTERVAL) } else { pause });
        }
        self.notify();
        match relaunch::poll(&self.segment, self.segment.host_clock().now_ns() / 1_000) {
            Due::End => Next::End,
            Due::Idle(time) => {
                self.clock.suspend();
                Next::Wait(time.min(IDLE_INTERVAL))
            }
            Due::Launch => {
                self.begin_launch();
                Next::Launch
            }
        }
    }

    /// Polls a running kernel once, and keeps its clock mapped. Returns how long to wait before the next poll.
    pub fn look(&mut self) -> Duration {
        self.notify();
        // `step` has already published any pause or new mapping to the device, and counted it for `status`.
        let _ = self.clock.step();
        let rest = if self.idle < 100 { BUSY_INTERVAL } else { IDLE_INTERVAL };
        rest.min(Duration::from_nanos(self.clock.idle_ns()))
    }

    /// Marks the device as running once its kernel is up, and wakes a node that waits for messages or for room.
    fn notify(&mut self) {
        self.idle = self.idle.saturating_add(1);
        if !self.up && self.segment.kernel().up.load(Acquire) != 0 {
            self.up = true;
            let term = self.segment.node().term.load(Acquire);
            self.segment.device().running_term.store(term as u32, Release);
            self.node.ring();
        }
        let ring_pairs = 0..self.segment.shape().ring_pairs();
        let words = |ring_pair| &self.segment.staging(ring_pair).host.0;
        // Include the epoch, which may be stored after the last byte.
        let staged = ring_pairs
            .clone()
            .map(|ring_pair| words(ring_pair).written.load(Relaxed) + words(ring_pair).epoch.load(Relaxed))
            .sum();
        if staged != self.staged {
            (self.staged, self.idle) = (staged, 0);
            wake(&self.segment.node().parked, &*self.node);
        }
        let behind = u64::from(self.segment.node().parked.load(Relaxed)).saturating_sub(1);
        if self.has_output(behind) {
            self.idle = 0;
            wake(&self.segment.node().parked, &*self.node);
        }
        let freed = ring_pairs.map(|ring_pair| self.segment.worker(ring_pair).ingress.0.consumed.load(Relaxed)).sum();
        let swept =
            if self.segment.node().wants_room.load(Relaxed) == 0 { self.swept } else { self.segment.swept_shards() };
        if (freed, swept) != (self.freed, self.swept) {
            (self.freed, self.swept, self.idle) = (freed, swept, 0);
            wake(&self.segment.node().wants_room, &*self.node);
        }
    }

    /// Waits for the pause that [`Pump::step`] returned, or until the node pushes a message. `bell` is the first worker's.
    pub fn wait(&mut self, bell: &EventBell, pause: Duration) {
        bell.wait(Some(pause));
        // The word stays set between waits. The node clears it when it rings, so a push either rings or precedes this swap.
        if self.segment.worker(0).parked.0.swap(1, Relaxed) != 0 {
            return;
        }
        self.idle = 0;
        let began = Instant::now();
        while !relaunch::is_idle(&self.segment) && !self.has_output(0) && began.elapsed() < SPIN {
            std::hint::spin_loop();
        }
    }

    /// Returns whether an egress ring holds more than `behind` messages.
    fn has_output(&self, behind: u64) -> bool {
        (0..self.segment.shape().ring_pairs())
            .any(|ring_pair| Consumer::attach(self.segment.egress(ring_pair)).has(behind))
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, Key, TypeId};
    use ringhold_actor::message::{Header, Kind};
    use ringhold_actor::outbox::Owners;

    use super::*;
    use crate::segment::link::Link;
    use crate::segment::{Framing, Shape};

    #[test]
    fn a_push_to_any_ring_pair_wakes_the_pump() {
        let shape = Shape { workers: 2, ring_pairs: 2, framing: Framing::Flits as u32, ..Shape::default() };
        let segment = Segment::create(shape, 0, &Owners::all_here(2)).unwrap();
        let [first, second, node] = [(); 3].map(|()| Arc::new(EventBell::new().unwrap()));
        let mut link = Link::new(segment.clone(), Arc::new(vec![first.clone(), second]));
        link.begin_term();
        let mut pump = Pump::new(segment, node, Options::default());
        let (actor, pause) = (ActorId::new(TypeId(1), Key(1)), Duration::from_secs(120));
        for ring_pair in [1, 0, 1] {
            pump.idle = 1_000;
            pump.wait(&first, Duration::ZERO);
            assert_eq!(pump.idle, 1_000, "a timeout is no activity");
            link.push_to(ring_pair, &Header::new(Kind::Tell, actor, actor, 0, Hlc(0)), &[]).unwrap();
            link.ring();
            let began = Instant::now();
            pump.wait(&first, pause);
            assert!(began.elapsed() < pause && pump.idle == 0);
        }
    }
}
