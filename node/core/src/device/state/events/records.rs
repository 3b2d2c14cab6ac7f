//! Writes events and positions into checkpoints and transfers of shards, and restores them.
//!
//! Both are `Actor` records of the type [`EVENTS`], whose `faults` is the id of the tenant's actor type. Their state begins with the
//! tenant, as a `u32`. All numbers are little-endian.
//!
//! | record | number in its [`Serial`] | `handled` | rest of the state |
//! |---|---|---|---|
//! | a batch | that of its first event | the layout hash | the count (`u32`), and the [packed](ringhold_wire::wire::events::Packed) events |
//! | a shard's positions | the actor type's id | the shard's next number | for each consumer: its id (0 if there is none yet), position and lost events (`u64`) |

use ringhold_actor::id::{ActorId, SHARDS, TypeId};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, EVENTS, Record};

use super::log::{Batch, Log, POSITIONS, Queue, Reader, UNCLAIMED};
use super::{Events, NUMBER_MIN};
use crate::device::state::shard_records::{HeldAnswers, Origin, Records, Serial};
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

impl Records for Events {
    fn type_id(&self) -> TypeId {
        EVENTS
    }

    /// Positions do not depend on messages, so they are captured only when the checkpoint is written.
    fn note(&mut self, _: bool) {
        // Their checkpoint has failed, and the device's output will provide them again.
        self.staged.clear();
    }

    fn write(&mut self, is_full: bool, out: &mut Vec<u8>) {
        self.barriers.capture();
        for (type_id, log) in &mut self.logs {
            log.changes.write();
            let writer = Writer { type_id: *type_id, log, next: &self.next };
            if is_full {
                writer.push_shards(|_| true, out);
            } else {
                writer.push_changes(out);
            }
        }
        self.push_staged(|_| true, out);
        failpoint!(Failpoint::ShowsEventsEarly => self.add_staged());
    }

    fn commit(&mut self) {
        self.barriers.commit();
        for log in self.logs.values_mut() {
            log.changes.commit();
        }
        self.add_staged();
        self.logs.retain(|_, log| !log.changes.is_empty() || log.queues().next().is_some());
        self.changed();
    }

    fn write_shards(&mut self, shards: &ShardSet, _: &HeldAnswers<'_>, out: &mut Vec<u8>) {
        for (type_id, log) in &self.logs {
            Writer { type_id: *type_id, log, next: &self.next }.push_shards(|shard| shards.contains(shard), out);
        }
        failpoint!(Failpoint::LeavesEvents => return);
        self.push_staged(|shard| shards.contains(shard), out);
    }

    fn restore(&mut self, record: &Record<'_>, origin: Origin) -> Result<(), &'static str> {
        self.try_restore(record, origin).ok_or("a record of events is invalid")
    }

    fn let_go_of(&mut self, shards: &ShardSet) {
        for log in self.logs.values_mut() {
            for shard in shards.iter() {
                log.retain_readers(shard, |_| false);
            }
        }
        self.changed();
    }

    fn remove_tenants(&mut self, removed: &[Tenant]) {
        for log in self.logs.values_mut().filter(|log| removed.contains(&log.tenant)) {
            for shard in 0..SHARDS {
                log.retain_readers(shard, |id| id != UNCLAIMED);
            }
        }
        self.changed();
    }
}

impl Events {
    fn push_staged(&self, is_wanted: impl Fn(usize) -> bool, out: &mut Vec<u8>) {
        for (type_id, first, batch) in self.staged.iter().filter(|(_, first, _)| is_wanted(first.shard())) {
            Writer { type_id: *type_id, log: &self.logs[type_id], next: &self.next }.push_batch(*first, batch, out);
        }
    }

    /// Makes the staged events visible.
    fn add_staged(&mut self) {
        for (type_id, first, batch) in std::mem::take(&mut self.staged) {
            let log = self.logs.get_mut(&type_id).expect("only a commit removes a log");
            log.insert(first, batch);
            // Its consumers may have been deleted meanwhile.
            log.trim(first.shard());
        }
        self.drop_unclaimed();
    }

