//! Balances units of different sizes: groups of shards that stay together, or shards with different loads.
//!
//! Such units cannot be balanced exactly. Instead, units move from the fullest devices to the emptiest as long as the
//! fuller of the two ends up less full than before. So the algorithm terminates, and a second plan moves nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringhold_wire::wire::plan::{Obstacle, Why};

use super::devices::{Fullness, Role};
use super::draft::Draft;
use crate::state::placement::Strategy;
use crate::state::{DeviceNumber, ranges};

/// A set of shards that move together.
struct Unit {
    shards: Vec<u32>,
    size: u64,
    bytes: u64,
    /// The device before balancing, and the planned one.
    home: DeviceNumber,
    at: DeviceNumber,
}

/// The loads of the devices, updated with each move.
struct Board {
    weights: BTreeMap<DeviceNumber, u64>,
    loads: BTreeMap<DeviceNumber, u64>,
    /// The devices by fullness, the emptiest first.
    order: BTreeSet<(Fullness, DeviceNumber)>,
    /// The total load and weight of the devices that count towards the mean.
    total: u128,
    weight: u128,
}

/// Plans moves that balance loads, or keep groups together.
pub(super) fn plan(draft: &mut Draft<'_>) {
    let settings = &draft.state.settings.placement;
    let by_load = settings.strategy == Strategy::Load;
    // If there are no measurements, the number of shards counts; otherwise it breaks ties.
    let sizes: Vec<u64> = draft.loads.of_shard.iter().map(|load| if by_load { load + 1 } else { 1 }).collect();
    let groups: &[_] = if by_load { &[] } else { &settings.affinity.0 };
    let band = if by_load { u128::from(settings.load_band_percent) } else { 0 };

    let mut board = Board::new(draft, &sizes);
    let (mut units, mut leaving) = (Vec::new(), Vec::new());
    let mut grouped = vec![false; sizes.len()];
    for group in groups {
        let all = group.iter().flat_map(|range| range.start..range.end.min(sizes.len() as u32));
        let all: Vec<u32> = all.filter(|shard| role(draft, *shard).is_some()).collect();
        all.iter().for_each(|shard| grouped[*shard as usize] = true);
        gather(draft, &mut board, all, &sizes, &mut units, &mut leaving);
    }
    for shard in (0..sizes.len() as u32).filter(|shard| !grouped[*shard as usize]) {
        let rests = by_load && draft.view.has_moved_within(&draft.state.shards[shard as usize], settings.load_rest_s);
        match role(draft, shard) {
            Some((from, Role::May)) if !rests => units.push(Unit::new(draft, vec![shard], from, &sizes)),
            Some((_, Role::Must(_))) => leaving.push(vec![shard]),
            _ => {}
        }
    }
    leave(draft, &mut board, leaving, &sizes, &mut units);
    match by_load && !draft.loads.unknown.is_empty() {
        true => draft.obstacles.push(Obstacle::LoadUnknown(draft.loads.unknown.clone())),
        false => level(draft, &mut board, units, band),
    }
}

/// Returns a shard's device, and whether the plan may move that device's shards.
fn role(draft: &Draft<'_>, shard: u32) -> Option<(DeviceNumber, Role)> {
    let owner = draft.state.shards[shard as usize].owner?;
    draft.roles.get(&owner).map(|role| (owner, *role))
}

fn bytes(draft: &Draft<'_>, shards: &[u32]) -> u64 {
    shards.iter().map(|shard| draft.memory.of_shard[*shard as usize]).sum()
}

/// Returns the reason for moving a shard that is not moved for balance.
fn why(draft: &Draft<'_>, shard: u32) -> Why {
    match role(draft, shard) {
        Some((_, Role::Must(barred))) => Why::Barred(barred),
        _ => Why::Together,
    }
}

