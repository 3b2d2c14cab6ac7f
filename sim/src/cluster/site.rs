//! A node's machine: the state that survives a power failure, and the loop that restarts the node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::control::{Control, Options, Role, Timing};
use ringhold_storage::raft_log::RaftLog;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::World;
use super::history::digest;
use super::leases;
use super::wires::{NodeCalls, Wires};
use crate::disk::{self, Figures, Handle, SimDisk};
use crate::network::Machine;
use crate::random::{Random, Stream};

/// A node's machine.
pub struct Site {
    pub number: u64,
    network: Arc<Machine>,
    timing: Timing,
    state: Mutex<State>,
    /// The incarnation of the node that its cluster knows. It grows after each graceful shutdown.
    run: AtomicU64,
    /// Notified when the node dies.
    dead: Notify,
    ordered: Notify,
    /// The node's disk was lost, so the node must no longer participate.
    pub wiped: AtomicBool,
}

struct State {
    address: String,
    moves: u16,
    disk: SimDisk,
    /// The counters of disks that were lost.
    figures: Vec<Figures>,
    node: Option<Control>,
    order: Option<Order>,
    random: Random,
}

/// An instruction to stop a node.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    Crash {
        down: Duration,
    },
    Move {
        down: Duration,
    },
    Wipe,
    /// Shut down gracefully.
    End {
        down: Duration,
    },
    /// Stop permanently.
    Stop,
}

impl Site {
    pub fn new(world: &World, number: u64) -> Arc<Site> {
        let random = Random::new(world.seed, Stream::Chaos, 100 + number);
        let network = world.net.machine(number as u8, 0);
        network.set_drift(world.plan.drift_of(world.seed, number));
        Arc::new(Site {
            number,
            network,
            timing: world.plan.timing_of(world.seed, number),
            state: Mutex::new(State {
                address: format!("10.0.0.{number}:7000"),
                moves: 0,
                disk: world.disk(number, 0),
                figures: Vec::new(),
                node: None,
                order: None,
                random,
            }),
            run: AtomicU64::new(1),
            dead: Notify::new(),
            ordered: Notify::new(),
            wiped: AtomicBool::new(false),
        })
    }

    /// Returns the node, if it is running.
    pub fn node(&self) -> Option<Control> {
        self.state.lock().node.clone()
    }

    pub fn run(&self) -> u64 {
        self.run.load(Relaxed)
    }

    pub fn address(&self) -> String {
        self.state.lock().address.clone()
    }

    /// Gives the node another address from its next start on.
    pub fn relocate(&self) {
        let mut state = self.state.lock();
        state.moves += 1;
        state.address = format!("10.0.0.{}:{}", self.number, 7_000 + state.moves);
    }

    pub fn order(&self, order: Order) {
        self.state.lock().order = Some(order);
        self.ordered.notify_one();
    }

    /// Returns whether the node's log has entries that other nodes rely on.
    pub fn is_in(&self) -> bool {
        self.node().is_some_and(|node| node.status().last_log.is_some())
    }

    /// Resolves once `node` is no longer the running node.
    pub async fn death(&self, node: &Control) {
        loop {
            let dead = self.dead.notified();
            if !self.state.lock().node.as_ref().is_some_and(|running| running.is(node)) {
                return;
            }
            dead.await;
        }
    }

    pub fn figures(&self) -> Figures {
        let state = self.state.lock();
        let mut sum = state.disk.figures();
        for lost in &state.figures {
            sum.syncs += lost.syncs;
            sum.lost += lost.lost;
            sum.torn += lost.torn;
        }
        sum
    }

    /// Starts the node and restarts it after each power failure, until it is told to stop.
    pub async fn supervise(self: Arc<Site>, world: Arc<World>) {
        loop {
            let (disk, fails) = {
                let mut state = self.state.lock();
                let fails = !world.is_calm() && state.random.per_mille(world.plan.failing_per_mille);
                let writes = state.random.between(5, 600);
                (state.disk.clone(), fails.then_some(writes))
            };
            let handle = disk.power_on(fails);
            let down = tokio::select! {
                biased;
                () = disk.failure() => Some(Duration::from_millis(self.state.lock().random.between(10, 3_000))),
                down = self.live(&world, handle) => down,
            };
            self.die(&world);
            let Some(down) = down else { return };
            sleep(down).await;
        }
    }

