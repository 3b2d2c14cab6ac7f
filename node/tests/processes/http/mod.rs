//! `ringhold http` from a user's point of view: the real binary in front of real nodes.

mod actors;
mod codes;
mod console;
mod events;
mod growing;
mod limits;
mod login;
mod outages;
mod proxy;
mod tables;
mod tokens;
mod wire;

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::testkit::net::free_address;
use crate::testkit::{self, Node, PATIENCE};
use wire::Answer;

const CONFIG: &str = "[[devices]]\nkind = \"cpu\"\nworkers = 1\n[checkpoints]\ninterval = \"100ms\"\n";

/// A running `ringhold http`.
struct Http(Node<TempDir>);

/// Returns a command for the node at this address.
fn command(address: &str, data: &Path, args: &[&str]) -> Command {
    let mut command = testkit::ringhold();
    command.args(args).args(["--json", "--deadline", "60s", "--address", address, "--data-dir"]).arg(data);
    command
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn cli(node: &Node, args: &[&str]) -> Value {
    let (code, stdout, stderr) = testkit::run(&mut command(&node.address, &node.folder, args));
    assert_eq!(code, 0, "{args:?}: {stderr}");
    serde_json::from_str(&stdout).unwrap()
}

/// Adds a node to a cluster. `settings` continues the section `[node]` of its configuration.
fn join(folder: &Path, name: &str, settings: &str, member: &Node) -> Node {
    let [config, token, log] = ["toml", "token", "log"].map(|end| folder.join(name).with_extension(end));
    std::fs::write(&token, cli(member, &["cluster", "token"])["token"].as_str().unwrap()).unwrap();
    std::fs::write(&config, format!("[node]\nname = \"{name}\"\n{settings}")).unwrap();
    let mut join = testkit::ringhold();
    join.args(["node", "start", "--json", "--listen", &free_address().to_string(), "--join", &member.address]);
    join.arg("--token").arg(token).arg("--config").arg(config).arg("--data-dir").arg(folder.join(name));
    Node::spawn(&mut join, log, folder.join(name)).unwrap()
}

fn token(node: &Node, name: &str, role: &str, tenant: &str) -> String {
    let created = cli(node, &["http", "token", "create", "--name", name, "--role", role, "--tenant", tenant]);
    created["token"].as_str().unwrap().into()
}

/// Returns the header line that presents a token.
fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

impl Http {
    /// Starts the server on a free port, and waits until it has reached the node.
    fn start(node: &Node, args: &[&str]) -> Http {
        let http = Http::spawn(&node.address, &node.folder, &[&["--listen", "127.0.0.1:0"], args].concat()).unwrap();
        http.until("/ready", 200);
        http
    }

    fn spawn(address: &str, data: &Path, args: &[&str]) -> Result<Http, String> {
        let folder = tempfile::tempdir().unwrap();
        Node::spawn(command(address, data, &["http"]).args(args), folder.path().join("log"), folder).map(Http)
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.0.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Sends a request with additional header lines, and returns once the response headers have arrived.
    fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> Answer {
        Answer::to(self.connect(), &wire::request(method, path, headers, body))
    }

    fn get(&self, path: &str) -> Answer {
        self.send("GET", path, "", "")
    }

    fn post(&self, path: &str, body: impl ToString) -> Answer {
        self.send("POST", path, "", &body.to_string())
    }

    /// Repeats a request until it has this status.
    fn until(&self, path: &str, status: u16) -> Answer {
        self.until_with(path, "", status)
    }

    fn until_with(&self, path: &str, headers: &str, status: u16) -> Answer {
        testkit::until(path, || Some(self.send("GET", path, headers, "")).filter(|answer| answer.status == status))
    }

    fn deposit(&self, key: &str, cents: i64) -> Value {
        let message = serde_json::json!({"Deposit": {"cents": cents}});
        self.post(&format!("/actors/account/{key}/ask"), message).json(200)["Balance"]["cents"].take()
    }
}

#[test]
#[ignore = "slow"]
fn a_node_is_used_over_http() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    let http = Http::start(&node, &[]);
    actors::messages(&http, &node);
    actors::batches(&http);
    actors::batch_forms(&http);
    actors::idempotency(&http, &node);
    actors::every(&http, &node);
    actors::deletion(&http);
    actors::wrong_input(&http);
    actors::roles(&node, folder.path());
    tables::tables(&http);
    tables::shared_snapshots(&http);
    tables::changes(&http, &node);
    limits::guards(&http);
    limits::protocol(&http);
    limits::connections(&node);
    limits::sockets(&node, folder.path());

    let mut feed = http.get("/changes/account");
    feed.event("progress");
    let log = http.0.stop();
    assert!(!log.contains("broken off") && !log.contains("panicked"), "{log}");
    assert!(feed.rest().is_some(), "a feed ends in order when the server stops");
}

#[test]
fn without_a_login_other_users_get_only_monitoring() {
    if !rustix::process::geteuid().is_root() {
        return ringhold_actor::trial::skipped("only root can connect as another user");
    }
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    let http = Http::start(&node, &[]);
    http.until("/actors", 200);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65_534)).unwrap();
            for (method, path) in [("GET", "/tables/account"), ("DELETE", "/actors/account/alice"), ("GET", "/")] {
                http.send(method, path, "", "").fails(403, "forbidden", "from the user 65534");
            }
            http.get("/ready").json(200);
        });
    });
}
