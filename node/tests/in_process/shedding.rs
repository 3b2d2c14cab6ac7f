//! A node that is short of a resource sheds load in the documented order, reports each refusal to the sender, counts the
//! refusals, and loses no tell.
//!
//! Here the resource is the space for messages that no checkpoint covers yet: the store rejects checkpoints for as long
//! as the test requires.

use std::time::Duration;

use ringhold::Key;
use ringhold::client::{AskError, Client, Error, Options};
use ringhold::node::Node;
use ringhold_actor::message::Reason;
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{Refused, Request, Response, ShedLevel, Status};

use crate::disks::Disk;
use crate::setup::{Setup, authority, options, types};
use crate::testkit::{PATIENCE, eventually};

/// Counts the messages that other actors send to it.
#[ringhold::actor]
pub mod sink {
    pub struct State {
        pub handled: u64,
    }

    pub enum Message {
        Add,
        Read,
    }

    pub enum Reply {
        Handled { messages: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add => state.handled += 1,
            Message::Read => {}
        }
        ctx.reply(Reply::Handled { messages: state.handled });
    }
}

/// Counts its messages, and sends messages to sinks on request.
#[ringhold::actor]
pub mod relay {
    use super::sink;

    pub struct State {
        pub handled: u64,
    }

    pub enum Message {
        Add { filling: [u64; 5] },
        Pass { to: u64 },
        Read,
    }

    pub enum Reply {
        Handled { messages: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { .. } => state.handled += 1,
            Message::Pass { to } => ctx.send(sink::id(to), sink::Message::Add),
            Message::Read => {}
        }
        ctx.reply(Reply::Handled { messages: state.handled });
    }
}

const RETAINED_BYTES: u64 = 1 << 20;

struct Bench {
    node: Node,
    client: Client,
    authority: Authority,
}

impl Bench {
    fn options(&self) -> Options {
        let options = options(&self.node, &self.authority, Role::Operator);
        let mut options = options.with::<relay::Actor>().with::<sink::Actor>();
        options.connect_deadline = Duration::from_secs(2);
        options
    }

    async fn status(&self) -> Status {
        match self.client.request(Request::Status, PATIENCE).await.unwrap() {
            Response::Status(status) => *status,
            other => panic!("{other:?}"),
        }
    }

    async fn until(&self, what: &str, holds: impl Fn(&Status) -> bool) -> Status {
        eventually(what, async || self.status().await, holds).await
    }

    /// Asks actor 1 until the retained messages reach `percent` or the node reaches `level`, then waits for that level. Returns the
    /// number of refused asks: the node may start shedding before the last ask is sent.
    async fn fill(&self, percent: u64, level: ShedLevel) -> u64 {
        let mut refused = 0;
        loop {
            let status = self.status().await;
            let retained = status.devices[0].checkpoints.as_ref().unwrap().retained_bytes;
            if retained * 100 >= RETAINED_BYTES * percent || status.shedding.level == level {
                break;
            }
            for _ in 0..50 {
                match self.ask(1, relay::Message::Add { filling: [1; 5] }).await {
                    Ok(_) => {}
                    Err(Reason::Overloaded) => refused += 1,
                    Err(other) => panic!("{other:?}"),
                }
            }
        }
        self.until(&format!("{percent} %"), |status| status.shedding.level == level).await;
        refused
    }

    async fn ask(&self, key: u64, message: relay::Message) -> Result<u64, Reason> {
        match self.client.ask(Key(key), message).await {
            Ok(relay::Reply::Handled { messages }) => Ok(messages),
            Err(AskError::NotHandled { reason, text, .. }) => {
                assert!(text.is_empty() || text.contains("overloaded"), "{text}");
                Err(reason)
            }
            Err(other) => panic!("{other}"),
        }
    }

    async fn sunk(&self, key: u64) -> u64 {
        let sink::Reply::Handled { messages } = self.client.ask(Key(key), sink::Message::Read).await.unwrap();
        messages
    }

