//! Runs a ring kernel on a GPU: starts a device from machine code and a segment, and watches it until it ends.

use std::fmt::Write;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Acquire;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringhold_actor::registry::Registry;

use super::context::{Context, Grid, Kernel, Memory, Module, Pinned, Stream};
use super::driver::{self, Absent, Driver, Gpu, OUT_OF_MEMORY};
use super::program::Program;
use crate::ring_kernel::clock_map::Options;
use crate::ring_kernel::cuda::Source;
use crate::ring_kernel::pump::{Next, Pump};
use crate::ring_kernel::{self, ARENA_BYTES, KERNEL, Plan};
use crate::segment::bell::{Bell, EventBell};
use crate::segment::{Segment, Shape};

/// Why a device did not start, or has failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(transparent)]
    Absent(#[from] Absent),
    /// A call failed, which affects only this attempt to start.
    #[error("{0}")]
    Driver(driver::Error),
    #[error(
        "the ring kernel's {} blocks of {} threads wait for each other, so all must run at once, and {gpu} runs {resident} \
         ({multiprocessors} multiprocessors, {} each): give the device fewer workers (`workers` of its [[devices]])",
        grid.blocks, grid.threads, resident / multiprocessors.max(&1)
    )]
    Refused { gpu: String, grid: Grid, resident: u32, multiprocessors: u32 },
    #[error("{gpu} has {} MiB of free memory, and the device needs {} MiB: {error}", free_bytes >> 20, needs_bytes >> 20)]
    Memory { gpu: String, needs_bytes: u64, free_bytes: u64, error: driver::Error },
    #[error(
        "the {} KiB that the device shares with its node cannot be pinned: {error}; raise the limit of locked memory \
         (`ulimit -l`, LimitMEMLOCK), or make the queues shorter", bytes >> 10
    )]
    Pin { bytes: usize, error: driver::Error },
    /// The kernel has ended, and no call to the GPU works in this process any more.
    #[error("the ring kernel ended in an error: {0}")]
    Sticky(driver::Error),
    #[error(
        "the ring kernel has no memory left for its actors, messages or timers: give the device more (`memory_bytes` of its [[devices]])"
    )]
    KernelOutOfMemory,
    #[error(
        "the ring kernel has no room for the checkpoint's contents: put fewer devices on its GPU, or use a larger GPU"
    )]
    RestoreOutOfMemory,
    #[error("the ring kernel exited unexpectedly, with reason {0}")]
    KernelFailed(u32),
    #[error(
        "the ring kernel needs {} KiB of stack for each thread, but {gpu} has room for {} KiB, because its driver reserves a stack \
         for each of {threads} threads", needs_bytes.div_ceil(1024), limit_bytes >> 10
    )]
    Stack { gpu: String, needs_bytes: u64, limit_bytes: u64, threads: u64, fits_unused_gpu: bool },
}

/// The largest stack that a GPU's thread can have.
pub const STACK_BYTES_MAX: u64 = 512 << 10;
/// The stack that a new context has already reserved for each thread.
const STACK_BYTES_RESERVED: u64 = 1 << 10;

