//! Rings bells and reads the wall time on behalf of a ring kernel, which can do neither.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use crate::ring_kernel::clock_host::ClockHost;
use crate::ring_kernel::clock_map::Options;
use crate::segment::Segment;
use crate::segment::bell::{Bell, wake};
use crate::segment::ring::Consumer;

/// Polls a segment on behalf of the ring kernel that serves it. It is a state machine: the thread that waits for the kernel to
/// end calls [`Pump::look`] repeatedly.
pub struct Pump {
    segment: Arc<Segment>,
    node: Arc<dyn Bell>,
    clock: ClockHost,
    up: bool,
    /// How many slots the ingress rings' readers had freed when the node was last notified of room.
    freed: u64,
    /// How much cut data had come up when the node was last notified of it.
    staged: u64,
    /// Polls since something last happened.
    idle: u32,
}

impl Pump {
    /// Creates a pump. `options` describe the device's clock.
    pub fn new(segment: Arc<Segment>, node: Arc<dyn Bell>, options: Options) -> Pump {
        segment.device().pid.store(std::process::id(), Release);
        let clock = ClockHost::new(segment.clone(), Box::new(segment.host_clock()), options);
        Pump { segment, node, clock, up: false, freed: 0, staged: 0, idle: 0 }
    }

    /// Polls once. It marks the device as running once its kernel is up, wakes a node that waits for messages or for room, and
    /// keeps the device's clock mapped. Returns how long to wait before the next poll.
    pub fn look(&mut self) -> Duration {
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
        if ring_pairs.clone().any(|ring_pair| Consumer::attach(self.segment.egress(ring_pair)).has(behind)) {
            self.idle = 0;
            wake(&self.segment.node().parked, &*self.node);
        }
        let freed = ring_pairs.map(|ring_pair| self.segment.worker(ring_pair).ingress.0.consumed.load(Relaxed)).sum();
        if freed != self.freed {
            (self.freed, self.idle) = (freed, 0);
            wake(&self.segment.node().wants_room, &*self.node);
        }
        // `step` has already published any pause or new mapping to the device, and counted it for `status`.
        let _ = self.clock.step();
        // Poll often soon after activity, when more is likely. When idle, poll so rarely that it costs next to nothing.
        let rest = Duration::from_micros(if self.idle < 100 { 50 } else { 1_000 });
        rest.min(Duration::from_nanos(self.clock.idle_ns()))
    }
}
