//! CUDA devices: which GPUs a node uses, and the process that serves one.
//!
//! The node itself never loads a driver, because a driver that crashes or hangs takes its process with it. Only device
//! hosts and the [`PROBE`] process load one.

use std::io::Write;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use ringhold_actor::registry::Registry;
use ringhold_cluster::placement;
use ringhold_kernels::bell::{Bell, EventBell};
use ringhold_kernels::gpu::budget::{self, Capacity};
use ringhold_kernels::gpu::class::Class;
use ringhold_kernels::gpu::compile::{self, Compiler, options};
use ringhold_kernels::gpu::driver::{self, Driver, Gpu};
use ringhold_kernels::gpu::launch::{self, Look};
use ringhold_kernels::gpu::needs::{self, CHECK_THE_DRIVER, MEMORY_BYTES_MIN, Needs};
use ringhold_kernels::gpu::nvml::Health;
use ringhold_kernels::gpu::xid::Xid;
use ringhold_kernels::ring_kernel::{self, Plan, THREADS_MIN};
use ringhold_kernels::segment::{STOP_AT_ONCE, Segment};
use ringhold_storage::kernels::{Kernels, Recipe};
use serde::Deserialize;
use tracing::{info, warn};

use super::compilation::{REPORT_INTERVAL, with_progress};
use super::exit_reason::ExitReason;
use super::gpu_monitor::GpuMonitor;
use super::host::{EMULATED_BYTES, Planned, workers};
use super::machine::GPU_TIMEOUT;
use super::sharing::{self, Sharing};
use super::topology;
use crate::config::{self, Cores, DeviceKind, Fallback, Host};
use crate::runtime::logs;
use crate::runtime::program::own_program;

/// The name of the hidden role that lists the machine's GPUs, by printing a [`super::machine::Machine`] as JSON. Its
/// arguments are the numbers of the GPUs whose free memory it measures, or [`ALL_GPUS`], which also tries each.
pub const PROBE: &str = "gpu-probe";
pub const ALL_GPUS: &str = "all";

/// The timeout for the driver to answer: a base, plus an amount for each GPU. Unless the driver is kept loaded
/// (`nvidia-persistenced`), it initializes each GPU again, which takes 1 to 3 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_LIMIT_OF_GPU: Duration = Duration::from_secs(4);
/// The base if no device asks for a GPU by its number. The node then does without GPUs rather than keep its user waiting.
const AUTO_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a GPU to report the cause of a driver error.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a kernel whose node has exited has to finish its work, and then to exit without finishing it.
const LAST_WORK_TIMEOUT: Duration = Duration::from_secs(5);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for a GPU to answer a query, and the first small launches, before its kernel runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The probe's findings about this machine's GPUs.
#[derive(Debug, Default, Deserialize)]
struct Probed {
    gpus: Vec<ProbedGpu>,
    /// The reason why there are no GPUs.
    no_gpus: Option<String>,
    /// Whether that reason is a failure.
    driver_fails: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ProbedGpu {
    name: String,
    memory_bytes: u64,
    memory_free_bytes: Option<u64>,
    integrated: bool,
    multiprocessors: u32,
    /// Whether the GPU drives a display.
    kernel_timeout: bool,
    usable: bool,
    unmet: Vec<Reason>,
    /// The reason why the GPU does not answer.
    error: Option<String>,
    health: Option<Health>,
    place: placement::Place,
    /// Whether kernels of several processes can run on the GPU concurrently.
    mps: Option<bool>,
}

#[derive(Debug, Deserialize)]
struct Reason {
    reason: String,
}

impl ProbedGpu {
    fn capacity(&self) -> Capacity {
        let ProbedGpu { memory_bytes, memory_free_bytes, integrated, multiprocessors, .. } = *self;
        Capacity { total_bytes: memory_bytes, free_bytes: memory_free_bytes, integrated, multiprocessors }
    }

