//! The connection to the cluster, and the actor types that were learnt over it.
//!
//! A [`Session`] names the layouts of its types when it connects, so a node with another version of a type converts its messages or
//! refuses it. A task asks for the types every second. It notices that the cluster is away or back, and replaces the session when the
//! types have changed. Requests only look at its last result.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold_kernels::json::TypeNames;
use ringhold_wire::wire::{ActorType, Refused, Request, Response, TypeLayout};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::error::{Error, Kind};
use crate::cli::exit::{self, Failure};
use crate::cli::tables::check_other_tenant;
use crate::cli::{actor, connect};
use crate::client::{self, Client, Options};

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// How long no node may answer before the cluster counts as away.
pub const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// How long the nodes have to take note that the client leaves.
const CLOSE_LIMIT: Duration = Duration::from_millis(500);
/// How long a client with former types lives on. It retains tells that are not durable yet, and nodes restart during an upgrade.
const FORMER_KEPT: Duration = Duration::from_secs(60);

/// A client, and the types that it has connected with.
pub struct Session {
    pub client: Client,
    /// Their counts are those of the session's start.
    pub types: Vec<ActorType>,
    pub names: TypeNames,
    pub payload_bytes_max: u32,
}

impl Session {
    async fn open(options: &Options) -> Result<Session, client::Error> {
        let scout = Client::connect(options.clone()).await?;
        Session::with(options, types_of(&scout, PROBE_LIMIT).await?).await
    }

    async fn with(options: &Options, types: Vec<ActorType>) -> Result<Session, client::Error> {
        let client = Client::connect(Options { types: layouts(&types), ..options.clone() }).await?;
        let (names, payload_bytes_max) = (actor::names(&types), client.welcome().payload_bytes_max);
        Ok(Session { client, types, names, payload_bytes_max })
    }

    pub fn find(&self, name: &str) -> Result<&ActorType, Error> {
        find(&self.types, name)
    }

    /// Checks the parameter `tenant`. Returns `None` for the client's own.
    pub async fn other_tenant<'a>(&self, name: Option<&'a str>, limit: Duration) -> Result<Option<&'a str>, Error> {
        let Some(name) = name else { return Ok(None) };
        let Response::Tenancy(tenancy) = self.client.request(Request::Tenancy, limit).await? else {
            return Err(unexpected(&self.client).into());
        };
        check_other_tenant(&tenancy, name).map_err(|failure| {
            let kind = if failure.code == exit::USAGE { Kind::Invalid } else { Kind::Denied };
            Error::of(kind, failure).with("parameter", "tenant")
        })?;
        Ok((name != tenancy.own).then_some(name))
    }
}

pub fn find<'a>(types: &'a [ActorType], name: &str) -> Result<&'a ActorType, Error> {
    actor::find(types, name).map_err(|failure| Error::of(Kind::UnknownType, failure))
}

/// Asks a node for its types as they are now.
pub async fn types_of(client: &Client, limit: Duration) -> Result<Vec<ActorType>, client::Error> {
    match client.request(Request::ActorTypes, limit).await? {
        Response::ActorTypes(types) => Ok(types),
        _ => Err(unexpected(client)),
    }
}

/// Returns the error for a response of another kind than its request has.
pub fn unexpected(client: &Client) -> client::Error {
    client::Error::Protocol { address: client.address(), detail: "unexpected response".into() }
}

fn layouts(types: &[ActorType]) -> Vec<TypeLayout> {
    types.iter().map(|of| TypeLayout { name: of.schema.name.clone(), layout_hash: of.layout_hash }).collect()
}

/// See the module's documentation.
pub struct Upstream {
    options: Options,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// It is kept while the cluster is away: its client sends again what a node has admitted but not yet made durable.
    session: Option<Arc<Session>>,
    /// Why the cluster cannot be used now.
    away: Option<Error>,
}

