//! The [services](crate::untyped) for growing texts and collections.
//!
//! One that can fail returns a [`RunResult`] without a line. A *text* is an address and a capacity: that of a `Text`, or zero for a
//! `String`.

use std::ptr::NonNull;
use std::slice::from_raw_parts;

use super::buffer::{self, Buffer};
use super::{Excess, Heap, Plan, keyed};
use crate::handler::journal::Journal;
use crate::id::{TypeId, unpadded};
use crate::message::{Header, PLAIN_BYTES_MAX, VALUE_BYTES_MAX};
use crate::outbox::Outbox;
use crate::registry::{ActorType, Run, RunResult};
use crate::schema::growing::Handle;
use crate::schema::packed::payload::Codec;
use crate::schema::packed::plan::{Growing, Step};
use crate::untyped::{Layout, run_guarded};

/// The result of a search that finds nothing.
const NOT_FOUND: u64 = u32::MAX as u64;

impl Layout {
    #[inline(always)]
    fn collection(&self, plan: usize) -> &Growing {
        let Plan(steps) = &self.plans[plan];
        let [Step::Growing(of)] = &steps[..] else { unreachable!("the plan is that of a collection") };
        of
    }
}

impl Outbox {
    #[inline(always)]
    fn heap_and_journal(&mut self) -> (&mut Heap, &mut Journal) {
        (&mut self.heap, self.journal.as_mut().expect("the journal has begun"))
    }

    /// Calls `deliver` with an outgoing value of the actor type `of`, packed if the layout `grows`.
    ///
    /// # Safety
    /// The value is valid, and its handles refer to the heap.
    #[inline(always)]
    pub(crate) unsafe fn with_packed(
        &mut self,
        (of, codec, grows): (TypeId, fn(&ActorType) -> &Codec, bool),
        value: &[u8],
        deliver: impl FnOnce(&mut Outbox, &[u8]),
    ) -> RunResult {
        if !grows {
            deliver(self, value);
            return RunResult::DONE;
        }
        let mut packed = std::mem::take(&mut self.heap.packed);
        let codec = codec(self.registry().get(of).expect("the types of a file are registered together"));
        // SAFETY: the caller's.
        if unsafe { codec.pack_from_heap(value, &mut packed) }.is_err() || packed.len() > VALUE_BYTES_MAX {
            return RunResult::excess(Excess::Output);
        }
        // A longer one is charged like any other.
        if packed.len() <= PLAIN_BYTES_MAX {
            self.charge(packed.len());
        }
        deliver(self, &packed);
        self.heap.packed = packed;
        RunResult::DONE
    }
}

#[inline(always)]
fn result(of: Result<(), Excess>) -> RunResult {
    of.map_or_else(RunResult::excess, |()| RunResult::DONE)
}

#[inline(always)]
unsafe fn text<'a>(at: *const u8, capacity: usize) -> &'a [u8] {
    // SAFETY: see the module.
    unsafe {
        if capacity == 0 { buffer::text(at.cast::<Handle>().read()) } else { unpadded(from_raw_parts(at, capacity)) }
    }
}

/// Like [`run_guarded`], for a handler that uses the heap. If the layout of its messages grows, this one must be packed.
pub unsafe extern "C" fn run(
    state: *mut u8,
    message: NonNull<Header>,
    number: u64,
    outbox: &mut Outbox,
    of: &Layout,
    handler: Run,
) -> RunResult {
    // The worker begins and ends the runs on a state that grows.
    if !of.state_grows {
        outbox.heap.begin_without_state();
        outbox.journal.get_or_insert_default().begin(state.expose_provenance(), of.state_bytes);
    }
    // SAFETY: the arguments are those of `Run`, for this type.
    let ran = unsafe {
        let plain = if of.messages_grow {
            let (registry, heap) = outbox.registry_and_heap();
            let codec = &registry.get(of.type_id).expect("a running type is registered").messages;
            heap.load_message(codec, of.payload_bytes, message)
        } else {
            Ok(message)
        };
        plain.map_or_else(|failed| failed, |plain| run_guarded(state, plain, number, outbox, of, handler))
    };
    if !of.state_grows {
        outbox.heap.end();
    }
    ran
}

