//! Measures the machine's own limits in the same run, to print them beside Ringhold's figures.
//!
//! It uses small kernels (`ceilings.cu`), which are compiled and launched like a ring kernel.

use std::ptr::{NonNull, null_mut};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringhold_kernels::gpu::context::{Context, Grid};
use ringhold_kernels::gpu::driver::Driver;
use ringhold_kernels::gpu::program::Program;
use rustix::fs::{MemfdFlags, ftruncate, memfd_create};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::figure::{Figure, RATES};
use super::kernel::{Card, WORK_TIME};
use super::rounds::Rounds;
use super::{Failed, expect, failed};

/// Names of the figures.
pub const COPY: &str = "device copy";
pub const L2: &str = "L2 round trip";
pub const FLAGS: &str = "round trip between two blocks";
pub const PCIE: &str = "PCIe round trip";

const TEXT: &str = include_str!("ceilings.cu");

/// More than any cache holds.
const COPIED_BYTES_MAX: u64 = 1 << 30;
const COPIES: u64 = 8;
/// More than a multiprocessor's cache holds, and less than the cache that all of them share.
const CHASED_WORDS: u64 = 1 << 17;
const CHASED_STEPS: u64 = 64;
const SAMPLES: usize = 1_000;
/// Warm-up round trips, which are not counted.
const WARM: usize = 100;
const BOUNCES: u64 = 20_000;

/// Runs `code`, which was compiled from [`program`], in at most `memory_bytes`. A kernel stops waiting before `timeout`.
pub fn measure(
    Card { gpu, .. }: &Card,
    code: &[u8],
    memory_bytes: u64,
    timeout: Duration,
    mut report: impl FnMut(Figure),
) -> Result<(), Failed> {
    let patience = timeout / 10 * 9;
    let patience_ns = patience.as_nanos() as u64;
    let context = Context::new(Driver::open().map_err(failed)?, gpu.number).map_err(failed)?;
    // SAFETY: all of the code comes from the compiler.
    let module = unsafe { context.module(code) }.map_err(failed)?;
    let stream = context.stream().map_err(failed)?;
    let run = |name: &str, grid: Grid, arguments: &[u64]| -> Result<(), String> {
        let kernel = module.kernel(name).map_err(failed)?;
        // SAFETY: the arguments match `ceilings.cu`, and their memory lives until `wait` or the end of the process.
        unsafe { stream.launch_cooperative(&kernel, grid, arguments) }.map_err(failed)
    };
    let words = Words::new(2 + SAMPLES).map_err(|e| format!("cannot map shared memory: {e}"))?;
    // SAFETY: it consists of whole pages, and outlives `pinned`. The host reads its words as atomics.
    let pinned = unsafe { context.pin(words.base.cast(), words.bytes) }.map_err(failed)?;

    let bytes = (memory_bytes / 2).min(COPIED_BYTES_MAX) / 4096 * 4096;
    let (from, to) = (context.allocate(bytes).map_err(failed)?, context.allocate(bytes).map_err(failed)?);
    let resident = module.kernel("check_copy").and_then(|copy| copy.blocks_per_multiprocessor(512)).map_err(failed)?;
    let grid = Grid { blocks: gpu.multiprocessors * resident.min(2), threads: 512 };
    let rates = Rounds::new(1 << 16..=bytes, Instant::now(), WORK_TIME * 2).largest(|bytes| {
        let began = Instant::now();
        run("check_copy", grid, &[from.address, to.address, bytes / 16, COPIES])?;
        stream.wait().map_err(failed).map(|()| (2 * bytes * COPIES) as f64 / began.elapsed().as_secs_f64())
    })?;
    report(Figure::new(COPY, "B/s", rates, &RATES).method(
        "a kernel that copies device memory, 16 bytes an access, from the launch until the host knows of its end: bytes read \
         and written",
    ));

    run(
        "check_chase",
        Grid { blocks: 1, threads: 1 },
        &[from.address, CHASED_WORDS, CHASED_STEPS, pinned.address, SAMPLES as u64],
    )?;
    stream.wait().map_err(failed)?;
    let each = words.nanoseconds()?.iter().map(|ns| ns / CHASED_STEPS as f64).collect();
    report(Figure::new(L2, "ns", each, &[50.0, 99.0]).method(
        "loads of scope gpu that depend on each other, in a megabyte, by one thread: one sample is the mean of 64",
    ));

    // SAFETY: the memory is at least that long.
    unsafe { stream.zero(&from, 4096) }.and_then(|()| stream.wait()).map_err(failed)?;
    words.word(0).store(0, Relaxed);
    run("check_flags", Grid { blocks: 2, threads: 1 }, &[from.address, pinned.address, SAMPLES as u64, patience_ns])?;
    stream.wait().map_err(failed)?;
    expect(words.word(0).load(Relaxed) != 0, || {
        format!("two blocks did not exchange their flags within {patience:?}")
    })?;
    report(Figure::new(FLAGS, "ns", words.nanoseconds()?, &[50.0, 99.0]).method(
        "two blocks of one thread each: from a store by one until it has loaded what the other stored in answer",
    ));

    let (flag, answer) = (words.word(0), words.word(16));
    flag.store(0, Relaxed);
    answer.store(0, Relaxed);
    run("check_bounce", Grid { blocks: 1, threads: 1 }, &[pinned.address, patience_ns])?;
    // Under WSL 2 the driver may hold a launch back until the stream is queried.
    stream.is_done().map_err(failed)?;
    let took = bounce(flag, answer, patience);
    flag.store(u64::MAX, Relaxed);
    stream.wait().map_err(failed)?;
    report(Figure::new(PCIE, "us", took?, &[50.0, 99.0, 99.9]).method(
        "two words of host memory: from a store by the host until it has loaded what one thread of the GPU stored in answer",
    ));
    Ok(())
}

