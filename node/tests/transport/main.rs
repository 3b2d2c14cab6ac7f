//! End-to-end tests of the transport: the real server and the real client, with an echoing ingress behind the server.
//!
//! - `real` uses the machine's loopback.
//! - `simulated` uses an in-memory network and a paused clock, so that deadlines of seconds pass instantly.
//! - `batches` tests the window of `ask_many` on that network.
//! - `several` runs a cluster on that network, and moves actors between its nodes.
//! - `peers` tests connections between nodes, on both networks.
//! - `enrol` admits new nodes.
//! - `access` tests the permissions of certificates.
//! - `versions` tests clients of another protocol.

mod access;
mod batches;
mod bounds;
mod enrol;
mod harness;
mod memory;
mod peers;
mod real;
mod several;
mod simulated;
#[path = "../testkit/mod.rs"]
mod testkit;
mod versions;
