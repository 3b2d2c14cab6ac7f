//! A node's membership in its cluster: how it founds or joins one, and what it does there.
//!
//! Every node belongs to a cluster. A node that was not told to join one founds its own, with itself as the only member, so
//! there is only one mode of operation. [`ringhold_cluster::control`] holds what the cluster agrees on. This module proposes
//! changes to it, carries its messages between nodes, and answers operators.

mod answers;
mod calls;
pub mod chain;
pub(crate) mod clocks;
mod disk_probe;
pub mod fence;
pub(crate) mod issue;
mod join;
#[doc(hidden)]
pub mod protocol;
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
use ringhold_cluster::control::{Control, Dismissed, Lease};
use ringhold_cluster::fault::Fault;
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::peers::lane::LaneStream;
use ringhold_cluster::peers::{PeerState, PeerStatus, Peers};
use ringhold_cluster::state::{AboutDevice, Command, DeviceNumber, Member, NodeNumber, Shard, State, id_text};
use ringhold_storage::checkpoints;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::tls::Identity;
use ringhold_wire::wire::{NodeName, Owners, Request, Response};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use clocks::{APART_MAX, ClockDiffers};
pub use disk_probe::DiskProbe;
pub use join::{Error, LeftOut, StoppedMember, found, has_run, restore, stopped_member};
pub use join::{keep_devices, record_store_damage};
pub use protocol::{BackupRequest, BackupResponse, MigrationRequest, MigrationResponse, PinnedDevice, Stage};
pub use protocol::{SnapshotStep, StepReached, TableRequest, TableResponse};
pub use replicas::{Comparison, NotReplicated, ReplicaStore, Replicator};
pub use table::NotMoved;
pub(crate) use table::has;

use crate::runtime::signal::{Signal, WaitsFor};

/// How a node takes part in a cluster.
pub struct Options {
    /// The node's id; `node` has it as text.
    pub id: [u8; 16],
    pub node: NodeName,
    /// Whether the user chose the node's name. If not, it may take another one.
    pub named: bool,
    pub zone: String,
    /// Addresses of nodes to join.
    pub join: Vec<String>,
    pub identity: Identity,
    pub network: Arc<dyn Network>,
    pub log: Arc<RaftLog>,
    /// Runs the jobs that wait for the log's disk.
    pub jobs: Arc<dyn Jobs>,
    pub disk: DiskProbe,
    /// The layout hashes of the node's actor types, by name.
    pub types: BTreeMap<String, u64>,
    /// The actor types of grade `committed`.
    pub committed: BTreeSet<String>,
    pub devices: Vec<AboutDevice>,
    /// Devices that it had, and that its configuration has no longer.
    pub left_out: Vec<LeftOut>,
    /// The devices to which the others of the node have sent messages that these may not have. Only known if there are some of those.
    pub sends_to: BTreeSet<DeviceNumber>,
    /// Whether its devices start without any state from before.
    pub fresh: bool,
    /// How long the node may run its devices without hearing from the leader.
    pub lease: Duration,
    /// How many shards a cluster has that this node founds.
    pub shards: u32,
    /// The copies of checkpoints of other nodes' devices. `None` if the node keeps none.
    pub held: Option<ReplicaStore>,
    /// The data directory, where an operator can [accept a loss](ringhold_storage::accepted_loss). `None` if there is none.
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
    /// Accepts what actors of other nodes send to actors of this one, once the node is open.
    inlet: OnceLock<Weak<dyn Inlet>>,
    known: Mutex<StartState>,
    /// How the cluster's shards are spread, as the node last saw it.
    pub(crate) spread: Mutex<spread::Spread>,
    /// Records what other nodes are issued, once there is an audit log.
    record: OnceLock<issue::Record>,
    /// Why the node has to stop, once it does.
    dismissed: (OnceLock<Dismissed>, Notify),
    fence: fence::Fence,
    /// How this machine's clock differs from those of the other nodes, if it does.
    clock: Mutex<Option<ClockDiffers>>,
    /// Set when the node stops: it accepts nothing more for its actors.
    closed: Signal,
    /// Set once the node runs no device and keeps no replica up to date.
    over: AtomicBool,
    /// Set while the log records that the checkpoint store has lost data.
    has_store_damage: AtomicBool,
    /// The devices that have failed over to this node and have no good copy yet, with what each waits for.
    pub(crate) waiting_devices: Mutex<BTreeMap<DeviceNumber, String>>,
    /// Limits the log lines about nodes that want to join and are not reached, by their ids.
    unreached: LogLimit<[u8; 16]>,
}

