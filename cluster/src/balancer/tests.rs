//! Simulates cluster events in half-second steps, and checks the balancer's moves and that they converge.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::trial::Random;

use super::*;
use crate::control::{failover, replicas};
use crate::placement::{self, DeviceLoad};
use crate::state::{Admission, Command, Device, Member, VERSION, sample};

const SHARDS: u32 = 256;
const STEP: Duration = Duration::from_millis(500);
/// How long a new replica takes to catch up.
const COPIES: Duration = Duration::from_secs(2);

struct World {
    state: State,
    view: View,
    balancer: Balancer,
    now: Duration,
    /// Nodes that are down, and since when.
    down: BTreeMap<NodeNumber, Duration>,
    /// The time of the last event that may trigger or delay a rebalance.
    happened: Duration,
    /// The shards that have moved since that event.
    moved: BTreeSet<u32>,
    /// All moves, with their times.
    log: Vec<(Duration, Move)>,
    fails: bool,
}

impl World {
    fn new(nodes: u8, kind: &str) -> World {
        let state = sample::founded(SHARDS);
        let mut world = World {
            state,
            view: View::default(),
            balancer: Balancer::default(),
            now: Duration::ZERO,
            down: BTreeMap::new(),
            happened: Duration::ZERO,
            moved: BTreeSet::new(),
            log: Vec::new(),
            fails: false,
        };
        (1..=nodes).for_each(|node| world.admit(node, 1, kind));
        world
    }

    fn happens(&mut self) {
        (self.happened, self.moved) = (self.now, BTreeSet::new());
    }

    fn admit(&mut self, node: u8, incarnation: u64, kind: &str) {
        let member = Member { incarnation, versions: (1, VERSION), ..sample::member(node) };
        let admission = Admission { devices: vec![sample::device("d", kind)], ..sample::admission(member, false) };
        self.state.apply(Command::Admit(admission)).unwrap();
        self.down.remove(&NodeNumber::from(node));
        self.happens();
    }

    fn set(&mut self, name: &str, value: &str) {
        self.state.apply(Command::Set { name: name.into(), value: value.into() }).unwrap();
        self.moved.clear();
    }

    /// Kills a node. Its devices fail over to in-sync replicas.
    fn kill(&mut self, node: NodeNumber) {
        self.down.insert(node, self.now);
        let live = self.state.nodes.keys().copied().filter(|other| !self.down.contains_key(other)).collect();
        let devices = failover::choose(&self.state, node, &live, false);
        let times = self.state.times_given_up(node);
        self.state.apply(Command::GiveUp { node, times, devices }).unwrap();
        self.happens();
    }

    fn start(&mut self, node: NodeNumber, kind: &str) {
        let incarnation = self.state.nodes[&node].incarnation + 1;
        self.admit(node as u8, incarnation, kind);
    }

    /// Advances time by half a second.
    fn step(&mut self) {
        self.now += STEP;
        if self.down.values().any(|since| self.now >= *since + LASTS && self.now < *since + LASTS + STEP) {
            // From now on the cluster continues without the node.
            self.moved.clear();
        }
        for (device, replicas) in replicas::choose(&self.state, &self.down.keys().copied().collect()) {
            self.state.apply(Command::Replicate { device, replicas }).unwrap();
        }
        if self.now >= self.happened + COPIES {
            self.copy();
        }
        self.view.alive = self.state.nodes.keys().copied().filter(|node| !self.down.contains_key(node)).collect();
        let silent = self.down.keys().copied().collect();
        let seen = Seen { state: &self.state, silent, stopping: BTreeSet::new(), backs_up: false, moves: false };
        match self.balancer.look(self.now, &seen) {
            Next::Nothing => {}
            Next::Plan => {
                let plan = placement::plan(&self.state, &self.view);
                self.balancer.consider(self.now, &self.state, &self.view, &[], plan);
            }
            Next::Move(each) => self.make(each),
        }
        let shown = self.balancer.report(self.now, &self.state);
        assert_eq!(shown.auto, self.state.settings.rebalance == Rebalance::Auto);
    }

    /// Lets replicas catch up.
    fn copy(&mut self) {
        let lacking: Vec<(DeviceNumber, Device)> = self.state.devices.clone().into_iter().collect();
        for (number, device) in lacking {
            for node in device.replicas.iter().filter(|node| !device.in_sync.contains(node)) {
                if !self.down.contains_key(node) && !self.down.contains_key(&device.node) {
                    let Device { term, changes, .. } = self.state.devices[&number];
                    let command = Command::InSync { device: number, term, changes, node: *node, in_sync: true };
                    self.state.apply(command).unwrap();
                }
            }
        }
    }

