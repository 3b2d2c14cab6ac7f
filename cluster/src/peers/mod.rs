//! Connections and requests between nodes.
//!
//! A node has one port for both clients and other nodes. It connects to a peer with its own certificate, and the two
//! exchange hellos on the control stream. Each then validates the other's certificate, cluster, versions and identity,
//! and consults its [`PeerService`]. A refusal is reported on both sides.
//!
//! After the handshake, each request uses a dedicated stream, which avoids head-of-line blocking. Small requests have
//! priority over large ones, and the control stream over both. Only the connecting side sends requests, so two nodes
//! that call each other have two connections. Raft and leases use separate, dedicated connections
//! ([`Peers::call_control`]).
//!
//! Messages between actors on different nodes travel in batches on a long-lived stream: see [`lane`]. That stream is
//! separate from requests, so neither waits for the other.
//!
//! [`Peers`] implements both sides: it pools the connections for [`Peers::call`], and serves incoming connections from
//! the node's port ([`Peers::serve`]). The service defines the meaning of requests.

mod control;
pub(crate) mod enrol;
mod hello;
pub mod lane;
mod pool;
mod present;
mod request;
mod serve;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, RecvStream, SendStream, WriteError};
use ringhold_wire::counters::Counters;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::tls::{self, Identity, SigningRequest};
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{Close, ControlError, PEER_REQUEST_BYTES_MAX, Preamble, StreamKind};
use tokio::time::{Instant, timeout, timeout_at};

pub use hello::{PeerHello, PeerName, PeerRefused, id};
pub use ringhold_wire::wire::{PeerState, PeerStatus};
pub use serve::refuse;

use crate::enrol::Enrolment;
use crate::fault::{Fault, Served};
use lane::LaneStream;
use pool::{Link, Pool, Traffic};
use present::Present;

/// The priority of a lane's stream, which equals that of large requests. See [`quinn::SendStream::set_priority`].
const LANE_PRIORITY: i32 = 0;

/// The service that a node provides to its peers.
pub trait PeerService: Send + Sync + 'static {
    /// Returns this node's current hello.
    fn about(&self) -> PeerHello;

    /// Applies checks beyond this crate's own, such as whether the peer was removed from the cluster. `from` is the
    /// peer's socket address. Both sides call this.
    fn judge(&self, hello: &PeerHello, from: SocketAddr) -> Result<(), PeerRefused>;

    /// Reports that the node at `address` belongs to another cluster, which has this id. Both sides call this.
    fn met_other_cluster(&self, _cluster: [u8; 16], _address: &str) {}

    /// Handles a peer's request, and returns the response or an error text.
    ///
    /// `from` is the identity from the handshake. The peer may have been admitted since, which the service must look up
    /// by its id. The future is dropped if the peer cancels the request or disconnects.
    fn answer(&self, from: PeerName, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>>;

    /// Receives messages from a peer's actors until the stream closes: see [`lane`]. The future is dropped when the
    /// connection is lost.
    ///
    /// # Errors
    /// If the peer violated the protocol. Its connection is then closed with that reason.
    fn take_lane(&self, _stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>> {
        let text = "the node accepts no messages from actors of other nodes";
        Box::pin(async move { Err(Fault::new(Close::Preamble, text)) })
    }

    /// Marks the join token with this serial number as used, by consensus. Fails with a reason if the token may not be
    /// used, for example because it was used before. The token expires at `expires_us`, in microseconds since the Unix
    /// epoch, and may be forgotten some time later.
    fn use_token(&self, _serial: Vec<u8>, _expires_us: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("the node is not in a cluster that others could join".into()) })
    }

    /// Asks another node to sign these requests, when this node lacks the authority's key. Returns the certificates in
    /// the same order.
    fn sign_elsewhere(&self, _requests: Vec<SigningRequest>) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(async { Err("no other node can be asked".into()) })
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    fn is_revoked(&self, _serial: &[u8]) -> bool {
        false
    }

    /// Records that this node has issued certificates to a new node.
    fn enrolled(&self, _enrolment: Enrolment) {}
}

