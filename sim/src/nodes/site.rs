//! A node's machine: the state that survives a power failure, and the loop that restarts the node.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::registry::Registry;
use ringhold_cluster::control::Dismissed;
use ringhold_node::membership as cluster;
use ringhold_node::membership::Cluster;
use ringhold_node::messaging::Router;
use ringhold_node::node;
use ringhold_node::node::deploy::Deployer;
use ringhold_node::node::{Environment, Node, Storage};
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::InMemory;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::Network;
use ringhold_wire::tls::{Identity, Role};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{World, broadcasts, deploys, events, letters, mishaps, plan, producers, rally, retries, tables, upgrade};
use crate::devices::SimDevices;
use crate::disk::{self, Folder, Handle, SimDisk};
use crate::network::Machine;
use crate::recovery::clients::registry;

/// A node's machine.
pub struct Site {
    pub number: u8,
    pub machine: Arc<Machine>,
    identity: Mutex<Identity>,
    pub disk: SimDisk,
    pub letters: Arc<InMemory>,
    state: Mutex<State>,
    /// Notified when the node starts or stops.
    changed: Notify,
    ordered: Notify,
    /// The node is never restarted.
    pub lost: AtomicBool,
    /// The node has not joined the cluster yet, or has left it.
    pub absent: AtomicBool,
    called: Notify,
    power_cut: Notify,
    /// The node's Raft log was damaged, so the node may refuse to participate.
    pub log_damaged: AtomicBool,
}

#[derive(Default)]
struct State {
    node: Option<Running>,
    order: Option<Order>,
    /// The devices of each start.
    devices: Vec<Arc<SimDevices>>,
    /// The node has stopped because its Raft log is damaged.
    needs_replacement: bool,
    /// How often the node was replaced by a new one.
    replacements: u8,
    /// Starts the node within one process, if the plan has deploys.
    deployer: Option<Arc<Deployer>>,
    /// How long the machine stays off after [`Site::cut_power`].
    outage: Duration,
}

/// The handles to a running node.
#[derive(Clone)]
pub struct Running {
    pub router: Arc<Router>,
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
}

/// An instruction to stop a node. `down` is how long it stays down; `None` means forever.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    Crash {
        down: Option<Duration>,
    },
    /// A graceful stop.
    Stop {
        down: Duration,
    },
}

/// The key prefixes of a disk's two directories.
pub const CHECKPOINTS: &str = "checkpoints/";
pub const CONTROL: &str = "control/";
/// How long a node tolerates a disk that accepts no checkpoints before it steps down.
pub const STEP_DOWN_AFTER: Duration = Duration::from_secs(5);
/// How soon a process supervisor restarts a node.
const RESTART: Duration = Duration::from_millis(200);
/// The pause before a node starts again within its process. Its disk and its network are reset nevertheless.
const IN_PROCESS: Duration = Duration::from_nanos(1);
/// A node that can reach the others must be up within this simulated time after its start.
const UP_BUDGET: Duration = Duration::from_secs(20);

impl Site {
    pub fn new(world: &World, number: u8) -> Arc<Site> {
        let (skew_us, fast_per_mille) = world.plan.clocks[usize::from(number) - 1];
        let machine = world.net.machine(number, skew_us);
        machine.set_drift(fast_per_mille);
        let (net, off) = (world.net.clone(), machine.clone());
        let plan = disk::Plan {
            full: Vec::new(),
            job_max: world.plan.job_max,
            manifests_first: false,
            forgets: None,
            goes_back: false,
        };
        let off = Box::new(move || net.power_off(&off));
        let seed = world.seed ^ u64::from(number) << 32;
        Arc::new(Site {
            number,
            identity: Mutex::new(world.authority.identity(Role::Node, &*machine).expect("an identity can be made")),
            machine,
            disk: SimDisk::new(seed, plan, world.trace.clone(), off),
            letters: Arc::new(InMemory::new(world.plan.config.dead_letters.kept)),
            state: Mutex::default(),
            changed: Notify::new(),
            ordered: Notify::new(),
            lost: AtomicBool::new(false),
            absent: AtomicBool::new(number > world.plan.nodes),
            called: Notify::new(),
            power_cut: Notify::new(),
            log_damaged: AtomicBool::new(false),
        })
    }

    pub fn name(&self) -> String {
        plan::name(self.number)
    }

    /// Returns the node, if it has started and is still running.
    pub fn node(&self) -> Option<Running> {
        self.state.lock().node.clone()
    }

    pub fn order(&self, order: Order) {
        self.state.lock().order = Some(order);
        self.ordered.notify_one();
    }

    /// Cuts the power at once, even while the node starts or stops.
    pub fn cut_power(&self, outage: Duration) {
        self.state.lock().outage = outage;
        self.power_cut.notify_one();
    }

