//! `ringhold node start` from an operator's point of view: real processes, signals, directories and ports.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use ringhold::client::{AskError, Client, Error, Options};
use ringhold::shipped::account;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use ringhold_wire::wire::{Refused, TypeLayout};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{Ran, command, run};
use crate::testkit::{self, until};

/// A node with its own directory.
type Node = testkit::Node<tempfile::TempDir>;

impl Node {
    fn start() -> Node {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command(folder.path(), &["node", "start", "--listen", "127.0.0.1:0", "--json"]);
        let started = Node::spawn(&mut command, folder.path().join("log"), folder);
        started.unwrap_or_else(|why| panic!("it did not start: {why}"))
    }

    fn run(&self, args: &[&str]) -> Ran {
        run(self.folder.path(), &[args, &["--address", &self.address]].concat())
    }

    fn json(&self, args: &[&str]) -> Value {
        self.run(&testkit::for_json(args)).ends(0).json()
    }

    fn options(&self) -> Options {
        let files = Files::client(&self.folder.path().join("ringhold-data/tls"));
        Options::new(&self.address, Identity::load(files, Role::Client, &RealNetwork).unwrap())
    }
}

/// Checks that a start fails with this exit code and these texts on stderr.
#[track_caller]
fn refuses(folder: &Path, args: &[&str], code: i32, says: &[&str]) {
    let ran = run(folder, &[&["node", "start", "--listen", "127.0.0.1:0"], args].concat());
    assert_eq!(ran.code, code, "{args:?}: {}", ran.stderr);
    for text in says {
        assert!(ran.stderr.contains(text), "{args:?}: no `{text}` in {}", ran.stderr);
    }
}

#[test]
fn a_device_restarts_after_an_upgrade_has_replaced_the_program() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("ringhold");
    // A child of another test could inherit a file that this process writes, and then the file could not be executed.
    let copied = std::process::Command::new("cp").arg(env!("CARGO_BIN_EXE_ringhold")).arg(&program).status();
    assert!(copied.unwrap().success());
    let mut command = std::process::Command::new(&program);
    command.args(["node", "start", "--listen", "127.0.0.1:0", "--json"]).current_dir(folder.path());
    let node = Node::spawn(&mut command, folder.path().join("log"), folder).unwrap();
    let count = |name: &str| node.json(&["actor", "ask", "counter", "1", name]);
    assert_eq!(count("{\"Add\": {\"amount\": 2}}"), json!({"Count": {"count": 2}}));

    fs::write(node.folder.path().join("next"), "another release").unwrap();
    fs::rename(node.folder.path().join("next"), &program).unwrap();
    let pid = node.process.id();
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let children = tasks.map(|task| fs::read_to_string(task.unwrap().path().join("children")).unwrap_or_default());
    let hosts = children.collect::<Vec<_>>().join(" ");
    let host = hosts.split_whitespace().next().expect("the device has a process").parse().unwrap();
    kill_process(Pid::from_raw(host).unwrap(), Signal::KILL).unwrap();
    assert_eq!(count("Read"), json!({"Count": {"count": 2}}));
    node.stop();
}

#[test]
fn shipped_actors_answer_and_a_signal_ends_the_node_in_good_order() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut node = Node::start();
        let deposit = "{\"Deposit\": {\"cents\": 500}}";
        assert_eq!(node.json(&["actor", "ask", "account", "alice", deposit]), json!({"Balance": {"cents": 500}}));
        let short = node.json(&["actor", "ask", "account", "alice", "{\"Withdraw\": {\"cents\": 700}}"]);
        assert_eq!(short, json!({"Refused": {"short_by": 200}}));
        node.json(&["actor", "tell", "account", "alice", deposit]);
        let state = node.json(&["actor", "inspect", "account", "alice"]);
        assert_eq!(state["state"], json!({"balance": 1000, "operations": 2}));
        let status = node.json(&["status"]);
        assert_eq!((&status["state"], &status["devices"][0]["actors"]), (&json!("running"), &json!(1)));
        let types = node.json(&["actor", "types"]);
        assert!(types.as_array().unwrap().iter().any(|t| t["name"] == "counter"), "{types}");

        node.signal(signal);
        assert_eq!(node.exit().code(), Some(0), "{}", node.log());
        assert!(node.log().contains("the node drained"), "{}", node.log());
        assert_eq!(node.run(&["status", "--deadline", "300ms"]).code, 3);
    }
}

