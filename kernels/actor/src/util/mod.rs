//! Small utilities that both clients and nodes need.

pub mod clock;
pub mod histogram;
pub mod suggest;
