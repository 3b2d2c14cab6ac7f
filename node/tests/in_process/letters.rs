//! Durable dead letters. The simulator tests them under failures.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::admin::{DeadLetterList, LetterFilter, LetterOutcome};
use ringhold::client::{Client, Code, Options};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Registry, backup};
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_storage::dead_letters::InMemory;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Role};

use crate::backup::{config, start_on};
use crate::disks::Disk;
use crate::outcomes::till::{self, Message, Reply};
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{PATIENCE, eventually};

const TILLS: Range<u64> = 0..16;

fn registry() -> Registry {
    types![till::Actor]()
}

/// Describes a node whose tills are committed, and whose store keeps only three letters.
fn committed(authority: &Authority) -> Setup {
    let mut setup = Setup::new(1, authority, registry);
    setup.letters = Arc::new(InMemory::new(3));
    setup
}

async fn connect(options: Options) -> Client {
    Client::connect(options.with::<till::Actor>()).await.unwrap()
}

async fn operator(node: &Node, authority: &Authority) -> Client {
    connect(setup::options(node, authority, Role::Operator)).await
}

async fn freeze(client: &Client, is_frozen: bool) {
    client.ask_all(TILLS, Message::Freeze { is_frozen }, PATIENCE, |_, _| ()).await.unwrap();
}

async fn deposit(client: &Client, times: u64) {
    for key in TILLS.cycle().take(times as usize) {
        client.tell(key, Message::Deposit { cents: 1 }).await.unwrap();
    }
}

async fn letters(client: &Client) -> DeadLetterList {
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    client.admin().dead_letters(&LetterFilter::default(), 1_000).await.unwrap()
}

async fn retry_all(client: &Client) -> LetterOutcome {
    client.admin().retry_dead_letters(&letters(client).await).await.unwrap()
}

/// Returns the money in the tills, and the number of dead letters.
async fn totals(client: &Client) -> (i64, u64) {
    let letters = letters(client).await.matching;
    let mut total = 0;
    client.ask_all(TILLS, Message::Read, PATIENCE, |_, Reply::Has { cents }| total += cents).await.unwrap();
    (total, letters)
}