#[test]
fn a_closed_terminal_ends_neither_a_node_nor_its_devices() {
    let node = Node::start();
    let add = || node.json(&["actor", "ask", "counter", "1", "{\"Add\": {\"amount\": 1}}"]);
    assert_eq!(add(), json!({"Count": {"count": 1}}));
    let host = node.json(&["status"])["devices"][0]["pid"].as_i64().unwrap();
    kill_process(Pid::from_raw(host as i32).unwrap(), Signal::HUP).unwrap();
    node.signal(Signal::HUP);
    until("the node to say so", || node.log().contains("SIGHUP: the node continues").then_some(()));
    assert_eq!(add(), json!({"Count": {"count": 2}}));
    let device = node.json(&["status"])["devices"][0].clone();
    assert_eq!((&device["pid"], &device["restarts"]), (&json!(host), &json!(0)), "{device}");
    node.stop();
}

#[test]
fn signals_within_a_moment_are_one_request_to_stop() {
    loop {
        let mut node = Node::start();
        node.json(&["actor", "ask", "account", "alice", "{\"Deposit\": {\"cents\": 1}}"]);
        let first = Instant::now();
        for _ in 0..4 {
            node.signal(Signal::TERM);
            std::thread::sleep(Duration::from_millis(3));
        }
        let took = first.elapsed();
        let code = node.exit().code();
        // On a busy machine, the last signal may have arrived late enough to count as a separate request.
        if took < Duration::from_millis(250) {
            assert_eq!(code, Some(0), "{}", node.log());
            assert!(node.log().contains("the node drained"), "{}", node.log());
            return;
        }
    }
}

#[test]
fn every_line_of_a_json_log_is_json_up_to_why_the_node_ended() {
    let node = Node::start();
    let config = "[log]\nformat = \"json\"\n[[devices]]\nkind = \"cpu\"\nworkers = 1\n";
    fs::write(node.folder.path().join("json.toml"), config).unwrap();
    let starts = |more: &[&str]| {
        let args = ["node", "start", "--config", "json.toml", "--data-dir", "other"];
        run(node.folder.path(), &[&args, more].concat()).ends(1).stderr
    };
    // First the port is in use. Then the address does not belong to this machine, which is detected before anything is
    // logged.
    for (log, why) in [
        (starts(&["--listen", &node.address]), "in use"),
        (starts(&["--listen", "192.0.2.1:7420"]), "at which this machine can listen"),
    ] {
        let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
        let last = lines.last().expect("it says why");
        assert!(last["level"] == "ERROR" && last["timestamp"].is_string(), "{last}");
        assert!(last["message"].as_str().is_some_and(|message| message.contains(why)), "{last}");
    }
}

/// The example session in docs/wide-actors.md.
#[test]
fn a_wide_actor_answers_on_a_cpu_device_and_loses_no_heat() {
    let node = Node::start();
    let rod = |message: &str| node.json(&["actor", "ask", "rod", "r-1", message]);
    rod("{\"Warm\": {\"cell\": 500, \"millidegrees\": 1000000}}");
    let after = |steps, warmest, warmer| {
        let total = 1_000_000;
        json!({"Rod": {"steps": steps, "coldest": 0, "warmest": warmest, "warmer": warmer, "total": total}})
    };
    assert_eq!(rod("{\"Flow\": {\"steps\": 10000}}"), after(1, 500_000, 3));
    let all = until("all steps", || Some(rod("\"Read\"")).filter(|reply| reply["Rod"]["steps"] == 10_000));
    assert_eq!(all, after(10_000, 5_642, 571));
}

