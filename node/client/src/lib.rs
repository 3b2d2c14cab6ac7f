//! The client of a Ringhold cluster, for programs that talk to actors and run none.
//!
//! This crate has the same paths as the crate `ringhold`, which adds the node and the command line. Depend on it under
//! that name, because the code that [`actor`] generates uses it:
//!
//! ```toml
//! ringhold = { package = "ringhold-client", version = "0.4" }
//! ```
//!
//! Read [`client::Client`] first.

#![deny(missing_docs)]

pub mod client;

pub use ringhold_actor::collections::{Map, Ring, Set};
pub use ringhold_actor::decimal::Decimal;
pub use ringhold_actor::id::{ActorId, AsKey, Form, FullKey, Key, KeyType, Recipient, UntypedKey};
pub use ringhold_actor::registry::Registry;
#[doc(hidden)]
pub use ringhold_actor::rt;
pub use ringhold_actor::text::Text;
pub use ringhold_actor::time::{Date, Duration, Timestamp};
pub use ringhold_actor::uuid::Uuid;
pub use ringhold_macros::{actor, shared};
