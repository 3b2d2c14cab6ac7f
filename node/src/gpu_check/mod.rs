//! Checks and measures the ring kernel on a GPU, without a node. The GPU suite in `tests/` builds on the same modules.
//!
//! A display's watchdog ends a kernel after a few seconds. So each step has its own launch, and fits its work to the GPU's speed
//! ([`rounds`]). A launch that still runs too long is stopped.

#![allow(missing_docs, reason = "these are internals, which are public for the GPU suite")]

pub mod actors;
pub mod by_hand;
pub mod ceilings;
pub mod correctness;
pub mod device;
pub mod figure;
pub mod kernel;
pub mod latency;
pub mod model;
pub mod random;
pub mod rounds;
pub mod shared;
pub mod speed;
pub mod steps;
pub mod values;

/// Why a check failed or could not run.
pub type Failed = String;

/// Fails unless `holds`.
pub fn expect(holds: bool, said: impl FnOnce() -> String) -> Result<(), Failed> {
    if holds { Ok(()) } else { Err(said()) }
}

/// Converts any error into a failure.
pub fn failed(error: impl std::fmt::Display) -> Failed {
    error.to_string()
}
