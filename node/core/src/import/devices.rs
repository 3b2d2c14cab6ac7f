//! A node's part of an edit. One of its devices is edited at a time, and then rests, so that no client can keep devices paused.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::{EDIT_WORK_LIMIT, EditFailure, EditOutcome};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{Edits, STOPPING, Work, failed, is_refused, merge, shard_ranges, shard_set};
use crate::device::Device;
use crate::device::edit::{Allowance, Edit, EditAction, EditError};
use crate::membership::shards::ShardSet;
use crate::messaging::tenants::part;

/// A device rests this many times as long as an edit has paused it, up to [`REST_MAX`].
const REST_FACTOR: u32 = 3;
const REST_MAX: Duration = Duration::from_secs(60);
/// Snapshots, backups and moves wait for an edit, also for one that changes nothing. The next edit leaves them a gap of the same length, up to this.
const GAP_MAX: Duration = Duration::from_secs(2);
/// How long an edit waits for a move of the device's shards, or for a backup to begin.
const MOVES_TIMEOUT: Duration = Duration::from_secs(5);
/// How often an edit that waits for its device checks whether the node is stopping.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Edits {
    /// Carries out an edit in those of these shards that devices of this node own.
    pub(super) async fn on_devices(&self, type_id: TypeId, work: &Work, shards: &ShardSet) -> EditOutcome {
        let (until, mut whole) = (Instant::now() + EDIT_WORK_LIMIT, EditOutcome::default());
        let devices: Vec<Arc<Device>> = self.router.routes.present().cloned().collect();
        for device in devices {
            // A shard may move on to a later device once it is edited.
            let left = shards.without(&shard_set(&whole.shards));
            if self.owned(&device, &left).is_empty() {
                continue;
            }
            let part = timeout_at(until, self.in_turn(device.clone(), type_id, work.clone(), left)).await;
            let Ok(part) = part else {
                let why = format!("it has not finished within {} s, and may still finish", EDIT_WORK_LIMIT.as_secs());
                merge(&mut whole, failed(EditFailure::Refused(self.about(&device, why))));
                break;
            };
            merge(&mut whole, part.unwrap_or_else(failed));
            if is_refused(&whole) {
                break;
            }
        }
        whole
    }

    /// Waits for the device's turn, and edits it in a task that outlives the caller: a device must not stay paused.
    async fn in_turn(
        &self,
        device: Arc<Device>,
        type_id: TypeId,
        work: Work,
        shards: ShardSet,
    ) -> Result<EditOutcome, EditFailure> {
        if !device.checkpointing.is_on() {
            let why = "it makes no checkpoints, which are required to import or delete actors: set checkpoints.enabled";
            return Err(EditFailure::Refused(self.about(&device, why)));
        }
        let mut turn = self.turn.clone().lock_owned().await;
        if let Some(until) = turn.get(&device.index) {
            while Instant::now() < *until && !self.is_draining() {
                sleep_until((*until).min(Instant::now() + POLL_INTERVAL)).await;
            }
        }
        let (edits, (done, outcome)) = (self.clone(), oneshot::channel());
        self.migrator.run_with_node(async move {
            let (began, mut paused) = (Instant::now(), Duration::ZERO);
            let edited = edits.on_device(&device, type_id, work, &shards, &mut paused).await;
            turn.insert(device.index, Instant::now() + (paused * REST_FACTOR).min(REST_MAX));
            // A caller that has stopped waiting has dropped the receiver.
            let _ = done.send(edited);
            // The turn ends with this task.
            sleep(began.elapsed().min(GAP_MAX)).await;
        });
        outcome.await.unwrap_or_else(|_| Err(EditFailure::NotNow(STOPPING.into())))
    }

    async fn on_device(
        &self,
        device: &Device,
        type_id: TypeId,
        work: Work,
        shards: &ShardSet,
        paused: &mut Duration,
    ) -> Result<EditOutcome, EditFailure> {
        let not_now = |why: &dyn std::fmt::Display| EditFailure::NotNow(self.about(device, why));
        let refused = |why: String| EditFailure::Refused(self.about(device, why));
        // In the order in which a move takes them.
        let still = async { (self.migrator.moves.read().await, device.moves_alone().await) };
        let _still = timeout(MOVES_TIMEOUT, still).await.map_err(|_| not_now(&EditError::ShardsMove))?;
        let has_lease = || {
            let holds = self.router.cluster.lease().is_none_or(|lease| lease.holds());
            holds
                .then_some(())
                .ok_or_else(|| not_now(&"the node does not hold its lease, and another node may own its actors by now"))
        };
        has_lease()?;
        if self.is_draining() {
            return Err(not_now(&STOPPING));
        }
        let shards = self.owned(device, shards);
        let mut outcome = EditOutcome { shards: shard_ranges(&shards), ..EditOutcome::default() };
        let action = match work {
            Work::Delete(filter) => EditAction::Delete(filter),
            Work::Import(rows) => {
                let shards = shards.clone();
                match device.checkpointing.on_store(move |_, _| rows.actors_of(&shards)).await.map_err(refused)? {
                    actors if actors.is_empty() => return Ok(outcome),
                    actors => EditAction::Import(Box::new(actors)),
                }
            }
        };
        let edit = Arc::new(Edit { type_id, shards, action });
        let plan = match device.edit(edit, || self.allowance(device, type_id), &*self.router, paused).await {
            Ok(plan) => plan,
            Err(EditError::NoRoom(why) | EditError::KeyCollision(why)) => return Err(refused(why)),
            Err(why) => return Err(not_now(&why)),
        };
        (outcome.edited, outcome.keys) = (plan.edited, plan.some_keys().map(Into::into).collect());
        if plan.changes_nothing() {
            has_lease()?;
        } else {
            let (edited, paused_ms) = (plan.edited, paused.as_millis());
            let (created, replaced, deleted) = (edited.created, edited.replaced, edited.deleted);
            tracing::info!(device = device.name, created, replaced, deleted, paused_ms, "actors were edited");
        }
        Ok(outcome)
    }

    /// Whether the node is stopping. It then begins no edit, which would take the time of its last checkpoint.
    pub(super) fn is_draining(&self) -> bool {
        self.router.draining.load(SeqCst)
    }

    fn owned(&self, device: &Device, shards: &ShardSet) -> ShardSet {
        self.router.shards().owned_by(device.index).and(shards)
    }

    /// Returns a device's current limits for the actors of a type. A tenant that was removed has no quota left.
    fn allowance(&self, device: &Device, type_id: TypeId) -> Allowance {
        let node_bytes = self.router.shedder.memory_left();
        let number = self.router.registry.tenant_of(type_id).unwrap_or_default();
        if number == Tenant::DEFAULT {
            return Allowance { tenant: DEFAULT_TENANT.into(), actors_max: u64::MAX, bytes_max: u64::MAX, node_bytes };
        }
        let owned = self.router.shards().owned_by(device.index).len();
        match self.router.cluster.state().tenants().into_iter().find(|tenant| tenant.number == number.0) {
            Some(tenant) => Allowance {
                actors_max: part(tenant.quota.actors, owned),
                bytes_max: part(tenant.quota.memory_bytes, owned),
                tenant: tenant.name,
                node_bytes,
            },
            None => Allowance { tenant: number.0.to_string(), actors_max: 0, bytes_max: 0, node_bytes },
        }
    }

    fn about(&self, device: &Device, why: impl std::fmt::Display) -> String {
        format!("device `{}` of node `{}`: {why}", device.name, self.router.name.name)
    }
}
