//! The third scenario: the control plane of a cluster whose nodes crash, are partitioned, move, join and leave.

mod clients;
pub mod history;
mod leases;
pub mod linear;
mod mishaps;
pub mod plan;
mod site;
pub mod wires;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::control::failpoint::{self, Failpoint};
use ringhold_cluster::state::{Admission, Cluster, Command, Member, Outcome, State, sample};
use ringhold_storage::blocks::Blocks;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::clients::client;
use self::history::{Ask, Heard, History, Nodes, Seen};
use self::mishaps::{end, inject, pause};
use self::plan::{Plan, STAYS, Situation};
use self::site::Site;
use self::wires::Wires;
use crate::disk::SimDisk;
use crate::driver::{Report, counters, in_runtime};
use crate::network::{Net, Weather};
use crate::trace::Trace;

/// The options for running a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Print the trace as it grows.
    pub print: bool,
    /// Plant a fault, to test that the checks detect it.
    pub plant: Option<Plant>,
    /// Construct this situation instead of injecting the seed's mishaps.
    pub situation: Option<Situation>,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// Entries are acknowledged before they are durable.
    ForgetsEntries,
    /// Votes are acknowledged before they are durable.
    ForgetsVotes,
    /// A restarted node has silently lost its latest writes.
    GoesBack,
    /// Reads go to a node that considers itself the leader, without confirmation from any other node.
    ReadsTheLeader,
    /// Reads use the local state of any node.
    ReadsAnyNode,
    /// A command that may have been applied is reported as failed.
    DeniesTheUnknown,
    /// A node that has lost its disk keeps its old identity.
    SameIdentity,
    /// One node receives a different command from the others.
    AltersCommands,
    /// A client is told that its command was applied before it was.
    AnswersEarly,
    /// A node makes a mistake in the lease protocol.
    Leases(Failpoint),
}

counters! {
    /// The counters of a run, which show how much it exercised.
    pub struct Figures {
        pub operations: u64,
        pub unknown: u64,
        pub entries: u64,
        pub terms: u64,
        pub calls: u64,
        pub messages_lost: u64,
        pub power_failures: u64,
        pub writes_lost: u64,
        pub writes_torn: u64,
        pub snapshots: u64,
        pub joined: u64,
        pub left: u64,
        pub wiped: u64,
        pub paused: u64,
        /// Nodes that shut down gracefully and whose notice the others received.
        pub ended: u64,
        /// Devices that failed over to another node.
        pub failovers: u64,
        /// The longest time for which a dead node's device had no holder, in the final check.
        pub failover_ms: u64,
        pub failover_of_leader_ms: u64,
        pub undecided: u64,
    }
}

/// Once the faults stop, commands must succeed within this simulated time, even if nodes still have to come up.
const SERVES_BUDGET: Duration = Duration::from_secs(30);
/// Once the faults stop, all nodes must agree within this simulated time.
const AGREE_BUDGET: Duration = Duration::from_secs(90);
/// A whole run must end within this simulated time.
const RUN_BUDGET: Duration = Duration::from_secs(900);
/// A client's request timeout.
const PATIENCE: Duration = Duration::from_secs(3);
const CLUSTER: [u8; 16] = [9; 16];

/// Runs one seed. Any panic during the run counts as a violation.
pub fn run(seed: u64, options: Options) -> Report<Figures> {
    failpoint::plant(match options.plant {
        Some(Plant::Leases(failpoint)) => Some(failpoint),
        _ => None,
    });
    let report = in_runtime(seed, simulate(seed, options));
    failpoint::plant(None);
    report
}

