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

    for (query, words) in [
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

    // Changes made while the reader is disconnected follow its cursor. The header overrides the parameter.
    http.deposit("dora", -2);
    let mut feed = http.send("GET", &format!("{path}&start={first}"), &format!("Last-Event-ID: {cursor}\r\n"), "");
    assert_eq!(feed.event("unmatched").1, json!([{"_key": key, "_name": "dora"}]));
    testkit::run(&mut command(&node.address, &node.folder, &["actor", "delete", "account", "dora", "--yes"]));
    assert_eq!(feed.event("deleted").1, json!([{"_key": key, "_name": "dora"}]));

    http.get("/changes/account?start=soon").fails(400, "invalid", "now, all");
    http.get(&format!("/changes/counter?start={cursor}")).fails(400, "invalid", "another actor type");
}
