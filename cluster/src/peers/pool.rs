//! The pool of outgoing connections: one per address and kind of [`Traffic`], opened on demand and reopened after a
//! loss.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use ringhold_wire::backoff::Backoff;
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::network::{self, Network};
use ringhold_wire::tls::NODE_NAME;
use ringhold_wire::transport::{self, EXPIRED_THERE, Lost};
use ringhold_wire::wire::{
    self, Close, ControlError, PEER_HELLO_BYTES_MAX, PeerState, PeerStatus, Preamble, StreamKind,
};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::hello::{self, PeerGreeting, PeerHello, PeerRefused};
use super::present::Presence;
use super::{CallError, Inner, PeerService, control};

/// The timeout from the first packet to the greeting. A live node answers sooner; after a failure, the node retries.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

/// How long a peer may be silent while a response is pending. QUIC retransmits to an unreachable node with exponential
/// back-off, so reconnecting is faster than waiting for the old connection to recover.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// If the node connects from its side during an attempt, the attempt begins again, once, when it is this old. A younger one
/// may be about to succeed. QUIC would repeat a lost first packet after a second, by when a restarted leader has declared
/// this node dead.
const ATTEMPT_STALE: Duration = Duration::from_millis(200);

/// The back-off between connection attempts.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), longest: Duration::from_secs(1) };

/// The kind of traffic on a connection. The two kinds share no socket on the calling side, no congestion window and no
/// stream limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    /// Raft and leases. On both nodes the connection runs on [`Network::control_runtime`].
    Control,
    /// Everything else.
    Data,
}

/// A connection that the other node has accepted.
pub(super) struct Link {
    pub connection: Connection,
    pub peer: PeerHello,
    /// The number of received datagrams at the last check, and when a check last found new ones.
    heard: Mutex<(u64, Instant)>,
}

impl Link {
    fn new(connection: Connection, peer: PeerHello) -> Link {
        Link { connection, peer, heard: Mutex::new((0, Instant::now())) }
    }

    /// Returns for how long nothing has arrived, as far as the checks show.
    pub fn silent_for(&self) -> Duration {
        let came = self.connection.stats().udp_rx.datagrams;
        let mut heard = self.heard.lock();
        if heard.0 != came {
            *heard = (came, Instant::now());
        }
        heard.1.elapsed()
    }

    /// Records that a request timed out. Closes the connection if no other data has arrived either.
    pub fn was_late(&self) {
        if self.silent_for() >= SILENCE_MAX {
            self.connection.close(Close::TooSlow.code(), b"nothing came from the node that was asked");
        }
    }
}

/// A new connection, with the resources that keep it open.
struct NewLink {
    link: Link,
    control: (SendStream, RecvStream),
    presence: Presence,
}

#[derive(Default)]
pub(super) struct Pool {
    slots: BTreeMap<String, Arc<Slot>>,
    /// The endpoints to connect from, by address family.
    v4: Option<Endpoint>,
    v6: Option<Endpoint>,
    stopped: bool,
}

/// The state of one address.
struct Slot {
    address: String,
    known: Mutex<SlotState>,
    changed: Notify,
    /// Makes the attempt in progress begin again.
    retry: Notify,
    /// Rate-limits the log lines about this address.
    lines: LogLimit<(), 10>,
}

struct SlotState {
    state: State,
    since: Instant,
    /// The error of the last failed attempt or lost connection.
    error: Option<CallError>,
    /// How many attempts in a row have failed.
    failures: u32,
}

enum State {
    /// No connection has been needed so far, or since the last one was lost.
    Idle,
    Connecting,
    Connected(Arc<Link>),
    /// The last attempt failed, and the back-off lasts until this time.
    Waiting {
        until: Instant,
    },
    /// The address was forgotten, or the pool has stopped.
    Ended(CallError),
}

impl Pool {
    fn slot(&mut self, address: &str) -> Result<Arc<Slot>, CallError> {
        if self.stopped {
            return Err(CallError::Stopped);
        }
        if let Some(slot) = self.slots.get(address) {
            return Ok(slot.clone());
        }
        let known = SlotState { state: State::Idle, since: Instant::now(), error: None, failures: 0 };
        let slot = Arc::new(Slot {
            address: address.into(),
            known: Mutex::new(known),
            changed: Notify::new(),
            retry: Notify::new(),
            lines: LogLimit::new(),
        });
        self.slots.insert(address.into(), slot.clone());
        Ok(slot)
    }

