//! Nodes on this machine, each a process with its device hosts, and their clients.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::state::{DeviceNumber, NodeNumber};
use ringhold_wire::wire::admin::{self, Migrated, Status};
use ringhold_wire::wire::{DeviceStatus, Request, Response, TypeLayout};

use super::process::{Process, this_program};
use super::{Failure, PATIENCE};

/// A cluster in a temporary directory.
pub struct Cluster {
    // Dropped before the directory.
    pub nodes: Vec<Node>,
    directory: tempfile::TempDir,
    settings: Settings,
}

/// The settings of all its nodes.
#[derive(Clone)]
pub struct Settings {
    pub lease: Duration,
    /// Whether the types `cell` and `wallet` are `committed`.
    pub committed: bool,
    /// The kind of each node's only device.
    pub kind: &'static str,
    /// The workers of that device.
    pub workers: u32,
    /// Further configuration, as `section.field = value`.
    pub more: Vec<String>,
}

impl Settings {
    pub fn new(lease: Duration, committed: bool) -> Settings {
        Settings { lease, committed, kind: "cpu", workers: 1, more: Vec::new() }
    }
}

/// A running node, killed when dropped.
pub struct Node {
    pub process: Process,
    pub address: String,
    pub data: PathBuf,
    pub number: NodeNumber,
}

impl Cluster {
    /// Starts a cluster of `count` nodes. Three of them vote if there are that many. The first node owns all shards.
    pub async fn start(count: usize, settings: Settings) -> Result<Cluster, Failure> {
        let mut cluster = Cluster { nodes: Vec::new(), directory: tempfile::tempdir()?, settings };
        for number in 1..=count {
            let node =
                cluster.start_node(number as NodeNumber, "127.0.0.1:0").await.map_err(|e| cluster.with_logs(e))?;
            if number == 1 {
                // Shards must move only when a measurement moves them.
                let manual = admin::Request::Set { name: "rebalance".into(), value: "manual".into() };
                ask(&node.client().await?, manual).await?;
            }
            cluster.nodes.push(node);
        }
        let voters = if count < 3 { 1 } else { 3 };
        let vote = |status: &Status| {
            let voters_now =
                status.nodes.iter().filter(|node| matches!(node.role, admin::Role::Voter | admin::Role::Leader));
            status.agreed && status.nodes.len() == count && voters_now.count() == voters
        };
        cluster.until("all vote", vote).await?;
        Ok(cluster)
    }

    /// Kills the only node with SIGKILL and starts it again. Returns the time at which it was started.
    pub async fn restart(&mut self) -> Result<Instant, Failure> {
        let address = self.nodes[0].address.clone();
        self.nodes.clear();
        let started = Instant::now();
        let node = self.start_node(1, &address).await.map_err(|e| self.with_logs(e))?;
        self.nodes.push(node);
        Ok(started)
    }

