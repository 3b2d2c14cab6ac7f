//! A node embedded in another program. The node reports the failures that it cannot handle to that program: types that
//! do not fit, tasks that panic, and handlers that do not return.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::Client;
use ringhold::node::Node;
use ringhold::shipped::counter;
use ringhold::{ActorId, Key, Registry};
use ringhold_storage::dead_letters::{DeadLetter, DeadLetters, Error, Filter, InMemory, Listed, Removal, Totals};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{DeviceState, LetterFilter, Request, Response};
use tokio::time::timeout;

use crate::setup::{Setup, authority, metrics, options, types};
use crate::testkit::log::Log;
use crate::testkit::{self, PATIENCE, eventually};

/// An actor whose handler misbehaves.
#[ringhold::actor]
pub mod rogue {
    pub struct State {
        pub turns: u64,
    }

    pub enum Message {
        Divide {
            by: u64,
        },
        /// Does not return until long after the test has finished.
        Spin,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Divide { by } => state.turns = 1 / by,
            Message::Spin => {
                while state.turns < 1_000_000_000_000 {
                    state.turns += state.turns % 2 + 1;
                }
            }
        }
    }
}

/// An actor whose messages are too large.
#[ringhold::actor]
pub mod wide {
    pub struct State {
        pub sum: u64,
    }

    pub enum Message {
        Add { values: [u64; 380] },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Add { values } => state.sum += values[0],
        }
    }
}

/// A dead-letter store with a bug: it panics when letters are appended or listed.
struct Buggy(InMemory);

impl DeadLetters for Buggy {
    fn append(&self, _: &[DeadLetter]) -> Result<(), Error> {
        panic!("the letters are on fire")
    }

    fn count(&self) -> u64 {
        self.0.count()
    }

    fn list(&self, _: &Filter, _: usize) -> Result<Listed, Error> {
        panic!("nobody can read this")
    }

    fn remove(&self, numbers: &BTreeSet<u64>, why: Removal) -> u64 {
        self.0.remove(numbers, why)
    }

    fn totals(&self) -> Totals {
        self.0.totals()
    }

    fn take_numbers(&self, count: u64, lowest: u64) -> u64 {
        self.0.take_numbers(count, lowest)
    }

    fn count_durable(&self, reasons: &[ringhold::client::Reason]) {
        self.0.count_durable(reasons);
    }

    fn flush(&self) -> Result<(), Error> {
        self.0.flush()
    }
}

/// A node with a health port and without checkpoints.
fn setup(authority: &Authority, types: fn() -> Registry) -> Setup {
    let mut setup = Setup::new(1, authority, types);
    setup.config.health.listen = Some(setup.config.node.listen);
    setup.checkpoints = None;
    setup
}

fn buggy(authority: &Authority) -> Setup {
    let mut setup = setup(authority, types![counter::Actor]);
    setup.letters = Arc::new(Buggy(InMemory::new(1)));
    setup
}

fn with_rogue(authority: &Authority) -> Setup {
    setup(authority, types![counter::Actor, rogue::Actor])
}

