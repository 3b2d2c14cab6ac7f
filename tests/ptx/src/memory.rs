//! The memory that a kernel accesses: private memory, device memory and host memory. In device and host memory, a store
//! may become visible late and a load may miss it.
//!
//! Addresses are process addresses, and are the same in all address spaces. A running kernel shares its memory with the
//! host, whose threads run concurrently, so every access is atomic.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::ptr::with_exposed_provenance_mut as pointer;
use std::sync::atomic::Ordering::{Release, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, AtomicU64};

use crate::machine::Random;
use crate::parse::Scope;
use crate::stale::History;

/// A range of memory that a kernel may access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub from: u64,
    pub to: u64,
    /// Whether it is host memory.
    pub is_host: bool,
}

impl Range {
    fn has(&self, at: u64, bytes: u64) -> bool {
        at >= self.from && at < self.to && bytes <= self.to - at
    }
}

/// Returns zeroed memory, and the address of `bytes` bytes in it that start at a page boundary, as they would on a GPU.
pub fn aligned(bytes: usize) -> (Vec<u128>, u64) {
    let mut memory = vec![0u128; bytes.div_ceil(16) + 4096 / 16];
    let from = (memory.as_mut_ptr().expose_provenance() as u64).next_multiple_of(4096);
    (memory, from)
}

/// The private memory of a block or a warp. It detects loads of uninitialized memory.
pub struct PrivateMemory {
    /// Only accessed through its address.
    _memory: Vec<u128>,
    range: Range,
    /// One bit for every four bytes.
    written: Vec<u64>,
}

impl PrivateMemory {
    pub fn new(bytes: usize) -> PrivateMemory {
        let (memory, from) = aligned(bytes);
        let range = Range { from, to: from + bytes.next_multiple_of(16).max(16) as u64, is_host: false };
        PrivateMemory { range, written: vec![0; bytes.div_ceil(256) + 1], _memory: memory }
    }

    pub fn address(&self) -> u64 {
        self.range.from
    }

    pub fn has(&self, at: u64, bytes: u64) -> bool {
        self.range.has(at, bytes)
    }

    fn bits(&self, at: u64, bytes: u64) -> (usize, u64) {
        let word = (at - self.address()) / 4;
        ((word / 64) as usize, ((1 << bytes.div_ceil(4)) - 1) << (word % 64))
    }

    pub fn note_store(&mut self, at: u64, bytes: u64) {
        let (word, bits) = self.bits(at, bytes);
        self.written[word] |= bits;
    }

    /// Returns whether any of these bytes was ever written. One byte is enough, because structs are copied with their
    /// padding.
    pub fn was_stored(&self, at: u64, bytes: u64) -> bool {
        let (word, bits) = self.bits(at, bytes);
        self.written[word] & bits != 0
    }
}

/// A store that some threads do not see yet.
#[derive(Clone, Copy, Debug)]
struct Store {
    at: u64,
    bytes: u64,
    value: u128,
    is_host: bool,
    block: u32,
    /// The threads of the block that see the store: `threads` of this warp, or all threads.
    warp: u32,
    threads: u32,
    all: bool,
}

impl Store {
    fn is_seen_by(&self, (warp, warp_lane): (u32, u32)) -> bool {
        self.all || self.warp == warp && self.threads >> warp_lane & 1 == 1
    }

    fn meets(&self, at: u64, bytes: u64) -> bool {
        self.at < at + bytes && at < self.at + self.bytes
    }

    /// Returns the loaded value as a thread that sees this store observes it.
    fn over(&self, value: u128, at: u64, bytes: u64) -> u128 {
        overlay((at, bytes, value), (self.at, self.bytes, self.value))
    }
}

/// Returns a value after applying a store that may overlap it. Both are given as address, size and bytes.
pub fn overlay((at, bytes, value): (u64, u64, u128), (store_at, store_bytes, stored): (u64, u64, u128)) -> u128 {
    let (from, to) = (at.max(store_at), (at + bytes).min(store_at + store_bytes));
    if from >= to {
        return value;
    }
    let ones = (u128::MAX >> (128 - 8 * (to - from))) << (8 * (from - at));
    let own = if store_at >= at { stored << (8 * (store_at - at)) } else { stored >> (8 * (at - store_at)) };
    value & !ones | own & ones
}

