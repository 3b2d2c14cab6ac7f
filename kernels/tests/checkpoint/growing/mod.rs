//! Actors whose texts and collections have no capacity. Only source files can declare them.

mod language;
mod limits;
mod portable;

use serde_json::{Value, json};

use super::shop::Shop;
use super::*;

fn start(source: &str) -> Shop {
    Shop::with(portable::compile(source), portable::CPU, &[])
}

#[test]
fn the_portable_scenarios_pass_on_a_cpu() {
    for seed in 0..3 {
        portable::run_all(portable::CPU, seed, 400);
    }
}

#[test]
#[ignore = "compiles a kernel"]
fn the_portable_scenarios_pass_in_the_ring_kernel() {
    portable::run_all(Engine::kernel(1, 1, 32), 0, 400);
}

#[test]
#[ignore = "compiles a kernel"]
fn the_portable_scenarios_pass_in_a_kernel_that_returns() {
    portable::run_all(Engine::kernel(1, 1, 32).with_full_inboxes().returning(), 1, 100);
}