    fn why_not(&self) -> Option<String> {
        let unmet = || self.unmet.iter().map(|unmet| unmet.reason.as_str()).collect::<Vec<_>>().join("; ");
        (!self.usable).then(|| self.error.as_ref().map_or_else(unmet, |error| format!("{error}; {CHECK_THE_DRIVER}")))
    }
}

/// Plans a node's devices by resolving everything that the configuration leaves open: kinds, GPUs, the workers on each
/// GPU, and each device's fallbacks.
pub fn plan(devices: &config::Devices) -> Vec<Planned> {
    let on_a_gpu = |device: &config::Device| match device.kind {
        DeviceKind::Auto => device.host == Host::Process,
        kind => kind == DeviceKind::Cuda,
    };
    // Measuring free memory takes some of it, which could disturb other programs on GPUs that this node does not use.
    let budgeted = devices.0.iter().filter(|device| on_a_gpu(device) && device.memory_bytes.is_none());
    let measured =
        budgeted.map(|device| if device.kind == DeviceKind::Auto { ALL_GPUS.into() } else { device.gpu.to_string() });
    let timeout = probe_timeout(devices, gpus_in(Path::new(topology::SYSTEM)));
    let probed = if devices.0.iter().any(on_a_gpu) { probe(measured.collect(), timeout) } else { Probed::default() };
    let mut planned = decide(devices, &probed, &topology::of_this_process());
    settle_cores(&mut planned, Path::new(topology::SYSTEM), &topology::allowed());
    take_turns(&planned, &probed).iter().for_each(|why| warn!("{why}"));
    planned
}

/// The number of busy threads in the host of a GPU device.
const HOST_THREADS: usize = 2;

/// Chooses the cores of each device whose configuration leaves them open, which also determines the device's NUMA node.
fn settle_cores(planned: &mut [Planned], system: &Path, allowed: &str) {
    for Planned { device, .. } in planned.iter_mut().filter(|planned| planned.device.kind != DeviceKind::Cuda) {
        if let Cores::These(cores) = &device.cores {
            device.workers.get_or_insert(cores.iter().count() as u32);
        }
    }
    let wanted = |planned: &Planned| match planned.device.kind {
        DeviceKind::Cuda => topology::Wanted { near: planned.place.numa_node, threads: HOST_THREADS },
        _ => topology::Wanted { near: None, threads: workers(planned.device.workers) },
    };
    let auto: Vec<usize> = (0..planned.len()).filter(|n| planned[*n].device.cores == Cores::Auto).collect();
    let wanted: Vec<_> = auto.iter().map(|number| wanted(&planned[*number])).collect();
    for (number, share) in auto.into_iter().zip(topology::share_out(system, allowed, &wanted)) {
        planned[number].device.cores = share.map_or(Cores::Any, |(_, cores)| Cores::These(cores));
    }
    for Planned { device, fallbacks, place, .. } in planned {
        if let Cores::These(cores) = &device.cores
            && device.kind != DeviceKind::Cuda
        {
            place.numa_node = topology::of_cpus(system, &cores.to_string()).numa_node;
        }
        fallbacks.iter_mut().for_each(|fallback| fallback.cores = device.cores.clone());
    }
}

/// Returns a warning for each GPU that several devices share but that runs only one kernel at a time. The driver has to
/// preempt one device's kernel to run another.
fn take_turns(planned: &[Planned], probed: &Probed) -> Vec<String> {
    let devices = config::Devices(planned.iter().map(|planned| planned.device.clone()).collect());
    let shared = (0..).zip(&probed.gpus).filter(|(gpu, about)| about.mps != Some(true) && sharers(&devices, *gpu) > 1);
    let why = |(gpu, _): (u32, &ProbedGpu)| {
        let on_it = (0..devices.0.len()).filter(|index| {
            let device = &devices.0[*index];
            device.kind == DeviceKind::Cuda && device.gpu == gpu
        });
        let names: Vec<String> = on_it.map(|index| format!("`{}`", devices.name(index))).collect();
        format!(
            "devices {} share cuda:{gpu}, which runs the kernel of one process at a time: each pauses while another runs. Give \
             each a GPU of its own, or start NVIDIA's Multi-Process Service (`nvidia-cuda-mps-control -d`) before the node",
            names.join(" and ")
        )
    };
    shared.map(why).collect()
}

/// The number of workers on a GPU that cannot be probed. It is low enough for every supported GPU.
const WORKERS_UNSEEN: u32 = 32;

/// `cpus` is the location of devices without a GPU.
fn decide(devices: &config::Devices, probed: &Probed, cpus: &placement::Place) -> Vec<Planned> {
    // A GPU with a display is chosen automatically only if there is no other.
    let has_other = probed.gpus.iter().any(|gpu| gpu.usable && !gpu.kernel_timeout);
    let is_chosen = |gpu: &ProbedGpu| gpu.usable && !(gpu.kernel_timeout && has_other);
    let usable = || (0..).zip(&probed.gpus).filter(|(_, gpu)| is_chosen(gpu)).map(|(number, _)| number);
    let mut planned = Vec::new();
    for device in &devices.0 {
        match device.kind {
            DeviceKind::Auto if device.host == Host::Process && usable().next().is_some() => {
                planned.extend(on_each(device, usable()));
            }
            DeviceKind::Auto => planned.push(config::Device { kind: DeviceKind::Cpu, ..device.clone() }),
            DeviceKind::Cpu | DeviceKind::Cuda | DeviceKind::Emulated => planned.push(device.clone()),
        }
    }
    let planned = config::Devices(planned);
    let sharing = Sharing::of(devices);
    let idle = usable().filter(|gpu| sharers(&planned, *gpu) == 0).collect::<Vec<u32>>();
    planned.0.iter().map(|device| one(device, sharing.is_asked_of(device), &planned, &idle, probed, cpus)).collect()
}

/// Returns the devices that an `auto` device becomes on these GPUs.
pub fn on_each(device: &config::Device, gpus: impl Iterator<Item = u32>) -> impl Iterator<Item = config::Device> {
    gpus.enumerate().map(|(nth, gpu)| {
        let name = device.name.as_ref().map(|name| if nth == 0 { name.clone() } else { format!("{name}-{nth}") });
        config::Device { kind: DeviceKind::Cuda, gpu, name, ..device.clone() }
    })
}

fn one(
    device: &config::Device,
    shares_gpu: bool,
    all: &config::Devices,
    idle: &[u32],
    probed: &Probed,
    cpus: &placement::Place,
) -> Planned {
    let workers = |gpu: u32, sharers: u32| {
        let blocks = probed.gpus.get(gpu as usize).map_or(0, |gpu| gpu.multiprocessors) / sharers.max(1);
        if blocks == 0 { WORKERS_UNSEEN } else { budget::workers(blocks) }
    };
    let mut planned = Planned { device: device.clone(), unusable: None, fallbacks: Vec::new(), place: cpus.clone() };
    if device.kind == DeviceKind::Cuda {
        let (number, count) = (device.gpu, probed.gpus.len());
        planned.unusable = match (probed.gpus.get(number as usize), &probed.no_gpus) {
            (Some(gpu), _) => gpu.why_not(),
            (None, Some(why)) => Some(why.clone()),
            (None, None) => Some(format!("this machine has {count}, numbered from 0")),
        };
        planned.device.workers.get_or_insert(workers(number, sharers(all, number)));
        // For a GPU that becomes usable later, its host makes the budget.
        let gpu = probed.gpus.get(number as usize).filter(|gpu| gpu.usable && gpu.memory_bytes > 0);
        let parts = |gpu: &ProbedGpu| sharing::budget_parts(sharers(all, number), shares_gpu || gpu.kernel_timeout);
        let takes = gpu.map(|gpu| gpu.capacity().share_bytes(parts(gpu)));
        planned.device.memory_bytes = device.memory_bytes.or(takes);
        planned.place = probed.gpus.get(number as usize).map(|gpu| gpu.place.clone()).unwrap_or_default();
    }
    if device.kind == DeviceKind::Emulated {
        planned.device.memory_bytes.get_or_insert(EMULATED_BYTES);
    }
    let on_a_gpu = matches!(device.kind, DeviceKind::Cuda | DeviceKind::Emulated);
    if device.kind == DeviceKind::Cuda && device.fallback == Fallback::Auto {
        let other = |gpu: &u32| config::Device { gpu: *gpu, workers: Some(workers(*gpu, 1)), ..device.clone() };
        planned.fallbacks.extend(idle.iter().map(other));
    }
    if on_a_gpu && device.fallback != Fallback::None {
        planned.fallbacks.push(config::Device { kind: DeviceKind::Cpu, gpu: 0, workers: None, ..device.clone() });
    }
    planned
}

/// Returns how many of the devices share this GPU.
pub fn sharers(devices: &config::Devices, gpu: u32) -> u32 {
    devices.0.iter().filter(|device| device.kind == DeviceKind::Cuda && device.gpu == gpu).count() as u32
}

/// Returns how long the probe may take on a machine with this many GPUs on its bus. Under WSL2 there are none.
fn probe_timeout(devices: &config::Devices, gpus: u32) -> Duration {
    if devices.0.iter().any(|device| device.kind == DeviceKind::Cuda) {
        PROBE_TIMEOUT + (PROBE_LIMIT_OF_GPU + GPU_TIMEOUT) * gpus
    } else {
        AUTO_PROBE_TIMEOUT + PROBE_LIMIT_OF_GPU * gpus.max(1)
    }
}

/// Probes for GPUs in a child process of this binary. If the probe fails, its error becomes the reason why there are no
/// GPUs.
fn probe(measured: Vec<String>, timeout: Duration) -> Probed {
    let none = |why: String| Probed { no_gpus: Some(why), driver_fails: true, ..Probed::default() };
    let probed = match ask(measured, timeout).map(|text| serde_json::from_str::<Probed>(&text)) {
        Ok(Ok(probed)) => probed,
        Ok(Err(_)) => none("the GPU probe process gave an invalid answer".into()),
        Err(why) => none(why),
    };
    for (number, gpu) in probed.gpus.iter().enumerate() {
        match gpu.why_not() {
            None => info!("cuda:{number} ({}) can run a device", gpu.name),
            Some(why) => warn!(gpu = number, "cuda:{number} ({}) cannot run a device: {why}", gpu.name),
        }
        gpu.health.iter().flat_map(Health::notes).for_each(|note| warn!("cuda:{number} ({}): {note}", gpu.name));
    }
    match &probed.no_gpus {
        Some(why) if probed.driver_fails => warn!(gpu = ALL_GPUS, "cannot use any GPU: {why}"),
        Some(why) => info!("no GPU: {why}"),
        None => {}
    }
    probed
}

/// Counts the NVIDIA GPUs on the PCI bus, whether or not their driver is running.
fn gpus_in(system: &Path) -> u32 {
    let says = |device: &Path, file: &str, begins: &str| {
        std::fs::read_to_string(device.join(file)).is_ok_and(|text| text.starts_with(begins))
    };
    let devices = std::fs::read_dir(system.join("bus/pci/devices")).into_iter().flatten().flatten();
    // The vendor, and the class of all display and 3D controllers.
    let gpus =
        devices.filter(|device| says(&device.path(), "vendor", "0x10de") && says(&device.path(), "class", "0x03"));
    gpus.count() as u32
}

fn ask(measured: Vec<String>, limit: Duration) -> Result<String, String> {
    let failed = |e: std::io::Error| format!("cannot run the GPU probe process: {e}");
    let mut child = Command::new(own_program().map_err(failed)?)
        .arg(PROBE)
        .args(measured)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let mut stdout = child.stdout.take().expect("it was asked for");
    let read = std::thread::spawn(move || std::io::read_to_string(&mut stdout));
    let began = Instant::now();
    while child.try_wait().map_err(failed)?.is_none() {
        if began.elapsed() > limit {
            // This fails only if the process is gone already.
            let _ = child.kill();
            // A process that is stuck in the driver does not exit even then.
            std::thread::spawn(move || child.wait());
            return Err(format!(
                "the driver did not answer within {} s; {CHECK_THE_DRIVER}. If it is only slow, run `nvidia-persistenced`, or give a \
                 device `kind = \"cuda\"`, which waits longer",
                limit.as_secs()
            ));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    let status = child.wait().map_err(failed)?;
    if !status.success() {
        return Err(format!("the GPU probe process ended with {status}: the driver may be broken; {CHECK_THE_DRIVER}"));
    }
    read.join().expect("reading does not panic").map_err(failed)
}

/// The reason why a device host exits.
pub struct Failed {
    pub ending: ExitReason,
    pub message: String,
}

impl Failed {
    pub fn new(ending: ExitReason, message: impl ToString) -> Failed {
        Failed { ending, message: message.to_string() }
    }

    /// Ends this device host. Its node reads the message from standard output, and logs it together with the consequences.
    pub(super) fn exit(self) -> ! {
        // Without the message, the node still has the exit code.
        let _ = writeln!(std::io::stdout(), "{}", self.message);
        logs::finish();
        std::process::exit(self.ending.code().into())
    }
}

impl From<driver::Absent> for Failed {
    fn from(absent: driver::Absent) -> Failed {
        use driver::Absent;
        let class = match &absent {
            // This may be temporary, for example while a driver is being installed.
            Absent::NoLibrary(_) | Absent::Broken { .. } | Absent::Old(_) => Class::Resource,
            Absent::NotStarted(error) => Class::of(error.code),
            // There was a GPU when the node started.
            Absent::NoGpu(_) => Class::Fatal,
        };
        Failed::new(ExitReason::Driver(class), absent)
    }
}

impl From<launch::Error> for Failed {
    fn from(error: launch::Error) -> Failed {
        use launch::Error;
        let ending = match &error {
            Error::Absent(absent) => return absent.clone().into(),
            Error::Driver(error) => ExitReason::Driver(Class::of(error.code)),
            Error::Refused { .. } => ExitReason::LaunchRefused,
            Error::Stack { fits_unused_gpu: true, .. } => ExitReason::OutOfMemory,
            Error::Stack { .. } => ExitReason::StackTooLarge,
            Error::Memory { .. } | Error::Pin { .. } | Error::KernelOutOfMemory | Error::RestoreOutOfMemory => {
                ExitReason::OutOfMemory
            }
            Error::Sticky(error) => ExitReason::Sticky(error.code),
            Error::KernelFailed(_) => ExitReason::Failed,
        };
        Failed::new(ending, error)
    }
}

/// The GPU, and the share of it, on which a device host serves a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub gpu: u32,
    /// The number of devices that share the GPU, including this one.
    pub sharers: u32,
    /// How much memory to allocate. `None` means the default share.
    pub memory_bytes: Option<u64>,
}

/// Serves the segment on a GPU until the node asks the host to stop, or `node_gone` is set. The node rings `own` after a push.
pub fn serve(
    place: Place,
    segment: &Arc<Segment>,
    registry: &Registry,
    kernels: &Path,
    node: Arc<dyn Bell>,
    own: &EventBell,
    node_gone: &AtomicBool,
) -> Result<(), Failed> {
    let driver = Driver::open()?;
    let (gpu, compiler) = gpu(&driver, place.gpu)?;
    // A process that died while its kernel ran may have left the GPU in a bad state. Check that the GPU still responds
    // before relying on it: first with a context and a query, and after compilation with small launches that precede
    // the kernel's.
    let asked = answering(&gpu, "how much of its memory is free", || driver.memory_free_bytes(&gpu));
    let free_bytes = asked.map_err(|e| no_answer(gpu.number, e))?;
    let Gpu { memory_bytes: total_bytes, integrated, multiprocessors, .. } = gpu;
    let capacity = Capacity { total_bytes, free_bytes: Some(free_bytes), integrated, multiprocessors };
    if place.memory_bytes.is_none() && free_bytes < budget::FREE_BYTES_MIN {
        let why = needs::Unmet::FreeMemory { has_bytes: free_bytes };
        return Err(Failed::new(ExitReason::OutOfMemory, format!("cuda:{} ({}): {why}", gpu.number, gpu.name)));
    }
    let returns = sharing::is_wanted(gpu.kernel_timeout);
    let parts = sharing::budget_parts(place.sharers, returns);
    let bytes = place.memory_bytes.unwrap_or_else(|| capacity.late_share_bytes(parts));
    info!(
        "cuda:{} has {} MiB of free memory; the device's budget is {} MiB",
        gpu.number,
        free_bytes >> 20,
        bytes >> 20
    );
    if returns {
        let why = if gpu.kernel_timeout { "it drives a display" } else { "it is asked to" };
        info!("the device shares cuda:{}, because {why}", gpu.number);
    }
    let plan = kernel_plan(bytes, returns, registry, segment);
    segment.kernel().table_bytes_max.store(plan.table_bytes(segment.shape().workers), Ordering::Relaxed);
    let compile = || code(&compiler, &gpu, registry, segment, &plan, kernels);
    let code = with_progress(&segment.device().compiling, REPORT_INTERVAL, compile)?;
    if node_gone.load(Ordering::Acquire) {
        // The node's successor may need the GPU's memory.
        return Ok(());
    }

    let watch = GpuMonitor::start(&gpu, segment);
    // The driver's error for a lost GPU differs from call to call, so prefer the GPU's own report.
    let explain =
        |error: launch::Error| watch.fatal(REPORT_TIMEOUT).map_or_else(|| with_actor(error, registry), untrusted);
    // SAFETY: the code was compiled, now or earlier, for this segment's shape and this plan, as its hash confirms.
    let start = || unsafe { launch::Device::start(driver, &gpu, &code, &plan, segment, node) };
    let device =
        answering(&gpu, "what time it is, in the launches before that of the ring kernel", start).map_err(explain)?;
    // The device must never be dropped while the kernel runs, not even by a panic: see its documentation.
    let mut device = ManuallyDrop::new(device);
    let mut alone: Option<Instant> = None;
    loop {
        match device.look() {
            Ok(Look::Runs(pause)) => device.wait(own, pause),
            Ok(Look::Ended) => break,
            Err(error) => return Err(explain(error)),
        }
        if let Some(xid) = watch.fatal(Duration::ZERO) {
            return Err(untrusted(xid));
        }
        if node_gone.load(Ordering::Acquire) {
            let since = *alone.get_or_insert_with(Instant::now);
            // Only the node writes this word, and the node is gone.
            let stop = if since.elapsed() > LAST_WORK_TIMEOUT { STOP_AT_ONCE } else { 1 };
            segment.node().stop.store(stop, Ordering::Release);
            if since.elapsed() > LAST_WORK_TIMEOUT + LEAVE_TIMEOUT {
                return Err(Failed::new(ExitReason::Failed, "the node has exited, but the kernel does not stop"));
            }
        }
    }
    // SAFETY: the device is not used again, and its kernel has exited.
    unsafe { ManuallyDrop::drop(&mut device) };
    Ok(())
}

/// Compiles the kernel that [`serve`] would run into the cache. Without a memory budget, that kernel is not known yet.
pub(super) fn compile(place: Place, segment: &Segment, registry: &Registry, kernels: &Path) -> Result<(), Failed> {
    let Some(bytes) = place.memory_bytes else { return Ok(()) };
    let (gpu, compiler) = gpu(&Driver::open()?, place.gpu)?;
    let plan = kernel_plan(bytes, sharing::is_wanted(gpu.kernel_timeout), registry, segment);
    code(&compiler, &gpu, registry, segment, &plan, kernels).map(drop)
}

fn kernel_plan(bytes: u64, returns: bool, registry: &Registry, segment: &Segment) -> Plan {
    Plan { returns, ..Plan::divide(bytes, ring_kernel::threads(registry, THREADS_MIN), registry, segment.shape()) }
}

/// Adds the actor type that causes an error, if there is one. All handlers share a thread's stack, so the largest determines its size.
fn with_actor(error: launch::Error, registry: &Registry) -> Failed {
    let launch::Error::Stack { needs_bytes, .. } = error else { return error.into() };
    let largest = registry.types().iter().filter(|actor| actor.stack_bytes > 0).max_by_key(|actor| actor.stack_bytes);
    let actor = largest.map_or("the actor types".into(), |actor| format!("actor type `{}`", actor.schema.name));
    let or_memory = if needs_bytes <= launch::STACK_BYTES_MAX { ", or lower the device's `memory_bytes`" } else { "" };
    let message =
        format!("cannot run {actor}: {error}; keep large arrays in the state and use references to them{or_memory}");
    Failed { message, ..error.into() }
}

fn untrusted(xid: Xid) -> Failed {
    Failed::new(
        ExitReason::Xid(xid.0),
        format!("the GPU reported {xid}: it cannot be trusted until an operator has checked it"),
    )
}

/// Makes a call that never returns if the GPU is in a bad state. In that case the process exits, because nothing else
/// can interrupt the call.
fn answering<T>(gpu: &Gpu, question: &'static str, call: impl FnOnce() -> T) -> T {
    let name = format!("cuda:{} ({}, PCI {})", gpu.number, gpu.name, gpu.pci_bus_id);
    within(ANSWER_TIMEOUT, call, move || {
        let message = format!(
            "{name} was asked {question} and has not answered for {} s: look at it with `nvidia-smi`; if it does not answer \
             there either, reset it (`nvidia-smi --gpu-reset`), or restart the machine",
            ANSWER_TIMEOUT.as_secs()
        );
        // The driver's exit handlers may also wait for that call, so abort if the exit hangs.
        std::thread::spawn(|| {
            std::thread::sleep(LEAVE_TIMEOUT);
            std::process::abort()
        });
        Failed::new(ExitReason::NoAnswer, message).exit()
    })
}

/// Makes a call, and runs `late` in another thread if the call has not returned within `limit`.
fn within<T>(limit: Duration, call: impl FnOnce() -> T, late: impl FnOnce() + Send + 'static) -> T {
    let (back, waited) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if waited.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            late();
        }
    });
    let result = call();
    drop(back);
    result
}

