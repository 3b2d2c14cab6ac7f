//! Selects the moves of a plan that are worth their cost.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::placement::{Move, Near, Plan, Why};
use crate::state::{DeviceNumber, State, ranges};

/// A move that only evens out shard counts must change a device's count by at least this percentage of its share.
const EVEN_PERCENT: u64 = 2;
/// The same threshold for a device with a ring kernel, which is paused by every move.
const RING_PERCENT: u64 = 25;
/// A load-based move requires the device to have been overloaded for `LOAD_LASTS`, and must relieve it of at least
/// `LOAD_MIN` messages per second.
const LOAD_LASTS: Duration = Duration::from_secs(15);
const LOAD_MIN: u64 = 100;

/// Returns whether a device runs a ring kernel, which pauses while shards move in or out.
pub(super) fn is_ring(state: &State, device: DeviceNumber) -> bool {
    // A device that has failed over runs on the CPU, regardless of its original kind.
    state.devices.get(&device).is_some_and(|device| device.about.kind != "cpu" && !device.adopted)
}

#[derive(Debug, Default)]
pub(super) struct Benefit {
    /// The overloaded devices from which plans move shards, and since when.
    loaded: BTreeMap<DeviceNumber, Duration>,
}

impl Benefit {
    /// Returns the worthwhile moves, in the plan's order.
    pub fn moves(&mut self, now: Duration, state: &State, plan: &Plan) -> Vec<Move> {
        let is_loaded = |device: &DeviceNumber| {
            plan.moves.iter().any(|each| each.from == *device && matches!(each.why, Why::Load { .. }))
        };
        self.loaded.retain(|device, _| is_loaded(device));
        for each in plan.moves.iter().filter(|each| matches!(each.why, Why::Load { .. })) {
            self.loaded.entry(each.from).or_insert(now);
        }
        plan.moves.iter().filter(|each| self.is_worth(now, state, plan, each)).cloned().collect()
    }

    fn is_worth(&self, now: Duration, state: &State, plan: &Plan, each: &Move) -> bool {
        let shards = |device| (plan.before[&device].shards, plan.after[&device].shards);
        let rings = is_ring(state, each.from) || is_ring(state, each.to);
        // If either device gets much closer to its share, all of its moves are worthwhile.
        let is_off = |device| {
            let (before, after) = shards(device);
            let percent = if rings { RING_PERCENT } else { EVEN_PERCENT };
            before.abs_diff(after) > 1 && u64::from(before.abs_diff(after)) * 100 >= u64::from(after) * percent
        };
        match each.why {
            Why::Barred(_) | Why::Together => true,
            Why::Even { .. } => is_off(each.from) || is_off(each.to),
            Why::Load { .. } if shards(each.to).0 == 0 => true,
            Why::Load { percent } => {
                let load = |share: &BTreeMap<_, crate::placement::Share>| share[&each.from].load.unwrap_or(0);
                let lasts = self.loaded.get(&each.from).is_some_and(|since| now >= *since + LOAD_LASTS);
                let gains = load(&plan.before).saturating_sub(load(&plan.after)) >= LOAD_MIN;
                lasts && gains && (!rings || u64::from(percent) >= 100 + RING_PERCENT)
            }
        }
    }
}

/// Returns a move that undoes the previous one, as an injected [fault](super::Failpoint::NeverRests).
pub(super) fn restless(state: &State) -> VecDeque<Move> {
    let counts = state.shard_counts();
    let own = || counts.iter().filter(|(device, _)| !state.devices[*device].adopted);
    let fullest = own().max_by_key(|(_, count)| **count);
    let emptiest = own().min_by_key(|(_, count)| **count);
    let (Some((from, has)), Some((to, _))) = (fullest, emptiest) else { return VecDeque::new() };
    let shards = ranges(state.shards_of(*from).take(*has as usize / 2));
    let each = Move { shards, from: *from, to: *to, why: Why::Even { has: *has, share: 0 }, near: Near::Node };
    (from != to && *has > 1).then_some(each).into_iter().collect()
}