#[test]
fn a_status_tells_how_fast_each_device_runs_and_how_it_is() {
    let node = Node::start();
    let device = || node.json(&["status"])["devices"][0].clone();
    let rate = until("a rate", || {
        node.json(&["actor", "ask", "account", "alice", "Read"]);
        device()["handled_per_s"].as_u64().filter(|rate| *rate > 0)
    });
    assert!(rate < 1_000, "{rate} a second from one ask after the other, each by a process of its own");
    let quiet = until("a second without messages", || Some(device()).filter(|device| device["handled_per_s"] == 0));
    assert!(quiet["handled"].as_u64() >= Some(1), "{quiet}");
    assert_eq!((&quiet["inbox_used"], &quiet["heartbeat_age_ms"]), (&json!(0), &json!(0)), "it has nothing to do");
    let workers = quiet["workers"].as_array().unwrap();
    assert!(workers.iter().all(|worker| worker["heartbeat_age_ms"].is_u64() && worker["inbox_used"] == 0), "{quiet}");
    let slots: u64 = workers.iter().map(|worker| worker["inbox_slots"].as_u64().unwrap()).sum();
    assert!(slots > 0 && quiet["inbox_slots"] == slots, "{quiet}");
    assert_eq!(quiet.get("clock"), Some(&Value::Null), "a CPU device runs by its host's clock");

    let shown = node.run(&["devices"]).stdout;
    let heading = shown.lines().next().unwrap();
    for column in ["ACTORS", "PER SECOND", "WAITING", "HEARTBEAT", "CLOCK", "DRIFT"] {
        assert!(heading.contains(column), "no {column}: {shown}");
    }
}

#[test]
#[ignore = "slow"]
fn a_signal_in_the_middle_of_a_stream_loses_nothing_that_was_answered() {
    let mut node = Node::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut options = node.options().with::<account::Actor>();
    options.reconnect_limit = Some(Duration::from_secs(1));
    let (answered, unanswered) = runtime.block_on(async {
        let client = Client::connect(options).await.unwrap();
        let (mut answered, mut unanswered) = (0u64, 0u64);
        loop {
            match client.ask(1, account::Message::Deposit { cents: 1 }).await {
                Ok(account::Reply::Balance { cents }) => {
                    answered += 1;
                    assert_eq!(cents as u64, answered, "every deposit before was made once");
                }
                Ok(_) => panic!("a deposit is never refused"),
                Err(AskError::NotSent(Error::Closed)) => break,
                Err(_) => {
                    unanswered += 1;
                    if unanswered == 1 {
                        continue;
                    }
                    break;
                }
            }
            if answered == 500 {
                node.signal(Signal::TERM);
            }
        }
        (answered, unanswered)
    });
    assert!(answered >= 500 && unanswered >= 1, "{answered} answered, {unanswered} not");
    assert_eq!(node.exit().code(), Some(0), "{}", node.log());
}

#[test]
fn a_killed_device_host_is_replaced_and_goes_on_from_where_it_was() {
    let node = Node::start();
    node.json(&["actor", "ask", "account", "alice", "{\"Deposit\": {\"cents\": 5}}"]);
    let pid = node.json(&["devices"])["devices"][0]["pid"].as_i64().unwrap();
    kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::KILL).unwrap();
    let restarted = until("another host", || {
        let device = node.json(&["devices"])["devices"][0].clone();
        (device["restarts"] == 1 && device["state"] == "running").then_some(device)
    });
    assert_ne!(restarted["pid"].as_i64(), Some(pid));
    let balance = node.json(&["actor", "ask", "account", "alice", "Read"]);
    assert_eq!(balance, json!({"Balance": {"cents": 5}}));
    assert!(node.log().contains("a new host starts from checkpoint"), "{}", node.log());
    assert!(node.run(&["status"]).stdout.contains("killed by signal 9"));
    let checkpoints = restarted["checkpoints"].clone();
    assert_eq!(checkpoints["recoveries"], 1, "{checkpoints}");
}

#[test]
fn a_client_of_another_layout_is_refused_with_both_hashes() {
    let node = Node::start();
    let mut options = node.options();
    options.types = vec![TypeLayout { name: "account".into(), layout_hash: 0xabc }];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match runtime.block_on(Client::connect(options)) {
        Err(Error::Refused { refused: Refused::Layout(mismatches), .. }) => {
            let types = node.json(&["actor", "types"]);
            let account = types.as_array().unwrap().iter().find(|t| t["name"] == "account").unwrap();
            assert_eq!(json!(format!("{:016x}", mismatches[0].node)), account["layout_hash"]);
            assert_eq!(mismatches[0].client, 0xabc);
        }
        other => panic!("{:?}", other.map(|_| ())),
    }
}

