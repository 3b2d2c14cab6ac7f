//! A client and two real nodes that each own some of the shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold::client::{Client, Messages, Options, WINDOW};
use ringhold::config;
use ringhold::device::host::{DeviceHost, Devices, Planned, RealDevices};
use ringhold::membership::MigrationRequest;
use ringhold::membership::shards::{ELSEWHERE, ShardSet};
use ringhold::node::Node;
use ringhold::rt::Plain;
use ringhold::{ActorId, Key, Registry};
use ringhold_cluster::control::{Control, failover};
use ringhold_cluster::jobs::{Blocking, Jobs};
use ringhold_cluster::placement;
use ringhold_cluster::state::{Command, NodeNumber, State, ranges};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::message::{Header, Kind, Reason};
use ringhold_kernels::outbox::{SHARDS, shard_of};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::DeadLetter;
use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{LetterFilter, LetterRequest, Request, Response};
use tokio::task::JoinSet;

use crate::setup::{Setup, authority, types};
use crate::testkit::PATIENCE;

/// Counts messages, and reports messages that arrived out of order.
#[ringhold::actor]
pub mod tally {
    pub struct State {
        pub next: u32,
        pub out_of_order: u32,
    }

    pub enum Message {
        Put { number: u32 },
        Read {},
    }

    pub enum Reply {
        Next { number: u32, out_of_order: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { number } => {
                if state.next != number {
                    state.out_of_order += 1;
                }
                state.next += 1;
            }
            Message::Read {} => {}
        }
        ctx.reply(Reply::Next { number: state.next, out_of_order: state.out_of_order });
    }
}

/// Pays other accounts, which then reply to the asker on its behalf.
#[ringhold::actor]
pub mod account {
    pub struct State {
        pub cents: u64,
        pub waits: Asker,
    }

    pub enum Message {
        Deposit {
            cents: u64,
        },
        Transfer {
            cents: u64,
            to: u64,
        },
        /// Answered when the next deposit arrives.
        Await {},
    }

    pub enum Reply {
        Has { cents: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Deposit { cents } => {
                state.cents += cents;
                ctx.reply(Reply::Has { cents: state.cents });
                if state.waits.is_waiting() {
                    ctx.answer(state.waits.take(), Reply::Has { cents: state.cents });
                }
            }
            Message::Transfer { cents, to } => {
                state.cents -= cents;
                ctx.forward(id(to), Message::Deposit { cents });
            }
            Message::Await {} => state.waits = ctx.asker(),
        }
    }
}

/// A member of a ring. In each step, it adds its predecessor's value to its own.
#[ringhold::actor]
pub mod cell {
    pub struct State {
        pub value: u64,
        pub added: u64,
    }

    pub enum Message {
        Start {
            value: u64,
        },
        /// Sends the value to the next cell, the long way round the ring.
        Tick,
        Carry {
            value: u64,
            left: u32,
        },
        /// Ends the step.
        Take,
    }

