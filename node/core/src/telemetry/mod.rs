//! A node's status, health, metrics and traces.

pub mod health;
pub mod metrics;
#[cfg(feature = "otlp")]
pub mod otlp;
pub(crate) mod recent;
pub(crate) mod snapshot;
