//! Starts a node from its configuration.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::registry::Registry;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::Refused;
use ringhold_wire::network::{BoxFuture, Network};
use serde_json::json;
use tokio::time::Instant;

use crate::admin::Admin;
use crate::admin::audit::{Audit, By, Change};
use crate::config::{self, Config};
use crate::device::Outlet;
use crate::device::host::{Devices, Planned};
use crate::device::scrub::Scrubber;
use crate::device::sharing::Sharing;
use crate::membership::shards::Shards;
use crate::membership::{self, Cluster, Inlet, Requests};
use crate::messaging::session::Sessions;
use crate::messaging::{Parts, Router, lanes, load_shedder, traces};
use crate::migration::Migrator;
use crate::runtime::critical::CriticalTasks;
use crate::runtime::memory::{Limit, SetBy};
use crate::runtime::signal::WaitsFor;
use crate::server::Services;
use crate::server::{self, Server};
use crate::snapshot::Snapshots;
use crate::telemetry::health::Pulse;
use crate::telemetry::health::report::Reporter;
use crate::telemetry::{health, metrics};

use super::adopt::DeviceAdopter;
use super::deploy::{Deployer, Preparer};
use super::factory::{self, DeviceFactory, NewDevice, start_timeout};
use super::inlet::PeerInlet;
use super::join::{check_checkpoints, join_cluster, member, name, record_program, spawn_membership_tasks};
use super::returning_devices::as_they_were;
use super::types::{by_type, check_actor_types, check_own_types, check_stored_types};
use super::{ControlGuard, Environment, Error, Node, Storage, telemetry};

