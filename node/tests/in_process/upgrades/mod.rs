//! Upgrades to a release in which an actor type has changed, with the previous release's stored state and clients.

mod largest;

use std::sync::Arc;
use std::time::Instant;

use ringhold::client::admin::LetterFilter;
use ringhold::client::dynamic::DecodedLetter;
use ringhold::client::{Client, Reason};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Key, Registry};
use ringhold_actor::actor::Actor;
use ringhold_actor::outbox::shard_of;
use ringhold_node::membership::shards::ShardSet;
use ringhold_wire::tls::{Authority, Role};
use serde_json::json;

use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::net::free_address;
use crate::testkit::{PATIENCE, eventually};

/// An account that counts in whole euros.
#[ringhold::actor(name = "account")]
pub mod first {
    pub struct State {
        pub balance: i32,
    }

    pub enum Message {
        Pay {
            amount: i32,
        },
        PayLater {
            amount: i32,
            after_us: u64,
        },
        /// Transfers an amount to another account.
        Give {
            to: u64,
            amount: i32,
        },
        GiveLater {
            to: u64,
            amount: i32,
        },
        Read,
    }

    pub enum Reply {
        Is { balance: i32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pay { amount } => state.balance += amount,
            Message::PayLater { amount, after_us } => ctx.send_after(after_us, ctx.id(), Message::Pay { amount }),
            Message::Give { to, amount } => ctx.send(id(to), Message::Pay { amount }),
            Message::GiveLater { to, amount } => ctx.send(id(to), Message::PayLater { amount, after_us: 1 }),
            Message::Read => ctx.reply(Reply::Is { balance: state.balance }),
        }
    }
}

#[ringhold::actor(name = "account", version = 2)]
pub mod second {
    pub struct State {
        pub payments: u32,
        pub cents: i64,
    }

    pub enum Message {
        Read,
        Pay { cents: i64, times: u64 },
        PayLater { amount: i32, after_us: u64 },
        Give { to: u64, amount: i32 },
        GiveLater { to: u64, amount: i32 },
    }

    pub enum Reply {
        Is { cents: i64, payments: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pay { cents, times } => {
                state.cents += cents * times as i64;
                state.payments += 1;
            }
            Message::PayLater { amount, after_us } => {
                ctx.send_after(after_us, ctx.id(), Message::Pay { cents: amount as i64 * 100, times: 1 });
            }
            Message::Give { to, amount } => ctx.send(id(to), Message::Pay { cents: amount as i64 * 100, times: 1 }),
            Message::GiveLater { to, amount } => ctx.send(id(to), Message::PayLater { amount, after_us: 1 }),
            Message::Read => ctx.reply(Reply::Is { cents: state.cents, payments: state.payments }),
        }
    }

    pub mod v1 {
        pub struct State {
            pub balance: i32,
        }

        pub enum Message {
            Pay { amount: i32 },
            PayLater { amount: i32, after_us: u64 },
            Give { to: u64, amount: i32 },
            GiveLater { to: u64, amount: i32 },
            Read,
        }

        pub enum Reply {
            Is { balance: i32 },
        }

        pub fn state(old: State) -> super::State {
            super::State { payments: 0, cents: i64::from(old.balance) * 100 }
        }

        pub fn message(old: Message) -> super::Message {
            match old {
                Message::Pay { amount } => super::Message::Pay { cents: i64::from(amount) * 100, times: 1 },
                Message::PayLater { amount, after_us } => super::Message::PayLater { amount, after_us },
                Message::Give { to, amount } => super::Message::Give { to, amount },
                Message::GiveLater { to, amount } => super::Message::GiveLater { to, amount },
                Message::Read => super::Message::Read,
            }
        }

        pub fn reply(new: super::Reply) -> Reply {
            let super::Reply::Is { cents, .. } = new;
            Reply::Is { balance: (cents / 100) as i32 }
        }
    }
}