/// The kernel that reads the GPU's clock, so that the host can measure the offset from its own.
const CLOCK: &str = "rh_clock";
/// The kernel that measures the resolution of the GPU's clock: 32 ns to 1 µs, depending on the GPU.
const CLOCK_TICK: &str = "rh_clock_tick";
const CLOCK_TEXT: &str = "
#ifdef __CUDACC__
extern \"C\" __global__ void rh_clock(unsigned long long* to) {
    unsigned long long now;
    asm volatile(\"mov.u64 %0, %%globaltimer;\" : \"=l\"(now));
    *to = now;
}
extern \"C\" __global__ void rh_clock_tick(unsigned long long* to) {
    unsigned long long last, now, least = ~0ull;
    asm volatile(\"mov.u64 %0, %%globaltimer;\" : \"=l\"(last));
    for (int ticks = 0; ticks < 8; last = now) {
        asm volatile(\"mov.u64 %0, %%globaltimer;\" : \"=l\"(now));
        if (now == last) continue;
        if (now - last < least) least = now - last;
        ticks++;
    }
    *to = least;
}
#endif
";

/// Generates the program of a device that serves segments of this shape.
///
/// # Errors
/// As [`ring_kernel::source`].
pub fn program(registry: &Registry, shape: &Shape, plan: &Plan) -> Result<Program, ring_kernel::Error> {
    let mut text = ring_kernel::source(registry, shape, plan)?;
    let _ = writeln!(text, "// ---- the clock{CLOCK_TEXT}");
    let actors: Vec<_> =
        registry.types().iter().map(|actor| (actor.schema.name.as_str(), Source::from(actor))).collect();
    Ok(Program::new(text, &actors))
}

/// Returns the program for [`trial`].
pub(super) fn trial_program() -> Program {
    Program::new(CLOCK_TEXT.into(), &[])
}

/// Launches a small kernel in the same way as a ring kernel. Returns whether its store to the host's memory has arrived.
///
/// # Safety
/// The code is the result of [`Compiler::compile_trial`](super::compile::Compiler::compile_trial).
pub unsafe fn trial(driver: Driver, gpu: &Gpu, code: &[u8]) -> Result<bool, Error> {
    /// The largest page of the supported processors.
    #[repr(C, align(65536))]
    struct Page(AtomicU64);

    // It is leaked, because a kernel may still be running after an error.
    let page: &Page = Box::leak(Box::new(Page(AtomicU64::new(u64::MAX))));
    let context = Context::new(driver, gpu.number)?;
    // SAFETY: guaranteed by the caller.
    let module = unsafe { context.module(code) }.map_err(classify_call)?;
    let kernel = module.kernel(CLOCK).map_err(classify_call)?;
    // SAFETY: the page is aligned and is never freed. Its only word is atomic.
    let pinned = unsafe { context.pin(NonNull::from(page).cast(), size_of::<Page>()) }.map_err(classify_call)?;
    let stream = context.stream().map_err(classify_call)?;
    // SAFETY: the kernel takes the address of 8 bytes.
    let launched = unsafe { stream.launch_cooperative(&kernel, Grid { blocks: 1, threads: 1 }, &[pinned.address]) };
    launched.and_then(|()| stream.wait()).map_err(classify_call)?;
    Ok(page.0.load(Acquire) != u64::MAX)
}

/// A device that runs on a GPU. One thread owns it.
///
/// It must have ended before it is dropped. Dropping it frees the memory that its kernel uses, and that waits for the kernel.
pub struct Device {
    // The fields are dropped in this order: each before the ones that it uses.
    stream: Stream,
    module: Module,
    arena: Memory,
    arena_bytes: u64,
    _pinned: Pinned,
    grid: Grid,
    /// The arguments of `kernel.cuh`.
    arguments: [u64; 3],
    /// Whether the last launch may still be running.
    is_running: bool,
    pump: Pump,
    segment: Arc<Segment>,
}

/// The result of polling a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// It is running, or idle. Poll again after this time.
    Runs(Duration),
    /// Its kernel has ended cleanly, at the node's request.
    Ended,
}

impl Device {
    /// Launches the kernel in this machine code to serve the segment. `plan` is the plan that the code was compiled for. Once the
    /// kernel is up, [`Device::look`] notifies the node through the segment and its bell.
    ///
    /// # Safety
    /// The code is a complete cubin of [`program`] for this segment's shape and this plan.
    pub unsafe fn start(
        driver: Driver,
        gpu: &Gpu,
        code: &[u8],
        plan: &Plan,
        segment: &Arc<Segment>,
        node: Arc<dyn Bell>,
    ) -> Result<Device, Error> {
        let context = Context::new(driver, gpu.number)?;
        // SAFETY: guaranteed by the caller.
        let module = unsafe { context.module(code) }.map_err(classify_call)?;
        let kernel = module.kernel(KERNEL).map_err(classify_call)?;
        let name = || format!("cuda:{} ({})", gpu.number, gpu.name);

        let grid = Grid { blocks: blocks(segment.shape()), threads: plan.threads };
        let each = kernel.blocks_per_multiprocessor(grid.threads).map_err(classify_call)?;
        let resident = each * gpu.multiprocessors;
        if grid.blocks > resident {
            return Err(Error::Refused { gpu: name(), grid, resident, multiprocessors: gpu.multiprocessors });
        }

        let needs_bytes = module.constant(ARENA_BYTES).map_err(classify_call)?;
        let free_bytes = gpu.available_bytes(context.memory_bytes().map_err(classify_call)?.0);
        let arena = context.allocate(needs_bytes).map_err(|error| match error.code {
            OUT_OF_MEMORY => Error::Memory { gpu: name(), needs_bytes, free_bytes, error },
            _ => classify_call(error),
        })?;
        // Without this check, the launch would fail with "out of memory" or "invalid value", which do not name the cause.
        let stack_bytes = kernel.stack_bytes().map_err(classify_call)?;
        let threads = u64::from(context.threads_per_multiprocessor().map_err(classify_call)? * gpu.multiprocessors);
        let limit =
            |free: u64| (STACK_BYTES_RESERVED + free.saturating_sub(needs_bytes) / threads.max(1)).min(STACK_BYTES_MAX);
        if stack_bytes > limit(free_bytes) {
            let (limit_bytes, fits_unused_gpu) = (limit(free_bytes), stack_bytes <= limit(gpu.memory_bytes));
            return Err(Error::Stack { gpu: name(), needs_bytes: stack_bytes, limit_bytes, threads, fits_unused_gpu });
        }
        let bytes = segment.shape().bytes();
        // SAFETY: the mapping is page-aligned and lives as long as the segment, which outlives the device. Everything that both
        // sides write is atomic, or a slot that the ring protocol gives to one of them.
        let pinned = unsafe { context.pin(segment.base(), bytes) }.map_err(|error| match error.code {
            OUT_OF_MEMORY => Error::Pin { bytes, error },
            _ => classify_call(error),
        })?;
        let stream = context.stream().map_err(classify_call)?;
        // SAFETY: the arena is `needs_bytes` long, and the stream is done before anything else happens.
        unsafe { stream.zero(&arena, needs_bytes) }.and_then(|()| stream.wait()).map_err(classify_call)?;
        let epoch_offset_ns = epoch_offset_ns(&module, &stream, &arena).map_err(classify_call)?;
        let device_tick_ns = device_tick_ns(&module, &stream, &arena).map_err(classify_call)?;
        // SAFETY: the clock kernels wrote the arena's first word, which this sets to zero again.
        unsafe { stream.zero(&arena, 8) }.and_then(|()| stream.wait()).map_err(classify_call)?;
        let arguments = [arena.address, pinned.address, epoch_offset_ns];
        let mut pump = Pump::new(segment.clone(), node, Options { device_tick_ns, ..Options::default() });
        if plan.returns {
            pump.begin_launch();
        }
        let (arena_bytes, _pinned, segment) = (needs_bytes, pinned, segment.clone());
        let mut device =
            Device { stream, module, arena, arena_bytes, _pinned, grid, arguments, is_running: false, pump, segment };
        device.launch()?;
        Ok(device)
    }

