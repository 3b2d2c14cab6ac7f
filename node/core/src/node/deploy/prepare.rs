//! Answers the coordinator of a deploy: compiles and checks a revision while the old one serves, and reports the node's progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ringhold_actor::registry::{Registry, SourceText};
use ringhold_actor::schema::Type;
use ringhold_actor::schema::lineage::{Edits, Lineage};
use ringhold_cluster::jobs::{Jobs, on};
use ringhold_cluster::state::{NewRevision, Retraction, State, pack_lineage, unpack_lineage};
use ringhold_storage::checkpoints::{self, Checkpoints, replica_name};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::program::{NodeProgress, RevisionSource, Unconverted};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep};

use super::growth::{self, Running, Sample};
use super::phase::Phase;
use super::{Deployer, misfits};
use crate::admin::deploy::{losses, stored_plan};
use crate::config::Config;
use crate::device::Device;
use crate::device::cuda::sharers;
use crate::device::host::{Devices, Kernel, Planned, workers};
use crate::device::sharing::Sharing;
use crate::membership::Cluster;
use crate::membership::deploy::{Checked, DeployRequest, DeployResponse, Misfits, Participant};
use crate::messaging::{Router, SETTLE_INTERVAL};
use crate::node::join::node_types;
use crate::node::types::{by_type, check_actor_types, check_device_types};
use crate::node::{Storage, factory};
use crate::runtime::memory;
use crate::telemetry::snapshot::actor_types;

/// How long the check of stored types waits for new checkpoints.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(5);
/// After this many restarts of a device's host, the coordinator is told that the revision does not start.
const FAILED_STARTS_MAX: u32 = 3;

/// One start's part in deploys.
pub(in crate::node) struct Preparer {
    pub(super) deployer: Arc<Deployer>,
    cluster: Arc<Cluster>,
    config: Config,
    store: Option<Checkpoints>,
    jobs: Arc<dyn Jobs>,
    pub(super) planned: Vec<Planned>,
    sharing: Sharing,
    makers: Arc<dyn Devices>,
    router: OnceLock<Weak<Router>>,
}

impl Preparer {
    /// Lets a cluster member take part in deploys, for as long as the result lives.
    pub fn new(
        deployer: Arc<Deployer>,
        cluster: &Arc<Cluster>,
        config: &Config,
        storage: &Storage,
        (planned, sharing, makers): (Vec<Planned>, Sharing, Arc<dyn Devices>),
    ) -> Arc<Preparer> {
        let preparer = Arc::new(Preparer {
            deployer,
            cluster: cluster.clone(),
            config: config.clone(),
            store: storage.checkpoints.clone(),
            jobs: storage.jobs.clone(),
            planned,
            sharing,
            makers,
            router: OnceLock::new(),
        });
        cluster.take_part_in_deploys(Arc::downgrade(&preparer) as Weak<dyn Participant>);
        preparer
    }

    /// Call it once the node has created its devices.
    pub fn set_router(&self, router: &Arc<Router>) {
        let _ = self.router.set(Arc::downgrade(router));
    }

    fn router(&self) -> Option<Arc<Router>> {
        self.router.get()?.upgrade()
    }

    fn store(&self) -> Result<&Checkpoints, Failed> {
        let text = "it makes no checkpoints, so the switch would lose its actors: set `checkpoints.enabled`";
        self.store.as_ref().ok_or_else(|| Failed::new(Code::NoCheckpoints, text))
    }

    async fn plan(&self, mut source: SourceText, edits: &Edits) -> Result<DeployResponse, Failed> {
        let running = self.deployer.memory.lock().loaded.registry.clone();
        let deployed = std::mem::take(&mut source.lineage);
        // A node keeps its lineage after `deploy=off`.
        let own = running.source_text().map(|source| &source.lineage);
        let before = match [Some(&deployed), own].into_iter().flatten().find(|packed| !packed.is_empty()) {
            Some(packed) => unpack_lineage(packed)?,
            None => Lineage::declared(running.source_types()),
        };
        let next = self.deployer.load(source.clone(), false).await?.registry;
        let replaced = self.cluster.state().current_source().map(|source| source.text).unwrap_or_default();
        let planned = before.next(next.source_types(), &replaced, &source.text, edits);
        let (lineage, changes) = planned.map_err(|why| Failed::new(Code::InvalidArgument, why.to_string()))?;
        Ok(DeployResponse::Planned { lineage: pack_lineage(lineage)?, changes })
    }

    async fn compile(&self, source: SourceText) -> Result<DeployResponse, Failed> {
        self.store()?;
        let loaded = self.deployer.load(source, false).await?;
        let config = loaded.configure(&self.config);
        let registry = loaded.registry;
        let checked = check_actor_types(&config, &registry).and_then(|()| by_type(&config, &registry));
        checked.map_err(|why| Failed::new(Code::Conflict, why.to_string()))?;
        self.compile_kernels(&config, &registry).await?;
        Ok(DeployResponse::Compiled)
    }

