//! A node: its devices, the router between them, and the server in front of them.
//!
//! | topic | file |
//! |---|---|
//! | the node's environment and storage | `environment.rs` |
//! | opening the data directory, which may be damaged | `data_directory.rs` |
//! | startup | `start.rs` |
//! | checking the actor types | `types.rs` |
//! | joining the cluster | `join.rs` |
//! | finding the source file of a node that starts without one | `program.rs` |
//! | keeping the same devices when GPUs are added or removed | `returning_devices.rs` |
//! | creating devices and their tasks | `factory.rs` |
//! | devices that fail over to the running node | `adopt.rs` |
//! | support for scheduled backups | `backups.rs` |
//! | requests from other nodes | `inlet.rs` |
//! | checking a configuration before startup | `preflight.rs` |
//! | switching to a deployed revision | `deploy/` |
//! | graceful shutdown | `drain.rs` |
//! | stepping down when the node cannot do its work | `unfit.rs` |

pub mod adopt;
#[doc(hidden)]
pub mod backups;
mod data_directory;
#[doc(hidden)]
pub mod deploy;
mod drain;
mod environment;
mod factory;
mod inlet;
mod join;
#[doc(hidden)]
pub mod preflight;
mod program;
mod returning_devices;
mod start;
pub mod telemetry;
mod types;
mod unfit;

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::registry;
use ringhold_cluster::control::Dismissed;
use ringhold_storage::blocks;
use ringhold_storage::checkpoints;
use ringhold_storage::dead_letters;
use ringhold_storage::folder;
use ringhold_storage::raft_log;
use ringhold_wire::tls;
use ringhold_wire::transport;

use crate::admin::Admin;
use crate::device::{self, table::TableFull};
use crate::membership::shards::ShardSet;
use crate::membership::{self, ClockDiffers, Cluster, Inlet};
use crate::messaging::Router;
use crate::migration::{self, Migrator, Moved};
use crate::runtime::critical::CriticalTasks;
use crate::server::Server;
use crate::telemetry::health::report::Reporter;

#[doc(hidden)]
pub use environment::OpenStores;
pub use environment::{Environment, Storage, found};
#[doc(hidden)]
pub use program::{find_deployed, find_program};
#[doc(hidden)]
pub use start::reporter;
pub use unfit::Unfit;