/// Raises flags, and returns the microseconds until each was answered, without the warm-up.
fn bounce(flag: &AtomicU64, answer: &AtomicU64, patience: Duration) -> Result<Vec<f64>, Failed> {
    let (mut took, started) = (Vec::new(), Instant::now());
    for bounce in (1..=BOUNCES).take_while(|bounce| *bounce <= 2 || started.elapsed() < WORK_TIME / 2) {
        let began = Instant::now();
        // Each flag is a single word that guards no other data.
        flag.store(bounce, Relaxed);
        while answer.load(Relaxed) != bounce {
            expect(started.elapsed() < patience, || {
                format!(
                    "a running kernel did not answer store {bounce} of the host within {patience:?}: either the GPU is busy, or \
                     it does not see host memory change, which a ring kernel needs"
                )
            })?;
        }
        took.push(began.elapsed().as_secs_f64() * 1e6);
    }
    Ok(took.split_off(WARM.min(took.len() / 2)))
}

pub fn program() -> Program {
    Program::new(TEXT.into(), &[])
}

/// Words of host memory, in whole pages; the GPU writes them. They are in a memory file, like a device's segment.
struct Words {
    base: NonNull<AtomicU64>,
    bytes: usize,
}

impl Words {
    fn new(count: usize) -> std::io::Result<Words> {
        let (file, bytes) = (memfd_create("gpu-check", MemfdFlags::CLOEXEC)?, (count * 8).next_multiple_of(1 << 16));
        ftruncate(&file, bytes as u64)?;
        // SAFETY: it is a new mapping, at an address that the system chooses.
        let base = unsafe { mmap(null_mut(), bytes, ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED, file, 0) }?;
        Ok(Words { base: NonNull::new(base.cast()).expect("a mapping has an address"), bytes })
    }

    fn word(&self, number: usize) -> &AtomicU64 {
        assert!((number + 1) * 8 <= self.bytes);
        // SAFETY: it is within the allocation, zero or written whole, and only ever read and written as an atomic.
        unsafe { self.base.add(number).as_ref() }
    }

    /// Returns a kernel's samples in nanoseconds, without the warm-up. The kernel must have ended.
    fn nanoseconds(&self) -> Result<Vec<f64>, String> {
        let (cycles, ns) = (self.word(0).load(Relaxed), self.word(1).load(Relaxed));
        expect(cycles > 0 && ns > 100_000, || format!("{cycles} cycles in {ns} ns are too little to tell the rate"))?;
        let sample = |number| self.word(2 + number).load(Relaxed) as f64 * ns as f64 / cycles as f64;
        Ok((WARM..SAMPLES).map(sample).collect())
    }
}

impl Drop for Words {
    fn drop(&mut self) {
        // SAFETY: it was mapped with this length, and whatever pinned it is dropped first.
        let _ = unsafe { munmap(self.base.as_ptr().cast(), self.bytes) };
    }
}
