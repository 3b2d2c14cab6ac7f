//! Texts and collections without a capacity, through the commands that read, load, copy and convert states.

use std::fs;

use serde_json::{Value, json};

use super::source::ringhold;
use super::{run, scratch};
use crate::testkit::Node;

/// Returns a room whose texts and collections have these types.
fn room(text: &str, list: &str, dict: &str) -> String {
    format!(
        "#[ringhold::actor(key = Text<12>)]
        pub mod room {{
            pub struct State {{ pub topic: {text}, pub posts: {list}, pub counts: {dict} }}
            pub enum Message {{ Post {{ by: {text}, text: {text} }}, Later {{ text: {text} }}, Read }}
            pub enum Reply {{ Posts {{ posts: {list} }} }}
            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {{
                match message {{
                    Message::Post {{ by, text }} => {{
                        state.topic = text;
                        state.posts.push(text);
                        let _ = state.counts.insert(by, state.counts.get(&by).map_or(1, |count| count + 1));
                    }}
                    Message::Later {{ text }} => ctx.send_after(3_600_000_000, ctx.id(), Message::Post {{ by: text, text }}),
                    Message::Read => ctx.reply(Reply::Posts {{ posts: state.posts }}),
                }}
            }}
        }}"
    )
}

fn post(node: &Node, room: &str, by: &str, text: &str) {
    let message = json!({"Post": {"by": by, "text": text}}).to_string();
    ringhold(node, &["actor", "tell", "room", room, &message]).ends(0);
}

fn list(node: &Node, options: &[&str]) -> Vec<Value> {
    let listed = ringhold(node, &[&["actor", "list", "room", "--format", "jsonl"], options].concat()).ends(0);
    listed.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn states_outgrow_their_former_capacities_and_survive_every_copy() {
    let folder = scratch();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("fixed.rs"), room("Text<8>", "Ring<Text<8>, 2>", "Map<Text<8>, u32, 2>")).unwrap();
    fs::write(path("growing.rs"), room("String", "List<String>", "Dict<String, u32>")).unwrap();
    run(folder.path(), &["check", "growing.rs"]).ends(0).prints("needs CPU devices");
    let node = Node::start_with(folder.path(), "");
    ringhold(&node, &["deploy", &path("fixed.rs")]).ends(0);
    post(&node, "a", "ada", "first");
    ringhold(&node, &["actor", "tell", "room", "a", r#"{"Later": {"text": "soon"}}"#]).ends(0);
    ringhold(&node, &["deploy", &path("growing.rs")]).ends(0);

    // These differ only after 70,000 bytes.
    let [low, high] = ["1", "2"].map(|end| "é".repeat(35_000) + end);
    post(&node, "a", "bob", "second");
    post(&node, "a", "a long name", &high);
    fs::write(path("posts.csv"), format!("_name,by,text\nb,bob,{low}\nc,,\"x,y\"\nc,bob,\n")).unwrap();
    ringhold(&node, &["actor", "tell", "room", "Post", "--file", &path("posts.csv")]).ends(0);
    node.kill();
    let node = Node::start_with(folder.path(), "");

    let posts = json!(["first", "second", high]);
    assert_eq!(
        ringhold(&node, &["actor", "ask", "room", "a", "Read"]).ends(0).json(),
        json!({"Posts": {"posts": posts}})
    );
    let state = json!({"topic": high, "posts": posts, "counts": {"ada": 1, "bob": 1, "a long name": 1}});
    assert_eq!(ringhold(&node, &["actor", "inspect", "room", "a", "--json"]).ends(0).json()["state"], state);
    let names = |options: &[&str]| -> String {
        let rows = list(&node, &[options, &["--columns", "_name"]].concat());
        rows.iter().map(|row| row["_name"].as_str().unwrap()).collect()
    };
    assert_eq!([names(&["--sort", "topic"]), names(&["--sort", "topic desc, posts[1]"])], ["cba", "abc"]);
    assert_eq!(names(&["--where", "counts['a long name'] = 1 or posts[-2] = 'x,y'", "--sort", "_name"]), "ac");
    let columns = list(
        &node,
        &["--where", "topic = '' and topic.len = 0", "--columns", "posts, posts.len, posts[0], posts[2], counts"],
    );
    let expected =
        json!({"posts": ["x,y", ""], "posts.len": 2, "posts[0]": "x,y", "posts[2]": null, "counts": {"": 1, "bob": 1}});
    assert_eq!(columns, [expected]);

    let all = list(&node, &["--sort", "_name"]);
    fs::write(path("rooms.csv"), ringhold(&node, &["actor", "list", "room", "--format", "csv"]).ends(0).stdout)
        .unwrap();
    ringhold(&node, &["actor", "export", "--out", &path("export")]).ends(0);
    ringhold(&node, &["cluster", "backup", &path("backup")]).ends(0);
    for restore in [
        &["actor", "import", &path("export")][..],
        &["actor", "import", &path("rooms.csv"), "--type", "room"],
        &["cluster", "restore", &path("backup"), "--type", "room"],
    ] {
        ringhold(&node, &["actor", "delete", "room", "--where", "posts.len > 0", "--yes"]).ends(0);
        assert!(list(&node, &[]).is_empty());
        ringhold(&node, &[restore, &["--yes"]].concat()).ends(0);
        assert!(list(&node, &["--sort", "_name"]) == all, "{restore:?}");
    }
    ringhold(&node, &["deploy", &path("fixed.rs")]).ends(1).says("cannot convert 2 actors");
    assert!(list(&node, &["--sort", "_name"]) == all);
}

#[test]
fn a_node_with_a_ring_kernel_refuses_them() {
    let folder = scratch();
    fs::write(folder.path().join("room.rs"), room("String", "List<String>", "Dict<String, u32>")).unwrap();
    fs::write(folder.path().join("node.toml"), "[actors]\nsource = \"room.rs\"\n[[devices]]\nkind = \"emulated\"")
        .unwrap();
    let started = run(folder.path(), &["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"]);
    assert_ne!(started.says("`room` uses a `String`").says("only CPU devices").code, 0);
}
