//! The node's side of the transport: accepts clients, keeps their sessions, and passes their messages to the devices.
//!
//! The server passes messages to the devices through [`Ingress`]; answers come back through [`Sessions`]. A session has one lane,
//! which carries messages in and answers out in frames ([`ringhold_wire::frame`]). Each admin request has a separate stream.
//! A client that breaks the protocol loses only its own connection; it is told why, and the fault is counted.
//!
//! Backpressure: when the ingress takes less than a frame, or too many of a session's asks or answers are pending, its lane is
//! not read. QUIC's flow control then holds this client back, and no other.

mod admission;
mod audited;
mod certificates;
mod connection;
mod lane;
mod request;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Endpoint;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::control::Lease;
use ringhold_cluster::peers::Peers;
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::network::{Network, on_control_runtime};
use ringhold_wire::tls::Identity;
use ringhold_wire::transport;
use ringhold_wire::wire::{self, Close};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use crate::admin::audit;
use crate::membership::Requests;
use crate::messaging::catalog::Catalog;
use crate::messaging::clients::{Numbers, Remembered};
use crate::messaging::ingress::{ClientLedger, Ingress};
use crate::messaging::load_shedder::LoadShedder;
use crate::messaging::session::{Session, Sessions};
use crate::runtime::critical::caught;
use crate::runtime::signal::{Signal, WaitsFor};
use connection::{UnderWay, connection};
use request::WAITING_REQUESTS_MAX;

/// The options of a server.
#[derive(Clone, Debug)]
pub struct Options {
    pub listen: SocketAddr,
    pub identity: Identity,
    pub network: Arc<dyn Network>,
    pub sessions_max: usize,
    /// Serves other nodes that connect; without it, none are admitted.
    pub peers: Option<Peers>,
    /// The reason why the node is not open yet, which connecting clients receive.
    pub waits_for: WaitsFor,
}

/// The parts of a node that an open server uses.
pub(crate) struct Services {
    pub ingress: Arc<dyn Ingress>,
    pub ledger: Arc<dyn ClientLedger>,
    pub requests: Arc<dyn Requests>,
    pub catalog: Arc<Catalog>,
    pub shedder: Arc<LoadShedder>,
    /// The lease under which the node runs its devices, if it uses one. While that lease is not held, the node admits nothing from
    /// clients and sends them nothing.
    pub lease: Option<Lease>,
}

/// How often a session that is held back asks the ingress for room again without having been woken.
const ROOM_RETRY: Duration = Duration::from_millis(20);
/// How long a drain waits for clients to finish their lanes before it stops admitting messages.
const DRAIN_GRACE: Duration = Duration::from_secs(2);
/// How long clients may take to get their answers before a restart.
const PAUSE_GRACE: Duration = Duration::from_millis(100);

/// How long the connections of a dropped server may keep its port.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_millis(300);
/// The same before a restart. It is long enough to send the closes from that port.
const RESTART_RELEASE_TIMEOUT: Duration = Duration::from_millis(20);

/// The close reason of connections that end because the node stops.
const STOPPING: &[u8] = b"the node is stopping";

/// A running server. Clones are the same server.
#[derive(Clone)]
pub struct Server {
    endpoint: Endpoint,
    shared: Arc<Shared>,
}

struct Shared {
    /// Empty until [`Server::open`].
    services: OnceLock<Services>,
    opened: Signal,
    waits_for: WaitsFor,
    sessions: Arc<Sessions>,
    counters: Arc<Counters>,
    sessions_max: usize,
    peers: Option<Peers>,
    address: SocketAddr,
    network: Arc<dyn Network>,
    handshakes: AtomicUsize,
    /// Held while a client is admitted: of two connections of one client, the later inherits the earlier one's state.
    arriving: Mutex<()>,
    /// Limits the admin requests that may wait for something.
    waiting_requests: Semaphore,
    /// The same for tables and edits, by tenant.
    waiting_tables: Vec<Semaphore>,
    /// No new clients are admitted; connected clients finish.
    draining: Signal,
    /// Messages that are not admitted yet stay with their clients.
    admission_closed: Signal,
    /// Sessions end, whatever is in progress.
    closing: Signal,
    /// Signals that something a drain waits for has happened.
    progress: Notify,
    /// The audit log, once it is open.
    audit: audit::Slot,
}

/// The outcome of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    /// Whether every client finished and had all its answers.
    pub complete: bool,
    /// Asks that were not answered in time; their clients see a lost connection.
    pub unanswered: u64,
}

impl Server {
    /// Listens, and serves until [`Server::drain`]: without a lease, tenants or load shedding, and with no clients from before.
    pub fn start<D: Ingress + ClientLedger + Requests>(
        options: Options,
        sessions: Arc<Sessions>,
        ingress: Arc<D>,
    ) -> Result<Server, transport::Error> {
        let server = Server::listen(options, sessions)?;
        let services = Services {
            ingress: ingress.clone(),
            ledger: ingress.clone(),
            requests: ingress,
            catalog: Arc::default(),
            shedder: Arc::default(),
            lease: None,
        };
        server.open(services, Remembered::default());
        Ok(server)
    }

