//! The processes and threads that run a device's actors: finding the hardware, starting a host, and deciding what to do
//! when it fails. This layer knows nothing about messages.

mod backend;
pub mod breaker;
mod compilation;
pub mod cuda;
mod error;
pub mod exit_reason;
mod gpu_monitor;
pub mod host;
pub mod machine;
pub mod observed_time;
pub mod sharing;
pub mod supervisor;
pub mod topology;

pub use backend::Backend;
pub use error::{CheckpointError, Error};
