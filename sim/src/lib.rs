//! Runs whole nodes in one thread, in simulated time. A seed determines a run.
//!
//! The simulator runs the production code: node, router, server, client, QUIC with TLS, rings and workers. It simulates what lies
//! outside that code: time, the network, randomness, and the processes that serve devices.
//!
//! There are four scenarios. In [`scenario`], a node serves its clients over a bad network while devices crash. In [`recovery`],
//! a node recovers from its checkpoints after device crashes and power failures. In [`cluster`], the control planes of several
//! nodes must agree through crashes and partitions. In [`nodes`], whole nodes take over each other's devices.
//!
//! Read [`scenario::run`] first, which runs a seed and reports the violations. Then read [`scenario::check`], which finds them,
//! and [`network::Net`], [`devices::SimDevices`] and [`disk::SimDisk`], which make up the simulated world.

// The code that `#[ringhold::actor]` generates names this crate.
extern crate ringhold_client as ringhold;

pub mod cluster;
pub mod crypto;
pub mod devices;
pub mod disk;
pub mod network;
pub mod nodes;
pub mod observed;
pub mod random;
pub mod recovery;
pub mod scenario;
pub mod trace;
