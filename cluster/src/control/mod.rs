//! The control plane: what the nodes of a cluster agree on.
//!
//! [`state::State`] is a pure state machine; Raft (openraft) gives every node the same commands in the same order. [`Control`] is
//! the handle to both: it proposes commands, returns the agreed state, and answers requests from other nodes.
//!
//! | where | what |
//! |---|---|
//! | [`ringhold_wire::voters`] | which nodes vote: a pure decision; `members.rs` carries it out |
//! | `failover.rs` | where the devices of a failed node restart: a pure decision; `lease_manager.rs` carries it out |
//! | `replicas.rs` | which nodes replicate a device's checkpoints: a pure decision; `members.rs` carries it out |
//! | `store.rs`, `machine.rs` | openraft's log and state machine, over [`RaftLog`]; `disk.rs` runs the blocking calls |
//! | `asks.rs` | commands and reads, forwarded to the leader; answers to requests from other nodes |
//! | `network.rs` | the messages between nodes; [`Calls`] transports them |
//! | `whereabouts.rs` | which address of a member to use: a pure decision; `search.rs` finds members that have moved |
//! | `running.rs` | `Consensus`: the running Raft instance, what it knows, and its restart after a full disk |
//! | `reverted.rs` | `Verification`: checks that a node's log has not been rolled back, before the node takes part |
//! | `leading.rs` | which node leads, as far as this node can tell |
//! | `heartbeats.rs`, `log_watch.rs` | heartbeats while Raft waits for the disk; what Raft is writing |
//! | `lateness.rs` | how much longer an overloaded node waits for others: pure |
//! | `lease/` | which node may run which devices, and until when: pure; `LeaseManager` (`lease_manager.rs`) carries it out |
//! | `lease_tasks.rs`, `own_lease.rs` | the tasks that keep leases; what a node sees of its own |
//! | `ending.rs` | how a node announces an orderly shutdown |
//! | `tasks.rs` | the runtime of openraft's tasks |
//!
//! All its tasks run on [`Network::control_runtime`], and must never block.
//!
//! # Node identity
//!
//! A node's number is assigned once. When a node creates its log, it also creates an identity for that log. The membership stores
//! this identity beside the number, and every message between members names both. So a node that comes back under its number with
//! an empty disk is not mistaken for the one that made promises: no member answers it, it answers none, and it has to join under
//! a new number.

mod asks;
mod changes;
mod disk;
mod ending;
mod error;
pub mod failover;
pub mod failpoint;
mod heartbeats;
mod lateness;
mod leading;
pub mod lease;
mod lease_manager;
mod lease_tasks;
mod log_watch;
mod machine;
mod members;
mod network;
pub mod offline;
mod own_lease;
pub mod replicas;
mod reverted;
mod running;
mod search;
mod store;
mod tasks;
mod types;
mod whereabouts;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::RaftError;
use openraft::metrics::RaftMetrics;
use openraft::{Config, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{BoxFuture, Network, on_control_runtime};
use tokio::time::timeout;

use crate::jobs::Jobs;
use crate::state::{self, State};
use changes::Changes;
pub use error::Error;
use heartbeats::Confirmed;
use leading::Leading;
use lease_manager::LeaseManager;
pub use log_watch::LOG_HUNG_AFTER;
pub use network::Start;
use network::{Arriving, Links};
pub use own_lease::{Dismissed, Lease};
use reverted::Verification;
pub use running::Members;
use running::{Consensus, Maker};
use types::{Dialect, Peer, Types};

/// How nodes reach each other.
pub trait Calls: Send + Sync + 'static {
    /// Sends a request to the node at `host:port`, which passes it to its [`Control::answer`], and returns the answer. Both may
    /// have up to 64 MiB. An error is a text for people that says why there is no answer; the request may have been processed all
    /// the same.
    fn call<'a>(
        &'a self,
        address: &'a str,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>>;
}

