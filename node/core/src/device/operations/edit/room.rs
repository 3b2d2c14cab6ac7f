//! Checks whether a device has room for imported actors. A host that starts from a checkpoint enforces no quota, and
//! fails if the actors do not fit, so the check runs before they are written to a checkpoint.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::outbox::{Owners, shard_of};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::checkpoint::Stored;
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::Segment;
use ringhold_kernels::table;

/// How much of a ring kernel's memory for actors an import may fill. The rest is for actors that messages create.
const KERNEL_FILLED_PERCENT: u64 = 80;
/// The maximum size of one actor's entry in a CPU worker's index.
const INDEX_BYTES: u64 = 32;

/// The limits for the actors that an import may add to a device.
pub(crate) struct Allowance {
    /// The name of the tenant whose actors are imported.
    pub tenant: String,
    /// The device's part of that tenant's quota.
    pub actors_max: u64,
    pub bytes_max: u64,
    /// How much more memory the node may use before it sheds load; `None` if it has no limit.
    pub node_bytes: Option<u64>,
}

/// Counts the actors that a device would have after an import.
pub(super) struct Room {
    registry: Arc<Registry>,
    allowance: Allowance,
    imported: TypeId,
    tenant: Option<Tenant>,
    owners: Owners,
    /// How a ring kernel has divided its memory; `None` for a CPU device.
    kernel: Option<Plan>,
    /// Actors of all tenants, by worker and then by type.
    actors: Vec<Vec<u64>>,
    /// The size of their chunks in a ring kernel.
    chunk_bytes: u64,
    /// Timers, by worker.
    timers: Vec<u64>,
    /// The number of the tenant's actors, and their size.
    tenant_actors: u64,
    tenant_bytes: u64,
    /// How much the import adds to that size.
    added_bytes: i64,
    /// The last type id that was counted, its index, and whether it is the tenant's. Actors of one type come in long
    /// runs.
    last: Option<(TypeId, usize, bool)>,
}

impl Room {
    pub fn new(registry: Arc<Registry>, segment: &Segment, imported: TypeId, allowance: Allowance) -> Room {
        let (shape, types) = (segment.shape(), registry.types().len());
        let table_bytes = segment.kernel().table_bytes_max.load(Relaxed);
        Room {
            allowance,
            imported,
            tenant: registry.tenant_of(imported),
            owners: segment.owners(),
            kernel: (table_bytes > 0).then(|| Plan::with_table_bytes(table_bytes, &registry, shape)),
            actors: vec![vec![0; types]; shape.workers as usize],
            chunk_bytes: 0,
            timers: vec![0; shape.workers as usize],
            tenant_actors: 0,
            tenant_bytes: 0,
            added_bytes: 0,
            last: None,
            registry,
        }
    }

    /// Returns how many messages an edit may add to a checkpoint that has this many. A ring kernel has a fixed pool for them, and all
    /// may be for one worker.
    pub fn spare_messages(&self, stored: usize) -> usize {
        self.kernel.as_ref().map_or(usize::MAX, |plan| (plan.entries as usize / 2).saturating_sub(stored))
    }

    /// Counts an actor, unless its shard has left the device.
    pub fn count(&mut self, ActorId { key, type_id }: ActorId, state: Stored<'_>) {
        if self.last.is_none_or(|(last, ..)| last != type_id) {
            let is_tenants = self.registry.tenant_of(type_id) == self.tenant;
            let own = self.registry.plain(type_id);
            let index = self.registry.types().iter().position(|of| of.type_id == own);
            self.last = index.map(|index| (type_id, index, is_tenants));
        }
        let worker = self.actors.get_mut(usize::from(self.owners.of_shard(shard_of(key))));
        if let (Some(worker), Some((_, index, is_tenants))) = (worker, self.last) {
            worker[index] += 1;
            self.chunk_bytes += ring_kernel::chunk_bytes(&self.registry.types()[index], state.bytes().len());
            if is_tenants {
                self.tenant_actors += 1;
                self.tenant_bytes += self.actor_bytes(&self.registry.types()[index], state);
            }
        }
    }

    /// Counts an actor that the import creates.
    pub fn create(&mut self, key: Key, state: Stored<'_>) {
        let before = self.tenant_bytes;
        self.count(ActorId::new(self.imported, key), state);
        self.added_bytes += (self.tenant_bytes - before) as i64;
    }

