//! What chains of checkpoints have in common, whether of the node's own devices or replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringhold_cluster::jobs::Jobs;
use ringhold_storage::checkpoints::{About, Checkpoints};
use tokio::time::Instant;

/// How much of a chain is compacted before the disk is left to other jobs for a while.
const COMPACT_BYTES: u64 = 1 << 20;

/// Returns the number of the last adoption that a checkpoint covers, or 0 if it was written by an older build, which did not
/// record it.
pub fn adopted(about: &About) -> u64 {
    about.node.first_chunk().map_or(0, |number| u64::from_le_bytes(*number))
}

/// Compacts a long chain of checkpoints into one, in the background, unless that is already running.
pub(crate) fn compact(store: &Checkpoints, jobs: &Arc<dyn Jobs>, device: &str, compacting: &Arc<AtomicBool>) {
    if store.is_due(device) {
        start_compaction(store, jobs, device, compacting);
    }
}

/// Does the same for a chain of any length. `compacting` is set until the compaction has ended.
pub(crate) fn start_compaction(store: &Checkpoints, jobs: &Arc<dyn Jobs>, device: &str, compacting: &Arc<AtomicBool>) {
    if compacting.swap(true, SeqCst) {
        return;
    }
    let (store, device) = (store.clone(), device.to_string());
    let (compacting, jobs) = (compacting.clone(), jobs.clone());
    tokio::spawn(async move {
        let rests = jobs.clone();
        let job = move || {
            // Half of the time is left to commits.
            let (mut rested, mut began) = (0, Instant::now());
            let mut progress = |done: u64| {
                if done - rested >= COMPACT_BYTES {
                    rests.rest(began.elapsed());
                    (rested, began) = (done, Instant::now());
                }
            };
            if let Err(e) = store.compact(&device, &mut progress) {
                tracing::error!(device, "the checkpoints could not be compacted: {e}");
            }
        };
        jobs.run(Box::new(job)).await;
        compacting.store(false, SeqCst);
    });
}