/// Answers requests of clients and operators.
pub trait Requests: Send + Sync {
    /// Answers a request. The server itself fills in the sessions, transport and address of a
    /// [`Status`](ringhold_wire::wire::Status).
    fn request(&self, request: Request) -> BoxFuture<'_, Response>;
}

/// Accepts what other nodes send to actors of this one.
pub trait Inlet: Send + Sync {
    /// Accepts what arrives on a stream of a node, until the stream ends.
    fn take_from(&self, node: NodeNumber, stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>>;

    /// Answers a node that migrates shards.
    fn moving(&self, node: NodeNumber, asked: MigrationRequest) -> BoxFuture<'_, Result<MigrationResponse, String>>;

    /// Answers a node that makes a backup of the cluster.
    fn backing(&self, asked: BackupRequest) -> BoxFuture<'_, Result<BackupResponse, String>>;

    /// Answers a node that takes a snapshot, or forwards a client's request for a table.
    fn table(&self, asked: TableRequest) -> BoxFuture<'_, TableResponse>;

    /// Returns whether the node serves clients, and so can take over devices.
    fn serves(&self) -> bool;
}

/// What a node learns about itself while it starts.
struct StartState {
    name: String,
    /// The address at which other nodes reach it.
    address: String,
    /// Set once the node belongs to a cluster.
    belongs: Option<MembershipRecord>,
    /// The numbers of its devices, by place.
    devices: Vec<DeviceNumber>,
    /// How often it had been given up when it learned the numbers of its devices.
    given_up: u64,
}

/// A node's cluster, and its number there: stored beside its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MembershipRecord {
    cluster: [u8; 16],
    cluster_name: String,
    number: NodeNumber,
    /// Whether the node founds the cluster.
    founder: bool,
}

