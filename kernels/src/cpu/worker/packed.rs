//! Runs messages for actors whose states rest packed.
//!
//! A worker unpacks the state into its [scratch](super::scratch), calls the handler, and packs the result into the actor's
//! [block](crate::cpu::table::blocks). If that needs more memory than the tenant's quota or the node allows, the run is undone like
//! one that has faulted.
//!
//! Two kinds of actors are *open* instead, and run in place. A *dense* one fills half of its layout. A *cached* one has had several
//! messages since the last cut, and is packed again after the next. An actor is charged for its size when it was last packed, so
//! the cache never causes a refusal. A cached actor can grow unnoticed, so it needs ample room in its quota.

use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::cause::Site;
use ringhold_actor::heap::Excess;
use ringhold_actor::message::{Header, Reason};
use ringhold_actor::outbox::RunFlags;
use ringhold_actor::queue::parts;
use ringhold_actor::registry::{Run, RunResult};
use ringhold_actor::schema::packed::Stored;
use ringhold_actor::timer;

use super::Worker;
use super::cut::FITS_AGAIN;
use crate::cpu::table::Slot;
use crate::cpu::table::blocks::{Handle, Held, Size, is_dense, resting_bytes};

/// An actor is cached from this many messages between two cuts on. Opening and closing it costs about as much as two.
const CACHED_FROM_RUNS: u8 = 4;
/// A worker's cached actors may take this much, or half of the size of its other blocks.
const CACHE_BYTES_MIN: usize = 8 << 20;

/// Whether the limits on memory apply to a new block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Limits {
    Apply,
    /// The state was accepted earlier.
    Ignore,
}

impl Worker {
    /// Like [`Worker::call`], for a type that packs.
    #[inline(never)]
    pub(super) fn call_packed(&mut self, run: Run, flags: RunFlags, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: the slot holds an actor whose type packs.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let of = &self.registry.types()[held.type_index as usize];
        handle.runs = handle.runs.saturating_add(1);
        let is_new = handle.is_new();
        let state = match handle.held(of) {
            Held::Open(state) => return self.call_on(state, run, flags, slot, at),
            Held::Packed(packed) => self.scratch.unpack(of, packed),
        };
        self.outbox.begin(flags | RunFlags::UNDOABLE);
        // SAFETY: the scratch has this actor's state; the payload has the type's message size.
        let ran = unsafe { run(state, at, held.handled, &mut self.outbox) };
        if ran == RunResult::DONE && self.outbox.done.any(RunFlags::STOPPED) {
            return self.settle(slot, at);
        }
        // Even a fault can change the state: a new actor takes its key, and the message's timers are marked.
        // SAFETY: a handler leaves a valid state.
        unsafe { self.scratch.pack(of, state) };
        let kept = self.keep(slot, Limits::Apply);
        match kept {
            Err(reason) if ran == RunResult::DONE => self.refuse_growth(slot, at, reason),
            _ => self.finish(slot, at, ran),
        }
        if kept.is_ok() {
            self.cache_if_busy(slot);
        } else if is_new {
            self.free(slot);
        }
    }

    /// Gives a new actor a stored state.
    pub(super) fn restore_packed(&mut self, slot: NonNull<Slot>, state: Stored<'_>) -> bool {
        // SAFETY: the caller got the slot from the table.
        let of = &self.registry.types()[unsafe { slot.as_ref() }.type_index as usize];
        let is_valid = self.scratch.take(of, state);
        if is_valid {
            self.keep(slot, Limits::Ignore).expect(FITS_AGAIN);
        }
        is_valid
    }

    /// Packs the open actors that a cut has listed, unless they are dense.
    #[cold]
    pub(super) fn close_captured(&mut self) {
        while let Some(id) = self.changes.to_close.pop() {
            let Some(slot) = self.table.find(id) else { continue };
            // SAFETY: the slot came from the table just now, and the type with this id packs.
            let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
            let of = &self.registry.types()[held.type_index as usize];
            if let Held::Open(state) = handle.held(of) {
                // SAFETY: an open block is a valid state.
                unsafe { self.scratch.pack(of, state) };
                // Without memory for the smaller block, the actor stays open.
                let _ = self.keep(slot, Limits::Ignore);
            }
        }
    }

    /// Frees the block of an actor that is about to be removed.
    pub(super) fn free_block(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from the table, and its type packs.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let before = handle.charged_bytes(&self.registry.types()[held.type_index as usize]);
        self.cached_bytes -= self.bytes_in_cache(slot);
        // SAFETY: as above.
        unsafe { self.table.blocks.free(slot) };
        self.charge(slot, before, 0);
    }

    /// Makes the packed state in the scratch that of the actor. Changes nothing if it fails.
    #[inline(always)]
    pub(super) fn keep(&mut self, slot: NonNull<Slot>, limits: Limits) -> Result<(), Reason> {
        // SAFETY: the caller got the slot from the table, and its type packs.
        let (type_index, handle) = unsafe { (slot.as_ref().type_index as usize, Handle::of(slot)) };
        let packed = self.scratch.packed();
        let of = &self.registry.types()[type_index];
        if handle.has(Size::packed(packed.len())) && !is_dense(of, packed.len()) {
            handle.write(packed);
            return Ok(());
        }
        self.keep_resized(slot, limits)
    }

