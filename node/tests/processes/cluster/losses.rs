//! Tests that an accepted loss continues from the best copy, says what it has cost, and overwrites no other copy.

use std::fs;

use super::disks::{NAMES, add_at, change_store, three};
use super::*;
use crate::testkit::StoreFile;

const ANSWERED: u64 = 40;

/// Returns three killed nodes, of which `a` ran the device.
fn killed(lease: &str) -> Place {
    let place = Place::new();
    for config in NAMES.map(|name| place.config(name, "")) {
        fs::write(&config, fs::read_to_string(&config).unwrap().replace("3s", lease)).unwrap();
    }
    let nodes = three(&place);
    (1..=ANSWERED).for_each(|count| assert_eq!(add_at(&nodes[0]), count));
    drop(nodes);
    place
}

/// Damages a node's commit log so far into it, and returns the count in its newest intact checkpoint.
fn damage(place: &Place, name: &str, percent: usize) -> u64 {
    change_store(place, name, StoreFile::Log, |bytes, used| bytes[used * percent / 100] ^= 4);
    count_in(&place.folder(name), if name == "a" { "cpu0" } else { "replica/0" })
}

fn count_in(directory: &Path, device: &str) -> u64 {
    let (_, stdout, stderr) = testkit::run(
        ringhold().args(["storage", "show", device, "counter", "7", "--json", "--data-dir"]).arg(directory),
    );
    serde_json::from_str::<Value>(&stdout).unwrap()["state"]["count"].as_u64().expect(&stderr)
}

/// Waits until a node has set its copy aside, and returns the count in it.
fn set_aside(place: &Place, name: &str) -> u64 {
    let directory = testkit::until("a copy is set aside", || {
        let paths = fs::read_dir(place.folder(name).join("set-aside")).ok()?.map(|entry| entry.unwrap().path());
        paths.into_iter().find(|path| path.extension().is_none())
    });
    count_in(&directory, if name == "a" { "cpu0" } else { "replica/0" })
}

/// Checks that the counter continues from a checkpoint with this count, adds 1, and returns the result. The checkpoint may also
/// contain the next message, which was admitted but not yet handled.
fn continues_from(node: &Node, stored: u64) -> u64 {
    let count = node.json(&["actor", "ask", "counter", "7", "Read"])["Count"]["count"].as_u64().unwrap();
    assert!(count == stored || count == stored + 1, "{count} after {stored}\n{}", node.log());
    assert_eq!(add_at(node), count + 1);
    count + 1
}

/// Accepts the loss on the node that waits for it, and returns that node's report.
fn accept(nodes: &[&Node], has_all_answers: impl Fn(&str) -> bool) -> String {
    let asks = |node: &&&Node| node.log().lines().any(|line| line.contains("accept-loss 0`") && has_all_answers(line));
    let node = testkit::until("a node waits for the decision", || nodes.iter().find(asks));
    let (code, stdout, stderr) =
        testkit::run(ringhold().args(["storage", "accept-loss", "0", "--yes", "--data-dir"]).arg(&node.folder));
    assert_eq!(code, 0, "{stderr}");
    let report = testkit::until("the report", || {
        fs::read_to_string(node.folder.join("ACCEPT_LOSS.0.report")).ok().filter(|text| !text.is_empty())
    });
    assert!(stdout == report || stdout.contains("The node's log reports"), "{stdout}");
    report
}

#[test]
#[ignore = "slow"]
fn a_failover_takes_the_best_damaged_replica_and_the_former_node_keeps_its_better_copy() {
    for (better, worse) in [("b", "c"), ("c", "b")] {
        let place = killed("3s");
        let (most, least) = (damage(&place, better, 90), damage(&place, worse, 20));
        assert!(least < most && most < ANSWERED, "{least}, {most}");
        let [b, c] = ["b", "c"].map(|name| place.start_waiting(name));
        let report = accept(&[&b, &c], |_| true);
        assert!(report.contains(&format!("continues from the copy on node `{better}`")), "{report}");
        assert!(report.contains("node `a` does not answer"), "{report}");
        let count = continues_from(&c, most);
        let a = place.start("a", &[]);
        assert_eq!(add_at(&a), count + 1);
        assert_eq!(["a", better, worse].map(|name| set_aside(&place, name)), [ANSWERED, most, least]);
    }
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_takes_a_better_damaged_replica_than_its_own_copy() {
    // The device must not fail over while its node waits.
    let place = killed("60s");
    let counts = [("a", 20), ("b", 50), ("c", 90)].map(|(name, percent)| damage(&place, name, percent));
    let nodes = NAMES.map(|name| place.start_waiting(name));
    // The leader hears from the waiting node, so its shards count as reachable.
    testkit::until("`health cluster` to name the device", || {
        let (code, said, _) = nodes[1].run(&["health", "cluster"]);
        (code == 1 && said.contains("of node 1 (a) owns 4,096 shards, and does not run")).then_some(())
    });
    let report = accept(&nodes.each_ref(), |line| !line.contains("does not answer"));
    assert!(report.contains("continues from the copy on node `c`"), "{report}");
    continues_from(&nodes[1], counts[2]);
    assert_eq!(NAMES.map(|name| set_aside(&place, name)), counts);
}