    pub enum Reply {
        Has { value: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let next = id((ctx.id().key() + 1) % 40);
        match message {
            Message::Start { value } => state.value = value,
            Message::Tick => ctx.send(next, Message::Carry { value: state.value, left: 40 }),
            Message::Carry { value, left } if left > 0 => ctx.send(next, Message::Carry { value, left: left - 1 }),
            Message::Carry { value, .. } => state.added += value,
            Message::Take => {
                state.value += state.added;
                state.added = 0;
                ctx.reply(Reply::Has { value: state.value });
            }
        }
    }
}

const KEYS: u64 = 40;
const LEASE: Duration = Duration::from_secs(10);
/// An operation that completes within this time has not waited for a lease to expire.
const SOON: Duration = Duration::from_secs(6);

fn place(authority: &Authority, name: &str, lease: Duration) -> Setup {
    let mut setup = Setup::new(name.as_bytes()[0], authority, types![tally::Actor, account::Actor, cell::Actor]);
    setup.config.node.name = Some(name.into());
    setup.config.node.lease = lease;
    setup.config.checkpoints.committed_interval = Duration::from_secs(1);
    setup.config.actors.committed = vec!["tally".into(), "account".into()];
    setup
}

/// A machine that reports the location of its devices.
struct Slot(&'static str);

impl Devices for Slot {
    fn plan(&self, devices: &config::Devices) -> Result<Vec<Planned>, ringhold::device::Error> {
        let place = placement::Place { pci: Some(self.0.into()), ..Default::default() };
        let planned = RealDevices::default().plan(devices)?;
        Ok(planned.into_iter().map(|planned| Planned { place: place.clone(), ..planned }).collect())
    }

    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> std::io::Result<Box<dyn DeviceHost>> {
        RealDevices::default().host(config, sharers, workers, registry)
    }
}

async fn read(client: &Client, key: u64) -> (u32, u32) {
    let tally::Reply::Next { number, out_of_order } =
        client.ask_with(Key(key), tally::Message::Read {}, PATIENCE).await.unwrap();
    (number, out_of_order)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_client_that_knows_one_node_reaches_the_actors_of_both_and_follows_shards_from_one_to_the_other() {
    let authority = authority();
    let places = ["a", "b"].map(|name| place(&authority, name, LEASE));
    let a = places[0].start_member(None).await;
    // Without replicas, no other node takes over the device of a stopped node.
    let alone = Command::Set { name: "replication_factor".into(), value: "1".into() };
    a.cluster().unwrap().control().propose(alone, PATIENCE).await.unwrap().unwrap();
    let b = places[1].start_member(Some(&a)).await;
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let options = |node: &Node| Options::new(node.address().to_string(), identity.clone()).with::<tally::Actor>();
    let client = Client::connect(options(&a)).await.unwrap();
    // A client that connects to a node without actors learns from that node where the actors are.
    let other = Client::connect(options(&b)).await.unwrap();
    assert_eq!(read(&other, 1_000_000).await, (0, 0));

    // These shards have never had actors, so they move empty.
    let moved: ShardSet = (0..SHARDS).filter(|shard| shard % 2 == 1 && *shard != shard_of(Key(1_000_000))).collect();
    let control = a.cluster().unwrap().control();
    let (shards, run) =
        (ranges(moved.iter().map(|shard| shard as u32)), |node| control.state().nodes[&node].incarnation);
    let move_shards = Command::Move { shards, from: 0, to: 1, runs: (run(1), run(2)), at_s: 0 };
    control.propose(move_shards, PATIENCE).await.unwrap().unwrap();
    a.router().shards().give(&moved, ELSEWHERE);
    b.drain().await;
    // The node restarts on another port, and the other nodes learn the new address.
    let b = places[1].start_member(Some(&a)).await;
    assert_eq!(b.router().shards().owned_by(0).len(), moved.len());

    // The client's shard table is stale.
    for number in 0..100 {
        for key in 0..KEYS {
            client.tell(Key(key), tally::Message::Put { number }).await.unwrap();
        }
    }
    client.flush().await.unwrap();
    for key in 0..KEYS {
        assert_eq!(read(&client, key).await, (100, 0), "key {key}");
    }
    let here = (0..KEYS).filter(|key| moved.has(Key(*key))).count() as u64;
    let actors = |node: &Node| node.router().devices()[0].status().actors;
    assert_eq!((actors(&a), actors(&b)), (KEYS - here + 1, here));
    assert_eq!(client.stats().unconfirmed, 0);

    // The node that the client did not initially connect to stops and comes back.
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for number in 100..2_000 {
                for key in 0..KEYS {
                    client.tell(Key(key), tally::Message::Put { number }).await.unwrap();
                }
                if number % 50 == 0 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            client.flush().await.unwrap();
        }
    });
    b.drain().await;
    let b = places[1].start_member(Some(&a)).await;
    teller.await.unwrap();
    for key in 0..KEYS {
        assert_eq!(read(&client, key).await, (2_000, 0), "key {key}");
    }
    assert_eq!(client.stats().unconfirmed, 0);
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    client.close().await.unwrap();
    other.close().await.unwrap();
    // The node has had three addresses by now.
    let since = Instant::now();
    loop {
        let known: Vec<_> =
            a.cluster().unwrap().peer_status().into_iter().map(|peer| (peer.node, peer.address)).collect();
        if known == [("b".into(), b.address().to_string())] {
            break;
        }
        assert!(since.elapsed() < PATIENCE, "where it was is forgotten: {known:?}, {}", b.address());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    drop((a, b));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_device_that_was_put_into_another_slot_is_the_same_and_the_cluster_knows_where_it_is() {
    let authority = authority();
    let mut kept = place(&authority, "a", LEASE);
    for slot in ["0000:3b:00.0", "0000:af:00.0"] {
        kept.devices = Arc::new(Slot(slot));
        let node = kept.start_member(None).await;
        let state = node.cluster().unwrap().control().state();
        let known: Vec<_> = state.devices.values().map(|device| device.about.place.pci.as_deref()).collect();
        assert_eq!(known, [Some(slot)]);
        assert_eq!(state.shard_counts()[&0], SHARDS as u32);
        node.drain().await;
    }
}

/// The running nodes, by number.
struct Running {
    nodes: BTreeMap<NodeNumber, Node>,
    client: Client,
    /// The number of messages that each actor has received.
    puts: u32,
}

impl Running {
    fn state(&self) -> Arc<State> {
        self.nodes.values().next().unwrap().cluster().unwrap().state()
    }

    fn leader(&self) -> Option<NodeNumber> {
        self.nodes.values().next().unwrap().cluster().unwrap().control().leader().map(|leader| leader as NodeNumber)
    }

    /// Returns the node that owns all shards.
    fn owner(&self) -> NodeNumber {
        self.state().devices[&0].node
    }

    /// Waits until all nodes are voters and hold their leases, and three nodes are in sync with the first device.
    async fn are_well(&self) {
        let since = Instant::now();
        loop {
            let control = |node: &Node| node.cluster().unwrap().control().clone();
            let all_vote = |node: &Node| control(node).members().voters.len() == 5 && !control(node).members().changing;
            if self.state().devices[&0].in_sync.len() == 3
                && self.nodes.values().all(|node| all_vote(node) && control(node).lease().holds())
            {
                return;
            }
            assert!(since.elapsed() < PATIENCE, "they are not well: {:#?}", self.state().devices);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sends each actor a message, and checks that the actor has received all earlier ones.
    async fn put(&mut self) {
        let number = self.puts;
        self.puts += 1;
        let asks = (0..KEYS).map(|key| self.client.ask_with(Key(key), tally::Message::Put { number }, PATIENCE));
        for answer in asks.collect::<JoinSet<_>>().join_all().await {
            let tally::Reply::Next { number, out_of_order } = answer.unwrap();
            assert_eq!((number, out_of_order), (self.puts, 0));
        }
    }

    /// Stops these nodes gracefully and concurrently while asks are running. Checks that none of this takes long.
    async fn stop(&mut self, stopped: &[NodeNumber]) {
        let since = Instant::now();
        let ends = stopped.iter().map(|number| self.nodes.remove(number).unwrap().drain());
        let ended = ends.collect::<JoinSet<_>>();
        if !self.nodes.is_empty() {
            self.put().await;
        }
        let ended = ended.join_all().await;
        assert!(ended.iter().all(|drained| drained.complete), "{ended:?}");
        let (took, ended) = (since.elapsed(), Instant::now());
        if !self.nodes.is_empty() {
            self.put().await;
            println!("all actors have answered {} ms after nodes {stopped:?} had ended", ended.elapsed().as_millis());
        }
        println!("nodes {stopped:?} had ended after {} ms", took.as_millis());
        assert!(since.elapsed() < SOON, "{stopped:?} took {:?}", since.elapsed());
    }
}

/// A disk on which every operation is slow.
struct SlowDisk;

impl Jobs for SlowDisk {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Blocking.run(job).await;
        })
    }

    fn rest(&self, span: Duration) {
        Blocking.rest(span);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn what_a_stopped_node_ran_goes_on_elsewhere_without_waiting_for_its_lease() {
    let authority = authority();
    let places = ["a", "b", "c", "d", "e"].map(|name| place(&authority, name, LEASE));
    let a = places[0].start_member(None).await;
    let thrice = Command::Set { name: "replication_factor".into(), value: "3".into() };
    a.cluster().unwrap().control().propose(thrice, PATIENCE).await.unwrap().unwrap();
    let mut nodes = BTreeMap::from([(1, a)]);
    for (number, place) in (2..).zip(&places[1..]) {
        let node = place.start_member(nodes.get(&1)).await;
        nodes.insert(number, node);
    }
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let mut options = Options::new("", identity).with::<tally::Actor>();
    options.addresses = nodes.values().map(|node| node.address().to_string()).collect();
    let client = Client::connect(options).await.unwrap();
    let mut cluster = Running { nodes, client, puts: 0 };
    cluster.are_well().await;
    cluster.put().await;

    // Stop the leader, which owns all shards.
    assert_eq!((cluster.leader(), cluster.owner()), (Some(1), 1));
    cluster.stop(&[1]).await;
    assert_ne!(cluster.owner(), 1);

    // The node rejoins as a member. Next, stop an owner that is not the leader, together with its first choice for
    // failover.
    let a = places[0].start_member(None).await;
    assert_eq!(a.cluster().unwrap().state().times_given_up(1), 1);
    cluster.nodes.insert(1, a);
    cluster.are_well().await;
    cluster.put().await;
    let (state, owner) = (cluster.state(), cluster.owner());
    while cluster.leader() == Some(owner) {
        let _ = cluster.nodes[&owner].cluster().unwrap().control().hand_over().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (in_sync, term) = (&state.devices[&0].in_sync, state.devices[&0].term);
    let first = failover::choose(&state, owner, in_sync, false)[&0];
    cluster.stop(&[owner, first]).await;
    assert!(in_sync.contains(&cluster.owner()) && ![owner, first].contains(&cluster.owner()));
    assert_eq!(cluster.state().devices[&0].term, term + 1, "nothing was given to the other");

    // Three of the five voters are left. Stop one more: the other two would not be able to run its device.
    let (before, last) = (cluster.state(), cluster.owner());
    let drained = cluster.nodes.remove(&last).unwrap().drain().await;
    assert!(drained.complete, "{drained:?}");
    let state = cluster.state();
    assert_eq!((state.devices[&0].node, state.devices[&0].term), (last, before.devices[&0].term));
    assert_eq!(state.times_given_up(last), before.times_given_up(last));

    // Stop all remaining nodes.
    let left: Vec<NodeNumber> = cluster.nodes.keys().copied().collect();
    cluster.stop(&left).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_comes_in_though_checkpoints_are_made_faster_than_it_takes_them() {
    let authority = authority();
    let mut places = ["a", "b"].map(|name| place(&authority, name, LEASE));
    for place in &mut places {
        place.config.checkpoints.committed_interval = Duration::from_millis(10);
    }
    places[1].jobs = Arc::new(SlowDisk);
    let a = places[0].start_member(None).await;
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let options = Options::new(a.address().to_string(), identity).with::<tally::Actor>();
    let client = Client::connect(options).await.unwrap();
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for number in 0.. {
                client.tell(Key(7), tally::Message::Put { number }).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    });
    let b = places[1].start_member(Some(&a)).await;
    let comes_in = async {
        let control = a.cluster().unwrap().control();
        let mut seen = control.changes();
        while !control.state().devices[&0].in_sync.contains(&2) {
            seen = control.changed(seen).await;
        }
    };
    tokio::time::timeout(PATIENCE, comes_in).await.expect("it comes in while the client sends");
    assert!(!teller.is_finished());
    teller.abort();
    client.flush().await.unwrap();
    let (number, out_of_order) = read(&client, 7).await;
    assert!(number > 0 && out_of_order == 0, "{number}, {out_of_order}");
    client.close().await.unwrap();
    drop((a, b));
}

/// Starts three voters with the replication settings of an earlier release. The second node holds the only replica of
/// the first node's device. One actor on that device has received ten messages.
async fn three_with_a_copy(authority: &Authority, places: &[Setup; 3]) -> [Node; 3] {
    let a = places[0].start_member(None).await;
    for (name, value) in [("replication_factor", "2"), ("min_copies", "1")] {
        let set = Command::Set { name: name.into(), value: value.into() };
        a.cluster().unwrap().control().propose(set, PATIENCE).await.unwrap().unwrap();
    }
    let b = places[1].start_member(Some(&a)).await;
    let c = places[2].start_member(Some(&a)).await;
    until(&c, "b has a copy, and all vote", |control| {
        control.state().devices[&0].in_sync == BTreeSet::from([1, 2]) && control.members().voters.len() == 3
    })
    .await;
    let client = client_of(authority, &[&a]).await;
    for number in 0..10 {
        client.ask_with(Key(7), tally::Message::Put { number }, PATIENCE).await.unwrap();
    }
    let _ = client.close().await;
    [a, b, c]
}

async fn client_of(authority: &Authority, nodes: &[&Node]) -> Client {
    let identity = authority.identity(Role::Operator, &RealNetwork).unwrap();
    let mut options = Options::new("", identity).with::<tally::Actor>().with::<account::Actor>().with::<cell::Actor>();
    options.addresses = nodes.iter().map(|node| node.address().to_string()).collect();
    Client::connect(options).await.unwrap()
}

/// Waits until the condition holds in this node's view of the cluster.
async fn until(node: &Node, what: &str, is_so: impl Fn(&Control) -> bool) {
    let (control, since) = (node.cluster().unwrap().control(), Instant::now());
    while !is_so(control) {
        assert!(since.elapsed() < PATIENCE, "{what}: {:#?}", control.state().devices);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_dropped_node_leaves_raft_although_its_cluster_is_still_referenced() {
    let node = place(&authority(), "a", LEASE).start().await;
    let cluster = node.cluster().unwrap().clone();
    drop(node);
    let set = Command::Set { name: "rebalance".into(), value: "manual".into() };
    cluster.control().propose(set, Duration::from_secs(1)).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn an_operator_learns_from_one_node_of_all() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a]).await;
    let ask = async |request| client.request(request, PATIENCE).await;

    let (to, from) = (ActorId::default(), ActorId::default());
    let header = Header::new(Kind::Tell, to, from, 0, Hlc(0));
    let (payload, device, history) = (Vec::new(), String::new(), Vec::new());
    let letter = DeadLetter { header, payload, reason: Reason::Rejected, at_us: 1, device, history, layout: None };
    places[2].letters.append(&[letter]).unwrap();
    let list = LetterRequest::List { filter: LetterFilter::default(), limit: 10 };
    for (node, matching) in [(1, 0), (2, 0), (3, 1)] {
        let listed = ask(Request::DeadLettersOf { node, request: list.clone() }).await.unwrap();
        assert!(matches!(&listed, Response::DeadLetters(all) if all.matching == matching), "{node}: {listed:?}");
    }

    assert!(c.drain().await.complete);
    let status = ask(Request::Cluster(admin::Request::Status { within_ms: 1_000 })).await.unwrap();
    let Response::Cluster(admin::Response::Status(status)) = status else { panic!("{status:?}") };
    let heard: Vec<bool> = status.nodes.iter().map(|node| node.heard_ms.is_some()).collect();
    assert_eq!(heard, [true, true, false], "one that has ended is not up");

    drop(b);
    let refused = ask(Request::Cluster(admin::Request::BackUp { within_ms: 2_000 })).await.unwrap_err().to_string();
    assert!(refused.contains("a quorum of its voters"), "{refused}");
    client.close().await.unwrap();
}

/// Two nodes lose power at once. One of them also loses its checkpoints but not its Raft log, or restarts with
/// checkpoints disabled.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_node_whose_copies_are_gone_does_not_begin_a_device_with_nothing() {
    let authority = authority();
    for keeps in [true, false] {
        let mut places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
        let [a, b, c] = three_with_a_copy(&authority, &places).await;
        drop((a, b));
        places[1].checkpoints = keeps.then(|| Arc::new(InMemory::default()) as _);
        let b = places[1].start_member(Some(&c)).await;
        // Long enough for the node to be declared dead, if any other node could take over its device.
        tokio::time::sleep(Duration::from_secs(7)).await;
        let state = c.cluster().unwrap().state();
        assert_eq!((state.devices[&0].node, &state.devices[&0].in_sync), (1, &BTreeSet::from([1])), "{keeps}");
        drop((b, c));
    }
}

/// The node returns before its absence is noticed, and the device whose replica it held is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_copy_that_was_lost_is_made_again_though_its_device_is_idle() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    drop(b);
    let store = Checkpoints::open(places[1].checkpoints.clone().unwrap(), checkpoints::Options::default()).unwrap();
    store.forget_replica(0).unwrap();
    let b = places[1].start_member(Some(&a)).await;
    until(&b, "it has a copy again", |control| control.state().devices[&0].in_sync == BTreeSet::from([1, 2])).await;
    drop(a);
    let client = client_of(&authority, &[&b, &c]).await;
    assert_eq!(read(&client, 7).await, (10, 0));
    assert_eq!(b.cluster().unwrap().state().devices[&0].node, 2);
    client.close().await.unwrap();
    drop((b, c));
}

/// Otherwise its messages would take a detour through the source, and later ones would overtake them.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_device_that_is_taken_over_during_a_move_defers_its_messages_until_the_move_is_decided() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let shard = (shard_of(Key(7)) + 1) % SHARDS;
    let moving: ShardSet = [shard].into_iter().collect();
    let defers = |number: u16| {
        let device = b.router().devices().iter().find(|device| device.number == number).unwrap();
        device.gateway.lock().journal.unnumbered.has_deferred(&moving)
    };
    a.migrator().migrate_to(moving.clone(), 2).await.unwrap();
    until(&b, "the shard is on c", |control| control.state().shards[shard].owner == Some(2) && !defers(1)).await;

    // Begin a move from c to b, and leave it undecided. The target's node waits for the outcome without a time limit.
    let leader = c.cluster().unwrap().clone();
    let (run, shards) = (leader.state().nodes[&3].incarnation, ranges(std::iter::once(shard as u32)));
    leader.ask_moving(2, MigrationRequest::Hold { id: 1, run, shards, from: 2, to: 1 }, PATIENCE).await.unwrap();
    drop((a, leader));
    let client = client_of(&authority, &[&b, &c]).await;
    assert_eq!(read(&client, 7).await, (10, 0));
    assert!(defers(0), "the device that b has taken over numbers messages for the moving shard");
    client.close().await.unwrap();

    // A restart of the leader cancels the move.
    drop(c);
    let c = places[2].start_member(Some(&b)).await;
    until(&b, "the device numbers messages for the shard again", |_| !defers(0)).await;
    drop((b, c));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn money_that_moves_between_two_nodes_moves_once_though_one_of_them_dies() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a, &b, &c]).await;
    let shards = ranges((0..SHARDS as u32).step_by(2));
    client.request(Request::Cluster(admin::Request::Migrate { shards, to: 1 }), PATIENCE).await.unwrap();
    until(&c, "the second device has a copy, too", |control| control.state().devices[&1].in_sync.len() == 2).await;
    let ask = |key, message| client.ask_with(Key(key), message, PATIENCE);
    for key in 0..KEYS {
        ask(key, account::Message::Deposit { cents: 100_000 }).await.unwrap();
    }

