//! Cluster membership: how nodes join, reach agreement, and are refused.

use super::*;

#[test]
#[ignore = "slow"]
fn three_nodes_agree_and_go_on_when_one_dies_and_comes_back() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let status = a.json(&["cluster", "status"]);
    assert_eq!((roles(&status, "leader"), status["nodes"][0]["shards"].as_u64()), (1, Some(4096)));
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    let status = c.until("three voters", three_voters);
    let names: Vec<&str> = status["nodes"].as_array().unwrap().iter().map(|n| n["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["a", "b", "c"]);
    c.json(&["cluster", "settings", "voters_max=3"]);
    assert_eq!(setting(&b.json(&["cluster", "status"])), "3");
    // A client of a node without actors is redirected to the node that owns them.
    b.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#]);

    let top = b.json(&["top", "--times", "1"]);
    let running = top["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == "running").count();
    assert_eq!(running, 3, "{top:#}");

    a.kill();
    let top = c.json(&["top", "--times", "1"]);
    assert!(top["nodes"][0]["error"].is_string() && top["nodes"][1]["state"] == "running", "{top:#}");
    let names_a = |line: &str| line.starts_with("unreachable") && line.contains("node a: ");
    b.until_status("that it does not reach it", &[], |text| text.lines().any(names_a));
    let status = b.until("another leads", three_voters);
    assert_ne!(status["leader"], 1);
    c.json(&["cluster", "settings", "voters_max=5"]);
    let a = place.start("a", &[]);
    let status =
        a.until("it is heard of again", |status| status["nodes"][0]["heard_ms"].as_u64().is_some_and(|ms| ms < 1_000));
    assert_eq!((setting(&status), status["asked"].as_u64()), ("5", Some(1)));
    let read = b.json(&["actor", "inspect", "counter", "7"]);
    assert_eq!(read["state"]["count"], 5, "{read}");

    // A leader that shuts down gracefully hands over leadership immediately.
    let leader = status["leader"].as_u64().unwrap();
    let mut nodes = vec![(1, a), (2, b), (3, c)];
    let at = nodes.iter().position(|(number, _)| *number == leader).unwrap();
    nodes.remove(at).1.stop();
    nodes[0].1.until("another leads", |status| status["leader"].as_u64().is_some_and(|now| now != leader));
}

#[test]
#[ignore = "slow"]
fn missing_voters_are_reported_and_a_stopping_leader_promotes_its_learners() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    a.until("a learner", |status| roles(status, "learner") == 1);
    b.until_ready("ready, because two nodes have one voter", |code, _| code == 0);
    b.kill();
    a.until("b is long silent", |status| status["nodes"][1]["heard_ms"].as_u64().is_some_and(|ms| ms > 5_000));
    let c = place.join("c", &a);
    let lacks = "the cluster has 1 of the 3 voters that it should have";
    c.until_ready("no voter", |code, said| code == 1 && said.contains(lacks));
    let (code, stdout, _) = c.run(&["health", "cluster"]);
    assert!(code == 1 && stdout.contains(lacks) && stdout.contains("`b`, `c`"), "{stdout}");

    // The leader's regular check of the voters is usually still to come.
    let _b = place.start("b", &[]);
    a.stop();
    c.until("another leads", |status| three_voters(status) && status["leader"] != 1);
}

#[test]
#[ignore = "slow"]
fn without_its_lease_a_node_answers_nobody_and_goes_on_once_it_has_it_again() {
    let place = Place::new();
    let [a, b, c] = place.three_voters();
    let add = ["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#];
    a.json(&add);
    let send = |signal| [&b, &c].map(|node| node.signal(signal));
    // From the leader's point of view, no other node recognizes it as the leader any more.
    send(Signal::STOP);
    let since = Instant::now();
    loop {
        let (code, stdout, stderr) = a.run(&[&add[..], &["--deadline", "2s"]].concat());
        if code == DEADLINE {
            break;
        }
        assert_eq!(code, 0, "{stdout}{stderr}");
        assert!(since.elapsed() < PATIENCE, "it still answers\n{}", a.log());
    }
    a.until_ready("not ready", |code, said| code == 1 && said.contains("the node has no lease"));
    send(Signal::CONT);
    let count = |node: &Node| node.json(&["actor", "inspect", "counter", "7"])["state"]["count"].as_u64().unwrap();
    a.until("somebody leads", |status| roles(status, "leader") == 1);
    let before = count(&a);
    a.json(&add);
    assert_eq!(count(&a), before + 5, "what it was asked later comes on top");
}

#[test]
#[ignore = "slow"]
fn without_a_majority_nothing_is_decided_and_that_is_said() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    c.until("three voters", three_voters);
    a.kill();
    b.kill();
    let (code, stdout, _) = c.run(&["cluster", "status"]);
    assert_eq!(code, 1);
    assert!(stdout.contains("no quorum") && stdout.contains("the last state that node 3 knew"), "{stdout}");
    let error = c.fails(&["cluster", "settings", "voters_max=3"]);
    assert!(error.contains("nothing was changed") || error.contains("its outcome is unknown"), "{error}");
    for command in [&["cluster", "plan"][..], &["cluster", "rebalance", "--yes"]] {
        let (code, stdout, stderr) = c.run(command);
        assert!(code == 1 && stdout.contains("without a quorum"), "{code}: {stdout}{stderr}");
    }
    // A node that starts without the others waits for them, and reports this when asked.
    c.kill();
    let mut alone = place.command("c", &[]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    std::thread::sleep(Duration::from_secs(1));
    assert!(alone.try_wait().unwrap().is_none(), "it waits");
    let a = place.start("a", &[]);
    a.until("two of three agree", |status| roles(status, "leader") == 1);
    testkit::listening(&mut alone).unwrap();
    alone.kill().unwrap();
    alone.wait().unwrap();
}

#[test]
#[ignore = "slow"]
fn who_does_not_belong_is_refused_and_told_why() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let token = place.token("b", &a);
    let joins =
        |token: &Path| ["--join".to_string(), a.address.clone(), "--token".into(), token.to_str().unwrap().into()];
    let refused = |name: &str, token: &Path| {
        let args = joins(token);
        place.refused(name, &args.each_ref().map(String::as_str))
    };

    // Invalid tokens.
    let text = std::fs::read_to_string(&token).unwrap();
    let cut = place.folder("cut.token");
    std::fs::write(&cut, &text[..text.len() - 5]).unwrap();
    let error = refused("x1", &cut);
    assert!(error.contains("--token") && error.contains("cut"), "{error}");
    let error = refused("x2", Path::new("/nowhere/token"));
    assert!(error.contains("/nowhere/token"), "{error}");

    let only_token = ["--token", token.to_str().unwrap()];
    let error = place.refused("b", &only_token);
    assert!(error.contains("`--join` or `node.join`"), "{error}");
    place.config("b", &format!("join = [\"{}\"]", a.address));
    let b = place.start("b", &only_token);
    let error = refused("x3", &token);
    assert!(error.contains("used"), "{error}");

    // Without a token, a node has its own authority, which the cluster does not trust.
    let error = place.refused("x4", &["--join", &a.address]);
    assert!(error.contains("authority") && error.contains("--token"), "{error}");
    let x4 = place.join("x4", &a);
    let knows_x4 = |status: &str| status.contains(&x4.address);
    a.until_status("that it has called it", &["--json"], knows_x4);
    a.json(&["node", "remove", "x4", "--yes"]);
    a.until_status("that it is forgotten", &["--json"], |status| !status.is_empty() && !knows_x4(status));
    x4.kill();

    // Node names.
    let of_b = "[node]\nname = \"b\"\nlease = \"3s\"\n[[devices]]\nkind = \"cpu\"\nworkers = 1\n";
    std::fs::write(place.folder("x5.toml"), of_b).unwrap();
    let error = refused("x5", &place.token("x5", &a));
    assert!(error.contains("has the name `b` already"), "{error}");
    place.config("x6", "cluster = \"other\"");
    let error = refused("x6", &place.token("x6", &a));
    assert!(error.contains("`other`") && error.contains("`ringhold`"), "{error}");

    std::fs::write(place.folder("x7.toml"), of_b.replace("3s", "2s").replace("\"b\"", "\"x7\"")).unwrap();
    let error = refused("x7", &place.token("x7", &a));
    assert!(error.contains("lease is 2000 ms") && error.contains("`node.lease`"), "{error}");

    std::fs::write(place.folder("x8.toml"), of_b.replace("\"b\"", "\"x8\"") + "\n[actors]\nfast = [\"counter\"]\n")
        .unwrap();
    let error = refused("x8", &place.token("x8", &a));
    assert!(error.contains("`counter` is `fast` here and `committed` on node 1"), "{error}");

    // A data directory that is used twice.
    b.signal(Signal::STOP);
    copy(&place.folder("b"), &place.folder("twin"));
    b.signal(Signal::CONT);
    let error = place.refused("twin", &[]);
    assert!(error.contains("another process is already running as this node"), "{error}");

    // A data directory that already belongs to a cluster.
    place.start("own", &[]).stop();
    let error = place.refused("own", &["--join", &a.address]);
    assert!(error.contains("belongs to cluster") && error.contains("empty data directory"), "{error}");

    // Replicas.
    let error = a.fails(&["cluster", "settings", "replication_factor=1"]);
    assert!(error.contains("of 2 devices would be deleted") && error.contains("--yes"), "{error}");

    // Removal.
    let error = a.fails(&["node", "remove", "a", "--yes"]);
    assert!(error.contains("still owns 4096 shards"), "{error}");
    let error = a.fails(&["node", "remove", "zz", "--yes"]);
    assert!(error.contains("no node `zz`"), "{error}");
    let error = a.fails(&["node", "remove", "b"]);
    assert!(error.contains("--yes"), "{error}");
    assert_eq!(a.json(&["node", "drain", "b", "--check"])["draining"], true);
    assert!(!a.json(&["cluster", "nodes"]).to_string().contains(r#""draining":true"#), "a check changes nothing");
    a.json(&["node", "drain", "b"]);
    a.json(&["node", "remove", "b", "--yes"]);
    // The removed node is notified, and exits.
    let log = b.log.clone();
    assert_eq!(b.ended(), Some(1));
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("the node was removed from its cluster, and exits"), "{log}");
    let error = place.refused("b", &[]);
    assert!(error.contains("removed from"), "{error}");
    let status = a.json(&["cluster", "status"]);
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status:#}");

    // Settings. If one setting is invalid, none is applied.
    let error = a.fails(&["cluster", "settings", "voters_max=7", "placement=near"]);
    assert!(error.contains("`placement` cannot be `near`"), "{error}");
    assert_ne!(setting(&a.json(&["cluster", "status"])), "7");
    let error = a.fails(&["cluster", "settings", "voters_max=2"]);
    assert!(error.contains("must be 1, 3, 5 or 7"), "{error}");
    let error = a.fails(&["cluster", "settings", "voters=3"]);
    assert!(error.contains("no setting `voters`"), "{error}");
    let error = a.fails(&["cluster", "settings", "voters_max"]);
    assert!(error.contains("NAME=VALUE"), "{error}");
}

#[test]
fn a_cluster_can_be_founded_before_its_first_node_runs() {
    let place = Place::new();
    place.config("a", "cluster = \"blue\"");
    let mut init = ringhold();
    init.args(["cluster", "init", "--json", "--data-dir"]).arg(place.folder("a"));
    init.arg("--config").arg(place.folder("a.toml"));
    let output = init.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let founded: Value = serde_json::from_slice(&output.stdout).unwrap();
    let again = init.output().unwrap();
    assert!(!again.status.success());
    assert!(String::from_utf8_lossy(&again.stderr).contains("already belongs to cluster `blue`"));
    let a = place.start("a", &[]);
    let status = a.json(&["cluster", "status"]);
    assert_eq!((&status["id"], &status["name"]), (&founded["id"], &founded["cluster"]));
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_removed_while_it_was_out_of_reach_ends_once_it_is_back() {
    let place = Place::new();
    let [a, _b, c] = place.three_voters();
    a.json(&["node", "drain", "c"]);
    c.signal(Signal::STOP);
    a.json(&["node", "remove", "c", "--yes"]);
    // Wait until the other nodes have stopped sending to the removed node.
    std::thread::sleep(Duration::from_secs(5));
    c.signal(Signal::CONT);
    let log = c.log.clone();
    assert_eq!(c.ended(), Some(1));
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("the node was removed from its cluster, and exits"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_place_a_copy_of_it_has_taken_ends() {
    let place = Place::new();
    let [_a, _b, c] = place.three_voters();
    c.signal(Signal::STOP);
    copy(&place.folder("c"), &place.folder("twin"));
    let twin = place.start("twin", &[]);
    c.signal(Signal::CONT);
    let log = c.log.clone();
    assert_eq!(c.ended(), Some(1));
    let log = std::fs::read_to_string(log).unwrap();
    // If these steps took longer than the node's lease, the node was declared dead first.
    assert!(log.contains("another process runs as this node") || log.contains("has declared it dead"), "{log}");
    twin.until("it goes on", |status| status["asked"] == 3 && roles(status, "leader") == 1);
}