async fn simulate(seed: u64, options: Options) -> Report<Figures> {
    let trace = Trace::new(options.print);
    let _logs = trace.take_logs();
    let plan = options.situation.map_or_else(|| Plan::new(seed), |situation| Plan::of_situation(seed, situation));
    trace.event(format_args!("plan {plan:?}"));
    let calm = Weather::CALM;
    let world = Arc::new(World {
        seed,
        options,
        trace: trace.clone(),
        net: Net::start(seed, calm, trace.clone()),
        wires: Wires::new(seed, plan.weather, trace.clone()),
        plan,
        sites: Mutex::default(),
        nodes: Mutex::default(),
        history: Mutex::default(),
        figures: Mutex::default(),
        calm: AtomicBool::new(false),
    });
    if timeout(RUN_BUDGET, world.run()).await.is_err() {
        world.violation(format!("it had not ended after {} s of simulated time", RUN_BUDGET.as_secs()));
    }
    let (figures, violations) = (*world.figures.lock(), std::mem::take(&mut world.nodes.lock().violations));
    Report::new(seed, &trace, violations, figures)
}

pub struct World {
    seed: u64,
    options: Options,
    plan: Plan,
    trace: Trace,
    /// Only provides the machines' randomness: it carries no traffic.
    net: Net,
    wires: Wires,
    /// By node number. Nodes that have left are removed.
    sites: Mutex<BTreeMap<u64, Arc<Site>>>,
    nodes: Mutex<Nodes>,
    history: Mutex<History>,
    figures: Mutex<Figures>,
    /// The faults have stopped.
    calm: AtomicBool,
}

impl World {
    fn is_calm(&self) -> bool {
        self.calm.load(Relaxed)
    }

    fn violation(&self, violation: String) {
        self.trace.event(format_args!("VIOLATION {violation}"));
        self.nodes.lock().violations.push(violation);
    }

    /// Records a violation, unless the same one is already recorded.
    fn once(&self, violation: String) {
        if !self.nodes.lock().violations.contains(&violation) {
            self.violation(violation);
        }
    }

    fn disk(&self, number: u64, which: u64) -> SimDisk {
        site::disk(self, number, which)
    }

    /// Copies the identity of a log to another disk, as a planted fault.
    fn copy_identity(&self, from: &SimDisk, to: &SimDisk) {
        let (old, new) = (from.power_on(None), to.power_on(None));
        let identity = old.get(b"nidentity").expect("it has power").expect("it had one");
        let log = ringhold_storage::raft_log::RaftLog::open(Arc::new(new.clone()), std::path::Path::new("a disk"));
        drop(log.expect("it is empty"));
        new.put(b"nidentity", &identity).and_then(|()| new.sync()).expect("it has power");
        from.power_off();
        to.power_off();
    }

    /// Adds a site and starts a node on it.
    fn add_site(self: &Arc<World>, number: u64) -> Arc<Site> {
        let site = Site::new(self, number);
        self.sites.lock().insert(number, site.clone());
        tokio::spawn(site.clone().supervise(self.clone()));
        site
    }

    /// Returns the peer addresses in a node's configuration: the current address of the next node.
    fn places(&self, number: u64) -> Vec<String> {
        let sites = self.sites.lock();
        let next = sites.range(number + 1..).chain(sites.iter()).find(|(other, _)| **other != number);
        next.map(|(_, site)| site.address()).into_iter().collect()
    }

    fn all(&self) -> Vec<Arc<Site>> {
        self.sites.lock().values().cloned().collect()
    }

    /// Picks a site by a random number. Some numbers select the leader.
    fn pick(&self, number: u64) -> Arc<Site> {
        let all = self.all();
        let leads = |site: &&Arc<Site>| site.node().is_some_and(|node| node.leader() == Some(site.number));
        match number % 5 {
            0 | 1 => all.iter().find(leads),
            _ => None,
        }
        .unwrap_or(&all[(number / 5) as usize % all.len()])
        .clone()
    }

    /// Picks one of the sites that may leave.
    fn pick_mobile(&self, number: u64) -> Option<Arc<Site>> {
        let mobile: Vec<_> =
            self.all().into_iter().filter(|site| site.number > STAYS && !site.wiped.load(Relaxed)).collect();
        mobile.get(number as usize % mobile.len().max(1)).cloned()
    }

