//! A cut that is also a switch: from one moment on, the workers of a device use another shard table.
//!
//! Shards leave for another device, or arrive from one. The cut captures everything that leaves, and this device then drops it:
//! the actors, the messages for them, the timers that they set, and their dead letters and messages to other devices that are not
//! in an egress ring yet. Arriving shards come as the same kinds of records, which the node sends down beforehand. A worker keeps running
//! until it has them all.
//!
//! A message must not overtake an earlier one from the same sender because its path is shorter after the switch. So when shards
//! leave, nothing stays in flight between two workers. Each worker hands over its messages for the others, which run them before
//! anything else comes in. Messages that arrive with a shard also run first. A message to a shard in transit is *parked*. It
//! follows everything that was sent before it, once a later switch gives its destination.

use std::ptr::NonNull;
use std::sync::Mutex;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use ringhold_actor::message::{Header, Kind};
use ringhold_actor::outbox::{Owners, SHARDS, shard_of};
use ringhold_actor::queue::{Queue, parts};

use super::Worker;
use super::cut::STREAM_BYTES;
use crate::checkpoint::{self, Record, Splitter};
use crate::cpu::table::{Slot, Table};

/// The messages that workers hand over at a switch: for each receiving worker, the sending workers and their queues.
pub(super) type HandedOver = Mutex<Vec<Vec<(usize, Queue)>>>;

/// A switch under way, as one worker sees it.
#[derive(Default)]
pub(super) struct Switch {
    splitter: Splitter,
    /// The records of the arriving shards that have been received so far.
    arriving: Vec<u8>,
    has_all: bool,
    /// The new table, and the shards that leave the device. Both are known once the workers have stopped.
    to: Option<(Owners, Box<[bool; SHARDS]>)>,
}

impl Switch {
    fn leaves(&self, header: &Header) -> bool {
        self.to.as_ref().is_some_and(|(_, leaves)| leaves[shard_of(header.to().key)])
    }

    /// Returns whether the message's sender leaves the device.
    fn leaves_sender(&self, header: &Header) -> bool {
        !header.from().is_client() && self.to.as_ref().is_some_and(|(_, leaves)| leaves[shard_of(header.from().key)])
    }

    fn any_leaves(&self) -> bool {
        self.to.as_ref().is_some_and(|(_, leaves)| leaves.contains(&true))
    }
}

impl Worker {
    /// Reads more of the records that arrive with a switch. Returns true once they are complete.
    pub(super) fn receive(&mut self) -> bool {
        let switch = self.cuts.switch.get_or_insert_default();
        if switch.has_all {
            return true;
        }
        let had = switch.arriving.len();
        self.cuts.down.read(&mut switch.arriving, STREAM_BYTES);
        let Switch { splitter, arriving, has_all, .. } = switch;
        let taken = splitter.feed::<checkpoint::Error>(&arriving[had..], |record, _| {
            *has_all |= matches!(record, Record::Cut(_));
            Ok(())
        });
        // The node has validated these records.
        taken.expect("the node sends valid records");
        *has_all
    }

    /// Finds the actors that leave, marks them so that the cut captures them, and returns them. All workers have stopped by now.
    pub(super) fn prepare_to_leave(&mut self) -> Vec<NonNull<Slot>> {
        let (from, to) = (self.outbox.owners().clone(), self.segment.owners());
        let mut leaves = Box::new([false; SHARDS]);
        for (shard, leaves) in leaves.iter_mut().enumerate() {
            *leaves = from.has(shard) && !to.has(shard);
            let stays = from.has(shard) && to.has(shard);
            debug_assert!(
                !stays || from.of_shard(shard) == to.of_shard(shard),
                "shard {shard} goes from worker to worker"
            );
        }
        let switch = self.cuts.switch.as_mut().expect("what arrives has been received");
        switch.to = Some((to, leaves));
        if !switch.any_leaves() {
            return Vec::new();
        }
        let (_, leaves) = switch.to.as_ref().expect("it was just set");
        // SAFETY: the slots came from the table just now.
        let leaves = |slot: &NonNull<Slot>| leaves[shard_of(unsafe { slot.as_ref() }.key)];
        let leaving: Vec<NonNull<Slot>> = self.table.sweep().filter(leaves).collect();
        for slot in &leaving {
            self.changes.touch(*slot);
        }
        leaving
    }

