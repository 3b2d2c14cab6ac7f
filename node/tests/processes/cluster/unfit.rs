//! Nodes that are running but cannot do their work. Other nodes take over, and the unfit nodes return automatically.

use std::fs;

use ringhold_actor::trial::skipped;

use super::*;
use crate::testkit::SmallDisk;

/// Returns the node that runs the first device, which owns all shards.
fn has_all(status: &Value) -> u64 {
    let devices = status["devices"].as_array().unwrap();
    let device = devices.iter().find(|device| device["shards"] == 4096);
    device.map_or(0, |device| device["node"].as_u64().unwrap())
}

/// Returns whether the node with the first number is an ordinary member again, with no shards on its devices.
fn is_back(status: &Value) -> bool {
    let node = &status["nodes"][0];
    node["number"] == 1 && node["shards"] == 0 && node["heard_ms"].as_u64().is_some_and(|ms| ms < 1_000)
}

#[test]
#[ignore = "slow"]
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
    b.until("all replicas are in sync", all_in_sync);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));

    let filler = disk.fill();
    // Commits succeed until the preallocated part of the log is used up. Then the answers come from another node.
    let mut rounds = 1;
    let mut add = || {
        rounds += 1;
        runtime.block_on(add_to_all(&client, rounds));
    };
    let status = testkit::until("another node has the shards", || {
        (0..10).for_each(|_| add());
        Some(b.json(&["cluster", "status"])).filter(|status| has_all(status) > 1)
    });
    add();
    // Either the node's checkpoints or its writes of the agreed state may fail first.
    assert!(a.log().contains("Other nodes take over the devices"), "{status:#}\n{}", a.log());

    fs::remove_file(filler).unwrap();
    b.until("the node is back", is_back);
    a.until_ready("serves again", |code, _| code == 0);
    add();
    let device = a.json(&["cluster", "status"])["devices"].as_array().unwrap().iter().find(|d| d["node"] == 1).cloned();
    let to = device.unwrap()["number"].to_string();
    b.until("all replicas are in sync", all_in_sync);
    assert_eq!(b.json(&["cluster", "migrate", "0-1023", "--to", &to])["migrated"]["shards"], 1_024);
    add();
    runtime.block_on(client.close()).unwrap();
    drop((a, b, c, disk));
}

/// A library that blocks every sync call of a process while the file `$SYNCS_HANG` exists.
const HANG_SYNCS: &str = r#"
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int held(long call, int file) { while (!access(getenv("SYNCS_HANG"), F_OK)) usleep(20000); return syscall(call, file); }
int fsync(int file) { return held(SYS_fsync, file); }
int fdatasync(int file) { return held(SYS_fdatasync, file); }
"#;

/// Starts the nodes `a`, `b` and `c`. `a` is the leader and owns all shards. Each node's disk hangs while `NAME.hangs`
/// exists.
fn with_disks_that_can_hang(place: &Place) -> [Node; 3] {
    let (source, library) = (place.folder("hang.c"), place.folder("hang.so"));
    fs::write(&source, HANG_SYNCS).unwrap();
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).status().unwrap().success());
    let start = |name: &str, more: &[&str]| {
        let mut command = place.command(name, more);
        command.env("LD_PRELOAD", &library).env("SYNCS_HANG", place.folder(&format!("{name}.hangs")));
        Node::spawn(&mut command, place.folder(&format!("{name}.log")), place.folder(name)).unwrap()
    };
    let a = start("a", &[]);
    a.json(&["cluster", "settings", "rebalance=manual"]);
    let [b, c] =
        ["b", "c"].map(|name| start(name, &["--join", &a.address, "--token", place.token(name, &a).to_str().unwrap()]));
    b.until("all replicas are in sync", |status| three_voters(status) && all_in_sync(status));
    [a, b, c]
}

fn all_in_sync(status: &Value) -> bool {
    let mut devices = status["devices"].as_array().unwrap().iter();
    devices.all(|device| device["in_sync"].as_array().unwrap().len() == 3)
}

#[test]
#[ignore = "slow"]
fn replicas_take_over_from_a_hung_disk_and_its_node_is_back_once_it_answers() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let [a, b, c] = with_disks_that_can_hang(&place);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));

    fs::write(place.folder("a.hangs"), "").unwrap();
    runtime.block_on(add_to_all(&client, 2));
    let status = b.until("another node has the shards", |status| has_all(status) > 1);
    assert!(a.log().contains("the disk has been hung or very slow"), "{status:#}\n{}", a.log());

    fs::remove_file(place.folder("a.hangs")).unwrap();
    b.until("the node is back", is_back);
    a.until_ready("serves again", |code, _| code == 0);
    runtime.block_on(add_to_all(&client, 3));
    runtime.block_on(client.close()).unwrap();
}

#[test]
#[ignore = "slow"]
fn no_node_steps_down_while_all_disks_stall() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let [a, b, c] = with_disks_that_can_hang(&place);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));

    let files = ["a.hangs", "b.hangs", "c.hangs"].map(|name| place.folder(name));
    files.iter().for_each(|file| fs::write(file, "").unwrap());
    let asking = client.clone();
    let asked = runtime.spawn(async move { add_to_all(&asking, 2).await });
    // Longer than a node takes to step down if only its own disk hangs.
    std::thread::sleep(Duration::from_secs(12));
    assert!(!asked.is_finished(), "the disks do not stall");
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    runtime.block_on(asked).unwrap();
    assert_eq!(has_all(&b.until("a quorum agrees", all_in_sync)), 1, "{}", a.log());
    assert!(!a.log().contains("Other nodes take over the devices"), "{}", a.log());
    runtime.block_on(client.close()).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_declared_dead_rejoins_in_the_same_process() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let mut a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    b.until("all replicas are in sync", |status| three_voters(status) && all_in_sync(status));
    let client = runtime.block_on(client(&[&a, &b, &c]));
    runtime.block_on(add_to_all(&client, 1));

    a.signal(Signal::STOP);
    runtime.block_on(add_to_all(&client, 2));
    a.signal(Signal::CONT);
    let own_device = |status: &Value| {
        let device = status["devices"].as_array().unwrap().iter().find(|device| device["node"] == 1);
        device.map(|device| device["number"].to_string())
    };
    let status =
        b.until("it has a new device", |status| is_back(status) && own_device(status).is_some() && all_in_sync(status));
    a.until_ready("serves again", |code, _| code == 0);
    assert_eq!(
        b.json(&["cluster", "migrate", "0-4095", "--to", &own_device(&status).unwrap()])["migrated"]["shards"],
        4_096
    );
    runtime.block_on(add_to_all(&client, 3));
    runtime.block_on(client.close()).unwrap();
    assert!(a.process.try_wait().unwrap().is_none());
    let log = a.stop();
    assert!(log.contains("has declared it dead") && !log.contains("panicked"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_node_renews_its_certificate_and_steps_down_where_it_cannot() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    b.until("all replicas are in sync", |status| three_voters(status) && all_in_sync(status));
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    let renew = |valid: &str, from: &Node| {
        let folder = a.folder.join("tls");
        let args = ["cluster", "certificate", "--role", "node", "--valid", valid, "--out", folder.to_str().unwrap()];
        from.json(&args);
    };

    // Long enough for a busy machine: the node renews the certificate halfway through its lifetime.
    renew("12s", &a);
    testkit::until("it is renewed twice", || {
        (a.log().matches("the node has renewed its certificate").count() > 1).then_some(())
    });
    a.json(&["actor", "inspect", "counter", "1"]);

    // Without the authority's key, the node cannot issue a new certificate.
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
