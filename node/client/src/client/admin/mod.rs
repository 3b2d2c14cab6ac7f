//! Typed calls that inspect and change a cluster. The command line, the console and the Python package all use them.
//!
//! ```no_run
//! # use ringhold_client::client::{Client, Options};
//! # async fn f() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Options::for_operator("localhost:7420", "ringhold-data")?).await?;
//! let admin = client.admin();
//! for node in admin.nodes().await? {
//!     println!("{} owns {} shards", node.name, node.shards);
//! }
//! admin.drain("node-3").await?;
//! admin.rebalance(admin.plan().await?, |_, _| ()).await?;
//! admin.backup("backups/monday", |_, _| ()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Reading requires the role `observe`, and changing requires `operate`. A read is repeated if its connection is lost. A change is
//! not: after [`Error::ConnectionLost`] or [`Error::Timeout`], it may or may not have been made.

/// Sends a request, and extracts a value from the expected response.
macro_rules! call {
    ($admin:expr, $request:expr, $pattern:pat => $value:expr) => {
        match $admin.call($request).await? {
            $pattern => Ok::<_, $crate::client::Error>($value),
            other => Err($admin.client.unexpected(&other)),
        }
    };
}

/// Like `call!`, for a request about the cluster.
macro_rules! call_cluster {
    ($admin:expr, $request:expr, $pattern:pat => $value:expr) => {
        call!($admin, ringhold_wire::wire::Request::Cluster($request), ringhold_wire::wire::Response::Cluster($pattern) => $value)
    };
}

mod audit;
pub mod backup;
mod certificates;
mod cluster;
#[doc(hidden)]
pub mod deploy;
#[doc(hidden)]
pub mod health;
mod letters;
#[doc(hidden)]
pub mod nodes;
#[doc(hidden)]
pub mod program;
#[doc(hidden)]
pub mod report;
mod resilience;
mod shards;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::id::TypeId;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{ActorRequest, Request, Response, TypeVersions, admin, recent};
use tokio::time::Instant;

use super::{Client, Error};
pub use audit::IssuedCertificate;
pub use certificates::{Certificate, CertificateRequest, TokenRequest};
pub use cluster::{Drained, JoinToken, Tenants};
#[doc(hidden)]
pub use cluster::{check_settings, check_tenant_name, find_node};
#[doc(hidden)]
pub use letters::letter_number;
pub use letters::{DeadLetterList, LetterOutcome, ListedLetter, SilentNode};
pub use resilience::Resilience;
pub use ringhold_wire::numbers::{DeviceNumber, NodeNumber};
pub use ringhold_wire::tls::{AccessToken, Grant, Permission};
pub use ringhold_wire::wire::admin::{
    Balance, Device, Disks, Migrated, Node, NodePlan, NodeStatus, Owned, Quota, Revoked, Role, Setting,
    Status as ClusterStatus, Tenant,
};
pub use ringhold_wire::wire::plan::Move;
pub use ringhold_wire::wire::{
    ActorState, ActorType, Busy, BusyOfTenants, DeadLetter, DeadLetters, DeviceStatus, Health, Latencies, LetterFilter,
    NamedActor, Owners, Status, StoppedActor, Tenancy,
};
pub use shards::{MoveError, Rebalanced};

/// Administers the cluster through the node that a [`Client`] is connected to. It is cheap to clone.
#[derive(Clone)]
pub struct Admin {
    client: Client,
    timeout: Duration,
    /// The time that all further requests may take together. Clones share it.
    budget: Option<Arc<Mutex<Duration>>>,
}

impl Client {
    /// Returns the administration API. Each request waits for at most [`Options::ask_deadline`](super::Options::ask_deadline).
    pub fn admin(&self) -> Admin {
        Admin { client: self.clone(), timeout: self.shared().options.ask_deadline, budget: None }
    }
}

impl Admin {
    /// Returns a handle with another timeout for each request, and without a budget.
    #[must_use]
    pub fn within(&self, timeout: Duration) -> Admin {
        Admin { client: self.client.clone(), timeout, budget: None }
    }

    /// Returns a handle whose requests wait for at most `total` altogether. The time between requests does not count.
    #[must_use]
    pub fn with_budget(&self, total: Duration) -> Admin {
        Admin { budget: Some(Arc::new(Mutex::new(total))), ..self.clone() }
    }

    /// Returns the underlying client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the timeout of a request, whatever is left of the budget.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns how long the next request may wait.
    pub fn time_left(&self) -> Duration {
        self.budget.as_ref().map_or(self.timeout, |budget| self.timeout.min(*budget.lock()))
    }

