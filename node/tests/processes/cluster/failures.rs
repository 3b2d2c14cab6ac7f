//! Failover of actors whose node has stopped or died.

use super::*;

#[test]
#[ignore = "slow"]
fn what_is_committed_is_on_another_node_which_is_waited_for_until_the_cluster_has_put_it_out() {
    let place = Place::new();
    let a = place.start("a", &[]);
    a.keep_two_copies();
    let b = place.join("b", &a);
    a.until("b is the replica", |status| in_sync(status) == [1, 2]);
    let c = place.join("c", &a);
    // A draining node votes, but cannot take the place of the replica.
    a.until("three voters", three_voters);
    a.json(&["node", "drain", "c"]);
    let status = a.until("a replica in sync", |status| in_sync(status) == [1, 2] && three_voters(status));
    assert_eq!(status["devices"][0]["replicas"], serde_json::json!([2]));
    let devices = a.json(&["cluster", "devices"]);
    assert_eq!(devices["devices"][0]["in_sync"], serde_json::json!([1, 2]), "{devices}");
    // The device's threads may run on any core that this process may use, even on a machine with several NUMA nodes.
    let numa_node = topology::of_this_process().numa_node;
    assert_eq!(devices["devices"][0]["place"]["numa_node"], serde_json::json!(numa_node), "{devices}");
    let add = r#"{"Add": {"amount": 5}}"#;
    assert_eq!(a.json(&["actor", "ask", "counter", "7", add])["Count"]["count"], 5);
    // The type is `committed`, so an acknowledged change is stored on both nodes.
    let killed = Instant::now();
    b.kill();
    assert_eq!(copied(&place, "b", "7"), 5);

    // The reply waits until the cluster has agreed to stop waiting for the dead node.
    let (code, stdout, stderr) = a.run(&["actor", "ask", "counter", "7", add, "--json"]);
    assert!(killed.elapsed() >= Duration::from_secs(2), "{:?}: {stdout}{stderr}{}", killed.elapsed(), a.log());
    // If that agreement was slow, the ask may have missed its deadline.
    assert!(code != 0 || stdout.contains("10"), "{stdout}");
    a.until("it is put out", |status| in_sync(status) == [1]);
    assert_eq!(a.json(&["actor", "inspect", "counter", "7"])["state"]["count"], 10);
    assert_eq!(copied(&place, "b", "7"), 5, "it has what it had");

    // When the node returns, its replica catches up.
    let b = place.start("b", &[]);
    a.until("the replica is in sync again", |status| in_sync(status) == [1, 2]);
    b.kill();
    assert_eq!(copied(&place, "b", "7"), 10);

    // Without a quorum nothing commits, and the node reports that.
    c.kill();
    let mut ask = ringhold();
    ask.args(["actor", "ask", "counter", "7", add, "--json", "--address", &a.address, "--data-dir"]).arg(&a.folder);
    let mut asking = ask.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    a.until_ready("says what it waits for", |code, said| {
        code != 0
            && said.contains("node 2 (`b`) does not have the newest checkpoint yet")
            && said.contains("has not agreed to continue without it")
    });
    let answered = asking.try_wait().unwrap();
    assert!(answered.is_none_or(|status| !status.success()), "it is not committed");
    let c = place.start("c", &[]);
    let single = "not ready\ndevice `cpu0` has its checkpoints on 1 of the 2 nodes that should have them: node `b` has not caught up";
    a.until_ready("commits again, and lacks nothing but a copy", |code, said| {
        code == 1 && said.starts_with(single) && said.lines().filter(|line| !line.starts_with("warning: ")).count() == 2
    });
    assert_eq!(in_sync(&c.json(&["cluster", "status"])), [1]);
    assert_eq!(a.json(&["actor", "inspect", "counter", "7"])["state"]["count"], 15);
    let _ = asking.wait();
}