/// A map with numbers as keys. It is looked up at every access, so its hash is one multiplication.
pub type ByNumber<T> = HashMap<u64, T, BuildHasherDefault<Spread>>;

#[derive(Default)]
pub struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}

/// Stores of one block's threads that other blocks do not see yet.
pub struct PendingStores {
    block: u32,
    stores: Vec<Store>,
}

/// The maximum number of pending stores.
const LATE_MAX: usize = 48;

impl PendingStores {
    pub fn new(block: u32) -> PendingStores {
        PendingStores { block, stores: Vec::new() }
    }

    /// Records a block barrier: each thread now sees the stores of all others in the block.
    pub fn met(&mut self) {
        self.stores.iter_mut().for_each(|store| store.all = true);
    }

    /// Records a barrier between these threads of a warp.
    pub fn met_in_warp(&mut self, warp: u32, members: u32) {
        let seen = self.stores.iter_mut().filter(|store| store.warp == warp && store.threads & members != 0);
        seen.for_each(|store| store.threads |= members);
    }

    /// Removes and returns the stores that are due, preceded by any earlier stores to the same location, so that all
    /// threads agree on their order.
    fn take(&mut self, is_due: impl Fn(&Store) -> bool) -> Vec<Store> {
        let mut due = vec![false; self.stores.len()];
        for at in (0..self.stores.len()).rev() {
            let store = self.stores[at];
            let before_due = || {
                (at + 1..self.stores.len()).any(|later| due[later] && self.stores[later].meets(store.at, store.bytes))
            };
            due[at] = is_due(&store) || before_due();
        }
        let mut at = 0;
        let mut taken = Vec::new();
        self.stores.retain(|store| {
            if due[at] {
                taken.push(*store);
            }
            at += 1;
            !due[at - 1]
        });
        taken
    }
}

/// A load from the memory that all blocks share.
#[derive(Clone, Copy)]
pub struct Load {
    pub at: u64,
    pub bytes: u64,
    pub is_host: bool,
    pub acquires: bool,
}

/// The memory that all blocks share.
pub struct Shared {
    ranges: Vec<Range>,
    /// Whether stores become visible late.
    pub is_late: bool,
    /// Stores to host memory that the device sees and the host does not.
    to_host: Vec<Store>,
    history: History,
    /// For each thread of the grid, the last store in the history that it cannot miss.
    floors: Vec<u64>,
    block_threads: u32,
}

impl Shared {
    pub fn new(ranges: Vec<Range>, is_late: bool, (blocks, block_threads): (u32, u32)) -> Shared {
        let floors = vec![0; (blocks * block_threads) as usize];
        Shared { ranges, is_late, to_host: Vec::new(), history: History::default(), floors, block_threads }
    }

    /// Lets a thread of the grid see all stores that have become visible so far.
    pub fn catch_up(&mut self, thread: u32) {
        self.floors[thread as usize] = self.history.present();
    }

    /// Records a barrier of these threads of the grid.
    pub fn meet(&mut self, threads: impl Iterator<Item = usize> + Clone) {
        let highest = threads.clone().map(|thread| self.floors[thread]).max().unwrap_or(0);
        threads.for_each(|thread| self.floors[thread] = highest);
    }

    /// Returns whether this is host memory, or `None` if the kernel was not given it.
    pub fn find(&self, at: u64, bytes: u64) -> Option<bool> {
        self.ranges.iter().find(|range| range.has(at, bytes)).map(|range| range.is_host)
    }

    /// Returns the offset of an address in device memory, as if the ranges were at fixed addresses. Returns `None` for
    /// other memory.
    pub fn offset_in_device(&self, at: u64) -> Option<u64> {
        let (index, range) = self.ranges.iter().enumerate().find(|(_, range)| range.has(at, 1))?;
        (!range.is_host).then(|| ((index as u64) << 40) + at - range.from)
    }

    /// # Safety
    /// `find` must have found the memory, and the address must be aligned.
    pub unsafe fn load(&mut self, late: &PendingStores, who: (u32, u32), load: Load, random: &mut Random) -> u128 {
        let Load { at, bytes, is_host, acquires } = load;
        // SAFETY: the caller guarantees it.
        let mut value = unsafe { read(at, bytes) };
        if is_host {
            value = self.to_host.iter().fold(value, |value, store| store.over(value, at, bytes));
        } else {
            let floor = &mut self.floors[(late.block * self.block_threads + who.0 + who.1) as usize];
            let store;
            (value, store) = self.history.load(late.block, *floor, (at, bytes, value), || random.below(2) == 0);
            if acquires {
                *floor = store.max(*floor);
            }
        }
        late.stores
            .iter()
            .filter(|store| store.is_seen_by(who))
            .fold(value, |value, store| store.over(value, at, bytes))
    }

