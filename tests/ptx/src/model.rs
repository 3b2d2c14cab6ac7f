//! The assumed cost of each instruction on an H200, which is used to predict how long a kernel takes.
//!
//! A warp issues its instructions in order, at most one per cycle. The model assumes that arithmetic is scheduled optimally. An
//! instruction that accesses memory, branches or synchronizes waits for the results that it needs. Memory latencies were measured
//! on a GPU of the same architecture (Luo et al., arXiv 2402.13499, table IV: an H800 at 1,755 MHz). Where a GPU has no single
//! instruction for a PTX instruction, the model assumes that it issues several.

use crate::alu::{Binary, Kind, Type, Unary};
use crate::counts::Level;
use crate::parse::Op;

const MHZ: u64 = 1_755;

pub const fn cycles(ns: u64) -> u64 {
    ns * MHZ / 1_000
}

pub const fn nanoseconds(cycles: u64) -> u64 {
    (cycles as u128 * 1_000 / MHZ as u128) as u64
}

/// Cycles until the result of arithmetic can be used.
const ARITHMETIC: u64 = 4;
/// Cycles from the last warp's arrival at a barrier until all continue.
pub const BARRIER: u64 = 20;
/// How many warps a multiprocessor can issue for at once.
pub const SCHEDULERS: usize = 4;

/// Returns the cycles until a load from this level can be used, or a store to it is known to be complete.
pub fn latency(level: Level) -> u64 {
    match level {
        Level::Shared => 29,
        Level::Local | Level::Cached => 41,
        Level::Device => 263,
        // A round trip over PCIe takes about 1.1 µs.
        Level::Host => cycles(1_100),
    }
}

/// Returns how many instructions a GPU issues for `op`, and the cycles until its result can be used.
pub fn of(op: &Op, level: Option<Level>) -> (u64, u64) {
    let is_wide = |ty: &Type| ty.bits == 64 && ty.kind != Kind::Float;
    let issues = match op {
        Op::Binary(Binary::Divide | Binary::Remainder, ty, ..) => {
            if is_wide(ty) {
                60
            } else {
                16
            }
        }
        Op::Binary(Binary::Multiply | Binary::MultiplyHigh, ty, ..) | Op::MulAdd(ty, ..) if is_wide(ty) => 4,
        Op::Unary(Unary::Root | Unary::Reciprocal, ..) => 8,
        Op::Binary(_, ty, ..) | Op::Unary(_, ty, ..) | Op::Compare(_, ty, ..) | Op::Select(ty, ..) if is_wide(ty) => 2,
        // Storing or loading a parameter, or renaming a value, only involves registers.
        Op::Pack(..) => 0,
        Op::Load { .. } | Op::Store { .. } if level.is_none() => 0,
        _ => 1,
    };
    let latency = match op {
        // These take the same path as accesses to shared memory.
        Op::Shuffle { .. } | Op::Match { .. } => latency(Level::Shared),
        _ => level.map_or(issues.max(1) - 1 + ARITHMETIC, latency),
    };
    (issues, latency)
}
