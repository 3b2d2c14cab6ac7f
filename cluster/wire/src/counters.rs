//! Counters of the transport: everything that it refuses, drops or waits for is counted here.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::frame::{FRAME_ERROR_CAUSES, FrameError};
use crate::log_limit::LogLimit;
use crate::wire::Counter;

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident,)*) => {
        /// Counters of a node's transport since its start. Updated with relaxed ordering: they synchronise nothing.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[doc = $doc])+ pub $name: AtomicU64,)*
            /// Lanes closed for a bad frame, by [`FrameError::cause`].
            pub bad_frames: [AtomicU64; FRAME_ERROR_CAUSES.len()],
            /// Limits on the log lines that other machines cause.
            pub lines: Lines,
        }

        impl Counters {
            /// Returns every counter with its name, in a fixed order.
            pub fn snapshot(&self) -> Vec<Counter> {
                let mut all = vec![$(Counter { name: stringify!($name).into(), value: self.$name.load(Relaxed) },)*];
                for (cause, value) in FRAME_ERROR_CAUSES.iter().zip(&self.bad_frames) {
                    all.push(Counter { name: format!("bad_frames_{cause}"), value: value.load(Relaxed) });
                }
                all
            }
        }
    };
}

/// Limits on the log lines that clients, other nodes and unknown machines cause, by their address.
#[derive(Debug, Default)]
pub struct Lines {
    /// Handshakes refused for a certificate.
    pub certificates: LogLimit<IpAddr>,
    /// Clients that were refused.
    pub clients: LogLimit<IpAddr>,
    /// Clients whose clock must be wrong.
    pub clocks: LogLimit<IpAddr>,
    /// Other nodes that were refused.
    pub nodes: LogLimit<IpAddr>,
    /// Other nodes that connected or disconnected.
    pub connections: LogLimit<IpAddr, 10>,
    /// Nodes that tried to join, successfully or not.
    pub newcomers: LogLimit<IpAddr, 10>,
    /// Panics while serving a peer.
    pub panics: LogLimit<IpAddr, 10>,
}

counters! {
    /// Datagrams that cannot be QUIC: garbage, or another protocol on this port.
    datagrams_not_quic,
    /// Handshakes begun.
    handshakes,
    /// Handshakes that did not complete within [`crate::wire::HANDSHAKE_DEADLINE`], or whose client disconnected.
    handshakes_lost,
    /// Clients that presented no certificate.
    refused_no_certificate,
    /// Clients whose certificate was not signed by this node's authority, had expired, or was malformed.
    refused_certificate,
    /// Handshakes that failed otherwise: another protocol, another TLS version.
    refused_handshake,
    /// Handshakes refused because too many were under way or the node was stopping.
    refused_busy,
    /// Hellos refused for the protocol's version.
    refused_version,
    /// Hellos refused for the layout of an actor type.
    refused_layout,
    /// Hellos refused for another reason: cluster, limit of sessions, stopping, not valid.
    refused_hello,
    /// Sessions begun.
    sessions,
    /// Sessions that the client closed.
    sessions_closed,
    /// Sessions whose client stopped responding or disconnected without closing.
    sessions_lost,
    /// Sessions that the node closed for an error of the client.
    sessions_broken,
    /// Connections from other nodes.
    peers,
    /// Of those, connections that were lost, or closed for an error of the other node.
    peers_lost,
    /// Connections between nodes refused, by this one or by the one that connected.
    refused_peers,
    /// Nodes that enrolled with a join token.
    enrolled,
    /// Enrolments refused.
    refused_enrolments,
    /// Requests from other nodes answered.
    peer_requests,
    /// Streams without a valid preamble, or of a kind not allowed there.
    bad_preambles,
    /// Control values that could not be decoded.
    bad_controls,
    /// Preambles, hellos, requests or frames that were incomplete at their deadline.
    too_slow,
    /// Lanes or streams over their limit.
    too_many_streams,
    /// Requests served.
    requests,
    /// Frames accepted from clients.
    frames_in,
    /// Bytes of those frames.
    bytes_in,
    /// Messages admitted.
    messages_in,
    /// Of those, asks.
    asks_in,
    /// Answers passed to sessions.
    answers_out,
    /// Answers whose session was gone.
    answers_dropped,
    /// Times that a session was held back because the devices were full.
    held_back_room,
    /// Lanes that ended because their next message was for an actor on another node.
    moved_on,
    /// Times that a session was held back because too many of its asks or answers were pending.
    held_back_asks,
}

impl Counters {
    pub fn bad_frame(&self, error: &FrameError) {
        self.bad_frames[error.cause()].fetch_add(1, Relaxed);
    }
}

/// Adds one.
pub fn bump(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_counter_has_a_name_of_its_own() {
        let counters = Counters::default();
        bump(&counters.sessions);
        counters.bad_frame(&FrameError::Kind(3));
        let all = counters.snapshot();
        let names: std::collections::BTreeSet<_> = all.iter().map(|c| &c.name).collect();
        assert_eq!(names.len(), all.len());
        let ones: Vec<_> = all.iter().filter(|c| c.value == 1).map(|c| c.name.as_str()).collect();
        assert_eq!(ones, ["sessions", "bad_frames_kind"]);
    }
}
