//! Client calls that address many actors at once, on one node with two devices. `several_nodes/` tests the same calls
//! in a cluster.

use std::cell::Cell;
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Client, Error, ManyError, Options, Reason, WINDOW};
use ringhold::config::DeviceKind;
use ringhold::node::{Environment, Node};

use crate::setup::{self, types};
use crate::testkit::PATIENCE;

/// The timeout for events that never happen.
const SHORT: Duration = Duration::from_millis(100);
/// More asks than can be in flight at once.
const MANY: u64 = 2 * WINDOW as u64 + 5;

#[ringhold::actor]
pub mod worker {
    pub struct State {
        pub value: u64,
        pub waits: Asker,
    }

    pub enum Message {
        Set {
            value: u64,
        },
        Read,
        /// Replies with the value and decrements it.
        CountDown,
        Divide,
        /// Passes a message along the actors, each of which adds one.
        Relay {
            left: u64,
        },
        /// Stores the asker instead of replying.
        Keep,
        /// Keeps itself busy.
        Spin,
    }

    pub enum Reply {
        Has { value: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Set { value } => state.value = value,
            Message::Read => ctx.reply(Reply::Has { value: state.value }),
            Message::CountDown => {
                ctx.reply(Reply::Has { value: state.value });
                state.value -= 1;
            }
            Message::Divide => state.value = 100 / state.value,
            Message::Relay { left } => {
                state.value += 1;
                if left > 0 {
                    ctx.send(id((ctx.id().key() + 1) % 10), Message::Relay { left: left - 1 });
                }
            }
            Message::Keep => {
                state.value += 1;
                state.waits = ctx.asker();
            }
            Message::Spin => ctx.send(ctx.id(), Message::Spin),
        }
    }
}

async fn start() -> (Node, Options) {
    let (environment, identity) = Environment::in_memory().unwrap();
    let node =
        Node::start(&setup::config(&[DeviceKind::Cpu; 2], 1), types![worker::Actor](), environment).await.unwrap();
    let options = Options::new(node.address().to_string(), identity).with::<worker::Actor>();
    (node, options)
}

async fn connected() -> (Node, Client) {
    let (node, options) = start().await;
    (node, Client::connect(options).await.unwrap())
}

