//! Tests that stored values lost while a node runs are restored from a device's memory, or from the node that runs the
//! device.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::Client;
use ringhold::node::Node;
use ringhold::shipped::counter;
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{Checkpoints, Options};
use ringhold_storage::commit_log::PAGE_KEY_PREFIX;
use ringhold_wire::tls::Role;
use ringhold_wire::wire::{Request, Response, admin};

use crate::setup::{Setup, authority, options, types};
use crate::testkit::{PATIENCE, eventually};

fn keys(disk: &dyn Blocks) -> Vec<Vec<u8>> {
    let after = |key: &Vec<u8>| disk.first_from(&[key.as_slice(), &[0]].concat()).unwrap();
    std::iter::successors(disk.first_from(&[]).unwrap(), after).collect()
}

/// Removes the chunks of all checkpoints, including those in the commit logs.
pub fn lose_chunks(disk: &dyn Blocks) {
    keys(disk)
        .iter()
        .filter(|key| key[0] == b'c' || key.starts_with(PAGE_KEY_PREFIX))
        .for_each(|key| disk.remove(key).unwrap());
}

/// Returns whether a node that started from this disk now would find intact checkpoints with this name, and no damaged
/// ones.
fn is_intact(disk: &dyn Blocks, name: &str) -> bool {
    let copy = Arc::new(InMemory::default());
    for key in keys(disk) {
        disk.get(&key).unwrap().into_iter().for_each(|value| copy.put(&key, &value).unwrap());
    }
    let all = Checkpoints::open(copy, Options::default()).unwrap().verify(&mut |_| ()).unwrap();
    all.iter().any(|found| found.device == name)
        && all.iter().all(|found| found.device != name || found.damage.is_none())
}

