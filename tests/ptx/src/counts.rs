//! Counts the operations of a kernel that cost time on a GPU.

use std::ops::{AddAssign, Sub};

/// The bytes in a memory transaction: a sector of a GPU's caches, and a row of shared memory's banks.
const SECTOR: u64 = 32;
const ROW: u64 = 128;

/// The levels of memory, by access time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// A block's shared memory. `Local` is private to each thread.
    Shared,
    Local,
    Device,
    Host,
}

/// The operation counts of a block's warps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Warp instructions. An instruction counts once, however many threads ran it together.
    pub instructions: u64,
    /// Instructions counted per thread. 32 per warp instruction means that no threads diverged.
    pub of_threads: u64,
    /// Transactions: rows for shared memory, and sectors for the other levels.
    pub shared: u64,
    pub local: u64,
    pub device: u64,
    pub host: u64,
    /// Atomics in device or host memory. `atomics_shared` counts the atomics in shared memory.
    pub atomics: u64,
    pub atomics_shared: u64,
    /// Block barriers, counted per warp. `warp_barriers` counts the barriers within a warp.
    pub barriers: u64,
    pub warp_barriers: u64,
}

impl Counts {
    /// Counts an access of a warp's threads.
    pub fn access(&mut self, level: Level, places: &[u64], bytes: u64) {
        if level == Level::Local {
            // A GPU interleaves the local memory of the threads.
            self.local += (places.len() as u64 * bytes).div_ceil(SECTOR);
            return;
        }
        let unit = if level == Level::Shared { ROW } else { SECTOR };
        let mut seen = [0; 64];
        let mut count = 0;
        for at in places {
            for place in at / unit..=(at + bytes - 1) / unit {
                if !seen[..count].contains(&place) && count < seen.len() {
                    seen[count] = place;
                    count += 1;
                }
            }
        }
        *match level {
            Level::Shared => &mut self.shared,
            Level::Local => &mut self.local,
            Level::Device => &mut self.device,
            Level::Host => &mut self.host,
        } += count as u64;
    }

    fn each(&self) -> [u64; 10] {
        let Counts { instructions, of_threads, shared, local, device, host, .. } = *self;
        let [atomics, atomics_shared] = [self.atomics, self.atomics_shared];
        [
            instructions,
            of_threads,
            shared,
            local,
            device,
            host,
            atomics,
            atomics_shared,
            self.barriers,
            self.warp_barriers,
        ]
    }

    fn of(each: [u64; 10]) -> Counts {
        let [instructions, of_threads, shared, local, device, host, atomics, atomics_shared, barriers, warp_barriers] =
            each;
        Counts {
            instructions,
            of_threads,
            shared,
            local,
            device,
            host,
            atomics,
            atomics_shared,
            barriers,
            warp_barriers,
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        let (own, others) = (self.each(), other.each());
        *self = Counts::of(std::array::from_fn(|at| own[at] + others[at]));
    }
}

impl Sub for Counts {
    type Output = Counts;

    fn sub(self, other: Counts) -> Counts {
        let (own, others) = (self.each(), other.each());
        Counts::of(std::array::from_fn(|at| own[at] - others[at]))
    }
}
