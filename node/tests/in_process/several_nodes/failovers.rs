//! A node dies while messages are under way.

use super::*;
use ringhold_actor::id::Recipient;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn money_that_moves_between_two_nodes_moves_once_though_one_of_them_dies() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a, &b, &c]).await;
    let shards = ranges((0..SHARDS as u32).step_by(2));
    client.request(Request::Cluster(admin::Request::Migrate { shards, to: 1 }), PATIENCE).await.unwrap();
    until(&c, "the second device has a copy, too", |control| control.state().devices[&1].in_sync.len() == 2).await;
    let ask = |key, message| client.ask_with(Key(key), message, PATIENCE);
    for key in 0..KEYS {
        ask(key, account::Message::Deposit { cents: 100_000 }).await.unwrap();
    }

    let pay = |number| ask(number % KEYS, account::Message::Transfer { cents: number, to: number * 7 % KEYS });
    let mut paid = (0..1_000).map(pay).collect::<JoinSet<_>>();
    // Wait until some payments have been answered.
    for _ in 0..100 {
        paid.join_next().await.unwrap().unwrap().unwrap();
    }
    drop(b);
    while let Some(answer) = paid.join_next().await {
        answer.unwrap().unwrap();
    }
    let mut cents = 0;
    for key in 0..KEYS {
        let account::Reply::Has { cents: has } = ask(key, account::Message::Deposit { cents: 0 }).await.unwrap();
        cents += has;
    }
    assert_eq!(cents, KEYS * 100_000);
    client.close().await.unwrap();
    drop((a, c));
}

/// Consecutive numbers for each of 100 tallies, from this key on.
struct Puts(u64);

impl Messages for Puts {
    fn rows(&self) -> usize {
        8 * WINDOW
    }

    fn to(&self, row: usize) -> (Recipient, usize) {
        (tally::id(Key(self.0 + row as u64 % 100)).into(), tally::Message::SIZE)
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&tally::Message::Put { number: row as u32 / 100 }.to_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_failover_with_every_ask_slot_taken_loses_no_reply() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let (client, under_way) = (client_of(&authority, &[&a, &b, &c]).await, tokio::sync::Notify::new());
    let batch = async |puts: Puts| {
        let asked = client.ask_many(&puts, PATIENCE, |row, reply| {
            let tally::Reply::Next { number, out_of_order } = Plain::from_bytes(reply.unwrap()).unwrap();
            assert_eq!((number, out_of_order), (row as u32 / 100 + 1, 0));
            if row == WINDOW {
                under_way.notify_one();
            }
        });
        asked.await.unwrap();
    };
    let fail = async {
        under_way.notified().await;
        drop(a);
    };
    // Four batches take all slots, whether or not their windows widen.
    tokio::join!(batch(Puts(100)), batch(Puts(200)), batch(Puts(300)), batch(Puts(400)), fail);
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn timers_and_deferred_replies_add_nothing_to_a_commit_and_survive_a_failover() {
    const PENDING: u64 = 500;
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a, &b, &c]).await;
    let ask = |key, message| client.ask_with(Key(key), message, PATIENCE);
    let waiting = (0..PENDING).map(|key| ask(key, account::Message::Await {})).collect::<JoinSet<_>>();
    for key in 0..PENDING {
        client.tell(Key(key), account::Message::DepositLater { delay_us: 3_600_000_000 }).await.unwrap();
        client.tell(Key(PENDING), account::Message::DepositLater { delay_us: 1_000 * key }).await.unwrap();
    }
    let fired = async || {
        let account::Reply::Has { cents } = ask(PENDING, account::Message::Deposit { cents: 0 }).await.unwrap();
        cents
    };
    let devices = async |node: &Node| {
        let client = client_of(&authority, &[node]).await;
        let Ok(Response::Status(status)) = client.request(Request::Status, PATIENCE).await else { panic!("no status") };
        client.close().await.unwrap();
        status.devices
    };
    let since = Instant::now();
    while fired().await < PENDING || devices(&a).await[0].checkpoints.as_ref().unwrap().bytes > 4 * PENDING {
        assert!(since.elapsed() < PATIENCE, "{:#?}", devices(&a).await);
    }

    drop(a);
    for key in 0..PENDING {
        client.tell(Key(key), account::Message::Deposit { cents: 7 }).await.unwrap();
    }
    for answer in waiting.join_all().await {
        assert!(matches!(answer.unwrap(), account::Reply::Has { cents: 7 }));
    }
    assert_eq!(fired().await, PENDING);
    assert_eq!(devices(&b).await.iter().map(|device| device.timers).sum::<u64>(), PENDING);
    client.close().await.unwrap();
}