// Not marked as slow, so that `cargo test` includes a real failover.
#[test]
fn actors_of_a_node_that_is_killed_go_on_at_another_with_all_that_was_committed() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    c.until("three voters", three_voters);
    // The first node owns all shards, and the others have complete replicas.
    c.until("a copy is in sync", |status| status["devices"][0]["in_sync"].as_array().unwrap().len() == 3);
    let client = runtime.block_on(client(&[&b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    runtime.block_on(add_to_all(&client, 2));

    // Some asks are in flight when the node dies.
    let asked = {
        let client = client.clone();
        runtime.spawn(async move { add_to_all(&client, 3).await })
    };
    let died = Instant::now();
    a.kill();
    runtime.block_on(asked).unwrap();
    println!("every actor has answered {} ms after its node died", died.elapsed().as_millis());
    runtime.block_on(add_to_all(&client, 4));
    let status = b.until("a majority agrees", |status| status["leader"] != 1);
    let device = &status["devices"][0];
    assert!(device["node"] != 1 && device["shards"] == 4096, "{device:#}");
    // Shards can move although the dead node is unreachable, because it no longer owns any.
    let free = status["devices"].as_array().unwrap().iter().find(|other| other["node"] != device["node"]).unwrap();
    let to = free["number"].to_string();
    assert_eq!(b.json(&["cluster", "migrate", "0-1023", "--to", &to])["migrated"]["shards"], 1_024);
    runtime.block_on(add_to_all(&client, 5));

    // The dead node returns with an empty device.
    let a = place.start("a", &[]);
    let status = a.until("it is there", |status| status["nodes"][0]["heard_ms"].as_u64().is_some_and(|ms| ms < 1_000));
    assert_eq!(status["nodes"][0]["shards"], 0, "{status:#}");
    runtime.block_on(add_to_all(&client, 6));
    // After rebalancing, the stand-in for the dead node's device owns no shards and is removed.
    let is_copied = |status: &Value| {
        let devices = status["devices"].as_array().unwrap();
        devices.iter().all(|device| device["in_sync"].as_array().unwrap().len() == 3)
    };
    b.until("all copies are in sync", is_copied);
    let moved = b.json(&["cluster", "rebalance", "--yes"]);
    assert!(moved["migrated"].as_array().is_some_and(|moves| !moves.is_empty()), "{moved:#}");
    runtime.block_on(add_to_all(&client, 7));
    let status = b.until("a stand-in is gone", |status| status["devices"].as_array().unwrap().len() == 3);
    assert!(
        status["devices"].as_array().unwrap().iter().all(|device| device["shards"].as_u64() > Some(1_000)),
        "{status:#}"
    );
    // Once the nodes have noticed, each runs only its own device.
    let (devices, since) = (|node: &Node| node.json(&["status"])["devices"].as_array().unwrap().len(), Instant::now());
    while devices(&b) + devices(&c) > 2 {
        assert!(since.elapsed() < PATIENCE, "it still runs\n{}", b.log());
    }
    // All state survives the loss of another node.
    b.until("all copies are in sync", is_copied);
    b.kill();
    runtime.block_on(add_to_all(&client, 8));
    runtime.block_on(client.close()).unwrap();
    drop((a, c));
}

#[test]
#[ignore = "slow"]
fn a_whole_cluster_stops_at_once_and_has_everything_when_it_starts_again() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    c.until("three voters", three_voters);
    a.json(&["cluster", "rebalance", "--yes"]);
    let copied = |status: &Value| {
        let devices = status["devices"].as_array().unwrap();
        devices.iter().all(|device| device["in_sync"].as_array().unwrap().len() == 3)
    };
    c.until("all copies are in sync", copied);
    let client = runtime.block_on(client(&[&a, &b, &c]));
    runtime.block_on(add_to_all(&client, 1));
    runtime.block_on(client.close()).unwrap();

    let (nodes, asked) = ([a, b, c], Instant::now());
    nodes.iter().for_each(|node| node.signal(Signal::TERM));
    for mut node in nodes {
        let log = node.wait_for_success();
        assert!(!log.contains("ERROR"), "{log}");
    }
    // Much less than the 30 s after which a node exits regardless.
    assert!(asked.elapsed() < Duration::from_secs(20), "it took {:?}", asked.elapsed());
    // No node finishes starting until a quorum is up.
    let again: Vec<Node> = std::thread::scope(|scope| {
        let starting = ["a", "b", "c"].map(|name| scope.spawn(|| place.start(name, &[])));
        starting.map(|started| started.join().unwrap()).into()
    });
    let client = runtime.block_on(self::client(&again.iter().collect::<Vec<_>>()));
    runtime.block_on(add_to_all(&client, 2));
    runtime.block_on(client.close()).unwrap();
}

#[test]
fn a_node_that_was_emptied_leaves_and_the_only_other_one_goes_on() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#]);
    // `a` is the leader and the only voter.
    a.json(&["node", "drain", "a"]);
    a.json(&["cluster", "rebalance", "--yes"]);
    a.stop();
    let status = b.until("the other leads", |status| status["leader"] == 2);
    assert_eq!(status["nodes"][1]["shards"], 4096, "{status:#}");
    b.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 1}}"#, "--deadline", "20s"]);
    assert_eq!(b.json(&["actor", "inspect", "counter", "7"])["state"]["count"], 6);
}