    /// Listens. Clients wait until the server is opened; after a timeout they are refused, with the reason why the
    /// node is not open.
    pub fn listen(options: Options, sessions: Arc<Sessions>) -> Result<Server, transport::Error> {
        let counters = sessions.counters().clone();
        let endpoint = {
            // Heartbeats arrive on this socket too, so the control runtime reads it. That only passes each datagram to its
            // connection, which decrypts it on the runtime that it was accepted on.
            let control = options.network.control_runtime();
            let _entered = control.as_ref().map(Handle::enter);
            transport::server_endpoint(&options.network, options.listen, &options.identity, &counters)?
        };
        let address =
            endpoint.local_addr().map_err(|source| transport::Error::Bind { address: options.listen, source })?;
        let shared = Arc::new(Shared {
            services: OnceLock::new(),
            opened: Signal::default(),
            waits_for: options.waits_for,
            sessions,
            counters,
            sessions_max: options.sessions_max,
            peers: options.peers,
            address,
            network: options.network,
            handshakes: AtomicUsize::new(0),
            arriving: Mutex::default(),
            waiting_requests: Semaphore::new(WAITING_REQUESTS_MAX),
            waiting_tables: Tenant::all().map(|_| Semaphore::new(WAITING_REQUESTS_MAX)).collect(),
            draining: Signal::default(),
            admission_closed: Signal::default(),
            closing: Signal::default(),
            progress: Notify::new(),
            audit: audit::Slot::new(),
        });
        let (accepting, identity) = ((endpoint.clone(), shared.clone()), options.identity);
        tokio::spawn(async move {
            let (endpoint, shared) = &accepting;
            let (port, state, data_runtime) = (endpoint.clone(), shared.clone(), Handle::current());
            let accepted = async move {
                while let Err(why) = caught(accept(port.clone(), state.clone(), &data_runtime)).await {
                    tracing::error!(
                        "accepting a client panicked ({why}); other clients are still accepted. This is a bug in \
                         Ringhold"
                    );
                }
            };
            // Both end with the endpoint. It is dropped then, which frees its port.
            tokio::select! {
                biased;
                () = on_control_runtime(&*shared.network, Box::pin(accepted)) => {}
                () = certificates::follow(endpoint, &shared.network, &identity) => {}
            }
        });
        Ok(Server { endpoint, shared })
    }

    /// Starts to admit clients and to serve them. `remembered` contains the client records from before the node's start. Call it
    /// once.
    pub(crate) fn open(&self, services: Services, remembered: Remembered) {
        let shared = &self.shared;
        let mut random = [0; 4];
        shared.network.random(&mut random);
        let numbers = Numbers::new(services.ingress.about().home.number, u32::from_le_bytes(random));
        shared.sessions.clients.lock().begin(remembered, numbers, shared.network.steady_us());
        assert!(shared.services.set(services).is_ok(), "a server is opened once");
        shared.opened.set();
    }

    /// Sets the audit log, to which operators' changes are written from now on. Call it once.
    pub(crate) fn audit_to(&self, audit: Arc<audit::Audit>) {
        let _ = self.shared.audit.set(audit);
    }

    /// Sets the reason why the node is not open yet, which connecting clients receive.
    pub fn waits_for(&self, what: String) {
        self.shared.waits_for.set(what);
    }

