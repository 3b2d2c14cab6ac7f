//! Automatic rebalancing of shards.

use super::*;

/// Returns a predicate that checks whether each of `nodes` nodes has its share of the shards.
fn is_even(nodes: usize) -> impl Fn(&Value) -> bool {
    move |status| {
        let all: Vec<u64> =
            status["nodes"].as_array().unwrap().iter().map(|node| node["shards"].as_u64().unwrap()).collect();
        let share = 4_096 / nodes as u64;
        all.len() == nodes && all.iter().all(|shards| shards.abs_diff(share) <= share / 50 + 1)
    }
}

/// Returns whether every device is stored on at least two nodes.
fn is_copied(status: &Value) -> bool {
    let devices = status["devices"].as_array().unwrap();
    devices.iter().all(|device| device["in_sync"].as_array().unwrap().len() >= 2)
}

/// Waits until the cluster reports that it is healthy. On a busy machine, a node may miss heartbeats for a moment.
#[track_caller]
fn is_well(node: &Node) {
    testkit::until("the cluster is well", || {
        let (code, said, _) = node.run(&["health", "cluster"]);
        (code == 0 && said.starts_with("the cluster is well")).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn each_node_has_its_share_after_a_rolling_restart_and_with_a_new_node_without_a_command() {
    let place = Place::new();
    let a = place.start("a", &[]);
    a.json(&["cluster", "settings", "rebalance=auto"]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    a.until("each of three nodes has its share", is_even(3));
    is_well(&a);

    let add = |node: &Node, expected: u64| {
        for key in 0..12 {
            let read = node.json(&["actor", "ask", "counter", &key.to_string(), r#"{"Add": {"amount": 1}}"#]);
            assert_eq!(read["Count"]["count"], expected, "{read}");
        }
    };
    add(&a, 1);
    let mut nodes = [("a", a), ("b", b), ("c", c)];
    for (name, node) in &mut nodes {
        node.until("it can be spared", |status| three_voters(status) && is_copied(status));
        node.signal(Signal::TERM);
        node.wait_for_success();
        *node = place.start(name, &[]);
    }
    let [(_, a), ..] = &nodes;
    a.until("each of three nodes has its share again", is_even(3));
    let d = place.join("d", a);
    let status = d.until("each of four nodes has its share", is_even(4));
    assert_eq!(status["rebalance"]["balancing"]["auto"], true, "{status:#}");
    add(&d, 2);
}

#[test]
#[ignore = "slow"]
fn a_node_that_drains_is_emptied_without_a_command() {
    let place = Place::new();
    let a = place.start("a", &[]);
    a.json(&["cluster", "settings", "rebalance=auto"]);
    let b = place.join("b", &a);
    a.until("each has its share", is_even(2));
    a.json(&["node", "drain", "b"]);
    b.until("the other has all", |status| status["nodes"][1]["shards"] == 0);
    super::leaving::remove(&a, "b");
}

#[test]
fn with_manual_nothing_moves_and_the_cluster_says_that_it_is_not_well() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let status = b.until("both vote or learn", |status| {
        status["rebalance"]["shares"].as_array().is_some_and(|all| all.len() == 2)
    });
    assert_eq!(status["nodes"][0]["shards"], 4_096);
    let (code, said, _) = b.run(&["health", "cluster"]);
    assert_eq!(code, 1);
    assert!(said.contains("node 1 (a) has 4,096 shards, and its share is 2,048"), "{said}");
    let (_, said, _) = b.run(&["cluster", "status"]);
    assert!(said.contains("balance  manual") && said.contains("`ringhold cluster rebalance` spreads them"), "{said}");

    // Two operators rebalance concurrently.
    let [one, other] = std::thread::scope(|scope| {
        let moving = [&a, &b].map(|node| scope.spawn(|| node.run(&["cluster", "rebalance", "--yes"])));
        moving.map(|moving| moving.join().unwrap())
    });
    assert_eq!((one.0, other.0), (0, 0), "{one:?}\n{other:?}");
    a.until("each has its share", is_even(2));
    is_well(&a);
}
