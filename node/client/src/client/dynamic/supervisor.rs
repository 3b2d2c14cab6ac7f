//! Replaces a [`Session`] when the cluster's types change, or when its client has failed permanently.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_wire::numbers::NodeNumber;
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{ActorType, Close, Refused};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::session::{Session, layouts};
use crate::client::link::{self, Refreshed};
use crate::client::text::explain;
use crate::client::{Client, Code, Error, Options, refusal};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The cluster counts as unavailable if no node answers for this long.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a closing client waits for checkpoints.
const DURABLE_TIMEOUT: Duration = Duration::from_secs(2);
const DURABLE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the nodes to acknowledge that the client leaves.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a replaced session is kept at least. It retains tells that are not durable yet, and nodes restart during an upgrade.
const REPLACED_LIFETIME: Duration = Duration::from_secs(60);

/// Keeps a current [`Session`] for a long-running server. A background task probes the cluster every second.
pub struct Supervisor {
    options: Options,
    state: Mutex<State>,
    /// Begins the next probe early.
    wants_probe: Arc<Notify>,
    probed: Notify,
}

#[derive(Default)]
struct State {
    /// The session is kept during an outage, because its client must resend the messages that are not durable yet.
    session: Option<Arc<Session>>,
    /// Why the last probe failed.
    outage: Option<Error>,
    /// Earlier sessions, each with the time of its replacement.
    replaced: Vec<(Instant, Arc<Session>)>,
    /// The address of each node, as of the last probe.
    members: Vec<(NodeNumber, String)>,
    /// The dismissals and replacements of earlier sessions.
    interruptions: u64,
    /// The tells that clients have abandoned since the last report.
    abandoned_tells: u64,
    is_aborted: bool,
}

impl State {
    fn clients(&self) -> impl Iterator<Item = &Client> {
        self.replaced.iter().map(|(_, session)| session).chain(&self.session).map(|session| &session.client)
    }

    fn replace(&mut self, new: Option<Arc<Session>>) {
        if let Some(new) = &new {
            self.members = new.client.welcome().owners.nodes;
        }
        if let Some(old) = std::mem::replace(&mut self.session, new) {
            self.interruptions += old.client.shared().dismissals.load(Relaxed) + 1;
            self.replaced.push((Instant::now(), old));
        }
    }

    /// Collects the counts of abandoned tells, and drops the replaced sessions that have nothing left to resend.
    fn collect(&mut self) {
        let is_obsolete = |(at, session): &mut (Instant, Arc<Session>)| {
            at.elapsed() >= REPLACED_LIFETIME && !retains_messages(&session.client)
        };
        let dropped: Vec<_> = self.replaced.extract_if(.., is_obsolete).collect();
        let clients = self.clients().chain(dropped.iter().map(|(_, session)| &session.client));
        self.abandoned_tells += clients.map(|client| client.shared().abandoned_tells.swap(0, Relaxed)).sum::<u64>();
    }
}

impl Supervisor {
    /// Makes the first attempt to connect, and continues in the background.
    ///
    /// # Errors
    /// If retrying would not help, for example because the certificate is refused.
    pub async fn start(options: Options) -> Result<Arc<Supervisor>, Error> {
        let supervisor = Arc::new(Supervisor {
            options,
            state: Mutex::default(),
            wants_probe: Arc::default(),
            probed: Notify::new(),
        });
        match supervisor.reopen().await {
            Err(error) if error.is_final() => return Err(error),
            opened => supervisor.record(opened),
        }
        tokio::spawn(supervise(Arc::downgrade(&supervisor), supervisor.wants_probe.clone()));
        Ok(supervisor)
    }

    /// Returns the current session, or fails at once during an outage.
    pub fn session(&self) -> Result<Arc<Session>, Error> {
        match &*self.state.lock() {
            State { outage: Some(error), .. } => Err(error.clone()),
            State { session, .. } => session.clone().ok_or(Error::Closed),
        }
    }

