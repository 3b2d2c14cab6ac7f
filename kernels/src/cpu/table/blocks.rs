//! Stores the states of the types that [pack](ringhold_actor::schema::packed), so that an actor costs what it holds.
//!
//! The slot of such an actor has a [`Handle`] instead of a state. The handle refers to a *block*, which is either the packed state or,
//! for an *open* actor, the state itself. Packed states are in slabs of size classes that all types share. Open ones are in a slab
//! for each type. A block is a slot of its slab and begins with its actor's id, so sparse chunks are compacted as those of actors are.
//! An open state that grows has an [`Arena`] instead.

use std::collections::BTreeMap;
use std::mem::offset_of;
use std::ptr::NonNull;

use ringhold_actor::heap::Arena;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::registry::{ActorType, STATE_BYTES_MAX};

use super::index::Index;
use super::slab::Slab;
use super::{MOVED_MAX, SLOT_BYTES, Slot, state_of};

/// A packed state overlays the part of a [`Slot`] that follows the id.
const PACKED_AT: usize = offset_of!(Slot, type_index);
/// The classes up to this size are [`STEP_BYTES`] apart. From there on, there are [`STEPS`] for each doubling.
const STEPPED_BYTES_MAX: usize = 128;
const STEP_BYTES: usize = 16;
const STEPS: usize = 8;
/// A packed state may be larger than its layout, but less than twice as large.
const CLASSES: usize = class_of(2 * STATE_BYTES_MAX) + 1;
/// Free blocks are kept for reuse until they exceed this size, and a quarter of the used ones.
const FREE_BYTES_MIN: usize = 16 << 20;
/// In place of a slab, this marks a handle that refers to the state in an arena.
const IN_ARENA: u16 = u16::MAX;

/// The content of the slot of an actor whose type packs. All zeros are a new actor.
#[repr(C)]
pub struct Handle {
    block: Option<NonNull<Slot>>,
    /// The size of the packed state. For an open actor, that is its size when it was last packed.
    pub packed_bytes: u32,
    /// The index of the block's slab.
    slab: u16,
    /// The messages since the actor was last captured for a cut, up to the maximum.
    pub runs: u8,
}

/// An actor's state in a worker's memory.
#[derive(Clone, Copy)]
pub enum Held<'a> {
    /// The state that handlers run on.
    Open(*mut u8),
    /// The packed state.
    Packed(&'a [u8]),
}

/// Selects one of the slabs of [`Blocks`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Size(usize);

impl Size {
    /// Returns the size of the block for a packed state.
    #[inline]
    pub fn packed(packed_bytes: usize) -> Size {
        Size(class_of(packed_bytes))
    }

    /// Returns the size of the block for an open actor.
    pub fn open(type_index: usize) -> Size {
        Size(CLASSES + type_index)
    }
}

const fn class_of(packed_bytes: usize) -> usize {
    let bytes = PACKED_AT + packed_bytes;
    if bytes <= STEPPED_BYTES_MAX {
        return bytes.saturating_sub(SLOT_BYTES).div_ceil(STEP_BYTES);
    }
    let doublings = ((bytes - 1) / STEPPED_BYTES_MAX).ilog2() as usize;
    let from = STEPPED_BYTES_MAX << doublings;
    (STEPPED_BYTES_MAX - SLOT_BYTES) / STEP_BYTES + doublings * STEPS + (bytes - from).div_ceil(from / STEPS)
}

fn class_bytes(class: usize) -> usize {
    match class.checked_sub((STEPPED_BYTES_MAX - SLOT_BYTES) / STEP_BYTES) {
        None => SLOT_BYTES + class * STEP_BYTES,
        Some(above) => (STEPPED_BYTES_MAX / STEPS * (STEPS + above % STEPS)) << (above / STEPS),
    }
}

/// Returns whether a state of this packed size fills so much of its layout that its actor always stays open.
#[inline]
pub fn is_dense(of: &ActorType, packed_bytes: usize) -> bool {
    2 * packed_bytes >= of.state_bytes && !of.packing.grows()
}

/// Returns the size of the block in which a state of this packed size rests.
#[inline]
pub fn resting_bytes(of: &ActorType, packed_bytes: usize) -> usize {
    if is_dense(of, packed_bytes) {
        SLOT_BYTES + of.state_bytes.next_multiple_of(8)
    } else {
        class_bytes(class_of(packed_bytes))
    }
}

impl Handle {
    /// Returns the handle in a slot.
    ///
    /// # Safety
    /// The slot holds an actor whose type packs, and nothing else refers to its handle.
    #[inline(always)]
    pub unsafe fn of<'a>(slot: NonNull<Slot>) -> &'a mut Handle {
        // SAFETY: the caller's.
        unsafe { &mut *state_of(slot).cast() }
    }