/// Moves the shards of a group to the device that has most of them.
fn gather(
    draft: &mut Draft<'_>,
    board: &mut Board,
    group: Vec<u32>,
    sizes: &[u64],
    units: &mut Vec<Unit>,
    leaving: &mut Vec<Vec<u32>>,
) {
    let owner = |shard: u32| draft.state.shards[shard as usize].owner;
    let mut counts: BTreeMap<DeviceNumber, u32> = BTreeMap::new();
    for device in group.iter().filter_map(|shard| owner(*shard)).filter(|device| board.weights.contains_key(device)) {
        *counts.entry(device).or_default() += 1;
    }
    let most = counts.iter().max_by_key(|(device, count)| (**count, Reverse(**device))).map(|(device, _)| *device);
    let must = |shard: &u32| matches!(role(draft, *shard), Some((_, Role::Must(_))));
    let may = |shard: &u32| matches!(role(draft, *shard), Some((_, Role::May)));
    let Some(home) = most else {
        let group: Vec<u32> = group.into_iter().filter(must).collect();
        leaving.extend((!group.is_empty()).then_some(group));
        return;
    };
    let astray: Vec<u32> = group.iter().copied().filter(|shard| owner(*shard) != Some(home)).collect();
    let coming: Vec<u32> = astray.iter().copied().filter(|shard| must(shard) || may(shard)).collect();
    let needed = bytes(draft, &coming);
    if !draft.memory.fits(home, needed) {
        let (must, may): (Vec<u32>, Vec<u32>) = coming.into_iter().partition(must);
        if let Some(from) = may.first().and_then(|shard| owner(*shard)) {
            let shards = ranges(may.into_iter().filter(|shard| owner(*shard) == Some(from)));
            draft.obstacles.push(Obstacle::Memory { shards, from, to: Some(home) });
        }
        leaving.extend((!must.is_empty()).then_some(must));
        return;
    }
    // Only a complete group moves as one unit.
    let whole = coming.len() == astray.len();
    draft.memory.take(home, needed);
    for shard in coming {
        if let Some(from) = owner(shard) {
            board.shift(Some(from), home, sizes[shard as usize]);
        }
        let why = why(draft, shard);
        draft.send([shard], home, why);
    }
    if whole && matches!(draft.roles[&home], Role::May) {
        units.push(Unit::new(draft, group, home, sizes));
    }
}

/// Finds devices for the shards that must move, largest units first.
fn leave(draft: &mut Draft<'_>, board: &mut Board, leaving: Vec<Vec<u32>>, sizes: &[u64], units: &mut Vec<Unit>) {
    let size = |shards: &[u32]| shards.iter().map(|shard| sizes[*shard as usize]).sum::<u64>();
    let mut leaving: Vec<(u64, Vec<u32>)> = leaving.into_iter().map(|shards| (size(&shards), shards)).collect();
    leaving.sort_by(|(a, of_a), (b, of_b)| b.cmp(a).then(of_a.cmp(of_b)));
    let mut none: BTreeMap<DeviceNumber, Vec<u32>> = BTreeMap::new();
    for (size, shards) in leaving {
        let from = draft.state.shards[shards[0] as usize].owner.expect("a shard that must leave has an owner");
        let needed = bytes(draft, &shards);
        let Some(to) = board.emptiest_with(size, |device| draft.memory.fits(device, needed)) else {
            for shard in shards {
                none.entry(draft.state.shards[shard as usize].owner.unwrap_or(from)).or_default().push(shard);
            }
            continue;
        };
        draft.memory.take(to, needed);
        board.shift(None, to, size);
        for shard in &shards {
            let why = why(draft, *shard);
            draft.send([*shard], to, why);
        }
        units.push(Unit::new(draft, shards, to, sizes));
    }
    for (from, mut shards) in none {
        shards.sort_unstable();
        draft.nowhere(&shards, from);
    }
}

/// The units on each device, the smallest first.
type Held = BTreeMap<DeviceNumber, BTreeSet<(u64, usize)>>;

/// Balances the devices, and records the reason for each unit that moves.
fn level(draft: &mut Draft<'_>, board: &mut Board, mut units: Vec<Unit>, band: u128) {
    let begun = board.loads.clone();
    let (all, all_weight) = (board.total, board.weight);
    let mut held = Held::new();
    for (number, unit) in units.iter().enumerate() {
        held.entry(unit.at).or_default().insert((unit.size, number));
    }
    loop {
        pour(draft, board, &mut units, &mut held, None, band);
        // An empty device, such as a new one, receives its share even if no other device is above the band.
        let is_short = |device: &&DeviceNumber| band > 0 && begun[device] == 0 && board.is_under(**device, band);
        let short: BTreeSet<DeviceNumber> = begun.keys().filter(is_short).copied().collect();
        if short.is_empty() || !pour(draft, board, &mut units, &mut held, Some(&short), 0) {
            break;
        }
    }
    let by_load = draft.state.settings.placement.strategy == Strategy::Load;
    for unit in units.into_iter().filter(|unit| unit.at != unit.home) {
        let (load, weight) = (u128::from(begun[&unit.home]), u128::from(board.weights[&unit.home]));
        let why = match by_load {
            true => Why::Load { percent: (load * all_weight * 100 / (all * weight)) as u32 },
            false => Why::Even { has: load as u32, share: (all * weight / all_weight) as u32 },
        };
        for shard in unit.shards {
            // A shard that was moved to its group first keeps that reason.
            let why = if draft.is_sent(shard) { self::why(draft, shard) } else { why };
            draft.send([shard], unit.at, why);
        }
    }
}

