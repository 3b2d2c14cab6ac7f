//! Deploys that change the layout of a type. The simulator tests them under failures.

use serde_json::json;

use super::*;

/// After `Plan`, one `Charge` is pending at all times.
const BANK: &str = "
#[ringhold::actor]
pub mod counter {
    pub struct State { pub balance: i32, pub note: u8 }
    pub enum Message { Pay { amount: i32 }, Plan, Charge { fee: u8 }, Read }
    pub enum Reply { Is { balance: i64 } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pay { amount } => state.balance += amount as i32,
            Message::Plan | Message::Charge { .. } => ctx.send_after(200_000, ctx.id(), Message::Charge { fee: 9 }),
            _ => {}
        }
        ctx.reply(Reply::Is { balance: state.balance as i64 });
    }
}";

/// Leaves a timer behind, and no actor.
const ALARM: &str = "
#[ringhold::actor]
pub mod alarm {
    pub struct State {}
    pub enum Message { Ring }
    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.send_after(3_600_000_000, ctx.id(), Message::Ring);
        ctx.stop();
    }
}";

/// Adds a field and a message, and widens the balance.
fn grown() -> String {
    let text = BANK.replace("pub balance: i32,", "pub deposits: u64, pub balance: i64,").replace("as i32", "as i64");
    text.replace("Message { Pay", "Message { Audit, Pay")
}

/// Also renames the balance, and removes the note and the message `Charge`.
fn reworked() -> String {
    let text = grown().replace("pub balance", "pub cents").replace("state.balance", "state.cents");
    let text = text.replace(", pub note: u8", "").replace("Charge { fee: u8 },", "");
    text.lines().filter(|line| !line.contains("Message::Charge")).collect::<Vec<_>>().join("\n")
}

const REWORK: [&str; 4] = ["--rename", "counter.balance=cents", "--drop", "counter.note"];

fn pay(node: &Node, amount: i32) -> Value {
    let message = json!({"Pay": {"amount": amount}}).to_string();
    node.json(&["actor", "ask", "counter", "7", &message])["Is"]["balance"].clone()
}

fn state(node: &Node) -> Value {
    node.json(&["actor", "inspect", "counter", "7"])["state"].clone()
}

/// Returns the type and the name of each kind of message that was not converted, and their number.
fn unconverted(deployed: &Value) -> Value {
    let count = |of: &Value| of["tells"].as_u64().unwrap() + of["timers"].as_u64().unwrap();
    deployed["unconverted"].as_array().unwrap().iter().map(|of| json!([of["type"], of["message"], count(of)])).collect()
}

#[test]
#[ignore = "slow"]
fn states_are_converted_and_a_removed_message_becomes_a_letter() {
    let place = Place::new();
    let a = place.start_from("a", &(BANK.to_owned() + ALARM), &[]);
    assert_eq!(pay(&a, -5), -5);
    a.json(&["actor", "ask", "counter", "7", "Plan"]);
    a.json(&["actor", "tell", "alarm", "1", "Ring"]);

    let (code, plan, _) = a.run(&["deploy", "--check", &place.source(&grown())]);
    let line = "counter: changes `balance` from i32 to i64, adds `deposits` (u64); 1 actor to convert\n";
    assert!(code == 0 && plan.contains(line) && plan.contains("alarm: removes the type"), "{plan}");
    assert_eq!(a.json(&["program"])["current"], 1);
    assert_eq!(unconverted(&a.json(&["deploy", &place.source(&grown())])), json!([["alarm", "Ring", 1]]));
    assert_eq!(state(&a), json!({"deposits": 0, "balance": -5, "note": 0}));

    let file = place.source(&reworked());
    let refused = a.fails(&["deploy", &file]);
    assert!(
        refused.contains("`--rename counter.balance=cents`") && refused.contains("--drop counter.note"),
        "{refused}"
    );
    let deployed = a.json(&[&["deploy", &file], &REWORK[..]].concat());
    assert_eq!(unconverted(&deployed), json!([["counter", "Charge", 1]]));
    assert_eq!(deployed["plan"][0]["broken_messages"], json!(["Charge"]));
    assert_eq!(state(&a), json!({"deposits": 0, "cents": -5}));
    let letters = || a.json(&["deadletter", "list"])["letters"].clone();
    a.until("the timer is a dead letter", |_| letters()[0].is_object());
    assert_eq!(letters()[0]["message"], json!({"Charge": {"fee": 9}}));

    // The rollback undoes the rename, and the letter has a receiver again.
    a.json(&["deploy", "--rollback"]);
    assert_eq!(state(&a), json!({"deposits": 0, "balance": -5, "note": 0}));
    a.json(&["deadletter", "retry", "--all", "--yes"]);
    pay(&a, i32::MIN);
    let rollback = ["deploy", "--rollback", "1", "--drop", "counter.deposits"];
    let refused = a.fails(&rollback);
    assert!(refused.contains("1 actor of `counter`: in counter 7, `balance` contains -2147483653"), "{refused}");
    pay(&a, 5);
    a.json(&rollback);
    assert_eq!(state(&a), json!({"balance": i32::MIN, "note": 0}));
}