    /// Like [`session`](Supervisor::session), but with the types that a deploy has just brought. Waits for a probe if a node has stopped
    /// since the last one. Also returns what is left of `limit`.
    pub async fn present_session(&self, limit: Duration) -> Result<(Arc<Session>, Duration), Error> {
        let mut session = self.session()?;
        if !session.may_be_outdated() {
            return Ok((session, limit));
        }
        let deadline = Instant::now() + limit;
        loop {
            let probed = self.probed.notified();
            // If an outage begins meanwhile, the caller waits for its end like those that came earlier.
            let Ok(present) = self.session() else { break };
            session = present;
            if !session.may_be_outdated() {
                break;
            }
            self.wants_probe.notify_one();
            timeout_at(deadline, probed)
                .await
                .map_err(|_| Error::Timeout { doing: "its actor types", waited: limit })?;
        }
        Ok((session, deadline.saturating_duration_since(Instant::now())))
    }

    /// Returns whether the client has messages that are not durable yet, which it would resend after a node's failure.
    pub fn retains_messages(&self) -> bool {
        self.state.lock().clients().any(retains_messages)
    }

    /// Asks the nodes to make the retained messages durable now. The request lasts until the next probe.
    pub fn hurry(&self) {
        self.state.lock().clients().for_each(|client| client.shared().hurry());
    }

    /// Returns whether any connection is open.
    pub fn is_connected(&self) -> bool {
        self.state.lock().clients().any(|client| client.shared().outbox.lock().connected().next().is_some())
    }

    /// Returns a number that grows whenever a node may have stopped accepting the certificate.
    pub fn interruptions(&self) -> u64 {
        let state = self.state.lock();
        state.interruptions + state.session.as_ref().map_or(0, |now| now.client.shared().dismissals.load(Relaxed))
    }

    /// Returns how many tells were dropped since the last call, although they were not known to be durable.
    pub fn take_abandoned_tells(&self) -> u64 {
        let mut state = self.state.lock();
        state.collect();
        std::mem::take(&mut state.abandoned_tells)
    }

    /// Returns the addresses for a new client: the node in use, the configured addresses, and then all other nodes.
    pub fn addresses(&self) -> Vec<String> {
        let (state, mut seen) = (self.state.lock(), BTreeSet::new());
        let in_use = state.session.iter().map(|session| session.client.address());
        let others = self.options.addresses.iter().chain(state.members.iter().map(|(_, address)| address));
        in_use.chain(others.cloned()).filter(|address| seen.insert(address.clone())).collect()
    }

    /// Returns the options for a new client with the same certificate.
    pub fn options(&self) -> Options {
        Options { addresses: self.addresses(), ..self.options.clone() }
    }

    /// Closes all connections at once, and abandons the retained messages. Later calls fail with `error`.
    pub fn abort(&self, error: Error) {
        let mut state = self.state.lock();
        state.clients().for_each(|client| link::end(client.shared(), error.clone(), &Lost::Here));
        (state.is_aborted, state.outage) = (true, Some(error));
        self.probed.notify_waiters();
    }

    /// Flushes all tells, and waits briefly until those to `fast` types are durable too. Then closes the client.
    pub async fn close(&self) -> Result<(), Error> {
        let Some(session) = self.current() else { return Ok(()) };
        let flushed = timeout(self.options.ask_deadline, session.client.flush()).await;
        let began = Instant::now();
        while self.retains_messages() && self.is_connected() && began.elapsed() < DURABLE_TIMEOUT {
            self.hurry();
            sleep(DURABLE_POLL_INTERVAL).await;
        }
        let _ = timeout(CLOSE_TIMEOUT, session.client.clone().close()).await;
        flushed.map_err(|_| refusal(Code::Interrupted, "no node has confirmed the last tells: they may be lost"))?
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.state.lock().session.clone()
    }

    /// Returns the number and the address of each node, as of the last probe.
    pub fn members(&self) -> Vec<(NodeNumber, String)> {
        self.state.lock().members.clone()
    }

    /// Returns the session to continue with.
    async fn probe(&self) -> Result<Arc<Session>, Error> {
        let Some(session) = self.current() else { return self.reopen().await };
        let answers = session.client.stats().answers;
        let stops = session.stops();
        let probed = match session.client.admin().within(PROBE_TIMEOUT).actor_types().await {
            // A deploy may change a default and no layout.
            Ok(types) if types.iter().map(|of| &of.schema).eq(session.types.iter().map(|of| &of.schema)) => session,
            Ok(types) => match self.upgrade(types).await {
                Some(upgraded) => return Ok(Arc::new(upgraded)),
                None => session,
            },
            // The node is connected, but too busy for the request.
            Err(Error::Failed(_)) => session,
            Err(error) if error.is_final() => return self.reopen().await,
            // The nodes stop one after the other for a deploy.
            Err(Error::ConnectionLost { .. }) if session.may_be_outdated() => return Ok(session),
            // One node is down, and others answer.
            Err(_) if session.client.stats().answers > answers => session,
            Err(error) => match self.connect_elsewhere(&session).await {
                Ok(_) => session,
                // The removal of the silent node may have revoked the certificate.
                Err(refused) if refused.code() == Code::Certificate => return Err(refused),
                Err(_) => return Err(error),
            },
        };
        probed.stops_at_probe.store(stops, SeqCst);
        Ok(probed)
    }

