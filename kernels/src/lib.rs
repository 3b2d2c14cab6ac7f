//! The device runtimes, which run actors on CPUs and GPUs.
//!
//! | module | job |
//! |---|---|
//! | [`segment`] | the shared memory between a node and a device host, and the node's end of it |
//! | [`checkpoint`] | the records in which a device's state is saved |
//! | [`cpu`] | the CPU device and its workers |
//! | [`ring_kernel`] | the source of the GPU kernel, its host side, and its emulation on a CPU |
//! | [`gpu`] | NVIDIA's driver, compiler and management library |
//!
//! Ids, messages and schemas are in [`ringhold_actor`]. This crate uses no network, disk or async runtime: time is an argument,
//! and effects go through two small traits, [`segment::bell::Bell`] and [`ringhold_actor::clock::Clock`].
//!
//! Read [`cpu::worker::Worker`] first, then [`segment::Segment`].

#![deny(missing_docs)]

// The code that `#[actor]` generates refers to this crate as `ringhold`.
#[cfg(test)]
extern crate ringhold_actor as ringhold;

pub mod checkpoint;
pub mod cpu;
pub mod gpu;
pub mod ring_kernel;
pub mod segment;

// Short paths for the layers above.
#[doc(hidden)]
pub use cpu::{table, worker};
#[doc(hidden)]
pub use ring_kernel::{clock_host, clock_map, cuda, emulated, pump};
#[doc(hidden)]
pub use segment::{bell, link, ring, staging, suspects, telemetry, trace};

/// The atomics that [`ring`] and [`bell`] use. The loom test compiles those two files with loom's atomics instead.
mod atomic {
    pub(crate) use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering, fence};
}