    /// Returns the address on which it listens, with the real port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.shared.address
    }

    pub fn sessions(&self) -> &Arc<Sessions> {
        &self.shared.sessions
    }

    pub fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    /// [Lets clients finish](Server::finish), then [closes](Server::close) all connections.
    pub async fn drain(&self, limit: Duration) -> Drained {
        let drained = self.finish(limit).await;
        self.close().await;
        drained
    }

    /// Admits no new clients, lets connected clients finish their work, and then closes their sessions. Other nodes are
    /// served until [`Server::close`].
    ///
    /// Clients are told to stop writing, and keep their unwritten messages for their next connection. Messages that have reached
    /// the node by then are admitted and answered, for two seconds or half of `limit`. No message is refused: clients send the rest
    /// again, to whichever node runs the devices next.
    pub async fn finish(&self, limit: Duration) -> Drained {
        let started = Instant::now();
        let shared = &self.shared;
        shared.draining.set();
        shared.sessions.wake_writers();
        let grace = started + DRAIN_GRACE.min(limit / 2);
        let mut complete = timeout_at(grace, shared.until(Sessions::all_finished)).await.is_ok();
        if !complete {
            shared.admission_closed.set();
            // Without its lease the node tells clients nothing, not even that it is stopping.
            if shared.services().lease.as_ref().is_none_or(|lease| lease.holds()) {
                complete = timeout_at(started + limit, shared.until(Sessions::all_finished)).await.is_ok();
            }
        }
        let sessions = shared.sessions.all();
        let unanswered = sessions.iter().map(|session| shared.unanswered(session) as u64).sum();
        shared.closing.set();
        let _ = timeout(wire::REFUSAL_DEADLINE, shared.until(Sessions::is_empty)).await;
        Drained { complete, unanswered }
    }

    /// Ends the sessions of all clients for a restart. Clients resend what the last checkpoints do not cover,
    /// and get their remaining answers afterwards.
    pub(crate) async fn pause_clients(&self) {
        let shared = &self.shared;
        shared.draining.set();
        shared.sessions.wake_writers();
        let _ = timeout(PAUSE_GRACE, shared.until(Sessions::all_finished)).await;
        shared.closing.set();
        let _ = timeout(wire::REFUSAL_DEADLINE, shared.until(Sessions::is_empty)).await;
    }

    /// Closes all connections.
    pub async fn close(&self) {
        self.endpoint.close(Close::Stopping.code(), STOPPING);
        // Give the close time to reach the other ends; one that is gone is not waited for.
        let _ = timeout(wire::REFUSAL_DEADLINE, self.endpoint.wait_idle()).await;
    }

    /// Closes all connections, and frees the port for the node's next start without waiting for them.
    pub(crate) async fn close_for_restart(&self) {
        self.endpoint.close(Close::Stopping.code(), STOPPING);
        release_port(self.endpoint.clone(), self.shared.network.clone(), self.shared.address, RESTART_RELEASE_TIMEOUT)
            .await;
    }
}

/// Frees the port, whether the server was drained or not: the task that accepts connections would otherwise run forever.
impl Drop for Server {
    fn drop(&mut self) {
        self.endpoint.close(Close::Stopping.code(), b"the node is gone");
        if let Some(runtime) = self.shared.network.control_runtime() {
            runtime.spawn(release_port(
                self.endpoint.clone(),
                self.shared.network.clone(),
                self.shared.address,
                PORT_RELEASE_TIMEOUT,
            ));
        }
    }
}

/// Moves the closed connections of an endpoint to another port if they linger. They do so for three probe timeouts, which are
/// many seconds after the process was paused, and the node that rejoins needs the port at once.
async fn release_port(endpoint: Endpoint, network: Arc<dyn Network>, address: SocketAddr, after: Duration) {
    if timeout(after, endpoint.wait_idle()).await.is_ok() {
        return;
    }
    // Twice, because an endpoint also keeps its previous socket.
    for _ in 0..2 {
        let moved = network.bind(SocketAddr::new(address.ip(), 0)).and_then(|socket| endpoint.rebind_abstract(socket));
        if let Err(why) = moved {
            tracing::debug!("the port {address} stays in use until its connections have ended: {why}");
        }
    }
}

impl Shared {
    /// # Panics
    /// If the server is not open yet. No client gets past its greeting before that.
    fn services(&self) -> &Services {
        self.services.get().expect("clients are let in once the server is open")
    }

    /// Returns how many asks of a session the node still has to answer before it stops.
    fn unanswered(&self, session: &Session) -> usize {
        match session.asks_waiting() {
            0 => 0,
            waiting => waiting.saturating_sub(self.services().ledger.kept_asks(session.number())),
        }
    }

    async fn until(&self, is_so: impl Fn(&Sessions) -> bool) {
        loop {
            let progress = self.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            if is_so(&self.sessions) {
                return;
            }
            progress.await;
        }
    }
}

/// Accepts connections. Control connections stay on the caller's runtime, and all others go to `data_runtime`.
async fn accept(endpoint: Endpoint, shared: Arc<Shared>, data_runtime: &Handle) {
    while let Some(incoming) = endpoint.accept().await {
        bump(&shared.counters.handshakes);
        let under_way = shared.handshakes.load(Relaxed);
        let crowded = under_way >= wire::HANDSHAKES_MAX;
        if crowded && incoming.may_retry() {
            // A retry packet costs the node no memory, and is useless to a sender that forges its address.
            let _ = incoming.retry();
            continue;
        }
        let peers_max = if shared.peers.is_some() { 2 * wire::PEERS_MAX } else { 0 };
        let connections_max = shared.sessions_max + peers_max + 2 * wire::HANDSHAKES_MAX;
        // Whether a client or a node connects is known only later, and other nodes are admitted until the end.
        if shared.draining.is_set() && shared.peers.is_none()
            || under_way >= 2 * wire::HANDSHAKES_MAX
            || endpoint.open_connections() >= connections_max
        {
            bump(&shared.counters.refused_busy);
            incoming.refuse();
            continue;
        }
        let runtime = if transport::is_control(&incoming) { &Handle::current() } else { data_runtime };
        runtime.spawn(connection(incoming, UnderWay::begin(&shared), shared.clone()));
    }
}
