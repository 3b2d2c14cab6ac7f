//! The second scenario: a node recovers from its checkpoints after device crashes and power failures.

pub mod actors;
pub mod check;
pub mod clients;
pub mod plan;
pub mod story;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::ActorId;
use ringhold::client::{Client, Error, Options as ClientOptions};
use ringhold_cluster::state::Command;
use ringhold_node::membership::shards::ShardSet;
use ringhold_node::node::{Environment, Node, Storage};
use ringhold_node::runtime::failpoint;
use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_storage::blocks;
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::{DeadLetters, InMemory};
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::Network;
use ringhold_wire::tls::{Authority, Identity, Role};
use ringhold_wire::wire::Request;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::actors::{journal, sketch};
use self::check::Evidence;
use self::clients::{Driver, Log, connect, look, registry};
use self::plan::{DELAY_MAX, Failure, Operation, Plan};
use self::story::Moments;
use crate::devices::SimDevices;
use crate::disk::{Handle, SimDisk};
use crate::driver::{Report, counters, in_runtime};
use crate::network::{Machine, Net};
use crate::observed;
use crate::random::{Random, Stream};
use crate::single_node::check::ClientOutcome;
use crate::single_node::{NODE_ID, ask_node};
use crate::trace::Trace;

/// The options for running a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Print the trace as it grows.
    pub print: bool,
    /// Plant a fault, to test that the checks detect it.
    pub plant: Option<Plant>,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A fault in the node.
    Node(Failpoint),
    /// The manifest of a checkpoint is durable before its chunks are.
    ManifestsFirst,
    /// A record of the commit log counts as durable without a sync.
    LogNotSynced,
    /// Every read of an actor returns the result of the first read.
    LooksBack,
}

counters! {
    /// The counters of a run, which show how much it exercised.
    pub struct Figures {
        pub answers: u64,
        pub device_restarts: u64,
        /// Hosts that started on a different backend from their predecessor's.
        pub device_moves: u64,
        pub power_failures: u64,
        pub syncs: u64,
        pub writes_lost: u64,
        pub writes_torn: u64,
        pub no_room_on_disk: u64,
        pub reconnects: u64,
        pub clock_jumps: u64,
        /// How often shards moved from one device to another. The next field counts aborted moves.
        pub migrations: u64,
        pub migrations_called_off: u64,
    }
}

/// Everything must be handled, and the node drained, within this simulated time.
const SETTLE_BUDGET: Duration = Duration::from_secs(60);
/// A node that starts from a disk must be up, and then answer a new client, within this simulated time.
const UP_BUDGET: Duration = Duration::from_secs(10);
/// A whole run must end within this simulated time.
const RUN_BUDGET: Duration = Duration::from_secs(1_800);

/// Runs one seed. Any panic during the run counts as a violation.
pub fn run(seed: u64, options: Options) -> Report<Figures> {
    failpoint::plant(match options.plant {
        Some(Plant::Node(failpoint)) => Some(failpoint),
        _ => None,
    });
    let report = in_runtime(seed, simulate(seed, options));
    failpoint::plant(None);
    report
}

async fn simulate(seed: u64, options: Options) -> Report<Figures> {
    let trace = Trace::new(options.print);
    let _logs = trace.take_logs();
    let mut plan = Plan::new(seed);
    plan.disk.manifests_first = options.plant == Some(Plant::ManifestsFirst);
    plan.disk.forgets =
        (options.plant == Some(Plant::LogNotSynced)).then_some(ringhold_storage::commit_log::PAGE_KEY_PREFIX);
    trace.event(format_args!("plan {plan:?}"));
    observed::begin(&trace, None);
    let net = Net::start(seed, plan.weather, trace.clone());
    let mut world = World {
        seed,
        plan,
        trace: trace.clone(),
        net,
        devices: Vec::new(),
        logs: Vec::new(),
        clients: Vec::new(),
        moves: Arc::default(),
        moments: Arc::default(),
        violations: Vec::new(),
        figures: Figures::default(),
    };
    world.moments.lock().stale = options.plant == Some(Plant::LooksBack);
    if timeout(RUN_BUDGET, world.run()).await.is_err() {
        world.violations.push(format!("it had not ended after {} s of simulated time", RUN_BUDGET.as_secs()));
    }
    observed::take();
    Report::new(seed, &trace, world.violations, world.figures)
}

struct World {
    seed: u64,
    plan: Plan,
    trace: Trace,
    net: Net,
    /// The devices of each start of the node.
    devices: Vec<Arc<SimDevices>>,
    /// The log of each client.
    logs: Vec<Log>,
    /// Clients that have finished their operations. They resend their retained messages if the node dies.
    clients: Vec<Client>,
    /// How many shard moves succeeded, and how many were aborted.
    moves: Arc<Mutex<(u64, u64)>>,
    /// When the clients' calls began and ended.
    moments: Arc<Mutex<Moments>>,
    violations: Vec<String>,
    figures: Figures,
}

