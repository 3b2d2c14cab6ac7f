//! The nodes that bear the load, and their clients.

use std::time::Duration;

use ringhold::client::{Client, Options};

use super::Arguments;
use crate::harness::{self, Cluster, Failure, Settings};

/// Longer than the default, so that a busy node does not count as dead when nodes, device hosts and clients share a few cores.
const LEASE: Duration = Duration::from_secs(3);

/// How much each client may send ahead of a checkpoint. A few clients here stand in for many.
const RETAINED_BYTES: usize = 256 << 20;

/// Starts fresh nodes that share the shards, each with one CPU device. They use defaults except for the lease and the arguments.
pub async fn start(arguments: &Arguments) -> Result<Cluster, Failure> {
    let (count, workers, more) = (arguments.nodes, arguments.workers, arguments.set.clone());
    let cluster = Cluster::start(count, Settings { workers, more, ..Settings::new(LEASE, false) }).await?;
    if count > 1 {
        cluster.deal().await?;
    }
    Ok(cluster)
}

/// Returns the options of a client of all nodes.
pub fn options(cluster: &Cluster) -> Result<Options, Failure> {
    let all: Vec<usize> = (0..cluster.nodes.len()).collect();
    Ok(Options { retained_bytes: RETAINED_BYTES, ..cluster.options(&all)? })
}

pub async fn clients(cluster: &Cluster, count: u64) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::connect(options(cluster)?).await?);
    }
    Ok(clients)
}

/// Connects clients for the steady load, which batch messages for the time given by `--gather`.
pub async fn senders(cluster: &Cluster, arguments: &Arguments, count: u64) -> Result<Vec<Client>, Failure> {
    let clients = clients(cluster, count).await?;
    clients.iter().for_each(|client| client.gather(4096, Duration::from_millis(arguments.gather)));
    Ok(clients)
}

/// Waits until the nodes have handled everything that was sent, including messages between actors on different nodes.
pub async fn settle(clients: &[Client]) -> Result<(), Failure> {
    for client in clients.iter().chain(clients) {
        harness::settle(client).await?;
    }
    Ok(())
}

/// The totals of a node's devices.
#[derive(Clone, Debug, Default)]
pub struct Devices {
    /// The processes of its device hosts.
    pub hosts: Vec<u32>,
    pub restarts: u32,
    /// Messages that they have handled.
    pub handled: u64,
    /// Bytes of messages that wait for a checkpoint. `checkpoint_ms` is the longest of the devices' latest checkpoints.
    pub retained_bytes: u64,
    pub checkpoint_ms: u64,
    /// How long a device paused for its last checkpoint.
    pub pause_ms: u64,
}

pub async fn devices(client: &Client, timeout: Duration) -> Result<Devices, Failure> {
    let devices = harness::devices(client, timeout).await?;
    let checkpoints = || devices.iter().flat_map(|device| &device.checkpoints);
    Ok(Devices {
        hosts: devices.iter().filter_map(|device| device.pid).collect(),
        restarts: devices.iter().map(|device| device.restarts).sum(),
        handled: devices.iter().map(|device| device.handled).sum(),
        retained_bytes: checkpoints().map(|made| made.retained_bytes).sum(),
        checkpoint_ms: checkpoints().map(|made| made.took_us / 1000).max().unwrap_or(0),
        pause_ms: checkpoints().map(|made| made.pause_us / 1000).max().unwrap_or(0),
    })
}
