//! A Ringhold node: its devices, its server, and its membership in a cluster.
//!
//! This crate depends on neither the client nor the command line. Programs use it through the crate `ringhold`.
//!
//! Read [`node::Node`] first (how a node starts and stops), then [`messaging`] (the path of a message) and [`device`].

// The code that `#[ringhold::actor]` generates for the shipped actors names this crate.
extern crate self as ringhold;

#[cfg(test)]
mod layers;

// `docs/internals/architecture.md` lists which of these layers may use which, and `layers.rs` checks it.
pub mod admin;
pub mod config;
pub mod device;
mod import;
pub mod membership;
pub mod messaging;
pub mod migration;
pub mod node;
mod query;
pub mod runtime;
pub mod server;
pub mod shipped;
mod snapshot;
pub mod telemetry;

use ringhold_actor::rt;
use ringhold_macros::actor;
