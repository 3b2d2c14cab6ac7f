//! Importing actors into running nodes, and deleting actors by filter.

mod actors;
mod cluster;
mod keys;
mod packed;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringhold::Key;
use ringhold::client::{Change, Client, EditError, Edited, Existing, ImportOptions, Options, Row, Start, TableError};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::ActorType;
use ringhold_actor::schema::Schema;
use ringhold_storage::blocks::Blocks;
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{Request, Response};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::disks::Disk;
use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::{PATIENCE, devices, eventually};
use actors::{counter, purse, sheet};

fn setup(id: u8, authority: &Authority) -> Setup {
    Setup::new(id, authority, types![purse::Actor, counter::Actor, sheet::Actor])
}

async fn connect(options: Options) -> Client {
    Client::connect(options.with::<purse::Actor>().with::<counter::Actor>().with::<sheet::Actor>()).await.unwrap()
}

fn purse_of(cents: i64) -> Vec<u8> {
    purse::State { cents, ..Plain::zeros() }.to_bytes()
}

fn how(existing: Existing) -> ImportOptions {
    ImportOptions { existing, source: "a test".into(), limit: PATIENCE, ..ImportOptions::default() }
}

async fn import(
    client: &Client,
    schema: &Schema,
    options: ImportOptions,
    rows: impl IntoIterator<Item = (u64, Vec<u8>)>,
) -> Result<Edited, EditError> {
    let mut import = client.import(schema, options);
    for (key, state) in rows {
        import.push(Row { key: Key(key), handled: 7, faults: 1, state: &state }).await?;
    }
    import.finish().await
}

/// Imports purses whose balance in cents equals their key.
async fn import_purses(
    client: &Client,
    options: ImportOptions,
    keys: std::ops::Range<u64>,
) -> Result<Edited, EditError> {
    import(client, &purse::Actor::schema(), options, keys.map(|key| (key, purse_of(key as i64)))).await
}

async fn delete(client: &Client, filter: Option<&str>, tenant: Option<&str>) -> Result<u64, EditError> {
    Ok(client.delete_where(&purse::Actor::schema(), filter, tenant, PATIENCE).await?.deleted)
}

async fn cents(client: &Client, key: u64) -> i64 {
    let purse::Reply::Has { cents, .. } = client.ask(Key(key), purse::Message::Add { cents: 0 }).await.unwrap();
    cents
}

/// Returns the number of actors of a type on a node.
async fn count<A: Actor>(client: &Client) -> u64 {
    let Ok(Response::ActorTypes(types)) = client.request(Request::ActorTypes, PATIENCE).await else { panic!() };
    types.iter().find(|of| of.type_id == A::TYPE).unwrap().actors
}

async fn has<A: Actor>(client: &Client, actors: u64) {
    eventually("the node reports its actors", async || count::<A>(client).await, |count| *count == actors).await;
}

fn created(created: u64) -> Edited {
    Edited { created, ..Edited::default() }
}

/// Asks counters continuously. Each reply must be the next number, so no message is lost, repeated or refused.
struct Load {
    stop: Arc<AtomicBool>,
    askers: JoinSet<()>,
}

impl Load {
    fn start(client: &Client) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let ask = |key: u64| {
            let (client, stop) = (client.clone(), stop.clone());
            async move {
                for expected in 1.. {
                    let counter::Reply::Is { count } = client.ask(Key(key), counter::Message::Count).await.unwrap();
                    assert_eq!(count, expected, "counter {key}");
                    if stop.load(SeqCst) {
                        break;
                    }
                }
            }
        };
        Load { askers: (0..8).map(ask).collect(), stop }
    }

    async fn end(self) {
        self.stop.store(true, SeqCst);
        self.askers.join_all().await;
    }
}

/// Returns how many hosts each device of a node has started for edits.
fn pauses(node: &Node) -> Vec<u32> {
    node.router()
        .devices()
        .iter()
        .map(|device| device.figures().starts.get("actors_edited").map_or(0, |n| *n))
        .collect()
}

