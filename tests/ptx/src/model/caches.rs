//! The caches of the time model. They decide how long an access takes, and when other blocks can see a store.
//!
//! Locations in device memory are given as offsets, so that a prediction does not depend on the process's memory
//! layout.

use super::{L1, L2_FAR, L2_NEAR, SCHEDULERS};
use crate::memory::{ByNumber, overlay};

/// Sizes in bytes: the unit that the L1 cache loads, a line of the L2 cache, and a page whose lines are assumed to
/// share a home.
const SECTOR: u64 = 32;
const LINE: u64 = 128;
const PAGE: u64 = 4096;
/// The L1 cache gets the part of 256 KiB that shared memory does not use, which is assumed to be 192 KiB.
const SECTORS: usize = (192 << 10) / SECTOR as usize;

/// Instructions take 16 bytes, so a line has eight.
const LINE_INSTRUCTIONS: u32 = 8;
/// The number of lines in the instruction caches of a scheduler and of a multiprocessor. The sizes are assumed to match
/// an A100's, 32 KiB and 128 KiB, and the latencies to match those for data.
const NEAR_CODE_LINES: u64 = 256;
const CODE_LINES: u64 = 1024;
/// The number of lines that are prefetched after a miss, as estimated by Huerta et al., arXiv 2503.20481, section 5.2.
const AHEAD: u32 = 16;

/// The L2 cache. It has two halves, and each line has its home in one. The other half keeps a copy for its own
/// multiprocessors (H100, 4). Even blocks are assumed to be near one half, and odd blocks near the other.
#[derive(Default)]
pub struct L2(ByNumber<Line>);

#[derive(Default)]
struct Line {
    /// Whether the half that is not the line's home has a copy.
    is_copied: bool,
    /// The time at which the line's last store arrives.
    arrives: u64,
    /// The block that stored last. Its stores that are still in flight to the far half are listed with their offset,
    /// size and former value, and the time from which loads see them.
    writer: u32,
    hidden: Vec<(u64, u64, u128, u64)>,
}

fn is_near(block: u32, offset: u64) -> bool {
    ((offset / PAGE).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 63) as u32 == block % 2
}

fn trip(is_near: bool) -> u64 {
    if is_near { L2_NEAR } else { L2_FAR }
}

impl L2 {
    /// Returns the time at which a load that is issued at `now` completes.
    pub fn load(&mut self, block: u32, offset: u64, now: u64) -> u64 {
        let line = self.0.entry(offset / LINE).or_default();
        let trip = trip(is_near(block, offset) || std::mem::replace(&mut line.is_copied, true));
        (now + trip / 2).max(line.arrives) + trip.div_ceil(2)
    }

    /// Returns the time at which an atomic update completes. The update takes place at the line's home.
    pub fn update(&mut self, block: u32, offset: u64, now: u64) -> u64 {
        let (line, trip) = (self.0.entry(offset / LINE).or_default(), trip(is_near(block, offset)));
        line.hidden.clear();
        (line.is_copied, line.arrives) = (false, line.arrives.max(now + trip / 2));
        line.arrives + trip.div_ceil(2)
    }

    /// Records a store that replaces `former`.
    ///
    /// A store and a load each take half a round trip to the cache. So a load sees a store to the near half if the load
    /// is issued after the store. It sees a store to the far half only if it is issued later by at least the difference
    /// in latency.
    pub fn store(&mut self, block: u32, offset: u64, bytes: u64, former: u128, now: u64) {
        let (line, is_near) = (self.0.entry(offset / LINE).or_default(), is_near(block, offset));
        let is_same_writer = std::mem::replace(&mut line.writer, block) == block;
        line.hidden.retain(|(.., seen_from)| is_same_writer && *seen_from > now);
        (line.is_copied, line.arrives) = (!is_near, line.arrives.max(now + trip(is_near) / 2));
        if !is_near {
            line.hidden.push((offset, bytes, former, now + (L2_FAR - L2_NEAR) / 2));
        }
    }

    /// Returns the loaded value without the stores that are not yet visible to the load.
    pub fn visible(&self, block: u32, offset: u64, bytes: u64, value: u128, now: u64) -> u128 {
        let Some(line) = self.0.get(&(offset / LINE)).filter(|line| line.writer != block) else { return value };
        let hidden = line.hidden.iter().rev().filter(|(.., seen_from)| *seen_from > now);
        hidden.fold(value, |value, (at, size, former, _)| overlay((offset, bytes, value), (*at, *size, *former)))
    }
}

/// The state that the warps of a block share, if time is modelled.
#[derive(Default)]
pub struct Multiprocessor {
    /// When each scheduler can issue again.
    pub issued: [u64; SCHEDULERS],
    /// Whether the block has stored to the device or the host since its last fence.
    pub has_stored: bool,
    /// The time by which the host has confirmed the block's stores.
    pub confirmed: u64,
    /// The L1 cache. Each entry holds a sector, the number of invalidations before it was loaded, and the time at which
    /// it arrives.
    sectors: Vec<(u64, u64, u64)>,
    invalidations: u64,
    near_code: [CodeCache; SCHEDULERS],
    code: CodeCache,
    /// The line that each scheduler missed last.
    missed: [Option<u32>; SCHEDULERS],
}

impl Multiprocessor {
    /// Returns the time at which a load through the L1 cache completes.
    pub fn load(&mut self, l2: &mut L2, block: u32, offset: u64, now: u64) -> u64 {
        self.sectors.resize(SECTORS, (u64::MAX, 0, 0));
        let sector = offset / SECTOR;
        let place = &mut self.sectors[sector as usize % SECTORS];
        if (place.0, place.1) != (sector, self.invalidations) {
            *place = (sector, self.invalidations, l2.load(block, offset, now));
        }
        place.2.max(now + L1)
    }

    /// Empties the L1 cache, as an acquire does (`CCTL.IVALL`; H100, 7).
    pub fn invalidate(&mut self) {
        self.invalidations += 1;
    }

    /// Returns how long a scheduler waits for the instruction at this position in the program.
    pub fn fetch(&mut self, scheduler: usize, position: u32) -> u64 {
        let line = position / LINE_INSTRUCTIONS;
        if self.near_code[scheduler].has(line, NEAR_CODE_LINES) {
            return 0;
        }
        let latency = if self.code.has(line, CODE_LINES) { L1 } else { L2_NEAR };
        let is_ahead = self.missed[scheduler].replace(line).is_some_and(|last| line > last && line <= last + AHEAD);
        if is_ahead { latency / u64::from(AHEAD) } else { latency }
    }
}

/// An instruction cache. A line is evicted once a full cache's worth of other lines has been loaded since its last use.
#[derive(Default)]
struct CodeCache {
    loads: u64,
    /// For each line, the number of loads at its last use, or 0 if it was never used.
    used: Vec<u64>,
}

impl CodeCache {
    /// Returns whether the cache contains this line, and loads the line if not.
    fn has(&mut self, line: u32, capacity: u64) -> bool {
        self.used.resize(self.used.len().max(line as usize + 1), 0);
        let used = &mut self.used[line as usize];
        let has = *used != 0 && self.loads - *used < capacity;
        self.loads += u64::from(!has);
        *used = self.loads;
        has
    }
}