impl Node {
    /// Starts a node, and waits until its devices are up and its server is listening.
    pub fn start(config: &Config, registry: Registry, environment: Environment) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move {
            let mut reporter = reporter(config)?;
            if reporter.address().is_some() {
                reporter.beat();
            }
            Node::start_for(None, config, Arc::new(registry), environment, reporter).await
        })
    }

    /// With a deployer, the node takes part in deploys. If one begins, the node may be returned before its devices are up.
    pub(super) fn start_for(
        deployer: Option<Arc<Deployer>>,
        config: &Config,
        registry: Arc<Registry>,
        environment: Environment,
        mut reporter: Reporter,
    ) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move {
            if let Some(problem) = config.unused_source_file(&registry) {
                return Err(Error::Failed(format!("cannot start the node: {problem}")));
            }
            check_actor_types(config, &registry)?;
            let Environment { network, devices: makers, storage } = environment;
            let configured = config.devices.0.clone();
            let sharing = Sharing::of(&config.devices);
            let planned = match deployer.as_ref().and_then(|deployer| deployer.take_planned()) {
                Some(planned) => planned,
                None => plan_devices(config, &registry, &*makers, &storage)?,
            };
            let decided = config::Devices(planned.iter().map(|planned| planned.device.clone()).collect());
            let config = &Config { devices: decided, ..config.clone() };
            let by_type = by_type(config, &registry)?;
            if !config.checkpoints.enabled && !by_type.committed.is_empty() {
                tracing::warn!(
                    "the grade `committed` has no effect while checkpoints are off (checkpoints.enabled): an answer does not mean that \
                     anything is on the disk"
                );
            }
            let (left_out, sends_to) = check_checkpoints(config, &storage)?;
            // Check the actor types before the cluster learns of this start. Otherwise it would assume that this node's stored state is
            // compatible with the types that the node announces. A deploy has announced them already, and the node may have missed
            // it: then the devices that have failed over since must not be checked.
            let is_deployed = deployer.as_ref().is_some_and(|deployer| deployer.runs_deployed());
            if !is_deployed {
                check_stored_types(&registry, &storage)?;
            }
            let gone: Vec<String> = left_out.iter().map(|device| device.name.clone()).collect();
            let cluster = member(config, &planned, &registry, &storage, &network, (left_out, sends_to));
            let control = ControlGuard(cluster.clone());
            let preparer = deployer.map(|deployer| {
                let devices = (planned.clone(), sharing.clone(), makers.clone());
                Preparer::new(deployer, &cluster, config, &storage, devices)
            });
            // Bind the port first: if it is taken, nothing has happened yet.
            let server = listen(config, &storage, &network, &cluster, &reporter.reports().waits_for).await?;
            let tasks = Arc::new(CriticalTasks::default());
            let numbers = join_cluster(config, &storage, &cluster, &server, &reporter, gone).await?;
            // From here on the other nodes know that this one is available, however long its devices take.
            spawn_membership_tasks(&storage, &cluster, server.sessions(), &tasks);
            record_program(&cluster, &registry, &reporter).await?;
            if is_deployed {
                let (registry, store) = (registry.clone(), storage.checkpoints.clone());
                on(&*storage.jobs, move || store.map_or(Ok(()), |store| check_own_types(&store, &registry))).await?;
            }

            let shards = Arc::new(Shards::new(&cluster.state().shards, numbers.clone()));
            let maker = Arc::new(DeviceFactory {
                config: config.clone(),
                configured,
                sharing,
                makers,
                registry,
                network: network.clone(),
                by_type,
                checkpoints: storage.checkpoints.clone(),
                jobs: storage.jobs.clone(),
                shards,
                cluster: cluster.clone(),
            });
            let made = make_devices(&maker, &planned, &numbers)?;
            let router = new_router(&maker, &storage, &made, server.sessions());
            let pulse = reporter.reports().pulse.clone();
            let (migrator, moving) = Migrator::new(router.clone(), storage.checkpoints.is_some());
            let snapshots = Snapshots::new(router.clone(), migrator.clone(), storage.jobs.clone());
            let admin =
                Admin::new(router.clone(), migrator.clone(), snapshots.clone(), pulse.clone(), storage.jobs.clone());
            let admin = Arc::new(admin);
            let inlet: Arc<dyn Inlet> = Arc::new(PeerInlet {
                router: router.clone(),
                migrator: migrator.clone(),
                snapshots,
                tables: admin.tables.clone(),
                pulse: pulse.clone(),
            });
            if let Some(preparer) = &preparer {
                preparer.set_router(&router);
            }
            router.follow();
            made.iter().for_each(|made| drop(made.copy(&tasks)));
            let adopter = DeviceAdopter {
                router: Arc::downgrade(&router),
                cluster: cluster.clone(),
                maker: maker.clone(),
                tasks: Arc::downgrade(&tasks),
            };
            tokio::select! {
                biased;
                why = cluster.dismissed() => return Err(why.into()),
                () = prepare_devices(&router, &server, &adopter) => {}
                _ = cluster.switch_begun() => return Err(membership::Error::Refused(Refused::Switching).into()),
            }

            open_server(&server, &router, &admin, &inlet);
            // Do this before the devices start, so that health reports their progress.
            let telemetry = start_telemetry(config, &router, &admin, &mut reporter, &tasks);
            let node = Node {
                server,
                router,
                migrator,
                admin,
                _inlet: inlet,
                tasks,
                reporter,
                cluster,
                storage,
                _telemetry: telemetry,
                drain_timeout: config.node.drain_timeout,
                preparer,
                _control: control,
            };
            node.spawn_tasks(&maker, moving, adopter);
            node.run_devices(&maker, made);
            let start_timeout =
                config.devices.0.iter().map(|device| start_timeout(device.kind)).max().unwrap_or_default();
            // Allow time for one restart of a host that does not come up. If the second host fails too, the start
            // fails.
            node.wait_until_up(start_timeout * 2 + Duration::from_secs(1)).await?;
            Ok(node)
        })
    }

    /// Spawns the background tasks that serve the whole node. `moving` is the migrator's task.
    fn spawn_tasks(
        &self,
        maker: &DeviceFactory,
        moving: impl Future<Output = ()> + Send + 'static,
        adopter: DeviceAdopter,
    ) {
        let Node { router, migrator, admin, tasks, reporter, storage, .. } = self;
        let pulse = reporter.reports().pulse.clone();
        let memory_max = match maker.config.limits.memory_bytes {
            Some(bytes) => Some(Limit { bytes, set_by: SetBy::Configuration }),
            None => maker.makers.memory_limit(),
        };
        if let Some(Limit { bytes, set_by: SetBy::Cgroup }) = memory_max {
            tracing::info!(
                bytes,
                "the node's container or systemd unit limits its memory: the node sheds load from 80 % of that on. \
                 `limits.memory_bytes` sets another limit"
            );
        }
        let recent = admin.recent.clone();
        let shedding = load_shedder::run(router.clone(), memory_max, move || recent.sample());
        tasks.spawn("sheds load and records the node's recent activity", shedding);
        tasks.spawn("reports whether the node is live", pulse.beat(storage.jobs.clone()));
        tasks.spawn("carries messages to other nodes", lanes::run(router.clone()));
        tasks.spawn("moves shards", moving);
        tasks.spawn("balances the cluster while the node leads it", admin.clone().balance());
        tasks.spawn("drops the dead letters of removed tenants", admin.clone().drop_letters_of_removed());
        let data_dir = storage.folder.as_ref().map(|folder| folder.path().into());
        tasks.spawn("records access tokens", admin.token_recorder.clone().run(self.cluster.clone(), data_dir));
        tasks.spawn("retires stand-in devices that are no longer needed", migrator.clone().retire_stand_ins());
        tasks.spawn("starts the devices that the cluster assigns to the node", adopter.run());
    }

    /// Starts the devices, and the scrubber that verifies their stored data.
    fn run_devices(&self, maker: &DeviceFactory, made: Vec<NewDevice>) {
        let Node { router, tasks, cluster, storage, .. } = self;
        let outlet: Arc<dyn Outlet> = router.clone();
        for made in made {
            maker.run(made, &outlet, tasks);
        }
        if let Some(store) = storage.checkpoints.clone() {
            let routes = router.routes.clone();
            let scrubber = Scrubber {
                interval: maker.config.checkpoints.scrub_interval,
                bytes_per_second: maker.config.checkpoints.scrub_bytes_per_second,
                store,
                raft_log: storage.control.files(),
                jobs: storage.jobs.clone(),
                cluster: cluster.clone(),
                devices: Box::new(move || routes.present().cloned().collect()),
                outlet: outlet.clone(),
                report: router.scrubs.clone(),
                urgency: Arc::default(),
            };
            tasks.spawn("scrubs the stored data", scrubber.run());
        }
    }

    fn wait_until_up(&self, limit: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let restored = || self.router.devices().iter().map(|d| d.checkpointing.restored()).sum::<u64>();
            let compiled = || self.router.devices().iter().filter_map(|d| d.compiling()).max();
            let (mut deadline, mut before) = (Instant::now() + limit, (0, None));
            while !self.router.devices().iter().all(|d| d.is_running()) {
                if let Some((name, why)) = self.router.devices().iter().find_map(|d| Some((&d.name, d.given_up()?))) {
                    return Err(Error::GivenUp(name.clone(), why));
                }
                // Compiling a kernel and restoring a large state take time, so extend the deadline while there is progress.
                // A compiler that keeps failing at the same point makes none.
                let progress = (restored(), compiled().max(before.1));
                if progress != before {
                    (deadline, before) = (Instant::now() + limit, progress);
                }
                if Instant::now() >= deadline {
                    return Err(Error::NotUp(limit.as_secs()));
                }
                tokio::select! {
                    biased;
                    why = self.failed() => return Err(Error::Failed(why)),
                    why = self.dismissed() => return Err(why.into()),
                    () = self.deploy_begun() => break,
                    () = tokio::time::sleep(Duration::from_millis(1)) => {}
                }
            }
            Ok(())
        })
    }
}

