//! The memory of a running handler's [growing](crate::schema::growing) texts and collections.
//!
//! It is a bump allocator, and frees nothing but the garbage of a loop's iteration. A run begins in the free part of an [`Arena`], which
//! also holds the unpacked state. If that part runs out, the run continues in chunks that last until [`Heap::end`]. Packing the state
//! collects the garbage.
//!
//! Each collection owns its buffer: the compiler inserts a copy wherever two places could share one. Texts do share
//! their bytes, which never change. Only one of them owns the room behind those bytes, and may append there.
//!
//! Unsafe functions require that each pointer refers to a valid value of the type that the steps describe.

mod buffer;
mod keyed;
mod load;
pub(crate) mod services;

use std::ptr::with_exposed_provenance_mut;

pub(crate) use buffer::Buffer;
use serde::{Deserialize, Serialize};

use crate::message::Reason;
use crate::schema::Type;
use crate::schema::packed::plan::{self, Step};

/// How much one run of a handler may allocate.
pub const HEAP_BYTES_MAX: usize = 256 << 20;
/// The size of a new scratch arena, and of the first chunk.
const SCRATCH_BYTES_MIN: usize = 64 << 10;
/// A larger scratch arena is freed after its run.
const SCRATCH_BYTES_MAX: usize = 4 << 20;
const ALIGN: usize = size_of::<u64>();

/// The limit that a run has exceeded. Its number is that of the fault's [check](crate::cause::Site::check).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    /// [`HEAP_BYTES_MAX`]
    Heap = 1,
    /// [`VALUE_BYTES_MAX`](crate::message::VALUE_BYTES_MAX)
    Output,
    /// [`STATE_BYTES_MAX`](crate::registry::STATE_BYTES_MAX)
    State,
    /// The node's spare memory.
    Memory,
    /// A ring kernel's heap, its limit for a state, or its slots.
    Device,
}

impl Excess {
    pub fn from_check(check: u8) -> Option<Excess> {
        [Excess::Heap, Excess::Output, Excess::State, Excess::Memory, Excess::Device]
            .into_iter()
            .find(|it| *it as u8 == check)
    }

    pub fn reason(self) -> Reason {
        if self == Excess::Memory { Reason::OutOfMemory } else { Reason::FaultTooLarge }
    }

    pub(crate) fn cause(self) -> &'static str {
        match self {
            Excess::Heap => "its texts and collections took more than 256 MiB in one run",
            Excess::Output => "a message, a reply or an event has more than 1,000,000 bytes",
            Excess::State => "the state would take more than 16 MiB",
            Excess::Memory => "the node is out of memory",
            Excess::Device => "its texts and collections are too large for this GPU",
        }
    }
}

/// Describes a type to the functions of a heap.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan(Vec<Step>);

impl Plan {
    pub fn of(ty: &Type) -> Plan {
        Plan(plan::of_value(ty))
    }
}

/// A block of memory that begins with an unpacked state and its buffers. It never moves.
#[derive(Default)]
pub struct Arena {
    /// Only its capacity is used.
    memory: Vec<u64>,
    used: usize,
    /// An upper bound of the state's size with its tail.
    plain_bytes: usize,
}

impl Arena {
    fn new(bytes: usize, spare_bytes: u64) -> Result<Arena, Excess> {
        let mut arena = Arena::default();
        let is_refused = bytes as u64 > spare_bytes || arena.memory.try_reserve_exact(bytes.div_ceil(ALIGN)).is_err();
        if is_refused { Err(Excess::Memory) } else { Ok(arena) }
    }

    pub fn state(&mut self) -> *mut u8 {
        self.memory.as_mut_ptr().cast()
    }

    /// Returns the size of the block.
    pub fn bytes(&self) -> usize {
        self.memory.capacity() * ALIGN
    }

    /// Returns an upper bound of the state's size with its tail.
    pub fn plain_bytes(&self) -> usize {
        self.plain_bytes
    }
}

