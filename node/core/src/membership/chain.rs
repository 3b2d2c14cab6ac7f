//! Background compaction and other logic shared by the checkpoint chains of local devices and of replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ringhold_cluster::jobs::Jobs;
use ringhold_storage::checkpoints::{About, Checkpoints};
use tokio::time::{Instant, sleep};

/// The number of bytes compacted before the compaction pauses to leave the disk to other jobs.
const COMPACT_BYTES: u64 = 1 << 20;
/// The shortest pause between two compactions of a chain. Without it, a small state would be rewritten many times a
/// second.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause, which bounds the growth of the log.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The pause is this many times as long as the preceding compaction. Under full load, compactions then use a sixth of a
/// core.
const PAUSE_FACTOR: u32 = 2;

/// Returns the number of the last adoption that a checkpoint covers, or 0 if it was written by an older build, which
/// did not record it.
pub fn adopted(about: &About) -> u64 {
    about.node.first_chunk().map_or(0, |number| u64::from_le_bytes(*number))
}

/// Compacts the chain of one device or replica into a snapshot, in the background and at a bounded rate.
pub struct Compactor {
    store: Checkpoints,
    jobs: Arc<dyn Jobs>,
    name: String,
    is_running: AtomicBool,
    postponements: AtomicUsize,
}

/// A guard that postpones compaction. While it exists, the chain is compacted only when overdue.
pub struct Postponement<'a>(&'a Compactor);

impl Compactor {
    pub fn new(store: Checkpoints, jobs: Arc<dyn Jobs>, name: &str) -> Arc<Compactor> {
        let (is_running, postponements) = Default::default();
        Arc::new(Compactor { store, jobs, name: name.into(), is_running, postponements })
    }

    pub fn postpone(&self) -> Postponement<'_> {
        self.postponements.fetch_add(1, SeqCst);
        Postponement(self)
    }

    /// Returns whether the chain has grown too long although compaction is not postponed.
    pub fn is_outrun(&self) -> bool {
        self.postponements.load(SeqCst) == 0 && self.store.outruns_compaction(&self.name)
    }

    /// Returns whether the chain [grows quickly](Checkpoints::grows_quickly) while compaction is not postponed.
    pub(crate) fn falls_behind(&self) -> bool {
        self.postponements.load(SeqCst) == 0 && self.store.grows_quickly(&self.name)
    }

    /// Starts a compaction if one is due and none is running.
    pub fn compact_if_due(self: &Arc<Compactor>) {
        let is_postponed = self.postponements.load(SeqCst) > 0;
        let is_due = if is_postponed { self.store.is_overdue(&self.name) } else { self.store.is_due(&self.name) };
        if !is_due || self.is_running.swap(true, SeqCst) {
            return;
        }
        // The pause must not keep the store of a stopped node open.
        let (compactor, weak) = (self.clone(), Arc::downgrade(self));
        let compaction = self.jobs.run(Box::new(move || compactor.compact()));
        tokio::spawn(async move {
            let began = Instant::now();
            compaction.await;
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if let Some(compactor) = weak.upgrade() {
                compactor.is_running.store(false, SeqCst);
                compactor.compact_if_due();
            }
        });
    }

    fn compact(self: &Arc<Compactor>) {
        // Sleep for half of the time, to leave the disk to commits. A stopped node has none, and its next start waits for the store.
        let (mut rested, mut began) = (0, Instant::now());
        let mut progress = |done: u64| {
            if done - rested >= COMPACT_BYTES && Arc::strong_count(self) > 1 {
                self.jobs.rest(began.elapsed());
                (rested, began) = (done, Instant::now());
            }
        };
        if let Err(e) = self.store.compact(&self.name, &mut progress) {
            tracing::error!(device = self.name, "cannot compact the checkpoints: {e}");
        }
    }
}

impl Drop for Postponement<'_> {
    fn drop(&mut self) {
        self.0.postponements.fetch_sub(1, SeqCst);
    }
}
