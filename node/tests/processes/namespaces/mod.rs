//! A cluster of real nodes, each in its own network namespace. Links and nodes fail while the cluster serves a client.

mod bank;
mod history;
mod linearizable;
mod net;
mod stream;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ringhold_actor::trial::skipped;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;

use crate::testkit::{self, PATIENCE, until};
use net::{Lan, Namespace};
use stream::Stream;

const NODES: usize = 3;
const CONFIG: &str = r#"
[node]
lease = "1s"

[[devices]]
kind = "cpu"
workers = 1
"#;
/// How long a machine is paused: longer than the lease.
const PAUSE: Duration = Duration::from_secs(3);

struct Cluster {
    lan: Lan,
    folder: tempfile::TempDir,
    /// The node process of each machine, or `None` while the node is down.
    nodes: Vec<Option<Child>>,
    /// The node that was last given an old copy of its data directory.
    rolled_back: Option<usize>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().flatten() {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

impl Cluster {
    /// Creates a cluster, joins the other nodes, and gives each node its share of the shards.
    fn start(lan: Lan) -> Cluster {
        let mut cluster = Cluster { lan, folder: tempfile::tempdir().unwrap(), nodes: Vec::new(), rolled_back: None };
        for node in 0..NODES {
            let config = CONFIG.replace("[node]", &format!("[node]\nname = \"node-{node}\""));
            std::fs::write(cluster.file(node, "toml"), config).unwrap();
        }
        cluster.nodes.resize_with(NODES, || None);
        cluster.start_node(0, &[]);
        // The tests decide when shards move.
        cluster.json(0, &["cluster", "settings", "rebalance=manual"]);
        for node in 1..NODES {
            cluster.join(node, 0);
        }
        cluster.is_well_again();
        cluster
    }

    /// Starts a new node that joins through `member`. It gets the authority's key, so that any node can be replaced.
    fn join(&mut self, node: usize, member: usize) {
        let token = self.json(member, &["cluster", "token", "--authority"]);
        let file = self.file(node, "token");
        std::fs::write(&file, token["token"].as_str().unwrap()).unwrap();
        let address = self.lan.address(member).to_string();
        self.start_node(node, &["--join", &address, "--token", file.to_str().unwrap()]);
    }

    /// Restarts a node that has exited. A node that detected a rollback of its Raft log is replaced instead, as its
    /// error message advises.
    fn restart(&mut self, node: usize) {
        let log = std::fs::read_to_string(self.file(node, "log")).unwrap();
        let is_outdated =
            log.lines().rev().take(5).any(|line| line.contains("is older than what the node has promised"));
        if self.rolled_back.take_if(|rolled_back| *rolled_back == node && is_outdated).is_none() {
            self.spawn_node(node, &[]);
            return;
        }
        println!("node {node} is replaced");
        let (member, name) = ((node + 1) % NODES, format!("node-{node}"));
        until("the removal of the node", || {
            let (_, _, said) = self.run(member, &["node", "remove", &name, "--yes"]);
            let (is_agreed, status, _) = self.run(member, &["cluster", "status"]);
            let is_removed = is_agreed && status["nodes"].as_array().unwrap().len() < NODES;
            if !is_removed {
                println!("{said}");
            }
            is_removed.then_some(())
        });
        std::fs::remove_dir_all(self.file(node, "data")).unwrap();
        self.join(node, member);
    }

    fn file(&self, node: usize, what: &str) -> PathBuf {
        self.folder.path().join(format!("{node}.{what}"))
    }

    fn command(&self, node: usize) -> Command {
        let mut command = self.machine(node).command(env!("CARGO_BIN_EXE_ringhold"));
        command.stdin(Stdio::null());
        command
    }

    fn machine(&self, node: usize) -> &Namespace {
        &self.lan.machines[node]
    }

    fn start_node(&mut self, node: usize, more: &[&str]) {
        let listening = testkit::listening(self.spawn_node(node, more));
        assert!(listening.is_ok(), "node {node} did not start: {listening:?}{}", self.logs());
    }

    /// Starts a node without waiting for it: it needs a quorum to finish its start.
    fn spawn_node(&mut self, node: usize, more: &[&str]) -> &mut Child {
        let log = std::fs::File::options().create(true).append(true).open(self.file(node, "log")).unwrap();
        let process = self
            .command(node)
            .args(["node", "start", "--json", "--listen", &self.lan.address(node).to_string(), "--config"])
            .arg(self.file(node, "toml"))
            .arg("--data-dir")
            .arg(self.file(node, "data"))
            .args(more)
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        self.nodes[node].insert(process)
    }

    /// Runs a command against a node, on that node's machine.
    fn run(&self, node: usize, args: &[&str]) -> (bool, Value, String) {
        let address = self.lan.address(node).to_string();
        let mut command = self.command(node);
        command.args(args).args(["--json", "--address", &address, "--data-dir"]).arg(self.file(node, "data"));
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        (output.status.success(), serde_json::from_slice(&output.stdout).unwrap_or_default(), said)
    }

    #[track_caller]
    fn json(&self, node: usize, args: &[&str]) -> Value {
        let (well, value, said) = self.run(node, args);
        assert!(well, "{args:?}: {said}\n{}", self.logs());
        value
    }

    /// Runs a read-only command on whichever node answers first.
    fn status(&self, args: &[&str]) -> Value {
        until("a node to answer", || (0..NODES).map(|node| self.run(node, args)).find(|(well, ..)| *well)).1
    }

    #[track_caller]
    fn is_well_again(&mut self) {
        self.wait_for_replicas(2);
    }

    /// Waits until all nodes are up, every device has at least this many in-sync replicas, and each node has its share
    /// of the shards. Restarts the nodes that have exited, as a service manager does.
    #[track_caller]
    fn wait_for_replicas(&mut self, replicas: usize) {
        let (since, mut said) = (Instant::now(), String::new());
        loop {
            for node in 0..NODES {
                if self.nodes[node].as_mut().is_some_and(|process| process.try_wait().unwrap().is_some()) {
                    self.restart(node);
                }
            }
            // A node that was declared dead may be about to exit.
            let (well, status, _) = self.run(0, &["cluster", "status", "--deadline", "1s"]);
            let rows = |what: &str| status[what].as_array().cloned().unwrap_or_default();
            let role = |role: &str| rows("nodes").iter().filter(|node| node["role"] == role).count();
            let copied = |device: &Value| device["in_sync"].as_array().is_some_and(|nodes| nodes.len() >= replicas);
            let heard = |node: &Value| node["heard_ms"].as_u64().is_some_and(|ms| ms < 1_000);
            if well
                && role("voter") == NODES - 1
                && rows("devices").iter().all(copied)
                && rows("nodes").iter().all(heard)
                && (0..NODES).all(|node| self.run(node, &["health", "ready", "--deadline", "1s"]).0)
            {
                let (done, _, why) = self.run(0, &["cluster", "rebalance", "--yes"]);
                if done {
                    return println!("well again after {} ms", since.elapsed().as_millis());
                }
                said = why;
            }
            assert!(since.elapsed() < PATIENCE, "not well again: {status:#}\n{said}\n{}", self.logs());
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns the leader.
    #[track_caller]
    fn leader(&self) -> usize {
        let since = Instant::now();
        loop {
            let (_, status, said) = self.run(0, &["cluster", "status", "--deadline", "1s"]);
            if let Some(leader) = machine_of(&status, &status["leader"]) {
                return leader;
            }
            assert!(since.elapsed() < PATIENCE, "nobody leads: {said}\n{}", self.logs());
        }
    }

    /// Sends a signal to all processes of a node, to imitate an event that affects the whole machine.
    fn signal(&self, node: usize, hosts: &[Pid], signal: Signal) {
        let process = self.nodes[node].as_ref().expect("it runs");
        for pid in [Pid::from_child(process)].iter().chain(hosts) {
            kill_process(*pid, signal).unwrap();
        }
    }

    /// Stops a node, and waits until none of its threads runs.
    fn freeze(&self, node: usize) {
        self.signal(node, &[], Signal::STOP);
        let pid = Pid::from_child(self.nodes[node].as_ref().expect("it runs"));
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options).unwrap();
    }

    /// Returns the processes of a node's device hosts.
    fn hosts(&self, node: usize) -> Vec<Pid> {
        let status = self.json(node, &["status"]);
        let pids = status["devices"].as_array().unwrap().iter().filter_map(|device| device["pid"].as_i64());
        pids.filter_map(|pid| Pid::from_raw(pid as i32)).collect()
    }

    fn kill(&mut self, node: usize) {
        let mut process = self.nodes[node].take().expect("it runs");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    fn logs(&self) -> String {
        let log =
            |node| format!("--- node {node}\n{}", std::fs::read_to_string(self.file(node, "log")).unwrap_or_default());
        (0..NODES).map(log).collect()
    }
}

/// Returns the machine of the node with this number in a cluster's status.
fn machine_of(status: &Value, number: &Value) -> Option<usize> {
    let node = status["nodes"].as_array()?.iter().find(|node| node["number"] == *number)?;
    node["name"].as_str()?.strip_prefix("node-")?.parse().ok()
}

/// Creates a machine for each node and one for clients, or reports the test as skipped. A missing program is a failure.
fn lan() -> Option<Lan> {
    match Lan::new(NODES + 1) {
        Ok(lan) => Some(lan),
        Err(why) if matches!(why.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => {
            skipped(format!("this user or kernel cannot create a network of namespaces ({why})"));
            None
        }
        Err(why) => panic!("cannot create the network, which needs `ip` and `tc` from iproute2: {why}"),
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_or_done_twice_whatever_becomes_of_the_network_and_the_nodes() {
    let Some(lan) = lan() else { return };
    let mut cluster = Cluster::start(lan);
    let addresses = (0..NODES).map(|node| cluster.lan.address(node).to_string()).collect();
    let mut stream = Stream::start(cluster.machine(NODES), addresses, cluster.file(0, "data").join("tls"));
    stream.goes_on("with nothing the matter", || cluster.logs());

    // The leader is cut off from the other nodes, but the client is not.
    let apart = cluster.leader();
    let others: Vec<usize> = (0..NODES).filter(|node| *node != apart).collect();
    for other in &others {
        cluster.lan.cut(apart, *other);
        cluster.lan.cut(*other, apart);
    }
    stream.goes_on("with the leader cut off", || cluster.logs());
    for other in &others {
        cluster.lan.mend(apart, *other);
        cluster.lan.mend(*other, apart);
    }
    cluster.is_well_again();

    // A one-way partition: the leader reaches a node that cannot reach the leader.
    let leader = cluster.leader();
    let mute = (leader + 1) % NODES;
    cluster.lan.cut(mute, leader);
    stream.goes_on("with a node that the leader does not hear", || cluster.logs());
    cluster.lan.mend(mute, leader);
    cluster.is_well_again();

    // One node loses some outgoing packets. Then another node's packets are delayed and its bandwidth is limited.
    cluster.lan.lose_some(leader);
    stream.goes_on("with loss", || cluster.logs());
    until("enough lost packets", || (cluster.lan.wire(leader).lost >= 20).then_some(()));
    cluster.lan.slow_down(mute);
    stream.goes_on("with loss, and a thin and long wire elsewhere", || cluster.logs());
    until("enough late packets", || (cluster.lan.wire(mute).late >= 20).then_some(()));
    assert!(cluster.lan.shaped(mute) > 0, "all goes through the thin wire");
    for node in [leader, mute] {
        cluster.lan.as_ever(node);
    }
    cluster.is_well_again();

    // A node is killed and restarted.
    let dead = cluster.leader();
    cluster.kill(dead);
    stream.goes_on("with the leader killed", || cluster.logs());
    cluster.start_node(dead, &[]);
    cluster.is_well_again();

    // A machine is paused for longer than its lease, and then resumes.
    let paused = (dead + 1) % NODES;
    let hosts = cluster.hosts(paused);
    cluster.signal(paused, &hosts, Signal::STOP);
    let since = Instant::now();
    stream.goes_on("with a node paused", || cluster.logs());
    std::thread::sleep(PAUSE.saturating_sub(since.elapsed()));
    cluster.signal(paused, &hosts, Signal::CONT);
    cluster.is_well_again();
    stream.goes_on("after all that", || cluster.logs());

    let accounts = stream.finish();
    println!("{accounts} accounts are as they must be");
    let logs = cluster.logs();
    assert!(!logs.contains("held one message"), "no device was ever stalled\n{logs}");
}