    /// Runs the node once. Returns how long it then stays down, or `None` if it stops permanently.
    async fn live(self: &Arc<Site>, world: &Arc<World>, handle: Handle) -> Option<Duration> {
        match self.start(world, handle).await {
            Ok(node) => {
                world.trace.event(format_args!("node {} runs at {}", self.number, self.address()));
                node.advertise(&self.address());
                node.look_at(world.places(self.number));
                world.wires.connect(&self.address(), &node);
                self.state.lock().node = Some(node.clone());
                tokio::spawn(watch(self.clone(), world.clone(), node.clone()));
                tokio::spawn(keep_members(self.clone(), world.wires.clone(), node.clone()));
                tokio::spawn(leases::run_lease_protocol(self.clone(), world.clone(), node));
            }
            Err(e) => world.violation(format!("node {} did not start: {e}", self.number)),
        }
        loop {
            self.ordered.notified().await;
            let Some(order) = self.state.lock().order.take() else { continue };
            world.trace.event(format_args!("node {}: {order:?}", self.number));
            if let Order::End { down } = order {
                if let Some(node) = self.node() {
                    world.wires.while_awake(self.number, leases::end(self, world, &node)).await;
                    // The shutdown report applies to this incarnation even if no node received it, so start a new one.
                    self.run.fetch_add(1, Relaxed);
                    // The node may have learned that it was declared dead. That does not apply to its next start.
                    self.state.lock().order.take_if(|order| matches!(order, Order::Crash { .. }));
                }
                return Some(down);
            }
            if let Order::Move { .. } = order {
                self.relocate();
            }
            let mut state = self.state.lock();
            match order {
                Order::Crash { down } | Order::Move { down } => return Some(down),
                Order::Wipe => {
                    self.wiped.store(true, Relaxed);
                    let old = std::mem::replace(&mut state.disk, world.disk(self.number, 1));
                    state.figures.push(old.figures());
                    if world.options.plant == Some(super::Plant::SameIdentity) {
                        world.copy_identity(&old, &state.disk);
                    }
                    return Some(Duration::from_millis(500));
                }
                Order::End { .. } | Order::Stop => return None,
            }
        }
    }

    async fn start(&self, world: &World, handle: Handle) -> Result<Control, String> {
        let log = RaftLog::open(Arc::new(handle.clone()), Path::new("the simulated disk")).map_err(|e| e.to_string());
        let log = match log {
            Ok(log) => log,
            // The power has failed in the meantime.
            Err(_) if !handle.has_power() => return std::future::pending().await,
            Err(e) => return Err(e),
        };
        let calls = Arc::new(NodeCalls { wires: world.wires.clone(), number: self.number });
        let (network, timing) = (self.network.clone(), self.timing);
        let options =
            Options { number: self.number, log: Arc::new(log), disk: Arc::new(handle.clone()), calls, network, timing };
        match Control::start(options).await {
            Err(_) if !handle.has_power() => std::future::pending().await,
            started => started.map_err(|e| e.to_string()),
        }
    }

    fn die(&self, world: &World) {
        world.wires.disconnect(self.number);
        let (node, disk) = {
            let mut state = self.state.lock();
            (state.node.take(), state.disk.clone())
        };
        disk.power_off();
        if let Some(node) = node {
            node.end();
        }
        self.dead.notify_waiters();
    }
}

/// Checks the invariants after every change on a node.
async fn watch(site: Arc<Site>, world: Arc<World>, node: Control) {
    let empty = site.wiped.load(Relaxed);
    let look = async {
        let mut seen = 0;
        loop {
            seen = node.changed(seen).await;
            let (index, state) = node.state_at();
            let (role, term) = node.role();
            let mut nodes = world.nodes.lock();
            if let Some(index) = index {
                let hash = digest(&state);
                world
                    .trace
                    .event(format_args!("node {} applied {index}: {hash:016x}, {role:?} in {term}", site.number));
                nodes.applied(site.number, index, hash);
                nodes.devices(&state);
            }
            nodes.role(site.number, role, term);
            drop(nodes);
            leases::check(&world);
            let mut nodes = world.nodes.lock();
            // A node without power is expected to stop.
            if role == Role::Stopped && site.state.lock().disk.has_power() {
                let why = node.status().stopped;
                nodes.violations.push(format!("the control plane of node {} has stopped: {why:?}", site.number));
                return;
            }
            if empty && index.is_some() {
                nodes.violations.push(format!("node {} takes part after it has lost its disk", site.number));
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = site.death(&node) => {}
        () = look => {}
    }
}

async fn keep_members(site: Arc<Site>, wires: Wires, node: Control) {
    tokio::select! {
        biased;
        () = site.death(&node) => {}
        () = wires.while_awake(site.number, node.keep_members()) => {}
    }
}

/// Creates a disk for a node.
pub fn disk(world: &World, number: u64, which: u64) -> SimDisk {
    let plan = disk::Plan {
        full: Vec::new(),
        job_max: world.plan.job_max,
        manifests_first: false,
        forgets: match world.options.plant {
            Some(super::Plant::ForgetsEntries) => Some(b"e"),
            Some(super::Plant::ForgetsVotes) => Some(b"nvote"),
            _ => None,
        },
        goes_back: world.options.plant == Some(super::Plant::GoesBack),
    };
    SimDisk::new(world.seed ^ (number << 32) ^ (which << 48), plan, world.trace.clone(), Box::new(|| ()))
}
