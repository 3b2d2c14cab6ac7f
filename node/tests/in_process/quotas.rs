//! A full quota of events stops their causes, and discards nothing.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{AskError, Client, Code, Consumer};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Key, Registry};
use ringhold_actor::id::shard_of;
use ringhold_cluster::state::{Command, Quota, ranges};
use ringhold_wire::tls::{Authority, Permission, Role};
use tokio::time::timeout;

use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{PATIENCE, eventually};

/// Numbers its events.
#[ringhold::actor]
pub mod meter {
    pub struct State {
        pub count: u64,
        pub thought: u64,
    }

    pub enum Message {
        Count,
        /// Counts until this number, once in each millisecond.
        Tick {
            until: u64,
        },
        /// Counts until this number, with no pause.
        Spin {
            until: u64,
        },
        Flood,
        /// Computes for a while, and then counts.
        Ponder {
            rounds: u64,
        },
        Read,
    }

    pub enum Reply {
        Counted { number: u64, padding: [u64; 4] },
        Has { count: u64 },
    }

    fn count(state: &mut State, ctx: &mut Context) {
        ctx.emit(Reply::Counted { number: state.count, padding: [0; 4] });
        state.count += 1;
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Count => count(state, ctx),
            Message::Tick { until } => {
                count(state, ctx);
                if state.count < until {
                    ctx.send_after(1_000, ctx.id(), Message::Tick { until });
                }
            }
            Message::Spin { until } => {
                for _ in 0..20 {
                    count(state, ctx);
                }
                if state.count < until {
                    ctx.send(ctx.id(), Message::Spin { until });
                }
            }
            Message::Flood => {
                while state.count < u64::MAX {
                    count(state, ctx);
                }
            }
            Message::Ponder { rounds } => {
                for round in 0..rounds {
                    state.thought = (state.thought * 31 + round) % 1_000_003;
                }
                count(state, ctx);
            }
            Message::Read => ctx.reply(Reply::Has { count: state.count }),
        }
    }
}

#[ringhold::actor]
pub mod relay {
    use super::meter;

    pub struct State {}

    pub enum Message {
        Pass { to: u64 },
    }

    pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Pass { to } = message;
        ctx.send(meter::id(to), meter::Message::Count);
    }
}

const KINDS: [DeviceKind; 2] = [DeviceKind::Cpu, DeviceKind::Emulated];

fn registry() -> Registry {
    types![meter::Actor, relay::Actor]()
}

fn setup_with(kinds: &[DeviceKind], authority: &Authority) -> Setup {
    let mut setup = Setup::new(1, authority, registry);
    setup.config.devices = setup::in_process(kinds, 1);
    setup.devices = Arc::new(RingDevices::default());
    setup
}

async fn connect(node: &Node, authority: &Authority) -> Client {
    let options = setup::options(node, authority, Role::Operator);
    Client::connect(options.with::<meter::Actor>().with::<relay::Actor>()).await.unwrap()
}

/// Sets a quota that one event exceeds, and creates a consumer that does not run.
async fn fill_easily(client: &Client) {
    client.admin().set_settings(&[("event_bytes", "100")]).await.unwrap();
    drop(open(client).await);
}

async fn open(client: &Client) -> Consumer<meter::Actor> {
    client.consumer("archive").await.unwrap()
}

/// Receives and acknowledges the events of one meter, which must be complete and in order.
async fn consume(client: &Client, count: u64) {
    let mut consumer = open(client).await;
    let mut next = 0;
    while next < count {
        let batch = timeout(PATIENCE, consumer.next()).await.expect("an event arrives").unwrap();
        for event in batch.events() {
            assert_eq!(event.value().unwrap(), meter::Reply::Counted { number: next, padding: [0; 4] });
            next += 1;
        }
        batch.ack().await.unwrap();
    }
}

async fn until_status_has(client: &Client, text: &str) {
    let quotas = async || client.admin().node_status().await.unwrap().full_quotas.join("; ");
    eventually(text, quotas, |quotas| quotas.contains(text)).await;
}