#[test]
#[ignore = "slow"]
fn a_node_whose_own_checkpoints_are_gone_waits_for_one_that_has_them_which_goes_on() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.until("a copy is in sync", |status| in_sync(status) == [1, 2]);
    let add = ["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#];
    a.json(&add);
    // `a` is the only voter, so the cluster cannot continue without it.
    a.kill();
    b.kill();
    std::fs::rename(place.folder("a").join("checkpoints"), place.folder("damaged")).unwrap();
    let a = place.start_waiting("a");
    a.until_ready("what it waits for is said", |code, stdout| {
        code == 1 && stdout.contains("a good replica of device 0 (`cpu0`)") && stdout.contains("store was missing")
    });
    let b = place.start("b", &[]);
    let patient = [&add[..], &["--deadline", "20s"]].concat();
    assert_eq!(b.json(&patient)["Count"]["count"], 10, "nothing of it is lost\n{}", a.log());
    let status = a.until("it is there again", |status| status["nodes"][0]["heard_ms"].as_u64().is_some());
    assert_eq!((&status["devices"][0]["node"], &status["nodes"][0]["shards"]), (&2.into(), &0.into()), "{status:#}");
    assert_eq!(a.json(&patient)["Count"]["count"], 15);
}

#[test]
#[ignore = "slow"]
fn shards_whose_only_copy_is_gone_for_good_can_be_given_up_and_begin_with_nothing() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    let [a, b, c] = place.three_voters();
    a.json(&["cluster", "settings", "replication_factor=1", "--yes"]);
    a.until("nothing is copied", |status| {
        status["devices"].as_array().unwrap().iter().all(|device| device["replicas"].as_array().unwrap().is_empty())
    });
    a.json(&["cluster", "rebalance", "--yes"]);
    let client = runtime.block_on(client(&[&a, &b]));
    runtime.block_on(add_to_all(&client, 1));
    let remove = ["node", "remove", "c", "--yes"];
    let loses = [&remove[..], &["--lose-shards"]].concat();
    assert!(a.fails(&loses).contains("node 3 is alive, or has just died"), "nothing is lost of who lives");
    c.kill();
    // The node's lease is 3 s.
    let is_away = |status: &Value| status["nodes"][2]["heard_ms"].as_u64().is_some_and(|ms| ms > 4_000);
    let status = a.until("it is silent", is_away);
    let shards = status["nodes"][2]["shards"].as_u64().unwrap();
    assert!(shards > 1_000, "nobody goes on with what only it has: {status:#}");
    assert!(a.fails(&remove).contains("--lose-shards"), "what can be done is said");
    assert_eq!((&status["away"], &a.json(&loses)["removed"][0]), (&shards.into(), &3.into()));
    let status = a.until("it is gone", |status| status["nodes"].as_array().unwrap().len() == 2);
    let owned: u64 =
        status["devices"].as_array().unwrap().iter().map(|device| device["shards"].as_u64().unwrap()).sum();
    assert_eq!(owned, 4096, "{status:#}");
    let mut counts = [0; 2];
    for key in 0..ACTORS {
        counts[runtime.block_on(add(&client, key)) as usize - 1] += 1;
    }
    assert!(counts[0] > 0 && counts[1] > 0 && counts[0] + counts[1] == ACTORS, "{counts:?}: what others had is there");
    runtime.block_on(client.close()).unwrap();
}
