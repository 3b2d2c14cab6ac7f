//! NVIDIA's libraries, as far as Ringhold uses them, on machines that may have none.
//!
//! [`driver`] lists the GPUs, or reports why there are none. [`needs`] checks whether a GPU can run a device. [`compile`] turns a
//! device's [`program`] into machine code, and [`launch`] runs it. [`class`] classifies a GPU's errors. [`nvml`] reads the GPU's
//! health and usage. [`pci`] gives all of them one form for a GPU's address. [`budget`] sizes a device for its GPU.
//!
//! The libraries are loaded on demand, so one binary runs with and without them. The functions, arguments, types and constants come
//! from `cudarc`, which is generated from NVIDIA's headers. `library.rs` replaces `cudarc`'s own calls, which have two problems
//! with a library that does not match this build. First, they panic if the library or a function is missing. Here the library is
//! opened by documented names or from a documented directory, and every function is looked up before the first call. Second, they
//! return Rust enums, so a code that today's headers lack is undefined behaviour. Here a call goes through the same function
//! pointer, but returns a plain number.

pub mod budget;
pub mod class;
pub mod compile;
pub mod context;
pub mod driver;
pub mod launch;
mod library;
pub mod needs;
pub mod nvml;
pub mod pci;
mod pip;
pub mod program;
pub mod xid;
