//! Texts and collections without a capacity, through the commands that read, load, copy and convert states.

use std::fs;

use serde_json::{Value, json};

use super::source::ringhold;
use super::{run, scratch};
use crate::testkit::{Node, until};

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
    run(folder.path(), &["check", "growing.rs"]).ends(0).prints("is valid");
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

fn growing_room() -> String {
    room("String", "List<String>", "Dict<String, u32>")
}

#[test]
#[ignore = "slow"]
fn a_ring_kernel_that_cannot_hand_over_refuses_only_the_values_that_outgrow_it() {
    let folder = scratch();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("room.rs"), growing_room()).unwrap();
    let config =
        |device: &str| format!("[actors]\nsource = {:?}\n[[devices]]\nname = \"d\"\n{device}", path("room.rs"));
    let ask = |node: &Node, text: &str| {
        ringhold(node, &["actor", "ask", "room", "a", &json!({"Post": {"by": "ada", "text": text}}).to_string()])
    };
    let (page, alone) = ("x".repeat(2_800), config("kind = \"emulated\"\nworkers = 1\nfallback = \"none\""));
    fs::write(path("posts.csv"), format!("_name,by,text\n{}", format!("a,ada,{page}\n").repeat(100))).unwrap();
    let fill = |node: &Node| ringhold(node, &["actor", "tell", "room", "Post", "--file", &path("posts.csv")]);
    let posts = |node: &Node| list(node, &["--columns", "posts.len"])[0]["posts.len"].as_u64().unwrap();

    let node = Node::start_with(folder.path(), &alone);
    fill(&node);
    ask(&node, &page).says("too large for this GPU");
    ask(&node, &page.repeat(2)).says("too large");
    let kept = posts(&node);
    assert!((80..100).contains(&kept), "{kept}");
    assert_eq!(runs_on(&node, "emulated")["backends"].as_array().unwrap().len(), 1);
    node.kill();

    // A state that has grown on a CPU stays stored until the device can hand it over.
    let node = Node::start_with(folder.path(), &config("kind = \"cpu\""));
    fill(&node).ends(0);
    node.kill();
    fs::write(path("alone.toml"), &alone).unwrap();
    let start = ["node", "start", "--config", "alone.toml", "--data-dir", "data", "--listen", "127.0.0.1:0"];
    assert_ne!(run(folder.path(), &start).says("for a state: give the device a CPU `fallback`").code, 0);
    let node = Node::start_with(folder.path(), &config("kind = \"emulated\"\nworkers = 1"));
    assert_eq!(posts(&node), kept + 100);
    node.kill();

    let fresh = scratch();
    let node =
        Node::start_with(fresh.path(), &config("kind = \"emulated\"\nworkers = 1\n[checkpoints]\nenabled = \"off\""));
    fill(&node);
    ask(&node, &page).says("too large for this GPU");
    runs_on(&node, "emulated");
}

/// Returns the status of the first device, once it runs on this backend and no trial is due.
fn runs_on(node: &Node, backend: &str) -> Value {
    until(backend, || {
        let device = ringhold(node, &["status", "--json"]).json()["devices"][0].clone();
        let gpu = &device["backends"][0];
        let is_settled = backend == "emulated" || gpu["breaker"] == "open" && gpu["retry_ms"].is_null();
        (device["backend"] == backend && device["state"] == "running" && is_settled).then_some(device)
    })
}

#[track_caller]
fn has_outgrown(node: &Node, limit: &str) {
    let why = runs_on(node, "cpu")["backends"][0]["why"].to_string();
    assert!(why.contains("`room ") && why.contains(limit), "{why}");
}

