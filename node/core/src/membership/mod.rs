//! Cluster membership: how a node founds or joins a cluster, and the node's duties as a member.
//!
//! Every node belongs to a cluster. A node that is not configured to join one founds a single-node cluster, so there is
//! only one mode of operation. [`ringhold_cluster::control`] holds the cluster's agreed state. This module proposes
//! changes to that state, carries the control plane's messages between nodes, and answers operators.

mod answers;
mod calls;
pub mod chain;
pub(crate) mod clocks;
mod credentials;
pub mod deploy;
mod disk_probe;
pub mod fence;
pub(crate) mod issue;
mod join;
mod last_view;
mod program;
#[doc(hidden)]
pub mod protocol;
pub mod quotas;
mod renewal;
mod replicas;
mod running;
pub mod shards;
pub mod spread;
mod successors;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::control::{Control, Dismissed, Lease};
use ringhold_cluster::fault::Fault;
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::peers::lane::LaneStream;
use ringhold_cluster::peers::{PeerState, PeerStatus, Peers};
use ringhold_cluster::state::{AboutDevice, Command, DeviceNumber, Member, NodeNumber, Shard, State, id_text};
use ringhold_kernels::link::TypeFigures;
use ringhold_storage::checkpoints;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::tls::Identity;
use ringhold_wire::wire::{Failed, NodeName, Owners, Request, Response};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use clocks::{APART_MAX, ClockDiffers};
pub use disk_probe::DiskProbe;
pub use join::{Error, LeftOut, StoppedMember, found, has_run, restore, stopped_member};
pub use join::{has_stored_devices, is_member, keep_devices, record_store_damage};
pub(crate) use last_view::adopted_devices;
pub use last_view::{LastView, refuse_lost_log};
pub(crate) use program::{StoredProgram, stored_program};
pub use protocol::{MigrationRequest, MigrationResponse, PinnedDevice, Stage};
pub use protocol::{
    Purpose, Reached, SnapshotRequest, SnapshotResponse, SnapshotStep, StepReached, TableRequest, TableResponse,
};
pub use replicas::{Comparison, NotReplicated, ReplicaStore, Replicator};
pub use table::NotMoved;
pub(crate) use table::has;

use crate::runtime::signal::{Signal, WaitsFor};

/// The options for a node's membership in a cluster.
pub struct Options {
    /// The node's id. `node` contains the same id as text.
    pub id: [u8; 16],
    pub node: NodeName,
    /// Whether the user chose the node's name. If not, the node may rename itself to avoid a conflict.
    pub named: bool,
    pub zone: String,
    /// Addresses of nodes to join.
    pub join: Vec<String>,
    pub identity: Identity,
    /// Whether the certificates are the cluster's own, in the data directory, as opposed to those of `[tls]`.
    pub owns_certificates: bool,
    pub network: Arc<dyn Network>,
    pub log: Arc<RaftLog>,
    /// Runs the jobs that block on the Raft log's disk.
    pub jobs: Arc<dyn Jobs>,
    pub disk: DiskProbe,
    /// The layout hashes of the node's actor types, by name.
    pub types: BTreeMap<String, u64>,
    /// The actor types of grade `committed`.
    pub committed: BTreeSet<String>,
    pub devices: Vec<AboutDevice>,
    /// Devices that the node used to run, but that were removed from its configuration.
    pub left_out: Vec<LeftOut>,
    /// The devices that may not have received all messages from this node's remaining devices. Only filled in if
    /// `left_out` is not empty.
    pub sends_to: BTreeSet<DeviceNumber>,
    /// Whether the node's devices start without any earlier state.
    pub fresh: bool,
    /// How long the node may run its devices without hearing from the leader.
    pub lease: Duration,
    /// The number of shards, if this node founds the cluster.
    pub shards: u32,
    /// The replicas of other nodes' checkpoints. `None` if the node stores no replicas.
    pub held: Option<ReplicaStore>,
    /// The data directory, where an operator can [accept a loss](ringhold_storage::accepted_loss). `None` if there is
    /// none.
    pub data_dir: Option<PathBuf>,
}

