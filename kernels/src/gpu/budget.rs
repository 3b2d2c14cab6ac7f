//! How much of a GPU's memory and multiprocessors a device takes by default.

/// The least free memory from which a budget is made.
pub const FREE_BYTES_MIN: u64 = 512 << 20;

/// The smallest budget. If even this does not fit, the launch reports the missing memory.
const BUDGET_BYTES_MIN: u64 = 64 << 20;
/// A worker's rings, at their default size. They are allocated in addition to the budget.
const RING_BYTES: u64 = 4 << 20;

/// The facts about a GPU that determine the memory budget.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The size of the memory.
    pub total_bytes: u64,
    /// The unused memory, if it is known.
    pub free_bytes: Option<u64>,
    /// Whether the memory is the machine's RAM.
    pub integrated: bool,
    /// Streaming multiprocessors.
    pub multiprocessors: u32,
}

impl Capacity {
    /// Returns the memory for each of `sharers` devices.
    ///
    /// They take three quarters of the free memory, and leave the rest for the threads' stacks and for other programs. On an
    /// integrated GPU they take one quarter, because the node and the system need the same memory.
    ///
    /// Every size is a different kernel to compile. So a GPU that is nearly unused counts as empty, and the other budgets are coarse.
    pub fn share_bytes(&self, sharers: u32) -> u64 {
        let part = |bytes: u64| if self.integrated { bytes / 4 } else { bytes / 4 * 3 };
        let budget = match self.free_bytes {
            Some(free) if free < self.total_bytes / 8 * 7 => {
                let beside_rings = free.saturating_sub(RING_BYTES * u64::from(self.multiprocessors));
                coarse(part(beside_rings).max(BUDGET_BYTES_MIN))
            }
            _ => part(self.total_bytes),
        };
        budget / u64::from(sharers.max(1))
    }

    /// Works like [`Capacity::share_bytes`], when the other sharers may have taken their memory already.
    pub fn late_share_bytes(&self, sharers: u32) -> u64 {
        self.share_bytes(1).min(Capacity { free_bytes: None, ..*self }.share_bytes(sharers))
    }
}

/// Rounds down to the series 2, 3, 4, 6, 8, 12, ….
fn coarse(bytes: u64) -> u64 {
    let step = 1 << (bytes.ilog2() - 1);
    bytes / step * step
}

/// Returns the slots of a worker's rings. Larger slots are fewer, so that the rings take as much memory as with slots of 128 bytes.
pub fn inbox_slots(configured: u32, slot_bytes: u32, batch: u32) -> u32 {
    (configured / (slot_bytes / 128).max(1)).max(batch.next_power_of_two().max(16)).min(configured)
}

/// Returns the number of ring pairs for a GPU device with this many workers. Each pair occupies two multiprocessors.
pub fn ring_pairs(workers: u32) -> u32 {
    match workers {
        ..=48 => 1,
        49..=96 => 2,
        97.. => 4,
    }
}

/// Returns the most workers that fit on these multiprocessors beside the control block and the ring pairs, but at least one.
pub fn workers(multiprocessors: u32) -> u32 {
    (1..multiprocessors).rfind(|workers| workers + 1 + 2 * ring_pairs(*workers) <= multiprocessors).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn card(free_bytes: u64) -> Capacity {
        Capacity { total_bytes: 16 * GIB, free_bytes: Some(free_bytes), integrated: false, multiprocessors: 40 }
    }

    #[test]
    fn a_budget_fits_the_free_memory_and_has_few_sizes() {
        let mut sizes = BTreeSet::new();
        for free in (FREE_BYTES_MIN..=16 * GIB).step_by(1 << 20) {
            let budget = card(free).share_bytes(1);
            assert!(budget + 40 * RING_BYTES <= free / 8 * 7 && budget >= free / 3, "{budget} of {free}");
            sizes.insert(budget);
        }
        assert_eq!(sizes.len(), 12);
        assert_eq!(card(0).share_bytes(1), BUDGET_BYTES_MIN);
    }

    #[test]
    fn the_second_device_on_a_gpu_gets_as_much_as_the_first() {
        assert_eq!([16, 10, 3].map(|free| card(free * GIB).late_share_bytes(2) / GIB), [6, 6, 2]);
    }

    #[test]
    fn an_integrated_gpu_leaves_most_memory_to_the_machine() {
        let of = |free| Capacity { integrated: true, ..card(free) }.share_bytes(1);
        assert_eq!([of(15 * GIB), of(9 * GIB)], [4 * GIB, 2 * GIB]);
    }

    #[test]
    fn the_rings_take_the_budgeted_memory_with_any_slots() {
        for slot_bytes in [128, 256, 512, 4_096] {
            // A worker has that many slots for the node, and as many for the other workers.
            assert_eq!(2 * u64::from(inbox_slots(16_384, slot_bytes, 256) * slot_bytes), RING_BYTES);
        }
    }

    #[test]
    fn small_cards_lose_three_multiprocessors() {
        assert_eq!([2, 14, 24, 40, 52, 58, 108, 132].map(workers), [1, 11, 21, 37, 48, 53, 99, 123]);
    }
}
