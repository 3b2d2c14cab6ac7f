//! The hash table of a worker's actors. It finds the state for an id with one probe and one load.
//!
//! An open-addressed index of 8-byte entries (a pointer and 16 bits of the hash) leads to slots in slabs, with one slab list per
//! type. A slot is a 32-byte header followed by the state. Growing the index never moves a slot, so a handler may run on the
//! state in place meanwhile.

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::ptr::NonNull;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::queue::prefetch;
use ringhold_actor::registry::{Begin, Registry};

use super::pages::{self, Blocks};

/// The header before an actor's state. 32 bytes.
#[repr(C)]
pub struct Slot {
    /// The actor's key.
    pub key: Key,
    /// The actor's type, with its tenant's mark. Zero in a free slot.
    pub type_id: TypeId,
    /// The type's index in the registry.
    pub type_index: u32,
    /// Messages handled, faults included.
    pub handled: u64,
    /// How many of those messages ended in a fault.
    pub faults: u32,
    /// The cut after which the actor last received a message, counted from the worker's start. Changes are detected by this.
    pub touched: u32,
}

/// The size of a [`Slot`].
pub const SLOT_BYTES: usize = size_of::<Slot>();
const _: () = assert!(SLOT_BYTES == ringhold_actor::registry::ACTOR_OVERHEAD_BYTES && align_of::<Slot>() == 8);

impl Slot {
    /// Returns the actor's id.
    pub fn id(&self) -> ActorId {
        ActorId::new(self.type_id, self.key)
    }
}

/// Returns the state of the actor in `slot`.
///
/// # Safety
/// `slot` came from a [`Table`] that still holds it.
#[inline(always)]
pub unsafe fn state_of(slot: NonNull<Slot>) -> *mut u8 {
    // SAFETY: the state lies right behind the header, in one allocation.
    unsafe { slot.as_ptr().add(1).cast() }
}

/// An entry: 48 bits of pointer, 16 of the hash above them. Zero is empty.
type Entry = u64;
const POINTER: u64 = (1 << 48) - 1;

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
}

impl Cursor {
    /// Returns whether the pass is complete.
    pub fn is_at_end(&self) -> bool {
        self.chunks.is_empty()
    }
}

/// Maps the ids of a worker's actors to their slots.
pub struct Table {
    index: Vec<Entry>,
    /// 64 minus the number of bits in a position in `index`.
    shift: u32,
    len: usize,
    slabs: Vec<Slab>,
    /// Actors removed since the slabs were tidied. If tidying is unfinished, it is set high enough to trigger more.
    removed: usize,
}

// SAFETY: all memory the pointers lead to is owned by the table.
unsafe impl Send for Table {}

/// The slots of one type, in chunks.
struct Slab {
    slot_bytes: usize,
    chunks: Vec<NonNull<Chunk>>,
    /// The chunk that new slots are taken from, if any are left there.
    newest: Option<NonNull<Chunk>>,
    /// The head of the list of chunks with free slots.
    open: Option<NonNull<Chunk>>,
    /// Free slots in all chunks, and chunks that have only free slots.
    free: usize,
    empty: usize,
    begin: Option<Begin>,
    /// The source of chunks once the slab is large.
    huge: Blocks,
}

/// A chunk's header, which its slots follow. Chunks are aligned to their size, so a slot's address gives its chunk.
#[repr(C, align(64))]
struct Chunk {
    /// The number of slots that were ever allocated, and the number that hold an actor.
    used: usize,
    live: usize,
    /// The first free slot. Each free slot stores the address of the next in `handled`.
    free: Option<NonNull<Slot>>,
    /// The next chunk with free slots, if this one is on the list.
    next: Option<NonNull<Chunk>>,
    is_open: bool,
    /// Whether the chunk is from [`Slab::huge`], and not from the allocator.
    is_huge: bool,
}

