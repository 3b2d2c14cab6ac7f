//! A test cluster in one process: the nodes' control planes, their persistent disks, and the calls between them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_cluster::control::{Calls, Control, Error, Options, Timing};
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::state::{Cluster, Command, Member, Outcome, Refused, State, sample};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{BoxFuture, Network};
use tokio::time::{Instant, sleep};

pub const SOON: Duration = Duration::from_secs(10);

/// The contents of a disk.
pub type Content = BTreeMap<Vec<u8>, Vec<u8>>;

/// The environment that all nodes share.
#[derive(Clone)]
pub struct World(Arc<Mutex<Inner>>);

struct Inner {
    random: ChaCha8Rng,
    began: Instant,
    timing: Timing,
    /// The node that is currently at each address.
    there: BTreeMap<String, Control>,
    /// Pairs of addresses in which the first cannot reach the second.
    cut: BTreeSet<(String, String)>,
    disks: BTreeMap<String, Arc<InMemory>>,
    /// The state versions that each node supports. The default is only the first version.
    builds: BTreeMap<u64, (u16, u16)>,
    /// The total size of the delivered requests, in bytes.
    brought: usize,
    /// The bandwidth of each link.
    bytes_per_s: u64,
    /// The extra delay of each message. `slow_disks` has the duration of a job on each slow disk.
    delay: Duration,
    slow_disks: BTreeMap<u64, Duration>,
}

impl World {
    pub fn new(seed: u64, timing: Timing) -> World {
        World(Arc::new(Mutex::new(Inner {
            random: ChaCha8Rng::seed_from_u64(seed),
            began: Instant::now(),
            timing,
            there: BTreeMap::new(),
            cut: BTreeSet::new(),
            disks: BTreeMap::new(),
            builds: BTreeMap::new(),
            brought: 0,
            bytes_per_s: u64::MAX,
            delay: Duration::ZERO,
            slow_disks: BTreeMap::new(),
        })))
    }

    /// Starts a node on its disk.
    pub async fn start(&self, number: u64, address: &str) -> Result<Control, Error> {
        let log = self.log_of(number);
        self.start_on(number, address, log).await
    }

    /// The log on a node's disk.
    pub fn log_of(&self, number: u64) -> RaftLog {
        let blocks = self.0.lock().unwrap().disks.entry(disk_name(number)).or_default().clone();
        RaftLog::open(blocks, Path::new("/data/control")).unwrap()
    }

    pub async fn start_on(&self, number: u64, address: &str, log: RaftLog) -> Result<Control, Error> {
        let timing = self.0.lock().unwrap().timing;
        let versions = self.build_of(number);
        let calls = Arc::new(From { world: self.clone(), address: address.into() });
        let network = Arc::new(Random(self.clone()));
        let disk = Arc::new(Disk { world: self.clone(), number });
        let options = Options { number, log: Arc::new(log), disk, calls, network, timing };
        let control = Control::start_reading(options, versions).await?;
        control.advertise(address);
        self.0.lock().unwrap().there.insert(address.into(), control.clone());
        Ok(control)
    }

    /// Sets the state versions that a node supports from its next start.
    pub fn install(&self, number: u64, versions: (u16, u16)) {
        self.0.lock().unwrap().builds.insert(number, versions);
    }

    fn build_of(&self, number: u64) -> (u16, u16) {
        self.0.lock().unwrap().builds.get(&number).copied().unwrap_or((1, 1))
    }

    /// Returns the admission command for a node's current configuration.
    pub fn admission(&self, number: u64) -> Command {
        let Command::Admit(mut admission) = admission(number) else { unreachable!("it is one") };
        admission.member.versions = self.build_of(number);
        Command::Admit(admission)
    }

    /// Simulates a power failure of a node's machine.
    pub async fn crash(&self, control: Control) {
        let number = control.number();
        control.shutdown().await;
        let mut inner = self.0.lock().unwrap();
        inner.there.retain(|_, there| there.number() != number);
        let Inner { random, disks, .. } = &mut *inner;
        disks[&disk_name(number)].crash(|bound| (random.next_u64() % bound as u64) as usize);
    }

