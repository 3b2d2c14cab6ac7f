//! Clusters of real nodes: how they form, reach agreement, lose and readmit members, and refuse nodes.

mod access;
mod addresses;
mod balance;
mod convert;
mod damaged_files;
mod deploy;
mod disks;
mod failures;
mod leaving;
mod losses;
mod members;
mod program;
mod recover;
mod s3;
mod schedule;
mod scrub;
mod shards;
mod unfit;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringhold::client::{Client, Options};
use ringhold::shipped::counter;
use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use ringhold_node::device::topology;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::testkit::net::free_address;
use crate::testkit::{self, Node, PATIENCE, ringhold};

/// The exit code of a command that received no reply in time.
const DEADLINE: i32 = 6;
/// Each poll starts a process, so polling without a pause would occupy a core.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The directory that holds the nodes of a test.
struct Place {
    folder: tempfile::TempDir,
}

impl Place {
    fn new() -> Place {
        Place { folder: tempfile::tempdir().unwrap() }
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn config(&self, name: &str, more: &str) -> PathBuf {
        let file = self.folder(&format!("{name}.toml"));
        let text = format!(
            "[node]\nname = \"{name}\"\nlease = \"3s\"\n{more}\n[actors]\ncommitted = [\"counter\"]\n[[devices]]\nkind = \"cpu\"\nworkers = 1\n"
        );
        std::fs::write(&file, text).unwrap();
        file
    }

    /// Configures the node `name` with this many devices.
    fn devices(&self, name: &str, devices: usize) {
        let config = self.config(name, "");
        let text = std::fs::read_to_string(&config).unwrap();
        let more = "[[devices]]\nkind = \"cpu\"\nworkers = 1\n".repeat(devices - 1);
        std::fs::write(&config, text + &more).unwrap();
    }

    /// Returns the command that starts the node `name` in its own directory.
    fn command(&self, name: &str, more: &[&str]) -> Command {
        let config = self.folder(&format!("{name}.toml"));
        if !config.exists() {
            self.config(name, "");
        }
        // Reuse the node's previous address, if it has one, because the other nodes know that address.
        let listen = std::fs::read_to_string(self.folder(&format!("{name}.address")));
        let listen = listen.unwrap_or_else(|_| free_address().to_string());
        let mut command = ringhold();
        command.stdin(Stdio::null());
        command.args(["node", "start", "--json", "--listen", &listen, "--data-dir"]).arg(self.folder(name));
        command.arg("--config").arg(config).args(more);
        command
    }

    fn start(&self, name: &str, more: &[&str]) -> Node {
        let log = self.folder(&format!("{name}.log"));
        let founds = !self.folder(name).exists() && !more.contains(&"--join");
        let started = Node::spawn(&mut self.command(name, more), log, self.folder(name));
        let node = started.unwrap_or_else(|why| panic!("{name} did not start: {why}"));
        std::fs::write(self.folder(&format!("{name}.address")), &node.address).unwrap();
        if founds {
            // Most tests decide for themselves which shards move and when.
            node.json(&["cluster", "settings", "rebalance=manual"]);
        }
        node
    }

    /// Starts a node that joins with a token.
    fn join(&self, name: &str, to: &Node) -> Node {
        let file = self.token(name, to);
        self.start(name, &["--join", &to.address, "--token", file.to_str().unwrap()])
    }

    /// Starts the nodes `a`, `b` and `c`, and waits until all vote.
    fn three_voters(&self) -> [Node; 3] {
        let a = self.start("a", &[]);
        let (b, c) = (self.join("b", &a), self.join("c", &a));
        a.until("three voters", three_voters);
        [a, b, c]
    }

    fn token(&self, name: &str, of: &Node) -> PathBuf {
        let file = self.folder(&format!("{name}.token"));
        let token = of.json(&["cluster", "token"]);
        std::fs::write(&file, token["token"].as_str().unwrap()).unwrap();
        file
    }

    /// Restarts a node that may have to wait before it listens.
    fn start_waiting(&self, name: &str) -> Node {
        let address = std::fs::read_to_string(self.folder(&format!("{name}.address"))).unwrap();
        let log = self.folder(&format!("{name}.log"));
        let mut command = self.command(name, &[]);
        let process = command.stdout(Stdio::null()).stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
        Node { process, address, folder: self.folder(name), log }
    }

    /// Starts a node that must fail to start, and returns its error output.
    fn refused(&self, name: &str, more: &[&str]) -> String {
        let output = self.command(name, more).output().unwrap();
        assert!(!output.status.success(), "{name} came up");
        let error: Value = serde_json::from_slice(&output.stdout).unwrap();
        error["error"]["message"].as_str().unwrap().to_string()
    }
}

impl Node {
    fn run(&self, args: &[&str]) -> (i32, String, String) {
        testkit::run(ringhold().args(args).args(["--address", &self.address, "--data-dir"]).arg(&self.folder))
    }

