//! Actors that send messages to actors on another node. Both nodes run in this process and connect over loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use ringhold::config::DeviceKind;
use ringhold::node::{Error, Node};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::Reason;
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::state::{Command, ranges};
use ringhold_node::membership::shards::ShardSet;
use ringhold_storage::dead_letters::Filter;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{LetterFilter, Request, Response};

use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::net::free_address;
use crate::testkit::{PATIENCE, eventually};

/// Declares an actor that sends a sequence of numbers to another actor of its type on request, and checks that the
/// numbers it receives are consecutive.
macro_rules! sequence_actor {
    ($name:ident) => {
        #[ringhold::actor]
        pub mod $name {
            pub struct State {
                pub sent: u32,
                pub next: u32,
                pub out_of_order: u32,
            }

            pub enum Message {
                Send { to: u64, count: u32 },
                Bounce { over: u64, back: u64, count: u32 },
                Got { number: u32 },
                Read,
            }

            pub enum Reply {
                Is { sent: u32, next: u32, out_of_order: u32 },
            }

            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
                match message {
                    Message::Send { to, count } => {
                        let mut i = 0u32;
                        while i < count {
                            ctx.send(id(to), Message::Got { number: state.sent });
                            state.sent += 1;
                            i += 1;
                        }
                    }
                    Message::Bounce { over, back, count } => {
                        ctx.send(id(over), Message::Send { to: back, count });
                    }
                    Message::Got { number } => {
                        if state.next != number {
                            state.out_of_order += 1;
                        }
                        state.next = number + 1;
                    }
                    Message::Read => {
                        ctx.reply(Reply::Is { sent: state.sent, next: state.next, out_of_order: state.out_of_order });
                    }
                }
            }
        }
    };
}

// `sure` is `committed`, and `quick` never waits for a checkpoint.
sequence_actor!(sure);
sequence_actor!(quick);

/// Replies with the times of the current message and of the previous one.
#[ringhold::actor]
pub mod clock {
    pub struct State {
        pub last: u64,
    }

    pub enum Message {
        Look,
    }

    pub enum Reply {
        Is { now: u64, before: u64 },
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        let before = state.last;
        state.last = ctx.now();
        ctx.reply(Reply::Is { now: state.last, before });
    }
}

/// The machine's network, with clocks that may be ahead.
#[derive(Debug, Default)]
pub struct Machine {
    pub ahead_us: AtomicU64,
    pub steady_ahead_us: u64,
}

impl Network for Machine {
    fn wall_us(&self) -> u64 {
        RealNetwork.wall_us() + self.ahead_us.load(SeqCst)
    }

    fn steady_us(&self) -> u64 {
        RealNetwork.steady_us() + self.steady_ahead_us
    }
}

struct Cluster {
    authority: Authority,
    machines: [Arc<Machine>; 2],
    setups: [Setup; 2],
    nodes: [Option<Node>; 2],
}

impl Cluster {
    /// Starts two nodes that each own half of the shards.
    async fn new() -> Cluster {
        Cluster::of([DeviceKind::Cpu; 2]).await
    }

    async fn of(kinds: [DeviceKind; 2]) -> Cluster {
        let authority = authority();
        let machines: [Arc<Machine>; 2] = Default::default();
        let addresses = [free_address(), free_address()];
        let setups = [0, 1].map(|node| {
            let mut setup = Setup::new(node as u8 + 1, &authority, types![sure::Actor, quick::Actor, clock::Actor]);
            setup.network = machines[node].clone();
            setup.devices = Arc::new(RingDevices::default());
            let config = &mut setup.config;
            config.devices = in_process(&[kinds[node]], 1);
            config.node.listen = addresses[node];
            config.node.join = addresses[..node].iter().map(ToString::to_string).collect();
            config.node.drain_timeout = Duration::from_secs(1);
            // A long lease, so that a stopped node is not declared dead.
            config.node.lease = Duration::from_secs(60);
            config.actors.fast = vec!["quick".into(), "clock".into()];
            config.checkpoints.committed_interval = Duration::from_millis(20);
            setup
        });
        let mut cluster = Cluster { authority, machines, setups, nodes: [None, None] };
        cluster.start(0).await;
        let control = cluster.node(0).cluster().unwrap().control().clone();
        // Without replicas, no other node takes over the device of a stopped node.
        let alone = Command::Set { name: "replication_factor".into(), value: "1".into() };
        control.propose(alone, PATIENCE).await.unwrap().unwrap();
        let manual = Command::Set { name: "rebalance".into(), value: "manual".into() };
        control.propose(manual, PATIENCE).await.unwrap().unwrap();
        cluster.start(1).await;
        let shards = ranges((0..SHARDS as u32).filter(|shard| shard % 2 == 1));
        let run = |node| control.state().nodes[&node].incarnation;
        let moved = Command::Move { shards, from: 0, to: 1, runs: (run(1), run(2)), at_s: 0 };
        let moved = control.propose(moved, PATIENCE).await;
        moved.unwrap().unwrap();
        // No actors exist yet, so a restart is enough for the devices to pick up the new shard table.
        for node in [1, 0] {
            cluster.stop(node).await;
        }
        for node in 0..2 {
            cluster.start(node).await;
        }
        cluster
    }

