//! The control plane, which replicates the cluster's agreed state with Raft.
//!
//! [`state::State`] is a pure state machine, and Raft (openraft) gives every node the same commands in the same order.
//! [`Control`] is the handle to both: it proposes commands, returns the agreed state, and handles requests from other
//! nodes.
//!
//! | file | purpose |
//! |---|---|
//! | [`ringhold_wire::voters`] | which nodes vote: a pure decision; `members.rs` carries it out |
//! | `failover.rs` | where the devices of a failed node restart: a pure decision; `lease_manager.rs` carries it out |
//! | `replicas.rs` | which nodes replicate a device's checkpoints: a pure decision; `members.rs` carries it out |
//! | `store.rs`, `machine.rs` | openraft's log and state machine, over [`RaftLog`]; `disk.rs` runs the blocking calls |
//! | `asks.rs` | commands and reads, forwarded to the leader; answers to requests from other nodes |
//! | `network.rs` | the messages between nodes; [`Calls`] transports them |
//! | `whereabouts.rs` | chooses the address to use for a member (pure); `search.rs` finds members that have moved |
//! | `running.rs` | `Consensus`: the running Raft instance, and its restart after a full disk |
//! | `reverted.rs` | `Verification`: checks that a node's log was not rolled back, before the node participates |
//! | `rejoin.rs` | how a member returns after it has lost its log |
//! | `leading.rs` | this node's view of which node is the leader |
//! | `heartbeats.rs`, `log_watch.rs` | heartbeats while Raft waits for the disk; the pending log write |
//! | `lateness.rs` | extends the timeouts of an overloaded node (pure) |
//! | `lease/` | the lease protocol (pure); `LeaseManager` in `lease_manager.rs` drives it |
//! | `lease_tasks.rs`, `own_lease.rs` | the tasks that renew and grant leases; a node's view of its own lease |
//! | `ending.rs` | graceful shutdown |
//! | `tasks.rs` | the runtime for openraft's tasks |
//!
//! All control plane tasks run on [`Network::control_runtime`], and must never block.
//!
//! # Node identity
//!
//! A node's number is assigned once. When a node creates its log, it also generates an identity for that log. The
//! membership stores the identity with the number, and every message between members carries both. So a node that
//! returns with its old number and an empty disk is not mistaken for the member that voted and acknowledged entries. It
//! can exchange no messages with the members, until it has [rejoined](rejoin).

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
pub mod rejoin;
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

/// The transport between the nodes' control planes.
pub trait Calls: Send + Sync + 'static {
    /// Sends a request to the node at `host:port`, which passes it to [`Control::answer`], and returns the response.
    /// Each may be up to 64 MiB. An error is a human-readable reason why there was no response, and does not rule out
    /// that the request was processed.
    fn call<'a>(
        &'a self,
        address: &'a str,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>>;
}

/// The lower bound for `election_max`.
const ELECTION_MAX_MIN: Duration = Duration::from_millis(200);

/// Intervals and timeouts of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// The election timeout: a node that receives no heartbeat starts an election after a random time between
    /// `election_min` and `election_max`. No node votes for another before `election_max` has passed. Leases rely on
    /// that, so it must be the same on all nodes.
    pub election_min: Duration,
    pub election_max: Duration,
    /// How long a follower, whose disk may be slow, may take to append entries before they are resent.
    pub append: Duration,
    /// The timeout for transferring 4 MiB of a snapshot.
    pub snapshot: Duration,
    /// The timeout for a membership change.
    pub change: Duration,
    /// The maximum lease duration: how long a node may run its devices after requesting a lease. Must be the same on
    /// all nodes.
    pub lease: Duration,
    /// The grace period between the expiry of a silent node's lease and the failover of its devices.
    pub spare: Duration,
    /// The number of entries between snapshots. As many entries before a snapshot are retained for followers that lag
    /// slightly.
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
    /// Returns the timing for a given lease duration. The election timeout scales with the lease (half a lease to a
    /// whole one, within bounds), so that a silent leader is replaced about as quickly as any silent node. The new
    /// leader must wait out one lease before it fails over the old leader's devices, and half of that has passed by its
    /// election.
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

/// The options for starting a [`Control`].
pub struct Options {
    /// The node's number, as assigned on admission. The founder of a cluster is node 1.
    pub number: u64,
    pub log: Arc<RaftLog>,
    pub disk: Arc<dyn Jobs>,
    pub calls: Arc<dyn Calls>,
    pub network: Arc<dyn Network>,
    pub timing: Timing,
}

