//! Serves one connection, from its handshake until it closes.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quinn::{Connection, ConnectionError, Incoming, RecvStream, SendStream};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::enrol::{self, EnrolRefused};
use ringhold_cluster::fault::{Fault, control_fault, preamble, silence};
use ringhold_cluster::peers::{self, PeerRefused};
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::tls::Principal;
use ringhold_wire::transport::{self, Lost};
use ringhold_wire::wire::{self, Close, Greeting, Hello, Refused, Resumed, StreamKind, Welcome};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::admission::{admit_client, principal, refuse};
use super::request::request;
use super::{STOPPING, Services, Shared, lane};
use crate::messaging::clients::Arrival;
use crate::messaging::session::Session;
use crate::runtime::critical::panic_text;

/// How long a client waits for a node that is not open yet.
const OPENING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client waits at most until the node's map of shards is as new as its own.
const TABLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Counts a handshake as in progress until this is dropped, even if its task is aborted.
pub(super) struct UnderWay(Arc<Shared>);

impl UnderWay {
    pub(super) fn begin(shared: &Arc<Shared>) -> UnderWay {
        shared.handshakes.fetch_add(1, Relaxed);
        UnderWay(shared.clone())
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.handshakes.fetch_sub(1, Relaxed);
    }
}

pub(super) async fn connection(incoming: Incoming, under_way: UnderWay, shared: Arc<Shared>) {
    let (from, is_control) = (incoming.remote_address(), transport::is_control(&incoming));
    let connected = match incoming.accept() {
        Ok(connecting) => timeout(wire::HANDSHAKE_DEADLINE, connecting).await,
        Err(e) => Ok(Err(e)),
    };
    drop(under_way);
    match connected {
        Err(_) => bump(&shared.counters.handshakes_lost),
        Ok(Err(e)) => refused_handshake(&Lost::of(&e), from, &shared),
        Ok(Ok(connection)) => {
            greet(connection, is_control, &shared).await;
        }
    }
}

/// Counts a failed handshake. Logs it if certificates are the cause: only the cluster's operators can fix those.
fn refused_handshake(lost: &Lost, from: SocketAddr, shared: &Shared) {
    let counters = &shared.counters;
    bump(match lost {
        Lost::CertificateRequired => &counters.refused_no_certificate,
        Lost::PeerCertificate(_)
        | Lost::PeerCertificateOutOfTime(_)
        | Lost::CertificateRefused(_)
        | Lost::CertificateOutOfTime => &counters.refused_certificate,
        Lost::TimedOut | Lost::Reset | Lost::Closed { .. } | Lost::Here => &counters.handshakes_lost,
        Lost::Protocol | Lost::Other(_) => &counters.refused_handshake,
    });
    let why = match lost {
        Lost::CertificateRequired => "it showed no certificate".into(),
        Lost::CertificateOutOfTime => format!("it refused this node's certificate: {}", transport::EXPIRED_THERE),
        Lost::PeerCertificate(why) | Lost::PeerCertificateOutOfTime(why) => {
            format!("its certificate is not acceptable: {why}")
        }
        Lost::CertificateRefused(why) => format!("it refused this node's certificate: {why}"),
        _ => return,
    };
    let help = match lost {
        Lost::PeerCertificateOutOfTime(_) => {
            "`ringhold cluster certificate` issues another, on the machine at that address (`--role node` if a node runs there)"
        }
        _ => "Both sides need certificates of the cluster's authority",
    };
    match counters.lines.certificates.admit(from.ip()) {
        Some(left_out) => {
            tracing::warn!(address = %from, left_out, "refused a connection from a client or another node: {why}. {help}");
        }
        None => tracing::debug!(address = %from, "refused a connection from a client or another node: {why}"),
    }
}

/// The kind of peer, according to its first stream.
enum First {
    Client(Box<Greeted>),
    Peer(SendStream, RecvStream),
    /// A node that is joining.
    Newcomer(SendStream, RecvStream),
}

