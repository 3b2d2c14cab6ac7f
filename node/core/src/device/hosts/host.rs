//! Device hosts. A host runs a device in a dedicated process, in threads of this process, or (in the simulator) in a
//! task.
//!
//! The node sees a device only through its segment. This module starts and stops the hosts that serve the segment, and
//! provides the bells with which node and host wake each other.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed, Ordering::Release};
use std::time::Duration;

use ringhold_actor::clock::Clock;
use ringhold_actor::outbox::Owners;
use ringhold_actor::registry::Registry;
use ringhold_cluster::placement;
use ringhold_kernels::bell::{Bell, EventBell};
use ringhold_kernels::cpu;
use ringhold_kernels::emulated::{Failure, Program};
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::{STOP_AT_ONCE, Segment, Shape};
use ringhold_wire::network::BoxFuture;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::Signal;
use rustix::thread::{CpuSet, sched_setaffinity};
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, block_in_place};

use super::cuda::{self, Failed, Place};
use super::exit_reason::ExitReason;
use super::sharing;
use super::supervisor::Over;
use crate::config::{self, DeviceKind};
use crate::runtime::logs;
use crate::runtime::memory;
use crate::runtime::memory::Limit;
use crate::runtime::program::own_program;

/// The node's own bell: rung by workers, awaited by a task.
pub trait NodeBell: Bell {
    /// Resolves once the bell has been rung since this last resolved.
    fn rung(&self) -> BoxFuture<'_, ()>;
}

/// The bells of one device.
#[derive(Clone)]
pub struct DeviceBells {
    pub workers: Arc<Vec<Arc<dyn Bell>>>,
    pub node: Arc<dyn NodeBell>,
}

/// Serves a device's segment, one term after the other.
pub trait DeviceHost: Send {
    fn bells(&self) -> DeviceBells;

    /// Starts a host for the segment's term. The previous host must have exited. Returns the process id, if the host is
    /// a process.
    fn start(&mut self, segment: &Arc<Segment>) -> io::Result<Option<u32>>;

    /// Resolves once the host has exited. The future may be dropped at any time and requested again.
    fn over(&mut self) -> BoxFuture<'_, Over>;

    /// Kills the host, if that is possible. `over` resolves when the host has exited.
    fn kill(&mut self);

    /// Whether [`kill`](DeviceHost::kill) can stop a host with a stuck handler. A thread of the node's own process
    /// cannot be killed.
    fn can_be_killed(&self) -> bool {
        true
    }

    /// Whether the host's workers can switch to another shard table while running. The workers of a ring kernel read
    /// their table only once, at startup.
    fn switches(&self) -> bool {
        true
    }

    /// Lets the hosts make a new memory budget once one has run out of memory. The GPU's free memory may have changed.
    fn allow_new_budget(&mut self) {}

    /// Asks the hosts to share their GPU with other programs.
    fn share_gpu(&mut self) {}
}

/// A device's configuration, with every automatic choice resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    pub device: config::Device,
    /// The reason why the device is unavailable, if it is.
    pub unusable: Option<String>,
    /// The device's fallbacks, in order of preference.
    pub fallbacks: Vec<config::Device>,
    /// The device's location, as far as it is known. This is the location of its own GPU, even if it runs on a
    /// fallback.
    pub place: placement::Place,
}

/// Everything that determines the kernel of a device.
#[doc(hidden)]
pub struct Kernel<'a> {
    pub device: &'a config::Device,
    /// The number of devices on its GPU.
    pub sharers: u32,
    pub shares_gpu: bool,
    pub shape: Shape,
    pub registry: &'a Arc<Registry>,
}

/// Creates device hosts. The implementation is chosen once, in `main` or by the simulator.
pub trait Devices: Send + Sync {
    /// Plans the node's devices. By default, only CPU devices are available.
    fn plan(&self, devices: &config::Devices) -> Result<Vec<Planned>, super::Error> {
        let decided = |device: &config::Device| Planned {
            device: match device.kind {
                DeviceKind::Auto => config::Device { kind: DeviceKind::Cpu, ..device.clone() },
                _ => device.clone(),
            },
            unusable: None,
            fallbacks: Vec::new(),
            place: placement::Place::default(),
        };
        Ok(devices.0.iter().map(decided).collect())
    }

    /// Returns how much memory the node may use, with its device hosts, if its machine sets a limit.
    fn memory_limit(&self) -> Option<Limit> {
        None
    }

