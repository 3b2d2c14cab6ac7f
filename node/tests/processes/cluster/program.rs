//! A cluster keeps the source file that its nodes run, so that they start, join, restore and recover without it.

use std::fs;

use serde_json::json;

use super::*;

/// It differs from the sample of the same name in its layout, and in doubling each amount.
pub(super) const FIRST: &str = "// Größe\r
#[ringhold::actor]
pub mod counter {
    pub struct State { pub count: u32 }
    pub enum Message { Add { amount: u32 } }
    pub enum Reply { Count { count: u64 } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Add { amount } = message;
        state.count += 2 * amount;
        ctx.reply(Reply::Count { count: state.count as u64 });
    }
}";

/// Returns a second version, with a wider count, that triples each amount.
pub(super) fn second() -> String {
    let former = "pub mod v1 { pub struct State { pub count: u32 } }\n    pub struct State { pub count: u64 }";
    let text = FIRST.replace("actor]", "actor(version = 2)]").replace("pub struct State { pub count: u32 }", former);
    text.replace("2 * amount", "3 * amount as u64")
}

impl Place {
    /// Starts a node with a source file, and then deletes the file.
    pub(super) fn start_from(&self, name: &str, text: &str, more: &[&str]) -> Node {
        let file = self.folder("counter.rs");
        fs::write(&file, text).unwrap();
        let node = self.start(name, &[&["--actors", file.to_str().unwrap()], more].concat());
        fs::remove_file(file).unwrap();
        node
    }

    /// Writes a file to deploy, and returns its path.
    pub(super) fn source(&self, text: &str) -> String {
        let file = self.folder("deployed.rs");
        fs::write(&file, text).unwrap();
        file.to_str().unwrap().into()
    }

    /// Runs a command on the data directory of a node that need not be running.
    fn offline(&self, name: &str, args: &[&str]) -> (i32, String, String) {
        testkit::run(ringhold().args(args).args(["--data-dir", name]).current_dir(self.folder.path()))
    }

    #[track_caller]
    pub(super) fn output(&self, name: &str, args: &[&str]) -> String {
        let (code, stdout, stderr) = self.offline(name, args);
        assert_eq!(code, 0, "{args:?}: {stdout}{stderr}");
        stdout
    }
}

pub(super) fn add_one(node: &Node) -> Value {
    node.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 1}}"#])["Count"]["count"].clone()
}

/// Returns the author and the nodes of each revision.
fn revisions(node: &Node) -> Value {
    let program = node.json(&["program"]);
    program["revisions"].as_array().unwrap().iter().map(|of| json!([of["author"], of["nodes"]])).collect()
}

#[test]
#[ignore = "slow"]
fn nodes_join_restart_and_recover_without_the_file() {
    let place = Place::new();
    let a = place.start_from("a", FIRST, &[]);
    let b = place.join("b", &a);
    let c = place.join("c", &a);
    a.until("all replicas in sync", |status| three_voters(status) && in_sync(status).len() == 3);
    assert_eq!(revisions(&c), json!([["node a", ["a", "b", "c"]]]));
    assert_eq!(add_one(&b), 2);

    // A crash in the middle of an upgrade changes no node's revision.
    c.stop();
    let c = place.start_from("c", &second(), &[]);
    c.kill();
    let c = place.start("c", &[]);
    b.kill();
    let b = place.start("b", &[]);
    assert_eq!(revisions(&a), json!([["node a", ["a", "b"]], ["node c", ["c"]]]));
    assert_eq!(b.run(&["program", "source"]).1, second());
    assert_eq!(b.run(&["program", "source", "1"]).1, FIRST);

    // A node that has lost its Raft log still knows its revision.
    a.until("all replicas in sync", |status| in_sync(status).len() == 3);
    b.stop();
    fs::remove_dir_all(place.folder("b").join("control")).unwrap();
    place.output("b", &["node", "rejoin", "--yes"]);
    let b = place.start("b", &[]);
    assert_eq!(revisions(&b), json!([["node a", ["a", "b"]], ["node c", ["c"]]]));
    a.until("all replicas in sync", |status| three_voters(status) && in_sync(status).len() == 3);
    assert_eq!(add_one(&b), 4);

    // The survivor ran the first revision, and continues with the one that can read every replica.
    for node in [c, a, b] {
        node.kill();
    }
    place.output("b", &["cluster", "recover", "--yes", "--config", "b.toml"]);
    let b = place.start("b", &[]);
    assert_eq!(revisions(&b), json!([["node a", []], ["node c", ["b"]]]));
    assert_eq!(add_one(&b), 7);
}

