//! The events of one tenant's actor type on a device: a queue for each shard, with the positions of the type's consumers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use ringhold_actor::id::SHARDS;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::wire::events::{Backlog, Gap, Page, Position, Run};

use crate::device::state::shard_records::{Changes, Serial};
use crate::membership::shards::ShardSet;

/// The memory of a batch beside its events: an entry in a B-tree at its usual fill, and an allocation.
pub(super) const BATCH_BYTES: u64 = 96;

pub(super) struct Log {
    pub tenant: Tenant,
    /// Whether the cluster lists a consumer of the type.
    pub has_consumers: bool,
    /// By shard. A shard has a queue while the type has consumers, and once it has emitted an event.
    queues: Vec<Option<Box<Queue>>>,
    /// The shards that have events or gaps.
    occupied: ShardSet,
    /// The memory of all batches.
    pub bytes: u64,
    /// An estimate for the events that wait for their checkpoint.
    pub held_bytes: u64,
    /// The changed records. A batch has its first number, and the positions of a shard have [`POSITIONS`].
    pub changes: Changes<Serial>,
}

/// The number in the [`Serial`] that stands for a shard's positions. No event has it.
pub(super) const POSITIONS: u64 = 0;

/// The id under which a shard keeps events, and counts those that it has dropped, for the type's first consumers.
pub(super) const UNCLAIMED: u64 = 0;

#[derive(Default)]
pub(super) struct Queue {
    /// By the number of their first event.
    pub batches: BTreeMap<u64, Batch>,
    /// By consumer.
    pub readers: Vec<Reader>,
}

/// Events of one checkpoint, with consecutive numbers and one layout.
pub(super) struct Batch {
    pub layout_hash: u64,
    pub count: u32,
    /// See [`Packed`](ringhold_wire::wire::events::Packed). Empty if the events are lost.
    pub events: Vec<u8>,
}

/// The progress of one consumer in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reader {
    pub consumer: u64,
    /// All events with lower numbers are acknowledged or lost.
    pub position: u64,
    /// How many of them are lost, until the consumer acknowledges that.
    pub lost: u64,
}

impl Batch {
    pub fn memory_bytes(&self) -> u64 {
        BATCH_BYTES + self.events.len() as u64
    }

    fn stored_events(&self) -> u64 {
        if self.events.is_empty() { 0 } else { self.count.into() }
    }
}

impl Queue {
    pub fn reader(&self, consumer: u64) -> Option<&Reader> {
        self.readers.iter().find(|reader| reader.consumer == consumer)
    }

    /// Returns the number of the first batch at or after a position.
    fn batch_from(&self, position: u64) -> Option<u64> {
        self.batches.range(position..).next().map(|(first, _)| *first)
    }
}

impl Log {
    pub fn new(tenant: Tenant, has_consumers: bool) -> Log {
        let queues = (0..SHARDS).map(|_| None).collect();
        Log {
            tenant,
            has_consumers,
            queues,
            occupied: ShardSet::default(),
            bytes: 0,
            held_bytes: 0,
            changes: Changes::default(),
        }
    }

    #[inline]
    pub fn queue(&self, shard: usize) -> Option<&Queue> {
        self.queues.get(shard)?.as_deref()
    }

    pub fn queues(&self) -> impl Iterator<Item = (usize, &Queue)> {
        self.queues.iter().enumerate().filter_map(|(shard, queue)| Some((shard, queue.as_deref()?)))
    }

    /// Returns the memory of the events that consumers need.
    pub fn needed_bytes(&self) -> u64 {
        if self.has_consumers { self.bytes } else { 0 }
    }

    /// Whether no shard has a consumer's position, not even of one that this node has not heard of yet.
    pub fn is_unclaimed(&self) -> bool {
        let is_unclaimed = |(_, queue): (usize, &Queue)| queue.readers.iter().all(|of| of.consumer == UNCLAIMED);
        !self.has_consumers && self.occupied_queues().all(is_unclaimed)
    }

