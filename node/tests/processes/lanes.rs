//! A real node is killed repeatedly while its clients keep sending. Their messages are handled exactly once and in
//! order, and no caller sees an error.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold::shipped::{account, counter};
use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use ringhold_wire::wire::{Request, Response};

use crate::testkit::net::free_address;
use crate::testkit::{Node, PATIENCE};

/// Accounts are `committed`, and counters are not. Actors of both types are spread over two devices.
const CONFIG: &str = r#"
[actors]
fast = ["counter"]

[checkpoints]
committed_interval = "50ms"

[[devices]]
kind = "cpu"
workers = 1

[[devices]]
kind = "cpu"
workers = 1
"#;

async fn client(address: &str, folder: &Path) -> Client {
    let options = Options::from_data_dir(address, folder.join("data")).unwrap();
    let mut options = options.with::<account::Actor>().with::<counter::Actor>();
    options.ask_deadline = PATIENCE;
    options.connect_deadline = Duration::from_millis(500);
    // The short deadline makes reconnects fast, but may be too short for a busy machine.
    let since = Instant::now();
    loop {
        match Client::connect(options.clone()).await {
            Ok(client) => return client,
            Err(error) => assert!(since.elapsed() < PATIENCE, "{error}"),
        }
    }
}

/// Sends deposits and additions one at a time. Each reply must match that of a sequential program.
async fn ask_on(client: Client, key: u64, stop: Arc<AtomicBool>) -> i64 {
    let mut asked = 0;
    while !stop.load(SeqCst) {
        asked += 1;
        let cents = asked;
        let deposited = client.ask(Key(key), account::Message::Deposit { cents }).await;
        match deposited.expect("the node comes back within the client's patience") {
            account::Reply::Balance { cents } => assert_eq!(cents, asked * (asked + 1) / 2, "account {key}"),
            other => panic!("{other:?}"),
        }
        let counted = client.ask(Key(key), counter::Message::Add { amount: 1 }).await;
        let counter::Reply::Count { count } = counted.expect("the node comes back within the client's patience");
        assert_eq!(count, asked as u64, "counter {key}");
    }
    asked
}

/// Like `ask_on`, without waiting for replies.
async fn tell_on(client: Client, key: u64, stop: Arc<AtomicBool>) -> i64 {
    let mut told = 0;
    while !stop.load(SeqCst) {
        for _ in 0..50 {
            told += 1;
            client.tell(Key(key), account::Message::Deposit { cents: told }).await.unwrap();
            client.tell(Key(key), counter::Message::Add { amount: 1 }).await.unwrap();
        }
        client.flush().await.expect("it is known what became of each");
    }
    told
}

async fn account(client: &Client, key: u64) -> account::State {
    let request = Request::Inspect { type_id: account::Actor::TYPE, key: Key(key).into() };
    match client.request(request, PATIENCE).await {
        Ok(Response::Inspected(actor)) => account::State::from_bytes(&actor.state).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_a_client_sends_is_done_once_and_answered_though_its_node_is_killed() {
    const KILLS: u32 = 3;
    const KEYS: u64 = 4;
    let folder = tempfile::tempdir().unwrap();
    let address = free_address().to_string();
    let mut node = Node::start_at(folder.path(), CONFIG, &address);
    let (asking, telling) = (client(&address, folder.path()).await, client(&address, folder.path()).await);
    let stop = Arc::new(AtomicBool::new(false));
    let asked: Vec<_> = (0..KEYS).map(|key| tokio::spawn(ask_on(asking.clone(), key, stop.clone()))).collect();
    let told: Vec<_> = (KEYS..2 * KEYS).map(|key| tokio::spawn(tell_on(telling.clone(), key, stop.clone()))).collect();
    for kill in 0..KILLS {
        tokio::time::sleep(Duration::from_millis(400 + u64::from(kill) * 137)).await;
        node.kill();
        // Leave the node down for a while.
        tokio::time::sleep(Duration::from_millis(u64::from(kill) * 200)).await;
        node = Node::start_at(folder.path(), CONFIG, &address);
        let until = Instant::now() + PATIENCE;
        while [&asking, &telling].iter().any(|client| client.stats().reconnects <= u64::from(kill)) {
            assert!(Instant::now() < until, "the clients do not come back");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    stop.store(true, SeqCst);
    let mut done = Vec::new();
    for asker in asked.into_iter().chain(told) {
        done.push(asker.await.unwrap());
    }
    for client in [&asking, &telling] {
        assert_eq!(client.stats().unconfirmed, 0);
    }
    // Kill the node once more after the last tell: messages that are not yet durable are replayed.
    node.kill();
    let node = Node::start_at(folder.path(), CONFIG, &address);
    for (key, done) in (0..).zip(done) {
        let client = if key < KEYS { &asking } else { &telling };
        let counter::Reply::Count { count } = client.ask(Key(key), counter::Message::Read).await.unwrap();
        assert_eq!(count, done as u64, "counter {key}");
        let account::Reply::Balance { cents } = client.ask(Key(key), account::Message::Read).await.unwrap() else {
            panic!("a read is answered with the balance")
        };
        assert_eq!(cents, done * (done + 1) / 2, "account {key}");
        assert_eq!(account(client, key).await.balance, cents);
    }
    asking.close().await.unwrap();
    telling.close().await.unwrap();
    drop(node);
}
