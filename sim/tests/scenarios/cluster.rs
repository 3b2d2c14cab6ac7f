//! Tests the control plane scenario: seeds are reproducible and pass, and planted faults are detected.

use ringhold_cluster::control::failpoint::Failpoint;
use ringhold_sim::cluster::plan::Situation;
use ringhold_sim::cluster::{Figures, Options, Plant, run};
use ringhold_sim::driver::Report;

use crate::checks::{assert_exercised, assert_noticed, assert_passes, assert_reproducible};

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    assert_reproducible("cluster", &[2, 4, 11], plain);
}

/// Detection requires two nodes to hold one device at the same time, which few random seeds cause. So the situations
/// are constructed.
#[test]
fn planted_mistakes_about_leases_are_noticed() {
    let mistakes = [
        (Failpoint::CountsFromTheAnswer, Situation::LateGrant),
        (Failpoint::DoesNotWait, Situation::IsolatedLeader),
        (Failpoint::GrantsWithoutMajority, Situation::IsolatedLeader),
    ];
    let unnoticed = mistakes.into_iter().filter(|(failpoint, situation)| {
        let options = Options { situation: Some(*situation), ..Options::default() };
        let noticed = (0..8).find(|seed| {
            let sound = run(*seed, options);
            assert!(sound.violations.is_empty(), "seed {seed} of {situation:?}: {:#?}", sound.violations);
            let planted = run(*seed, Options { plant: Some(Plant::Leases(*failpoint)), ..options });
            planted.violations.iter().any(|violation| violation.contains("both hold device"))
        });
        println!("{failpoint:?} was noticed by seed {noticed:?}");
        noticed.is_none()
    });
    assert_eq!(unnoticed.collect::<Vec<_>>(), []);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
        let counters = (0..20).flat_map(|seed| {
            let figures = assert_passes(plain(seed));
            assert_eq!(figures.undecided, 0, "seed {seed}: a history was not checked to its end");
            figures.named()
        });
        assert_exercised(counters.filter(|(name, _)| *name != "undecided"));
    }

    /// Seeds that once failed. A restarted leader continued in its term, and served reads from before its last entries. A
    /// log whose node had not voted yet was treated as damaged.
    #[test]
    #[ignore = "long"]
    fn seeds_that_once_failed_pass() {
        for seed in [17, 66, 93, 103, 124, 139, 142] {
            assert_passes(plain(seed));
        }
    }

    /// A planted fault makes seeds fail, with a report about that fault.
    #[test]
    #[ignore = "long"]
    fn planted_mistakes_are_noticed() {
        let plants = [
            (Plant::ForgetsEntries, &["is damaged"][..]),
            (Plant::GoesBack, &["is no one story", "both lead in term", "are not in the state any more"]),
            (Plant::ForgetsVotes, &["both lead in term", "is damaged"]),
            (Plant::ReadsTheLeader, &["is no one story"]),
            (Plant::ReadsAnyNode, &["is no one story"]),
            (Plant::DeniesTheUnknown, &["is no one story"]),
            (Plant::SameIdentity, &["takes part after it has lost its disk"]),
            (Plant::AltersCommands, &["has another state than"]),
            (Plant::AnswersEarly, &["is no one story", "are not in the state any more"]),
        ];
        for (plant, says) in plants {
            assert_noticed(plant, 200, says, |seed| run(seed, Options { plant: Some(plant), ..Options::default() }));
        }
    }
}
