//! Answers that outgrow their limits are refused, and lose nothing.

use serde_json::json;

use super::{CONFIG, Http, cli};
use crate::testkit::Node;

const SOURCE: &str = r#"
#[ringhold::actor]
pub mod page {
    pub struct State { pub text: String, pub reads: u64 }
    pub enum Message { Write { doublings: u32 }, Read }
    pub enum Reply { Text { text: String } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Write { doublings } => {
                state.text = String::from("fifteen letters");
                for _ in 0..doublings { state.text.push_str(state.text); }
            }
            Message::Read => {
                state.reads += 1;
                ctx.reply(Reply::Text { text: state.text });
            }
        }
    }
}"#;

#[test]
#[ignore = "slow"]
fn a_batch_stops_at_its_limit_and_a_huge_row_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    let source = folder.path().join("page.rs");
    std::fs::write(&source, SOURCE).unwrap();
    cli(&node, &["deploy", source.to_str().unwrap()]);
    let http = Http::start(&node, &[]);

    // 547 of these replies exceed 512 MiB.
    http.post("/actors/page/1/tell", json!({"Write": {"doublings": 16}})).json(202);
    let batch = format!("{}\n", json!({"key": 1, "message": "Read"})).repeat(700);
    let answers = http.post("/actors/page/ask?timeout=10m", batch).text(200);
    let lines: Vec<&str> = answers.lines().collect();
    let (replies, unsent) = lines.split_at(lines.partition_point(|line| line.len() > 15 << 16));
    assert!((547..700).contains(&replies.len()) && lines.len() == 700, "{} of {}", replies.len(), lines.len());
    assert!(unsent.iter().all(|line| line.contains("too_large") && line.contains("was not sent")), "{}", unsent[0]);
    assert_eq!(http.get("/tables/page?columns=reads").lines(), [json!({"reads": replies.len()})]);

    http.post("/actors/page/2/tell", json!({"Write": {"doublings": 20}})).json(202);
    http.get("/tables/page?sort=text%20desc").fails(409, "conflict", "exceeds 19 MiB");
    assert_eq!(http.get("/tables/page?sort=text%20desc&columns=reads").lines()[0], json!({"reads": 0}));
}