    fn keep_resized(&mut self, slot: NonNull<Slot>, limits: Limits) -> Result<(), Reason> {
        // SAFETY: as for `keep`.
        let (id, type_index) = unsafe { (slot.as_ref().id(), slot.as_ref().type_index as usize) };
        let of = &self.registry.types()[type_index];
        let packed_bytes = self.scratch.packed().len();
        let size = if is_dense(of, packed_bytes) { Size::open(type_index) } else { Size::packed(packed_bytes) };
        // SAFETY: as for `keep`.
        let (before, is_resized) = unsafe { (Handle::of(slot).charged_bytes(of), !Handle::of(slot).has(size)) };
        let after = resting_bytes(of, packed_bytes);
        if limits == Limits::Apply && after > before {
            if (after - before) as u64 > self.quota_left(id.type_id, type_index) {
                return Err(Reason::OverQuota);
            }
            if !self.reserve_memory(size) {
                return Err(Reason::OutOfMemory);
            }
        }
        let cached_bytes = self.bytes_in_cache(slot);
        if is_resized {
            // SAFETY: as for `keep`.
            unsafe { self.table.blocks.replace(slot, size) }.ok_or(Reason::OutOfMemory)?;
        }
        // SAFETY: as for `keep`.
        let handle = unsafe { Handle::of(slot) };
        handle.packed_bytes = packed_bytes as u32;
        match handle.held(of) {
            // SAFETY: the block is zeroed, and has room for a state.
            Held::Open(state) if is_resized => unsafe { self.scratch.unpack_to(of, state) },
            Held::Open(_) => {}
            Held::Packed(_) => handle.write(self.scratch.packed()),
        }
        self.cached_bytes -= cached_bytes;
        self.charge(slot, before, after);
        Ok(())
    }

    /// Opens an actor that gets many messages, if there is room. The scratch has its packed state.
    #[inline(always)]
    fn cache_if_busy(&mut self, slot: NonNull<Slot>) {
        // SAFETY: as for `keep`.
        let handle = unsafe { Handle::of(slot) };
        if handle.runs >= CACHED_FROM_RUNS && !handle.is_open() {
            self.cache(slot);
        }
    }

    fn cache(&mut self, slot: NonNull<Slot>) {
        // SAFETY: as for `keep`.
        let (id, type_index) = unsafe { (slot.as_ref().id(), slot.as_ref().type_index as usize) };
        let of = &self.registry.types()[type_index];
        let other_bytes = self.table.blocks.used_bytes().saturating_sub(self.cached_bytes);
        let shares = 2 * u64::from(self.segment.shape().workers);
        let has_room = self.cached_bytes < CACHE_BYTES_MIN.max(other_bytes / 2)
            && (self.cached_bytes + of.state_bytes) as u64 <= self.quota_left(id.type_id, type_index) / shares
            && self.segment.node().spare_bytes.load(Relaxed) / shares > (CACHE_BYTES_MIN + of.state_bytes) as u64;
        let size = Size::open(type_index);
        // SAFETY: as for `keep`. The new block is zeroed, and has room for a state.
        unsafe {
            if has_room
                && self.reserve_memory(size)
                && self.table.blocks.replace(slot, size).is_some()
                && let Held::Open(state) = Handle::of(slot).held(of)
            {
                self.scratch.unpack_to(of, state);
                self.cached_bytes += of.state_bytes;
            }
        }
    }

    /// Returns an actor's part of [`Worker::cached_bytes`].
    fn bytes_in_cache(&self, slot: NonNull<Slot>) -> usize {
        // SAFETY: as for `keep`.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let of = &self.registry.types()[held.type_index as usize];
        if handle.is_open() && !is_dense(of, handle.packed_bytes as usize) && !of.packing.grows() {
            of.state_bytes
        } else {
            0
        }
    }

    /// Takes the memory for a block from the node's spare memory. Returns false if there is too little.
    fn reserve_memory(&self, size: Size) -> bool {
        let bytes = self.table.blocks.missing_bytes(size) as u64;
        let spare_bytes = &self.segment.node().spare_bytes;
        bytes == 0 || spare_bytes.try_update(Relaxed, Relaxed, |spare| spare.checked_sub(bytes)).is_ok()
    }

    /// Updates the counters of an actor's type and tenant for another size of its block.
    fn charge(&self, slot: NonNull<Slot>, before: usize, after: usize) {
        // SAFETY: as for `keep`.
        let held = unsafe { slot.as_ref() };
        let change = after.wrapping_sub(before) as u64;
        let of_type = &self.segment.block_bytes(self.index)[held.type_index as usize];
        of_type.store(of_type.load(Relaxed).wrapping_add(change), Relaxed);
        if let Some(tenant) = self.other_tenant(held.type_id, held.type_index as usize) {
            self.segment.tenants().of[usize::from(tenant.0)].bytes.fetch_add(change, Relaxed);
        }
    }

    /// Undoes a run whose state has no room. The actor still has its state from before.
    #[cold]
    pub(super) fn refuse_growth(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, reason: Reason) {
        // SAFETY: as for `keep`, and for `run` in `dispatch.rs`.
        let (held, handle, (_, payload)) = unsafe { (slot.as_ref(), Handle::of(slot), parts(at)) };
        let of = &self.registry.types()[held.type_index as usize];
        if let Some(has_timer) = &of.has_timer
            && let payload = &of.messages.unpack(payload).unwrap_or_default()
            && has_timer(payload)
            && let Some(Held::Packed(packed)) = handle.block()
        {
            let mut state = Vec::new();
            of.packing.plain(Stored::Packed(packed), &mut state).expect("a block is valid");
            timer::fail_encoded(&of.schema, &mut state, payload);
            let mut marked = Vec::new();
            of.packing.pack(&state, &mut marked);
            handle.write(&marked);
        }
        let site =
            of.heap.filter(|_| reason.is_fault()).map(|of| Site { line: of.handler_line, check: Excess::State as u8 });
        self.count_fault(slot);
        self.undo_run(at, reason, site);
    }
}
