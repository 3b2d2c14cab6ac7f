//! Measurements of client messages.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ringhold_actor::histogram::{Counts, Histogram};

use super::slowest::Slowest;
use crate::runtime::tracer::Tracer;

#[derive(Default)]
pub struct Observed {
    /// The time from an ask's arrival to its answer. One ask per client is timed at a time.
    pub(crate) asks: Histogram,
    /// The time from a batch's arrival until its messages are queued at the devices or refused.
    pub(crate) enqueue: Histogram,
    /// The time to forward a batch of a device's output.
    pub(crate) dequeue: Histogram,
    /// The number of answers to timed asks whose timestamp was earlier than one that the client had already seen. Must
    /// stay zero.
    pub(crate) acausal: AtomicU64,
    pub(crate) slowest: Slowest,
    pub(crate) tracer: Tracer,
    /// The number of metric points that the collector has rejected.
    pub(crate) points_rejected: AtomicU64,
}

/// A snapshot of the counters in [`Observed`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeCounts {
    pub asks: Counts,
    pub enqueue: Counts,
    pub dequeue: Counts,
    pub acausal: u64,
}

impl Observed {
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    pub fn read(&self) -> TimeCounts {
        TimeCounts {
            asks: self.asks.read(),
            enqueue: self.enqueue.read(),
            dequeue: self.dequeue.read(),
            acausal: self.acausal.load(Relaxed),
        }
    }
}