/// How long the cluster may take to agree on retiring a device.
const RETIRE_LIMIT: Duration = Duration::from_secs(3);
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
            known: Mutex::new(known),
            spread: Mutex::default(),
            record: OnceLock::new(),
            dismissed: Default::default(),
            fence: Default::default(),
            clock: Mutex::default(),
            closed: Default::default(),
            over: AtomicBool::new(false),
            has_store_damage: AtomicBool::new(false),
            waiting_devices: Mutex::default(),
            unreached: LogLimit::new(),
        })
    }

    /// Founds, joins or rejoins a cluster. Returns the numbers of the node's devices, in their order, once the cluster has
    /// admitted it. Other nodes reach it at `address`; it already listens on `port`. `waits_for` is told what this waits for.
    pub async fn start(&self, address: String, port: u16, waits_for: &WaitsFor) -> Result<Vec<DeviceNumber>, Error> {
        self.known.lock().address = address;
        let devices = self.unless_fenced(join::start(self, port, waits_for)).await?;
        self.known.lock().devices = devices.clone();
        Ok(devices)
    }

    /// From now on, answers requests that other nodes forward from their clients, and accepts messages of their actors.
    pub fn open(&self, requests: &Arc<dyn Requests>, inlet: &Arc<dyn Inlet>) {
        // They are set only here.
        let _ = self.requests.set(Arc::downgrade(requests));
        let _ = self.inlet.set(Arc::downgrade(inlet));
    }

    /// Returns a counter that grows with each change of the agreed state that this node learns of.
    pub fn changes(&self) -> u64 {
        self.control().changes()
    }

    /// Waits until [`Cluster::changes`] exceeds `seen`.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.control().changed(seen).await
    }

    /// Returns the agreed state of the cluster, as far as this node has learned it.
    pub fn state(&self) -> Arc<State> {
        self.control().state()
    }

    /// Returns the node's number.
    pub fn number(&self) -> NodeNumber {
        self.known.lock().belongs.as_ref().expect("the cluster was started").number
    }

    /// Returns the cluster's numbers of the node's devices, in the order of their places.
    pub fn own_devices(&self) -> Vec<DeviceNumber> {
        self.known.lock().devices.clone()
    }

    /// Returns the place of a device that this node runs.
    pub fn place_of(&self, device: DeviceNumber) -> Option<u16> {
        let known = self.known.lock();
        known.devices.iter().position(|own| *own == device).map(|place| place as u16)
    }

    /// Records that the node runs a device at its next place.
    pub(crate) fn runs(&self, device: DeviceNumber, place: u16) {
        let devices = &mut self.known.lock().devices;
        assert_eq!(devices.len(), usize::from(place), "devices get their places in turn");
        devices.push(device);
    }

    /// Records that the device which was given the last place does not run after all.
    pub(crate) fn cancel_last(&self, device: DeviceNumber) {
        let last = self.known.lock().devices.pop();
        assert_eq!(last, Some(device), "it was given its place just now");
    }

    /// Returns the names of the node's devices whose stored state now belongs to another node, because this one was given up.
    /// That state is to be deleted before [`Cluster::keep_devices`].
    pub fn devices_lost(&self) -> Result<Vec<String>, Error> {
        join::devices_lost(&self.options.log, &self.named_devices())
    }

    /// Records that the state stored here belongs to the devices that the node has now.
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

    /// Returns the state of the connections to other nodes, with the names that these have in the cluster. Leaves out addresses at
    /// which this node only looked for others.
    pub fn peer_status(&self) -> Vec<PeerStatus> {
        let state = self.state();
        let places = self.addresses();
        let mut all = self.peers.status();
        all.retain(|peer| peer.state == PeerState::Connected || places.contains(&peer.address));
        for peer in &mut all {
            // If several members were last seen at one address, the connected one is there now.
            let mut there =
                state.nodes.values().filter(|member| member.address == peer.address).map(|member| &member.name);
            if let Some(name) = there.clone().find(|name| **name == peer.node).or_else(|| there.next()) {
                peer.node.clone_from(name);
            }
        }
        all
    }

    /// Returns the devices of other nodes for which the cluster counts this node as in sync, although it had no copy of them
    /// when it started. The copies were on a disk that the node has lost, or does not use.
    pub async fn copies_lost(&self) -> Result<Vec<DeviceNumber>, checkpoints::Error> {
        let (state, own) = (self.state(), self.number());
        let in_sync = state.devices.iter().filter(|(_, device)| device.node != own && device.in_sync.contains(&own));
        let in_sync: Vec<DeviceNumber> = in_sync.map(|(number, _)| *number).collect();
        match &self.options.held {
            Some(held) if !in_sync.is_empty() => held.never_had(in_sync).await,
            Some(_) => Ok(Vec::new()),
            // The node does not use what is on its disk.
            None => Ok(in_sync),
        }
    }

    /// Returns whether the devices of a member may ever have had anything. A node that joined and could not be reached since has yet to
    /// learn that it is a member, and does not start its devices before.
    pub(crate) fn has_taken_part(&self, state: &State, node: NodeNumber) -> bool {
        let owns = |device| state.shards_of(device).next().is_some();
        self.control().members().addresses.contains_key(&node.into())
            || state.devices_of(node).any(|(device, _)| owns(device))
    }

    /// Closes the copy of a device that starts here in this term: accepts nothing more from the node that ran it before.
    pub async fn close_copy(&self, device: DeviceNumber, term: u64) -> Result<(), checkpoints::Error> {
        match &self.options.held {
            Some(held) => held.close(device, term).await,
            None => Ok(()),
        }
    }

    /// Proposes to retire a device, which this node runs in this term.
    pub(crate) async fn retire(&self, device: DeviceNumber, term: u64) -> Result<(), String> {
        match self.control().propose(Command::Retire { device, term }, RETIRE_LIMIT).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refused)) => Err(refused.to_string()),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Returns the lease under which the node runs its devices, once it belongs to a cluster.
    pub fn lease(&self) -> Option<Lease> {
        self.control.get().map(Control::lease)
    }

    /// Returns why the node currently takes no part in consensus, if it does not: its disk is full, for example.
    pub fn interrupted(&self) -> Option<String> {
        self.control.get().and_then(Control::interrupted)
    }

    /// Returns the control plane, through which the agreed state is read and changed.
    ///
    /// # Panics
    /// Before [`Cluster::start`].
    pub fn control(&self) -> &Control {
        self.control.get().expect("the cluster was started")
    }

    /// Returns the agreed addresses of all members, and those at which this node calls them.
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

    /// Returns how long ago the leader heard from each node, in milliseconds, if this node leads. A node that shut down cleanly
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
