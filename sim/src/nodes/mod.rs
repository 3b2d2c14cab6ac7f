//! The fourth scenario: whole nodes of a cluster, which take over each other's devices while some die or lose contact.

mod audit;
mod broadcasts;
pub mod deploys;
pub mod disks;
mod ending;
mod events;
mod figures;
mod late;
mod layouts;
mod letters;
mod mishaps;
pub mod plan;
mod producers;
mod rally;
mod retries;
mod site;
pub mod tables;
mod takeover;
mod upgrade;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::client::{Client, Code, Options as ClientOptions};
use ringhold_actor::outbox::SHARDS;
use ringhold_cluster::balancer;
use ringhold_cluster::control::failpoint as about_leases;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, ranges};
use ringhold_node::runtime::failpoint;
use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{Request, Response};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};

pub use self::figures::{DiskFigures, Figures};
use self::plan::{Bias, Mishap, Plan};
use self::site::{Order, Running, Site};
use self::tables::Tables;
use crate::driver::{Report, in_runtime};
use crate::network::{Machine, Net};
use crate::observed::{self, PlantedFault};
use crate::random::{Random, Stream};
use crate::recovery::actors::{journal, sketch};
use crate::recovery::clients::{Driver, Log, connect};
use crate::recovery::plan::{self as doing, Operation};
use crate::recovery::story::Moments;
use crate::single_node::plan::PORT;
use crate::trace::Trace;

/// The options for running a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Print the trace as it grows.
    pub print: bool,
    /// Plant a fault, to test that the checks detect it.
    pub plant: Option<Plant>,
    /// Make a situation likely.
    pub bias: Option<Bias>,
    /// End the run soon after the first violation. A broken cluster can take long to use up all its budgets.
    pub stop_early: bool,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A fault in nodes.
    Node(Failpoint),
    /// A fault in the handling of leases.
    Leases(about_leases::Failpoint),
    /// A node never releases its devices because of a hung disk. Both of its ways to detect a hang are disabled.
    IgnoresHangs,
    /// A fault in the balancer.
    Balancer(balancer::Failpoint),
    /// A handler run is recorded with a timestamp that is far too old.
    Stamp,
}

/// Which handler run gets the wrong timestamp, if that fault is planted.
const STAMPED_WRONG: u64 = 60;

/// All messages must be handled within this simulated time.
const SETTLE_BUDGET: Duration = Duration::from_secs(60);
/// Within this simulated time after the last mishap, all nodes must be up, hold their leases, and have replicas.
const WELL_BUDGET: Duration = Duration::from_secs(60);
/// A client that starts after a node has died permanently must get all replies within this simulated time plus the
/// lease.
const FAILOVER_BUDGET: Duration = Duration::from_secs(8);
/// The extra time that such a client gets if datagrams are lost.
const LOSS_BUDGET: Duration = Duration::from_secs(10);
/// Once the cluster is healthy, the balancer must even out the shards within `EVEN_BUDGET` of simulated time. They must
/// then stay put for `REST`.
const EVEN_BUDGET: Duration = Duration::from_secs(60);
const REST: Duration = Duration::from_secs(60);
/// A whole run must finish within this simulated time.
const RUN_BUDGET: Duration = Duration::from_secs(1_800);
/// The interval at which conditions are polled.
const LOOK: Duration = Duration::from_millis(5);
/// The timeout for an operator's request.
const ADMIN_PATIENCE: Duration = Duration::from_secs(10);

/// Runs one seed. Any panic during the run counts as a violation.
pub fn run(seed: u64, options: Options) -> Report<Figures> {
    let (node, leases, balancer) = match options.plant {
        Some(Plant::Node(failpoint)) => (Some(failpoint), None, None),
        Some(Plant::Leases(failpoint)) => (None, Some(failpoint), None),
        Some(Plant::Balancer(failpoint)) => (None, None, Some(failpoint)),
        Some(Plant::IgnoresHangs) => {
            (Some(Failpoint::IgnoresHungDisk), Some(about_leases::Failpoint::IgnoresHungLog), None)
        }
        Some(Plant::Stamp) | None => (None, None, None),
    };
    failpoint::plant(node);
    about_leases::plant(leases);
    balancer::plant(balancer);
    let report = in_runtime(seed, simulate(seed, options));
    failpoint::plant(None);
    about_leases::plant(None);
    balancer::plant(None);
    report
}

