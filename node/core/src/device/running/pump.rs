//! The task that takes a device's output out of its dispatcher and delivers it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::{Device, Outlet};
use crate::device::dispatcher::Outcome;
use crate::device::hosts::host::NodeBell;

/// A batch of output leaves a device once it has `messages` messages, or after `delay`.
#[derive(Clone, Copy, Debug)]
pub struct Batches {
    pub messages: u32,
    pub delay: Duration,
}

/// The state that the pump task shares with other tasks that deliver the device's output or wait for it.
pub(crate) struct Pump {
    /// Held from taking messages out of the dispatcher until they have been delivered.
    order: Mutex<()>,
    /// Whether the task has taken, or is about to take, messages out of the dispatcher that are not delivered yet.
    carrying: AtomicBool,
    /// Whether a sender is waiting for room at the dispatcher.
    wants_room: AtomicBool,
    batches: Batches,
    /// Output that was held for the checkpoint that the device starts from, until it is released.
    restored: Mutex<Outcome>,
}

impl Pump {
    pub(super) fn new(batches: Batches, restored: Outcome) -> Pump {
        let (carrying, wants_room) = (AtomicBool::new(false), AtomicBool::new(false));
        Pump { order: Mutex::default(), carrying, wants_room, batches, restored: Mutex::new(restored) }
    }

    /// Waits until all messages taken out of the dispatcher are delivered, and prevents other tasks from taking more until
    /// the guard is dropped. Call this before locking the dispatcher.
    pub fn hold(&self) -> MutexGuard<'_, ()> {
        self.order.lock()
    }

    /// Asks for a call of [`Outlet::room`] once the dispatcher may have room again.
    pub fn want_room(&self) {
        self.wants_room.store(true, SeqCst);
    }

    /// Whether the task may have output that is not delivered yet.
    pub(super) fn is_carrying(&self) -> bool {
        self.carrying.load(SeqCst)
    }
}

impl Device {
    /// Releases the output that was held for the checkpoint that the device starts from. Call it once, before the
    /// device starts.
    pub fn release_taken_over(&self, outlet: &dyn Outlet) {
        outlet.carry(self, &mut self.pump.restored.lock());
    }

    /// Returns whether the numbered messages of the checkpoint that the device starts from have been sent again.
    pub(crate) fn has_resent(&self) -> bool {
        self.pump.restored.lock().numbered.is_empty()
    }

    /// Asks for a call of [`Outlet::room`] when a worker on a CPU next runs out of work. The call may come earlier, and
    /// does not come for a worker that has already parked.
    pub(crate) fn want_idle(&self) {
        self.pump.want_room();
        let mut dispatcher = self.dispatcher.lock();
        dispatcher.want_room();
        dispatcher.link().ring();
    }

    /// Delivers the device's output to `outlet`, for as long as the node runs.
    pub async fn pump(self: Arc<Device>, outlet: Arc<dyn Outlet>) {
        let mut out = Outcome::default();
        loop {
            self.pump.carrying.store(true, SeqCst);
            let carry = self.pump.hold();
            let (collected, room) = {
                let mut dispatcher = self.dispatcher.lock();
                let collected = dispatcher.collect(&mut out);
                dispatcher.let_in();
                // The bell that woke this task may have rung for the records of a cut.
                self.checkpointing.wake_collector();
                self.checkpointing.hurry_if_wanted(&dispatcher);
                (collected, self.pump.wants_room.swap(false, SeqCst))
            };
            if collected > 0 {
                outlet.carry(&self, &mut out);
            }
            drop(carry);
            self.pump.carrying.store(false, SeqCst);
            if room {
                outlet.room();
            }
            if collected > 0 {
                // A busy device must not starve the runtime's other tasks.
                tokio::task::yield_now().await;
            } else if let Some(bell) = self.parked(1) {
                bell.rung().await;
                self.gather().await;
            }
        }
    }

    /// Waits for the device's output batch to fill up, if a batch delay is configured.
    async fn gather(&self) {
        let Batches { messages, delay } = self.pump.batches;
        if !delay.is_zero()
            && let Some(bell) = self.parked(messages)
        {
            let _ = timeout(delay, bell.rung()).await;
        }
    }

    /// Returns the bell to wait for, unless a worker already has `messages` output messages ready.
    fn parked(&self, messages: u32) -> Option<Arc<dyn NodeBell>> {
        let mut dispatcher = self.dispatcher.lock();
        // The link and the bell belong to the same segment: the segment is replaced under this lock, and then the old
        // bell rings.
        dispatcher.link().park(messages).then(|| self.serving.lock().bell.clone())
    }
}
