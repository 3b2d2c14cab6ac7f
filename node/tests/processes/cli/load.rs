//! Loads of files into real clusters, and the truth of their counts.

use std::fs;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::tables::{CONFIG, User, audited, start};
use super::{command, scratch};
use crate::testkit;

/// Only a load's own requests cause checkpoints.
const RARE_CHECKPOINTS: &str = "[[devices]]\nkind = \"cpu\"\nworkers = 1\n[checkpoints]\ninterval = \"10m\"\n";
const TELL: &str = "actor tell account Deposit --file payments.csv --key id --json";

fn write_payments(user: &User, keys: impl Iterator<Item = u64>) {
    let rows: String = keys.map(|key| format!("{key},1\n")).collect();
    fs::write(user.folder.join("payments.csv"), format!("id,cents\n{rows}")).unwrap();
}

/// Adds the tenant `shop` with one counter. A node reports a tenant's usage only once it enforces the quota.
fn add_shop(operator: &User, quota: &str) {
    operator.run(&format!("cluster tenant shop {quota} --yes")).ends(0);
    operator.run("actor tell counter 1 Read --tenant shop").ends(0);
    testkit::until("the quota applies", || {
        (operator.json("cluster tenant")["tenants"][0]["uses"]["actors"] == 1).then_some(())
    });
}

/// Begins a load for the tenant `shop`, whose quota stalls it after the first rows.
fn stalled_load(operator: &User, options: &str) -> Child {
    add_shop(operator, "--messages 1");
    let mut load = command(operator.folder, &operator.args(&format!("{TELL} --tenant shop {options}")));
    let load = load.stdout(Stdio::piped()).spawn().unwrap();
    testkit::until("the first rows have arrived", || (operator.count("account --tenant shop") > 0).then_some(()));
    load
}

fn outcome(load: Child, code: i32) -> Value {
    let output = load.wait_with_output().unwrap();
    let value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(code), "{value}");
    value
}

#[test]
#[ignore = "slow"]
fn files_are_checked_whole_and_then_loaded() {
    const ROWS: u64 = 20_000;
    let folder = scratch();
    let node = start(folder.path(), "a", CONFIG, None);
    let user = User::operator(folder.path(), &node);
    let write = |name: &str, text: &str| fs::write(user.folder.join(name), text).unwrap();
    // More rows than one batch, and two for each account.
    let rows: String = (0..ROWS).map(|row| format!("number:{};{},00\r\n", row / 2, row % 2 + 1)).collect();
    let tell = "actor tell account Deposit --file payments.csv --key id";
    write("payments.csv", &format!("\u{feff}Payments\r\n\r\nID;Cents\r\n{rows}7;zwei\r\n"));
    let error = user.run(&format!("{tell} --json")).ends(2).says("line 20004, column `Cents`").json();
    assert_eq!(error["error"]["problems"][0]["line"], ROWS + 4);
    let text = fs::read_to_string(user.folder.join("payments.csv")).unwrap();
    write("payments.csv", &text.replace("zwei", "0"));
    assert_eq!((&user.json(&format!("{tell} --dry-run"))["checked"], user.count("account")), (&json!(ROWS + 1), 0));
    user.run(tell).ends(0).prints("sent 20,001 messages").says("skipped the lines above the header in line 3");
    testkit::until("all deposits are made", || {
        (user.count("account --where 'balance = 3'") == ROWS / 2 && user.count("account --where 'operations = 3'") == 1)
            .then_some(())
    });

    // The output of `actor list` comes back unchanged, in each format.
    user.deposit("name:=1+1", -7);
    let list = |format: &str| user.run(&format!("actor list account --sort _key {format}")).ends(0).stdout;
    let before = list("--format csv");
    for (name, format) in [("all.CSV", "--format csv --bom"), ("all.jsonl", "--format jsonl"), ("all", "--json")] {
        write(name, &list(format));
        user.json("actor delete account --all --yes");
        user.run(&format!("actor import {name} --type account"))
            .ends(2)
            .says("10,001 actors of `account`")
            .says("--yes");
        assert_eq!(user.json(&format!("actor import {name} --type account --yes"))["created"], ROWS / 2 + 1);
        assert!(list("--format csv") == before, "{name}");
    }
    audited(&[&node], &["account", "all.jsonl"]);

    write("some.csv", "id,balance\n7,70\nalice,5\n");
    let import = "actor import some.csv --type account --key id --yes";
    user.run(import).ends(0).prints("1 created, 1 existed").says("start as in a new actor: operations");
    assert_eq!((&user.json(&format!("{import} --replace"))["replaced"], user.deposit("7", 0)), (&json!(2), 70));
    for (line, says) in [
        ("actor import some.csv --key id", "--type"),
        ("actor import none.csv --type account --key id", "cannot read none.csv"),
        ("actor import some.csv --type account --yes", "name one with --key"),
        ("actor tell account Deposit --file some.csv --key id", "there is no column `cents`"),
        ("actor tell account 7 Read --key id", "need --file"),
        ("actor tell account 7", "required arguments"),
    ] {
        user.run(line).ends(2).says(says);
    }
}

