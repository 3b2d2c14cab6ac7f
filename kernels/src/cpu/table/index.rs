//! The open-addressed index from actors' ids to their slots.

use std::ptr::NonNull;

use ringhold_actor::id::ActorId;
use ringhold_actor::queue::prefetch;

use super::{SLOTS_AHEAD, Slot};
use crate::cpu::pages;

/// An entry: 48 bits of pointer, 16 of the hash above them. Zero is empty.
type Entry = u64;
pub const POINTER: u64 = (1 << 48) - 1;

/// Every slot that is passed to an index, or is in one, must hold an actor. At least one entry must stay empty.
pub struct Index {
    entries: Vec<Entry>,
    /// 64 minus the number of bits in a position.
    shift: u32,
}

/// The memory for an index, which is cleared in steps.
pub struct Reserved {
    entries: Vec<Entry>,
    len: usize,
}

impl Reserved {
    /// Reserves `len` entries without touching them. Returns `None` if there is no memory.
    pub fn new(len: usize) -> Option<Reserved> {
        assert!(len.is_power_of_two() && len > 1, "a position is the top bits of a hash");
        let mut entries = Vec::new();
        entries.try_reserve_exact(len).ok()?;
        pages::prefer_huge(entries.spare_capacity_mut());
        Some(Reserved { entries, len })
    }

    /// Clears up to `count` more entries. Returns whether all are clear.
    pub fn clear(&mut self, count: usize) -> bool {
        self.entries.resize(self.len.min(self.entries.len() + count), 0);
        self.entries.len() == self.len
    }

    pub fn into_index(mut self) -> Index {
        self.clear(self.len);
        Index { entries: self.entries, shift: u64::BITS - self.len.ilog2() }
    }
}

impl Index {
    /// Returns the number of entries, empty or not.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[cfg(test)]
    pub fn occupied(&self) -> usize {
        self.entries.iter().filter(|entry| **entry != 0).count()
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&self.entries[..])
    }

    #[inline(always)]
    pub fn find(&self, id: ActorId) -> Option<NonNull<Slot>> {
        let hash = hash(id);
        let tag = tag(hash);
        let mask = self.len() - 1;
        let mut at = self.home(hash);
        loop {
            // SAFETY: `at` is less than the index's length, by its shift or by the mask.
            let entry = unsafe { *self.entries.get_unchecked(at) };
            if entry == 0 {
                return None;
            }
            if entry & !POINTER == tag && id_of(pointer(entry)) == id {
                return Some(pointer(entry));
            }
            at = (at + 1) & mask;
        }
    }

    /// Returns the slot at an id's home position, or null.
    #[inline(always)]
    pub fn first(&self, id: ActorId) -> *const Slot {
        // SAFETY: the shift makes the position less than the index's length.
        (unsafe { *self.entries.get_unchecked(self.home(hash(id))) } & POINTER) as *const Slot
    }

    /// Prefetches an id's home position.
    #[inline(always)]
    pub fn expect(&self, id: ActorId) {
        prefetch(self.entries.as_ptr().wrapping_add(self.home(hash(id))).cast());
    }

    /// Adds a slot, unless it is there already.
    #[inline]
    pub fn insert(&mut self, slot: NonNull<Slot>) {
        let at = self.place_of(slot);
        self.entries[at] = slot.as_ptr() as u64 | tag(hash(id_of(slot)));
    }

    /// Like [`Index::insert`] for each slot, but overlaps the cache misses.
    pub fn insert_all(&mut self, slots: impl Iterator<Item = NonNull<Slot>> + Clone) {
        let mut ahead = slots.clone().skip(SLOTS_AHEAD);
        for slot in slots {
            if let Some(later) = ahead.next() {
                self.expect(id_of(later));
            }
            self.insert(slot);
        }
    }

    /// Points an actor's entry at its new slot.
    pub fn replace(&mut self, from: NonNull<Slot>, to: NonNull<Slot>) {
        let at = self.place_of(from);
        assert!(self.entries[at] != 0, "the actor is in the index");
        self.entries[at] = to.as_ptr() as u64 | self.entries[at] & !POINTER;
    }

    /// Removes a slot, if it is there. The entries after it in its run move up, so no tombstone is left.
    pub fn remove(&mut self, slot: NonNull<Slot>) {
        let mask = self.len() - 1;
        let mut hole = self.place_of(slot);
        if self.entries[hole] == 0 {
            return;
        }
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let entry = self.entries[at];
            if entry == 0 {
                break;
            }
            let home = self.home(hash(id_of(pointer(entry))));
            // The entry may fill the hole unless its home lies after the hole, on the way round to it.
            if (at.wrapping_sub(home) & mask) >= (at.wrapping_sub(hole) & mask) {
                self.entries[hole] = entry;
                hole = at;
            }
        }
        self.entries[hole] = 0;
    }

    /// Returns the position of a slot's entry, or else the empty position at which it belongs.
    #[inline]
    fn place_of(&self, slot: NonNull<Slot>) -> usize {
        let mut at = self.home(hash(id_of(slot)));
        while self.entries[at] != 0 && pointer(self.entries[at]) != slot {
            at = (at + 1) & (self.len() - 1);
        }
        at
    }

    /// Returns the position at which the search for a hash starts.
    #[inline(always)]
    fn home(&self, hash: u64) -> usize {
        // The high bits of the product depend on every bit of the key; the low ones are kept in the entry.
        (hash >> self.shift) as usize
    }
}

#[inline(always)]
fn id_of(slot: NonNull<Slot>) -> ActorId {
    // SAFETY: the table passes only its own live slots, and removes a slot's entry before it frees the slot.
    unsafe { slot.as_ref() }.id()
}

#[inline(always)]
fn pointer(entry: Entry) -> NonNull<Slot> {
    // SAFETY: entries that are not empty hold the low 48 bits of a pointer, which are all that user-space pointers
    // have on the 64-bit machines Ringhold runs on (asserted in `Slab::allocate`).
    unsafe { NonNull::new_unchecked((entry & POINTER) as *mut Slot) }
}

/// Hashes by multiplication (Knuth, TAOCP 3, 6.4). It takes one multiplication, and only the high bits determine the position.
#[inline(always)]
fn hash(id: ActorId) -> u64 {
    (id.key.0 ^ (id.type_id.0 as u64) << 32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Returns the 16 bits of the hash that an entry stores. The position in a small index does not imply them.
#[inline(always)]
fn tag(hash: u64) -> u64 {
    hash << 24 & !POINTER
}
