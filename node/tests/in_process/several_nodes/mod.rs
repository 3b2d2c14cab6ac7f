//! A client and several real nodes.

mod actors;
mod failovers;
mod long;
mod replicas;
mod shards;
mod stops;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold::client::{Client, Messages, Options, WINDOW};
use ringhold::config;
use ringhold::node::Node;
use ringhold::rt::Plain;
use ringhold::{ActorId, Key, Registry};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::control::{Control, failover};
use ringhold_cluster::jobs::{Blocking, Jobs};
use ringhold_cluster::placement;
use ringhold_cluster::state::{Command, NodeNumber, State, ranges};
use ringhold_node::device::host::{DeviceHost, Devices, Planned, RealDevices};
use ringhold_node::membership::MigrationRequest;
use ringhold_node::membership::shards::{ELSEWHERE, ShardSet};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::DeadLetter;
use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{LetterFilter, LetterRequest, Request, Response};
use tokio::task::JoinSet;

use crate::setup::{Setup, authority, types};
use crate::testkit::PATIENCE;
pub use actors::{account, cell, tally};

const KEYS: u64 = 40;
const LEASE: Duration = Duration::from_secs(10);

fn place(authority: &Authority, name: &str, lease: Duration) -> Setup {
    let mut setup = Setup::new(name.as_bytes()[0], authority, types![tally::Actor, account::Actor, cell::Actor]);
    setup.config.node.name = Some(name.into());
    setup.config.node.lease = lease;
    setup.config.checkpoints.committed_interval = Duration::from_secs(1);
    setup.config.actors.fast = vec!["cell".into()];
    setup
}

async fn read(client: &Client, key: u64) -> (u32, u32) {
    let tally::Reply::Next { number, out_of_order } =
        client.ask_with(Key(key), tally::Message::Read {}, PATIENCE).await.unwrap();
    (number, out_of_order)
}

/// Starts three voters with the replication settings of an earlier release. The second node holds the only replica of
/// the first node's device. One actor on that device has received ten messages.
async fn three_with_a_copy(authority: &Authority, places: &[Setup; 3]) -> [Node; 3] {
    let a = places[0].start_member(None).await;
    for (name, value) in [("replication_factor", "2"), ("min_copies", "1")] {
        let set = Command::Set { name: name.into(), value: value.into() };
        a.cluster().unwrap().control().propose(set, PATIENCE).await.unwrap().unwrap();
    }
    let b = places[1].start_member(Some(&a)).await;
    let c = places[2].start_member(Some(&a)).await;
    until(&c, "b has a copy, and all vote", |control| {
        control.state().devices[&0].in_sync == BTreeSet::from([1, 2]) && control.members().voters.len() == 3
    })
    .await;
    let client = client_of(authority, &[&a]).await;
    for number in 0..10 {
        client.ask_with(Key(7), tally::Message::Put { number }, PATIENCE).await.unwrap();
    }
    let _ = client.close().await;
    [a, b, c]
}

async fn client_of(authority: &Authority, nodes: &[&Node]) -> Client {
    let identity = authority.identity(Role::Operator, &RealNetwork).unwrap();
    let mut options = Options::new("", identity).with::<tally::Actor>().with::<account::Actor>().with::<cell::Actor>();
    options.addresses = nodes.iter().map(|node| node.address().to_string()).collect();
    Client::connect(options).await.unwrap()
}

/// Waits until the condition holds in this node's view of the cluster.
async fn until(node: &Node, what: &str, is_so: impl Fn(&Control) -> bool) {
    let (control, since) = (node.cluster().unwrap().control(), Instant::now());
    while !is_so(control) {
        assert!(since.elapsed() < PATIENCE, "{what}: {:#?}", control.state().devices);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
