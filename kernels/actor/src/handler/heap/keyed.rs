//! The buffers of dicts and sets. Entries stay in the order of their insertion.
//!
//! A small buffer is searched from its start, and closes the gap of a removed entry. A larger one is followed by an [`Index`], the hash
//! of each slot's key, a table with linear probing, and the number of holes in each group of slots. There a removed entry leaves a
//! *hole*, until all slots have been used. Hashes have a random seed, which no handler can observe.

use std::hash::{BuildHasher, Hasher};
use std::slice::from_raw_parts;
use std::sync::LazyLock;

use foldhash::fast::RandomState;

use super::buffer::{Buffer, ROOM_MIN, text};
use super::{Excess, Heap};
use crate::handler::journal::Journal;
use crate::schema::growing::Handle;
use crate::schema::packed::plan::{Growing, Items, Step};
use crate::schema::packed::write::without_trailing_zeros;

/// A buffer with more room has an index. Up to here, a search costs less than building the index for each message.
const UNINDEXED_ROOM_MAX: usize = 32;
/// The hash of a hole. In the table, the same number marks an unused place, and any other is a slot plus one.
const NONE: u32 = 0;
/// The number of slots whose holes are counted together.
const GROUP_SLOTS: usize = 128;

static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::default);

#[derive(Clone, Copy)]
#[repr(C)]
struct Index {
    /// How many slots are entries or holes.
    used: u32,
    /// The slot that was last found by its position, and the number of entries before it.
    cursor_slot: u32,
    cursor_position: u32,
}

/// At most half of a table is ever used.
fn table_len(room: usize) -> usize {
    (2 * room).next_power_of_two()
}

pub(super) fn index_bytes(room: usize) -> usize {
    size_of::<Index>() + (room + table_len(room) + room.div_ceil(GROUP_SLOTS)) * size_of::<u32>()
}

impl Buffer {
    #[inline(always)]
    pub(super) fn is_indexed(self) -> bool {
        self.is_keyed && self.room > UNINDEXED_ROOM_MAX
    }

    #[inline(always)]
    fn index(self) -> *mut Index {
        self.at.wrapping_add(self.widths.buffer_bytes(self.room).next_multiple_of(8)).cast()
    }

    #[inline(always)]
    fn hash_of(self, slot: usize) -> *mut u32 {
        self.index().wrapping_add(1).cast::<u32>().wrapping_add(slot)
    }

    /// Returns the number of holes in a group of slots.
    #[inline(always)]
    fn holes_in(self, group: usize) -> *mut u32 {
        self.hash_of(self.room + table_len(self.room) + group)
    }

    /// Returns the places of the table at which a hash may be, in their order.
    #[inline(always)]
    fn places(self, hash: u32) -> impl Iterator<Item = *mut u32> {
        let (table, mask) = (self.hash_of(self.room), table_len(self.room) - 1);
        (hash as usize..).map(move |place| table.wrapping_add(place & mask))
    }

    /// Returns how many slots are items or holes.
    #[inline(always)]
    pub(super) unsafe fn used(self) -> usize {
        // SAFETY: the caller's.
        if self.is_indexed() { unsafe { (*self.index()).used as usize } } else { self.len }
    }

    /// The buffer must have an index.
    #[inline(always)]
    pub(super) unsafe fn is_hole(self, slot: usize) -> bool {
        // SAFETY: the caller's.
        unsafe { *self.hash_of(slot) == NONE }
    }

    /// Returns the first place for a hash that is unused, or refers to a hole.
    #[inline(always)]
    unsafe fn free_place(self, hash: u32) -> *mut u32 {
        // SAFETY: the caller's.
        let is_free = |place: &*mut u32| unsafe { **place == NONE || self.is_hole(**place as usize - 1) };
        self.places(hash).find(is_free).expect("the places never end")
    }
}