    /// Compiles a device's kernel into the cache, if it needs one. This uses none of a GPU's memory.
    ///
    /// # Errors
    /// If the compiler refuses the kernel.
    #[doc(hidden)]
    fn compile<'a>(&'a self, _: Kernel<'a>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Creates a host for a planned device or a fallback. `sharers` is the number of devices on its GPU, if it has one.
    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> io::Result<Box<dyn DeviceHost>>;
}

/// Returns the configured number of workers, or half of the cores: the node and its clients need some too.
pub fn workers(configured: Option<u32>) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
    configured.map_or((cores / 2).max(1), |n| n as usize)
}

/// The devices of a real machine.
#[derive(Default)]
pub struct RealDevices {
    /// Where compiled ring kernels are cached. CPU devices need none.
    pub kernels: PathBuf,
}

impl Devices for RealDevices {
    fn memory_limit(&self) -> Option<Limit> {
        memory::cgroup_limit()
    }

    fn plan(&self, devices: &config::Devices) -> Result<Vec<Planned>, super::Error> {
        // This waits until the driver has started. The node's other tasks continue meanwhile, if the runtime has
        // several threads.
        let many_threads = Handle::try_current().is_ok_and(|now| now.runtime_flavor() == RuntimeFlavor::MultiThread);
        let plan = || cuda::plan(devices);
        Ok(if many_threads { block_in_place(plan) } else { plan() })
    }

    fn compile<'a>(&'a self, kernel: Kernel<'a>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let Kernel { device, sharers, shares_gpu, shape, registry } = kernel;
            if matches!(device.kind, DeviceKind::Auto | DeviceKind::Cpu) {
                return Ok(());
            }
            let workers = shape.workers as usize;
            let segment = Segment::create(shape, registry.layout_hash(), &Owners::all_here(workers));
            let place = Place { gpu: device.gpu, sharers, memory_bytes: device.memory_bytes };
            let host = ProcessHost::new(device.kind, place, None, &self.kernels, workers, registry.clone());
            let mut host = ProcessHost { shares_gpu, only_compiles: true, ..host.map_err(|why| why.to_string())? };
            host.start(&segment.map_err(|why| why.to_string())?).map_err(|why| why.to_string())?;
            let status = host.child.as_mut().expect("it was started").wait().await.map_err(|why| why.to_string())?;
            let cause = host.output.take().and_then(|output| cause(output).ok()).unwrap_or_default();
            match status.code().map(ExitReason::from) {
                Some(ExitReason::InOrder) => {}
                Some(ExitReason::NoKernelEver | ExitReason::Failed) => return Err(cause),
                // The GPU has failed, which must not prevent a deploy. Its device has a fallback.
                _ => tracing::warn!("cannot compile a kernel before the deploy: {}", describe(status, &cause).how),
            }
            Ok(())
        })
    }

    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> io::Result<Box<dyn DeviceHost>> {
        let cores = cpu_set(&config.cores);
        Ok(match config.host {
            config::Host::Process => {
                let place = Place { gpu: config.gpu, sharers, memory_bytes: config.memory_bytes };
                Box::new(ProcessHost::new(config.kind, place, cores, &self.kernels, workers, registry.clone())?)
            }
            config::Host::InProcess => Box::new(ThreadHost::new(workers, cores, registry.clone())?),
        })
    }
}

/// A bell rung inside one process.
#[derive(Default)]
pub struct NotifyBell(Notify);

impl Bell for NotifyBell {
    fn ring(&self) {
        self.0.notify_one();
    }
}

impl NodeBell for NotifyBell {
    fn rung(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.notified())
    }
}

/// A bell rung by another process.
struct FdBell {
    bell: EventBell,
    readable: AsyncFd<OwnedFd>,
}

impl FdBell {
    fn new() -> io::Result<FdBell> {
        let bell = EventBell::new()?;
        // SAFETY: the descriptor is open, and is owned only by the `AsyncFd` until that is dropped.
        let readable =
            unsafe { AsyncFd::register_with_interest(bell.fd().try_clone()?, tokio::io::Interest::READABLE)? };
        Ok(FdBell { bell, readable })
    }
}

impl Bell for FdBell {
    fn ring(&self) {
        self.bell.ring();
    }
}