/// A node's membership. Shared by its tasks, the router, and the connections of other nodes.
pub struct Cluster {
    pub(crate) options: Options,
    incarnation: u64,
    peers: Peers,
    control: OnceLock<Control>,
    /// Answers clients' requests, once the node is open.
    requests: OnceLock<Weak<dyn Requests>>,
    /// Accepts messages from actors on other nodes, once the node is open.
    inlet: OnceLock<Weak<dyn Inlet>>,
    /// Answers the coordinator of a deploy, if the node can load source files.
    participant: OnceLock<Weak<dyn deploy::Participant>>,
    known: Mutex<StartState>,
    /// The latest known distribution of the cluster's shards over its nodes.
    pub(crate) spread: Mutex<spread::Spread>,
    /// Records the certificates and tokens issued to other nodes, once there is an audit log.
    record: OnceLock<issue::Record>,
    /// The reason why the node must stop, once there is one.
    dismissed: (OnceLock<Dismissed>, Notify),
    fence: fence::Fence,
    announcements: quotas::Announcements,
    /// The clock skew between this machine and the other nodes, if it exceeds the limit.
    clock: Mutex<Option<ClockDiffers>>,
    /// Set when the node stops accepting requests and messages for its actors.
    closed: Signal,
    /// Set once the node no longer runs devices or updates replicas.
    over: AtomicBool,
    /// Set while the log records that the checkpoint store has lost data.
    has_store_damage: AtomicBool,
    /// The devices that have failed over to this node but have no good replica yet, each with the reason for the wait.
    pub(crate) waiting_devices: Mutex<BTreeMap<DeviceNumber, String>>,
    /// Held while the view is stored, so that an older one cannot replace a newer one.
    storing_view: tokio::sync::Mutex<()>,
    /// Rate-limits the log lines about joining nodes that are unreachable, by node id.
    unreached: LogLimit<[u8; 16]>,
}

/// Answers requests of clients and operators.
pub trait Requests: Send + Sync {
    /// Answers a request. The server itself fills in the sessions, transport and address of a
    /// [`Status`](ringhold_wire::wire::Status).
    fn request(&self, request: Request) -> BoxFuture<'_, Response>;

    /// Returns the counters of a tenant other than the default one, in the order of [`Response::ActorTypes`].
    fn tenant_counts(&self, _tenant: Tenant) -> Vec<TypeFigures> {
        Vec::new()
    }

    /// Returns the node's health without the names of other tenants, unless the node has no warnings about tenants.
    fn tenant_health(&self, _tenant: Tenant) -> Option<ringhold_wire::wire::Health> {
        None
    }

    /// Has the cluster record an access token that a request has just issued.
    fn record_token(&self, _token: ringhold_wire::wire::admin::TokenRecord) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Accepts messages and requests from other nodes for this node's actors.
pub trait Inlet: Send + Sync {
    /// Accepts the messages on another node's stream, until the stream closes.
    fn take_from(&self, node: NodeNumber, stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>>;

    /// Answers a migration request from another node.
    fn moving(&self, node: NodeNumber, asked: MigrationRequest) -> BoxFuture<'_, Result<MigrationResponse, String>>;

    /// Answers the coordinator of a snapshot.
    fn snapshot(&self, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotResponse, Failed>>;

    /// Answers a node that takes a snapshot, or forwards a client's request for a table.
    fn table(&self, asked: TableRequest) -> BoxFuture<'_, TableResponse>;

    /// Returns whether the node serves clients, and so can take over devices.
    fn serves(&self) -> bool;
}

/// The facts that a node learns about itself during startup.
struct StartState {
    name: String,
    /// The address at which other nodes reach this node.
    address: String,
    /// Set once the node belongs to a cluster.
    belongs: Option<MembershipRecord>,
    /// The numbers of the node's devices, by place (the device's index on this node).
    devices: Vec<DeviceNumber>,
    /// How many times the node had been declared dead when it learned its device numbers.
    given_up: u64,
}

/// The node's cluster and its number in that cluster. Stored beside the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MembershipRecord {
    cluster: [u8; 16],
    cluster_name: String,
    number: NodeNumber,
    /// Whether the node is the cluster's founder.
    founder: bool,
}

/// The timeout for the cluster to agree on retiring a device.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(3);
impl Cluster {
    /// Returns when the node's certificate expires, in seconds since the Unix epoch.
    pub fn certificate_expires_s(&self) -> Option<u64> {
        self.options.identity.expires_s()
    }

    /// Creates a node that belongs to no cluster yet, but already answers other nodes.
    pub fn new(options: Options) -> Arc<Cluster> {
        let mut incarnation = [0; 8];
        options.network.random(&mut incarnation);
        let known = StartState {
            name: options.node.name.clone(),
            address: String::new(),
            belongs: None,
            devices: Vec::new(),
            given_up: 0,
        };
        Arc::new_cyclic(|cluster: &Weak<Cluster>| Cluster {
            peers: Peers::new(options.network.clone(), options.identity.clone(), cluster.clone()),
            incarnation: u64::from_le_bytes(incarnation),
            options,
            control: OnceLock::new(),
            requests: OnceLock::new(),
            inlet: OnceLock::new(),
            participant: OnceLock::new(),
            known: Mutex::new(known),
            spread: Mutex::default(),
            record: OnceLock::new(),
            dismissed: Default::default(),
            fence: Default::default(),
            announcements: Default::default(),
            clock: Mutex::default(),
            closed: Default::default(),
            over: AtomicBool::new(false),
            has_store_damage: AtomicBool::new(false),
            waiting_devices: Mutex::default(),
            storing_view: Default::default(),
            unreached: LogLimit::new(),
        })
    }