    fn try_restore(&mut self, record: &Record<'_>, origin: Origin) -> Option<()> {
        let Record::Actor { id, handled, faults, state: checkpoint::Stored::Plain(state) } = *record else {
            return None;
        };
        let (tenant, rest) = state.split_first_chunk()?;
        let log = self.add_log(TypeId(faults), Tenant(u32::from_le_bytes(*tenant).try_into().ok()?));
        let serial = Serial::of(id);
        let (changed, next) = if serial.at_us() < NUMBER_MIN {
            let (words, []) = rest.as_chunks() else { return None };
            let (readers, []) = words.as_chunks::<3>() else { return None };
            for [consumer, position, lost] in readers.iter().map(|words| words.map(u64::from_le_bytes)) {
                log.insert_reader(serial.shard(), Reader { consumer, position, lost });
            }
            (Serial::new(POSITIONS, serial.shard()), handled)
        } else {
            let (count, events) = rest.split_first_chunk()?;
            let count = u32::from_le_bytes(*count);
            log.insert(serial, Batch { layout_hash: handled, count, events: events.into() });
            (serial, serial.at_us() + u64::from(count))
        };
        if origin == Origin::Transfer {
            log.changes.change(changed);
        }
        self.next[serial.shard()] = next.max(self.next[serial.shard()]);
        self.is_outdated = true;
        Some(())
    }
}

/// Writes the records of one log.
struct Writer<'a> {
    type_id: TypeId,
    log: &'a Log,
    next: &'a [u64],
}

impl Writer<'_> {
    fn push_shards(&self, is_wanted: impl Fn(usize) -> bool, out: &mut Vec<u8>) {
        for (shard, queue) in self.log.queues().filter(|(shard, _)| is_wanted(*shard)) {
            self.push_positions(shard, queue, out);
            for (first, batch) in &queue.batches {
                self.push_batch(Serial::new(*first, shard), batch, out);
            }
        }
    }

    fn push_changes(&self, out: &mut Vec<u8>) {
        for serial in self.log.changes.written() {
            let queue = self.log.queue(serial.shard());
            if serial.at_us() == POSITIONS {
                match queue {
                    Some(queue) => self.push_positions(serial.shard(), queue, out),
                    None => checkpoint::push_removed(out, self.positions_id(serial.shard())),
                }
            } else {
                match queue.and_then(|queue| queue.batches.get(&serial.at_us())) {
                    Some(batch) => self.push_batch(serial, batch, out),
                    None => checkpoint::push_removed(out, serial.id(EVENTS)),
                }
            }
        }
    }

    fn push_positions(&self, shard: usize, queue: &Queue, out: &mut Vec<u8>) {
        let rest = self.push(self.positions_id(shard), self.next[shard], queue.readers.len() * 24, out);
        let words = queue.readers.iter().flat_map(|reader| [reader.consumer, reader.position, reader.lost]);
        for (room, word) in rest.as_chunks_mut().0.iter_mut().zip(words) {
            *room = word.to_le_bytes();
        }
    }

    fn push_batch(&self, first: Serial, batch: &Batch, out: &mut Vec<u8>) {
        let rest = self.push(first.id(EVENTS), batch.layout_hash, 4 + batch.events.len(), out);
        rest[..4].copy_from_slice(&batch.count.to_le_bytes());
        rest[4..].copy_from_slice(&batch.events);
    }

    /// Appends a record, and returns the room for the rest of its state.
    fn push<'a>(&self, id: ActorId, handled: u64, rest_bytes: usize, out: &'a mut Vec<u8>) -> &'a mut [u8] {
        let state = checkpoint::push_actor(out, id, handled, self.type_id.0, 4 + rest_bytes);
        state[..4].copy_from_slice(&u32::from(self.log.tenant.0).to_le_bytes());
        &mut state[4..]
    }

    fn positions_id(&self, shard: usize) -> ActorId {
        Serial::new(self.type_id.0.into(), shard).id(EVENTS)
    }
}