/// The node's machine, and the state that survives its power failures.
struct Site {
    machine: Arc<Machine>,
    authority: Authority,
    identity: Identity,
    disk: SimDisk,
    letters: Arc<dyn DeadLetters>,
    /// The Raft log of the node's cluster. It has its own disk, which never fails.
    log: Arc<blocks::InMemory>,
}

impl World {
    async fn run(&mut self) {
        let machine = self.net.machine(1, 0);
        let network: Arc<dyn Network> = machine.clone();
        let authority = Authority::in_memory(&*network).expect("an authority can be made");
        let (net, off) = (self.net.clone(), machine.clone());
        let off = Box::new(move || net.power_off(&off));
        let disk = SimDisk::new(self.seed, self.plan.disk.clone(), self.trace.clone(), off);
        let letters = Arc::new(InMemory::new(self.plan.config.dead_letters.kept));
        let identity = authority.identity(Role::Node, &*network).expect("an identity can be made");
        let site = Site { machine, authority, identity, disk, letters, log: Arc::default() };

        let mut clocks = JoinSet::new();
        for (after, by_us) in self.plan.clock_jumps.clone() {
            let (machine, trace) = (site.machine.clone(), self.trace.clone());
            clocks.spawn(async move {
                sleep(after).await;
                trace.event(format_args!("the node's clock is set by {by_us} us"));
                machine.set_clock(by_us);
            });
        }
        let mut working = JoinSet::new();
        for client in self.plan.clients.clone() {
            self.begin(&site, client, &mut working);
        }
        for failure in self.plan.failures.clone() {
            let (writes, after) = match failure {
                Failure::After(after) => (None, after),
                Failure::Write(write) => (Some(write), RUN_BUDGET),
            };
            let handle = site.disk.power_on(writes);
            // If the node finishes its work first, its power fails at that point.
            tokio::select! {
                biased;
                () = site.disk.failure() => {}
                () = sleep(after) => {}
                _ = self.live(&site, handle, &mut working) => {}
            }
            self.power_off_and_wait(&site).await;
            // A new client arrives while the node is still working for the earlier ones.
            self.begin(&site, self.plan.newcomer.clone(), &mut working);
        }
        let handle = site.disk.power_on(None);
        if let Some(node) = self.live(&site, handle, &mut working).await {
            self.end(&site, node).await;
        }

        while let Some(set) = clocks.join_next().await {
            self.figures.clock_jumps += u64::from(set.is_ok());
        }
        let disk = site.disk.figures();
        self.figures.syncs = disk.syncs;
        (self.figures.writes_lost, self.figures.writes_torn) = (disk.lost, disk.torn);
        self.figures.no_room_on_disk = disk.full;
        self.violations.extend(site.disk.violations());
    }

    /// Starts one more client.
    fn begin(&mut self, site: &Site, plan: plan::Client, working: &mut JoinSet<Client>) {
        let source = self.logs.len() as u32;
        let log = Log::default();
        let driver = Driver {
            source,
            plan,
            random: Random::new(self.seed, Stream::Client, u64::from(source)),
            log: log.clone(),
            moments: self.moments.clone(),
            looks: self.plan.looks.then(|| Random::new(self.seed, Stream::ObservedTime, u64::from(source))),
            hands: self.plan.hands,
            sends: |_| true,
            trace: self.trace.clone(),
        };
        working.spawn(driver.run(self.client_options(site, 10 + source as u8)));
        self.logs.push(log);
    }

    /// Starts the node, and runs it until the clients have finished and it has handled all their messages.
    async fn live(&mut self, site: &Site, handle: Handle, working: &mut JoinSet<Client>) -> Option<Node> {
        let node = self.start(site, handle).await?;
        let _moving = self.begin_moves(&node);
        self.probe(site).await;
        while let Some(client) = working.join_next().await {
            self.clients.push(client.expect("a client's panic is noted where it happens"));
        }
        for client in &self.clients {
            // A response shows that the client has reached this node. The flush then shows that its retained messages
            // have too.
            let request = Request::Inspect { type_id: sketch::id(0).type_id, key: sketch::id(0).key.into() };
            match ask_node(client, request).await {
                Ok(_) | Err(Error::Failed(_)) => {}
                Err(error) => self.violations.push(format!("a client did not come back: {error}")),
            }
            if let Err(error) = client.flush().await {
                self.violations.push(format!("a client does not know what became of its tells: {error}"));
            }
        }
        self.settle(&node).await;
        Some(node)
    }

