//! The sender of a request, and its connections to the cluster.
//!
//! A token contains a certificate and its key. The gateway connects to the nodes with that certificate, so the nodes enforce its
//! tenant, its role and its revocation, and name it in their audit logs. The gateway itself decides nothing about permissions.

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::AUTHORIZATION;
use parking_lot::Mutex;
use ringhold_client::client::admin::ActorType;
use ringhold_client::client::dynamic::{PROBE_TIMEOUT, Supervisor};
use ringhold_client::client::{self, Code};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{AccessToken, Identity, utc};
use tokio::sync::{OnceCell, RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::TypeVersion;
use super::body::Request;
use super::console::Console;
use super::error::{Error, Kind};
use super::snapshots::Snapshots;

/// The most tokens that are in use at a time. Each has a connection to every node that it sends to.
const TOKENS_MAX: usize = 512;
/// A token's connections are closed after this long without a request, once its tells are durable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// They are closed after this long in any case, because the nodes then forget an absent client.
const RETAINING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How often unused and refused tokens are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

const CREATE: &str = "An operator creates one with `ringhold http token create`";

type SharedTypeVersion = Arc<dyn Fn(&ActorType) -> Option<u32> + Send + Sync>;

/// The holder of a token, or anyone at a gateway without a login.
pub struct Caller {
    pub cluster: Arc<Supervisor>,
    pub console: Console,
    pub snapshots: Arc<Snapshots>,
    pub type_version: SharedTypeVersion,
    /// How long a request waits for the cluster, unless it has a `timeout`.
    pub deadline: Duration,
    /// The last second of the token, since the Unix epoch. `None` for the gateway's own certificate.
    token_expires_s: Option<u64>,
    stopping: watch::Receiver<bool>,
}

impl Caller {
    /// Resolves once the server has begun to stop, or the token has expired. Endless streams close then.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.clone();
        let left = self.token_expires_s.map(|last_s| Duration::from_secs((last_s + 1).saturating_sub(now_s())));
        async move {
            tokio::select! {
                () = async { drop(stopping.wait_for(|stops| *stops).await) } => {}
                () = sleep(left.unwrap_or_default()), if left.is_some() => {}
            }
        }
    }

    /// Rewords a refusal by the nodes, which know the token only as a certificate.
    pub fn explain(&self, mut error: Error) -> Error {
        match (self.token_expires_s, error.code) {
            (Some(_), Some(Code::Certificate)) => refused(&error.message),
            (Some(_), Some(Code::Denied)) => {
                error.message.push_str(". The certificate is that of your token: see `ringhold http token create`");
                error
            }
            _ => error,
        }
    }

    /// Fails if the token has expired, or the nodes have refused it.
    fn check(&self) -> Result<(), Error> {
        if let Some(last_s) = self.token_expires_s.filter(|last_s| *last_s < now_s()) {
            return Err(expired(last_s));
        }
        match self.cluster.session() {
            Err(error) if error.code() == Code::Certificate => Err(refused(&error.to_string())),
            _ => Ok(()),
        }
    }
}

/// The settings that all callers share.
struct Template {
    client: client::Options,
    type_version: SharedTypeVersion,
    files: PathBuf,
    /// Each running action of a console holds a read lock.
    actions: Arc<RwLock<()>>,
    stopping: watch::Receiver<bool>,
}

impl Template {
    async fn connect(&self, identity: Identity, token_expires_s: Option<u64>) -> Result<Arc<Caller>, client::Error> {
        let named = |part: &str| client::Options {
            name: format!("ringhold {} ({part})", env!("CARGO_PKG_VERSION")),
            identity: identity.clone(),
            connect_deadline: PROBE_TIMEOUT,
            reconnect_limit: None,
            ..self.client.clone()
        };
        let cluster = Supervisor::start(named("http")).await?;
        Ok(Arc::new(Caller {
            cluster,
            console: Console::new(named("console"), self.files.clone(), self.actions.clone()),
            snapshots: Arc::default(),
            type_version: self.type_version.clone(),
            deadline: self.client.ask_deadline,
            token_expires_s,
            stopping: self.stopping.clone(),
        }))
    }
}

/// A token that the cluster's authority has signed.
struct Known {
    identity: Identity,
    /// Concurrent first requests wait for one attempt to connect.
    caller: OnceCell<Result<Arc<Caller>, Error>>,
    used: Mutex<Instant>,
}

impl Known {
    fn is_obsolete(&self) -> bool {
        let idle = self.used.lock().elapsed();
        match self.caller.get() {
            Some(Ok(caller)) if caller.check().is_ok() => {
                let timeout = if caller.cluster.retains_messages() { RETAINING_TIMEOUT } else { IDLE_TIMEOUT };
                idle >= timeout && Arc::strong_count(caller) == 1
            }
            Some(_) => true,
            None => idle >= IDLE_TIMEOUT,
        }
    }
}