    /// Drops the leaving shards, which the cut has captured, and hands over the messages for other workers. Returns false if
    /// nothing leaves.
    pub(super) fn leave(&mut self, leaving: Vec<NonNull<Slot>>) -> bool {
        let switch = self.cuts.switch.take().expect("it was prepared");
        let leaves = switch.any_leaves();
        if leaves {
            for slot in leaving {
                self.remove(slot);
            }
            self.partition_queues(&switch);
            self.timers.retain(|due| !switch.leaves_sender(&due.header));
        }
        self.cuts.switch = Some(switch);
        leaves
    }

    fn partition_queues(&mut self, switch: &Switch) {
        let mut here = Queue::default();
        let moved = &mut self.counts.moved;
        let mut keep = |to: &mut Queue, header: &Header, payload: &[u8]| {
            *moved += 1;
            if !switch.leaves(header) {
                to.push(header, payload);
            }
        };
        self.outbox.here.drain(|header, payload| {
            keep(&mut here, header, payload);
            true
        });
        // Everything that was sent has arrived, and no worker sends more until all have handed over.
        while self
            .inbox
            .next(|at| {
                // SAFETY: a whole message lies there until its credit is given back.
                let (header, payload) = unsafe { parts(at) };
                keep(&mut here, header, payload);
            })
            .is_some()
        {}
        self.inbox.give_credits();
        for (worker, queue) in self.outbox.others.iter_mut().enumerate() {
            let mut kept = Queue::default();
            queue.drain(|header, payload| {
                keep(&mut kept, header, payload);
                true
            });
            if !kept.is_empty() {
                let mut handed = self.cuts.meeting.handed_over.lock().expect("no worker panics with it");
                handed[worker].push((self.index, kept));
            }
        }
        here.drain(|header, payload| {
            self.outbox.here.push(header, payload);
            true
        });
        let mut away = Queue::default();
        self.outbox.away.drain(|header, payload| {
            let follows_sender = header.is(Kind::Tell) && switch.leaves_sender(header);
            let follows_receiver = header.is_letter_of_receiver() && switch.leaves(header);
            if !follows_sender && !follows_receiver {
                away.push(header, payload);
            }
            true
        });
        self.outbox.away = away;
    }

    /// Switches to the new table, and queues the messages that were handed over or have arrived with a shard.
    pub(super) fn enter(&mut self) {
        let switch = self.cuts.switch.take().expect("it was prepared");
        let left = switch.any_leaves();
        let (owners, _) = switch.to.expect("the workers stood");
        self.outbox.set_owners(owners);
        if left {
            let mut handed = std::mem::take(
                &mut self.cuts.meeting.handed_over.lock().expect("no worker panics with it")[self.index],
            );
            handed.sort_by_key(|(from, _)| *from);
            for (_, mut queue) in handed {
                queue.drain(|header, payload| {
                    self.outbox.here.push(header, payload);
                    true
                });
            }
            self.cuts.protect(&self.outbox.here);
        }
        for record in checkpoint::records(&switch.arriving) {
            let record = record.expect("the node sends valid records");
            if let Some(slot) = self.apply_record(record, Table::create) {
                self.changes.touch(slot);
            }
        }
        // Reroute outgoing messages, because their shard may now be parked, or may have moved here.
        let mut away = std::mem::take(&mut self.outbox.away);
        away.drain(|header, payload| {
            let queue = if header.is(Kind::Tell) { self.outbox.queue_of(header) } else { &mut self.outbox.away };
            queue.push(header, payload);
            true
        });
        let mut parked = std::mem::take(&mut self.outbox.parked);
        parked.drain(|header, payload| {
            self.outbox.queue_for(header.to().key).push(header, payload);
            true
        });
    }

    /// Records that this worker has handed over. Call it once per switch.
    pub(super) fn mark_handed_over(&mut self) {
        self.cuts.meeting.handed.fetch_add(1, AcqRel);
    }

    /// Returns whether all workers have handed over at this switch, which is the `count`-th at which shards left.
    pub(super) fn all_have_handed_over(&self, count: u64) -> bool {
        self.cuts.meeting.handed.load(Acquire) >= count * u64::from(self.segment.shape().workers)
    }
}
