//! The timers that a worker's actors have set.

use std::collections::BinaryHeap;
use std::sync::atomic::Ordering::Acquire;

use ringhold_actor::message::Header;
use ringhold_actor::outbox::Timer;
use ringhold_actor::queue::long_bytes;
use ringhold_actor::registry::Registry;

use super::Worker;
use crate::segment::Segment;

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
/// Timers fire in order, unless they are held, so a cut replaces only those up to a single time: see
/// [`Link::timers_replaced_us`](crate::link::Link::timers_replaced_us).
#[derive(Default)]
pub(super) struct Timers {
    /// The timers that existed at the last cut, and those that were set since.
    old: BinaryHeap<Due>,
    new: BinaryHeap<Due>,
    /// The due timers of each heap that [must wait](Segment::hold_timers), and the version of the holds.
    held_old: Vec<Due>,
    held_new: Vec<Due>,
    holds: u32,
    removed_us: u64,
    long_bytes: usize,
}

impl Timers {
    pub(super) fn new() -> Timers {
        // A restore may have altered or dropped timers, so the first cut replaces all of them.
        Timers { removed_us: u64::MAX, ..Timers::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.old.len() + self.new.len() + self.held_old.len() + self.held_new.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the [long](long_bytes) messages among the timers.
    pub(super) fn long_bytes(&self) -> usize {
        self.long_bytes
    }

    pub(super) fn push(&mut self, due: Due) {
        self.long_bytes += long_bytes(due.payload.len());
        self.new.push(due);
    }

    /// Returns the earliest timer that is not held.
    pub(super) fn peek(&self) -> Option<&Due> {
        self.old.peek().max(self.new.peek())
    }

    pub(super) fn pop(&mut self) -> Option<Due> {
        let due = if self.new.peek() > self.old.peek() {
            self.new.pop()
        } else {
            self.old.pop().inspect(|due| self.removed_us = self.removed_us.max(due.at_us))
        };
        due.inspect(|due| self.long_bytes -= long_bytes(due.payload.len()))
    }

    /// Sets the earliest timer aside until it is released.
    fn hold_first(&mut self) {
        if self.new.peek() > self.old.peek() {
            self.held_new.extend(self.new.pop());
        } else {
            self.held_old.extend(self.old.pop());
        }
    }

    pub(super) fn holds_any(&self) -> bool {
        !self.held_old.is_empty() || !self.held_new.is_empty()
    }

    /// Lets held timers fire again.
    pub(super) fn release(&mut self, is_free: impl Fn(&Due) -> bool) {
        self.old.extend(self.held_old.extract_if(.., |due| is_free(due)));
        self.new.extend(self.held_new.extract_if(.., |due| is_free(due)));
    }

    pub(super) fn retain(&mut self, mut stays: impl FnMut(&Due) -> bool) {
        let mut stays = |due: &Due| {
            let stays = stays(due);
            if !stays {
                self.long_bytes -= long_bytes(due.payload.len());
            }
            stays
        };
        let mut old_stays = |due: &Due| {
            let stays = stays(due);
            if !stays {
                self.removed_us = self.removed_us.max(due.at_us);
            }
            stays
        };
        self.old.retain(&mut old_stays);
        self.held_old.retain(old_stays);
        self.new.retain(&mut stays);
        self.held_new.retain(stays);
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
        let replaced = self.held_old.iter().filter(|due| due.at_us <= replaced_us);
        replaced.chain(&self.held_new).chain(&self.new).for_each(each);
        self.old.append(&mut self.new);
        self.held_old.append(&mut self.held_new);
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
        let Worker { segment, registry, timers, .. } = self;
        let holds = segment.node().timer_holds.load(Acquire);
        if std::mem::replace(&mut timers.holds, holds) != holds {
            timers.release(|due| holds == 0 || !is_held(segment, registry, due));
        }
        while let Some(due) = self.timers.peek().filter(|due| due.at_us <= now_us) {
            if holds != 0 {
                let must_wait = is_held(&self.segment, &self.registry, due);
                // During a change of the holds, the timer could overtake those that were set aside.
                if holds % 2 == 1 || self.segment.node().timer_holds.load(Acquire) != holds {
                    return;
                }
                if must_wait {
                    self.timers.hold_first();
                    continue;
                }
            }
            let due = self.timers.pop().expect("one was just seen");
            let sent = self.outbox.forward(&due.header, &due.payload);
            if sent.hops().is_some() {
                self.trace_timer(&due.header, &sent);
            }
        }
    }
}

fn is_held(segment: &Segment, registry: &Registry, due: &Due) -> bool {
    let to = due.header.to().type_id;
    registry.tenant_of(to).zip(registry.index_of(to)).is_some_and(|(tenant, index)| segment.holds_timers(tenant, index))
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};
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
            let mut held = Vec::new();
            for step in 0..3_000 {
                match below(100) {
                    0..70 => {
                        let header = Header::new(Kind::Tell, Default::default(), Default::default(), 0, Hlc(step));
                        let due = Due { at_us: below(500), header, payload: Box::default() };
                        pending.insert(pending.partition_point(|other| *other < name(&due)), name(&due));
                        timers.push(due);
                    }
                    70..74 => {
                        held.extend(timers.peek().map(name));
                        timers.hold_first();
                    }
                    74 => {
                        let from_us = below(500);
                        timers.release(|due| due.at_us >= from_us);
                        held.retain(|(at_us, _)| *at_us < from_us);
                    }
                    75..90 => {
                        let first = pending.iter().position(|due| !held.contains(due)).map(|at| pending.remove(at));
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