fn no_answer(number: u32, error: driver::Error) -> Failed {
    Failed::new(ExitReason::Driver(Class::of(error.code)), format!("cuda:{number} does not answer: {error}"))
}

/// Returns the GPU and its compiler, if they can run a device.
fn gpu(driver: &Driver, number: u32) -> Result<(Gpu, Compiler), Failed> {
    let mut gpus = driver.gpus()?;
    if number as usize >= gpus.len() {
        let message = format!("there is no cuda:{number}: the driver sees {} GPUs, numbered from 0", gpus.len());
        return Err(Failed::new(ExitReason::Driver(Class::Fatal), message));
    }
    let gpu = gpus.swap_remove(number as usize);
    let gpu = gpu.map_err(|e| no_answer(number, e))?;
    let compiler = Compiler::for_gpu(&gpu).map_err(|e| Failed::new(ExitReason::NoKernel, e))?;
    let needs = Needs { memory_bytes: MEMORY_BYTES_MIN, compiler: Some(compiler.toolchain().clone()) };
    let unmet: Vec<_> = needs::check(&gpu, &needs).iter().map(|unmet| unmet.to_string()).collect();
    if unmet.is_empty() {
        return Ok((gpu, compiler));
    }
    Err(Failed::new(ExitReason::LaunchRefused, format!("cuda:{number} ({}): {}", gpu.name, unmet.join("; "))))
}

