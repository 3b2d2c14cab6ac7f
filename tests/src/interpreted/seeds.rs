//! Runs actors on randomly scheduled kernels: any warp may run at any moment, and stores become visible late.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::engine::{Trial, with_trial};
use super::walks::{Life, live};
use super::world::{Choose, Engine};

/// A short run is enough, because there are many seeds.
const LIFE: Life = Life { rounds: 600, walks: 25, crash_one_in: 150, cuts: 12 };

/// The result of a seed.
pub struct Ran {
    /// The reason for the failure, if the seed failed.
    pub failed: Option<String>,
    /// Zero if no kernel has run at all.
    pub instructions: u64,
}

/// Blocks of one, two and eight warps, with tiny inboxes and with those of full size. Each takes about ten seconds to
/// compile.
const KERNELS: [Engine; 5] = [
    Engine::kernel(3, 2, 32),
    Engine::kernel(2, 1, 64),
    Engine::kernel(1, 1, 32).with_full_inboxes(),
    Engine::kernel(3, 1, 64).with_full_inboxes(),
    Engine::kernel(2, 1, 256).with_full_inboxes(),
];

/// Kernels that return.
const RETURNING: [Engine; 2] =
    [Engine::kernel(3, 2, 32).returning(), Engine::kernel(2, 1, 64).with_full_inboxes().returning()];

/// Returns how a seed picks its kernels. Each of the first seven seeds uses a single kernel, so that together they cover
/// all kernels. The other seeds mix kernels.
fn kernels_of(seed: u64) -> Choose {
    match seed {
        0 => |_| KERNELS[0],
        1 => |_| KERNELS[1],
        2 => |_| KERNELS[2],
        3 => |_| KERNELS[3],
        4 => |_| KERNELS[4],
        5 => |_| RETURNING[0],
        6 => |_| RETURNING[1],
        _ => |random| match random.below(3) {
            0 => RETURNING[random.below(RETURNING.len() as u64) as usize],
            _ => KERNELS[random.below(KERNELS.len() as u64) as usize],
        },
    }
}

/// Runs the scenarios for values that grow, and returns the number of warp instructions.
///
/// # Panics
/// If a scenario fails.
pub fn run_growing(seed: u64) -> u64 {
    let run = || super::portable::run_all(Engine::kernel(1, 1, 32), seed, 50);
    with_trial(Trial { seed, ..Trial::default() }, run).instructions
}

/// Runs the actors' walks and broadcasts through full inboxes, cuts, and devices that die and recover from the last cut. Checks the
/// order, number and results of the messages, and finishes with a graceful stop. `planted` is a text in the kernel's
/// C++, and its replacement.
pub fn run(seed: u64, planted: Option<(String, String)>) -> Ran {
    let mut failed = None;
    let trial = with_trial(Trial { seed, planted, ..Trial::default() }, || {
        let lived = catch_unwind(AssertUnwindSafe(|| live(seed, false, kernels_of(seed), LIFE)));
        failed = lived.err().map(|why| match why.downcast::<String>() {
            Ok(why) => *why,
            Err(why) => why.downcast::<&str>().map_or("it panicked".into(), |why| (*why).into()),
        });
    });
    Ran { failed, instructions: trial.instructions }
}
