//! Rings of messages: in a segment, and in a process's own memory.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{NonNull, with_exposed_provenance_mut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use ringhold_actor::message::{HEADER_BYTES, Header};

use ringhold_actor::queue::long_bytes;

use super::Segment;
use crate::segment::flit;
use crate::segment::long::{self, Occupied};
use crate::segment::ring::{Line, Memory, lap_of, present, publish};

/// Further long messages wait with their senders while an inbox has this much of them.
const INBOX_LONG_BYTES_MAX: usize = 16 << 20;

/// Raw slots in memory.
pub(super) struct Slots {
    pub base: NonNull<u8>,
    pub capacity: u64,
    pub slot_bytes: usize,
}

impl Slots {
    #[inline(always)]
    fn at(&self, slot: u64) -> NonNull<u8> {
        debug_assert!(slot < self.capacity);
        // SAFETY: callers mask the slot by the capacity.
        unsafe { self.base.add(slot as usize * self.slot_bytes) }
    }

    #[inline(always)]
    fn lap(&self, slot: u64) -> &AtomicU32 {
        // SAFETY: a slot starts with its lap word, which both sides touch only as an atomic.
        unsafe { self.at(slot).cast().as_ref() }
    }

    /// Returns whether a payload exceeds a slot without flits.
    #[inline(always)]
    fn is_long(&self, payload_bytes: usize) -> bool {
        HEADER_BYTES + payload_bytes > self.slot_bytes
    }

    /// Returns the place of the message in a slot that the caller has exclusive access to, if the message is long.
    #[inline(always)]
    fn long_place(&self, slot: u64) -> Option<usize> {
        let at = self.at(slot).cast::<Header>();
        // SAFETY: a slot is initialised, and has room for a header and a place.
        unsafe { self.is_long(Header::len_at(at)).then(|| long::place_in(at).read()) }
    }
}

/// A ring in a segment.
pub struct SegmentRing {
    pub(super) slots: Slots,
    pub(super) consumed: NonNull<AtomicU64>,
    pub(super) flits: bool,
    /// The ring of bytes for [long] messages. A ring with flits has none.
    pub(super) long: NonNull<u8>,
    pub(super) long_bytes: usize,
    /// Exists once this end has written a long message.
    pub(super) occupied: Option<Occupied>,
    pub(super) _segment: Arc<Segment>,
}

// SAFETY: as for `Segment`; the ring's ends each belong to one thread at a time.
unsafe impl Send for SegmentRing {}
// SAFETY: as above.
unsafe impl Sync for SegmentRing {}

impl SegmentRing {
    #[inline(never)]
    fn publish_long(&mut self, index: u64, header: &Header, payload: &[u8]) -> bool {
        // Pairs with the release store in `Consumer::publish`: its reads of the bytes are done.
        let consumed = self.consumed().load(Ordering::Acquire);
        let slots = &self.slots;
        let occupied = self.occupied.get_or_insert_with(|| {
            // An earlier writer may have left messages.
            let mut occupied = Occupied::default();
            for number in consumed..index {
                let slot = number & (slots.capacity - 1);
                if let Some(offset) = slots.long_place(slot) {
                    // SAFETY: the slot holds a header, which no reader changes.
                    occupied.push(number, offset..offset + long::room(unsafe { slots.at(slot).cast().as_ref() }));
                }
            }
            occupied
        });
        let Some(offset) = occupied.find(consumed, long::room(header), self.long_bytes) else { return false };
        occupied.push(index, offset..offset + long::room(header));
        // SAFETY: these bytes lie within the ring, and no unconsumed message has them.
        unsafe { long::write(self.long.add(offset).cast(), header, payload) };
        publish(self, index, header, &offset.to_ne_bytes());
        true
    }
}

impl Memory for SegmentRing {
    #[inline(always)]
    fn capacity(&self) -> u64 {
        self.slots.capacity
    }

    #[inline(always)]
    fn lap(&self, slot: u64) -> &AtomicU32 {
        self.slots.lap(slot)
    }

    #[inline(always)]
    fn consumed(&self) -> &AtomicU64 {
        // SAFETY: the word is in the segment, which this ring keeps mapped.
        unsafe { self.consumed.as_ref() }
    }

    #[inline(always)]
    fn with<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R {
        if !self.flits
            && let Some(offset) = self.slots.long_place(slot)
        {
            // SAFETY: the remainder lies within the ring of bytes.
            return f(unsafe { self.long.add(offset & (self.long_bytes - 1)) }.cast());
        }
        self.with_slot(slot, f)
    }

    #[inline(always)]
    fn try_publish(&mut self, index: u64, header: &Header, payload: &[u8]) -> bool {
        if !self.flits && self.slots.is_long(payload.len()) {
            return self.publish_long(index, header, payload);
        }
        self.publish(index, header, payload);
        true
    }

    #[inline(always)]
    fn with_slot<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R {
        if self.flits {
            // SAFETY: the caller has found the message present, and its writer does not touch it until it is consumed.
            return unsafe { flit::with(self.slots.at(slot), f) };
        }
        f(self.slots.at(slot).cast())
    }

