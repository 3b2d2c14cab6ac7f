//! The GPU or the emulation that runs the ring kernels.

use std::path::Path;
use std::time::Duration;

use ringhold::gpu_check::kernel::{Card, Kernel, Sizes};
use ringhold::gpu_check::{Failed, expect};
use ringhold_actor::registry::Registry;
use ringhold_kernels::ring_kernel::{self, THREADS_MIN};

use super::{actors, evidence};

pub enum Machine {
    Emulated,
    Cuda(Box<Card>),
}

impl Machine {
    /// Opens the GPU with this number.
    ///
    /// # Errors
    /// If it cannot run a device.
    pub fn cuda(number: u32) -> Result<Machine, Failed> {
        let card = Card::open(number)?;
        expect(!card.gpu.kernel_timeout, || {
            "it drives a display, whose watchdog would end the suite's long launches; `ringhold gpu-check` works on it"
                .into()
        })?;
        Ok(Machine::Cuda(Box::new(card)))
    }

    pub fn card(&self) -> Option<&Card> {
        match self {
            Machine::Emulated => None,
            Machine::Cuda(card) => Some(card),
        }
    }

    pub fn is_emulated(&self) -> bool {
        self.card().is_none()
    }

    pub fn name(&self) -> String {
        self.card().map_or("emulated".into(), |Card { gpu, .. }| format!("cuda:{} ({})", gpu.number, gpu.name))
    }

    /// Returns the GPU's free memory, in bytes.
    pub fn free_bytes(&self) -> Option<u64> {
        self.card()?.free_bytes().ok()
    }

    /// Returns the sizes that a node would choose, except for the memory.
    pub fn sizes(&self) -> Sizes {
        let Some(Card { gpu, .. }) = self.card() else {
            return Sizes {
                workers: 2,
                ring_pairs: 1,
                threads: 32,
                slots: 16_384,
                slot_bytes: 128,
                memory: 1 << 30,
                returns: false,
            };
        };
        Sizes::of(gpu.multiprocessors, ring_kernel::threads(&actors::for_kernels(), THREADS_MIN), gpu.memory_bytes / 2)
    }

    /// Compiles a kernel, or reuses the one cached in `folder` for the same source.
    pub fn compile(&self, registry: Registry, sizes: Sizes, folder: &Path) -> Result<Kernel, Failed> {
        let mut kernel = match self.card() {
            None => Kernel::emulated(registry, sizes, folder)?,
            Some(card) => Kernel::for_card(card, registry, sizes, Some(folder))?,
        };
        kernel.work_time = Duration::from_secs(if self.is_emulated() { 1 } else { 4 });
        kernel.on_launch = evidence::note;
        Ok(kernel)
    }
}
