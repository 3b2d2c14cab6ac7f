//! Starts nodes in this process, and connects to them.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold::Registry;
use ringhold::client::Options;
use ringhold::config::{self, Config, DeviceKind};
use ringhold::node::{Environment, Error, Node, Storage};
use ringhold_cluster::jobs::{Blocking, Jobs};
use ringhold_cluster::state::Command;
use ringhold_node::device::host::{Devices, RealDevices};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters::{self, DeadLetters};
use ringhold_storage::folder::DataFolder;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Authority, Grant, Identity, Issued, Permission, Role, SigningRequest, identity_under};

use crate::disks::Mounts;
use crate::testkit::PATIENCE;

/// A function that returns a registry of these actor types.
macro_rules! types {
    ($($actor:ty),+) => {
        || {
            let mut registry = ringhold::Registry::new();
            $(registry.register::<$actor>().unwrap();)+
            registry
        }
    };
}
pub(crate) use types;

/// A node's start parameters, and the storage that it keeps across restarts. A clone shares the storage.
#[derive(Clone)]
pub struct Setup {
    pub config: Config,
    pub types: fn() -> Registry,
    pub network: Arc<dyn Network>,
    pub devices: Arc<dyn Devices>,
    pub jobs: Arc<dyn Jobs>,
    /// `None` for a node that makes no checkpoints.
    pub checkpoints: Option<Arc<dyn Blocks>>,
    pub letters: Arc<dyn DeadLetters>,
    /// The directory of the audit log, or `None` for no audit log.
    pub folder: Option<std::path::PathBuf>,
    id: u8,
    identity: Identity,
    log: Arc<InMemory>,
    mounts: Mounts,
}

impl Setup {
    /// Describes the node `n{id}`, with one CPU device and its storage in memory.
    pub fn new(id: u8, authority: &Authority, types: fn() -> Registry) -> Setup {
        let mut config = config(&[DeviceKind::Cpu], 1);
        config.node.name = Some(format!("n{id}"));
        Setup {
            config,
            types,
            network: Arc::new(RealNetwork),
            devices: Arc::new(RealDevices::default()),
            jobs: Arc::new(Blocking),
            checkpoints: Some(Arc::new(InMemory::default())),
            letters: Arc::new(dead_letters::InMemory::new(10_000)),
            folder: None,
            id,
            identity: authority.identity(Role::Node, &RealNetwork).unwrap(),
            log: Arc::default(),
            mounts: Mounts::default(),
        }
    }

    pub async fn try_start(&self) -> Result<Node, Error> {
        let mount = self.mounts.next();
        let open = |blocks| Checkpoints::open(mount(blocks), checkpoints::Options::default()).unwrap();
        let storage = Storage {
            node_id: uuid::Uuid::from_bytes([self.id; 16]).to_string(),
            identity: self.identity.clone(),
            dead_letters: self.letters.clone(),
            checkpoints: self.checkpoints.clone().map(open),
            jobs: self.jobs.clone(),
            control: Arc::new(RaftLog::open(mount(self.log.clone()), Path::new("in memory")).unwrap()),
            folder: self.folder.as_ref().map(|path| DataFolder::open(path, || [self.id; 16]).unwrap()),
        };
        let environment = Environment { network: self.network.clone(), devices: self.devices.clone(), storage };
        // Boxed, so that this large future does not become part of every test's future.
        Box::pin(Node::start(&self.config, (self.types)(), environment)).await
    }

    pub async fn start(&self) -> Node {
        let began = Instant::now();
        loop {
            match self.try_start().await {
                Ok(node) => return node,
                // A stopped node releases its port a moment later.
                Err(Error::Transport(_)) if self.config.node.listen.port() != 0 && began.elapsed() < PATIENCE => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Starts a member of a cluster in which shards move only when the test moves them. `join` is an existing member.
    pub async fn start_member(&self, join: Option<&Node>) -> Node {
        let mut setup = self.clone();
        setup.config.node.join = join.map(|node| node.address().to_string()).into_iter().collect();
        let node = setup.start().await;
        let cluster = node.cluster().expect("it has one");
        if cluster.state().nodes.len() == 1 {
            let manual = Command::Set { name: "rebalance".into(), value: "manual".into() };
            cluster.control().propose(manual, PATIENCE).await.unwrap().unwrap();
        }
        node
    }
}

/// Configures a node on any loopback port, with these in-process devices.
pub fn config(kinds: &[DeviceKind], workers: u32) -> Config {
    let mut config = Config { devices: in_process(kinds, workers), ..Config::default() };
    config.node.listen = "127.0.0.1:0".parse().unwrap();
    config
}

/// Configures in-process devices with `workers` workers each.
pub fn in_process(kinds: &[DeviceKind], workers: u32) -> config::Devices {
    let (workers, host) = (Some(workers), config::Host::InProcess);
    config::Devices(kinds.iter().map(|&kind| config::Device { kind, workers, host, ..Default::default() }).collect())
}

pub fn authority() -> Authority {
    Authority::in_memory(&RealNetwork).unwrap()
}

/// Returns client options for this node, with an ask deadline that is long enough for a busy machine.
pub fn options(node: &Node, authority: &Authority, role: Role) -> Options {
    let identity = authority.identity(role, &RealNetwork).unwrap();
    Options { ask_deadline: PATIENCE, ..Options::new(node.address().to_string(), identity) }
}

/// Like `options`, for a tenant's client.
pub fn options_of(node: &Node, authority: &Authority, tenant: &str, role: Permission) -> Options {
    let (request, key) =
        SigningRequest::new("test", Some(Grant { tenant: tenant.into(), role }), &RealNetwork).unwrap();
    let issued = Issued { certificate: authority.sign_request(&request, &RealNetwork).unwrap(), key };
    let identity = identity_under(authority.certificate(), Path::new("in memory"), &issued, Role::Client, &RealNetwork);
    Options { ask_deadline: PATIENCE, ..Options::new(node.address().to_string(), identity.unwrap()) }
}

/// Returns the HTTP response to a request for the node's metrics.
pub async fn metrics(node: &Node) -> String {
    let address = node.health_address().unwrap();
    let text = tokio::task::spawn_blocking(move || {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: here\r\n\r\n").unwrap();
        std::io::read_to_string(stream).unwrap()
    });
    text.await.unwrap()
}
