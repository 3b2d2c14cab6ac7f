//! Plans for small example clusters.

use ringhold_wire::wire::plan::SETTLED_S;

use super::*;
use crate::state::Device;

fn cpus(count: usize) -> Vec<AboutDevice> {
    (0..count).map(|number| about(&format!("d{number}"), "cpu", 1)).collect()
}

/// Returns two nodes with one device each. The first owns all 12 shards.
fn pair(strategy: &str) -> (State, View) {
    let mut state = founded(12);
    admit(&mut state, "", cpus(1));
    admit(&mut state, "", cpus(1));
    set(&mut state, "placement", strategy);
    let view = well(&state);
    (state, view)
}

fn per_second(view: &mut View, loads: &[u64]) {
    view.shards = (0..).zip(loads.iter().copied()).collect();
}

fn counts(state: &State, plan: &Plan) -> Vec<u32> {
    done(state, plan).shard_counts().into_values().collect()
}

#[test]
fn a_plan_says_what_moves_why_and_what_comes_of_it() {
    let (mut state, view) = pair("round-robin");
    set(&mut state, "weights", "0=2");
    let rebalance = plan(&state, &view);
    assert_eq!(
        rebalance.to_string(),
        "4 shards move:\n  \
         1. 4 shards (0-3) from device 0 to device 1, of another node: it has 12 shards and its share is 8\n\
         device 0: 12 shards; then 8\n\
         device 1: 0 shards; then 4\n"
    );
    let mut settled = done(&state, &rebalance);
    assert!(plan(&settled, &view).to_string().starts_with("Nothing is moved.\n"));
    settled.apply(Command::Drain { node: 1, draining: true }).unwrap();
    let alone = View { alive: [1].into(), ..View::default() };
    let drain = plan(&settled, &alone);
    assert!(drain.moves.is_empty());
    let said = "8 shards (4-11) of device 0 have nowhere to go: device 1, node 2 does not answer";
    assert_eq!(drain.obstacles[0].to_string(), said);
}

#[test]
fn a_stand_in_is_emptied_where_there_is_another_device_and_nobody_has_set_its_weight() {
    let (mut state, view) = pair("round-robin");
    let Device { term, changes, .. } = state.devices[&0];
    state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
    state.apply(Command::InSync { device: 0, term, changes: changes + 1, node: 2, in_sync: true }).unwrap();
    state.apply(Command::GiveUp { node: 1, times: 0, devices: BTreeMap::from([(0, 2)]) }).unwrap();
    let rebalance = plan(&state, &view);
    assert_eq!(counts(&state, &rebalance), [0, 12]);
    assert_eq!(rebalance.moves[0].why, Why::Barred(Barred::StandsIn));
    // The stand-in keeps its shards if the node's own device cannot take any.
    let broken = View { failed: [1].into(), ..view.clone() };
    assert!(plan(&state, &broken).moves.is_empty());
    set(&mut state, "weights", "cpu=1");
    assert_eq!(counts(&state, &plan(&state, &view)), [0, 12], "the weight of a kind does not apply to stand-ins");
    set(&mut state, "weights", "0=1;1=1");
    assert_eq!(counts(&state, &plan(&state, &view)), [6, 6]);
}

#[test]
fn only_devices_of_the_kinds_that_are_set_keep_shards() {
    let mut state = founded(12);
    admit(&mut state, "", vec![about("cpu", "cpu", 4), about("gpu", "cuda", 128)]);
    let view = well(&state);
    set(&mut state, "kinds", "cuda");
    let gpus = plan(&state, &view);
    assert_eq!(counts(&state, &gpus), [0, 12]);
    assert_eq!(gpus.moves[0].why, Why::Barred(Barred::Kind));
    set(&mut state, "weights", "1=0");
    let nowhere = plan(&state, &view);
    assert!(nowhere.moves.is_empty());
    assert_eq!(nowhere.obstacles.len(), 2, "{nowhere}");
    assert!(nowhere.obstacles[0].to_string().ends_with("have nowhere to go: device 1, its weight is 0"), "{nowhere}");
}

#[test]
fn a_device_weighs_what_is_set_for_it_or_for_its_kind_or_its_workers() {
    let mut state = founded(12);
    admit(&mut state, "", vec![about("cpu", "cpu", 4), about("gpu", "cuda", 8)]);
    let view = well(&state);
    for (weights, expected) in [("", [4, 8]), ("cuda=20", [2, 10]), ("cpu=1;cuda=5", [2, 10]), ("cuda=20;1=4", [6, 6])]
    {
        set(&mut state, "weights", weights);
        assert_eq!(counts(&state, &plan(&state, &view)), expected, "{weights}");
    }
}

