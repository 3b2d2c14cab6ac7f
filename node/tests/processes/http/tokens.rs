//! Tokens while a node is down, tokens that become invalid while they are in use, and more tokens than a gateway holds.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringhold::client::admin::{Grant, Permission, TokenRequest};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::Authority;
use serde_json::{Value, json};

use super::{CONFIG, Http, bearer, cli, command, join, token};
use crate::testkit::net::free_address;
use crate::testkit::{self, Node};

/// Messages become durable only on request.
const RARE_CHECKPOINTS: &str =
    "[actors]\nfast = [\"account\"]\n[[devices]]\nkind = \"cpu\"\nworkers = 1\n[checkpoints]\ninterval = \"60m\"\n";
const DEPOSIT: &str = r#"{"Deposit": {"cents": 5}}"#;

/// Returns the header line for a token that the authority in this directory has signed.
fn signed_by(authority: &Path, name: &str, role: Permission) -> String {
    let request = TokenRequest::new(Grant::new(role), name, Duration::from_secs(86_400)).unwrap();
    bearer(&request.sign_with(authority).unwrap().to_string())
}

impl Http {
    fn metric(&self, name: &str) -> u64 {
        let (all, start) = (self.get("/metrics").text(200), format!("ringhold_http_{name} "));
        all.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
    }

    fn tell_with(&self, token: &str, key: &str) {
        self.until_with("/actors/account", token, 200);
        self.send("POST", &format!("/actors/account/{key}/tell"), token, DEPOSIT).json(202);
    }
}

#[test]
#[ignore = "slow"]
fn tokens_work_and_are_revoked_by_name_without_the_node_that_issued_them() {
    let (folder, settings) = (tempfile::tempdir().unwrap(), format!("lease = \"3s\"\n{CONFIG}"));
    let a = Node::start_at(folder.path(), &format!("[node]\n{settings}"), &free_address().to_string());
    // The gateway has only this address, and connects before the other nodes exist.
    let http = Http::start(&a, &["--login"]);
    let [busy, quiet, leaked] = ["busy", "quiet", "leaked"].map(|name| bearer(&token(&a, name, "use", "default")));
    let [b, _c] = ["b", "c"].map(|name| join(folder.path(), name, &settings, &a));
    let try_at_b = |args: &[&str]| {
        let (code, stdout, _) = testkit::run(&mut command(&b.address, &b.folder, args));
        serde_json::from_str::<Value>(&stdout).ok().filter(|_| code == 0)
    };
    testkit::until("three voters with all replicas", || {
        let status = try_at_b(&["cluster", "status"])?;
        let votes = |node: &Value| node["role"] == "leader" || node["role"] == "voter";
        let is_replicated = |device: &Value| device["in_sync"].as_array().is_some_and(|nodes| nodes.len() == 3);
        (status["nodes"].as_array()?.iter().all(votes) && is_replicated(&status["devices"][0])).then_some(())
    });
    testkit::until("the gateway to learn of the nodes", || (http.metric("nodes") == 3).then_some(()));
    let listed = cli(&b, &["http", "token", "list"])["tokens"].take();
    assert_eq!(listed.as_array().unwrap().len(), 3, "{listed}");
    http.tell_with(&busy, "alice");
    a.kill();

    for token in [&quiet, &leaked, &busy] {
        assert_eq!(http.until_with("/actors/account/alice", token, 200).json(200)["key"], "alice");
    }
    testkit::until("the same list", || {
        let now = try_at_b(&["http", "token", "list"])?["tokens"].take();
        listed.as_array()?.iter().all(|token| now.as_array().unwrap().contains(token)).then_some(())
    });
    let mut feed = http.until_with("/changes/account", &leaked, 200);
    cli(&b, &["http", "token", "revoke", "leaked", "--yes"]);
    assert!(feed.rest().unwrap().contains("\"kind\":\"unauthorized\""));
    http.until_with("/actors", &leaked, 401).fails(401, "unauthorized", "revoked");
    http.until_with("/actors/account/alice", &busy, 200);
}

