//! Former values of device memory, which a load may still return.
//!
//! All stores become visible in one order, and are numbered in that order. A load may miss the latest stores to its
//! location, except for stores that its block has made or seen, and stores up to its thread's *floor*. An acquire
//! raises the floor to the store that it reads, a fence raises it to the latest store, and a barrier raises it to the
//! highest floor of the participating threads. Shuffles and votes do not raise it.

use std::collections::VecDeque;

use crate::memory::{ByNumber, overlay};

/// How many of the latest stores a load can miss.
const REMEMBERED: usize = 2048;
/// No access crosses a multiple of this many bytes.
pub const GRANULE: u64 = 16;

struct Replaced {
    /// The number of the store that replaced this value.
    number: u64,
    at: u64,
    bytes: u64,
    value: u128,
    /// The blocks that have seen that store. Blocks that share a bit miss fewer stores than they could.
    seen_by: u64,
}

impl Replaced {
    fn meets(&self, at: u64, bytes: u64) -> bool {
        self.at < at + bytes && at < self.at + self.bytes
    }
}

#[derive(Default)]
pub struct History {
    /// The replaced values of each granule, oldest first.
    replaced: ByNumber<VecDeque<Replaced>>,
    /// The granule of each remembered store, oldest first.
    order: VecDeque<u64>,
    stores: u64,
}

impl History {
    /// Returns the number of the latest store.
    pub fn present(&self) -> u64 {
        self.stores
    }

    /// Records that a block's store has become visible, and has replaced `value`.
    pub fn replace(&mut self, block: u32, at: u64, bytes: u64, value: u128) {
        self.stores += 1;
        let replaced = Replaced { number: self.stores, at, bytes, value, seen_by: 1 << (block % 64) };
        self.replaced.entry(at / GRANULE).or_default().push_back(replaced);
        self.order.push_back(at / GRANULE);
        if self.order.len() > REMEMBERED {
            let granule = self.order.pop_front().expect("there are many");
            let values = self.replaced.get_mut(&granule).expect("each store in the order has its value");
            values.pop_front();
            if values.is_empty() {
                self.replaced.remove(&granule);
            }
        }
    }

    /// Returns the value that a load sees instead of the latest `value`, and the number of the store that it reads, or
    /// 0 for a forgotten store. `misses` decides whether the load misses one more store.
    pub fn load(
        &mut self,
        block: u32,
        floor: u64,
        (at, bytes, mut value): (u64, u64, u128),
        mut misses: impl FnMut() -> bool,
    ) -> (u128, u64) {
        let Some(values) = self.replaced.get_mut(&(at / GRANULE)) else { return (value, 0) };
        let own = 1 << (block % 64);
        let mut read = 0;
        for replaced in values.iter_mut().rev().filter(|replaced| replaced.meets(at, bytes)) {
            if read == 0 && replaced.seen_by & own == 0 && replaced.number > floor && misses() {
                value = overlay((at, bytes, value), (replaced.at, replaced.bytes, replaced.value));
                continue;
            }
            read = read.max(replaced.number);
            replaced.seen_by |= own;
            // Earlier stores to parts of the location are seen too, unless this store covers the whole location.
            if replaced.at <= at && at + bytes <= replaced.at + replaced.bytes {
                break;
            }
        }
        (value, read)
    }
}
