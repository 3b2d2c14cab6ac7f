//! Interprets the PTX that NVIDIA's compiler generates for a ring kernel, so that machines without a GPU can run the
//! GPU's code.
//!
//! [`Module::read`] parses a program, and [`Machine`] runs one of its kernels. All blocks are resident. The threads of
//! a warp run together while they are at the same instruction, and synchronize at barriers and warp-level instructions.
//! The kernel uses the memory of the process, so it talks to the host as it would on a GPU.
//!
//! A kernel ends with a [`Fault`] where hardware would continue or fail silently: on an access to foreign or
//! uninitialized memory, on a misaligned access, and at a barrier that some threads never reach. An unknown instruction
//! is an error when the program is parsed.
//!
//! [`Pace`] selects how warps are scheduled. With [`Options::late_stores`], other blocks and the host may see a store
//! late, even after later stores, unless a fence, a release or a barrier forbids that. A load may return an older
//! value, or take effect after later accesses of its thread, unless an acquire, a fence or a barrier forbids that.
//! Accesses to device memory that lack a required ordering cause a fault.

mod alu;
mod counts;
mod machine;
mod memory;
mod model;
mod parse;
mod program;
mod races;
mod stale;
mod warp;

pub use counts::Counts;
pub use machine::{Fault, Machine, Options, Pace, Spent};
pub use memory::{Range, aligned};
pub use parse::Module;

#[cfg(test)]
mod tests;