#[test]
#[ignore = "slow"]
fn refused_rows_are_counted_and_the_others_survive_a_crash() {
    let folder = scratch();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    write_payments(&operator, (1..=100).chain([1, 100]));
    operator.run(&format!("{TELL} --tenant shop")).ends(4).says("no tenant `shop`");
    add_shop(&operator, "--actors 11");
    operator.with_role("default", "use").run(&format!("{TELL} --tenant shop")).ends(4).says("permission denied");
    let shop = operator.with_role("shop", "operate");
    shop.run(&format!("{TELL} --tenant default")).ends(4).says("permission denied");
    for user in [&shop, &operator] {
        let error = &user.run(&format!("{TELL} --tenant shop")).ends(5).says("quota").says("line 12,").json()["error"];
        let found = ["code", "retry_safe", "sent", "refused", "refused_exact", "refused_rows"].map(|name| &error[name]);
        assert_eq!(json!(found), json!(["over_quota", false, 102, 91, true, [[11, 100], [102, 102]]]));
    }
    testkit::until("the dead letters are stored", || {
        (operator.json("deadletter list")["matching"] == 182).then_some(())
    });
    assert_eq!(operator.run(TELL).ends(0).json()["sent"], 102);

    node.kill();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    assert_eq!((operator.count("account"), operator.count("account --tenant shop --where 'balance >= 2'")), (100, 10));
}

#[test]
#[ignore = "slow"]
fn a_load_that_loses_its_node_calls_only_durable_rows_certain() {
    let folder = scratch();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    write_payments(&operator, 0..50_000);
    let load = stalled_load(&operator, "--deadline 10s");
    node.kill();
    let error = &outcome(load, 3)["error"];
    let [sent, unconfirmed, next_line] = ["sent", "unconfirmed", "next_line"].map(|name| error[name].as_u64().unwrap());

    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    let count = |filter: String| operator.count(&format!("account --tenant shop --where '{filter}'"));
    assert_eq!((count(format!("_key < {sent}")), count(format!("_key >= {}", sent + unconfirmed))), (sent, 0));
    assert_eq!((next_line, &error["retry_safe"]), (sent + 2, &json!(false)));
}

#[test]
#[ignore = "slow"]
fn a_load_that_gets_a_signal_ends_at_an_exact_row() {
    let folder = scratch();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    write_payments(&operator, 0..50_000);
    let load = stalled_load(&operator, "");
    kill_process(Pid::from_child(&load), Signal::QUIT).unwrap();
    operator.run("cluster tenant shop --messages none --yes").ends(0);
    let error = &outcome(load, 1)["error"];
    assert_eq!((&error["sent"], &error["unconfirmed"]), (&json!(operator.count("account --tenant shop")), &json!(0)));
}

#[test]
#[ignore = "slow"]
fn a_killed_load_with_a_producer_is_run_again() {
    const ROWS: u64 = 50_000;
    let folder = scratch();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    write_payments(&operator, 0..ROWS);
    let mut load = stalled_load(&operator, "--producer payments");
    load.kill().unwrap();
    load.wait().unwrap();
    operator.run("cluster tenant shop --messages none --yes").ends(0);
    let again = format!("{TELL} --tenant shop --producer payments");
    write_payments(&operator, 1..=ROWS);
    operator.run(&again).ends(2).says("no longer begins with the same messages");
    for rows in [ROWS, ROWS, ROWS + 7] {
        write_payments(&operator, 0..rows);
        assert_eq!(operator.run(&again).ends(0).json()["sent"], rows);
        let counts =
            ["", "--where 'balance = 1'"].map(|filter| operator.count(&format!("account --tenant shop {filter}")));
        assert_eq!(counts, [rows; 2]);
    }

    operator.run("producer list").ends(0).prints("no producers");
    assert_eq!(operator.json("producer list --tenant shop")["producers"][0]["position"], ROWS + 7);
    operator.run("producer delete payments --tenant shop").ends(2).says("--yes");
    operator.run("producer delete payments --tenant shop --yes").ends(0);
    operator.run("producer delete payments --tenant shop --yes").ends(1).says("no producer `payments`");
    operator.run("actor tell account 7 Read --producer payments").ends(2).says("--file");
}

