//! This node's view of where actors and devices are.

use std::sync::Arc;

use parking_lot::MutexGuard;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::Header;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::peers::lane::Envelope;
use ringhold_cluster::state::NodeNumber;

use crate::device::Device;
use crate::device::dispatcher::Dispatcher;
use crate::device::table::DeviceTable;
use crate::membership::Cluster;
use crate::membership::shards::Shards;

/// Finds the device of an actor. The lookups tolerate that the device table, the shard map and the agreed state change
/// at different moments.
pub(crate) struct Routes {
    devices: DeviceTable,
    shards: Arc<Shards>,
    cluster: Arc<Cluster>,
}

impl Routes {
    pub fn new(devices: DeviceTable, shards: Arc<Shards>, cluster: Arc<Cluster>) -> Routes {
        Routes { devices, shards, cluster }
    }

    pub fn devices(&self) -> &DeviceTable {
        &self.devices
    }

    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Returns the devices that have not been retired. A retired device keeps its place in the table.
    pub fn present(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.devices.iter().filter(|device| !device.is_retired())
    }

    /// Returns the table index of the device that owns an actor's shard, or `None` if another node owns it.
    #[inline]
    pub fn device_of(&self, to: ActorId) -> Option<usize> {
        let owner = usize::from(self.shards.of(to.key));
        // A device that is about to start is not in the table yet.
        (owner < self.devices.len()).then_some(owner)
    }

    /// Returns whether this node owns an actor's shard in the agreed state, or `None` if the shard has no owner.
    pub fn is_owned_here(&self, to: ActorId) -> Option<bool> {
        Some(self.cluster.owner(shard_of(to.key))? == self.cluster.number())
    }

    /// Returns the device that owns an actor's shard, and its dispatcher, locked; `None` if another node owns the shard.
    /// The shard does not move while the dispatcher is locked.
    pub fn dispatcher_of(&self, to: ActorId) -> Option<(&Device, MutexGuard<'_, Dispatcher>)> {
        loop {
            let number = self.device_of(to)?;
            let dispatcher = self.devices[number].dispatcher.lock();
            if self.device_of(to) == Some(number) {
                return Some((&self.devices[number], dispatcher));
            }
        }
    }

    /// Returns whether the cluster has assigned a device to this node that is not in its table yet.
    pub fn is_starting_devices(&self) -> bool {
        self.cluster.state().devices_of(self.cluster.number()).any(|(number, _)| self.place_of(number).is_none())
    }

    /// Returns whether another node owns an actor's shard.
    pub fn is_elsewhere(&self, to: ActorId) -> bool {
        self.device_of(to).is_none() && self.is_owned_here(to) == Some(false)
    }

    /// Returns the table index of the device with this number, if this node runs it.
    pub fn place_of(&self, number: u16) -> Option<usize> {
        self.devices.iter().position(|device| device.number == number)
    }

    /// Returns whether the cluster has assigned the device with this number to this node. It may not have started yet.
    pub fn is_to_run(&self, number: u16) -> bool {
        self.cluster.state().devices.get(&number).is_some_and(|device| self.is_this(device.node))
    }

    /// Returns the number of the device that a message goes to.
    pub fn bound_for(&self, envelope: &Envelope, header: &Header) -> u16 {
        envelope.numbered.map_or_else(|| self.shards.number_of(header.to().key), |numbered| numbered.to)
    }

    pub fn is_this(&self, node: NodeNumber) -> bool {
        self.cluster.number() == node
    }
}
