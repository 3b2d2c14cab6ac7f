//! The timers that a worker's actors have set.

use std::collections::BinaryHeap;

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

/// A worker's timers, and how they have changed since the last cut.
///
/// Timers fire in order, so a single time describes all that are gone: see
/// [`Link::timers_replaced_us`](crate::link::Link::timers_replaced_us).
pub(super) struct Timers {
    /// The timers that existed at the last cut, and those that were set since.
    old: BinaryHeap<Due>,
    new: BinaryHeap<Due>,
    removed_us: u64,
}

impl Timers {
    pub(super) fn new() -> Timers {
        // A restore may have altered or dropped timers, so the first cut replaces all of them.
        Timers { old: BinaryHeap::new(), new: BinaryHeap::new(), removed_us: u64::MAX }
    }

    pub(super) fn len(&self) -> usize {
        self.old.len() + self.new.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push(&mut self, due: Due) {
        self.new.push(due);
    }

    /// Returns the earliest timer.
    pub(super) fn peek(&self) -> Option<&Due> {
        self.old.peek().max(self.new.peek())
    }

    pub(super) fn pop(&mut self) -> Option<Due> {
        if self.new.peek() > self.old.peek() {
            return self.new.pop();
        }
        self.old.pop().inspect(|due| self.removed_us = self.removed_us.max(due.at_us))
    }

    pub(super) fn retain(&mut self, mut stays: impl FnMut(&Due) -> bool) {
        self.old.retain(|due| {
            let stays = stays(due);
            if !stays {
                self.removed_us = self.removed_us.max(due.at_us);
            }
            stays
        });
        self.new.retain(stays);
    }

    /// Returns the latest due time among the last cut's timers that are gone.
    pub(super) fn removed_us(&self) -> u64 {
        self.removed_us
    }

    /// Visits the timers of a cut: the new ones, and all that are due by `replaced_us`.
    pub(super) fn capture(&mut self, replaced_us: u64, mut each: impl FnMut(&Due)) {
        debug_assert!(replaced_us >= self.removed_us);
        // Normally only a few are due by then. To find many, a scan is faster than the heap.
        let mut pops = self.old.len() / 256;
        while self.old.peek().is_some_and(|due| due.at_us <= replaced_us) {
            if pops == 0 {
                self.old.iter().filter(|due| due.at_us <= replaced_us).for_each(&mut each);
                break;
            }
            self.new.extend(self.old.pop());
            pops -= 1;
        }
        self.new.iter().for_each(each);
        self.old.append(&mut self.new);
        self.removed_us = 0;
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

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{RngCore, SeedableRng};
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::message::Kind;

    use super::*;

    #[test]
    fn timers_fire_in_order_and_the_cuts_add_up_to_those_that_are_pending() {
        let name = |due: &Due| (due.at_us, due.header.hlc);
        for seed in 0..20 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut below = |bound: u64| random.next_u64() % bound;
            let (mut timers, mut pending, mut stored) = (Timers::new(), Vec::new(), vec![(7, u64::MAX)]);
            for step in 0..3_000 {
                match below(100) {
                    0..70 => {
                        let header = Header::new(Kind::Tell, Default::default(), Default::default(), 0, Hlc(step));
                        let due = Due { at_us: below(500), header, payload: Box::default() };
                        pending.insert(pending.partition_point(|other| *other < name(&due)), name(&due));
                        timers.push(due);
                    }
                    70..90 => {
                        let first = (!pending.is_empty()).then(|| pending.remove(0));
                        assert_eq!((timers.peek().map(name), timers.pop().as_ref().map(name)), (first, first));
                    }
                    90 => {
                        let stopped = below(step + 1);
                        timers.retain(|due| due.header.hlc != stopped);
                        pending.retain(|(_, stamp)| *stamp != stopped);
                    }
                    _ => {
                        // Another worker may be ahead.
                        let replaced_us = timers.removed_us().saturating_add(below(3));
                        stored.retain(|(at_us, _)| *at_us > replaced_us);
                        timers.capture(replaced_us, |due| stored.push(name(due)));
                        stored.sort_unstable();
                        assert_eq!(stored, pending, "seed {seed}, step {step}");
                    }
                }
            }
        }
    }
}