    async fn start(&mut self, node: usize) {
        let began = Instant::now();
        loop {
            let started = tokio::time::timeout(PATIENCE, self.setups[node].try_start()).await;
            match started.expect("the node starts") {
                Ok(started) => {
                    self.nodes[node] = Some(started);
                    return;
                }
                // A stopped node releases its port and closes its connections after a moment.
                Err(Error::Transport(_) | Error::Cluster(_)) if began.elapsed() < PATIENCE => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(e) => panic!("{e}"),
            }
        }
    }

    /// Stops a node as if it had crashed.
    fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    async fn stop(&mut self, node: usize) {
        self.nodes[node].take().unwrap().drain().await;
    }

    fn node(&self, node: usize) -> &Node {
        self.nodes[node].as_ref().unwrap()
    }

    async fn client(&self, node: usize) -> Client {
        let options = options(self.node(node), &self.authority, Role::Operator);
        Client::connect(options.with::<sure::Actor>().with::<quick::Actor>().with::<clock::Actor>()).await.unwrap()
    }

    /// Closes the connections between the nodes in both directions, dropping all data in flight.
    fn cut(&self) {
        for (node, other) in [(0, 1), (1, 0)] {
            self.node(node).cluster().unwrap().peers().forget(&self.setups[other].config.node.listen.to_string());
        }
    }
}

/// Returns the keys of the device that owns the odd shards, or of the device that owns the even shards.
fn keys(odd: bool) -> impl Iterator<Item = u64> {
    (0u64..).filter(move |key| (shard_of(Key(*key)) % 2 == 1) == odd)
}