    /// Founds, joins or rejoins a cluster. Once the cluster has admitted the node, returns its device numbers in order.
    ///
    /// Other nodes reach this node at `address`, and it already listens on `port`. The reason for any wait is reported
    /// to `waits_for`.
    pub async fn start(&self, address: String, port: u16, waits_for: &WaitsFor) -> Result<Vec<DeviceNumber>, Error> {
        self.known.lock().address = address;
        let devices = self.unless_fenced(join::start(self, port, waits_for)).await?;
        self.known.lock().devices = devices.clone();
        Ok(devices)
    }

    /// Starts answering client requests that other nodes forward, and accepting messages from their actors.
    pub fn open(&self, requests: &Arc<dyn Requests>, inlet: &Arc<dyn Inlet>) {
        // These cannot fail, because the cells are set only here.
        let _ = self.requests.set(Arc::downgrade(requests));
        let _ = self.inlet.set(Arc::downgrade(inlet));
    }

    /// Returns a counter that increases whenever this node learns of a change to the agreed state.
    pub fn changes(&self) -> u64 {
        self.control().changes()
    }

    /// Waits until [`Cluster::changes`] exceeds `seen`.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.control().changed(seen).await
    }

    /// Returns this node's latest view of the cluster's agreed state.
    pub fn state(&self) -> Arc<State> {
        self.control().state()
    }

    /// Returns the node's number.
    pub fn number(&self) -> NodeNumber {
        self.known.lock().belongs.as_ref().expect("the cluster was started").number
    }

    /// Returns the cluster-wide numbers of the node's devices, ordered by place.
    pub fn own_devices(&self) -> Vec<DeviceNumber> {
        self.known.lock().devices.clone()
    }

    /// Records that the node runs a device at the next free place.
    pub(crate) fn runs(&self, device: DeviceNumber, place: u16) {
        let devices = &mut self.known.lock().devices;
        assert_eq!(devices.len(), usize::from(place), "devices get their places in turn");
        devices.push(device);
    }

    /// Undoes the last call of `runs`, because the device did not start.
    pub(crate) fn cancel_last(&self, device: DeviceNumber) {
        let last = self.known.lock().devices.pop();
        assert_eq!(last, Some(device), "it was given its place just now");
    }

    /// Returns the names of the devices that failed over to other nodes while this node was declared dead. The caller
    /// must delete their stored state before calling [`Cluster::keep_devices`].
    pub fn devices_lost(&self) -> Result<Vec<String>, Error> {
        join::devices_lost(&self.options.log, &self.named_devices())
    }

    /// Records that the state stored here belongs to the node's current devices.
    pub fn keep_devices(&self) -> Result<(), Error> {
        if let Some(held) = &self.options.held {
            held.tag(&self.state(), &self.named_devices());
        }
        join::keep_devices(&self.options.log, &self.named_devices())
    }

    fn named_devices(&self) -> Vec<(String, DeviceNumber)> {
        let names = self.options.devices.iter().map(|about| about.name.clone());
        names.zip(self.own_devices()).collect()
    }

    /// Returns the id of the cluster.
    pub fn id(&self) -> String {
        id_text(&self.known.lock().belongs.as_ref().expect("the cluster was started").cluster)
    }

    /// Returns the node that owns each shard.
    pub fn owners(&self) -> Owners {
        let (version, state) = self.control().state_at();
        let node = |shard: &Shard| Some(state.devices.get(&shard.owner?)?.node);
        Owners {
            version: version.unwrap_or(0),
            nodes: state.nodes.iter().map(|(number, member)| (*number, member.address.clone())).collect(),
            shards: Owners::runs(state.shards.iter().map(|shard| node(shard).unwrap_or(0))),
        }
    }

    /// Returns the node that owns a shard, or `None` if the shard has no owner.
    pub fn owner(&self, shard: usize) -> Option<NodeNumber> {
        let state = self.state();
        Some(state.devices.get(&state.shards.get(shard)?.owner?)?.node)
    }