    /// # Safety
    /// `find` must have found the memory, and the address must be aligned.
    pub unsafe fn store(
        &mut self,
        late: &mut PendingStores,
        (warp, warp_lane): (u32, u32),
        at: u64,
        bytes: u64,
        value: u128,
        is_host: bool,
    ) {
        if !self.is_late {
            // SAFETY: the caller guarantees it.
            return unsafe { write(at, bytes, value) };
        }
        late.stores.push(Store {
            at,
            bytes,
            value,
            is_host,
            block: late.block,
            warp,
            threads: 1 << warp_lane,
            all: false,
        });
        if late.stores.len() > LATE_MAX {
            let first = late.stores[0];
            let gone = late.take(|store| store.at == first.at);
            self.show(gone, Scope::System);
        }
    }

    /// Updates a value atomically for all threads. The stores to this location that this thread has seen take effect
    /// first.
    ///
    /// # Safety
    /// `find` must have found the memory, and the address must be aligned.
    pub unsafe fn change(
        &mut self,
        late: &mut PendingStores,
        who: (u32, u32),
        at: u64,
        bytes: u64,
        f: impl Fn(u64) -> u64,
    ) -> u64 {
        if self.is_late {
            let seen = late.take(|store| store.is_seen_by(who) && store.meets(at, bytes));
            self.show(seen, Scope::System);
            if self.to_host.iter().any(|store| store.meets(at, bytes)) {
                self.show_host();
            }
        }
        // SAFETY: the caller guarantees it.
        let old = unsafe { change(at, bytes, f) };
        if self.is_late && self.find(at, bytes) == Some(false) {
            self.history.replace(late.block, at, bytes, old.into());
        }
        old
    }

    /// Orders the stores that a thread has seen before its next operations, for the observers in `scope`.
    pub fn release(&mut self, late: &mut PendingStores, who: (u32, u32), scope: Scope) {
        if !self.is_late {
            return;
        }
        if scope == Scope::Block {
            return late.stores.iter_mut().filter(|store| store.is_seen_by(who)).for_each(|store| store.all = true);
        }
        let seen = late.take(|store| store.is_seen_by(who));
        self.show(seen, scope);
        if scope == Scope::System {
            self.show_host();
        }
    }

    /// Makes some stores visible. `random` selects which.
    pub fn settle(&mut self, late: &mut PendingStores, random: u64) {
        if !late.stores.is_empty() && random.is_multiple_of(3) {
            let gone = late.take(|store| random >> (8 + store.at % 4096 / 16 % 56) & 1 == 1);
            self.show(gone, if random & 8 == 0 { Scope::Device } else { Scope::System });
        }
        if !self.to_host.is_empty() && random & 0xf0 == 0 {
            self.show_host();
        }
    }

    /// Makes all stores visible everywhere, once the kernel has exited.
    pub fn show_all(&mut self, late: &mut PendingStores) {
        let all = late.take(|_| true);
        self.show(all, Scope::System);
        self.show_host();
    }

    fn show(&mut self, stores: Vec<Store>, scope: Scope) {
        for store in stores {
            if store.is_host && scope == Scope::Device {
                self.to_host.push(store);
                continue;
            }
            if store.is_host {
                self.show_host();
            } else {
                // SAFETY: as below.
                self.history.replace(store.block, store.at, store.bytes, unsafe { read(store.at, store.bytes) });
            }
            // SAFETY: `find` found the address at the time of the store, and the ranges are valid for as long as the
            // machine exists.
            unsafe { write(store.at, store.bytes, store.value) };
        }
    }

    fn show_host(&mut self) {
        for store in std::mem::take(&mut self.to_host) {
            // SAFETY: as above.
            unsafe { write(store.at, store.bytes, store.value) };
        }
    }
}