#[test]
#[ignore = "slow"]
fn a_token_ends_with_its_authority_and_its_tells_are_made_durable_or_reported() {
    let (folder, address) = (tempfile::tempdir().unwrap(), free_address().to_string());
    let node = Node::start_at(folder.path(), RARE_CHECKPOINTS, &address);
    let (of_node, of_gateway) = (node.folder.join("tls"), folder.path().join("gateway"));
    cli(&node, &["cluster", "certificate", "--role", "observe", "--out", of_gateway.to_str().unwrap()]);
    let names = ["reader", "saved", "lost"];
    let [reader, saved, lost] = names.map(|name| {
        Authority::open_or_create(&folder.path().join(name), &RealNetwork).unwrap();
        signed_by(&folder.path().join(name), name, Permission::Use)
    });
    let own = fs::read_to_string(of_node.join("ca.pem")).unwrap();
    let trust = |directory: &Path, names: &[&str]| {
        let others = names.iter().map(|name| fs::read_to_string(folder.path().join(name).join("ca.pem")).unwrap());
        fs::write(directory.join("new.pem"), own.clone() + &others.collect::<String>()).unwrap();
        fs::rename(directory.join("new.pem"), directory.join("ca.pem")).unwrap();
    };
    trust(&of_node, &names);
    trust(&of_gateway, &names);
    let http = Http::start(&node, &["--login", "--tls", of_gateway.to_str().unwrap()]);
    let until_forgotten = || testkit::until("no token in use", || (http.metric("tokens") == 0).then_some(()));

    // The node keeps the open connection, but would refuse a new one.
    let mut feed = http.until_with("/changes/account", &reader, 200);
    trust(&of_node, &["saved", "lost"]);
    let (id, error) = feed.event("failed");
    assert_eq!((id, &error["status"]), (None, &json!(401)));
    http.send("GET", "/actors", &reader, "").fails(401, "unauthorized", "does not accept the token");

    http.tell_with(&saved, "saved");
    trust(&of_gateway, &["lost"]);
    http.until_with("/actors", &saved, 401).fails(401, "unauthorized", "another cluster");
    until_forgotten();
    assert_eq!(http.metric("abandoned_tells_total"), 0);

    http.tell_with(&lost, "lost");
    http.tell_with(&format!("{lost}Idempotency-Key: a\r\n"), "lost");
    node.kill();
    trust(&of_gateway, &[]);
    until_forgotten();
    assert_eq!(http.metric("abandoned_tells_total"), 2);
    let log = http.0.log();
    assert!(log.lines().any(|line| line.contains("may be lost") && line.contains("lost (token)")), "{log}");

    let node = Node::start_at(folder.path(), RARE_CHECKPOINTS, &address);
    assert_eq!(cli(&node, &["actor", "ask", "account", "saved", "Read"])["Balance"]["cents"], 5);
}

#[test]
#[ignore = "slow"]
fn idle_tokens_make_room_and_lose_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), RARE_CHECKPOINTS);
    let http = Http::start(&node, &["--login"]);
    let new_token = || signed_by(&node.folder.join("tls"), "page", Permission::Use);
    let mut feed = http.until_with("/changes/account", &new_token(), 200);
    // Until the table is full, each of these tokens retains a tell.
    let tell_with_new_tokens = |count| {
        for _ in 0..count {
            http.tell_with(&new_token(), "alice");
        }
    };
    // Every token polls its node, so a single sender would wait behind all earlier tokens at each round trip.
    std::thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| tell_with_new_tokens(25));
        }
    });
    // The table fills up with these.
    tell_with_new_tokens(20);
    assert_eq!((http.metric("tokens"), http.metric("abandoned_tells_total")), (512, 0));
    assert_eq!(feed.event("rows").1[0]["_name"], "alice", "a token with an open stream is not idle");
    assert_eq!(cli(&node, &["actor", "ask", "account", "alice", "Read"])["Balance"]["cents"], 520 * 5);
}
