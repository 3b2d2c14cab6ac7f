//! Tables, and feeds of their changes.

use serde_json::json;

use super::{Http, command};
use crate::testkit::{self, Node};

pub fn tables(http: &Http) {
    // Enough for several pages.
    let lines: String = (0..15_000)
        .map(|at| format!("{}\n", json!({"key": 1_000_000 + at, "message": {"Deposit": {"cents": -1 - at}}})))
        .collect();
    assert_eq!(http.post("/actors/account/ask", lines).lines().len(), 15_000);
    assert_eq!(http.get("/tables/account/count?where=balance+%3C+0").json(200)["count"], 15_000);
    assert_eq!(http.get("/tables/account?where=balance%3C0").lines().len(), 15_000);
    assert_eq!(http.get("/tables/account?where=balance%3C0&format=json").json(200).as_array().unwrap().len(), 15_000);
    assert_eq!(http.get("/tables/account?where=balance=123&format=json").json(200), json!([]));

    let lowest = "/tables/account?where=balance%3C0&sort=balance&limit=2&columns=_key,balance";
    let answer = http.get(lowest);
    assert_eq!(answer.header("ringhold-matching"), Some("15000"));
    assert_eq!(
        answer.lines(),
        [json!({"_key": 1_014_999, "balance": -15_000}), json!({"_key": 1_014_998, "balance": -14_999})]
    );
    let csv = http.send("GET", lowest, "Accept: application/json;q=0.5, text/csv\r\n", "").text(200);
    assert_eq!(csv, "_key,balance\n1014999,-15000\n1014998,-14999\n");

    for (accept, content_type) in
        [("text/*", "text/csv; charset=utf-8"), ("application/x-ndjson;q=0, */*", "application/json")]
    {
        let answer = http.send("GET", lowest, &format!("Accept: {accept}\r\n"), "");
        assert_eq!(answer.header("content-type"), Some(content_type));
        answer.text(200);
    }
    http.deposit("name:-bobby", 4_321);
    let names = "/tables/account?where=balance=4321&columns=_name&format=csv";
    assert_eq!(http.get(names).text(200), "_name\n'-bobby\n");
    assert_eq!(http.get(&format!("{names}&escape=false&bom=true")).text(200), "\u{feff}_name\n-bobby\n");

    for (query, words) in [
        ("bom=true", "only to CSV"),
        ("were=balance=1", "did you mean `where`"),
        ("where=balanse=1", "did you mean `balance`"),
        ("where=balance<0", "percent-encode `<`"),
        ("where=", "the parameter `where`"),
        ("limit=1&limit=2", "twice"),
        ("limit=-1", "non-negative integer"),
        ("format=xml", "jsonl, json or csv"),
    ] {
        http.get(&format!("/tables/account?{query}")).fails(400, "invalid", words);
    }
}

/// Sends more requests at once than a tenant may have snapshots.
pub fn shared_snapshots(http: &Http) {
    std::thread::scope(|scope| {
        for number in 0..60 {
            scope.spawn(move || {
                let balance = 5_000 + number;
                http.deposit(&format!("share{number}"), balance);
                let counted = http.get(&format!("/tables/account/count?where=balance={balance}")).json(200);
                assert_eq!(counted["count"], 1, "a shared snapshot is not older than the request");
            });
        }
    });
}

pub fn changes(http: &Http, node: &Node) {
    let path = "/changes/account?where=balance%3E9000&columns=balance&unmatched";
    let mut feed = http.get(path);
    let first = feed.event("progress").0.unwrap();
    http.deposit("dora", 9_001);
    let key = ringhold::Key::name("dora").unwrap().0;
    let dora = json!([{"_key": key, "_name": "dora", "balance": 9_001}]);
    assert_eq!(feed.event("rows"), (None, dora.clone()));
    let cursor = feed.event("progress").0.unwrap();
    drop(feed);

    let mut whole = http.get(&format!("{path}=false&start=all"));
    assert!(whole.event("reset").1["shards"][0].is_array());
    assert_eq!(whole.event("rows").1, dora);
    assert!(whole.event("copied").0.is_some());

    // Changes made while the reader is disconnected follow its cursor. The header overrides the parameter.
    http.deposit("dora", -2);
    let mut feed = http.send("GET", &format!("{path}&start={first}"), &format!("Last-Event-ID: {cursor}\r\n"), "");
    assert_eq!(feed.event("unmatched").1, json!([{"_key": key, "_name": "dora"}]));
    testkit::run(&mut command(&node.address, &node.folder, &["actor", "delete", "account", "dora", "--yes"]));
    assert_eq!(feed.event("deleted").1, json!([{"_key": key, "_name": "dora"}]));

    let after_failure = format!("Accept: text/event-stream\r\nLast-Event-ID: failed:{cursor}\r\n");
    http.send("GET", path, &after_failure, "").fails(409, "conflict", "failed permanently");
    http.get(&format!("{path}&start=failed:{cursor}")).event("progress");
    http.get("/changes/account?start=soon").fails(400, "invalid", "now, all");
    http.get(&format!("/changes/counter?start={cursor}")).fails(400, "invalid", "another actor type");
}
