//! `ringhold deploy` between real processes. The simulator tests the messages in flight, and failures during the switch.

use std::fs;

use serde_json::json;

use super::program::{FIRST, add_one, second};
use super::*;

const GAUGE: &str = "
#[ringhold::actor]
pub mod gauge {
    pub struct State { pub level: u32 }
    pub enum Message { Raise }
    pub enum Reply { Level { level: u32 } }
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.level += 1;
        ctx.reply(Reply::Level { level: state.level });
    }
}";

fn times(factor: u32) -> String {
    FIRST.replace("2 * amount", &format!("{factor} * amount"))
}

/// Returns the revision, whether it is new, and the state of each node.
fn outcome(deployed: &Value) -> Value {
    let states: Value = deployed["nodes"].as_array().unwrap().iter().map(|node| node["state"].clone()).collect();
    json!([deployed["revision"], deployed["changed"], states])
}

#[test]
#[ignore = "slow"]
fn a_cluster_switches_with_a_node_down_and_rolls_back_once() {
    let place = Place::new();
    let a = place.start_from("a", FIRST, &[]);
    let b = place.join("b", &a);
    let c = place.join("c", &a);
    a.until("all replicas in sync", |status| three_voters(status) && in_sync(status).len() == 3);
    assert_eq!(add_one(&a), 2);

    c.stop();
    // A new type gets its grade before the deploy.
    let make_fast = |name: &str| {
        let file = place.config(name, "");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("[actors]", "[actors]\nfast = [\"gauge\"]"))
            .unwrap();
    };
    make_fast("a");
    let refused = b.fails(&["deploy", &place.source(&(times(10) + GAUGE))]);
    assert!(refused.contains("`gauge` would have different grades"), "{refused}");
    for name in ["b", "c", "d"] {
        make_fast(name);
    }
    let deployed = b.json(&["deploy", &place.source(&(times(10) + GAUGE))]);
    assert_eq!(outcome(&deployed), json!([2, true, ["running", "running", "down"]]));
    assert_eq!(add_one(&a), 12);
    assert_eq!(a.json(&["actor", "ask", "gauge", "1", "Raise"])["Level"]["level"], 1);

    // A node that has missed the deploy, and a new one, still name an old and a missing file.
    let c = place.start_from("c", FIRST, &[]);
    let token = place.token("d", &a);
    let d = place.start("d", &["--actors", "missing.rs", "--join", &a.address, "--token", token.to_str().unwrap()]);
    assert_eq!(d.json(&["actor", "types", "gauge"])["name"], "gauge");
    c.kill();
    let c = place.start("c", &["--actors", "missing.rs"]);
    assert!(c.log().contains("ignores `--actors`"), "{}", c.log());

    for name in ["a", "b", "c", "d"] {
        place.config(name, "");
    }
    let refused = a.fails(&["deploy", "--rollback"]);
    assert!(refused.contains("nothing was deployed") && refused.contains("`gauge`"), "{refused}");
    a.json(&["actor", "delete", "gauge", "1", "--yes"]);
    let all = ["running"; 4];
    assert_eq!(outcome(&c.json(&["deploy", "--rollback"])), json!([3, true, all]));
    assert_eq!(outcome(&a.json(&["deploy", "--rollback"])), json!([3, false, all]));
    assert_eq!(add_one(&d), 14);
    assert_eq!(outcome(&a.json(&["deploy", "--rollback", "2"])), json!([4, true, all]));
    assert_eq!(add_one(&b), 24);
}

#[test]
#[ignore = "slow"]
fn a_deploy_is_checked_audited_and_kept_by_a_backup() {
    let place = Place::new();
    let a = place.start_from("a", FIRST, &[]);
    assert_eq!(add_one(&a), 2);
    for (text, why) in [
        ("fn main( {}".into(), "1 problem"),
        (FIRST.replace("pub count", "pub sum").replace("state.count", "state.sum"), "removes `count` (u32)"),
        (FIRST.replace("counter", "tally"), "actors.committed"),
    ] {
        let refused = a.fails(&["deploy", &place.source(&text)]);
        assert!(refused.contains(why), "{refused}");
    }
    assert!(a.fails(&["deploy", "--rollback"]).contains("no deploy has replaced"));
    let user = place.folder("user");
    a.json(&["cluster", "certificate", "--role", "use", "--out", user.to_str().unwrap()]);
    assert!(a.fails(&["deploy", &place.source(&second()), "--tls", user.to_str().unwrap()]).contains("`operate`"));
    assert_eq!(a.json(&["program"])["current"], 1);

    // The largest file, with a declared former version.
    let mut largest = second() + "\n//";
    largest.push_str(&"x".repeat((256 << 10) - largest.len()));
    let deployed = a.json(&["deploy", &place.source(&largest)]);
    assert_eq!(add_one(&a), 5);
    let line = audited(&a, |lines| lines.iter().find(|line| line["revision"] == 2).cloned());
    assert_eq!(line["what"]["Deploy"]["sha256"], deployed["sha256"]);
    assert_eq!(a.json(&["program"])["revisions"][1]["author"], line["subject"]);

    a.json(&["cluster", "backup", place.folder("backup").to_str().unwrap()]);
    a.stop();
    fs::write(place.folder("old.toml"), "actors.source = \"missing.rs\"").unwrap();
    place.output("b", &["cluster", "restore", "backup", "--config", "old.toml"]);
    let b = place.start_from("b", FIRST, &[]);
    assert_eq!(add_one(&b), 8, "the deployed revision overrides the file");

    b.json(&["cluster", "settings", "deploy=off"]);
    assert!(b.fails(&["deploy", &place.source(&second())]).contains("deploying is turned off"));
    b.stop();
    let b = place.start_from("b", &second().replace("3 * amount", "100 * amount"), &[]);
    assert_eq!(add_one(&b), 108);
}