    /// Starts a node on this machine that joins the cluster.
    pub fn join(&self) {
        self.absent.store(false, Relaxed);
        self.called.notify_one();
    }

    /// Pauses or resumes the node: see [`Net::hold`] and [`SimDisk::hold`].
    ///
    /// [`Net::hold`]: crate::network::Net::hold
    pub fn pause(&self, world: &World, paused: bool) {
        world.net.hold(&self.machine, paused);
        self.disk.hold(paused);
    }

    /// Starts or ends a hang of the disk.
    pub fn hang(&self, world: &World, hung: bool) {
        world.trace.event(format_args!("the disk of node {} {}", self.number, if hung { "hangs" } else { "responds" }));
        self.disk.hang(hung);
    }

    /// Returns the devices of each start of the node.
    pub fn devices(&self) -> Vec<Arc<SimDevices>> {
        self.state.lock().devices.clone()
    }

    /// Resolves once this node has stopped or been replaced.
    pub async fn death(&self, node: &Running) {
        loop {
            let changed = self.changed.notified();
            if !self.state.lock().node.as_ref().is_some_and(|running| Arc::ptr_eq(&running.router, &node.router)) {
                return;
            }
            changed.await;
        }
    }

    /// Starts the node, and restarts it whenever it stops, until it is permanently gone.
    pub async fn supervise(self: Arc<Site>, world: Arc<World>) {
        if self.absent.load(Relaxed) {
            self.called.notified().await;
        }
        loop {
            let handle = self.disk.power_on(None);
            let down = tokio::select! {
                biased;
                () = self.disk.failure() => Some(Duration::from_millis(self.disk.draw(2_000))),
                () = self.power_cut.notified() => Some(self.state.lock().outage),
                down = self.live(&world, handle) => down,
            };
            if down != Some(IN_PROCESS) {
                self.state.lock().deployer = None;
            }
            let node = self.state.lock().node.take();
            self.changed.notify_waiters();
            world.net.power_off(&self.machine);
            self.disk.power_off();
            if let Some(node) = node {
                node.cluster.control().end();
            }
            if std::mem::take(&mut self.state.lock().needs_replacement) {
                self.replace(&world).await;
            }
            match down {
                Some(down) => sleep(down).await,
                None => return self.lost.store(true, Relaxed),
            }
        }
    }

    /// Applies the remedy for a damaged Raft log: removes the node, so that it joins as a new node with an empty disk.
    async fn replace(&self, world: &World) {
        mishaps::remove(world, self).await;
        world.trace.event(format_args!("node {} was removed, and gets an empty disk", self.number));
        world.figures.lock().disks.replaced += 1;
        self.disk.erase();
        self.log_damaged.store(false, Relaxed);
        self.state.lock().replacements += 1;
        *self.identity.lock() = world.authority.identity(Role::Node, &*self.machine).expect("an identity can be made");
    }

    /// Handles a node whose control plane has failed permanently. That is a violation unless its Raft log was damaged.
    fn takes_no_part(&self, world: &World, why: &dyn Display) -> Option<Duration> {
        let what = format!("node {} takes no part any more: {why}", self.number);
        if self.log_damaged.load(Relaxed) {
            world.trace.event(format_args!("{what}"));
            self.state.lock().needs_replacement = true;
        } else {
            world.violation(what);
        }
        Some(RESTART * 10)
    }

    /// Runs the node once, and returns how long it stays down afterwards.
    async fn live(&self, world: &World, handle: Handle) -> Option<Duration> {
        let began = Instant::now();
        let node = match self.start(world, &handle).await {
            Ok(Some(node)) => node,
            Ok(None) => return Some(IN_PROCESS),
            Err(_) if !handle.has_power() => return std::future::pending().await,
            Err(node::Error::Dismissed(why)) => return self.dismissed(world, why),
            Err(node::Error::Cluster(cluster::Error::Removed { .. })) => return self.leaves(world),
            Err(
                why @ (node::Error::Control(_)
                | node::Error::Cluster(cluster::Error::Log(_) | cluster::Error::Control(_))),
            ) => return self.takes_no_part(world, &why),
            Err(e) => {
                world.violation(format!("node {} did not start: {e}", self.number));
                return Some(RESTART * 10);
            }
        };
        if world.is_calm() && began.elapsed() > UP_BUDGET {
            world.violation(format!("node {} took {} ms to start", self.number, began.elapsed().as_millis()));
        }
        let cluster = node.cluster().expect("it has a control plane").clone();
        world.trace.event(format_args!("node {} is up, with devices {:?}", self.number, cluster.own_devices()));
        self.state.lock().node =
            Some(Running { router: node.router().clone(), cluster, registry: node.registry().clone() });
        self.changed.notify_waiters();
        let order = tokio::select! {
            biased;
            why = node.dismissed() => return self.dismissed(world, why),
            why = node.failed() => {
                world.violation(format!("node {} has failed: {why}", self.number));
                return Some(RESTART);
            }
            why = node.unfit(STEP_DOWN_AFTER) => {
                world.trace.event(format_args!("node {} steps down: {why}", self.number));
                world.figures.lock().disks.step_downs += 1;
                node.step_down(&why).await;
                return Some(RESTART);
            }
            () = node.deploy_begun() => {
                node.switch().await;
                return Some(IN_PROCESS);
            }
            order = self.ordered() => order,
        };
        world.trace.event(format_args!("node {}: {order:?}", self.number));
        match order {
            Order::Crash { down } => down,
            Order::Stop { down } => {
                let drained = node.drain().await;
                world.trace.event(format_args!("node {}: {drained:?}", self.number));
                Some(down)
            }
        }
    }

