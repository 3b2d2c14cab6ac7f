//! The hash table of a worker's actors. It finds the state for an id with one probe and one load.
//!
//! An open-addressed index of 8-byte entries (a pointer and 16 bits of the hash) leads to slots in slabs, with one slab list per
//! type. A slot is a 32-byte header followed by the state, or by the handle of its [block](blocks). Growing the index never moves a slot, so a handler may run on the
//! state in place meanwhile. A large index keeps serving while its successor is filled.

pub mod blocks;
mod index;
mod slab;

use std::collections::BTreeSet;
use std::ptr::NonNull;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::queue::prefetch;
use ringhold_actor::registry::{ActorType, Registry};

use blocks::{Blocks, Handle};
use index::{Index, Reserved};
use slab::Slab;

/// The header before an actor's state. 32 bytes.
#[repr(C)]
pub struct Slot {
    /// The actor's key.
    pub key: Key,
    /// The actor's type, with its tenant's mark. Zero in a free slot.
    pub type_id: TypeId,
    /// The type's index in the registry.
    pub type_index: u32,
    /// Messages handled, faults included, [joined](ringhold_actor::id::Form::join) with the form of its key.
    pub handled: u64,
    /// How many of those messages ended in a fault.
    pub faults: u32,
    /// The worker's mark of whether the actor has changed since a cut has captured it.
    pub touched: u32,
}

/// The size of a [`Slot`].
pub const SLOT_BYTES: usize = size_of::<Slot>();
const _: () = assert!(SLOT_BYTES == ringhold_actor::registry::ACTOR_OVERHEAD_BYTES && align_of::<Slot>() == 8);

impl Slot {
    /// Returns the actor's id.
    #[inline(always)]
    pub fn id(&self) -> ActorId {
        ActorId::new(self.type_id, self.key)
    }

    /// Returns whether the slot holds an actor. A free slot has a type that no actor has.
    #[inline(always)]
    pub fn is_live(&self) -> bool {
        self.type_id != TypeId::default()
    }
}

/// Returns the size of the slot of an actor on a CPU. If its type packs, the actor also has a block.
pub fn slot_bytes(of: &ActorType) -> usize {
    SLOT_BYTES + if of.packing.is_used() { size_of::<Handle>() } else { of.state_bytes.next_multiple_of(8) }
}

/// Returns the memory that an idle actor takes on a CPU, given the size of its state in a record.
pub fn actor_bytes(of: &ActorType, stored_bytes: usize) -> usize {
    slot_bytes(of) + if of.packing.is_used() { blocks::resting_bytes(of, stored_bytes) } else { 0 }
}

/// Returns the state of the actor in `slot`, or its [`Handle`] if its type packs.
///
/// # Safety
/// `slot` came from a [`Table`] that still holds it.
#[inline(always)]
pub unsafe fn state_of(slot: NonNull<Slot>) -> *mut u8 {
    // SAFETY: the state lies right behind the header, in one allocation.
    unsafe { slot.as_ptr().add(1).cast() }
}

/// See [`Table::guess`].
#[derive(Clone, Copy)]
pub struct Guess(*const Slot);

/// A position in a pass over the slots of one type. Actors may be created and removed during the pass, but [`Table::tidy`]
/// invalidates it. The pass omits the slots that had never been used at its start.
pub struct Cursor {
    type_index: usize,
    chunks: std::ops::Range<usize>,
    slot: usize,
    /// The address of the newest chunk at the start, and its used slots. All earlier chunks are used completely.
    newest: (usize, usize),
    /// The slots ahead that the pass leaves out, as the numbers of a chunk and of a slot.
    skipped: BTreeSet<(usize, usize)>,
}

impl Cursor {
    /// Returns whether the pass is complete.
    pub fn is_at_end(&self) -> bool {
        self.chunks.is_empty()
    }
}

/// A [`Cursor`] over all types, one after another.
#[derive(Default)]
pub(super) struct Walk(Option<Cursor>);

/// The successor of a large index.
enum Growth {
    Clearing(Reserved),
    /// The index has the actors that the walk has passed, and those created since the walk began.
    Filling(Index, Walk),
}

/// Maps the ids of a worker's actors to their slots.
pub struct Table {
    index: Index,
    growth: Option<Growth>,
    len: usize,
    slabs: Vec<Slab>,
    pub(super) blocks: Blocks,
    /// Actors removed since the slabs were tidied. If tidying is unfinished, it is set high enough to trigger more.
    removed: usize,
}

// SAFETY: all memory the pointers lead to is owned by the table.
unsafe impl Send for Table {}