    /// Keeps moving shards between the node's devices until the returned set is dropped.
    fn begin_moves(&self, node: &Node) -> JoinSet<()> {
        let mut moving = JoinSet::new();
        if let Some(moves) = self.plan.moves {
            let (router, migrator) = (node.router().clone(), node.migrator().clone());
            let (trace, counts) = (self.trace.clone(), self.moves.clone());
            let names: Vec<String> = router.devices().iter().map(|device| device.name.clone()).collect();
            let mut random = Random::new(self.seed, Stream::Moves, self.devices.len() as u64);
            let control = node.cluster().expect("it has a control plane").control().clone();
            moving.spawn(async move {
                // No other shards should move. If the power fails first, the next start repeats this setting.
                let manual = Command::Set { name: "rebalance".into(), value: "manual".into() };
                let _ = control.propose(manual, Duration::from_secs(1)).await;
                loop {
                    let pause_us = random.between(1, moves.pause_max.as_micros() as u64);
                    sleep(Duration::from_micros(pause_us)).await;
                    let from = random.below(names.len() as u64) as u16;
                    let to = (u64::from(from) + random.between(1, names.len() as u64 - 1)) as usize % names.len();
                    let own = router.shards().owned_by(from);
                    let shards: ShardSet = own.iter().filter(|_| random.per_mille(moves.shards_per_mille)).collect();
                    if shards.is_empty() {
                        continue;
                    }
                    trace.event(format_args!("{} shards move from device {from} to {to}", shards.len()));
                    let moved = migrator.migrate(shards, &names[to]).await;
                    match &moved {
                        Ok(_) => counts.lock().0 += 1,
                        Err(_) => counts.lock().1 += 1,
                    }
                    trace.event(format_args!("that came to {:?}", moved.map_err(|e| e.to_string())));
                }
            });
        }
        moving
    }

    /// Starts the node from the contents of its disk.
    async fn start(&mut self, site: &Site, handle: Handle) -> Option<Node> {
        let began = Instant::now();
        site.machine.begin_process();
        let network: Arc<dyn Network> = site.machine.clone();
        let options = checkpoints::Options { kept: self.plan.config.checkpoints.kept as usize };
        let store = loop {
            match Checkpoints::open(Arc::new(handle.clone()), options.clone()) {
                Ok(store) => break store,
                // The node reports the full disk, and its operator would retry.
                Err(checkpoints::Error::Blocks(blocks::Error::DiskFull(_))) => sleep(Duration::from_millis(100)).await,
                Err(error) => {
                    self.not_started(site, &error);
                    return None;
                }
            }
        };
        self.check_durable_checkpoints(site, &store);
        let control = RaftLog::open(site.log.clone(), Path::new("the simulated disk")).expect("it is in memory");
        let number = self.devices.len();
        let devices = SimDevices::new(
            self.seed ^ (number as u64) << 48,
            site.machine.clone(),
            self.trace.clone(),
            self.plan.devices[number].clone(),
        );
        self.devices.push(Arc::new(devices));
        let environment = Environment {
            network,
            devices: self.devices[number].clone(),
            storage: Storage {
                dead_letters: site.letters.clone(),
                checkpoints: Some(store),
                jobs: Arc::new(handle),
                control: Arc::new(control),
                ..Storage::in_memory(NODE_ID, site.identity.clone())
            },
        };
        let node = match Node::start(&self.plan.config, registry(), environment).await {
            Ok(node) => node,
            Err(error) => {
                self.not_started(site, &error);
                return None;
            }
        };
        if began.elapsed() > UP_BUDGET {
            self.violations.push(format!("the node took {} ms to start", began.elapsed().as_millis()));
        }
        Some(node)
    }

    /// Records that the node did not start. That is a violation only if it has power.
    fn not_started(&mut self, site: &Site, error: &dyn std::error::Error) {
        self.trace.event(format_args!("the node did not start: {error}"));
        if site.disk.has_power() {
            self.violations.push(format!("the node did not start: {error}"));
        }
    }

    /// Checks that each device's newest durable checkpoint still exists.
    fn check_durable_checkpoints(&mut self, site: &Site, store: &Checkpoints) {
        for index in 0..self.plan.config.devices.0.len() {
            let device = self.plan.config.device_name(index);
            let durable = site.disk.epoch(&device);
            let found = store.latest(&device).map(|found| found.checkpoint.map_or(0, |manifest| manifest.epoch));
            self.trace.event(format_args!("device {device} has checkpoint {found:?}, and {durable} was durable"));
            if site.disk.has_power() && found.as_ref().is_ok_and(|found| *found < durable) {
                self.violations.push(format!("{device} goes back to {found:?}, and checkpoint {durable} was durable"));
            }
        }
    }

