//! A deterministic simulator that runs whole nodes on one thread, in simulated time. A seed determines a run.
//!
//! The simulator runs the production code: node, router, server, client, QUIC with TLS, rings and workers. It simulates
//! that code's environment: time, the network, randomness, and the device host processes.
//!
//! There are four scenarios:
//!
//! - [`single_node`]: a node serves its clients over a bad network while devices crash.
//! - [`recovery`]: a node recovers from its checkpoints after device crashes and power failures.
//! - [`cluster`]: the control planes of several nodes must agree through crashes and partitions.
//! - [`nodes`]: whole nodes take over each other's devices.
//!
//! Start with [`single_node::run`], which runs a seed and reports the violations. Then read [`single_node::check`], which
//! finds them, and [`network::Net`], [`devices::SimDevices`] and [`disk::SimDisk`], which make up the simulated world.

// The code that `#[ringhold::actor]` generates names this crate.
extern crate ringhold_client as ringhold;

pub mod cluster;
pub mod crypto;
pub mod devices;
pub mod disk;
pub mod driver;
pub mod network;
pub mod nodes;
pub mod observed;
pub mod random;
pub mod recovery;
pub mod single_node;
pub mod trace;
