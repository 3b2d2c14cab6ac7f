//! Utilities for all of a node's tasks: signals, critical tasks, logs, tracing and failpoints.

pub mod critical;
pub mod failpoint;
pub mod logs;
pub mod memory;
pub mod program;
pub mod signal;
pub mod tracer;

pub use ringhold_wire::time;