    async fn ready(&self) -> (bool, String) {
        match self.client.request(Request::Health, PATIENCE).await.unwrap() {
            Response::Health(health) => (health.ready.ok, health.ready.reasons.join("; ")),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn load_is_shed_in_the_stated_order_and_taken_again() {
    let authority = authority();
    let (disk, mut setup) = (Disk::new(), Setup::new(1, &authority, types![relay::Actor, sink::Actor]));
    // They answer without the disk.
    setup.config.actors.fast = vec!["relay".into(), "sink".into()];
    setup.checkpoints = Some(disk.clone());
    setup.config.checkpoints.interval = Duration::from_millis(50);
    setup.config.checkpoints.retained_bytes = RETAINED_BYTES;
    let node = setup.start().await;
    let options = options(&node, &authority, Role::Operator).with::<relay::Actor>().with::<sink::Actor>();
    let client = Client::connect(options.clone()).await.unwrap();
    let teller = Client::connect(options).await.unwrap();
    let bench = Bench { node, client, authority };
    assert_eq!(bench.ask(1, relay::Message::Read).await, Ok(0));
    bench.until("a checkpoint", |status| status.devices[0].checkpoints.as_ref().unwrap().count > 0).await;
    assert!(bench.ready().await.0);

    disk.fill_after(0);
    bench.client.tell(Key(1), relay::Message::Read).await.unwrap();
    bench.until("a failure", |status| status.devices[0].checkpoints.as_ref().unwrap().failed.is_some()).await;
    assert_eq!(bench.status().await.shedding.level, ShedLevel::Nothing, "a disk that fails is no shortage yet");
    assert!(!bench.ready().await.0);

    // First, the node refuses new sessions, except for administrative ones.
    bench.fill(81, ShedLevel::Sessions).await;
    match Client::connect(bench.options()).await {
        Err(Error::Refused { refused: Refused::Overloaded(why), .. }) => assert!(why.contains("`cpu0`"), "{why}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it was let in"),
    }
    let admin = Client::connect(Options { admin: true, connect_deadline: PATIENCE, ..bench.options() })
        .await
        .expect("it is let in");
    assert_eq!(bench.ask(2, relay::Message::Read).await, Ok(0), "an actor that was not there before");

    // Then it refuses asks that would create an actor.
    bench.fill(86, ShedLevel::Creation).await;
    assert_eq!(bench.ask(3, relay::Message::Read).await, Err(Reason::Overloaded));
    let add = || relay::Message::Add { filling: [0; 5] };
    bench.client.tell(Key(4), add()).await.unwrap();
    assert_eq!(bench.ask(4, relay::Message::Read).await, Ok(1), "a tell still creates its actor");
    // So do messages between actors.
    assert!(bench.ask(2, relay::Message::Pass { to: 5 }).await.is_ok());
    assert_eq!(bench.sunk(5).await, 1);

    // Then tells wait, and their client learns why.
    bench.fill(91, ShedLevel::Tells).await;
    for key in [4, 7] {
        teller.tell(Key(key), add()).await.unwrap();
    }
    let cause = eventually("the cause", async || teller.cause_of_delay(), Option::is_some).await.unwrap();
    assert!(cause.starts_with("Tells wait because") && cause.contains("`cpu0` makes no checkpoints"), "{cause}");
    assert_eq!(bench.ask(4, relay::Message::Read).await, Ok(1));
    assert!(bench.ask(2, relay::Message::Pass { to: 6 }).await.is_ok());
    assert_eq!(bench.sunk(6).await, 1);

    // Finally it refuses asks.
    let refused = bench.fill(96, ShedLevel::Asks).await;
    assert_eq!(bench.ask(1, relay::Message::Read).await, Err(Reason::Overloaded));
    let (ready, why) = bench.ready().await;
    assert!(!ready && why.contains("all asks are refused"), "{why}");

    let shedding = bench.status().await.shedding;
    assert_eq!((shedding.creations, shedding.tells, shedding.asks), (1, 1, refused + 1), "{shedding:?}");
    assert!(shedding.sessions >= 1 && shedding.pressure_percent >= 95, "{shedding:?}");

    // Once there is space, the node accepts everything again, and the tells arrive.
    disk.make_room();
    let status = bench.until("the end of it", |status| status.shedding.level == ShedLevel::Nothing).await;
    assert!(status.shedding.why.is_empty());
    teller.make_durable().await.unwrap();
    assert_eq!((bench.ask(4, relay::Message::Read).await, bench.ask(7, relay::Message::Read).await), (Ok(2), Ok(1)));
    assert_eq!((bench.status().await.dead_letters, teller.cause_of_delay()), (0, None));
    assert!(bench.ready().await.0);
    drop(admin);
    assert!(bench.node.drain().await.unanswered == 0);
}
