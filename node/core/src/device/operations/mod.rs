//! The jobs that are done to a running device: supervising it, handing it over, and editing, reading and checking its
//! data.

pub(crate) mod condition;
pub(crate) mod edit;
mod handover;
pub(crate) mod scrub;
pub(crate) mod snapshot;
mod status;
pub mod supervise;
pub mod table;

pub use status::{DeviceFigures, DeviceSignals};
