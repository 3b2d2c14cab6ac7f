//! Why a ring kernel must hand its device over to the CPU: see `kernels/cuda/outgrown.cuh`.

use std::fmt;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use ringhold_actor::id::{ActorId, Key, TypeId};

use super::KernelLine;

/// A limit of a ring kernel for the values that grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The memory of one run.
    Heap,
    /// The size of a packed state.
    State,
    /// The size of a message, a reply or an event.
    Slot,
}

/// The first value that was too large for a ring kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outgrown {
    /// The actor that holds, sends or receives the value.
    pub actor: ActorId,
    /// The limit that the value exceeds.
    pub limit: Limit,
    /// The size of that limit.
    pub limit_bytes: u32,
    /// Whether the value is in the kernel's initial state. The kernel has then run nothing, and never will.
    pub is_restored: bool,
}

impl Outgrown {
    pub(super) fn read(kernel: &KernelLine) -> Option<Outgrown> {
        // Acquire: pairs with the release in `report_outgrown`.
        let word = kernel.outgrown_limit.load(Acquire);
        let limit = match word as u32 {
            0 => return None,
            1 => Limit::Heap,
            2 => Limit::State,
            _ => Limit::Slot,
        };
        let actor = ActorId::new(TypeId(kernel.outgrown_type.load(Relaxed)), Key(kernel.outgrown_key.load(Relaxed)));
        let is_restored = kernel.outgrown_restore.load(Relaxed) != 0;
        Some(Outgrown { actor, limit, limit_bytes: (word >> 32) as u32, is_restored })
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Limit::Heap => "the memory of one run",
            Limit::State => "a state",
            Limit::Slot => "a message, a reply or an event",
        })
    }
}