/// This many actors, with a few words of state each, fill a core's private cache.
const LARGE: usize = 8_192;
/// The index of this many actors stays in the first-level cache.
const SMALL: usize = 512;
/// The size of a chunk, unless one slot needs more. It is a power of two that needs few allocations and wastes little on a rare
/// type.
const CHUNK_BYTES: usize = 256 * 1024;
/// A slab of this size grows in huge pages. The unused end of the last page then adds less than an eighth.
const HUGE_FROM_BYTES: usize = 16 << 20;
/// The number of entries in the smallest index.
const INDEX_MIN: usize = 64;
/// How many actors are moved at a time in order to empty chunks. That takes less than a millisecond.
const MOVED_MAX: usize = 4_096;
/// How far ahead a pass over the slots prefetches.
const SLOTS_AHEAD: usize = 32;

impl Table {
    /// Creates an empty table for the registered types.
    pub fn new(registry: &Registry) -> Table {
        Table::of(registry.types().iter().map(|t| Slab::new(t.state_bytes, t.begin)).collect())
    }

    fn of(slabs: Vec<Slab>) -> Table {
        Table { index: vec![0; INDEX_MIN], shift: u64::BITS - INDEX_MIN.ilog2(), len: 0, slabs, removed: 0 }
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
        let hash = hash(id);
        let (tag, mask) = (tag(hash), self.index.len() - 1);
        let mut at = self.home(hash);
        loop {
            // SAFETY: `at` is less than the index's length, by its shift or by the mask.
            let entry = unsafe { *self.index.get_unchecked(at) };
            if entry == 0 {
                return None;
            }
            if entry & !POINTER == tag {
                let slot = pointer(entry);
                // SAFETY: entries point at live slots of this table.
                let held = unsafe { slot.as_ref() };
                if held.key == id.key && held.type_id == id.type_id {
                    return Some(slot);
                }
            }
            at = (at + 1) & mask;
        }
    }

    /// Guesses an actor's slot, and prefetches it. The guess is right if the actor exists and no other entry occupies its home
    /// position; [`Table::find_from`] checks it. [`Table::tidy`] invalidates it.
    #[inline(always)]
    pub fn guess(&self, id: ActorId) -> Guess {
        // SAFETY: the shift makes it less than the index's length.
        let entry = unsafe { *self.index.get_unchecked(self.home(hash(id))) };
        let slot = (entry & POINTER) as *const Slot;
        prefetch(slot.cast());
        Guess(slot)
    }

