//! Messages, replies and events far beyond a slot.

use ringhold::client::Code;
use ringhold::{Ring, Text};

use super::*;
use crate::testkit::eventually;

#[ringhold::actor(key = Text<12>)]
pub mod archive {
    pub struct State {
        pub words: Ring<u32, 20_000>,
        pub stored: u32,
    }

    pub enum Message {
        Store {
            words: Ring<u32, 20_000>,
            divisor: u32,
        },
        /// Asks another archive to store the words.
        Pass {
            to: Text<12>,
            words: Ring<u32, 20_000>,
        },
        CopyLater {
            delay_us: u64,
            to: Text<12>,
        },
        Read,
    }

    pub enum Reply {
        Words { words: Ring<u32, 20_000>, stored: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Store { words, divisor } => {
                state.stored += divisor / divisor;
                state.words = words;
                ctx.emit(Reply::Words { words, stored: state.stored });
            }
            Message::Pass { to, words } => {
                ctx.forward(id(to), Message::Store { words, divisor: 1 });
                return;
            }
            Message::CopyLater { delay_us, to } => {
                ctx.send_after(delay_us, id(to), Message::Store { words: state.words, divisor: 1 });
            }
            Message::Read => {}
        }
        ctx.reply(Reply::Words { words: state.words, stored: state.stored });
    }
}

const ARCHIVES: u32 = 120;

/// Most archives have a few words. Some have more than 16 bits of length allow.
fn words(number: u32) -> Ring<u32, 20_000> {
    let count = [0, 3, 700, 1_100, 20_000][number as usize % 5];
    (0..count).map(|at| number * 100_000 + at).collect()
}

fn name(prefix: &str, number: u32) -> Text<12> {
    Text::new(&format!("{prefix}{number}")).unwrap()
}

async fn archives_of(authority: &Authority, nodes: &[&Node]) -> Client {
    let identity = authority.identity(Role::Operator, &RealNetwork).unwrap();
    let mut options = Options::new("", identity).with::<tally::Actor>().with::<archive::Actor>();
    options.addresses = nodes.iter().map(|node| node.address().to_string()).collect();
    options.ask_deadline = PATIENCE;
    Client::connect(options).await.unwrap()
}

/// Runs a test whose futures hold large values.
fn with_large_stacks(test: impl AsyncFnOnce() + Send) {
    let run = move || tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(test());
    std::thread::scope(|scope| drop(std::thread::Builder::new().stack_size(64 << 20).spawn_scoped(scope, run)));
}

#[test]
#[ignore = "slow"]
fn long_messages_replies_timers_and_events_survive_a_move_and_a_failover() {
    with_large_stacks(async || {
        let authority = authority();
        let mut places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
        for place in &mut places {
            place.types = types![tally::Actor, account::Actor, cell::Actor, archive::Actor];
            place.config.devices = crate::setup::in_process(&[config::DeviceKind::Cpu], 2);
        }
        let [a, b, c] = three_with_a_copy(&authority, &places).await;
        let client = archives_of(&authority, &[&a, &b, &c]).await;
        let mut consumer = client.consumer::<archive::Actor>("copies").await.unwrap();
        let copy = |number| archive::Message::CopyLater { delay_us: 3_000_000, to: name("copy", number) };
        for number in 0..ARCHIVES {
            let store = archive::Message::Store { words: words(number), divisor: 1 };
            client.tell(name("first", number).as_str(), store).await.unwrap();
            client.tell(name("first", number).as_str(), copy(number)).await.unwrap();
        }
        let shards = ranges((0..SHARDS as u32).step_by(2));
        client.request(Request::Cluster(admin::Request::Migrate { shards, to: 1 }), PATIENCE).await.unwrap();
        until(&c, "the second device has a copy", |control| control.state().devices[&1].in_sync.len() == 2).await;

        let pass = |number| {
            (format!("first{number}"), archive::Message::Pass { to: name("second", number), words: words(number) })
        };
        let mut asks = client.asks((0..ARCHIVES).map(pass), 40);
        let mut b = Some(b);
        for number in 0..ARCHIVES {
            let reply = asks.next().await.unwrap().1.unwrap();
            assert!(reply == archive::Reply::Words { words: words(number), stored: 1 }, "{number}");
            b.take_if(|_| number == 10);
        }

        let mut events = BTreeMap::new();
        while events.len() < 3 * ARCHIVES as usize {
            let batch = tokio::time::timeout(PATIENCE, consumer.next()).await.unwrap().unwrap();
            assert_eq!(batch.gap(), None);
            for event in batch.events() {
                let key = event.key().text().unwrap().to_owned();
                let number = key.trim_start_matches(char::is_alphabetic).parse().unwrap();
                assert!(event.value().unwrap() == archive::Reply::Words { words: words(number), stored: 1 }, "{key}");
                assert_eq!(*events.entry(key).or_insert(event.id()), event.id());
            }
            batch.ack().await.unwrap();
        }
        client.close().await.unwrap();
        drop((a, c));
    });
}

#[test]
fn long_messages_have_keys_letters_and_a_limit_in_broadcasts() {
    with_large_stacks(async || {
        let authority = authority();
        let node = Setup::new(1, &authority, types![tally::Actor, archive::Actor]).start_member(None).await;
        let client = archives_of(&authority, &[&node]).await;
        let store = |number, divisor| archive::Message::Store { words: words(number), divisor };
        let holds = |number, stored| archive::Reply::Words { words: words(number), stored };

        for _ in 0..2 {
            assert!(client.idempotent("once").ask("ada", store(4, 1)).await.unwrap() == holds(4, 1));
        }
        let reused = client.idempotent("once").ask("ada", store(9, 1)).await.unwrap_err();
        assert_eq!(reused.code(), Code::IdempotencyKeyReused);

        // Together they exceed the limit of the replies that a device owes.
        let mut asks = client.asks((0..400).map(|_| ("ada", archive::Message::Read)), 400);
        while let Some((_, reply)) = asks.next().await {
            assert!(reply.unwrap() == holds(4, 1));
        }
        for _ in 0..250 {
            client.tell("ada", store(4, 0)).await.unwrap();
        }
        client.tell("ada", store(1, 0)).await.unwrap();
        let list = async || client.admin().dead_letters(&LetterFilter::default(), 1_000).await.unwrap();
        eventually("all have failed", async || list().await.matching, |matching| *matching == 251).await;
        let letters = list().await.letters;
        assert!((100..250).contains(&letters.len()), "{}", letters.len());
        assert_eq!([letters[0].letter.payload.len(), letters[1].letter.payload.len()], [44, 80_032]);

        let refused = client.tell_every(store(3, 1)).await.unwrap_err();
        assert!(
            refused.code() == Code::TooLarge && refused.to_string().contains("for a broadcast is 3036"),
            "{refused}"
        );
        client.tell_every(store(2, 1)).await.unwrap();
        assert!(client.ask("ada", archive::Message::Read).await.unwrap() == holds(2, 2));
        node.drain().await;
    });
}