    #[inline(always)]
    fn publish(&self, index: u64, header: &Header, payload: &[u8]) {
        if self.flits {
            let (slot, lap) = (self.slots.at(index & (self.capacity() - 1)), lap_of(index, self.capacity()));
            // SAFETY: the writer owns the slot until it is published. Slots are aligned, and larger than any message.
            return unsafe { flit::write(slot, lap, header, payload) };
        }
        publish(self, index, header, payload);
    }

    #[inline(always)]
    fn present(&self, index: u64) -> bool {
        if self.flits {
            let (slot, lap) = (self.slots.at(index & (self.capacity() - 1)), lap_of(index, self.capacity()));
            // SAFETY: slots are `slot_bytes` long, and aligned to at least 64 bytes.
            return unsafe { flit::present(slot, self.slots.slot_bytes, lap) };
        }
        present(self, index)
    }
}

/// A ring in a process's own memory. It backs a worker's inbox for its siblings.
pub struct LocalRing {
    slots: Slots,
    consumed: AtomicU64,
    /// Whether any [long] message has been written. The slot of one owns its allocation, until that is released.
    has_long: AtomicBool,
    /// The size of the unreleased messages that exceed even the chunks of a queue.
    long_bytes: AtomicUsize,
    _memory: Vec<Line<[u64; 16]>>,
}

// SAFETY: slots are touched as the ring protocol says, by one thread at a time.
unsafe impl Send for LocalRing {}
// SAFETY: as above.
unsafe impl Sync for LocalRing {}

impl LocalRing {
    /// Allocates a ring with zeroed slots.
    pub fn new(slots: u32, slot_bytes: u32) -> LocalRing {
        let bytes = slots as usize * slot_bytes as usize;
        let mut memory: Vec<Line<[u64; 16]>> = Vec::new();
        memory.resize_with(bytes.div_ceil(128), Line::default);
        let base = NonNull::new(memory.as_mut_ptr().cast()).expect("a vector's pointer is not null");
        let slots = Slots { base, capacity: slots as u64, slot_bytes: slot_bytes as usize };
        LocalRing {
            slots,
            consumed: AtomicU64::new(0),
            has_long: AtomicBool::new(false),
            long_bytes: AtomicUsize::new(0),
            _memory: memory,
        }
    }

    #[inline(never)]
    fn publish_long(&self, index: u64, header: &Header, payload: &[u8]) {
        // Relaxed: a reader that sees the message's lap also sees the flag.
        if !self.has_long.load(Ordering::Relaxed) {
            self.has_long.store(true, Ordering::Relaxed);
        }
        if let bytes @ 1.. = long_bytes(payload.len()) {
            self.long_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        let layout = layout_of(header);
        // SAFETY: the layout is not empty, and has room for the message.
        let whole = unsafe {
            let whole = NonNull::new(alloc(layout)).unwrap_or_else(|| handle_alloc_error(layout)).cast();
            long::write(whole, header, payload);
            whole
        };
        publish(self, index, header, &whole.expose_provenance().get().to_ne_bytes());
    }
}

fn layout_of(header: &Header) -> Layout {
    Layout::from_size_align(long::room(header), align_of::<Header>()).expect("a message is small")
}

impl Drop for LocalRing {
    fn drop(&mut self) {
        for slot in (0..self.capacity()).take_while(|_| self.needs_release()) {
            self.release(slot);
        }
    }
}

impl Memory for LocalRing {
    #[inline(always)]
    fn capacity(&self) -> u64 {
        self.slots.capacity
    }

    #[inline(always)]
    fn lap(&self, slot: u64) -> &AtomicU32 {
        self.slots.lap(slot)
    }

    #[inline(always)]
    fn consumed(&self) -> &AtomicU64 {
        &self.consumed
    }

    #[inline(always)]
    fn with<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R {
        let whole = self.slots.long_place(slot).and_then(|address| NonNull::new(with_exposed_provenance_mut(address)));
        f(whole.unwrap_or(self.slots.at(slot).cast()))
    }

    #[inline(always)]
    fn with_slot<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R {
        f(self.slots.at(slot).cast())
    }

    #[inline(always)]
    fn publish(&self, index: u64, header: &Header, payload: &[u8]) {
        if self.slots.is_long(payload.len()) {
            return self.publish_long(index, header, payload);
        }
        publish(self, index, header, payload);
    }

    #[inline(always)]
    fn needs_release(&self) -> bool {
        self.has_long.load(Ordering::Relaxed)
    }

    fn is_crowded(&self) -> bool {
        self.long_bytes.load(Ordering::Relaxed) >= INBOX_LONG_BYTES_MAX
    }

    fn release(&self, slot: u64) {
        let Some(address @ 1..) = self.slots.long_place(slot) else { return };
        let at = self.slots.at(slot).cast::<Header>();
        // SAFETY: the caller has exclusive access to the slot, which owns the allocation until its place is zero.
        unsafe {
            if let bytes @ 1.. = long_bytes(at.as_ref().len()) {
                self.long_bytes.fetch_sub(bytes, Ordering::Relaxed);
            }
            dealloc(with_exposed_provenance_mut(address), layout_of(at.as_ref()));
            long::place_in(at).write(0);
        }
    }
}
