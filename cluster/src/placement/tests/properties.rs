//! Properties that hold for plans of any cluster.

use std::time::{Duration, Instant};

use ringhold_wire::wire::plan::SETTLED_S;

use super::*;

const CASES: u64 = 400;

/// Runs a check on many random clusters, and prints the seed of a failure.
fn each(odds: Odds, strategies: &[&str], check: impl Fn(&State, &View, &mut Random)) {
    struct Seed<'a>(&'a str, u64);
    impl Drop for Seed<'_> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("strategy {}, seed {}", self.0, self.1);
            }
        }
    }
    for strategy in strategies {
        for seed in 0..CASES {
            let _said = Seed(strategy, seed);
            let mut random = Random(seed);
            let (state, view) = super::random(&mut random, strategy, odds);
            check(&state, &view, &mut random);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_plan_is_made_of_valid_moves_to_devices_that_may_have_them() {
    let odds = [(false, false), (true, false), (false, true), (true, true)];
    for (loads, memory) in odds {
        each(Odds { trouble: true, loads, memory }, &STRATEGIES, |state, view, _| {
            let plan = plan(state, view);
            assert_eq!(plan, super::plan(&state.clone(), &view.clone()), "the same again");
            let after = done(state, &plan);
            assert_eq!(moved(&plan).len() as u32, plan.count(), "each once");
            let open = open(state, view);
            for each in &plan.moves {
                assert!(open.contains_key(&each.to), "{each}");
                assert!(each.from != each.to && each.count() > 0, "{each}");
            }
            let counts = |shares: &BTreeMap<DeviceNumber, Share>| -> BTreeMap<DeviceNumber, u32> {
                shares.iter().map(|(device, share)| (*device, share.shards)).collect()
            };
            assert_eq!(counts(&plan.before), state.shard_counts());
            assert_eq!(counts(&plan.after), after.shard_counts());
            let first = plan.moves.iter().take_while(|each| matches!(each.why, Why::Barred(_))).count();
            assert!(
                plan.moves[first..].iter().all(|each| !matches!(each.why, Why::Barred(_))),
                "what must go goes first"
            );
            assert!(plan.to_string().lines().count() >= plan.moves.len() + plan.obstacles.len());
        });
    }
}

#[test]
fn even_counts_are_within_one_of_the_share_and_as_few_shards_move_as_can_be() {
    each(Odds { trouble: true, ..CALM }, &["round-robin", "topology"], |state, view, _| {
        let open = open(state, view);
        let plan = plan(state, view);
        if open.is_empty() {
            return assert!(plan.moves.is_empty());
        }
        let (before, after) = (state.shard_counts(), done(state, &plan).shard_counts());
        let total: u64 = open.keys().map(|device| u64::from(after[device])).sum();
        let weight: u64 = open.values().sum();
        for (device, own) in &open {
            let (has, share) = (u64::from(after[device]) * weight, total * own);
            assert!(has.abs_diff(share) < weight, "device {device} has {} of {total}", after[device]);
        }
        // A device must release all shards above its rounded-down share, except for one if its share is rounded up.
        let floor = |device: &DeviceNumber| total * open[device] / weight;
        let spare = total - open.keys().map(floor).sum::<u64>();
        let rounded = |device: &&DeviceNumber| !(total * open[*device]).is_multiple_of(weight);
        let over = |device: &DeviceNumber| u64::from(before[device]).saturating_sub(floor(device));
        let kept = open.keys().filter(rounded).filter(|device| over(device) > 0).count() as u64;
        let stay: u64 = open.keys().map(|device| u64::from(before[device])).sum();
        let least = open.keys().map(over).sum::<u64>() - kept.min(spare) + (total - stay);
        assert_eq!(u64::from(plan.count()), least, "{plan}");
    });
}

#[test]
fn a_second_plan_right_after_the_first_is_empty() {
    for trouble in [false, true] {
        each(Odds { trouble, loads: true, memory: false }, &STRATEGIES, |state, view, _| {
            let first = plan(state, view);
            let second = plan(&done(state, &first), view);
            assert!(second.moves.is_empty(), "first {first}, then {second}");
            // Shards in their cooldown do not cause others to move.
            let third = plan(&done_at(1, state, &first), &View { now_s: 1 + SETTLED_S, ..view.clone() });
            assert!(third.moves.is_empty(), "first {first}, then {third}");
        });
    }
}

#[test]
fn what_is_on_a_node_that_is_drained_leaves_as_a_whole() {
    each(Odds { trouble: true, ..CALM }, &STRATEGIES, |state, view, random| {
        let node = *random.pick(&state.nodes.keys().copied().collect::<Vec<_>>());
        let mut state = state.clone();
        state.apply(Command::Drain { node, draining: true }).unwrap();
        let works = |device: &DeviceNumber| view.alive.contains(&node) && !view.failed.contains(device);
        let devices: Vec<DeviceNumber> = state.devices_of(node).map(|(device, _)| device).filter(works).collect();
        let left = |state: &State| devices.iter().map(|device| state.shards_of(*device).count()).sum::<usize>();
        let plan = plan(&state, view);
        if open(&state, view).is_empty() {
            assert!(plan.moves.is_empty());
            let nowhere = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Nowhere { .. });
            assert!(left(&state) == 0 || plan.obstacles.iter().any(nowhere), "{plan}");
        } else {
            assert_eq!(left(&done(&state, &plan)), 0, "{plan}");
        }
    });
}

#[test]
fn a_device_that_comes_gets_its_share() {
    for loads in [false, true] {
        each(Odds { loads, ..CALM }, &["round-robin", "topology", "load"], |state, view, random| {
            if state.devices.is_empty() {
                return;
            }
            let mut view = view.clone();
            // Shards without a measured load have a known load of zero.
            for shard in 0..state.shards.len() as u32 {
                view.shards.entry(shard).or_insert(0);
            }
            let mut state = done(state, &plan(state, &view));
            let node = admit(&mut state, "a", vec![about("new", "cpu", 1 + random.below(8) as u32)]);
            view.alive.insert(node);
            let new = *state.devices.keys().last().unwrap();
            let (plan, open) = (plan(&state, &view), open(&state, &view));
            let (all, weight) = (state.shards.len() as u64, open.values().sum::<u64>());
            let share = all * open[&new] / weight;
            let after = done(&state, &plan);
            let got = after.shards_of(new).count() as u64;
            if loads && state.settings.placement.strategy == Strategy::Load {
                let load: u64 = after.shards_of(new).map(|shard| view.shards[&shard]).sum();
                let mean = view.shards.values().sum::<u64>() * open[&new] / weight;
                assert!(got <= 1 || load <= mean * 6 / 5 + 1, "{load}, and its share is {mean}: {plan}");
            } else if state.settings.placement.strategy == Strategy::Load {
                // Everything is within the band, or there are so few shards that no device can spare one.
                assert!(share < 4 || (got + 1) * 5 >= share * 4, "{got} of {share}: {plan}");
            } else {
                assert!((share..=share + 1).contains(&got), "{got} of {share}: {plan}");
            }
        });
    }
}

#[test]
fn groups_are_brought_together_and_stay_together() {
    let apart = |state: &State| {
        let groups = state.settings.placement.affinity.0.iter();
        let owners = groups.map(|group| {
            let shards = group.iter().flat_map(|range| range.start..range.end.min(state.shards.len() as u32));
            shards.map(|shard| state.shards[shard as usize].owner).collect::<BTreeSet<_>>()
        });
        owners.filter(|owners| owners.len() > 1).count()
    };
    each(CALM, &["affinity"], |state, view, random| {
        let plan = plan(state, view);
        let together = done(state, &plan);
        assert_eq!(apart(&together), 0, "{plan}");
        let (mut drained, mut grown, mut view) = (together.clone(), together, view.clone());
        let node = *random.pick(&drained.nodes.keys().copied().collect::<Vec<_>>());
        drained.apply(Command::Drain { node, draining: true }).unwrap();
        view.alive.insert(admit(&mut grown, "a", vec![about("new", "cpu", 1)]));
        for state in [drained, grown] {
            let plan = super::plan(&state, &view);
            assert_eq!(apart(&done(&state, &plan)), 0, "{plan}");
        }
    });
}

#[test]
fn load_is_moved_only_from_devices_over_the_band_and_makes_the_fullest_less_full() {
    each(Odds { loads: true, ..CALM }, &["load"], |state, view, random| {
        let mut state = state.clone();
        let band = 1 + random.below(100);
        set(&mut state, "load_band_percent", &band.to_string());
        let view = View { now_s: 1_000, ..view.clone() };
        for shard in &mut state.shards {
            if random.chance(20) {
                shard.moved_s = view.now_s - SETTLED_S - random.below(600) as u32;
            }
        }
        let plan = plan(&state, &view);
        let load = |state: &State, device: &DeviceNumber| -> u64 {
            state.shards_of(*device).map(|shard| view.shards[&shard]).sum()
        };
        let open = open(&state, &view);
        let (total, weight) = (open.keys().map(|device| load(&state, device)).sum::<u64>(), open.values().sum::<u64>());
        // Each shard also counts as a thousandth of a message per second.
        let over = |device: &DeviceNumber| {
            load(&state, device) * weight * 100 * 1_000 > total * open[device] * (100 + band) * 998
        };
        // Except for moves to a device that has no shards.
        for each in plan.moves.iter().filter(|each| state.shards_of(each.to).next().is_some()) {
            assert!(over(&each.from), "device {} is within {band} %: {plan}", each.from);
        }
        for shard in moved(&plan) {
            let moved_s = state.shards[shard as usize].moved_s;
            assert!(moved_s == 0 || view.now_s - moved_s >= 300, "shard {shard} moved at {moved_s}");
        }
        let fullest = |state: &State| {
            open.iter().map(|(device, own)| load(state, device) as f64 / *own as f64).fold(0.0, f64::max)
        };
        let (before, after) = (fullest(&state), fullest(&done(&state, &plan)));
        assert!(after <= before * 1.001, "{before} became {after}");
    });
}

#[test]
fn nothing_is_given_more_than_its_memory_holds() {
    each(Odds { trouble: true, loads: true, memory: true }, &STRATEGIES, |state, view, _| {
        let (plan, counts) = (plan(state, view), state.shard_counts());
        let used = |device: &DeviceNumber| view.devices[device].memory_used_bytes.unwrap();
        let mut given: BTreeMap<DeviceNumber, u64> = BTreeMap::new();
        for each in &plan.moves {
            let bytes = used(&each.from) * u64::from(each.count()) / u64::from(counts[&each.from]);
            *given.entry(each.to).or_default() += bytes;
        }
        for (device, given) in given {
            if let Some(all) = state.devices[&device].about.memory_bytes {
                let then = used(&device) + given + all / 10;
                assert!(given == 0 || then <= all, "device {device} has {all} and got {given}: {plan}");
            }
        }
    });
}

#[test]
fn copies_are_on_other_nodes_and_in_as_many_zones_as_there_are() {
    each(Odds { trouble: true, ..CALM }, &["round-robin"], |state, _, random| {
        for (owner, own) in &state.nodes {
            let factor = random.below(5) as usize;
            let replicas = replicas(state, *owner, factor);
            let others: Vec<_> =
                state.nodes.iter().filter(|(node, member)| *node != owner && !member.draining).collect();
            assert_eq!(replicas.len(), others.len().min(factor.saturating_sub(1)));
            assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), replicas.len());
            assert!(replicas.iter().all(|node| node != owner && !state.nodes[node].draining));
            // Each node without a zone counts as a separate zone.
            let zones = |nodes: &mut dyn Iterator<Item = NodeNumber>| -> usize {
                let zone = |node: NodeNumber| match state.nodes[&node].zone.as_str() {
                    "" => node.to_string(),
                    zone => zone.to_string(),
                };
                let own = if own.zone.is_empty() { owner.to_string() } else { own.zone.clone() };
                nodes.map(zone).filter(|zone| *zone != own).collect::<BTreeSet<_>>().len()
            };
            let most = zones(&mut others.iter().map(|(node, _)| **node));
            assert_eq!(zones(&mut replicas.iter().copied()), most.min(replicas.len()));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_thousand_devices_and_65536_shards_are_planned_at_once() {
    let mut state = founded(65_536);
    for node in 0..125 {
        admit(&mut state, ["a", "b", "c"][node % 3], (0..8).map(|n| about(&format!("d{n}"), "cuda", 132)).collect());
    }
    let mut random = Random(1);
    let mut view = well(&state);
    view.shards = (0..65_536).map(|shard| (shard, random.below(1_000))).collect();
    for strategy in STRATEGIES {
        set(&mut state, "placement", strategy);
        set(&mut state, "affinity", "0-63;64-127;1000-1999");
        let timed = |what: &str, state: &State, view: &View| {
            let begun = Instant::now();
            let plan = plan(state, view);
            let took = begun.elapsed();
            println!("{strategy}, {what}: {} shards in {} ms", plan.count(), took.as_millis());
            assert!(took < Duration::from_secs(5), "{strategy}, {what}: {took:?}");
            plan
        };
        // The first node has all shards, as in a growing cluster.
        let spread = done(&state, &timed("all from the first node", &state, &view));
        timed("nothing to do", &spread, &view);
        let (mut drained, mut more, mut with) = (spread.clone(), spread.clone(), view.clone());
        drained.apply(Command::Drain { node: 7, draining: true }).unwrap();
        timed("drain", &drained, &view);
        let mut less = view.clone();
        less.alive.retain(|node| node % 2 == 0);
        timed("half of the nodes are gone", &spread, &less);
        with.alive.insert(admit(&mut more, "a", vec![about("new", "cuda", 132)]));
        timed("a device comes", &more, &with);
    }
}
