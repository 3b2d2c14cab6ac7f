//! The HTTP gateway of a Ringhold cluster, with its web console. `ringhold http` runs it.
//!
//! The gateway is an ordinary client with one certificate, and anyone who reaches its socket acts with that certificate. It therefore
//! listens only on local addresses ([`Listen`]), and refuses requests from pages of other sites. Run it on a single-threaded runtime,
//! so that an ask is never handed from thread to thread.
//!
//! Read [`Gateway`] first. `routes.rs` lists the paths.

#![deny(missing_docs)]

mod actors;
mod batches;
mod body;
mod changes;
mod console;
mod error;
mod guard;
mod listen;
mod malformed;
mod openapi;
mod query;
mod routes;
mod server;
mod sse;
mod tables;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use ringhold_client::client;
use ringhold_client::client::admin::ActorType;
use ringhold_client::client::dynamic::{PROBE_TIMEOUT, Supervisor};

use console::Console;
pub use listen::Listen;
use listen::Listener;
use server::Server;

/// Returns the version number of an actor type's layout, if it is known.
pub type TypeVersion = Box<dyn Fn(&ActorType) -> Option<u32> + Send + Sync>;

/// The configuration of a [`Gateway`].
pub struct Options {
    /// The socket to serve.
    pub listen: Listen,
    /// The most open connections, including streams. Further ones are answered with 503.
    pub max_connections: u16,
    /// The directory for the backups and certificates that are created in the console.
    pub files: PathBuf,
    /// The cluster's addresses and the certificate. `ask_deadline` is the default timeout of a request.
    pub client: client::Options,
    /// Nodes do not report the versions of their types, so the program that embeds the gateway supplies them.
    pub type_version: TypeVersion,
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
    /// If the socket cannot be opened, or the cluster refuses the client permanently.
    pub async fn start(options: Options) -> Result<Gateway, client::Error> {
        let Options { listen, max_connections, files, client, type_version } = options;
        let named = |part: &str| client::Options {
            name: format!("ringhold {} ({part})", env!("CARGO_PKG_VERSION")),
            connect_deadline: PROBE_TIMEOUT,
            reconnect_limit: None,
            ..client.clone()
        };
        let listener = Listener::bind(&listen).await?;
        let (cluster, console) = (Supervisor::start(named("http")).await?, Console::new(named("console"), files));
        let server = Server::new(cluster, console, type_version, client.ask_deadline, max_connections);
        Ok(Gateway { server: Arc::new(server), listener })
    }

    /// Returns the socket's address, with the port that the system has chosen.
    pub fn address(&self) -> Listen {
        self.listener.address()
    }

    /// Accepts connections until the future is dropped.
    pub async fn serve(&self) -> Infallible {
        self.server.accept(&self.listener).await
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
