//! Named consumers of events. The simulator tests them under failures.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{Client, Code, Consumer, Error, EventBatch, Options};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Registry, Timestamp, backup};
use ringhold_actor::actor::Actor;
use ringhold_cluster::state::{Command, Quota, ranges};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Permission, Role};
use tokio::time::timeout;

use crate::backup::{config, start_on};
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{PATIENCE, eventually};

const PLANES: u32 = 50;

#[ringhold::actor(key = Text<8>)]
pub mod plane {
    pub struct State {
        pub flights: u32,
    }

    pub enum Message {
        /// Faults without seats.
        Departed { delay: u32, seats: u32 },
    }

    pub enum Reply {
        Late { minutes: u32 },
        Flights { count: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Departed { delay, seats } = message;
        ctx.emit(Reply::Late { minutes: delay });
        state.flights += seats / seats;
        ctx.reply(Reply::Flights { count: state.flights });
    }
}

/// Its event has another tag and another field, and there is a second one.
#[ringhold::actor(name = "plane", key = Text<8>, version = 2)]
pub mod newer {
    pub struct State {
        pub flights: u32,
    }

    pub enum Message {
        Departed { delay: u32, seats: u32 },
    }

    pub enum Reply {
        Grounded,
        Flights {
            count: u32,
        },
        Late {
            #[default(100)]
            seats: u32,
            minutes: u32,
        },
    }

    pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Departed { seats: 0, .. } => ctx.emit(Reply::Grounded),
            Message::Departed { delay, seats } => ctx.emit(Reply::Late { seats, minutes: delay }),
        }
    }

    #[retired]
    pub mod v1 {
        pub enum Reply {
            Late { minutes: u32 },
            Flights { count: u32 },
        }
    }
}

/// An event's id, key and minutes.
type Late = (u64, String, u32);

fn registry() -> Registry {
    types![plane::Actor]()
}

fn options(node: &Node, authority: &Authority) -> Options {
    setup::options(node, authority, Role::Operator).with::<plane::Actor>()
}

async fn connect(node: &Node, authority: &Authority) -> Client {
    Client::connect(options(node, authority)).await.unwrap()
}

async fn open(client: &Client, name: &str) -> Consumer<plane::Actor> {
    client.consumer(name).await.unwrap()
}

/// Sends one departure for each delay.
async fn depart(client: &Client, delays: Range<u32>) {
    for delay in delays {
        client
            .tell(format!("N{}", delay % PLANES).as_str(), plane::Message::Departed { delay, seats: 1 })
            .await
            .unwrap();
    }
}

async fn next<A: Actor>(consumer: &mut Consumer<A>) -> EventBatch<A> {
    timeout(PATIENCE, consumer.next()).await.expect("an event arrives").unwrap()
}

/// Receives exactly the events of these departures, in order for each plane. Also returns the last batch.
async fn receive(consumer: &mut Consumer<plane::Actor>, delays: Range<u32>) -> (Vec<Late>, EventBatch<plane::Actor>) {
    let mut events: Vec<Late> = Vec::new();
    let mut last = BTreeMap::new();
    loop {
        let batch = next(consumer).await;
        assert_eq!(batch.gap(), None);
        for event in batch.events() {
            let plane::Reply::Late { minutes } = event.value().unwrap() else { panic!("a reply is no event") };
            let key = event.key().text().unwrap().to_owned();
            assert_eq!(key, format!("N{}", minutes % PLANES));
            let before = last.insert(key.clone(), (event.id(), minutes));
            assert!(before.is_none_or(|(id, before)| id < event.id() && before < minutes));
            events.push((event.id(), key, minutes));
        }
        if events.len() >= delays.len() {
            events.sort_by_key(|(.., minutes)| *minutes);
            assert!(events.iter().map(|(.., minutes)| *minutes).eq(delays), "{events:?}");
            return (events, batch);
        }
    }
}

