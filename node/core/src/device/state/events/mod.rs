//! The stored events of a device's shards, and the positions of their consumers. [`ringhold_wire::wire::events`] describes the protocol.
//!
//! An event is *staged* in the checkpoint that first covers the change which caused it, and gets its number there. Consumers see it
//! only once that checkpoint is durable. A new host may emit an event again only if no consumer can have seen it.
//!
//! A shard has a position for each of the type's consumers. The positions follow the cluster's list of consumers, and move with the
//! shard. Until there is a consumer, the position of [`UNCLAIMED`] stands in for it.

mod log;
mod quota;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ringhold_actor::event::LOST_LAYOUT;
use ringhold_actor::id::{ActorId, SHARDS, TypeId, shard_of};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::Consumer;
use ringhold_wire::wire::events::{Backlog, Claim, Packed, Page, Position, UNKNOWN, fenced};
use ringhold_wire::wire::{Code, Failed};
use rustc_hash::FxHashMap;

use super::shard_records::{Barriers, Serial};
use log::{Batch, Log, Reader, UNCLAIMED};
use quota::Quota;

/// A batch takes no more events once it has this size, so that pages stay small.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// How much memory the buffers for staging keep between checkpoints.
const SPARE_BYTES_MAX: usize = 4 << 20;
/// Numbers follow the clock, so that a restored shard reuses none. They count µs from 2020, which keeps ids below 2^63 until 2091.
const FIRST_US: u64 = 1_577_836_800_000_000;
/// Lower numbers identify the records of positions.
const NUMBER_MIN: u64 = 1 << 32;

/// The events of one device: see the module's documentation.
#[derive(Default)]
pub struct Events {
    /// By the id of a tenant's actors of a type.
    logs: BTreeMap<TypeId, Log>,
    /// The lowest unused number of each shard. Empty until there is a log.
    next: Vec<u64>,
    /// The batches of the current checkpoint, and the index of the last one of each queue.
    staged: Vec<(TypeId, Serial, Batch)>,
    last_staged: FxHashMap<(TypeId, usize), usize>,
    /// Empty buffers in which batches have grown. Growing a new one for each batch would cost more than copying the result.
    spare: Vec<Vec<u8>>,
    /// The cluster's list of consumers by id, and its version.
    consumers: Vec<Consumer>,
    version: u64,
    /// Whether some shard's positions may not match that list.
    is_outdated: bool,
    quota: Quota,
    barriers: Barriers,
}

impl Events {
    /// Adopts the cluster's list of consumers if its version is newer.
    pub(in crate::device) fn learn(&mut self, version: u64, consumers: impl FnOnce() -> Vec<Consumer>) {
        if version > self.version {
            self.consumers = consumers();
            self.version = version;
            self.is_outdated = true;
            for (type_id, log) in &mut self.logs {
                log.has_consumers = has_consumers(&self.consumers, *type_id);
            }
        }
    }

    /// Keeps the events of consumers from another cluster for this cluster's first consumers. `version` must be that of a state which
    /// is at least as new as the device's checkpoint.
    pub(in crate::device) fn disown_after(&mut self, version: u64) {
        for log in self.logs.values_mut() {
            for shard in 0..SHARDS {
                let foreign =
                    log.queue(shard).into_iter().flat_map(|queue| &queue.readers).filter(|of| of.consumer > version);
                if let Some(&slowest) = foreign.min_by_key(|reader| reader.position) {
                    log.insert_reader(shard, Reader { consumer: UNCLAIMED, ..slowest });
                    log.retain_readers(shard, |id| id <= version);
                }
            }
        }
        self.changed();
    }

    /// Records that shards arrive, which may lack the positions of a new consumer.
    pub(in crate::device) fn expect_shards(&mut self) {
        self.is_outdated = true;
    }

    /// Gives the open shards a position for each consumer, and removes the positions of deleted consumers. `is_all` is false if other
    /// shards may open later.
    pub(in crate::device) fn follow_consumers(&mut self, is_open: impl Fn(usize) -> bool, is_all: bool, now_us: u64) {
        if !self.is_outdated {
            return;
        }
        self.is_outdated = !is_all;
        let open: Vec<usize> = (0..SHARDS).filter(|shard| is_open(*shard)).collect();
        let Events { logs, consumers, version, .. } = self;
        let is_listed = |id: u64| consumers.binary_search_by_key(&id, |of| of.claim.consumer).is_ok();
        for log in logs.values_mut() {
            for shard in &open {
                log.retain_readers(*shard, |id| id == UNCLAIMED || id > *version || is_listed(id));
            }
        }
        for index in 0..self.consumers.len() {
            self.add_consumer(index, &open, now_us);
        }
        for log in self.logs.values_mut().filter(|log| log.has_consumers) {
            for shard in &open {
                log.retain_readers(*shard, |id| id != UNCLAIMED);
            }
        }
        self.changed();
    }