    /// Counts an event that waits for its checkpoint, as if it needed its own batch.
    #[inline]
    pub fn count_held(&mut self, payload_bytes: usize) {
        self.held_bytes += BATCH_BYTES + payload_bytes as u64;
    }

    /// Adds a batch, unless it is already here.
    pub fn insert(&mut self, first: Serial, batch: Batch) {
        let queue = self.queues[first.shard()].get_or_insert_default();
        queue.batches.entry(first.at_us()).or_insert_with(|| {
            self.bytes += batch.memory_bytes();
            batch
        });
        self.occupied.insert(first.shard());
    }

    /// Adds a consumer's position, unless a later one is already here.
    pub fn insert_reader(&mut self, shard: usize, reader: Reader) {
        let readers = &mut self.queues[shard].get_or_insert_default().readers;
        match readers.binary_search_by_key(&reader.consumer, |reader| reader.consumer) {
            Ok(index) if readers[index].position < reader.position => readers[index] = reader,
            Ok(_) => {}
            Err(index) => readers.insert(index, reader),
        }
        if reader.lost > 0 {
            self.occupied.insert(shard);
        }
    }

    /// Removes the positions that do not stay, and then the events that no consumer needs.
    pub fn retain_readers(&mut self, shard: usize, stays: impl Fn(u64) -> bool) {
        let Some(queue) = &mut self.queues[shard] else { return };
        let before = queue.readers.len();
        queue.readers.retain(|reader| stays(reader.consumer));
        if queue.readers.len() < before {
            self.change_positions(shard);
        }
        self.trim(shard);
    }

    pub fn change_positions(&mut self, shard: usize) {
        self.changes.change(Serial::new(POSITIONS, shard));
    }

    /// Raises a consumer's position. Returns false if the shard has none for it.
    pub fn ack(&mut self, consumer: u64, shard: usize, position: u64) -> bool {
        let Some(queue) = &mut self.queues[shard] else { return false };
        let Some(reader) = queue.readers.iter_mut().find(|reader| reader.consumer == consumer) else { return false };
        if position > reader.position || position == reader.position && reader.lost > 0 {
            *reader = Reader { consumer, position, lost: 0 };
            self.change_positions(shard);
            self.trim(shard);
        }
        true
    }

    /// Removes the batches that all consumers have passed, and a queue without consumers.
    pub fn trim(&mut self, shard: usize) {
        let Some(queue) = &mut self.queues[shard] else { return };
        let needed = queue.readers.iter().map(|reader| reader.position).min().unwrap_or(u64::MAX);
        while let Some(oldest) = queue.batches.first_entry()
            && oldest.key() + u64::from(oldest.get().count) <= needed
        {
            let (first, batch) = oldest.remove_entry();
            self.bytes -= batch.memory_bytes();
            self.changes.change(Serial::new(first, shard));
        }
        if queue.batches.is_empty() && queue.readers.iter().all(|reader| reader.lost == 0) {
            self.occupied.remove(shard);
        }
        if queue.readers.is_empty() {
            assert!(queue.batches.is_empty(), "no consumer needs the events of a queue that is removed");
            self.queues[shard] = None;
        }
    }

    /// Adds a consumer's next events to a page, oldest first, until they have `bytes_max`. `after` has the instance's position in
    /// each shard, or `None` if the shard must be left out.
    pub fn read(&self, consumer: u64, after: impl Fn(usize) -> Option<u64>, bytes_max: usize, page: &mut Page) {
        let mut oldest = Vec::new();
        for (shard, queue) in self.occupied_queues() {
            let Some((reader, after)) = queue.reader(consumer).zip(after(shard)) else { continue };
            if reader.lost > 0 && after < reader.position {
                page.gaps
                    .push(Gap { end: Position { shard: shard as u16, number: reader.position }, events: reader.lost });
            }
            oldest.extend(queue.batch_from(after.max(reader.position)).map(|first| Reverse((first, shard))));
        }
        let mut oldest = BinaryHeap::from(oldest);
        let end = page.events.len() + bytes_max;
        while page.events.len() < end
            && let Some(Reverse((number, shard))) = oldest.pop()
        {
            let queue = self.queue(shard).expect("the shard has a batch");
            let Batch { layout_hash, count, ref events } = queue.batches[&number];
            page.runs.push(Run { first: Position { shard: shard as u16, number }, count, layout_hash });
            page.events.extend_from_slice(events);
            oldest.extend(queue.batch_from(number + 1).map(|first| Reverse((first, shard))));
        }
    }