impl NodeBell for FdBell {
    fn rung(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // An error here means that the runtime is shutting down, and this task with it.
            if let Ok(mut guard) = self.readable.readable().await {
                self.bell.clear();
                guard.clear_ready();
            }
        })
    }
}

/// A process of this same binary in the role `device-host`.
struct ProcessHost {
    kind: DeviceKind,
    place: Place,
    /// See [`DeviceHost::allow_new_budget`].
    allows_new_budget: bool,
    shares_gpu: bool,
    /// See [`ONLY_COMPILES`].
    only_compiles: bool,
    /// The cores that the host runs on. `None` means all cores that the node may use.
    cores: Option<CpuSet>,
    kernels: PathBuf,
    registry: Arc<Registry>,
    own: Vec<Arc<EventBell>>,
    node: Arc<FdBell>,
    child: Option<tokio::process::Child>,
    /// The host exits when this end of the pipe is closed, which happens however the node exits.
    pipe: Option<tokio::process::ChildStdin>,
    /// The host's standard output, in which it leaves the cause of its failure. Unlike a pipe, a file never blocks the writer.
    output: Option<File>,
}

/// The name of the hidden role that runs a device host. Its arguments are the kind of the device, its GPU, the number
/// of devices that share the GPU, the bytes of memory to allocate or 0, the directory of compiled ring kernels, and the
/// file descriptors of the segment, the node's bell, and the workers' bells in order.
pub const ROLE: &str = "device-host";

/// Precedes those arguments if the node has types from a source file, followed by the descriptor of their compiled form. A host
/// never reads the source, which may have been edited since the node started.
pub const COMPILED_SOURCE: &str = "--compiled";

/// If this environment variable is 1, the host compiles its kernel into the cache, and exits.
const ONLY_COMPILES: &str = "RINGHOLD_HOST_ONLY_COMPILES";

impl ProcessHost {
    fn new(
        kind: DeviceKind,
        place: Place,
        cores: Option<CpuSet>,
        kernels: &Path,
        workers: usize,
        registry: Arc<Registry>,
    ) -> io::Result<ProcessHost> {
        let own = (0..workers).map(|_| EventBell::new().map(Arc::new)).collect::<io::Result<_>>()?;
        let kernels = std::path::absolute(if kernels.as_os_str().is_empty() { Path::new(".") } else { kernels })?;
        Ok(ProcessHost {
            kind,
            place,
            allows_new_budget: false,
            shares_gpu: false,
            only_compiles: false,
            cores,
            kernels,
            registry,
            own,
            node: Arc::new(FdBell::new()?),
            child: None,
            pipe: None,
            output: None,
        })
    }
}

impl DeviceHost for ProcessHost {
    fn bells(&self) -> DeviceBells {
        let workers = self.own.iter().map(|bell| bell.clone() as Arc<dyn Bell>).collect();
        DeviceBells { workers: Arc::new(workers), node: self.node.clone() }
    }

    fn start(&mut self, segment: &Arc<Segment>) -> io::Result<Option<u32>> {
        let fds: Vec<RawFd> = [segment.fd().as_raw_fd(), self.node.bell.fd().as_raw_fd()]
            .into_iter()
            .chain(self.own.iter().map(|bell| bell.fd().as_raw_fd()))
            .collect();
        let compiled = self.registry.compiled_source().map(|fd| fd.as_raw_fd());
        let output = self.output.insert(memfd_create("ringhold-host-output", MemfdFlags::CLOEXEC)?.into());
        let mut command = std::process::Command::new(own_program()?);
        command
            .arg(ROLE)
            .args(compiled.into_iter().flat_map(|fd| [COMPILED_SOURCE.into(), fd.to_string()]))
            .arg(self.kind.word())
            .args([self.place.gpu, self.place.sharers].map(|number| number.to_string()))
            .arg(self.place.memory_bytes.unwrap_or(0).to_string())
            .arg(&self.kernels)
            .args(fds.iter().map(RawFd::to_string))
            .envs(logs::of_this_format())
            .env(sharing::VARIABLE, if self.shares_gpu { "1" } else { "0" })
            .env(ONLY_COMPILES, if self.only_compiles { "1" } else { "0" })
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            // Use a separate process group, so that a Ctrl-C in the terminal reaches only the node, which drains first.
            .process_group(0);
        let cores = self.cores;
        let prepare = move || {
            // Set the affinity first, because memory is allocated on the NUMA node of the core that first touches it.
            cores.map_or(Ok(()), |cores| sched_setaffinity(None, &cores))?;
            fds.iter().chain(&compiled).try_for_each(|fd| keep_over_exec(*fd))
        };
        // SAFETY: between fork and exec only system calls are made: one for the thread itself, and `fcntl` on
        // descriptors that the parent keeps open.
        unsafe { command.pre_exec(prepare) };
        let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        let pid = child.id();
        // Take stdin out of the child, whose `wait` would close it.
        self.pipe = child.stdin.take();
        self.child = Some(child);
        Ok(pid)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(async {
            let Some(child) = &mut self.child else { return std::future::pending().await };
            let over = match child.wait().await {
                Ok(status) => {
                    if self.allows_new_budget && status.code().map(ExitReason::from) == Some(ExitReason::OutOfMemory) {
                        self.place.memory_bytes = None;
                    }
                    describe(status, &self.output.take().and_then(|output| cause(output).ok()).unwrap_or_default())
                }
                Err(e) => format!("ended, and its exit status cannot be read: {e}").into(),
            };
            (self.child, self.pipe) = (None, None);
            over
        })
    }

    fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            // This fails only if the process has already exited.
            let _ = child.start_kill();
        }
    }

    fn allow_new_budget(&mut self) {
        self.allows_new_budget = true;
    }

    fn share_gpu(&mut self) {
        self.shares_gpu = true;
    }

    fn switches(&self) -> bool {
        match self.kind {
            DeviceKind::Auto | DeviceKind::Cpu => true,
            DeviceKind::Cuda | DeviceKind::Emulated => false,
        }
    }
}

/// Returns the cores to run on; `None` for all.
fn cpu_set(cores: &config::Cores) -> Option<CpuSet> {
    let config::Cores::These(cores) = cores else { return None };
    let mut set = CpuSet::new();
    cores.iter().for_each(|core| set.set(core as usize));
    Some(set)
}

/// Clears close-on-exec.
fn keep_over_exec(fd: RawFd) -> io::Result<()> {
    // SAFETY: the descriptor is open in the parent, and so in the child.
    let fd = unsafe { std::os::fd::BorrowedFd::borrow_raw(fd) };
    Ok(rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty())?)
}

/// The most bytes that are read from a host's output.
const CAUSE_BYTES_MAX: u64 = 4_096;

/// Reads what [`Failed::exit`] has written, as one line.
fn cause(mut output: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    output.rewind()?;
    output.take(CAUSE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).split_whitespace().collect::<Vec<_>>().join(" "))
}

fn describe(status: ExitStatus, cause: &str) -> Over {
    match (status.signal(), status.code()) {
        (Some(signal), _) => {
            // A program causes these signals itself. All others are sent from outside.
            let own = [Signal::ILL, Signal::TRAP, Signal::ABORT, Signal::BUS, Signal::FPE, Signal::SEGV];
            let blames = own.iter().any(|own| own.as_raw() == signal);
            Over { blames, ..format!("killed by signal {signal}").into() }
        }
        (None, Some(code)) => ExitReason::from(code).with_cause(cause),
        (None, None) => "ended for an unknown reason".into(),
    }
}

