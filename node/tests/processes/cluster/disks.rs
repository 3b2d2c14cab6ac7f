//! Tests that one bad disk loses no data: the best copy of a device wins, and a reply implies `min_copies` durable
//! copies.

use std::fs;

use super::*;
use crate::testkit::{StoreFile, used_bytes};

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];
const ADD: [&str; 5] = ["actor", "ask", "counter", "7", r#"{"Add": {"amount": 1}}"#];

/// Adds 1 to a counter, and returns its count.
#[track_caller]
pub(super) fn add_at(node: &Node) -> u64 {
    node.json(&[&ADD[..], &["--deadline", "110s"]].concat())["Count"]["count"].as_u64().unwrap()
}

/// Starts three nodes that all store a copy of the first node's device, which owns all shards.
pub(super) fn three(place: &Place) -> [Node; 3] {
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    a.until("three copies", |status| in_sync(status) == [1, 2, 3] && three_voters(status));
    [a, b, c]
}

pub(super) fn restart_all(place: &Place) -> [Node; 3] {
    std::thread::scope(|scope| {
        NAMES.map(|name| scope.spawn(|| place.start(name, &[]))).map(|node| node.join().unwrap())
    })
}

/// Modifies a file of a node's checkpoint store. `change` receives the file's bytes and the number of bytes in use.
pub(super) fn change_store(place: &Place, name: &str, file: StoreFile, change: impl Fn(&mut Vec<u8>, usize)) {
    let file = file.path(&place.folder(name));
    let mut bytes = fs::read(&file).unwrap();
    let used = used_bytes(&bytes);
    change(&mut bytes, used);
    fs::write(file, bytes).unwrap();
}

fn flip_a_bit(place: &Place, name: &str) {
    change_store(place, name, StoreFile::Log, |bytes, used| bytes[used * 6 / 10] ^= 4);
}

/// Returns three stopped nodes with a counter at 30. `NAME.old` contains each node's checkpoints from when the counter
/// was at 10.
fn stopped_with_old_copies() -> Place {
    let place = Place::new();
    let nodes = three(&place);
    (1..=10).for_each(|count| assert_eq!(add_at(&nodes[0]), count));
    drop(nodes);
    for name in NAMES {
        copy(&place.folder(name).join("checkpoints"), &place.folder(&format!("{name}.old")));
    }
    let nodes = restart_all(&place);
    nodes[0].until("three copies", |status| in_sync(status).len() == 3);
    (11..=30).for_each(|count| assert_eq!(add_at(&nodes[0]), count));
    drop(nodes);
    place
}

fn roll_back(place: &Place, name: &str) {
    copy(&place.folder(&format!("{name}.old")), &place.folder(name).join("checkpoints"));
}

/// Starts all nodes, and checks that nothing is lost and that the first node's copy is repaired.
fn all_copies_are_good_again(place: &Place) {
    let [a, b, c] = restart_all(place);
    assert_eq!(add_at(&b), 31, "{}", a.log());
    b.until("three copies", |status| in_sync(status).len() == 3);
    assert_eq!(add_at(&b), 32);
    let owner = b.json(&["cluster", "status"])["devices"][0]["node"].clone();
    let log = a.log();
    drop((a, b, c));
    assert_ne!(owner, 1, "{log}");
    assert_eq!(copied(place, "a", "7"), 32, "{log}");
}

#[test]
#[ignore = "slow"]
fn a_rolled_back_disk_does_not_overwrite_the_replicas() {
    let place = stopped_with_old_copies();
    roll_back(&place, "a");
    all_copies_are_good_again(&place);
}

#[test]
#[ignore = "slow"]
fn a_store_that_is_cut_short_is_repaired_from_the_replicas() {
    let place = stopped_with_old_copies();
    change_store(&place, "a", StoreFile::Snapshots, |bytes, used| bytes.truncate(used / 8));
    all_copies_are_good_again(&place);
}

#[test]
#[ignore = "slow"]
fn a_deleted_commit_log_is_repaired_from_the_replicas() {
    let place = stopped_with_old_copies();
    fs::remove_dir_all(place.folder("a").join("checkpoints/log")).unwrap();
    all_copies_are_good_again(&place);
}

#[test]
#[ignore = "slow"]
fn a_node_that_takes_over_with_a_rolled_back_replica_fetches_what_it_lacks() {
    let place = stopped_with_old_copies();
    // The device fails over to `b`, the first of the two replicas.
    roll_back(&place, "b");
    let (b, c) = (place.start_waiting("b"), place.start("c", &[]));
    assert_eq!(add_at(&c), 31, "{}", b.log());
    let owner = c.json(&["cluster", "status"])["devices"][0]["node"].clone();
    assert!(owner == 3 || b.log().contains("was repaired from node `c`"), "{}", b.log());
}

#[test]
#[ignore = "slow"]
fn a_device_waits_for_its_former_node_if_that_has_the_only_good_copy() {
    let place = Place::new();
    let a = place.start("a", &[]);
    a.keep_two_copies();
    let b = place.join("b", &a);
    a.until("b is the replica", |status| in_sync(status) == [1, 2]);
    let c = place.join("c", &a);
    a.until("three voters", three_voters);
    (1..=30).for_each(|count| assert_eq!(add_at(&a), count));
    drop((a, b));
    flip_a_bit(&place, "b");
    let b = place.start_waiting("b");
    // If the store cannot be opened any more, the node has no replica, and the device does not fail over to it.
    c.until("b has the device, or no replica", |status| status["devices"][0]["node"] == 2 || in_sync(status) == [1]);
    assert_eq!(c.run(&[&ADD[..3], &["7", "\"Read\"", "--deadline", "2s"]].concat()).0, DEADLINE, "{}", b.log());
    let a = place.start("a", &[]);
    assert_eq!(add_at(&c), 31, "{}\n{}", a.log(), b.log());
}

#[test]
#[ignore = "slow"]
fn a_single_node_continues_with_a_loss_only_once_an_operator_accepts_it() {
    let place = Place::new();
    let a = place.start("a", &[]);
    (1..=10).for_each(|count| assert_eq!(add_at(&a), count));
    a.stop();
    copy(&place.folder("a").join("checkpoints/log"), &place.folder("old"));
    let a = place.start("a", &[]);
    (11..=20).for_each(|count| assert_eq!(add_at(&a), count));
    a.stop();
    // Simulate a disk that loses synced writes.
    copy(&place.folder("old"), &place.folder("a").join("checkpoints/log"));
    let waits = |a: &Node| {
        a.until_ready("it says why it waits", |code, said| {
            code == 1 && said.contains("commit log") && said.contains("`ringhold storage accept-loss 0`")
        });
    };
    waits(&place.start_waiting("a"));
    let a = place.start_waiting("a");
    waits(&a);

    let accept = |args: &[&str]| {
        testkit::run(ringhold().args(["storage", "accept-loss", "--data-dir"]).arg(&a.folder).args(args))
    };
    let (code, _, stderr) = accept(&["0"]);
    assert!(code == 2 && stderr.contains("add --yes to confirm"), "{stderr}");
    assert_eq!(accept(&["1", "--yes"]).0, 0);
    waits(&a);
    assert_eq!(accept(&["0", "--yes"]).0, 0);
    a.until_ready("it is ready", |code, _| code == 0);
    assert_eq!(add_at(&a), 11);
    assert!(a.stop().contains("an operator has accepted that committed data may be lost"));
    assert_eq!(add_at(&place.start("a", &[])), 12, "the next start needs no decision");
}

#[test]
#[ignore = "slow"]
fn a_reply_waits_for_a_second_disk_unless_the_operator_lowers_min_copies() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.until("two copies", |status| in_sync(status) == [1, 2]);
    assert_eq!(add_at(&a), 1);
    // The first node is the only voter, so it has a quorum to continue alone.
    b.kill();
    assert_eq!(a.run(&[&ADD[..], &["--deadline", "8s"]].concat()).0, DEADLINE);
    let b = place.start("b", &[]);
    assert_eq!(add_at(&a), 3, "the message that was not answered is committed too");
    b.kill();
    assert_eq!(copied(&place, "b", "7"), 3);
    a.json(&["cluster", "settings", "min_copies=1"]);
    assert_eq!(add_at(&a), 4);
}

#[test]
#[ignore = "slow"]
fn a_dead_replica_is_replaced_and_commits_do_not_stop() {
    let place = Place::new();
    let [a, b, _c] = three(&place);
    let d = place.join("d", &a);
    let is_settled = |status: &Value| {
        let devices = status["devices"].as_array().unwrap();
        let has = |device: &Value, field: &str| device[field].as_array().unwrap().len();
        let holds =
            |node| devices.iter().filter(|device| device["replicas"].as_array().unwrap().contains(&node)).count();
        devices.iter().all(|device| has(device, "in_sync") == 3 && has(device, "replicas") == 2)
            && (1..=4).all(|node| holds(Value::from(node)) == 2)
    };
    let before = in_sync(&a.until("each node holds two replicas", is_settled));
    (1..=40).for_each(|count| assert_eq!(add_at(&a), count));
    let (dead, spare) = if before.contains(&2) { (b, d) } else { (d, b) };
    dead.kill();
    assert_eq!(add_at(&a), 41);
    a.until("three copies again", |status| in_sync(status).len() == 3 && in_sync(status) != before);
    drop(spare);
}
