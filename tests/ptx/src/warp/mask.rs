//! Sets of a warp's threads, as masks with a bit for each thread.

use super::{PerThread, WARP_THREADS};

/// Iterates over the threads in a mask.
#[derive(Clone)]
pub(super) struct MaskThreads(pub u32);

impl Iterator for MaskThreads {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let warp_lane = self.0.trailing_zeros() as usize;
        self.0 &= self.0.wrapping_sub(1);
        (warp_lane < WARP_THREADS).then_some(warp_lane)
    }
}

/// Returns the threads for which a predicate holds.
pub(super) fn threads_where(mask: u32, holds: impl Fn(usize) -> bool) -> u32 {
    MaskThreads(mask).fold(0, |all, warp_lane| all | u32::from(holds(warp_lane)) << warp_lane)
}

/// Computes a value for each thread.
pub(super) fn each(mask: u32, f: impl Fn(usize) -> u64) -> PerThread {
    if mask == u32::MAX {
        return std::array::from_fn(f);
    }
    let mut values = [0; WARP_THREADS];
    MaskThreads(mask).for_each(|warp_lane| values[warp_lane] = f(warp_lane));
    values
}
