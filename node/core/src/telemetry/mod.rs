//! What a node reports about itself to the outside.

pub mod health;
pub mod metrics;
#[cfg(feature = "otlp")]
pub mod otlp;
pub(crate) mod recent;
pub(crate) mod snapshot;