    async fn run(self: &Arc<World>) {
        self.found().await;
        let Some(start) = self.read_somewhere().await else {
            return self.violation("a cluster to which nothing has happened yet does not answer".into());
        };
        let start = Seen::of(&start);
        if self.options.plant == Some(Plant::AltersCommands) {
            let token = |n: u64| n.to_be_bytes().to_vec();
            self.wires.alter(2, token(5), token(5 + (1 << 16)));
        }
        let watch = tokio::spawn(leases::watch(self.clone()));
        let mut clients = JoinSet::new();
        for number in 0..self.plan.clients {
            clients.spawn(client(self.clone(), number));
        }
        let mut others = JoinSet::new();
        others.spawn(pause(self.clone()));
        others.spawn(end(self.clone()));
        let until = Instant::now() + self.plan.span;
        for (after, mishap) in &self.plan.mishaps {
            sleep(*after).await;
            if Instant::now() >= until {
                break;
            }
            self.trace.event(format_args!("{mishap:?}"));
            others.spawn(inject(self.clone(), *mishap));
        }
        while clients.join_next().await.is_some() {}
        while others.join_next().await.is_some() {}
        self.calm.store(true, Relaxed);
        self.end(&start).await;
        watch.abort();
    }

    /// Starts the first nodes and forms a cluster of them.
    async fn found(self: &Arc<World>) {
        let first = self.add_site(1);
        let name = "simulated".to_owned();
        let found = Command::Found { cluster: Cluster { id: CLUSTER, name }, shards: 16 };
        loop {
            if let Some(node) = first.node() {
                // The cluster may already be initialized, if the node crashed during an earlier attempt.
                let _ = node.initialize(&first.address()).await;
                if node.propose(found.clone(), PATIENCE).await.is_ok() {
                    break;
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
        self.admit(1, &first.address(), 1).await;
        for number in 2..=self.plan.nodes {
            let address = format!("10.0.0.{number}:7000");
            match self.admit(number as u8, &address, 1).await {
                Some(given) if given == number => drop(self.add_site(number)),
                other => self.violation(format!("node {number} was given the number {other:?}")),
            }
        }
    }

    /// Admits the node with this id in its incarnation `run`, and returns its number.
    async fn admit(&self, id: u8, address: &str, run: u64) -> Option<u64> {
        self.admit_as((run > 1).then_some(id.into()), id, address, run).await
    }

    /// Like `admit`. With `number`, a former member is admitted as the same node or not at all.
    async fn admit_as(&self, number: Option<u32>, id: u8, address: &str, run: u64) -> Option<u64> {
        let zone = ["a", "b", "c"][id as usize % 3].into();
        let member = Member { incarnation: run, address: address.into(), zone, ..sample::member(id) };
        let admit = Command::Admit(Admission { cluster: CLUSTER, number, ..sample::admission(member, false) });
        match self.settle(admit).await? {
            Outcome::Admitted { node, .. } => Some(node.into()),
            Outcome::Done => None,
        }
    }

    /// Proposes an idempotent command, and retries for about a minute.
    async fn settle(&self, command: Command) -> Option<Outcome> {
        for attempt in 0..100 {
            let site = self.pick(attempt);
            if let Some(node) = site.node() {
                let proposed = node.propose(command.clone(), PATIENCE);
                let outcome = tokio::select! {
                    biased;
                    () = site.death(&node) => None,
                    proposed = proposed => proposed.ok(),
                };
                match outcome {
                    Some(Ok(outcome)) => return Some(outcome),
                    Some(Err(refused)) => {
                        self.trace.event(format_args!("refused: {refused}"));
                        return None;
                    }
                    None => {}
                }
            }
            sleep(Duration::from_millis(500)).await;
        }
        None
    }

    async fn read_somewhere(&self) -> Option<Arc<State>> {
        for attempt in 0..40 {
            if let Some(node) = self.pick(attempt).node()
                && let Ok(state) = node.read(PATIENCE).await
            {
                return Some(state);
            }
            sleep(Duration::from_millis(100)).await;
        }
        None
    }

    /// After the faults have stopped, checks that all nodes converge on a state that matches the clients' responses.
    async fn end(self: &Arc<World>, start: &Seen) {
        let (last, failovers) = match self.await_agreement().await {
            Ok(state) => (Some(Seen::of(&state)), self.nodes.lock().failovers()),
            Err(violation) => {
                self.violation(violation);
                (None, u64::MAX / 2)
            }
        };
        if last.is_some() {
            leases::check_failover(self).await;
        }
        let mut history = self.history.lock();
        if let Some(seen) = &last {
            let began = history.now();
            history.add(began, Ask::Read, Heard::Read(Box::new(seen.clone())));
        }
        let (mut violations, undecided) = history.judge(start, failovers);
        if undecided > 0 {
            violations.push(format!("the search for the stories of {undecided} objects was given up"));
        }
        let lost = last.map_or(Vec::new(), |seen| history.lost(&seen));
        if !lost.is_empty() {
            violations.push(format!("tokens {lost:?} were used, and are not in the state any more"));
        }
        let mut nodes = self.nodes.lock();
        nodes.violations.extend(violations);
        let mut figures = self.figures.lock();
        figures.operations = history.calls() as u64;
        figures.unknown = history.unknown() as u64;
        figures.undecided = undecided;
        figures.failovers = failovers;
        (figures.entries, figures.terms) = (nodes.entries(), nodes.terms() as u64);
        (figures.calls, figures.messages_lost) = self.wires.figures();
        for site in self.all() {
            let disk = site.figures();
            figures.writes_lost += disk.lost;
            figures.writes_torn += disk.torn;
            figures.snapshots += u64::from(site.node().is_some_and(|node| node.status().snapshot.is_some()));
        }
    }

    /// Waits until commands succeed and all nodes agree, and returns their state.
    async fn await_agreement(&self) -> Result<Arc<State>, String> {
        let began = Instant::now();
        while self.settle(Command::Set { name: "voters_max".into(), value: "3".into() }).await.is_none() {
            if began.elapsed() > AGREE_BUDGET {
                return Err("commands are not done any more".into());
            }
        }
        let serves = began.elapsed();
        if serves > SERVES_BUDGET {
            return Err(format!("it took {} ms until commands were done again", serves.as_millis()));
        }
        let mut differ = String::new();
        while let Err(how) = self.agree() {
            differ = how;
            if began.elapsed() > AGREE_BUDGET {
                return Err(format!("the nodes do not come to the same: {differ}"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        self.trace.event(format_args!("all nodes agree; before, {differ}"));
        self.read_somewhere().await.ok_or_else(|| "nothing can be read from a cluster that is well".into())
    }

    /// Checks that all nodes have applied the same entries and know the same leader and members. The error describes
    /// the difference.
    fn agree(&self) -> Result<(), String> {
        let mut first = None;
        for site in self.all().into_iter().filter(|site| !site.wiped.load(Relaxed)) {
            let node = site.node().ok_or(format!("node {} is down", site.number))?;
            let status = node.status();
            let (index, state) = node.state_at();
            let about = (index, status.leader, status.term, status.members);
            if about.1.is_none() || about.3.changing {
                return Err(format!("node {} has {about:?}", site.number));
            }
            let (number, known, known_state) = first.get_or_insert((site.number, about.clone(), state.clone()));
            if *known != about {
                return Err(format!("node {number} has {known:?}, and node {} {about:?}", site.number));
            }
            if let Some(number) = leases::missing(self) {
                return Err(format!("node {number} does not hold its lease"));
            }
            if *known_state != state {
                return Err(format!("nodes {number} and {} have other states after entry {index:?}", site.number));
            }
        }
        Ok(())
    }
}