/// A worker's allocator.
#[derive(Default)]
pub struct Heap {
    /// The addresses of the current arena's or chunk's free part when the run entered it, now, and at its end.
    start: usize,
    top: usize,
    end: usize,
    /// How much the run has allocated, and not released.
    used: usize,
    /// An upper bound of how much the run has added to the tail of the state.
    grown: usize,
    /// The exact end of the last text that got no spare room, or zero. No value has the bytes behind it.
    text_end: usize,
    chunks: Vec<Arena>,
    /// The arena for the states that rest packed.
    scratch: Arena,
    /// How much memory the node can spare.
    pub spare_bytes: u64,
    /// The address and the size of the running message, if it is packed.
    message: (usize, usize),
    /// The last outgoing value, packed.
    packed: Vec<u8>,
}

impl Heap {
    /// The offset of the word that a loop passes to [`Heap::release`].
    pub const USED_AT: usize = std::mem::offset_of!(Heap, used);

    /// Begins a run in the free part of an arena.
    fn begin(&mut self, arena: &mut Arena) {
        let address = arena.state().expose_provenance();
        self.start = address + arena.used;
        self.top = self.start;
        self.end = address + arena.bytes();
        self.used = 0;
        self.grown = 0;
        self.text_end = 0;
        self.chunks.clear();
    }

    /// Begins a run for a state that does not grow.
    fn begin_without_state(&mut self) {
        let mut scratch = std::mem::take(&mut self.scratch);
        if scratch.bytes() == 0 {
            scratch = Arena::new(SCRATCH_BYTES_MIN, u64::MAX).unwrap_or_default();
        }
        scratch.used = 0;
        self.begin(&mut scratch);
        self.scratch = scratch;
    }

    /// Makes the run's allocations part of the arena in which it began. Returns false, and changes nothing, if they do not all lie in
    /// it, or if the state may have grown beyond `plain_bytes_max`.
    pub fn keep_in(&self, arena: &mut Arena, plain_bytes_max: usize) -> bool {
        let is_kept = self.chunks.is_empty() && arena.plain_bytes + self.grown <= plain_bytes_max;
        if is_kept {
            arena.used += self.top - self.start;
            arena.plain_bytes += self.grown;
        }
        is_kept
    }

    /// Frees the memory that only the last run needed.
    #[inline]
    pub fn end(&mut self) {
        self.chunks.clear();
        if self.scratch.bytes() > SCRATCH_BYTES_MAX {
            self.scratch = Arena::default();
        }
    }

    /// Returns uninitialised memory that is aligned to words.
    #[inline]
    fn allocate(&mut self, bytes: usize) -> Result<*mut u8, Excess> {
        let bytes = bytes.next_multiple_of(ALIGN);
        if bytes > HEAP_BYTES_MAX - self.used {
            return Err(Excess::Heap);
        }
        if bytes > self.end - self.top {
            self.add_chunk(bytes)?;
        }
        let address = self.top;
        self.top += bytes;
        self.used += bytes;
        Ok(with_exposed_provenance_mut(address))
    }

    #[cold]
    fn add_chunk(&mut self, bytes: usize) -> Result<(), Excess> {
        let held: usize = self.chunks.iter().map(Arena::bytes).sum();
        let spare_bytes = self.spare_bytes.saturating_sub(held as u64);
        let mut chunk = Arena::new(bytes.max(held).max(SCRATCH_BYTES_MIN), spare_bytes)?;
        self.start = chunk.state().expose_provenance();
        self.top = self.start;
        self.end = self.start + chunk.bytes();
        self.chunks.push(chunk);
        Ok(())
    }

    /// Frees everything that was allocated since [`Heap::used`] had this value.
    fn release(&mut self, used: usize) {
        self.top -= (self.used - used).min(self.top - self.start);
        self.used = used;
        self.text_end = 0;
    }

    /// Returns the running message, if its layout grows.
    ///
    /// # Safety
    /// The handler is running, and the result is not kept beyond its run.
    pub(crate) unsafe fn message<'a>(&self) -> &'a [u8] {
        let (address, bytes) = self.message;
        // SAFETY: the caller's.
        unsafe { std::slice::from_raw_parts(with_exposed_provenance_mut(address), bytes) }
    }
}
