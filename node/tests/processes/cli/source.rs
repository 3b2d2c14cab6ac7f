//! Nodes that run the actor types of a source file.

use std::cell::RefCell;
use std::fs;
use std::path::Path;

use ringhold::client::{Client, Options};
use ringhold::shipped::account;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{Ran, run, scratch};
use crate::testkit::{self, Node};

const SHIPPED: &str = include_str!("../../../core/src/shipped/mod.rs");

const METERS: &str = "#[ringhold::actor]
pub mod meter {
    pub struct State { pub total: u32 }
    pub enum Message { Used { amount: u32 }, Share { among: u32 } }
    pub enum Reply { Total { total: u32 } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Used { amount } => state.total += amount,
            Message::Share { among } => state.total /= among,
        }
        ctx.reply(Reply::Total { total: state.total });
    }
}
";

/// The translation of `node/python/examples/bank.py`. A test of the Python package checks that it is current.
mod bank {
    include!("bank.rs");
}

/// Writes the source, and returns a configuration that names it, followed by `more`.
fn configure(folder: &Path, source: &str, more: &str) -> String {
    fs::write(folder.join("meters.rs"), source).unwrap();
    format!("[actors]\nsource = {:?}\n{more}", folder.join("meters.rs"))
}

pub(super) fn ringhold(node: &Node, args: &[&str]) -> Ran {
    let place = ["--address", &node.address, "--data-dir", node.folder.to_str().unwrap(), "--deadline", "120s"];
    run(node.folder.parent().unwrap(), &[args, &place].concat())
}

fn used(node: &Node, amount: u32) -> u64 {
    let message = json!({"Used": {"amount": amount}}).to_string();
    ringhold(node, &["actor", "ask", "meter", "7", &message]).ends(0).json()["Total"]["total"].as_u64().unwrap()
}