/// Returns the keys that belong to the device with this index.
fn keys_of(node: &Node, device: u16) -> impl Iterator<Item = u64> {
    (100_000..).filter(move |key| node.router().shards().of(Key(*key)) == device)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn actors_come_and_go_on_a_cpu_and_in_a_ring_kernel_while_others_are_asked() {
    let (authority, schema) = (authority(), purse::Actor::schema());
    let mut setup = setup(1, &authority);
    (setup.config.devices, setup.devices) =
        (in_process(&[DeviceKind::Cpu, DeviceKind::Emulated], 2), Arc::new(RingDevices::default()));
    let node = setup.start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    let load = Load::start(&client);

    assert_eq!(import_purses(&client, how(Existing::Keep), 0..3_000).await.unwrap(), created(3_000));
    let inspect = Request::Inspect { type_id: purse::Actor::TYPE, key: Key(9).into() };
    let Ok(Response::Inspected(ninth)) = client.request(inspect, PATIENCE).await else { panic!() };
    assert_eq!((ninth.handled, ninth.faults, ninth.state), (7, 1, purse_of(9)));
    assert_eq!(pauses(&node), [1, 1]);

    // An edit that changes nothing does not pause any device.
    let again = import_purses(&client, how(Existing::Keep), 0..100).await.unwrap();
    assert_eq!(again, Edited { kept: 100, ..Edited::default() });
    assert_eq!(delete(&client, Some("cents < 0"), None).await.unwrap(), 0);
    assert_eq!(pauses(&node), [1, 1]);

    // Rows with the same key are applied as if they had arrived one after the other.
    let rows = |new| [(5, -1), (5, -2), (new, -3), (new, -4)].map(|(key, cents)| (key, purse_of(cents)));
    let kept = import(&client, &schema, how(Existing::Keep), rows(5_000)).await.unwrap();
    assert_eq!((kept, cents(&client, 5).await, cents(&client, 5_000).await), (Edited { kept: 3, ..created(1) }, 5, -3));
    let replaced = import(&client, &schema, how(Existing::Replace), rows(5_001)).await.unwrap();
    assert_eq!(replaced, Edited { replaced: 3, ..created(1) });
    assert_eq!((cents(&client, 5).await, cents(&client, 5_001).await), (-2, -4));

    // Timers of deleted actors do not recreate them. Timers of other actors are kept.
    for key in 0..40 {
        client.tell(Key(key), purse::Message::Tick).await.unwrap();
        client.ask(Key(key), purse::Message::Add { cents: if key < 20 { -100 } else { 0 } }).await.unwrap();
    }
    assert_eq!(delete(&client, Some("cents < 0 or cents >= 2000"), None).await.unwrap(), 22 + 1_000);
    let timers = async || devices(&client).await.iter().map(|device| device.timers).sum::<u64>();
    eventually("the other timers run", timers, |timers| *timers == 20).await;
    has::<purse::Actor>(&client, 1_980).await;

    // A state that spans many pieces arrives intact, and a ring kernel accepts only as many states as fit.
    let sheets = |keys: Vec<u64>| {
        let cells = |key: u64| (0..12_000).flat_map(|at: u64| (key + at).to_le_bytes()).collect();
        keys.into_iter().map(move |key| (key, cells(key)))
    };
    let (of_sheets, two) = (sheet::Actor::schema(), [0, 1].map(|device| keys_of(&node, device).next().unwrap()));
    assert_eq!(import(&client, &of_sheets, how(Existing::Keep), sheets(two.into())).await.unwrap(), created(2));
    let (before, many) = (pauses(&node), sheets(keys_of(&node, 1).take(230).collect()));
    let full = import(&client, &of_sheets, how(Existing::Keep), many).await.unwrap_err();
    assert!(full.to_string().contains("with 229 new actors, its memory for actors would be 89 % full"), "{full}");
    assert_eq!((full.done, pauses(&node)), (Edited::default(), before));

    load.end().await;
    assert!(devices(&client).await.iter().all(|device| device.restarts == 0 && device.unhandled.is_empty()));

    // The next node starts from the disk's contents at the moment when the deletion returned.
    assert_eq!(delete(&client, Some("cents >= 1000"), None).await.unwrap(), 1_000);
    setup.checkpoints = Some(copy_of(&**setup.checkpoints.as_ref().unwrap()));
    client.close().await.unwrap();
    node.drain().await;
    let node = setup.start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    has::<purse::Actor>(&client, 980).await;
    for key in 990..1_010 {
        assert_eq!(cents(&client, key).await, if key < 1_000 { key as i64 } else { 0 });
    }
    for key in two {
        let sheet::Reply::Is { value } = client.ask(Key(key), sheet::Message::Read { at: 11_999 }).await.unwrap();
        assert_eq!(value, key + 11_999);
    }
    node.drain().await;
}

/// Returns a point-in-time copy of a disk, as a crash would leave it.
fn copy_of(disk: &dyn Blocks) -> Arc<Disk> {
    let read = || {
        let next = |key: &Vec<u8>| disk.first_from(&[key, &[0][..]].concat()).unwrap();
        let keys = std::iter::successors(disk.first_from(&[]).unwrap(), next);
        keys.map(|key| (disk.get(&key).unwrap(), key)).collect::<Vec<_>>()
    };
    let blocks = std::iter::repeat_with(read).find(|blocks| *blocks == read()).unwrap();
    let copy = Disk::new();
    blocks.iter().for_each(|(value, key)| copy.put(key, value.as_ref().unwrap()).unwrap());
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rows_are_converted_and_cleaned_or_refused_before_anything_changes() {
    let (authority, schema) = (authority(), purse::Actor::schema());
    let node = setup(1, &authority).start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    let refusal = async |schema: &Schema, state: Vec<u8>| {
        let rows = [(1, vec![0; schema.state.size()]), (2, state)];
        import(&client, schema, how(Existing::Keep), rows).await.unwrap_err().to_string()
    };

    let mut invalid = purse_of(1);
    invalid[8] = 2;
    assert!(
        refusal(&schema, invalid)
            .await
            .starts_with("the row of purse 2 cannot be imported: its state has an invalid bool")
    );
    assert!(refusal(&schema, vec![0; 3]).await.starts_with("the row of purse 2 has a state of 3 bytes"));
    let other = Schema { state: counter::State::describe(), ..schema.clone() };
    let why = refusal(&other, vec![0; 8]).await;
    assert!(
        why.contains("that the node does not know") && why.contains("count") && why.contains("pub mod v2"),
        "{why}"
    );
    let why = client.delete_where(&other, None, None, PATIENCE).await.unwrap_err().to_string();
    assert!(why.starts_with("the node has another layout of `purse`"), "{why}");
    let unknown = Schema { name: "wallet".into(), ..schema.clone() };
    assert!(refusal(&unknown, purse_of(1)).await.contains("no such actor type"));
    assert!(matches!(delete(&client, Some("sense < 0"), None).await.unwrap_err().cause, TableError::Query(_)));
    assert_eq!((count::<purse::Actor>(&client).await, pauses(&node)), (0, vec![0]));

    let former = ActorType::of::<purse::Actor>().formers.remove(0).schema;
    assert_eq!(
        import(&client, &former, how(Existing::Keep), [(1, 3i32.to_le_bytes().into())]).await.unwrap(),
        created(1)
    );
    assert_eq!(cents(&client, 1).await, 300);

    // A copy of an actor inherits neither the right to answer the original's asker nor the original's timer.
    let waiting = tokio::spawn(client.ask(Key(1), purse::Message::Await));
    let add = async |key| client.ask(Key(key), purse::Message::Add { cents: 0 }).await.unwrap();
    eventually("it keeps the asker", async || add(1).await, |purse::Reply::Has { waits, .. }| *waits).await;
    let inspect = Request::Inspect { type_id: purse::Actor::TYPE, key: Key(1).into() };
    let Ok(Response::Inspected(first)) = client.request(inspect, PATIENCE).await else { panic!() };
    import(&client, &schema, how(Existing::Keep), [(2, first.state)]).await.unwrap();
    assert_eq!(add(1).await, purse::Reply::Has { cents: 300, waits: true, alarm: true });
    assert_eq!(add(2).await, purse::Reply::Has { cents: 300, waits: false, alarm: false });
    waiting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_edit_needs_checkpoints_and_waits_for_a_disk_that_is_full() {
    let authority = authority();
    let mut setup = setup(1, &authority);
    let disk = Disk::new();
    setup.checkpoints = Some(disk.clone());
    let node = setup.start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    let load = Load::start(&client);
    // Enough space for the two checkpoints before the amendment, but not for the amendment itself.
    disk.fill_after(16);
    let importer = client.clone();
    let importing = tokio::spawn(async move { import_purses(&importer, how(Existing::Keep), 0..50_000).await });
    eventually("the disk is full", async || disk.refused(), |refused| *refused > 0).await;
    disk.make_room();
    assert_eq!(importing.await.unwrap().unwrap(), created(50_000));
    has::<purse::Actor>(&client, 50_000).await;
    load.end().await;

    let mut setup = self::setup(2, &authority);
    setup.checkpoints = None;
    let node = setup.start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    let why = delete(&client, None, None).await.unwrap_err().to_string();
    assert!(why.starts_with("device `cpu0` of node `n2`: it makes no checkpoints"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn tables_and_feeds_show_an_edit() {
    let authority = authority();
    let node = setup(1, &authority).start().await;
    let client = connect(options(&node, &authority, Role::Client)).await;
    let mut changes = client.changes::<purse::Actor>().start(Start::Now).await.unwrap();
    import_purses(&client, how(Existing::Keep), 0..10).await.unwrap();
    delete(&client, Some("cents >= 8"), None).await.unwrap();
    assert_eq!(client.snapshot().await.unwrap().table::<purse::Actor>().count().await.unwrap(), 8);
    let mut rows = 0;
    let deleted = loop {
        match timeout(PATIENCE, changes.next()).await.unwrap().unwrap() {
            Change::Rows(changed) => rows += changed.len(),
            Change::Deleted(keys) => break keys,
            Change::Progress => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((rows, deleted), (10, vec![Key(8), Key(9)]));
}
