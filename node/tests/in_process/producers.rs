//! Named producers. The simulator tests them under failures.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{Client, Code, Error, Producer};
use ringhold::node::Node;
use ringhold::shipped::counter::{self, Message, Reply};
use ringhold::{Registry, backup};
use ringhold_cluster::state::{Command, Quota};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Permission, Role};

use crate::backup::{config, start_on};
use crate::node_lanes::Machine;
use crate::setup::{self, Setup, types};
use crate::testkit::PATIENCE;
use crate::upgrades::{first, second};

const COUNTERS: u64 = 10;

fn registry() -> Registry {
    types![counter::Actor]()
}

async fn connect(node: &Node, authority: &Authority) -> Client {
    Client::connect(setup::options(node, authority, Role::Operator).with::<counter::Actor>()).await.unwrap()
}

/// Adds 1 for each offset.
async fn send(producer: &mut Producer, offsets: Range<u64>) -> Result<(), Error> {
    for offset in offsets {
        producer.tell_at(offset, offset % COUNTERS, Message::Add { amount: 1 }).await?;
    }
    Ok(())
}

async fn total(client: &Client) -> u64 {
    let mut total = 0;
    let add = |_, Reply::Count { count }| total += count;
    client.ask_all(0..COUNTERS, Message::Read, PATIENCE, add).await.unwrap();
    total
}

