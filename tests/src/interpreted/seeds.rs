//! Runs actors on randomly scheduled kernels: any warp may run at any moment, and stores become visible late.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::engine::{Trial, with_trial};
use super::walks::{Life, live};
use super::world::{Engine, Random};

/// A short life is enough: there are many seeds.
const LIFE: Life = Life { rounds: 600, walks: 25, crash_one_in: 150, cuts: 12 };

/// The result of a seed.
pub struct Ran {
    /// Why it failed.
    pub failed: Option<String>,
    /// Zero if no kernel has run at all.
    pub instructions: u64,
}

/// Picks a kernel: blocks of one or two warps, and one or more workers.
fn any_kernel(random: &mut Random) -> Engine {
    match random.below(3) {
        0 => Engine::Kernel { workers: 1, ring_pairs: 1, threads: 32 },
        1 => Engine::Kernel { workers: 3, ring_pairs: 2, threads: 32 },
        _ => Engine::Kernel { workers: 2, ring_pairs: 1, threads: 64 },
    }
}

/// Runs the actors' walks through full inboxes, cuts, and devices that die and recover from the last cut. Checks their order,
/// their number and their results. `planted` is a text in the kernel's C++, and its replacement.
pub fn run(seed: u64, planted: Option<(String, String)>) -> Ran {
    let mut failed = None;
    let trial = with_trial(Trial { seed, planted, ..Trial::default() }, || {
        let lived = catch_unwind(AssertUnwindSafe(|| live(seed, false, any_kernel, LIFE)));
        failed = lived.err().map(|why| match why.downcast::<String>() {
            Ok(why) => *why,
            Err(why) => why.downcast::<&str>().map_or("it panicked".into(), |why| (*why).into()),
        });
    });
    Ran { failed, instructions: trial.instructions }
}