    fn add_consumer(&mut self, index: usize, shards: &[usize], now_us: u64) {
        let Consumer { claim: Claim { consumer, .. }, is_ready, ref opening } = self.consumers[index];
        let type_id = opening.type_id;
        self.add_log(type_id, Tenant(opening.tenant));
        let log = self.logs.get_mut(&type_id).expect("it was just added");
        for &shard in shards {
            let queue = log.queue(shard);
            if queue.is_some_and(|queue| queue.reader(consumer).is_some()) {
                continue;
            }
            let oldest = queue.and_then(|queue| queue.readers.iter().map(|reader| reader.position).min());
            let position = oldest.unwrap_or_else(|| take_numbers(&mut self.next[shard], 0, now_us));
            let dropped = queue.and_then(|queue| queue.reader(UNCLAIMED)).map_or(0, |unclaimed| unclaimed.lost);
            // Every shard once had a position for a consumer that is ready, so this one has lost its data.
            log.insert_reader(shard, Reader { consumer, position, lost: if is_ready { UNKNOWN } else { dropped } });
            log.change_positions(shard);
        }
    }

    fn add_log(&mut self, type_id: TypeId, tenant: Tenant) -> &mut Log {
        self.next.resize(SHARDS, NUMBER_MIN);
        self.logs.entry(type_id).or_insert_with(|| Log::new(tenant, has_consumers(&self.consumers, type_id)))
    }

    /// Returns a type's log, and adds it if necessary. `tenant` returns `None` for an unknown type.
    #[inline]
    fn log_of(&mut self, type_id: TypeId, tenant: impl FnOnce() -> Option<Tenant>) -> Option<&mut Log> {
        if !self.logs.contains_key(&type_id) {
            self.add_log(type_id, tenant()?);
        }
        self.logs.get_mut(&type_id)
    }

    /// Adds an event to the checkpoint that is about to be written.
    pub(in crate::device) fn stage(
        &mut self,
        emitter: ActorId,
        tenant: impl FnOnce() -> Option<Tenant>,
        layout_hash: u64,
        event: &Packed<'_>,
    ) {
        let shard = shard_of(emitter.key);
        let last = self.last_staged.entry((emitter.type_id, shard)).or_insert(usize::MAX);
        let mut index = *last;
        let has_room = |batch: &Batch| batch.layout_hash == layout_hash && batch.events.len() < BATCH_BYTES_MAX;
        if self.staged.get(index).is_none_or(|(.., batch)| !has_room(batch)) {
            index = self.staged.len();
            *last = index;
            let batch = Batch { layout_hash, count: 0, events: self.spare.pop().unwrap_or_default() };
            self.staged.push((emitter.type_id, Serial::new(0, shard), batch));
            self.log_of(emitter.type_id, tenant);
        }
        let (.., batch) = &mut self.staged[index];
        batch.count += 1;
        if layout_hash != LOST_LAYOUT {
            event.push(&mut batch.events);
        }
    }

    /// Numbers the staged events. Call it once, after the last of them.
    pub(in crate::device) fn number_staged(&mut self, now_us: u64) {
        self.last_staged.clear();
        // Their type was removed, and has no consumers.
        self.staged.retain(|(type_id, ..)| self.logs.contains_key(type_id));
        let mut spare_bytes: usize = self.spare.iter().map(Vec::capacity).sum();
        for (type_id, first, batch) in &mut self.staged {
            let shard = first.shard();
            let log = self.logs.get_mut(type_id).expect("the others were just removed");
            if log.queue(shard).is_none() {
                let position = take_numbers(&mut self.next[shard], 0, now_us);
                log.insert_reader(shard, Reader { consumer: UNCLAIMED, position, lost: 0 });
                log.change_positions(shard);
                self.is_outdated |= log.has_consumers;
            }
            let next_before = self.next[shard];
            *first = Serial::new(take_numbers(&mut self.next[shard], batch.count, now_us), shard);
            debug_assert!(batch.count > 0, "a batch contains events");
            debug_assert!(first.at_us() >= next_before.max(log::POSITIONS + 1), "the numbers of a shard's events grow");
            let exact = batch.events.clone();
            let mut buffer = std::mem::replace(&mut batch.events, exact);
            spare_bytes += buffer.capacity();
            if spare_bytes <= SPARE_BYTES_MAX && !buffer.is_empty() {
                buffer.clear();
                self.spare.push(buffer);
            }
        }
    }

