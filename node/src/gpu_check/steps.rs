//! The steps of `ringhold gpu-check`, in their order.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_actor::registry::Registry;
use ringhold_kernels::clock_host::ClockReading;
use ringhold_kernels::gpu::budget::{Capacity, FREE_BYTES_MIN};
use ringhold_kernels::gpu::context::Context;
use ringhold_kernels::gpu::driver::{Driver, Gpu};
use ringhold_kernels::gpu::needs::Unmet;
use ringhold_kernels::ring_kernel::THREADS_MIN;

use super::correctness::{self, Checked};
use super::figure::{Figure, Measured};
use super::kernel::{Card, Kernel, Launches, Sizes};
use super::{Failed, actors, ceilings, expect, failed, latency, shared, speed};
use crate::client::text::bytes;
use crate::shipped::rod;

/// Enough for a million actors on the largest GPU. Each launch clears all of it twice.
const MEMORY_BYTES_MAX: u64 = 4 << 30;
/// With less free memory than this for each multiprocessor, some stay unused. Their rings would leave no room for actors.
const MULTIPROCESSOR_BYTES: u64 = 16 << 20;

type Step<T> = (&'static str, fn(&Kernel) -> T);

const CHECKS: [Step<Checked>; 3] = [
    ("arithmetic equals the CPU's", correctness::arithmetic),
    ("a wide actor equals the CPU's", correctness::wide_actor),
    ("messages keep their order", correctness::ordering),
];

const MEASUREMENTS: [Step<Measured>; 6] = [
    ("hops", latency::idle),
    (speed::ASK, speed::ask),
    (speed::FROM_HOST, speed::from_host),
    (speed::HOT, speed::hot),
    ("messages between all actors", speed::between_all),
    ("checkpoint", speed::checkpoint),
];

/// The steps of the kernel that returns.
const SHARED_CHECKS: [Step<Checked>; 3] = [
    ("shared: arithmetic equals the CPU's", correctness::arithmetic),
    ("shared: a wide actor equals the CPU's", correctness::wide_actor),
    ("shared: messages keep their order", correctness::ordering),
];
const SHARED_MEASUREMENTS: [Step<Measured>; 3] = [
    (shared::WAKE, shared::wake),
    ("shared: messages between all actors", shared::between_all),
    ("shared: checkpoint", shared::checkpoint),
];

/// A part of the report, or a change in the check's activity.
pub enum Event {
    /// The name and the description of a part of the setup.
    Fact(&'static str, String),
    /// The compiler runs until the next event. It may take any time.
    Compiling(String),
    /// The GPU is about to be used, with the ring kernel that these launches belong to, if any.
    Launching(Option<Arc<Launches>>),
    /// The result of a check, or the failure of a measurement.
    Checked(&'static str, Checked),
    Measured(Vec<Figure>),
}

/// Runs all steps on the GPU with this number.
///
/// # Errors
/// If the remaining steps cannot run.
pub fn run(number: u32, launch_timeout: Duration, report: impl Fn(Event)) -> Result<(), Failed> {
    let card = Card::open(number)?;
    let (driver, free_bytes) = (Driver::open().map_err(failed)?, card.free_bytes()?);
    describe(&card, &driver, free_bytes).into_iter().for_each(|(name, text)| report(Event::Fact(name, text)));
    expect(free_bytes >= FREE_BYTES_MIN, || Unmet::FreeMemory { has_bytes: free_bytes }.to_string())?;
    let Gpu { memory_bytes: total_bytes, integrated, multiprocessors, .. } = card.gpu;
    let multiprocessors = multiprocessors.min((free_bytes / MULTIPROCESSOR_BYTES) as u32);
    let capacity = Capacity { total_bytes, free_bytes: Some(free_bytes), integrated, multiprocessors };
    let sizes = Sizes::of(multiprocessors, THREADS_MIN, capacity.share_bytes(1).min(MEMORY_BYTES_MAX));
    // Otherwise the driver would create a context for each launch.
    let _context = Context::new(driver, number).map_err(failed)?;

    // These kernels end by themselves. They show that the GPU sees the host's stores, without which a ring kernel cannot be stopped.
    report(Event::Compiling("the kernels that measure the GPU's limits".into()));
    let code = card.compile(&ceilings::program(), None)?;
    report(Event::Launching(None));
    ceilings::measure(&card, &code, sizes.memory, launch_timeout, |figure| report(Event::Measured(vec![figure])))?;

    let check = |returns, is_first| {
        let which = if returns { "the ring kernel for a shared GPU" } else { "the ring kernel" };
        report(Event::Compiling(format!("{which}, which takes about a minute")));
        let mut kernel = Kernel::for_card(&card, registry(), Sizes { returns, ..sizes }, None)?;
        kernel.launch_timeout = Some(launch_timeout);
        if is_first {
            let (workers, memory, seconds) = (sizes.workers, bytes(sizes.memory), kernel.compile_time.as_secs());
            report(Event::Fact("kernel", format!("{workers} workers, a budget of {memory}, compiled in {seconds} s")));
        }
        report(Event::Launching(Some(kernel.launches.clone())));
        if returns {
            run_steps(&kernel, &SHARED_CHECKS, &SHARED_MEASUREMENTS, &report)?;
        } else {
            run_steps(&kernel, &CHECKS, &MEASUREMENTS, &report)?;
        }
        Ok::<_, Failed>(kernel.launches)
    };
    // A fatal error ends the check, so the kernel that a node would run here comes first.
    let (endless, shared) = if card.gpu.kernel_timeout {
        let shared = check(true, true)?;
        (check(false, false)?, shared)
    } else {
        (check(false, true)?, check(true, false)?)
    };
    let (count, longest_ms) = (endless.count.load(Relaxed), endless.longest_ms.load(Relaxed));
    let of_shared =
        format!("shared: {}, the longest {} ms", shared.count.load(Relaxed), shared.longest_ms.load(Relaxed));
    report(Event::Fact("launches", format!("{count} of the ring kernel, the longest {longest_ms} ms; {of_shared}")));
    let clocks =
        [endless, shared].map(|launches| launches.clocks.lock().expect("nothing panics under this lock").clone());
    report(Event::Fact("clock", describe_clocks(&clocks.concat())));
    Ok(())
}

/// Describes the drift that was measured for longest. Each start learns the drift again, and may pause once or twice if it is large.
fn describe_clocks(clocks: &[ClockReading]) -> String {
    let Some(longest) = clocks.iter().max_by_key(|clock| clock.samples) else { return "not measured".into() };
    let drift_ppm = longest.mapping.drift_ppb / 1_000;
    let pauses: u64 = clocks.iter().map(|clock| clock.pauses).sum();
    let paused_ms = clocks.iter().map(|clock| clock.paused_ns).sum::<u64>() / 1_000_000;
    format!("the host's drifts by {drift_ppm:+} ppm; pauses in {} starts: {pauses}, for {paused_ms} ms", clocks.len())
}

fn run_steps(
    kernel: &Kernel,
    checks: &[Step<Checked>],
    measurements: &[Step<Measured>],
    report: impl Fn(Event),
) -> Result<(), Failed> {
    let launches = &kernel.launches;
    let checks = checks.iter().map(|(name, check)| Event::Checked(name, check(kernel)));
    let measurements = measurements
        .iter()
        .map(|(name, measure)| measure(kernel).map_or_else(|why| Event::Checked(name, Err(why)), Event::Measured));
    for event in checks.chain(measurements) {
        report(event);
        if let Some(why) = launches.fatal.get() {
            return Err(why.to_string());
        }
    }
    Ok(())
}

pub fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register::<rod::Actor>().and_then(actors::register).expect("the types have distinct names");
    registry
}

/// Describes the setup, without anything that identifies the machine or its user.
fn describe(Card { gpu, compiler }: &Card, driver: &Driver, free_bytes: u64) -> [(&'static str, String); 5] {
    let build = if cfg!(debug_assertions) { "debug build, which slows the host's side" } else { "release build" };
    let (system, cores) = (rustix::system::uname(), std::thread::available_parallelism().map_or(1, usize::from));
    let (linux, processor) = (system.release().to_string_lossy(), system.machine().to_string_lossy());
    let integrated = if gpu.integrated { ", shared with the host" } else { "" };
    let release = driver.release.as_ref().map(|release| format!("{release}, ")).unwrap_or_default();
    let watchdog = if gpu.kernel_timeout { "with a watchdog, so a node shares this GPU" } else { "no watchdog" };
    [
        ("ringhold", format!("{}, {build}", env!("CARGO_PKG_VERSION"))),
        ("host", format!("Linux {linux}, {processor}, {cores} cores")),
        (
            "gpu",
            format!("{}, compute capability {}, {} multiprocessors", gpu.name, gpu.capability, gpu.multiprocessors),
        ),
        ("memory", format!("{} of {} free{integrated}", bytes(free_bytes), bytes(gpu.memory_bytes))),
        ("driver", format!("{release}CUDA {}, NVRTC {}, {watchdog}", gpu.driver, compiler.toolchain().version)),
    ]
}