    /// Drops the oldest batches until this much memory is free, but only those whose numbers begin below `before`. Records gaps for the
    /// consumers that still need them, and returns the count of their events.
    pub fn drop_oldest(&mut self, bytes: u64, before: u64) -> u64 {
        let first_of = |(shard, queue): (usize, &Queue)| {
            Some(Reverse((queue.batch_from(0).filter(|first| *first < before)?, shard)))
        };
        let mut oldest: BinaryHeap<_> = self.occupied_queues().filter_map(first_of).collect();
        let left = self.bytes.saturating_sub(bytes);
        let mut dropped = 0;
        while self.bytes > left
            && let Some(Reverse((first, shard))) = oldest.pop()
        {
            let queue = self.queues[shard].as_mut().expect("the shard has a batch");
            let count = u64::from(queue.batches[&first].count);
            dropped += queue.batches[&first].stored_events();
            for reader in queue.readers.iter_mut().filter(|reader| reader.position < first + count) {
                reader.position = first + count;
                reader.lost = reader.lost.saturating_add(count);
            }
            self.change_positions(shard);
            self.trim(shard);
            oldest.extend(self.queue(shard).and_then(|queue| first_of((shard, queue))));
        }
        dropped
    }

    /// Returns the number of the oldest event that a consumer has not acknowledged.
    pub fn oldest_for(&self, consumer: u64) -> Option<u64> {
        self.occupied_queues().filter_map(|(_, queue)| queue.batch_from(queue.reader(consumer)?.position)).min()
    }

    /// Adds each consumer's shards and unacknowledged events to its backlog. It visits every batch once, however many consumers need it.
    pub fn count_unacknowledged(&self, backlogs: &mut BTreeMap<u64, Backlog>) {
        let mut readers = Vec::new();
        let batches = self.queues().flat_map(|(_, queue)| queue.batches.values());
        debug_assert_eq!(
            self.bytes,
            batches.map(Batch::memory_bytes).sum::<u64>(),
            "the quota counts every batch once"
        );
        for (shard, queue) in self.queues() {
            assert!(queue.batches.is_empty() || self.occupied.contains(shard), "readers find every batch");
            readers.clone_from(&queue.readers);
            readers.sort_by_key(|reader| Reverse(reader.position));
            let mut end = u64::MAX;
            let mut events = 0;
            for reader in &readers {
                events +=
                    queue.batches.range(reader.position..end).map(|(_, batch)| batch.stored_events()).sum::<u64>();
                end = reader.position;
                let backlog = backlogs.entry(reader.consumer).or_default();
                backlog.shards += 1;
                backlog.events += events;
            }
        }
    }

    /// Returns a consumer that has not acknowledged the oldest event.
    pub fn slowest_consumer(&self) -> Option<u64> {
        let firsts = self.occupied_queues().filter_map(|(shard, queue)| Some((queue.batch_from(0)?, shard)));
        let (_, shard) = firsts.min()?;
        self.queue(shard)?.readers.iter().min_by_key(|reader| reader.position).map(|reader| reader.consumer)
    }

    fn occupied_queues(&self) -> impl Iterator<Item = (usize, &Queue)> {
        self.occupied.iter().filter_map(|shard| Some((shard, self.queue(shard)?)))
    }
}
