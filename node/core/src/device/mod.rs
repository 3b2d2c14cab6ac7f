//! One device, as the node sees it: a dispatcher for messages, a task that delivers the device's output, and a task that
//! keeps its host running. Start with [`Device`] and [`dispatcher::Dispatcher`].
//!
//! The directories are layers, which `docs/internals/architecture.md` lists. Other code does not see them: it uses the
//! paths that this file exports.

pub mod dispatcher;
mod hosts;
mod operations;
mod running;
mod state;
mod transfer;

pub use hosts::{Error, breaker, cuda, exit_reason, host, machine, observed_time, sharing, supervisor, topology};
pub use operations::{DeviceFigures, DeviceSignals, supervise, table};
pub(crate) use operations::{condition, edit, scrub, snapshot};
pub(crate) use running::quiesce;
pub use running::{About, Batches, Checkpointing, Device, LEAVE_TIMEOUT, Outlet, START_REASONS, checkpointer, faults};
pub use state::{emptied, idempotency, lanes, letters, producers};
pub use transfer::switch;
pub(crate) use transfer::{former, ring_kernel, stamps};