    pub fn lose_disk(&self, number: u64) {
        self.0.lock().unwrap().disks.remove(&disk_name(number));
    }

    pub fn copy_of_disk(&self, number: u64) -> Content {
        let disk = self.0.lock().unwrap().disks[&disk_name(number)].clone();
        let (mut content, mut from) = (Content::new(), Vec::new());
        while let Some(key) = disk.first_from(&from).unwrap() {
            content.insert(key.clone(), disk.get(&key).unwrap().unwrap());
            from = [key.as_slice(), &[0]].concat();
        }
        content
    }

    /// Replaces a node's disk by one with this content.
    pub fn put_back(&self, number: u64, content: &Content) {
        let disk = InMemory::default();
        content.iter().for_each(|(key, value)| disk.put(key, value).unwrap());
        disk.sync().unwrap();
        self.0.lock().unwrap().disks.insert(disk_name(number), Arc::new(disk));
    }

    /// Partitions these addresses from all others, in both directions.
    pub fn cut_off(&self, addresses: &[String]) {
        let mut inner = self.0.lock().unwrap();
        let all: Vec<String> = inner.there.keys().cloned().collect();
        for outside in all.iter().filter(|address| !addresses.contains(address)) {
            for inside in addresses {
                inner.cut.insert((outside.clone(), inside.clone()));
                inner.cut.insert((inside.clone(), outside.clone()));
            }
        }
    }

    /// Limits the bandwidth of all links.
    pub fn narrow(&self, bytes_per_s: u64) {
        self.0.lock().unwrap().bytes_per_s = bytes_per_s;
    }

    /// Delays every message by this much.
    pub fn delay(&self, delay: Duration) {
        self.0.lock().unwrap().delay = delay;
    }

    /// Makes every job on a node's disk take this long.
    pub fn slow_disk(&self, number: u64, job_time: Duration) {
        self.0.lock().unwrap().slow_disks.insert(number, job_time);
    }

    /// Waits for the transfer time of a message of this size. Never returns if the message cannot arrive.
    async fn travel(&self, from: &str, to: &str, bytes: usize) {
        let (delay, cut) = {
            let mut inner = self.0.lock().unwrap();
            let delay = 500 + inner.random.next_u64() % 2_000 + bytes as u64 * 1_000_000 / inner.bytes_per_s;
            (Duration::from_micros(delay) + inner.delay, inner.cut.contains(&(from.into(), to.into())))
        };
        if cut {
            std::future::pending::<()>().await;
        }
        sleep(delay).await;
    }

    pub fn heal(&self) {
        self.0.lock().unwrap().cut.clear();
    }

    pub fn brought(&self) -> usize {
        self.0.lock().unwrap().brought
    }
}

fn disk_name(number: u64) -> String {
    format!("disk of {number}")
}

pub fn address(number: u64) -> String {
    format!("10.0.0.{number}:7000")
}

/// The outgoing calls of the node at this address.
struct From {
    world: World,
    address: String,
}

impl Calls for From {
    fn call<'a>(&'a self, to: &'a str, request: Vec<u8>, _: Duration) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            assert!(request.len() < 17 << 20, "a call of {} bytes", request.len());
            let bytes = request.len();
            self.world.0.lock().unwrap().brought += bytes;
            self.world.travel(&self.address, to, bytes).await;
            let there = self.world.0.lock().unwrap().there.get(to).cloned();
            let answer = there.ok_or("nobody is there")?.answer(request).await;
            self.world.travel(to, &self.address, answer.len()).await;
            Ok(answer)
        })
    }
}

/// The disk of a node. A job takes half a millisecond, unless the disk is slow.
struct Disk {
    world: World,
    number: u64,
}

