//! The state that the nodes of a cluster agree on: a pure state machine, identical on all of them.
//!
//! Raft gives every node the same commands in the same order, and [`State::apply`] has the same effect everywhere: it uses no
//! clock, no randomness and no I/O. An invalid command is [`Refused`] on every node alike, and changes nothing.
//!
//! It holds what must be agreed on and changes rarely: members, devices, shard ownership, actor types, settings. Never messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringhold_wire::wire::admin::Place;
use serde::{Deserialize, Serialize};

pub mod placement;
mod rebalance;
mod refused;
mod restored;
mod settings;
mod tenants;

pub use rebalance::{REBALANCES_SINCE, Rebalance};
pub use refused::{Layout, Refused};
pub use restored::Unreadable;
pub use ringhold_wire::numbers::{DeviceNumber, NodeNumber, Ranges, ranges};
pub use ringhold_wire::wire::admin::Quota;
pub use settings::{SETTINGS, Setting, Settings};
pub use tenants::{TENANTS_SINCE, Tenant};

/// The newest version that this build knows of [`State`], of [`Command`], and of the messages between control planes.
///
/// A cluster runs in the newest version that all of its nodes read, [`State::version`], whichever builds they run. So features of
/// a newer version are neither sent nor used before the cluster has reached it, and [`State::apply`] never reads this constant.
///
/// Version 2 adds [`Command::Revoke`] and [`Command::SetTenant`], and lets an address pass from one member to another. Everything
/// else is encoded as in version 1.
///
/// Version 3 adds the setting `rebalance`, and a place for [facts](State::tokens) of later versions. Nothing is encoded differently.
pub const VERSION: u16 = 3;
/// The first version in which a certificate can be revoked: an earlier release would go on accepting it.
pub const REVOKES_SINCE: u16 = 2;
/// From this version on, a member may take an address that another one had: the other has moved since, or is gone.
const ADDRESSES_PASS_ON: u16 = 2;
/// The oldest version that this build still reads. Logs and snapshots contain entries in old versions long after all nodes read a
/// newer one, so a build reads every version before its own.
pub const VERSION_MIN: u16 = 1;

/// The most nodes a cluster may have.
pub const NODES_MAX: usize = 4_096;
/// The most devices a node may have.
pub const DEVICES_MAX: usize = 64;
/// The most actor types a node may have.
pub const TYPES_MAX: usize = 1_024;
/// The longest name or address, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// The most replicas a device may have, beside its own node. Replicas that are being replaced count too, until their successors
/// are in sync.
pub const REPLICAS_MAX: usize = 8;
/// The highest replication factor that operators may set. The device's own node counts.
pub const REPLICATION_FACTOR_MAX: u32 = 3;
/// The most used join tokens that are remembered.
pub const TOKENS_MAX: usize = 65_536;
/// The most revoked certificates that are remembered.
pub const REVOKED_MAX: usize = 16_384;
/// The prefix of a revoked certificate's serial number in [`State::tokens`]. No token's serial number begins with it, because
/// serial numbers are positive (RFC 5280 §4.1.2.2).
const REVOKED: u8 = 0xff;
/// The prefix of facts that version 3 and later ones add, in [`State::tokens`]. The next byte says which: 0 is the setting `rebalance`.
const FACT: u8 = 0xfd;
/// How long an expired token or certificate is remembered, if there is room: a node whose clock is behind may still accept it.
const TOKEN_KEPT_S: u64 = 24 * 3_600;

/// The entry by which a node tells, among its actor types, that it goes on from this layout of one. No type has such a name.
pub fn former_type(name: &str, layout_hash: u64) -> (String, u64) {
    (format!("{name}{FORMER}{layout_hash:016x}"), layout_hash)
}

const FORMER: char = '\0';
/// From this version on, nodes may have different versions of an actor type, of which the one goes on from the other's.
const TYPES_CHANGE: u16 = 2;