async fn backlog(client: &Client) -> u64 {
    client.consumers().await.unwrap()[0].unacknowledged
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn timers_wait_at_the_quota_and_survive_a_crash_while_another_tenant_continues() {
    for kind in KINDS {
        let authority = setup::authority();
        let setup = setup_with(&[kind], &authority);
        let node = setup.start().await;
        let tenant = Command::SetTenant { name: "acme".into(), quota: Quota::default() };
        node.cluster().unwrap().control().propose(tenant, PATIENCE).await.unwrap().unwrap();
        let client = connect(&node, &authority).await;
        fill_easily(&client).await;
        client.tell(1u64, meter::Message::Tick { until: u64::MAX }).await.unwrap();
        until_status_has(&client, "the consumer `archive` of `meter` lags").await;

        let options = setup::options_of(&node, &authority, "acme", Permission::Use).with::<meter::Actor>();
        let acme = Client::connect(options).await.unwrap();
        let mut until = 0;
        let growth = async || {
            let before = backlog(&client).await;
            until += 20;
            acme.tell(1u64, meter::Message::Tick { until }).await.unwrap();
            let read = async || acme.ask_with(1u64, meter::Message::Read, PATIENCE).await.unwrap();
            eventually("the other tenant's timers", read, |reply| *reply == meter::Reply::Has { count: until }).await;
            backlog(&client).await - before
        };
        eventually("the timer waits", growth, |growth| *growth == 0).await;
        let stored = backlog(&client).await;
        drop((acme, client, node));

        let node = setup.start().await;
        consume(&connect(&node, &authority).await, stored + 50).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_message_that_would_reach_a_full_quota_through_another_node_waits() {
    let authority = setup::authority();
    let first = Setup::new(1, &authority, registry).start_member(None).await;
    let second = Setup::new(2, &authority, registry).start_member(Some(&first)).await;
    let client = connect(&first, &authority).await;
    let cluster = second.cluster().unwrap();
    let device = cluster.state().devices_of(cluster.number()).next().unwrap().0;
    client.admin().migrate(ranges([shard_of(Key(1)) as u32].into_iter()), device).await.unwrap();
    fill_easily(&client).await;

    let sender = connect(&first, &authority).await;
    let mut sent = 0;
    let send = async || {
        sender.tell(2u64, relay::Message::Pass { to: 1 }).await.unwrap();
        sent += 1;
        sender.cause_of_delay()
    };
    let cause = eventually("the sender waits", send, Option::is_some).await.unwrap();
    assert!(cause.contains("the consumer `archive` of `meter` lags"), "{cause}");
    let asker = connect(&first, &authority).await;
    let ask = async || asker.ask_with(2u64, relay::Message::Pass { to: 1 }, Duration::from_millis(100)).await;
    let is_explained = |answer: &Result<_, AskError>| answer.as_ref().is_err_and(|e| e.to_string().contains(&cause));
    eventually("an ask's timeout names the consumer", ask, is_explained).await.unwrap_err();
    consume(&client, sent).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn slow_handlers_are_committed_before_their_batch_ends() {
    const MESSAGES: usize = 100;
    let authority = setup::authority();
    let node = setup_with(&[DeviceKind::Cpu], &authority).start().await;
    let client = connect(&node, &authority).await;
    let mut consumer = open(&client).await;
    for _ in 0..MESSAGES {
        assert!(client.try_tell(1u64, meter::Message::Ponder { rounds: 5_000_000 }).unwrap());
    }
    let first_commit = consumer.next().await.unwrap().events().count();
    assert!(first_commit < MESSAGES, "the whole batch has run");
    client.flush().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_actor_that_keeps_itself_busy_pauses_its_device_and_its_shard_still_moves() {
    const EVENTS: u64 = 5_000_000;
    for kind in KINDS {
        let authority = setup::authority();
        let node = setup_with(&[kind, DeviceKind::Cpu], &authority).start_member(None).await;
        let client = connect(&node, &authority).await;
        let state = node.cluster().unwrap().state();
        let devices: Vec<_> = state.devices.keys().copied().collect();
        let shard = (0..state.shards.len()).find(|shard| state.owner_of(*shard) == Some(devices[0])).unwrap() as u32;
        fill_easily(&client).await;
        client.tell(Key::of_shard(shard), meter::Message::Spin { until: EVENTS }).await.unwrap();
        until_status_has(&client, "runs no handlers").await;
        // Events take less memory once they are committed, so the first pauses may end.
        let settle = async || client.settle(PATIENCE / 100).await.map_err(|error| error.to_string());
        let error = eventually("a settle that fails", settle, Result::is_err).await.unwrap_err();
        assert!(error.contains("the consumer `archive` of `meter` lags"), "{error}");
        assert!(backlog(&client).await < EVENTS, "{kind:?}");
        client.admin().migrate(ranges([shard].into_iter()), devices[1]).await.unwrap();
        consume(&client, EVENTS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_handler_that_emits_without_end_faults_and_is_undone() {
    for kind in KINDS {
        let authority = setup::authority();
        let node = setup_with(&[kind], &authority).start().await;
        let client = connect(&node, &authority).await;
        let error = client.ask_with(1u64, meter::Message::Flood, PATIENCE).await.unwrap_err();
        assert_eq!(error.code(), Code::FaultAssertion, "{kind:?}: {error}");
        assert!(error.to_string().contains("too many messages and events"), "{error}");
        client.tell(1u64, meter::Message::Count).await.unwrap();
        consume(&client, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_an_error_until_the_consumer_accepts_it() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let client = connect(&node, &authority).await;
    client.admin().set_settings(&[("event_bytes", "100")]).await.unwrap();
    client.tell(1u64, meter::Message::Count).await.unwrap();
    client.flush().await.unwrap();
    let discarded = async || node.router().devices()[0].dispatcher.lock().events_discarded();
    eventually("the event is dropped", discarded, |count| *count == 1).await;
    // The error acknowledges nothing.
    for accepts in [false, true] {
        let mut consumer = open(&client).await;
        assert_eq!(consumer.next().await.err().map(|error| error.code()), Some(Code::EventGap));
        if accepts {
            consumer.accept_gaps();
            assert_eq!(consumer.next().await.unwrap().gap().unwrap().events_max, Some(1));
        }
    }
}
