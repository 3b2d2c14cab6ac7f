//! Tests the single-node scenario: seeds are reproducible and pass, and planted faults are detected.

use ringhold_sim::driver::Report;
use ringhold_sim::observed::PlantedFault;
use ringhold_sim::single_node::{Figures, Options, Plant, run};

use crate::checks::{assert_exercised, assert_noticed, assert_passes, assert_reproducible};

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    assert_reproducible("node", &[3, 4, 5, 11], plain);
}

mod long {
    use super::*;

    /// Seeds that once failed. 1795468941: a partitioned client delayed a drain, because its last acknowledgement came so
    /// late that QUIC estimated a slow path and waited half a minute.
    #[test]
    #[ignore = "long"]
    fn seeds_that_once_failed_pass() {
        assert_passes(plain(1795468941));
    }

    #[test]
    #[ignore = "long"]
    fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
        assert_exercised((0..40).flat_map(|seed| assert_passes(plain(seed)).named()));
    }

    /// A planted fault makes seeds fail, with a report about that fault.
    #[test]
    #[ignore = "long"]
    fn planted_mistakes_are_noticed() {
        let plants = [
            (Plant::Handler(PlantedFault::Skipped), "no loss was reported"),
            (Plant::Handler(PlantedFault::Repeated), "twice"),
            (Plant::Handler(PlantedFault::Stamp), "stamp"),
            (Plant::Undelivered, "no loss was reported"),
            (Plant::Order, "of its sender"),
            (Plant::Reply, "heard Reply"),
            (Plant::Model, "the model says"),
            (Plant::Report, "reported"),
        ];
        for (plant, says) in plants {
            assert_noticed(plant, 40, &[says], |seed| run(seed, Options { plant: Some(plant), ..Options::default() }));
        }
    }
}