    /// Returns the status of the connected node, with its devices and clients.
    pub async fn node_status(&self) -> Result<Status, Error> {
        call!(self, Request::Status, Response::Status(status) => *status)
    }

    /// Returns the health of the connected node.
    pub async fn health(&self) -> Result<Health, Error> {
        call!(self, Request::Health, Response::Health(health) => health)
    }

    /// Returns the devices of the connected node.
    pub async fn devices(&self) -> Result<Vec<DeviceStatus>, Error> {
        call!(self, Request::Devices, Response::Devices(devices) => devices)
    }

    /// Returns the latency histograms of the connected node.
    pub async fn latencies(&self) -> Result<Latencies, Error> {
        call!(self, Request::Latencies, Response::Latencies(latencies) => latencies)
    }

    /// Returns the addresses of all nodes, and the shards that each owns.
    pub async fn owners(&self) -> Result<Owners, Error> {
        call!(self, Request::Owners, Response::Owners(owners) => owners)
    }

    /// Returns the recent metrics, slow asks or traces of all nodes.
    pub async fn recent(&self, query: recent::Query) -> Result<recent::Response, Error> {
        call!(self, Request::Recent(query.into()), Response::Recent(recent) => recent)
    }

    /// Sets the log level of the connected node until it restarts. Returns the previous level.
    pub async fn set_log_level(&self, level: &str) -> Result<String, Error> {
        call!(self, Request::LogLevel { level: level.into() }, Response::LogLevel(before) => before)
    }

    /// Moves a device of the connected node to its fallback backend. Returns that backend's name.
    pub async fn fall_back(&self, device: &str) -> Result<String, Error> {
        call!(self, Request::LeaveBackend { device: device.into() }, Response::LeavingBackend(backend) => backend)
    }

    /// Retries the failed backends of a device of the connected node. Returns their names.
    pub async fn retry_device(&self, device: &str) -> Result<Vec<String>, Error> {
        call!(self, Request::Retry { device: device.into() }, Response::Retrying(backends) => backends)
    }

    /// Returns the actor types of the connected node, with their schemas and that node's counters.
    pub async fn actor_types(&self) -> Result<Vec<ActorType>, Error> {
        call!(self, Request::ActorTypes, Response::ActorTypes(types) => types)
    }

    /// Returns the version numbers of the connected node's actor types.
    pub(super) async fn type_versions(&self) -> Result<TypeVersions, Error> {
        call_cluster!(self, admin::Request::TypeVersions, admin::Response::TypeVersions(versions) => versions)
    }

    /// Counts the queued messages and timers for a type in the connected node's checkpoints.
    #[doc(hidden)]
    pub async fn stored_messages(&self, of: TypeId) -> Result<u64, Error> {
        call_cluster!(self, admin::Request::StoredMessages(of), admin::Response::StoredMessages(count) => count)
    }

    /// Returns the client's tenant, and the other tenants that it may name.
    pub async fn tenancy(&self) -> Result<Tenancy, Error> {
        call!(self, Request::Tenancy, Response::Tenancy(tenancy) => tenancy)
    }

    /// Returns the state of an actor, without sending it a message.
    pub async fn inspect(&self, actor: NamedActor) -> Result<ActorState, Error> {
        call!(self, Request::OfActor { actor, request: ActorRequest::Inspect }, Response::Inspected(state) => state)
    }

    /// Stops an actor: its timers and messages to itself become dead letters. `delete` also deletes its state.
    pub async fn stop_actor(&self, actor: NamedActor, delete: bool) -> Result<StoppedActor, Error> {
        let request = Request::OfActor { actor, request: ActorRequest::StopActor { frees: delete } };
        call!(self, request, Response::StoppedActor(stopped) => stopped)
    }

    /// Returns the actors that currently handle the most messages.
    pub async fn busy_actors(&self, which: Busy) -> Result<BusyOfTenants, Error> {
        call!(self, Request::Busy(which), Response::Busy(busy) => busy)
    }

    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            let budget = self.budget.as_ref().map(|budget| (budget, *budget.lock()));
            let (limit, began) = (self.time_left(), Instant::now());
            let send = |left| self.client.request(request.clone(), left);
            let is_read = request.rule().needs == Permission::Observe;
            let response = if is_read { super::retry(limit, |_| false, send).await } else { send(limit).await };
            if let Some((budget, before)) = budget {
                // Concurrent requests are not charged twice for the same time.
                let mut left = budget.lock();
                *left = before.saturating_sub(began.elapsed()).min(*left);
            }
            response.map_err(|error| match error {
                Error::Timeout { doing, .. } => Error::Timeout { doing, waited: self.timeout },
                error => error,
            })
        })
    }
}