/// Why another node did not answer a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("cannot reach the node at {address}: {why}")]
    Unreachable { address: String, why: String },
    #[error(
        "this node and the one at {address} have certificates of different authorities, or one rejects the other's: {why}. A \
         node joins with a token of the cluster (`ringhold cluster token`, `--token`), or with certificates of its authority"
    )]
    Stranger { address: String, why: String },
    /// Both certificates are from the same authority, but one has expired or is not valid yet.
    #[error("{whose} is not valid now: {why}. {}", tls::RENEW_NODE)]
    OutOfTime { whose: String, why: String },
    #[error("this node and the one at {address} do not talk to each other: {refused}")]
    Refused { address: String, refused: PeerRefused },
    /// The request may have been processed, or may still be.
    #[error("the node at {address} had not answered {} ms after it was asked", within.as_millis())]
    TimedOut { address: String, within: Duration },
    /// The request may have been processed.
    #[error("the connection to the node at {address} was lost before it answered: {why}")]
    Lost { address: String, why: String },
    /// The service of the other node returned an error.
    #[error("the node at {address} answers: {text}")]
    Answered { address: String, text: String },
    #[error("a request of {bytes} bytes is over the limit of {PEER_REQUEST_BYTES_MAX}: ask for less at a time")]
    TooLarge { bytes: usize },
    #[error("this node is stopping, and sends no more requests")]
    Stopped,
}

/// A node's incoming and outgoing peer connections. Clones share them, and dropping the last clone closes the outgoing
/// connections.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    network: Arc<dyn Network>,
    identity: Identity,
    service: Weak<dyn PeerService>,
    present: Arc<Present>,
    /// Indexed by [`Traffic`].
    pools: [Mutex<Pool>; 2],
}

impl Inner {
    fn pool(&self, traffic: Traffic) -> MutexGuard<'_, Pool> {
        self.pools[traffic as usize].lock()
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Peers").field(&self.status()).finish()
    }
}

impl Peers {
    /// Creates a node's connection pool. `identity` must be a node's identity. Once the service is dropped, no more
    /// peers are accepted and no more requests are sent.
    pub fn new(network: Arc<dyn Network>, identity: Identity, service: Weak<dyn PeerService>) -> Peers {
        let (present, pools) = Default::default();
        Peers(Arc::new(Inner { network, identity, service, present, pools }))
    }

