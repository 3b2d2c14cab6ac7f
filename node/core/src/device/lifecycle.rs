//! What a device's supervision is asked to do, and how far the device is on its way to its end.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tokio::sync::Notify;

/// What the node or an operator asks of a device's supervision.
#[derive(Clone, Copy)]
pub(super) enum Request {
    /// Finish the work and stop.
    Stop,
    /// Retry the backends that were given up.
    Retry,
    /// Leave the backend that runs the device.
    LeaveBackend,
}

/// See the module's documentation. No flag is ever cleared.
#[derive(Default)]
pub(super) struct Lifecycle {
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

    /// Waits for a request. Cancelling this loses none.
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

    /// Whether the last checkpoint before the node stops has been made, and the host may end at any moment.
    pub fn is_handed_over(&self) -> bool {
        self.handed_over.load(SeqCst)
    }

    pub fn mark_ended(&self) {
        self.ended.store(true, SeqCst);
    }

    /// Whether the device's last host has ended.
    pub fn has_ended(&self) -> bool {
        self.ended.load(SeqCst)
    }

    /// Wakes the tasks that wait in [`Lifecycle::ended`].
    pub fn announce_end(&self) {
        self.end_announced.notify_one();
    }

    /// Resolves once the device's last host has ended.
    pub async fn ended(&self) {
        while !self.has_ended() {
            self.end_announced.notified().await;
        }
        // For the next task that waits.
        self.announce_end();
    }
}