    fn endpoint(&mut self, network: &Arc<dyn Network>, to: SocketAddr) -> Result<Endpoint, transport::Error> {
        let family = if to.is_ipv4() { &mut self.v4 } else { &mut self.v6 };
        if let Some(endpoint) = family {
            return Ok(endpoint.clone());
        }
        let endpoint = transport::client_endpoint(network, to)?;
        *family = Some(endpoint.clone());
        Ok(endpoint)
    }

    pub(super) fn run_at(&self, address: &str) -> Option<u64> {
        match &self.slots.get(address)?.known.lock().state {
            State::Connected(link) => Some(link.peer.node.incarnation),
            _ => None,
        }
    }

    fn status(&self) -> Vec<PeerStatus> {
        self.slots.values().map(|slot| slot.status()).collect()
    }

    fn close(&self, close: Close, why: &[u8]) {
        for endpoint in [&self.v4, &self.v6].into_iter().flatten() {
            endpoint.close(close.code(), why);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.close(Close::Done, b"the node is gone");
    }
}

impl SlotState {
    fn change(&mut self, state: State) {
        (self.state, self.since) = (state, Instant::now());
    }
}

impl Slot {
    /// Closes the connection, and fails all calls that wait for it.
    fn end(&self, error: CallError) {
        let mut known = self.known.lock();
        if let State::Connected(link) = &known.state {
            link.connection.close(Close::Done.code(), b"the connection is no longer needed");
        }
        known.change(State::Ended(error));
        self.changed.notify_waiters();
    }