/// Decides which devices the node runs.
fn plan_devices(
    config: &Config,
    registry: &Registry,
    makers: &dyn Devices,
    storage: &Storage,
) -> Result<Vec<Planned>, Error> {
    let mut wanted = config.devices.clone();
    for device in wanted.0.iter_mut().filter(|device| device.kind == config::DeviceKind::Auto && registry.grows()) {
        if factory::check_fits(registry, config::DeviceKind::Cuda).is_err() {
            device.kind = config::DeviceKind::Cpu;
        }
    }
    let mut planned = makers.plan(&wanted)?;
    if let Some(devices) =
        storage.checkpoints.as_ref().and_then(|s| as_they_were(&config.devices, &planned, &s.devices()))
    {
        planned = makers.plan(&devices)?;
    }
    Ok(planned)
}

/// Binds the node's port, and opens the audit log. Clients are not served before [`open_server`].
pub(super) async fn listen(
    config: &Config,
    storage: &Storage,
    network: &Arc<dyn Network>,
    cluster: &Arc<Cluster>,
    waits_for: &WaitsFor,
) -> Result<Server, Error> {
    let options = server::Options {
        listen: config.node.listen,
        identity: storage.identity.clone(),
        network: network.clone(),
        sessions_max: config.limits.sessions as usize,
        peers: Some(cluster.peers().clone()),
        waits_for: waits_for.clone(),
    };
    until_free(&**network, config.node.listen).await;
    let server = Server::listen(options, Arc::new(Sessions::default()))?;
    if let Some(folder) = &storage.folder {
        let audit = Arc::new(Audit::open(folder.path()));
        server.audit_to(audit.clone());
        let (audit, network) = (Arc::downgrade(&audit), network.clone());
        cluster.record_issued(move |issued| {
            let by = By::Node { subject: &issued.subject, serial: issued.serial.as_deref(), from: &issued.from };
            let what = json!({"Issue": issued.what});
            let mut change = Change::begin(audit.upgrade(), network.wall_us(), &by, what);
            change.add("issued", issued.issued);
            change.end(Ok(()));
        });
    }
    Ok(server)
}

/// Creates the configured devices, without starting them.
fn make_devices(maker: &DeviceFactory, planned: &[Planned], numbers: &[u16]) -> Result<Vec<NewDevice>, Error> {
    let mut made = Vec::new();
    for (index, planned) in planned.iter().enumerate() {
        let name = maker.config.device_name(index);
        let about = factory::About { kept_as: name.clone(), name, index: index as u16, number: numbers[index] };
        made.push(maker.make(about, planned)?);
    }
    Ok(made)
}

