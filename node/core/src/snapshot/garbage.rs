//! Drops large values in a job, so that the threads that carry asks do not have to.
//!
//! Dropping a pinned checkpoint visits its whole chain, and a reader that sorts owns an allocation for each row.

use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use tokio::sync::Notify;

/// The values that wait to be dropped.
#[derive(Default)]
pub(super) struct Garbage {
    values: Mutex<Vec<Box<dyn Send>>>,
    added: Notify,
}

impl Garbage {
    /// Queues a value for [`Garbage::run`] to drop.
    pub fn add(&self, value: impl Send + 'static) {
        self.values.lock().push(Box::new(value));
        self.added.notify_one();
    }

    /// Drops the queued values. Never returns.
    pub async fn run(self: Arc<Garbage>, jobs: Arc<dyn Jobs>) {
        loop {
            self.added.notified().await;
            let values = std::mem::take(&mut *self.values.lock());
            if !values.is_empty() {
                jobs.run(Box::new(move || drop(values))).await;
            }
        }
    }
}
