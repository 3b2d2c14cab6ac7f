//! Tests the recovery scenario: seeds are reproducible and pass, and faults planted in recovery are detected.

use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_sim::driver::Report;
use ringhold_sim::recovery::{Figures, Options, Plant, run};

use crate::checks::{assert_exercised, assert_noticed, assert_passes, assert_reproducible};

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    assert_reproducible("recovery", &[3, 4, 5, 11], plain);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
        assert_exercised((0..200).flat_map(|seed| assert_passes(plain(seed)).named()));
    }

    /// Seeds that once failed. A client that connected after a restart got an earlier client's answers, because their
    /// sessions had the same number. A resent message was refused because the node was short of a resource, although it had
    /// been answered (8478). After the wall clock was set forward, a restarted host replaced the node's own stamps with
    /// earlier ones (1).
    #[test]
    #[ignore = "long"]
    fn seeds_that_once_failed_pass() {
        for seed in [1, 139, 343, 698, 715, 8478] {
            assert_passes(plain(seed));
        }
    }

    /// A planted fault makes seeds fail, with a report about that fault.
    #[test]
    #[ignore = "long"]
    fn planted_mistakes_are_noticed() {
        let plants = [
            (Plant::Node(Failpoint::CoversLess), "was put twice"),
            (Plant::Node(Failpoint::CoversMore), "is not there"),
            (Plant::Node(Failpoint::ReleasesEarly), "was said to be put at"),
            (Plant::Node(Failpoint::KeepsHeld), "was said to be put at"),
            (Plant::Node(Failpoint::BeginsOlder), "is not there"),
            (Plant::Node(Failpoint::LeavesBehind), "is not there"),
            (Plant::Node(Failpoint::TakesTwiceFromClients), "was put twice"),
            (Plant::Node(Failpoint::TakesTwiceFromDevices), "was put twice"),
            (Plant::Node(Failpoint::LeavesMarks), "was put twice"),
            (Plant::Node(Failpoint::ForgetsAdoptions), "is not there"),
            (Plant::Node(Failpoint::LeavesHeld), "was done by half"),
            (Plant::ManifestsFirst, "was durable"),
            (Plant::LogNotSynced, "was durable"),
            (Plant::LooksBack, "is no one story"),
        ];
        for (plant, says) in plants {
            assert_noticed(plant, 200, &[says], |seed| run(seed, Options { plant: Some(plant), ..Options::default() }));
        }
    }
}
