//! Shards move between the devices of a node while clients stream to their actors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use ringhold::config::DeviceKind::{self, Cpu, Emulated};
use ringhold::node::Node;
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_actor::trial::Random;
use ringhold_node::membership::shards::ShardSet;
use ringhold_node::migration;
use ringhold_storage::blocks::Sled;
use ringhold_wire::tls::{Authority, Role};
use tokio::task::JoinSet;

use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::{PATIENCE, devices};

/// Counts each client's messages, and the messages that arrive out of order. Replies are held until they are durable.
#[ringhold::actor]
pub mod ledger {
    pub struct State {
        pub next: [u32; 4],
        pub out_of_order: u32,
    }

    pub enum Message {
        Put { client: u32, number: u32 },
        Read { client: u32 },
    }

    pub enum Reply {
        Next { number: u32, out_of_order: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { client, number } => {
                if state.next[client] != number {
                    state.out_of_order += 1;
                }
                state.next[client] += 1;
                ctx.reply(Reply::Next { number: state.next[client], out_of_order: state.out_of_order });
            }
            Message::Read { client } => {
                ctx.reply(Reply::Next { number: state.next[client], out_of_order: state.out_of_order });
            }
        }
    }
}

/// Like `ledger`, but replies are not held. Also sends a numbered tell to a ledger for each `Put`, acting as the fourth
/// client.
#[ringhold::actor]
pub mod jotter {
    use super::ledger;

    pub struct State {
        pub next: [u32; 4],
        pub out_of_order: u32,
        pub told: u32,
    }

    pub enum Message {
        Put { client: u32, number: u32 },
        Read { client: u32 },
    }

    pub enum Reply {
        Next { number: u32, out_of_order: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { client, number } => {
                if state.next[client] != number {
                    state.out_of_order += 1;
                }
                state.next[client] += 1;
                let to = ledger::id(ctx.id().key() + 7);
                ctx.send(to, ledger::Message::Put { client: 3u32, number: state.told });
                state.told += 1;
                ctx.reply(Reply::Next { number: state.next[client], out_of_order: state.out_of_order });
            }
            Message::Read { client } => {
                ctx.reply(Reply::Next { number: state.next[client], out_of_order: state.out_of_order });
            }
        }
    }
}

/// The number of actors of each type.
const ACTORS: u64 = 500;
const CLIENTS: u32 = 3;

/// Describes a node with these devices.
fn setup(authority: &Authority, devices: &[DeviceKind]) -> Setup {
    let mut setup = Setup::new(1, authority, types![ledger::Actor, jotter::Actor]);
    setup.config.devices = in_process(devices, 2);
    setup.config.actors.fast = vec!["jotter".into()];
    setup.devices = Arc::new(RingDevices::default());
    setup
}

async fn client(node: &Node, authority: &Authority) -> Client {
    let options = options(node, authority, Role::Client);
    Client::connect(options.with::<ledger::Actor>().with::<jotter::Actor>()).await.unwrap()
}

/// Streams numbered tells and asks until `stop` is set. Returns the number of messages sent to each actor of each type.
async fn stream(client: Client, number: u32, stop: Arc<AtomicBool>) -> [Vec<u32>; 2] {
    let mut random = Random(u64::from(number) + 1);
    let mut sent = [vec![0u32; ACTORS as usize], vec![0u32; ACTORS as usize]];
    let mut asks: JoinSet<()> = JoinSet::new();
    while !stop.load(SeqCst) {
        for _ in 0..20 {
            let (key, ledgers) = (random.below(ACTORS), random.below(2) == 0);
            let next = &mut sent[usize::from(ledgers)][key as usize];
            let (to, put) = (Key(key), *next);
            *next += 1;
            match (ledgers, random.below(8) == 0) {
                (true, false) => {
                    client.tell(to, ledger::Message::Put { client: number, number: put }).await.unwrap();
                }
                (false, false) => {
                    client.tell(to, jotter::Message::Put { client: number, number: put }).await.unwrap();
                }
                (true, true) => {
                    // The reply shows that all earlier messages were handled exactly once and in order.
                    let asked = client.ask(to, ledger::Message::Put { client: number, number: put });
                    let ledger::Reply::Next { number: next, out_of_order } = asked.await.unwrap();
                    assert_eq!((next, out_of_order), (put + 1, 0));
                }
                (false, true) => {
                    let asked = client.ask(to, jotter::Message::Put { client: number, number: put });
                    let jotter::Reply::Next { number: next, out_of_order } = asked.await.unwrap();
                    assert_eq!((next, out_of_order), (put + 1, 0));
                }
            }
        }
        while asks.try_join_next().is_some() {}
        tokio::time::sleep(Duration::from_millis(random.below(3))).await;
    }
    client.flush().await.unwrap();
    sent
}