    let pay = |number| ask(number % KEYS, account::Message::Transfer { cents: number, to: number * 7 % KEYS });
    let mut paid = (0..1_000).map(pay).collect::<JoinSet<_>>();
    // Wait until some payments have been answered.
    for _ in 0..100 {
        paid.join_next().await.unwrap().unwrap().unwrap();
    }
    drop(b);
    while let Some(answer) = paid.join_next().await {
        answer.unwrap().unwrap();
    }
    let mut cents = 0;
    for key in 0..KEYS {
        let account::Reply::Has { cents: has } = ask(key, account::Message::Deposit { cents: 0 }).await.unwrap();
        cents += has;
    }
    assert_eq!(cents, KEYS * 100_000);
    client.close().await.unwrap();
    drop((a, c));
}

/// Consecutive numbers for each of 100 tallies, from this key on.
struct Puts(u64);

impl Messages for Puts {
    fn rows(&self) -> usize {
        8 * WINDOW
    }

    fn to(&self, row: usize) -> (ActorId, usize) {
        (tally::id(Key(self.0 + row as u64 % 100)), tally::Message::SIZE)
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&tally::Message::Put { number: row as u32 / 100 }.to_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_failover_with_every_ask_slot_taken_loses_no_reply() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let (client, under_way) = (client_of(&authority, &[&a, &b, &c]).await, tokio::sync::Notify::new());
    let batch = async |puts: Puts| {
        let asked = client.ask_many(&puts, PATIENCE, |row, reply| {
            let tally::Reply::Next { number, out_of_order } = Plain::from_bytes(reply.unwrap()).unwrap();
            assert_eq!((number, out_of_order), (row as u32 / 100 + 1, 0));
            if row == WINDOW {
                under_way.notify_one();
            }
        });
        asked.await.unwrap();
    };
    let fail = async {
        under_way.notified().await;
        drop(a);
    };
    // Four batches take all slots, whether or not their windows widen.
    tokio::join!(batch(Puts(100)), batch(Puts(200)), batch(Puts(300)), batch(Puts(400)), fail);
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_node_that_stops_does_not_wait_for_what_an_actor_keeps_to_answer_later() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, LEASE));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&b, &c]).await;
    let (key, sooner) = (Key(7), Duration::from_millis(200));
    let waits = tokio::spawn(client.ask_with(key, account::Message::Await {}, PATIENCE));
    client.ask_with(Key(8), account::Message::Deposit { cents: 1 }, PATIENCE).await.unwrap();
    tokio::time::sleep(sooner).await;
    let drained = a.drain().await;
    assert!(drained.complete && drained.unanswered == 0 && drained.took < SOON, "{drained:?}");
    client.ask_with(key, account::Message::Deposit { cents: 5 }, PATIENCE).await.unwrap();
    assert!(matches!(waits.await.unwrap().unwrap(), account::Reply::Has { cents: 5 }));
    client.close().await.unwrap();
    drop((b, c));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_step_waits_for_what_actors_send_between_nodes_and_none_is_over_while_a_node_with_shards_is_dead() {
    let authority = authority();
    // The lease outlasts the test: no other node takes over from a dead one.
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(60)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a]).await;
    for to in [1, 2] {
        let shards = ranges((u32::from(to)..SHARDS as u32).step_by(3));
        client.request(Request::Cluster(admin::Request::Migrate { shards, to }), PATIENCE).await.unwrap();
    }
    let mut values: Vec<u64> = (0..KEYS).map(|key| key * key).collect();
    client.tell_all(0..KEYS, |key| cell::Message::Start { value: key * key }).await.unwrap();
    for _ in 0..3 {
        client.step(0..KEYS, cell::Message::Tick, PATIENCE).await.unwrap();
        let mut found = Vec::new();
        let note = |_, cell::Reply::Has { value }| found.push(value);
        client.ask_all(0..KEYS, cell::Message::Take, PATIENCE, note).await.unwrap();
        values = (0..values.len()).map(|at| values[at] + values[(at + values.len() - 1) % values.len()]).collect();
        assert_eq!(found, values);
    }

    let other = client_of(&authority, &[&a]).await;

    drop(c);
    assert!(!other.settle(Duration::from_millis(200)).await.unwrap().settled);
    drop((a, b));
}
