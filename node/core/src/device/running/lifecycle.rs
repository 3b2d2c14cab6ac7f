//! Requests to a device's supervision task, and the flags that track the device's shutdown.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tokio::sync::Notify;

/// A request from the node or an operator to a device's supervision task.
#[derive(Clone, Copy)]
pub(in crate::device) enum Request {
    /// Finish the work and stop.
    Stop,
    /// Retry the backends whose breakers are open.
    Retry,
    /// Leave the backend that runs the device.
    LeaveBackend,
}

/// A device's pending requests and shutdown flags. No flag is ever cleared.
#[derive(Default)]
pub(in crate::device) struct Lifecycle {
    stop: Notify,
    retry: Notify,
    leave_backend: Notify,
    retired: AtomicBool,
    handed_over: AtomicBool,
    ended: AtomicBool,
    end_announced: Notify,
}

impl Lifecycle {
    pub fn request(&self, request: Request) {
        match request {
            Request::Stop => self.stop.notify_one(),
            Request::Retry => self.retry.notify_one(),
            Request::LeaveBackend => self.leave_backend.notify_one(),
        }
    }

    /// Waits for a request. This is cancel-safe.
    pub async fn next_request(&self) -> Request {
        tokio::select! {
            biased;
            () = self.stop.notified() => Request::Stop,
            () = self.retry.notified() => Request::Retry,
            () = self.leave_backend.notified() => Request::LeaveBackend,
        }
    }

    pub fn mark_retired(&self) {
        self.retired.store(true, SeqCst);
    }

    /// Whether the device has been removed from its node.
    pub fn is_retired(&self) -> bool {
        self.retired.load(SeqCst)
    }

    pub fn mark_handed_over(&self) {
        self.handed_over.store(true, SeqCst);
    }

    /// Whether the last checkpoint before the node's shutdown has been made, so that the host may exit at any moment.
    pub fn is_handed_over(&self) -> bool {
        self.handed_over.load(SeqCst)
    }

    pub fn mark_ended(&self) {
        self.ended.store(true, SeqCst);
    }

    /// Whether the device's last host has exited.
    pub fn has_ended(&self) -> bool {
        self.ended.load(SeqCst)
    }

    /// Wakes the tasks that wait in [`Lifecycle::ended`].
    pub fn announce_end(&self) {
        self.end_announced.notify_one();
    }

    /// Resolves once the device's last host has exited.
    pub async fn ended(&self) {
        while !self.has_ended() {
            self.end_announced.notified().await;
        }
        // Wake the next waiting task.
        self.announce_end();
    }
}
