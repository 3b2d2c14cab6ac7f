//! Imports actors into the running cluster, and deletes those that match a filter.
//!
//! | idea | file |
//! |---|---|
//! | batches of rows that arrive in pieces | `staging.rs` |
//! | the layout and validation of rows | `rows.rs` |
//! | dividing an edit among the nodes, until every shard has it | `spread.rs` |
//! | a node's part: its devices, one after the other | `devices.rs` |
//!
//! Imports and deletions are both called edits. [`crate::device::edit`] implements them on a device. An edit is
//! atomic on each device, and not across devices.

mod devices;
mod rows;
mod spread;
mod staging;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::former::advice;
use ringhold_actor::outbox::SHARDS;
use ringhold_actor::registry::ActorType;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::jobs::{Jobs, on};
use ringhold_cluster::state::ranges;
use ringhold_table::{Filter, state_hash};
use ringhold_wire::wire::{
    Code, EDITED_KEYS_MAX, EditFailure, EditOutcome, EditRequest, EditResponse, EditScope, EditStep, Failed,
    IMPORT_BATCH_BYTES_MAX, Response,
};
use tokio::time::Instant;

use crate::membership::shards::ShardSet;
use crate::messaging::Router;
use crate::migration::Migrator;
use rows::{RowBatch, RowLayout};
use staging::{BatchId, NotStaged, Origin, Staging};

/// About how many copies of a batch a node has while it imports it.
const BATCH_COPIES: u64 = 4;
/// The longest that unavailable shards are retried, whatever a client asks for.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Carries out edits. Clones share everything.
#[derive(Clone)]
pub(crate) struct Edits {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    jobs: Arc<dyn Jobs>,
    staging: Arc<Staging>,
    /// Locked while a device of this node is edited. Maps the index of each device to the end of its rest.
    turn: Arc<tokio::sync::Mutex<BTreeMap<u16, Instant>>>,
}

/// An edit that has been checked.
#[derive(Clone)]
enum Work {
    Delete(Option<Filter>),
    Import(Arc<RowBatch>),
}

impl Edits {
    pub fn new(router: Arc<Router>, migrator: Arc<Migrator>, jobs: Arc<dyn Jobs>) -> Edits {
        Edits { router, migrator, jobs, staging: Arc::default(), turn: Arc::default() }
    }

    /// Answers a client or another node. The request has the type id of the tenant's actors.
    pub async fn answer(&self, request: EditRequest) -> Response {
        match self.try_answer(request).await {
            Ok(response) => Response::Edit(response),
            Err(NotStaged::NotNow(why)) => Response::Edit(EditResponse::NotStaged(why)),
            Err(NotStaged::Refused(failed)) => Response::Failed(failed),
        }
    }