    /// Checks that the node serves a client that it has not seen before.
    async fn probe(&mut self, site: &Site) {
        let options = self.client_options(site, 100 + self.devices.len() as u8);
        let served = async {
            let client = connect(options).await;
            let request = Request::Inspect { type_id: sketch::id(0).type_id, key: sketch::id(0).key.into() };
            let answer = ask_node(&client, request).await;
            let _ = client.close().await;
            answer
        };
        match timeout(UP_BUDGET, served).await {
            // "No such actor" and "too busy to be inspected" also count as responses from the node.
            Ok(Ok(_) | Err(Error::Failed(_))) => {}
            other => self.violations.push(format!("a node that had started did not serve a new client: {other:?}")),
        }
    }

    /// Cuts the power, if it is still on, and waits a while.
    async fn power_off_and_wait(&mut self, site: &Site) {
        site.disk.power_off();
        self.figures.power_failures += 1;
        sleep(Duration::from_millis(site.disk.draw(2_000))).await;
    }

    async fn settle(&mut self, node: &Node) {
        if !node.router().settled(SETTLE_BUDGET).await {
            self.violations.push(format!("not everything was handled within {} s", SETTLE_BUDGET.as_secs()));
        }
    }

    /// Inspects the final states, and checks that a drain and a restart do not change them.
    async fn end(&mut self, site: &Site, node: Node) {
        let failures = self.figures.power_failures;
        self.devices.last().expect("one is running").disarm();
        // Wait until every timer has fired, and any restarting device is up again.
        sleep(DELAY_MAX + Duration::from_secs(1)).await;
        self.settle(&node).await;
        let states = self.look(site).await;
        for client in std::mem::take(&mut self.clients) {
            self.figures.reconnects += client.stats().reconnects;
            if let Err(error) = client.close().await {
                self.violations.push(format!("a client closed, and was told: {error}"));
            }
        }
        let drained = node.drain().await;
        self.trace.event(format_args!("{drained:?}"));
        if !drained.complete {
            self.violations.push(format!("the drain was not complete: {drained:?}"));
        }
        self.power_off_and_wait(site).await;
        let handle = site.disk.power_on(None);
        if let Some(node) = self.start(site, handle).await {
            self.devices.last().expect("one is running").disarm();
            for (before, after) in states.iter().zip(self.look(site).await) {
                if *before != after {
                    self.violations
                        .push(format!("{:?} was {:x?} before the drain, and is {:x?}", before.0, before.1, after.1));
                }
            }
            node.drain().await;
        }
        let crashed = self.devices.iter().flat_map(|devices| devices.crashed()).any(|crashed| crashed);
        (self.figures.migrations, self.figures.migrations_called_off) = *self.moves.lock();
        self.figures.device_moves = self.devices.iter().map(|devices| devices.moves()).sum();
        self.figures.device_restarts = self
            .devices
            .iter()
            .flat_map(|devices| devices.terms())
            .map(|terms| u64::from(terms.saturating_sub(1)))
            .sum();
        let operations: Vec<Vec<(Operation, ClientOutcome)>> = self.logs.iter().map(|log| log.lock().clone()).collect();
        let answered = |(_, said): &&(Operation, ClientOutcome)| matches!(said, ClientOutcome::Reply(_));
        self.figures.answers = operations.iter().flatten().filter(answered).count() as u64;
        let devices = self.plan.moves.is_none().then_some(self.plan.config.devices.0.len());
        let committed = self.plan.committed();
        let (moments, runs) = (self.moments.lock().clone(), observed::so_far());
        let evidence = Evidence {
            committed,
            devices,
            operations,
            moments,
            runs,
            states,
            failures,
            crashed,
            stops: false,
            clock_jumps: self.plan.clock_jumps.clone(),
        };
        self.violations.extend(check::check(&evidence));
    }

    /// Returns the state of every possible actor.
    async fn look(&mut self, site: &Site) -> Vec<(ActorId, Option<Vec<u8>>)> {
        let client = connect(self.client_options(site, 200 + self.devices.len() as u8)).await;
        let looked = look(&client, self.logs.len() as u64).await;
        let _ = client.close().await;
        let failed = looked.iter().filter_map(|looked| looked.as_ref().err().cloned());
        self.violations.extend(failed);
        looked.into_iter().flatten().collect()
    }

    fn client_options(&self, site: &Site, machine: u8) -> ClientOptions {
        let identity = site.authority.identity(Role::Client, &*site.machine).expect("an identity can be made");
        let address = site.machine.socket_address(self.plan.config.node.listen.port());
        let mut options =
            ClientOptions::new(address.to_string(), identity).with::<journal::Actor>().with::<sketch::Actor>();
        options.network = self.net.machine(machine, 0);
        options.name = format!("client {machine}");
        options
    }
}
