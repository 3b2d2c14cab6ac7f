//! Inspects the hardware that a machine offers to devices: its cores and its GPUs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use ringhold_cluster::placement::Place;
use ringhold_kernels::gpu::budget::FREE_BYTES_MIN;
use ringhold_kernels::gpu::compile::Compiler;
use ringhold_kernels::gpu::driver::{Absent, Driver, Gpu, Version};
use ringhold_kernels::gpu::launch;
use ringhold_kernels::gpu::needs::{self, MEMORY_BYTES_MIN, Needs, Toolchain, Unmet};
use ringhold_kernels::gpu::nvml::{self, Health, Nvml};
use serde::Serialize;

use super::topology;

/// How long to wait for a GPU's free memory, or for its small kernel. A GPU that hangs must not hide the others.
pub(super) const GPU_TIMEOUT: Duration = Duration::from_secs(10);

/// A machine's CPU, GPUs, GPU driver and GPU compiler.
#[derive(Clone, Debug, Serialize)]
pub struct Machine {
    pub cpu: Cpu,
    /// `None` if there is no driver, or none that starts.
    pub driver: Option<DriverFacts>,
    /// The compiler for the first usable GPU, or else the closest one; `None` if there is none.
    pub compiler: Option<CompilerFacts>,
    pub gpus: Vec<Found>,
    /// The reason why there are no GPUs, if there are none.
    pub no_gpus: Option<String>,
    /// Whether that reason is a driver that is installed but does not work.
    pub driver_fails: bool,
    /// The reason why there is no compiler, if there is none.
    pub no_compiler: Option<String>,
    /// The reason why the GPUs' memory health and NVLink endpoints are unknown, if they are.
    pub no_nvml: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Cpu {
    /// The CPU's model name, if it reports one.
    pub name: Option<String>,
    /// The number of cores that this process may use.
    pub cores: usize,
    /// The NUMA node of those cores, if they all belong to the same one.
    pub numa_node: Option<u32>,
}

#[derive(Clone, Debug, Serialize)]
pub struct DriverFacts {
    /// The newest CUDA version whose code the driver can run.
    pub cuda: Version,
    /// The driver's release, if the system reports it.
    pub release: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct CompilerFacts {
    #[serde(flatten)]
    pub toolchain: Toolchain,
    pub file: PathBuf,
}

/// A GPU that the driver lists.
// The size does not matter: a machine has few GPUs, and the values are short-lived.
#[allow(clippy::large_enum_variant)]
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Found {
    Gpu {
        #[serde(flatten)]
        gpu: Gpu,
        /// `None` if the driver did not report it.
        memory_free_bytes: Option<u64>,
        /// The requirements for running a device that the GPU does not meet.
        unmet: Vec<Unmet>,
        /// Whether the GPU meets all requirements.
        usable: bool,
        /// The health of the GPU's memory, if it is known.
        health: Option<Health>,
        /// The reason why the health is unknown, if NVML failed for this GPU.
        no_health: Option<String>,
        /// The GPU's location, as far as it is known.
        place: Place,
        /// The reason why the GPU's NVLink endpoints are unknown, if NVML failed for this GPU.
        no_nvlinks: Option<String>,
    },
    /// A GPU that does not answer.
    Broken { number: usize, error: String },
}

/// How thoroughly a GPU is inspected. Each level includes the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Only describes the GPU, which disturbs no other program.
    Describe,
    /// Measures its free memory, which briefly allocates some of it.
    Measure,
    /// Compiles and launches a small kernel.
    Try,
}

impl Machine {
    /// Inspects this machine, and each GPU as thoroughly as `depth` says for its number. This loads NVIDIA's libraries into the
    /// process, if they are installed.
    pub fn inspect(depth: impl Fn(usize) -> Depth) -> Machine {
        let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
        let driver = Driver::open();
        let gpus = driver.as_ref().map_err(Clone::clone).and_then(Driver::gpus);
        // NVML has nothing to report on a machine without GPUs.
        let nvml = gpus.is_ok().then(Nvml::open);
        let no_nvml = nvml.as_ref().and_then(|nvml| nvml.as_ref().err().map(nvml::Absent::to_string));
        let nvml = nvml.and_then(Result::ok);
        let driver_fails = gpus.as_ref().is_err_and(|why| !matches!(why, Absent::NoLibrary(_) | Absent::NoGpu(_)));
        let no_gpus = gpus.as_ref().err().map(Absent::to_string);
        let mut found = Vec::new();
        let mut compilers = Vec::new();
        for (number, gpu) in gpus.unwrap_or_default().into_iter().enumerate() {
            match gpu {
                Ok(gpu) => {
                    let compiler = Compiler::for_gpu(&gpu);
                    let examined = examine(gpu, compiler.as_ref().ok(), nvml.as_ref(), depth(number));
                    compilers.push((matches!(examined, Found::Gpu { usable: true, .. }), compiler));
                    found.push(examined);
                }
                Err(error) => found.push(Found::Broken { number, error: error.to_string() }),
            }
        }
        let first = compilers.into_iter().min_by_key(|(usable, _)| !usable);
        let compiler = first.map_or_else(Compiler::find, |(_, compiler)| compiler);
        let facts = |of: &Compiler| CompilerFacts { toolchain: of.toolchain().clone(), file: of.file().to_path_buf() };
        Machine {
            cpu: Cpu { name: cpu_name(), cores, numa_node: topology::of_this_process().numa_node },
            driver: driver.ok().map(|driver| DriverFacts { cuda: driver.version, release: driver.release }),
            compiler: compiler.as_ref().ok().map(facts),
            gpus: found,
            no_gpus,
            driver_fails,
            no_compiler: compiler.err().map(|absent| absent.to_string()),
            no_nvml,
        }
    }
}

fn examine(gpu: Gpu, compiler: Option<&Compiler>, nvml: Option<&Nvml>, depth: Depth) -> Found {
    let needs = Needs { memory_bytes: MEMORY_BYTES_MIN, compiler: compiler.map(|of| of.toolchain().clone()) };
    let mut unmet = needs::check(&gpu, &needs);
    let measured = (depth >= Depth::Measure).then(|| free_bytes(&gpu));
    let memory_free_bytes = measured.clone().and_then(Result::ok);
    let too_little = memory_free_bytes.filter(|bytes| *bytes < FREE_BYTES_MIN);
    unmet.extend(too_little.map(|has_bytes| Unmet::FreeMemory { has_bytes }));
    if let Some(compiler) = compiler.filter(|_| depth == Depth::Try && unmet.is_empty()) {
        unmet.extend(measured.and_then(Result::err).or_else(|| try_kernel(&gpu, compiler).err()));
    }
    let (health, no_health) = match nvml.map(|nvml| nvml.health(&gpu.pci_bus_id)) {
        Some(Ok(health)) => (Some(health), None),
        Some(Err(e)) => (None, Some(e.to_string())),
        None => (None, None),
    };
    let (nvlinks, no_nvlinks) = match nvml.map(|nvml| nvml.nvlinks(&gpu.pci_bus_id)) {
        Some(Ok(nvlinks)) => (nvlinks, None),
        Some(Err(e)) => (BTreeSet::new(), Some(e.to_string())),
        None => (BTreeSet::new(), None),
    };
    let place = topology::of_gpu(Path::new(topology::SYSTEM), &gpu.pci_bus_id, nvlinks);
    let usable = unmet.is_empty();
    Found::Gpu { usable, gpu, memory_free_bytes, unmet, health, no_health, place, no_nvlinks }
}

fn free_bytes(gpu: &Gpu) -> Result<u64, Unmet> {
    within_timeout(gpu, |driver, gpu| match driver.memory_free_bytes(gpu) {
        // A full GPU has no room for the context that the query needs.
        Err(error) if error.is_out_of_memory() => Ok(0),
        measured => measured.map_err(|error| error.to_string()),
    })
}

fn try_kernel(gpu: &Gpu, compiler: &Compiler) -> Result<(), Unmet> {
    let compiled = compiler.compile_trial(gpu).expect("the GPU meets the needs");
    let code = compiled.map_err(|why| Unmet::CompilerFails { file: compiler.file().into(), why: why.to_string() })?;
    // SAFETY: it is the trial's code.
    within_timeout(gpu, move |driver, gpu| match unsafe { launch::trial(driver, gpu, &code.cubin) } {
        Ok(true) => Ok(()),
        Ok(false) => Err("its stores do not reach the host's memory".into()),
        // Every driver that passes the check of its version can launch kernels. A library that only describes GPUs allows no trial.
        Err(launch::Error::Absent(Absent::Broken { .. })) => Ok(()),
        Err(error) => Err(error.to_string()),
    })
}

/// Calls the driver in another thread, because the call may never return.
fn within_timeout<T: Send + 'static>(
    gpu: &Gpu,
    call: impl FnOnce(Driver, &Gpu) -> Result<T, String> + Send + 'static,
) -> Result<T, Unmet> {
    let gpu = gpu.clone();
    let (sender, answer) = mpsc::channel();
    let open = || Driver::open().map_err(|absent| absent.to_string());
    std::thread::spawn(move || _ = sender.send(open().and_then(|driver| call(driver, &gpu))));
    let late = |_| Err(format!("the driver has not answered for {} s", GPU_TIMEOUT.as_secs()));
    answer.recv_timeout(GPU_TIMEOUT).unwrap_or_else(late).map_err(|why| Unmet::LaunchFails { why })
}

fn cpu_name() -> Option<String> {
    let text = std::fs::read_to_string("/proc/cpuinfo").ok()?;
    let line = text.lines().find(|line| line.starts_with("model name"))?;
    Some(line.split_once(':')?.1.trim().to_string())
}