impl Upstream {
    /// Makes the first attempt to connect, and goes on in the background.
    ///
    /// # Errors
    /// If waiting would not help, for example because the certificate is refused.
    pub async fn start(options: Options) -> Result<Arc<Upstream>, client::Error> {
        let upstream = Arc::new(Upstream { options, state: watch::Sender::default() });
        match Session::open(&upstream.options).await {
            Err(error) if error.is_final() => return Err(error),
            opened => upstream.record(opened.map(Arc::new)),
        }
        tokio::spawn(watch_over(Arc::downgrade(&upstream)));
        Ok(upstream)
    }

    /// Returns the current session, or why there is none. It does not wait.
    pub fn session(&self) -> Result<Arc<Session>, Error> {
        match &*self.state.borrow() {
            State { away: Some(why), .. } => Err(why.clone()),
            State { session, .. } => session.clone().ok_or_else(|| client::Error::Closed.into()),
        }
    }

    /// Waits until the nodes have admitted all tells, and closes the client.
    pub async fn close(&self) -> Result<(), Failure> {
        let Some(session) = self.state.borrow().session.clone() else { return Ok(()) };
        let flushed = timeout(self.options.ask_deadline, session.client.flush()).await;
        let _ = timeout(CLOSE_LIMIT, session.client.clone().close()).await;
        let late = "no node has admitted the last tells, whose requests were not answered with 202: they may be lost";
        flushed.map_err(|_| Failure::new(exit::UNREACHABLE, late))?.map_err(connect::failure)
    }

    /// Returns the session to go on with.
    async fn probe(&self) -> Result<Arc<Session>, client::Error> {
        let Some(session) = self.state.borrow().session.clone() else { return self.reopen().await };
        let client = &session.client;
        let answers = client.stats().answers;
        let types = match types_of(client, PROBE_LIMIT).await {
            // A connection also ends when shards leave its node.
            Err(client::Error::ConnectionLost { .. }) => types_of(client, PROBE_LIMIT).await,
            answered => answered,
        };
        match types {
            Ok(types) if layouts(&types) == layouts(&session.types) => Ok(session),
            Ok(types) => {
                let Some(upgraded) = self.upgraded(&session, types).await else { return Ok(session) };
                tokio::spawn(async move {
                    sleep(FORMER_KEPT).await;
                    drop(session);
                });
                Ok(Arc::new(upgraded))
            }
            // The node is connected, but too busy for the request.
            Err(client::Error::Failed(_)) => Ok(session),
            Err(error) if error.is_final() => self.reopen().await,
            // One node is away, and others answer.
            Err(_) if client.stats().answers > answers => Ok(session),
            Err(error) => Err(error),
        }
    }

    async fn reopen(&self) -> Result<Arc<Session>, client::Error> {
        self.state.send_modify(|state| state.session = None);
        Session::open(&self.options).await.map(Arc::new)
    }

    /// Opens a session with other types, unless a node would refuse it. During a rolling upgrade only the former ones suit all nodes.
    async fn upgraded(&self, session: &Session, types: Vec<ActorType>) -> Option<Session> {
        for (_, address) in session.client.welcome().owners.nodes {
            let options = Options { addresses: vec![address], types: layouts(&types), ..self.options.clone() };
            if let Err(client::Error::Refused { refused: Refused::Layout(_), .. }) = Client::connect(options).await {
                return None;
            }
        }
        Session::with(&self.options, types).await.ok()
    }

    fn record(&self, probed: Result<Arc<Session>, client::Error>) {
        self.state.send_modify(|state| match probed {
            Ok(session) => {
                if state.away.take().is_some() {
                    tracing::warn!("the cluster is available again");
                }
                state.session = Some(session);
            }
            Err(error) => {
                let why = connect::failure(error).message;
                let message = format!("the cluster is not available: {why}. `ringhold http` keeps trying");
                if state.away.is_none() {
                    tracing::warn!("{message}");
                }
                state.away = Some(Error::new(Kind::Unreachable, message));
            }
        });
    }
}

async fn watch_over(upstream: Weak<Upstream>) {
    loop {
        sleep(PROBE_EVERY).await;
        let Some(upstream) = upstream.upgrade() else { return };
        upstream.record(upstream.probe().await);
    }
}