#[test]
#[ignore = "slow"]
fn a_backup_is_restored_without_the_file_or_with_a_later_one() {
    let place = Place::new();
    let a = place.start_from("a", FIRST, &[]);
    assert_eq!(add_one(&a), 2);
    let backup = place.folder("backup");
    a.json(&["cluster", "backup", backup.to_str().unwrap()]);
    a.stop();
    assert_eq!(place.output("none", &["program", "source", "--backup", "backup"]), FIRST);
    assert!(place.output("a", &["program", "--local"]).contains("node a  counter.rs  counter v1  a"));
    assert!(place.output("a", &["storage", "show", "cpu0", "counter", "7"]).contains("count"));
    assert_eq!(place.offline("none", &["program", "--local"]).0, 1);

    place.output("same", &["cluster", "restore", "backup"]);
    assert_eq!(place.output("same", &["program", "source", "--local"]), FIRST);
    let same = place.start("same", &[]);
    assert_eq!((revisions(&same), add_one(&same)), (json!([["node a", ["same"]]]), json!(4)));
    same.stop();

    fs::write(place.folder("later.rs"), second()).unwrap();
    place.output("later", &["cluster", "restore", "backup", "--actors", "later.rs"]);
    fs::remove_file(place.folder("later.rs")).unwrap();
    let later = place.start("later", &[]);
    assert_eq!(
        (revisions(&later), add_one(&later)),
        (json!([["node a", []], ["cluster restore", ["later"]]]), json!(5))
    );
    later.json(&["node", "upgrade-check", "--config", place.folder("later.toml").to_str().unwrap()]);
    // The backup describes its own layout of the type.
    later.json(&["cluster", "restore", backup.to_str().unwrap(), "--type", "counter", "--yes"]);
    assert_eq!(add_one(&later), 5);

    let viewer = place.folder("viewer");
    later.json(&["cluster", "certificate", "--role", "observe", "--out", viewer.to_str().unwrap()]);
    later.json(&["program", "--tls", viewer.to_str().unwrap()]);
    assert!(later.fails(&["program", "source", "--tls", viewer.to_str().unwrap()]).contains("`operate`"));
    assert!(later.fails(&["program", "source", "9"]).contains("no revision 9. Name one of these: 1, 2"));
}

#[test]
#[ignore = "slow"]
fn a_configuration_is_checked_against_the_program_that_the_node_finds() {
    let place = Place::new();
    let configure = |name: &str, fast: &str| {
        let text = fs::read_to_string(place.config(name, "")).unwrap();
        let text = text.replace("committed = [\"counter\"]", &format!("fast = [\"{fast}\"]"));
        fs::write(place.folder(&format!("{name}.toml")), text).unwrap();
    };
    configure("a", "tally");
    let a = place.start_from("a", &FIRST.replace("counter", "tally"), &[]);
    place.output("a", &["config", "check", "a.toml"]);

    configure("b", "taly");
    let token = place.token("b", &a);
    let refused = place.refused("b", &["--join", &a.address, "--token", token.to_str().unwrap()]);
    assert!(refused.contains("write \"tally\""), "{refused}");
    configure("b", "tally");
    let b = place.start("b", &["--join", &a.address, "--token", token.to_str().unwrap()]);
    assert_eq!(revisions(&b), json!([["node a", ["a", "b"]]]));
}