/// A release that does not declare the previous version of the type.
#[ringhold::actor(name = "account")]
pub mod forgetful {
    pub struct State {
        pub cents: i64,
    }

    pub enum Message {
        Read,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Describes a node with one device of this kind. The node has no actor types until [`release`] adds one.
fn setup(id: u8, kind: DeviceKind, authority: &Authority) -> Setup {
    let mut setup = Setup::new(id, authority, Registry::new);
    setup.config.devices = in_process(&[kind], 2);
    setup.devices = Arc::new(RingDevices::default());
    setup
}

/// Returns the same node, with all its stored data, running a release that contains this actor type.
fn release<A: Actor>(setup: &Setup) -> Setup {
    let mut setup = setup.clone();
    setup.types = types![A];
    setup
}

async fn connect<A: Actor>(node: &Node, authority: &Authority) -> Client {
    Client::connect(options(node, authority, Role::Operator).with::<A>()).await.unwrap()
}

async fn goes_on_with(kind: DeviceKind) {
    const ACTORS: u64 = 300;
    let authority = authority();
    let kept = setup(1, kind, &authority);
    let node = release::<first::Actor>(&kept).start().await;
    let client = connect::<first::Actor>(&node, &authority).await;
    for key in 0..ACTORS {
        client.tell(Key(key), first::Message::Pay { amount: key as i32 - 100 }).await.unwrap();
    }
    for key in 0..ACTORS {
        let first::Reply::Is { balance } = client.ask(Key(key), first::Message::Read).await.unwrap();
        assert_eq!(balance, key as i32 - 100);
    }
    // The timer fires after the next release has started.
    client.tell(Key(7), first::Message::PayLater { amount: 1_000, after_us: 3_000_000 }).await.unwrap();
    // Once the next message is answered, the timer has been set.
    client.ask(Key(7), first::Message::Read).await.unwrap();
    drop(client);
    assert!(node.drain().await.complete);

    let why = release::<forgetful::Actor>(&kept).try_start().await.err().unwrap();
    assert!(why.to_string().contains("`State.balance` (i32) is gone, `State.cents` (i64) is new"), "{why}");
    assert!(why.to_string().contains("write `pub fn state(old: State) -> super::State` in `mod v1`"), "{why}");

    let node = release::<second::Actor>(&kept).start().await;
    let client = connect::<second::Actor>(&node, &authority).await;
    let read = async |key: u64| {
        let second::Reply::Is { cents, payments } = client.ask(Key(key), second::Message::Read).await.unwrap();
        (cents, payments)
    };
    for key in (0..ACTORS).filter(|key| *key != 7) {
        assert_eq!(read(key).await, ((key as i64 - 100) * 100, 0), "{key}");
    }
    eventually("the payment", async || read(7).await, |read| *read == ((7 - 100 + 1_000) * 100, 1)).await;

    // A client of the previous release works as before.
    let old = connect::<first::Actor>(&node, &authority).await;
    old.tell(Key(200), first::Message::Pay { amount: 5 }).await.unwrap();
    let first::Reply::Is { balance } = old.ask(Key(200), first::Message::Read).await.unwrap();
    assert_eq!((balance, read(200).await), (105, (10_500, 1)));
    drop((client, old));
    assert!(node.drain().await.complete);

    // By now everything is stored in the layout of the current version.
    let node = release::<second::Actor>(&kept).start().await;
    let client = connect::<second::Actor>(&node, &authority).await;
    let second::Reply::Is { cents, payments } = client.ask(Key(200), second::Message::Read).await.unwrap();
    assert_eq!((cents, payments), (10_500, 1));
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_next_release_goes_on_with_what_the_one_before_left_on_a_cpu() {
    goes_on_with(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_next_release_goes_on_with_what_the_one_before_left_to_a_ring_kernel() {
    goes_on_with(DeviceKind::Emulated).await;
}

/// Asks an account of the second release until its balance is `wanted`.
async fn until_it_has(client: &Client, key: u64, wanted: i64) {
    let read = async || client.ask(Key(key), second::Message::Read).await.unwrap();
    eventually(&format!("{wanted} in account {key}"), read, |second::Reply::Is { cents, .. }| *cents == wanted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_two_releases_run_side_by_side_and_actors_move_to_the_newer_one_only() {
    let [stays, moves, moves_too] = [1, 2, 3];
    let authority = authority();
    let mut old = setup(1, DeviceKind::Cpu, &authority);
    old.config.node.listen = free_address();
    let before = release::<first::Actor>(&old).start_member(None).await;
    let client = connect::<first::Actor>(&before, &authority).await;
    for key in [stays, moves, moves_too] {
        client.tell(Key(key), first::Message::Pay { amount: 10 }).await.unwrap();
    }
    client.flush().await.unwrap();

    let new = setup(2, DeviceKind::Cpu, &authority);
    let after = release::<second::Actor>(&new).start_member(Some(&before)).await;
    let shards: ShardSet = [moves, moves_too].into_iter().map(|key| shard_of(Key(key))).collect();
    before.migrator().migrate_to(shards.clone(), 1).await.unwrap();
    let updated = connect::<second::Actor>(&after, &authority).await;
    until_it_has(&updated, moves, 1_000).await;

    // Messages go from the old release to the new one, and back if the old release knows the message.
    client.tell(Key(stays), first::Message::Give { to: moves, amount: 5 }).await.unwrap();
    until_it_has(&updated, moves, 1_500).await;
    updated.tell(Key(moves), second::Message::Give { to: stays, amount: 7 }).await.unwrap();
    updated.tell(Key(moves), second::Message::GiveLater { to: stays, amount: 3 }).await.unwrap();
    let read = async || client.ask(Key(stays), first::Message::Read).await.unwrap();
    eventually("the payment", read, |reply| *reply == first::Reply::Is { balance: 13 }).await;
    // The payment in cents becomes one dead letter, which both nodes list as it was sent. The old node cannot retry it.
    let kept =
        async |client: &Client| client.admin().node_dead_letters(LetterFilter::default(), 0).await.unwrap().matching;
    let letters = async || (kept(&updated).await, kept(&client).await);
    assert_eq!(eventually("a dead letter", letters, |&(_, old)| old > 0).await, (0, 1));
    for admin in [client.admin(), updated.admin()] {
        let list = admin.dead_letters(&LetterFilter::default(), 9).await.unwrap();
        let [letter] = &list.letters[..] else { panic!("{list:?}") };
        let message = DecodedLetter::listed(&list, letter, &admin.actor_types().await.unwrap()).json["message"].take();
        assert_eq!(message, json!({"Pay": {"cents": 700, "times": 1}}));
        assert_eq!(admin.retry_dead_letters(&list).await.unwrap().left, [(Reason::Malformed as u8, 1)]);
    }

    let why = after.migrator().migrate_to(shards, 0).await.unwrap_err().to_string();
    assert!(why.contains("this node's version of `account`"), "{why}");

    // Upgrade the last node.
    drop(client);
    before.drain().await;
    let before = release::<second::Actor>(&old).start().await;
    let client = connect::<second::Actor>(&before, &authority).await;
    for (key, wanted) in [(stays, 1_300), (moves, 1_500), (moves_too, 1_000)] {
        until_it_has(&client, key, wanted).await;
    }
    client.tell(Key(moves), second::Message::Give { to: stays, amount: 2 }).await.unwrap();
    until_it_has(&client, stays, 1_500).await;
    let list = client.admin().dead_letters(&LetterFilter::default(), 9).await.unwrap();
    assert_eq!(client.admin().retry_dead_letters(&list).await.unwrap().done, 1);
    until_it_has(&client, stays, 2_200).await;
}
