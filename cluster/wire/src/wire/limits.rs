//! Limits on sizes and counts, and deadlines.

use std::time::Duration;

use ringhold_actor::registry::STATE_BYTES_MAX;

/// The largest request from a client, in bytes.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The largest request from a client with the role `operate`, in bytes. A deploy contains a source file of up to 256 KiB.
pub const OPERATOR_REQUEST_BYTES_MAX: usize = REQUEST_BYTES_MAX + (256 << 10);
/// The largest hello, in bytes: it lists actor types and unanswered asks.
pub const HELLO_BYTES_MAX: usize = 256 << 10;
/// The largest control value that a client reads, in bytes: a page that ends with the largest state of an actor.
pub const RESPONSE_BYTES_MAX: usize = STATE_BYTES_MAX + (4 << 20);
/// The most streams that a client may have open, besides its lane and its control stream.
pub const REQUESTS_MAX: u32 = 16;
/// The most actor types in a client's hello.
pub const TYPES_MAX: usize = 1_024;
/// The most administrative sessions beyond the node's limit, and while it sheds load.
pub const ADMIN_SESSIONS_MAX: usize = 16;
/// The most concurrent handshakes. Beyond this limit, a node first makes clients prove their address.
pub const HANDSHAKES_MAX: usize = 64;
/// The most unanswered asks of a session. At this limit the node stops reading from the session's lane.
pub const ASKS_MAX: u32 = 16_384;
/// The most unread answers of a session, in bytes. At this limit the node stops reading from the session's lane.
pub const ANSWER_BYTES_MAX: usize = 8 << 20;

/// The largest hello between nodes, and its answer, in bytes.
pub const PEER_HELLO_BYTES_MAX: usize = 16 << 10;
/// The largest request between nodes, and its answer, in bytes.
pub const PEER_REQUEST_BYTES_MAX: usize = 32 << 20;
/// The most streams that another node may have open, besides its control stream.
pub const PEER_STREAMS_MAX: u32 = 256;
/// The most connections from other nodes, and the most to other nodes.
pub const PEERS_MAX: usize = 1_024;

/// From a connection's first packet to the end of its TLS handshake.
pub const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);
/// From the start of a connection or stream to its preamble, hello or request.
pub const GREETING_DEADLINE: Duration = Duration::from_secs(5);
/// The time that a refused peer has to read the reason.
pub const REFUSAL_DEADLINE: Duration = Duration::from_secs(1);
/// From the first byte of a request between nodes to its last. Such requests may be large and the network slow.
pub const PEER_REQUEST_DEADLINE: Duration = Duration::from_secs(60);
/// From a frame's first byte to its last, not counting the time in which the node itself does not read. An idle lane may be
/// silent for any time.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(10);
/// A frame gets its deadline once for each of these that it has begun.
pub const FRAME_DEADLINE_BYTES: u32 = 256 << 10;
/// After this time without any packet, a peer is considered gone.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of keep-alives, so that a live connection is never idle for [`IDLE_TIMEOUT`].
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);
