//! Runs messages for actors whose states [grow](ringhold_actor::schema::growing).
//!
//! A small state is unpacked into the heap's scratch arena for each message, and packed again, as [any other](super::packed). A large
//! one is *opened*: it gets a separate arena, where handlers change it in place. It is packed again when that arena is full, when it
//! may have grown by half or beyond its limit, and when it has had no message between two cuts.

use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::heap::Excess;
use ringhold_actor::message::{Header, Reason};
use ringhold_actor::outbox::RunFlags;
use ringhold_actor::registry::{Run, RunResult, STATE_BYTES_MAX};

use super::Worker;
use super::packed::Limits;
use crate::cpu::table::Slot;
use crate::cpu::table::blocks::{Handle, Held, Opened};

/// A state is opened if it packs to more than this.
const CLOSED_BYTES_MAX: u32 = 2 << 10;
/// A worker opens no further actor while its open ones take this much.
const OPENED_BYTES_MAX: usize = 128 << 20;

impl Worker {
    /// Like [`Worker::call`], for a type whose state grows.
    #[inline(never)]
    pub(super) fn call_growing(&mut self, run: Run, flags: RunFlags, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: the slot holds an actor whose type packs.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let (id, number, type_index, is_new) = (held.id(), held.handled, held.type_index as usize, handle.is_new());
        if !handle.is_open() && handle.packed_bytes > CLOSED_BYTES_MAX {
            self.open(slot);
        }
        let of = &self.registry.types()[type_index];
        // SAFETY: as above.
        let (state, is_open) = match unsafe { Handle::of(slot) }.held(of) {
            Held::Open(_) => (Ok(self.outbox.begin_in(&mut self.table.blocks.use_opened(id).arena)), true),
            Held::Packed(packed) => (self.outbox.begin_in_scratch(&of.packing, packed), false),
        };
        self.outbox.begin(flags | RunFlags::UNDOABLE);
        let Ok(state) = state else {
            self.refuse_growth(slot, at, Reason::OutOfMemory);
            return self.end_growing(slot, is_new);
        };
        // SAFETY: this is the actor's state, and the handler checks the message.
        let ran = unsafe { run(state, at, number, &mut self.outbox) };
        let is_stopped = ran == RunResult::DONE && self.outbox.done.any(RunFlags::STOPPED);
        if is_stopped || is_open && (ran != RunResult::DONE || self.stays_open(slot)) {
            self.finish(slot, at, ran);
            return self.outbox.heap.end();
        }
        // Even a fault can change the state: a new actor takes its key, and the message's timers are marked.
        match self.pack_and_keep(slot, state, Limits::Apply) {
            Err(reason) if ran == RunResult::DONE => {
                if is_open {
                    // SAFETY: the journal has begun with this run, and the arena is still the actor's.
                    unsafe { self.outbox.undo_state() };
                    // Without memory for a block, the actor stays open.
                    let _ = self.pack_and_keep(slot, state, Limits::Ignore);
                }
                self.refuse_growth(slot, at, reason);
            }
            _ => self.finish(slot, at, ran),
        }
        self.end_growing(slot, is_new);
    }

    /// Frees the run's memory, and a new actor that has got no block.
    #[inline(always)]
    fn end_growing(&mut self, slot: NonNull<Slot>, was_new: bool) {
        self.outbox.heap.end();
        // SAFETY: the actor has not stopped.
        if was_new && unsafe { Handle::of(slot) }.is_new() {
            self.free(slot);
        }
    }

    #[inline(always)]
    fn pack_and_keep(&mut self, slot: NonNull<Slot>, state: *mut u8, limits: Limits) -> Result<(), Reason> {
        // SAFETY: the caller got the slot from the table, and a handler leaves a valid state.
        let packed = unsafe { self.scratch.try_pack(&self.registry.types()[slot.as_ref().type_index as usize], state) };
        packed.map_err(|_| Excess::State.reason())?;
        self.keep(slot, limits)
    }

    /// Keeps the result of a run in the actor's arena, unless it must be packed.
    fn stays_open(&mut self, slot: NonNull<Slot>) -> bool {
        // SAFETY: the caller got the slot from the table.
        let Opened { arena, plain_bytes_max, .. } = self.table.blocks.use_opened(unsafe { slot.as_ref() }.id());
        !self.outbox.has_changed_state() || self.outbox.heap.keep_in(arena, *plain_bytes_max)
    }

    /// Opens an actor, if there is room. It can then grow unnoticed, so it needs ample room in its quota.
    #[cold]
    fn open(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from the table, and its type packs.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let of = &self.registry.types()[held.type_index as usize];
        let Held::Packed(packed) = handle.held(of) else { return };
        let shares = 2 * u64::from(self.segment.shape().workers);
        let spare_bytes = &self.segment.node().spare_bytes;
        let room = self.quota_left(held.type_id, held.type_index as usize).min(spare_bytes.load(Relaxed)) / shares;
        let room = room.saturating_sub(self.table.blocks.opened_bytes() as u64);
        if self.table.blocks.opened_bytes() >= OPENED_BYTES_MAX || room < 4 * packed.len() as u64 {
            return;
        }
        let Some(arena) = self.outbox.heap.open(&of.packing, packed).ok().filter(|arena| arena.bytes() as u64 <= room)
        else {
            return;
        };
        let plain_bytes_max = STATE_BYTES_MAX.min(arena.plain_bytes() / 2 * 3);
        // SAFETY: as above.
        unsafe { self.table.blocks.open(slot, Opened { arena, plain_bytes_max, is_used: true }) };
    }
}