async fn scrub_of(client: &Client, node: &Node) -> admin::Scrub {
    let number = node.cluster().unwrap().number();
    match client.request(Request::Cluster(admin::Request::Disks), PATIENCE).await.unwrap() {
        Response::Cluster(admin::Response::Disks(mut disks)) => disks.scrubs.remove(&number).unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

pub async fn until_repaired(client: &Client, node: &Node) {
    let scrub = async || scrub_of(client, node).await;
    eventually("the repair", scrub, |scrub| scrub.repaired > 0 && scrub.unrepaired.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_chunks_of_an_idle_device_and_of_its_replica_are_restored() {
    let authority = authority();
    let setups = [1, 2].map(|id| {
        let mut setup = Setup::new(id, &authority, types!(counter::Actor));
        setup.config.checkpoints.scrub_interval = Duration::from_millis(100);
        setup
    });
    let [own, copy] = [0, 1].map(|index| setups[index].checkpoints.clone().unwrap());
    let owner = setups[0].start_member(None).await;
    let replica = setups[1].start_member(Some(&owner)).await;
    let in_sync = async || owner.cluster().unwrap().state().devices[&0].in_sync.len();
    eventually("a replica in sync", in_sync, |nodes| *nodes == 2).await;
    let client = Client::connect(options(&owner, &authority, Role::Node).with::<counter::Actor>()).await.unwrap();
    let add = async || client.ask(7u64, counter::Message::Add { amount: 1 }).await.unwrap();
    for _ in 0..5 {
        add().await;
    }

    let changes = || owner.cluster().unwrap().state().devices[&0].changes;
    let before = changes();
    lose_chunks(&*copy);
    until_repaired(&client, &replica).await;
    eventually("the replica is intact", async || is_intact(&*copy, "replica/0"), |is_intact| *is_intact).await;
    eventually("the replica left and came back", async || changes(), |changes| *changes >= before + 2).await;
    eventually("the replica is in sync again", in_sync, |nodes| *nodes == 2).await;

    lose_chunks(&*own);
    until_repaired(&client, &owner).await;
    eventually("the checkpoints are intact", async || is_intact(&*own, "cpu0"), |is_intact| *is_intact).await;
    let counter::Reply::Count { count } = add().await;
    assert_eq!(count, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_a_reader_meets_is_repaired_in_the_middle_of_a_scrub() {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types!(counter::Actor));
    // A scrub that has read anything pauses for more than an hour.
    (setup.config.checkpoints.scrub_interval, setup.config.checkpoints.scrub_bytes_per_second) =
        (Duration::from_millis(100), 1);
    let disk = setup.checkpoints.clone().unwrap();
    let node = setup.start_member(None).await;
    let client = Client::connect(options(&node, &authority, Role::Node).with::<counter::Actor>()).await.unwrap();
    client.ask(7u64, counter::Message::Add { amount: 1 }).await.unwrap();
    let read_bytes = async || scrub_of(&client, &node).await.bytes;
    eventually("a scrub in progress", read_bytes, |bytes| *bytes > 0).await;

    lose_chunks(&*disk);
    client.snapshot().await.unwrap().close().await;
    until_repaired(&client, &node).await;
    assert!(is_intact(&*disk, "cpu0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_damaged_remains_of_a_completed_move_are_removed() {
    let authority = authority();
    let mut setups = [1, 2].map(|id| Setup::new(id, &authority, types!(counter::Actor)));
    // The next checkpoint would remove the remains before a scrub finds them.
    setups[1].config.checkpoints.committed_interval = Duration::from_secs(600);
    setups[1].config.checkpoints.scrub_interval = Duration::from_millis(100);
    let disk = setups[1].checkpoints.clone().unwrap();
    let source = setups[0].start_member(None).await;
    let target = setups[1].start_member(Some(&source)).await;
    let in_sync = async || source.cluster().unwrap().state().devices.values().all(|device| device.in_sync.len() == 2);
    eventually("replicas in sync", in_sync, |is_so| *is_so).await;
    source.migrator().migrate_to([4].into_iter().collect(), 1).await.unwrap();

    let scratch = Arc::new(InMemory::default());
    Checkpoints::open(scratch.clone(), Options::default()).unwrap().put_adoption("cpu0", 1, b"shards").unwrap();
    let remains: Vec<Vec<u8>> = keys(&*scratch).into_iter().filter(|key| key[0] == b'a').collect();
    remains.iter().for_each(|key| disk.put(key, b"damaged").unwrap());
    let client = Client::connect(options(&source, &authority, Role::Node).with::<counter::Actor>()).await.unwrap();
    until_repaired(&client, &target).await;
    assert!(remains.iter().all(|key| disk.get(key).unwrap().is_none()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_damaged_term_of_a_stand_in_is_restored() {
    let authority = authority();
    let setups = [1, 2, 3].map(|id| {
        let mut setup = Setup::new(id, &authority, types!(counter::Actor));
        setup.config.checkpoints.scrub_interval = Duration::from_millis(100);
        setup
    });
    let first = setups[0].start_member(None).await;
    let others = [setups[1].start_member(Some(&first)).await, setups[2].start_member(Some(&first)).await];
    let control = others[0].cluster().unwrap().control();
    let copies_and_voters = async || (control.state().devices[&0].in_sync.len(), control.members().voters.len());
    eventually("three copies and voters", copies_and_voters, |counts| *counts == (3, 3)).await;
    first.drain().await;
    let runs_it = |node: &Node| node.router().devices().iter().any(|device| device.number == 0);
    eventually("the failover", async || others.iter().any(runs_it), |has| *has).await;
    let heir = others.iter().position(runs_it).unwrap();

    let disk = setups[heir + 1].checkpoints.clone().unwrap();
    let term = disk.get(b"treplica/0").unwrap().expect("a stand-in has a term");
    disk.put(b"treplica/0", b"damaged").unwrap();
    let client =
        Client::connect(options(&others[heir], &authority, Role::Node).with::<counter::Actor>()).await.unwrap();
    until_repaired(&client, &others[heir]).await;
    assert_eq!(disk.get(b"treplica/0").unwrap(), Some(term));
}
