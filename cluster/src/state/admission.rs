//! Admission of a new or restarted node: its validation, and the assignment of node and device numbers.

use std::collections::BTreeSet;

use super::{
    AboutDevice, Admission, Device, DeviceNumber, Layout, Member, NodeNumber, Outcome, Refused, State, id_text, replay,
};

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 4_096;
/// The maximum number of devices on a node.
pub const DEVICES_MAX: usize = 64;
/// The maximum number of actor types on a node.
pub const TYPES_MAX: usize = 1_024;
/// The maximum length of a name or address, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

impl State {
    pub(super) fn admit(&mut self, admission: Admission) -> Result<Outcome, Refused> {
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
        // Nothing below can refuse the command. A node that is admitted twice with the same incarnation has lost no
        // data in between.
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
        if !self.nodes[&number].has_source() {
            self.forget_revision_of(number);
        }
        self.admit_to_deployment(number);
        if is_new_cluster {
            self.begin_settings();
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
        self.check_revision(member)?;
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
        // A member may return without a type, because that is how one is removed.
        let forgotten = if known.is_none() { self.forgotten_types(member) } else { Vec::new() };
        if !forgotten.is_empty() {
            return Err(Refused::MissingTypes(forgotten));
        }
        let mut different = Vec::new();
        for (other, there) in self.nodes.iter().filter(|(number, _)| Some(**number) != known) {
            if there.name == member.name {
                return Err(Refused::NameTaken { name: member.name.clone(), other: *other });
            }
            if there.address == member.address && !self.has_reached(replay::ADDRESSES_PASS_ON) {
                return Err(Refused::AddressTaken { address: member.address.clone(), other: *other });
            }
            let one_goes_on = member.cannot_go_on_from(there).is_none() || there.cannot_go_on_from(member).is_none();
            if one_goes_on && self.has_reached(replay::TYPES_CHANGE) {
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
        // An existing member may return with a different grade, because a rolling restart is the only way to change
        // one.
        match known {
            None => self.other_grades(member).map_or(Ok(()), Err),
            Some(_) => Ok(()),
        }
    }

    /// Returns a refusal if another node has some of this member's actor types with a different grade. The refusal
    /// names that node and the types.
    pub fn other_grades(&self, member: &Member) -> Option<Refused> {
        self.nodes.iter().filter(|(_, there)| there.id != member.id).find_map(|(other, there)| {
            let both_have = |name: &&String| member.types.contains_key(*name) && there.types.contains_key(*name);
            let differ = member.committed.symmetric_difference(&there.committed).filter(both_have);
            let (here, there): (Vec<_>, Vec<_>) = differ.cloned().partition(|name| member.committed.contains(name));
            (!here.is_empty() || !there.is_empty()).then_some(Refused::OtherGrades { here, there, other: *other })
        })
    }
}