/// Moves units from the fullest devices to the emptiest, or only to the devices in `only`. Returns whether any unit has
/// moved.
fn pour(
    draft: &mut Draft<'_>,
    board: &mut Board,
    units: &mut [Unit],
    held: &mut Held,
    only: Option<&BTreeSet<DeviceNumber>>,
    band: u128,
) -> bool {
    let (all, all_weight) = (board.total, board.weight);
    // Without a band, overfull devices that cannot release any unit distort the mean. The other devices are then
    // balanced without them, after which all devices are considered again.
    let (mut moved, mut ever, mut stuck) = (false, false, BTreeSet::new());
    loop {
        let (mut moved_now, mut stuck_now) = (false, BTreeSet::new());
        let gives = |from: &DeviceNumber| !stuck.contains(from) && only.is_none_or(|only| !only.contains(from));
        let fullest: Vec<DeviceNumber> = board.order.iter().rev().map(|(_, device)| *device).filter(gives).collect();
        for from in fullest {
            if !board.is_over(board.loads[&from], from, 2 * band) {
                continue;
            }
            while board.is_over(board.loads[&from], from, band) {
                let Some((unit, to)) = choose(draft, board, units, held, from, only, band) else {
                    stuck_now.insert(from);
                    break;
                };
                let each = &mut units[unit];
                if each.at != each.home {
                    draft.memory.give_back(each.at, each.bytes);
                }
                if to != each.home {
                    draft.memory.take(to, each.bytes);
                }
                each.at = to;
                board.shift(Some(from), to, each.size);
                held.entry(from).or_default().remove(&(each.size, unit));
                held.entry(to).or_default().insert((each.size, unit));
                moved_now = true;
            }
        }
        (moved, ever) = (moved || moved_now, ever || moved_now);
        if moved_now {
            continue;
        }
        if band == 0 && only.is_none() && !stuck_now.is_empty() {
            stuck_now.iter().for_each(|device| board.leave_out(*device));
            stuck.append(&mut stuck_now);
            continue;
        }
        (board.total, board.weight) = (all, all_weight);
        if !moved {
            return ever;
        }
        (moved, stuck) = (false, BTreeSet::new());
    }
}

/// Chooses a unit to move off a device, and its destination. In order of preference:
///
/// 1. The smallest unit that removes the excess without taking the device below the mean.
/// 2. The largest unit that is too small to remove the excess.
/// 3. The smallest unit that takes the device below the mean.
fn choose(
    draft: &Draft<'_>,
    board: &Board,
    units: &[Unit],
    held: &Held,
    from: DeviceNumber,
    only: Option<&BTreeSet<DeviceNumber>>,
    band: u128,
) -> Option<(usize, DeviceNumber)> {
    let takes = |to: DeviceNumber, size: u64| {
        let over = |half_percents| board.is_over(board.loads[&to] + size, to, half_percents);
        let may = match only {
            Some(only) => only.contains(&to) && !over(0),
            // Receiving a unit must not force the destination to release units in turn, unless there is no band.
            None => band == 0 || !over(2 * band) || board.loads[&to] == 0,
        };
        may && board.is_gain(from, to, size, band)
    };
    let anybody = |size: u64| board.emptier_than(from).any(|to| takes(to, size));
    let here = held.get(&from)?;
    // Moving shards with hardly any load does not help an overloaded device.
    let by_load = draft.state.settings.placement.strategy == Strategy::Load;
    let least = if by_load { board.loads[&from] / (here.len().max(1) as u64 * 10) } else { 0 };
    let (smallest, _) = here.range((least, 0)..).next()?;
    // A device keeps its last unit, because an empty device would have to receive another one.
    if !anybody(*smallest) || by_load && board.loads[&from] == *smallest {
        return None;
    }
    let (enough, most) = (board.excess(from, band).max(least), board.excess(from, 0).max(least));
    let best = here.range((enough, 0)..=(most, usize::MAX));
    let small = here.range((least, 0)..(enough, 0)).rev();
    let large = here.range((most, usize::MAX)..);
    let mut too_large = None;
    for (size, unit) in best.chain(small).chain(large) {
        if too_large == Some(*size) {
            continue;
        }
        let fits = |to: &DeviceNumber| *to == units[*unit].home || draft.memory.fits(*to, units[*unit].bytes);
        if let Some(to) = board.emptier_than(from).find(|to| takes(*to, *size) && fits(to)) {
            return Some((*unit, to));
        }
        too_large = (!anybody(*size)).then_some(*size);
    }
    None
}

