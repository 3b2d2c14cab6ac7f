//! A GPU, and the ring kernels that are compiled to test it.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use ringhold_actor::id::{Key, shard_of};
use ringhold_actor::outbox::{AWAY, Owner, Owners, SHARDS};
use ringhold_actor::registry::Registry;
use ringhold_kernels::clock_host::ClockReading;
use ringhold_kernels::emulated;
use ringhold_kernels::gpu::budget;
use ringhold_kernels::gpu::compile::{Compiler, options};
use ringhold_kernels::gpu::driver::{Driver, Gpu};
use ringhold_kernels::gpu::launch;
use ringhold_kernels::gpu::needs::{self, MEMORY_BYTES_MIN, Needs};
use ringhold_kernels::gpu::program::Program;
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::{Framing, Segment, Shape};
use ringhold_storage::kernels::{Kernels, Recipe};

use super::{Failed, expect, failed};

/// How long a launch keeps starting new work by default. With its last round, it stays well below a second.
pub const WORK_TIME: Duration = Duration::from_millis(400);

/// A GPU that can run a device, and the compiler for it.
pub struct Card {
    pub gpu: Gpu,
    pub compiler: Compiler,
}

impl Card {
    /// Opens the GPU with this number.
    pub fn open(number: u32) -> Result<Card, Failed> {
        let mut gpus = Driver::open().and_then(|driver| driver.gpus()).map_err(failed)?;
        expect((number as usize) < gpus.len(), || format!("the driver sees {} GPUs, numbered from 0", gpus.len()))?;
        let gpu = gpus.swap_remove(number as usize).map_err(failed)?;
        let compiler = Compiler::for_gpu(&gpu).map_err(failed)?;
        let needs = Needs { memory_bytes: MEMORY_BYTES_MIN, compiler: Some(compiler.toolchain().clone()) };
        let unmet: Vec<_> = needs::check(&gpu, &needs).into_iter().map(failed).collect();
        expect(unmet.is_empty(), || unmet.join("; "))?;
        Ok(Card { gpu, compiler })
    }

    pub fn free_bytes(&self) -> Result<u64, Failed> {
        let free = Driver::open().map_err(failed)?.memory_free_bytes(&self.gpu);
        // A full GPU has no room for the context that the query needs.
        free.or_else(|error| if error.is_out_of_memory() { Ok(0) } else { Err(failed(error)) })
    }

    /// Compiles a program to machine code, or reuses the code in the directory `cache`.
    pub fn compile(&self, program: &Program, cache: Option<&Path>) -> Result<Vec<u8>, Failed> {
        let toolchain = self.compiler.toolchain();
        let architecture = needs::architecture(self.gpu.capability, &toolchain.architectures)
            .ok_or("the compiler knows no architecture of this GPU")?;
        let compile = || self.compiler.compile(program, architecture).map(|compiled| compiled.cubin).map_err(failed);
        let Some(cache) = cache else { return compile() };
        let recipe = Recipe {
            source: program.text(),
            options: &options(architecture),
            compiler: &format!("NVRTC {}", toolchain.version),
            architecture,
        };
        Ok(Kernels::new(cache).get(&recipe, compile)?.code)
    }
}

pub(super) enum Code {
    Emulated(Arc<emulated::Program>),
    Cuda { gpu: Gpu, cubin: Arc<[u8]> },
}

/// The sizes that a kernel is compiled for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub workers: u32,
    pub ring_pairs: u32,
    /// Threads per block.
    pub threads: u32,
    /// Slots of each ring to and from the host, and `inbox_slots`, from which the rings between blocks get their sizes.
    pub slots: u32,
    /// Bytes per slot.
    pub slot_bytes: u32,
    /// Device memory, in bytes.
    pub memory: u64,
    /// Whether the kernel returns between short launches, as on a shared GPU.
    pub returns: bool,
}

impl Sizes {
    /// Returns the workers and rings that a node would choose.
    pub fn of(multiprocessors: u32, threads: u32, memory: u64) -> Sizes {
        let workers = budget::workers(multiprocessors);
        Sizes {
            workers,
            ring_pairs: budget::ring_pairs(workers),
            threads,
            slots: 16_384,
            slot_bytes: 128,
            memory,
            returns: false,
        }
    }

