//! Wake-ups between threads and processes. A waiter announces in a word that it is parked, and the other side rings its bell.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::atomic::{AtomicU32, Ordering, fence};

/// Wakes a waiting thread. It can be rung from any thread, also for another process.
pub trait Bell: Send + Sync {
    /// Wakes the bell's owner.
    fn ring(&self);
}

/// The bell of an owner that polls, and so never waits.
pub struct NoBell;

impl Bell for NoBell {
    fn ring(&self) {}
}

/// Rings `bell` if `parked` shows that its owner is waiting. Call it after publishing the data that the owner waits for.
#[inline(always)]
pub fn wake(parked: &AtomicU32, bell: &dyn Bell) {
    wake_for(parked, bell, || u32::MAX);
}

/// Works like [`wake`], for an owner that may wait for several messages. `waiting` returns how many are ready.
#[inline(always)]
pub fn wake_for(parked: &AtomicU32, bell: &dyn Bell, waiting: impl FnOnce() -> u32) {
    // Pairs with the fence in `park`: either we see the word, or the owner's last check sees our data.
    fence(Ordering::SeqCst);
    let wanted = parked.load(Ordering::Relaxed);
    if wanted != 0 && (wanted == 1 || waiting() >= wanted) && parked.swap(0, Ordering::Relaxed) != 0 {
        bell.ring();
    }
}

/// Records in `parked` that the caller is about to wait for this many messages. It must check for them once more before it waits.
#[inline(always)]
pub fn park(parked: &AtomicU32, messages: u32) {
    parked.store(messages, Ordering::Relaxed);
    fence(Ordering::SeqCst);
}

/// A bell that works between processes: an eventfd.
pub struct EventBell(OwnedFd);

impl EventBell {
    /// Creates a bell.
    pub fn new() -> std::io::Result<EventBell> {
        Ok(EventBell(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wraps the descriptor of a bell that was handed over.
    pub fn from_fd(fd: OwnedFd) -> EventBell {
        EventBell(fd)
    }

    /// Returns the descriptor, to pass it to another process.
    pub fn fd(&self) -> &OwnedFd {
        &self.0
    }

    /// Waits until the bell has been rung since the last wait, or until the timeout expires.
    pub fn wait(&self, timeout: Option<Duration>) {
        let timeout = timeout.map(|t| Timespec { tv_sec: t.as_secs() as i64, tv_nsec: t.subsec_nanos().into() });
        // An interrupted or failed wait only means that the caller looks for work once more.
        let _ = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], timeout.as_ref());
        self.clear();
    }

    /// Discards any pending rings.
    pub fn clear(&self) {
        let _ = rustix::io::read(&self.0, &mut [0u8; 8]);
    }
}

impl Bell for EventBell {
    fn ring(&self) {
        // It fails only when the counter is full, and then the waiter is awake anyway.
        let _ = rustix::io::write(self.0.as_fd(), &1u64.to_ne_bytes());
    }
}