    /// Handles the permanent loss of the node's lease, which stops the node.
    fn dismissed(&self, world: &World, why: Dismissed) -> Option<Duration> {
        match why {
            Dismissed::Removed => return self.leaves(world),
            Dismissed::Stopped(why) => return self.takes_no_part(world, &why),
            Dismissed::Fenced(why) => world.violation(format!("node {} was fenced: {why}", self.number)),
            Dismissed::GivenUp | Dismissed::Replaced => {}
        }
        world.trace.event(format_args!("node {} was given up, and ends", self.number));
        world.figures.lock().given_up += 1;
        Some(RESTART)
    }

    fn leaves(&self, world: &World) -> Option<Duration> {
        world.trace.event(format_args!("node {} was removed, and ends", self.number));
        self.absent.store(true, Relaxed);
        None
    }

    async fn ordered(&self) -> Order {
        loop {
            self.ordered.notified().await;
            if let Some(order) = self.state.lock().order.take() {
                return order;
            }
        }
    }

    /// Returns `None` if the node is to start again in its process.
    async fn start(&self, world: &World, handle: &Handle) -> Result<Option<Node>, node::Error> {
        self.machine.begin_process();
        let network: Arc<dyn Network> = self.machine.clone();
        let replacements = self.state.lock().replacements;
        let config = world.plan.config_of(self.number, self.number == 1 && replacements == 0);
        let options = checkpoints::Options { kept: config.checkpoints.kept as usize };
        let folder = |prefix| Arc::new(Folder::open(handle.clone(), prefix));
        let checkpoints = Checkpoints::open(folder(CHECKPOINTS), options)?;
        let control = RaftLog::open(folder(CONTROL), Path::new("the simulated disk"))?;
        let number = self.state.lock().devices.len() as u64;
        let plans = world.plan.devices_of(world.seed, self.number, number);
        let seed = world.seed ^ u64::from(self.number) << 40 ^ number << 48;
        let devices = SimDevices::new(seed, self.machine.clone(), world.trace.clone(), plans);
        let devices = Arc::new(devices.with_later(1, world.plan.later()));
        if world.is_calm() {
            devices.disarm();
        }
        self.state.lock().devices.push(devices.clone());
        let storage = Storage {
            node_id: format!("00000000-0000-4000-8000-00000000{replacements:02}{:02}", self.number),
            identity: self.identity.lock().clone(),
            dead_letters: self.letters.clone(),
            checkpoints: Some(checkpoints),
            jobs: Arc::new(handle.clone()),
            control: Arc::new(control),
            folder: None,
        };
        let mut registry = if world.plan.upgrades && number > 0 { upgrade::registry() } else { registry() };
        if world.plan.broadcasts {
            broadcasts::register(&mut registry);
        }
        if world.plan.retries {
            retries::register(&mut registry);
        }
        if world.plan.producers {
            producers::register(&mut registry);
        }
        if world.plan.letters {
            letters::register(&mut registry);
        }
        if world.plan.events {
            events::register(&mut registry);
        }
        if world.plan.rallies && !world.plan.deploys {
            rally::register(&mut registry);
        }
        if world.plan.tables.is_some() {
            tables::register(&mut registry);
        }
        if !world.plan.deploys {
            return Node::start(&config, registry, Environment { network, devices, storage }).await.map(Some);
        }
        let environment = Environment { network, devices: Arc::new(deploys::Choosy(devices)), storage };
        let reporter = node::reporter(&config)?;
        if self.state.lock().deployer.is_none() {
            let mut found = None;
            if cluster::is_member(&environment.storage.control)? {
                found = node::find_program(&config, &environment, &reporter.reports().waits_for).await?;
            }
            self.state.lock().deployer = Some(deploys::deployer(registry, &config, found));
        }
        let deployer = self.state.lock().deployer.clone().expect("it was just made");
        deployer.start(&config, environment, reporter).await
    }
}
