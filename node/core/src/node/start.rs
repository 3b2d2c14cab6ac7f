//! Starts a node from its configuration.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{AboutDevice, NodeTypes, Refused, former_type, from_source, handler_code, source_text};
use ringhold_kernels::id::TypeId;
use ringhold_kernels::message::payload_bytes_max;
use ringhold_kernels::outbox::SHARDS;
use ringhold_kernels::registry::{ActorType, Registry};
use ringhold_kernels::tenant::Tenant;
use ringhold_storage::checkpoints::{self, Checkpoints, Mismatch, replica_name};
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::wire::NodeName;
use serde_json::json;
use tokio::time::Instant;

use crate::admin::Admin;
use crate::admin::audit::{Audit, By, Change};
use crate::config::{self, Config, NodeSettings};
use crate::device::host::{Devices, Planned, workers};
use crate::device::scrub::Scrubber;
use crate::device::sharing::Sharing;
use crate::device::{Outlet, emptied};
use crate::membership::shards::Shards;
use crate::membership::{self, Cluster, Inlet, LeftOut, ReplicaStore, Requests};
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
use super::deploy::{Deployer, Preparer, id_of};
use super::factory::{self, ByType, DeviceFactory, NewDevice, start_timeout};
use super::inlet::PeerInlet;
use super::returning_devices::as_they_were;
use super::{ControlGuard, Environment, Error, Node, Storage, export};

