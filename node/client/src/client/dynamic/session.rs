//! Clients that learn the actor types from the cluster.
//!
//! A [`Session`] announces the layouts of its types when it connects, so a node with another version of a type converts its messages or
//! refuses the session. Its client survives lost connections like any other. A [`Supervisor`] also replaces the session when the types
//! change, or when the client has failed permanently.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::id::FullKey;
use ringhold_actor::json::TypeNames;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{ActorType, Refused, TypeLayout};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{BadMessage, encode, find_type, type_names};
use crate::client::text::explain;
use crate::client::{Client, Code, Error, Options, refusal};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The cluster counts as unavailable if no node answers for this long.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the nodes to acknowledge that the client leaves.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a replaced session is kept. It retains tells that are not durable yet, and nodes restart during an upgrade.
const REPLACED_LIFETIME: Duration = Duration::from_secs(60);

/// A client, and the types that it has connected with.
pub struct Session {
    pub client: Client,
    /// The counters in these date from the session's start.
    pub types: Vec<ActorType>,
    pub names: TypeNames,
    payload_bytes_max: u32,
}

impl Session {
    /// Connects twice: to learn the types, and then with their layouts.
    pub fn open(options: &Options, timeout: Duration) -> BoxFuture<'_, Result<Session, Error>> {
        Box::pin(async move {
            let scout = Client::connect(options.clone()).await?;
            Session::with_types(options, scout.admin().within(timeout).actor_types().await?).await
        })
    }

    /// Connects with the layouts of these types.
    pub async fn with_types(options: &Options, types: Vec<ActorType>) -> Result<Session, Error> {
        let client = Client::connect(Options { types: layouts(&types), ..options.clone() }).await?;
        let (names, payload_bytes_max) = (type_names(&types), client.welcome().payload_bytes_max);
        Ok(Session { client, types, names, payload_bytes_max })
    }

    pub fn find(&self, name: &str) -> Result<&ActorType, Error> {
        find_type(&self.types, name)
    }

    pub fn encode(&self, of: &ActorType, key: &FullKey, message: &Value) -> Result<Vec<u8>, BadMessage> {
        encode(of, key, message, &self.names, self.payload_bytes_max)
    }
}

fn layouts(types: &[ActorType]) -> Vec<TypeLayout> {
    types.iter().map(|of| TypeLayout { name: of.schema.name.clone(), layout_hash: of.layout_hash }).collect()
}

/// Keeps a current [`Session`] for a long-running server. A background task probes the cluster every second.
pub struct Supervisor {
    options: Options,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The session is kept during an outage, because its client must resend the messages that are not durable yet.
    session: Option<Arc<Session>>,
    /// Why the last probe failed.
    outage: Option<Error>,
}

impl Supervisor {
    /// Makes the first attempt to connect, and continues in the background.
    ///
    /// # Errors
    /// If retrying would not help, for example because the certificate is refused.
    pub async fn start(options: Options) -> Result<Arc<Supervisor>, Error> {
        let supervisor = Arc::new(Supervisor { options, state: Mutex::default() });
        match supervisor.reopen().await {
            Err(error) if error.is_final() => return Err(error),
            opened => supervisor.record(opened),
        }
        tokio::spawn(supervise(Arc::downgrade(&supervisor)));
        Ok(supervisor)
    }

    /// Returns the current session, or fails at once during an outage.
    pub fn session(&self) -> Result<Arc<Session>, Error> {
        match &*self.state.lock() {
            State { outage: Some(error), .. } => Err(error.clone()),
            State { session, .. } => session.clone().ok_or(Error::Closed),
        }
    }

    /// Returns whether the client has messages that are not durable yet, which it would resend after a node's failure.
    pub fn retains_messages(&self) -> bool {
        let Some(session) = self.current() else { return false };
        let outbox = session.client.shared().outbox.lock();
        outbox.links.iter().any(|out| !out.unsent.frames.is_empty() || !out.link.retained.lock().is_empty())
    }

    /// Waits until the nodes have admitted all tells, and closes the client.
    pub async fn close(&self) -> Result<(), Error> {
        let Some(session) = self.current() else { return Ok(()) };
        let flushed = timeout(self.options.ask_deadline, session.client.flush()).await;
        let _ = timeout(CLOSE_TIMEOUT, session.client.clone().close()).await;
        flushed.map_err(|_| {
            refusal(Code::Interrupted, "no node has admitted the last, unconfirmed tells: they may be lost")
        })?
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.state.lock().session.clone()
    }

    /// Returns the session to continue with.
    async fn probe(&self) -> Result<Arc<Session>, Error> {
        let Some(session) = self.current() else { return self.reopen().await };
        let answers = session.client.stats().answers;
        match session.client.admin().within(PROBE_TIMEOUT).actor_types().await {
            Ok(types) if layouts(&types) == layouts(&session.types) => Ok(session),
            Ok(types) => {
                let Some(upgraded) = self.upgrade(&session, types).await else { return Ok(session) };
                tokio::spawn(async move {
                    sleep(REPLACED_LIFETIME).await;
                    drop(session);
                });
                Ok(Arc::new(upgraded))
            }
            // The node is connected, but too busy for the request.
            Err(Error::Failed(_)) => Ok(session),
            Err(error) if error.is_final() => self.reopen().await,
            // One node is down, and others answer.
            Err(_) if session.client.stats().answers > answers => Ok(session),
            Err(error) => self.connect_elsewhere(&session).await.map(|_| session).map_err(|_| error),
        }
    }

    /// Connects to any node but the one that the probes ask. A client needs longer than a probe to notice that this one has died.
    async fn connect_elsewhere(&self, session: &Session) -> Result<Client, Error> {
        let welcome = session.client.welcome();
        let others = welcome.owners.nodes.into_iter().filter(|(node, _)| *node != welcome.number);
        let addresses: Vec<String> = others.map(|(_, address)| address).collect();
        if addresses.is_empty() {
            return Err(Error::NoAddress);
        }
        Client::connect(Options { addresses, ..self.options.clone() }).await
    }

    async fn reopen(&self) -> Result<Arc<Session>, Error> {
        self.state.lock().session = None;
        Session::open(&self.options, PROBE_TIMEOUT).await.map(Arc::new)
    }

    /// Opens a session with new types, unless a node would refuse it. During a rolling upgrade, only the old types suit all nodes.
    async fn upgrade(&self, session: &Session, types: Vec<ActorType>) -> Option<Session> {
        for (_, address) in session.client.welcome().owners.nodes {
            let options = Options { addresses: vec![address], types: layouts(&types), ..self.options.clone() };
            if let Err(Error::Refused { refused: Refused::Layout(_), .. }) = Client::connect(options).await {
                return None;
            }
        }
        Session::with_types(&self.options, types).await.ok()
    }

    fn record(&self, probed: Result<Arc<Session>, Error>) {
        let mut state = self.state.lock();
        match probed {
            Ok(session) => {
                if state.outage.take().is_some() {
                    tracing::warn!("the cluster is available again");
                }
                state.session = Some(session);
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

async fn supervise(supervisor: Weak<Supervisor>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(supervisor) = supervisor.upgrade() else { return };
        supervisor.record(supervisor.probe().await);
    }
}
