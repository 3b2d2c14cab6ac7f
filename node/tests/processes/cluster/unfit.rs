//! Nodes that run and cannot do their work: others do it, and they are back without a hand.

use std::fs;

use ringhold_kernels::trial::skipped;

use super::*;
use crate::testkit::SmallDisk;

/// The node that runs the first device, which has all shards.
fn has_all(status: &Value) -> u64 {
    let devices = status["devices"].as_array().unwrap();
    let device = devices.iter().find(|device| device["shards"] == 4096);
    device.map_or(0, |device| device["node"].as_u64().unwrap())
}

/// The first node, by its number, is a member like any other, whose devices have no shards.
fn is_back(status: &Value) -> bool {
    let node = &status["nodes"][0];
    node["number"] == 1 && node["shards"] == 0 && node["heard_ms"].as_u64().is_some_and(|ms| ms < 1_000)
}

#[test]
fn copies_take_over_from_a_full_disk_and_its_node_is_back_once_there_is_room() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let disk = match SmallDisk::mount(place.folder("a"), 48) {
        Ok(disk) => disk,
        Err(why) => return skipped(format!("no tmpfs can be mounted here ({why})")),
    };
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    a.json(&["cluster", "settings", "rebalance=manual"]);
    b.until("three voters", three_voters);
    b.until("a copy is in sync", |status| in_sync(status).len() == 2);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));

    let filler = disk.fill();
    // Nothing is committed on that disk, so these answers come from another node.
    runtime.block_on(add_to_all(&client, 2));
    runtime.block_on(add_to_all(&client, 3));
    let status = b.until("another node has the shards", |status| has_all(status) > 1);
    // Whichever it misses first: its checkpoints, or its part in what the cluster agrees on.
    assert!(a.log().contains("Other nodes take over the devices"), "{status:#}\n{}", a.log());

    fs::remove_file(filler).unwrap();
    b.until("the node is back", is_back);
    a.until_ready("serves again", |code, _| code == 0);
    runtime.block_on(add_to_all(&client, 4));
    let device = a.json(&["cluster", "status"])["devices"].as_array().unwrap().iter().find(|d| d["node"] == 1).cloned();
    let to = device.unwrap()["number"].to_string();
    b.until("all copies are in sync", |status| {
        let devices = status["devices"].as_array().unwrap();
        devices.iter().all(|device| device["in_sync"].as_array().unwrap().len() == 2)
    });
    assert_eq!(b.json(&["cluster", "migrate", "0-1023", "--to", &to])["migrated"]["shards"], 1_024);
    runtime.block_on(add_to_all(&client, 5));
    runtime.block_on(client.close()).unwrap();
    drop((a, b, c, disk));
}

#[test]
fn a_node_renews_its_certificate_and_steps_down_where_it_cannot() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    b.until("a copy is in sync", |status| three_voters(status) && in_sync(status).len() == 2);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    let renew = |valid: &str, from: &Node| {
        let folder = a.folder.join("tls");
        let args = ["cluster", "certificate", "--role", "node", "--valid", valid, "--out", folder.to_str().unwrap()];
        from.json(&args);
    };

    // Long enough for a busy machine: the node renews it when half of the time is over.
    renew("12s", &a);
    testkit::until("it is renewed twice", || {
        (a.log().matches("the node has renewed its certificate").count() > 1).then_some(())
    });
    a.json(&["actor", "inspect", "counter", "1"]);

    // Without the authority's key there is no other certificate.
    let key = a.folder.join("tls/ca.key");
    let elsewhere = place.folder("ca.key");
    renew("4s", &a);
    fs::rename(&key, &elsewhere).unwrap();
    let status = b.until("another node has the shards", |status| has_all(status) > 1);
    assert!(a.log().contains("the node's certificate has expired"), "{status:#}\n{}", a.log());
    runtime.block_on(add_to_all(&client, 2));

    fs::rename(&elsewhere, &key).unwrap();
    let mut issue = ringhold();
    issue.args(["cluster", "certificate", "--role", "node", "--authority"]).arg(a.folder.join("tls"));
    let (code, _, stderr) = testkit::run(issue.arg("--out").arg(a.folder.join("tls")));
    assert_eq!(code, 0, "{stderr}");
    b.until("the node is back", is_back);
    runtime.block_on(add_to_all(&client, 3));
    runtime.block_on(client.close()).unwrap();
}
