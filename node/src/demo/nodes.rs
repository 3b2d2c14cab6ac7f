//! The demo's own cluster: nodes on this machine, each a process of this binary, as `ringhold node start` runs it.
//!
//! [`Nodes::start`] returns once the cluster can survive the loss of any one node: every node is a voter and owns
//! shards, and every device's commits are replicated to another node. The nodes exit when this process exits, however
//! that happens.

use std::fmt;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{self, Files, Identity, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{Request, Response};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::drive::Watched;
use crate::client;
use crate::config::{self, Config, DeviceKind};

/// The names of the nodes. The length of this array determines how many there are.
pub const NAMES: [&str; 3] = ["a", "b", "c"];

/// How long a node may take to report its address.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the nodes may take to form a cluster, distribute the shards and replicate each other's checkpoints.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Each node needs two cores, and so does the client. With fewer cores, a node may well be silent for longer than the
/// default lease.
const CORES: usize = 2 * (NAMES.len() + 1);
const LEASE: Duration = Duration::from_millis(700);
/// Short, because the nodes are never restarted and their unfinished work does not matter.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const TOKEN_VALID_S: u64 = 600;
/// The number of lines of a node's log that an error includes.
const LOG_LINES: usize = 8;

/// Why the cluster did not start, or failed later.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot start node `{name}`: {why}")]
    Start { name: &'static str, why: io::Error },
    #[error("node `{name}` did not come up: {why}")]
    NotUp { name: &'static str, why: String },
    #[error("node `{name}` exited unexpectedly ({status})")]
    Ended { name: &'static str, status: ExitStatus },
    #[error("the nodes were not ready within {} s: {missing}", READY_TIMEOUT.as_secs())]
    NotReady { missing: String },
    #[error("the demo cannot manage its nodes: {0}")]
    Identity(#[from] tls::Error),
    #[error("the demo cannot manage node `{name}`: {why}")]
    Client { name: &'static str, why: Box<client::Error> },
    #[error("unexpected response from node `{name}`")]
    Strange { name: &'static str },
}

/// One of the nodes.
pub struct Node {
    pub name: &'static str,
    pub number: NodeNumber,
    pub address: String,
    pub pid: Pid,
    /// The client that monitors the node, and knows whether it was killed.
    pub watched: Arc<Watched>,
}

/// The nodes of the cluster, which are killed when this value is dropped.
pub struct Nodes {
    /// The address at which each node serves its metrics, if metrics are enabled.
    pub metrics: Vec<SocketAddr>,
    /// The kind of the first node's device. The other nodes have a CPU device.
    pub first_device: DeviceKind,
    /// Overrides the lease that is otherwise chosen to suit this machine.
    pub lease: Option<Duration>,
    folder: PathBuf,
    processes: Vec<(&'static str, Child)>,
    nodes: Vec<Arc<Node>>,
}

impl Nodes {
    /// Does not start any nodes yet. Each node gets a data directory, a configuration and a log in `folder`.
    pub fn new(folder: &Path) -> Nodes {
        Nodes {
            metrics: Vec::new(),
            first_device: DeviceKind::Cpu,
            lease: None,
            folder: folder.into(),
            processes: Vec::new(),
            nodes: Vec::new(),
        }
    }

    /// Starts the first node, joins the others to it, and waits until all nodes own and replicate shards.
    pub async fn start(&mut self) -> Result<(), Error> {
        let [first, others @ ..] = NAMES;
        self.spawn(first, None)?;
        let address = self.listens(0).await?;
        let founder = self.watch(first, &address).await?;
        // The demo distributes the shards once, and no shard may move during the measurement.
        let manual = admin::Request::Set { name: "rebalance".into(), value: "manual".into() };
        ask(first, &founder, manual).await?;
        for name in others {
            let request = admin::Request::Token { valid_s: TOKEN_VALID_S };
            let admin::Response::Token { text, .. } = ask(first, &founder, request).await? else {
                return Err(Error::Strange { name: first });
            };
            let token = self.folder.join(format!("{name}.token"));
            std::fs::write(&token, text).map_err(|why| Error::Start { name, why })?;
            self.spawn(name, Some((&address, &token)))?;
        }
        let mut addresses = vec![address];
        for index in 1..NAMES.len() {
            addresses.push(self.listens(index).await?);
        }
        let status = ready(first, &founder).await?;
        for ((name, process), address) in self.processes.iter().zip(addresses) {
            let gone = || Error::NotUp { name, why: "it has already exited".into() };
            let pid = process.id().and_then(|pid| Pid::from_raw(pid as i32)).ok_or_else(gone)?;
            let number = status.nodes.iter().find(|node| node.name == *name).ok_or_else(gone)?.number;
            let watched = Arc::new(self.watch(name, &address).await?);
            self.nodes.push(Arc::new(Node { name, number, address, pid, watched }));
        }
        Ok(())
    }

    pub fn all(&self) -> &[Arc<Node>] {
        &self.nodes
    }

    /// Loads the operator's certificate of the first node.
    pub fn identity(&self) -> Result<Identity, tls::Error> {
        let tls = self.data_dir(NAMES[0]).join("tls");
        Identity::load(Files::operator(&tls), Role::Operator, &RealNetwork)
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Resolves when a node exits without having been killed by the demo.
    pub async fn ended(&mut self) -> Error {
        loop {
            for ((name, process), node) in self.processes.iter_mut().zip(&self.nodes) {
                match process.try_wait() {
                    Ok(Some(status)) if !node.watched.is_gone() => return Error::Ended { name, status },
                    _ => {}
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Resolves when the last node has exited. Each earlier exit is reported to `gone`, with the node's log.
    pub async fn all_ended(&mut self, gone: impl Fn(&str, ExitStatus, &Path)) -> Error {
        loop {
            let ended = self.ended().await;
            let Error::Ended { name, status } = ended else { return ended };
            self.nodes.iter().filter(|node| node.name == name).for_each(|node| node.watched.set_gone());
            if self.nodes.iter().all(|node| node.watched.is_gone()) {
                return ended;
            }
            gone(name, status, &self.log(name));
        }
    }

    /// Returns the last lines of each node's log.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for (name, _) in &self.processes {
            let log = std::fs::read(self.log(name)).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            text += &format!("\nthe log of node `{name}` ends with:");
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                text += &format!("\n  {line}");
            }
        }
        text
    }

    /// Stops all nodes gracefully, and kills any node that does not exit in time.
    pub async fn stop(self) {
        let processes = || self.processes.iter();
        for pid in processes().filter_map(|(_, process)| Pid::from_raw(process.id()? as i32)) {
            // A node that has already exited needs no signal.
            let _ = kill_process(pid, Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for (_, mut process) in self.processes {
            if timeout_at(deadline, process.wait()).await.is_err() {
                // This also waits for the process, so that nothing writes to the directory any more.
                let _ = process.kill().await;
            }
        }
    }

    fn log(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.log"))
    }

    fn spawn(&mut self, name: &'static str, join: Option<(&str, &Path)>) -> Result<(), Error> {
        let failed = |why| Error::Start { name, why };
        let file = self.folder.join(format!("{name}.toml"));
        let device = if join.is_none() { self.first_device } else { DeviceKind::Cpu };
        let mut config = config(name, self.data_dir(name), device);
        config.node.lease = self.lease.unwrap_or(config.node.lease);
        config.health.listen = self.metrics.get(self.processes.len()).copied();
        std::fs::write(&file, config.to_toml()).map_err(failed)?;
        let mut command = this_binary(&self.log(name)).map_err(failed)?;
        command.args(["node", "start", "--json", "--config"]).arg(file);
        command.args(["--listen", &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).to_string()]);
        if let Some((address, token)) = join {
            command.args(["--join", address, "--token"]).arg(token);
        }
        self.processes.push((name, command.spawn().map_err(failed)?));
        Ok(())
    }

    /// Waits until a node reports its address.
    async fn listens(&mut self, index: usize) -> Result<String, Error> {
        let (name, process) = &mut self.processes[index];
        listening(process).await.map_err(|why| Error::NotUp { name, why })
    }

    async fn watch(&self, name: &'static str, address: &str) -> Result<Watched, Error> {
        let options = client::Options { admin: true, ..client::Options::new(address, self.identity()?) };
        Watched::connect(options).await.map_err(|why| Error::Client { name, why: Box::new(why) })
    }
}

impl Node {
    /// Returns the cluster's status as this node knows it.
    pub async fn status(&self) -> Result<admin::Status, Error> {
        status(self.name, &self.watched).await
    }

    /// Returns the shards of a node's devices.
    pub async fn shards_of(&self, node: NodeNumber) -> Result<Vec<u32>, Error> {
        let devices = self.status().await?.devices;
        let is_its = |number| devices.iter().any(|device| device.node == node && Some(device.number) == number);
        match ask(self.name, &self.watched, admin::Request::Shards).await? {
            admin::Response::Shards(owned) => Ok(owned
                .into_iter()
                .filter(|owned| is_its(owned.device))
                .flat_map(|owned| owned.shards)
                .flatten()
                .collect()),
            _ => Err(Error::Strange { name: self.name }),
        }
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&self) -> io::Result<()> {
        self.watched.set_gone();
        Ok(kill_process(self.pid, Signal::KILL)?)
    }
}

/// Returns a command for a process of this binary that exits with the demo and logs to this file.
pub fn this_binary(log: &Path) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(log)?)
        // Ctrl-C in the terminal should reach only the demo, which then stops its nodes gracefully.
        .process_group(0)
        .kill_on_drop(true);
    // The signal is sent when the forking thread exits, and that thread waits for the whole demo.
    // SAFETY: between fork and exec only `prctl` is called.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    Ok(command)
}

/// Waits until a process that was started with `--json` reports its address or an error.
pub async fn listening(process: &mut Child) -> Result<String, String> {
    let stdout: ChildStdout = process.stdout.take().expect("it is piped, and taken once");
    let mut line = String::new();
    match timeout(START_TIMEOUT, BufReader::new(stdout).read_line(&mut line)).await {
        Err(_) => return Err(format!("it printed nothing for {} s", START_TIMEOUT.as_secs())),
        Ok(read) => read.map_err(|why| why.to_string())?,
    };
    let said: Value = serde_json::from_str(&line).unwrap_or_default();
    match said["listening"].as_str() {
        Some(address) => Ok(address.into()),
        None => Err(said["error"]["message"].as_str().unwrap_or("it reported no reason").into()),
    }
}

/// Returns the configuration of a demo node, where it differs from the default.
fn config(name: &str, data_dir: PathBuf, device: DeviceKind) -> Config {
    let mut config = Config::default();
    config.node.name = Some(name.into());
    config.node.data_dir = data_dir;
    if std::thread::available_parallelism().map_or(1, |cores| cores.get()) < CORES {
        config.node.lease = LEASE;
    }
    config.node.drain_timeout = DRAIN_TIMEOUT;
    let workers = matches!(device, DeviceKind::Cpu | DeviceKind::Emulated).then_some(1);
    config.devices.0[0] = config::Device { kind: device, workers, ..Default::default() };
    config
}

/// Waits until all nodes vote, have shards, and have their devices' checkpoints replicated.
async fn ready(name: &'static str, founder: &Watched) -> Result<admin::Status, Error> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let status = status(name, founder).await?;
        let Some(missing) = missing(&status) else { return Ok(status) };
        if Instant::now() >= deadline {
            return Err(Error::NotReady { missing: missing.to_string() });
        }
        match missing {
            // A move is cancelled if a node is slow to answer, and the next plan contains it again.
            Missing::Shards => match share(name, founder).await {
                Err(why) if Instant::now() + POLL_INTERVAL >= deadline => return Err(why),
                Err(_) => sleep(POLL_INTERVAL).await,
                Ok(()) => {}
            },
            Missing::Voters(_) | Missing::Copy(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// The first unmet condition for the cluster to survive the loss of a node.
enum Missing {
    /// Only this many nodes vote.
    Voters(usize),
    /// All nodes vote, but a device has no shards.
    Shards,
    /// No other node has a replica of the commits of one of this node's devices.
    Copy(NodeNumber),
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Missing::Voters(voters) => write!(f, "{voters} of {} vote", NAMES.len()),
            Missing::Shards => f.write_str("not all devices have shards"),
            Missing::Copy(node) => write!(f, "no other node has a replica of the devices of node {node}"),
        }
    }
}

fn missing(status: &admin::Status) -> Option<Missing> {
    let votes = |node: &&admin::Node| matches!(node.role, admin::Role::Leader | admin::Role::Voter);
    let voters = status.nodes.iter().filter(votes).count();
    if voters < NAMES.len() {
        return Some(Missing::Voters(voters));
    }
    if status.devices.iter().any(|device| device.shards == 0) {
        return Some(Missing::Shards);
    }
    let alone = status.devices.iter().find(|device| device.in_sync.len() < 2);
    alone.map(|device| Missing::Copy(device.node))
}

/// Moves shards as `ringhold cluster rebalance` does.
async fn share(name: &'static str, founder: &Watched) -> Result<(), Error> {
    let admin::Response::Plans(plans) = ask(name, founder, admin::Request::Plan).await? else {
        return Err(Error::Strange { name });
    };
    for to_do in plans.into_iter().filter_map(|of| of.plan.ok()).flat_map(|plan| plan.moves) {
        ask(name, founder, admin::Request::Migrate { shards: to_do.shards, to: to_do.to }).await?;
    }
    Ok(())
}

async fn status(name: &'static str, node: &Watched) -> Result<admin::Status, Error> {
    let request = admin::Request::Status { within_ms: REQUEST_TIMEOUT.as_millis() as u64 / 2 };
    match ask(name, node, request).await? {
        admin::Response::Status(status) => Ok(*status),
        _ => Err(Error::Strange { name }),
    }
}

async fn ask(name: &'static str, node: &Watched, request: admin::Request) -> Result<admin::Response, Error> {
    match node.request(Request::Cluster(request), REQUEST_TIMEOUT).await {
        Ok(Response::Cluster(answer)) => Ok(answer),
        Ok(_) => Err(Error::Strange { name }),
        Err(why) => Err(Error::Client { name, why: Box::new(why) }),
    }
}