    /// Runs a command that must succeed, and returns its JSON output.
    #[track_caller]
    fn json(&self, args: &[&str]) -> Value {
        let (code, stdout, stderr) = self.run(&testkit::for_json(args));
        assert_eq!(code, 0, "{args:?}: {stderr}{stdout}\n{}", self.log());
        serde_json::from_str(&stdout).unwrap()
    }

    /// Runs a command that must fail, and returns its error output.
    #[track_caller]
    fn fails(&self, args: &[&str]) -> String {
        let (code, stdout, stderr) = self.run(args);
        assert_ne!(code, 0, "{args:?}: {stdout}");
        stderr
    }

    /// Runs a command until its exit code and its output satisfy the condition, and returns that output.
    #[track_caller]
    fn until_output(&self, what: &str, args: &[&str], is_so: impl Fn(i32, &str) -> bool) -> String {
        let since = Instant::now();
        loop {
            let (code, stdout, stderr) = self.run(args);
            if is_so(code, &stdout) {
                return stdout;
            }
            assert!(since.elapsed() < PATIENCE, "not yet {what}: {stdout}{stderr}\n{}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Polls the cluster status until the condition holds.
    #[track_caller]
    fn until(&self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let parsed = |stdout: &str| serde_json::from_str(stdout).unwrap_or_default();
        let args = ["cluster", "status", "--json"];
        parsed(&self.until_output(what, &args, |code, stdout| code == 0 && is_so(&parsed(stdout))))
    }

    #[track_caller]
    fn until_ready(&self, what: &str, is_so: impl Fn(i32, &str) -> bool) {
        self.until_output(what, &["health", "ready"], is_so);
    }

    #[track_caller]
    fn until_status(&self, what: &str, more: &[&str], is_so: impl Fn(&str) -> bool) {
        self.until_output(what, &[&["status"], more].concat(), |_, stdout| is_so(stdout));
    }

    /// Applies the replication settings of an earlier release: one replica, which commits do not require.
    fn keep_two_copies(&self) {
        self.json(&["cluster", "settings", "replication_factor=2", "min_copies=1", "--yes"]);
    }

    /// Waits until the node exits on its own, and returns the exit code.
    fn ended(mut self) -> Option<i32> {
        self.exit().code()
    }
}

/// Polls a node's audit log until `find` returns a value. Lines are written shortly after the response.
#[track_caller]
fn audited<T>(node: &Node, find: impl Fn(&[Value]) -> Option<T>) -> T {
    testkit::until("it is in the audit log", || {
        let log = std::fs::read_to_string(node.folder.join("audit.log")).ok()?;
        let lines: Option<Vec<Value>> = log.lines().map(|line| serde_json::from_str(line).ok()).collect();
        find(&lines?)
    })
}

fn roles(status: &Value, role: &str) -> usize {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().filter(|node| node["role"] == role).count()
}

fn three_voters(status: &Value) -> bool {
    roles(status, "leader") == 1 && roles(status, "voter") == 2
}

fn setting(status: &Value) -> &str {
    let settings = status["settings"].as_array().unwrap();
    settings.iter().find(|s| s["name"] == "voters_max").unwrap()["value"].as_str().unwrap()
}

/// Reads an actor from a stopped node's replica of the first device.
fn copied(place: &Place, node: &str, key: &str) -> Value {
    copied_of(place, node, 0, key)
}

fn copied_of(place: &Place, node: &str, device: u64, key: &str) -> Value {
    let mut show = ringhold();
    show.args(["storage", "show", &format!("replica/{device}"), "counter", key, "--json", "--data-dir"]);
    show.arg(place.folder(node));
    let output = show.output().unwrap();
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["state"]["count"].clone()
}

/// The nodes that are in sync with the first device.
fn in_sync(status: &Value) -> Vec<u64> {
    let nodes = status["devices"][0]["in_sync"].as_array().unwrap();
    nodes.iter().map(|node| node.as_u64().unwrap()).collect()
}

const ACTORS: u64 = 64;

/// Connects a client that knows the addresses of these nodes.
async fn client(nodes: &[&Node]) -> Client {
    let identity = Identity::load(Files::client(&nodes[0].folder.join("tls")), Role::Client, &RealNetwork).unwrap();
    let mut options = Options::new(nodes[0].address.clone(), identity).with::<counter::Actor>();
    options.addresses = nodes.iter().map(|node| node.address.clone()).collect();
    options.ask_deadline = PATIENCE;
    Client::connect(options).await.unwrap()
}

async fn add(client: &Client, key: u64) -> u64 {
    let counter::Reply::Count { count } = client.ask(key, counter::Message::Add { amount: 1 }).await.unwrap();
    count
}

async fn add_to_all(client: &Client, expected: u64) {
    let mut asked = JoinSet::new();
    for key in 0..ACTORS {
        let client = client.clone();
        asked.spawn(async move { (key, add(&client, key).await) });
    }
    while let Some(answered) = asked.join_next().await {
        let (key, count) = answered.unwrap();
        assert_eq!(count, expected, "actor {key}");
    }
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}
