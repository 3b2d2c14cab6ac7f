//! `ringhold check`.

use std::fs;

use ringhold::shipped::account;
use ringhold_actor::actor::Actor;

use super::{Ran, command, run};

const METERS: &str = "#[ringhold::actor]
pub mod meter {
    pub struct State { pub total: u64 }
    pub enum Message { Used { amount: u64 } }
    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        state.total += 1;
    }
}
";

fn check(source: impl AsRef<[u8]>, options: &[&str]) -> Ran {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("meters.rs"), source).unwrap();
    let args = [&["check", "meters.rs"], options].concat();
    Ran::of(command(folder.path(), &args).env("PATH", ""), &args)
}

#[track_caller]
fn assert_refused(source: impl AsRef<[u8]>, code: &str, text: &str) {
    assert_eq!(check(source, &["--json"]).ends(2).says(text).json()["error"]["code"], code);
}

#[test]
fn a_valid_file_is_summarised_with_the_layouts_of_the_macro() {
    let found = check(include_str!("../../../core/src/shipped/mod.rs"), &["--json"]).ends(0).json();
    let account = found["actors"].as_array().unwrap().iter().find(|actor| actor["name"] == "account").unwrap();
    assert_eq!(account["layout_hash"], format!("{:016x}", account::Actor::schema().layout_hash()));

    let text = check(METERS, &[]).ends(0).stdout;
    assert!(
        text.starts_with("meters.rs is valid\n") && text.contains("\nmeter ") && !text.contains("exceeds"),
        "{text}"
    );
    let reply = "pub enum Reply { Read { amounts: [u64; 380] } }\n    pub fn handle";
    check(METERS.replace("pub fn handle", reply), &[]).ends(0).prints("exceeds 3036 bytes, so it needs CPU devices");
    let reply = reply.replace("380", "125_000");
    check(METERS.replace("pub fn handle", &reply), &[]).ends(0).prints("A reply exceeds 1000000 bytes");
}

#[test]
fn a_slot_must_hold_an_event_with_its_key_and_trailer() {
    let source = |items: usize, statement: &str| {
        let reply = format!("pub enum Reply {{ Read {{ amounts: [u32; {items}] }} }}\n    pub fn handle");
        let source = METERS.replace("actor]", "actor(key = Text<9>)]").replace("pub fn handle", &reply);
        source.replace("state.total += 1", &format!("_ctx.{statement}(Reply::Read {{ amounts: [1; {items}] }})"))
    };
    let sizes = |source| {
        let found = check(source, &["--json"]).ends(0).json();
        let meter = &found["actors"][0];
        (meter["event_bytes"].as_u64(), found["slot_bytes"].as_u64(), meter["layout_hash"].clone())
    };
    let (event_bytes, slot_bytes, layout) = sizes(source(9, "reply"));
    assert_eq!((event_bytes, slot_bytes), (None, Some(128)));
    assert_eq!(sizes(source(9, "emit")), (Some(40 + 9 + 12), Some(256), layout));
    assert_eq!(sizes(source(8, "emit")).1, Some(128));
    assert_eq!(sizes(source(753, "emit")).1, None);
    assert_refused(
        source(250_000, "emit"),
        "invalid_source",
        "the events take 1000004 bytes, and the limit is 1000000",
    );
}

#[test]
fn a_problem_is_shown_with_its_line_a_caret_and_the_remedy() {
    let source = METERS.replace("state.total += 1;", "let sum: u64; state.total = sum; // \x1b[2J");
    let expected = "error: meters.rs has 1 problem

meters.rs:6:37: `sum` may have no value here: assign it on every path, or give it a value in its `let`
    6 |         let sum: u64; state.total = sum; // \u{fffd}[2J
      |                                     ^^^
";
    assert_eq!(check(&source, &[]).ends(2).stderr, expected);
    let error = &check(&source, &["--json"]).ends(2).json()["error"];
    let problem = &error["problems"][0];
    assert_eq!(
        (&error["code"], &problem["line"], &problem["end_column"]),
        (&"invalid_source".into(), &6.into(), &40.into())
    );
}

#[test]
fn a_file_that_cannot_be_checked_is_refused_with_a_code() {
    run(tempfile::tempdir().unwrap().path(), &["check", "bank.py"]).ends(2).says("ringhold translate");
    assert_refused(b"// one\n// caf\xe9\n", "invalid_source", "line 2 is not UTF-8");
    assert_refused(" ".repeat(300_000), "source_limit", "larger than 256 KiB");
    assert_refused(
        METERS.replace("+= 1", &format!("+= {}1{}", "(".repeat(5_000), ")".repeat(5_000))),
        "source_limit",
        "nested",
    );
    let folder = tempfile::tempdir().unwrap();
    run(folder.path(), &["check", "/dev/zero"]).ends(2).says("larger than 256 KiB");
    run(folder.path(), &["check", "missing.rs"]).ends(2).says("cannot read missing.rs");
}

#[test]
#[ignore = "slow"]
fn a_check_ends_when_it_takes_too_much_time() {
    // Whether the arms cover all values depends on every combination of the fields.
    let fields: String = (0..60).map(|n| format!("a{n}: bool, b{n}: bool, ")).collect();
    let arms: String = (0..60)
        .map(|n| format!("S {{ a{n}: true, last: true, .. }} | S {{ b{n}: true, last: false, .. }} => {{}}\n"))
        .collect();
    let items = format!(
        "struct S {{ {fields} last: bool }} fn f(s: S) {{ match s {{ {arms} S {{ last: true | false, .. }} => {{}} }} }}"
    );
    assert_refused(
        METERS.replace("pub fn handle", &format!("{items} pub fn handle")),
        "source_limit",
        "20 s of processor time",
    );
}

#[test]
#[ignore = "slow"]
fn a_check_ends_when_it_takes_too_much_memory() {
    // Each use of a constant is a copy of all its items.
    let uses = format!("const ALL: [u64; 1_000_000] = [1; 1_000_000]; fn f() {{ {} }}", "let _ = ALL; ".repeat(1_000));
    assert_refused(
        METERS.replace("pub fn handle", &format!("{uses} pub fn handle")),
        "source_limit",
        "too much memory",
    );
}