async fn simulate(seed: u64, options: Options) -> Report<Figures> {
    let trace = Trace::new(options.print);
    let _logs = trace.take_logs();
    let plan = Plan::new(seed, options.bias);
    trace.event(format_args!("plan {plan:?}"));
    observed::begin(&trace, (options.plant == Some(Plant::Stamp)).then_some((PlantedFault::Stamp, STAMPED_WRONG)));
    let net = Net::start(seed, plan.weather, trace.clone());
    let authority = Authority::in_memory(&*net.machine(254, 0)).expect("an authority can be made");
    let mut world = World {
        seed,
        plan,
        trace: trace.clone(),
        net,
        authority,
        sites: Vec::new(),
        machines: Mutex::default(),
        logs: Mutex::default(),
        finished: Mutex::default(),
        moments: Arc::default(),
        violations: Mutex::default(),
        figures: Mutex::default(),
        calm: AtomicBool::new(false),
        stays: AtomicBool::new(false),
    };
    world.sites = (1..=world.plan.nodes + world.plan.joining).map(|number| Site::new(&world, number)).collect();
    let world = Arc::new(world);
    let keeping = LocalSet::new();
    for site in &world.sites {
        keeping.spawn_local(site.clone().supervise(world.clone()));
    }
    let running = async {
        tokio::select! {
            biased;
            () = world.run() => {}
            () = world.violated(), if options.stop_early => {}
        }
    };
    if keeping.run_until(timeout(RUN_BUDGET, running)).await.is_err() {
        world.violation(format!("it had not ended after {} s of simulated time", RUN_BUDGET.as_secs()));
    }
    drop(keeping);
    observed::take();
    let (figures, violations) = (*world.figures.lock(), std::mem::take(&mut *world.violations.lock()));
    Report::new(seed, &trace, violations, figures)
}

pub struct World {
    seed: u64,
    plan: Plan,
    trace: Trace,
    net: Net,
    authority: Authority,
    sites: Vec<Arc<Site>>,
    /// The clients' machines.
    machines: Mutex<Vec<Arc<Machine>>>,
    /// Each client's operations and their outcomes.
    logs: Mutex<Vec<Log>>,
    /// When the operations began and ended.
    moments: Arc<Mutex<Moments>>,
    /// Clients that have received all their replies. They stay connected, to resend messages that a node loses.
    finished: Mutex<Vec<Client>>,
    violations: Mutex<Vec<String>>,
    figures: Mutex<Figures>,
    /// The faults have stopped.
    calm: AtomicBool,
    /// Set to stop moving shards.
    stays: AtomicBool,
}

impl World {
    fn is_calm(&self) -> bool {
        self.calm.load(Relaxed)
    }

    fn violation(&self, violation: String) {
        self.trace.event(format_args!("VIOLATION {violation}"));
        let mut violations = self.violations.lock();
        if !violations.contains(&violation) {
            violations.push(violation);
        }
    }