#[test]
fn shards_of_what_is_gone_stay_and_nothing_is_given_to_it() {
    for strategy in STRATEGIES {
        let mut state = founded(12);
        for _ in 0..4 {
            admit(&mut state, "", cpus(1));
        }
        set(&mut state, "placement", strategy);
        let loads = [1; 12];
        let mut view = well(&state);
        per_second(&mut view, &loads);
        view.alive.remove(&1);
        assert!(plan(&state, &view).moves.is_empty(), "node 1 may be back in a moment");
        view.alive.insert(1);
        view.failed.insert(0);
        assert!(plan(&state, &view).moves.is_empty(), "and so may its device");
        view.failed = [3].into();
        assert_eq!(counts(&state, &plan(&state, &view)), [4, 4, 4, 0], "{strategy}");
    }
}

#[test]
fn load_counts_and_not_shards() {
    let (mut state, mut view) = pair("load");
    per_second(&mut view, &[600, 100, 100, 100, 100, 100, 100, 0, 0, 0, 0, 0]);
    let rebalance = plan(&state, &view);
    assert_eq!(rebalance.moves.len(), 1);
    assert_eq!(rebalance.moves[0].shards, ranges([0]), "one shard is half of the load");
    assert_eq!(rebalance.moves[0].why, Why::Load { percent: 200 });
    assert_eq!(rebalance.measure, Measure::PerSecond);
    assert_eq!(rebalance.after[&1], Share { shards: 1, load: Some(600) });
    state.shards[0].moved_s = 1_000;
    view.now_s = 1_299;
    assert!(!moved(&plan(&state, &view)).contains(&0), "it has moved lately");
    set(&mut state, "load_rest_s", "299");
    assert!(moved(&plan(&state, &view)).contains(&0));
}

#[test]
fn right_after_a_move_nothing_is_moved_for_the_load_of_before_it() {
    let (state, mut view) = pair("load");
    view.now_s = 1_000;
    let load = |per_second| DeviceLoad { per_second: Some(per_second), ..DeviceLoad::default() };
    view.devices = BTreeMap::from([(0, load(12_000)), (1, load(0))]);
    let first = plan(&state, &view);
    assert_eq!(counts(&state, &first), [6, 6]);
    let state = done_at(1_000, &state, &first);
    // The load of the last second was measured before the move.
    view.now_s += SETTLED_S - 1;
    let early = plan(&state, &view);
    assert_eq!((early.moves, early.obstacles), (Vec::new(), vec![Obstacle::LoadUnknown(vec![1])]));
    view.now_s += 1;
    view.devices = BTreeMap::from([(0, load(6_000)), (1, load(6_000))]);
    let settled = plan(&state, &view);
    assert_eq!((settled.moves, settled.obstacles), (Vec::new(), Vec::new()));
}

#[test]
fn a_device_that_comes_gets_its_share_of_the_load_though_nobody_is_over_the_band() {
    for per_shard in [0, 100] {
        let mut state = founded(60);
        admit(&mut state, "", cpus(5));
        set(&mut state, "placement", "load");
        let mut view = well(&state);
        per_second(&mut view, &[per_shard; 60]);
        assert!(plan(&state, &view).moves.is_empty());
        view.alive.insert(admit(&mut state, "", cpus(1)));
        let grown = plan(&state, &view);
        assert_eq!(counts(&state, &grown), [10; 6], "{grown}");
        assert!(grown.moves.iter().all(|each| each.to == 5), "{grown}");
        assert!(plan(&done(&state, &grown), &view).moves.is_empty());
    }
}

