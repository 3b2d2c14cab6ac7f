//! Nodes on this machine, each a process with its own device hosts, and their clients.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold_cluster::state::{DeviceNumber, NodeNumber};
use ringhold_kernels::outbox::{SHARDS, shard_of};
use ringhold_wire::wire::admin::{self, Migrated, Status};
use ringhold_wire::wire::{Request, Response};

use crate::Failure;
use crate::actors;

pub const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster in its own folder, which is removed with it.
pub struct Cluster {
    // Dropped before the folder.
    pub nodes: Vec<Node>,
    folder: tempfile::TempDir,
    settings: Settings,
}

/// The settings of all its nodes.
#[derive(Clone)]
pub struct Settings {
    pub lease: Duration,
    /// Whether the types in [`actors::COMMITTED`] are `committed`.
    pub committed: bool,
    /// The workers of each node's device.
    pub workers: u32,
    /// Further configuration, as `section.field = value`.
    pub more: Vec<String>,
}

impl Settings {
    pub fn new(lease: Duration, committed: bool) -> Settings {
        Settings { lease, committed, workers: 1, more: Vec::new() }
    }
}

/// A running node, killed when dropped.
pub struct Node {
    pub process: Child,
    pub address: String,
    pub data: PathBuf,
    pub number: NodeNumber,
}

impl Cluster {
    /// Starts a cluster of `count` nodes. Three of them vote if there are that many. The first node owns all shards.
    pub async fn start(count: usize, settings: Settings) -> Result<Cluster, Failure> {
        let mut cluster = Cluster { nodes: Vec::new(), folder: tempfile::tempdir()?, settings };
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
        let path = |what: &str| self.folder.path().join(format!("{name}{what}"));
        let (config, data, log) = (path(".toml"), path(""), path(".log"));
        let committed = if self.settings.committed { actors::COMMITTED } else { "" };
        fs::write(
            &config,
            format!(
                "{}\n[node]\nname = \"{name}\"\nlease = \"{}ms\"\n[actors]\ncommitted = [{committed}]\n[[devices]]\n\
                 kind = \"cpu\"\nworkers = {}\n",
                self.settings.more.join("\n"),
                self.settings.lease.as_millis(),
                self.settings.workers
            ),
        )?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["node", "start", "--json", "--listen", listen, "--data-dir"]).arg(&data);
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
        let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(fs::File::create(log)?).spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("it is piped")).read_line(&mut line)?;
        let said: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(address) = said["listening"].as_str().map(String::from) else {
            let _ = process.kill();
            let _ = process.wait();
            return Err(format!("node {number} did not start: {line}").into());
        };
        Ok(Node { process, address, data, number })
    }

    /// Adds the nodes' logs to an error.
    pub fn with_logs(&self, error: impl std::fmt::Display) -> Failure {
        let logs: String = (1..=self.nodes.len() + 1)
            .filter_map(|number| {
                let log = fs::read_to_string(self.folder.path().join(format!("n{number}.log"))).ok()?;
                Some(format!("\nthe log of node {number}:\n{log}"))
            })
            .collect();
        format!("{error}{logs}").into()
    }

    /// Returns the folder with the certificates of the first node.
    pub fn tls(&self) -> PathBuf {
        self.nodes[0].data.join("tls")
    }

    /// Connects a client that has the addresses of these nodes and tries them in this order.
    pub async fn client(&self, nodes: &[usize]) -> Result<Client, Failure> {
        Ok(Client::connect(self.options(nodes)?).await?)
    }

    /// Returns the options of such a client.
    pub fn options(&self, nodes: &[usize]) -> Result<Options, Failure> {
        let mut options = options(&self.nodes[0])?;
        options.addresses = nodes.iter().map(|node| self.nodes[*node].address.clone()).collect();
        Ok(options)
    }

    /// Polls the cluster's status until `is_so` holds.
    pub async fn until(&self, what: &str, is_so: impl Fn(&Status) -> bool) -> Result<Status, Failure> {
        let client = self.nodes[0].client().await?;
        let since = Instant::now();
        loop {
            if let Ok(status) = status(&client).await
                && is_so(&status)
            {
                return Ok(status);
            }
            if since.elapsed() > PATIENCE {
                return Err(self.with_logs(format!("it never came to it that {what}")));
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
        Ok(Client::connect(options(self)?).await?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn options(node: &Node) -> Result<Options, Failure> {
    options_at(&node.address, &node.data)
}

/// Returns the options of an operator's client for the node with this address and data folder.
pub fn options_at(address: &str, data: &Path) -> Result<Options, Failure> {
    let mut options = actors::with_types(Options::for_operator(address, data)?);
    options.ask_deadline = PATIENCE;
    Ok(options)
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