#[test]
#[ignore = "slow"]
fn a_value_that_outgrows_a_ring_kernel_moves_its_device_to_the_cpu() {
    let folder = scratch();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("room.rs"), growing_room()).unwrap();
    let config = format!(
        "[actors]\nsource = {:?}\nfast = [\"room\"]\n[queues]\noverflow = \"reject\"\n\
         [[devices]]\nname = \"gpu\"\nkind = \"emulated\"\nworkers = 2\n[[devices]]\nname = \"cpu\"\nkind = \"cpu\"\nworkers = 1",
        path("room.rs")
    );
    let node = Node::start_with(folder.path(), &config);
    let migrate = |node: &Node, to: &str| _ = ringhold(node, &["cluster", "migrate", "0-4095", "--to", to]).ends(0);
    let posts = |node: &Node, key: &str| {
        ringhold(node, &["actor", "inspect", "room", key, "--json"]).ends(0).json()["state"]["posts"].take()
    };
    let begin_again = |node: &Node| {
        ringhold(node, &["actor", "delete", "room", "--where", "posts.len > 0", "--yes"]).ends(0);
        ringhold(node, &["devices", "retry", "gpu"]).ends(0);
        runs_on(node, "emulated");
    };
    runs_on(&node, "emulated");
    ringhold(&node, &["cluster", "settings", "rebalance=manual"]).ends(0);
    let others: Vec<String> = (1..4_096).step_by(2).map(|shard| shard.to_string()).collect();
    ringhold(&node, &["cluster", "migrate", &others.join(","), "--to", "0"]).ends(0);

    // One room crosses the limit of a state under load, between messages for others.
    let texts: Vec<String> = (0..400).map(|number| format!("{number:0>1000}")).collect();
    let rows = texts.iter().enumerate().map(|(number, text)| format!("big,ada,{text}\nsmall{},bob,hi\n", number % 20));
    let rows: Vec<String> = rows.collect();
    let load = |node: &Node, rows: &[String]| {
        fs::write(path("posts.csv"), format!("_name,by,text\n{}", rows.concat())).unwrap();
        ringhold(node, &["actor", "tell", "room", "Post", "--file", &path("posts.csv")]).ends(0);
    };
    load(&node, &rows[..100]);
    assert_eq!(posts(&node, "big"), json!(texts[..100]));
    assert_eq!(runs_on(&node, "emulated")["backends"][0]["breaker"], "closed");
    load(&node, &rows[100..]);
    let is_whole = |node: &Node| {
        assert!(posts(node, "big") == json!(texts));
        assert_eq!(list(node, &["--where", "posts.len = 20", "--columns", "_name"]).len(), 20);
    };
    is_whole(&node);
    has_outgrown(&node, "262144 bytes for a state");

    // The kernel cannot restore that room: on request, after a restart, or when its shard arrives.
    let host = runs_on(&node, "cpu")["pid"].take();
    ringhold(&node, &["devices", "retry", "gpu"]).ends(0);
    until("another host", || (runs_on(&node, "cpu")["pid"] != host).then_some(()));
    is_whole(&node);
    node.kill();
    let node = Node::start_with(folder.path(), &config);
    has_outgrown(&node, "a state");
    is_whole(&node);
    migrate(&node, "1");
    ringhold(&node, &["devices", "retry", "gpu"]).ends(0);
    runs_on(&node, "emulated");
    migrate(&node, "0");
    has_outgrown(&node, "a state");
    is_whole(&node);

    begin_again(&node);
    post(&node, "a", "ada", "short");
    post(&node, "a", "ada", &texts[..100].concat());
    assert!(posts(&node, "a") == json!(["short", texts[..100].concat()]));
    has_outgrown(&node, "3036 bytes for a message");

    begin_again(&node);
    load(&node, &rows[..5]);
    assert_eq!(
        ringhold(&node, &["actor", "ask", "room", "big", "Read"]).ends(0).json(),
        json!({"Posts": {"posts": texts[..5]}})
    );
    has_outgrown(&node, "3036 bytes for a message");
    assert_eq!(ringhold(&node, &["deadletter", "list", "--json"]).ends(0).json()["matching"], 0);
}
