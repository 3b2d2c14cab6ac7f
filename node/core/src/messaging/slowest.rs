//! Picks the slowest of the asks that are answered. `telemetry/recent/` takes them several times a second.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::{ActorId, TypeId};
use tokio::time::Instant;

/// How many are picked from one taking to the next. Few, so that the asks of one stall leave room for others of that hour.
const PICKED_MAX: usize = 3;

/// An ask that was answered.
#[derive(Clone, Debug)]
pub(crate) struct Answered {
    pub came: Instant,
    pub took: Duration,
    /// For how long it waited for admission, at most.
    pub held: Duration,
    /// The timestamp of the answer.
    pub stamp: Hlc,
    /// The actor that was asked, and the type of the one that has answered.
    pub actor: ActorId,
    pub answered_by: TypeId,
    pub client: String,
    pub failed: bool,
    /// An earlier connection may have carried it.
    pub is_resent: bool,
    pub trace: Option<u128>,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Slowest {
    floor_ns: AtomicU64,
    /// The slowest first.
    picked: Mutex<Vec<Answered>>,
}

impl Slowest {
    /// Returns the time that an ask must exceed to be worth an offer.
    pub fn floor(&self) -> Duration {
        Duration::from_nanos(self.floor_ns.load(Relaxed))
    }

    pub fn set_floor(&self, floor: Duration) {
        self.floor_ns.store(floor.as_nanos() as u64, Relaxed);
    }

    pub fn offer(&self, ask: Answered) {
        let mut picked = self.picked.lock();
        let place = picked.partition_point(|other| other.took >= ask.took);
        picked.insert(place, ask);
        picked.truncate(PICKED_MAX);
        if let Some(last) = picked.get(PICKED_MAX - 1) {
            self.set_floor(last.took);
        }
    }

    /// Takes those that were picked since the last call. The caller sets the floor for the next ones.
    pub fn take(&self) -> Vec<Answered> {
        std::mem::take(&mut self.picked.lock())
    }
}
