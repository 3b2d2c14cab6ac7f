//! Creates a node's devices and the tasks that run them, at startup and on failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_actor::message::{PLAIN_BYTES_MAX, slot_bytes_for};
use ringhold_actor::registry::{ActorType, Registry, TooLarge};
use ringhold_cluster::jobs::Jobs;
use ringhold_kernels::gpu::budget;
use ringhold_kernels::ring_kernel::{self, Plan, THREADS_MIN};
use ringhold_kernels::segment::{Framing, Shape};
use ringhold_storage::checkpoints::Checkpoints;
use ringhold_wire::network::{BoxFuture, Network};
use rustc_hash::FxHashSet;
use tokio::task::AbortHandle;

use crate::config::{Config, Device as DeviceConfig, DeviceKind};
use crate::device::checkpointer;
use crate::device::cuda::sharers;
use crate::device::dispatcher::Retention;
use crate::device::host::{Devices, Planned, workers};
use crate::device::ring_kernel::largest_output_bytes;
use crate::device::sharing::Sharing;
use crate::device::supervise::Backend;
use crate::device::supervisor::Limits;
use crate::device::{self, Device, LEAVE_TIMEOUT, Outlet, breaker};
use crate::membership::shards::Shards;
use crate::membership::{Cluster, Replicator};
use crate::node::Error;
use crate::runtime::critical::CriticalTasks;

/// The dependencies needed to create a device.
pub struct DeviceFactory {
    pub config: Config,
    /// The devices as the user configured them. `config` contains the planned devices.
    pub configured: Vec<DeviceConfig>,
    pub sharing: Sharing,
    pub makers: Arc<dyn Devices>,
    pub registry: Arc<Registry>,
    pub network: Arc<dyn Network>,
    pub by_type: ByType,
    /// `None` if the node makes no checkpoints.
    pub checkpoints: Option<Checkpoints>,
    pub jobs: Arc<dyn Jobs>,
    pub shards: Arc<Shards>,
    /// The node's cluster, which agrees on the replicas of checkpoints.
    pub cluster: Arc<Cluster>,
}

/// The configuration of individual actor types.
pub struct ByType {
    /// The types whose output is held back until a checkpoint covers it.
    pub committed: FxHashSet<TypeId>,
    /// How long a handler may take for one message.
    pub deadlines: BTreeMap<TypeId, Duration>,
    /// The types whose actors are shared by all tenants.
    pub shared: Arc<[TypeId]>,
}

/// Describes the device to create.
pub struct About {
    pub name: String,
    /// The name under which the device's checkpoints are stored.
    pub kept_as: String,
    /// The device's index on this node, and its cluster-wide number: see [`Device`].
    pub index: u16,
    pub number: u16,
}

/// A device that has been created but is not running yet.
pub struct NewDevice {
    pub device: Arc<Device>,
    /// Replicates the device's checkpoints. `None` on a node without checkpoints.
    copies: Option<Arc<Replicator>>,
    /// The backends that the device may run on, in order of preference.
    pub backends: Vec<Backend>,
}

/// Returns the timeout for a device's workers to start, counted from the last progress of their host.
pub fn start_timeout(kind: DeviceKind) -> Duration {
    Duration::from_secs(match kind {
        DeviceKind::Auto | DeviceKind::Cpu => 20,
        DeviceKind::Cuda | DeviceKind::Emulated => 180,
    })
}

