//! Derives the load and the memory of each shard from the measurements.

use std::collections::BTreeMap;

use ringhold_wire::wire::plan::SETTLED_S;
use ringhold_wire::wire::plan::{Barred, Measure};

use super::devices::Devices;
use super::view::View;
use crate::state::{DeviceNumber, State};

/// The load of one message per second, in fine units so that it can be divided among shards.
const PER_SECOND: u64 = 1_000;
/// An upper bound on messages per second.
const PER_SECOND_MAX: u64 = 1_000_000_000_000;

/// The loads of all shards, in a common unit.
pub(super) struct Loads {
    pub measure: Measure,
    /// The load of each shard; all 0 if loads are unknown.
    pub of_shard: Vec<u64>,
    /// Devices with shards whose load is not known.
    pub unknown: Vec<DeviceNumber>,
}

impl Loads {
    /// `shards` lists the shards of each device.
    pub fn of(state: &State, view: &View, devices: &Devices, shards: &BTreeMap<DeviceNumber, Vec<u32>>) -> Loads {
        let gone = |device| matches!(devices.barred.get(device), Some(Barred::NodeGone(_) | Barred::Failed));
        let here = || shards.iter().filter(|(device, shards)| !shards.is_empty() && !gone(device));
        let has_settled = |shard: &u32| !view.has_moved_within(&state.shards[*shard as usize], SETTLED_S);
        let load = |per_second: u64| per_second.min(PER_SECOND_MAX) * PER_SECOND;
        let per_second = |device: &DeviceNumber, shards: &[u32]| {
            let total = view.devices.get(device).and_then(|measured| measured.per_second).map(load);
            let known = |shard: &u32| view.shards.get(shard).copied().map(load);
            spread(total, shards, known).filter(|_| shards.iter().all(has_settled))
        };
        let mut loads = Loads { measure: Measure::Nothing, of_shard: vec![0; state.shards.len()], unknown: Vec::new() };
        let known: Vec<_> = here().map(|(device, shards)| (device, shards, per_second(device, shards))).collect();
        loads.unknown = known.iter().filter(|(_, _, load)| load.is_none()).map(|(device, ..)| **device).collect();
        if !loads.unknown.is_empty() || known.is_empty() {
            return loads;
        }
        loads.measure = Measure::PerSecond;
        for (_, shards, of_shards) in known {
            for (shard, load) in shards.iter().zip(of_shards.unwrap_or_default()) {
                loads.of_shard[*shard as usize] = load;
            }
        }
        // A device that is down cannot be measured, so assume that its shards have the mean load.
        let count = here().map(|(_, shards)| shards.len() as u64).sum::<u64>().max(1);
        let total: u128 = loads.of_shard.iter().map(|load| u128::from(*load)).sum();
        let mean = (total / u128::from(count)) as u64;
        for (_, shards) in shards.iter().filter(|(device, _)| gone(device)) {
            shards.iter().for_each(|shard| loads.of_shard[*shard as usize] = mean);
        }
        loads
    }

    /// Converts a sum of loads to the unit of the measure, for display.
    pub fn shown(&self, load: u64) -> Option<u64> {
        match self.measure {
            Measure::Nothing => None,
            Measure::PerSecond => Some(load / PER_SECOND),
        }
    }
}

/// The free memory of devices, and the memory that shards need.
pub(super) struct Memory {
    /// The memory of each shard; 0 if unknown.
    pub of_shard: Vec<u64>,
    /// The memory that is free for shards on each device. Devices whose memory is unknown are left out.
    room: BTreeMap<DeviceNumber, u64>,
}

impl Memory {
    /// `shards` lists the shards of each device.
    pub fn of(state: &State, view: &View, shards: &BTreeMap<DeviceNumber, Vec<u32>>) -> Memory {
        let mut memory = Memory { of_shard: vec![0; state.shards.len()], room: BTreeMap::new() };
        for (device, shards) in shards {
            let used = view.devices.get(device).and_then(|measured| measured.memory_used_bytes).unwrap_or(0);
            // The memory of single shards is not measured.
            let each = used.div_ceil(shards.len().max(1) as u64);
            shards.iter().for_each(|shard| memory.of_shard[*shard as usize] = each);
            if let Some(all) = state.devices.get(device).and_then(|device| device.about.memory_bytes) {
                // A tenth of a device's memory is reserved for growth of its actors.
                memory.room.insert(*device, (all - all / 10).saturating_sub(used));
            }
        }
        memory
    }

    pub fn fits(&self, device: DeviceNumber, bytes: u64) -> bool {
        self.room.get(&device).is_none_or(|room| bytes <= *room)
    }

    /// Reserves memory on a device. The source device is not credited, because its memory is freed only after the plan
    /// has been executed.
    pub fn take(&mut self, device: DeviceNumber, bytes: u64) {
        if let Some(room) = self.room.get_mut(&device) {
            *room = room.saturating_sub(bytes);
        }
    }

    /// Undoes a [`Memory::take`].
    pub fn give_back(&mut self, device: DeviceNumber, bytes: u64) {
        if let Some(room) = self.room.get_mut(&device) {
            *room += bytes;
        }
    }
}

/// Divides a total among shards. Shards with a known value get that value, and the others share the remainder evenly.
/// Returns `None` if no value is known for any shard.
fn spread(total: Option<u64>, shards: &[u32], known: impl Fn(&u32) -> Option<u64>) -> Option<Vec<u64>> {
    let each: Vec<Option<u64>> = shards.iter().map(known).collect();
    let sum = each.iter().flatten().fold(0u64, |sum, part| sum.saturating_add(*part));
    let unknown = each.iter().filter(|part| part.is_none()).count() as u64;
    let rest = match total {
        _ if unknown == 0 => 0,
        Some(total) => total.saturating_sub(sum) / unknown,
        None => sum.checked_div(shards.len() as u64 - unknown)?,
    };
    Some(each.into_iter().map(|part| part.unwrap_or(rest)).collect())
}