/// The gateway's own connections, and those of the tokens in use.
pub struct Callers {
    pub own: Arc<Caller>,
    template: Template,
    /// By the SHA-256 of the token, so that the time of a lookup reveals nothing about other tokens.
    tokens: Mutex<HashMap<[u8; 32], Arc<Known>>>,
}

impl Callers {
    /// Makes the first attempt to connect with the gateway's own certificate.
    pub async fn start(
        client: client::Options,
        type_version: TypeVersion,
        files: PathBuf,
        stopping: watch::Receiver<bool>,
    ) -> Result<Callers, client::Error> {
        let template = Template { client, type_version: type_version.into(), files, actions: Arc::default(), stopping };
        let own = template.connect(template.client.identity.clone(), None).await?;
        Ok(Callers { own, template, tokens: Mutex::default() })
    }

    /// Returns the holder of a token, and connects for it if necessary.
    pub async fn of_token(&self, token: &str) -> Result<Arc<Caller>, Error> {
        let known = self.known(token)?;
        *known.used.lock() = Instant::now();
        let connect = || {
            let expires_s = Some(known.identity.expires_s().unwrap_or_default());
            let connecting = Box::pin(self.template.connect(known.identity.clone(), expires_s));
            async move {
                connecting.await.map_err(|error| match error.code() {
                    Code::Certificate => refused(&error.to_string()),
                    _ => Error::from(error),
                })
            }
        };
        let caller = known.caller.get_or_init(connect).await.clone()?;
        caller.check()?;
        Ok(caller)
    }

    /// Looks a token up. A new one is verified first, so that a forged token never causes a connection.
    fn known(&self, text: &str) -> Result<Arc<Known>, Error> {
        let (digest, mut tokens) = (AccessToken::digest(text), self.tokens.lock());
        if let Some(known) = tokens.get(&digest) {
            return Ok(known.clone());
        }
        let invalid = |why: String| Error::new(Kind::Unauthorized, format!("{why}. {CREATE}"));
        let token: AccessToken = text.parse().map_err(invalid)?;
        if token.expires_s() < now_s() {
            return Err(expired(token.expires_s()));
        }
        let identity = token.identity(&self.template.client.identity, &RealNetwork).map_err(invalid)?;
        if tokens.len() >= TOKENS_MAX {
            let why = format!("{TOKENS_MAX} tokens are in use already: share tokens, or run more gateways");
            return Err(Error::new(Kind::Unreachable, why));
        }
        let known = Arc::new(Known { identity, caller: OnceCell::new(), used: Mutex::new(Instant::now()) });
        tokens.insert(digest, known.clone());
        Ok(known)
    }

    pub fn tokens_in_use(&self) -> usize {
        self.tokens.lock().len()
    }

    /// Forgets unused and refused tokens. Their connections close once their last stream has ended.
    pub async fn sweep(&self) -> Infallible {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.tokens.lock().retain(|_, known| !known.is_obsolete());
        }
    }

    /// Waits for the consoles' running actions, and closes all clients.
    ///
    /// # Errors
    /// If tells may not have reached their node.
    pub async fn close(&self) -> Result<(), client::Error> {
        if self.template.actions.try_write().is_err() {
            tracing::warn!("waiting for an action of the console to finish; another signal aborts it");
            let _finished = self.template.actions.write().await;
        }
        let tokens = std::mem::take(&mut *self.tokens.lock());
        let mut closing = JoinSet::new();
        let callers = tokens.values().filter_map(|known| known.caller.get()?.as_ref().ok());
        for caller in callers.filter(|caller| caller.check().is_ok()).chain([&self.own]) {
            let cluster = caller.cluster.clone();
            closing.spawn(async move { cluster.close().await });
        }
        closing.join_all().await.into_iter().collect()
    }
}

/// Returns the token of a request. An `EventSource` cannot send headers, so a feed may have the token in its URL.
pub fn token_of(request: &Request, is_feed: bool) -> Result<&str, Error> {
    let in_header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    let in_header =
        in_header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
    let in_url =
        || request.uri().query().filter(|_| is_feed)?.split('&').find_map(|pair| pair.strip_prefix("access_token="));
    in_header.or_else(in_url).ok_or_else(|| {
        Error::new(
            Kind::Unauthorized,
            format!("the request has no token: send `Authorization: Bearer TOKEN`. {CREATE}"),
        )
    })
}

fn refused(why: &str) -> Error {
    Error::new(Kind::Unauthorized, format!("the cluster does not accept the token: {why}"))
}

fn expired(last_s: u64) -> Error {
    Error::new(Kind::Unauthorized, format!("the token expired at {}. {CREATE}", utc(last_s)))
}

fn now_s() -> u64 {
    RealNetwork.wall_us() / 1_000_000
}
