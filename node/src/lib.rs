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
mod secrets;
mod source;
pub mod testing;
mod values;
mod web;
mod webhook;

#[doc(hidden)]
pub use ringhold_client::rt;
pub use ringhold_client::{
    ActorId, AsKey, Date, Decimal, Duration, FullKey, Key, KeyType, Map, Registry, Ring, Set, Text, Timestamp,
    UntypedKey, Uuid, actor, client, shared,
};
pub use ringhold_node::runtime::logs;
pub use ringhold_node::{config, node, shipped};

/// Compiles the code in these chapters of the book with the tests.
macro_rules! chapters {
    ($($name:ident: $file:literal,)*) => {$(
        #[cfg(doctest)]
        #[doc = include_str!(concat!("../../docs/", $file))]
        struct $name;
    )*};
}

chapters! {
    FirstActor: "first-actor.md",
    Answers: "answers.md",
    WideActors: "wide-actors.md",
    Language: "language.md",
    Mathematics: "mathematics.md",
    TheClient: "client.md",
    Tables: "tables.md",
    Embedding: "embedding.md",
    Keys: "keys.md",
    Broadcasts: "broadcasts.md",
    Idempotency: "idempotency.md",
    Producers: "producers.md",
    Events: "events.md",
}
