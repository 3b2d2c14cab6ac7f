//! The wire protocol: its versions and limits, and the requests and responses on control streams.
//!
//! Every QUIC stream is bidirectional, is opened by the side that connected, and starts with a [`Preamble`] that names its kind.
//! The first stream of a connection identifies the peer. A client has these streams:
//!
//! | stream | how many | then |
//! |---|---|---|
//! | [`StreamKind::Control`] | exactly one, first | [`Hello`] → [`Greeting`]; it stays open as long as the session |
//! | [`StreamKind::Request`] | [`REQUESTS_MAX`] at a time | one [`Request`] → one [`Response`], then its end |
//! | [`StreamKind::Lane`] | one, after the greeting | frames both ways, see [`crate::frame`] |
//!
//! Another node has these (see `ringhold_cluster::peers`):
//!
//! | stream | how many | then |
//! |---|---|---|
//! | [`StreamKind::Peer`] | exactly one, first | hello → greeting; it stays open as long as the connection |
//! | [`StreamKind::PeerRequest`] | [`PEER_STREAMS_MAX`] at a time | one request → one answer, then its end |
//! | [`StreamKind::PeerLane`] | the newest counts | batches one way, acknowledgements the other: see `ringhold_cluster::peers::lane` |
//!
//! A node that is joining (see `ringhold_cluster::enrol`) has only [`StreamKind::Enrol`]: one request → one answer.
//!
//! Control values are bincode, preceded by their length as a little-endian u32. Both sides limit the length.
//!
//! | idea | file |
//! |---|---|
//! | the protocol's version | `protocol.rs` |
//! | limits and deadlines | `limits.rs` |
//! | stream preambles and close codes | `preamble.rs`, `close.rs` |
//! | the handshake with clients | `hello.rs` |
//! | requests and responses | `request.rs`, `status.rs`, `letters.rs` |
//! | error codes, and failed requests | `code.rs`, `failed.rs` |
//! | the cause of a fault, and the actor at which an ask failed | `detail.rs` |
//! | operators' requests about the cluster; plans for moving shards | `admin.rs`, `plan.rs` |
//! | the revisions of the cluster's source file; the versions of actor types | `program.rs`, `layouts.rs` |
//! | tables of actors, and their changes | `table.rs` |
//! | importing and deleting actors | `edit.rs` |
//! | recent metrics, slow asks and traces | `recent.rs` |
//! | who may make which request | `rules.rs`, `authorize.rs` |
//! | values on a stream | `control.rs` |
//!
//! The replicated state of the cluster outlives connections, and has separate versions: see `ringhold_cluster::state::VERSION`.

pub mod admin;
mod authorize;
mod close;
mod code;
mod control;
mod detail;
mod edit;
pub mod events;
mod failed;
mod hello;
mod layouts;
mod letters;
mod limits;
pub mod plan;
mod preamble;
pub mod program;
mod protocol;
pub mod python;
pub mod receipt;
pub mod recent;
mod request;
mod rules;
mod status;
pub mod table;

pub use authorize::*;
pub use close::*;
pub use code::*;
pub use control::*;
pub use detail::*;
pub use edit::*;
pub use failed::*;
pub use hello::*;
pub use layouts::*;
pub use letters::*;
pub use limits::*;
pub use preamble::*;
pub use protocol::*;
pub use request::*;
pub use rules::*;
pub use status::*;

/// The TLS application protocol (ALPN). The handshake refuses peers with any other.
pub const ALPN: &[u8] = b"ringhold/1";