async fn client(node: &Node, authority: &Authority) -> Client {
    let options = options(node, authority, Role::Client);
    Client::connect(options.with::<counter::Actor>().with::<rogue::Actor>()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_the_task_that_carries_its_messages_fails_and_says_why() {
    let authority = authority();
    let node = buggy(&authority).start().await;
    let ours = client(&node, &authority).await;
    ours.ask(Key(1), counter::Message::Add { amount: 1 }).await.unwrap();
    assert!(timeout(Duration::from_millis(100), node.failed()).await.is_err(), "all is well");
    // The payload is not a valid message of this type, so it becomes a dead letter.
    let id = ActorId::new(ringhold_actor::id::TypeId::of("counter"), Key(1));
    ours.tell_raw(id, &[1]).await.unwrap();
    ours.flush().await.unwrap();
    let why = timeout(PATIENCE, node.failed()).await.expect("it fails");
    let carries = "the task that carries the messages of device `cpu0`";
    assert_eq!(why, format!("{carries} has panicked (the letters are on fire), which is a bug in Ringhold"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_while_one_client_is_served_costs_the_others_nothing() {
    let authority = authority();
    let node = buggy(&authority).start().await;
    let (ours, theirs) = (client(&node, &authority).await, client(&node, &authority).await);
    theirs.ask(Key(1), counter::Message::Add { amount: 1 }).await.unwrap();
    let request = Request::DeadLetters { filter: LetterFilter::default(), limit: 1 };
    let answer = timeout(PATIENCE, ours.request(request, PATIENCE)).await.expect("it is told");
    assert!(answer.is_err(), "{answer:?}");
    for count in 2..10 {
        let reply = timeout(PATIENCE, theirs.ask(Key(1), counter::Message::Add { amount: 1 })).await.unwrap();
        assert_eq!(reply.unwrap(), counter::Reply::Count { count });
    }
    let sessions = || async {
        match theirs.request(Request::Status, PATIENCE).await.unwrap() {
            Response::Status(status) => status.sessions,
            other => panic!("{other:?}"),
        }
    };
    assert!(sessions().await.iter().any(|session| session.messages_in == 9), "it is one session all the while");
    assert!(timeout(Duration::from_millis(100), node.failed()).await.is_err(), "the node goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_count_what_a_client_has_just_done() {
    let authority = authority();
    let node = with_rogue(&authority).start().await;
    let ours = client(&node, &authority).await;
    for key in 0..5 {
        ours.ask(Key(key), counter::Message::Add { amount: 1 }).await.unwrap();
    }
    let text = metrics(&node).await;
    assert!(text.starts_with("HTTP/1.1 200 OK\r\ncontent-type: text/plain; version=0.0.4"), "{text}");
    for line in [
        "ringhold_messages_handled_total{device=\"cpu0\"} 5\n",
        "ringhold_type_actors{actor_type=\"counter\"} 5.0\n",
        "ringhold_ask_duration_seconds_count 5\n",
        "ringhold_ask_duration_seconds_bucket{le=\"+Inf\"} 5\n",
        "ringhold_sessions 1.0\n",
        "ringhold_cluster_leads 1.0\n",
        "ringhold_transport_events_total{event=\"messages_in\"} 5\n",
    ] {
        assert!(text.contains(line), "{line}{text}");
    }
}

#[tokio::test]
async fn a_type_whose_messages_are_too_large_for_a_gpu_is_refused_at_the_start() {
    let authority = authority();
    let mut setup = setup(&authority, types![wide::Actor]);
    setup.config.devices = crate::setup::in_process(&[ringhold::config::DeviceKind::Emulated], 1);
    let refused = setup.try_start().await.err().expect("it does not start");
    assert_eq!(
        refused.to_string(),
        "the messages of actor type `wide` take 3048 bytes, and the limit on a GPU is 3036: make the largest variant smaller, or give the \
         node only CPU devices"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_does_not_return_fails_the_node_that_cannot_kill_it() {
    // The handler keeps a core busy until its process exits.
    if !testkit::is_own_process("embedded::a_handler_that_does_not_return_fails_the_node_that_cannot_kill_it") {
        return;
    }
    let authority = authority();
    let mut setup = with_rogue(&authority);
    setup.config.supervision.stalled_after = Duration::from_millis(500);
    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    ours.tell(Key(5), rogue::Message::Spin).await.unwrap();
    ours.flush().await.unwrap();
    let why = timeout(PATIENCE, node.failed()).await.expect("it fails");
    for part in ["device `cpu0` is stuck", "held one message", "rogue 5", "cannot be killed"] {
        assert!(why.contains(part), "{part}: {why}");
    }
    // The device's state is updated a moment later.
    let stalled = async {
        loop {
            let answer = ours.request(Request::Health, PATIENCE).await.unwrap();
            let Response::Health(health) = answer else { panic!("{answer:?}") };
            if !health.ready.ok && health.devices[0].state == DeviceState::Stalled {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, stalled).await.expect("its health says so");
}

/// Runs on a single thread, because the log is captured per thread.
#[tokio::test]
async fn tells_that_fault_are_in_the_log_with_their_actor_and_line() {
    let log = Log::of_this_thread();
    let authority = authority();
    let node = with_rogue(&authority).start().await;
    let ours = client(&node, &authority).await;
    for key in 7..27 {
        ours.tell(Key(key), rogue::Message::Divide { by: 0 }).await.unwrap();
    }
    ours.flush().await.unwrap();
    ours.settle(PATIENCE).await.unwrap();
    let line = include_str!("embedded.rs").lines().position(|line| line.contains("turns = 1 / by")).unwrap() + 1;
    let said = eventually("a line", async || log.text(), |said| said.contains("is a dead letter")).await;
    let expected = format!(
        "a message to rogue 7 is a dead letter: the handler divided by zero, in line {line} of the actor's source"
    );
    assert_eq!(said.matches("is a dead letter").count(), 1, "one a minute for each line: {said}");
    assert!(said.contains(&expected), "{said}");
}
