//! Actors that live on GPUs.
//!
//! Write an actor once, under [`actor`], register it in a [`Registry`] and pass that to [`cli::main`] in your own
//! `main`: the binary is then a node, its device hosts and its command line. [`client::Client`] talks to it.
//!
//! Read [`client::Client`] first to use a node, [`testing`] to test an actor, and [`node::Node`] to embed a node.
//!
//! ```
//! #[ringhold::actor]
//! pub mod shelf {
//!     pub struct State {
//!         pub books: u32,
//!     }
//!
//!     pub enum Message {
//!         Put { books: u32 },
//!     }
//!
//!     pub enum Reply {
//!         Holds { books: u32 },
//!     }
//!
//!     pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
//!         let Message::Put { books } = message;
//!         state.books += books;
//!         ctx.reply(Reply::Holds { books: state.books });
//!     }
//! }
//!
//! fn main() {
//!     // Runs the handler without a node.
//!     let mut actor = ringhold::testing::actor::<shelf::Actor>(1u64);
//!     actor.tell(shelf::Message::Put { books: 2 });
//!     assert_eq!(actor.ask(shelf::Message::Put { books: 3 }), Some(shelf::Reply::Holds { books: 5 }));
//! }
//! ```
//!
//! Three features are on by default: `cranelift`, which runs actors from a source file; `demo`, the command of that name; and `otlp`, the
//! export of telemetry to an OpenTelemetry collector. A program builds sooner without them.

#![deny(missing_docs)]

// The code that `#[ringhold::actor]` generates names this crate.
extern crate self as ringhold;

pub mod backup;
pub mod cli;
mod columns;
#[cfg(feature = "demo")]
#[doc(hidden)]
pub mod demo;
mod exit;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod gpu_check;
mod load;
mod progress;
mod s3;
mod source;
pub mod testing;
mod values;
mod web;
mod webhook;

#[doc(hidden)]
pub use ringhold_client::rt;
pub use ringhold_client::{
    ActorId, AsKey, Duration, FullKey, Key, KeyType, Map, Registry, Ring, Text, Timestamp, Uuid, actor, client, shared,
};
pub use ringhold_node::runtime::logs;
// Internals of the node. They stay reachable for existing programs, but are not part of the documented API.
#[doc(hidden)]
pub use ringhold_node::{admin, device, membership, messaging, migration, runtime, server, telemetry};
pub use ringhold_node::{config, node, shipped};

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
#[doc = include_str!("../../docs/mathematics.md")]
struct Mathematics;

#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct TheClient;

#[cfg(doctest)]
#[doc = include_str!("../../docs/tables.md")]
struct Tables;

#[cfg(doctest)]
#[doc = include_str!("../../docs/embedding.md")]
struct Embedding;

#[cfg(doctest)]
#[doc = include_str!("../../docs/keys.md")]
struct Keys;

#[cfg(doctest)]
#[doc = include_str!("../../docs/broadcasts.md")]
struct Broadcasts;

#[cfg(doctest)]
#[doc = include_str!("../../docs/idempotency.md")]
struct Idempotency;

#[cfg(doctest)]
#[doc = include_str!("../../docs/producers.md")]
struct Producers;

#[cfg(doctest)]
#[doc = include_str!("../../docs/events.md")]
struct Events;
