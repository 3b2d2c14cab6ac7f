//! The HTTP gateway of a Ringhold cluster, with its web console. `ringhold http` runs it.
//!
//! The gateway is an ordinary client. Without a login it has one certificate, with which every request acts, so it serves only its own
//! user. With a login, each request carries a token, and acts with the certificate in that token (`token.rs`). Run the gateway on
//! a single-threaded runtime, so that an ask is never handed from thread to thread.
//!
//! Read [`Gateway`] first. `routes.rs` lists the paths.

#![deny(missing_docs)]

mod accept;
mod actors;
mod batches;
mod bearer;
mod body;
mod caller;
mod callers;
mod changes;
mod console;
mod error;
mod events;
mod every;
mod https;
mod idempotency;
mod listen;
mod malformed;
mod metrics;
mod openapi;
mod peer;
mod query;
mod routes;
mod server;
mod site;
mod snapshots;
mod sse;
mod stall;
mod tables;
mod token;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringhold_client::client::admin::ActorType;
use ringhold_client::client::{self, Code, Failed};

pub use https::HttpsFiles;
pub use listen::Listen;
use listen::Listener;
use server::Server;
pub use site::{Origin, PublicUrl};

/// Returns the version number of an actor type's layout, if it is known.
pub type TypeVersion = Box<dyn Fn(&ActorType) -> Option<u32> + Send + Sync>;

/// The configuration of a [`Gateway`].
pub struct Options {
    /// The socket to serve.
    pub listen: Listen,
    /// Whether requests need a token. Without it, the gateway serves only its own user, on this machine.
    pub login: bool,
    /// The certificate with which the gateway serves TLS.
    pub https: Option<HttpsFiles>,
    /// The URL under which clients reach the gateway, if a proxy is in front of it.
    pub public_url: Option<PublicUrl>,
    /// The other origins whose pages may use the gateway.
    pub allowed_origins: Vec<Origin>,
    /// How long a connection stays open between requests.
    pub idle_timeout: Duration,
    /// The most open connections, including streams. Further ones are answered with 503, except for monitoring.
    pub max_connections: u16,
    /// The directory for the backups and certificates that are created in the console.
    pub files: PathBuf,
    /// The cluster's addresses and the certificate. `ask_deadline` is the default timeout of a request.
    pub client: client::Options,
    /// Nodes do not report the versions of their types, so the program that embeds the gateway supplies them.
    pub type_version: TypeVersion,
}

impl Options {
    fn is_exposed(&self) -> bool {
        matches!(self.listen, Listen::Tcp(address) if !address.ip().is_loopback())
    }

    /// Refuses a configuration that would open the cluster to other machines, or expose tokens by accident.
    fn check(&self) -> Result<(), String> {
        const NO_LOGIN: &str =
            "anyone who reaches it would act with the gateway's certificate. Add --login to require tokens";
        let listen = &self.listen;
        if self.is_exposed() && !self.login {
            return Err(format!("cannot listen at {listen}: it is not a loopback address, and {NO_LOGIN}"));
        }
        if let Some(url) = self.public_url.as_ref().filter(|url| !url.is_local() && !self.login) {
            return Err(format!("cannot serve {url}: {NO_LOGIN}"));
        }
        if self.is_exposed() && self.https.is_none() && self.public_url.is_none() {
            return Err(format!(
                "cannot listen at {listen}: tokens would travel unencrypted. Add --https-certificate and --https-key, \
                 or --public-url if a proxy encrypts the connections"
            ));
        }
        Ok(())
    }

    /// Describes a risk that the operator should know of.
    fn warning(&self) -> Option<String> {
        let url = self.public_url.as_ref().filter(|url| !url.is_https() && !url.is_local())?;
        Some(format!("tokens travel unencrypted to {url}: use HTTPS unless you trust the network"))
    }
}

/// A gateway that listens, and stays connected to its cluster.
pub struct Gateway {
    server: Arc<Server>,
    listener: Listener,
}

impl Gateway {
    /// Opens the socket, and makes the first attempt to connect. While the cluster is unavailable, requests are answered with 503.
    ///
    /// # Errors
    /// If the options are unsafe, the socket cannot be opened, or the cluster refuses the client permanently.
    pub async fn start(options: Options) -> Result<Gateway, client::Error> {
        options.check().map_err(|why| client::Error::Failed(Failed::new(Code::InvalidArgument, why)))?;
        let (listener, warning) = (Listener::bind(&options.listen).await?, options.warning());
        let server = Server::start(options).await?;
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        Ok(Gateway { server: Arc::new(server), listener })
    }

    /// Returns the socket's address, with the port that the system has chosen.
    pub fn address(&self) -> Listen {
        self.listener.address()
    }

    /// Returns the base URL: the public one, or else the socket's.
    pub fn url(&self) -> String {
        let site = &self.server.site;
        match (&site.public_url, self.address()) {
            (Some(url), _) => url.to_string(),
            (None, Listen::Tcp(address)) => format!("{}{address}", site.scheme()),
            (None, Listen::Unix(_)) => format!("{}localhost", site.scheme()),
        }
    }

    /// Accepts connections until the future is dropped.
    pub async fn serve(&self) -> Infallible {
        tokio::select! {
            never = self.server.accept(&self.listener) => never,
            never = self.server.callers.report_own_losses() => never,
        }
    }

    /// Closes the socket, waits for open requests and for the console's running actions, and disconnects.
    ///
    /// # Errors
    /// If tells may not have reached their nodes.
    pub async fn stop(self) -> Result<(), client::Error> {
        drop(self.listener);
        self.server.stop().await
    }
}