/// This many actors, with a few words of state each, fill a core's private cache.
const LARGE: usize = 8_192;
/// The index of this many actors stays in the first-level cache.
const SMALL: usize = 512;
/// The number of entries in the smallest index.
const INDEX_MIN: usize = 64;
/// An index with this many entries is replaced gradually.
const GRADUAL_FROM: usize = 1 << 17;
/// How many slots are added to the next index at a time. That takes less than a millisecond.
const INDEXED_MAX: usize = 8_192;
/// A busy worker adds only this many for each message, so that its queue is not much slower than flow control expects. If each
/// message creates an actor, the next index is ready when the current one is about two thirds full.
const INDEXED_PER_MESSAGE: usize = 4;
/// Clearing this many entries takes about as long as indexing a slot.
const CLEARED_PER_INDEXED: usize = 32;
/// How many actors are moved at a time in order to empty chunks. That takes less than a millisecond.
const MOVED_MAX: usize = 4_096;
/// How far ahead a pass over the slots prefetches.
const SLOTS_AHEAD: usize = 32;

impl Table {
    /// Creates an empty table for the registered types.
    pub fn new(registry: &Registry) -> Table {
        let slab = |of: &ActorType| {
            let initial = of.initial.clone().filter(|_| !of.packing.is_used());
            Slab::new(slot_bytes(of) - SLOT_BYTES, initial.zip(Some(of.load)))
        };
        Table { blocks: Blocks::new(registry.types()), ..Table::of(registry.types().iter().map(slab).collect()) }
    }

    fn of(slabs: Vec<Slab>) -> Table {
        Table { index: smallest_index(), growth: None, len: 0, slabs, blocks: Blocks::new(&[]), removed: 0 }
    }

    /// Returns the number of actors.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no actors.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether there are so many actors that most are not in the cache.
    pub fn is_large(&self) -> bool {
        self.len > LARGE
    }

    /// Returns whether there are so few actors that [`Table::expect`] gains nothing.
    pub fn is_small(&self) -> bool {
        self.len <= SMALL
    }

    /// Returns the slot of an actor, if it exists.
    pub fn find(&self, id: ActorId) -> Option<NonNull<Slot>> {
        self.index.find(id)
    }

    /// Guesses an actor's slot, and prefetches it. The guess is right if the actor exists and no other entry occupies its home
    /// position; [`Table::find_from`] checks it. [`Table::tidy`] invalidates it.
    #[inline(always)]
    pub fn guess(&self, id: ActorId) -> Guess {
        let slot = self.index.first(id);
        prefetch(slot.cast());
        Guess(slot)
    }

    /// Prefetches the entry that [`Table::guess`] will read.
    #[inline(always)]
    pub fn expect(&self, id: ActorId) {
        self.index.expect(id);
    }

    /// Returns the slot of an actor, if it exists, and tries the guess first. The table may have changed since the guess: only
    /// [`Table::tidy`] returns slots to the system, and a free slot has a type that no actor has.
    #[inline(always)]
    pub fn find_from(&self, guess: Guess, id: ActorId) -> Option<NonNull<Slot>> {
        debug_assert!(!id.is_client());
        // SAFETY: an entry's pointer is null or that of a slot of this table, live or free; both are initialised.
        match unsafe { guess.0.as_ref() } {
            Some(held) if held.key == id.key && held.type_id == id.type_id => Some(NonNull::from(held)),
            _ => self.find(id),
        }
    }

    /// Creates an actor that does not exist yet, with a state of zeros or its type's initial state. Returns `None` if there is no
    /// memory for it.
    pub fn create(&mut self, id: ActorId, type_index: usize) -> Option<NonNull<Slot>> {
        debug_assert!(self.find(id).is_none());
        if (self.len + 1) * 2 > self.index.len() {
            self.make_room()?;
        }
        let slot = self.append(id, type_index)?;
        self.index.insert(slot);
        if let Some(Growth::Filling(next, _)) = &mut self.growth {
            next.insert(slot);
        }
        Some(slot)
    }

    /// Doubles an index that is half full, or begins to. Returns `None` if there is no memory.
    fn make_room(&mut self) -> Option<()> {
        let entries = self.index.len();
        if entries < GRADUAL_FROM {
            return self.rebuild_index(2 * entries);
        }
        if !self.is_growing() {
            self.growth = Some(Growth::Clearing(Reserved::new(2 * entries)?));
        }
        while (self.len + 1) * 4 > self.index.len() * 3 {
            self.grow(0);
        }
        Some(())
    }

    /// Returns whether [`Table::grow`] has work to do.
    #[inline(always)]
    pub(super) fn is_growing(&self) -> bool {
        self.growth.is_some()
    }

