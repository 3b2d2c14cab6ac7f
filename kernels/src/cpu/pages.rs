//! Memory in huge pages, for the tables of large devices.
//!
//! With ordinary pages, nearly every message to one of millions of actors misses the TLB twice, and loading the actors takes a page
//! fault for each 4 KiB. Huge pages are only requested: where the kernel has none, the memory works the same.

use std::mem::MaybeUninit;
use std::ptr::NonNull;

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

/// The size of a huge page on x86-64, and on ARM with pages of 4 KiB.
const HUGE_BYTES: usize = 2 << 20;

/// Requests huge pages for memory that has not been written yet. Does nothing if no whole one fits.
pub fn prefer_huge<T>(memory: &mut [MaybeUninit<T>]) {
    let start = memory.as_mut_ptr().cast::<u8>();
    let skipped = start.addr().next_multiple_of(HUGE_BYTES) - start.addr();
    let bytes = size_of_val(memory).saturating_sub(skipped) / HUGE_BYTES * HUGE_BYTES;
    if bytes > 0 {
        // SAFETY: the range lies within `memory`, and the advice does not change its content.
        let _ = unsafe { madvise(start.add(skipped).cast(), bytes, Advice::LinuxHugepage) };
    }
}

/// Divides huge pages into zeroed blocks of one size.
pub struct Blocks {
    /// A power of two. Each block is aligned to its size.
    block_bytes: usize,
    /// The blocks that are mapped, but have not been taken.
    spare: Vec<NonNull<u8>>,
}

impl Blocks {
    /// `block_bytes` must be a power of two, and at least a page.
    pub fn new(block_bytes: usize) -> Blocks {
        assert!(block_bytes.is_power_of_two(), "blocks are aligned to their size");
        Blocks { block_bytes, spare: Vec::new() }
    }

    /// Returns a zeroed block, or `None` if there is no memory.
    pub fn take(&mut self) -> Option<NonNull<u8>> {
        if self.spare.is_empty() {
            let bytes = self.block_bytes.max(HUGE_BYTES);
            let start = map_aligned(bytes)?;
            // SAFETY: each offset lies within the mapping.
            self.spare.extend((0..bytes).step_by(self.block_bytes).rev().map(|offset| unsafe { start.add(offset) }));
        }
        self.spare.pop()
    }

    /// Returns a block to the system.
    ///
    /// # Safety
    /// The block came from [`Blocks::take`], and nothing refers to it any more.
    pub unsafe fn give_back(&self, block: NonNull<u8>) {
        // SAFETY: the caller's promise.
        unsafe {
            // Unmapping splits a mapping, which fails if the process has too many.
            if munmap(block.as_ptr().cast(), self.block_bytes).is_err() {
                let _ = madvise(block.as_ptr().cast(), self.block_bytes, Advice::LinuxDontNeed);
            }
        }
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        for block in &self.spare {
            // SAFETY: a spare block is unused.
            unsafe { self.give_back(*block) };
        }
    }
}

/// Maps zeroed memory that is aligned to its size, which is a power of two.
fn map_aligned(bytes: usize) -> Option<NonNull<u8>> {
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the mapping is new, so nothing else refers to it. The parts that are unmapped again lie within it.
    unsafe {
        let wide = mmap_anonymous(std::ptr::null_mut(), 2 * bytes, access, MapFlags::PRIVATE).ok()?.cast::<u8>();
        // Linux places each mapping below the previous one. Keeping the upper part leaves no gap, so the two are merged.
        let below = bytes - wide.addr() % bytes;
        let _ = munmap(wide.cast(), below);
        if below < bytes {
            let _ = munmap(wide.add(below + bytes).cast(), bytes - below);
        }
        let _ = madvise(wide.add(below).cast(), bytes, Advice::LinuxHugepage);
        NonNull::new(wide.add(below))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_zeroed_and_separate() {
        for (bytes, count) in [(256 << 10, 20), (HUGE_BYTES, 3), (4 * HUGE_BYTES, 3)] {
            let mut blocks = Blocks::new(bytes);
            let mut taken = Vec::new();
            for number in 1..=count {
                let block = blocks.take().unwrap();
                assert_eq!(block.addr().get() % bytes, 0);
                let memory = unsafe { std::slice::from_raw_parts_mut(block.as_ptr(), bytes) };
                assert!(*memory == vec![0; bytes]);
                memory.fill(number);
                taken.push((block, number));
            }
            for (block, number) in taken {
                assert!(*unsafe { std::slice::from_raw_parts(block.as_ptr(), bytes) } == vec![number; bytes]);
                unsafe { blocks.give_back(block) };
            }
        }
    }
}