/// Runs the role `device-host`: serves the segment behind the descriptors until told to stop, or until the node exits.
pub fn serve(
    kind: DeviceKind,
    place: Place,
    kernels: &Path,
    fds: Vec<OwnedFd>,
    registry: Registry,
) -> Result<(), Failed> {
    let failed = |message: String| Failed::new(ExitReason::Failed, message);
    let registry = Arc::new(registry);
    let mut fds = fds.into_iter();
    let (Some(segment), Some(node)) = (fds.next(), fds.next()) else {
        return Err(failed(format!("`{ROLE}` is started by a node, which hands over its descriptors")));
    };
    let segment = Segment::open(segment, registry.layout_hash()).map_err(|e| failed(e.to_string()))?;
    let own: Vec<_> = fds.map(|fd| Arc::new(EventBell::from_fd(fd))).collect();
    if own.len() != segment.shape().workers as usize {
        return Err(failed(format!("{} bells were handed over for {} workers", own.len(), segment.shape().workers)));
    }
    let node: Arc<dyn Bell> = Arc::new(EventBell::from_fd(node));
    let only_compiles = std::env::var_os(ONLY_COMPILES).is_some_and(|value| value == "1");
    match kind {
        DeviceKind::Cuda if !only_compiles => {
            let gone = Arc::new(AtomicBool::new(false));
            let told = gone.clone();
            // A process that exits while its kernel runs can leave the GPU in a bad state, so the kernel is stopped
            // first.
            std::thread::spawn(move || {
                wait_for_end_of_node();
                told.store(true, Release);
            });
            return match cuda::serve(place, &segment, &registry, kernels, node, &own[0], &gone) {
                // A node that has asked for the end does not report how it came.
                Err(failed) if segment.node().stop.load(Relaxed) == 0 && !gone.load(Relaxed) => failed.exit(),
                served => served,
            };
        }
        _ => std::thread::spawn(|| {
            wait_for_end_of_node();
            std::process::exit(0)
        }),
    };
    if kind == DeviceKind::Cuda {
        return cuda::compile(place, &segment, &registry, kernels).map_err(|failed| failed.exit());
    }
    if kind == DeviceKind::Emulated {
        let plan =
            Plan::divide(place.memory_bytes.unwrap_or(EMULATED_BYTES), EMULATED_THREADS, &registry, segment.shape());
        let plan = Plan { returns: sharing::is_wanted(false), ..plan };
        segment.kernel().table_bytes_max.store(plan.table_bytes(segment.shape().workers), Relaxed);
        let source = ring_kernel::source(&registry, segment.shape(), &plan).map_err(|e| failed(e.to_string()));
        let program =
            source.and_then(|source| Program::compile(&source, &[], kernels).map_err(|e| failed(e.to_string())));
        if only_compiles {
            return program.map(drop).map_err(|failed| failed.exit());
        }
        let program = program?;
        let host =
            Arc::new(program).start_with_bell(&segment, node, own[0].clone()).map_err(|e| failed(e.to_string()))?;
        return host.join().map_err(|e| match e {
            Failure::OutOfMemory | Failure::RestoreOutOfMemory => Failed::new(ExitReason::OutOfMemory, e.to_string()),
            Failure::Kernel(_) | Failure::Host(_) => failed(e.to_string()),
        });
    }
    let clock: Arc<dyn Clock> = Arc::new(segment.host_clock());
    cpu::start(&segment, &registry, own, node, &clock, Some(segment.host_clock()))
        .map_err(|e| failed(e.to_string()))?
        .join()
        .map_err(failed)
}

/// The defaults of an emulated device: its memory, which is allocated lazily, and the threads per block.
pub const EMULATED_BYTES: u64 = 1 << 30;
const EMULATED_THREADS: u32 = 32;