    /// Also leaves a silent node if another answers. Requests would otherwise wait for it until its connection times out.
    async fn refresh_members(&self) {
        let Some(session) = self.current() else { return };
        match link::refresh_owners(session.client.shared()).await {
            Some(Refreshed::Owners(owners)) => self.state.lock().members = owners.nodes,
            Some(Refreshed::Silent(connection)) if self.connect_elsewhere(&session).await.is_ok() => {
                tracing::warn!(address = %connection.remote_address(), "a node does not answer: requests go to another");
                connection.close(Close::Again.code(), b"");
            }
            Some(Refreshed::Silent(_)) | None => {}
        }
    }

    /// Connects to any node but the one that the probes ask. A client needs longer than a probe to notice that this one has died.
    async fn connect_elsewhere(&self, session: &Session) -> Result<Client, Error> {
        let asked = session.client.welcome().number;
        let others = self.members().into_iter().filter(|(node, _)| *node != asked);
        let addresses: Vec<String> = others.map(|(_, address)| address).collect();
        if addresses.is_empty() {
            return Err(Error::NoAddress);
        }
        Client::connect(Options { addresses, ..self.options.clone() }).await
    }

    async fn reopen(&self) -> Result<Arc<Session>, Error> {
        self.state.lock().replace(None);
        Session::open(&self.options(), PROBE_TIMEOUT).await.map(Arc::new)
    }

    /// Opens a session with new types, unless a node would refuse it. During a rolling restart with changed types, only the old types suit all nodes.
    async fn upgrade(&self, types: Vec<ActorType>) -> Option<Session> {
        for (_, address) in self.members() {
            let options = Options { addresses: vec![address], types: layouts(&types), ..self.options.clone() };
            if let Err(Error::Refused { refused: Refused::Layout(_), .. }) = Client::connect(options).await {
                return None;
            }
        }
        Session::with_types(&self.options(), types).await.ok()
    }

    fn record(&self, probed: Result<Arc<Session>, Error>) {
        let mut state = self.state.lock();
        state.collect();
        state.clients().for_each(|client| client.shared().durability.hurries.store(false, SeqCst));
        match probed {
            _ if state.is_aborted => {}
            Ok(session) => {
                if state.outage.take().is_some() {
                    tracing::warn!("the cluster is available again");
                }
                if state.session.as_ref().is_none_or(|current| !Arc::ptr_eq(current, &session)) {
                    state.replace(Some(session));
                }
            }
            Err(error) if error.code() == Code::Certificate => {
                if state.outage.as_ref().is_none_or(|before| before.code() != Code::Certificate) {
                    tracing::warn!("{error}");
                }
                state.outage = Some(error);
            }
            Err(error) => {
                let message = format!("the cluster is not available: {}. The client keeps trying", explain(&error));
                if state.outage.is_none() {
                    tracing::warn!("{message}");
                }
                state.outage = Some(refusal(Code::NoConnection, message));
            }
        }
    }
}

async fn supervise(supervisor: Weak<Supervisor>, wants_probe: Arc<Notify>) {
    loop {
        let _ = timeout(PROBE_INTERVAL, wants_probe.notified()).await;
        let Some(supervisor) = supervisor.upgrade().filter(|it| !it.state.lock().is_aborted) else { return };
        tokio::join!(supervisor.refresh_members(), async {
            supervisor.record(supervisor.probe().await);
            supervisor.probed.notify_waiters();
        });
    }
}

fn retains_messages(client: &Client) -> bool {
    let outbox = client.shared().outbox.lock();
    outbox.links.iter().any(|out| !out.unsent.frames.is_empty() || !out.link.retained.lock().is_empty())
}