    fn launch(&mut self) -> Result<(), Error> {
        let kernel = self.module.kernel(KERNEL).map_err(classify_call)?;
        // SAFETY: the arena and the segment in the arguments live as long as the device.
        unsafe { self.stream.launch_cooperative(&kernel, self.grid, &self.arguments) }.map_err(classify_call)?;
        self.is_running = true;
        Ok(())
    }

    /// Waits between two polls: see [`Pump::wait`].
    pub fn wait(&mut self, bell: &EventBell, pause: Duration) {
        self.pump.wait(bell, pause);
    }

    /// Checks whether the kernel is still running, does the work that the kernel cannot do itself, and launches a kernel that has
    /// returned: see [`Pump`].
    ///
    /// # Errors
    /// If the kernel did not end cleanly, or cannot be launched again. The error says why.
    pub fn look(&mut self) -> Result<Look, Error> {
        self.is_running = self.is_running && !self.stream.is_done().map_err(Error::Sticky)?;
        match self.pump.step(self.is_running) {
            Next::Wait(pause) => Ok(Look::Runs(pause)),
            Next::Launch => self.launch().map(|()| Look::Runs(Duration::ZERO)),
            Next::End => self.end().map(|()| Look::Ended),
        }
    }

    fn end(&self) -> Result<(), Error> {
        match self.segment.kernel().failed.load(Acquire) {
            0 => {
                // Wipe the actors' states, so that the next program to get this memory cannot read them.
                // SAFETY: the kernel has ended, and the arena is `arena_bytes` long.
                unsafe { self.stream.zero(&self.arena, self.arena_bytes) }.map_err(Error::Sticky)?;
                self.stream.wait().map_err(Error::Sticky)
            }
            1 => Err(Error::KernelOutOfMemory),
            2 => Err(Error::RestoreOutOfMemory),
            code => Err(Error::KernelFailed(code)),
        }
    }
}

/// Returns the ring kernel's number of blocks, as `memory.cuh` counts them: the workers, one for control, and two for each ring
/// pair.
pub fn blocks(shape: &Shape) -> u32 {
    shape.workers + 1 + 2 * shape.ring_pairs() as u32
}

/// Classifies a call that failed before the kernel runs. Its error is either harmless, or sticky: every later call returns it
/// too.
fn classify_call(error: driver::Error) -> Error {
    if error.is_sticky() { Error::Sticky(error) } else { Error::Driver(error) }
}

/// Measures the offset from the GPU's clock to nanoseconds since the Unix epoch. Each sample is taken between two readings of the
/// host's clock, and the one with the shortest round trip is the most precise.
fn epoch_offset_ns(module: &Module, stream: &Stream, arena: &Memory) -> Result<u64, driver::Error> {
    const SAMPLES: u32 = 16;
    let clock = module.kernel(CLOCK)?;
    let mut best = (u64::MAX, 0);
    for _ in 0..SAMPLES {
        let before = since_epoch_ns();
        run_query(&clock, stream, arena)?;
        let after = since_epoch_ns();
        let between = after.saturating_sub(before);
        if between < best.0 {
            let device = arena.first_word()?;
            best = (between, (before + between / 2).wrapping_sub(device));
        }
    }
    Ok(best.1)
}

fn device_tick_ns(module: &Module, stream: &Stream, arena: &Memory) -> Result<u64, driver::Error> {
    run_query(&module.kernel(CLOCK_TICK)?, stream, arena)?;
    arena.first_word()
}

/// Runs a small kernel that leaves its result in the arena's first word.
fn run_query(kernel: &Kernel<'_>, stream: &Stream, arena: &Memory) -> Result<(), driver::Error> {
    // SAFETY: the kernel takes the address of 8 bytes, and has ended before the arena is used for anything else.
    unsafe { stream.launch_cooperative(kernel, Grid { blocks: 1, threads: 1 }, &[arena.address]) }?;
    stream.wait()
}

fn since_epoch_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}