    /// Returns whether the actor has no block yet, and so has its type's initial state.
    #[inline(always)]
    pub fn is_new(&self) -> bool {
        self.block.is_none()
    }

    /// Returns whether the actor's block is its state.
    #[inline(always)]
    pub fn is_open(&self) -> bool {
        usize::from(self.slab) >= CLASSES
    }

    /// Returns whether the actor has a block of this size.
    #[inline(always)]
    pub fn has(&self, size: Size) -> bool {
        !self.is_new() && usize::from(self.slab) == size.0
    }

    /// Returns the state of the actor, which has the type `of`.
    #[inline(always)]
    pub fn held<'a>(&'a self, of: &'a ActorType) -> Held<'a> {
        self.block().unwrap_or_else(|| Held::Packed(of.packing.initial().expect("the type packs")))
    }

    /// Returns the state in the actor's block, if it has one.
    #[inline(always)]
    pub fn block(&self) -> Option<Held<'_>> {
        let block = self.block?;
        // SAFETY: the block belongs to this handle, and has room for its state.
        unsafe {
            if self.is_open() {
                return Some(Held::Open(if self.slab == IN_ARENA { block.as_ptr().cast() } else { state_of(block) }));
            }
            let packed = block.as_ptr().cast::<u8>().add(PACKED_AT);
            Some(Held::Packed(std::slice::from_raw_parts(packed, self.packed_bytes as usize)))
        }
    }

    /// Returns the [`resting_bytes`] that the actor is charged for.
    #[inline]
    pub fn charged_bytes(&self, of: &ActorType) -> usize {
        if self.is_new() { 0 } else { resting_bytes(of, self.packed_bytes as usize) }
    }

    /// Replaces the packed state.
    ///
    /// # Panics
    /// If the actor is open, or its block is too small.
    #[inline]
    pub fn write(&mut self, packed: &[u8]) {
        let block = self.block.expect("the actor has a block");
        assert!(!self.is_open() && class_of(packed.len()) <= usize::from(self.slab), "the state fits its block");
        // SAFETY: the block belongs to this handle, and is large enough.
        unsafe { block.as_ptr().cast::<u8>().add(PACKED_AT).copy_from_nonoverlapping(packed.as_ptr(), packed.len()) };
        self.packed_bytes = packed.len() as u32;
    }
}

/// An open actor whose state grows.
pub struct Opened {
    /// The state and its buffers.
    pub arena: Arena,
    /// Beyond this size, the state must be packed to be measured.
    pub plain_bytes_max: usize,
    /// Whether it has had a message since the last cut.
    pub is_used: bool,
}

/// The blocks of a worker's actors.
pub struct Blocks {
    /// The size classes, and then a slab for each type. Empty if no type packs.
    slabs: Vec<Slab>,
    /// The size of all chunks, of the blocks that hold a state, and of the free ones.
    bytes: usize,
    used_bytes: usize,
    free_bytes: usize,
    /// The part of `free_bytes` that tidying could not return.
    untidy_bytes: usize,
    opened: BTreeMap<(TypeId, Key), Opened>,
    /// The size of their arenas.
    opened_bytes: usize,
}

impl Blocks {
    /// Creates the slabs for these types, in the order of their registry.
    pub fn new(types: &[ActorType]) -> Blocks {
        let classes = (0..CLASSES).map(|class| class_bytes(class) - SLOT_BYTES);
        let sizes = classes.chain(types.iter().map(|of| of.state_bytes));
        let is_needed = types.iter().any(|of| of.packing.is_used());
        let slabs = sizes.filter(|_| is_needed).map(|bytes| Slab::new(bytes, None)).collect();
        Blocks {
            slabs,
            bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            untidy_bytes: 0,
            opened: BTreeMap::new(),
            opened_bytes: 0,
        }
    }

    /// Returns the memory held, including free blocks.
    pub fn bytes(&self) -> usize {
        self.bytes + self.opened_bytes
    }

    /// Returns the size of all arenas.
    pub fn opened_bytes(&self) -> usize {
        self.opened_bytes
    }

    /// Returns the size of the blocks that hold a state.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    /// Returns the size of the blocks that once held a state and are now free.
    pub fn free_bytes(&self) -> usize {
        self.free_bytes
    }

    /// Returns how much memory the system must provide for one more block of this size.
    pub fn missing_bytes(&self, size: Size) -> usize {
        self.slabs[size.0].missing_bytes()
    }

    /// Replaces an actor's block by a zeroed one. Returns `None`, and changes nothing, if there is no memory.
    ///
    /// # Safety
    /// As for [`Handle::of`]. The actor's block, if it has one, came from here.
    pub unsafe fn replace(&mut self, slot: NonNull<Slot>, size: Size) -> Option<()> {
        let mut block = self.change(size.0, Slab::take)?;
        self.used_bytes += self.slabs[size.0].slot_bytes;
        // SAFETY: the caller's, and the block is fresh.
        unsafe {
            self.free(slot);
            block.as_mut().key = slot.as_ref().key;
            block.as_mut().type_id = slot.as_ref().type_id;
            let handle = Handle::of(slot);
            handle.block = Some(block);
            handle.slab = size.0 as u16;
        }
        Some(())
    }