    fn make(&mut self, each: Move) {
        assert!(self.now >= self.happened + CALM, "{each}, {:?} after a trouble", self.now - self.happened);
        let result = match self.fails {
            true => Err("it is too busy".to_string()),
            false => {
                let run = |device: DeviceNumber| self.state.nodes[&self.state.devices[&device].node].incarnation;
                let Move { shards, from, to, .. } = each.clone();
                let runs = (run(from), run(to));
                self.state.apply(Command::Move { shards, from, to, runs, at_s: self.now.as_secs() as u32 }).unwrap();
                for shard in each.shards.iter().cloned().flatten() {
                    assert!(self.moved.insert(shard), "shard {shard} moves back and forth: {each}");
                }
                Ok(each.count())
            }
        };
        self.log.push((self.now, each));
        self.balancer.ended(self.now, &self.state, result);
    }

    fn pass(&mut self, seconds: u64) {
        (0..seconds * 2).for_each(|_| self.step());
    }

    /// Returns how many shards each node has.
    fn counts(&self) -> Vec<u32> {
        shares(&self.state).iter().map(|share| share.shards).collect()
    }
}

#[test]
fn new_nodes_get_their_share_within_half_a_minute_and_then_nothing_moves() {
    let mut world = World::new(3, "cpu");
    assert_eq!(world.counts(), [256, 0, 0]);
    world.pass(30);
    assert!(world.counts().iter().all(|count| (85..=86).contains(count)), "{:?}", world.counts());
    let moves = world.log.len();
    assert_eq!(moves, 2, "few moves");
    world.pass(600);
    assert_eq!(world.log.len(), moves);
    world.admit(4, 1, "cpu");
    world.pass(30);
    assert_eq!(world.counts(), [64; 4]);
}

#[test]
fn shards_move_once_after_a_rolling_restart_and_not_in_between() {
    let mut world = World::new(3, "cpu");
    world.pass(60);
    let before = world.log.len();
    for node in 1..=3 {
        world.kill(node);
        world.pass(1);
        world.start(node, "cpu");
        world.pass(3);
    }
    assert_eq!(world.log.len(), before, "nothing moves meanwhile");
    world.pass(60);
    assert!(world.counts().iter().all(|count| (85..=86).contains(count)), "{:?}", world.counts());
}

#[test]
fn a_draining_node_is_emptied_and_one_that_stays_away_is_done_without() {
    let mut world = World::new(4, "cpu");
    world.pass(60);
    world.state.apply(Command::Drain { node: 2, draining: true }).unwrap();
    world.moved.clear();
    world.pass(30);
    assert_eq!(world.counts()[1], 0);
    let moves = world.log.len();
    world.kill(3);
    world.pass(LASTS.as_secs() - 5);
    assert_eq!(world.log.len(), moves, "it may come back");
    let waits = world.balancer.report(world.now, &world.state).waits;
    assert_eq!(waits.as_deref(), Some("node 3 is not responding"));
    world.pass(60);
    assert_eq!(world.counts(), [128, 0, 128], "the devices of the third run elsewhere");
}

#[test]
fn a_ring_kernel_is_paused_for_much_and_not_for_little() {
    let mut world = World::new(2, "cuda");
    world.pass(60);
    assert_eq!((world.counts(), world.log.len()), (vec![128, 128], 1));
    // The shards are split 128 to 128, while the weights call for 140 to 116.
    world.set("weights", "0=12;1=10");
    world.pass(600);
    assert_eq!(world.log.len(), 1);
    world.set("weights", "0=3;1=1");
    world.pass(60);
    assert_eq!((world.counts(), world.log.len()), (vec![192, 64], 2));
}

#[test]
fn a_move_that_fails_is_tried_again_later_and_later_and_says_why() {
    let mut world = World::new(2, "cpu");
    world.fails = true;
    world.pass(600);
    assert!((4..12).contains(&world.log.len()), "{}", world.log.len());
    let failed = &world.balancer.report(world.now, &world.state).failed[0];
    assert_eq!((failed.from, failed.to, failed.why.as_str()), (0, 1, "it is too busy"));
    world.fails = false;
    world.pass(300);
    assert_eq!(world.counts(), [128, 128]);
    assert!(world.balancer.report(world.now, &world.state).failed.is_empty());
}

#[test]
fn shards_with_much_load_are_spread_once_it_lasts_and_little_load_moves_none() {
    let of = |busy: u64| {
        let mut world = World::new(2, "cpu");
        world.pass(60);
        world.set("placement", "load");
        world.pass(400);
        let before = world.log.len();
        // Four shards of the first device have most of the load.
        let hot: Vec<u32> = world.state.shards_of(0).take(4).collect();
        for step in 0..400 {
            let load = |device| {
                let its = hot.iter().filter(|shard| world.state.shards[**shard as usize].owner == Some(device)).count();
                DeviceLoad { per_second: Some(its as u64 * busy + 5 + step % 3), memory_used_bytes: None }
            };
            world.view.devices = [(0, load(0)), (1, load(1))].into();
            world.view.shards = hot.iter().map(|shard| (*shard, busy)).collect();
            world.view.now_s = world.now.as_secs() as u32;
            world.step();
        }
        (
            world.log.len() - before,
            hot.iter().filter(|shard| world.state.shards[**shard as usize].owner == Some(1)).count(),
        )
    };
    let (moves, hot) = of(10_000);
    assert!(moves <= 2 && hot == 2, "{moves} moves, {hot} shards");
    assert_eq!(of(10).0, 0);
}

