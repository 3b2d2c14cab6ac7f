//! Clusters that have permanently lost their quorum, and are recovered from the disks of the remaining nodes.

use std::collections::BTreeMap;
use std::fs;

use ringhold::client::{AskError, Error};

use super::*;

/// Runs `cluster recover` on the data directory of a stopped node, and returns the exit code and the JSON output.
fn recover(place: &Place, node: &str, more: &[&str]) -> (i32, Value) {
    let mut command = ringhold();
    command.args(["cluster", "recover", "--json", "--config"]).arg(place.folder(&format!("{node}.toml")));
    let (code, stdout, stderr) = testkit::run(command.arg("--data-dir").arg(place.folder(node)).args(more));
    (code, serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stdout}{stderr}")))
}

fn copies(status: &Value, count: usize) -> bool {
    let devices = status["devices"].as_array().unwrap();
    devices.iter().all(|device| device["in_sync"].as_array().unwrap().len() == count)
}

#[test]
#[ignore = "slow"]
fn of_two_nodes_that_are_destroyed_every_actor_is_back_if_the_third_has_its_copy() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let token = a.json(&["cluster", "token", "--authority"]);
    fs::write(place.folder("c.token"), token["token"].as_str().unwrap()).unwrap();
    let token = place.folder("c.token");
    let c = place.start("c", &["--join", &a.address, "--token", token.to_str().unwrap()]);
    a.until("three voters", three_voters);
    a.json(&["cluster", "settings", "replication_factor=3"]);
    a.json(&["cluster", "rebalance", "--yes"]);
    a.until("each node has everything", |status| copies(status, 3));
    let client = runtime.block_on(client(&[&a, &b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    runtime.block_on(add_to_all(&client, 2));
    let certificates = place.folder("certificates");
    fs::create_dir(&certificates).unwrap();
    for file in ["ca.pem", "client.pem", "client.key"] {
        fs::copy(place.folder("a").join("tls").join(file), certificates.join(file)).unwrap();
    }
    for node in [a, b, c] {
        node.kill();
    }
    for name in ["a", "b"] {
        fs::remove_dir_all(place.folder(name)).unwrap();
    }

    // An export contains only the node's own device, and the command reports that.
    let mut export = ringhold();
    export.args(["storage", "export"]).arg(place.folder("saved")).arg("--data-dir").arg(place.folder("c"));
    let (code, _, stderr) = testkit::run(&mut export);
    assert!(code == 1 && stderr.contains("which other devices own") && stderr.contains("cluster recover"), "{stderr}");

    // The command asks for confirmation first, and lists the data that it found.
    let (code, asked) = recover(&place, "c", &[]);
    assert!(code == 2 && asked["error"]["message"].as_str().unwrap().contains("--yes"), "{asked:#}");
    let left = |value: &Value| {
        let devices = value["left"]["devices"].as_array().unwrap().clone();
        let actors: u64 = devices.iter().map(|device| device["actors"].as_u64().unwrap()).sum();
        (devices.iter().all(|device| device["left"] == "complete"), actors)
    };
    assert_eq!(left(&asked["error"]), (true, ACTORS), "{asked:#}");
    assert_eq!(asked["error"]["missing"], serde_json::json!([]));
    let (code, recovered) = recover(&place, "c", &["--yes"]);
    assert_eq!((code, left(&recovered)), (0, (true, ACTORS)), "{recovered:#}");
    let (code, again) = recover(&place, "c", &["--yes"]);
    assert!(code == 2 && again["error"]["message"].as_str().unwrap().contains("start it"), "{again:#}");

    // A client that kept running reconnects. The messages that it had sent to the lost cluster fail, because their
    // outcome is unknown.
    let c = place.start("c", &[]);
    for key in 0..ACTORS {
        let since = Instant::now();
        while let Err(why) = runtime.block_on(client.ask(key, counter::Message::Add { amount: 0 })) {
            assert!(since.elapsed() < PATIENCE, "actor {key}: {why}\n{}", c.log());
        }
    }
    runtime.block_on(add_to_all(&client, 3));
    runtime.block_on(client.close()).unwrap();
    let ask = ["actor", "ask", "counter", "1", r#"{"Add": {"amount": 0}}"#, "--json", "--address", &c.address, "--tls"];
    let (code, stdout, stderr) = testkit::run(ringhold().args(ask).arg(&certificates));
    assert!(code == 0 && stdout.contains('3'), "{stdout}{stderr}");
    let status = c.json(&["cluster", "status"]);
    assert_eq!((&status["leader"], status["nodes"].as_array().unwrap().len()), (&4.into(), 1), "{status:#}");
    let factor = status["settings"].as_array().unwrap().iter().find(|s| s["name"] == "replication_factor").unwrap();
    assert_eq!(factor["value"], "3");

    // Other machines join with empty directories, as usual.
    let (a, b) = (place.join("a", &c), place.join("b", &c));
    c.until("three voters", three_voters);
    c.until("each node has everything again", |status| copies(status, 3));
    c.kill();
    let client = runtime.block_on(self::client(&[&a, &b]));
    runtime.block_on(add_to_all(&client, 4));
    runtime.block_on(client.close()).unwrap();
}

#[test]
#[ignore = "slow"]
fn what_no_node_that_is_left_has_is_named_and_the_rest_goes_on() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    a.json(&["cluster", "settings", "voters_max=3"]);
    a.keep_two_copies();
    let others = ["b", "c", "d"].map(|name| place.join(name, &a));
    a.until("three voters", |status| three_voters(status) && roles(status, "learner") == 1);
    a.json(&["cluster", "rebalance", "--yes"]);
    let status = a.until("each device has a copy", |status| copies(status, 2));
    let learner = status["nodes"].as_array().unwrap().iter().find(|node| node["role"] == "learner").unwrap();
    let learner = learner["name"].as_str().unwrap().to_string();
    let client = runtime.block_on(client(&[&a, &others[0]]));
    runtime.block_on(add_to_all(&client, 1));
    let shards = a.json(&["cluster", "shards"]);
    let status = a.json(&["cluster", "status"]);
    runtime.block_on(client.close()).unwrap();
    a.kill();
    others.into_iter().for_each(Node::kill);

    // Two of the three voters are lost. Only the data on the remaining voter and the learner is left.
    let voter = ["b", "c", "d"].into_iter().find(|name| *name != learner).unwrap();
    let numbers = [voter, &learner].map(|name| {
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().find(|node| node["name"] == name).unwrap()["number"].as_u64().unwrap()
    });
    let in_sync: BTreeMap<u64, Vec<u64>> = status["devices"]
        .as_array()
        .unwrap()
        .iter()
        .map(|device| {
            let nodes = device["in_sync"].as_array().unwrap().iter().map(|node| node.as_u64().unwrap()).collect();
            (device["number"].as_u64().unwrap(), nodes)
        })
        .collect();
    let expected = |of: &[u64]| -> BTreeMap<u64, &str> {
        let left =
            |nodes: &Vec<u64>| if nodes.iter().any(|node| of.contains(node)) { "complete" } else { "nothing left" };
        in_sync.iter().map(|(device, nodes)| (*device, left(nodes))).collect()
    };
    let found = |value: &Value| -> BTreeMap<u64, String> {
        let devices = value["left"]["devices"].as_array().unwrap();
        devices
            .iter()
            .map(|device| (device["number"].as_u64().unwrap(), device["left"].as_str().unwrap().into()))
            .collect()
    };
    let is = |found: BTreeMap<u64, String>, expected: BTreeMap<u64, &str>| {
        assert!(found.iter().map(|(device, left)| (*device, left.as_str())).eq(expected), "{found:?}");
    };
    let (_, alone) = recover(&place, voter, &[]);
    is(found(&alone["error"]), expected(&numbers[..1]));
    let missing = alone["error"]["missing"].as_array().unwrap();
    assert!(missing.iter().any(|what| what.as_str().unwrap().contains("no replica here")), "{alone:#}");
    let also = place.folder(&learner);
    let (code, both) = recover(&place, voter, &["--yes", "--also", also.to_str().unwrap()]);
    assert_eq!(code, 0, "{both:#}");
    let left = expected(&numbers);
    is(found(&both), left.clone());

    let node = place.start(voter, &[]);
    let client = runtime.block_on(self::client(&[&node]));
    let owner = |key: u64| {
        let shard = shard_of(Key(key)) as u64;
        let has = |device: &&Value| {
            let ranges = device["shards"].as_array().unwrap();
            ranges.iter().any(|range| (range[0].as_u64().unwrap()..range[1].as_u64().unwrap()).contains(&shard))
        };
        shards["shards"].as_array().unwrap().iter().find(has).unwrap()["device"].as_u64().unwrap()
    };
    for key in 0..ACTORS {
        let before = if left[&owner(key)] == "complete" { 1 } else { 0 };
        assert_eq!(runtime.block_on(add(&client, key)), before + 1, "actor {key}");
    }
    runtime.block_on(client.close()).unwrap();
}

/// Starts three nodes, each with a replica of every device, and adds 1 to every counter.
fn replicated_cluster(place: &Place, runtime: &Runtime) -> ([Node; 3], Client) {
    let [a, b, c] = place.three_voters();
    a.json(&["cluster", "settings", "replication_factor=3"]);
    a.until("each node has everything", |status| copies(status, 3));
    let client = runtime.block_on(client(&[&a, &b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    c.until("`c` knows the in-sync sets", |status| copies(status, 3));
    ([a, b, c], client)
}

/// Starts the nodes `a` and `b` together, because neither starts without a quorum.
fn start_old_quorum(place: &Place) -> [Node; 2] {
    std::thread::scope(|scope| {
        ["a", "b"].map(|name| scope.spawn(move || place.start(name, &[]))).map(|node| node.join().unwrap())
    })
}

/// Makes the next start of a node choose another port.
fn move_node(place: &Place, name: &str) {
    fs::remove_file(place.folder(&format!("{name}.address"))).unwrap();
}

#[track_caller]
fn assert_not_recovered(place: &Place, node: &str, why: &str) {
    let (code, refused) = recover(place, node, &["--yes"]);
    assert!(code == 2 && refused["error"]["message"].as_str().unwrap().contains(why), "{refused:#}");
}

#[track_caller]
fn assert_fenced(mut node: Node) {
    assert_eq!(node.exit().code(), Some(1));
    assert!(node.log().contains("was replaced by cluster"), "{}", node.log());
}

fn read(runtime: &Runtime, client: &Client) -> Result<u64, AskError> {
    let reply = runtime.block_on(client.ask_with(0, counter::Message::Read, Duration::from_secs(1)));
    reply.map(|counter::Reply::Count { count }| count)
}

#[test]
#[ignore = "slow"]
fn a_client_never_returns_to_the_replaced_cluster_whose_nodes_stop_for_good() {
    let (runtime, place) = (Runtime::new().unwrap(), Place::new());
    let ([a, b, c], client) = replicated_cluster(&place, &runtime);
    c.kill();
    assert_not_recovered(&place, "c", "its quorum is reachable");
    b.kill();
    // `a` has no quorum now, but would have one with `c`.
    assert_not_recovered(&place, "c", "its quorum is reachable");
    a.kill();
    let (code, recovered) = recover(&place, "c", &["--yes"]);
    assert_eq!(code, 0, "{recovered:#}");
    let c = place.start("c", &[]);
    assert_eq!(testkit::until("the recovered cluster", || read(&runtime, &client).ok()), 1);
    runtime.block_on(add_to_all(&client, 2));

    // The old cluster runs while the recovered one is down, so nothing fences it.
    c.stop();
    let old = start_old_quorum(&place);
    let error = testkit::until("the client to find the old cluster", || match read(&runtime, &client) {
        Ok(count) => panic!("the old cluster answered {count}"),
        Err(AskError::NotSent(error @ Error::Refused { .. })) if error.is_replaced_cluster() => Some(error.to_string()),
        Err(_) => None,
    });
    for id in ["id", "before"] {
        assert!(error.contains(recovered["cluster"][id].as_str().unwrap()), "{error}");
    }

    let c = place.start("c", &[]);
    old.into_iter().for_each(assert_fenced);
    assert_eq!(testkit::until("the recovered cluster", || read(&runtime, &client).ok()), 2);
    runtime.block_on(client.close()).unwrap();
    assert_not_recovered(&place, "a", "already recovered");
    c.kill();
    let refused = place.refused("a", &[]);
    assert!(refused.contains("was replaced by cluster") && refused.contains("an empty one"), "{refused}");
}

#[test]
#[ignore = "slow"]
fn old_nodes_are_fenced_whichever_side_has_moved_and_a_second_recovery_undoes_the_first() {
    let (runtime, place) = (Runtime::new().unwrap(), Place::new());
    let (nodes, client) = replicated_cluster(&place, &runtime);
    runtime.block_on(client.close()).unwrap();
    nodes.into_iter().for_each(Node::kill);
    assert_eq!(recover(&place, "c", &["--yes"]).0, 0);

    // Only the recovered node knows the address of the other side.
    let [a, b] = start_old_quorum(&place);
    b.kill();
    let old_address = fs::read_to_string(place.folder("c.address")).unwrap();
    move_node(&place, "c");
    let c = place.start("c", &[]);
    assert_fenced(a);

    // Only the old node knows the address of the other side.
    c.stop();
    fs::write(place.folder("c.address"), old_address).unwrap();
    let c = place.start("c", &[]);
    move_node(&place, "b");
    let refused = place.refused("b", &[]);
    assert!(refused.contains("was replaced by cluster"), "{refused}");

    // The fenced directories can be recovered, although they form a quorum. Doing so fences the first recovered
    // cluster.
    c.stop();
    let also = place.folder("b");
    let (_, asked) = recover(&place, "a", &["--also", also.to_str().unwrap()]);
    assert!(asked["error"]["message"].as_str().unwrap().contains("discards everything"), "{asked:#}");
    let (code, again) = recover(&place, "a", &["--yes", "--also", also.to_str().unwrap()]);
    assert_eq!(code, 0, "{again:#}");
    let c = place.start("c", &[]);
    let a = place.start("a", &[]);
    assert_fenced(c);
    let client = runtime.block_on(self::client(&[&a]));
    runtime.block_on(add_to_all(&client, 2));
    runtime.block_on(client.close()).unwrap();
}
