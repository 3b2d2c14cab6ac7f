//! What the actors of one release left behind, and its clients, with the next release, in which a type has changed.

mod largest;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold::client::{Client, Options};
use ringhold::config;
use ringhold::config::{Config, DeviceKind};
use ringhold::membership::shards::ShardSet;
use ringhold::node::{Environment, Error, Node, Storage};
use ringhold::{Key, Registry};
use ringhold_cluster::jobs::Blocking;
use ringhold_cluster::network::RealNetwork;
use ringhold_cluster::tls::{Authority, Role};
use ringhold_kernels::actor::Actor;
use ringhold_kernels::outbox::shard_of;
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::{self, DeadLetters};
use ringhold_storage::raft_log::RaftLog;

use crate::manual;
use crate::ring::RingDevices;

const PATIENCE: Duration = Duration::from_secs(60);

/// In whole euros.
#[ringhold::actor(name = "account")]
pub mod first {
    pub struct State {
        pub balance: i32,
    }

    pub enum Message {
        Pay {
            amount: i32,
        },
        PayLater {
            amount: i32,
            after_us: u64,
        },
        /// To another account.
        Give {
            to: u64,
            amount: i32,
        },
        GiveLater {
            to: u64,
            amount: i32,
        },
        Read,
    }

    pub enum Reply {
        Is { balance: i32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pay { amount } => state.balance += amount,
            Message::PayLater { amount, after_us } => ctx.send_after(after_us, ctx.id(), Message::Pay { amount }),
            Message::Give { to, amount } => ctx.send(id(to), Message::Pay { amount }),
            Message::GiveLater { to, amount } => ctx.send(id(to), Message::PayLater { amount, after_us: 1 }),
            Message::Read => ctx.reply(Reply::Is { balance: state.balance }),
        }
    }
}

#[ringhold::actor(name = "account", version = 2)]
pub mod second {
    pub struct State {
        pub payments: u32,
        pub cents: i64,
    }

    pub enum Message {
        Read,
        Pay { cents: i64, times: u64 },
        PayLater { amount: i32, after_us: u64 },
        Give { to: u64, amount: i32 },
        GiveLater { to: u64, amount: i32 },
    }

    pub enum Reply {
        Is { cents: i64, payments: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pay { cents, times } => {
                state.cents += cents * times as i64;
                state.payments += 1;
            }
            Message::PayLater { amount, after_us } => {
                ctx.send_after(after_us, ctx.id(), Message::Pay { cents: amount as i64 * 100, times: 1 });
            }
            Message::Give { to, amount } => ctx.send(id(to), Message::Pay { cents: amount as i64 * 100, times: 1 }),
            Message::GiveLater { to, amount } => ctx.send(id(to), Message::PayLater { amount, after_us: 1 }),
            Message::Read => ctx.reply(Reply::Is { cents: state.cents, payments: state.payments }),
        }
    }

    pub mod v1 {
        pub struct State {
            pub balance: i32,
        }

        pub enum Message {
            Pay { amount: i32 },
            PayLater { amount: i32, after_us: u64 },
            Give { to: u64, amount: i32 },
            GiveLater { to: u64, amount: i32 },
            Read,
        }

        pub enum Reply {
            Is { balance: i32 },
        }

        pub fn state(old: State) -> super::State {
            super::State { payments: 0, cents: i64::from(old.balance) * 100 }
        }

        pub fn message(old: Message) -> super::Message {
            match old {
                Message::Pay { amount } => super::Message::Pay { cents: i64::from(amount) * 100, times: 1 },
                Message::PayLater { amount, after_us } => super::Message::PayLater { amount, after_us },
                Message::Give { to, amount } => super::Message::Give { to, amount },
                Message::GiveLater { to, amount } => super::Message::GiveLater { to, amount },
                Message::Read => super::Message::Read,
            }
        }

        pub fn reply(new: super::Reply) -> Reply {
            let super::Reply::Is { cents, .. } = new;
            Reply::Is { balance: (cents / 100) as i32 }
        }
    }
}

/// A release that has forgotten what came before.
#[ringhold::actor(name = "account")]
pub mod forgetful {
    pub struct State {
        pub cents: i64,
    }

