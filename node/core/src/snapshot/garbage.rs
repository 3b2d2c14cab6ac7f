//! Drops large values in a job, so that the threads that carry asks do not have to.
//!
//! Dropping a pinned checkpoint visits its whole chain, and a reader that sorts owns an allocation for each row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The values that wait to be dropped.
#[derive(Default)]
pub(crate) struct Garbage {
    values: Mutex<Vec<Box<dyn Send>>>,
    added: Notify,
}

impl Garbage {
    /// Queues a value for [`Garbage::run`] to drop.
    pub fn add(&self, value: impl Send + 'static) {
        self.values.lock().push(Box::new(value));
        self.added.notify_one();
    }

    /// Removes the entries that `keeps` rejects. `keeps` receives an entry and the time of its last use.
    pub fn retain<K: Copy + Ord, T: Send + 'static>(
        &self,
        entries: &mut BTreeMap<K, (Instant, T)>,
        keeps: impl Fn(Instant, &T) -> bool,
    ) {
        let rejected: Vec<K> =
            entries.iter().filter(|(_, (used, entry))| !keeps(*used, entry)).map(|(id, _)| *id).collect();
        for id in rejected {
            self.add(entries.remove(&id));
        }
    }

    /// Returns whether fewer than `most` entries count, if necessary after evicting one that has been idle for `evict_after`.
    pub fn make_room<T: Send + 'static>(
        &self,
        entries: &mut BTreeMap<u64, (Instant, T)>,
        counts: impl Fn(&T) -> bool,
        most: usize,
        evict_after: Duration,
    ) -> bool {
        let counted = || entries.iter().filter(|(_, (_, entry))| counts(entry)).map(|(id, (used, _))| (*used, *id));
        if counted().count() < most {
            return true;
        }
        let idle = counted().min().filter(|(used, _)| used.elapsed() >= evict_after);
        let Some((_, id)) = idle else { return false };
        self.add(entries.remove(&id));
        true
    }

    pub(super) fn take(&self) -> Vec<Box<dyn Send>> {
        std::mem::take(&mut *self.values.lock())
    }

    /// Drops the queued values. Never returns.
    pub async fn run(self: Arc<Garbage>, jobs: Arc<dyn Jobs>) {
        loop {
            self.added.notified().await;
            let values = self.take();
            if !values.is_empty() {
                jobs.run(Box::new(move || drop(values))).await;
            }
        }
    }
}
