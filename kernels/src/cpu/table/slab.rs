//! Allocates slots of one size: those of an actor type, or [blocks](super::blocks).

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::ptr::NonNull;
use std::sync::Arc;

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Load;

use super::index::POINTER;
use super::{SLOT_BYTES, Slot};
use crate::cpu::pages;

/// The size of a chunk, unless one slot needs more. It is a power of two that needs few allocations and wastes little on a rare
/// type.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// A slab of this size grows in huge pages. The unused end of the last page then adds less than an eighth.
pub const HUGE_FROM_BYTES: usize = 16 << 20;

/// The slots of one type, in chunks.
pub struct Slab {
    pub slot_bytes: usize,
    pub chunks: Vec<NonNull<Chunk>>,
    /// The chunk that new slots are taken from, if any are left there.
    pub newest: Option<NonNull<Chunk>>,
    /// The head of the list of chunks with free slots.
    open: Option<NonNull<Chunk>>,
    /// Free slots in all chunks, and chunks that have only free slots.
    pub free: usize,
    pub empty: usize,
    /// The encoded state of a new actor and its decoder, unless that state is zeroed memory.
    pub initial: Option<(Arc<[u8]>, Load)>,
    /// The source of chunks once the slab is large.
    huge: pages::Blocks,
}

/// A chunk's header, which its slots follow. Chunks are aligned to their size, so a slot's address gives its chunk.
#[repr(C, align(64))]
pub struct Chunk {
    /// The index in [`Slab::chunks`].
    pub number: usize,
    /// The number of slots that were ever allocated, and the number that hold an actor.
    pub used: usize,
    live: usize,
    /// The first free slot. Each free slot stores the address of the next in `handled`.
    free: Option<NonNull<Slot>>,
    /// The next chunk with free slots, if this one is on the list.
    next: Option<NonNull<Chunk>>,
    is_open: bool,
    /// Whether the chunk is from [`Slab::huge`], and not from the allocator.
    pub is_huge: bool,
}

fn chunk_bytes(slot_bytes: usize) -> usize {
    (size_of::<Chunk>() + slot_bytes).next_power_of_two().max(CHUNK_BYTES)
}