fn code<T>(result: Result<T, Error>) -> Option<Code> {
    result.err().map(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_a_consumer_gets_only_its_unacknowledged_events_with_the_same_ids() {
    for fast in [vec![], vec!["plane".to_owned()]] {
        let authority = setup::authority();
        let mut setup = Setup::new(1, &authority, registry);
        setup.config.actors.fast = fast;
        // Neither events nor acknowledgements may wait for a periodic checkpoint.
        setup.config.checkpoints.interval = Duration::from_secs(600);
        let node = setup.start().await;
        let client = connect(&node, &authority).await;
        let mut pager = open(&client, "pager").await;
        drop(open(&client, "archive").await);
        let before = Timestamp::now();
        client.ask("N1", plane::Message::Departed { delay: 1, seats: 0 }).await.unwrap_err();
        depart(&client, 100..300).await;
        let (_, batch) = receive(&mut pager, 100..300).await;
        let is_recent = |time: Timestamp| time.as_secs().abs_diff(before.as_secs()) <= PATIENCE.as_secs();
        assert!(batch.events().all(|event| is_recent(event.time())));
        batch.ack().await.unwrap();
        depart(&client, 300..400).await;
        let (unacknowledged, _) = receive(&mut pager, 300..400).await;
        drop((pager, batch, client, node));

        let node = setup.start().await;
        let client = connect(&node, &authority).await;
        assert_eq!(receive(&mut open(&client, "pager").await, 300..400).await.0, unacknowledged);
        assert_eq!(receive(&mut open(&client, "archive").await, 100..400).await.0[200..], unacknowledged);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_instance_and_a_deletion_fence_a_consumer() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let client = connect(&node, &authority).await;
    let mut old = open(&client, "pager").await;
    depart(&client, 0..10).await;
    let (events, batch) = receive(&mut old, 0..10).await;
    let mut new = open(&client, "pager").await;
    assert_eq!(
        [code(batch.ack().await), code(old.next().await), code(old.next().await)],
        [Some(Code::ConsumerFenced); 3]
    );
    assert_eq!(receive(&mut new, 0..10).await.0, events);
    let listed = client.consumers().await.unwrap();
    assert_eq!((listed.len(), &*listed[0].type_name, &*listed[0].name), (1, "plane", "pager"));

    client.delete_consumer("plane", "pager").await.unwrap();
    assert_eq!(code(new.next().await), Some(Code::ConsumerFenced));
    assert_eq!(code(client.delete_consumer("plane", "pager").await), Some(Code::NotFound));
    let mut again = open(&client, "pager").await;
    depart(&client, 10..20).await;
    receive(&mut again, 10..20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_needs_a_valid_name_a_known_type_and_checkpoints() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    (setup.config.checkpoints.enabled, setup.checkpoints) = (false, None);
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    for name in ["", "a\n", &"a".repeat(65)] {
        assert_eq!(code(client.consumer::<plane::Actor>(name).await), Some(Code::InvalidArgument));
    }
    assert_eq!(code(client.consumer::<crate::events::beacon::Actor>("a").await), Some(Code::UnknownType));
    assert_eq!(code(client.consumer::<plane::Actor>("a").await), Some(Code::NoCheckpoints));
    assert_eq!(client.consumers().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn at_the_quota_senders_wait_and_are_told_which_consumer_lags() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let client = connect(&node, &authority).await;
    let mut pager = open(&client, "pager").await;
    let mut archive = open(&client, "archive").await;
    depart(&client, 0..100).await;
    receive(&mut pager, 0..100).await.1.ack().await.unwrap();
    let (_, held) = receive(&mut archive, 0..100).await;
    client.admin().set_settings(&[("event_bytes", "2000")]).await.unwrap();
    // A request about events applies the new setting.
    let mut pager = open(&client, "pager").await;

    let impatient = Options { stuck_after: Duration::from_millis(200), ..options(&node, &authority) };
    let sender = Client::connect(impatient).await.unwrap();
    depart(&sender, 100..101).await;
    eventually("the sender is told why it waits", async || sender.cause_of_delay(), Option::is_some).await;
    let error = sender.flush().await.unwrap_err().to_string();
    assert!(error.contains("the consumer `archive` of `plane` lags"), "{error}");
    held.ack().await.unwrap();
    receive(&mut archive, 100..101).await;
    receive(&mut pager, 100..101).await;
    eventually("the message is confirmed", async || sender.cause_of_delay(), Option::is_none).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn events_follow_their_shards_from_inside_the_workers() {
    for kind in [DeviceKind::Cpu, DeviceKind::Emulated] {
        let authority = setup::authority();
        let mut setup = Setup::new(1, &authority, registry);
        setup.config.devices = setup::in_process(&[kind, DeviceKind::Cpu], 2);
        setup.devices = Arc::new(RingDevices::default());
        // Events then wait inside the workers.
        setup.config.queues.egress_slots = 16;
        let node = setup.start_member(None).await;
        let client = connect(&node, &authority).await;
        let mut pager = open(&client, "pager").await;
        drop(open(&client, "archive").await);
        let devices: Vec<_> = node.cluster().unwrap().state().devices.keys().copied().collect();
        let mut events = Vec::new();
        for (round, to) in (0..4).zip(devices.iter().cycle()) {
            let state = node.cluster().unwrap().state();
            let others = (0..state.shards.len()).filter(|shard| state.owner_of(*shard) != Some(*to));
            let delays = round * 2_000..(round + 1) * 2_000;
            depart(&client, delays.clone()).await;
            client.flush().await.unwrap();
            client.admin().migrate(ranges(others.map(|shard| shard as u32)), *to).await.unwrap();
            let (received, batch) = receive(&mut pager, delays).await;
            events.extend(received);
            batch.ack().await.unwrap();
        }
        assert_eq!(receive(&mut open(&client, "archive").await, 0..8_000).await.0, events, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn consumers_of_either_version_read_the_events_of_the_other() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    let mut old = open(&client, "old").await;
    drop(open(&client, "new").await);
    depart(&client, 7..8).await;
    receive(&mut old, 7..8).await;
    client.close().await.unwrap();
    setup.config.node.listen = node.address();
    assert!(node.drain().await.complete);

    setup.types = types![newer::Actor];
    let node = setup.start().await;
    let client = Client::connect(setup::options(&node, &authority, Role::Client).with::<newer::Actor>()).await.unwrap();
    let batch = next(&mut client.consumer::<newer::Actor>("new").await.unwrap()).await;
    let values: Vec<_> = batch.events().map(|event| event.value().unwrap()).collect();
    assert_eq!(values, [newer::Reply::Late { seats: 100, minutes: 7 }]);
    client.tell("N8", newer::Message::Departed { delay: 8, seats: 180 }).await.unwrap();
    receive(&mut old, 8..9).await;
    client.tell("N8", newer::Message::Departed { delay: 0, seats: 0 }).await.unwrap();
    let batch = next(&mut old).await;
    assert_eq!(batch.events().map(|event| code(event.value())).collect::<Vec<_>>(), [Some(Code::ClientLayout)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_running_consumer_acknowledges_again_what_an_older_checkpoint_has_brought_back() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    let node = setup.start().await;
    setup.config.node.listen = node.address();
    let client = connect(&node, &authority).await;
    let mut pager = open(&client, "pager").await;
    depart(&client, 0..100).await;
    let (_, batch) = receive(&mut pager, 0..100).await;
    client.admin().set_settings(&[("event_bytes", "2000")]).await.unwrap();
    client.close().await.unwrap();
    assert!(node.drain().await.complete);
    let older = InMemory::default();
    let disk = setup.checkpoints.clone().unwrap();
    let mut from = Vec::new();
    while let Some(key) = disk.first_from(&from).unwrap() {
        older.put(&key, &disk.get(&key).unwrap().unwrap()).unwrap();
        from = [&key[..], &[0]].concat();
    }

    let node = setup.start().await;
    batch.ack().await.unwrap();
    assert!(node.drain().await.complete);
    setup.checkpoints = Some(Arc::new(older));
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    // Opening a consumer applies the quota. The message then waits while the old events fill it.
    drop(open(&client, "archive").await);
    client.delete_consumer("plane", "archive").await.unwrap();
    depart(&client, 100..101).await;
    receive(&mut pager, 100..101).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tenants_have_their_own_consumers_and_observers_only_list_them() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, types![plane::Actor, crate::events::beacon::Actor]);
    setup.config.actors.shared = vec!["beacon".into()];
    let node = setup.start().await;
    let propose = async |command| node.cluster().unwrap().control().propose(command, PATIENCE).await.unwrap().unwrap();
    propose(Command::SetTenant { name: "acme".into(), quota: Quota::default() }).await;
    let connect = async |tenant, role| {
        Client::connect(setup::options_of(&node, &authority, tenant, role).with::<plane::Actor>()).await.unwrap()
    };
    let acme = connect("acme", Permission::Use).await;
    let default = connect("default", Permission::Use).await;
    let mut of_acme = open(&acme, "pager").await;
    assert_eq!(code(default.delete_consumer("plane", "pager").await), Some(Code::NotFound));
    let mut of_default = open(&default, "pager").await;
    depart(&acme, 0..30).await;
    depart(&default, 30..50).await;
    receive(&mut of_acme, 0..30).await;
    receive(&mut of_default, 30..50).await;
    assert_eq!(code(acme.consumer::<crate::events::beacon::Actor>("pager").await), Some(Code::Denied));

    let observer = connect("acme", Permission::Observe).await;
    assert_eq!(observer.consumers().await.unwrap().len(), 1);
    assert_eq!(code(observer.consumer::<plane::Actor>("pager").await), Some(Code::Denied));
    assert_eq!(code(observer.delete_consumer("plane", "pager").await), Some(Code::Denied));
    propose(Command::LimitTenant { number: 1, actors: Some(0) }).await;
    propose(Command::RemoveTenant { number: 1 }).await;
    let left: Vec<_> = node.cluster().unwrap().state().consumers().map(|consumer| consumer.opening.tenant).collect();
    assert_eq!(left, [0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restored_cluster_has_the_events_of_its_backup_and_reuses_no_id() {
    let folder = tempfile::tempdir().unwrap();
    let (node, options) = start_on(&folder.path().join("first"), registry(), &[]).await;
    let client = Client::connect(options.with::<plane::Actor>()).await.unwrap();
    let mut pager = open(&client, "pager").await;
    depart(&client, 0..50).await;
    receive(&mut pager, 0..50).await.1.ack().await.unwrap();
    depart(&client, 50..100).await;
    let (saved, _) = receive(&mut pager, 50..100).await;
    backup::fetch(&client, PATIENCE, &folder.path().join("backup"), &mut |_, _| ()).await.unwrap();
    depart(&client, 100..150).await;
    let (undone, batch) = receive(&mut pager, 100..150).await;
    batch.ack().await.unwrap();
    drop((pager, batch, client, node));

    let mut config = config();
    config.node.data_dir = folder.path().join("restored");
    let verified = backup::verify(&folder.path().join("backup"), &registry(), &mut |_, _| ()).unwrap();
    verified.restore(&config, &RealNetwork, &mut |_, _| ()).unwrap();
    let (_node, options) = start_on(&config.node.data_dir, registry(), &[]).await;
    let client = Client::connect(options.with::<plane::Actor>()).await.unwrap();
    let mut pager = open(&client, "pager").await;
    assert_eq!(receive(&mut pager, 50..100).await.0, saved);
    depart(&client, 100..150).await;
    let (again, _) = receive(&mut pager, 100..150).await;
    assert!(again.iter().all(|(id, ..)| undone.iter().all(|(before, ..)| id != before)));
}
