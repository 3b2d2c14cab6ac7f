//! Rings of messages: in a segment, and in a process's own memory.

use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use ringhold_actor::message::Header;

use super::Segment;
use crate::segment::flit;
use crate::segment::ring::{Line, Memory, lap_of, present, publish};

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
}

/// A ring in a segment.
pub struct SegmentRing {
    pub(super) slots: Slots,
    pub(super) consumed: NonNull<AtomicU64>,
    pub(super) flits: bool,
    pub(super) _segment: Arc<Segment>,
}

// SAFETY: as for `Segment`; the ring's ends each belong to one thread at a time.
unsafe impl Send for SegmentRing {}
// SAFETY: as above.
unsafe impl Sync for SegmentRing {}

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
        LocalRing { slots, consumed: AtomicU64::new(0), _memory: memory }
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
        f(self.slots.at(slot).cast())
    }
}