    /// Prefetches the entry that [`Table::guess`] will read.
    #[inline(always)]
    pub fn expect(&self, id: ActorId) {
        prefetch(self.index.as_ptr().wrapping_add(self.home(hash(id))).cast());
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

    /// Returns the position at which the search for a hash starts.
    #[inline(always)]
    fn home(&self, hash: u64) -> usize {
        // The high bits of the product depend on every bit of the key; the low ones are kept in the entry.
        (hash >> self.shift) as usize
    }

    /// Creates an actor that does not exist yet, with a state of zeros or its type's initial state. Returns `None` if there is no
    /// memory for it.
    pub fn create(&mut self, id: ActorId, type_index: usize) -> Option<NonNull<Slot>> {
        debug_assert!(self.find(id).is_none());
        if (self.len + 1) * 2 > self.index.len() {
            self.rebuild_index(self.index.len() * 2)?;
        }
        let slot = self.append(id, type_index)?;
        self.insert(hash(id), slot);
        Some(slot)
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
            if let Some(begin) = self.slabs[type_index].begin {
                begin(state_of(slot));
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

    fn insert(&mut self, hash: u64, slot: NonNull<Slot>) {
        let mask = self.index.len() - 1;
        let mut at = self.home(hash);
        while self.index[at] != 0 {
            at = (at + 1) & mask;
        }
        self.index[at] = slot.as_ptr() as u64 | tag(hash);
    }

    /// Replaces the index by one with `len` entries, a power of two.
    fn rebuild_index(&mut self, len: usize) -> Option<()> {
        let mut index = Vec::new();
        index.try_reserve_exact(len).ok()?;
        pages::prefer_huge(index.spare_capacity_mut());
        // Free the old index before the new one occupies memory.
        self.index = index;
        self.index.resize(len, 0);
        self.shift = u64::BITS - len.ilog2();
        // SAFETY: live slots are initialised.
        let id_of = |slot: NonNull<Slot>| unsafe { slot.as_ref() }.id();
        // Insert in the order of the slabs, which reads memory in one sweep. The old index's order would miss the cache twice for
        // every actor.
        for number in 0..self.slabs.len() {
            for chunk in 0..self.slabs[number].chunks.len() {
                let slots = self.slabs[number].live_slots(self.slabs[number].chunks[chunk]);
                let mut ahead = slots.clone().skip(SLOTS_AHEAD);
                for slot in slots {
                    if let Some(later) = ahead.next() {
                        self.expect(id_of(later));
                    }
                    self.insert(hash(id_of(slot)), slot);
                }
            }
        }
        Some(())
    }

    /// Returns the position of a live slot's entry.
    fn place_of(&self, slot: NonNull<Slot>) -> usize {
        // SAFETY: the caller got the slot from this table.
        let mut at = self.home(hash(unsafe { slot.as_ref() }.id()));
        while self.index[at] == 0 || pointer(self.index[at]) != slot {
            at = (at + 1) & (self.index.len() - 1);
        }
        at
    }

    /// Returns chunks without actors to the system. If more than half of a type's slots are free, it first compacts some of the
    /// actors. Nothing may hold a slot or a [guess](Table::guess) meanwhile.
    pub fn tidy(&mut self) {
        self.removed = 0;
        for number in 0..self.slabs.len() {
            let is_sparse = self.slabs[number].is_sparse();
            if is_sparse {
                self.compact(number);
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
        self.removed >= MOVED_MAX
    }

    /// Moves actors of a type out of the chunks that have the fewest.
    fn compact(&mut self, number: usize) {
        let slab = &mut self.slabs[number];
        let newest = slab.newest;
        // SAFETY: a slab's chunks are its own.
        slab.chunks.sort_by_key(|chunk| (Some(*chunk) == newest, unsafe { chunk.as_ref() }.live));
        let (mut moved, mut emptied) = (0, 0);
        // SAFETY: as above.
        while let Some(live) = slab.chunks.get(emptied).map(|chunk| unsafe { chunk.as_ref() }.live)
            && (moved + live <= MOVED_MAX || emptied == 0)
            && 2 * emptied < slab.chunks.len()
        {
            (moved, emptied) = (moved + live, emptied + 1);
        }
        // The fullest chunks come first, so that the moved actors fill them. The chunks that are being emptied get none.
        slab.open_all_from(emptied);
        let sparse: Vec<NonNull<Chunk>> = slab.chunks[..emptied].to_vec();
        for chunk in sparse {
            let live: Vec<NonNull<Slot>> = self.slabs[number].live_slots(chunk).collect();
            for from in live {
                let Some(to) = self.slabs[number].take() else { return };
                let (at, bytes) = (self.place_of(from), self.slabs[number].slot_bytes);
                // SAFETY: both are slots of this type, `to` is fresh, and nothing else refers to either.
                unsafe { to.as_ptr().cast::<u8>().copy_from_nonoverlapping(from.as_ptr().cast(), bytes) };
                self.index[at] = to.as_ptr() as u64 | self.index[at] & !POINTER;
                self.slabs[number].give_back(from);
            }
        }
    }

    /// Frees an actor's slot. The entries after it in its run move up, so no tombstone is left.
    pub fn remove(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from this table.
        let type_index = unsafe { slot.as_ref().type_index as usize };
        let mask = self.index.len() - 1;
        let mut hole = self.place_of(slot);
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let entry = self.index[at];
            if entry == 0 {
                break;
            }
            // SAFETY: entries point at live slots of this table.
            let home = self.home(hash(unsafe { pointer(entry).as_ref() }.id()));
            // The entry may fill the hole unless its home lies after the hole, on the way round to it.
            if (at.wrapping_sub(home) & mask) >= (at.wrapping_sub(hole) & mask) {
                self.index[hole] = entry;
                hole = at;
            }
        }
        self.index[hole] = 0;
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
        Cursor { type_index, chunks: 0..slab.chunks.len(), slot: 0, newest }
    }

    /// Advances a cursor that is not at its end by at most `most` slots, and returns them. Free slots are included.
    #[inline]
    pub fn advance(&self, cursor: &mut Cursor, most: usize) -> impl Iterator<Item = NonNull<Slot>> + use<> {
        let slab = &self.slabs[cursor.type_index];
        let chunk = slab.chunks[cursor.chunks.start];
        // SAFETY: a slab's chunks are initialised.
        let (used, first, bytes) = (unsafe { chunk.as_ref() }.used, slab.slot(chunk, 0), slab.slot_bytes);
        let used = if chunk.addr().get() == cursor.newest.0 { cursor.newest.1 } else { used };
        let numbers = cursor.slot..used.min(cursor.slot + most);
        cursor.slot = numbers.end;
        if cursor.slot == used {
            (cursor.chunks.start, cursor.slot) = (cursor.chunks.start + 1, 0);
        }
        // SAFETY: the chunk has `used` slots.
        let slots = numbers.map(move |number| unsafe { first.byte_add(number * bytes) });
        slots.inspect(move |slot| prefetch(slot.as_ptr().wrapping_byte_add(SLOTS_AHEAD * bytes).cast()))
    }

    /// Returns the bytes of memory held: the index, used slots and free slots.
    pub fn memory_bytes(&self) -> usize {
        self.index.capacity() * size_of::<Entry>() + self.slabs.iter().map(Slab::bytes).sum::<usize>()
    }

    /// Returns the bytes in slots that once held an actor and are now free.
    pub fn free_bytes(&self) -> usize {
        self.slabs.iter().map(|slab| slab.free * slab.slot_bytes).sum()
    }
}

/// Prefetches the first few cache lines of a slot and of the state that a cut copies. The processor fetches the rest automatically.
#[inline(always)]
pub fn prefetch_slot(slot: NonNull<Slot>, state_bytes: usize) {
    let lines = (slot.addr().get() % 64 + SLOT_BYTES + state_bytes).div_ceil(64);
    for line in 0..lines.min(5) {
        prefetch(slot.as_ptr().cast::<i8>().wrapping_add(line * 64));
    }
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

fn chunk_bytes(slot_bytes: usize) -> usize {
    (size_of::<Chunk>() + slot_bytes).next_power_of_two().max(CHUNK_BYTES)
}

impl Slab {
    fn new(state_bytes: usize, begin: Option<Begin>) -> Slab {
        let slot_bytes = (SLOT_BYTES + state_bytes).next_multiple_of(8);
        let huge = Blocks::new(chunk_bytes(slot_bytes));
        Slab { slot_bytes, chunks: Vec::new(), newest: None, open: None, free: 0, empty: 0, begin, huge }
    }

    fn layout(&self) -> Layout {
        let bytes = chunk_bytes(self.slot_bytes);
        Layout::from_size_align(bytes, bytes).expect("sizes of states are bounded")
    }

    /// Allocates a chunk without slots. Returns `None` if there is no memory.
    fn allocate(&mut self) -> Option<NonNull<Chunk>> {
        let is_huge = self.bytes() >= HUGE_FROM_BYTES;
        // SAFETY: the layout is not empty.
        let memory = if is_huge { self.huge.take() } else { NonNull::new(unsafe { alloc_zeroed(self.layout()) }) };
        let mut chunk = memory?.cast::<Chunk>();
        assert!(chunk.as_ptr() as u64 + (self.layout().size() as u64) <= POINTER, "pointers have 48 bits");
        // SAFETY: the memory is ours alone, and zeros are a valid header.
        unsafe { chunk.as_mut() }.is_huge = is_huge;
        Some(chunk)
    }

    /// Returns a chunk to the system.
    ///
    /// # Safety
    /// The chunk came from [`Slab::allocate`], and is not used again.
    unsafe fn deallocate(&self, chunk: NonNull<Chunk>) {
        // SAFETY: the caller's promise.
        unsafe {
            if chunk.as_ref().is_huge {
                self.huge.give_back(chunk.cast());
            } else {
                dealloc(chunk.as_ptr().cast(), self.layout());
            }
        }
    }

    fn bytes(&self) -> usize {
        self.chunks.len() * self.layout().size()
    }

    fn slots_per_chunk(&self) -> usize {
        (self.layout().size() - size_of::<Chunk>()) / self.slot_bytes
    }

    fn slot(&self, chunk: NonNull<Chunk>, number: usize) -> NonNull<Slot> {
        // SAFETY: the caller's number is less than the slots of a chunk.
        unsafe { chunk.add(1).cast::<u8>().add(number * self.slot_bytes) }.cast()
    }

    /// Iterates over the actors' slots in a chunk, in memory order.
    fn live_slots(&self, chunk: NonNull<Chunk>) -> impl Iterator<Item = NonNull<Slot>> + Clone + use<> {
        // SAFETY: a slab's chunks are initialised.
        let (used, first, bytes) = (unsafe { chunk.as_ref() }.used, self.slot(chunk, 0), self.slot_bytes);
        // SAFETY: `used` slots of the chunk are initialised. A free slot has a type that no actor has.
        (0..used)
            .map(move |number| unsafe { first.cast::<u8>().add(number * bytes) }.cast::<Slot>())
            .filter(|slot| unsafe { slot.as_ref() }.type_id != TypeId::default())
    }

    /// Takes a zeroed slot. Returns `None` if there is no memory.
    fn take(&mut self) -> Option<NonNull<Slot>> {
        while let Some(mut open) = self.open {
            // SAFETY: chunks and their slots are the slab's own.
            let chunk = unsafe { open.as_mut() };
            let Some(mut slot) = chunk.free else {
                (self.open, chunk.is_open) = (chunk.next, false);
                continue;
            };
            // SAFETY: as above. In a free slot, `handled` holds the link that `give_back` wrote.
            let held = unsafe { slot.as_mut() };
            chunk.free = NonNull::new(std::mem::take(&mut held.handled) as *mut Slot);
            self.empty -= usize::from(chunk.live == 0);
            chunk.live += 1;
            self.free -= 1;
            return Some(slot);
        }
        // SAFETY: as above.
        let has_new = self.newest.is_some_and(|chunk| unsafe { chunk.as_ref() }.used < self.slots_per_chunk());
        if !has_new {
            let chunk = self.allocate()?;
            self.chunks.push(chunk);
            self.newest = Some(chunk);
        }
        let mut newest = self.newest.expect("there is a chunk with a new slot");
        // SAFETY: as above.
        let chunk = unsafe { newest.as_mut() };
        // All slots that were handed out may be free, and yet not on the list, if the chunk is being emptied.
        self.empty -= usize::from(chunk.live == 0 && chunk.used > 0);
        chunk.used += 1;
        chunk.live += 1;
        let number = chunk.used - 1;
        Some(self.slot(newest, number))
    }

    fn chunk_of(&self, slot: NonNull<Slot>) -> NonNull<Chunk> {
        // Never null: a slot lies after its chunk's header.
        let chunk = slot.as_ptr().map_addr(|at| at & !(self.layout().size() - 1));
        NonNull::new(chunk.cast()).expect("a chunk is not at address zero")
    }

    fn give_back(&mut self, mut slot: NonNull<Slot>) {
        let mut at = self.chunk_of(slot);
        // SAFETY: the slot is of this slab and out of the index, so nothing else refers to it; its chunk is the slab's own.
        unsafe {
            slot.as_ptr().cast::<u8>().write_bytes(0, self.slot_bytes);
            let chunk = at.as_mut();
            slot.as_mut().handled = chunk.free.map_or(0, |next| next.as_ptr() as u64);
            chunk.free = Some(slot);
            chunk.live -= 1;
            self.empty += usize::from(chunk.live == 0);
            if !chunk.is_open {
                (chunk.next, chunk.is_open) = (self.open, true);
                self.open = Some(at);
            }
        }
        self.free += 1;
    }

    /// Returns whether enough slots are free to make compaction worthwhile.
    fn is_sparse(&self) -> bool {
        // SAFETY: chunks are the slab's own.
        let new = self.newest.map_or(0, |chunk| self.slots_per_chunk() - unsafe { chunk.as_ref() }.used);
        let slots = self.chunks.len() * self.slots_per_chunk() - new;
        self.free > 4 * self.slots_per_chunk() && 2 * self.free > slots
    }

    /// Rebuilds the list of chunks with free slots from the chunks at `first` and after, in reverse order. Earlier chunks do not
    /// join the list when one of their slots is freed.
    fn open_all_from(&mut self, first: usize) {
        self.open = None;
        for (number, chunk) in self.chunks.iter_mut().enumerate() {
            let at = *chunk;
            // SAFETY: chunks are the slab's own.
            let chunk = unsafe { chunk.as_mut() };
            let has_room = number >= first && chunk.free.is_some();
            (chunk.next, chunk.is_open) = (None, has_room || number < first);
            if has_room {
                (chunk.next, self.open) = (self.open, Some(at));
            }
        }
    }

    /// Returns the chunks without actors to the system.
    fn give_back_empty(&mut self) {
        let newest = self.newest;
        let mut chunks = std::mem::take(&mut self.chunks);
        let mut freed = 0;
        chunks.retain(|chunk| {
            // SAFETY: chunks are the slab's own.
            let about = unsafe { chunk.as_ref() };
            let stays = about.live > 0 || Some(*chunk) == newest;
            if !stays {
                freed += about.used;
                // SAFETY: the chunk holds no actor, and the list that may point to it is rebuilt below.
                unsafe { self.deallocate(*chunk) };
            }
            stays
        });
        self.chunks = chunks;
        self.free -= freed;
        // SAFETY: as above.
        let keeps_empty = newest.is_some_and(|chunk| unsafe { chunk.as_ref() }.live == 0);
        if keeps_empty {
            self.renew(newest.expect("it was just looked at"));
        }
        self.empty = 0;
        self.open_all_from(0);
    }

    /// Resets a chunk without actors to its initial state.
    fn renew(&mut self, mut chunk: NonNull<Chunk>) {
        // SAFETY: chunks are the slab's own, and their free slots are zero except for `handled`.
        let used = std::mem::take(&mut unsafe { chunk.as_mut() }.used);
        for number in 0..used {
            // SAFETY: as above.
            unsafe { self.slot(chunk, number).as_mut() }.handled = 0;
        }
        // SAFETY: as above.
        unsafe { chunk.as_mut() }.free = None;
        self.free -= used;
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        for chunk in &self.chunks {
            // SAFETY: the chunks are the slab's own.
            unsafe { self.deallocate(*chunk) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    fn table(types: usize) -> Table {
        Table::of((0..types).map(|i| Slab::new(8 + i * 20, None)).collect())
    }

    #[test]
    fn appended_actors_are_found_once_they_are_indexed() {
        for count in [0, 1, 32, 33, 20_000] {
            let mut table = table(2);
            let id = |key: u64| ActorId::new(TypeId(key as u32 % 2 + 1), Key(key));
            let slots: Vec<_> = (0..count).map(|key| table.append(id(key), key as usize % 2)).collect();
            table.index_appended().unwrap();
            let later = table.create(id(count), count as usize % 2);
            assert!((0..=count).map(|key| table.find(id(key))).eq(slots.into_iter().chain([later])));
            assert!(table.index.len() >= 2 * table.len() && table.find(id(count + 1)).is_none());
        }
    }

    #[test]
    fn only_a_large_slab_takes_huge_pages_and_it_returns_them() {
        const ACTORS: u64 = 5_000;
        let mut table = Table::of(vec![Slab::new(4_096, None)]);
        let id = |key| ActorId::new(TypeId(1), Key(key));
        for key in 0..ACTORS {
            unsafe { *state_of(table.create(id(key), 0).unwrap()).cast::<u64>() = key };
        }
        let are_huge = table.slabs[0].chunks.iter().map(|chunk| unsafe { chunk.as_ref() }.is_huge);
        assert_eq!(are_huge.filter(|is_huge| !is_huge).count(), HUGE_FROM_BYTES / CHUNK_BYTES);
        assert!(table.memory_bytes() > HUGE_FROM_BYTES + 8 * CHUNK_BYTES);

        for key in (0..ACTORS).filter(|key| key % 100 != 0) {
            table.remove(table.find(id(key)).unwrap());
        }
        while table.needs_tidying() {
            table.tidy();
        }
        assert!(table.memory_bytes() < 8 * CHUNK_BYTES);
        for key in (0..ACTORS).step_by(100) {
            assert_eq!(unsafe { *state_of(table.find(id(key)).unwrap()).cast::<u64>() }, key);
        }
    }

    #[test]
    fn it_agrees_with_a_hash_map_under_random_creation_and_removal() {
        let mut table = table(3);
        let mut model: HashMap<ActorId, u64> = HashMap::new();
        let mut random = 1u64;
        for round in 0..200_000u64 {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            let type_index = (random >> 60) as usize % 3;
            let id = ActorId::new(TypeId(type_index as u32 + 1), Key((random >> 33) % 5_000));
            match (table.find(id), model.get(&id)) {
                (None, None) => {
                    let slot = table.create(id, type_index).unwrap();
                    unsafe {
                        assert_eq!(*state_of(slot).cast::<u64>(), 0, "a new state is zero");
                        *state_of(slot).cast::<u64>() = round;
                    }
                    model.insert(id, round);
                }
                (Some(slot), Some(value)) => {
                    assert_eq!(unsafe { *state_of(slot).cast::<u64>() }, *value);
                    if random & 1 == 0 {
                        table.remove(slot);
                        model.remove(&id);
                    }
                    if random & 0xff0 == 0 {
                        table.tidy();
                    }
                }
                (found, expected) => panic!("{id:?}: found {}, expected {expected:?}", found.is_some()),
            }
            assert_eq!(table.len(), model.len());
        }
        assert_eq!(table.sweep().count(), model.len());
    }

    #[test]
    fn memory_stays_flat_while_one_type_takes_the_place_of_another() {
        const ACTORS: u64 = 60_000;
        let mut table = table(2);
        let mut most = Vec::new();
        for round in 0..8u64 {
            let type_index = round as usize % 2;
            let type_id = TypeId(type_index as u32 + 1);
            for key in 0..ACTORS {
                let id = ActorId::new(type_id, Key(key));
                let slot = table.find(id).or_else(|| table.create(id, type_index)).unwrap();
                unsafe { *state_of(slot).cast::<u64>() = key };
            }
            most.push(table.memory_bytes());
            // Remove nine in ten, from all over the chunks.
            for key in (0..ACTORS).filter(|key| key % 10 != 3) {
                let slot = table.find(ActorId::new(type_id, Key(key))).unwrap();
                table.remove(slot);
                if table.needs_tidying() {
                    table.tidy();
                }
            }
            while table.needs_tidying() {
                table.tidy();
            }
            for key in (0..ACTORS).filter(|key| key % 10 == 3) {
                let slot = table.find(ActorId::new(type_id, Key(key))).unwrap();
                assert_eq!(unsafe { *state_of(slot).cast::<u64>() }, key, "what was moved is whole");
            }
            let used: usize = table.slabs.iter().map(|slab| (slab.chunks.len() + 4) * CHUNK_BYTES).sum();
            assert!(2 * table.free_bytes() <= used, "{} bytes are free", table.free_bytes());
        }
        let (first, last) = (most[1], most[7]);
        assert!(last <= first + 2 * CHUNK_BYTES, "{first} bytes became {last}");
    }
}