    async fn try_answer(&self, request: EditRequest) -> Result<EditResponse, NotStaged> {
        let (registry, type_id) = (&self.router.registry, request.type_id);
        let Some((actor, tenant)) = registry.get(type_id).zip(registry.tenant_of(type_id)) else {
            return Err(NotStaged::Refused(Failed::new(
                Code::NotFound,
                "the node has no such actor type: `ringhold actor types` lists them",
            )));
        };
        // The client then repeats the request, eventually at another node.
        let check_running = || if self.is_draining() { Err(NotStaged::NotNow(STOPPING.into())) } else { Ok(()) };
        check_running()?;
        let origin = match request.scope {
            EditScope::Cluster { .. } => Origin::Client,
            EditScope::Node { .. } => Origin::Node,
        };
        let id = |number| BatchId { origin, type_id, number };
        let work = match &request.step {
            EditStep::Stage { batch, batch_bytes, number, bytes } => {
                if *number == 0 {
                    self.begin_batch(id(*batch), tenant, *batch_bytes)?;
                }
                return self.staging.put(id(*batch), *number, bytes).map(|()| EditResponse::Staged);
            }
            EditStep::Check => {
                let Some(layout) = RowLayout::of(registry, &request) else { return Ok(other_layout(actor)) };
                // Half of the room, so that the batch still fits when it comes.
                return Ok(EditResponse::Checked { rows_max: layout.rows_in(self.batch_bytes_max(2)) as u64 });
            }
            EditStep::Import { batch, existing, has_timers, .. } => {
                let rows = self.staging.take(id(*batch))?;
                let Some(layout) = RowLayout::of(registry, &request) else { return Ok(other_layout(actor)) };
                let rows_max = layout.rows_in(IMPORT_BATCH_BYTES_MAX);
                Work::Import(Arc::new(
                    RowBatch::new(layout, rows, *existing, *has_timers, rows_max).map_err(NotStaged::invalid)?,
                ))
            }
            EditStep::Delete { .. } if request.state_hash != state_hash(&actor.schema.state) => {
                return Ok(other_layout(actor));
            }
            EditStep::Delete { filter } => {
                let filter = filter.as_deref().map(|text| Filter::parse(text, &actor.schema.state)).transpose();
                Work::Delete(filter.map_err(|why| NotStaged::invalid(why.to_string()))?)
            }
        };
        Ok(EditResponse::Ended(match &request.scope {
            EditScope::Node { shards } => self.on_devices(type_id, &work, &shard_set(shards)).await,
            EditScope::Cluster { limit_ms } => {
                let shards = self.shards_of(&work).await.map_err(NotStaged::invalid)?;
                let outcome =
                    self.spread(&request, &work, shards, Duration::from_millis(*limit_ms).min(RETRY_TIMEOUT)).await;
                if matches!(outcome.failure, Some(EditFailure::NotNow(_))) {
                    check_running()?;
                }
                outcome
            }
        }))
    }

    /// Returns how large a batch may be, to take one part in `parts` of the memory that the node has left.
    fn batch_bytes_max(&self, parts: u64) -> usize {
        let room = self.router.shedder.memory_left().map_or(u64::MAX, |left| left / BATCH_COPIES / parts);
        room.min(IMPORT_BATCH_BYTES_MAX as u64) as usize
    }

    fn begin_batch(&self, id: BatchId, tenant: Tenant, bytes: u64) -> Result<(), NotStaged> {
        if bytes <= IMPORT_BATCH_BYTES_MAX as u64 && bytes > self.batch_bytes_max(1) as u64 {
            return Err(NotStaged::NotNow(format!(
                "the node is too short of memory for {bytes} bytes of rows: give it more (`limits.memory_bytes`)"
            )));
        }
        self.migrator.run_with_node(self.staging.begin(id, tenant, bytes)?);
        Ok(())
    }

    /// Returns the shards that an edit may change.
    ///
    /// # Errors
    /// If a row cannot be imported.
    async fn shards_of(&self, work: &Work) -> Result<ShardSet, String> {
        let Work::Import(rows) = work.clone() else { return Ok((0..SHARDS).collect()) };
        on(&*self.jobs, move || rows.check()).await
    }
}

const STOPPING: &str = "the node is stopping";

fn other_layout(actor: &ActorType) -> EditResponse {
    EditResponse::OtherLayout { schema: Box::new(actor.schema.clone()), advice: advice(None, actor) }
}

fn shard_set(shards: &[Range<u32>]) -> ShardSet {
    shards.iter().flat_map(|range| range.start as usize..SHARDS.min(range.end as usize)).collect()
}

fn shard_ranges(shards: &ShardSet) -> Vec<Range<u32>> {
    ranges(shards.iter().map(|shard| shard as u32))
}

/// Returns the outcome of a part of an edit that has changed nothing.
fn failed(failure: EditFailure) -> EditOutcome {
    EditOutcome { failure: Some(failure), ..EditOutcome::default() }
}

/// Adds the outcome of a part of an edit to that of the whole. A refusal takes precedence over a failure that may pass.
fn merge(whole: &mut EditOutcome, part: EditOutcome) {
    whole.edited += part.edited;
    whole.keys.extend(part.keys);
    whole.keys.truncate(EDITED_KEYS_MAX);
    whole.shards = shard_ranges(&shard_set(&whole.shards).or(&shard_set(&part.shards)));
    if part.failure.is_some() && !is_refused(whole) {
        whole.failure = part.failure;
    }
}

fn is_refused(outcome: &EditOutcome) -> bool {
    matches!(outcome.failure, Some(EditFailure::Refused(_)))
}