/// The status of the control plane, for display.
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
    /// Why the control plane has stopped, if it has.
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

/// A handle to a node's control plane. The control plane stops on [`Control::shutdown`], or when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Control(Arc<Inner>);

struct Inner {
    number: u64,
    /// The identity of this node's log.
    identity: [u8; 16],
    consensus: Arc<Consensus>,
    verification: Verification,
    links: Links,
    /// Additional addresses at which to search for members: see [`Control::look_at`].
    places: Mutex<Vec<String>>,
    dialect: Dialect,
    arriving: Arriving,
    confirmed: Confirmed,
    timing: Timing,
    lease_manager: LeaseManager,
    /// Nodes that are being removed, which the leader must not make voters.
    leaving: Mutex<BTreeSet<u64>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.consensus.end();
    }
}

impl Control {
    /// Starts the control plane from its log. A node with an empty log waits until it is initialized or added to a
    /// cluster.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Control, Error>> {
        Box::pin(async move { Control::start_reading(options, (state::VERSION_MIN, state::VERSION)).await })
    }

    /// Starts like a build that supports this inclusive range of versions of the agreed state. Used to test cluster
    /// upgrades.
    pub fn start_reading(options: Options, versions: (u16, u16)) -> BoxFuture<'static, Result<Control, Error>> {
        let network = options.network.clone();
        let start = Box::pin(async move {
            let Options { number, log, disk, calls, network, timing } = options;
            let config = timing.config()?;
            let identity = identity(&log, &disk, number, &*network).await?;
            let rejoins_at = rejoin::addresses(&log).map_err(|why| Error::Log(io::Error::other(why)))?;
            let dialect = Dialect::new(versions);
            let leading = Arc::new(Leading::new(timing));
            let links = Links::new(calls, dialect.clone(), timing, leading.clone(), number, identity);
            let (lease, started_us) = (Lease::new(network.clone()), network.lease_us());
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
            if let Some(addresses) = rejoins_at.filter(|_| !control.has_own_identity()) {
                // The node has promised nothing that it could have forgotten.
                consensus.set_rejoining(Some("no node has answered yet".into()));
                verification.take_part().await;
                consensus.add(tokio::spawn(rejoin::run(weak(), addresses)));
            } else if control.members().addresses.keys().all(|member| *member == number) {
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

    /// Sets this node's advertised address. Every request carries it, so other nodes can find a member that has moved
    /// even when there is no quorum to commit the new address.
    pub fn advertise(&self, address: &str) {
        self.0.links.advertise(address);
    }

    /// Returns whether both handles refer to the same control plane instance.
    pub fn is(&self, other: &Control) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Founds a cluster with this node as its only member, advertised at `address`. Fails if the node is already in a
    /// cluster.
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

    /// Returns this node's copy of the agreed state, which may lag behind the leader's.
    pub fn state(&self) -> Arc<State> {
        self.0.consensus.state()
    }

    /// Returns the state and the index of the last applied log entry: at the same index, the state is the same on every
    /// node.
    pub fn state_at(&self) -> (Option<u64>, Arc<State>) {
        self.0.consensus.machine().seen()
    }

    /// Returns the change counter, for use with [`Control::changed`].
    pub fn changes(&self) -> u64 {
        self.0.consensus.changes().count()
    }

    /// Waits until the state, the leader or the membership has changed since the counter was `seen`, and returns the
    /// new count.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.0.consensus.changes().since(seen).await
    }

    /// Returns the leader, as far as this node knows. A follower disregards a leader that has been silent for two
    /// election timeouts. A leader stops reporting itself after one election timeout without contact with a quorum.
    pub fn leader(&self) -> Option<u64> {
        self.0.consensus.leader()
    }

    /// Returns this node's role in Raft, and the term.
    pub fn role(&self) -> (Role, u64) {
        self.0.consensus.role()
    }

    /// Returns why this node is currently not participating in Raft, if that is the case. The node either resumes when
    /// the cause is gone, or shuts down.
    pub fn interrupted(&self) -> Option<String> {
        self.0.consensus.interrupted()
    }

    /// Returns how long the pending log write, if any, has been waiting for the disk.
    pub fn log_write_pending_for(&self) -> Option<Duration> {
        self.0.consensus.leading().log().pending_for()
    }

    /// Waits until the control plane has failed permanently, and returns the reason. The node must then shut down.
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
            // Do not wait indefinitely for a hung disk.
            let _ = timeout(self.0.timing.append, self.0.consensus.raft().shutdown()).await;
            self.end();
        })
    }

    /// Aborts the control plane immediately, as if the process had died.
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