#[test]
#[ignore = "slow"]
fn a_growing_file_is_loaded_only_in_whole_lines() {
    let folder = scratch();
    let node = start(folder.path(), "a", CONFIG, None);
    let operator = User::operator(folder.path(), &node);
    let write = |text: &str| fs::write(operator.folder.join("payments.csv"), text).unwrap();
    let balances = || ["1", "2", "3"].map(|key| operator.deposit(key, 0));
    let load = format!("{TELL} --producer payments");

    write("id,cents\n1,10\n2,12");
    for (options, positions) in [("--dry-run", 0), ("", 1)] {
        let error = &operator.run(&format!("{load} {options}")).ends(1).says("--complete").json()["error"];
        assert_eq!((&error["unfinished_line"], &error["retry_safe"]), (&json!(3), &json!(true)));
        assert_eq!(operator.json("producer list")["producers"].as_array().unwrap().len(), positions);
    }
    assert_eq!(balances(), [10, 0, 0]);
    write("id,cents\n1,10\n2,1250\n3,30");
    assert_eq!(operator.run(&format!("{load} --complete")).ends(0).json()["skipped"], 1);
    for options in ["--dry-run", ""] {
        assert_eq!(
            operator.run(&format!("{load} {options}")).ends(0).json()["skipped"],
            3,
            "the line is loaded already"
        );
    }
    assert_eq!(balances(), [10, 1_250, 30]);
}

#[test]
#[ignore = "slow"]
fn a_refused_load_and_a_dry_run_leave_a_running_load_alone() {
    const ROWS: u64 = 50_000;
    let folder = scratch();
    let node = start(folder.path(), "a", RARE_CHECKPOINTS, None);
    let operator = User::operator(folder.path(), &node);
    write_payments(&operator, 0..ROWS);
    let load = stalled_load(&operator, "--producer payments --deadline 120s");
    kill_process(Pid::from_child(&load), Signal::STOP).unwrap();
    operator.run("cluster tenant shop --messages none --yes").ends(0);
    let again = format!("{TELL} --tenant shop --producer payments");
    assert_eq!(operator.run(&format!("{again} --dry-run")).ends(0).json()["checked"], ROWS);
    write_payments(&operator, 1..=ROWS);
    for options in ["--dry-run", ""] {
        operator.run(&format!("{again} {options}")).ends(2).says("no longer begins with the same messages");
    }
    kill_process(Pid::from_child(&load), Signal::CONT).unwrap();
    assert_eq!(outcome(load, 0)["sent"], ROWS);
}

#[test]
#[ignore = "slow"]
fn a_load_reports_the_rows_that_a_restore_of_its_type_has_undone() {
    let folder = scratch();
    let node = start(folder.path(), "a", CONFIG, None);
    let operator = User::operator(folder.path(), &node);
    add_shop(&operator, "--actors 100");
    let load = |name: &str| format!("{TELL} --tenant shop --producer {name}");
    let counters =
        "actor tell counter Add --file payments.csv --key id --column amount=cents --tenant shop --producer counters";
    write_payments(&operator, [1].into_iter());
    for line in [load("finished"), load("payments")] {
        operator.run(&line).ends(0);
    }
    operator.run("cluster backup backup").ends(0);
    write_payments(&operator, [1, 1, 1].into_iter());
    for line in [counters, &load("payments")] {
        operator.run(line).ends(0);
    }

    let restore = "cluster restore backup --type account --tenant shop";
    operator.run(restore).ends(2).says("the producer `payments` is ahead");
    operator.run(&load("payments")).ends(0);
    let restored = operator.json(&format!("{restore} --yes"));
    assert_eq!(restored["producers_ahead"], json!([{"name": "payments", "first_offset": 1, "last_offset": 2}]));
    write_payments(&operator, [1, 1, 1, 1].into_iter());
    for options in ["--dry-run", ""] {
        let refused = operator.run(&format!("{} {options}", load("payments"))).ends(1).says("from line 3 to line 4");
        assert_eq!(refused.json()["error"]["undone_rows"], json!([2, 3]));
    }
    for line in [format!("{} --after-restore", load("payments")), load("payments"), counters.into()] {
        operator.run(&line).ends(0);
    }
    assert_eq!(operator.count("account --tenant shop --where 'balance = 3'"), 1);
}