/// A client's control stream, which stays open for as long as the session, and the hello that came on it.
struct Greeted {
    send: SendStream,
    recv: RecvStream,
    hello: Hello,
}

impl Greeted {
    async fn receive(send: SendStream, mut recv: RecvStream, counters: &Counters) -> Result<Greeted, Option<Fault>> {
        let hello = Hello::receive(&mut recv).await.map_err(|e| control_fault(&e, counters))?;
        Ok(Greeted { send, recv, hello })
    }
}

/// Serves a connection until it ends.
async fn greet(connection: Connection, is_control: bool, shared: &Arc<Shared>) {
    let counters = &shared.counters;
    let greeting = async {
        let (send, mut recv) = connection.accept_bi().await.map_err(|_| None)?;
        match preamble(&mut recv, counters).await?.kind {
            StreamKind::Control | StreamKind::Enrol if is_control => {
                bump(&counters.bad_preambles);
                Err(Some(Fault::new(Close::Preamble, "only nodes may open a control connection")))
            }
            StreamKind::Control => Ok(First::Client(Box::new(Greeted::receive(send, recv, counters).await?))),
            StreamKind::Peer => Ok(First::Peer(send, recv)),
            StreamKind::Enrol => Ok(First::Newcomer(send, recv)),
            StreamKind::Request | StreamKind::Lane | StreamKind::PeerRequest | StreamKind::PeerLane => {
                bump(&counters.bad_preambles);
                Err(Some(Fault::new(Close::Preamble, "the first stream must be the control stream")))
            }
        }
    };
    let greeted = match timeout(wire::GREETING_DEADLINE, greeting).await {
        Ok(greeted) => greeted,
        Err(_) => Err(too_slow("timed out waiting for the hello", counters)),
    };
    match greeted {
        Ok(First::Client(greeted)) => {
            let (mut streams, mut next) = (JoinSet::new(), Some(*greeted));
            while let Some(greeted) = next {
                next = client(&connection, greeted, &mut streams, shared).await;
            }
        }
        Ok(First::Peer(send, recv)) => {
            let served = match &shared.peers {
                Some(peers) => peers.serve(&connection, send, recv, counters).await,
                None => {
                    bump(&counters.refused_peers);
                    peers::refuse(&connection, send, &PeerRefused::Alone, counters).await;
                    Ok(())
                }
            };
            end(&connection, served.err().flatten());
        }
        Ok(First::Newcomer(send, recv)) => {
            let served = match &shared.peers {
                Some(_) if shared.draining.is_set() => {
                    bump(&counters.refused_enrolments);
                    enrol::refuse(&connection, send, EnrolRefused::Stopping, counters).await;
                    Ok(())
                }
                Some(peers) => peers.enrol(&connection, send, recv, counters).await,
                None => {
                    bump(&counters.refused_enrolments);
                    enrol::refuse(&connection, send, EnrolRefused::Alone, counters).await;
                    Ok(())
                }
            };
            end(&connection, served.err().flatten());
        }
        Err(fault) => end(&connection, fault),
    }
}