/// Returns the device's machine code, from the cache or compiled now.
fn code(
    compiler: &Compiler,
    gpu: &Gpu,
    registry: &Registry,
    segment: &Segment,
    plan: &Plan,
    kernels: &Path,
) -> Result<Vec<u8>, Failed> {
    let no_kernel = |message: String| Failed::new(ExitReason::NoKernel, message);
    let program = launch::program(registry, segment.shape(), plan).map_err(|e| no_kernel(e.to_string()))?;
    let architecture = needs::architecture(gpu.capability, &compiler.toolchain().architectures)
        .ok_or_else(|| no_kernel(format!("the compiler does not support compute capability {}", gpu.capability)))?;
    let recipe = Recipe {
        source: program.text(),
        options: &options(architecture),
        compiler: &format!("NVRTC {}", compiler.toolchain().version),
        architecture,
    };
    let (kernels, began) = (Kernels::new(kernels), Instant::now());
    let made = kernels.get(&recipe, || {
        info!("compiling the ring kernel for sm_{architecture}; it is cached for the next start");
        compiler.compile(&program, architecture).map(|compiled| compiled.cubin)
    });
    let kernel = made.map_err(|error| {
        // Another start would fail in the same way.
        let ending = if error.is_final() { ExitReason::NoKernelEver } else { ExitReason::NoKernel };
        let log = match &error {
            compile::Error::Refused(refused) => &refused.log,
            compile::Error::Failed(failed) => &failed.log,
        };
        let said = match kernels.keep_log(&recipe, log) {
            Ok(path) => format!("{error}. The compiler's full output: {}", path.display()),
            Err(e) => format!("{error}. The compiler's full output could not be saved ({e}): {log}"),
        };
        Failed::new(ending, said)
    })?;
    kernel.notes.iter().for_each(|note| warn!("{note}"));
    let (how, took_ms) = (if kernel.cached { "found" } else { "compiled" }, began.elapsed().as_millis());
    info!(took_ms, bytes = kernel.code.len(), "ring kernel for sm_{architecture} {how}");
    Ok(kernel.code)
}

#[cfg(test)]
mod tests;
