//! The accepting side of a connection between nodes.

use std::sync::Arc;

use quinn::{Connection, RecvStream, SendStream, VarInt};
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::tls::{self, NODE_NAME};
use ringhold_wire::transport::{self, Lost};
use ringhold_wire::wire::{self, Close, GREETING_DEADLINE, PEER_HELLO_BYTES_MAX, PEER_STREAMS_MAX};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::hello::{self, PeerGreeting, PeerHello, PeerRefused};
use super::present::Presence;
use super::{Inner, control, pool, request};
use crate::fault::{Fault, Served, control_fault};

pub(super) async fn serve(
    inner: &Inner,
    connection: &Connection,
    mut send: SendStream,
    mut recv: RecvStream,
    counters: &Arc<Counters>,
) -> Served {
    let hello = match timeout(GREETING_DEADLINE, wire::receive_bytes(&mut recv, PEER_HELLO_BYTES_MAX)).await {
        Ok(hello) => hello.map_err(|e| control_fault(&e, counters))?,
        Err(_) => {
            bump(&counters.too_slow);
            return Err(Some(Fault::new(Close::TooSlow, "no hello came in time")));
        }
    };
    match admit(inner, connection, &hello).await {
        Err(refused) => {
            bump(&counters.refused_peers);
            refuse(connection, send, &refused, counters).await;
            Ok(())
        }
        Ok(admitted) => {
            bump(&counters.peers);
            pool::has_connected(inner, &admitted.peer.node.address);
            let _ = send.set_priority(control::CONTROL_PRIORITY);
            let greeting = PeerGreeting::Welcome(admitted.about);
            wire::send(&mut send, &greeting).await.map_err(|_| None)?;
            transport::widen(connection);
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(PEER_STREAMS_MAX + 1));
            let (peer, address) = (&admitted.peer, connection.remote_address());
            if let Some(left_out) = counters.lines.connections.admit(address.ip()) {
                tracing::info!(node = peer.node.name, %address, left_out, "another node has connected");
            }
            let served = streams(inner, connection, peer, send, recv, &admitted.presence, counters).await;
            let why = connection.close_reason().map(|reason| Lost::of(&reason));
            match &why {
                Some(Lost::Here | Lost::Closed { close: Some(Close::Done | Close::Dropped | Close::Stopping), .. }) => {
                }
                Some(Lost::Closed { close: Some(Close::Refused), .. }) => bump(&counters.refused_peers),
                _ => bump(&counters.peers_lost),
            }
            if let Some(left_out) = counters.lines.connections.admit(address.ip()) {
                let why = why.map(|why| why.to_string());
                tracing::info!(node = peer.node.name, why, left_out, "the connection of another node has ended");
            }
            served
        }
    }
}

struct Admitted {
    about: PeerHello,
    peer: Arc<PeerHello>,
    presence: Presence,
}

/// Validates a peer's certificate and hello.
async fn admit(inner: &Inner, connection: &Connection, hello: &[u8]) -> Result<Admitted, PeerRefused> {
    let invalid = |e: wire::ControlError| PeerRefused::Hello(format!("the hello is not valid: {e}"));
    if !tls::peer_bears(connection, NODE_NAME) {
        return Err(PeerRefused::Certificate);
    }
    let service = inner.service.upgrade().ok_or(PeerRefused::Stopping)?;
    let is_revoked = super::is_revoked(&*service, connection);
    let about = service.about();
    wire::Protocol::of_hello(hello).map_err(invalid)?.check("the connecting node")?;
    let peer: PeerHello = wire::decode(hello).map_err(invalid)?;
    hello::compare(&peer, &about).inspect_err(|refused| {
        if let PeerRefused::Cluster { caller, .. } = refused
            && !is_revoked
        {
            service.met_other_cluster(*caller, &peer.node.address);
        }
    })?;
    // A removed node's certificate is revoked too, but the node must learn of its removal.
    service.judge(&peer, connection.remote_address())?;
    if is_revoked {
        return Err(PeerRefused::Service(super::REVOKED.into()));
    }
    let presence = inner.present.arrive(&peer.node, connection).await?;
    // Check again: a concurrent revocation closes only the connections that were already registered.
    if super::is_revoked(&*service, connection) {
        return Err(PeerRefused::Service(super::REVOKED.into()));
    }
    Ok(Admitted { about, peer: Arc::new(peer), presence })
}

/// Tells a node why it is refused, and closes its connection.
pub async fn refuse(connection: &Connection, mut send: SendStream, refused: &PeerRefused, counters: &Counters) {
    let (text, address) = (refused.to_string(), connection.remote_address());
    if let Some(left_out) = counters.lines.nodes.admit(address.ip()) {
        tracing::warn!(%address, left_out, "another node was refused: {text}");
    }
    wire::send_last(&mut send, &PeerGreeting::Refused(refused.clone())).await;
    connection.close(Close::Refused.code(), text.as_bytes());
}

/// Serves an accepted peer's streams until the connection closes.
async fn streams(
    inner: &Inner,
    connection: &Connection,
    peer: &Arc<PeerHello>,
    send: SendStream,
    recv: RecvStream,
    presence: &Presence,
    counters: &Arc<Counters>,
) -> Served {
    // Dropping this set on any exit cancels the requests in progress along with the connection.
    let mut streams = JoinSet::new();
    let over = control::watch(connection, send, recv, presence);
    tokio::pin!(over);
    loop {
        tokio::select! {
            biased;
            fault = &mut over => return Err(fault),
            Some(ended) = streams.join_next(), if !streams.is_empty() => match ended {
                Ok(served) => served?,
                Err(e) => {
                    if let Some(left_out) = counters.lines.panics.admit(connection.remote_address().ip()) {
                        let node = &peer.node.name;
                        tracing::error!(node, left_out, "answering another node panicked ({e}): this is a bug in Ringhold");
                    }
                    return Err(Some(Fault::new(Close::Internal, "the node failed to answer: see its log")));
                }
            },
            accepted = connection.accept_bi() => {
                let (send, recv) = accepted.map_err(|_| None)?;
                streams.spawn(request::serve(send, recv, peer.clone(), inner.service.clone(), counters.clone()));
            }
        }
    }
}
