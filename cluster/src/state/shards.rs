//! Which device owns which shard.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{DeviceNumber, Outcome, Ranges, Refused, State, ranges};

/// The owner of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// `None` before there is a device.
    pub owner: Option<DeviceNumber>,
    /// Incremented on each change of owner, and each time the owning device moves to another node.
    pub term: u64,
    /// When the shard last moved to another device, in seconds since the Unix epoch; 0 if it never has.
    pub moved_s: u32,
}

impl State {
    /// Returns the shards that a device owns.
    pub fn shards_of(&self, device: DeviceNumber) -> impl Iterator<Item = u32> {
        (0..).zip(&self.shards).filter(move |(_, shard)| shard.owner == Some(device)).map(|(number, _)| number)
    }

    /// Returns the number of shards that each device owns, including devices with none.
    pub fn shard_counts(&self) -> BTreeMap<DeviceNumber, u32> {
        let mut counts: BTreeMap<_, _> = self.devices.keys().map(|device| (*device, 0)).collect();
        for owner in self.shards.iter().filter_map(|shard| shard.owner) {
            *counts.entry(owner).or_default() += 1;
        }
        counts
    }

    /// Distributes shards over these devices round-robin.
    pub(super) fn deal(&mut self, devices: &[DeviceNumber], which: impl Fn(&Shard) -> bool) {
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

    pub(super) fn move_shards(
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
        if self.is_switching() {
            return Err(Refused::Switching);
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
            // A shard that is listed twice has already moved.
            if shard.owner != Some(to) {
                *shard = Shard { owner: Some(to), term: shard.term + 1, moved_s: at_s };
            }
        }
        Ok(Outcome::Done)
    }
}
