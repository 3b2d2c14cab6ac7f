//! Connections and requests between nodes.
//!
//! A node has one port, for clients and for other nodes. It connects to another node with its own certificate, and both sides
//! introduce themselves on the control stream. Then each judges the other: by its certificate, cluster, versions and identity,
//! and by what the [`PeerService`] knows. A refusal is reported on both sides.
//!
//! After the handshake, each request has a stream of its own, so that none waits behind another. Small requests are sent before
//! large ones, and the control stream before both. Only the side that made a connection sends requests on it: two nodes that send
//! requests to each other have two connections. Raft and leases use further connections, which carry nothing else
//! ([`Peers::call_control`]).
//!
//! Messages from one node's actors to another's go through a stream that stays open, in batches: see [`lane`]. It is separate
//! from requests, so neither waits for the other.
//!
//! [`Peers`] is both sides of this: it keeps the connections that [`Peers::call`] needs, and serves incoming ones from the node's
//! port ([`Peers::serve`]). The service defines what requests mean.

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

/// The priority of a lane's stream: that of large requests. See [`quinn::SendStream::set_priority`].
const LANE_PRIORITY: i32 = 0;

/// What a node offers to other nodes.
pub trait PeerService: Send + Sync + 'static {
    /// Returns how this node introduces itself now.
    fn about(&self) -> PeerHello;

    /// Checks another node beyond what this crate checks: for example, whether it was removed from the cluster. `from`: where it
    /// connected from, or was reached at. Both sides call this.
    fn judge(&self, hello: &PeerHello, from: SocketAddr) -> Result<(), PeerRefused>;

    /// Reports that the node at `address` belongs to another cluster, which has this id. Both sides call this.
    fn met_other_cluster(&self, _cluster: [u8; 16], _address: &str) {}

    /// Answers a request of another node, or returns why not.
    ///
    /// `from` is how that node introduced itself when it connected. Whether it has been admitted since is for the service to
    /// know, by its id. The future is dropped when the other node gives up or disconnects.
    fn answer(&self, from: PeerName, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>>;

    /// Receives the messages of another node's actors from this stream, until it ends: see [`lane`]. The future is dropped when
    /// the connection is lost.
    ///
    /// # Errors
    /// If the other node violated the protocol: its connection is closed with that reason.
    fn take_lane(&self, _stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>> {
        let text = "the node accepts no messages from actors of other nodes";
        Box::pin(async move { Err(Fault::new(Close::Preamble, text)) })
    }

    /// Asks the cluster to agree that the join token with this serial number is used now, and was not before; or returns why it
    /// may not be used. The token expires at `expires_us`, in microseconds since the Unix epoch; it may be forgotten some time
    /// after that.
    fn use_token(&self, _serial: Vec<u8>, _expires_us: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("the node is not in a cluster that others could join".into()) })
    }

    /// Asks another node to sign these, if this one does not have the authority's key. Returns the certificates in the same
    /// order.
    fn sign_elsewhere(&self, _requests: Vec<SigningRequest>) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(async { Err("no other node can be asked".into()) })
    }

    /// Returns whether nodes of the previous release are members.
    fn has_former_members(&self) -> bool {
        false
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    fn is_revoked(&self, _serial: &[u8]) -> bool {
        false
    }

    /// Records that a new node was given certificates here.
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
    /// Both have certificates of one authority, and one of them has expired or is not valid yet.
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

/// A node's connections with other nodes, in both directions. Clones share them; when the last clone is dropped, the connections
/// that it made are closed.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    network: Arc<dyn Network>,
    identity: Identity,
    service: Weak<dyn PeerService>,
    present: Arc<Present>,
    /// By [`Traffic`].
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
    /// Creates the connection pool of a node. The identity must be a node's. Once the service is dropped, no node is admitted and
    /// no request is sent any more.
    pub fn new(network: Arc<dyn Network>, identity: Identity, service: Weak<dyn PeerService>) -> Peers {
        let (present, pools) = Default::default();
        Peers(Arc::new(Inner { network, identity, service, present, pools }))
    }

    /// Sends a request to the node at this address, `host:port`, and returns its answer, all within `within`. With `expect`, the
    /// request goes only to the node with this id: another node that has the address by now does not get it.
    ///
    /// The connection is made on demand, and kept. After a failed attempt, calls fail at once during the back-off, with the error
    /// of that attempt.
    pub fn call<'a>(
        &'a self,
        address: &'a str,
        expect: Option<[u8; 16]>,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        self.call_with(Traffic::Data, address, expect, request, within)
    }

    /// Like [`Peers::call`], for the control plane: the request waits behind no message and no checkpoint. The other node answers
    /// it on its [control runtime](Network::control_runtime), so answering must never block.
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
            let asking = request::ask((&mut send, &mut recv), link.version, request);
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

    /// Opens a stream for messages between actors to the node at this address, `host:port`; see [`lane`]. Fails if another node
    /// than the one with this id has the address by now.
    ///
    /// # Errors
    /// As [`Peers::call`].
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
                let preamble = Preamble { version: link.version, kind: StreamKind::PeerLane }.to_bytes();
                // Small requests are sent first.
                let _ = send.set_priority(LANE_PRIORITY);
                if let Err(e) = send.write_all(&preamble).await {
                    let e = match e {
                        WriteError::ConnectionLost(e) => e.into(),
                        _ => ControlError::Reset,
                    };
                    return Err(CallError::Lost { address: address.into(), why: why(&link, &e) });
                }
                Ok(LaneStream::new(link.peer.node.clone(), link.version, send, recv))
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

    /// Returns the incarnation of the node that this one is connected with at an address.
    pub fn run_at(&self, address: &str) -> Option<u64> {
        self.0.pool(Traffic::Data).run_at(address)
    }

    /// Forgets an address: closes its connection, and drops what is known of it.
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

    /// Closes the connections of nodes that were removed: each learns so when it connects again.
    pub fn end_removed(&self, was_removed: impl Fn(u32) -> bool) {
        self.0.present.close(was_removed, "the node was removed from the cluster");
    }

    /// Closes all connections that this node has made, and makes no more.
    pub fn stop(&self) {
        pool::stop(&self.0);
    }

    /// Returns the status of each address that was called.
    pub fn status(&self) -> Vec<PeerStatus> {
        pool::status(&self.0)
    }

    /// Serves the connection of another node until it ends. The preamble of its first stream has been read already.
    pub fn serve<'a>(
        &'a self,
        connection: &'a Connection,
        send: SendStream,
        recv: RecvStream,
        counters: &'a Arc<Counters>,
    ) -> BoxFuture<'a, Served> {
        Box::pin(async move { serve::serve(&self.0, connection, send, recv, counters).await })
    }

    /// Serves a connection that presents a join token: see [`crate::enrol`]. The preamble of its first stream has been read
    /// already.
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

/// Returns why there was no answer, as far as this side knows.
fn why(link: &Link, error: &ControlError) -> String {
    match (link.connection.close_reason(), error) {
        (Some(reason), _) => Lost::of(&reason).to_string(),
        (None, ControlError::Connection(e)) => Lost::of(e).to_string(),
        (None, e) => e.to_string(),
    }
}