    pub enum Message {
        Read,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// What a node keeps from one start to the next.
struct Kept {
    id: u8,
    blocks: Arc<InMemory>,
    log: Arc<InMemory>,
    letters: Arc<dead_letters::InMemory>,
    authority: Arc<Authority>,
    kind: DeviceKind,
    /// Where others know it.
    listen: String,
    join: Vec<String>,
}

impl Kept {
    fn new(id: u8, kind: DeviceKind, authority: &Arc<Authority>) -> Kept {
        Kept {
            id,
            blocks: Arc::default(),
            log: Arc::default(),
            letters: Arc::new(dead_letters::InMemory::new(100)),
            authority: authority.clone(),
            kind,
            listen: "127.0.0.1:0".into(),
            join: Vec::new(),
        }
    }

    async fn start(&self, register: impl FnOnce(&mut Registry)) -> Result<Node, Error> {
        let device = config::Device {
            kind: self.kind,
            workers: Some(2),
            host: config::Host::InProcess,
            ..config::Device::default()
        };
        let mut config = Config { devices: config::Devices(vec![device]), ..Config::default() };
        config.node.listen = self.listen.parse().unwrap();
        config.node.name = Some(format!("n{}", self.id));
        config.node.join = self.join.clone();
        let mut registry = Registry::new();
        register(&mut registry);
        let storage = Storage {
            node_id: uuid::Uuid::from_bytes([self.id; 16]).to_string(),
            identity: self.authority.identity(Role::Node, &RealNetwork).unwrap(),
            dead_letters: self.letters.clone(),
            checkpoints: Some(Checkpoints::open(self.blocks.clone(), checkpoints::Options::default()).unwrap()),
            jobs: Arc::new(Blocking),
            control: Arc::new(RaftLog::open(self.log.clone(), Path::new("in memory")).unwrap()),
            folder: None,
        };
        let environment =
            Environment { network: Arc::new(RealNetwork), devices: Arc::new(RingDevices::default()), storage };
        Node::start(&config, registry, environment).await
    }