#[test]
fn a_taken_port_and_a_folder_in_use_are_named() {
    let node = Node::start();
    let folder = node.folder.path();
    let pid = format!("in use by process {} (ringhold)", node.process.id());
    refuses(folder, &[], 1, &[&pid, "--data-dir"]);
    let config = folder.join("node.toml");
    fs::write(&config, format!("[node]\nlisten = \"{}\"\n", node.address)).unwrap();
    let ran = run(folder, &["node", "start", "--config", "node.toml", "--data-dir", "other"]);
    assert_eq!(ran.code, 1, "{}", ran.stderr);
    assert!(ran.stderr.contains(&node.address) && ran.stderr.contains("choose another port"), "{}", ran.stderr);
}

#[test]
fn a_folder_that_cannot_be_used_is_refused_with_the_reason() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path();
    fs::write(folder.join("file"), "").unwrap();
    // The configuration check reports the problems that it can detect before anything starts.
    refuses(folder, &["--data-dir", "file"], 2, &["node.data_dir", "is a file"]);
    refuses(folder, &["--data-dir=~/data"], 2, &["only a shell expands `~` to the home directory", "./~/data"]);
    assert!(!folder.join("~").exists());

    fs::create_dir(folder.join("foreign")).unwrap();
    fs::write(folder.join("foreign/thesis.tex"), "").unwrap();
    refuses(folder, &["--data-dir", "foreign"], 1, &["not a Ringhold data directory"]);

    fs::create_dir(folder.join("newer")).unwrap();
    fs::write(folder.join("newer/VERSION"), "99\n").unwrap();
    refuses(folder, &["--data-dir", "newer"], 1, &["format version 99", "reads 3"]);

    // Every write to /dev/full fails as if the disk were full.
    fs::create_dir(folder.join("full")).unwrap();
    std::os::unix::fs::symlink("/dev/full", folder.join("full/PROBE")).unwrap();
    refuses(folder, &["--data-dir", "full"], 1, &["no space is left"]);
}

#[test]
fn a_device_host_started_by_hand_says_what_it_is() {
    let scratch = tempfile::tempdir().unwrap();
    for args in [&["device-host"][..], &["device-host", "77"], &["device-host", "x"]] {
        let ran = run(scratch.path(), args);
        assert!(ran.code != 0 && ran.stderr.contains("started by a node"), "{args:?}: {} {}", ran.code, ran.stderr);
    }
}

#[test]
fn the_log_is_json_lines_where_the_configuration_says_so() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("node.toml"), "[log]\nformat = \"json\"\n").unwrap();
    let args = ["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"];
    let mut child = command(folder.path(), &args).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    while !line.contains("listens on") {
        line.clear();
        assert!(log.read_line(&mut line).unwrap() > 0, "the log ended");
        assert!(serde_json::from_str::<Value>(&line).unwrap()["level"].is_string(), "{line}");
    }
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let mut rest = String::new();
    log.read_to_string(&mut rest).unwrap();
    assert!(child.wait().unwrap().success());
    assert!(rest.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{rest}");
}

/// This happens with a paused terminal or a hung container runtime.
#[test]
fn a_log_that_is_not_read_blocks_neither_the_node_nor_its_end() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("node.toml"), "[log]\nlevel = \"trace\"\n").unwrap();
    let args = ["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0", "--json"];
    let mut process = command(folder.path(), &args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let address = testkit::listening(&mut process).unwrap();
    let mut node = Node { process, address, log: PathBuf::new(), folder };
    // Tracing each ask produces more output than a pipe holds.
    for number in 1..=10 {
        assert_eq!(
            node.json(&["actor", "ask", "counter", "1", "{\"Add\": {\"amount\": 1}}"])["Count"]["count"],
            number
        );
    }
    node.signal(Signal::TERM);
    assert_eq!(node.exit().code(), Some(0));
    let mut log = String::new();
    node.process.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(log.len() > 60_000 && !log.contains("the node drained"), "the pipe was not full: {}", log.len());
}

#[test]
fn a_node_whose_types_ask_for_more_threads_than_allowed_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("node.toml"), "[actors]\nthreads_per_actor = 32\n").unwrap();
    let ran = run(folder.path(), &["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"]);
    assert_eq!(ran.code, 1, "{}", ran.stderr);
    assert!(ran.stderr.contains("actor type `rod` needs 256 threads"), "{}", ran.stderr);
}
