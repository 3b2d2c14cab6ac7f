//! Values that tasks share: an awaitable flag, and the reason why a starting node is waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A flag that can be awaited. Waiters wake in first-in, first-out order.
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

/// The reason why a starting node is waiting, as text, and the time at which the start began. Clones share the reason.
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

    /// Returns the reason for the wait. It is empty if the start is merely slow.
    pub fn text(&self) -> String {
        self.what.lock().clone()
    }

    /// Returns the reason for the wait, and the start's duration so far if that is at least a second.
    pub fn with_time(&self) -> String {
        let (what, seconds) = (self.text(), self.began.elapsed().as_secs());
        let began = if seconds > 0 { format!("it began {seconds} s ago") } else { String::new() };
        [what, began].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
    }
}