    /// Returns the actor type of the consumer that a tenant's instance claims.
    ///
    /// # Errors
    /// If the instance is fenced, or this node has not heard of it yet.
    fn claimed(&self, claim: Claim, tenant: Tenant) -> Result<TypeId, Failed> {
        if claim.epoch > self.version {
            return Err(Failed::new(Code::Unavailable, "the node has not heard of the consumer yet: try again"));
        }
        let consumer = self.consumers.iter().find(|of| of.claim == claim && of.opening.tenant == tenant.0);
        consumer.map(|consumer| consumer.opening.type_id).ok_or_else(fenced)
    }

    /// Adds about `bytes_max` of an instance's next events to a page. `after` has the instance's position in each shard, or `None` if
    /// the shard is not open.
    pub(in crate::device) fn read(
        &self,
        (claim, tenant): (Claim, Tenant),
        after: impl Fn(usize) -> Option<u64>,
        bytes_max: usize,
        page: &mut Page,
    ) -> Result<(), Failed> {
        if let Some(log) = self.logs.get(&self.claimed(claim, tenant)?) {
            log.read(claim.consumer, after, bytes_max, page);
        }
        Ok(())
    }

    /// Raises an instance's positions in open shards. Returns those shards, and the barrier after which they are durable.
    pub(in crate::device) fn ack(
        &mut self,
        (claim, tenant): (Claim, Tenant),
        positions: impl Iterator<Item = Position>,
    ) -> Result<(Vec<u16>, u64), Failed> {
        let type_id = self.claimed(claim, tenant)?;
        let mut acked = Vec::new();
        if let Some(log) = self.logs.get_mut(&type_id) {
            for Position { shard, number } in positions {
                // A position beyond the last event would skip later ones.
                let number = number.min(self.next[usize::from(shard)]);
                if log.ack(claim.consumer, shard.into(), number) {
                    acked.push(shard);
                }
            }
        }
        if !acked.is_empty() {
            self.changed();
        }
        Ok((acked, self.barriers.last()))
    }

    /// Returns the time since the commit of the oldest event that a consumer has not acknowledged, in µs.
    pub(crate) fn lag_us(&self, of: &Consumer, now_us: u64) -> u64 {
        let oldest = self.logs.get(&of.opening.type_id).and_then(|log| log.oldest_for(of.claim.consumer));
        oldest.map_or(0, |number| now_us.saturating_sub(FIRST_US).saturating_sub(number))
    }

    /// Returns the backlog of each of a tenant's consumers.
    pub(crate) fn backlogs(&self, tenant: Tenant, now_us: u64) -> Vec<Backlog> {
        let mut counts = BTreeMap::new();
        for log in self.logs.values().filter(|log| log.tenant == tenant) {
            log.count_unacknowledged(&mut counts);
        }
        let backlog = |of: &Consumer| {
            let consumer = of.claim.consumer;
            Some(Backlog { consumer, lag_us: self.lag_us(of, now_us), ..*counts.get(&consumer)? })
        };
        self.consumers.iter().filter_map(backlog).collect()
    }

    pub(crate) fn is_durable(&self, barrier: u64) -> bool {
        self.barriers.is_durable(barrier)
    }

    /// Returns a counter that increases whenever a checkpoint has something new to store.
    pub(in crate::device) fn changes(&self) -> u64 {
        self.barriers.last()
    }

    /// Records that positions may have changed, and events may have been removed.
    fn changed(&mut self) {
        if self.logs.values().any(|log| !log.changes.is_empty()) {
            self.barriers.set();
        }
        self.check_quota();
    }
}

fn has_consumers(consumers: &[Consumer], type_id: TypeId) -> bool {
    consumers.iter().any(|consumer| consumer.opening.type_id == type_id)
}

/// Returns the first of `count` unused numbers of a shard.
fn take_numbers(next: &mut u64, count: u32, now_us: u64) -> u64 {
    let first = now_us.saturating_sub(FIRST_US).max(*next);
    *next = first + u64::from(count);
    first
}
