//! The devices that may receive shards, and their weights.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use ringhold_wire::wire::plan::Barred;

use super::view::View;
use crate::state::placement::WEIGHT_MAX;
use crate::state::{DeviceNumber, State};

/// The devices of a cluster, as placement sees them.
pub(super) struct Devices {
    /// The weights of the devices that may receive shards; never 0.
    pub weights: BTreeMap<DeviceNumber, u64>,
    /// The other devices, each with the reason why it may not receive shards.
    pub barred: BTreeMap<DeviceNumber, Barred>,
}

/// Whether a plan may move a device's shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The shards must stay.
    Stays,
    /// The shards may move.
    May,
    /// The shards must move, for this reason.
    Must(Barred),
}

impl Devices {
    pub fn of(state: &State, view: &View) -> Devices {
        let (settings, behind) = (&state.settings.placement, state.behind(&view.alive));
        let (mut weights, mut barred, mut stand_ins) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for (number, device) in &state.devices {
            let node = device.node;
            let draining = state.nodes.get(&node).is_some_and(|member| member.draining);
            let weight = weight(state, *number);
            let why = if !view.alive.contains(&node) {
                Barred::NodeGone(node)
            } else if view.failed.contains(number) {
                Barred::Failed
            } else if draining {
                Barred::Draining(node)
            } else if behind.contains(&node) {
                Barred::Behind(node)
            } else if !settings.kinds.allow(&device.about.kind) {
                Barred::Kind
            } else if weight == 0 {
                Barred::Weight
            } else if device.adopted && !settings.weights.devices.contains_key(number) {
                stand_ins.insert(*number, weight);
                continue;
            } else {
                weights.insert(*number, weight);
                continue;
            };
            barred.insert(*number, why);
        }
        // Shards on stand-ins return to the nodes' own devices, unless an operator has set a weight for the stand-in.
        match weights.is_empty() {
            true => weights = stand_ins,
            false => barred.extend(stand_ins.into_keys().map(|number| (number, Barred::StandsIn))),
        }
        Devices { weights, barred }
    }

    /// Returns whether the plan may move a device's shards.
    ///
    /// The shards of a device that is down stay, because the device may soon return with all their state.
    pub fn role(&self, device: DeviceNumber) -> Role {
        match self.barred.get(&device).copied() {
            None => Role::May,
            Some(Barred::NodeGone(_) | Barred::Failed | Barred::Behind(_)) => Role::Stays,
            Some(why @ (Barred::Draining(_) | Barred::Kind | Barred::Weight | Barred::StandsIn)) => Role::Must(why),
        }
    }
}

/// Returns a device's weight: the value configured for the device or for its kind, or else its number of workers.
pub(super) fn weight(state: &State, device: DeviceNumber) -> u64 {
    let (weights, about) = (&state.settings.placement.weights, &state.devices[&device].about);
    let set = weights.devices.get(&device).or_else(|| weights.kinds.get(&about.kind));
    u64::from(set.copied().unwrap_or(about.workers.clamp(1, WEIGHT_MAX)))
}

/// The load of a device in relation to its weight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fullness {
    pub load: u64,
    pub weight: u64,
}

impl Ord for Fullness {
    fn cmp(&self, other: &Fullness) -> Ordering {
        let (here, there) = (u128::from(self.load), u128::from(other.load));
        (here * u128::from(other.weight)).cmp(&(there * u128::from(self.weight)))
    }
}

impl PartialOrd for Fullness {
    fn partial_cmp(&self, other: &Fullness) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Fullness {
    fn eq(&self, other: &Fullness) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Fullness {}
