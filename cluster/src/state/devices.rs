//! Devices: the node that runs each, its replicas, and its failover.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_wire::wire::admin::Place;
use serde::{Deserialize, Serialize};

use super::{DeviceNumber, NodeNumber, Outcome, Refused, State, SwitchStep, replay};

/// The maximum number of replicas of a device, excluding its own node. Replicas that are being replaced count until
/// their successors are in sync.
pub const REPLICAS_MAX: usize = 8;

/// A device of a node, and its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The node that runs the device.
    pub node: NodeNumber,
    pub about: AboutDevice,
    /// Starts at 1, and increases whenever another node takes over the device, or its node restarts without its data.
    /// Anything from an older term is fenced off.
    pub term: u64,
    /// The nodes that replicate the device's checkpoints, excluding the node that runs it.
    pub replicas: Vec<NodeNumber>,
    /// The nodes that store all committed data: the node that runs the device, and the replicas that must confirm each
    /// commit. After a failover, the former node stays in this set until the new node has verified its own replica and
    /// removes the former node.
    pub in_sync: BTreeSet<NodeNumber>,
    /// Increases with each change of `replicas` and each decision about whether a replica is in sync. A proposal
    /// includes the count that it is based on, so an abandoned proposal that arrives late has no effect.
    pub changes: u64,
    /// Whether the device is a stand-in, which failed over from a node that was declared dead. Its current node runs
    /// it, but does not list it among its own devices at startup.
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

    /// Returns the device's location within its node's machine. The location of a stand-in is unknown, because its
    /// description refers to the original machine.
    pub fn place(&self) -> Option<&Place> {
        (!self.adopted).then_some(&self.about.place)
    }

    /// Invalidates the device's replicas, because the device has started empty and only its own node's data is valid.
    pub(super) fn reset_replicas(&mut self) {
        self.term += 1;
        self.in_sync = BTreeSet::from([self.node]);
        self.changes += 1;
    }

    /// Moves the device to another node.
    pub(super) fn begin_on(&mut self, node: NodeNumber) {
        match self.in_sync.contains(&node) {
            true => drop(self.in_sync.remove(&self.node)),
            // All in-sync nodes are permanently lost.
            false => self.in_sync = BTreeSet::from([node]),
        }
        self.replicas.retain(|replica| *replica != node);
        (self.node, self.adopted) = (node, true);
        self.term += 1;
        self.changes += 1;
    }

    /// Sets the replicas.
    pub(super) fn replicate(&mut self, replicas: Vec<NodeNumber>) {
        if self.replicas != replicas {
            self.in_sync.retain(|node| *node == self.node || replicas.contains(node));
            self.replicas = replicas;
            self.changes += 1;
        }
    }
}

/// A node's description of one of its devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboutDevice {
    /// Unique among the devices that the node lists.
    pub name: String,
    /// `cpu`, `cuda`, `emulated`.
    pub kind: String,
    pub workers: u32,
    /// The memory available for actors, whose usage the device's status reports; `None` if the device shares the
    /// machine's memory.
    pub memory_bytes: Option<u64>,
    /// The device's location within its machine.
    pub place: Place,
}

impl State {
    /// Returns the devices of a node, by number.
    pub fn devices_of(&self, node: NodeNumber) -> impl Iterator<Item = (DeviceNumber, &Device)> {
        self.devices.iter().filter(move |(_, device)| device.node == node).map(|(number, device)| (*number, device))
    }

    /// Returns the devices that failed over to a node from others, and the term of each.
    pub fn adopted_by(&self, node: NodeNumber) -> BTreeMap<DeviceNumber, u64> {
        let adopted = self.devices_of(node).filter(|(_, device)| device.adopted);
        adopted.map(|(number, device)| (number, device.term)).collect()
    }

    /// Returns how often a node's devices were failed over to others.
    pub fn times_given_up(&self, node: NodeNumber) -> u64 {
        self.given_up.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn give_up(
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
                () if *to == node => "that node was declared dead".into(),
                () if !self.nodes.contains_key(to) => "there is no such node".into(),
                () if !loses && !device.in_sync.contains(to) => "that node has no in-sync replica of it".into(),
                () if let Some(name) = self.nodes[to].cannot_go_on_from(&self.nodes[&node]) => {
                    format!("that node has another version of `{name}`")
                }
                () => continue,
            };
            return Err(Refused::CannotBegin { device: *number, node: *to, why });
        }
        let keeps_copy = !loses && self.has_reached(replay::COPIES);
        for (number, to) in devices {
            if let Some(device) = self.devices.get_mut(number) {
                if !device.adopted {
                    // The other node may have a device of the same name.
                    device.about.name = format!("{}@{number}", device.about.name);
                }
                device.begin_on(*to);
                // The new node's replica may turn out to be damaged or behind, in which case the former node may have
                // the only good one.
                if keeps_copy {
                    device.replicas.push(node);
                    device.in_sync.insert(node);
                }
            }
            for shard in self.shards.iter_mut().filter(|shard| shard.owner == Some(*number)) {
                shard.term += 1;
            }
        }
        // This node's replicas of other devices stay in sync here: only the nodes that run those devices propose to
        // drop them. If such a node has died too, the replicas remain complete, and its devices can fail over to them
        // once this node is back. Proposals from before this point become stale.
        for device in self.devices.values_mut().filter(|device| device.node != node) {
            device.changes += u64::from(device.replicas.contains(&node));
        }
        self.given_up.insert(node, now + 1);
        self.advance_switch(node, SwitchStep::Dead);
        Ok(Outcome::Done)
    }

    pub(super) fn retire(&mut self, number: DeviceNumber, term: u64) -> Result<Outcome, Refused> {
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

    pub(super) fn replicate(&mut self, number: DeviceNumber, replicas: Vec<NodeNumber>) -> Result<Outcome, Refused> {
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

    pub(super) fn in_sync(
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
        // Increment even if nothing changed, to invalidate in-flight proposals that are based on the earlier state.
        device.changes += 1;
        Ok(Outcome::Done)
    }
}
