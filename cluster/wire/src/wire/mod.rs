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
//! | limits and deadlines | `limits.rs` |
//! | stream preambles and close codes | `preamble.rs`, `close.rs` |
//! | the handshake with clients | `hello.rs` |
//! | requests and responses | `request.rs`, `status.rs`, `letters.rs` |
//! | error codes, and how they travel; errors of the previous release | `code.rs`, `failed.rs`; `compat.rs` |
//! | the cause of a fault, and the actor at which an ask failed | `detail.rs` |
//! | operators' requests about the cluster; plans for moving shards | `admin.rs`, `plan.rs` |
//! | the request to which new queries are added | `query.rs` |
//! | the revisions of the cluster's source file | `program.rs` |
//! | tables of actors, and their changes | `table.rs` |
//! | importing and deleting actors | `edit.rs` |
//! | recent metrics, slow asks and traces | `recent.rs` |
//! | who may make which request | `rules.rs`, `authorize.rs` |
//! | values on a stream | `control.rs` |
//!
//! # Versions
//!
//! A build speaks the versions from [`VERSION_MIN`] to [`VERSION`]: its own and at least the previous one. So the nodes of a
//! cluster, and its clients, can be upgraded one by one to the next release. The parts that two versions share do not change, and a side
//! that speaks the older version is not sent anything that only the newer one has. Two sides without a common version refuse each
//! other, and say which versions each of them speaks.
//!
//! The first stream's preamble and hello are encoded in the oldest version that the sender speaks, and the hello contains the
//! range of versions. So a build also reads hellos of the version before its oldest one. The answer names the newest version that
//! both sides speak. Everything after it on this connection uses that version, including the preambles of later streams. Three
//! things never change: the preamble, the two versions at the start of a hello, and the content of a refusal.
//!
//! The replicated state of the cluster outlives connections, and has separate versions: see `ringhold_cluster::state::VERSION`.

pub mod admin;
pub mod agreed;
mod authorize;
mod close;
mod code;
pub mod compat;
mod control;
mod detail;
mod edit;
pub mod events;
mod failed;
mod hello;
mod letters;
mod limits;
pub mod plan;
mod preamble;
pub mod program;
pub mod query;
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
pub use letters::*;
pub use limits::*;
pub use preamble::*;
pub use request::*;
pub use rules::*;
pub use status::*;

/// The TLS application protocol (ALPN). The handshake refuses peers with any other.
pub const ALPN: &[u8] = b"ringhold/1";
/// The version of everything in this directory and in [`crate::frame`]. Raise it with any change that an older peer would misread.
pub const VERSION: u16 = 11;
/// The oldest version that this build speaks: that of the first release.
pub const VERSION_MIN: u16 = 6;
const _: () = assert!(VERSION_MIN < VERSION);
