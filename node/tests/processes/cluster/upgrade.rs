//! A rolling upgrade from the last release, with its real binary, under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringhold_kernels::trial::skipped;

use super::*;

/// Names the binary of the last release. See `CONTRIBUTING.md`.
pub(super) const RELEASED: &str = "RINGHOLD_RELEASED";

#[test]
#[ignore = "needs the last release"]
fn a_cluster_of_the_last_release_is_upgraded_node_by_node_while_it_works() {
    let Some(released) = std::env::var_os(RELEASED) else {
        return skipped(format!("{RELEASED} names no binary of the last release"));
    };
    let mut place = Place::new();
    place.binary = released.into();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    let (_, version, _) = testkit::run(Command::new(&place.binary).arg("--version"));
    let old_release = version.split_whitespace().nth(1).unwrap();
    let is_from_0_1 = old_release.starts_with("0.1.");
    // A cluster keeps the default `replication_factor` of the release that founded it.
    let copies = if is_from_0_1 { 2 } else { 3 };
    let is_whole = |status: &Value| in_sync(status).len() == copies && three_voters(status);
    a.until("all copies in sync", is_whole);
    // Two releases report 0.2.0. The later one has broadcasts, idempotency keys and producers.
    let has_state_5 = testkit::run(Command::new(&place.binary).args(["producer", "--help"])).0 == 0;

    if is_from_0_1 {
        // The client refuses a request that these nodes cannot decode.
        testkit::until("the refusal to list tokens", || {
            let (_, _, stderr) = a.run(&["http", "token", "list"]);
            stderr.contains("upgrade it first").then_some(())
        });
    } else {
        testkit::until("the list of tokens", || (a.run(&["http", "token", "list"]).0 == 0).then_some(()));
        a.json(&["http", "token", "create", "--name", "early", "--role", "use"]);
    }

    let runtime = Runtime::new().unwrap();
    let client = runtime.block_on(client(&[&a, &b, &c]));
    let over = Arc::new(AtomicBool::new(false));
    let load = runtime.spawn({
        let (client, over) = (client.clone(), over.clone());
        async move {
            let mut rounds = 0;
            while !over.load(SeqCst) {
                rounds += 1;
                // Each counter has received every message exactly once.
                add_to_all(&client, rounds).await;
            }
            rounds
        }
    });

    let (old, new) = (place.binary.clone(), PathBuf::from(env!("CARGO_BIN_EXE_ringhold")));
    let add = r#"{"Add": {"amount": 1}}"#;
    let mut added = 0;
    // Clients of either release work with nodes of either.
    let mut asked_by_both = |nodes: [&Node; 3]| {
        for (node, binary) in nodes.into_iter().flat_map(|node| [(node, &old), (node, &new)]) {
            let mut ask = Command::new(binary);
            ask.args(["actor", "ask", "counter", "1000", add, "--json", "--address", &node.address, "--data-dir"]);
            let (code, stdout, stderr) = testkit::run(ask.arg(&node.folder));
            added += 1;
            assert_eq!(code, 0, "{binary:?}: {stderr}{stdout}\n{}", node.log());
            let said: Value = serde_json::from_str(&stdout).unwrap();
            assert_eq!(said["Count"]["count"], added, "{binary:?}");
        }
    };
    // They also continue each other's load of a growing file.
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut rows = 0;
    let mut loaded_by_both = |node: &Node| {
        for binary in [&old, &new].into_iter().filter(|_| has_state_5) {
            rows += 1;
            std::fs::write(&file, format!("id,amount\n{}", "1001,1\n".repeat(rows))).unwrap();
            let mut load = Command::new(binary);
            load.args(["actor", "tell", "counter", "Add", "--key", "id", "--producer", "rows", "--deadline", "60s"]);
            load.args(["--address", &node.address, "--data-dir"]).arg(&node.folder).arg("--file").arg(file.path());
            let (code, _, stderr) = testkit::run(&mut load);
            assert_eq!(code, 0, "{binary:?}: {stderr}");
            assert_eq!(node.json(&["actor", "ask", "counter", "1001", "Read"])["Count"]["count"], rows, "{binary:?}");
        }
    };
    let mut nodes = [("a", a), ("b", b), ("c", c)];
    // The first node is rolled back once, after it has stored commits.
    for (at, binary) in [(0, &new), (0, &old), (0, &new), (1, &new), (2, &new)] {
        asked_by_both([&nodes[0].1, &nodes[1].1, &nodes[2].1]);
        check_newer_messages(&nodes[0].1, has_state_5);
        loaded_by_both(&nodes[0].1);
        // The node's address must be free before it restarts.
        let (name, node) = &mut nodes[at];
        node.signal(Signal::TERM);
        node.wait_for_success();
        place.binary.clone_from(binary);
        *node = place.start(name, &[]);
        node.until("it votes, and all copies are in sync", is_whole);
        // The list of nodes shows how far the upgrade is, if the version number was raised after the release.
        let upgraded = |status: &Value| {
            let nodes = status["nodes"].as_array().unwrap();
            nodes.iter().filter(|node| node["release"] == env!("CARGO_PKG_VERSION")).count()
        };
        let expected = if old_release == env!("CARGO_PKG_VERSION") { 3 } else { at + usize::from(*binary == new) };
        node.until("listed with its release", |status| upgraded(status) == expected);
        let (_, listed, _) = node.run(&["cluster", "nodes"]);
        assert_eq!(
            listed.lines().filter(|line| line.ends_with(env!("CARGO_PKG_VERSION"))).count(),
            expected,
            "{listed}"
        );
    }
    asked_by_both([&nodes[0].1, &nodes[1].1, &nodes[2].1]);
    loaded_by_both(&nodes[0].1);
    let has_log = |(_, node): &(&str, Node)| node.folder.join("checkpoints/log").exists();
    testkit::until("commits go to the log", || nodes.iter().any(has_log).then_some(()));

    over.store(true, SeqCst);
    let rounds = runtime.block_on(load).unwrap();
    assert!(rounds > 10, "{rounds}");
    runtime.block_on(async {
        client.tell_every(counter::Message::Add { amount: 1 }).await.unwrap();
        add_to_all(&client, rounds + 2).await;
        client.idempotent("a").ask(1000u64, counter::Message::Read).await.unwrap();
        client.producer("a").await.unwrap().close().await.unwrap();
        client.close().await.unwrap();
    });

    if !is_from_0_1 {
        let [(_, a), (_, b), _c] = nodes;
        let operator = Identity::load(Files::operator(&b.folder.join("tls")), Role::Operator, &RealNetwork).unwrap();
        let admin = runtime.block_on(Client::connect(Options::new(b.address.clone(), operator))).unwrap().admin();
        testkit::until("the record of the old release's token", || runtime.block_on(admin.access_tokens()).ok()?.pop());
        let folder = a.folder.clone();
        a.stop();
        let (code, _, stderr) = testkit::run(Command::new(&old).args(["storage", "verify", "--data-dir"]).arg(folder));
        assert!(code != 0 && stderr.contains("have format 4"), "{stderr}");
        testkit::until("its revocation by name", || {
            b.run(&["http", "token", "revoke", "early"]);
            runtime.block_on(admin.revoked()).ok()?.pop()
        });
    }
}

/// Checks that a cluster with nodes of both releases accepts the messages of state version 5 only if the older release has them. No
/// older release has consumers.
fn check_newer_messages(node: &Node, are_known: bool) {
    let (code, stdout, stderr) =
        node.run(&["events", "create", "counter", "--consumer", "a", "--json", "--deadline", "60s"]);
    assert!(code == 1 && stdout.contains("upgrade_required"), "{stdout}{stderr}");
    let commands = [
        &["actor", "tell-every", "counter", "Read"][..],
        &["actor", "ask", "counter", "1000", "Read", "--idempotency-key", "mixed"],
        &["producer", "list"],
    ];
    for command in commands {
        let (code, stdout, stderr) = node.run(&[command, &["--json", "--deadline", "60s"]].concat());
        if are_known {
            assert_eq!(code, 0, "{stdout}{stderr}");
        } else {
            assert!(code == 1 && stdout.contains("upgrade_required"), "{stdout}{stderr}");
        }
    }
}
