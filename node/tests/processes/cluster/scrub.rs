//! Tests that scrubbing repairs damaged files of running nodes, and that health checks warn when replies depend on one
//! disk.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;

use super::*;
use crate::testkit::{StoreFile, used_bytes};

const ADD: [&str; 5] = ["actor", "ask", "counter", "7", r#"{"Add": {"amount": 1}}"#];

fn scrub_often(place: &Place, name: &str) {
    let config = place.config(name, "");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(config, text + "[checkpoints]\nscrub_interval = \"200ms\"\n").unwrap();
}

/// Flips a bit in the middle of the data in a file.
fn flip_a_bit(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let at = used_bytes(&bytes) / 2;
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(&[bytes[at] ^ 4], at as u64).unwrap();
}

/// Polls `health cluster` until its output satisfies `is_so`, and returns the exit code and the output.
#[track_caller]
fn health(node: &Node, what: &str, is_so: impl Fn(&Value) -> bool) -> (i32, Value) {
    testkit::until(what, || {
        let (code, stdout, _) = node.run(&["health", "cluster", "--json"]);
        serde_json::from_str(&stdout).ok().filter(&is_so).map(|health| (code, health))
    })
}

fn scrub_of<'a>(health: &'a Value, name: &str) -> &'a Value {
    health["scrubs"].as_array().into_iter().flatten().find(|scrub| scrub["name"] == name).unwrap_or(&Value::Null)
}

#[test]
#[ignore = "slow"]
fn a_single_node_repairs_flipped_bits_and_then_restarts_with_everything() {
    let place = Place::new();
    scrub_often(&place, "a");
    let a = place.start("a", &[]);
    (0..10).for_each(|_| _ = a.json(&ADD));
    let (code, well) = health(&a, "a scrub", |health| scrub_of(health, "a")["age_ms"].is_u64());
    assert!(code == 0 && scrub_of(&well, "a")["found"] == 0 && well["warnings"] == serde_json::json!([]), "{well}");

    flip_a_bit(&StoreFile::Snapshots.path(&a.folder));
    flip_a_bit(&a.folder.join("control/sled/db"));
    let (code, repaired) = health(&a, "two repairs", |health| scrub_of(health, "a")["repaired"] == 2);
    assert!(code == 0 && scrub_of(&repaired, "a")["found"] == 2, "{repaired}");
    let (_, said, _) = a.run(&["health", "cluster"]);
    assert!(said.contains("node 1 (a): scrubbed ") && said.contains("damage found 2 times, 2 repairs"), "{said}");
    flip_a_bit(&StoreFile::Log.path(&a.folder));
    health(&a, "the repair of the log", |health| scrub_of(health, "a")["repaired"] == 3);
    assert_eq!(a.json(&ADD)["Count"]["count"], 11);
    a.kill();
    assert_eq!(place.start("a", &[]).json(&ADD)["Count"]["count"], 12);
}

#[test]
#[ignore = "slow"]
fn a_replica_is_out_of_sync_until_its_file_is_repaired() {
    let place = Place::new();
    scrub_often(&place, "b");
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.until("a replica in sync", |status| in_sync(status) == [1, 2]);
    (0..10).for_each(|_| _ = a.json(&ADD));
    assert_eq!(a.json(&["health", "ready"])["reasons"], serde_json::json!([]));

    // A file in place of the rewrite directory makes the repair fail.
    let obstacle = b.folder.join("checkpoints/rewrite");
    fs::write(&obstacle, "").unwrap();
    flip_a_bit(&StoreFile::Snapshots.path(&b.folder));
    a.until("the damaged replica is out of sync", |status| in_sync(status) == [1]);
    let has = |health: &Value, text: &str| health["reasons"].to_string().contains(text);
    let (code, damaged) =
        health(&a, "the report", |health| has(health, "cannot repair it yet") && has(health, "min_copies"));
    assert!(code == 1 && has(&damaged, "node 2 (b): stored data is damaged"), "{damaged}");
    assert!(has(&damaged, "commits of device `cpu0` of node `a` wait for a replica"), "{damaged}");
    b.until_ready("the node reports it", |_, said| said.contains("degraded: stored data is damaged"));

    fs::remove_file(obstacle).unwrap();
    health(&a, "the repair", |health| scrub_of(health, "b")["repaired"] == 1);
    a.until("the replica is in sync again", |status| in_sync(status) == [1, 2]);
    assert_eq!(a.json(&ADD)["Count"]["count"], 11);
    b.kill();
    assert_eq!(copied(&place, "b", "7"), 11);
}

#[test]
fn settings_that_allow_replies_from_one_disk_are_a_warning_and_no_failure() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.json(&["cluster", "settings", "rebalance=auto"]);
    health(&a, "a cluster without warnings", |health| health["cluster"] == true && health["warnings"][0].is_null());
    a.json(&["cluster", "settings", "min_copies=1", "--yes"]);
    let warns = |health: &Value| health["warnings"].to_string().contains("depend on one disk");
    assert_eq!(health(&b, "the warning", |health| health["cluster"] == true && warns(health)).0, 0);
    a.until_ready("a warning on a node that is ready", |code, said| code == 0 && said.contains("\nwarning: replies"));
}