    async fn start_node(&self, number: NodeNumber, listen: &str) -> Result<Node, Failure> {
        let name = format!("n{number}");
        let path = |suffix: &str| self.directory.path().join(format!("{name}{suffix}"));
        let (config, data, log) = (path(".toml"), path(""), path(".log"));
        let committed = if self.settings.committed { r#""cell", "wallet""# } else { "" };
        fs::write(
            &config,
            format!(
                "{}\n[node]\nname = \"{name}\"\nlease = \"{}ms\"\n[actors]\ncommitted = [{committed}]\n[[devices]]\n\
                 kind = \"{}\"\nworkers = {}\n",
                self.settings.more.join("\n"),
                self.settings.lease.as_millis(),
                self.settings.kind,
                self.settings.workers
            ),
        )?;
        let mut command = this_program("node")?;
        command.args(["start", "--json", "--listen", listen, "--data-dir"]).arg(&data);
        command.arg("--config").arg(&config);
        if let Some(first) = self.nodes.first() {
            let client = first.client().await?;
            let token = match ask(&client, admin::Request::Token { valid_s: 600 }).await? {
                admin::Response::Token { text, .. } => text,
                other => return Err(format!("{other:?}").into()),
            };
            fs::write(path(".token"), token)?;
            command.args(["--join", &first.address, "--token"]).arg(path(".token"));
        }
        let (process, line) = Process::start_server(command.stdin(Stdio::null()).stderr(fs::File::create(log)?))?;
        let started: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
        let address = started["listening"].as_str().ok_or_else(|| format!("node {number} did not start: {line}"))?;
        Ok(Node { process, address: address.into(), data, number })
    }

    /// Adds the nodes' logs to an error.
    pub fn with_logs(&self, error: impl std::fmt::Display) -> Failure {
        let logs: String = (1..=self.nodes.len() + 1)
            .filter_map(|number| {
                let log = fs::read_to_string(self.directory.path().join(format!("n{number}.log"))).ok()?;
                Some(format!("\nthe log of node {number}:\n{log}"))
            })
            .collect();
        format!("{error}{logs}").into()
    }

    /// Returns the directory with the certificates of the first node.
    pub fn tls(&self) -> PathBuf {
        self.nodes[0].data.join("tls")
    }

    /// Connects a client that has the addresses of these nodes and tries them in this order.
    pub async fn client(&self, nodes: &[usize]) -> Result<Client, Failure> {
        Ok(Client::connect(self.options(nodes)?).await?)
    }

    /// Returns the options of such a client.
    pub fn options(&self, nodes: &[usize]) -> Result<Options, Failure> {
        let mut options = options_at(&self.nodes[0].address, &self.nodes[0].data)?;
        options.addresses = nodes.iter().map(|node| self.nodes[*node].address.clone()).collect();
        Ok(options)
    }

    /// Polls the cluster's status until it meets the condition.
    pub async fn until(&self, description: &str, condition: impl Fn(&Status) -> bool) -> Result<Status, Failure> {
        let client = self.nodes[0].client().await?;
        let since = Instant::now();
        loop {
            if let Ok(status) = status(&client).await
                && condition(&status)
            {
                return Ok(status);
            }
            if since.elapsed() > PATIENCE {
                return Err(self.with_logs(format!("timed out waiting until {description}")));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Distributes the shards evenly among the devices, in consecutive ranges.
    pub async fn deal(&self) -> Result<(), Failure> {
        let client = self.nodes[0].client().await?;
        let devices = status(&client).await?.devices;
        let (first, each) = (devices[0].number, SHARDS as u32 / devices.len() as u32);
        for (place, device) in (0..).zip(&devices).filter(|(_, device)| device.number != first) {
            migrate(&client, place * each..(place + 1) * each, device.number).await?;
        }
        Ok(())
    }

    /// Returns the node that owns each shard.
    pub async fn owners(&self) -> Result<Vec<NodeNumber>, Failure> {
        let client = self.nodes[0].client().await?;
        let nodes: BTreeMap<DeviceNumber, NodeNumber> =
            status(&client).await?.devices.iter().map(|device| (device.number, device.node)).collect();
        let owned = match ask(&client, admin::Request::Shards).await? {
            admin::Response::Shards(owned) => owned,
            other => return Err(format!("{other:?}").into()),
        };
        let mut owners = vec![0; SHARDS];
        for of in owned {
            for shard in of.shards.into_iter().flatten() {
                owners[shard as usize] = of.device.and_then(|device| nodes.get(&device).copied()).unwrap_or(0);
            }
        }
        Ok(owners)
    }
}

impl Node {
    pub async fn client(&self) -> Result<Client, Failure> {
        Ok(Client::connect(options_at(&self.address, &self.data)?).await?)
    }
}

/// Returns the options of an operator's client for the node with this address and data directory.
pub fn options_at(address: &str, data: &Path) -> Result<Options, Failure> {
    Ok(with_types(Options::for_operator(address, data)?))
}

/// Adds the running benchmark's actor types to a client's options, and sets a long deadline for asks.
pub fn with_types(options: Options) -> Options {
    let types = crate::registry().types().iter().map(|actor| TypeLayout::of(&actor.schema)).collect();
    Options { types, ask_deadline: PATIENCE, ..options }
}

/// Waits until every message is handled.
pub async fn settle(client: &Client) -> Result<(), Failure> {
    if !client.settle(PATIENCE).await?.settled {
        return Err(format!("the nodes were still busy {PATIENCE:?} after the last message").into());
    }
    Ok(())
}

/// Returns the devices of the client's node.
pub async fn devices(client: &Client, timeout: Duration) -> Result<Vec<DeviceStatus>, Failure> {
    match client.request(Request::Devices, timeout).await? {
        Response::Devices(devices) => Ok(devices),
        other => Err(format!("{other:?}").into()),
    }
}

/// Sends an admin request to the cluster.
pub async fn ask(client: &Client, request: admin::Request) -> Result<admin::Response, Failure> {
    match client.request(Request::Cluster(request), PATIENCE).await? {
        Response::Cluster(response) => Ok(response),
        other => Err(format!("{other:?}").into()),
    }
}

pub async fn status(client: &Client) -> Result<Status, Failure> {
    match ask(client, admin::Request::Status { within_ms: 2_000 }).await? {
        admin::Response::Status(status) => Ok(*status),
        other => Err(format!("{other:?}").into()),
    }
}

pub async fn migrate(client: &Client, shards: std::ops::Range<u32>, to: DeviceNumber) -> Result<Migrated, Failure> {
    match ask(client, admin::Request::Migrate { shards: vec![shards], to }).await? {
        admin::Response::Migrated(migrated) => Ok(migrated),
        other => Err(format!("{other:?}").into()),
    }
}

/// Returns the shard of an actor.
pub fn shard(key: u64) -> usize {
    shard_of(Key(key)) as usize
}
