//! Tests that whole clusters lose no data to damaged or hung disks, and that the simulator detects such losses.

use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_sim::nodes::disks::Damage;
use ringhold_sim::nodes::plan::{Bias, DAMAGES_PER_SEED};
use ringhold_sim::nodes::{Options, Plant, run};

use crate::checks::{assert_exercised, assert_passes};
use crate::nodes::assert_every_seed_notices;

/// The ways in which the checks report a lost message.
const LOSS: &[&str] = &["is not there", "was done by half", "was said to be put at"];

#[test]
#[ignore = "slow"]
fn backups_and_tables_have_every_acknowledged_message_while_disks_are_damaged() {
    let figures = assert_passes(run(0, Options { bias: Some(Bias::Damage), ..Options::default() }));
    assert!(figures.disks.backups > 1 && figures.tables > 1 && figures.disks.owners_damaged > 0, "{figures:?}");
}

#[test]
#[ignore = "slow"]
fn an_upgraded_node_fetches_its_devices_from_nodes_that_cannot_run_them() {
    let options = Options { bias: Some(Bias::Upgrades), ..Options::default() };
    // In some seeds the damage hits only a replica.
    let damages_an_owner = |seed| assert_passes(run(seed, options)).disks.owners_damaged > 0;
    assert!((0..6).any(damages_an_owner), "no seed damages an owner");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn every_kind_of_damage_at_every_moment_loses_nothing() {
        let options = Options { bias: Some(Bias::Damage), ..Options::default() };
        let seeds = 0..Damage::count().div_ceil(DAMAGES_PER_SEED);
        let counters = seeds.flat_map(|seed| assert_passes(run(seed, options)).disks.named());
        // Disks hang in other tests, and `Bias::Snapshots` makes sure that a node is replaced.
        assert_exercised(counters.filter(|(name, _)| !matches!(*name, "hangs" | "step_downs" | "replaced")));
    }

    #[test]
    #[ignore = "long"]
    fn a_device_that_starts_without_comparing_its_disk_with_the_replicas_is_noticed() {
        assert_every_seed_notices(Plant::Node(Failpoint::TrustsOwnDisk), Bias::Rollbacks, LOSS);
    }

    #[test]
    #[ignore = "long"]
    fn a_commit_with_fewer_than_min_copies_is_noticed() {
        assert_every_seed_notices(Plant::Node(Failpoint::IgnoresMinCopies), Bias::Degraded, LOSS);
    }

    #[test]
    #[ignore = "long"]
    fn a_node_that_keeps_its_devices_on_a_hung_disk_is_noticed() {
        assert_every_seed_notices(Plant::IgnoresHangs, Bias::Hangs, &["hangs, and"]);
    }

    #[test]
    #[ignore = "long"]
    fn a_leader_with_a_rolled_back_log_stops_and_is_replaced() {
        let figures = assert_passes(run(0, Options { bias: Some(Bias::Snapshots), ..Options::default() }));
        assert_eq!(figures.disks.replaced, 1);
    }
}