impl Slab {
    pub fn new(state_bytes: usize, initial: Option<(Arc<[u8]>, Load)>) -> Slab {
        let slot_bytes = (SLOT_BYTES + state_bytes).next_multiple_of(8);
        let huge = pages::Blocks::new(chunk_bytes(slot_bytes));
        Slab { slot_bytes, chunks: Vec::new(), newest: None, open: None, free: 0, empty: 0, initial, huge }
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
        let header = unsafe { chunk.as_mut() };
        header.is_huge = is_huge;
        header.number = self.chunks.len();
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

    pub fn bytes(&self) -> usize {
        self.chunks.len() * self.layout().size()
    }

    pub fn free_bytes(&self) -> usize {
        self.free * self.slot_bytes
    }

    /// Returns how much memory the next [`Slab::take`] allocates.
    pub fn missing_bytes(&self) -> usize {
        if self.free > 0 || self.has_new() { 0 } else { self.layout().size() }
    }

    /// Returns whether the newest chunk has slots that were never used.
    fn has_new(&self) -> bool {
        // SAFETY: chunks are the slab's own.
        self.newest.is_some_and(|chunk| unsafe { chunk.as_ref() }.used < self.slots_per_chunk())
    }

    fn slots_per_chunk(&self) -> usize {
        (self.layout().size() - size_of::<Chunk>()) / self.slot_bytes
    }

    pub fn slot(&self, chunk: NonNull<Chunk>, number: usize) -> NonNull<Slot> {
        // SAFETY: the caller's number is less than the slots of a chunk.
        unsafe { chunk.add(1).cast::<u8>().add(number * self.slot_bytes) }.cast()
    }

    /// Iterates over the actors' slots in a chunk, in memory order.
    pub fn live_slots(&self, chunk: NonNull<Chunk>) -> impl Iterator<Item = NonNull<Slot>> + Clone + use<> {
        // SAFETY: a slab's chunks are initialised.
        let (used, first, bytes) = (unsafe { chunk.as_ref() }.used, self.slot(chunk, 0), self.slot_bytes);
        // SAFETY: `used` slots of the chunk are initialised. A free slot has a type that no actor has.
        (0..used)
            .map(move |number| unsafe { first.cast::<u8>().add(number * bytes) }.cast::<Slot>())
            .filter(|slot| unsafe { slot.as_ref() }.type_id != TypeId::default())
    }

    /// Takes a zeroed slot. Returns `None` if there is no memory.
    pub fn take(&mut self) -> Option<NonNull<Slot>> {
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
        if !self.has_new() {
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

    pub fn chunk_of(&self, slot: NonNull<Slot>) -> NonNull<Chunk> {
        // Never null: a slot lies after its chunk's header.
        let chunk = slot.as_ptr().map_addr(|at| at & !(self.layout().size() - 1));
        NonNull::new(chunk.cast()).expect("a chunk is not at address zero")
    }

    pub fn give_back(&mut self, mut slot: NonNull<Slot>) {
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
    pub fn is_sparse(&self) -> bool {
        // SAFETY: chunks are the slab's own.
        let new = self.newest.map_or(0, |chunk| self.slots_per_chunk() - unsafe { chunk.as_ref() }.used);
        let slots = self.chunks.len() * self.slots_per_chunk() - new;
        self.free > 4 * self.slots_per_chunk() && 2 * self.free > slots
    }

    /// Moves about `moved_max` slots out of the chunks that have the fewest, and calls `moved` with the old and the new place of each.
    /// Nothing else may refer to a slot meanwhile.
    pub fn compact(&mut self, moved_max: usize, mut moved: impl FnMut(NonNull<Slot>, NonNull<Slot>)) {
        for chunk in self.close_sparsest(moved_max) {
            let live: Vec<NonNull<Slot>> = self.live_slots(chunk).collect();
            for from in live {
                let Some(to) = self.take() else { return };
                // SAFETY: both are slots of this slab, `to` is fresh, and nothing else refers to either.
                unsafe { to.as_ptr().cast::<u8>().copy_from_nonoverlapping(from.as_ptr().cast(), self.slot_bytes) };
                moved(from, to);
                self.give_back(from);
            }
        }
    }

    /// Returns the chunks with the fewest actors, about `moved_max` in total. New slots come from other chunks from now on.
    fn close_sparsest(&mut self, moved_max: usize) -> Vec<NonNull<Chunk>> {
        let newest = self.newest;
        // SAFETY: a slab's chunks are its own.
        self.chunks.sort_by_key(|chunk| (Some(*chunk) == newest, unsafe { chunk.as_ref() }.live));
        let (mut moved, mut emptied) = (0, 0);
        // SAFETY: as above.
        while let Some(live) = self.chunks.get(emptied).map(|chunk| unsafe { chunk.as_ref() }.live)
            && (moved + live <= moved_max || emptied == 0)
            && 2 * emptied < self.chunks.len()
        {
            (moved, emptied) = (moved + live, emptied + 1);
        }
        // The fullest chunks come first, so that the moved actors fill them. The chunks that are being emptied get none.
        self.open_all_from(emptied);
        self.chunks[..emptied].to_vec()
    }

    /// Rebuilds the list of chunks with free slots from the chunks at `first` and after, in reverse order. Earlier chunks do not
    /// join the list when one of their slots is freed. Also numbers the chunks again.
    fn open_all_from(&mut self, first: usize) {
        self.open = None;
        for (number, chunk) in self.chunks.iter_mut().enumerate() {
            let at = *chunk;
            // SAFETY: chunks are the slab's own.
            let chunk = unsafe { chunk.as_mut() };
            chunk.number = number;
            let has_room = number >= first && chunk.free.is_some();
            (chunk.next, chunk.is_open) = (None, has_room || number < first);
            if has_room {
                (chunk.next, self.open) = (self.open, Some(at));
            }
        }
    }

    /// Returns the chunks without actors to the system.
    pub fn give_back_empty(&mut self) {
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
