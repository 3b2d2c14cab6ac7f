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
use ringhold_kernels::ring_kernel::{ARENA_BYTES, KERNEL};
use ringhold_kernels::segment::Segment;
use ringhold_ptx::{Fault, Machine, Module, Options, Range, aligned};

/// The GPU that the code is for.
pub const ARCHITECTURE: u32 = 90;

/// A ring kernel that was launched for a segment, with its memory.
pub struct Launched {
    pub machine: Machine,
    /// Only accessed through its address.
    _arena: Vec<u128>,
    pub segment: Arc<Segment>,
}

impl Launched {
    /// Runs the kernel for `ns` on its own clock. Returns whether it has exited.
    ///
    /// # Errors
    /// If the kernel does something that a GPU does not allow.
    pub fn run_for(&mut self, ns: u64) -> Result<bool, Fault> {
        let over = self.machine.run_for(ns)?;
        // Imitate a host that waits for the kernel to come up.
        if self.segment.kernel().up.load(Acquire) != 0 {
            self.segment.device().running_term.store(self.segment.node().term.load(Acquire) as u32, Release);
        }
        Ok(over)
    }

    pub fn new(module: Arc<Module>, threads: u32, segment: &Arc<Segment>, options: Options) -> Launched {
        let bytes = module.constant(ARENA_BYTES).expect("a ring kernel says how much memory it needs");
        let (memory, arena) = aligned(bytes as usize);
        let mapped = segment.base().as_ptr().expose_provenance() as u64;
        let ranges = [
            Range { from: arena, to: arena + bytes, is_host: false },
            Range { from: mapped, to: mapped + segment.shape().bytes() as u64, is_host: true },
        ];
        // The clock counts from the Unix epoch, so it needs no offset.
        let (grid, arguments) = ((blocks(segment.shape()), threads), [arena, mapped, 0]);
        // SAFETY: the arena and the segment outlive the machine. In the segment, both sides follow the ring protocol.
        let launched = unsafe { Machine::launch(module, KERNEL, grid, &arguments, &ranges, options) };
        let machine = launched.expect("a ring kernel has its name");
        Launched { machine, _arena: memory, segment: segment.clone() }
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