    async fn check(&self, source: SourceText, author: String) -> Result<DeployResponse, Failed> {
        let loaded = self.deployer.load(source, true).await?;
        let config = loaded.configure(&self.config);
        let registry = loaded.registry;
        if let Some(router) = self.router().filter(|router| may_lose_actors(&router.registry, &registry)) {
            await_checkpoints(&router).await;
        }
        let (mut unloadable, misfits, samples) = self.check_checkpoints(self.store()?, &registry).await?;
        let mut actors = BTreeMap::new();
        let running = self.router().map(|router| actor_types(&router)).unwrap_or_default();
        if let Some(router) = self.router() {
            let limit_bytes = config.limits.memory_bytes.unwrap_or_else(memory::total_bytes);
            let is_ring_kernel =
                |device: &Arc<Device>| device.dispatcher.lock().link().segment().shape().is_ring_kernel();
            let is_unpacked = router.routes.present().any(is_ring_kernel);
            growth::check(&Running { types: &running, is_unpacked }, &registry, &samples, limit_bytes)?;
        }
        for of in running.into_iter().filter(|of| of.actors > 0) {
            // A device may not have made a checkpoint in its present layouts yet.
            if !loads_states(&registry, &of.schema.name, of.layout_hash) {
                unloadable.insert(of.schema.name.clone());
            }
            actors.insert(of.schema.name, of.actors);
        }
        let revision = NewRevision::of(&registry, author, self.cluster.options.network.wall_us());
        let revision = revision.expect("a loaded registry has its text");
        let types = node_types(&config, &registry);
        Ok(DeployResponse::Checked(Box::new(Checked { revision, types, actors, unloadable, misfits })))
    }

    /// Checks the node's last checkpoints of a switch, which may have actors that were written after [`Preparer::check`]. If the
    /// deployed revision cannot load one, returns the command that makes all nodes start the running text again.
    pub(super) async fn check_again(&self, wanted: RevisionSource, state: &State) -> Option<Retraction> {
        let (revision, running) = (wanted.revision.number, self.deployer.memory.lock().loaded.clone());
        let next = self.deployer.load(wanted.into(), true).await.ok()?.registry;
        if !may_lose_actors(&running.registry, &next) {
            return None;
        }
        let (unloadable, misfits, _) = self.check_checkpoints(self.store.as_ref()?, &next).await.ok()?;
        let deployment = state.deployment()?;
        let refusal = losses::refuse(&unloadable, &misfits, &stored_plan(deployment)).err()?.text;
        let author = state.revision(revision)?.author;
        let previous = NewRevision::of(&running.registry, author, self.cluster.options.network.wall_us())?;
        let types = node_types(&running.configure(&self.config), &running.registry);
        Some(Retraction { node: self.cluster.number(), revision, previous, types, refusal })
    }

    /// Fills the kernel cache, so that the devices need not compile during the pause.
    async fn compile_kernels(&self, config: &Config, registry: &Arc<Registry>) -> Result<(), Failed> {
        for (index, Planned { device, unusable, .. }) in self.planned.iter().enumerate() {
            factory::check_fits(registry, device.kind).map_err(|why| Failed::new(Code::Conflict, why.to_string()))?;
            let kernel = Kernel {
                device,
                sharers: sharers(&config.devices, device.gpu).max(1),
                shares_gpu: self.sharing.is_asked_of(device),
                shape: factory::shape(config, registry, device.kind, workers(device.workers)),
                registry,
            };
            if unusable.is_none()
                && let Err(why) = self.makers.compile(kernel).await
            {
                let name = config.device_name(index);
                return Err(Failed::new(
                    Code::InvalidSource,
                    format!("cannot compile the kernel of device `{name}`: {why}"),
                ));
            }
        }
        Ok(())
    }

    /// Returns the types whose actors in the checkpoints of the node's devices cannot be loaded because of their layouts, and the
    /// actors that cannot because of their values.
    async fn check_checkpoints(
        &self,
        store: &Checkpoints,
        registry: &Arc<Registry>,
    ) -> Result<(BTreeSet<String>, BTreeMap<String, Misfits>, BTreeMap<String, Sample>), Failed> {
        let state = self.cluster.state();
        let devices = state.devices_of(self.cluster.number());
        let devices: Vec<String> = devices
            .map(|(number, device)| if device.adopted { replica_name(number) } else { device.about.name.clone() })
            .collect();
        let (store, registry) = (store.clone(), registry.clone());
        let check = move || {
            let (mut names, mut found, mut samples) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
            for device in &devices {
                match check_device_types(&store, device, &registry) {
                    Ok(()) => {}
                    Err(checkpoints::Error::Types { mismatches, .. }) => {
                        names.extend(mismatches.into_iter().map(|of| of.name))
                    }
                    Err(why) => return Err(why),
                }
                misfits::find(&store, device, &registry, &state, &mut found)?;
                growth::sample(&store, device, &registry, &mut samples)?;
            }
            Ok((names, found, samples))
        };
        // A newer checkpoint may have replaced one meanwhile.
        on(&*self.jobs, check).await.map_err(|why| Failed::new(Code::Unavailable, why.to_string()))
    }