/// Returns when the node's end of standard input is closed.
fn wait_for_end_of_node() {
    let mut byte = [0u8; 1];
    loop {
        match rustix::io::read(rustix::stdio::stdin(), &mut byte) {
            Err(rustix::io::Errno::INTR) => {}
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
    }
}

/// A host made of threads of the node's own process. They cannot be killed, so a worker whose handler does not return
/// is stuck.
struct ThreadHost {
    registry: Arc<Registry>,
    cores: Option<CpuSet>,
    own: Vec<Arc<EventBell>>,
    node: Arc<NotifyBell>,
    host: Option<cpu::Host>,
    /// The segment of the workers that have not been seen to end.
    segment: Option<Arc<Segment>>,
    /// Waits for the host's last threads.
    ending: Option<JoinHandle<Result<(), String>>>,
}

impl ThreadHost {
    fn new(workers: usize, cores: Option<CpuSet>, registry: Arc<Registry>) -> io::Result<ThreadHost> {
        let own = (0..workers).map(|_| EventBell::new().map(Arc::new)).collect::<io::Result<_>>()?;
        Ok(ThreadHost { registry, cores, own, node: Arc::default(), host: None, segment: None, ending: None })
    }
}

impl Drop for ThreadHost {
    /// Ends the workers of a node that was dropped without a drain. They would keep their actors in memory for ever.
    fn drop(&mut self) {
        if let Some(segment) = &self.segment {
            segment.node().stop.store(STOP_AT_ONCE, Release);
            self.own.iter().for_each(|bell| bell.ring());
        }
    }
}

/// The interval at which a thread host is polled for its exit. It has no file descriptor to wait on.
const OVER_POLL: Duration = Duration::from_millis(20);

impl DeviceHost for ThreadHost {
    fn bells(&self) -> DeviceBells {
        let workers = self.own.iter().map(|bell| bell.clone() as Arc<dyn Bell>).collect();
        DeviceBells { workers: Arc::new(workers), node: self.node.clone() }
    }

    fn start(&mut self, segment: &Arc<Segment>) -> io::Result<Option<u32>> {
        let clock: Arc<dyn Clock> = Arc::new(segment.host_clock());
        let node: Arc<dyn Bell> = self.node.clone();
        let (own, cores) = (self.own.clone(), self.cores);
        let start = || {
            cores.map_or(Ok(()), |cores| sched_setaffinity(None, &cores))?;
            cpu::start(segment, &self.registry, own, node, &clock, Some(segment.host_clock()))
        };
        // Start the workers from a temporary thread, because new threads inherit their parent's CPU affinity.
        let started = std::thread::scope(|scope| scope.spawn(start).join());
        self.host = Some(started.expect("starting threads does not panic")?);
        self.segment = Some(segment.clone());
        Ok(None)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(async {
            while self.ending.is_none() {
                match self.host.take_if(|host| host.is_over()) {
                    // The siblings of a panicked worker keep running until told to stop, so joining them must not block
                    // the runtime.
                    Some(host) => self.ending = Some(tokio::task::spawn_blocking(move || host.join())),
                    None => tokio::time::sleep(OVER_POLL).await,
                }
            }
            let ended = self.ending.as_mut().expect("it was just made").await;
            (self.ending, self.segment) = (None, None);
            match ended {
                Ok(Ok(())) => "ended in order".into(),
                Ok(Err(e)) => e.into(),
                Err(e) => e.to_string().into(),
            }
        })
    }

    fn kill(&mut self) {}

    fn can_be_killed(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_run_on_the_cores_that_they_are_given() {
        let allowed = config::CoreList::parse(&crate::device::hosts::topology::allowed()).unwrap();
        let last = config::CoreList::parse(&allowed.iter().last().unwrap().to_string()).unwrap();
        let segment = Segment::create(Shape { types: 0, ..Shape::default() }, 0, &Owners::all_here(1)).unwrap();
        let cores = cpu_set(&config::Cores::These(last.clone()));
        let mut host = ThreadHost::new(1, cores, Arc::new(Registry::new())).unwrap();
        let worker_runs_on = || {
            std::fs::read_dir("/proc/self/task").unwrap().find_map(|task| {
                let status = std::fs::read_to_string(task.ok()?.path().join("status")).ok()?;
                let cores = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
                (status.contains("worker-0") && cores.trim() == last.to_string()).then_some(())
            })
        };
        host.start(&segment).unwrap();
        let began = std::time::Instant::now();
        while worker_runs_on().is_none() {
            assert!(began.elapsed() < Duration::from_secs(20), "no worker runs on core {last} alone");
        }
        segment.node().stop.store(1, Release);
        host.own[0].ring();
        host.host.take().unwrap().join().unwrap();
    }

    #[test]
    fn the_workers_of_a_dropped_host_end() {
        let segment = Segment::create(Shape { types: 0, ..Shape::default() }, 0, &Owners::all_here(1)).unwrap();
        let mut host = ThreadHost::new(1, None, Arc::new(Registry::new())).unwrap();
        host.start(&segment).unwrap();
        drop(host);
        let began = std::time::Instant::now();
        while Arc::strong_count(&segment) > 1 {
            assert!(began.elapsed() < Duration::from_secs(60), "a worker still has the segment");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[tokio::test]
    async fn the_end_of_threads_is_not_missed_by_who_stops_waiting_for_it() {
        let segment = Segment::create(Shape { types: 0, ..Shape::default() }, 0, &Owners::all_here(1)).unwrap();
        let mut host = ThreadHost::new(1, None, Arc::new(Registry::new())).unwrap();
        host.start(&segment).unwrap();
        segment.node().stop.store(1, Release);
        host.own[0].ring();
        let over = tokio::time::timeout(Duration::from_secs(60), async {
            loop {
                tokio::select! {
                    biased;
                    over = host.over() => break over,
                    // Drop the future often enough that the shutdown is in progress each time.
                    () = tokio::task::yield_now() => {}
                }
                if host.ending.is_some() {
                    break host.over().await;
                }
            }
        });
        assert_eq!(over.await.unwrap().how, "ended in order");
    }
}
