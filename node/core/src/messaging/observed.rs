//! What is measured of clients' messages.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ringhold_kernels::histogram::{Counts, Histogram};

use super::slowest::Slowest;
use crate::runtime::tracer::Tracer;

#[derive(Default)]
pub struct Observed {
    /// From an ask's arrival to its answer. Of each client one at a time is counted.
    pub(crate) asks: Histogram,
    /// From a batch's arrival until its messages are in the devices' queues, or refused.
    pub(crate) enqueue: Histogram,
    /// To pass on a batch of what a device has sent.
    pub(crate) dequeue: Histogram,
    /// Answers to timed asks that were stamped earlier than something that the client had seen: there must not be any.
    pub(crate) acausal: AtomicU64,
    pub(crate) slowest: Slowest,
    pub(crate) tracer: Tracer,
    /// Points of metrics that the collector has rejected.
    pub(crate) points_rejected: AtomicU64,
}

/// What [`Observed`] has counted.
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