/// Serves a client from its hello to the end of its connection, or to the next hello on it. `streams` are the open streams of the
/// connection.
async fn client(
    connection: &Connection,
    Greeted { mut send, recv, hello }: Greeted,
    streams: &mut JoinSet<Result<Option<Greeted>, Option<Fault>>>,
    shared: &Arc<Shared>,
) -> Option<Greeted> {
    let counters = &shared.counters;
    let mut principal = match principal(connection) {
        Ok(principal) => principal,
        Err(refused) => {
            bump(&counters.refused_hello);
            refuse(connection, &mut send, refused, counters).await;
            return None;
        }
    };
    let opened = timeout(OPENING_TIMEOUT, shared.opened.wait()).await.is_ok();
    if opened {
        // Do not wait long for a table that will not come, such as that of another cluster at this address.
        let _ = timeout(TABLE_TIMEOUT, shared.services().ingress.knows(hello.lane.table)).await;
    }
    let admitted = match opened {
        true => {
            let _one = shared.arriving.lock();
            admit_client(&hello, &mut principal, shared).map(|(mut welcome, arrival, tenant)| {
                let from = (connection.remote_address(), principal, tenant);
                let session = begin_session(&welcome, arrival, &hello, from, shared);
                // Read again: devices of shards that arrive from here on know that the client already had this connection.
                welcome.owners = shared.services().ingress.owners();
                (welcome, arrival, session)
            })
        }
        false => Err(Refused::Starting(shared.waits_for.with_time())),
    };
    match admitted {
        Err(refused) => {
            refuse(connection, &mut send, refused, counters).await;
            None
        }
        Ok((welcome, arrival, session)) => {
            bump(&counters.sessions);
            let served = serve(connection, welcome, (send, recv), streams, &session, shared).await;
            let unanswered = session.close();
            shared.sessions.remove(&session);
            let done = connection.close_reason().is_some_and(|reason| is_done(&reason));
            let gone = shared.sessions.clients.lock().leave(&arrival, done, shared.network.steady_us());
            gone.into_iter().for_each(|gone| shared.services().ledger.forget(gone));
            shared.progress.notify_one();
            match &served {
                Ok(_) => bump(&counters.sessions_closed),
                Err(Some(_)) => bump(&counters.sessions_broken),
                Err(None) => match connection.close_reason().as_ref().map(Lost::of) {
                    Some(Lost::Closed { close: Some(Close::Done | Close::Again), .. }) => {
                        bump(&counters.sessions_closed)
                    }
                    Some(Lost::Here) => {}
                    _ => bump(&counters.sessions_lost),
                },
            }
            tracing::debug!(session = session.number(), unanswered, "session ended");
            served.map_err(|fault| end(connection, fault)).ok()
        }
    }
}

pub(super) fn too_slow(what: &str, counters: &Counters) -> Option<Fault> {
    bump(&counters.too_slow);
    Some(Fault::new(Close::TooSlow, what))
}

/// Returns whether the client has closed cleanly and will not come back.
fn is_done(reason: &ConnectionError) -> bool {
    matches!(Lost::of(reason), Lost::Closed { close: Some(Close::Done), .. })
}

/// Begins a session. From here on the client's answers go to this connection: none is sent twice, and none is left out.
fn begin_session(
    welcome: &Welcome,
    arrival: Arrival,
    hello: &Hello,
    from: (SocketAddr, Principal, Tenant),
    shared: &Shared,
) -> Arc<Session> {
    let Services { ingress, ledger, catalog, .. } = shared.services();
    let session =
        Arc::new(Session::new(welcome, arrival, hello, from, catalog.former_types(&hello.types), &shared.sessions));
    ledger.detach(arrival.client, arrival.connection);
    if let Some(followed) = shared.sessions.insert(session.clone()) {
        followed.replace();
    }
    // A revocation or a change of tenant since the admission closed only the sessions that existed at that time.
    let principal = session.principal();
    if ingress.is_revoked(&principal.serial) || catalog.tenant_of_client(principal) != Ok(session.tenant()) {
        session.dismiss(Fault::new(Close::Again, crate::messaging::session::RIGHTS_CHANGED));
    }
    // Again, for a device that has started here meanwhile and knows the client's earlier connection.
    ledger.detach(arrival.client, arrival.connection);
    // The node has no answers for a client that it has forgotten, and the client knows that.
    if arrival.resumed == Resumed::Known {
        session.expect_answers(hello.lane.waiting.len() as u32);
        ledger.attach(&session, hello.lane.first, &mut hello.lane.waiting());
    }
    if hello.lane.before.as_ref().is_some_and(|before| before.home == welcome.home) {
        shared.sessions.repeat_refusals(&session);
    }
    session
}

fn end(connection: &Connection, fault: Option<Fault>) {
    if let Some(fault) = fault {
        fault.end(connection);
    }
}