    /// Gives the actor that was counted last another state.
    pub fn replace(&mut self, old: Stored<'_>, new: Stored<'_>) {
        let Some((_, index, _)) = self.last else { return };
        let [old, new] = [old, new].map(|state| self.actor_bytes(&self.registry.types()[index], state) as i64);
        self.tenant_bytes = self.tenant_bytes.saturating_add_signed(new - old);
        self.added_bytes += new - old;
        // In a ring kernel, only the chunks differ.
        self.chunk_bytes = self.chunk_bytes.saturating_add_signed(new - old);
    }

    pub fn count_timer(&mut self, sender: Key) {
        if let Some(timers) = self.timers.get_mut(usize::from(self.owners.of(sender))) {
            *timers += 1;
        }
    }

    /// Checks that all counted timers fit into a ring kernel.
    pub fn check_timers(&self) -> Result<(), String> {
        let fullest = self.timers.iter().copied().max().unwrap_or(0);
        match &self.kernel {
            Some(plan) if fullest * 100 > u64::from(plan.timers) * KERNEL_FILLED_PERCENT => Err(format!(
                "a worker would have {fullest} timers, and an import fills at most {KERNEL_FILLED_PERCENT} % of its {}: give the \
                 device more `memory_bytes`, add devices, or restore fewer actors",
                plan.timers
            )),
            _ => Ok(()),
        }
    }

    /// Checks that all counted actors fit, of which `created` are new.
    ///
    /// # Errors
    /// A description of the exceeded limit, with the remedy.
    pub fn check(&self, created: u64) -> Result<(), String> {
        if created == 0 && self.added_bytes <= 0 {
            return Ok(());
        }
        self.check_quota(created)?;
        match &self.kernel {
            Some(plan) => self.check_kernel(plan, created),
            None => self.check_node(created),
        }
    }

    fn actor_bytes(&self, of: &ActorType, state: Stored<'_>) -> u64 {
        let stored_bytes = state.bytes().len();
        match self.kernel {
            Some(_) => ring_kernel::slot_bytes(of) + ring_kernel::chunk_bytes(of, stored_bytes),
            None => table::actor_bytes(of, stored_bytes) as u64,
        }
    }

    fn check_quota(&self, created: u64) -> Result<(), String> {
        let Allowance { tenant, actors_max, bytes_max, .. } = &self.allowance;
        let Room { tenant_actors: actors, tenant_bytes: bytes, .. } = *self;
        let over = match (actors > *actors_max, bytes > *bytes_max) {
            (true, _) => format!("{actors} actors there, and its quota allows {actors_max}"),
            (false, true) => format!("{bytes} bytes of actors there, and its quota allows {bytes_max}"),
            (false, false) => return Ok(()),
        };
        Err(format!("with {}, tenant `{tenant}` would have {over}: raise the quota, or import fewer", added(created)))
    }

    /// Each worker has its own index, and allocates whole pages for each type.
    fn check_kernel(&self, plan: &Plan, created: u64) -> Result<(), String> {
        let pages_of =
            |(actors, of): (&u64, &ActorType)| actors.div_ceil(plan.page_bytes / ring_kernel::slot_bytes(of));
        let pages: u64 =
            self.actors.iter().flat_map(|worker| worker.iter().zip(self.registry.types())).map(pages_of).sum();
        let pages = pages + self.chunk_bytes.div_ceil(plan.page_bytes);
        let fullest: u64 = self.actors.iter().map(|worker| worker.iter().sum()).max().unwrap_or(0);
        let percent = (pages * 100 / u64::from(plan.pages)).max(fullest * 100 / plan.actors_per_worker());
        match percent <= KERNEL_FILLED_PERCENT {
            true => Ok(()),
            false => Err(format!(
                "with {created} new actors, its memory for actors would be {percent} % full, and an import fills at most \
                 {KERNEL_FILLED_PERCENT} %: give the device more (`memory_bytes`), add devices, or import fewer"
            )),
        }
    }

    fn check_node(&self, created: u64) -> Result<(), String> {
        let needed = (created * INDEX_BYTES).saturating_add_signed(self.added_bytes);
        match self.allowance.node_bytes {
            Some(left) if needed > left => Err(format!(
                "{} take {needed} bytes, and the node has {left} left before it sheds load: give it more \
                 memory (`limits.memory_bytes`), add nodes, or import fewer",
                added(created)
            )),
            _ => Ok(()),
        }
    }
}

/// Names the cause of an import's need for memory.
fn added(created: u64) -> String {
    if created == 0 { "the larger states".into() } else { format!("{created} new actors") }
}
