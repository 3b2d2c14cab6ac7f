//! A worker's counters, and how it publishes them in the segment.

use std::sync::atomic::Ordering::{Relaxed, Release};

use super::Worker;
use crate::segment::telemetry::Pulse;

#[derive(Default)]
pub(super) struct Counts {
    pub(super) accepted: u64,
    pub(super) finished: u64,
    pub(super) faults: u64,
    pub(super) replies: u64,
    pub(super) created: u64,
    pub(super) stopped: u64,
    pub(super) spilled: u64,
    /// Messages that were already counted as spilled and still wait.
    pub(super) spill_waiting: usize,
    /// See [`crate::segment::telemetry::Telemetry::moved`].
    pub(super) moved: u64,
    pub(super) throttles: u64,
    pub(super) from_future: u64,
}

impl Worker {
    /// Publishes the counters. `accepted` and `finished` are published after each message. The pulse is written last, so that a
    /// reader that sees an idle worker also sees current counters.
    pub(super) fn report(&mut self, idle: bool) {
        self.handled_for_tenants.publish(&self.segment);
        let telemetry = self.telemetry();
        let counts = &self.counts;
        telemetry.hand_hlc.store(0, Relaxed);
        telemetry.hand_type.store(0, Relaxed);
        telemetry.sent.store(self.outbox.sent(), Relaxed);
        telemetry.faults.store(counts.faults, Relaxed);
        telemetry.dead.store(self.outbox.dead, Relaxed);
        telemetry.replies.store(counts.replies, Relaxed);
        telemetry.replies_unasked.store(self.outbox.replies_unasked, Relaxed);
        telemetry.actors.store(self.table.len() as u64, Relaxed);
        telemetry.created.store(counts.created, Relaxed);
        telemetry.stopped.store(counts.stopped, Relaxed);
        telemetry.queued.store(self.queued() as u64, Relaxed);
        telemetry.spilled.store(counts.spilled, Relaxed);
        telemetry.spilled_now.store(counts.spill_waiting as u64, Relaxed);
        telemetry.timers.store(self.timers.len() as u64, Relaxed);
        telemetry.table_bytes.store(self.table.memory_bytes() as u64, Relaxed);
        telemetry.free_bytes.store(self.table.free_bytes() as u64, Relaxed);
        telemetry.throttled.store(self.throttled.into(), Relaxed);
        telemetry.finished_published.store(counts.finished, Relaxed);
        telemetry.away_waiting.store((self.outbox.away.len() + self.outbox.parked.len()) as u64, Relaxed);
        telemetry.moved.store(counts.moved, Relaxed);
        telemetry.busy_ns.store(self.watch.busy_us * 1_000, Relaxed);
        telemetry.throttles.store(counts.throttles, Relaxed);
        telemetry.clock_us.store(self.outbox.hlc.us(), Relaxed);
        telemetry.from_future.store(counts.from_future, Relaxed);
        for (counts, hot) in self.segment.type_counts(self.index).iter().zip(&self.hot) {
            counts.actors.store(hot.actors, Relaxed);
            counts.handled.store(hot.handled, Relaxed);
            counts.faults.store(hot.faults, Relaxed);
            counts.busy_ns.store(hot.busy_ns, Relaxed);
        }
        let pulse = if idle { Pulse::Idle } else { Pulse::Busy };
        telemetry.pulse.store(pulse as u32, Release);
    }
}
