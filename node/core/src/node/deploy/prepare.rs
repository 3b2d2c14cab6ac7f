//! Answers the coordinator of a deploy: compiles and checks a revision while the old one serves, and reports the node's progress.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ringhold_cluster::jobs::{Jobs, on};
use ringhold_cluster::state::{NewRevision, sha256_of};
use ringhold_kernels::registry::{Registry, SourceText};
use ringhold_storage::checkpoints::{self, Checkpoints, Mismatch, replica_name};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::program::NodeProgress;
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep};

use super::{Deployer, Loaded};
use crate::config::Config;
use crate::device::cuda::sharers;
use crate::device::host::{Devices, Kernel, Planned, workers};
use crate::device::sharing::Sharing;
use crate::membership::Cluster;
use crate::membership::deploy::{DeployRequest, DeployResponse, Participant};
use crate::messaging::{Router, SETTLE_INTERVAL};
use crate::node::start::{by_type, check_actor_types, check_device_types, node_types};
use crate::node::{Storage, factory};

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

    async fn compile(&self, source: SourceText) -> Result<DeployResponse, Failed> {
        self.store()?;
        let Loaded { registry, actors } = self.deployer.load(source, false).await?;
        let config = Config { actors, ..self.config.clone() };
        let checked = check_actor_types(&config, &registry).and_then(|()| by_type(&config, &registry));
        checked.map_err(|why| Failed::new(Code::Conflict, why.to_string()))?;
        self.compile_kernels(&config, &registry).await?;
        Ok(DeployResponse::Compiled)
    }

    async fn check(&self, source: SourceText, author: String) -> Result<DeployResponse, Failed> {
        let Loaded { registry, actors } = self.deployer.load(source, true).await?;
        let config = Config { actors, ..self.config.clone() };
        self.check_stored_types(self.store()?, &registry).await?;
        let revision = NewRevision::of(&registry, author, self.cluster.options.network.wall_us());
        let revision = Box::new(revision.expect("a loaded registry has its text"));
        Ok(DeployResponse::Checked { revision, types: node_types(&config, &registry) })
    }

    /// Fills the kernel cache, so that the devices need not compile during the pause.
    async fn compile_kernels(&self, config: &Config, registry: &Arc<Registry>) -> Result<(), Failed> {
        for (index, Planned { device, unusable, .. }) in self.planned.iter().enumerate() {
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

    /// Checks that the types can load the checkpoints of the node's devices.
    async fn check_stored_types(&self, store: &Checkpoints, registry: &Arc<Registry>) -> Result<(), Failed> {
        if let Some(router) = self.router().filter(|router| drops_a_layout(&router.registry, registry)) {
            await_checkpoints(&router).await;
        }
        let state = self.cluster.state();
        for (number, device) in state.devices_of(self.cluster.number()) {
            let name = if device.adopted { replica_name(number) } else { device.about.name.clone() };
            let (store, registry) = (store.clone(), registry.clone());
            match on(&*self.jobs, move || check_device_types(&store, &name, &registry)).await {
                Ok(()) => {}
                Err(checkpoints::Error::Types { mismatches, .. }) => {
                    let reasons: Vec<_> = mismatches.iter().map(explain).collect();
                    return Err(Failed::new(Code::Conflict, reasons.join("; ")));
                }
                // A newer checkpoint may have replaced it meanwhile.
                Err(why) => return Err(Failed::new(Code::Unavailable, why.to_string())),
            }
        }
        Ok(())
    }

    fn progress(&self, sha256: &str) -> NodeProgress {
        let (failure, pause, is_stop_incomplete, has_text, is_up) = {
            let memory = self.deployer.memory.lock();
            let has_text = memory.loaded.registry.source_text().is_some_and(|source| sha256_of(&source.text) == sha256);
            (memory.failure.clone(), memory.pause, memory.is_stop_incomplete, has_text, memory.is_up)
        };
        if let Some(failure) = failure.filter(|failure| failure.sha256 == sha256) {
            return NodeProgress::Failed(failure.why);
        }
        let starting = || NodeProgress::Waits("it is starting".into());
        let Some(router) = self.router().filter(|_| has_text) else { return starting() };
        if !is_up {
            return obstacle(&router).unwrap_or_else(starting);
        }
        let runs = |number| router.routes.place_of(number).is_some_and(|place| router.devices()[place].is_running());
        let state = self.cluster.state();
        let Some((number, device)) = state.devices_of(self.cluster.number()).find(|(number, _)| !runs(*number)) else {
            return NodeProgress::Runs { pause_ms: pause.map(|pause| pause.as_millis() as u64), is_stop_incomplete };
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
                DeployRequest::Compile { file, text } => self.compile(SourceText { file, text }).await,
                DeployRequest::Check { file, text, author } => self.check(SourceText { file, text }, author).await,
                DeployRequest::Progress { sha256 } => Ok(DeployResponse::Progress(self.progress(&sha256))),
            }
        })
    }
}

/// Explains why a file cannot take over the stored actors of a type.
fn explain(Mismatch { name, built, differences, advice, .. }: &Mismatch) -> String {
    let kept = format!("type `{name}` has actors or pending messages");
    match (built, differences.join(", ")) {
        (None, _) => format!("{kept}, and the file lacks it: keep the type, or delete its actors first"),
        (Some(_), changes) if changes.is_empty() => format!("{kept}, and the file changes it: {advice}"),
        (Some(_), changes) => format!("{kept}, and the file changes it ({changes}): {advice}"),
    }
}

/// Returns why a device of a starting node is down, once its host has exited.
fn obstacle(router: &Router) -> Option<NodeProgress> {
    let down = router.routes.present().filter(|device| !device.is_running()).map(|device| device.status());
    let status = down.filter(|status| status.restarts > 0).max_by_key(|status| status.restarts)?;
    let why = format!("its device `{}` does not start: {}", status.name, status.detail);
    Some(if status.restarts >= FAILED_STARTS_MAX { NodeProgress::Failed(why) } else { NodeProgress::Waits(why) })
}

/// Returns whether the next types cannot load some actors that the running ones may have.
fn drops_a_layout(running: &Registry, next: &Registry) -> bool {
    let is_kept = |name, layout_hash| next.by_name(name).is_some_and(|next| next.version_of(layout_hash).is_some());
    running.types().iter().any(|of| !is_kept(&of.schema.name, of.layout_hash))
}

/// Waits until the checkpoints contain the actors that have been created or deleted so far. A device that makes none in time is judged
/// by its last one, from which it would start.
async fn await_checkpoints(router: &Arc<Router>) {
    let deadline = Instant::now() + CHECKPOINT_TIMEOUT;
    for device in router.routes.present().filter(|device| device.is_running()).cloned().collect::<Vec<_>>() {
        let epoch = || device.gateway.lock().journal.epoch();
        // The next checkpoint may have begun already.
        let wanted = epoch() + 2;
        while epoch() < wanted && Instant::now() < deadline {
            device.checkpointing.hurry();
            sleep(SETTLE_INTERVAL).await;
        }
    }
}
