//! Rewrites the records of a checkpoint for another device, another layout or another clock.

pub(crate) mod former;
pub(crate) mod ring_kernel;
pub(crate) mod stamps;
pub mod switch;