    /// Lists the pending messages that the node's devices could not convert.
    fn unconverted(&self, router: &Router) -> Vec<Unconverted> {
        let state = self.cluster.state();
        let named = |((layout_hash, tag), counts): (&(u64, u32), &Unconverted)| {
            let schema = state.schema(*layout_hash).or_else(|| self.store.as_ref()?.schema(*layout_hash));
            let message = schema.as_ref().and_then(|schema| match &schema.message {
                Type::Enum(message) => Some(message.variants.get(*tag as usize)?.name.clone()),
                _ => None,
            });
            let type_name = schema.map_or_else(|| format!("layout {layout_hash:016x}"), |schema| schema.name);
            Unconverted { type_name, message, ..counts.clone() }
        };
        router.devices().iter().flat_map(|device| &device.unconverted).map(named).collect()
    }

    fn progress(&self, id: &str) -> NodeProgress {
        let (failure, up_after, is_stop_incomplete, has_text) = {
            let mut memory = self.deployer.memory.lock();
            let up_after = if let Phase::Up { pause } = memory.phase { Some(pause) } else { None };
            (memory.phase.failure(), up_after, memory.is_stop_incomplete, memory.loaded.id() == id)
        };
        if let Some(failure) = failure.filter(|failure| failure.id == id) {
            return NodeProgress::Failed(failure.why);
        }
        let starting = || NodeProgress::Waits("it is starting".into());
        let Some(router) = self.router().filter(|_| has_text) else { return starting() };
        let Some(pause) = up_after else { return obstacle(&router).unwrap_or_else(starting) };
        let runs = |number| router.routes.place_of(number).is_some_and(|place| router.devices()[place].is_running());
        let state = self.cluster.state();
        let Some((number, device)) = state.devices_of(self.cluster.number()).find(|(number, _)| !runs(*number)) else {
            let pause_ms = pause.map(|pause| pause.as_millis() as u64);
            return NodeProgress::Runs { pause_ms, is_stop_incomplete, unconverted: self.unconverted(&router) };
        };
        NodeProgress::Waits(match self.cluster.waiting_devices.lock().get(&number) {
            Some(why) => format!("it waits for {why}"),
            None => format!("its device `{}` does not run", device.about.name),
        })
    }
}

impl Participant for Preparer {
    fn answer(&self, request: DeployRequest) -> BoxFuture<'_, Result<DeployResponse, Failed>> {
        Box::pin(async move {
            match request {
                DeployRequest::Plan { source, edits } => self.plan(source, &edits).await,
                DeployRequest::Compile(source) => self.compile(source).await,
                DeployRequest::Check { source, author } => self.check(source, author).await,
                DeployRequest::Progress { id } => Ok(DeployResponse::Progress(self.progress(&id))),
            }
        })
    }
}

fn loads_states(registry: &Registry, name: &str, layout_hash: u64) -> bool {
    registry.by_name(name).is_some_and(|of| of.loads_states(layout_hash))
}

/// Returns why a device of a starting node is down, once its host has exited.
fn obstacle(router: &Router) -> Option<NodeProgress> {
    let down = router.routes.present().filter(|device| !device.is_running()).map(|device| device.status());
    let status = down.filter(|status| status.restarts > 0).max_by_key(|status| status.restarts)?;
    let why = format!("its device `{}` does not start: {}", status.name, status.detail);
    Some(if status.restarts >= FAILED_STARTS_MAX { NodeProgress::Failed(why) } else { NodeProgress::Waits(why) })
}

/// Returns whether the next types cannot load some actors that the running ones may have.
fn may_lose_actors(running: &Registry, next: &Registry) -> bool {
    running.types().iter().any(|of| !loads_states(next, &of.schema.name, of.layout_hash))
        || misfits::are_possible(running, next)
}

/// Waits until the checkpoints contain the actors that have been created or deleted so far. A device that makes none in time is judged
/// by its last one, from which it would start.
async fn await_checkpoints(router: &Arc<Router>) {
    let deadline = Instant::now() + CHECKPOINT_TIMEOUT;
    for device in router.routes.present().filter(|device| device.is_running()).cloned().collect::<Vec<_>>() {
        let epoch = || device.dispatcher.lock().journal.epoch();
        // The next checkpoint may have begun already.
        let wanted = epoch() + 2;
        while epoch() < wanted && Instant::now() < deadline {
            device.checkpointing.hurry();
            sleep(SETTLE_INTERVAL).await;
        }
    }
}