pub async fn values(client: &Client, keys: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut values = Vec::new();
    let note = |_, worker::Reply::Has { value }| values.push(value);
    client.ask_all(keys, worker::Message::Read, Duration::MAX, note).await.unwrap();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn all_are_told_and_reply_in_the_order_of_their_keys_of_which_only_a_window_is_taken_ahead() {
    let (_node, client) = connected().await;
    client.tell_all(0..MANY, |key| worker::Message::Set { value: 3 * key }).await.unwrap();
    let (taken, mut replies) = (Cell::new(0), 0);
    let keys = (0..MANY).inspect(|_| taken.set(taken.get() + 1));
    let check = |key, worker::Reply::Has { value }| {
        assert_eq!((key, value), (Key(replies), 3 * replies));
        assert!(taken.get() - replies <= WINDOW as u64);
        replies += 1;
    };
    client.ask_all(keys, worker::Message::Read, PATIENCE, check).await.unwrap();
    assert_eq!((replies, values(&client, 0..0).await), (MANY, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_is_over_once_all_that_the_actors_send_each_other_is_handled() {
    let (_node, client) = connected().await;
    for step in 1..=3 {
        client.step(0..10u64, worker::Message::Relay { left: 199 }, Duration::MAX).await.unwrap();
        assert_eq!(values(&client, 0..10).await, [200 * step; 10]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_the_first_actor_that_failed_and_the_others_have_had_their_step() {
    let (_node, client) = connected().await;
    client.tell_all(0..10u64, |key| worker::Message::Set { value: (key + 1) % 4 }).await.unwrap();
    let error = client.step(0..10u64, worker::Message::Divide, PATIENCE).await.unwrap_err();
    let text = error.to_string();
    assert!(text.starts_with("`worker` 3 did not reply: the handler divided by zero"), "{text}");
    assert!(text.ends_with("; 1 more actor failed") && error.key() == Some(Key(3)), "{text}");
    assert_eq!(values(&client, 0..10).await, [100, 50, 33, 0, 100, 50, 33, 0, 100, 50]);

    // Only a step accepts a missing reply as success.
    let silent = client.ask_all([5u64], worker::Message::Set { value: 0 }, PATIENCE, |_, _| {}).await;
    assert!(
        matches!(silent, Err(ManyError::Failed { error, others: 0, .. }) if error.reason() == Some(Reason::NoReply))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_the_actor_that_is_late() {
    let (_node, client) = connected().await;
    let kept = client.step(7u64.., worker::Message::Keep, SHORT).await.unwrap_err();
    assert_eq!(kept.to_string(), "`worker` 7 has not finished within 100 ms. It may still do so");
    let never = client.wait_until(3..6u64, worker::Message::Read, SHORT, |_| false).await.unwrap_err();
    assert!(matches!(never, ManyError::Late { key: Key(3), .. }), "{never}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_fails_while_an_actor_keeps_itself_busy() {
    let (_node, client) = connected().await;
    client.tell(1u64, worker::Message::Spin).await.unwrap();
    let error = client.step(0..0u64, worker::Message::Read, SHORT).await.unwrap_err();
    assert!(matches!(error, ManyError::Unsettled { .. }) && error.key().is_none(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_actor_is_asked_until_it_is_done_and_no_more() {
    let (_node, client) = connected().await;
    client.tell_all(0..MANY, |key| worker::Message::Set { value: 1 + key % 3 }).await.unwrap();
    let is_done = |worker::Reply::Has { value }| value == 1;
    client.wait_until(0..MANY, worker::Message::CountDown, PATIENCE, is_done).await.unwrap();
    assert!(values(&client, 0..MANY).await.iter().all(|value| *value == 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn settling_waits_until_an_ask_is_handled_and_not_for_its_answer() {
    let (node, client) = connected().await;
    // The ask leaves the client only after the request to settle.
    client.gather(1_000, SHORT);
    let mut asks = client.asks([(1u64, worker::Message::Keep)], 1).within(PATIENCE);
    assert!(tokio::time::timeout(Duration::ZERO, asks.next()).await.is_err());
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    let devices = node.router().devices();
    assert_eq!(devices.iter().map(|device| device.status().handled).sum::<u64>(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn gathered_messages_leave_when_gathering_is_turned_off() {
    let (_node, client) = connected().await;
    client.gather(1_000, 100 * PATIENCE);
    let mut asked = std::pin::pin!(values(&client, 0..1));
    assert!(tokio::time::timeout(Duration::from_millis(20), &mut asked).await.is_err());
    client.gather(0, Duration::ZERO);
    assert_eq!(asked.await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_string_may_have_several_addresses() {
    let (node, options) = start().await;
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addresses = vec![format!("{}, {},", silent.local_addr().unwrap(), node.address())];
    let client = Client::connect(Options { addresses, ..options.clone() }).await.unwrap();
    assert_eq!(client.address(), node.address().to_string());
    let none = Client::connect(Options { addresses: vec![",".into()], ..options }).await;
    assert!(matches!(none, Err(Error::NoAddress)));
}

#[test]
fn the_pages_of_the_examples_quote_their_code_as_it_is() {
    let pages = [
        (include_str!("../../../docs/traffic.md"), include_str!("../../examples/traffic.rs")),
        (include_str!("../../../docs/rate-limiter.md"), include_str!("../../examples/rate_limiter.rs")),
        (include_str!("../../../docs/payments.md"), include_str!("../../examples/payments.rs")),
    ];
    let bare = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    for (page, example) in pages {
        let quoted: Vec<_> = page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(!quoted.is_empty());
        for code in quoted {
            assert!(bare(example).contains(&bare(code)), "this is not in the example:\n{code}");
        }
    }
}
