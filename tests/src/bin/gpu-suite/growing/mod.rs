//! Checks and measures the texts and collections without a capacity.

pub mod carts;
mod engine;

// The scenarios of the checkpoint tests of `ringhold-kernels`.
#[allow(dead_code)]
#[path = "../../../../../kernels/tests/checkpoint/actors.rs"]
mod actors;
#[path = "../../../../../kernels/tests/checkpoint/growing/portable/mod.rs"]
mod portable;
#[allow(dead_code)]
#[path = "../../../../../kernels/tests/checkpoint/shop.rs"]
mod shop;
#[allow(dead_code)]
#[path = "../../../../../kernels/tests/checkpoint/world.rs"]
mod world;

use ringhold::gpu_check::correctness::Checked;

use self::shop::Shop;
use self::world::{Engine, Random};
use super::Suite;

/// A scenario that fails panics, which ends the step's process.
pub fn equal_the_cpus(suite: &Suite) -> Checked {
    let steps = suite.size(100, 400);
    engine::choose(suite.which, &suite.folder);
    portable::run_all(Engine::kernel(1, 1, 32), 0, steps);
    Ok(format!("all scenarios, with {steps} random steps"))
}