/// The lower bound of the longest election timeout.
const ELECTION_MAX_MIN: Duration = Duration::from_millis(200);

/// Intervals and timeouts of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// The election timeout: a node that hears no heartbeat stands for election after a random time between these two. No node
    /// votes for another before the longer one has passed. Leases rely on that, so it must be the same on all nodes of a cluster.
    pub election_min: Duration,
    pub election_max: Duration,
    /// How long a node may take to append entries before they are sent again. Its disk may be slow.
    pub append: Duration,
    /// The same for 4 MiB of a snapshot.
    pub snapshot: Duration,
    /// How long a change of members may take.
    pub change: Duration,
    /// The longest lease: how long a node may run its devices after it asked. It must be the same on all nodes of a cluster.
    pub lease: Duration,
    /// How much longer than its lease a silent node is given before its devices fail over.
    pub spare: Duration,
    /// A snapshot is made after this many entries. As many entries before it are kept, for nodes that are a little behind.
    pub snapshot_entries: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(800),
            append: Duration::from_secs(1),
            snapshot: Duration::from_secs(10),
            change: Duration::from_secs(10),
            lease: Duration::from_millis(400),
            spare: Duration::from_millis(100),
            snapshot_entries: 1_000,
        }
    }
}

impl Timing {
    /// Returns the timing for a lease of this length. The election timeout follows the lease, so that a silent leader is replaced
    /// about as soon as a silent node: after half a lease to a whole one, within bounds. By then, half of the lease that the new
    /// leader has to wait out before it may fail the old one over has passed.
    #[must_use]
    pub fn of_lease(lease: Duration) -> Timing {
        let timing = Timing::default();
        let election_max = (lease / 2).clamp(ELECTION_MAX_MIN, timing.election_max);
        Timing {
            heartbeat: timing.heartbeat.min(election_max / 3),
            election_min: election_max / 2,
            election_max,
            lease,
            spare: lease / 4,
            ..timing
        }
    }

    fn config(&self) -> Result<Config, Error> {
        let ms = |span: Duration| span.as_millis() as u64;
        let config = Config {
            cluster_name: "ringhold".into(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            install_snapshot_timeout: ms(self.snapshot),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.snapshot_entries,
            // Each purge takes two syncs.
            purge_batch_size: (self.snapshot_entries / 4).max(1),
            replication_lag_threshold: self.snapshot_entries * 4,
            // A node that was cut off must not depose the leader when it comes back.
            enable_pre_vote: Some(true),
            ..Config::default()
        };
        config.validate().map_err(|e| Error::Timing(e.to_string()))
    }
}

/// What a [`Control`] needs.
pub struct Options {
    /// The node's number: assigned by the cluster when it was admitted, 1 if it founds a cluster.
    pub number: u64,
    pub log: Arc<RaftLog>,
    pub disk: Arc<dyn Jobs>,
    pub calls: Arc<dyn Calls>,
    pub network: Arc<dyn Network>,
    pub timing: Timing,
}

/// The status of the control plane, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub number: u64,
    pub role: Role,
    pub leader: Option<u64>,
    pub term: u64,
    /// Indexes: the last entry of the log, the last applied entry, the last entry that the newest snapshot covers.
    pub last_log: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub log_bytes: u64,
    pub members: Members,
    /// Why it has stopped, if it has.
    pub stopped: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    Learner,
    Stopped,
}

/// The control plane of a node. Clones share it; it ends when the last of them is dropped, or by [`Control::shutdown`].
#[derive(Clone)]
pub struct Control(Arc<Inner>);

struct Inner {
    number: u64,
    /// The identity of this node's log.
    identity: [u8; 16],
    consensus: Arc<Consensus>,
    verification: Verification,
    links: Links,
    /// Addresses at which members may be: see [`Control::look_at`].
    places: Mutex<Vec<String>>,
    dialect: Dialect,
    arriving: Arriving,
    confirmed: Confirmed,
    timing: Timing,
    lease_manager: LeaseManager,
    /// Nodes that are being removed: this node, if it leads, gives them no vote.
    leaving: Mutex<BTreeSet<u64>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.consensus.end();
    }
}

