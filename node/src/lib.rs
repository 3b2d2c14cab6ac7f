//! Actors that live on GPUs.
//!
//! Write an actor once, under [`actor`], register it in a [`Registry`] and pass that to [`cli::main`] in your own
//! `main`: the binary is then a node, its device hosts and its command line. [`client::Client`] talks to it.
//!
//! Read [`client::Client`] first to use a node, [`testing`] to test an actor, and [`node::Node`] to embed a node.
//!
//! Two features are on by default: `demo`, the command of that name, and `otlp`, the export of telemetry to an OpenTelemetry collector.
//! A program builds sooner without them.

// The code that `#[ringhold::actor]` generates refers to this crate by name, and the shipped actors are inside it.
extern crate self as ringhold;

#[cfg(test)]
mod layers;

// `docs/architecture.md` lists which of these layers may use which, and `layers.rs` checks it.
pub mod admin;
pub mod backup;
pub mod cli;
pub mod client;
pub mod config;
#[cfg(feature = "demo")]
pub mod demo;
pub mod device;
pub mod membership;
pub mod messaging;
pub mod migration;
pub mod node;
pub mod runtime;
pub mod server;
pub mod shipped;
pub mod telemetry;
pub mod testing;

pub use ringhold_kernels::collections::{Map, Ring};
pub use ringhold_kernels::id::{ActorId, Key};
pub use ringhold_kernels::registry::Registry;
#[doc(hidden)]
pub use ringhold_kernels::rt;
pub use ringhold_kernels::text::Text;
pub use ringhold_macros::{actor, shared};
pub use runtime::logs;

/// The chapters of the book that contain code, compiled with the tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/first-actor.md")]
struct FirstActor;

#[cfg(doctest)]
#[doc = include_str!("../../docs/answers.md")]
struct Answers;

#[cfg(doctest)]
#[doc = include_str!("../../docs/wide-actors.md")]
struct WideActors;

#[cfg(doctest)]
#[doc = include_str!("../../docs/language.md")]
struct Language;

#[cfg(doctest)]
#[doc = include_str!("../../docs/order-book.md")]
struct OrderBook;

#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct TheClient;

#[cfg(doctest)]
#[doc = include_str!("../../docs/embedding.md")]
struct Embedding;