    /// Returns the shape and the plan for these sizes and actors.
    pub fn divide(&self, registry: &Registry) -> (Shape, Plan) {
        let shape = Shape {
            workers: self.workers,
            ring_pairs: self.ring_pairs,
            framing: Framing::Flits as u32,
            types: registry.types().len() as u32,
            slot_bytes: self.slot_bytes,
            ingress_slots: self.slots,
            egress_slots: self.slots,
            inbox_slots: self.slots,
            staging_bytes: 1 << 20,
            ..Shape::default()
        };
        (shape, Plan { returns: self.returns, ..Plan::divide(self.memory, self.threads, registry, &shape) })
    }
}

/// A kernel's C++, and the code that the driver is given.
#[derive(Clone)]
pub struct Text {
    pub source: Arc<str>,
    pub cubin: Option<Arc<[u8]>>,
}

/// A kernel's launches on a GPU so far.
#[derive(Default)]
pub struct Launches {
    pub count: AtomicU64,
    pub longest_ms: AtomicU64,
    /// How often the driver has reported whether the kernel runs.
    pub answers: AtomicU64,
    /// The final state of each device's clock.
    pub clocks: Mutex<Vec<ClockReading>>,
    /// Why no further launch can succeed.
    pub fatal: OnceLock<&'static str>,
}

/// A compiled ring kernel.
pub struct Kernel {
    pub(super) code: Code,
    pub(super) registry: Registry,
    pub(super) shape: Shape,
    pub(super) plan: Plan,
    pub(super) text: Text,
    pub(super) launches: Arc<Launches>,
    pub compile_time: Duration,
    /// How long a launch keeps starting new work.
    pub work_time: Duration,
    /// A launch on a GPU is stopped before it has run for this long.
    pub launch_timeout: Option<Duration>,
    pub on_launch: fn(&Arc<Segment>, &Text),
}

impl Kernel {
    /// Compiles the kernel for a GPU: see [`Card::compile`].
    pub fn for_card(card: &Card, registry: Registry, sizes: Sizes, cache: Option<&Path>) -> Result<Kernel, Failed> {
        Kernel::new(registry, sizes, |registry, shape, plan| {
            let program = launch::program(registry, shape, plan).map_err(failed)?;
            let cubin: Arc<[u8]> = card.compile(&program, cache)?.into();
            let text = Text { source: program.text().into(), cubin: Some(cubin.clone()) };
            Ok((Code::Cuda { gpu: card.gpu.clone(), cubin }, text))
        })
    }

    /// Compiles the kernel for the emulated device, or reuses the one in the directory `cache`.
    pub fn emulated(registry: Registry, sizes: Sizes, cache: &Path) -> Result<Kernel, Failed> {
        Kernel::new(registry, sizes, |registry, shape, plan| {
            let source = ring_kernel::source(registry, shape, plan).map_err(failed)?;
            let program = emulated::Program::compile(&source, &[], cache).map_err(failed)?;
            Ok((Code::Emulated(Arc::new(program)), Text { source: source.into(), cubin: None }))
        })
    }

    fn new(
        registry: Registry,
        sizes: Sizes,
        compile: impl FnOnce(&Registry, &Shape, &Plan) -> Result<(Code, Text), Failed>,
    ) -> Result<Kernel, Failed> {
        let ((shape, plan), began) = (sizes.divide(&registry), Instant::now());
        let (code, text) = compile(&registry, &shape, &plan)?;
        Ok(Kernel {
            code,
            registry,
            shape,
            plan,
            text,
            launches: Arc::default(),
            compile_time: began.elapsed(),
            work_time: WORK_TIME,
            launch_timeout: None,
            on_launch: |_, _| {},
        })
    }

    /// Returns a worker's first key at or after `from`, if the device owns all shards.
    pub fn key_on(&self, worker: u32, from: u64) -> u64 {
        let here = |key: &u64| shard_of(Key(*key)) % self.shape.workers as usize == worker as usize;
        (from..).find(here).expect("a worker has shards")
    }

    /// Returns how many messages a worker may send at once. A worker that cannot hold its messages back ends the device.
    pub fn burst_max(&self) -> u64 {
        u64::from(self.plan.entries / 2)
    }

    /// Returns a shard table in which the device owns all shards, or only half of them with `half_away`.
    pub fn owners(&self, half_away: bool) -> Owners {
        let workers = self.shape.workers as usize;
        Owners::from_fn(|shard| if half_away && shard >= SHARDS / 2 { AWAY } else { (shard % workers) as Owner })
    }
}