/// Serves a session from its welcome to its end. Returns the hello of the next session on the connection, if one ended it.
async fn serve(
    connection: &Connection,
    mut welcome: Welcome,
    // Kept open for as long as the session: the client treats its end as the end of the session.
    (mut send, _control): (SendStream, RecvStream),
    streams: &mut JoinSet<Result<Option<Greeted>, Option<Fault>>>,
    session: &Arc<Session>,
    shared: &Arc<Shared>,
) -> Result<Greeted, Option<Fault>> {
    let mut revoked = shared.sessions.revoked_nodes.subscribe();
    welcome.revoked = revoked.borrow_and_update().clone();
    let payload_bytes_max = welcome.payload_bytes_max;
    wire::send(&mut send, &Greeting::Welcome(welcome)).await.map_err(|_| None)?;
    let gone = silence(connection);
    let announcing = announce(&mut send, revoked);
    tokio::pin!(gone, announcing);
    loop {
        tokio::select! {
            biased;
            () = &mut gone => {
                tracing::debug!(session = session.number(), "the client has gone silent");
                return Err(None);
            }
            () = shared.closing.wait() => {
                connection.close(Close::Stopping.code(), STOPPING);
                return Err(None);
            }
            never = &mut announcing => match never {},
            why = session.dismissed() => return Err(Some(why)),
            Some(ended) = streams.join_next(), if !streams.is_empty() => match ended {
                Ok(served) => {
                    if let Some(greeted) = served? {
                        return Ok(greeted);
                    }
                }
                Err(e) => {
                    // Only this session has seen the half-done work.
                    let why = e.try_into_panic().map_or_else(|e| e.to_string(), |panic| panic_text(&*panic));
                    if let Some(left_out) = shared.counters.lines.panics.admit(connection.remote_address().ip()) {
                        let session = session.number();
                        tracing::error!(session, left_out, "serving a client panicked ({why}): this is a bug in Ringhold");
                    }
                    return Err(Some(Fault::new(Close::Internal, "the node failed to serve the client: see the node's log")));
                }
            },
            accepted = connection.accept_bi() => {
                let (send, recv) = accepted.map_err(|_| None)?;
                let stream = stream(send, recv, session.clone(), shared.clone(), payload_bytes_max);
                streams.spawn(stream);
            }
        }
    }
}

/// Sends [`Welcome::revoked`] again whenever it changes.
async fn announce(control: &mut SendStream, mut revoked: watch::Receiver<Vec<Vec<u8>>>) -> Infallible {
    while revoked.changed().await.is_ok() {
        let serials = revoked.borrow_and_update().clone();
        if wire::send(control, &serials).await.is_err() {
            break;
        }
    }
    std::future::pending().await
}

async fn stream(
    send: SendStream,
    mut recv: RecvStream,
    session: Arc<Session>,
    shared: Arc<Shared>,
    payload_bytes_max: u32,
) -> Result<Option<Greeted>, Option<Fault>> {
    let counters = &shared.counters;
    let kind = match timeout(wire::GREETING_DEADLINE, preamble(&mut recv, counters)).await {
        Ok(preamble) => preamble?.kind,
        Err(_) => return Err(too_slow("timed out waiting for a stream's preamble", counters)),
    };
    match kind {
        StreamKind::Control => {
            let greeted = timeout(wire::GREETING_DEADLINE, Greeted::receive(send, recv, counters)).await;
            greeted.map_err(|_| too_slow("timed out waiting for the hello", counters))?.map(Some)
        }
        StreamKind::Peer | StreamKind::PeerRequest | StreamKind::PeerLane | StreamKind::Enrol => {
            bump(&counters.bad_preambles);
            Err(Some(Fault::new(Close::Preamble, "only nodes may open this kind of stream")))
        }
        StreamKind::Request => request(send, recv, &session, &shared).await.map(|()| None),
        StreamKind::Lane if !session.take_lane() => {
            bump(&counters.too_many_streams);
            Err(Some(Fault::new(Close::TooMany, "a second lane")))
        }
        StreamKind::Lane => tokio::select! {
            biased;
            () = session.over.wait() => Ok(None),
            served = lane::run(send, recv, &session, &shared, payload_bytes_max) => served.map(|()| None),
        },
    }
}
