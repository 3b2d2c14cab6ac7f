//! Single and batched messages, and the errors for invalid ones.

use std::path::Path;

use serde_json::{Value, json};

use super::{Http, command};
use crate::testkit::{self, Node};

pub fn messages(http: &Http, node: &Node) {
    assert_eq!(http.get("/").json(200)["openapi"], "/openapi.json");
    assert_eq!(http.deposit("alice", 500), 500);
    let told = http.post("/actors/account/%61lice/tell", json!({"Withdraw": {"cents": 200}})).json(202);
    assert_eq!(told, json!({"sent": {"type": "account", "key": "alice"}}));
    let traced = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\n";
    let read = http.send("POST", "/actors/account/alice/ask?timeout=2m", traced, "Read").json(200);
    assert_eq!(read, json!({"Balance": {"cents": 300}}));

    let cli = |args: &[&str]| -> Value {
        serde_json::from_str(&testkit::run(&mut command(&node.address, &node.folder, args)).1).unwrap()
    };
    assert_eq!(http.get("/actors/account/alice").json(200), cli(&["actor", "inspect", "account", "alice"]));
    assert_eq!(http.get("/actors/rod").json(200), cli(&["actor", "types", "rod"]));
    assert_eq!(http.post("/actors/account/-/ask?key=alice", "Read").json(200), read);
    assert_eq!(http.get("/actors/account/-?key=alice").json(200)["state"]["balance"], 300);
    http.get("/actors/account/bob?key=alice").fails(400, "invalid", "write `-`");
    for (in_url, typed) in [
        ("ask", "ask"),
        ("group:3%2F17", "group:3/17"),
        ("hash:a%20long+name", "hash:a long+name"),
        ("zo%C3%AB", "zoë"),
    ] {
        assert_eq!(http.deposit(in_url, 7), 7);
        assert_eq!(
            http.get(&format!("/actors/account/{in_url}")).json(200),
            cli(&["actor", "inspect", "account", typed])
        );
    }
}

pub fn batches(http: &Http) {
    let add =
        |amount: u64| format!("{}\r\n", json!({"key": 1_000_000 + amount % 3, "message": {"Add": {"amount": amount}}}));
    let lines: String = (0..9_000).map(add).collect();
    assert_eq!(http.post("/actors/counter/tell", &lines).json(202)["sent"]["count"], 9_000);
    let wrong = format!("{lines}\n{}", json!({"key": 1, "message": {"Add": {"amout": 1}}}));
    assert_eq!(http.post("/actors/counter/tell", wrong).fails(400, "invalid", "did you mean `amount`")["line"], 9_002);

    let mut counts = [0, 1, 2].map(|first| (first..9_000).step_by(3).sum::<u64>());
    let answers = http.post("/actors/counter/ask", &lines).lines();
    assert_eq!(answers.len(), 9_000);
    for (amount, answer) in answers.iter().enumerate() {
        counts[amount % 3] += amount as u64;
        assert_eq!(*answer, json!({"key": 1_000_000 + amount % 3, "reply": {"Count": {"count": counts[amount % 3]}}}));
    }

    let warm = |cell| json!({"key": "bar", "message": {"Warm": {"cell": cell, "millidegrees": 1}}});
    let answers = http.post("/actors/rod/ask", format!("{}\n{}", warm(5_000), warm(5))).lines();
    assert_eq!((&answers[0]["error"]["status"], &answers[1]["reply"]["Rod"]["total"]), (&json!(422), &json!(1)));
    assert!(http.post("/actors/rod/ask", "").lines().is_empty());
}

/// Also tests the same calls of the command line.
pub fn every(http: &Http, node: &Node) {
    let cli = |args: &[&str]| testkit::run(&mut command(&node.address, &node.folder, &[&["actor"], args].concat()));
    let add = r#"{"Add": {"amount": 1}}"#;
    let count = || http.post("/actors/counter/every/ask", "Read").json(200)["Count"]["count"].clone();
    assert_eq!(count(), 0);
    assert_eq!(http.post("/actors/counter/tell-every", add).json(202), json!({"sent": {"type": "counter"}}));
    let stepped = http.post("/actors/counter/step-every?ticks=3", add).json(200);
    assert_eq!(stepped, json!({"stepped": {"type": "counter", "ticks": 3}}));
    assert_eq!(cli(&["tell-every", "counter", add]).0, 0);
    assert_eq!(
        serde_json::from_str::<Value>(&cli(&["step-every", "counter", add, "--ticks", "3"]).1).unwrap(),
        stepped
    );

    http.post("/actors/counter/step-every?ticks=-1", add).fails(400, "invalid", "ticks");
    http.post("/actors/counter/tell-every", "Reed").fails(400, "invalid", "did you mean `Read`");
    assert_eq!(cli(&["tell-every", "countr", add]).0, 2);
    assert_eq!(count(), 8);

    let warm = r#"{"Warm": {"cell": 5000, "millidegrees": 1}}"#;
    assert_eq!(http.post("/actors/rod/step-every?ticks=2", warm).fails(422, "fault", "`rod` bar")["ticks_done"], 0);
    assert_eq!(cli(&["step-every", "rod", warm]).0, 5);
}

