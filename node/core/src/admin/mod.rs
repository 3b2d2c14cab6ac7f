//! Answers operators' requests, and dispatches clients' requests for tables and imports.
//!
//! | idea | file |
//! |---|---|
//! | the health of the node and its devices | `status.rs` |
//! | the state of actors, the busiest actors, and stopping actors | `actors.rs` |
//! | dead letters | `letters.rs` |
//! | the consumers of events | `consumers.rs` |
//! | members, certificates, settings | `cluster.rs` |
//! | the health and the scrubs of all nodes | `disks.rs` |
//! | shard placement and migration | `placing.rs` |
//! | waiting until the cluster is idle | `settle.rs` |
//! | automatic rebalancing | `balancing.rs` |
//! | removing a node safely | `removal.rs` |
//! | removing a tenant | `tenant_removal.rs` |
//! | recent metrics, slow asks and traces of all nodes | `recent.rs` |
//! | the revisions of the source file; deploying one | `program.rs`, `deploy.rs` |
//! | the versions and schemas of actor types | `layouts.rs` |
//! | the audit log; the records of access tokens | `audit.rs`, `access_tokens.rs` |
//! | forwarding a request to another node | `peers.rs` |

pub(crate) mod access_tokens;
mod actors;
pub mod audit;
mod balancing;
mod cluster;
mod consumers;
pub(crate) mod deploy;
mod disks;
mod layouts;
mod letters;
mod peers;
mod placing;
mod program;
mod recent;
mod removal;
mod settle;
mod status;
mod tenant_removal;

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::ActorId;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::jobs::Jobs;
use ringhold_kernels::link::TypeFigures;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Code, Failed, Health, LetterRequest, Request, Response, table};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::import::Edits;
use crate::membership::Requests;
use crate::messaging::Router;
use crate::migration::Migrator;
use crate::query::Tables;
use crate::snapshot::Snapshots;
use crate::telemetry::health::{self, Pulse};
use crate::telemetry::recent::Recent;
use crate::telemetry::snapshot;
use actors::Actors;
pub use cluster::recorded_status;
pub(crate) use cluster::{control_failure, refusal};
use letters::Letters;
pub(crate) use program::answer as answer_about_program;

/// Answers operators' requests.
pub struct Admin {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    actors: Actors,
    edits: Edits,
    letters: Letters,
    pub(crate) snapshots: Snapshots,
    pub(crate) tables: Tables,
    pub(crate) recent: Arc<Recent>,
    pub(crate) token_recorder: Arc<access_tokens::TokenRecorder>,
    pulse: Arc<Pulse>,
    /// Notified when an operator asks the node to stop.
    pub drain_asked: Notify,
    started: Instant,
}

impl Admin {
    pub fn new(
        router: Arc<Router>,
        migrator: Arc<Migrator>,
        snapshots: Snapshots,
        pulse: Arc<Pulse>,
        jobs: Arc<dyn Jobs>,
    ) -> Admin {
        Admin {
            actors: Actors::new(router.clone()),
            edits: Edits::new(router.clone(), migrator.clone(), jobs.clone()),
            tables: Tables::new(router.clone(), migrator.clone(), jobs.clone(), snapshots.clone()),
            letters: Letters::new(router.clone(), jobs),
            recent: Arc::new(Recent::new(router.clone())),
            token_recorder: Arc::default(),
            snapshots,
            router,
            migrator,
            pulse,
            drain_asked: Notify::new(),
            started: Instant::now(),
        }
    }

    fn health(&self) -> Health {
        health::node::report(&self.router, &self.pulse).health
    }

    /// Asks another node of the cluster for its dead letters.
    async fn letters_of(&self, node: u32, request: LetterRequest) -> Response {
        let cluster = &self.router.cluster;
        if cluster.number() == node {
            return self.request(request.into()).await;
        }
        let mut response = cluster.ask_node(node, request.into()).await.unwrap_or_else(Response::Failed);
        if let (Response::DeadLetters(found), Some(member)) = (&mut response, cluster.state().nodes.get(&node)) {
            for letter in &mut found.letters {
                let Some(now) = self.router.registry.get(letter.to_type) else { continue };
                letters::adapt(letter, member.types.get(&now.schema.name).copied().unwrap_or(now.layout_hash), now);
            }
        }
        response
    }
}