impl Node {
    /// Starts a node, and waits until its devices are up and its server is listening.
    pub fn start(config: &Config, registry: Registry, environment: Environment) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move { Node::start_with(&config.clone().into(), registry, environment).await })
    }

    /// Like [`Node::start`], with the keys that [`Config`] lacks.
    pub fn start_with(
        settings: &NodeSettings,
        registry: Registry,
        environment: Environment,
    ) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move {
            let mut reporter = reporter(settings.config())?;
            if reporter.address().is_some() {
                reporter.beat();
            }
            Node::start_reporting(settings, Arc::new(registry), environment, reporter).await
        })
    }

    /// Like `start`, for a node whose health is already being reported.
    #[doc(hidden)]
    pub fn start_reporting(
        settings: &NodeSettings,
        registry: Arc<Registry>,
        environment: Environment,
        reporter: Reporter,
    ) -> BoxFuture<'_, Result<Node, Error>> {
        Node::start_for(None, settings, registry, environment, reporter)
    }

    /// With a deployer, the node takes part in deploys. If one begins, the node may be returned before its devices are up.
    pub(super) fn start_for(
        deployer: Option<Arc<Deployer>>,
        settings: &NodeSettings,
        registry: Arc<Registry>,
        environment: Environment,
        mut reporter: Reporter,
    ) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move {
            if let Some(problem) = settings.unused_source_file(&registry) {
                return Err(Error::Failed(format!("cannot start the node: {problem}")));
            }
            let config = settings.config();
            check_actor_types(config, &registry)?;
            let Environment { network, devices: makers, storage } = environment;
            let configured = config.devices.0.clone();
            let sharing = Sharing::of(settings);
            let planned = match deployer.as_ref().and_then(|deployer| deployer.take_planned()) {
                Some(planned) => planned,
                None => plan_devices(config, &sharing, &*makers, &storage)?,
            };
            let decided = config::Devices(planned.iter().map(|planned| planned.device.clone()).collect());
            let config = &Config { devices: decided, ..config.clone() };
            let by_type = by_type(config, &registry)?;
            if storage.checkpoints.is_none() && !by_type.committed.is_empty() {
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
            spawn_membership_tasks(config, &storage, &cluster, server.sessions(), &tasks);
            record_program(&cluster, &registry, &reporter, &tasks).await?;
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

/// Checks that the node can run the registered actor types with this configuration.
pub(super) fn check_actor_types(config: &Config, registry: &Registry) -> Result<(), Error> {
    if registry.types().is_empty() {
        return Err(Error::NoActorTypes);
    }
    let most = config.actors.threads_per_actor;
    if let Some(wide) = registry.types().iter().find(|t| t.schema.threads_per_actor > most) {
        let threads = wide.schema.threads_per_actor;
        return Err(Error::TooManyThreads(wide.schema.name.clone(), threads, most));
    }
    registry.check_slots(config.queues.slot_bytes)?;
    warn_of_large_replies(registry, config.queues.slot_bytes);
    Ok(())
}

/// Decides which devices the node runs.
fn plan_devices(
    config: &Config,
    sharing: &Sharing,
    makers: &dyn Devices,
    storage: &Storage,
) -> Result<Vec<Planned>, Error> {
    let mut planned = makers.plan_with(&config.devices, sharing)?;
    if let Some(devices) =
        storage.checkpoints.as_ref().and_then(|s| as_they_were(&config.devices, &planned, &s.devices()))
    {
        planned = makers.plan_with(&devices, sharing)?;
    }
    Ok(planned)
}

/// Checks the stored checkpoints against the configured devices. Returns the stored devices that
/// the configuration leaves out and, if there are any, the devices to which the remaining ones send messages.
fn check_checkpoints(config: &Config, storage: &Storage) -> Result<(Vec<LeftOut>, BTreeSet<u16>), Error> {
    let (mut left_out, mut sends_to) = (Vec::new(), BTreeSet::new());
    if let Some(store) = &storage.checkpoints {
        let keeps = |name: &String| (0..config.devices.0.len()).any(|index| config.device_name(index) == *name);
        let (kept, gone): (Vec<_>, Vec<_>) = store.devices().into_iter().partition(keeps);
        for name in gone {
            if !membership::has_run(&storage.control, &name)? {
                return Err(Error::LeftOut(name));
            }
            left_out.push(LeftOut { sends_to: emptied::sends_to(store, &name)?, name });
        }
        for name in kept.iter().filter(|_| !left_out.is_empty()) {
            sends_to.extend(emptied::sends_to(store, name)?);
        }
    }
    Ok((left_out, sends_to))
}

/// Checks that these types can load the newest checkpoint of a device.
pub(super) fn check_device_types(
    store: &Checkpoints,
    device: &str,
    registry: &Registry,
) -> Result<(), checkpoints::Error> {
    let readable = store.manifests().into_iter().filter(|manifest| manifest.device == device);
    readable.map(|manifest| manifest.epoch).max().map_or(Ok(()), |epoch| store.check_types(device, epoch, registry))
}

/// Checks that the node can load the actors of its configured devices.
fn check_own_types(store: &Checkpoints, registry: &Registry) -> Result<(), Error> {
    for device in store.devices() {
        if let Err(why @ checkpoints::Error::Types { .. }) = check_device_types(store, &device, registry) {
            return Err(why.into());
        }
    }
    Ok(())
}

/// Checks that the node can load the actors of its configured and its adopted devices.
fn check_stored_types(registry: &Registry, storage: &Storage) -> Result<(), Error> {
    let Some(store) = &storage.checkpoints else { return Ok(()) };
    check_own_types(store, registry)?;
    let (adopted, before) = membership::adopted_devices(&storage.control, storage.folder.as_ref())?;
    // A device that could not run here before either must not keep the node from running its others.
    let could_load = |Mismatch { name, kept, .. }: &Mismatch| {
        before.as_ref().is_none_or(|node| node.types.get(name) == Some(kept) || node.converts_from(name, *kept))
    };
    for number in adopted {
        if let Err(why) = check_device_types(store, &replica_name(number), registry)
            && matches!(&why, checkpoints::Error::Types { mismatches, .. } if mismatches.iter().all(could_load))
        {
            return Err(why.into());
        }
    }
    Ok(())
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

/// Founds or joins the cluster, and deletes the checkpoints of devices that the node no longer has, including the
/// `gone` ones that the configuration leaves out. Returns the numbers of the node's devices.
async fn join_cluster(
    config: &Config,
    storage: &Storage,
    cluster: &Arc<Cluster>,
    server: &Server,
    reporter: &Reporter,
    gone: Vec<String>,
) -> Result<Vec<u16>, Error> {
    let (listens, waits_for) = (server.address(), &reporter.reports().waits_for);
    let numbers = cluster.start(address(config, listens), listens.port(), waits_for).await?;
    // The clocks must agree before any device creates a timestamp.
    cluster.agree_on_time(waits_for).await?;
    for device in cluster.devices_lost()? {
        tracing::warn!(device, "this device's actors now belong to another device: it starts empty");
        if let Some(store) = &storage.checkpoints {
            store.forget_device(&device)?;
        }
    }
    for device in gone {
        tracing::info!(device, "removed an empty device that is no longer in the configuration");
        if let Some(store) = &storage.checkpoints {
            store.forget_device(&device)?;
        }
    }
    // A node with checkpoints turned off still has its old ones, and must know which devices they belong to
    // when it uses them again. So it leaves the record unchanged.
    if storage.checkpoints.is_some() {
        cluster.keep_devices()?;
    }
    if storage.folder.is_some() {
        // A full disk must not keep the node from serving. The write is retried later.
        cluster.store_view().await;
    }
    Ok(numbers)
}

/// Spawns the tasks that keep the node in its cluster.
fn spawn_membership_tasks(
    config: &Config,
    storage: &Storage,
    cluster: &Arc<Cluster>,
    sessions: &Arc<Sessions>,
    tasks: &CriticalTasks,
) {
    tasks.spawn("maintains the cluster membership", cluster.clone().run());
    if storage.folder.is_some() {
        tasks.spawn("stores the node's view of its cluster", cluster.clone().keep_view());
    }
    tasks.spawn("compares the clocks of the nodes", cluster.clone().follow_clocks());
    if config.tls.certificate_file.is_none() && storage.identity.is_followed() {
        tasks.spawn("renews the node's certificate", cluster.clone().renew_certificate());
    }
    tasks.spawn("closes the sessions of clients that may no longer have them", {
        let sessions = sessions.clone();
        cluster.clone().end_changed(move |state| {
            sessions.end_changed(|serial| state.has_revoked(serial), |name| state.tenant_number(name))
        })
    });
}

/// Records the node's source file before a device stores data in its layouts. During an upgrade from a release that keeps no
/// program, a task records it later.
async fn record_program(
    cluster: &Arc<Cluster>,
    registry: &Arc<Registry>,
    reporter: &Reporter,
    tasks: &CriticalTasks,
) -> Result<(), Error> {
    if !cluster.keeps_program() {
        let cluster = cluster.clone();
        let registry = registry.clone();
        tasks.spawn("records the node's source file", async move { cluster.record_program(&registry).await });
        return Ok(());
    }
    let waits_for = &reporter.reports().waits_for;
    waits_for.set("it waits for the cluster to record its source file");
    tokio::select! {
        biased;
        () = cluster.record_program(registry) => waits_for.set(""),
        why = cluster.dismissed() => return Err(why.into()),
    }
    Ok(())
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
        slot_bytes: config.queues.slot_bytes,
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
) -> Option<export::Exporter> {
    let pulse = reporter.reports().pulse.clone();
    let (looked_at, beats) = (router.clone(), pulse.clone());
    let read = reader(router, admin, &pulse);
    reporter.opened(Box::new(move || health::node::report(&looked_at, &beats)), read.clone());
    let telemetry = export::start(config, router, read);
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

/// Warns about types whose replies do not fit in a slot. Such actors accept tells, but every ask that they answer
/// fails.
fn warn_of_large_replies(registry: &Registry, slot_bytes: u32) {
    let room = payload_bytes_max(slot_bytes as usize);
    for actor in registry.types().iter().filter(|actor| actor.reply_bytes > room) {
        tracing::warn!(
            "the replies of actor type `{}` take {} bytes, and a slot of {slot_bytes} bytes holds {room}: every ask fails \
             until queues.slot_bytes is raised",
            actor.schema.name,
            actor.reply_bytes,
        );
    }
}

/// Starts to report the health of a node that is about to start.
pub fn reporter(config: &Config) -> Result<Reporter, Error> {
    let listen = config.health.listen;
    Reporter::start(listen).map_err(|source| Error::Health { listen: listen.expect("only listening can fail"), source })
}

/// Returns a type's id for every possible tenant.
pub(super) fn ids_of(type_id: TypeId) -> impl Iterator<Item = TypeId> {
    Tenant::all().map(move |tenant| type_id.of_tenant(tenant))
}

/// Resolves the actor types that the configuration names.
pub(super) fn by_type(config: &Config, registry: &Registry) -> Result<ByType, Error> {
    let mut unknown = Vec::new();
    let mut id = |field: &str, name: &String| {
        let found = registry.by_name(name).map(|actor| actor.type_id);
        if found.is_none() {
            unknown.push(format!("actors.{field} names `{name}`"));
        }
        found
    };
    let actors = &config.actors;
    let committed = actors.committed.iter().filter_map(|name| id("committed", name)).flat_map(ids_of).collect();
    let deadlines = actors.deadlines.iter().filter_map(|(name, span)| Some((id("deadlines", name)?, *span)));
    let deadlines = deadlines.flat_map(|(id, span)| ids_of(id).map(move |id| (id, span))).collect();
    let shared = actors.shared.iter().filter_map(|name| id("shared", name)).collect();
    if unknown.is_empty() {
        return Ok(ByType { committed, deadlines, shared });
    }
    let known: Vec<&str> = registry.types().iter().map(|t| t.schema.name.as_str()).collect();
    Err(Error::NoSuchType { unknown, known: known.join(", ") })
}

/// Returns a type's current and former layouts, and the hash of its handler code.
fn layouts(of: &ActorType) -> impl Iterator<Item = (String, u64)> {
    let former = of.formers.iter().map(|former| former_type(&of.schema.name, former.layout_hash));
    former.chain([(of.schema.name.clone(), of.layout_hash), handler_code(&of.schema.name, of.code_hash())])
}

/// Returns the types with which a node asks for admission.
pub(super) fn node_types(config: &Config, registry: &Registry) -> NodeTypes {
    let of_source = registry.source_types().iter().map(|of| from_source(&of.schema.name));
    let text = registry.source_text().map(|source| source_text(&id_of(source)));
    NodeTypes {
        types: registry.types().iter().flat_map(layouts).chain(of_source).chain(text).collect(),
        committed: config.actors.committed.iter().cloned().collect(),
    }
}

/// Creates the node's cluster membership, before it founds or joins a cluster.
pub(super) fn member(
    config: &Config,
    planned: &[Planned],
    registry: &Registry,
    storage: &Storage,
    network: &Arc<dyn Network>,
    (left_out, sends_to): (Vec<LeftOut>, BTreeSet<u16>),
) -> Arc<Cluster> {
    let devices = planned.iter().enumerate().map(|(index, Planned { device, place, .. })| AboutDevice {
        name: config.device_name(index),
        kind: device.kind.word().into(),
        workers: workers(device.workers) as u32,
        memory_bytes: factory::actors_bytes(config, registry, device),
        place: place.clone(),
    });
    let NodeTypes { types, committed } = node_types(config, registry);
    Cluster::new(membership::Options {
        id: storage.node_id.parse::<uuid::Uuid>().map(uuid::Uuid::into_bytes).unwrap_or_default(),
        node: name(config, &storage.node_id),
        named: config.node.name.is_some(),
        zone: config.node.zone.clone().unwrap_or_default(),
        join: config.node.join.clone(),
        identity: storage.identity.clone(),
        network: network.clone(),
        log: storage.control.clone(),
        jobs: storage.jobs.clone(),
        disk: membership::DiskProbe::new(
            storage.folder.as_ref().map(|folder| folder.path().into()),
            storage.jobs.clone(),
        ),
        types,
        committed,
        devices: devices.collect(),
        left_out,
        sends_to,
        fresh: storage.checkpoints.as_ref().is_none_or(|store| store.devices().is_empty()),
        lease: config.node.lease,
        shards: SHARDS as u32,
        data_dir: storage.folder.as_ref().map(|folder| folder.path().into()),
        held: storage
            .checkpoints
            .clone()
            .map(|store| ReplicaStore::new(store, storage.jobs.clone()).within(storage.folder.as_ref())),
    })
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

/// Returns the address at which other nodes reach this one.
pub(super) fn address(config: &Config, listens: SocketAddr) -> String {
    match (&config.node.advertise, listens.ip().is_unspecified()) {
        (Some(advertised), _) => advertised.clone(),
        (None, true) => format!("{}:{}", host_name(), listens.port()),
        (None, false) => listens.to_string(),
    }
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn name(config: &Config, node_id: &str) -> NodeName {
    NodeName {
        id: node_id.into(),
        name: config.node.name.clone().unwrap_or_else(host_name),
        cluster: config.node.cluster.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}
