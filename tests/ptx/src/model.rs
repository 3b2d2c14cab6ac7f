//! The cost of each instruction on an H200, which is used to predict how long a kernel takes.
//!
//! A warp issues its instructions in order. After each, it waits for the *stall counts* of the machine instructions that
//! the assembler has made of it (`Module::calibrate`). An instruction that accesses memory, branches or synchronizes also
//! waits for the results that it needs. Each block has a dedicated multiprocessor. Without stall counts, a warp issues an
//! instruction in every cycle, which is 20 to 30 % too fast for a single thread.
//!
//! Stall counts are charged by PTX line, so code that the assembler duplicates counts more than once, and skipped code
//! that it guards counts too little.
//!
//! Each constant names its source, or is marked as assumed. The sources measured GPUs of the same architecture at lower
//! clock rates. Their cycle counts are assumed to hold at the H200's clock rate.
//!
//! - *Luo*: Luo et al., arXiv 2402.13499, table IV. An H800 at 1,755 MHz.
//! - *H100*: <https://github.com/lomolisso/h100-microbench>, by the number of the experiment. An H100 NVL at 1,635 MHz.
//!
//! Not modelled: L2 cache misses, address translation misses, bandwidth, contention of several blocks for one address,
//! and sleeps that last longer than requested.

pub mod caches;

use crate::alu::{Binary, Kind, Type, Unary};
use crate::parse::{Address, Op};

/// The boost clock of an H200 SXM.
const MHZ: u64 = 1_980;

pub const fn cycles(ns: u64) -> u64 {
    ns * MHZ / 1_000
}

pub const fn nanoseconds(cycles: u64) -> u64 {
    (cycles as u128 * 1_000 / MHZ as u128) as u64
}

/// The number of warps for which a multiprocessor can issue instructions at once.
pub const SCHEDULERS: usize = 4;
/// Cycles until the result of arithmetic can be used (H100, 1).
pub const ARITHMETIC: u64 = 4;
/// Cycles from a taken branch to the instruction at its target: a loop of 16 dependent operations takes 71 (H100, 1).
/// Calls and returns are assumed to take the same.
pub const TAKEN: u64 = 10;
/// Cycles of a taken branch beyond its stall count: the shortest loop takes 29, and its stall counts add up to 23 (H100, 1).
pub const TAKEN_BEYOND_STALL: u64 = 6;
/// Additional cycles until the result of a comparison can guard an instruction. The value is fitted so that the
/// shortest loop takes 29 cycles (H100, 1).
pub const GUARD: u64 = 10;
/// `ptxas` is assumed to replace a branch over at most this many instructions by guards.
pub const GUARDED_MAX: u64 = 7;
/// Cycles from the last warp's arrival at a barrier until all continue. Measured: 9 to 40, for 1 to 16 warps (H100, 7).
pub const BARRIER: u64 = 20;

/// Cycles until a load from shared memory can be used (Luo). Shuffles are assumed to take the same.
pub const SHARED: u64 = 29;
/// The assumed cycles for each additional pass that a bank conflict adds to an access to shared memory.
pub const BANK_PASS: u64 = 2;
/// Cycles until a load from the L1 cache can be used (Luo). Local memory is assumed to always hit in this cache.
pub const L1: u64 = 41;
/// The load latency of the half of the L2 cache that is near a multiprocessor, and of the far half (H100, 4).
pub const L2_NEAR: u64 = 270;
pub const L2_FAR: u64 = 427;
/// A round trip over PCIe is assumed to take 1.1 µs. A load from the host is charged the whole trip and a store
/// nothing, so the time from a host store to the kernel's answer includes both directions.
pub const HOST: u64 = cycles(1_100);

/// Cycles of a fence or a release at block scope. Measured: 13 to 46 (H100, 7).
pub const FENCE_IN_BLOCK: u64 = 30;
/// Cycles of a fence or a release at device scope. Measured: 264 to 284, and 520 after a store of any age (H100, 7).
/// Any store of the block is assumed to count. At system scope, the fence is assumed to also wait until the host has
/// confirmed the block's stores.
pub const FENCE: u64 = 274;
pub const FENCE_AFTER_STORE: u64 = 520;

/// `ptxas` 12.9 turns 64-bit arithmetic on shared memory into a loop of a load and a compare-and-swap. These are the
/// instructions and the cycles of one round, in which one thread succeeds for each address.
pub const SWAP_ROUND: (u64, u64) = (6, 2 * (SHARED + ARITHMETIC) + GUARD);
/// `ptxas` 12.9 adds 10 to 20 instructions to atomic arithmetic on device memory, which combine the threads of a warp.
/// If the result is used, two shuffles distribute it.
pub const COMBINING: u64 = 15;

/// Returns the number of instructions that a GPU is assumed to issue for `op`, excluding any that depend on the
/// accessed memory.
pub fn issues(op: &Op) -> u64 {
    let is_wide = |ty: &Type| ty.bits == 64 && ty.kind != Kind::Float;
    match op {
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
        Op::Pack(..) | Op::Load { address: Address::Param(_), .. } | Op::Store { address: Address::Param(_), .. } => 0,
        _ => 1,
    }
}

/// Returns how many passes shared memory needs for these accesses of `bytes` bytes. It has 32 banks of four bytes, and
/// each bank serves one word in a pass.
pub fn bank_passes(places: &[u64], bytes: u64) -> u64 {
    let mut words = [0; 32];
    for (index, at) in places.iter().enumerate() {
        if !places[..index].iter().any(|other| other / 4 == at / 4) {
            (0..bytes.div_ceil(4)).for_each(|word| words[((at / 4 + word) % 32) as usize] += 1);
        }
    }
    words.into_iter().max().unwrap_or(0)
}

/// Returns the largest number of these accesses that go to one address.
pub fn most_at_one_address(places: &[u64]) -> u64 {
    places.iter().map(|at| places.iter().filter(|other| *other == at).count() as u64).max().unwrap_or(0)
}