    async fn client(&self, node: &Node, with: impl FnOnce(Options) -> Options) -> Client {
        let identity = self.authority.identity(Role::Operator, &RealNetwork).unwrap();
        Client::connect(with(Options::new(node.address().to_string(), identity))).await.unwrap()
    }
}

fn register<A: Actor>(registry: &mut Registry) {
    registry.register::<A>().unwrap();
}

async fn goes_on_with(kind: DeviceKind) {
    const ACTORS: u64 = 300;
    let kept = Kept::new(1, kind, &Arc::new(Authority::in_memory(&RealNetwork).unwrap()));
    let node = kept.start(register::<first::Actor>).await.unwrap();
    let client = kept.client(&node, Options::with::<first::Actor>).await;
    for key in 0..ACTORS {
        client.tell(Key(key), first::Message::Pay { amount: key as i32 - 100 }).await.unwrap();
    }
    for key in 0..ACTORS {
        let first::Reply::Is { balance } = client.ask(Key(key), first::Message::Read).await.unwrap();
        assert_eq!(balance, key as i32 - 100);
    }
    // Due once the next release runs.
    client.tell(Key(7), first::Message::PayLater { amount: 1_000, after_us: 3_000_000 }).await.unwrap();
    client.flush().await.unwrap();
    drop(client);
    assert!(node.drain().await.complete);

    let why = kept.start(register::<forgetful::Actor>).await.err().unwrap();
    assert!(why.to_string().contains("`State.balance` (i32) is gone, `State.cents` (i64) is new"), "{why}");
    assert!(why.to_string().contains("write `pub fn state(old: State) -> super::State` in `mod v1`"), "{why}");

    let node = kept.start(register::<second::Actor>).await.unwrap();
    let client = kept.client(&node, Options::with::<second::Actor>).await;
    let read = async |key: u64| {
        let second::Reply::Is { cents, payments } = client.ask(Key(key), second::Message::Read).await.unwrap();
        (cents, payments)
    };
    for key in (0..ACTORS).filter(|key| *key != 7) {
        assert_eq!(read(key).await, ((key as i64 - 100) * 100, 0), "{key}");
    }
    let began = Instant::now();
    while read(7).await != ((7 - 100 + 1_000) * 100, 1) {
        assert!(began.elapsed() < PATIENCE, "{:?}", read(7).await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // A client of the former release goes on as before.
    let old = kept.client(&node, Options::with::<first::Actor>).await;
    old.tell(Key(200), first::Message::Pay { amount: 5 }).await.unwrap();
    let first::Reply::Is { balance } = old.ask(Key(200), first::Message::Read).await.unwrap();
    assert_eq!((balance, read(200).await), (105, (10_500, 1)));
    drop((client, old));
    assert!(node.drain().await.complete);

    // By now all is as the present version has it.
    let node = kept.start(register::<second::Actor>).await.unwrap();
    let client = kept.client(&node, Options::with::<second::Actor>).await;
    let second::Reply::Is { cents, payments } = client.ask(Key(200), second::Message::Read).await.unwrap();
    assert_eq!((cents, payments), (10_500, 1));
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_release_goes_on_with_what_the_one_before_left_on_a_cpu() {
    goes_on_with(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_release_goes_on_with_what_the_one_before_left_to_a_ring_kernel() {
    goes_on_with(DeviceKind::Emulated).await;
}

/// Asks an account of the second release until it has so much.
async fn until_it_has(client: &Client, key: u64, wanted: i64) {
    let began = Instant::now();
    loop {
        let second::Reply::Is { cents, .. } = client.ask(Key(key), second::Message::Read).await.unwrap();
        if cents == wanted {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "account {key} has {cents} and not {wanted}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_two_releases_run_side_by_side_and_actors_move_to_the_newer_one_only() {
    let [stays, moves, moves_too] = [1, 2, 3];
    let authority = Arc::new(Authority::in_memory(&RealNetwork).unwrap());
    let mut old = Kept::new(1, DeviceKind::Cpu, &authority);
    let before = old.start(register::<first::Actor>).await.unwrap();
    manual::leave_shards(&before).await;
    old.listen = before.address().to_string();
    let client = old.client(&before, Options::with::<first::Actor>).await;
    for key in [stays, moves, moves_too] {
        client.tell(Key(key), first::Message::Pay { amount: 10 }).await.unwrap();
    }
    client.flush().await.unwrap();

    let new = Kept { join: vec![old.listen.clone()], ..Kept::new(2, DeviceKind::Cpu, &authority) };
    let after = new.start(register::<second::Actor>).await.unwrap();
    let shards: ShardSet = [moves, moves_too].into_iter().map(|key| shard_of(Key(key))).collect();
    before.migrator().migrate_to(shards.clone(), 1).await.unwrap();
    let updated = new.client(&after, Options::with::<second::Actor>).await;
    until_it_has(&updated, moves, 1_000).await;

    // From the one release to the other, and back as far as the older one knows the message.
    client.tell(Key(stays), first::Message::Give { to: moves, amount: 5 }).await.unwrap();
    until_it_has(&updated, moves, 1_500).await;
    updated.tell(Key(moves), second::Message::Give { to: stays, amount: 7 }).await.unwrap();
    updated.tell(Key(moves), second::Message::GiveLater { to: stays, amount: 3 }).await.unwrap();
    let began = Instant::now();
    while client.ask(Key(stays), first::Message::Read).await.unwrap() != (first::Reply::Is { balance: 13 }) {
        assert!(began.elapsed() < PATIENCE);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // Its payment in cents, which it can send again later; to the older node it is no message.
    assert_eq!((new.letters.count(), old.letters.count()), (1, 1));

    let why = after.migrator().migrate_to(shards, 0).await.unwrap_err().to_string();
    assert!(why.contains("this node's version of `account`"), "{why}");

    // The last one is brought up to date.
    drop(client);
    before.drain().await;
    let before = old.start(register::<second::Actor>).await.unwrap();
    let client = old.client(&before, Options::with::<second::Actor>).await;
    for (key, wanted) in [(stays, 1_300), (moves, 1_500), (moves_too, 1_000)] {
        until_it_has(&client, key, wanted).await;
    }
    client.tell(Key(moves), second::Message::Give { to: stays, amount: 2 }).await.unwrap();
    until_it_has(&client, stays, 1_500).await;
}
