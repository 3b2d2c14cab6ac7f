//! The suite's device, as the engine of the checkpoint tests' scenarios.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringhold::gpu_check::kernel::Card;
use ringhold_actor::registry::Registry;
use ringhold_kernels::bell::Bell;
use ringhold_kernels::emulated;
use ringhold_kernels::gpu::driver::Driver;
use ringhold_kernels::gpu::launch::{self, Look};
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::Segment;

use crate::Which;

pub const TIMEOUT_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

pub fn launch_ns() -> std::ops::Range<u64> {
    500_000..4_000_000
}

/// The device, and the directory of compiled kernels.
static CHOSEN: OnceLock<(Which, PathBuf)> = OnceLock::new();

pub fn choose(which: Which, folder: &Path) {
    CHOSEN.get_or_init(|| (which, folder.into()));
}

/// A running kernel.
pub enum Kernel {
    Emulated(emulated::Host),
    /// It is `None` once the kernel has ended.
    Cuda(Option<Box<launch::Device>>),
}

impl Kernel {
    pub fn start(registry: &Registry, plan: &Plan, segment: &Arc<Segment>, node: Arc<dyn Bell>) -> Kernel {
        let (which, folder) = CHOSEN.get().expect("the step has chosen its device");
        let Which::Cuda(number) = *which else {
            let source = ring_kernel::source(registry, segment.shape(), plan).unwrap();
            let program = emulated::Program::compile(&source, &[], folder).unwrap_or_else(|e| panic!("{e}"));
            return Kernel::Emulated(Arc::new(program).start(segment, node).unwrap());
        };
        let card = Card::open(number).unwrap();
        let program = launch::program(registry, segment.shape(), plan).unwrap();
        let cubin = card.compile(&program, Some(folder)).unwrap_or_else(|e| panic!("{e}"));
        // SAFETY: the compiler generated all of the code, from the program for this segment's shape and this plan.
        let device = unsafe { launch::Device::start(Driver::open().unwrap(), &card.gpu, &cubin, plan, segment, node) };
        Kernel::Cuda(Some(Box::new(device.unwrap())))
    }

    /// Lets the kernel run for a moment.
    pub fn advance(&mut self) {
        if let Kernel::Cuda(device) = self {
            device.take_if(|device| device.look().unwrap() == Look::Ended);
        }
        std::thread::sleep(Duration::from_micros(20));
    }

    pub fn is_over(&self) -> bool {
        match self {
            Kernel::Emulated(host) => host.is_over(),
            Kernel::Cuda(device) => device.is_none(),
        }
    }

    /// Waits until the kernel has exited after a stop request.
    pub fn join(mut self) {
        while !self.is_over() {
            self.advance();
        }
        if let Kernel::Emulated(host) = self {
            host.join().unwrap();
        }
    }
}
