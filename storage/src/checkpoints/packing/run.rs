//! Orders the actors of a large checkpoint by *group*, so that a chain can be merged one group at a time.
//!
//! Actors arrive in any order. They are packed in memory until they fill a *run*: a part that consists of an index and the
//! blocks of each group in turn. Writing a run from its start to its end lets sled fill one page after another.

use std::ops::Range;

use ringhold_actor::id::{Key, SHARDS, shard_of};
use ringhold_actor::queue::prefetch;
use ringhold_kernels::checkpoint::Kind;

use super::{BLOCK_BYTES, block, pack_actors};

/// A group consists of neighbouring shards.
pub const GROUPS: usize = 256;
const CACHE_LINE_BYTES: usize = 64;
const PREFETCHED_BYTES: usize = 256;
const SHARD_BITMAP_BYTES: usize = SHARDS / 8;
/// A bit for each shard that has actors in this run or an earlier one, then where each group ends.
pub const INDEX_BYTES: usize = SHARD_BITMAP_BYTES + GROUPS * size_of::<u32>();

/// Returns the group of the key with this [`Key::mix`].
#[inline]
pub fn group_of(mix: u64) -> usize {
    (mix >> (u64::BITS - GROUPS.ilog2())) as usize
}

/// The index of a stored run.
pub struct Index(Vec<u8>);

impl Index {
    /// Returns `None` unless the groups exactly cover the rest of a run of `run_bytes`.
    pub fn new(bytes: Vec<u8>, run_bytes: u64) -> Option<Index> {
        assert_eq!(bytes.len(), INDEX_BYTES);
        let index = Index(bytes);
        let is_ordered = (0..GROUPS).map(|group| index.range(group)).all(|range| range.start <= range.end);
        (is_ordered && index.end(GROUPS - 1) == run_bytes).then_some(index)
    }

    /// Returns where a group's blocks are in the run.
    pub fn range(&self, group: usize) -> Range<u64> {
        group.checked_sub(1).map_or(INDEX_BYTES as u64, |previous| self.end(previous))..self.end(group)
    }

    pub fn shards(&self) -> impl Iterator<Item = usize> {
        (0..SHARDS).filter(|shard| self.0[shard / 8] >> (shard % 8) & 1 == 1)
    }

    fn end(&self, group: usize) -> u64 {
        u32::from_le_bytes(self.0[SHARD_BITMAP_BYTES..].as_chunks().0[group]).into()
    }
}

/// Collects the actors for a checkpoint's runs.
pub struct RunWriter {
    /// For each group, the records that do not fill a block yet.
    open: Vec<Vec<u8>>,
    blocks: Vec<Vec<u8>>,
    packed_bytes: usize,
    shards: Vec<u8>,
}

impl RunWriter {
    pub fn new() -> RunWriter {
        let empty = vec![Vec::new(); GROUPS];
        RunWriter { open: empty.clone(), blocks: empty, packed_bytes: 0, shards: vec![0; SHARD_BITMAP_BYTES] }
    }

    /// Returns the size of the blocks for the next run.
    pub fn packed_bytes(&self) -> usize {
        self.packed_bytes
    }

    /// Adds the record of an actor or of its removal.
    #[inline(always)]
    pub fn push(&mut self, key: Key, record: &[u8]) {
        if record[0] == Kind::Actor as u8 {
            let shard = shard_of(key);
            self.shards[shard / 8] |= 1 << (shard % 8);
        }
        let group = group_of(key.mix());
        if record.len() > BLOCK_BYTES {
            let before = self.blocks[group].len();
            block::pack(record, &mut self.blocks[group]);
            self.packed_bytes += self.blocks[group].len() - before;
            return;
        }
        if self.open[group].len() + record.len() > BLOCK_BYTES {
            self.close(group);
        }
        let open = &mut self.open[group];
        open.extend_from_slice(record);
        // The buffers together exceed the cache, and are too many for the processor to foresee their next writes.
        for ahead in (CACHE_LINE_BYTES..record.len().min(PREFETCHED_BYTES) + CACHE_LINE_BYTES).step_by(CACHE_LINE_BYTES)
        {
            prefetch(open.as_ptr().wrapping_add(open.len() + ahead).cast());
        }
    }

    /// Packs the remaining records of all groups.
    pub fn close_all(&mut self) {
        for group in 0..GROUPS {
            self.close(group);
        }
    }

    fn close(&mut self, group: usize) {
        let before = self.blocks[group].len();
        pack_actors(&self.open[group], &mut self.blocks[group]);
        self.open[group].clear();
        self.packed_bytes += self.blocks[group].len() - before;
    }

    /// Takes the blocks so far, and returns the consecutive pieces of their run.
    pub fn take_run(&mut self) -> impl Iterator<Item = Vec<u8>> {
        let mut index = self.shards.clone();
        let mut end = INDEX_BYTES;
        for blocks in &self.blocks {
            end += blocks.len();
            index.extend(u32::try_from(end).expect("runs and records have at most a GiB").to_le_bytes());
        }
        self.packed_bytes = 0;
        [index].into_iter().chain(self.blocks.iter_mut().filter(|blocks| !blocks.is_empty()).map(std::mem::take))
    }
}