impl DeviceFactory {
    /// Creates a device, which starts from its newest checkpoint.
    ///
    /// # Errors
    /// The device is not available, or its checkpoints cannot be read.
    pub fn make(&self, About { name, kept_as, index, number }: About, planned: &Planned) -> Result<NewDevice, Error> {
        let device = &planned.device;
        check_fits(&self.registry, device.kind)?;
        let keeps = match &self.checkpoints {
            Some(store) => Some(self.keeps(&kept_as, number, store)?),
            None => None,
        };
        // A device with a checkpoint may use a fallback, so that its actors stay available. A new device must run on
        // the configured backend.
        let falls_back = !planned.fallbacks.is_empty() && keeps.as_ref().is_some_and(|(_, kept)| kept.epoch > 0);
        if let Some(why) = planned.unusable.clone().filter(|_| !falls_back) {
            return Err(device::Error::Gpu { name, gpu: device.gpu, why }.into());
        }
        let names_its_gpu = |table: &DeviceConfig| table.kind == DeviceKind::Cuda && table.gpu == device.gpu;
        let is_tentative = device.kind == DeviceKind::Cuda
            && !planned.fallbacks.is_empty()
            && !self.configured.iter().any(names_its_gpu);
        // Leaving a GPU that has handled no message needs no checkpoint.
        let has_fallbacks = keeps.is_some() || is_tentative;
        if !has_fallbacks && !planned.fallbacks.is_empty() {
            tracing::warn!(device = name, "without checkpoints (checkpoints.enabled) the device has no fallback");
        }
        let fallbacks = planned.fallbacks.iter().filter(|_| has_fallbacks);
        let epoch = keeps.as_ref().map_or(0, |(_, kept)| kept.epoch);
        let mut backends = Vec::new();
        for backend in std::iter::once(device).chain(fallbacks) {
            let mut backend = self.backend(backend, &name, self.shape(backend, &kept_as, epoch)?)?;
            if self.sharing.is_asked_of(device) {
                backend.host.share_gpu();
            }
            backends.push(backend);
        }
        if keeps.is_none() || planned.fallbacks.is_empty() {
            backends.iter_mut().for_each(|backend| backend.shape.hands_over = 0);
        }
        // A GPU must be able to restore every message that its fallback has accepted, or to hand it over again.
        let least =
            backends.iter().map(|backend| backend.shape.accepted_bytes_max()).min().expect("there is a backend");
        for backend in &mut backends {
            backend.shape.long_bytes_max = least as u32;
        }
        backends[0].is_tentative = is_tentative;
        backends[0].unusable = planned.unusable.clone();
        let copies = keeps.as_ref().and_then(|(options, _)| options.copies.clone());
        let queues = &self.config.queues;
        let about = device::About {
            name,
            kept_as,
            index,
            number,
            flow: queues.into(),
            batches: device::Batches { messages: queues.batch_messages, delay: queues.batch_delay },
            keeps,
            shards: self.shards.clone(),
        };
        let device = Device::new(about, &backends[0], &self.registry, self.network.clone())?;
        Ok(NewDevice { device, copies, backends })
    }

    /// Returns a device's checkpoint options, and its retention settings with the epoch that it starts from.
    fn keeps(
        &self,
        device: &str,
        number: u16,
        store: &Checkpoints,
    ) -> Result<(checkpointer::Options, Retention), Error> {
        // The comparison of the replicas has verified the chain, so this reads only the checkpoints that it then fetched.
        // Restoring the dispatcher reads the others, and fails on later damage.
        let found = store.latest_again(device)?;
        // The next attempt compares the replicas again.
        if let Some(damage) = found.passed_over.first() {
            return Err(Error::Checkpoints(damage.clone().into()));
        }
        let checkpoints = &self.config.checkpoints;
        let is_committed = |of: &ActorType| self.by_type.committed.contains(&of.type_id);
        let (committed, fast) = (checkpoints.committed_interval, checkpoints.interval);
        let options = checkpointer::Options {
            store: store.clone(),
            jobs: self.jobs.clone(),
            interval: if self.registry.types().iter().any(is_committed) { committed } else { fast },
            fast_interval: (!self.registry.types().iter().all(is_committed)).then_some(fast),
            newest: found.newest.unwrap_or(0),
            copies: Some(Replicator::new(self.cluster.clone(), number, device, store.clone(), self.jobs.clone())),
        };
        let retention = Retention {
            retained_bytes_max: checkpoints.retained_bytes as usize,
            committed: self.by_type.committed.clone(),
            epoch: found.checkpoint.map_or(0, |manifest| manifest.epoch),
        };
        Ok((options, retention))
    }

    /// Returns the shape of a backend for a device that starts from this checkpoint. A ring kernel's slots also hold the unsent
    /// replies and events of a former version there, which may be larger than the present ones.
    fn shape(&self, backend: &DeviceConfig, kept_as: &str, epoch: u64) -> Result<Shape, Error> {
        let shape_for = |config| shape(config, &self.registry, backend.kind, workers(backend.workers));
        let usual = shape_for(&self.config);
        let Some(store) = self.checkpoints.as_ref().filter(|_| usual.is_ring_kernel()) else { return Ok(usual) };
        let needed = slot_bytes_for(largest_output_bytes(store, kept_as, epoch, &self.registry)?).unwrap_or(0);
        let mut config = self.config.clone();
        config.queues.slot_bytes = usual.slot_bytes.max(needed as u32);
        Ok(shape_for(&config))
    }

    fn backend(&self, backend: &DeviceConfig, name: &str, shape: Shape) -> Result<Backend, Error> {
        let workers = workers(backend.workers);
        let sharers = sharers(&self.config.devices, backend.gpu).max(1);
        let host = self.makers.host(backend, sharers, workers, &self.registry);
        let mut host = host.map_err(|e| device::Error::Bells(name.into(), e))?;
        if self.configured.iter().all(|device| device.memory_bytes != backend.memory_bytes) {
            host.allow_new_budget();
        }
        let can_be_killed = host.can_be_killed();
        let leave_timeout = if host.switches() { Duration::ZERO } else { LEAVE_TIMEOUT };
        let supervision = &self.config.supervision;
        Ok(Backend {
            name: match backend.kind {
                DeviceKind::Cuda => format!("cuda:{}", backend.gpu),
                kind => kind.word().into(),
            },
            kind: backend.kind,
            shape,
            host,
            limits: Limits {
                stalled_after: supervision.stalled_after,
                deadlines: self.by_type.deadlines.clone(),
                start_timeout: start_timeout(backend.kind),
                leave_timeout,
                can_be_killed,
                backoff_min: supervision.restart_backoff_min,
                backoff_max: supervision.restart_backoff_max,
            },
            unusable: None,
            is_tentative: false,
            shared_types: self.by_type.shared.clone(),
        })
    }