#[test]
fn large_state_moves_in_parts() {
    let mut world = World::new(2, "cpu");
    world.view.devices = [(0, DeviceLoad { per_second: None, memory_used_bytes: Some(4 * PIECE_BYTES) })].into();
    world.pass(60);
    assert_eq!((world.counts(), world.log.len()), (vec![128, 128], 2));
}

#[test]
fn an_operator_who_moves_shards_is_not_interrupted_and_manual_moves_nothing() {
    let mut world = World::new(2, "cpu");
    for shard in 0..40 {
        let command = Command::Move { shards: ranges([shard]), from: 0, to: 1, runs: (1, 1), at_s: 1 };
        world.state.apply(command).unwrap();
        world.happens();
        world.pass(1);
    }
    assert!(world.log.is_empty());
    world.set("rebalance", "manual");
    world.pass(600);
    assert!(world.log.is_empty());
    assert!(shares(&world.state)[0].is_far_over);
}

/// For any sequence of events, no shard moves back and forth, no shard moves during a disruption, and the final
/// distribution is even.
#[test]
#[ignore = "slow"]
fn whatever_happens_the_cluster_comes_to_rest_with_even_shares() {
    for seed in 0..60 {
        let r = &mut Random(seed);
        let mut world = World::new(3 + r.below(3) as u8, "cpu");
        for _ in 0..r.below(12) {
            let nodes: Vec<NodeNumber> = world.state.nodes.keys().copied().collect();
            let node = nodes[r.below(nodes.len() as u64) as usize];
            match r.below(5) {
                0 | 1 if world.down.is_empty() => world.kill(node),
                2 if nodes.len() < 8 => world.admit(nodes.len() as u8 + 1, 1, "cpu"),
                3 if world.down.is_empty() => {
                    let draining = !world.state.nodes[&node].draining;
                    let others = world.state.nodes.values().filter(|member| !member.draining).count();
                    if !draining || others > 2 {
                        world.state.apply(Command::Drain { node, draining }).unwrap();
                        world.moved.clear();
                    }
                }
                _ => {
                    if let Some((node, _)) = world.down.pop_first() {
                        world.start(node, "cpu");
                    }
                }
            }
            world.pass([1, 5, 30, 400][r.below(4) as usize]);
        }
        while let Some((node, _)) = world.down.pop_first() {
            world.start(node, "cpu");
        }
        world.pass(120);
        let moves = world.log.len();
        world.pass(900);
        assert_eq!(world.log.len(), moves, "seed {seed}: it does not come to rest");
        for share in shares(&world.state) {
            let off = share.shards.abs_diff(share.share);
            assert!(off <= 1 + share.share / 50, "seed {seed}: {share:?}");
        }
    }
}

#[cfg(feature = "failpoints")]
#[test]
#[should_panic(expected = "moves back and forth")]
fn a_balancer_that_never_rests_is_noticed() {
    plant(Some(Failpoint::NeverRests));
    World::new(3, "cpu").pass(60);
}

#[test]
fn a_node_that_keeps_failing_gets_its_shards_back_later_and_later_and_that_is_shown() {
    let mut world = World::new(3, "cpu");
    world.pass(60);
    // Returns the seconds until the node owns shards again, and the last reason that was reported for the delay.
    let flap = |world: &mut World| {
        world.kill(3);
        world.pass(2);
        world.start(3, "cpu");
        // Leadership passes to another node, which has observed the same failovers.
        world.balancer.follow(world.now, &world.state);
        let (back, mut why) = (world.now, None);
        while world.counts()[2] == 0 {
            why = world.balancer.report(world.now, &world.state).waits.or(why);
            world.step();
            assert!(world.now < back + Duration::from_secs(3_600));
        }
        let waited_s = (world.now - back).as_secs();
        world.pass(60);
        (waited_s, why.unwrap_or_default())
    };
    assert!(flap(&mut world).0 < 15, "one failure is no flapping");
    for (failovers, backoff_s) in [(2, 20), (3, 40), (4, 80), (5, 160)] {
        let (waited_s, why) = flap(&mut world);
        assert!((backoff_s..backoff_s + 15).contains(&waited_s), "{waited_s} s after {failovers} failovers");
        assert!(why.starts_with(&format!("node 3 is flapping ({failovers} recent failovers)")), "{why}");
    }
    world.pass(3_600);
    assert!(flap(&mut world).0 < 15, "an hour without a failover clears the record");
    assert_eq!(backoff(u64::MAX), Duration::from_secs(1_800));
}