/// Why a node did not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Folder(#[from] folder::Error),
    #[error(transparent)]
    DeadLetters(#[from] dead_letters::Error),
    #[error(transparent)]
    Checkpoints(#[from] checkpoints::Error),
    #[error(transparent)]
    Blocks(#[from] blocks::Error),
    #[error(transparent)]
    Control(#[from] raft_log::Error),
    #[error(transparent)]
    Cluster(#[from] membership::Error),
    #[error(
        "the data directory has checkpoints of device `{0}`, but no device has that name, so its actors would be \
         missing. Start with the same devices as before: a [[devices]] table takes the `name` of its checkpoints. Or \
         run `ringhold storage export`, and use another directory"
    )]
    LeftOut(String),
    #[error("{}, and this binary has no such actor type: it has {known}", unknown.join(", "))]
    NoSuchType { unknown: Vec<String>, known: String },
    #[error(
        "the node has to join a cluster, but has no certificate of its authority: give it a token (`ringhold cluster \
         token` at one of the cluster's nodes, then `--token`), or certificates of that authority (`tls` in its \
         configuration). If it was a member, its data directory is missing: check `node.data_dir` and whether the \
         disk is mounted. If the data is lost, the node comes back as a new one: remove the old one first (`ringhold \
         node remove NAME` at another node)"
    )]
    NoCertificates,
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Transport(#[from] transport::Error),
    #[error(transparent)]
    Device(#[from] device::Error),
    #[error("no actor type is registered: register at least one before the node starts")]
    NoActorTypes,
    #[error(transparent)]
    TooLarge(#[from] registry::TooLarge),
    #[error(
        "actor type `{0}` needs {1} threads per actor, but actors.threads_per_actor allows {2}: raise the limit, or \
         lower the number in the type's attribute"
    )]
    TooManyThreads(String, u32, u32),
    #[error("the devices were not all up after {0} s; the log says what each waited for")]
    NotUp(u64),
    /// The node was dismissed while it started.
    #[error(transparent)]
    Dismissed(#[from] Dismissed),
    #[error(transparent)]
    TableFull(#[from] TableFull),
    #[error("device `{0}` has failed permanently: {1}")]
    GivenUp(String, String),
    #[error("cannot serve health at {listen} ({source}): choose another address for health.listen, or leave it out")]
    Health { listen: std::net::SocketAddr, source: std::io::Error },
    #[error(
        "when the node started, {0}. The clocks agree now: start it again, so that its timestamps begin from the \
         right time"
    )]
    Clock(#[from] ClockDiffers),
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Returns whether the cluster has permanently rejected the node, so that no later start can succeed either.
    #[doc(hidden)]
    pub fn is_final(&self) -> bool {
        use membership::Error::{Duplicate, Removed, Unwanted};
        matches!(
            self,
            Error::Dismissed(Dismissed::Removed | Dismissed::Replaced | Dismissed::Fenced(_))
                | Error::Cluster(Removed { .. } | Unwanted { .. } | Duplicate { .. })
        )
    }
}

/// A running node. Dropping it aborts its tasks and kills its device hosts, so call [`Node::drain`] first.
pub struct Node {
    server: Server,
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    admin: Arc<Admin>,
    /// Keeps the inlet alive, because the connections of other nodes hold only weak references to it.
    _inlet: Arc<dyn Inlet>,
    tasks: Arc<CriticalTasks>,
    /// Reports the node's health, over HTTP if configured.
    reporter: Reporter,
    /// The cluster that the node belongs to.
    cluster: Arc<Cluster>,
    /// Exports telemetry for as long as the node lives.
    _telemetry: Option<telemetry::Exporter>,
    storage: Storage,
    drain_timeout: Duration,
    /// Takes part in deploys, unless the node is embedded in a program.
    preparer: Option<Arc<deploy::Preparer>>,
    _control: ControlGuard,
}

/// Stops the control plane when dropped. A pending request may keep the [`Cluster`] alive, but Raft must not vote or write
/// the log beside the node's next start.
struct ControlGuard(Arc<Cluster>);

impl Drop for ControlGuard {
    fn drop(&mut self) {
        self.0.end_control();
    }
}

/// The result of a node's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drained {
    /// Whether all asks were answered, and all other admitted messages were handled or are in the last checkpoint.
    pub complete: bool,
    pub unanswered: u64,
    pub took: Duration,
}

impl Node {
    /// Returns the address for clients.
    pub fn address(&self) -> std::net::SocketAddr {
        self.server.address()
    }

    /// Returns the address of the HTTP health endpoint.
    pub fn health_address(&self) -> Option<std::net::SocketAddr> {
        self.reporter.address()
    }

    /// Checks whether the node serves clients, as the `/serving` endpoint does.
    ///
    /// # Errors
    /// The reasons why the node does not serve clients.
    pub fn serves(&self) -> Result<(), String> {
        let serving = self.reporter.reports().report().serving;
        if serving.ok { Ok(()) } else { Err(serving.reasons.join("; ")) }
    }

    pub fn id(&self) -> &str {
        &self.storage.node_id
    }

    /// Returns a handle with which the caller chooses the thread that closes the node's stores.
    #[doc(hidden)]
    pub fn open_stores(&self) -> OpenStores {
        OpenStores::of(&self.storage)
    }

    /// Returns the number of snapshots for tables that the node keeps.
    #[doc(hidden)]
    pub fn open_snapshots(&self) -> usize {
        self.admin.snapshots.pins.count()
    }

    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// Returns the node's actor types.
    #[doc(hidden)]
    pub fn registry(&self) -> &Arc<registry::Registry> {
        &self.router.registry
    }

    pub fn migrator(&self) -> &Arc<Migrator> {
        &self.migrator
    }

    /// Returns the node's cluster, which every node has.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        Some(&self.cluster)
    }

    /// Moves shards to the device named `to`. All shards must have the same owner: see [`Migrator::migrate`].
    ///
    /// # Errors
    /// On any error, the shards stay where they were.
    pub async fn migrate(&self, shards: ShardSet, to: &str) -> Result<Moved, migration::Error> {
        self.migrator.migrate(shards, to).await
    }

    /// Resolves when a client asks the node to stop.
    pub async fn drain_asked(&self) {
        self.admin.drain_asked.notified().await;
    }

    /// Resolves with the reason once the node cannot continue. Either a critical task has panicked, or a handler is
    /// stuck on a device with `host = "in-process"`, whose threads cannot be killed.
    ///
    /// Drop the node then, and start a new one, which resumes from the last checkpoints. A stuck thread exits only with
    /// the process.
    pub async fn failed(&self) -> String {
        self.tasks.failed().await
    }

    /// Resolves once the cluster has removed the node, or has declared it dead because it was unresponsive for longer
    /// than its lease. Its devices may now run on other nodes.
    ///
    /// Drop the node then, because its work no longer has any effect. If it was declared dead, start a new node, which
    /// gets new devices.
    pub async fn dismissed(&self) -> Dismissed {
        self.cluster.dismissed().await
    }
}
