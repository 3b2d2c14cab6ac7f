//! Tests that whole clusters lose no data to damaged or hung disks, and that the simulator detects such losses.

use std::collections::BTreeMap;

use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_sim::nodes::disks::Damage;
use ringhold_sim::nodes::plan::{Bias, DAMAGES_PER_SEED};
use ringhold_sim::nodes::{Options, Plant, run};

use crate::nodes::assert_every_seed_notices;

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn every_kind_of_damage_at_every_moment_loses_nothing() {
    let mut sum: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..Damage::count().div_ceil(DAMAGES_PER_SEED) {
        let report = run(seed, Options { bias: Some(Bias::Damage), ..Options::default() });
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        report.figures.disks.named().into_iter().for_each(|(name, figure)| *sum.entry(name).or_default() += figure);
    }
    // Disks hang in other tests, and `Bias::Snapshots` makes sure that a node is replaced.
    for (name, figure) in sum.into_iter().filter(|(name, _)| !matches!(*name, "hangs" | "step_downs" | "replaced")) {
        assert!(figure > 0, "no seed had any {name}");
    }
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_device_that_starts_without_comparing_its_disk_with_the_replicas_is_noticed() {
    assert_every_seed_notices(Plant::Node(Failpoint::TrustsOwnDisk), Bias::Rollbacks, LOSS);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_commit_with_fewer_than_min_copies_is_noticed() {
    assert_every_seed_notices(Plant::Node(Failpoint::IgnoresMinCopies), Bias::Degraded, LOSS);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_node_that_keeps_its_devices_on_a_hung_disk_is_noticed() {
    assert_every_seed_notices(Plant::IgnoresHangs, Bias::Hangs, &["hangs, and"]);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_leader_with_a_rolled_back_log_stops_and_is_replaced() {
    let report = run(0, Options { bias: Some(Bias::Snapshots), ..Options::default() });
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert_eq!(report.figures.disks.replaced, 1);
}

/// The ways in which the checks report a lost message.
const LOSS: &[&str] = &["is not there", "was done by half", "was said to be put at"];
