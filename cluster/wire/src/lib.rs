//! The code that clients and nodes share: certificates, QUIC and the wire protocol.
//!
//! This crate knows sockets and certificates, but neither Raft nor disks nor devices: it moves messages (see
//! [`ringhold_actor::message`]) and never reads their payloads. All access to the outside world (UDP, wall time, randomness)
//! goes through [`network::Network`], chosen once in `main`, so that the simulator runs the same code on a simulated network.
//!
//! Functions that take long return boxed futures. Their code is then compiled once, here, and not in each crate that awaits
//! them.
//!
//! Read [`wire`] first (the streams of a connection), then [`frame`] (how messages are packed into frames).

pub mod backoff;
pub mod counters;
pub mod frame;
pub mod idempotency;
pub mod labelled;
pub mod log_limit;
mod name;
pub mod network;
pub mod numbers;
pub mod producer;
pub mod secret;
pub mod sequence_map;
pub mod settings;
pub mod succession;
pub mod time;
pub mod tls;
pub mod trace;
pub mod transport;
pub mod voters;
pub mod wire;