#[test]
fn idle_shards_are_not_moved_for_load() {
    let (state, mut view) = pair("load");
    per_second(&mut view, &[5_000, 400, 500, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    let rebalance = plan(&state, &view);
    assert_eq!(moved(&rebalance), [1, 2].into(), "moving the hot shard does not help: {rebalance}");
}

#[test]
fn within_the_band_nothing_moves() {
    let (mut state, mut view) = pair("load");
    let half = Command::Move { shards: ranges(0..6), from: 0, to: 1, runs: (1, 1), at_s: 0 };
    state.apply(half).unwrap();
    per_second(&mut view, &[118, 118, 118, 118, 118, 118, 82, 82, 82, 82, 82, 82]);
    assert!(plan(&state, &view).moves.is_empty(), "18 % over the mean");
    set(&mut state, "load_band_percent", "17");
    let tight = plan(&state, &view);
    assert_eq!((tight.count(), tight.moves[0].from), (1, 1), "{tight}");
}

#[test]
fn what_is_not_known_of_shards_is_what_is_left_of_their_device() {
    let (state, mut view) = pair("load");
    view.devices.insert(0, DeviceLoad { per_second: Some(1_100), ..DeviceLoad::default() });
    view.shards.insert(3, 550);
    let rebalance = plan(&state, &view);
    assert_eq!(rebalance.moves[0].shards, ranges([3]), "{rebalance}");
    assert_eq!(rebalance.before[&0].load, Some(1_100));
}

#[test]
fn a_group_is_gathered_where_most_of_it_is_and_moves_whole() {
    let mut state = founded(12);
    admit(&mut state, "", cpus(3));
    set(&mut state, "placement", "affinity");
    set(&mut state, "affinity", "0-1,3;4-5");
    let view = well(&state);
    let gathered = plan(&state, &view);
    let together = done(&state, &gathered);
    let owners = |shards: &[usize]| shards.iter().map(|shard| together.shards[*shard].owner).collect::<Vec<_>>();
    assert_eq!(owners(&[0, 1, 3]), [Some(0); 3], "device 0 had two of the three");
    assert_eq!(owners(&[4, 5]), [Some(1); 2], "as many on each: the lower number");
    assert!(gathered.moves.iter().any(|each| each.why == Why::Together), "{gathered}");
    assert_eq!(together.shard_counts().into_values().collect::<Vec<_>>(), [4, 4, 4]);
}

#[test]
fn one_large_group_does_not_keep_the_others_from_being_even() {
    let mut state = founded(60);
    admit(&mut state, "", cpus(4));
    set(&mut state, "placement", "affinity");
    set(&mut state, "affinity", "0-29");
    let view = well(&state);
    let mut even = counts(&state, &plan(&state, &view));
    even.sort_unstable();
    assert_eq!(even, [10, 10, 10, 30]);
}

#[test]
fn shards_go_to_the_nearest_device_that_is_to_have_more() {
    let mut state = founded(64);
    let placed = |name: &str, numa, switch: Option<&str>, nvlinks: &[&str]| {
        let mut about = about(name, "cuda", 1);
        about.place = Place {
            numa_node: Some(numa),
            pci: Some(name.into()),
            pcie_switch: switch.map(String::from),
            nvlinks: nvlinks.iter().map(|link| link.to_string()).collect(),
        };
        about
    };
    let devices = vec![
        placed("a", 0, Some("s"), &["nvswitch"]),
        placed("b", 1, None, &[]),
        placed("c", 0, None, &[]),
        placed("d", 0, Some("s"), &[]),
        placed("e", 1, None, &["nvswitch"]),
        placed("f", 1, None, &["a"]),
    ];
    admit(&mut state, "x", devices);
    admit(&mut state, "y", cpus(1));
    admit(&mut state, "x", cpus(1));
    let expected = [Near::Node, Near::Numa, Near::PcieSwitch, Near::Nvlink, Near::Nvlink, Near::Apart, Near::Zone];
    for (to, expected) in (1..).zip(expected) {
        assert_eq!(near(&state, 0, to), expected, "device {to}");
        assert_eq!(near(&state, to, 0), expected, "device {to}");
    }
    // A stand-in comes from another machine, so its reported position does not apply here.
    let mut stands_in = state.clone();
    stands_in.devices.get_mut(&4).unwrap().adopted = true;
    assert_eq!((near(&stands_in, 0, 4), near(&stands_in, 4, 0)), (Near::Node, Near::Node));
    set(&mut state, "placement", "topology");
    for from in 1..6 {
        let shards = ranges(state.shards_of(from));
        state.apply(Command::Move { shards, from, to: 0, runs: (1, 1), at_s: 0 }).unwrap();
    }
    // Among devices with the same need, the nearest one comes first.
    let view = well(&state);
    for (weights, nearest) in [
        ("0=0;1=1;2=1;3=1;4=1;5=0;6=1;7=1", 4),
        ("0=0;1=1;2=1;3=1;4=0;5=0;6=1;7=1", 3),
        ("0=0;1=1;2=1;3=0;4=0;5=0;6=1;7=1", 2),
        ("0=0;1=1;2=0;3=0;4=0;5=0;6=1;7=1", 1),
        ("0=0;1=0;2=0;3=0;4=0;5=0;6=1;7=1", 7),
    ] {
        set(&mut state, "weights", weights);
        let emptied = plan(&state, &view);
        assert_eq!(emptied.moves[0].to, nearest, "{emptied}");
        assert!(emptied.moves.is_sorted_by_key(|each| each.near), "{emptied}");
    }
}

#[test]
fn copies_go_to_other_zones_first() {
    let mut state = founded(4);
    for zone in ["a", "a", "b", "b", "c"] {
        admit(&mut state, zone, cpus(1));
    }
    assert_eq!(replicas(&state, 1, 2), [3]);
    assert_eq!(replicas(&state, 1, 3), [3, 5], "each in a zone of its own");
    assert_eq!(replicas(&state, 1, 4), [3, 5, 4], "then other zones than the owner's");
    assert_eq!(replicas(&state, 1, 9), [3, 5, 4, 2]);
    assert_eq!(replicas(&state, 4, 2), [5], "what follows by number");
    assert_eq!(replicas(&state, 5, 2), [1], "and around");
    state.apply(Command::Drain { node: 3, draining: true }).unwrap();
    assert_eq!(replicas(&state, 1, 2), [4]);
    assert_eq!((replicas(&state, 1, 1), replicas(&state, 9, 2)), (vec![], vec![]));
}

#[test]
fn a_shard_that_no_device_owns_is_named() {
    let state = founded(4);
    let nobody = plan(&state, &View::default());
    assert_eq!(nobody.obstacles[0].to_string(), "4 shards (0-3) belong to no device of the cluster");
}
