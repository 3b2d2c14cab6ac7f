//! Scheduled backups, and backups after the death of a node.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::s3::{self, Bucket, Fault};
use super::*;

/// Gives a node this `[backup]` section, and returns the address of its metrics.
fn configure(place: &Place, name: &str, backup: &str) -> SocketAddr {
    let health = free_address();
    place.config(name, &format!("[health]\nlisten = \"{health}\"\n[backup]\n{backup}"));
    health
}

fn metric(health: SocketAddr, name: &str) -> Option<f64> {
    let (_, _, text) = testkit::net::http(health, "GET /metrics HTTP/1.0\r\n\r\n");
    text.lines().find_map(|line| line.strip_prefix(&format!("ringhold_backup_{name} "))?.parse().ok())
}

fn last_success(health: SocketAddr) -> Option<f64> {
    metric(health, "last_success_timestamp_seconds").filter(|at| *at > 0.0)
}

/// Returns the names of the complete backups in a directory.
fn backups(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().file_name());
    names.map(|name| name.into_string().unwrap()).filter(|name| !name.starts_with('.')).collect()
}

#[test]
#[ignore = "slow"]
fn a_cluster_makes_one_backup_in_each_interval_whichever_nodes_have_the_schedule() {
    let place = Place::new();
    // The leader has no schedule, and the others cannot see each other's backups.
    let directories = ["b", "c"].map(|name| {
        let directory = place.folder(&format!("backups of {name}"));
        configure(&place, name, &format!("destination = {directory:?}\ninterval = \"2s\"\nkept = 1000"));
        directory
    });
    let a = place.start("a", &[]);
    let _nodes = (place.join("b", &a), place.join("c", &a));
    let all = || directories.iter().flat_map(|directory| backups(directory)).collect::<Vec<_>>();
    let before = all().len();
    let names = testkit::until("four more backups", || Some(all()).filter(|names| names.len() >= before + 4));
    // The digits of `scheduled-20261226T180003Z-…`, halved, differ between intervals of two seconds.
    let interval = |name: &String| name[10..25].replace('T', "").parse::<u64>().unwrap() / 2;
    let intervals: std::collections::BTreeSet<u64> = names.iter().map(interval).collect();
    assert_eq!(intervals.len(), names.len(), "{names:?}");
}

#[test]
#[ignore = "slow"]
fn the_last_scheduled_backup_is_remembered_after_a_restart() {
    let place = Place::new();
    let directory = place.folder("backups");
    let health = configure(&place, "a", &format!("destination = {directory:?}\ninterval = \"8760h\""));
    let a = place.start("a", &[]);
    let at = testkit::until("the first backup", || last_success(health));
    a.kill();
    let _a = place.start("a", &[]);
    assert_eq!(testkit::until("the metric", || last_success(health)), at);
    // No event shows that the schedule has polled and done nothing.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!((backups(&directory).len(), metric(health, "interval_seconds")), (1, Some(8_760.0 * 3_600.0)));
}

#[test]
#[ignore = "slow"]
fn any_node_reports_failing_backups_until_one_succeeds() {
    let place = Place::new();
    let obstacle = place.folder("backups");
    fs::write(&obstacle, "").unwrap();
    configure(&place, "b", &format!("destination = {:?}\ninterval = \"1s\"", obstacle.join("below")));
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let warns =
        |node: &Node| node.run(&["health", "cluster"]).1.contains("warning: node `b` cannot make the scheduled backup");
    testkit::until("the warning", || (warns(&a) && warns(&b)).then_some(()));
    fs::remove_file(obstacle).unwrap();
    testkit::until("its end", || (!warns(&a) && !warns(&b)).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_backup_waits_for_the_failover_of_a_dead_node() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, _c) = (place.join("b", &a), place.join("c", &a));
    a.until("three voters in sync", |status| three_voters(status) && in_sync(status) == [1, 2, 3]);
    Runtime::new().unwrap().block_on(async { add_to_all(&client(&[&a]).await, 1).await });
    a.kill();
    let backup = place.folder("backup");
    b.json(&["cluster", "backup", backup.to_str().unwrap(), "--deadline", "60s"]);
    let mut restore = ringhold();
    restore.args(["cluster", "restore", "--json", "--data-dir"]).args([place.folder("d"), backup]);
    s3::succeeds(restore);
    assert_eq!(s3::count(&place.start("d", &[]), "count = 1"), ACTORS);
}

#[test]
#[ignore = "needs an S3 server"]
fn old_backups_in_s3_are_deleted_only_after_a_newer_good_one() {
    let Some(bucket) = Bucket::create() else { return };
    let (place, runtime) = (Place::new(), Runtime::new().unwrap());
    let foreign = ["nightly/manual/backup.json", "nightly/scheduled-20200101T000000Z-00000000/backup.json"];
    foreign.iter().for_each(|key| bucket.put(key, "not of this schedule"));
    let is_broken = Arc::new(AtomicBool::new(false));
    let broken = is_broken.clone();
    let proxy = bucket.proxy(move |head| {
        let is_refused = broken.load(SeqCst) && head.starts_with("PUT") && head.contains("backup.json");
        if is_refused { Fault::Status(403) } else { Fault::None }
    });
    let health =
        configure(&place, "a", &format!("destination = \"{}\"\ninterval = \"1s\"\nkept = 1", bucket.url("nightly")));
    let mut start = place.command("a", &[]);
    let a = Node::spawn(s3::use_endpoint(&mut start, &place, proxy), place.folder("a.log"), place.folder("a")).unwrap();
    runtime.block_on(async { add_to_all(&client(&[&a]).await, 1).await });
    let added = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let complete = || {
        let keys = bucket.keys("").into_iter().filter(|key| !foreign.contains(&key.as_str()));
        keys.filter_map(|key| key.strip_suffix("/backup.json").map(String::from)).collect::<Vec<_>>()
    };
    let first = testkit::until("a backup of the actors", || last_success(health).filter(|at| *at > added));
    let second = testkit::until("another backup", || last_success(health).filter(|at| *at > first));

    is_broken.store(true, SeqCst);
    let fails_twice = || {
        let before = metric(health, "failures_total").unwrap();
        testkit::until("two failures", || metric(health, "failures_total").filter(|now| *now >= before + 2.0));
    };
    fails_twice();
    let (good, at) = (complete(), last_success(health).unwrap());
    assert!(good.len() == 1 && at >= second, "{good:?}");
    fails_twice();
    assert_eq!((&complete(), last_success(health)), (&good, Some(at)));
    s3::succeeds(s3::command(&place, "b", bucket.server, &["cluster", "restore", &bucket.url(&good[0])]));
    assert_eq!(s3::count(&place.start("b", &[]), "count = 1"), ACTORS);

    is_broken.store(false, SeqCst);
    testkit::until("the old backup is deleted", || bucket.keys(&good[0]).is_empty().then_some(()));
    assert!(a.stop().contains("the scheduled backup has failed"));
    assert!(!complete().is_empty() && foreign.iter().all(|key| bucket.keys(key).len() == 1));
}
