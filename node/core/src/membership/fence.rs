//! Fences a cluster that `cluster recover` has replaced.
//!
//! A node learns that its cluster was replaced from the [cluster id](succession) in a handshake with another node,
//! whichever side opened the connection. The node records the successor beside its Raft log, stops, and refuses to
//! start again. Only nodes can cause this, because a handshake requires a node certificate.
//!
//! The recovered cluster may run at addresses that the old nodes do not know, so its first node also calls the old
//! nodes. Before it recovers a cluster, `cluster recover` uses [`probe`] to check that the old cluster is really lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::peers::{PeerHello, PeerName, PeerRefused, PeerService, Peers};
use ringhold_cluster::state::{NodeNumber, id_text};
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::succession::{self, ClusterId};
use ringhold_wire::tls::Identity;
use ringhold_wire::wire::{Request, Response, admin};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::calls::call;
use super::protocol::{self, Message, Reply};
use super::{Cluster, Error};
use crate::runtime::signal::Signal;

/// The log's record of the [`Successor`] of the node's cluster.
const SUCCESSOR: &str = "successor";
/// The log's record of the [`OldNodes`], on the first node of a recovered cluster.
const OLD_NODES: &str = "old-nodes";
/// The interval between calls to the old nodes.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);
/// For how long after a recovery the old nodes are called: 30 days.
const NOTIFY_PERIOD_US: u64 = 30 * 86_400 * 1_000_000;
/// The timeout for a call, including the handshake.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout for a probed node to confirm that it has a quorum.
const QUORUM_TIMEOUT_MS: u64 = 2_000;

/// The cluster that has replaced a node's cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub cluster: ClusterId,
    /// The address of the node that reported the successor.
    pub address: String,
}

impl Successor {
    /// Explains why the node does not serve, and how to proceed.
    pub(super) fn explain(&self) -> String {
        format!(
            "this node's cluster was replaced by cluster {} (`ringhold cluster recover`), which was seen at {}. The node no longer \
             serves from this data directory. Move the directory away, and join the recovered cluster with an empty one and a new \
             token. If the recovery was a mistake, see docs/runbooks/lost-majority.md",
            id_text(&self.cluster),
            self.address
        )
    }
}

/// The nodes of the cluster that a recovered cluster has replaced.
#[derive(Serialize, Deserialize)]
struct OldNodes {
    addresses: BTreeSet<String>,
    /// When to stop calling the old nodes, in microseconds since the Unix epoch.
    until_us: u64,
}

/// Reads from a node's log which cluster has replaced the node's cluster, if the node has learned of one.
///
/// # Errors
/// The log cannot be read.
pub fn successor(log: &RaftLog) -> Result<Option<Successor>, Error> {
    read(log, SUCCESSOR)
}

/// Records the addresses that the first node of a recovered cluster calls to fence the old nodes.
///
/// # Errors
/// The log cannot be written.
pub fn record_old_nodes(log: &RaftLog, addresses: BTreeSet<String>, now_us: u64) -> Result<(), Error> {
    write(log, OLD_NODES, &OldNodes { addresses, until_us: now_us + NOTIFY_PERIOD_US })
}

fn read<T: DeserializeOwned>(log: &RaftLog, name: &str) -> Result<Option<T>, Error> {
    log.record(name)?.map(|bytes| protocol::decode(&bytes).map_err(Error::Record)).transpose()
}

fn write(log: &RaftLog, name: &str, value: &impl Serialize) -> Result<(), Error> {
    Ok(log.set_record(name, &protocol::encode(value).map_err(Error::Record)?)?)
}

/// Passes the successor from the handshake that finds it to the task that stops the node.
#[derive(Default)]
pub(super) struct Fence {
    successor: OnceLock<Successor>,
    found: Signal,
}

impl Cluster {
    /// Fences this node if the node at `address` belongs to a cluster that has replaced its own.
    pub(super) fn fence_if_replaced_by(&self, cluster: ClusterId, address: &str) {
        let own = self.known.lock().belongs.as_ref().map(|belongs| belongs.cluster);
        if own.is_some_and(|own| succession::replaces(&cluster, &own)) {
            self.fence.successor.get_or_init(|| Successor { cluster, address: address.into() });
            self.fence.found.set();
        }
    }

