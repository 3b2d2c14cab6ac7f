//! The timers that a worker's actors have set.

use ringhold_actor::message::Header;
use ringhold_actor::outbox::Timer;

use super::Worker;

/// A timer in the heap. The earliest comes first. On a tie the smaller stamp comes first, which is the older timer if both have
/// the same sender.
pub(super) struct Due {
    pub(super) at_us: u64,
    pub(super) header: Header,
    pub(super) payload: Box<[u8]>,
}

impl PartialEq for Due {
    fn eq(&self, other: &Due) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for Due {}
impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Due) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Due {
    fn cmp(&self, other: &Due) -> std::cmp::Ordering {
        (other.at_us, other.header.hlc).cmp(&(self.at_us, self.header.hlc))
    }
}

impl Worker {
    /// Puts the timers that handlers set into the heap.
    pub(super) fn start_timers(&mut self, now_us: u64) {
        for Timer { delay_us, header, payload } in self.outbox.timers.drain(..) {
            let at_us = now_us.saturating_add(delay_us);
            self.timers.push(Due { at_us, header, payload });
        }
    }

    pub(super) fn fire_timers(&mut self, now_us: u64) {
        while self.timers.peek().is_some_and(|due| due.at_us <= now_us) {
            let due = self.timers.pop().expect("one was just seen");
            let sent = self.outbox.forward(&due.header, &due.payload);
            if sent.hops().is_some() {
                self.trace_timer(&due.header, &sent);
            }
        }
    }
}