    /// Sends a request to the node at `host:port` and returns its response, with an overall timeout of `within`. With
    /// `expect`, the request is sent only to the node with that id, never to another node that has taken over the
    /// address.
    ///
    /// The connection is opened on demand and reused. During the back-off after a failed attempt, calls fail
    /// immediately with that attempt's error, unless that node has connected to this one since.
    pub fn call<'a>(
        &'a self,
        address: &'a str,
        expect: Option<[u8; 16]>,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        self.call_with(Traffic::Data, address, expect, request, within)
    }

    /// Like [`Peers::call`], but for the control plane: the request never queues behind messages or checkpoints. The
    /// peer handles it on its [control runtime](Network::control_runtime), so the handler must never block.
    pub fn call_control<'a>(
        &'a self,
        address: &'a str,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        self.call_with(Traffic::Control, address, None, request, within)
    }

    fn call_with<'a>(
        &'a self,
        traffic: Traffic,
        address: &'a str,
        expect: Option<[u8; 16]>,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            if request.len() > PEER_REQUEST_BYTES_MAX {
                return Err(CallError::TooLarge { bytes: request.len() });
            }
            let deadline = Instant::now() + within;
            let late = |_| CallError::TimedOut { address: address.into(), within };
            let link = timeout_at(deadline, self.link(traffic, address, expect)).await.map_err(late)??;
            link.silent_for();
            let was_late = |passed| {
                link.was_late();
                late(passed)
            };
            let (mut send, mut recv) = timeout_at(deadline, open_stream(&link, address)).await.map_err(was_late)??;
            let lost = |e: ControlError| CallError::Lost { address: address.into(), why: why(&link, &e) };
            let asking = request::ask((&mut send, &mut recv), request);
            match timeout_at(deadline, asking).await {
                Ok(Ok(answer)) => answer.map_err(|text| CallError::Answered { address: address.into(), text }),
                Ok(Err(e)) => Err(lost(e)),
                Err(passed) => {
                    // The rest of the request is no longer worth sending.
                    let _ = (send.reset(Close::TooSlow.code()), recv.stop(Close::TooSlow.code()));
                    Err(was_late(passed))
                }
            }
        })
    }

    /// Opens a stream for actor messages to the node at `host:port`: see [`lane`]. Fails if the node at that address
    /// does not have the expected id.
    ///
    /// # Errors
    /// As for [`Peers::call`].
    pub fn open_lane<'a>(
        &'a self,
        address: &'a str,
        expect: [u8; 16],
        within: Duration,
    ) -> BoxFuture<'a, Result<LaneStream, CallError>> {
        Box::pin(async move {
            let late = |_| CallError::TimedOut { address: address.into(), within };
            let opening = async {
                let link = self.link(Traffic::Data, address, Some(expect)).await?;
                let (mut send, recv) = open_stream(&link, address).await?;
                let preamble = Preamble::new(StreamKind::PeerLane).to_bytes();
                // Small requests are sent first.
                let _ = send.set_priority(LANE_PRIORITY);
                if let Err(e) = send.write_all(&preamble).await {
                    let e = match e {
                        WriteError::ConnectionLost(e) => e.into(),
                        _ => ControlError::Reset,
                    };
                    return Err(CallError::Lost { address: address.into(), why: why(&link, &e) });
                }
                Ok(LaneStream::new(link.peer.node.clone(), send, recv))
            };
            timeout(within, opening).await.map_err(late)?
        })
    }

    /// Returns the connection to an address.
    async fn link(&self, traffic: Traffic, address: &str, expect: Option<[u8; 16]>) -> Result<Arc<Link>, CallError> {
        let link = pool::link(&self.0, traffic, address).await?;
        if let Some(expected) = expect.filter(|id| *id != link.peer.node.id) {
            let found = Box::new(link.peer.node.clone());
            let refused = PeerRefused::AnotherNode { expected, found };
            return Err(CallError::Refused { address: address.into(), refused });
        }
        Ok(link)
    }

    /// Returns the incarnation of the connected peer at an address.
    pub fn run_at(&self, address: &str) -> Option<u64> {
        self.0.pool(Traffic::Data).run_at(address)
    }

    /// Closes the connection to an address, and discards the address's state.
    pub fn forget(&self, address: &str) {
        pool::forget(&self.0, address);
    }

    /// Closes the connections with nodes whose certificates were revoked.
    pub fn end_revoked(&self) {
        let Some(service) = self.0.service.upgrade() else { return };
        for connection in self.0.present.connections() {
            if is_revoked(&*service, &connection) {
                connection.close(Close::Refused.code(), REVOKED.as_bytes());
            }
        }
    }

    /// Closes the connections of removed nodes. Each learns of its removal when it reconnects.
    pub fn end_removed(&self, was_removed: impl Fn(u32) -> bool) {
        self.0.present.close(was_removed, "the node was removed from the cluster");
    }

    /// Closes all outgoing connections, and prevents new ones.
    pub fn stop(&self) {
        pool::stop(&self.0);
    }

    /// Returns the status of each address that was called.
    pub fn status(&self) -> Vec<PeerStatus> {
        pool::status(&self.0)
    }

    /// Serves a peer's connection until it closes. The caller has already read the preamble of the first stream.
    pub fn serve<'a>(
        &'a self,
        connection: &'a Connection,
        send: SendStream,
        recv: RecvStream,
        counters: &'a Arc<Counters>,
    ) -> BoxFuture<'a, Served> {
        Box::pin(async move { serve::serve(&self.0, connection, send, recv, counters).await })
    }

    /// Serves a connection that presents a join token: see [`crate::enrol`]. The preamble of its first stream has been
    /// read already.
    pub fn enrol<'a>(
        &'a self,
        connection: &'a Connection,
        send: SendStream,
        recv: RecvStream,
        counters: &'a Counters,
    ) -> BoxFuture<'a, Served> {
        Box::pin(async move {
            let Inner { network, identity, service, .. } = &*self.0;
            enrol::serve(network, identity, service, connection, (send, recv), counters).await
        })
    }
}

/// The reason given to a node whose certificate was revoked.
const REVOKED: &str = "the node's certificate was revoked: have another issued for it, on its machine (`ringhold cluster \
                       certificate --role node --address ANOTHER-NODE`)";

fn is_revoked(service: &dyn PeerService, connection: &Connection) -> bool {
    let serial = tls::principal(connection).map(|principal| principal.serial);
    serial.is_ok_and(|serial| service.is_revoked(&serial))
}

async fn open_stream(link: &Link, address: &str) -> Result<(SendStream, RecvStream), CallError> {
    let opened = link.connection.open_bi().await;
    opened.map_err(|e| CallError::Lost { address: address.into(), why: why(link, &e.into()) })
}

/// Returns the best available explanation for a missing response.
fn why(link: &Link, error: &ControlError) -> String {
    match (link.connection.close_reason(), error) {
        (Some(reason), _) => Lost::of(&reason).to_string(),
        (None, ControlError::Connection(e)) => Lost::of(e).to_string(),
        (None, e) => e.to_string(),
    }
}