/// Calls `see` with the significant bytes of two keys, part by part, for as long as it returns true. The enums of `a` decide which
/// parts follow.
unsafe fn all_parts(steps: &[Step], a: *const u8, b: *const u8, see: &mut impl FnMut(&[u8], &[u8]) -> bool) -> bool {
    // SAFETY: the caller's.
    steps.iter().all(|step| unsafe {
        let both = |at: usize, bytes: usize| [a, b].map(|key| from_raw_parts(key.add(at), bytes));
        let [one, other] = match step {
            Step::Scalars { at, bytes, .. } => both(*at, *bytes),
            Step::Text { at, capacity } => both(*at, *capacity).map(without_trailing_zeros),
            Step::Growing(of) => [a, b].map(|key| text(key.add(of.at).cast::<Handle>().read())),
            Step::Enum { at, variants } => {
                let [one, other] = both(*at, size_of::<u32>());
                return see(one, other) && all_parts(&variants[a.add(*at).cast::<u32>().read() as usize], a, b, see);
            }
            Step::Array { .. } | Step::Collection { .. } => unreachable!("no key has such a part"),
        };
        see(one, other)
    })
}

#[inline(always)]
fn is_word(keys: &Items) -> bool {
    keys.dense.is_some() && keys.item_bytes == size_of::<u64>()
}

#[inline(always)]
unsafe fn are_equal(keys: &Items, a: *const u8, b: *const u8) -> bool {
    // SAFETY: the caller's.
    unsafe {
        if is_word(keys) {
            return a.cast::<u64>().read_unaligned() == b.cast::<u64>().read_unaligned();
        }
        all_parts(&keys.steps, a, b, &mut |a, b| a == b)
    }
}

#[inline(always)]
unsafe fn hash(keys: &Items, key: *const u8) -> u32 {
    let mut hasher = SEED.build_hasher();
    // SAFETY: the caller's.
    unsafe {
        if is_word(keys) {
            hasher.write_u64(key.cast::<u64>().read_unaligned());
        } else {
            all_parts(&keys.steps, key, key, &mut |part, _| {
                hasher.write(part);
                true
            });
        }
    }
    let hash = hasher.finish();
    ((hash ^ hash >> u32::BITS) as u32).max(NONE + 1)
}

/// Returns the first slot with this key.
#[inline(always)]
pub(super) unsafe fn find(of: &Growing, buffer: Buffer, key: *const u8) -> Option<usize> {
    let keys = &of.columns[0];
    // SAFETY: the caller's.
    unsafe {
        let has_key = |slot: &usize| are_equal(keys, buffer.item(0, *slot), key);
        if !buffer.is_indexed() {
            return (0..buffer.len).find(has_key);
        }
        let hash = hash(keys, key);
        let mut slots = buffer.places(hash).map_while(|place| (*place as usize).checked_sub(1));
        slots.find(|slot| *buffer.hash_of(*slot) == hash && has_key(slot))
    }
}

/// Returns the slot of the entry at a position below the length. Nearby positions take constant time.
#[inline(always)]
pub(super) unsafe fn slot_at(buffer: Buffer, position: usize) -> usize {
    // SAFETY: the caller's. A buffer with holes has an index.
    unsafe {
        let used = buffer.used();
        if used == buffer.len {
            return position;
        }
        assert!(position < buffer.len, "generated code checks the position");
        let index = &mut *buffer.index();
        let starts = [(index.cursor_slot as usize, index.cursor_position as usize), (0, 0), (used, buffer.len)];
        let (from, before) = starts.into_iter().min_by_key(|(_, before)| before.abs_diff(position)).expect("three");
        let is_entry = |slot: &usize| !buffer.is_hole(*slot);
        let slot = match position.checked_sub(before) {
            Some(ahead) => (from..used).filter(is_entry).nth(ahead),
            None => (0..from).rev().filter(is_entry).nth(before - position - 1),
        };
        let slot = slot.expect("the buffer has as many entries as its length");
        index.cursor_slot = slot as u32;
        index.cursor_position = position as u32;
        slot
    }
}

/// Returns the position of the entry in an occupied slot. [`slot_at`] then finds that position at once.
#[inline(always)]
pub(super) unsafe fn position_of(buffer: Buffer, slot: usize) -> usize {
    // SAFETY: the caller's. A buffer with holes has an index.
    unsafe {
        if buffer.used() == buffer.len {
            return slot;
        }
        let (group, within) = (slot / GROUP_SLOTS, slot % GROUP_SLOTS);
        let earlier: u32 = from_raw_parts(buffer.holes_in(0), group).iter().sum();
        let near = from_raw_parts(buffer.hash_of(slot - within), within).iter().map(|hash| u32::from(*hash == NONE));
        let position = slot as u32 - earlier - near.sum::<u32>();
        let index = &mut *buffer.index();
        (index.cursor_slot, index.cursor_position) = (slot as u32, position);
        position as usize
    }
}