    /// Replaces an actor's block by an arena with its state.
    ///
    /// # Safety
    /// As for [`Blocks::replace`].
    pub unsafe fn open(&mut self, slot: NonNull<Slot>, mut opened: Opened) {
        // SAFETY: the caller's.
        let (id, handle) = unsafe {
            self.free(slot);
            (slot.as_ref().id(), Handle::of(slot))
        };
        handle.block = NonNull::new(opened.arena.state().cast());
        handle.slab = IN_ARENA;
        self.opened_bytes += opened.arena.bytes();
        self.opened.insert((id.type_id, id.key), opened);
    }

    /// Returns the arena of an open actor that gets a message.
    pub fn use_opened(&mut self, id: ActorId) -> &mut Opened {
        let opened = self.opened.get_mut(&(id.type_id, id.key)).expect("the actor is open");
        opened.is_used = true;
        opened
    }

    /// Appends the actors that have not used their arenas since the last call.
    pub fn list_idle(&mut self, idle: &mut Vec<ActorId>) {
        for (&(type_id, key), opened) in &mut self.opened {
            if !std::mem::take(&mut opened.is_used) {
                idle.push(ActorId::new(type_id, key));
            }
        }
    }

    /// Frees an actor's block, if it has one.
    ///
    /// # Safety
    /// As for [`Blocks::replace`].
    pub unsafe fn free(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller's.
        let (id, handle) = unsafe { (slot.as_ref().id(), Handle::of(slot)) };
        let number = usize::from(std::mem::take(&mut handle.slab));
        let Some(block) = handle.block.take() else { return };
        if number == usize::from(IN_ARENA) {
            self.opened_bytes -= self.opened.remove(&(id.type_id, id.key)).expect("the actor is open").arena.bytes();
        } else {
            self.change(number, |slab| slab.give_back(block));
            self.used_bytes -= self.slabs[number].slot_bytes;
        }
    }

    /// Changes a slab, and updates the totals.
    #[inline]
    fn change<T>(&mut self, number: usize, change: impl FnOnce(&mut Slab) -> T) -> T {
        let slab = &mut self.slabs[number];
        self.bytes -= slab.bytes();
        self.free_bytes -= slab.free_bytes();
        let result = change(slab);
        self.bytes += slab.bytes();
        self.free_bytes += slab.free_bytes();
        self.untidy_bytes = self.untidy_bytes.min(self.free_bytes);
        result
    }

    /// Returns whether enough blocks were freed to make compacting them worthwhile.
    #[inline]
    pub fn needs_tidying(&self) -> bool {
        self.free_bytes > self.untidy_bytes + FREE_BYTES_MIN.max(self.used_bytes / 4)
    }

    /// Compacts a part of one sparse slab, and returns empty chunks to the system. Returns whether there is more to do.
    pub(super) fn tidy(&mut self, index: &Index) -> bool {
        let Some(number) = self.slabs.iter().position(Slab::is_sparse) else {
            for number in 0..self.slabs.len() {
                self.change(number, Slab::give_back_empty);
            }
            self.untidy_bytes = self.free_bytes;
            return false;
        };
        let before = self.bytes;
        let moved_max = (MOVED_MAX * STEPPED_BYTES_MAX / self.slabs[number].slot_bytes).min(MOVED_MAX);
        self.change(number, |slab| {
            slab.compact(moved_max, |_, to| {
                // SAFETY: a block begins with the id of its actor, whose type packs.
                unsafe { Handle::of(index.find(to.as_ref().id()).expect("a block has an actor")) }.block = Some(to);
            });
            slab.give_back_empty();
        });
        if self.bytes >= before {
            self.untidy_bytes = self.free_bytes;
        }
        self.bytes < before
    }
}

const _: () = assert!(size_of::<Handle>() == 16 && PACKED_AT == 12);
const _: () = assert!(CLASSES + ringhold_actor::registry::TYPES_MAX <= IN_ARENA as usize);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_gets_the_smallest_class_that_holds_it() {
        let sizes = (0..5_000).chain((12..25).flat_map(|power| (1 << power) - 20..(1 << power) + 3));
        for packed_bytes in sizes {
            let class = class_of(packed_bytes);
            assert!(class_bytes(class) >= PACKED_AT + packed_bytes, "{packed_bytes}");
            assert!(class == 0 || class_bytes(class - 1) < PACKED_AT + packed_bytes, "{packed_bytes}");
        }
        assert_eq!([0, 1, 6, 7, 14, 15].map(class_bytes), [32, 48, 128, 144, 256, 288]);
    }
}