/// The number of actor pairs. The two actors of a pair are on different nodes.
const PAIRS: usize = 20;
/// The number of messages that each actor sends in one burst, and the number of bursts.
const BURST: u32 = 50;
const ROUNDS: u32 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn actors_of_two_nodes_send_each_other_everything_once_and_in_order_though_their_connection_breaks() {
    let cluster = Cluster::new().await;
    let clients = [cluster.client(0).await, cluster.client(1).await];
    let pairs: Vec<[u64; 2]> = keys(false).zip(keys(true)).map(|(even, odd)| [even, odd]).take(PAIRS).collect();
    for round in 0..ROUNDS {
        for pair in &pairs {
            for node in 0..2 {
                let (from, to) = (pair[node], pair[1 - node]);
                clients[node].tell(Key(from), sure::Message::Send { to, count: BURST }).await.unwrap();
                clients[node].tell(Key(from), quick::Message::Send { to, count: BURST }).await.unwrap();
            }
        }
        // Cut the connections, often with many messages in flight.
        for _ in 0..4 {
            tokio::time::sleep(Duration::from_millis(1 + u64::from(round % 3))).await;
            cluster.cut();
        }
    }
    for node in 0..2 {
        for pair in &pairs {
            let client = &clients[node];
            let all = BURST * ROUNDS;
            let key = Key(pair[node]);
            let read = async || client.ask(key, sure::Message::Read).await.unwrap();
            eventually("all that is sure", read, |sure::Reply::Is { next, .. }| *next == all).await;
            let sure::Reply::Is { sent, out_of_order, .. } = read().await;
            assert_eq!((sent, out_of_order), (all, 0));
            let read = async || client.ask(key, quick::Message::Read).await.unwrap();
            eventually("all that is quick", read, |quick::Reply::Is { next, .. }| *next == all).await;
            let quick::Reply::Is { sent, out_of_order, .. } = read().await;
            assert_eq!((sent, out_of_order), (all, 0));
        }
        assert_eq!(cluster.setups[node].letters.count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_committed_actors_send_arrives_once_though_the_nodes_at_both_ends_die() {
    let mut cluster = Cluster::new().await;
    let clients = [cluster.client(0).await, cluster.client(1).await];
    let pairs: Vec<[u64; 2]> = keys(false).zip(keys(true)).map(|(even, odd)| [even, odd]).take(PAIRS).collect();
    for round in 0..ROUNDS {
        for pair in &pairs {
            for node in 0..2 {
                let (from, to) = (pair[node], pair[1 - node]);
                clients[node].tell(Key(from), sure::Message::Send { to, count: BURST }).await.unwrap();
            }
        }
        // Kill the nodes while many messages are in flight.
        tokio::time::sleep(Duration::from_millis(u64::from(round % 5))).await;
        // The other node keeps running in the meantime.
        match round {
            2 | 6 => cluster.kill(1),
            4 | 8 => cluster.start(1).await,
            11 => cluster.kill(0),
            14 => cluster.start(0).await,
            16 => (0..2).for_each(|node| cluster.kill(node)),
            17 => {
                cluster.start(0).await;
                cluster.start(1).await;
            }
            _ => {}
        }
    }
    for node in 0..2 {
        for pair in &pairs {
            let client = &clients[node];
            let all = BURST * ROUNDS;
            let read = async || client.ask(Key(pair[node]), sure::Message::Read).await.unwrap();
            eventually("all of it", read, |sure::Reply::Is { next, .. }| *next == all).await;
            let sure::Reply::Is { sent, out_of_order, .. } = read().await;
            assert_eq!((sent, out_of_order), (all, 0));
        }
        assert_eq!(cluster.setups[node].letters.count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_a_node_out_of_reach_was_sent_becomes_dead_letters_but_for_what_is_committed() {
    const COUNT: u32 = 10;
    let mut cluster = Cluster::new().await;
    let client = cluster.client(0).await;
    let (from, to) = (keys(false).next().unwrap(), keys(true).next().unwrap());
    cluster.stop(1).await;
    client.tell(Key(from), quick::Message::Send { to, count: COUNT }).await.unwrap();
    client.tell(Key(from), sure::Message::Send { to, count: COUNT }).await.unwrap();
    let letters = cluster.setups[0].letters.clone();
    let listed = || letters.list(&Filter::default(), 100).unwrap().letters;
    eventually("letters", async || listed().len(), |count| *count == COUNT as usize).await;
    assert!(listed().iter().all(|(_, letter)| letter.reason == Reason::Unreachable));
    // The messages of the committed type wait for the node, and are sent again once it is back.
    cluster.start(1).await;
    let there = cluster.client(1).await;
    let read = async || there.ask(Key(to), sure::Message::Read).await.unwrap();
    eventually("what is sure", read, |sure::Reply::Is { next, .. }| *next == COUNT).await;
    let sure::Reply::Is { out_of_order, .. } = read().await;
    assert_eq!(out_of_order, 0);
    let retry = Request::RetryDeadLetters { filter: LetterFilter::default(), timeout_ms: 10_000 };
    match client.request(retry, PATIENCE).await.unwrap() {
        Response::DeadLettersDone(done) => assert_eq!((done.matching, done.done), (COUNT.into(), COUNT.into())),
        other => panic!("{other:?}"),
    }
    let read = async || there.ask(Key(to), quick::Message::Read).await.unwrap();
    eventually("what is quick", read, |quick::Reply::Is { next, .. }| *next == COUNT).await;

    // No message is lost silently if the sending node stops in the meantime, either.
    cluster.stop(1).await;
    client.tell(Key(from), quick::Message::Send { to, count: COUNT }).await.unwrap();
    // A flush would only show that the node received the message. This reply shows that the handler has run.
    let quick::Reply::Is { sent, .. } = client.ask(Key(from), quick::Message::Read).await.unwrap();
    assert_eq!(sent, 2 * COUNT);
    cluster.stop(0).await;
    assert_eq!(listed().len(), COUNT as usize);
    assert!(listed().iter().all(|(_, letter)| letter.reason == Reason::Stopping));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_move_between_nodes_while_actors_of_both_send_to_them_and_they_to_those() {
    move_between_nodes([DeviceKind::Cpu; 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_move_between_a_ring_kernel_and_another_node_while_actors_of_both_send_to_them_and_they_to_those() {
    move_between_nodes([DeviceKind::Emulated, DeviceKind::Cpu]).await;
}

/// Moves shards between nodes. Checks, through a client of the current owner, that both moving and stationary actors
/// received every message exactly once and in order.
async fn move_between_nodes(kinds: [DeviceKind; 2]) {
    const MOVES: usize = 6;
    const ON_THEIR_WAY: u32 = 20;
    let cluster = Cluster::of(kinds).await;
    let clients = [cluster.client(0).await, cluster.client(1).await];
    // Three groups of actors: one stays on the first node, one stays on the second, and one moves between them.
    let mut even = keys(false);
    let movers: Vec<u64> = even.by_ref().take(PAIRS).collect();
    let shards: ShardSet = movers.iter().map(|key| shard_of(Key(*key))).collect();
    let stays: Vec<[u64; 2]> =
        even.filter(|key| !shards.has(Key(*key))).zip(keys(true)).map(|(a, b)| [a, b]).take(2 * PAIRS).collect();
    let stop = AtomicBool::new(false);
    // Returns the number of rounds of messages that one of the moving actors has received.
    let arrived = async || {
        let read = clients[0].ask_with(Key(movers[0]), sure::Message::Read, PATIENCE);
        let sure::Reply::Is { next, .. } = read.await.unwrap();
        next / 5
    };
    // Each moving actor receives messages from one actor on either node. It also forwards messages to a stationary
    // actor when told to. The load is throttled to the speed of the machine.
    let drive = async {
        let mut sent = 0;
        while !stop.load(SeqCst) || sent == 0 {
            for (number, mover) in movers.iter().enumerate() {
                let node = number % 2;
                let from = Key(stays[number][node]);
                for client in [&clients[node]] {
                    client.tell(from, sure::Message::Send { to: *mover, count: 5 }).await.unwrap();
                    client.tell(from, quick::Message::Send { to: *mover, count: 5 }).await.unwrap();
                    let (over, back) = (*mover, stays[PAIRS + number][1 - node]);
                    let other = Key(stays[PAIRS + number][node]);
                    client.tell(other, sure::Message::Bounce { over, back, count: 3 }).await.unwrap();
                    client.tell(other, quick::Message::Bounce { over, back, count: 3 }).await.unwrap();
                }
            }
            sent += 1;
            while sent - arrived().await > ON_THEIR_WAY {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        sent
    };
    let mover = async {
        for number in 0..MOVES {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let (from, to) = (number % 2, 1 - number % 2);
            let migrator = cluster.node(from).migrator();
            let moved =
                migrator.migrate_to(shards.clone(), to as u16).await.unwrap_or_else(|e| panic!("move {number}: {e}"));
            println!("move {number}: {moved:?}");
            assert_eq!((moved.shards, moved.bytes > 0), (shards.len(), true));
        }
        stop.store(true, SeqCst);
    };
    let (rounds, ()) = tokio::join!(drive, mover);
    // The moving actors are back on their original node.
    for (number, key) in movers.iter().enumerate() {
        let all = rounds * 5;
        let read = async || clients[0].ask_with(Key(*key), sure::Message::Read, PATIENCE).await.unwrap();
        eventually("all that is sure", read, |sure::Reply::Is { next, .. }| *next == all).await;
        let sure::Reply::Is { sent, out_of_order, .. } = read().await;
        assert_eq!((sent, out_of_order), (rounds * 3, 0), "{number}");
        let read = async || clients[0].ask_with(Key(*key), quick::Message::Read, PATIENCE).await.unwrap();
        eventually("all that is quick", read, |quick::Reply::Is { next, .. }| *next == all).await;
        let quick::Reply::Is { sent, out_of_order, .. } = read().await;
        assert_eq!((sent, out_of_order), (rounds * 3, 0), "{number}");
        let node = 1 - number % 2;
        let back = Key(stays[PAIRS + number][node]);
        let read = async || clients[node].ask(back, sure::Message::Read).await.unwrap();
        eventually("all that came back", read, |sure::Reply::Is { next, .. }| *next == rounds * 3).await;
        let sure::Reply::Is { out_of_order, .. } = read().await;
        assert_eq!(out_of_order, 0, "{number}");
        let read = async || clients[node].ask(back, quick::Message::Read).await.unwrap();
        eventually("all that came back", read, |quick::Reply::Is { next, .. }| *next == rounds * 3).await;
        let quick::Reply::Is { out_of_order, .. } = read().await;
        assert_eq!(out_of_order, 0, "{number}");
    }
    assert!((0..2).all(|node| cluster.setups[node].letters.count() == 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_is_stopping_is_given_no_shards() {
    let cluster = Cluster::new().await;
    let (gives, stops) = (cluster.node(0).migrator(), cluster.node(1).router());
    let control = cluster.node(0).cluster().unwrap().control();
    let heavier = Command::Set { name: "weights".into(), value: "1=4096".into() };
    control.propose(heavier, PATIENCE).await.unwrap().unwrap();
    let client = cluster.client(0).await;
    let planned = async || match client.request(Request::Cluster(admin::Request::Plan), PATIENCE).await.unwrap() {
        Response::Cluster(admin::Response::Plans(plans)) => plans[0].plan.clone().unwrap(),
        other => panic!("{other:?}"),
    };
    assert!(planned().await.moves.iter().all(|each| each.to == 1));

    stops.draining.store(true, SeqCst);
    assert_eq!(planned().await.moves, []);
    let shards: ShardSet = [0].into_iter().collect();
    let why = gives.migrate_to(shards.clone(), 1).await.unwrap_err().to_string();
    assert!(why.contains("it is stopping"), "{why}");
    assert_eq!(owner(&cluster, 0, 0), 0);

    stops.draining.store(false, SeqCst);
    assert!(!planned().await.moves.is_empty());
    gives.migrate_to(shards, 1).await.unwrap();
}

/// Returns the owner of a shard, according to `node`.
fn owner(cluster: &Cluster, node: usize, shard: usize) -> usize {
    usize::from(cluster.node(node).cluster().unwrap().state().shards[shard].owner.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_are_where_the_cluster_says_though_a_node_dies_while_they_move() {
    const MOVES: u64 = 8;
    let mut cluster = Cluster::new().await;
    let clients = [cluster.client(0).await, cluster.client(1).await];
    let mut even = keys(false);
    let movers: Vec<u64> = even.by_ref().take(PAIRS).collect();
    let shards: ShardSet = movers.iter().map(|key| shard_of(Key(*key))).collect();
    let first = shards.iter().next().unwrap();
    let stays: Vec<[u64; 2]> =
        even.filter(|key| !shards.has(Key(*key))).zip(keys(true)).map(|(a, b)| [a, b]).take(PAIRS).collect();
    let mut rounds = 0;
    let mut moved = 0;
    for number in 0..MOVES {
        for _ in 0..3 {
            for (mover, stays) in movers.iter().zip(&stays) {
                let node = (*mover % 2) as usize;
                let send = sure::Message::Send { to: *mover, count: 5 };
                clients[node].tell(Key(stays[node]), send).await.unwrap();
            }
            rounds += 1;
        }
        let giver = owner(&cluster, 0, first);
        let migrator = cluster.node(giver).migrator().clone();
        let (set, to) = (shards.clone(), 1 - giver as u16);
        let moving = tokio::spawn(async move { migrator.migrate_to(set, to).await.is_ok() });
        // Kill the source or the destination, at different moments of the migration.
        tokio::time::sleep(Duration::from_millis(4 * number)).await;
        let dies = match number % 2 {
            0 => giver,
            _ => 1 - giver,
        };
        cluster.kill(dies);
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.start(dies).await;
        let ended = tokio::time::timeout(PATIENCE, moving).await;
        moved += usize::from(ended.unwrap_or_else(|_| panic!("move {number} does not end")).unwrap());
    }
    println!("{moved} of {MOVES} went to their end");
    let has = owner(&cluster, 0, first);
    for mover in &movers {
        let all = rounds * 5;
        let read = async || clients[has].ask(Key(*mover), sure::Message::Read).await.unwrap();
        eventually("all of it", read, |sure::Reply::Is { next, .. }| *next == all).await;
        let sure::Reply::Is { out_of_order, .. } = read().await;
        assert_eq!(out_of_order, 0);
    }
    assert!((0..2).all(|node| cluster.setups[node].letters.count() == 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_a_client_causes_is_later_than_what_it_was_answered_though_the_clocks_of_nodes_differ() {
    const HOUR_US: u64 = 3_600_000_000;
    let cluster = Cluster::new().await;
    let client = cluster.client(1).await;
    let [ahead, right] = [false, true].map(|odd| Key(keys(odd).next().unwrap()));
    let look = async |key: Key| {
        let clock::Reply::Is { now, before } = client.ask(key, clock::Message::Look).await.unwrap();
        (Hlc(now), Hlc(before))
    };
    cluster.machines[0].ahead_us.store(2_000_000, SeqCst);
    for _ in 0..10 {
        let (cause, _) = look(ahead).await;
        client.tell(right, clock::Message::Look).await.unwrap();
        let (later, told) = look(right).await;
        assert!(cause < told && told < later, "{cause:?}, {told:?}, {later:?}");
    }
    // A clock that is far off is not followed.
    cluster.machines[0].ahead_us.store(HOUR_US, SeqCst);
    let (wild, _) = look(ahead).await;
    let (now, _) = look(right).await;
    let wall_us = RealNetwork.wall_us();
    assert!(wild.us() > wall_us + HOUR_US / 2 && now.us() < wall_us + HOUR_US / 60, "{wild:?}, {now:?}, {wall_us}");
}