pub(super) unsafe fn make_hole(buffer: Buffer, slot: usize, journal: &mut Journal) {
    // SAFETY: the caller's, and the buffer has an index.
    let (index, hash, holes) =
        unsafe { (&mut *buffer.index(), &mut *buffer.hash_of(slot), &mut *buffer.holes_in(slot / GROUP_SLOTS)) };
    journal.save(index);
    journal.save(hash);
    journal.save(holes);
    *hash = NONE;
    *holes += 1;
    index.cursor_position -= u32::from(slot < index.cursor_slot as usize);
}

/// Moves all items of a buffer to the first slots of one with the same length, which may be the same, and builds its index.
pub(super) unsafe fn compact(of: &Growing, old: Buffer, new: Buffer) {
    let keeps_hashes = old.is_indexed() && new.is_indexed();
    // SAFETY: the caller's. A run is moved only after it has been found.
    unsafe {
        let mut len = 0;
        for slots in old.runs() {
            old.move_to(slots.clone(), new, len);
            if keeps_hashes {
                new.hash_of(len).copy_from(old.hash_of(slots.start), slots.len());
            }
            len += slots.len();
        }
        build_index(of, new, keeps_hashes);
    }
}

/// Builds the index of a buffer without holes, if it needs one.
pub(super) unsafe fn build_index(of: &Growing, buffer: Buffer, has_hashes: bool) {
    if !buffer.is_indexed() {
        return;
    }
    // SAFETY: the caller's.
    unsafe {
        buffer.index().write(Index { used: buffer.len as u32, cursor_slot: 0, cursor_position: 0 });
        buffer.hash_of(buffer.room).write_bytes(0, table_len(buffer.room) + buffer.room.div_ceil(GROUP_SLOTS));
        for slot in 0..buffer.len {
            if !has_hashes {
                buffer.hash_of(slot).write(hash(&of.columns[0], buffer.item(0, slot)));
            }
            let mut places = buffer.places(*buffer.hash_of(slot));
            *places.find(|place| **place == NONE).expect("the places never end") = slot as u32 + 1;
        }
    }
}

impl Heap {
    /// Appends an entry with a copy of a key that the collection lacks. The caller must write its value.
    #[inline(always)]
    pub(super) unsafe fn add(
        &mut self,
        of: &Growing,
        handle: &mut Handle,
        key: *const u8,
        journal: &mut Journal,
    ) -> Result<(), Excess> {
        let (mut buffer, keys) = (Buffer::new(of, *handle), &of.columns[0]);
        // SAFETY: the caller's, and there is an unused slot before any is written.
        unsafe {
            if buffer.used() == buffer.room {
                buffer = self.with_unused_slot(of, buffer, journal)?;
            }
            let slot = buffer.used();
            journal.save_slice(from_raw_parts(buffer.item(0, slot).cast(), keys.item_bytes));
            buffer.item(0, slot).copy_from(key, keys.item_bytes);
            self.copy_items(keys, slot..slot + 1, buffer.at)?;
            if buffer.is_indexed() {
                let hash = hash(keys, key);
                let (place, index) = (&mut *buffer.free_place(hash), &mut *buffer.index());
                journal.save(place);
                journal.save(index);
                buffer.hash_of(slot).write(hash);
                *place = slot as u32 + 1;
                index.used += 1;
            }
        }
        self.grown += of.widths.buffer_bytes(buffer.len + 1) - of.widths.buffer_bytes(buffer.len);
        journal.save(handle);
        *handle = Buffer { len: buffer.len + 1, ..buffer }.handle();
        Ok(())
    }

    #[cold]
    unsafe fn with_unused_slot(
        &mut self,
        of: &Growing,
        buffer: Buffer,
        journal: &mut Journal,
    ) -> Result<Buffer, Excess> {
        // SAFETY: the caller's.
        unsafe {
            if !buffer.is_indexed() || 3 * buffer.len > 2 * buffer.room {
                return self.moved(of, buffer, ROOM_MIN.max(2 * buffer.len));
            }
            journal.save_slice(from_raw_parts(buffer.at.cast(), buffer.bytes()));
            compact(of, buffer, buffer);
        }
        Ok(buffer)
    }
}
