//! Inspects the hardware that a machine offers to devices: its cores and its GPUs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ringhold_cluster::placement::Place;
use ringhold_kernels::gpu::budget::FREE_BYTES_MIN;
use ringhold_kernels::gpu::compile::Compiler;
use ringhold_kernels::gpu::driver::{Driver, Error, Gpu, Version};
use ringhold_kernels::gpu::needs::{self, MEMORY_BYTES_MIN, Needs, Toolchain, Unmet};
use ringhold_kernels::gpu::nvml::{self, Health, Nvml};
use serde::Serialize;

use super::topology;

/// How long to wait for a GPU's free memory. A GPU that hangs must not hide the others.
pub(super) const FREE_MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

/// A machine's CPU, GPUs, GPU driver and GPU compiler.
#[derive(Clone, Debug, Serialize)]
pub struct Machine {
    pub cpu: Cpu,
    /// `None` if there is no driver, or none that starts.
    pub driver: Option<DriverFacts>,
    /// The compiler for GPU code; `None` if there is none.
    pub compiler: Option<CompilerFacts>,
    pub gpus: Vec<Found>,
    /// The reason why there are no GPUs, if there are none.
    pub no_gpus: Option<String>,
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

impl Machine {
    /// Inspects this machine. This loads NVIDIA's libraries into the process, if they are installed.
    ///
    /// Measuring a GPU's free memory briefly allocates some of it, so that is done only if `free` is set.
    pub fn look(free: bool) -> Machine {
        Machine::inspect(|_| free)
    }

    /// Works like [`Machine::look`], and measures the free memory of the GPUs whose numbers satisfy `free`.
    pub fn inspect(free: impl Fn(usize) -> bool) -> Machine {
        let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
        let (compiler, no_compiler) = match Compiler::find() {
            Ok(compiler) => {
                let toolchain = compiler.toolchain().clone();
                (Some(CompilerFacts { toolchain, file: compiler.file().to_path_buf() }), None)
            }
            Err(absent) => (None, Some(absent.to_string())),
        };
        let needs = Needs {
            memory_bytes: MEMORY_BYTES_MIN,
            compiler: compiler.as_ref().map(|compiler| compiler.toolchain.clone()),
        };
        let driver = Driver::open();
        let gpus = driver.as_ref().map_err(Clone::clone).and_then(Driver::gpus);
        let driver = driver.ok().map(Arc::new);
        // NVML has nothing to report on a machine without GPUs.
        let nvml = gpus.is_ok().then(Nvml::open);
        let no_nvml = nvml.as_ref().and_then(|nvml| nvml.as_ref().err().map(nvml::Absent::to_string));
        let nvml = nvml.and_then(Result::ok);
        let (gpus, no_gpus) = match (&driver, gpus) {
            (Some(driver), Ok(gpus)) => {
                let found = |(number, gpu)| found(driver, nvml.as_ref(), number, gpu, &needs, free(number));
                (gpus.into_iter().enumerate().map(found).collect(), None)
            }
            (_, Err(absent)) => (Vec::new(), Some(absent.to_string())),
            (None, Ok(_)) => unreachable!("only a driver knows GPUs"),
        };
        Machine {
            cpu: Cpu { name: cpu_name(), cores, numa_node: topology::of_this_process().numa_node },
            driver: driver.map(|driver| DriverFacts { cuda: driver.version, release: driver.release.clone() }),
            compiler,
            gpus,
            no_gpus,
            no_compiler,
            no_nvml,
        }
    }
}

fn found(
    driver: &Arc<Driver>,
    nvml: Option<&Nvml>,
    number: usize,
    gpu: Result<Gpu, Error>,
    needs: &Needs,
    free: bool,
) -> Found {
    match gpu {
        Ok(gpu) => {
            let mut unmet = needs::check(&gpu, needs);
            let memory_free_bytes = free.then(|| free_bytes(driver, &gpu)).flatten();
            let too_little = memory_free_bytes.filter(|bytes| *bytes < FREE_BYTES_MIN);
            unmet.extend(too_little.map(|has_bytes| Unmet::FreeMemory { has_bytes }));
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
        Err(error) => Found::Broken { number, error: error.to_string() },
    }
}

fn free_bytes(driver: &Arc<Driver>, gpu: &Gpu) -> Option<u64> {
    let (driver, gpu, (sender, answer)) = (driver.clone(), gpu.clone(), mpsc::channel());
    std::thread::spawn(move || sender.send(driver.memory_free_bytes(&gpu)));
    match answer.recv_timeout(FREE_MEMORY_TIMEOUT).ok()? {
        Ok(bytes) => Some(bytes),
        // A full GPU has no room for the context that the query needs.
        Err(error) => error.is_out_of_memory().then_some(0),
    }
}

fn cpu_name() -> Option<String> {
    let text = std::fs::read_to_string("/proc/cpuinfo").ok()?;
    let line = text.lines().find(|line| line.starts_with("model name"))?;
    Some(line.split_once(':')?.1.trim().to_string())
}