    /// Starts the tasks of a device, which run for as long as the node does.
    pub fn run(&self, NewDevice { device, backends, .. }: NewDevice, outlet: &Arc<dyn Outlet>, tasks: &CriticalTasks) {
        let supervision = &self.config.supervision;
        let breaker = breaker::Limits {
            failures: supervision.breaker_failures,
            window: supervision.breaker_window,
            retry_min: supervision.breaker_retry_min,
            retry_max: supervision.breaker_retry_max,
        };
        let name = device.name.clone();
        let spawn = |what, task: BoxFuture<'static, ()>| tasks.spawn(format!("{what} device `{name}`"), task);
        spawn("carries the messages of", Box::pin(device.clone().pump(outlet.clone())));
        spawn("makes the checkpoints of", Box::pin(device.clone().run_checkpoints(outlet.clone())));
        let failure = tasks.failure();
        spawn("keeps alive", Box::pin(device.supervise(backends, breaker, outlet.clone(), failure)));
    }
}

impl NewDevice {
    /// Replicates the device's checkpoints to other nodes for as long as the node runs.
    pub fn copy(&self, tasks: &CriticalTasks) -> Option<AbortHandle> {
        let copies = self.copies.clone()?;
        Some(tasks.spawn(format!("copies the checkpoints of device `{}`", self.device.name), copies.run()))
    }
}

/// Checks that a device can run all types.
pub(super) fn check_fits(registry: &Registry, kind: DeviceKind) -> Result<(), TooLarge> {
    match kind {
        DeviceKind::Auto | DeviceKind::Cpu => Ok(()),
        DeviceKind::Cuda | DeviceKind::Emulated => registry.check_slots(PLAIN_BYTES_MAX),
    }
}

/// Returns the layout of a device's shared memory segment, given its kind and its number of workers.
pub fn shape(config: &Config, registry: &Registry, kind: DeviceKind, workers: usize) -> Shape {
    let queues = &config.queues;
    let workers = workers as u32;
    let (ring_pairs, framing) = match kind {
        DeviceKind::Auto | DeviceKind::Cpu => (workers, Framing::Slots),
        DeviceKind::Cuda => (budget::ring_pairs(workers), Framing::Flits),
        DeviceKind::Emulated => (workers.min(EMULATED_RING_PAIRS_MAX), Framing::Flits),
    };
    let long_slot_bytes = registry.slot_bytes(queues.slot_bytes);
    let (slot_bytes, inbox_slots) = match framing {
        Framing::Slots => (queues.slot_bytes, queues.inbox_slots),
        Framing::Flits => {
            // Then the fewest values outgrow a slot, and every piece of an inspected state that the fallback makes fits.
            let largest = slot_bytes_for(PLAIN_BYTES_MAX).filter(|_| registry.grows());
            let slot_bytes = largest.map_or(long_slot_bytes, |bytes| bytes as u32);
            (slot_bytes, budget::inbox_slots(queues.inbox_slots, slot_bytes, queues.batch_messages))
        }
    };
    Shape {
        workers,
        ring_pairs,
        framing: framing as u32,
        types: registry.types().len() as u32,
        slot_bytes,
        hands_over: (framing == Framing::Flits && registry.grows()).into(),
        long_slot_bytes,
        ingress_slots: queues.ingress_slots,
        egress_slots: queues.egress_slots,
        inbox_slots,
        batch: queues.batch_messages,
        high_water_percent: queues.high_water_percent,
        low_water_percent: queues.low_water_percent,
        staging_bytes: STAGING_BYTES,
        ..Shape::default()
    }
}

/// Returns how much of a device's memory is available for actors; `None` if only the machine limits it.
pub fn actors_bytes(config: &Config, registry: &Registry, device: &DeviceConfig) -> Option<u64> {
    match device.kind {
        DeviceKind::Auto | DeviceKind::Cpu => None,
        DeviceKind::Cuda | DeviceKind::Emulated => {
            let shape = shape(config, registry, device.kind, workers(device.workers));
            let plan =
                Plan::divide(device.memory_bytes?, ring_kernel::threads(registry, THREADS_MIN), registry, &shape);
            Some(plan.table_bytes(shape.workers))
        }
    }
}

/// The maximum number of ring pairs of an emulated device.
const EMULATED_RING_PAIRS_MAX: u32 = 4;

/// The size of each staging ring of a ring pair.
const STAGING_BYTES: u32 = 1 << 20;