    /// Resolves once the node has learned that its cluster was replaced, and has recorded that for its next start.
    pub(super) async fn fenced(&self) -> Successor {
        self.fence.found.wait().await;
        let successor = self.fence.successor.get().expect("it is set before the signal").clone();
        if let Err(why) = write(&self.options.log, SUCCESSOR, &successor) {
            tracing::error!(
                "cannot record that the node's cluster was replaced, so do not start the node again: {why}"
            );
        }
        successor
    }

    /// Runs the start of the node, unless its cluster is known to be replaced or turns out to be.
    pub(super) async fn unless_fenced<T>(&self, start: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let successor = match successor(&self.options.log)? {
            Some(successor) => successor,
            None => tokio::select! {
                biased;
                successor = self.fenced() => successor,
                started = start => return started,
            },
        };
        Err(Error::Unwanted { why: PeerRefused::Service(successor.explain()), address: successor.address })
    }

    /// Calls the nodes of the cluster that this one has replaced, if any: the handshake fences them. Never returns.
    pub(super) async fn notify_old_nodes(self: &Arc<Cluster>) {
        match read(&self.options.log, OLD_NODES) {
            Ok(Some(old)) => self.call_old_nodes(old).await,
            Ok(None) => {}
            Err(why) => tracing::warn!("cannot read the addresses of the replaced cluster's nodes: {why}"),
        }
        std::future::pending().await
    }

    async fn call_old_nodes(self: &Arc<Cluster>, OldNodes { mut addresses, until_us }: OldNodes) {
        let network = &self.options.network;
        // A separate pool, so that the back-off after these calls does not delay a new node that joins at an old
        // address.
        let service: Weak<Cluster> = Arc::downgrade(self);
        let peers = Peers::new(network.clone(), self.options.identity.clone(), service);
        while !addresses.is_empty() && network.wall_us() < until_us {
            for member in self.state().nodes.values() {
                if addresses.remove(&member.address) {
                    peers.forget(&member.address);
                }
            }
            let mut calls = JoinSet::new();
            for address in &addresses {
                let (peers, address) = (peers.clone(), address.clone());
                calls.spawn(async move { call(&peers, &address, None, &Message::Present, CALL_TIMEOUT).await.is_ok() });
            }
            calls.join_all().await;
            sleep(NOTIFY_INTERVAL).await;
        }
    }
}

/// A running node that [`probe`] has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reached {
    pub address: String,
    pub cluster: ClusterId,
    pub number: NodeNumber,
    /// Whether the node has just confirmed that its cluster has a quorum.
    pub has_quorum: bool,
}

/// Returns the cluster members that run at these addresses, including those that are still starting. `identity` must be
/// a node's.
pub async fn probe(network: Arc<dyn Network>, identity: Identity, addresses: BTreeSet<String>) -> Vec<Reached> {
    let mut probes = JoinSet::new();
    for address in addresses {
        probes.spawn(probe_one(network.clone(), identity.clone(), address));
    }
    probes.join_all().await.into_iter().flatten().collect()
}

async fn probe_one(network: Arc<dyn Network>, identity: Identity, address: String) -> Option<Reached> {
    let mut name = PeerName { name: "cluster recover".into(), ..PeerName::default() };
    network.random(&mut name.id);
    let prober = Arc::new(Prober { name, hello: Mutex::default() });
    let service: Weak<Prober> = Arc::downgrade(&prober);
    let peers = Peers::new(network, identity, service);
    let status = Request::Cluster(admin::Request::Status { within_ms: QUORUM_TIMEOUT_MS });
    let has_quorum = match call(&peers, &address, None, &Message::Request(Box::new(status)), CALL_TIMEOUT).await {
        Ok(Reply::Response(response)) => {
            matches!(*response, Response::Cluster(admin::Response::Status(status)) if status.agreed)
        }
        _ => false,
    };
    let hello = prober.hello.lock().take()?;
    Some(Reached { address, cluster: hello.cluster?, number: hello.node.number?, has_quorum })
}

/// Introduces itself as a node without a cluster, which the members of any cluster answer, and stores the other node's
/// hello.
struct Prober {
    name: PeerName,
    hello: Mutex<Option<PeerHello>>,
}

impl PeerService for Prober {
    fn about(&self) -> PeerHello {
        PeerHello::new(concat!("ringhold ", env!("CARGO_PKG_VERSION")), self.name.clone())
    }

    fn judge(&self, hello: &PeerHello, _from: SocketAddr) -> Result<(), PeerRefused> {
        *self.hello.lock() = Some(hello.clone());
        Ok(())
    }

    fn answer(&self, _from: PeerName, _request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async { Err("`cluster recover` answers no requests".into()) })
    }
}
