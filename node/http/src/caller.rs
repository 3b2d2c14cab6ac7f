//! The sender of a request, and its connections to the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use ringhold_client::client;
use ringhold_client::client::admin::ActorType;
use ringhold_client::client::dynamic::{PROBE_TIMEOUT, Supervisor};
use tokio::sync::{RwLock, watch};

use super::console::Console;
use super::error::Error;
use super::snapshots::Snapshots;

type SharedTypeVersion = Arc<dyn Fn(&ActorType) -> Option<u32> + Send + Sync>;
/// Has an error once a token is refused.
type Refusal = watch::Receiver<Option<Error>>;

/// The holder of a token, or anyone at a gateway without a login.
pub struct Caller {
    pub cluster: Arc<Supervisor>,
    pub console: Console,
    pub snapshots: Arc<Snapshots>,
    pub type_version: SharedTypeVersion,
    /// How long a request waits for the cluster, unless it has a `timeout`.
    pub deadline: Duration,
    /// `None` for the gateway's own certificate.
    refusal: Option<Refusal>,
    template: Arc<Template>,
}

impl Caller {
    pub fn has_token(&self) -> bool {
        self.refusal.is_some()
    }

    /// Resolves once the server has begun to stop, or with an error once the token is refused. Endless streams close then.
    pub fn ended(&self) -> impl Future<Output = Option<Error>> + Send + use<> {
        let (template, refusal) = (self.template.clone(), self.refusal.clone());
        let refused = async move { refusal?.wait_for(Option::is_some).await.ok()?.clone() };
        async move {
            tokio::select! {
                () = template.stopping() => None,
                Some(error) = refused => Some(error),
            }
        }
    }

    /// Logs and counts the tells that the gateway has dropped since the last call.
    pub fn report_losses(&self) {
        let tells = self.cluster.take_abandoned_tells();
        if tells == 0 {
            return;
        }
        let principal = self.cluster.options().identity.principal();
        let (sender, serial) = principal.map(|it| (it.subject, hex::encode(&it.serial))).unwrap_or_default();
        let cause = self.refusal.as_ref().and_then(|refusal| Some(refusal.borrow().as_ref()?.message.clone()));
        tracing::warn!(
            tells,
            sender,
            serial,
            cause,
            "cannot resend tells that are not known to be durable: they may be lost, unless their node has stayed up"
        );
        self.template.abandoned_tells.inc_by(tells);
    }
}

/// The settings that all callers share.
pub struct Template {
    pub client: client::Options,
    pub type_version: SharedTypeVersion,
    pub files: PathBuf,
    /// Each running action of a console holds a read lock.
    pub actions: Arc<RwLock<()>>,
    pub abandoned_tells: Counter,
    pub stopping: watch::Receiver<bool>,
}

impl Template {
    /// Makes the first attempt to connect.
    pub async fn connect(
        self: &Arc<Self>,
        options: &client::Options,
        refusal: Option<Refusal>,
    ) -> Result<Caller, client::Error> {
        let named = |part: &str| client::Options {
            name: format!("ringhold {} ({part})", env!("CARGO_PKG_VERSION")),
            connect_deadline: PROBE_TIMEOUT,
            reconnect_limit: None,
            ..options.clone()
        };
        let cluster = Supervisor::start(named("http")).await?;
        Ok(Caller {
            cluster,
            console: Console::new(named("console"), self.files.clone(), self.actions.clone()),
            snapshots: Arc::default(),
            type_version: self.type_version.clone(),
            deadline: options.ask_deadline,
            refusal,
            template: self.clone(),
        })
    }

    /// Resolves once the server has begun to stop.
    pub async fn stopping(&self) {
        let _ = self.stopping.clone().wait_for(|stops| *stops).await;
    }
}