/// Also tests the flag of the command line.
pub fn idempotency(http: &Http, node: &Node) {
    let post = |path: &str, key: &str, body: &str| {
        http.send("POST", &format!("/actors/counter/{path}"), &format!("Idempotency-Key: {key}\r\n"), body)
    };
    let cli = |args: &[&str]| testkit::run(&mut command(&node.address, &node.folder, &[&["actor"], args].concat()));
    let (add, count) = (r#"{"Add": {"amount": 1}}"#, |count: u64| json!({"Count": {"count": count}}));
    let batch = json!(vec![json!({"key": "once", "message": {"Add": {"amount": 1}}}); 300]).to_string();
    for quote in ["", "\""] {
        assert_eq!(post("once/ask", &format!("{quote}a{quote}"), add).json(200), count(1));
        assert_eq!(post("once/tell", "b", add).json(202)["sent"]["key"], "once");
        assert_eq!(post("tell", "a", &batch).json(202)["sent"]["count"], 300);
        let replies = post("ask", "c", &batch).json(200);
        assert_eq!([&replies[0]["reply"], &replies[299]["reply"]], [&count(303), &count(602)]);
    }
    let (code, stdout, _) = cli(&["ask", "counter", "once", add, "--idempotency-key", "a"]);
    assert_eq!((code, serde_json::from_str::<Value>(&stdout).unwrap()), (0, count(1)));
    assert_eq!(cli(&["tell", "counter", "once", add, "--idempotency-key", "b"]).0, 0);

    assert_eq!(
        post("once/ask", "a", "Read").fails(422, "key_reused", "another message")["code"],
        "idempotency_key_reused"
    );
    assert_eq!(post("tell", "c", &batch).fails(422, "key_reused", "another message")["index"], 0);
    let rows = |keys: &[&str]| {
        let row = |key| json!({"key": key, "message": {"Add": {"amount": 1}}});
        keys.iter().map(row).collect::<Value>().to_string()
    };
    for (path, status) in [("tell", 202), ("ask", 200)] {
        let first = post(path, path, &rows(&["once1", "once2"])).json(status);
        let respelt =
            r#"{"message":{"Add":{"amount":"1"}},"key":"name:once1"} {"key":"once2","message":{"Add":{"amount":1}}}"#;
        assert_eq!(post(path, path, respelt).status, status);
        for other in [&["once2", "once1"][..], &["once2"], &["once1", "once2", "once1"], &[]] {
            post(path, path, &rows(other)).fails(422, "key_reused", "same rows in the same order");
        }
        assert_eq!(post(path, path, &rows(&["once1", "once2"])).json(status), first);
    }
    http.send("DELETE", "/actors/counter/once1", "Idempotency-Key: e\r\n", "").fails(
        400,
        "invalid",
        "remove the header",
    );
    for key in ["once1", "once2"] {
        assert_eq!(http.post(&format!("/actors/counter/{key}/ask"), "Read").json(200), count(2));
    }
    post("once/tell", &"k".repeat(256), add).fails(400, "invalid", "256 bytes");
    post("tell-every", "d", add).fails(400, "invalid", "remove the header");
    assert_eq!(cli(&["tell", "counter", "once", add, "--idempotency-key", "a"]).0, 5);
    assert_eq!(cli(&["ask", "counter", "once", add, "--idempotency-key", ""]).0, 2);
    assert_eq!(http.post("/actors/counter/once/ask", "Read").json(200), count(602));
}

pub fn batch_forms(http: &Http) {
    let add = |amount: u64| json!({"key": "forms", "message": {"Add": {"amount": amount}}});
    let count = |count: u64| json!({"key": "forms", "reply": {"Count": {"count": count}}});
    assert_eq!(http.post("/actors/counter/ask", json!([add(1), add(2)])).json(200), json!([count(1), count(3)]));
    assert_eq!(http.post("/actors/counter/ask", " []").json(200), json!([]));
    // `curl -d @FILE` removes line breaks, and `jq` adds some.
    assert_eq!(http.post("/actors/counter/ask", format!("{}{:#}", add(1), add(1))).lines(), [count(4), count(5)]);

    let error = http.post("/actors/counter/tell", json!([add(1), 7])).fails(400, "invalid", "message 2: expected");
    assert_eq!((&error["index"], &error["line"]), (&json!(1), &Value::Null));
    let cut = format!("{}\n\n{{\"key\": 1,\n{}", add(1), add(1));
    assert_eq!(http.post("/actors/counter/tell", cut).fails(400, "invalid", "not valid JSON")["line"], 3);
    assert_eq!(http.post("/actors/counter/ask", add(0)).lines(), [count(5)], "nothing was sent");

    let keys = [json!(31_024), json!("hash:ada@example.com"), json!("number:65")];
    let large = (u64::MAX - 100).to_string();
    let lines = keys.each_ref().map(|key| json!({"key": key, "message": {"Add": {"amount": large}}}));
    let answers = keys.map(|key| json!({"key": key, "reply": {"Count": {"count": large}}}));
    assert_eq!(http.post("/actors/counter/ask?integers=string", json!(lines)).json(200), json!(answers));
    http.post("/actors/counter/ask?integers=text", json!(lines)).fails(400, "invalid", "write number or string");
}

pub fn deletion(http: &Http) {
    http.deposit("gone", 5);
    let deleted = http.send("DELETE", "/actors/account/gone", "", "").json(200);
    assert_eq!(deleted, json!({"deleted": {"type": "account", "key": "gone"}}));
    http.get("/actors/account/gone").fails(404, "no_actor", "");
}

pub fn wrong_input(http: &Http) {
    for (path, body, status, kind, words) in [
        ("/actors/acount/a/ask", "Read", 404, "unknown_type", "did you mean `account`"),
        ("/actors/account/muchtoolong/ask", "Read", 400, "invalid", "hash:muchtoolong"),
        ("/actors/account/%ff/ask", "Read", 400, "invalid", "UTF-8"),
        ("/actors/account/5%/ask", "Read", 400, "invalid", "%25"),
        ("/actors/account/bob/ask", "{", 400, "invalid", "not valid JSON"),
        ("/actors/account/bob/tell", r#"{"Deposit": {"cents": 5.5}}"#, 400, "invalid", "at Deposit.cents"),
        ("/actors/account/bob/ask?timeout=5", "Read", 400, "invalid", "500ms"),
        ("/actors/account/bob/ask?timeout=9999999m", "Read", 400, "invalid", "at most"),
        ("/actors/account/bob/ask?timeot=5s", "Read", 400, "invalid", "did you mean `timeout`"),
        ("/actors/account/ask", "\"Read\"", 400, "invalid", "line 1: expected an object"),
        ("/actors/account/ask", r#"{"key": -1, "message": "Read"}"#, 400, "invalid", "non-negative integer"),
        (
            "/actors/rod/bar/ask",
            r#"{"Warm": {"cell": 5000, "millidegrees": 1}}"#,
            422,
            "fault",
            "rod bar did not reply",
        ),
        ("/actors/account/bob/call", "Read", 404, "not_found", "/openapi.json"),
    ] {
        http.post(path, body).fails(status, kind, words);
    }
    http.get("/actors/account/bob").fails(404, "no_actor", "");
    http.get("/actors/account/alice?tenant=shop").fails(400, "invalid", "no tenant `shop`");
    for invalid in ["", "x", "00-00000000000000000000000000000000-0000000000000000-00"] {
        http.send("POST", "/actors/account/alice/ask", &format!("traceparent: {invalid}\r\n"), "Read").json(200);
    }
    for (method, path, allowed) in
        [("GET", "/actors/account/bob/ask", "POST"), ("OPTIONS", "/tables/account", "GET, HEAD")]
    {
        let answer = http.send(method, path, "", "");
        assert_eq!(answer.header("allow"), Some(allowed));
        answer.fails(405, "method", allowed);
    }
}

pub fn roles(node: &Node, folder: &Path) {
    let tls = folder.join("observer");
    let tls = tls.to_str().unwrap();
    let mut issue =
        command(&node.address, &node.folder, &["cluster", "certificate", "--role", "observe", "--out", tls]);
    assert_eq!(testkit::run(&mut issue).0, 0);
    let http = Http::start(node, &["--tls", tls]);
    for path in ["/actors/account/alice/ask", "/actors/account/alice/tell"] {
        http.post(path, "Read").fails(403, "denied", "needs the role `use`");
    }
    http.post("/actors/account/ask", json!({"key": 1, "message": "Read"})).fails(403, "denied", "has `observe`");
    assert_eq!(http.get("/tables/account/count?where=balance=300").json(200)["count"], 1);
}
