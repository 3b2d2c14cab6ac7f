//! Tests of placement, with generators of random clusters.

mod examples;
mod properties;

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::trial::Random;

use super::*;
use crate::state::sample::{self, founded};
use crate::state::{AboutDevice, Admission, Command, DeviceNumber, Member, NodeNumber, ranges};

fn about(name: &str, kind: &str, workers: u32) -> AboutDevice {
    AboutDevice { workers, ..sample::device(name, kind) }
}

/// Admits a node, and returns its number.
fn admit(state: &mut State, zone: &str, devices: Vec<AboutDevice>) -> NodeNumber {
    let number = state.nodes.keys().last().map_or(1, |last| last + 1);
    let mut id = [0; 16];
    id[..4].copy_from_slice(&number.to_be_bytes());
    let member = Member { id, name: format!("n{number}"), address: format!("host{number}:7000"), ..sample::member(0) };
    let admission = sample::admission(Member { zone: zone.into(), ..member }, false);
    state.apply(Command::Admit(Admission { devices, ..admission })).unwrap();
    number
}

fn set(state: &mut State, name: &str, value: &str) {
    state.apply(Command::Set { name: name.into(), value: value.into() }).unwrap();
}

/// Returns a view in which every node is alive and nothing is measured.
fn well(state: &State) -> View {
    View { alive: state.nodes.keys().copied().collect(), ..View::default() }
}

/// Returns the state long after a plan was executed, when no shard is in its cooldown any more.
fn done(state: &State, plan: &Plan) -> State {
    done_at(0, state, plan)
}

/// Returns the state after a plan was executed at this time.
fn done_at(at_s: u32, state: &State, plan: &Plan) -> State {
    let mut state = state.clone();
    for Move { shards, from, to, .. } in plan.moves.iter().cloned() {
        let moved = Command::Move { shards, from, to, runs: (1, 1), at_s };
        state.apply(moved).unwrap_or_else(|refused| panic!("from {from} to {to}: {refused}"));
    }
    state
}

/// The features that a random cluster may have.
#[derive(Clone, Copy)]
struct Odds {
    /// Draining or dead nodes, and devices that have failed, are of an excluded kind or have weight 0.
    trouble: bool,
    /// Loads of shards.
    loads: bool,
    /// Limited memory.
    memory: bool,
}

const CALM: Odds = Odds { trouble: false, loads: false, memory: false };

fn random(random: &mut Random, strategy: &str, odds: Odds) -> (State, View) {
    let shards = 1 + random.below(200) as u32;
    let mut state = founded(shards);
    for _ in 0..1 + random.below(7) {
        let zone = *random.pick(&["", "a", "b", "c"]);
        let devices = (0..random.below(5)).map(|number| {
            let kind = *random.pick(&["cpu", "cuda"]);
            let mut about = about(&format!("d{number}"), kind, 1 + random.below(8) as u32);
            let place = &mut about.place;
            place.numa_node = random.chance(70).then(|| random.below(2) as u32);
            place.pcie_switch = random.chance(50).then(|| format!("switch{}", random.below(2)));
            place.pci = (kind == "cuda").then(|| format!("gpu{number}"));
            if random.chance(30) {
                place.nvlinks.insert(format!("gpu{}", random.below(5)));
            }
            about
        });
        let devices = devices.collect();
        admit(&mut state, zone, devices);
    }
    let devices: Vec<DeviceNumber> = state.devices.keys().copied().collect();
    if !devices.is_empty() {
        // A few or many shards have moved before.
        for _ in 0..random.below(300) {
            let shard = random.below(u64::from(shards)) as u32;
            let from = state.shards[shard as usize].owner.unwrap();
            let (shards, to) = (ranges([shard]), *random.pick(&devices));
            state.apply(Command::Move { shards, from, to, runs: (1, 1), at_s: 0 }).unwrap();
        }
    }
    let mut view = well(&state);
    if odds.trouble {
        for node in state.nodes.keys().copied().collect::<Vec<_>>() {
            if random.chance(15) {
                view.alive.remove(&node);
            }
            if random.chance(15) {
                state.apply(Command::Drain { node, draining: true }).unwrap();
            }
        }
        view.failed.extend(devices.iter().filter(|_| random.chance(8)));
        if random.chance(20) {
            set(&mut state, "kinds", random.pick::<&str>(&["cuda", "cpu"]));
        }
    }
    if random.chance(50) {
        let weight = |random: &mut Random| if odds.trouble { random.below(5) } else { 1 + random.below(5) };
        let mut weights = vec![format!("cuda={}", weight(random))];
        weights.extend(devices.iter().filter_map(|device| {
            let weight = weight(random);
            random.chance(70).then(|| format!("{device}={weight}"))
        }));
        set(&mut state, "weights", &weights.join(";"));
    }
    let mut next = 0;
    let mut groups = Vec::new();
    while next < shards && groups.len() < 12 {
        let last = next + random.below(12) as u32;
        groups.push(format!("{next}-{last}"));
        next = last + 1 + random.below(8) as u32;
    }
    set(&mut state, "affinity", &groups.join(";"));
    set(&mut state, "placement", strategy);
    for shard in (0..shards).filter(|_| odds.loads) {
        let load = if random.chance(10) { random.below(100_000) } else { random.below(1_000) };
        view.shards.insert(shard, load);
    }
    for (number, device) in state.devices.iter_mut().filter(|_| odds.memory) {
        let used = random.below(50_000);
        device.about.memory_bytes = random.chance(80).then(|| used + random.below(20_000));
        view.devices.insert(*number, DeviceLoad { memory_used_bytes: Some(used), ..DeviceLoad::default() });
    }
    (state, view)
}

const STRATEGIES: [&str; 4] = ["round-robin", "load", "affinity", "topology"];

/// Returns the devices that may receive shards: an independent implementation.
fn open(state: &State, view: &View) -> BTreeMap<DeviceNumber, u64> {
    let settings = &state.settings.placement;
    let mut open = BTreeMap::new();
    for (number, device) in &state.devices {
        let weights = &settings.weights;
        let weight = u64::from(match (weights.devices.get(number), weights.kinds.get(&device.about.kind)) {
            (Some(weight), _) | (None, Some(weight)) => *weight,
            (None, None) => device.about.workers,
        });
        let kinds = &settings.kinds.0;
        let fine = view.alive.contains(&device.node)
            && !state.nodes[&device.node].draining
            && !view.failed.contains(number)
            && (kinds.is_empty() || kinds.contains(&device.about.kind));
        if fine && weight > 0 {
            open.insert(*number, weight);
        }
    }
    open
}

fn moved(plan: &Plan) -> BTreeSet<u32> {
    plan.moves.iter().flat_map(|each| each.shards.iter().cloned().flatten()).collect()
}