impl Unit {
    fn new(draft: &Draft<'_>, shards: Vec<u32>, home: DeviceNumber, sizes: &[u64]) -> Unit {
        let size = shards.iter().map(|shard| sizes[*shard as usize]).sum();
        Unit { bytes: bytes(draft, &shards), shards, size, home, at: home }
    }
}

impl Board {
    fn new(draft: &Draft<'_>, sizes: &[u64]) -> Board {
        let weights = draft.devices.weights.clone();
        let load = |device: &DeviceNumber| draft.shards[device].iter().map(|shard| sizes[*shard as usize]).sum();
        let loads: BTreeMap<DeviceNumber, u64> = weights.keys().map(|device| (*device, load(device))).collect();
        let order = loads.iter().map(|(device, load)| (Fullness { load: *load, weight: weights[device] }, *device));
        Board {
            order: order.collect(),
            total: loads.values().map(|load| u128::from(*load)).sum(),
            weight: weights.values().map(|weight| u128::from(*weight)).sum(),
            loads,
            weights,
        }
    }

    /// Moves load to a device, from another device or from one that is not on the board.
    fn shift(&mut self, from: Option<DeviceNumber>, to: DeviceNumber, size: u64) {
        let from = from.filter(|from| self.loads.contains_key(from));
        if from.is_none() {
            self.total += u128::from(size);
        }
        for (device, less, more) in from.map(|from| (from, size, 0)).into_iter().chain([(to, 0, size)]) {
            let weight = self.weights[&device];
            let load = self.loads.get_mut(&device).expect("each device that counts has a load");
            self.order.remove(&(Fullness { load: *load, weight }, device));
            *load = *load - less + more;
            self.order.insert((Fullness { load: *load, weight }, device));
        }
    }

    /// Excludes a device from the mean.
    fn leave_out(&mut self, device: DeviceNumber) {
        self.total -= u128::from(self.loads[&device]);
        self.weight -= u128::from(self.weights[&device]);
    }

    /// Returns whether `load` on a device exceeds the mean by more than `half_percents` × 0.5 %.
    fn is_over(&self, load: u64, device: DeviceNumber, half_percents: u128) -> bool {
        u128::from(load) * self.weight * 200 > self.total * u128::from(self.weights[&device]) * (200 + half_percents)
    }

    /// Returns whether a device is below the mean by more than `percents` %.
    fn is_under(&self, device: DeviceNumber, percents: u128) -> bool {
        let least = self.total * u128::from(self.weights[&device]) * 100u128.saturating_sub(percents);
        u128::from(self.loads[&device]) * self.weight * 100 < least
    }

    /// Returns the amount by which a device's load exceeds the mean plus `half_percents` × 0.5 %.
    fn excess(&self, device: DeviceNumber, half_percents: u128) -> u64 {
        let most = self.total * u128::from(self.weights[&device]) * (200 + half_percents) / (self.weight * 200);
        u128::from(self.loads[&device]).saturating_sub(most) as u64
    }

    /// Returns whether the destination after a move is less full than the source before it, by a margin of
    /// `half_percents` × 0.5 % of the mean.
    fn is_gain(&self, from: DeviceNumber, to: DeviceNumber, size: u64, half_percents: u128) -> bool {
        let (of_from, of_to) = (u128::from(self.weights[&from]), u128::from(self.weights[&to]));
        let (now, then) = (u128::from(self.loads[&from]), u128::from(self.loads[&to] + size));
        let scale = self.weight * 200;
        then * of_from * scale + self.total * half_percents * of_from * of_to < now * of_to * scale
    }

    /// Returns the devices that are less full than this one, the emptiest first.
    fn emptier_than(&self, device: DeviceNumber) -> impl Iterator<Item = DeviceNumber> {
        let full = Fullness { load: self.loads[&device], weight: self.weights[&device] };
        self.order.range(..(full, 0)).map(|(_, device)| *device)
    }

    /// Returns the device that would be least full after receiving this load, among the devices that `may` accepts.
    fn emptiest_with(&self, size: u64, may: impl Fn(DeviceNumber) -> bool) -> Option<DeviceNumber> {
        let mut best: Option<(Fullness, DeviceNumber)> = None;
        for (now, device) in &self.order {
            if best.is_some_and(|(best, _)| best < *now) {
                break;
            }
            let then = (Fullness { load: now.load + size, weight: now.weight }, *device);
            if best.is_none_or(|best| then < best) && may(*device) {
                best = Some(then);
            }
        }
        best.map(|(_, device)| device)
    }
}
