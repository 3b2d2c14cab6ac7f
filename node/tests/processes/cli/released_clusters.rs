//! This release opens the clusters of three nodes that earlier releases left when they were killed: see `node/tests/released`.

use std::fs;
use std::thread;

use serde_json::{Value, json};

use super::Ran;
use super::released::{assert_settings, release};
use super::released_features::Stored;
use crate::testkit::net::free_address;
use crate::testkit::{self, Node};

const COMMITTED_COUNTERS: &str = "[actors]\ncommitted = [\"counter\"]\n";

/// Running nodes of a stored cluster. Commands go to the first.
struct Cluster<'a> {
    stored: &'a Stored,
    nodes: Vec<Node>,
}

impl Cluster<'_> {
    /// Starts the nodes with these names at new addresses.
    fn start<'a>(stored: &'a Stored, names: &[&str], more_config: &str) -> Cluster<'a> {
        let addresses: Vec<String> = names.iter().map(|_| free_address().to_string()).collect();
        let start = |name: &str, address: &String| {
            let others: Vec<_> = addresses.iter().filter(|other| *other != address).collect();
            let config = format!("{name}.toml");
            let node = format!("[node]\nname = \"{name}\"\nlease = \"3s\"\njoin = {others:?}\n");
            fs::write(stored.path(&config), format!("{node}[[devices]]\nkind = \"cpu\"\nworkers = 1\n{more_config}"))
                .unwrap();
            let args = ["node", "start", "--json", "--config", &config, "--data-dir", name, "--listen", address];
            Node::spawn(&mut stored.shifted(&args), stored.path(&format!("{name}.log")), stored.path(name)).unwrap()
        };
        let nodes = thread::scope(|scope| {
            let starting: Vec<_> =
                names.iter().zip(&addresses).map(|(name, at)| scope.spawn(|| start(name, at))).collect();
            starting.into_iter().map(|node| node.join().unwrap()).collect()
        });
        Cluster { stored, nodes }
    }

    fn run(&self, args: &[&str]) -> Ran {
        self.stored.run_at(&self.nodes[0], args)
    }

    /// Repeats a read until it succeeds, because devices may still be failing over.
    fn read(&self, args: &[&str]) -> Value {
        let ran = testkit::until(&args.join(" "), || {
            Some(self.run(&[args, &["--json"]].concat())).filter(|ran| ran.code == 0)
        });
        ran.json()
    }

    /// Returns a field of all actors of a type, by their keys.
    fn column(&self, type_name: &str, field: &str) -> Vec<(u64, u64)> {
        let listed = self.read(&["actor", "list", type_name, "--limit", "1000"]);
        let row = |actor: &Value| (actor["_key"].as_u64().unwrap(), actor[field].as_u64().unwrap());
        let mut rows: Vec<_> = listed["actors"].as_array().unwrap().iter().map(row).collect();
        rows.sort_unstable();
        rows
    }

    fn has_the_tenant(&self) {
        let tenants = self.read(&["cluster", "tenant"]);
        let quota = json!({"actors": 1_000, "memory_bytes": 1 << 20, "messages_per_s": 500});
        assert_eq!((&tenants["tenants"][0]["name"], &tenants["tenants"][0]["quota"]), (&json!("shop"), &quota));
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_2_continues_with_all_nodes_or_from_its_replicas() {
    for names in [&["a", "b", "c"][..], &["b", "c"]] {
        let stored = Stored::unpack("b5156826/cluster.tar.xz");
        // The second start reads the data that this release has written.
        for _ in 0..2 {
            let cluster = Cluster::start(&stored, names, COMMITTED_COUNTERS);
            assert_eq!(cluster.column("counter", "count"), (1..=12).map(|key| (key, key * key)).collect::<Vec<_>>());
            assert_eq!(cluster.read(&["actor", "ask", "account", "bob", "Read"]), json!({"Balance": {"cents": 500}}));
            assert_settings(&release("b5156826"), "cluster", &cluster.read(&["cluster", "settings"]));
            cluster.has_the_tenant();
        }
    }
}

/// The ledgers before their first timer is due.
fn totals() -> Vec<(u64, u64)> {
    let others = [(21, 0), (22, 0), (23, 5), (31, 1), (32, 2), (33, 3)];
    (1..=12).map(|key| (key, key * key + 3_000)).chain(others).collect()
}

/// Checks everything that both the nodes and the backup of 0.3.0 contain.
fn has_the_ledgers(cluster: &Cluster<'_>) {
    // One timer was due after ten minutes, and the other is due after a day.
    testkit::until("the overdue timer", || cluster.column("ledger", "total").contains(&(21, 100)).then_some(()));
    let mut expected = totals();
    expected[12] = (21, 100);
    assert_eq!(cluster.column("ledger", "total"), expected);
    assert_eq!(cluster.column("ledger", "additions")[..12], (1..=12).map(|key| (key, 1)).collect::<Vec<_>>());
    let timers = |node: &Node| {
        let status = cluster.stored.run_at(node, &["status", "--json"]).ends(0).json();
        status["devices"].as_array().unwrap().iter().map(|device| device["timers"].as_u64().unwrap()).sum::<u64>()
    };
    testkit::until("one pending timer", || (cluster.nodes.iter().map(timers).sum::<u64>() == 1).then_some(()));

    // The first three letters are of the first revision.
    let letters = testkit::until("five letters", || {
        Some(cluster.read(&["deadletter", "list"])).filter(|all| all["matching"] == 5)
    });
    let mut keys = Vec::new();
    for letter in letters["letters"].as_array().unwrap() {
        assert_eq!(
            (&letter["reason"], &letter["message"]),
            (&json!("fault_division_by_zero"), &json!({"Divide": {"by": 0}}))
        );
        keys.push(letter["to"]["key"].as_u64().unwrap());
    }
    keys.sort_unstable();
    assert_eq!(keys, [1, 2, 3, 4, 5]);

    let repeat = ["actor", "ask", "ledger", "23", r#"{"Add": {"amount": 5}}"#, "--idempotency-key", "order-17"];
    assert_eq!(cluster.read(&repeat)["Total"]["total"], 5);
    assert_eq!(cluster.read(&["producer", "list"])["producers"][0]["position"], 3);
    let program = cluster.read(&["program"]);
    let files: Vec<_> = program["revisions"].as_array().unwrap().iter().map(|revision| &revision["file"]).collect();
    assert_eq!((&program["current"], json!(files)), (&json!(3), json!(["first.rs", "second.rs", "ledger.rs"])));
    let source = fs::read_to_string(release("c8ef4652").join("ledger.rs")).unwrap();
    assert_eq!(cluster.run(&["program", "source", "3"]).ends(0).stdout, ringhold_actor::edition::with_note(source));
    assert_settings(&release("c8ef4652"), "cluster", &cluster.read(&["cluster", "settings"]));
    cluster.has_the_tenant();
    assert_eq!(cluster.read(&["cluster", "revoked"])["revoked"][0]["serial"], "6b29db41c010f88eb60b89f5fc628cbc");
    assert_eq!(cluster.read(&["http", "token", "list"])["tokens"][0]["name"], "billing");
}

/// Reads and acknowledges the events of both consumers.
fn has_the_events(cluster: &Cluster<'_>) {
    let round = |amount| (1..=12).map(move |key| (key, amount));
    let late: Vec<(u64, u64)> = round(2_000).chain([(21, 100)]).collect();
    let audit = round(1_000).chain([(23, 5), (31, 1), (32, 2), (33, 3)]).chain(late.clone()).collect();
    for (consumer, mut expected) in [("audit", audit), ("late", late)] {
        let followed = cluster.run(&["events", "follow", "ledger", "--consumer", consumer, "--until-empty"]).ends(0);
        let mut events = Vec::new();
        for line in followed.stdout.lines() {
            let event: Value = serde_json::from_str(line).unwrap();
            events.push((event["key"].as_u64().unwrap(), event["value"]["Added"]["amount"].as_u64().unwrap()));
        }
        // Only each actor's events have an order.
        events.sort_by_key(|(key, _)| *key);
        expected.sort_by_key(|(key, _)| *key);
        assert_eq!(events, expected, "{consumer}");
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_3_that_was_killed_under_load_continues_with_all_nodes_or_from_its_replicas() {
    for names in [&["a", "b", "c"][..], &["b", "c"]] {
        let stored = Stored::unpack("c8ef4652/cluster.tar.xz");
        for is_first_start in [true, false] {
            let cluster = Cluster::start(&stored, names, "");
            // Sixteen balls were in the air. Each passes every player five times.
            let passes = |rows: &Vec<(u64, u64)>| rows.iter().map(|(_, passes)| passes).sum::<u64>();
            let players = testkit::until("the last pass", || {
                Some(cluster.column("player", "passes")).filter(|rows| passes(rows) >= 64 * 80)
            });
            assert_eq!(players, (0..64).map(|key| (key, 80)).collect::<Vec<_>>());
            has_the_ledgers(&cluster);
            if !is_first_start {
                has_the_events(&cluster);
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_backup_and_the_actor_export_of_that_cluster_are_restored() {
    let stored = Stored::unpack("c8ef4652/cluster.tar.xz");
    fs::write(
        stored.path("node.toml"),
        "[node]\nname = \"restored\"\nlease = \"3s\"\n[[devices]]\nkind = \"cpu\"\nworkers = 1\n",
    )
    .unwrap();
    let restore = ["cluster", "restore", "backup", "--data-dir", "restored", "--config", "node.toml"];
    Ran::of(&mut stored.shifted(&restore), &restore).ends(0);
    let cluster = Cluster::start(&stored, &["restored"], "");
    has_the_ledgers(&cluster);
    has_the_events(&cluster);

    cluster.run(&["actor", "delete", "ledger", "--all", "--yes"]).ends(0);
    assert_eq!(cluster.column("ledger", "total"), []);
    cluster.run(&["actor", "import", "export", "--yes"]).ends(0);
    assert_eq!(cluster.column("ledger", "total"), totals());

    // The stored revision wraps, as it did. The same file faults once it is deployed again.
    let add = ["actor", "ask", "ledger", "31", r#"{"Add": {"amount": 18446744073709551615}}"#];
    let add_two = ["actor", "ask", "ledger", "32", add[4]];
    assert_eq!(cluster.read(&add)["Total"]["total"], 0);
    let file = release("c8ef4652").join("ledger.rs");
    cluster.run(&["deploy", file.to_str().unwrap()]).ends(0);
    cluster.run(&add_two).ends(5).says("overflow");
    assert_eq!(cluster.column("ledger", "total")[15..], [(31, 0), (32, 2), (33, 3)]);
}
