//! Runs ring kernels in an interpreter, from the PTX that NVIDIA's compiler generates for a GPU.

pub mod driver;
pub mod engine;
pub mod paths;
pub mod players;
pub mod seeds;

// The device scenarios of the checkpoint tests of `ringhold-kernels`.
#[allow(dead_code)]
#[path = "../../../kernels/tests/checkpoint/actors.rs"]
mod actors;
#[path = "../../../kernels/tests/checkpoint/growing/portable/mod.rs"]
mod portable;
#[allow(dead_code)]
#[path = "../../../kernels/tests/checkpoint/shop.rs"]
mod shop;
#[path = "../../../kernels/tests/checkpoint/walks.rs"]
mod walks;
#[allow(dead_code)]
#[path = "../../../kernels/tests/checkpoint/world.rs"]
mod world;

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::thread::JoinHandle;
use std::time::Duration;

use ringhold_kernels::bell::Bell;
use ringhold_kernels::clock_map::Options as ClockOptions;
use ringhold_kernels::gpu::launch::blocks;
use ringhold_kernels::pump::Pump;
use ringhold_kernels::ring_kernel::relaunch::{self, Due};
use ringhold_kernels::ring_kernel::{ARENA_BYTES, KERNEL};
use ringhold_kernels::segment::Segment;
use ringhold_ptx::{Fault, Machine, Module, Options, Range, aligned};
use shop::Shop;
use world::{Engine, Random};

/// The GPU that the code is for.
pub const ARCHITECTURE: u32 = 90;

/// Returns the GPU whose code the seeds run: [`ARCHITECTURE`], unless `RINGHOLD_PTX_ARCHITECTURE` names another.
pub fn seeds_architecture() -> u32 {
    let named = std::env::var("RINGHOLD_PTX_ARCHITECTURE");
    named.map_or(ARCHITECTURE, |number| number.parse().expect("RINGHOLD_PTX_ARCHITECTURE is a number such as 120"))
}

/// A ring kernel that was launched for a segment, with its memory. A kernel that returns is launched again when that is due.
pub struct Launched {
    /// The last launch.
    pub machine: Machine,
    pub segment: Arc<Segment>,
    inputs: Inputs,
    /// How long no kernel has run since the last launch ended, if it has.
    idle_ns: Option<u64>,
    /// The warp instructions of the earlier launches.
    instructions: u64,
}

/// Everything that a launch is made from.
struct Inputs {
    module: Arc<Module>,
    threads: u32,
    options: Options,
    arena: Range,
    /// Only accessed through its address.
    _memory: Vec<u128>,
}

impl Inputs {
    /// Each launch has fresh shared memory, and fails if it uses a value that it has not stored there.
    fn launch(&self, segment: &Segment) -> Machine {
        let mapped = segment.base().as_ptr().expose_provenance() as u64;
        let ranges = [self.arena, Range { from: mapped, to: mapped + segment.shape().bytes() as u64, is_host: true }];
        // The clock counts from the Unix epoch, so it needs no offset.
        let (grid, arguments) = ((blocks(segment.shape()), self.threads), [self.arena.from, mapped, 0]);
        // SAFETY: the arena and the segment outlive the machine. In the segment, both sides follow the ring protocol.
        let launched = unsafe { Machine::launch(self.module.clone(), KERNEL, grid, &arguments, &ranges, self.options) };
        launched.expect("a ring kernel has its name")
    }
}

impl Launched {
    /// Runs the device for `ns` on its own clock, or until a launch ends. Returns whether the kernel has ended for good.
    ///
    /// # Errors
    /// If the kernel does something that a GPU does not allow.
    pub fn run_for(&mut self, ns: u64) -> Result<bool, Fault> {
        if let Some(idle_ns) = self.idle_ns {
            match relaunch::poll(&self.segment, self.now_ns() / 1_000) {
                Due::End => return Ok(true),
                Due::Idle(time) => self.idle_ns = Some(idle_ns + time.min(Duration::from_nanos(ns)).as_nanos() as u64),
                Due::Launch => self.relaunch(),
            }
            return Ok(false);
        }
        let has_returned = self.machine.run_for(ns)?;
        // Imitate a host that waits for the kernel to come up.
        if self.segment.kernel().up.load(Acquire) != 0 {
            self.segment.device().running_term.store(self.segment.node().term.load(Acquire) as u32, Release);
        }
        self.idle_ns = has_returned.then_some(0);
        Ok(has_returned && self.segment.kernel().suspended.load(Acquire) == 0)
    }

    fn relaunch(&mut self) {
        self.inputs.options.start_ns = self.now_ns();
        self.inputs.options.seed = self.inputs.options.seed.wrapping_add(1);
        (self.instructions, self.idle_ns) = (self.instructions(), None);
        relaunch::begin_launch(&self.segment);
        self.machine = self.inputs.launch(&self.segment);
    }

    /// Returns the time on the device's own clock.
    pub fn now_ns(&self) -> u64 {
        self.machine.now_ns() + self.idle_ns.unwrap_or(0)
    }

    /// Returns the warp instructions of all launches.
    pub fn instructions(&self) -> u64 {
        let of_block = |block| self.machine.counts(block).instructions;
        self.instructions + (0..blocks(self.segment.shape())).map(of_block).sum::<u64>()
    }

    pub fn new(module: Arc<Module>, threads: u32, segment: &Arc<Segment>, options: Options) -> Launched {
        let bytes = module.constant(ARENA_BYTES).expect("a ring kernel says how much memory it needs");
        let (_memory, from) = aligned(bytes as usize);
        let inputs =
            Inputs { module, threads, options, arena: Range { from, to: from + bytes, is_host: false }, _memory };
        Launched { machine: inputs.launch(segment), segment: segment.clone(), inputs, idle_ns: None, instructions: 0 }
    }
}

/// A device that runs concurrently with the test. The segment's stop word stops it.
pub struct Host(JoinHandle<Result<(), Fault>>);

impl Host {
    /// Starts the kernel for a segment. `seed` decides in which order its threads take turns.
    pub fn start(module: Arc<Module>, threads: u32, segment: &Arc<Segment>, node: Arc<dyn Bell>, seed: u64) -> Host {
        let segment = segment.clone();
        Host(std::thread::spawn(move || {
            let served = segment.clone();
            let kernel = std::thread::spawn(move || {
                Launched::new(module, threads, &served, Options::beside_the_host(seed)).machine.run()
            });
            let mut pump = Pump::new(segment, node, ClockOptions { device_tick_ns: 1, ..ClockOptions::default() });
            while !kernel.is_finished() {
                std::thread::sleep(pump.look().min(Duration::from_millis(1)));
            }
            kernel.join().expect("the interpreter does not panic")
        }))
    }

    pub fn is_over(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits until the kernel has exited.
    ///
    /// # Errors
    /// If the kernel did something that a GPU does not allow.
    pub fn join(self) -> Result<(), Fault> {
        self.0.join().expect("the pump does not panic")
    }
}