pub unsafe extern "C" fn undo(outbox: &mut Outbox) {
    // SAFETY: see the module.
    unsafe { outbox.undo_state() }
}

pub extern "C" fn release(outbox: &mut Outbox, used: usize) {
    outbox.heap.release(used);
}

pub unsafe extern "C" fn copy(outbox: &mut Outbox, of: &Layout, plan: usize, value: *mut u8) -> RunResult {
    // SAFETY: see the module.
    result(unsafe { outbox.heap.copy(&of.plans[plan].0, value) })
}

pub unsafe extern "C" fn insert(
    outbox: &mut Outbox,
    of: &Layout,
    plan: usize,
    list: &mut Handle,
    at: usize,
) -> RunResult {
    let (heap, journal) = outbox.heap_and_journal();
    // SAFETY: see the module.
    result(unsafe { heap.insert(of.collection(plan), list, at, journal) })
}

pub unsafe extern "C" fn add(
    outbox: &mut Outbox,
    of: &Layout,
    plan: usize,
    to: &mut Handle,
    key: *const u8,
) -> RunResult {
    let (heap, journal) = outbox.heap_and_journal();
    // SAFETY: see the module.
    result(unsafe { heap.add(of.collection(plan), to, key, journal) })
}

pub unsafe extern "C" fn remove(outbox: &mut Outbox, of: &Layout, plan: usize, from: &mut Handle, slot: usize) {
    // SAFETY: see the module.
    unsafe { buffer::remove(of.collection(plan), from, slot, outbox.heap_and_journal().1) }
}

pub unsafe extern "C" fn find(of: &Layout, plan: usize, within: &Handle, key: *const u8) -> u64 {
    let of = of.collection(plan);
    // SAFETY: see the module.
    unsafe { keyed::find(of, Buffer::new(of, *within), key) }.map_or(NOT_FOUND, |slot| slot as u64)
}

pub unsafe extern "C" fn slot_at(of: &Layout, plan: usize, within: &Handle, position: usize) -> u64 {
    // SAFETY: see the module.
    unsafe { keyed::slot_at(Buffer::new(of.collection(plan), *within), position) as u64 }
}

pub unsafe extern "C" fn position_of(of: &Layout, plan: usize, within: &Handle, slot: usize) -> u64 {
    // SAFETY: see the module.
    unsafe { keyed::position_of(Buffer::new(of.collection(plan), *within), slot) as u64 }
}

/// Returns the number of characters that begin before a position.
pub unsafe extern "C" fn characters(of: &Handle, end: usize) -> u64 {
    // SAFETY: see the module.
    let bytes = unsafe { &buffer::text(*of)[..end] };
    // Counts in one byte are vectorized best.
    let count = |part: &[u8]| part.iter().map(|byte| u8::from(byte >> 6 != 2)).fold(0, u8::wrapping_add);
    bytes.chunks(128).map(|part| u64::from(count(part))).sum()
}

pub unsafe extern "C" fn append(outbox: &mut Outbox, to: &mut Handle, more: *const u8, capacity: usize) -> RunResult {
    let (heap, journal) = outbox.heap_and_journal();
    // SAFETY: see the module.
    result(unsafe { heap.append(to, text(more, capacity), journal) })
}

/// Returns -1, 0 or 1.
pub unsafe extern "C" fn compare(a: *const u8, a_capacity: usize, b: *const u8, b_capacity: usize) -> i64 {
    // SAFETY: see the module.
    unsafe { text(a, a_capacity).cmp(text(b, b_capacity)) as i64 }
}

/// Returns the position of a text in another.
pub unsafe extern "C" fn search(within: *const u8, capacity: usize, wanted: *const u8, wanted_capacity: usize) -> u64 {
    // SAFETY: see the module.
    let found = unsafe { memchr::memmem::find(text(within, capacity), text(wanted, wanted_capacity)) };
    found.map_or(NOT_FOUND, |at| at as u64)
}