    /// Returns the time, in seconds since the Unix epoch.
    pub(crate) fn now_s(&self) -> u32 {
        (self.options.network.wall_us() / 1_000_000) as u32
    }

    /// Returns the connections to other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns the status of the connections to other nodes, with their member names. Omits addresses that this node
    /// only used for discovery.
    pub fn peer_status(&self) -> Vec<PeerStatus> {
        let state = self.state();
        let places = self.addresses();
        let mut all = self.peers.status();
        all.retain(|peer| peer.state == PeerState::Connected || places.contains(&peer.address));
        for peer in &mut all {
            // If several members were last seen at one address, prefer the connected member.
            let mut there =
                state.nodes.values().filter(|member| member.address == peer.address).map(|member| &member.name);
            if let Some(name) = there.clone().find(|name| **name == peer.node).or_else(|| there.next()) {
                peer.node.clone_from(name);
            }
        }
        all
    }

    /// Returns the other nodes' devices for which the cluster considers this node in sync, although it had no replica
    /// of them at startup. Those replicas were on a disk that the node has lost or no longer uses.
    pub async fn copies_lost(&self) -> Result<Vec<DeviceNumber>, checkpoints::Error> {
        let (state, own) = (self.state(), self.number());
        let in_sync = state.devices.iter().filter(|(_, device)| device.node != own && device.in_sync.contains(&own));
        let in_sync: Vec<DeviceNumber> = in_sync.map(|(number, _)| *number).collect();
        match &self.options.held {
            Some(held) if !in_sync.is_empty() => held.never_had(in_sync).await,
            Some(_) => Ok(Vec::new()),
            // The node ignores any replicas on its disk.
            None => Ok(in_sync),
        }
    }

    /// Returns whether a member's devices may ever have held state or messages. A node that has been unreachable since
    /// it joined does not yet know that it is a member, and so has not started its devices.
    pub(crate) fn has_taken_part(&self, state: &State, node: NodeNumber) -> bool {
        let owns = |device| state.shards_of(device).next().is_some();
        self.control().members().addresses.contains_key(&node.into())
            || state.devices_of(node).any(|(device, _)| owns(device))
    }

    /// Closes the replica of a device that starts on this node in `term`, so that writes from its previous node are
    /// refused.
    pub async fn close_copy(&self, device: DeviceNumber, term: u64) -> Result<(), checkpoints::Error> {
        match &self.options.held {
            Some(held) => held.close(device, term).await,
            None => Ok(()),
        }
    }

    /// Proposes to retire a device that this node runs in `term`.
    pub(crate) async fn retire(&self, device: DeviceNumber, term: u64) -> Result<(), String> {
        match self.control().propose(Command::Retire { device, term }, RETIRE_TIMEOUT).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refused)) => Err(refused.to_string()),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Returns the lease under which the node runs its devices, once it belongs to a cluster.
    pub fn lease(&self) -> Option<Lease> {
        self.control.get().map(Control::lease)
    }

    /// Returns the reason why the node cannot currently take part in consensus, if any: a full disk, for example.
    pub fn interrupted(&self) -> Option<String> {
        self.control.get().and_then(Control::interrupted)
    }

    /// Returns the control plane, through which the agreed state is read and changed.
    ///
    /// # Panics
    /// If called before [`Cluster::start`].
    pub fn control(&self) -> &Control {
        self.control.get().expect("the cluster was started")
    }

    /// Aborts the control plane, if it was started.
    pub(crate) fn end_control(&self) {
        if let Some(control) = self.control.get() {
            control.end();
        }
    }

    /// Returns the agreed addresses of all members, and the addresses at which this node actually calls them.
    fn addresses(&self) -> BTreeSet<String> {
        let (control, state) = (self.control(), self.state());
        let both = |(number, member): (&NodeNumber, &Member)| {
            [member.address.clone(), control.address_of((*number).into(), &member.address)]
        };
        state.nodes.iter().flat_map(both).collect()
    }

    fn address(&self) -> String {
        self.known.lock().address.clone()
    }

    /// On the leader, returns the milliseconds since each node was last heard from. A node that shut down cleanly
    /// counts as down, however recently it was heard from.
    pub(crate) fn heard_here(&self) -> BTreeMap<NodeNumber, u64> {
        let control = self.control();
        let heard = control.heard().into_iter().filter(|(node, _)| !control.has_ended(*node));
        heard.map(|(node, ago)| (node as NodeNumber, ago.as_millis() as u64)).collect()
    }

    pub(crate) fn leads(&self) -> bool {
        self.control.get().is_some_and(|control| control.leader() == Some(control.number()))
    }
}
