//! A node's environment: its network, its devices and its storage.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_cluster::jobs::{Blocking, Jobs};
use ringhold_storage::blocks;
use ringhold_storage::checkpoints::Checkpoints;
use ringhold_storage::dead_letters::{self, DeadLetters};
use ringhold_storage::folder::DataFolder;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Authority, Identity, Role};

use crate::config::Config;
use crate::device::host::{Devices, RealDevices};
use crate::membership as cluster;

use super::Error;

/// How many dead letters are kept in memory.
const LETTERS_IN_MEMORY: u64 = 1_000;

/// Returns the directory that `RINGHOLD_KERNEL_CACHE` names. It replaces the data directory's, so that nodes can share compiled kernels.
pub(super) fn kernel_cache() -> Option<PathBuf> {
    std::env::var_os("RINGHOLD_KERNEL_CACHE").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// A node's environment: the real machine, or the simulator.
pub struct Environment {
    pub network: Arc<dyn Network>,
    pub devices: Arc<dyn Devices>,
    pub storage: Storage,
}

/// A node's stores and its identity.
pub struct Storage {
    pub node_id: String,
    pub identity: Identity,
    pub dead_letters: Arc<dyn DeadLetters>,
    /// `None` if the configuration turns checkpoints off.
    pub checkpoints: Option<Checkpoints>,
    /// Runs the jobs that write checkpoints.
    pub jobs: Arc<dyn Jobs>,
    /// The Raft log of the node's cluster.
    pub control: Arc<RaftLog>,
    /// Holds the data directory's lock for as long as the node runs.
    pub folder: Option<DataFolder>,
}

/// Keeps a node's stores open after the node is dropped. Closing a store waits for the disk, which may hang. Without
/// this handle, that would block whichever task happens to drop the store last.
pub struct OpenStores {
    control: Arc<RaftLog>,
    dead_letters: Arc<dyn DeadLetters>,
    _checkpoints: Option<Checkpoints>,
}

impl OpenStores {
    /// How long to wait for the tasks of a dropped node to release the stores.
    const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

    /// Keeps these stores open.
    pub fn of(storage: &Storage) -> OpenStores {
        let (control, dead_letters) = (storage.control.clone(), storage.dead_letters.clone());
        OpenStores { control, dead_letters, _checkpoints: storage.checkpoints.clone() }
    }

    /// Closes the stores once the node's tasks have released them. Blocks for as long as the disk takes.
    pub fn close(self) {
        let began = Instant::now();
        let is_shared = || Arc::strong_count(&self.control) > 1 || Arc::strong_count(&self.dead_letters) > 1;
        while is_shared() && began.elapsed() < Self::RELEASE_TIMEOUT {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Environment {
    /// Uses the machine's network and devices, and the configured data directory.
    pub fn real(config: &Config) -> Result<Environment, Error> {
        let network: Arc<dyn Network> = Arc::new(RealNetwork);
        let storage = Storage::open(config, &*network)?;
        let kernels =
            kernel_cache().or_else(|| storage.folder.as_ref().map(DataFolder::kernels_path)).unwrap_or_default();
        Ok(Environment { network, devices: Arc::new(RealDevices { kernels }), storage })
    }

    /// Uses the machine's network and devices, keeps everything in memory, and makes no checkpoints. This suits a node
    /// whose state need not outlive its program, as in tests. Also returns the identity with which a client can
    /// connect.
    ///
    /// # Errors
    /// If the certificates cannot be generated.
    pub fn in_memory() -> Result<(Environment, Identity), Error> {
        let network: Arc<dyn Network> = Arc::new(RealNetwork);
        let authority = Authority::in_memory(&*network)?;
        let storage = Storage::in_memory("memory", authority.identity(Role::Node, &*network)?);
        let client = authority.identity(Role::Client, &*network)?;
        Ok((Environment { network, devices: Arc::new(RealDevices::default()), storage }, client))
    }
}

impl Storage {
    /// Keeps everything in memory, and makes no checkpoints. This suits a node whose state need not outlive its
    /// program, as in tests.
    pub fn in_memory(node_id: &str, identity: Identity) -> Storage {
        let log = RaftLog::open(Arc::new(blocks::InMemory::default()), Path::new("memory"));
        Storage {
            node_id: node_id.into(),
            identity,
            dead_letters: Arc::new(dead_letters::InMemory::new(LETTERS_IN_MEMORY)),
            checkpoints: None,
            jobs: Arc::new(Blocking),
            control: Arc::new(log.expect("an empty log can be read")),
            folder: None,
        }
    }
}

/// Prepares a data directory for the first node of a new cluster, and returns the cluster's id.
///
/// # Errors
/// If the directory already belongs to a cluster.
pub fn found(config: &Config, storage: &Storage, network: &dyn Network) -> Result<String, Error> {
    Ok(cluster::found(&storage.control, &config.node.cluster, network)?)
}