#[test]
#[ignore = "slow"]
fn a_load_that_overlaps_a_deploy_keeps_the_meaning_of_its_rows() {
    const ROWS: usize = 50_000;
    let place = Place::new();
    let a = place.start_from("a", BANK, &[]);
    assert_eq!(pay(&a, 0), 0);
    let rows = place.folder("rows.csv");
    std::fs::write(&rows, "id,amount\n".to_owned() + &"7,1\n".repeat(ROWS)).unwrap();
    let load = ["actor", "tell", "counter", "Pay", "--key", "id", "--deadline", "2m", "--file", rows.to_str().unwrap()];
    std::thread::scope(|scope| {
        scope.spawn(|| a.json(&load));
        a.json(&["deploy", &place.source(&grown())]);
    });
    assert_eq!(pay(&a, 0), ROWS);
}

/// A clerk answers the asks to a counter.
const OFFICE: &str = "
#[ringhold::actor]
pub mod counter {
    use super::clerk;
    pub struct State {}
    pub enum Message { Apply }
    pub enum Reply { Granted, Denied }
    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.send(clerk::id(1), clerk::Message::Take { asker: ctx.asker() });
    }
}

#[ringhold::actor]
pub mod clerk {
    use super::counter;
    pub struct State { pub asker: counter::Asker }
    pub enum Message { Take { asker: counter::Asker }, Look, Grant }
    pub enum Reply { Is { busy: bool } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Take { asker } => state.asker = asker,
            Message::Look => ctx.reply(Reply::Is { busy: state.asker.is_waiting() }),
            Message::Grant => ctx.answer(state.asker.take(), counter::Reply::Granted),
        }
    }
}";

#[test]
#[ignore = "slow"]
fn an_ask_that_another_type_answers_after_a_deploy_keeps_the_meaning_of_its_reply() {
    let place = Place::new();
    let a = place.start_from("a", OFFICE, &[]);
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| a.json(&["actor", "ask", "counter", "1", "Apply", "--deadline", "2m"]));
        a.until("the clerk has the ask", |_| a.json(&["actor", "ask", "clerk", "1", "Look"])["Is"]["busy"] == true);
        a.json(&["deploy", &place.source(&OFFICE.replace("Granted, Denied", "Denied, Granted"))]);
        a.json(&["actor", "tell", "clerk", "1", "Grant"]);
        assert_eq!(asking.join().unwrap(), "Granted");
    });
}

#[test]
#[ignore = "slow"]
fn a_node_and_a_backup_that_have_missed_deploys_catch_up() {
    let place = Place::new();
    let a = place.start_from("a", BANK, &[]);
    let b = place.join("b", &a);
    let c = place.join("c", &a);
    a.until("all replicas in sync", |status| three_voters(status) && in_sync(status).len() == 3);
    assert_eq!(pay(&a, 40), 40);
    let backup = place.folder("backup");
    a.json(&["cluster", "backup", backup.to_str().unwrap()]);
    let rework = |node: &Node| node.json(&[&["deploy", &place.source(&reworked())], &REWORK[..]].concat());

    // The node returns to its own text, which now has to convert the layout in between.
    c.stop();
    a.json(&["deploy", &place.source(&BANK.replace("note: u8", "note: u8, pub more: u8"))]);
    assert!(a.fails(&["deploy", "--rollback"]).contains("`--drop counter.more`"));
    a.json(&["deploy", "--rollback", "--drop", "counter.more"]);
    let c = place.start_from("c", BANK, &[]);
    assert!(c.log().contains("restarts with the deployed revision 3"), "{}", c.log());

    rework(&b);
    assert_eq!(pay(&c, 2), 42);
    a.json(&["cluster", "restore", backup.to_str().unwrap(), "--type", "counter", "--yes"]);
    assert_eq!(state(&b), json!({"deposits": 0, "cents": 40}));

    drop((a, b, c));
    place.output("d", &["cluster", "restore", "backup"]);
    let d = place.start("d", &[]);
    rework(&d);
    assert_eq!(pay(&d, 1), 41);
}