impl Control {
    /// Starts from what is in the log. A node with an empty log waits until it is initialized or added to a cluster.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Control, Error>> {
        Box::pin(async move { Control::start_reading(options, (state::VERSION_MIN, state::VERSION)).await })
    }

    /// Starts as a build would that reads this range of versions of the agreed state, both ends included. For tests of cluster
    /// upgrades.
    pub fn start_reading(options: Options, versions: (u16, u16)) -> BoxFuture<'static, Result<Control, Error>> {
        let network = options.network.clone();
        let start = Box::pin(async move {
            let Options { number, log, disk, calls, network, timing } = options;
            let config = timing.config()?;
            let identity = identity(&log, &disk, number, &*network).await?;
            let dialect = Dialect::new(versions);
            let leading = Arc::new(Leading::new(timing));
            let links = Links::new(calls, dialect.clone(), timing, leading.clone(), number, identity);
            let (lease, started_us) = (Lease::new(network.clone()), network.steady_us());
            let maker = Maker {
                number,
                config,
                log,
                disk,
                dialect: dialect.clone(),
                changes: Arc::new(Changes::default()),
                links: links.clone(),
                leading,
                network,
            };
            let (running, promises) = maker.begin(None).await.map_err(Error::Log)?;
            let consensus = Arc::new(Consensus::new(maker, running));
            let control = Control(Arc::new(Inner {
                number,
                identity,
                verification: Verification::new(consensus.clone(), links.clone(), timing, identity),
                lease_manager: LeaseManager::new(consensus.clone(), links.clone(), timing, lease, started_us),
                consensus,
                links,
                places: Mutex::default(),
                dialect,
                arriving: Arriving::default(),
                confirmed: Confirmed::default(),
                timing,
                leaving: Mutex::default(),
            }));
            let (Inner { consensus, verification, .. }, weak) = (&*control.0, || Arc::downgrade(&control.0));
            consensus.add(tokio::spawn(running::maintain(weak())));
            consensus.add(tokio::spawn(search::search(weak())));
            consensus.add(tokio::spawn(heartbeats::stand_in(consensus.clone(), control.0.links.clone(), timing)));
            if control.members().addresses.keys().all(|member| *member == number) {
                if verification.starts_alone(promises) {
                    consensus.add(tokio::spawn(reverted::verify_alone(weak(), promises)));
                }
                verification.take_part().await;
            } else {
                consensus.add(tokio::spawn(reverted::verify(weak(), promises)));
            }
            Ok(control)
        });
        Box::pin(async move { on_control_runtime(&*network, start).await })
    }

    /// Returns this node's number.
    pub fn number(&self) -> u64 {
        self.0.number
    }

    /// Sets the address at which others reach this node. Every request carries it, so others find a member that has moved even
    /// when too few of them can reach each other to agree on the new address.
    pub fn advertise(&self, address: &str) {
        self.0.links.advertise(address);
    }

    /// Returns whether both are handles of the same start of a node.
    pub fn is(&self, other: &Control) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Founds a cluster of this node alone. `address`: where others reach it. Fails if the node is already in a cluster.
    pub fn initialize<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.advertise(address);
            if self.members().voters.is_empty() {
                self.0.dialect.is_alone();
            }
            let peer = Peer { address: address.into(), log: self.0.identity };
            self.0.consensus.raft().initialize(BTreeMap::from([(self.0.number, peer)])).await.map_err(|e| match e {
                RaftError::Fatal(e) => Error::Stopped(e.to_string()),
                RaftError::APIError(e) => Error::Change(e.to_string()),
            })
        })
    }

    /// Returns what the cluster has agreed on, as far as this node knows.
    pub fn state(&self) -> Arc<State> {
        self.0.consensus.state()
    }

    /// Returns the state and the index of the last applied log entry: at the same index, the state is the same on every node.
    pub fn state_at(&self) -> (Option<u64>, Arc<State>) {
        self.0.consensus.machine().seen()
    }

    /// Returns a count of changes, for [`Control::changed`].
    pub fn changes(&self) -> u64 {
        self.0.consensus.changes().count()
    }

    /// Waits until something has changed since the count was `seen` (the state, the leader, the members), and returns the new
    /// count.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.0.consensus.changes().since(seen).await
    }

    /// Returns the node that leads the cluster, as far as this one knows. A leader that was silent for two election timeouts no
    /// longer counts, and a leader that has not heard from a majority for one no longer considers itself the leader.
    pub fn leader(&self) -> Option<u64> {
        self.0.consensus.leader()
    }

    /// Returns this node's role in Raft, and the term.
    pub fn role(&self) -> (Role, u64) {
        self.0.consensus.role()
    }

    /// Returns why this node takes no part in the consensus at present, if so. It resumes once the reason has passed, or shuts
    /// down.
    pub fn interrupted(&self) -> Option<String> {
        self.0.consensus.interrupted()
    }

    /// Returns for how long a write of the log has been waiting for the disk, if one is.
    pub fn log_write_pending_for(&self) -> Option<Duration> {
        self.0.consensus.leading().log().pending_for()
    }

    /// Waits until the control plane has stopped for a permanent reason, and returns the reason: the node has to shut down.
    pub async fn stopped(&self) -> String {
        self.0.consensus.stopped().await
    }

    /// Returns the status of the control plane.
    pub fn status(&self) -> Status {
        let (leader, members, stopped) = (self.leader(), self.members(), self.interrupted());
        self.0.consensus.metrics(|metrics| Status {
            number: self.0.number,
            role: role(metrics),
            leader,
            term: metrics.current_term,
            last_log: metrics.last_log_index,
            applied: metrics.last_applied.map(|id| id.index()),
            snapshot: metrics.snapshot.map(|id| id.index()),
            log_bytes: self.0.consensus.log_bytes(),
            members: members.clone(),
            stopped: stopped.clone(),
        })
    }

    /// Stops the control plane: nothing is written to the log after this has returned.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Do not wait for a disk that does not answer.
            let _ = timeout(self.0.timing.append, self.0.consensus.raft().shutdown()).await;
            self.end();
        })
    }

    /// Stops it at once, whatever it is doing, as if the process had died.
    pub fn end(&self) {
        self.0.consensus.end();
        self.0.consensus.changes().happened();
    }
}

fn role(metrics: &RaftMetrics<Types>) -> Role {
    match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    }
}

/// Returns the identity of this log, and creates it if the log is new.
async fn identity(
    log: &Arc<RaftLog>,
    disk: &Arc<dyn Jobs>,
    number: u64,
    network: &dyn Network,
) -> Result<[u8; 16], Error> {
    const RECORD: &str = "identity";
    let mut fresh = [0; 16];
    network.random(&mut fresh);
    let log = log.clone();
    let kept = disk::on(disk, move || {
        if let Some(record) = log.record(RECORD)? {
            return Ok(record);
        }
        if !log.range().is_empty() {
            return Err(log.contradiction("it has entries, but no identity"));
        }
        let record = [&number.to_le_bytes()[..], &fresh].concat();
        log.set_record(RECORD, &record)?;
        Ok(record)
    });
    let record = kept.await.map_err(Error::Log)?;
    let (found, identity) =
        record.split_first_chunk().ok_or_else(|| Error::Log(io::Error::other("whose log it is")))?;
    let found = u64::from_le_bytes(*found);
    if found != number {
        return Err(Error::OtherNumber { number, found });
    }
    identity.try_into().map_err(|_| Error::Log(io::Error::other("whose log it is")))
}
