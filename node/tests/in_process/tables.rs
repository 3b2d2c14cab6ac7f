//! Tests tables and change feeds of running clusters, through the client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Change, Changes, Client, Start, TableError};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::state::Command;
use ringhold_node::membership::shards::ShardSet;
use ringhold_wire::tls::{Authority, Role};

use crate::ring::RingDevices;
use crate::scrub::lose_chunks;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::PATIENCE;
use crate::upgrades::{first, second};

#[ringhold::actor]
pub mod meter {
    pub struct State {
        pub watts: i64,
        pub alarm: Option<u32>,
    }

    pub enum Message {
        Set { watts: i64 },
        Remove,
    }

    pub enum Reply {
        Done,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Set { watts } => {
                state.watts = watts;
                state.alarm = if watts < 0 { Some(1) } else { None };
            }
            Message::Remove => ctx.stop(),
        }
        ctx.reply(Reply::Done);
    }
}

/// An actor so large that a few hundred exceed a node's sort buffer.
#[ringhold::actor]
pub mod image {
    pub struct State {
        pub rank: u64,
        pub pixels: [u64; 4096],
    }

    pub enum Message {
        Rank { rank: u64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Rank { rank } = message;
        state.rank = rank;
        state.pixels[4095] = rank;
    }
}

fn member(id: u8, kind: DeviceKind, authority: &Authority) -> Setup {
    let mut setup = Setup::new(id, authority, types![meter::Actor]);
    setup.config.devices = in_process(&[kind], 2);
    setup.devices = Arc::new(RingDevices::default());
    setup.config.node.lease = Duration::from_secs(60);
    setup.config.checkpoints.interval = Duration::from_millis(50);
    setup
}

/// Starts one node with a CPU device, and a second with a device of `kind` that owns the odd shards. Neither node takes
/// over the other's device.
async fn two_nodes(kind: DeviceKind, authority: &Authority) -> (Node, Node, Client) {
    let a = member(1, DeviceKind::Cpu, authority).start_member(None).await;
    let alone = Command::Set { name: "replication_factor".into(), value: "1".into() };
    a.cluster().unwrap().control().propose(alone, PATIENCE).await.unwrap().unwrap();
    let b = member(2, kind, authority).start_member(Some(&a)).await;
    a.migrator().migrate_to((1..SHARDS).step_by(2).collect(), 1).await.unwrap();
    let client = Client::connect(options(&a, authority, Role::Client).with::<meter::Actor>()).await.unwrap();
    (a, b, client)
}

async fn set(client: &Client, key: u64, watts: i64) {
    client.ask(key, meter::Message::Set { watts }).await.unwrap();
}

async fn snapshot(client: &Client) -> ringhold::client::Snapshot {
    let snapshot = client.snapshot_within(PATIENCE).await.unwrap();
    assert_eq!(snapshot.lacking(), []);
    snapshot
}

/// One client sets each meter in turn to the number of the current round, and waits for each reply. At any moment, the
/// meters up to some key are one round ahead of the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_table_is_of_one_moment_while_actors_change_and_shards_move() {
    const METERS: u64 = 24;
    let authority = authority();
    let (a, b, client) = two_nodes(DeviceKind::Emulated, &authority).await;
    for key in 0..METERS {
        set(&client, key, 0).await;
    }
    let answered = Arc::new(AtomicU64::new(0));
    let writing = tokio::spawn({
        let (client, answered) = (client.clone(), answered.clone());
        async move {
            for number in 0..u64::MAX {
                set(&client, number % METERS, (number / METERS + 1) as i64).await;
                answered.store(number + 1, SeqCst);
            }
        }
    });
    let (some, mut kept): (ShardSet, _) = ((0..SHARDS).step_by(4).collect(), Vec::new());
    for turn in 0..6 {
        let before = answered.load(SeqCst);
        let taken = snapshot(&client).await;
        let after = answered.load(SeqCst);
        let rows = taken.table::<meter::Actor>().sort("_key").rows().unwrap().collect().await.unwrap();
        let watts: Vec<u64> = rows.iter().map(|row| row.state.watts as u64).collect();
        let asks: u64 = watts.iter().sum();
        let expected: Vec<u64> = (0..METERS).map(|key| asks / METERS + u64::from(key < asks % METERS)).collect();
        assert_eq!(watts, expected);
        assert!((before..=after + 1).contains(&asks), "{asks} asks of {before} to {after}");
        kept.push((taken, watts));
        match turn {
            1 => drop(a.migrator().migrate_to(some.clone(), 1).await.unwrap()),
            3 => drop(b.migrator().migrate_to(some.clone(), 0).await.unwrap()),
            _ => {}
        }
    }
    assert!(!writing.is_finished(), "no ask has failed");
    writing.abort();
    for (taken, watts) in kept {
        let table = taken.table::<meter::Actor>();
        let mut rows = table.rows().unwrap().collect().await.unwrap();
        rows.sort_by_key(|row| row.key);
        assert!(rows.iter().map(|row| row.state.watts as u64).eq(watts), "it stays as it was");
        assert_eq!(table.clone().filter("_key < 5 and alarm is null").count().await.unwrap(), 5);
        taken.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_rows_than_a_node_sorts_at_a_time_come_in_order() {
    const IMAGES: u64 = 700;
    let authority = authority();
    let node = Setup::new(1, &authority, types![image::Actor]).start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<image::Actor>()).await.unwrap();
    client.tell_all(0..IMAGES, |key| image::Message::Rank { rank: key * 37 % IMAGES }).await.unwrap();
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    let table = snapshot(&client).await.table::<image::Actor>().sort("rank desc");
    let (mut rows, mut ranks) = (table.rows().unwrap(), Vec::new());
    while let Some(row) = rows.next().await.unwrap() {
        ranks.push(row.state.pixels[4095]);
    }
    assert!(ranks.into_iter().eq((0..IMAGES).rev()));

    let mut batches = table.clone().filter("rank < 100").columns("rank").limit(3).batches().unwrap();
    let rows = batches.next().await.unwrap().unwrap();
    assert_eq!(rows.columns().get("rank").unwrap().values::<u64>(), Some(&[99, 98, 97][..]));
    assert!(rows.as_bytes().len() < 100, "only the columns travel");
    assert_eq!((batches.matched(), batches.next().await.unwrap().is_none()), (Some(100), true));
    let why = table.filter("rnak < 3").count().await.unwrap_err().to_string();
    assert!(why.contains("`rank`"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn abandoned_requests_leave_no_snapshots_open() {
    let authority = authority();
    let (a, b, client) = two_nodes(DeviceKind::Cpu, &authority).await;
    let began = std::time::Instant::now();
    // Too few to reach the tenant's limit, at which a node would evict those that were left open.
    for _ in 0..30 {
        // The request is sent, and given up long before its snapshot is taken.
        let _ = tokio::time::timeout(Duration::from_millis(1), client.snapshot_within(PATIENCE)).await;
    }
    // This request is served after the abandoned ones, or with them.
    let _kept = snapshot(&client).await;
    let open = || [a.open_snapshots(), b.open_snapshots()];
    while open() != [1, 1] {
        // An unused snapshot expires after a minute, so only a success before that shows that they were closed.
        assert!(began.elapsed() < Duration::from_secs(55), "the nodes have {:?} open", open());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A change feed consumer's view of the matching meters, and the changes that it has received.
#[derive(Default)]
struct Mirror {
    watts: BTreeMap<u64, i64>,
    rows: Vec<(u64, i64)>,
    deleted: Vec<u64>,
    resets: usize,
}

impl Mirror {
    /// Applies changes until the mirror contains exactly the `expected` meters and the feed has reported progress.
    async fn follow(&mut self, changes: &mut Changes<meter::Actor>, expected: &[(u64, i64)]) {
        loop {
            let change = tokio::time::timeout(PATIENCE, changes.next()).await;
            match change.unwrap_or_else(|_| panic!("{:?} and not {expected:?}", self.watts)).unwrap() {
                Change::Rows(rows) => {
                    let rows = changes.typed(&rows).unwrap().into_iter().map(|row| (row.key.0, row.state.watts));
                    self.watts.extend(rows.inspect(|row| self.rows.push(*row)));
                }
                Change::Deleted(keys) => {
                    self.deleted.extend(keys.iter().map(|key| key.0));
                    self.watts.retain(|key, _| !keys.contains(&Key(*key)));
                }
                Change::Unmatched(keys) => self.watts.retain(|key, _| !keys.contains(&Key(*key))),
                Change::Reset(shards) => {
                    self.resets += 1;
                    self.watts.retain(|key, _| !shards.has(Key(*key)));
                }
                Change::Progress if self.watts == expected.iter().copied().collect() => return,
                Change::Progress | Change::Behind(_) => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_skip_nothing_across_a_break_and_a_move() {
    let authority = authority();
    let (a, _b, client) = two_nodes(DeviceKind::Cpu, &authority).await;
    let mut on_a = (0..).filter(|key| shard_of(Key(*key)).is_multiple_of(2));
    let [old, dips, moves, goes] = [(); 4].map(|()| on_a.next().unwrap());
    let on_b = (0..).find(|key| shard_of(Key(*key)) % 2 == 1).unwrap();
    set(&client, old, -1).await;
    snapshot(&client).await;
    let feed = client.changes::<meter::Actor>().filter("watts < 0").unmatched();
    let (mut changes, mut mirror) = (feed.clone().start(Start::Now).await.unwrap(), Mirror::default());
    for (key, watts) in [(moves, -2), (goes, -3), (on_b, -4)] {
        set(&client, key, watts).await;
    }
    mirror.follow(&mut changes, &[(moves, -2), (goes, -3), (on_b, -4)]).await;

    // While no consumer is reading, a meter is negative for one checkpoint only.
    let cursor = changes.cursor().to_string();
    drop(changes);
    set(&client, dips, -5).await;
    snapshot(&client).await;
    set(&client, dips, 5).await;
    client.ask(goes, meter::Message::Remove).await.unwrap();
    set(&client, on_b, -6).await;
    snapshot(&client).await;
    let mut changes = feed.clone().start(Start::After(cursor.parse().unwrap())).await.unwrap();
    mirror.follow(&mut changes, &[(moves, -2), (on_b, -6)]).await;
    assert!(mirror.rows.contains(&(dips, -5)) && mirror.resets == 0, "{:?}", mirror.rows);

    a.migrator().migrate_to([shard_of(Key(moves))].into_iter().collect(), 1).await.unwrap();
    set(&client, moves, -7).await;
    mirror.follow(&mut changes, &[(moves, -7), (on_b, -6)]).await;
    assert_eq!((mirror.resets, &mirror.deleted[..]), (1, &[goes][..]), "an actor that moves is not deleted");

    // The end of the copy is marked once the rows of both devices have arrived.
    let (mut whole, mut copied) = (feed.clone().start(Start::Whole).await.unwrap(), Vec::new());
    while !whole.ends_copy() {
        if let Change::Rows(rows) = tokio::time::timeout(PATIENCE, whole.next()).await.unwrap().unwrap() {
            copied.extend((0..rows.len()).map(|row| rows.key(row).0));
        }
    }
    assert!([old, moves, on_b].iter().all(|key| copied.contains(key)), "{copied:?}");
    assert_eq!(["all", "whole"].map(str::parse::<Start>), [Ok(Start::Whole), Ok(Start::Whole)]);

    // A meter that matches only a wider filter arrives although it does not change again.
    let wider = feed.filter("watts < 10").start(Start::After(whole.cursor().clone()));
    let mut wider = wider.await.unwrap();
    assert!(wider.filter_changed() && !changes.filter_changed());
    Mirror::default().follow(&mut wider, &[(old, -1), (dips, 5), (moves, -7), (on_b, -6)]).await;
    let other = client.changes::<image::Actor>().start(Start::After(cursor.parse().unwrap())).await;
    assert!(matches!(other, Err(TableError::Cursor(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_continue_with_the_whole_table_after_a_damaged_checkpoint() {
    let authority = authority();
    let mut setup = member(1, DeviceKind::Cpu, &authority);
    setup.config.checkpoints.scrub_interval = Duration::from_millis(100);
    let disk = setup.checkpoints.clone().unwrap();
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<meter::Actor>()).await.unwrap();
    set(&client, 1, 10).await;
    set(&client, 2, 20).await;
    let feed = client.changes::<meter::Actor>();
    let (mut changes, mut mirror) = (feed.clone().start(Start::Whole).await.unwrap(), Mirror::default());
    mirror.follow(&mut changes, &[(1, 10), (2, 20)]).await;
    let (cursor, resets) = (changes.cursor().clone(), mirror.resets);
    drop(changes);

    // The checkpoints with these changes are damaged before the feed has read them.
    set(&client, 1, 11).await;
    client.ask(2u64, meter::Message::Remove).await.unwrap();
    snapshot(&client).await;
    lose_chunks(&*disk);

    let mut changes = feed.start(Start::After(cursor)).await.unwrap();
    mirror.follow(&mut changes, &[(1, 11)]).await;
    assert!(mirror.resets > resets);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_a_table_lacks_is_named() {
    let authority = authority();
    let (a, b, client) = two_nodes(DeviceKind::Cpu, &authority).await;
    let _c = member(3, DeviceKind::Cpu, &authority).start_member(Some(&a)).await;
    client.ask_all(0..50u64, meter::Message::Set { watts: 1 }, PATIENCE, |_, _| ()).await.unwrap();
    let cluster = a.cluster().unwrap();
    crate::testkit::eventually("three voters", async || cluster.control().members().voters.len(), |n| *n == 3).await;
    let whole = snapshot(&client).await;
    b.drain().await;
    let why = whole.table::<meter::Actor>().count().await.unwrap_err();
    assert!(matches!(&why, TableError::Incomplete(lacking) if lacking[0].node == "n2"), "{why}");

    let only_b =
        |taken: &Result<ringhold::client::Snapshot, _>| taken.as_ref().is_ok_and(|taken| taken.lacking().len() == 1);
    let began = std::time::Instant::now();
    let part = loop {
        let taken = client.snapshot_within(Duration::ZERO).await;
        if only_b(&taken) || began.elapsed() > PATIENCE {
            break taken.unwrap();
        }
    };
    assert!(
        part.lacking()[0].to_string().contains("of node `n2` (2048 of 4096 shards: 1,3,5,7,…)"),
        "{:?}",
        part.lacking()
    );
    let on_a = (0..50).filter(|key| shard_of(Key(*key)).is_multiple_of(2)).count();
    assert_eq!(part.table::<meter::Actor>().count().await.unwrap(), on_a as u64);

    let mut without = member(4, DeviceKind::Cpu, &authority);
    without.checkpoints = None;
    let without = without.start().await;
    let client = Client::connect(options(&without, &authority, Role::Client)).await.unwrap();
    let why = client.snapshot().await.err().unwrap().to_string();
    assert!(why.contains("device `cpu0` of node `n4`") && why.contains("checkpoints.enabled"), "{why}");
    let why = client.changes::<meter::Actor>().start(Start::Now).await.err().unwrap().to_string();
    assert!(why.contains("device `cpu0` of node `n4`") && why.contains("checkpoints.enabled"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actors_of_a_former_layout_are_read_in_the_present_one() {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types![first::Actor]);
    // The next release reads this release's last checkpoint, until a snapshot is requested.
    setup.config.checkpoints.interval = Duration::from_secs(600);
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<first::Actor>()).await.unwrap();
    client.tell(7u64, first::Message::Pay { amount: -3 }).await.unwrap();
    client.ask(7u64, first::Message::Read).await.unwrap();
    drop(client);
    assert!(node.drain().await.complete);

    setup.types = types![second::Actor];
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority, Role::Client)).await.unwrap();
    let mut changes = client.changes::<second::Actor>().filter("cents < 0").start(Start::Whole).await.unwrap();
    assert!(matches!(changes.next().await.unwrap(), Change::Reset(shards) if shards.is_all()));
    let Change::Rows(rows) = changes.next().await.unwrap() else { panic!("no rows") };
    assert_eq!(changes.typed(&rows).unwrap()[0].state.cents, -300);
    let taken = snapshot(&client).await;
    assert_eq!(taken.table::<second::Actor>().filter("cents = -300").count().await.unwrap(), 1);
    let why = taken.table::<first::Actor>().count().await.unwrap_err().to_string();
    assert!(why.contains("another layout (version 2)"), "{why}");
}