/// # Safety
/// The address must be aligned and valid for `bytes` bytes, which is 1, 2, 4, 8 or 16.
pub unsafe fn read(at: u64, bytes: u64) -> u128 {
    let to = at as usize;
    // SAFETY: the caller guarantees it. Other threads may write it concurrently.
    unsafe {
        match bytes {
            1 => (*pointer::<AtomicU8>(to)).load(SeqCst).into(),
            2 => (*pointer::<AtomicU16>(to)).load(SeqCst).into(),
            4 => (*pointer::<AtomicU32>(to)).load(SeqCst).into(),
            8 => (*pointer::<AtomicU64>(to)).load(SeqCst).into(),
            _ => flit::load(at),
        }
    }
}

/// # Safety
/// As for [`read`].
pub unsafe fn write(at: u64, bytes: u64, value: u128) {
    let to = at as usize;
    // SAFETY: the caller guarantees it. Other threads may read it concurrently.
    unsafe {
        match bytes {
            1 => (*pointer::<AtomicU8>(to)).store(value as u8, Release),
            2 => (*pointer::<AtomicU16>(to)).store(value as u16, Release),
            4 => (*pointer::<AtomicU32>(to)).store(value as u32, Release),
            8 => (*pointer::<AtomicU64>(to)).store(value as u64, Release),
            _ => flit::store(at, value),
        }
    }
}

/// Updates a value atomically, and returns the previous one.
///
/// # Safety
/// As for [`read`], with 4 or 8 bytes.
pub unsafe fn change(at: u64, bytes: u64, f: impl Fn(u64) -> u64) -> u64 {
    let to = at as usize;
    // SAFETY: the caller guarantees it.
    unsafe {
        match bytes {
            4 => (*pointer::<AtomicU32>(to))
                .try_update(SeqCst, SeqCst, |old| Some(f(old.into()) as u32))
                .unwrap_or_default()
                .into(),
            _ => (*pointer::<AtomicU64>(to)).try_update(SeqCst, SeqCst, |old| Some(f(old))).unwrap_or_default(),
        }
    }
}

/// Single accesses of 16 bytes, as GPUs make them. Processors with AVX perform an aligned `movdqa` as one access. It is written in
/// assembly, because the compiler may split even a volatile access in two.
#[cfg(target_arch = "x86_64")]
mod flit {
    use std::arch::asm;
    use std::arch::x86_64::__m128i;
    use std::mem::transmute;

    /// # Safety
    /// The address must be aligned and valid for 16 bytes.
    pub unsafe fn load(at: u64) -> u128 {
        let flit;
        // SAFETY: the caller guarantees it.
        unsafe {
            asm!("movdqa {}, [{}]", out(xmm_reg) flit, in(reg) at, options(nostack, preserves_flags));
            transmute::<__m128i, u128>(flit)
        }
    }

    /// # Safety
    /// As for [`load`].
    pub unsafe fn store(at: u64, value: u128) {
        // SAFETY: the caller guarantees it.
        unsafe {
            let flit = transmute::<u128, __m128i>(value);
            asm!("movdqa [{}], {}", in(reg) at, in(xmm_reg) flit, options(nostack, preserves_flags));
        }
    }
}

/// Accesses of 16 bytes in two halves. The half with a flit's lap is stored last and loaded first, so a flit still proves its own
/// arrival.
#[cfg(not(target_arch = "x86_64"))]
mod flit {
    /// # Safety
    /// The address must be aligned and valid for 16 bytes.
    pub unsafe fn load(at: u64) -> u128 {
        // SAFETY: the caller guarantees it.
        unsafe { super::read(at + 8, 8) << 64 | super::read(at, 8) }
    }

    /// # Safety
    /// As for [`load`].
    pub unsafe fn store(at: u64, value: u128) {
        // SAFETY: the caller guarantees it.
        unsafe {
            super::write(at, 8, value);
            super::write(at + 8, 8, value >> 64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_that_sees_the_lap_of_a_flit_sees_its_bytes() {
        const LAPS: u128 = 5_000_000;
        let (_memory, at) = aligned(16);
        std::thread::scope(|scope| {
            scope.spawn(|| (1..=LAPS).for_each(|lap| unsafe { write(at, 16, lap << 96 | lap) }));
            loop {
                let flit = unsafe { read(at, 16) };
                let (lap, bytes) = (flit >> 96, u128::from(flit as u64));
                assert!(bytes >= lap, "lap {lap} has the bytes of lap {bytes}");
                if lap == LAPS {
                    break;
                }
            }
        });
    }
}
