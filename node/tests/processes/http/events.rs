//! Consumers of events.

use std::fs;

use serde_json::{Value, json};

use super::{CONFIG, Http, bearer, cli, token};
use crate::testkit::Node;

const PLANES: &str = "#[ringhold::actor(key = Text<8>)]
pub mod plane {
    pub struct State {}
    pub enum Message { Departed { delay: u32 } }
    pub enum Reply { Late { minutes: u32 }, Noted }
    pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Departed { delay } = message;
        ctx.emit(Reply::Late { minutes: delay });
        ctx.reply(Reply::Noted);
    }
}
";
const PAGER: &str = "/events/plane/a%2F%22pager%22";

fn receipt(batch: &Value) -> String {
    json!({"receipt": batch["receipt"]}).to_string()
}

#[test]
#[ignore = "slow"]
fn a_consumer_is_followed_at_one_gateway_and_acknowledged_at_another() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("planes.rs");
    fs::write(&source, PLANES).unwrap();
    let node = Node::start_with(folder.path(), &format!("[actors]\nsource = {source:?}\n{CONFIG}"));
    cli(&node, &["cluster", "tenant", "shop", "--yes"]);
    let [http, other] = [(); 2].map(|()| Http::start(&node, &["--login"]));
    let in_url = token(&node, "pager", "use", "shop");
    let user = bearer(&in_url);
    let [viewer, stranger] =
        [("observe", "shop"), ("use", "default")].map(|(role, of)| bearer(&token(&node, of, role, of)));
    let depart = |delay: u32| {
        http.send("POST", "/actors/plane/N1/ask", &user, &json!({"Departed": {"delay": delay}}).to_string()).json(200)
    };
    let backlog = || http.send("GET", "/events", &viewer, "").json(200)[0]["unacknowledged"].take();

    http.send("GET", PAGER, &viewer, "").fails(403, "denied", "open a consumer");
    http.send("GET", "/events/plan/pager", &user, "").fails(404, "unknown_type", "plane");
    http.send("GET", "/events/plane/", &user, "").fails(400, "invalid", "invalid consumer name");
    assert_eq!(http.send("HEAD", PAGER, &user, "").status, 405);
    assert_eq!(http.send("GET", "/events", &user, "").json(200), json!([]));

    let mut first = http.get(&format!("{PAGER}?access_token={in_url}"));
    depart(130);
    let (_, unacknowledged) = first.event("batch");
    let event = &unacknowledged["events"][0];
    assert_eq!((&event["key"], &event["value"]), (&json!("N1"), &json!({"Late": {"minutes": 130}})));
    assert!(event["id"].as_str().unwrap().parse::<i64>().is_ok() && unacknowledged["gap"].is_null());
    assert_eq!(backlog(), 1);

    let mut second = http.send("GET", PAGER, &user, "");
    let (_, batch) = second.event("batch");
    assert_eq!(batch["events"], unacknowledged["events"]);
    let (id, error) = first.event("failed");
    assert_eq!(error["code"], "consumer_fenced");
    let reconnect = format!("{user}Last-Event-ID: {}\r\n", id.unwrap());
    http.send("GET", PAGER, &reconnect, "").fails(409, "conflict", "failed permanently");

    let ack = |caller: &str, body: &str| other.send("POST", "/events/ack", caller, body);
    ack(&user, &receipt(&unacknowledged)).fails(409, "conflict", "fenced");
    ack(&stranger, &receipt(&batch)).fails(409, "conflict", "fenced");
    ack(&viewer, &receipt(&batch)).fails(403, "denied", "acknowledge events");
    ack(&user, r#"{"receipt": "AAAAAAAAAAAA"}"#).fails(400, "invalid", "invalid receipt");
    ack(&user, "[").fails(400, "invalid", "invalid body");
    assert_eq!(backlog(), 1);
    for _ in 0..2 {
        ack(&user, &receipt(&batch)).json(200);
    }
    assert_eq!(backlog(), 0);

    depart(140);
    assert_eq!(second.event("batch").1["events"][0]["value"]["Late"]["minutes"], 140);
    let listed = cli(&node, &["events", "list", "--tenant", "shop"]);
    assert_eq!((&listed["consumers"][0]["name"], backlog()), (&json!("a/\"pager\""), json!(1)));
    http.send("DELETE", PAGER, &stranger, "").fails(409, "conflict", "has no consumer");
    http.send("DELETE", PAGER, &user, "").json(200);
    assert_eq!(second.event("failed").1["code"], "consumer_fenced");
}