fn code<T>(result: Result<T, Error>) -> Option<Code> {
    result.err().map(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_producer_continues_after_a_restart_and_fences_its_previous_instance() {
    let authority = setup::authority();
    let setup = Setup::new(2, &authority, registry);
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    let mut old = client.producer("a").await.unwrap();
    send(&mut old, 0..100).await.unwrap();
    old.flush().await.unwrap();
    assert_eq!((old.position(), code(send(&mut old, 99..100).await)), (100, Some(Code::InvalidArgument)));
    assert_eq!(code(send(&mut old, u64::MAX - 1..u64::MAX).await), Some(Code::InvalidArgument));
    send(&mut old, 100..150).await.unwrap();
    old.client().flush().await.unwrap();
    let mut new = client.producer("a").await.unwrap();
    assert_eq!(new.reached().await.unwrap(), 150);
    assert_eq!(code(send(&mut old, 150..160).await.and(old.flush().await)), Some(Code::ProducerFenced));
    assert_eq!(total(&client).await, 150);
    drop((old, new));
    client.close().await.unwrap();
    assert!(node.drain().await.complete);

    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    let mut producer = client.producer("a").await.unwrap();
    send(&mut producer, 0..200).await.unwrap();
    producer.close().await.unwrap();
    let listed = client.producers().await.unwrap();
    assert_eq!((total(&client).await, listed.len(), &*listed[0].name, listed[0].position), (200, 1, "a", 200));

    let mut deleted = client.producer("a").await.unwrap();
    assert_eq!(
        [code(client.delete_producer("a").await), code(deleted.flush().await)],
        [None, Some(Code::ProducerFenced)]
    );
    assert_eq!(code(client.delete_producer("a").await), Some(Code::NotFound));
    let mut producer = client.producer("a").await.unwrap();
    producer.tell(0u64, Message::Add { amount: 1 }).await.unwrap();
    producer.flush().await.unwrap();
    assert_eq!((producer.position(), total(&client).await), (1, 201));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_producer_resends_to_a_node_that_has_forgotten_it_but_not_to_another_cluster() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    setup.config.checkpoints.interval = Duration::from_secs(600);
    let node = setup.start().await;
    let (address, client) = (node.address(), connect(&node, &authority).await);
    let mut producer = client.producer("a").await.unwrap();
    send(&mut producer, 0..50).await.unwrap();
    producer.client().flush().await.unwrap();
    drop((client, node));

    // Two hours later, the node commits at an address that the producer does not know.
    let later_us = 7_200_000_000;
    setup.network = Arc::new(Machine { ahead_us: later_us.into(), steady_ahead_us: later_us });
    let node = setup.start().await;
    connect(&node, &authority).await.producer("b").await.unwrap().close().await.unwrap();
    assert!(node.drain().await.complete);
    setup.config.node.listen = address;
    let node = setup.start().await;
    send(&mut producer, 50..80).await.unwrap();
    producer.flush().await.unwrap();
    assert_eq!(total(&connect(&node, &authority).await).await, 80);
    assert!(node.drain().await.complete);

    let mut other = Setup::new(2, &authority, registry);
    other.config.node.listen = address;
    let _node = other.start().await;
    let error = send(&mut producer, 80..90).await.and(producer.flush().await).unwrap_err();
    assert!(error.code() == Code::ProducerFenced && error.to_string().contains("restored or replaced"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_needs_a_valid_name_and_checkpoints() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    (setup.config.checkpoints.enabled, setup.checkpoints) = (false, None);
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    for (name, expected) in [("", Code::InvalidArgument), ("a\n", Code::InvalidArgument), ("a", Code::NoCheckpoints)] {
        assert_eq!(code(client.producer(name).await), Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tenants_have_their_own_producers_and_observers_have_none() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let add = Command::SetTenant { name: "acme".into(), quota: Quota::default() };
    node.cluster().unwrap().control().propose(add, PATIENCE).await.unwrap().unwrap();
    let connect = async |tenant, role| {
        Client::connect(setup::options_of(&node, &authority, tenant, role).with::<counter::Actor>()).await.unwrap()
    };
    let clients = [connect("acme", Permission::Use).await, connect("default", Permission::Use).await];
    let producers = [clients[0].producer("a").await.unwrap(), clients[1].producer("a").await.unwrap()];
    for ((client, mut producer), rows) in clients.iter().zip(producers).zip([30, 20]) {
        send(&mut producer, 0..rows).await.unwrap();
        producer.close().await.unwrap();
        assert_eq!((total(client).await, client.producers().await.unwrap()[0].position), (rows, rows));
    }
    assert_eq!(code(connect("acme", Permission::Observe).await.delete_producer("a").await), Some(Code::Denied));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restored_cluster_continues_where_its_backup_ends() {
    let folder = tempfile::tempdir().unwrap();
    let (node, options) = start_on(&folder.path().join("first"), registry(), &[]).await;
    let client = Client::connect(options.with::<counter::Actor>()).await.unwrap();
    let mut producer = client.producer("a").await.unwrap();
    send(&mut producer, 0..50).await.unwrap();
    producer.flush().await.unwrap();
    send(&mut producer, 50..70).await.unwrap();
    producer.client().flush().await.unwrap();
    assert_eq!(total(&client).await, 70);
    backup::fetch(&client, PATIENCE, &folder.path().join("backup"), &mut |_, _| ()).await.unwrap();
    send(&mut producer, 70..90).await.unwrap();
    producer.close().await.unwrap();
    drop((client, node));

    let mut config = config();
    config.node.data_dir = folder.path().join("restored");
    let verified = backup::verify(&folder.path().join("backup"), &registry(), &mut |_, _| ()).unwrap();
    verified.restore(&config, &RealNetwork, &mut |_, _| ()).unwrap();
    let (_node, options) = start_on(&config.node.data_dir, registry(), &[]).await;
    let client = Client::connect(options.with::<counter::Actor>()).await.unwrap();
    let mut producer = client.producer("a").await.unwrap();
    assert!([50, 70].contains(&producer.position()), "{}", producer.position());
    send(&mut producer, 0..100).await.unwrap();
    producer.close().await.unwrap();
    assert_eq!(total(&client).await, 100);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_messages_of_an_older_client_keep_their_offsets() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, types![second::Actor]).start().await;
    let options = setup::options(&node, &authority, Role::Operator).with::<first::Actor>();
    let client = Client::connect(options).await.unwrap();
    for rows in [2, 3] {
        let mut producer = client.producer("a").await.unwrap();
        for offset in 0..rows {
            producer.tell_at(offset, 1u64, first::Message::Pay { amount: 5 }).await.unwrap();
        }
        producer.client().flush().await.unwrap();
    }
    assert_eq!(client.ask(1u64, first::Message::Read).await.unwrap(), first::Reply::Is { balance: 15 });
}
