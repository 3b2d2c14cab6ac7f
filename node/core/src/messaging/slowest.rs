//! Picks the slowest answered asks. `telemetry/recent/` collects them several times a second.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, TypeId};
use tokio::time::Instant;

/// The maximum number of asks picked between two collections. It is small, so that the asks of one stall do not crowd
/// out the hour's other slow asks.
const PICKED_MAX: usize = 3;

/// An ask that was answered.
#[derive(Clone, Debug)]
pub(crate) struct Answered {
    pub came: Instant,
    pub took: Duration,
    /// An upper bound on how long the ask waited for admission.
    pub held: Duration,
    /// The timestamp of the answer.
    pub stamp: Hlc,
    /// The actor that was asked, and the type of the actor that answered.
    pub actor: ActorId,
    pub answered_by: TypeId,
    pub client: String,
    pub failed: bool,
    /// Whether an earlier connection may have carried the ask.
    pub is_resent: bool,
    pub trace: Option<u128>,
}

/// The slowest asks since the last collection.
#[derive(Default)]
pub(crate) struct Slowest {
    floor_ns: AtomicU64,
    /// The picked asks, slowest first.
    picked: Mutex<Vec<Answered>>,
}

impl Slowest {
    /// Returns the latency that an ask must exceed to be worth offering.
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

    /// Removes and returns the asks picked since the last call. The caller then sets the floor for the next ones.
    pub fn take(&self) -> Vec<Answered> {
        std::mem::take(&mut self.picked.lock())
    }
}