    /// Does a bounded part of the work for the next index, and switches to that index once it is complete. `ran` is the number of
    /// messages since the last call, and 0 if the worker has time to spare.
    #[cold]
    pub(super) fn grow(&mut self, ran: usize) {
        let count = if ran == 0 { INDEXED_MAX } else { INDEXED_MAX.min(ran * INDEXED_PER_MESSAGE) };
        match self.growth.take().expect("the index is growing") {
            Growth::Clearing(mut reserved) => {
                let is_clear = reserved.clear(count * CLEARED_PER_INDEXED);
                self.growth = Some(if is_clear {
                    Growth::Filling(reserved.into_index(), Walk::default())
                } else {
                    Growth::Clearing(reserved)
                });
            }
            Growth::Filling(mut next, mut walk) => {
                let mut passed = 0;
                while passed < count {
                    let Some(slots) = self.walk(&mut walk, count - passed) else {
                        self.index = next;
                        return;
                    };
                    passed += slots.len();
                    // SAFETY: a walk returns initialised slots.
                    next.insert_all(slots.filter(|slot| unsafe { slot.as_ref() }.is_live()));
                }
                self.growth = Some(Growth::Filling(next, walk));
            }
        }
    }

    /// Like [`Table::create`], but leaves the actor out of the index. Nothing else may use the table until
    /// [`Table::index_appended`] has been called. For many actors, this is several times as fast.
    #[inline]
    pub fn append(&mut self, id: ActorId, type_index: usize) -> Option<NonNull<Slot>> {
        let slot = self.slabs[type_index].take()?;
        // SAFETY: a slot fresh from its slab is ours alone and zeroed.
        unsafe {
            (*slot.as_ptr()).key = id.key;
            (*slot.as_ptr()).type_id = id.type_id;
            (*slot.as_ptr()).type_index = type_index as u32;
            if let Some((initial, load)) = &self.slabs[type_index].initial {
                assert!(load(initial.as_ptr(), state_of(slot)), "the initial state is a value of its type");
            }
        }
        self.len += 1;
        Some(slot)
    }

    /// Builds the index after [`Table::append`]. Returns `None` if there is no memory for it.
    pub fn index_appended(&mut self) -> Option<()> {
        self.rebuild_index((self.len * 2).next_power_of_two().max(INDEX_MIN))?;
        // SAFETY: live slots are initialised.
        debug_assert!(
            self.sweep().all(|slot| self.find(unsafe { slot.as_ref() }.id()) == Some(slot)),
            "ids are unique"
        );
        Some(())
    }

    /// Replaces the index at once by one with `len` entries, a power of two.
    fn rebuild_index(&mut self, len: usize) -> Option<()> {
        self.index = Reserved::new(len)?.into_index();
        self.growth = None;
        // Insert in the order of the slabs, which reads memory in one sweep. The old index's order would miss the cache twice for
        // every actor.
        for slab in &self.slabs {
            for chunk in &slab.chunks {
                self.index.insert_all(slab.live_slots(*chunk));
            }
        }
        Some(())
    }

    /// Returns chunks without actors to the system. If more than half of a type's slots are free, it first compacts some of the
    /// actors. Nothing may hold a slot or a [guess](Table::guess) meanwhile.
    pub fn tidy(&mut self) {
        while self.is_growing() {
            self.grow(0);
        }
        self.removed = 0;
        for number in 0..self.slabs.len() {
            let is_sparse = self.slabs[number].is_sparse();
            if is_sparse {
                self.slabs[number].compact(MOVED_MAX, |from, to| self.index.replace(from, to));
            }
            if is_sparse || self.slabs[number].empty > 0 {
                self.slabs[number].give_back_empty();
            }
            if self.slabs[number].is_sparse() {
                self.removed = MOVED_MAX;
            }
        }
    }

    /// Returns whether enough actors were removed to make [`Table::tidy`] worthwhile.
    #[inline]
    pub fn needs_tidying(&self) -> bool {
        self.removed >= MOVED_MAX && !self.is_growing()
    }

    /// Does a bounded part of the tidying of the blocks, which may move. Returns whether there is more to do.
    pub fn tidy_blocks(&mut self) -> bool {
        self.blocks.tidy(&self.index)
    }

    /// Frees an actor's slot. Its block must have been freed.
    pub fn remove(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from this table.
        let type_index = unsafe { slot.as_ref().type_index as usize };
        self.index.remove(slot);
        if let Some(Growth::Filling(next, _)) = &mut self.growth {
            next.remove(slot);
        }
        self.len -= 1;
        self.removed += 1;
        self.slabs[type_index].give_back(slot);
    }