/// What the cluster has agreed on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// `None` before the cluster is founded.
    pub cluster: Option<Cluster>,
    pub nodes: BTreeMap<NodeNumber, Member>,
    pub devices: BTreeMap<DeviceNumber, Device>,
    /// By shard number.
    pub shards: Vec<Shard>,
    pub settings: Settings,
    /// Certificates that are no longer valid, by serial number, and when they expire: seconds since the Unix epoch. These are
    /// used join tokens, which are remembered for some time after they expire, and, behind a prefix byte, revoked certificates. Behind
    /// another one are the [tenants](State::tenants), and behind a third one what later versions add.
    pub tokens: BTreeMap<Vec<u8>, u64>,
    /// How often each node was given up, if it was.
    given_up: BTreeMap<NodeNumber, u64>,
    last_node: NodeNumber,
    next_device: DeviceNumber,
}

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Random, created once.
    pub id: [u8; 16],
    /// For people.
    pub name: String,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Created once and stored in the node's data folder.
    pub id: [u8; 16],
    /// New at each start of the node.
    pub incarnation: u64,
    /// For people; unique in the cluster.
    pub name: String,
    /// Where others reach it: `host:port`.
    pub address: String,
    /// The failure domain: a rack, a room. Empty if not configured.
    pub zone: String,
    /// The release that it runs.
    pub release: String,
    /// The range of versions of the state that it reads.
    pub versions: (u16, u16),
    /// The layout hashes of its actor types, by name.
    pub types: BTreeMap<String, u64>,
    /// It is about to leave: nothing is given to it.
    pub draining: bool,
    /// How long it may run its devices without hearing from the leader, in milliseconds. The same on all nodes.
    pub lease_ms: u32,
    /// Its actor types of grade `committed`. All nodes that have a type must have it in the same grade, because what is promised
    /// of an actor has to hold wherever its shard goes.
    pub committed: BTreeSet<String>,
}

impl Member {
    /// Returns its actor types with their layout hashes, without the former ones.
    pub fn types(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.types.iter().filter(|(name, _)| !name.contains(FORMER))
    }

    /// Returns an actor type whose actors it cannot take over from another node, which has a newer version or another type of that
    /// name.
    pub fn cannot_go_on_from<'a>(&self, other: &'a Member) -> Option<&'a str> {
        let differs = |(name, theirs): &(&String, &u64)| {
            self.types.get(*name).is_some_and(|own| own != *theirs)
                && !self.types.contains_key(&former_type(name, **theirs).0)
        };
        other.types().find(differs).map(|(name, _)| name.as_str())
    }
}

/// A device of a node, and its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The node that runs it.
    pub node: NodeNumber,
    pub about: AboutDevice,
    /// From 1; grows each time another node takes over the device, or its own node restarts without its data. Anything from an
    /// older term is fenced off.
    pub term: u64,
    /// The nodes that replicate its checkpoints, beside the one that runs it.
    pub replicas: Vec<NodeNumber>,
    /// The nodes that have everything that is committed: the one that runs the device, and the replicas that must confirm each
    /// commit.
    pub in_sync: BTreeSet<NodeNumber>,
    /// Grows with each change of `replicas` and each decision on which replica is in sync. A proposal names the count that it is
    /// based on, so one that was abandoned and arrives late has no effect.
    pub changes: u64,
    /// It failed over to its node from one that was given up. Its node runs it, but does not list it among its own devices when
    /// it starts.
    pub adopted: bool,
}

impl Device {
    /// Creates a device that its node has just registered.
    pub fn new(node: NodeNumber, about: AboutDevice) -> Device {
        Device {
            node,
            about,
            term: 1,
            replicas: Vec::new(),
            in_sync: BTreeSet::from([node]),
            changes: 0,
            adopted: false,
        }
    }

    /// Returns where it is in the machine of the node that runs it. That is unknown for a device that failed over: it described
    /// the machine that it came from.
    pub fn place(&self) -> Option<&Place> {
        (!self.adopted).then_some(&self.about.place)
    }

    /// Invalidates the device's replicas, because the device has started empty: only what its own node has counts.
    fn reset_replicas(&mut self) {
        self.term += 1;
        self.in_sync = BTreeSet::from([self.node]);
        self.changes += 1;
    }

    /// Moves the device to another node.
    fn begin_on(&mut self, node: NodeNumber) {
        match self.in_sync.contains(&node) {
            true => drop(self.in_sync.remove(&self.node)),
            // The nodes that had everything are gone for good.
            false => self.in_sync = BTreeSet::from([node]),
        }
        self.replicas.retain(|replica| *replica != node);
        (self.node, self.adopted) = (node, true);
        self.term += 1;
        self.changes += 1;
    }

    /// Sets the replicas.
    fn replicate(&mut self, replicas: Vec<NodeNumber>) {
        if self.replicas != replicas {
            self.in_sync.retain(|node| *node == self.node || replicas.contains(node));
            self.replicas = replicas;
            self.changes += 1;
        }
    }
}