impl Jobs for Disk {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let slow = self.world.0.lock().unwrap().slow_disks.get(&self.number).copied();
        Box::pin(async move {
            sleep(slow.unwrap_or(Duration::from_micros(500))).await;
            job();
        })
    }
}

/// The real network, but with seeded randomness and a steady clock that follows tokio's paused time.
struct Random(World);

impl std::fmt::Debug for Random {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Random")
    }
}

impl Network for Random {
    fn random(&self, bytes: &mut [u8]) {
        self.0.0.lock().unwrap().random.fill_bytes(bytes);
    }

    fn steady_us(&self) -> u64 {
        self.0.0.lock().unwrap().began.elapsed().as_micros() as u64
    }
}

pub fn admission(number: u64) -> Command {
    Command::Admit(sample::admission(Member { address: address(number), ..sample::member(number as u8) }, false))
}

/// Returns a command with a visible effect on the state: it marks token `n` as used.
pub fn token(n: u64) -> Command {
    Command::UseToken { serial: n.to_be_bytes().to_vec(), expires_s: 1_000, now_s: 1 }
}

pub fn has_token(state: &State, n: u64) -> bool {
    state.used_tokens.contains_key(n.to_be_bytes().as_slice())
}

/// Starts a cluster of `count` nodes, founded by the first, and waits until its voter set is stable.
pub async fn cluster(world: &World, count: u64) -> Vec<Control> {
    let first = world.start(1, &address(1)).await.unwrap();
    first.initialize(&address(1)).await.unwrap();
    let found = Command::Found { cluster: Cluster { id: sample::CLUSTER, name: "test".into() }, shards: 16 };
    first.propose(found, SOON).await.unwrap().unwrap();
    first.propose(admission(1), SOON).await.unwrap().unwrap();
    let mut nodes = vec![first];
    for number in 2..=count {
        let outcome = nodes[0].propose(admission(number), SOON).await.unwrap().unwrap();
        assert!(matches!(outcome, Outcome::Admitted { node, .. } if u64::from(node) == number));
        nodes.push(world.start(number, &address(number)).await.unwrap());
    }
    for node in &nodes {
        keep_members(node);
    }
    let voters = if count % 2 == 1 { count } else { count - 1 }.min(5);
    until("the voters are settled", || {
        nodes.iter().all(|node| {
            let members = node.members();
            members.voters.len() as u64 == voters && !members.changing && members.addresses.len() as u64 == count
        })
    })
    .await;
    nodes
}

/// Maintains the membership for as long as the node runs.
pub fn keep_members(node: &Control) {
    let node = node.clone();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = node.stopped() => {}
            () = node.keep_members() => {}
        }
    });
}

/// Waits until a condition holds.
pub async fn until(what: &str, mut so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !so() {
        assert!(began.elapsed() < Duration::from_secs(120), "{what}: it never came to that");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the leader according to a majority of these nodes.
pub async fn leader_of(nodes: &[Control]) -> Control {
    let mut found = None;
    until("somebody leads", || {
        found = nodes.iter().find(|node| {
            let led = nodes.iter().filter(|other| other.leader() == Some(node.number())).count();
            node.leader() == Some(node.number()) && led > nodes.len() / 2
        });
        found.is_some()
    })
    .await;
    found.unwrap().clone()
}

/// Waits until all nodes have applied the same entries, and returns their state.
pub async fn converged(nodes: &[Control]) -> Arc<State> {
    until("all agree", || {
        let applied: BTreeSet<_> = nodes.iter().map(|node| node.status().applied).collect();
        let leads: BTreeSet<_> = nodes.iter().map(Control::leader).collect();
        applied.len() == 1 && leads.len() == 1 && leads.first() != Some(&None)
    })
    .await;
    for node in nodes {
        assert_eq!(node.state(), nodes[0].state(), "node {}", node.number());
    }
    nodes[0].state()
}

pub async fn proposed(node: &Control, command: Command) -> Result<Outcome, Refused> {
    node.propose(command, SOON).await.unwrap_or_else(|e| panic!("node {}: {e}", node.number()))
}