    /// Iterates over all actors in memory order. That is one sweep, whereas the index's order would miss the cache for each
    /// actor.
    pub fn sweep(&self) -> impl Iterator<Item = NonNull<Slot>> + '_ {
        self.slabs.iter().flat_map(|slab| slab.chunks.iter().flat_map(|chunk| slab.live_slots(*chunk)))
    }

    /// Starts a pass over the actors of a type, in memory order.
    pub fn cursor(&self, type_index: usize) -> Cursor {
        let slab = &self.slabs[type_index];
        // SAFETY: a slab's chunks are initialised.
        let newest = slab.newest.map_or((0, 0), |chunk| (chunk.addr().get(), unsafe { chunk.as_ref() }.used));
        Cursor { type_index, chunks: 0..slab.chunks.len(), slot: 0, newest, skipped: BTreeSet::new() }
    }

    /// Advances a cursor that is not at its end by at most `most` slots, and returns them. Free slots are included.
    #[inline]
    pub fn advance(
        &self,
        cursor: &mut Cursor,
        most: usize,
    ) -> impl ExactSizeIterator<Item = NonNull<Slot>> + Clone + use<> {
        let slab = &self.slabs[cursor.type_index];
        let chunk = slab.chunks[cursor.chunks.start];
        // SAFETY: a slab's chunks are initialised.
        let (used, first, bytes) = (unsafe { chunk.as_ref() }.used, slab.slot(chunk, 0), slab.slot_bytes);
        let used = if chunk.addr().get() == cursor.newest.0 { cursor.newest.1 } else { used };
        let mut numbers = cursor.slot..used.min(cursor.slot + most);
        cursor.slot = numbers.end;
        if let Some(&(_, skipped)) = cursor.skipped.first().filter(|next| **next < (cursor.chunks.start, numbers.end)) {
            cursor.skipped.pop_first();
            numbers.end = skipped;
            cursor.slot = skipped + 1;
        }
        if cursor.slot == used {
            (cursor.chunks.start, cursor.slot) = (cursor.chunks.start + 1, 0);
        }
        // SAFETY: the chunk has `used` slots.
        let slots = numbers.map(move |number| unsafe { first.byte_add(number * bytes) });
        slots.inspect(move |slot| prefetch(slot.as_ptr().wrapping_byte_add(SLOTS_AHEAD * bytes).cast()))
    }

    /// Makes a cursor leave out the slot of an actor of its type. Returns whether the cursor would still have returned it.
    pub(super) fn skip(&self, cursor: &mut Cursor, slot: NonNull<Slot>) -> bool {
        // SAFETY: the caller got the slot from this table.
        assert_eq!(unsafe { slot.as_ref() }.type_index as usize, cursor.type_index);
        let slab = &self.slabs[cursor.type_index];
        let chunk = slab.chunk_of(slot);
        let number = (slot.addr().get() - slab.slot(chunk, 0).addr().get()) / slab.slot_bytes;
        // SAFETY: a slab's chunks are initialised.
        let place = (unsafe { chunk.as_ref() }.number, number);
        let is_new = place.0 >= cursor.chunks.end || chunk.addr().get() == cursor.newest.0 && number >= cursor.newest.1;
        !is_new && place >= (cursor.chunks.start, cursor.slot) && cursor.skipped.insert(place)
    }

    /// Like [`Table::advance`], for a walk. Returns `None` at its end.
    pub(super) fn walk(
        &self,
        walk: &mut Walk,
        most: usize,
    ) -> Option<impl ExactSizeIterator<Item = NonNull<Slot>> + Clone + use<>> {
        loop {
            let next = match &mut walk.0 {
                Some(cursor) if !cursor.is_at_end() => return Some(self.advance(cursor, most)),
                Some(cursor) => cursor.type_index + 1,
                None => 0,
            };
            walk.0 = Some((next < self.slabs.len()).then(|| self.cursor(next))?);
        }
    }

    /// Returns the bytes of memory held: the index, and used and free slots and blocks.
    pub fn memory_bytes(&self) -> usize {
        // The next index has twice the size.
        let index_bytes = self.index.bytes() * if self.is_growing() { 3 } else { 1 };
        index_bytes + self.slabs.iter().map(Slab::bytes).sum::<usize>() + self.blocks.bytes()
    }

    /// Returns the bytes in slots and blocks that once held an actor and are now free.
    pub fn free_bytes(&self) -> usize {
        self.slabs.iter().map(Slab::free_bytes).sum::<usize>() + self.blocks.free_bytes()
    }
}

fn smallest_index() -> Index {
    Reserved::new(INDEX_MIN).expect("there is memory for an empty table").into_index()
}

/// Prefetches the first few cache lines of a slot and of the state that a cut copies. The processor fetches the rest automatically.
#[inline(always)]
pub fn prefetch_slot(slot: NonNull<Slot>, state_bytes: usize) {
    let lines = (slot.addr().get() % 64 + SLOT_BYTES + state_bytes).div_ceil(64);
    for line in 0..lines.min(5) {
        prefetch(slot.as_ptr().cast::<i8>().wrapping_add(line * 64));
    }
}

#[cfg(test)]
mod tests;