/// What a node reports about one of its devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboutDevice {
    /// Unique among the devices that the node lists.
    pub name: String,
    /// `cpu`, `cuda`, `emulated`.
    pub kind: String,
    pub workers: u32,
    /// The memory it has for actors, of which its status reports how much is used; `None` if it shares the machine's memory.
    pub memory_bytes: Option<u64>,
    /// Where in its machine it is.
    pub place: Place,
}

/// The owner of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// `None` before there is a device.
    pub owner: Option<DeviceNumber>,
    /// Grows by one with each change of owner, and each time the owning device moves to another node.
    pub term: u64,
    /// When it last moved to another device: seconds since the Unix epoch; 0 if it never did.
    pub moved_s: u32,
}

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Founds the cluster: the first command of all.
    Found { cluster: Cluster, shards: u32 },
    /// Admits a node, for the first time or after a restart.
    Admit(Admission),
    /// Drains a node, or ends that: while it is draining, it is to own nothing more.
    Drain { node: NodeNumber, draining: bool },
    /// Removes a node that owns nothing from the members.
    Remove { node: NodeNumber },
    /// Transfers shards from one device to another at `at_s` (seconds since the Unix epoch). `runs`: the incarnations of the two
    /// nodes when the migration began. The command is refused if either has restarted since, because it knows nothing of the
    /// migration.
    Move { shards: Vec<Range<u32>>, from: DeviceNumber, to: DeviceNumber, runs: (u64, u64), at_s: u32 },
    /// Sets a setting.
    Set { name: String, value: String },
    /// Sets the nodes that replicate a device's checkpoints, beside its own. A node that is not among them is no longer in sync.
    Replicate { device: DeviceNumber, replicas: Vec<NodeNumber> },
    /// Marks a replica of a device as in sync or not. The node that runs the device in this term proposes it, based on the state
    /// after `changes` changes. A replica is marked as in sync only once it has everything; from then on it must confirm each
    /// commit.
    InSync { device: DeviceNumber, term: u64, changes: u64, node: NodeNumber, in_sync: bool },
    /// Fails over the devices of a node that was silent for so long that its lease has expired. `devices`: the node on which each
    /// device restarts. `times`: how often the node had been given up before.
    GiveUp { node: NodeNumber, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Uses up a join token. `now_s`: seconds since the Unix epoch, by the clock of the node to which the token was presented.
    UseToken { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Removes a device that failed over from another node and no longer owns anything. The node that runs it in this term
    /// proposes it.
    Retire { device: DeviceNumber, term: u64 },
    /// Founds a cluster from the state of another, in place of `Found`: see [`State::for_new_cluster`].
    Restore(Box<State>),
    /// As `GiveUp`, for a node that has shut down in good order: this incarnation of it holds no lease and asks for none. Refused
    /// if the node has restarted since. Also used for one that ended otherwise, if its next start finds its disk empty.
    Ended { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// As `GiveUp`, for a node that an operator has declared lost for good: its devices restart from whatever other nodes have of
    /// them, which may be incomplete or nothing. Refused if the node has restarted since: then it is not lost, and keeps them.
    Lose { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Revokes the certificate with this serial number, without leading zeros. `now_s`: as in `UseToken`.
    Revoke { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Adds a tenant, or gives it another quota.
    SetTenant { name: String, quota: Quota },
}

/// A request of a node to be admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The cluster that the node wants to join.
    pub cluster: [u8; 16],
    /// Its number, if it has been a member before.
    pub number: Option<NodeNumber>,
    pub member: Member,
    pub devices: Vec<AboutDevice>,
    /// Its devices have kept nothing from before, so its shards may be redistributed among them.
    pub fresh: bool,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The node's number, and those of its devices in the order in which it listed them.
    Admitted {
        node: NodeNumber,
        devices: Vec<DeviceNumber>,
    },
}

/// Formats the id of a node or cluster for people, as a UUID.
pub fn id_text(id: &[u8; 16]) -> String {
    let hex: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

impl State {
    /// Applies a command, or returns why it is refused and changes nothing.
    pub fn apply(&mut self, command: Command) -> Result<Outcome, Refused> {
        match command {
            Command::Found { cluster, shards } => self.found(cluster, shards),
            Command::Admit(admission) => self.admit(admission),
            Command::Drain { node, draining } => {
                self.nodes.get_mut(&node).ok_or(Refused::NoSuchNode(node))?.draining = draining;
                Ok(Outcome::Done)
            }
            Command::Remove { node } => self.remove(node),
            Command::Move { shards, from, to, runs, at_s } => {
                for (device, run) in [(from, runs.0), (to, runs.1)] {
                    let node = self.devices.get(&device).ok_or(Refused::NoSuchDevice(device))?.node;
                    if self.nodes[&node].incarnation != run {
                        return Err(Refused::StartedAgain(node));
                    }
                }
                self.move_shards(&shards, from, to, at_s)
            }
            Command::Set { name, value } if name == rebalance::REBALANCE.name => self.set_rebalance(&value),
            Command::Set { name, value } => self.settings.set(&name, &value).map(|()| Outcome::Done),
            Command::Replicate { device, replicas } => self.replicate(device, replicas),
            Command::InSync { device, term, changes, node, in_sync } => {
                self.in_sync(device, (term, changes), node, in_sync)
            }
            Command::GiveUp { node, times, devices } => self.give_up(node, times, &devices, false),
            Command::Ended { node, run, times, devices } => {
                self.is_last_start(node, run)?;
                self.give_up(node, times, &devices, false)
            }
            Command::Lose { node, run, times, devices } => {
                self.is_last_start(node, run)?;
                self.give_up(node, times, &devices, true)
            }
            Command::UseToken { serial, expires_s, now_s } => self.use_token(serial, expires_s, now_s),
            Command::Retire { device, term } => self.retire(device, term),
            Command::Restore(state) => self.restore(*state),
            Command::Revoke { serial, expires_s, now_s } => self.revoke(&serial, expires_s, now_s),
            Command::SetTenant { name, quota } => self.set_tenant(&name, quota),
        }
    }

    /// Returns the version in which the cluster runs: the newest that every node reads; `None` before there is a node. It never
    /// decreases, because a node that does not read it is not admitted.
    pub fn version(&self) -> Option<u16> {
        self.nodes.values().map(|member| member.versions.1).min()
    }

    /// Returns the value of a setting as text; `None` if there is no such setting.
    pub fn setting(&self, name: &str) -> Option<String> {
        match name == rebalance::REBALANCE.name {
            true => Some(self.rebalance().to_string()),
            false => self.settings.get(name),
        }
    }

    /// Returns the shards that a device owns.
    pub fn shards_of(&self, device: DeviceNumber) -> impl Iterator<Item = u32> {
        (0..).zip(&self.shards).filter(move |(_, shard)| shard.owner == Some(device)).map(|(number, _)| number)
    }

    /// Returns the devices of a node, by number.
    pub fn devices_of(&self, node: NodeNumber) -> impl Iterator<Item = (DeviceNumber, &Device)> {
        self.devices.iter().filter(move |(_, device)| device.node == node).map(|(number, device)| (*number, device))
    }

    /// Returns the devices that failed over to a node from others, and the term of each.
    pub fn adopted_by(&self, node: NodeNumber) -> BTreeMap<DeviceNumber, u64> {
        let adopted = self.devices_of(node).filter(|(_, device)| device.adopted);
        adopted.map(|(number, device)| (number, device.term)).collect()
    }

    /// Returns the number of shards that each device owns, including devices with none.
    pub fn shard_counts(&self) -> BTreeMap<DeviceNumber, u32> {
        let mut counts: BTreeMap<_, _> = self.devices.keys().map(|device| (*device, 0)).collect();
        for owner in self.shards.iter().filter_map(|shard| shard.owner) {
            *counts.entry(owner).or_default() += 1;
        }
        counts
    }

    /// Returns how often a node's devices were failed over to others.
    pub fn times_given_up(&self, node: NodeNumber) -> u64 {
        self.given_up.get(&node).copied().unwrap_or(0)
    }

    /// Returns whether there was a node with this number that has been removed.
    pub fn was_removed(&self, node: NodeNumber) -> bool {
        node > 0 && node <= self.last_node && !self.nodes.contains_key(&node)
    }

    /// Returns the member with this id.
    pub fn by_id(&self, id: &[u8; 16]) -> Option<(NodeNumber, &Member)> {
        self.nodes.iter().find(|(_, member)| member.id == *id).map(|(number, member)| (*number, member))
    }

    /// Returns the cluster's actor types with their layout hashes, and the nodes that have them.
    pub fn types(&self) -> BTreeMap<(&str, u64), Vec<NodeNumber>> {
        let mut types: BTreeMap<(&str, u64), Vec<NodeNumber>> = BTreeMap::new();
        for (number, member) in &self.nodes {
            for (name, hash) in member.types() {
                types.entry((name, *hash)).or_default().push(*number);
            }
        }
        types
    }

    /// Returns the nodes that cannot go on from what one of `others` has: another version of an actor type. They are given nothing.
    pub fn behind(&self, others: &BTreeSet<NodeNumber>) -> BTreeSet<NodeNumber> {
        // There are few different ones, however many nodes there are.
        let mut different: Vec<&Member> = Vec::new();
        for member in others.iter().filter_map(|node| self.nodes.get(node)) {
            if different.iter().all(|other| other.types != member.types) {
                different.push(member);
            }
        }
        if different.len() < 2 {
            return BTreeSet::new();
        }
        let is_behind = |member: &Member| different.iter().any(|other| member.cannot_go_on_from(other).is_some());
        self.nodes.iter().filter(|(_, member)| is_behind(member)).map(|(node, _)| *node).collect()
    }

    fn found(&mut self, cluster: Cluster, shards: u32) -> Result<Outcome, Refused> {
        match &self.cluster {
            Some(founded) if founded.id != cluster.id => Err(Refused::Founded(founded.name.clone())),
            Some(_) => Ok(Outcome::Done),
            None => {
                self.cluster = Some(cluster);
                self.shards = vec![Shard::default(); shards as usize];
                Ok(Outcome::Done)
            }
        }
    }

    fn admit(&mut self, admission: Admission) -> Result<Outcome, Refused> {
        let Admission { cluster, number, member, devices, fresh } = admission;
        let known = self.by_id(&member.id).map(|(number, _)| number);
        self.check_admission(&cluster, &member, &devices, known)?;
        if let Some(number) = number.filter(|number| known != Some(*number) && self.was_removed(*number)) {
            return Err(Refused::Removed(number));
        }
        let number = known.unwrap_or(self.last_node + 1);
        let own_before = || self.devices_of(number).filter(|(_, device)| !device.adopted);
        let (mut gone, mut numbers) = (own_before().map(|(number, _)| number).collect::<BTreeSet<_>>(), Vec::new());
        let mut next = self.next_device;
        for about in &devices {
            let before = own_before().find(|(_, device)| device.about.name == about.name);
            let device = before.map(|(device, _)| device).unwrap_or_else(|| {
                next += 1;
                next - 1
            });
            gone.remove(&device);
            numbers.push(device);
        }
        let changed = !gone.is_empty() || next != self.next_device;
        let own: BTreeSet<DeviceNumber> = gone.iter().chain(&numbers).copied().collect();
        if !fresh
            && let Some((device, shards)) =
                gone.iter().map(|d| (d, self.shards_of(*d).count())).find(|(_, count)| *count > 0)
        {
            let name = self.devices[device].about.name.clone();
            return Err(Refused::DeviceGone { name, shards: shards as u32 });
        }
        // Nothing is refused from here on. A node that is admitted twice in the same incarnation has not lost anything in
        // between.
        let restarted = self.nodes.get(&number).is_some_and(|before| before.incarnation != member.incarnation);
        let is_new_cluster = self.last_node == 0 && self.next_device == 0;
        self.last_node = self.last_node.max(number);
        self.next_device = next;
        for device in gone {
            self.devices.remove(&device);
        }
        for (device, about) in numbers.iter().zip(devices) {
            match self.devices.get_mut(device) {
                Some(known) => {
                    known.about = about;
                    if fresh && restarted {
                        known.reset_replicas();
                    }
                }
                None => {
                    self.devices.insert(*device, Device::new(number, about));
                }
            }
        }
        let draining = self.nodes.get(&number).is_some_and(|before| before.draining);
        self.nodes.insert(number, Member { draining, ..member });
        if is_new_cluster {
            self.begin_rebalance();
        }
        if self.shards.iter().all(|shard| shard.owner.is_none()) {
            self.deal(&numbers, |_| true);
        } else if fresh && changed {
            self.deal(&numbers, |shard| shard.owner.is_some_and(|owner| own.contains(&owner)));
        }
        Ok(Outcome::Admitted { node: number, devices: numbers })
    }

    fn check_admission(
        &self,
        cluster: &[u8; 16],
        member: &Member,
        devices: &[AboutDevice],
        known: Option<NodeNumber>,
    ) -> Result<(), Refused> {
        let founded = self.cluster.as_ref().ok_or(Refused::NotFounded)?;
        if founded.id != *cluster {
            let (wanted, actual) = (id_text(cluster), id_text(&founded.id));
            return Err(Refused::OtherCluster { wanted, actual, name: founded.name.clone() });
        }
        let (oldest, newest) = member.versions;
        if let Some(version) = self.version().filter(|version| !(oldest..=newest).contains(version)) {
            return Err(Refused::Version { version, versions: member.versions });
        }
        let mut others = self.nodes.iter().filter(|(number, _)| known != Some(**number));
        if let Some((other, its)) = others.find(|(_, other)| other.lease_ms != member.lease_ms) {
            return Err(Refused::OtherLease { leases: (member.lease_ms, its.lease_ms), other: *other });
        }
        let names = [("a node's name", &member.name), ("a node's address", &member.address)];
        let devices_named = devices.iter().map(|device| ("a device's name", &device.name));
        for (what, name) in names.into_iter().chain(devices_named) {
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(Refused::BadName { what: what.into(), bytes: name.len() as u64 });
            }
        }
        let nodes = self.nodes.len() + usize::from(known.is_none());
        let ever = usize::from(self.next_device) + devices.len();
        for (what, count, most) in [
            ("the nodes of a cluster", nodes, NODES_MAX),
            ("the devices of a node", devices.len(), DEVICES_MAX),
            ("the devices that a cluster ever had", ever, usize::from(DeviceNumber::MAX)),
            ("the actor types of a node", member.types().count(), TYPES_MAX),
        ] {
            if count > most {
                return Err(Refused::TooMany { what: what.into(), count: count as u64, most: most as u64 });
            }
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = devices.iter().find(|device| !seen.insert(&device.name)) {
            return Err(Refused::SameDevice(twice.name.clone()));
        }
        let mut different = Vec::new();
        for (other, there) in self.nodes.iter().filter(|(number, _)| Some(**number) != known) {
            if there.name == member.name {
                return Err(Refused::NameTaken { name: member.name.clone(), other: *other });
            }
            if there.address == member.address && self.version() < Some(ADDRESSES_PASS_ON) {
                return Err(Refused::AddressTaken { address: member.address.clone(), other: *other });
            }
            let one_goes_on = member.cannot_go_on_from(there).is_none() || there.cannot_go_on_from(member).is_none();
            if one_goes_on && self.version() >= Some(TYPES_CHANGE) {
                continue;
            }
            for (name, hash) in member.types() {
                if let Some(theirs) = there.types.get(name).filter(|theirs| *theirs != hash)
                    && !different.iter().any(|l: &Layout| l.name == *name)
                {
                    different.push(Layout { name: name.clone(), here: *hash, there: *theirs, node: *other });
                }
            }
        }
        if !different.is_empty() {
            return Err(Refused::Layout(different));
        }
        // A member may come back with another grade, and the others follow: there is no other way to change one.
        match known {
            None => self.other_grades(member).map_or(Ok(()), Err),
            Some(_) => Ok(()),
        }
    }

    /// Returns a node on which actor types have another grade than on this one, and these types.
    pub fn other_grades(&self, member: &Member) -> Option<Refused> {
        self.nodes.iter().filter(|(_, there)| there.id != member.id).find_map(|(other, there)| {
            let both_have = |name: &&String| member.types.contains_key(*name) && there.types.contains_key(*name);
            let differ = member.committed.symmetric_difference(&there.committed).filter(both_have);
            let (here, there): (Vec<_>, Vec<_>) = differ.cloned().partition(|name| member.committed.contains(name));
            (!here.is_empty() || !there.is_empty()).then_some(Refused::OtherGrades { here, there, other: *other })
        })
    }

    /// Distributes shards over these devices in turn.
    fn deal(&mut self, devices: &[DeviceNumber], which: impl Fn(&Shard) -> bool) {
        if devices.is_empty() {
            return;
        }
        for (number, shard) in self.shards.iter_mut().enumerate().filter(|(_, shard)| which(shard)) {
            let owner = Some(devices[number % devices.len()]);
            if shard.owner != owner {
                *shard = Shard { owner, term: shard.term + 1, ..*shard };
            }
        }
    }

    fn remove(&mut self, node: NodeNumber) -> Result<Outcome, Refused> {
        if !self.nodes.contains_key(&node) {
            return Err(Refused::NoSuchNode(node));
        }
        if self.nodes.len() == 1 {
            return Err(Refused::LastNode(node));
        }
        let devices: BTreeSet<DeviceNumber> = self.devices_of(node).map(|(device, _)| device).collect();
        let owned = |shard: &&Shard| shard.owner.is_some_and(|owner| devices.contains(&owner));
        let shards = self.shards.iter().filter(owned).count() as u32;
        if shards > 0 {
            return Err(Refused::StillOwns { node, shards });
        }
        self.nodes.remove(&node);
        self.given_up.remove(&node);
        self.devices.retain(|_, device| device.node != node);
        for device in self.devices.values_mut() {
            device.replicate(device.replicas.iter().copied().filter(|replica| *replica != node).collect());
        }
        Ok(Outcome::Done)
    }

    fn is_last_start(&self, node: NodeNumber, run: u64) -> Result<(), Refused> {
        match self.nodes.get(&node) {
            Some(member) if member.incarnation != run => Err(Refused::StartedAgain(node)),
            _ => Ok(()),
        }
    }

    fn give_up(
        &mut self,
        node: NodeNumber,
        times: u64,
        devices: &BTreeMap<DeviceNumber, NodeNumber>,
        loses: bool,
    ) -> Result<Outcome, Refused> {
        if !self.nodes.contains_key(&node) {
            return Err(Refused::NoSuchNode(node));
        }
        let now = self.times_given_up(node);
        if now != times {
            return Err(Refused::GivenUp { node, times, now });
        }
        for (number, to) in devices {
            let device = self.devices.get(number).ok_or(Refused::NoSuchDevice(*number))?;
            let why = match () {
                () if device.node != node => format!("node {} runs it", device.node),
                () if *to == node => "that is the node that was given up".into(),
                () if !self.nodes.contains_key(to) => "there is no such node".into(),
                () if !loses && !device.in_sync.contains(to) => "that node does not have everything of it".into(),
                () if let Some(name) = self.nodes[to].cannot_go_on_from(&self.nodes[&node]) => {
                    format!("that node has another version of `{name}`")
                }
                () => continue,
            };
            return Err(Refused::CannotBegin { device: *number, node: *to, why });
        }
        for (number, to) in devices {
            if let Some(device) = self.devices.get_mut(number) {
                if !device.adopted {
                    // The other node may have a device of the same name.
                    device.about.name = format!("{}@{number}", device.about.name);
                }
                device.begin_on(*to);
            }
            for shard in self.shards.iter_mut().filter(|shard| shard.owner == Some(*number)) {
                shard.term += 1;
            }
        }
        // Whether other devices go on without this node's replicas is proposed by the nodes that run them. If such a node has
        // died too, nobody proposes it: the replicas here are still complete, and the devices can fail over to them once this
        // node is back. Proposals made before this point are now stale.
        for device in self.devices.values_mut().filter(|device| device.node != node) {
            device.changes += u64::from(device.replicas.contains(&node));
        }
        self.given_up.insert(node, now + 1);
        Ok(Outcome::Done)
    }

    fn retire(&mut self, number: DeviceNumber, term: u64) -> Result<Outcome, Refused> {
        let device = self.devices.get(&number).ok_or(Refused::NoSuchDevice(number))?;
        if device.term != term {
            return Err(Refused::OtherTerm { device: number, term, now: device.term });
        }
        let shards = self.shards_of(number).count();
        let why = match (device.adopted, shards) {
            (false, _) => "it is one of its node's own devices".into(),
            (true, 1..) => format!("it owns {shards} shards"),
            (true, 0) => {
                self.devices.remove(&number);
                return Ok(Outcome::Done);
            }
        };
        Err(Refused::CannotRetire { device: number, why })
    }

    fn replicate(&mut self, number: DeviceNumber, replicas: Vec<NodeNumber>) -> Result<Outcome, Refused> {
        let device = self.devices.get_mut(&number).ok_or(Refused::NoSuchDevice(number))?;
        if let Some(stranger) = replicas.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(Refused::NoSuchNode(*stranger));
        }
        let each: BTreeSet<_> = replicas.iter().collect();
        let why = match () {
            () if replicas.contains(&device.node) => format!("node {} runs it", device.node),
            () if each.len() < replicas.len() => "one is named twice".into(),
            () if replicas.len() > REPLICAS_MAX => format!("they are at most {REPLICAS_MAX}"),
            () => {
                device.replicate(replicas);
                return Ok(Outcome::Done);
            }
        };
        Err(Refused::BadReplicas { device: number, replicas, why })
    }

    fn in_sync(
        &mut self,
        number: DeviceNumber,
        (term, changes): (u64, u64),
        node: NodeNumber,
        in_sync: bool,
    ) -> Result<Outcome, Refused> {
        let device = self.devices.get_mut(&number).ok_or(Refused::NoSuchDevice(number))?;
        if device.term != term {
            return Err(Refused::OtherTerm { device: number, term, now: device.term });
        }
        if device.changes != changes {
            return Err(Refused::Changed { device: number });
        }
        // The node that runs the device is not a replica, and is always in sync.
        if !device.replicas.contains(&node) {
            return Err(Refused::NotReplica { device: number, node });
        }
        if in_sync {
            device.in_sync.insert(node);
        } else {
            device.in_sync.remove(&node);
        }
        // Counts even if nothing changed: proposals based on the earlier state that are still in flight must have no effect.
        device.changes += 1;
        Ok(Outcome::Done)
    }

    fn move_shards(
        &mut self,
        shards: &[Range<u32>],
        from: DeviceNumber,
        to: DeviceNumber,
        at_s: u32,
    ) -> Result<Outcome, Refused> {
        let target = self.devices.get(&to).ok_or(Refused::NoSuchDevice(to))?;
        if !self.devices.contains_key(&from) {
            return Err(Refused::NoSuchDevice(from));
        }
        if self.nodes[&target.node].draining {
            return Err(Refused::ToDraining { to, node: target.node });
        }
        let source = self.devices[&from].node;
        if let Some(name) = self.nodes[&target.node].cannot_go_on_from(&self.nodes[&source]) {
            return Err(Refused::OlderType { name: name.into(), to, node: target.node });
        }
        let count = self.shards.len() as u32;
        if shards.is_empty() || shards.iter().any(|range| range.is_empty() || range.end > count) {
            return Err(Refused::NoSuchShards { shards: Ranges(shards).to_string(), last: count.saturating_sub(1) });
        }
        let all = || shards.iter().flat_map(|range| range.clone());
        let not_owned = all().filter(|shard| self.shards[*shard as usize].owner != Some(from));
        let not_owned = ranges(not_owned);
        if !not_owned.is_empty() {
            return Err(Refused::NotOwner { shards: Ranges(&not_owned).to_string(), from });
        }
        for shard in all() {
            let shard = &mut self.shards[shard as usize];
            // A shard that is named twice has already moved.
            if shard.owner != Some(to) {
                *shard = Shard { owner: Some(to), term: shard.term + 1, moved_s: at_s };
            }
        }
        Ok(Outcome::Done)
    }

    fn use_token(&mut self, serial: Vec<u8>, expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        if expires_s <= now_s {
            return Err(Refused::TokenExpired);
        }
        if self.tokens.contains_key(&serial) {
            return Err(Refused::TokenUsed);
        }
        let kept_s = if self.tokens.len() < TOKENS_MAX { TOKEN_KEPT_S } else { 0 };
        self.tokens.retain(|serial, expires| is_no_token(serial) || expires.saturating_add(kept_s) > now_s);
        if self.tokens.len() >= TOKENS_MAX {
            let what = "join tokens that are used and have not expired".into();
            return Err(Refused::TooMany { what, count: TOKENS_MAX as u64 + 1, most: TOKENS_MAX as u64 });
        }
        self.tokens.insert(serial, expires_s);
        Ok(Outcome::Done)
    }

    fn revoke(&mut self, serial: &[u8], expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        self.tokens.retain(|serial, expires| !is_revoked(serial) || expires.saturating_add(TOKEN_KEPT_S) > now_s);
        let count = self.revoked().count();
        if count >= REVOKED_MAX && !self.has_revoked(serial) {
            let what = "revoked certificates that have not expired".into();
            return Err(Refused::TooMany { what, count: count as u64 + 1, most: REVOKED_MAX as u64 });
        }
        self.tokens.insert(revoked_key(serial), expires_s);
        Ok(Outcome::Done)
    }

    /// Forgets the used join tokens, because they are not valid for any other cluster. Revoked certificates stay revoked, and tenants
    /// and facts stay.
    pub fn forget_tokens(&mut self) {
        self.tokens.retain(|serial, _| is_no_token(serial));
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    pub fn has_revoked(&self, serial: &[u8]) -> bool {
        self.tokens.contains_key(&revoked_key(serial))
    }

    /// Returns the serial numbers of revoked certificates, and when they expire.
    pub fn revoked(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.tokens.range(vec![REVOKED]..).map(|(serial, expires_s)| (&serial[1..], *expires_s))
    }
}

fn revoked_key(serial: &[u8]) -> Vec<u8> {
    [&[REVOKED], serial].concat()
}

fn is_no_token(key: &[u8]) -> bool {
    key.first().is_some_and(|first| *first >= FACT)
}

fn is_revoked(key: &[u8]) -> bool {
    key.first() == Some(&REVOKED)
}

#[cfg(test)]
mod tests;
