//! Code shared by the tests and benchmarks.

pub mod differential;
pub mod interpreted;