/// Creates the router for the devices, and stores the schemas of its actor types.
fn new_router(maker: &DeviceFactory, storage: &Storage, made: &[NewDevice], sessions: &Arc<Sessions>) -> Arc<Router> {
    let DeviceFactory { config, registry, network, shards, cluster, .. } = maker;
    let router = Router::new(Parts {
        name: name(config, &storage.node_id),
        registry: registry.clone(),
        slot_bytes: registry.slot_bytes(config.queues.slot_bytes),
        shared_types: maker.by_type.shared.clone(),
        devices: made.iter().map(|made| made.device.clone()).collect(),
        shards: shards.clone(),
        sessions: sessions.clone(),
        letters: storage.dead_letters.clone(),
        network: network.clone(),
        cluster: cluster.clone(),
    });
    // A full disk must not prevent the node from serving. The stored schemas only improve an error message.
    if let Some(store) = &storage.checkpoints
        && let Err(why) = store.keep_schemas(&router.registry)
    {
        tracing::warn!("cannot record the actor types, so a later release cannot report how they changed: {why}");
    }
    router
}

/// Waits until the initial states of the devices are replicated, then starts the devices adopted from other nodes.
async fn prepare_devices(router: &Arc<Router>, server: &Server, adopter: &DeviceAdopter) {
    // A device's initial state may not be committed yet, and must not be visible until it is.
    for device in router.devices().iter() {
        let say = |why: String| {
            let what = "the first state of a device to be replicated";
            tracing::warn!(device = device.name, "the node waits for {what}: {why}");
            server.waits_for(format!("it waits for {what} (`{}`): {why}", device.name));
        };
        if let Err(e) = device.checkpointing.wait_for_replicas(say).await {
            tracing::error!(device = device.name, "cannot replicate the device's initial state: {e}");
        }
        device.release_taken_over(&**router);
    }
    // Start the devices that were assigned to the node before this start.
    adopter.start_assigned().await;
}

/// Starts to serve other nodes and clients.
fn open_server(server: &Server, router: &Arc<Router>, admin: &Arc<Admin>, inlet: &Arc<dyn Inlet>) {
    let cluster = &router.cluster;
    let requests: Arc<dyn Requests> = admin.clone();
    cluster.open(&requests, inlet);
    let services = Services {
        ingress: router.clone(),
        ledger: router.ledger.clone(),
        requests,
        catalog: router.catalog.clone(),
        shedder: router.shedder.clone(),
        lease: cluster.lease(),
    };
    server.open(services, router.ledger.remembered());
}

/// Starts to report the node's health, metrics and traces. Returns the OpenTelemetry exporter, if one is configured.
fn start_telemetry(
    config: &Config,
    router: &Arc<Router>,
    admin: &Arc<Admin>,
    reporter: &mut Reporter,
    tasks: &CriticalTasks,
) -> Option<telemetry::Exporter> {
    let pulse = reporter.reports().pulse.clone();
    let (looked_at, beats) = (router.clone(), pulse.clone());
    let read = reader(router, admin, &pulse);
    reporter.opened(Box::new(move || health::node::report(&looked_at, &beats)), read.clone());
    let telemetry = telemetry::start(config, router, read);
    if telemetry.is_some() || router.registry.types().iter().any(|actor| !actor.log_lines.is_empty()) {
        tasks.spawn("follows traced messages", traces::follow(router.clone()));
    }
    telemetry
}

/// Returns a function that reads the node's metrics.
fn reader(router: &Arc<Router>, admin: &Arc<Admin>, pulse: &Arc<Pulse>) -> metrics::Read {
    let (router, admin, pulse) = (router.clone(), admin.clone(), pulse.clone());
    Arc::new(move || metrics::read(&router, admin.status(), health::node::report(&router, &pulse)))
}

/// Starts to report the health of a node that is about to start.
pub fn reporter(config: &Config) -> Result<Reporter, Error> {
    let listen = config.health.listen;
    Reporter::start(listen).map_err(|source| Error::Health { listen: listen.expect("only listening can fail"), source })
}

/// Waits briefly for a port that is in use. A node that has just stopped, in this program or another, frees its port
/// once its last connections have closed.
async fn until_free(network: &dyn Network, listen: SocketAddr) {
    const PATIENCE: Duration = Duration::from_secs(1);
    const PAUSE: Duration = Duration::from_millis(20);
    let deadline = Instant::now() + PATIENCE;
    let in_use = || network.bind(listen).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    while listen.port() != 0 && Instant::now() < deadline && in_use() {
        tokio::time::sleep(PAUSE).await;
    }
}