impl Requests for Admin {
    fn tenant_counts(&self, tenant: Tenant) -> Vec<TypeFigures> {
        snapshot::tenant_counts(&self.router, tenant)
    }

    fn tenant_health(&self, tenant: Tenant) -> Option<Health> {
        Some(health::node::report_to(&self.router, &self.pulse, Some(tenant)).health)
    }

    fn record_token(&self, token: ringhold_wire::wire::admin::TokenRecord) -> BoxFuture<'_, ()> {
        Box::pin(self.token_recorder.record(token))
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            match request {
                Request::Status => Response::Status(Box::new(self.status())),
                Request::Health => Response::Health(self.health()),
                Request::Devices => Response::Devices(self.router.routes.present().map(|d| d.status()).collect()),
                Request::ActorTypes => Response::ActorTypes(snapshot::actor_types(&self.router)),
                Request::Inspect { type_id, key } => match self.actors.inspect(ActorId::new(type_id, key.into())).await
                {
                    Ok(state) => Response::Inspected(state),
                    Err(failed) => Response::Failed(failed),
                },
                Request::StopActor { type_id, key, frees } => {
                    match self.actors.stop_actor(ActorId::new(type_id, key.into()), frees).await {
                        Ok(stopped) => Response::StoppedActor(stopped),
                        Err(failed) => Response::Failed(failed),
                    }
                }
                Request::Busy(asked) => self.actors.busy(asked).await.map_or_else(Response::Failed, Response::Busy),
                // Unreachable for clients: the server rewrites `OfActor` to `Inspect` or `StopActor`, and answers the others.
                Request::OfActor { .. } | Request::Tenancy | Request::Audit { .. } => {
                    Response::Failed(Failed::new(Code::InvalidRequest, "only clients may send this request"))
                }
                Request::Settle { timeout_ms } => {
                    let settled = self.settle(Duration::from_millis(timeout_ms)).await;
                    let is_late = !settled.settled && timeout_ms > 0;
                    match is_late.then(|| self.router.explain_pause()).flatten() {
                        Some(why) => {
                            Response::Failed(Failed::new(Code::DeadlineExceeded, format!("cannot settle: {why}")))
                        }
                        None => Response::Settled(settled),
                    }
                }
                Request::Table(table::Request::Events(request)) => match self.about_events(request).await {
                    Ok(response) => Response::Table(table::Response::Events(response)),
                    Err(failed) => Response::Failed(failed),
                },
                Request::Table(request) => {
                    self.tables.request(request).await.map_or_else(Response::Failed, Response::Table)
                }
                Request::Edit(request) => self.edits.answer(request).await,
                Request::Recent(request) => Response::Recent(self.recent(request).await),
                Request::Latencies => Response::Latencies(self.latencies()),
                Request::TenantUse => Response::TenantUse(self.router.sessions.tenants().uses()),
                Request::LogLevel { level } => self.log_level(&level),
                Request::Retry { device } => self.retry(&device),
                Request::LeaveBackend { device } => self.leave_backend(&device),
                Request::DeadLetters { filter, limit } => {
                    self.letters.list(filter, limit).await.map_or_else(Response::Failed, Response::DeadLetters)
                }
                Request::RetryDeadLetters { filter, timeout_ms } => {
                    let retried = self.letters.retry(filter, Duration::from_millis(timeout_ms)).await;
                    retried.map_or_else(Response::Failed, Response::DeadLettersDone)
                }
                Request::DropDeadLetters { filter } => {
                    self.letters.remove(filter).await.map_or_else(Response::Failed, Response::DeadLettersDone)
                }
                Request::DeadLettersOf { node, request } => self.letters_of(node, request).await,
                Request::Failures(query) => Response::Failures(self.letters.failures(query).await),
                Request::Resend { letters, timeout_ms } => {
                    let resent = self.letters.resend(&letters, Duration::from_millis(timeout_ms)).await;
                    resent.map_or_else(Response::Failed, Response::Resent)
                }
                Request::Drain { .. } => {
                    self.drain_asked.notify_one();
                    Response::Draining
                }
                Request::Owners => Response::Owners(self.router.cluster.owners()),
                Request::Cluster(request) => match self.about_cluster(request).await {
                    Ok(response) => Response::Cluster(response),
                    Err(failed) => Response::Failed(failed),
                },
            }
        })
    }
}