    fn status(&self) -> PeerStatus {
        let known = self.known.lock();
        let (state, link) = match &known.state {
            State::Idle | State::Ended(_) => (PeerState::Idle, None),
            State::Connecting => (PeerState::Connecting, None),
            State::Connected(link) => (PeerState::Connected, Some(link)),
            State::Waiting { .. } => (PeerState::Waiting, None),
        };
        PeerStatus {
            address: self.address.clone(),
            state,
            for_ms: known.since.elapsed().as_millis() as u64,
            node: link.map_or_else(String::new, |link| link.peer.node.name.clone()),
            release: link.map_or_else(String::new, |link| link.peer.release.clone()),
            error: known.error.as_ref().map(ToString::to_string),
        }
    }
}

pub(super) fn forget(inner: &Inner, address: &str) {
    for slot in inner.pools.iter().filter_map(|pool| pool.lock().slots.remove(address)) {
        let why = "its address was forgotten during the request".into();
        slot.end(CallError::Unreachable { address: address.into(), why });
    }
}

/// Records that the node at an address has connected to this one, so that calls do not fail because it was down a moment
/// ago. QUIC repeats an unanswered first packet so rarely that an attempt can miss a node which starts meanwhile.
pub(super) fn has_connected(inner: &Inner, address: &str) {
    for slot in inner.pools.iter().filter_map(|pool| pool.lock().slots.get(address).cloned()) {
        let mut known = slot.known.lock();
        match known.state {
            State::Waiting { .. } => known.change(State::Idle),
            State::Connecting => slot.retry.notify_waiters(),
            _ => {}
        }
    }
}

pub(super) fn stop(inner: &Inner) {
    for pool in &inner.pools {
        let mut pool = pool.lock();
        pool.stopped = true;
        std::mem::take(&mut pool.slots).into_values().for_each(|slot| slot.end(CallError::Stopped));
        pool.close(Close::Stopping, b"the node is stopping");
    }
}

/// Returns one status per address, preferring an open connection, then one that is being established.
pub(super) fn status(inner: &Inner) -> Vec<PeerStatus> {
    let mut all: Vec<PeerStatus> = inner.pools.iter().flat_map(|pool| pool.lock().status()).collect();
    all.sort_by_key(|peer| (peer.address.clone(), peer.state != PeerState::Connected, peer.state == PeerState::Idle));
    all.dedup_by(|later, first| later.address == first.address);
    all
}

/// Returns the connection to an address. All callers share one attempt, which continues even if they are cancelled.
pub(super) async fn link(inner: &Arc<Inner>, traffic: Traffic, address: &str) -> Result<Arc<Link>, CallError> {
    let slot = inner.pool(traffic).slot(address)?;
    loop {
        let changed = slot.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        {
            let mut known = slot.known.lock();
            match &known.state {
                State::Connected(link) if link.connection.close_reason().is_none() => return Ok(link.clone()),
                State::Ended(error) => return Err(error.clone()),
                State::Waiting { until } if Instant::now() < *until => {
                    return Err(known.error.clone().expect("a wait follows a failure"));
                }
                State::Connecting => {}
                State::Idle | State::Connected(_) | State::Waiting { .. } => {
                    known.change(State::Connecting);
                    let runtime = (traffic == Traffic::Control).then(|| inner.network.control_runtime()).flatten();
                    runtime.unwrap_or_else(Handle::current).spawn(attempt(inner.clone(), traffic, slot.clone()));
                }
            }
        }
        changed.await;
    }
}

/// Opens a connection and stores it in the slot, or records why the attempt failed.
async fn attempt(inner: Arc<Inner>, traffic: Traffic, slot: Arc<Slot>) {
    let once = || timeout(CONNECT_DEADLINE, connect(&inner, traffic, &slot.address));
    let stale_at = Instant::now() + ATTEMPT_STALE;
    let stale = async {
        slot.retry.notified().await;
        sleep_until(stale_at).await;
    };
    let made = tokio::select! {
        biased;
        made = once() => made,
        () = stale => once().await,
    };
    let made = match made {
        Ok(made) => made,
        Err(_) => {
            let why = format!("nothing answered within {} s", CONNECT_DEADLINE.as_secs());
            Err(CallError::Unreachable { address: slot.address.clone(), why })
        }
    };
    let chance = network::chance(&*inner.network);
    drop(inner);
    let mut known = slot.known.lock();
    if let State::Ended(_) = known.state {
        return;
    }
    match made {
        Ok(NewLink { link, control, presence }) => {
            if let Some(left_out) = slot.lines.admit(()) {
                let node = &link.peer.node.name;
                tracing::info!(address = slot.address, node, ?traffic, left_out, "connected with another node");
            }
            let link = Arc::new(link);
            known.failures = 0;
            known.change(State::Connected(link.clone()));
            tokio::spawn(keep(slot.clone(), link, control, presence));
        }
        Err(error) => {
            // Log only the first of a series of equal errors: a node that is down would cause ten lines a second.
            if known.error.as_ref() != Some(&error)
                && let Some(left_out) = slot.lines.admit(())
            {
                tracing::warn!(left_out, "{error}");
            }
            let until = Instant::now() + BACKOFF.after(known.failures, chance);
            known.failures += 1;
            known.error = Some(error);
            known.change(State::Waiting { until });
        }
    }
    slot.changed.notify_waiters();
}

/// Watches a connection until it closes.
async fn keep(slot: Arc<Slot>, link: Arc<Link>, (send, recv): (SendStream, RecvStream), presence: Presence) {
    let fault = control::watch(&link.connection, send, recv, &presence).await;
    let why = match (&fault, link.connection.close_reason()) {
        (Some(fault), _) => fault.text.clone(),
        (None, reason) => reason.map_or_else(String::new, |reason| Lost::of(&reason).to_string()),
    };
    if let Some(fault) = fault {
        fault.end(&link.connection);
    }
    if let Some(left_out) = slot.lines.admit(()) {
        let node = &link.peer.node.name;
        tracing::info!(address = slot.address, node, why, left_out, "the connection with another node has ended");
    }
    let mut known = slot.known.lock();
    if matches!(&known.state, State::Connected(now) if Arc::ptr_eq(now, &link)) {
        known.error = Some(CallError::Unreachable { address: slot.address.clone(), why });
        known.change(State::Idle);
    }
}

/// Tries all addresses that a name resolves to at once, and returns the first connection that succeeds.
async fn connect(inner: &Arc<Inner>, traffic: Traffic, address: &str) -> Result<NewLink, CallError> {
    let unreachable = |why: String| CallError::Unreachable { address: address.into(), why };
    let sockets = inner.network.resolve(address).await;
    let sockets = sockets.map_err(|e| unreachable(format!("the address cannot be resolved ({e}). Check it")))?;
    let mut attempts = JoinSet::new();
    for to in sockets {
        attempts.spawn(connect_to(inner.clone(), traffic, address.to_owned(), to));
    }
    let mut failed = unreachable("the name resolves to no address".into());
    while let Some(ended) = attempts.join_next().await {
        match ended {
            Ok(Ok(made)) => return Ok(made),
            // A refusal is more informative than a missing response.
            Ok(Err(error)) if !matches!(failed, CallError::Refused { .. }) => failed = error,
            Ok(Err(_)) => {}
            Err(e) => failed = unreachable(format!("connecting panicked ({e}): this is a bug in Ringhold")),
        }
    }
    Err(failed)
}

async fn connect_to(
    inner: Arc<Inner>,
    traffic: Traffic,
    address: String,
    to: SocketAddr,
) -> Result<NewLink, CallError> {
    let unreachable = |why: String| CallError::Unreachable { address: address.clone(), why };
    let service = inner.service.upgrade().ok_or(CallError::Stopped)?;
    let mut config =
        transport::client_config(&inner.network, &inner.identity).map_err(|e| unreachable(e.to_string()))?;
    if traffic == Traffic::Control {
        transport::mark_as_control(&mut config, &inner.network);
    }
    let endpoint = inner.pool(traffic).endpoint(&inner.network, to).map_err(|e| unreachable(e.to_string()))?;
    let connecting = endpoint.connect_with(config, to, NODE_NAME).map_err(|e| unreachable(e.to_string()))?;
    let lost = |lost: Lost| match lost {
        Lost::PeerCertificateOutOfTime(why) => {
            CallError::OutOfTime { whose: format!("the certificate of the node at {address}"), why }
        }
        Lost::CertificateOutOfTime => {
            let whose = format!("this node's certificate, as the node at {address} says,");
            CallError::OutOfTime { whose, why: EXPIRED_THERE.into() }
        }
        // Retrying without a change is pointless.
        Lost::CertificateRequired | Lost::CertificateRefused(_) | Lost::PeerCertificate(_) => {
            CallError::Stranger { address: address.clone(), why: lost.to_string() }
        }
        lost => unreachable(lost.to_string()),
    };
    let connection = connecting.await.map_err(|e| lost(Lost::of(&e)))?;
    transport::widen(&connection);
    let about = service.about();
    let said = say_hello(&connection, &about).await;
    let (control, greeting) = said.map_err(|e| match connection.close_reason() {
        Some(reason) => lost(Lost::of(&reason)),
        None => unreachable(e.to_string()),
    })?;
    let judged = match greeting {
        PeerGreeting::Refused(refused) => Err(refused),
        PeerGreeting::Welcome(hello) => {
            judge(&inner, &*service, &about, &hello, &connection).await.map(|presence| (hello, presence))
        }
    };
    match judged {
        Ok((peer, presence)) => Ok(NewLink { link: Link::new(connection, peer), control, presence }),
        Err(refused) => {
            if let PeerRefused::Cluster { node, .. } = &refused
                && !super::is_revoked(&*service, &connection)
            {
                service.met_other_cluster(*node, &address);
            }
            connection.close(Close::Refused.code(), refused.to_string().as_bytes());
            Err(CallError::Refused { address, refused })
        }
    }
}

async fn say_hello(
    connection: &Connection,
    about: &PeerHello,
) -> Result<((SendStream, RecvStream), PeerGreeting), ControlError> {
    let (mut send, mut recv) = connection.open_bi().await?;
    let _ = send.set_priority(control::CONTROL_PRIORITY);
    let hello = [&Preamble::new(StreamKind::Peer).to_bytes()[..], &wire::encode(about)?].concat();
    send.write_all(&hello).await.map_err(|_| ControlError::Reset)?;
    let greeting = wire::receive(&mut recv, PEER_HELLO_BYTES_MAX).await?;
    Ok(((send, recv), greeting))
}

/// Validates the peer that has accepted this node's connection.
async fn judge(
    inner: &Inner,
    service: &dyn PeerService,
    about: &PeerHello,
    hello: &PeerHello,
    connection: &Connection,
) -> Result<Presence, PeerRefused> {
    if super::is_revoked(service, connection) {
        return Err(PeerRefused::Service(super::REVOKED.into()));
    }
    hello::compare(about, hello)?;
    service.judge(hello, connection.remote_address())?;
    let presence = inner.present.arrive(&hello.node, connection).await?;
    // Check again: a concurrent revocation closes only the connections that were already registered.
    match super::is_revoked(service, connection) {
        true => Err(PeerRefused::Service(super::REVOKED.into())),
        false => Ok(presence),
    }
}
