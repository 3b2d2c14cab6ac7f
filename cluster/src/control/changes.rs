//! Change notifications for waiting tasks.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// A counter that is incremented on each change. Waiting tasks are woken in FIFO order.
#[derive(Debug, Default)]
pub(super) struct Changes {
    count: AtomicU64,
    happened: Notify,
}

impl Changes {
    pub fn happened(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.happened.notify_waiters();
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until the count differs from `seen`, and returns the new count.
    pub async fn since(&self, seen: u64) -> u64 {
        loop {
            // Register before reading the count, so that no notification is missed.
            let happened = self.happened.notified();
            let count = self.count();
            if count != seen {
                return count;
            }
            happened.await;
        }
    }
}
