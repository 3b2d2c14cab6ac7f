//! The CUDA back end, which emits an actor module as C++.
//!
//! The text compiles with NVRTC for a GPU and, with a host compiler, as C++17 for the tests; the headers in `kernels/cuda` come
//! before it. Rust evaluates operands in a strict order and C++ does not, so the functions are lowered to statements in Rust's
//! order, and the remaining C++ expressions have no side effects.

mod actor;
mod defaults;
mod growing;
mod lower;
mod names;
mod outlining;
mod patterns;
mod threads;
mod types;

use crate::ir::Module;
use crate::undo::{Plan, Target};

/// The C++ of a module. Every registered module's types come before any module's functions, because a function may send another
/// module's message.
pub struct Source {
    /// The declarations of the module's types.
    pub types: String,
    /// The module's functions, and the struct `Actor` that a worker calls.
    pub functions: String,
    /// The extra bytes that a ring kernel stores after each actor's state.
    pub slot_spare_bytes: u64,
}

/// Emits an actor module as CUDA C++. Its state must not grow.
pub fn emit(module: &Module) -> Source {
    emit_growing(module, &[])
}

/// Like [`emit`], for any module. If its state grows, `initial` is that of a new actor, packed.
pub fn emit_growing(module: &Module, initial: &[u8]) -> Source {
    let plan = Plan::of_actor(module, Target::Device);
    let spare = actor::Spare::of(module, &plan);
    let functions = actor::emit(module, &plan, &spare, &lower::emit(module, &plan), initial);
    Source { types: types::emit(module), functions, slot_spare_bytes: spare.in_slot_bytes() }
}