async fn set_quota(client: &Client, bytes: &str) {
    client.admin().set_settings(&[("dead_letter_bytes", bytes)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_survive_a_crash_once_and_a_retry_or_a_drop_is_durable_when_it_returns() {
    let authority = setup::authority();
    let mut setup = committed(&authority);
    setup.config.checkpoints.interval = Duration::from_secs(600);
    setup.config.checkpoints.committed_interval = Duration::from_secs(60);
    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    freeze(&client, true).await;
    deposit(&client, 20).await;
    assert_eq!(totals(&client).await, (0, 20), "none is evicted");
    let status = client.admin().node_status().await.unwrap();
    assert_eq!((status.dead_letters_kept, status.dead_letters), (20, 20));
    drop((client, node));

    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    let list = letters(&client).await;
    assert_eq!(list.letters.iter().map(|each| each.number).collect::<Vec<_>>(), Vec::from_iter((0..20).rev()));
    assert_eq!(list.detail(&list.letters[0]).cause.as_deref(), Some("frozen"));
    assert_eq!(retry_all(&client).await.done, 20);
    assert_eq!(totals(&client).await, (0, 20), "they have failed again");
    let oldest = LetterFilter { numbers: Some(vec![20, 21]), ..LetterFilter::default() };
    let oldest = client.admin().dead_letters(&oldest, 0).await.unwrap();
    assert_eq!(client.admin().drop_dead_letters(&oldest).await.unwrap().done, 2);
    drop((client, node));

    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    freeze(&client, false).await;
    assert_eq!(retry_all(&client).await.done, 18);
    drop((client, node));

    let node = setup.start().await;
    assert_eq!(totals(&operator(&node, &authority).await).await, (18, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_letters_of_a_type_that_the_node_lacks_are_durable() {
    let authority = setup::authority();
    let setup = committed(&authority);
    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    for key in TILLS {
        client.tell_raw(ActorId::new(TypeId(0x1234), Key(key)), &[1]).await.unwrap();
    }
    assert_eq!(letters(&client).await.matching, 16, "none is evicted");
    drop((client, node));

    let node = setup.start().await;
    assert_eq!(letters(&operator(&node, &authority).await).await.matching, 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_letters_of_a_fast_type_are_durable_only_in_a_tenant_with_producers() {
    let authority = setup::authority();
    let mut setup = committed(&authority);
    setup.config.actors.fast.push("till".into());
    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    freeze(&client, true).await;
    deposit(&client, 10).await;
    assert_eq!(totals(&client).await, (0, 3));
    let mut producer = client.producer("a").await.unwrap();
    for key in TILLS {
        producer.tell(key, Message::Deposit { cents: 100 }).await.unwrap();
    }
    producer.close().await.unwrap();
    assert_eq!(totals(&client).await, (0, 3 + 16));
    freeze(&client, false).await;
    assert_eq!(retry_all(&client).await.done, 3 + 16);
    assert_eq!(totals(&client).await, (1_603, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn letters_follow_their_shards_while_messages_keep_failing() {
    for kind in [DeviceKind::Cpu, DeviceKind::Emulated] {
        let authority = setup::authority();
        let mut setup = committed(&authority);
        setup.config.devices = setup::in_process(&[kind, DeviceKind::Cpu], 1);
        setup.devices = Arc::new(RingDevices::default());
        // Letters then wait inside the workers.
        setup.config.queues.egress_slots = 16;
        let node = setup.start_member(None).await;
        let client = operator(&node, &authority).await;
        let devices: Vec<_> = node.cluster().unwrap().state().devices.keys().copied().collect();
        freeze(&client, true).await;
        for to in devices.iter().cycle().take(4) {
            let state = node.cluster().unwrap().state();
            let others = (0..state.shards.len()).filter(|shard| state.owner_of(*shard) != Some(*to));
            let shards = ringhold_cluster::state::ranges(others.map(|shard| shard as u32));
            deposit(&client, 2_000).await;
            client.flush().await.unwrap();
            client.admin().migrate(shards, *to).await.unwrap();
        }
        assert_eq!(totals(&client).await, (0, 8_000), "{kind:?}");
        freeze(&client, false).await;
        assert!(retry_all(&client).await.is_complete());
        assert_eq!(totals(&client).await, (8_000, 0), "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn at_the_quota_tells_wait_and_are_told_why_and_asks_pass() {
    let authority = setup::authority();
    let setup = committed(&authority);
    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    freeze(&client, true).await;
    client.ask(100u64, Message::Deposit { cents: 10 }).await.unwrap();
    deposit(&client, 10).await;
    assert_eq!(totals(&client).await, (0, 10));
    set_quota(&client, "1000").await;
    let health = async || client.admin().health().await.unwrap().ready.reasons.join("; ");
    eventually("the quota is full", health, |reasons| reasons.contains("dead_letter_bytes")).await;

    let options = Options { stuck_after: Duration::from_secs(1), ..setup::options(&node, &authority, Role::Operator) };
    let sender = connect(options).await;
    deposit(&sender, 1).await;
    let stuck = async || sender.flush().await.unwrap_err();
    let error = eventually("the sender knows why", stuck, |error| error.to_string().contains("dead letters")).await;
    assert_eq!(error.code(), Code::Interrupted);

    // A retry does not wait, and its letters stay durable although they take several quotas.
    assert_eq!(retry_all(&client).await.done, 10);
    assert_eq!(letters(&client).await.matching, 10);
    assert_eq!(node.router().devices()[0].figures().durable_letters.0, 10);

    // Below twice the quota, asks to a type that sends messages pass.
    set_quota(&client, "3000").await;
    client.ask_with(100u64, Message::Transfer { to: 0, cents: 5 }, PATIENCE).await.unwrap_err();
    assert_eq!(totals(&client).await, (0, 11));
    freeze(&client, false).await;
    assert_eq!(retry_all(&client).await.done, 11);
    eventually("the tell is admitted", async || sender.flush().await, Result::is_ok).await.unwrap();
    assert_eq!(totals(&client).await, (10 + 5 + 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_retry_on_a_full_disk_fails_and_a_crash_then_keeps_the_letters() {
    let authority = setup::authority();
    let disk = Disk::new();
    let mut setup = committed(&authority);
    setup.checkpoints = Some(disk.clone());
    let node = setup.start().await;
    let client = operator(&node, &authority).await;
    freeze(&client, true).await;
    deposit(&client, 5).await;
    freeze(&client, false).await;
    let list = letters(&client).await;
    disk.fill_after(0);
    let error = client.admin().within(PATIENCE).retry_dead_letters(&list).await.unwrap_err();
    assert!(error.to_string().contains("cannot confirm that the dead letters were retried"), "{error}");
    drop((client, node));
    disk.make_room();

    let node = setup.start().await;
    let (cents, letters) = totals(&operator(&node, &authority).await).await;
    assert_eq!(cents as u64 + letters, 5, "each is applied or kept");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_contains_the_letters() {
    let folder = tempfile::tempdir().unwrap();
    let (node, options) = start_on(&folder.path().join("first"), registry(), &["till"]).await;
    let client = connect(options).await;
    freeze(&client, true).await;
    deposit(&client, 50).await;
    assert_eq!(totals(&client).await, (0, 50));
    backup::fetch(&client, PATIENCE, &folder.path().join("backup"), &mut |_, _| ()).await.unwrap();
    drop((client, node));

    let mut config = config();
    config.node.data_dir = folder.path().join("restored");
    let verified = backup::verify(&folder.path().join("backup"), &registry(), &mut |_, _| ()).unwrap();
    verified.restore(&config, &RealNetwork, &mut |_, _| ()).unwrap();
    let (_node, options) = start_on(&config.node.data_dir, registry(), &["till"]).await;
    let client = connect(options).await;
    freeze(&client, false).await;
    assert_eq!(retry_all(&client).await.done, 50);
    assert_eq!(totals(&client).await, (50, 0));
}