/// Checks that every actor received its messages exactly once and in order.
async fn compare(client: &Client, sent: &Arc<Vec<[Vec<u32>; 2]>>) {
    let mut actors: JoinSet<()> = JoinSet::new();
    for key in 0..ACTORS {
        let (client, sent) = (client.clone(), sent.clone());
        actors.spawn(async move { compare_actors(&client, key, &sent).await });
    }
    actors.join_all().await;
}

/// Checks the actors with one key.
async fn compare_actors(client: &Client, key: u64, sent: &[[Vec<u32>; 2]]) {
    let mut told = 0;
    for (number, sent) in sent.iter().enumerate() {
        let asked = client.ask(Key(key), jotter::Message::Read { client: number as u32 });
        let jotter::Reply::Next { number: next, out_of_order } = asked.await.unwrap();
        assert_eq!((next, out_of_order), (sent[0][key as usize], 0), "jotter {key}, client {number}");
        told += next;
        let asked = client.ask(Key(key), ledger::Message::Read { client: number as u32 });
        let ledger::Reply::Next { number: next, out_of_order } = asked.await.unwrap();
        assert_eq!((next, out_of_order), (sent[1][key as usize], 0), "ledger {key}, client {number}");
    }
    let asked = client.ask(Key(key + 7), ledger::Message::Read { client: 3 });
    let ledger::Reply::Next { number, out_of_order } = asked.await.unwrap();
    assert_eq!((number, out_of_order), (told, 0), "what jotter {key} told a ledger");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_move_back_and_forth_under_clients_and_nothing_is_lost_or_done_twice_or_overtakes() {
    move_under_clients(&[Cpu, Cpu, Cpu], Duration::from_secs(4), 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_move_from_and_to_ring_kernels_under_clients_and_nothing_is_lost_or_done_twice_or_overtakes() {
    move_under_clients(&[Emulated, Cpu, Emulated], Duration::from_secs(6), 6).await;
}

/// Moves shards between these devices for at least `lasts`, and more than `at_least` times.
async fn move_under_clients(kinds: &[DeviceKind], lasts: Duration, at_least: usize) {
    let authority = authority();
    let setup = setup(&authority, kinds);
    let node = setup.start_member(None).await;
    let (until, stop) = (Instant::now() + lasts, Arc::new(AtomicBool::new(false)));
    let mut streams = Vec::new();
    for number in 0..CLIENTS {
        streams.push(tokio::spawn(stream(client(&node, &authority).await, number, stop.clone())));
    }
    let mut random = Random(77);
    let (mut moves, mut stood) = (0, Vec::new());
    let names: Vec<String> = node.router().devices().iter().map(|device| device.name.clone()).collect();
    while Instant::now() < until || moves <= at_least {
        let from = random.below(3) as u16;
        let to = (usize::from(from) + 1 + random.below(2) as usize) % 3;
        let own = node.router().shards().owned_by(from);
        let shards: ShardSet = own.iter().filter(|_| random.below(2) == 0).collect();
        if shards.is_empty() {
            continue;
        }
        stood.push(node.migrate(shards, &names[to]).await.unwrap().stood);
        moves += 1;
    }
    stop.store(true, SeqCst);
    let mut sent = Vec::new();
    for stream in streams {
        sent.push(stream.await.unwrap());
    }
    let sent = Arc::new(sent);
    let looker = client(&node, &authority).await;
    let all: u32 = devices(&looker).await.iter().map(|device| device.shards).sum();
    assert_eq!(all as usize, SHARDS);
    assert!(moves > at_least, "{moves}");
    stood.sort_unstable();
    let messages: u32 = sent.iter().flatten().flatten().sum();
    println!(
        "{moves} migrations between {kinds:?} under {messages} messages; shards stood for {:?} at p50, {:?} at most",
        stood[moves / 2],
        stood[moves - 1]
    );
    node.router().settled(PATIENCE).await;
    compare(&looker, &sent).await;
    looker.close().await.unwrap();
    node.drain().await;
    // After a restart, the shards are still on the devices that they moved to.
    let node = setup.start_member(None).await;
    let looker = client(&node, &authority).await;
    compare(&looker, &sent).await;
    looker.close().await.unwrap();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_shard_of_a_thousand_actors_stands_still_for_a_moment() {
    let folder = tempfile::tempdir().unwrap();
    let authority = authority();
    let mut setup = setup(&authority, &[Cpu, Cpu]);
    setup.checkpoints = Some(Arc::new(Sled::open(folder.path()).unwrap()));
    let node = setup.start_member(None).await;
    let client = client(&node, &authority).await;
    let keys: Vec<u64> = (0..).filter(|key| shard_of(Key(*key)) == 4).take(1_000).collect();
    for key in &keys {
        client.tell(Key(*key), jotter::Message::Put { client: 0, number: 0 }).await.unwrap();
    }
    client.flush().await.unwrap();
    node.router().settled(PATIENCE).await;
    let names: Vec<String> = node.router().devices().iter().map(|device| device.name.clone()).collect();
    let mut stood = Vec::new();
    for round in 0..20 {
        let moved = node.migrate([4].into_iter().collect(), &names[(round + 1) % 2]).await.unwrap();
        assert!(moved.shards == 1 && moved.bytes > 1_000 * 32, "{moved:?}");
        stood.push(moved.stood);
    }
    for key in &keys {
        let asked = client.ask(Key(*key), jotter::Message::Read { client: 0 });
        assert_eq!(asked.await.unwrap(), jotter::Reply::Next { number: 1, out_of_order: 0 });
    }
    stood.sort_unstable();
    println!("a shard of 1,000 actors stood still for {:?} at p50, {:?} at most", stood[10], stood[19]);
    // The budget is 50 ms on a quiet machine; this one may be busy.
    assert!(stood[10] < Duration::from_millis(500), "{stood:?}");
    client.close().await.unwrap();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_move_is_refused_and_says_why() {
    let authority = authority();
    let node = setup(&authority, &[Cpu, Cpu]).start_member(None).await;
    let refused = async |shards: &[usize], to: &str| {
        let moved = node.migrate(shards.iter().copied().collect(), to).await;
        moved.expect_err("it cannot be moved").to_string()
    };
    assert_eq!(refused(&[], "cpu1").await, "no shards are named: name at least one");
    assert_eq!(refused(&[0], "cpu7").await, "there is no device `cpu7`: the node has cpu0, cpu1");
    assert_eq!(refused(&[1], "cpu1").await, "device 1 (`cpu1`) already owns shard 1");
    let mixed = refused(&[0, 1], "cpu1").await;
    assert!(mixed.contains("move the shards of one device at a time"), "{mixed}");
    node.drain().await;
    let mut setup = setup(&authority, &[Cpu, Cpu]);
    setup.checkpoints = None;
    let node = setup.start_member(None).await;
    let refused = node.migrate([0].into_iter().collect(), "cpu1").await;
    assert!(matches!(refused, Err(migration::Error::NoCheckpoints)), "{refused:?}");
    node.drain().await;
}
