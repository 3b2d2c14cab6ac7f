//! Unpacks states and messages into a heap, and begins the run of a handler whose state grows.

use std::ptr::{NonNull, with_exposed_provenance_mut};

use super::buffer::Buffer;
use super::{ALIGN, Arena, Excess, Heap, SCRATCH_BYTES_MIN, keyed};
use crate::message::{HEADER_BYTES, Header};
use crate::outbox::Outbox;
use crate::queue::parts;
use crate::registry::{RunResult, STATE_BYTES_MAX};
use crate::schema::growing::Handle;
use crate::schema::packed::payload::Codec;
use crate::schema::packed::plan::Growing;
use crate::schema::packed::read::Target;
use crate::schema::packed::{Invalid, Packing, read_all};

/// The buffers of an open state have room for one more item in this many, and the same part of its arena is free at least. So
/// unpacking it again, when the arena is full, costs a constant time for each item that was added.
const SPARE_PARTS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A message, which may come from a client.
    Message,
    /// A state that is packed again after one run.
    Scratch,
    /// A state that stays unpacked.
    Open,
}

struct Loader<'h> {
    heap: &'h mut Heap,
    purpose: Purpose,
    /// The size of the value with its tail.
    plain_bytes: usize,
    excess: Option<Excess>,
}

impl Target for Loader<'_> {
    #[inline(always)]
    fn bytes(&mut self, at: usize, len: usize) -> &mut [u8] {
        // SAFETY: the steps name only parts of the value, and of buffers from `allocate`. All of them are zeroed.
        unsafe { std::slice::from_raw_parts_mut(with_exposed_provenance_mut(at), len) }
    }

    #[inline(always)]
    fn allocate(&mut self, of: &Growing, at: usize, len: usize) -> Result<[usize; 2], Invalid> {
        self.plain_bytes += of.widths.buffer_bytes(len);
        if self.plain_bytes > STATE_BYTES_MAX {
            return Err(Invalid);
        }
        let room = if self.purpose == Purpose::Open { len + len / SPARE_PARTS } else { len };
        let buffer = self.heap.new_buffer(of, room).inspect_err(|excess| self.excess = Some(*excess));
        let buffer = Buffer { len, ..buffer.map_err(|_| Invalid)? };
        for column in buffer.columns() {
            // SAFETY: the buffer has these slots. Unused bytes of an item can be sent, and must not show another actor's data.
            unsafe { buffer.item(column, 0).write_bytes(0, len * buffer.width(column)) };
        }
        buffer.handle().write(self.bytes(at, Handle::BYTES));
        Ok([0, 1].map(|column| buffer.item(column, 0).expose_provenance()))
    }

    fn finish_keyed(&mut self, of: &Growing, at: usize) -> Result<(), Invalid> {
        let buffer = Buffer::new(of, Handle::read(self.bytes(at, Handle::BYTES)));
        // SAFETY: all keys have been written.
        unsafe {
            keyed::build_index(of, buffer, false);
            let is_repeated = |slot| keyed::find(of, buffer, buffer.item(0, slot)) != Some(slot);
            if self.purpose == Purpose::Message && (0..buffer.len).any(is_repeated) { Err(Invalid) } else { Ok(()) }
        }
    }
}

impl Heap {
    /// Unpacks a valid state into an arena, and replaces the arena if it is too small.
    fn load(&mut self, arena: &mut Arena, of: &Packing, packed: &[u8], purpose: Purpose) -> Result<(), Excess> {
        let fixed_bytes = of.plain_bytes.next_multiple_of(ALIGN);
        let mut bytes = fixed_bytes + if purpose == Purpose::Open { 4 * packed.len() } else { SCRATCH_BYTES_MIN };
        loop {
            if arena.bytes() < bytes {
                *arena = Arena::default();
                // A node that has no memory to spare still runs its small actors.
                *arena = Arena::new(bytes, self.spare_bytes.max(2 * SCRATCH_BYTES_MIN as u64))?;
            }
            arena.used = fixed_bytes;
            self.begin(arena);
            let state = arena.state();
            // SAFETY: the arena has room for the state.
            unsafe { state.write_bytes(0, fixed_bytes) };
            let mut loader = Loader { heap: self, purpose, plain_bytes: of.plain_bytes, excess: None };
            let loaded = read_all(&of.steps, packed, &mut loader, state.expose_provenance());
            loaded.map_err(|Invalid| loader.excess.expect("a state is checked before it gets a block"))?;
            arena.plain_bytes = loader.plain_bytes;
            arena.used += self.used;
            if self.chunks.is_empty()
                && (purpose != Purpose::Open || arena.bytes() >= arena.used + arena.used / SPARE_PARTS)
            {
                return Ok(());
            }
            bytes = 2 * arena.used;
            self.chunks.clear();
        }
    }

    /// Unpacks a valid state into a new arena.
    pub fn open(&mut self, of: &Packing, packed: &[u8]) -> Result<Arena, Excess> {
        let mut arena = Arena::default();
        self.load(&mut arena, of, packed, Purpose::Open).map(|()| arena)
    }

    /// Unpacks the message of the run that has begun.
    ///
    /// # Safety
    /// A whole message lies at `message` until the run ends.
    pub(super) unsafe fn load_message(
        &mut self,
        of: &Codec,
        plain_bytes: usize,
        message: NonNull<Header>,
    ) -> Result<NonNull<Header>, RunResult> {
        // SAFETY: the caller's.
        let (header, packed) = unsafe { parts(message) };
        let plain = self.allocate(HEADER_BYTES + plain_bytes).map_err(RunResult::excess)?;
        // SAFETY: there is room for the header and the payload.
        unsafe {
            plain.write_bytes(0, HEADER_BYTES + plain_bytes);
            plain.cast::<Header>().write(header.with_len(plain_bytes));
        }
        let mut loader = Loader { heap: self, purpose: Purpose::Message, plain_bytes, excess: None };
        let trailer = of.read(packed, &mut loader, plain.expose_provenance() + HEADER_BYTES);
        let trailer = trailer.map_err(|Invalid| loader.excess.map_or(RunResult::MALFORMED, RunResult::excess))?;
        let value = &packed[..packed.len() - trailer.len()];
        self.message = (value.as_ptr().expose_provenance(), value.len());
        Ok(NonNull::new(plain.cast()).expect("an allocation is not null"))
    }
}

impl Outbox {
    /// Begins a run on the state in an arena, and returns that state.
    pub fn begin_in(&mut self, arena: &mut Arena) -> *mut u8 {
        self.heap.begin(arena);
        self.journal.get_or_insert_default().begin(arena.state().expose_provenance(), arena.used);
        arena.state()
    }

    /// Unpacks a valid state, and begins a run on it. The result is valid until [`Heap::end`].
    #[inline]
    pub fn begin_in_scratch(&mut self, of: &Packing, packed: &[u8]) -> Result<*mut u8, Excess> {
        let mut scratch = std::mem::take(&mut self.heap.scratch);
        let loaded = self.heap.load(&mut scratch, of, packed, Purpose::Scratch);
        let state = loaded.map(|()| self.begin_in(&mut scratch));
        self.heap.scratch = scratch;
        state
    }

    /// Returns whether the run that began in an arena may have changed its state.
    pub fn has_changed_state(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| !journal.is_empty())
    }

    /// Undoes the handler's changes to its state.
    ///
    /// # Safety
    /// The journal was begun for this run, and nothing refers to the state.
    pub unsafe fn undo_state(&mut self) {
        // SAFETY: the caller's.
        unsafe { self.journal.as_ref().expect("the journal has begun").undo_in_place() };
    }
}