#[test]
fn its_types_replace_the_samples_and_are_committed() {
    let folder = scratch();
    // No checkpoint is due before the node is killed.
    let config = configure(folder.path(), METERS, "[checkpoints]\ninterval = \"10m\"\ncommitted_interval = \"10m\"");
    let node = Node::start_with(folder.path(), &config);
    let types = ringhold(&node, &["actor", "types", "--json"]).ends(0).json();
    assert_eq!(
        (types.as_array().unwrap().len(), &types[0]["name"], &types[0]["version"]),
        (1, &json!("meter"), &json!(1))
    );
    assert_eq!(used(&node, 5), 5);
    let fault = ringhold(&node, &["actor", "ask", "meter", "7", r#"{"Share": {"among": 0}}"#]);
    fault.ends(5).says("divided by zero").says("line 9");
    node.kill();
    assert_eq!(used(&Node::start_with(folder.path(), &config), 1), 6);
}

#[tokio::test]
async fn a_rust_client_calls_actors_that_were_written_in_python() {
    use bank::account::{Actor, Message, Reply};
    let folder = scratch();
    let config = configure(folder.path(), include_str!("bank.rs"), "");
    let node = Node::start_with(folder.path(), &config);
    let mut options = Options::for_operator(&node.address, &node.folder).unwrap().with::<Actor>();
    options.ask_deadline = testkit::PATIENCE;
    let client = Client::connect(options).await.unwrap();
    assert_eq!(client.ask("ada", Message::Deposit { cents: 5 }).await.unwrap(), Reply::Int { value: 5 });
    let pay = Message::Pay { to: "bob".try_into().unwrap(), cents: 8, delay: None };
    assert_eq!(client.ask("ada", pay).await.unwrap(), Reply::Refused { short_by: 3 });
    let fault = client.ask("ada", Message::Deposit { cents: 0 }).await.unwrap_err();
    assert!(fault.to_string().contains("line 31 of"), "{fault}");
}

#[tokio::test]
#[ignore = "slow"]
async fn data_and_rust_clients_work_with_compiled_in_types_and_with_their_source() {
    let folder = scratch();
    let from_source = configure(folder.path(), SHIPPED, "fast = [\"counter\"]");
    for (turn, config, options) in [(1, "", &[][..]), (2, &from_source, &[]), (3, "", &["--no-program"])] {
        fs::write(folder.path().join("node.toml"), config).unwrap();
        let args = [&["node", "start", "--json", "--config", "node.toml", "--listen", "127.0.0.1:0"], options].concat();
        let (log, data) = (folder.path().join("log"), folder.path().join("ringhold-data"));
        let node = Node::spawn(&mut super::command(folder.path(), &args), log, data).unwrap();
        assert_eq!(ringhold(&node, &["program", "--json"]).ends(0).json()["current"].is_null(), turn != 2);
        let client = node.client().await;
        let reply = client.ask(7u64, account::Message::Deposit { cents: 5 }).await.unwrap();
        assert_eq!(reply, account::Reply::Balance { cents: 5 * turn });
        client.close().await.unwrap();
        node.stop();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_host_runs_the_code_that_its_node_started_with() {
    let folder = scratch();
    let node = Node::start_with(folder.path(), &configure(folder.path(), SHIPPED, ""));
    fs::write(folder.path().join("meters.rs"), SHIPPED.replace("balance += cents", "balance += 2 * cents")).unwrap();
    let client = node.client().await;
    let host = testkit::device(&client).await.pid.unwrap();
    kill_process(Pid::from_raw(host as i32).unwrap(), Signal::KILL).unwrap();
    let is_replaced = |device: &ringhold_wire::wire::DeviceStatus| device.pid.is_some_and(|pid| pid != host);
    testkit::eventually("a new host", async || testkit::device(&client).await, is_replaced).await;
    let reply = client.ask(7u64, account::Message::Deposit { cents: 5 }).await.unwrap();
    assert_eq!(reply, account::Reply::Balance { cents: 5 });
}

#[test]
#[ignore = "slow"]
fn every_kind_of_host_runs_them_and_a_later_version_converts_them() {
    let folder = scratch();
    let devices = ["kind = \"emulated\"", "kind = \"cpu\"\nhost = \"in-process\""];
    for (turn, device) in (1..).zip(devices) {
        let config = configure(folder.path(), METERS, &format!("[[devices]]\nname = \"only\"\nworkers = 1\n{device}"));
        let node = Node::start_with(folder.path(), &config);
        assert_eq!(used(&node, 5), 5 * turn);
        node.stop();
    }
    let device = "[[devices]]\nname = \"only\"\nkind = \"cpu\"";
    let wider = METERS.replace("pub total: u32 }", "pub total: u32, pub readings: u64 }");
    let node = Node::start_with(folder.path(), &configure(folder.path(), METERS, device));
    let check = |source: &str| {
        fs::write(folder.path().join("next.rs"), source).unwrap();
        ringhold(&node, &["node", "upgrade-check", "--config", "node.toml", "--actors", "next.rs"])
    };
    check(&wider).ends(4).prints("`meter` has changed");
    let former = "::actor(version = 2)]\npub mod meter {\npub mod v1 { pub struct State { pub total: u32 } }";
    let converting = wider.replace("::actor]\npub mod meter {", former);
    check(&converting).ends(0).prints("`meter`: version 1 becomes 2");
    node.stop();
    let node = Node::start_with(folder.path(), &configure(folder.path(), &converting, device));
    assert_eq!(used(&node, 5), 15);
    ringhold(&node, &["actor", "inspect", "meter", "7"]).ends(0).prints("(version 2)");
}

const ALARMS: &str = "#[ringhold::actor]
pub mod alarm {
    pub struct State { pub rings: u32 }
    pub enum Message { Ring, Wake { other: u64 } }
    pub enum Reply { Done }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Ring => state.rings += 1,
            Message::Wake { other } => ctx.send_after(86_400_000_000, id(other), Message::Ring),
        }
        ctx.reply(Reply::Done);
    }
}
";

#[test]
#[ignore = "slow"]
fn a_type_can_be_removed_as_soon_as_the_upgrade_check_accepts_that() {
    let folder = scratch();
    let node = Node::start_with(folder.path(), &configure(folder.path(), &[METERS, ALARMS].concat(), ""));
    fs::write(folder.path().join("next.rs"), METERS).unwrap();
    let check = || ringhold(&node, &["node", "upgrade-check", "--config", "node.toml", "--actors", "next.rs"]);
    assert_eq!(used(&node, 5), 5);
    ringhold(&node, &["actor", "ask", "alarm", "1", "Ring"]).ends(0);
    check().ends(4).prints("`alarm` has 1 actors");
    ringhold(&node, &["actor", "delete", "alarm", "--all", "--yes"]).ends(0);
    testkit::until("the check to pass", || check().stdout.contains("is compatible").then_some(()));
    node.stop();
    assert_eq!(used(&Node::start_with(folder.path(), &configure(folder.path(), METERS, "")), 1), 6);
}

#[test]
#[ignore = "slow"]
fn the_upgrade_check_finds_timers_for_a_type_without_actors() {
    let folder = scratch();
    let waking = METERS
        .replace("state.total += amount", "ctx.send_after(86_400_000_000, alarm::id(1u64), alarm::Message::Ring)");
    let waking =
        waking.replace("pub mod meter {", "pub mod meter {\nuse super::alarm;").replace("{ amount } =>", "{ .. } =>");
    let node = Node::start_with(folder.path(), &configure(folder.path(), &(waking + ALARMS), ""));
    used(&node, 5);
    fs::write(folder.path().join("next.rs"), METERS).unwrap();
    ringhold(&node, &["node", "upgrade-check", "--config", "node.toml", "--actors", "next.rs"])
        .ends(4)
        .prints("`alarm` has 1 pending message,");
}

#[test]
#[ignore = "slow"]
fn timers_of_a_removed_message_become_durable_letters_even_if_no_slot_of_a_gpu_holds_them() {
    let source = |version: &str, messages: &str, arms: &str, former: &str| {
        format!(
            "#[ringhold::actor{version}]
            pub mod alarm {{
                pub struct State {{ pub sum: u32 }}
                pub enum Message {{ Set, {messages} }}
                pub enum Reply {{ Sum {{ sum: u32 }} }}
                pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {{
                    match message {{ {arms} }}
                    ctx.reply(Reply::Sum {{ sum: state.sum }});
                }}
                {former}
            }}"
        )
    };
    let ring = "Ring { parts: [u32; 758] }";
    let arms = "Message::Set => ctx.send_after(86_400_000_000, ctx.id(), Message::Ring { parts: [3; 758] }),
        Message::Ring { parts } => state.sum += parts[757],";
    let first = source("", ring, arms, "");
    let former = format!("#[retired] pub mod v1 {{ pub enum Message {{ Set, {ring} }} }}");
    let second = source("(version = 2)", "", "Message::Set => {}", &former);
    let third = source("(version = 3)", ring, arms, "pub mod v2 { pub enum Message { Set } }");
    let folder = scratch();
    // The node's own queue would evict all but one. Only a ring kernel has no room for such a timer with its label.
    let more = "[dead_letters]\nkept = 1\n[[devices]]\nkind = \"emulated\"\nworkers = 1";
    let start = |source| Node::start_with(folder.path(), &configure(folder.path(), source, more));
    let letters = |node: &Node| ringhold(node, &["deadletter", "list", "--json"]).ends(0).json();

    let node = start(&first);
    for key in ["1", "2", "3"] {
        ringhold(&node, &["actor", "ask", "alarm", key, "Set"]).ends(0);
    }
    node.stop();
    let node = start(&second);
    let listed = testkit::until("three letters", || Some(letters(&node)).filter(|list| list["matching"] == 3));
    assert_eq!(listed["letters"][0]["message"], json!({"Ring": {"parts": vec![3; 758]}}));
    ringhold(&node, &["deadletter", "retry", "--all", "--yes"]).ends(1);
    node.kill();
    let node = start(&third);
    assert_eq!(letters(&node)["matching"], 3);
    ringhold(&node, &["deadletter", "retry", "--all", "--yes"]).ends(0);
    assert_eq!(ringhold(&node, &["actor", "ask", "alarm", "2", "Set"]).ends(0).json()["Sum"]["sum"], 3);
}

#[test]
fn mistakes_are_reported_before_the_node_starts() {
    let folder = scratch();
    let run = |args: &[&str]| run(folder.path(), args);
    let check = |more: &str| {
        fs::write(folder.path().join("node.toml"), configure(folder.path(), METERS, more)).unwrap();
        run(&["config", "check", "node.toml"])
    };
    check("fast = [\"meter\"]").ends(0);
    check("fast = [\"metre\"]").ends(2).says("node.toml:3: actors.fast").says("write \"meter\"");
    check("fast = [\"meter\"]\ncommitted = [\"meter\"]").ends(2).says("remove \"meter\" from one of the two");
    check("committed = [\"account\"]").ends(2).says("leave \"account\" out");
    fs::write(folder.path().join("node.toml"), "[actors]\nsource = \"~/meters.rs\"").unwrap();
    run(&["node", "start", "--config", "node.toml"]).ends(2).says("only a shell expands `~`");

    run(&["node", "start", "--actors", "none.rs"]).ends(2).says("cannot read none.rs");
    fs::write(folder.path().join("meters.rs"), METERS.replace("+= amount", "+= amonut")).unwrap();
    let refused = run(&["node", "start", "--actors", "meters.rs", "--json"]).ends(2).says("meters.rs:8:");
    assert_eq!(refused.json()["error"]["code"], "invalid_source");
    assert!(!folder.path().join("ringhold-data").exists());
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_type_does_not_join_and_receives_none_of_its_actors() {
    let folders = [scratch(), scratch()];
    let device =
        |name: &str| format!("[node]\nname = \"{name}\"\nlease = \"20s\"\n[[devices]]\nkind = \"cpu\"\nworkers = 1");
    let first = Node::start_with(folders[0].path(), &configure(folders[0].path(), METERS, &device("a")));
    ringhold(&first, &["cluster", "settings", "rebalance=manual"]).ends(0);
    let folder = folders[1].path();
    let config = RefCell::new(device("b"));
    let start = |options: &[&str]| {
        fs::write(folder.join("node.toml"), &*config.borrow()).unwrap();
        let args =
            ["node", "start", "--json", "--config", "node.toml", "--join", &first.address, "--listen", "127.0.0.1:0"];
        Node::spawn(
            &mut super::command(folder, &[&args, options].concat()),
            folder.join("log"),
            folder.join("ringhold-data"),
        )
    };
    let token = ringhold(&first, &["cluster", "token", "--json"]).ends(0).json();
    fs::write(folder.join("token"), token["token"].as_str().unwrap()).unwrap();
    let refused = start(&["--token", "token", "--no-program"]).err().unwrap();
    assert!(refused.contains("from a source file: `meter`"), "{refused}");

    fs::write(folder.join("meters.rs"), METERS).unwrap();
    start(&["--actors", "meters.rs"]).unwrap().stop();
    config.borrow_mut().push_str("\n[actors]\nprogram = \"off\"");
    let second = start(&[]).unwrap();
    assert!(second.log().contains("other nodes run revision 1"), "{}", second.log());
    assert_eq!(used(&first, 5), 5);
    let devices = ringhold(&first, &["cluster", "devices", "--json"]).ends(0).json();
    let target =
        devices["devices"].as_array().unwrap().iter().find(|device| device["node"] == 2).unwrap()["number"].to_string();
    testkit::until("the move to be refused", || {
        ringhold(&first, &["cluster", "migrate", "0-4095", "--to", &target])
            .stderr
            .contains("lacks the actor type `meter`")
            .then_some(())
    });
    assert_eq!(used(&first, 5), 10);
    let health = ringhold(&first, &["health", "cluster"]);
    assert!((health.stdout + &health.stderr).contains("`meter` is missing on `b`"));
}