    /// Resolves once there is a violation.
    async fn violated(&self) {
        while self.violations.lock().is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn run(self: &Arc<World>) {
        if let Err(why) = self.await_members().await {
            return self.violation(format!("a cluster to which nothing has happened yet is not well: {why}"));
        }
        let watching = tokio::spawn(watch(self.clone()));
        let mut working = JoinSet::new();
        for client in self.plan.clients.clone() {
            self.begin(client, &mut working);
        }
        let mut tables = match self.plan.tables {
            Some(plan) => Some(Tables::start(self.clone(), plan).await),
            None => None,
        };
        if !self.plan.balances {
            self.spread().await;
        }
        let moving = self.plan.moves.map(|moves| tokio::spawn(mishaps::move_shards(self.clone(), moves)));
        let rallying = self.plan.rallies.then(|| tokio::spawn(rally::play(self.clone())));
        let deploying = self.plan.deploys.then(|| tokio::spawn(deploys::play(self.clone())));
        let broadcasting = if self.plan.broadcasts { Some(broadcasts::start(self.clone()).await) } else { None };
        let retrying = if self.plan.retries { Some(retries::start(self.clone()).await) } else { None };
        let producing = if self.plan.producers { Some(producers::start(self.clone()).await) } else { None };
        let parcels = if self.plan.letters { Some(letters::Parcels::start(self.clone()).await) } else { None };
        let beacons = if self.plan.events { Some(events::Beacons::start(self.clone()).await) } else { None };
        let mut happening = JoinSet::new();
        for (after, mishap) in self.plan.mishaps.clone() {
            sleep(after).await;
            if self.plan.one_by_one
                && let Err(why) = self.well_within(WELL_BUDGET).await
            {
                self.violation(format!("after {} s of peace {why}", WELL_BUDGET.as_secs()));
                break;
            }
            // These mishaps must not overlap with unrepaired damage, or they could destroy the last good copy.
            let has_damage = self.plan.mishaps.iter().any(|(_, other)| matches!(other, Mishap::Damage(_)));
            let takes_copies = match mishap {
                Mishap::Damage(_) => true,
                Mishap::Leave { .. } | Mishap::HangUntilServed { .. } => has_damage,
                // A draining node holds no replicas, so the other of two nodes is left with the only copy.
                Mishap::Drain { .. } => has_damage && self.members().len() <= 2,
                _ => false,
            };
            if takes_copies && let Err(why) = self.intact_within(WELL_BUDGET).await {
                self.violation(format!("{} s after the last mishap began {why}", WELL_BUDGET.as_secs()));
                break;
            }
            self.trace.event(format_args!("{mishap:?}"));
            // A client that starts during the mishap.
            self.begin(self.plan.newcomer.clone(), &mut working);
            let happens = mishaps::inject(self.clone(), mishap);
            if self.plan.one_by_one || takes_copies {
                happens.await;
            } else {
                happening.spawn(happens);
            }
        }
        while happening.join_next().await.is_some() {}
        if self.plan.upgrades {
            self.upgrade_rest().await;
        }
        self.calm.store(true, Relaxed);
        for devices in self.sites.iter().flat_map(|site| site.devices()) {
            devices.disarm();
        }
        self.trace.event(format_args!("all is well from here on"));
        if let Err(why) = self.intact_within(WELL_BUDGET).await {
            self.violation(format!("{} s after the last mishap {why}", WELL_BUDGET.as_secs()));
        }
        if self.plan.balances
            && let Err(why) = self.await_balance().await
        {
            self.violation(why);
        }
        if let Some(moving) = moving {
            // Wait for the move in progress, which would continue even if its task were aborted.
            self.stays.store(true, Relaxed);
            moving.await.expect("a panic is noted where it happens");
        }
        for client in rallying.into_iter().chain(deploying).chain(broadcasting).chain(retrying).chain(producing) {
            client.await.expect("a panic is noted where it happens");
        }
        if let Some(parcels) = parcels
            && let Err(error) = async { parcels?.finish().await }.await
        {
            self.violation(format!("a client of the lockers has failed: {error}"));
        }
        if let Some(beacons) = beacons
            && let Err(error) = async { beacons?.finish().await }.await
        {
            self.violation(format!("a client of the beacons has failed: {error}"));
        }
        self.finish(&mut working).await;
        if let Some(node) = self.plan.failover {
            // Shards may just have moved to a device whose replicas are not in sync yet.
            if let Err(why) = self.well_within(WELL_BUDGET).await {
                self.violation(format!("{} s after the last move {why}", WELL_BUDGET.as_secs()));
            }
            // A backup also needs the devices without shards, such as those of a node that has just returned.
            if self.plan.tables.is_some_and(|tables| tables.backups)
                && timeout(WELL_BUDGET, self.until_all_have_replicas()).await.is_err()
            {
                self.violation(format!("after {} s, a device without shards has no replica", WELL_BUDGET.as_secs()));
            }
            self.lose_one(node).await;
        }
        if let Some(tables) = &mut tables {
            tables.stop().await;
        }
        let clients = std::mem::take(&mut *self.finished.lock());
        let evidence = self.end(clients).await;
        if let Some(tables) = tables {
            tables.end(&evidence).await;
        }
        watching.abort();
    }

    /// Waits until each node has its share of the shards, and checks that this lasts.
    async fn await_balance(&self) -> Result<(), String> {
        let state = || self.newest().ok_or("no node runs");
        let before = state()?;
        let since = Instant::now();
        // A node that has failed repeatedly receives its shards after a back-off.
        let failovers = before.nodes.keys().map(|node| before.times_given_up(*node)).max().unwrap_or(0);
        let budget = EVEN_BUDGET + balancer::backoff(failovers);
        loop {
            let shares = balancer::shares(&*state()?);
            if shares.iter().all(|share| share.shards.abs_diff(share.share) <= 1 + share.share / 50) {
                break;
            }
            if since.elapsed() > budget {
                return Err(format!("after {} s the shards are not even: {shares:?}", budget.as_secs()));
            }
            sleep(LOOK).await;
        }
        self.trace.event(format_args!("the shards are even after {} ms", since.elapsed().as_millis()));
        sleep(REST).await;
        let terms = |state: &State| state.shards.iter().map(|shard| shard.term).collect::<Vec<_>>();
        // Each move and each failover increments a shard's term.
        let moved = terms(&before).into_iter().zip(terms(&*state()?)).map(|(before, after)| after - before).max();
        match moved.unwrap_or(0) {
            0 | 1 => Ok(()),
            times => Err(format!("a shard has moved {times} times though nothing had happened")),
        }
    }

    /// Returns the sites that belong to the cluster.
    fn members(&self) -> Vec<&Arc<Site>> {
        self.sites.iter().filter(|site| !site.absent.load(Relaxed)).collect()
    }

    /// Waits until all initial nodes are members, and the cluster is healthy.
    async fn await_members(&self) -> Result<(), String> {
        let founders = usize::from(self.plan.nodes);
        let all = || {
            let nodes = || self.sites.iter().filter_map(|site| site.node());
            nodes().count() == founders && nodes().all(|node| node.cluster.state().nodes.len() == founders)
        };
        let since = Instant::now();
        while !all() {
            if since.elapsed() > WELL_BUDGET {
                return Err("not all nodes are members".into());
            }
            sleep(LOOK).await;
        }
        self.well_within(WELL_BUDGET).await
    }

    /// Restarts the nodes that still run the first release, one at a time.
    async fn upgrade_rest(&self) {
        for site in self.sites.iter().filter(|site| site.devices().len() == 1) {
            if let Err(why) = self.well_within(WELL_BUDGET).await {
                return self.violation(format!("with two releases side by side {why}"));
            }
            // A node that has restarted during the wait already runs the new release.
            if site.devices().len() > 1 {
                continue;
            }
            self.trace.event(format_args!("node {} is the next to be upgraded", site.number));
            self.figures.lock().stops += 1;
            site.order(Order::Stop { down: Duration::from_millis(100) });
            while site.devices().len() == 1 {
                sleep(LOOK).await;
            }
        }
    }

    /// Gives each device the same number of shards.
    async fn spread(&self) {
        let client = connect(self.client_options(true)).await;
        let manual = admin::Request::Set { name: "rebalance".into(), value: "manual".into() };
        let _ = client.request(Request::Cluster(manual), ADMIN_PATIENCE).await;
        let devices = usize::from(self.plan.nodes) * usize::from(self.plan.devices);
        for device in 1..devices {
            let shards = ranges((0..SHARDS as u32).filter(|shard| *shard as usize % devices == device));
            // Initially, the shards are all on the first node's devices, round-robin.
            for _ in 0..20 {
                let owners = self.newest().map(|state| state.shards.clone()).unwrap_or_default();
                let mut of: BTreeMap<DeviceNumber, Vec<u32>> = BTreeMap::new();
                for shard in shards.iter().flat_map(|range| range.clone()) {
                    if let Some(owner) = owners.get(shard as usize).and_then(|shard| shard.owner) {
                        of.entry(owner).or_default().push(shard);
                    }
                }
                of.remove(&(device as DeviceNumber));
                if of.is_empty() {
                    break;
                }
                for of in of.into_values() {
                    self.migrate(&client, of, device as DeviceNumber).await;
                }
            }
        }
        let _ = client.close().await;
    }

    /// Moves shards from one device to another, as an operator does.
    async fn migrate(&self, client: &Client, shards: Vec<u32>, to: DeviceNumber) {
        let nodes = |state: &State| {
            let from = state.shards.get(*shards.first()? as usize)?.owner?;
            Some((state.devices.get(&from)?.node, state.devices.get(&to)?.node))
        };
        let between = self.newest().and_then(|state| nodes(&state)).is_some_and(|(from, to)| from != to);
        self.trace.event(format_args!("{} shards, {:?} among them, move to device {to}", shards.len(), shards.first()));
        let request = Request::Cluster(admin::Request::Migrate { shards: ranges(shards.iter().copied()), to });
        let moved = client.request(request, ADMIN_PATIENCE).await;
        let mut figures = self.figures.lock();
        match &moved {
            Ok(Response::Cluster(_)) if between => figures.between_nodes += 1,
            Ok(_) => figures.migrations += 1,
            Err(_) => figures.called_off += 1,
        }
        self.trace.event(format_args!("that came to {:?}", moved.map_err(|e| e.to_string())));
    }

    /// Starts another client with this plan. Returns its machine and its log.
    fn begin(&self, plan: doing::Client, working: &mut JoinSet<Client>) -> (Arc<Machine>, Log) {
        self.begin_with(plan, |_| true, working)
    }

    /// Like [`World::begin`]. The client sends only the operations that satisfy `sends`.
    fn begin_with(
        &self,
        plan: doing::Client,
        sends: fn(&Operation) -> bool,
        working: &mut JoinSet<Client>,
    ) -> (Arc<Machine>, Log) {
        let mut logs = self.logs.lock();
        let source = logs.len() as u32;
        let log = Log::default();
        logs.push(log.clone());
        let random = Random::new(self.seed, Stream::Client, u64::from(source));
        let looks = self.plan.looks.then(|| Random::new(self.seed, Stream::ObservedTime, u64::from(source)));
        let (moments, trace) = (self.moments.clone(), self.trace.clone());
        let driver =
            Driver { source, plan, random, log: log.clone(), moments, looks, hands: self.plan.hands, sends, trace };
        drop(logs);
        let running = driver.run(self.client_options(false));
        let machine = self.machines.lock().last().expect("the client has just been given a machine").clone();
        let exit = self.plan.clients_exit.then(|| (self.net.clone(), machine.clone()));
        working.spawn(async move {
            let client = running.await;
            if let Some((net, machine)) = exit {
                while let Err(error) = client.make_durable().await {
                    assert_eq!(
                        error.code(),
                        Code::Interrupted,
                        "client {source} cannot make its messages durable: {error}"
                    );
                }
                net.power_off(&machine);
            }
            client
        });
        (machine, log)
    }

    /// Waits until these clients have received all their replies.
    async fn finish(&self, working: &mut JoinSet<Client>) {
        while let Some(client) = working.join_next().await {
            self.finished.lock().push(client.expect("a client's panic is noted where it happens"));
        }
    }

    fn client_options(&self, admin: bool) -> ClientOptions {
        let (number, machine) = {
            let mut machines = self.machines.lock();
            let number = machines.len();
            machines.push(self.net.machine(100 + number as u8, 0));
            (number, machines[number].clone())
        };
        let identity = self.authority.identity(Role::Operator, &*machine).expect("an identity can be made");
        let mut options = ClientOptions::new("", identity).with::<journal::Actor>().with::<sketch::Actor>();
        let members = self.members();
        options.addresses = members.iter().map(|site| site.machine.socket_address(PORT).to_string()).collect();
        options.addresses.rotate_left(number % members.len());
        options.network = machine;
        options.name = format!("client {number}");
        options.admin = admin;
        options
    }

    /// Returns the running nodes.
    fn running(&self) -> Vec<(&Arc<Site>, Running)> {
        self.sites.iter().filter_map(|site| Some((site, site.node()?))).collect()
    }

    /// Returns the newest state that any running node knows.
    fn newest(&self) -> Option<Arc<State>> {
        let states = self.running().into_iter().map(|(_, node)| node.cluster.control().state_at());
        states.max_by_key(|(version, _)| *version).map(|(_, state)| state)
    }

    /// Returns a node's site. Nodes are numbered in the order in which they join.
    fn site_of(&self, state: &State, node: NodeNumber) -> Option<&Arc<Site>> {
        let member = state.nodes.get(&node)?;
        self.sites.iter().find(|site| site.name() == member.name)
    }

    /// Waits until the cluster is healthy, ignoring lost nodes. The error describes the problem.
    async fn well_within(&self, budget: Duration) -> Result<(), String> {
        let since = Instant::now();
        loop {
            let well = self.well();
            match well {
                Ok(()) => return Ok(()),
                Err(why) if since.elapsed() > budget => return Err(why),
                Err(_) => sleep(LOOK).await,
            }
        }
    }

    fn well(&self) -> Result<(), String> {
        let newest = self.newest().ok_or("no node runs")?;
        let all = self.members();
        let live = all.iter().filter(|site| !site.lost.load(Relaxed)).count();
        for site in all.iter().filter(|site| !site.lost.load(Relaxed)) {
            let number = site.number;
            let node = site.node().ok_or(format!("node {number} does not run"))?;
            if !node.cluster.lease().is_some_and(|lease| lease.holds()) {
                return Err(format!("node {number} does not hold its lease"));
            }
            if node.cluster.state() != newest {
                return Err(format!("node {number} does not know the newest of what was agreed"));
            }
            let members = node.cluster.control().members();
            if members.changing || live >= 3 && all.len() == live && members.voters.len() < 3 {
                return Err(format!("node {number} knows of the voters {:?}", members.voters));
            }
            if let Some(device) =
                node.router.devices().iter().find(|device| !device.is_running() && !device.is_retired())
            {
                return Err(format!("device {} of node {number} does not run", device.number));
            }
        }
        for (number, device) in &newest.devices {
            if newest.shards_of(*number).next().is_none() {
                continue;
            }
            let runs = |node: NodeNumber| self.site_of(&newest, node)?.node();
            let Some(node) = runs(device.node) else { return Err(format!("device {number} is nobody's")) };
            if !node.router.devices().iter().any(|started| started.number == *number) {
                return Err(format!("device {number} has not begun on node {}", device.node));
            }
            if device.in_sync.iter().filter(|node| runs(**node).is_some()).count() < 2.min(live) {
                return Err(format!("device {number} has copies nowhere but on {:?}", device.in_sync));
            }
        }
        Ok(())
    }

    /// Kills a node permanently, and checks that a new client is served soon.
    async fn lose_one(&self, number: u64) {
        let members = self.members();
        // With two nodes, only one votes.
        if members.len() < 3 {
            return;
        }
        let site = members[number as usize % members.len()];
        self.trace.event(format_args!("node {} dies for good", site.number));
        self.figures.lock().power_failures += 1;
        site.lost.store(true, Relaxed);
        site.order(Order::Crash { down: None });
        let died = Instant::now();
        let mut working = JoinSet::new();
        self.begin(self.plan.newcomer.clone(), &mut working);
        let budget = self.failover_budget();
        if timeout(budget, self.finish(&mut working)).await.is_err() {
            self.violation(format!("node {} died, and {} ms later not all is served", site.number, budget.as_millis()));
            self.finish(&mut working).await;
        }
        let took = died.elapsed().as_millis() as u64;
        let mut figures = self.figures.lock();
        figures.failover_ms = took.max(figures.failover_ms);
    }

    /// Returns how long a new client may wait for all its replies after a node has failed.
    fn failover_budget(&self) -> Duration {
        let loss = if self.plan.weather.loss_per_mille > 0 { LOSS_BUDGET } else { Duration::ZERO };
        self.plan.config.node.lease * 4 + FAILOVER_BUDGET + loss
    }
}

/// Keeps checking that no two nodes hold the same device, or run different revisions. Never returns.
async fn watch(world: Arc<World>) {
    loop {
        let mut held: BTreeMap<DeviceNumber, NodeNumber> = BTreeMap::new();
        for (_, node) in world.running() {
            let (cluster, number) = (&node.cluster, node.cluster.number());
            if !cluster.lease().is_some_and(|lease| lease.holds()) {
                continue;
            }
            for (device, _) in cluster.state().devices_of(number) {
                if let Some(other) = held.insert(device, number) {
                    world.violation(format!("nodes {other} and {number} both hold device {device}"));
                }
            }
        }
        deploys::check_one_revision(&world);
        sleep(LOOK).await;
    }
}
