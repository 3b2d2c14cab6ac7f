//! Balances shard counts: decides each device's share, how many shards move between which devices, and which shards
//! they are.
//!
//! The counts are decided first, regardless of distance, so that short distances never come at the cost of balance.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use ringhold_wire::wire::plan::{Barred, Obstacle, Why};

use super::devices::{Fullness, Role};
use super::draft::Draft;
use super::{Near, near};
use crate::state::placement::Strategy;
use crate::state::{DeviceNumber, ranges};

type Counts = BTreeMap<DeviceNumber, u64>;

/// Plans moves that make the numbers of shards even.
pub(super) fn plan(draft: &mut Draft<'_>) {
    let mut counts = draft.counts();
    let leaving: Counts =
        draft.barred().into_iter().map(|device| (device, draft.shards[&device].len() as u64)).collect();
    let total = counts.values().chain(leaving.values()).sum();
    let shares = shares(total, &counts, &draft.devices.weights);
    let surplus = counts.iter().map(|(device, count)| (*device, count.saturating_sub(shares[device])));
    let give = surplus.chain(leaving).filter(|(_, count)| *count > 0).collect();
    let lack = shares.iter().map(|(device, share)| (*device, share.saturating_sub(counts[device])));
    let take = lack.filter(|(_, count)| *count > 0).collect();
    carry(draft, &mut counts, give, take, &shares);
}

/// Divides `total` shards among devices by weight, rounding each share up or down. To minimize moves, shares are
/// rounded up first for devices that already own more than the rounded-down share, then by largest remainder, then by
/// device number.
fn shares(total: u64, counts: &Counts, weights: &Counts) -> Counts {
    let all: u128 = weights.values().map(|weight| u128::from(*weight)).sum();
    let exact = |weight: u64| u128::from(total) * u128::from(weight);
    let down = |weight: u64| (exact(weight) / all) as u64;
    let mut shares: Counts = weights.iter().map(|(device, weight)| (*device, down(*weight))).collect();
    let left = total - shares.values().sum::<u64>();
    let mut rounded: Vec<_> = weights
        .iter()
        .map(|(device, weight)| (counts[device] <= shares[device], Reverse(exact(*weight) % all), *device))
        .filter(|(_, Reverse(lost), _)| *lost > 0)
        .collect();
    rounded.sort();
    for (_, _, device) in rounded.into_iter().take(left as usize) {
        *shares.entry(device).or_default() += 1;
    }
    shares
}

/// Matches devices with too many shards to devices with too few: the nearest pairs first, then by number.
fn pairs(
    give: &Counts,
    take: &Counts,
    near: impl Fn(DeviceNumber, DeviceNumber) -> Near,
) -> Vec<(DeviceNumber, DeviceNumber, u64)> {
    let (mut give, mut take) = (give.clone(), take.clone());
    let mut all: Vec<_> = give.keys().flat_map(|from| take.keys().map(|to| (near(*from, *to), *from, *to))).collect();
    all.sort_unstable();
    let mut pairs = Vec::new();
    for (_, from, to) in all {
        let count = give[&from].min(take[&to]);
        if count > 0 {
            give.entry(from).and_modify(|left| *left -= count);
            take.entry(to).and_modify(|left| *left -= count);
            pairs.push((from, to, count));
        }
    }
    pairs
}

/// Chooses the shards that move: the ones with the lowest numbers that fit into memory.
fn carry(draft: &mut Draft<'_>, counts: &mut Counts, give: Counts, take: Counts, shares: &Counts) {
    let topology = draft.state.settings.placement.strategy == Strategy::Topology;
    let state = draft.state;
    let pairs = pairs(&give, &take, |from, to| if topology { near(state, from, to) } else { Near::Apart });
    let mut left: BTreeMap<DeviceNumber, VecDeque<u32>> =
        give.keys().map(|from| (*from, draft.shards[from].iter().copied().collect())).collect();
    let least: BTreeMap<DeviceNumber, u64> = left
        .iter()
        .map(|(from, shards)| (*from, shards.iter().map(|s| draft.memory.of_shard[*s as usize]).min().unwrap_or(0)))
        .collect();
    for (from, to, count) in pairs {
        let why = match draft.roles[&from] {
            Role::Must(why) => Why::Barred(why),
            _ => Why::Even { has: draft.shards[&from].len() as u32, share: shares[&from] as u32 },
        };
        let shards = left.get_mut(&from).expect("a source device has shards");
        let (mut more, mut large) = (count, Vec::new());
        while more > 0 && draft.memory.fits(to, least[&from]) {
            let Some(shard) = shards.pop_front() else {
                break;
            };
            let bytes = draft.memory.of_shard[shard as usize];
            if draft.memory.fits(to, bytes) {
                draft.memory.take(to, bytes);
                draft.send([shard], to, why);
                *counts.entry(to).or_default() += 1;
                more -= 1;
            } else {
                large.push(shard);
            }
        }
        large.into_iter().rev().for_each(|shard| shards.push_front(shard));
        if more > 0 && matches!(draft.roles[&from], Role::May) {
            let shards = ranges(shards.iter().copied().take(more as usize));
            draft.obstacles.push(Obstacle::Memory { shards, from, to: Some(to) });
        }
    }
    for (from, shards) in left {
        if let Role::Must(why) = draft.roles[&from] {
            wherever(draft, counts, from, why, shards);
        }
    }
}

/// Finds devices for shards that must move but did not fit on their intended destination.
fn wherever(draft: &mut Draft<'_>, counts: &mut Counts, from: DeviceNumber, why: Barred, shards: VecDeque<u32>) {
    let mut none = Vec::new();
    for shard in shards {
        let bytes = draft.memory.of_shard[shard as usize];
        let fullness = |device| Fullness { load: counts[&device] + 1, weight: draft.devices.weights[&device] };
        let fitting = draft.devices.weights.keys().copied().filter(|device| draft.memory.fits(*device, bytes));
        let Some(to) = fitting.min_by_key(|device| (fullness(*device), *device)) else {
            none.push(shard);
            continue;
        };
        draft.memory.take(to, bytes);
        draft.send([shard], to, Why::Barred(why));
        *counts.entry(to).or_default() += 1;
    }
    if !none.is_empty() {
        draft.nowhere(&none, from);
    }
}
