//! The code that runs inside and around a handler: its context, its effects, and the undo of a fault.
//!
//! It is in this crate because generated handlers inline it, and clients compile the same actor modules as nodes.

pub mod actor;
#[doc(hidden)]
pub mod arith;
pub mod asker;
pub mod cause;
pub mod event;
#[doc(hidden)]
pub mod heap;
pub(crate) mod journal;
pub mod log_line;
#[doc(hidden)]
pub mod outbox;
#[doc(hidden)]
pub mod queue;
pub(crate) mod random;
pub mod timer;
pub mod trial;
#[doc(hidden)]
pub mod untyped;
