//! Values that tasks share: a flag that can be awaited, and what a node waits for.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A flag that can be awaited. Waiters wake in the order in which they came.
#[derive(Default)]
pub struct Signal {
    set: AtomicBool,
    notify: Notify,
}

impl Signal {
    pub fn set(&self) {
        self.set.store(true, SeqCst);
        self.notify.notify_waiters();
    }

    pub fn is_set(&self) -> bool {
        self.set.load(SeqCst)
    }

    pub async fn wait(&self) {
        let notified = self.notify.notified();
        tokio::pin!(notified);
        notified.as_mut().enable();
        if !self.is_set() {
            notified.await;
        }
    }
}

/// What a starting node waits for, in words, and since when it starts. Clones share it.
#[derive(Clone, Debug)]
pub struct WaitsFor {
    what: Arc<Mutex<String>>,
    began: Instant,
}

impl Default for WaitsFor {
    fn default() -> WaitsFor {
        WaitsFor { what: Arc::default(), began: Instant::now() }
    }
}

impl WaitsFor {
    pub fn set(&self, what: impl Into<String>) {
        *self.what.lock() = what.into();
    }

    /// Returns what the node waits for; empty if the start just takes its time.
    pub fn text(&self) -> String {
        self.what.lock().clone()
    }

    /// Returns the same, and how long the start has taken, if that is more than a moment.
    pub fn with_time(&self) -> String {
        let (what, seconds) = (self.text(), self.began.elapsed().as_secs());
        let began = if seconds > 0 { format!("it began {seconds} s ago") } else { String::new() };
        [what, began].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
    }
}
