//! What every task of a node needs, whatever the node does.

pub mod critical;
pub mod failpoint;
pub mod logs;
pub mod memory;
pub mod program;
pub mod signal;
pub mod tracer;

pub use ringhold_wire::time;
