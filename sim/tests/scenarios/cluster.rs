//! Tests the control plane scenario: seeds are reproducible and pass, and planted faults are detected.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use ringhold_cluster::control::failpoint::Failpoint;
use ringhold_sim::cluster::plan::Situation;
use ringhold_sim::cluster::{Figures, Options, Plant, run};
use ringhold_sim::scenario::Report;

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    let bin = env!("CARGO_BIN_EXE_ringhold-sim");
    for seed in [2, 4, 11] {
        let (here, again) = (plain(seed), plain(seed));
        assert_eq!((here.hash, here.events), (again.hash, again.events));
        let output = Command::new(bin).args(["--scenario", "cluster", "--seed", &seed.to_string()]).output();
        let output = String::from_utf8(output.expect("the simulator starts").stdout).expect("it prints text");
        let wanted = format!("seed {seed}: trace {:016x}, {} events", here.hash, here.events);
        assert!(output.contains(&wanted), "wanted `{wanted}` in:\n{output}");
    }
    assert_ne!(plain(2).hash, plain(4).hash);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
    let mut sum: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..20 {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        report.figures.named().into_iter().for_each(|(name, figure)| *sum.entry(name).or_default() += figure);
    }
    assert_eq!(sum.remove("undecided"), Some(0), "every story was told to its end");
    for (name, figure) in sum {
        assert!(figure > 0, "no seed had any {name}");
    }
}

/// Seeds that once failed. A restarted leader continued in its term, and served reads from before its last entries. A
/// log whose node had not voted yet was treated as damaged.
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn seeds_that_once_failed_pass() {
    for seed in [17, 66, 93, 103, 124, 139, 142] {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
    }
}

/// A planted fault makes seeds fail, with a report about that fault.
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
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
        assert_noticed(plant, says);
    }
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

/// Asserts that the planted fault makes some seed fail, with the expected report.
fn assert_noticed(plant: Plant, says: &[&str]) {
    let mut said = BTreeSet::new();
    let noticed = (0..200).find(|seed| {
        let report = run(*seed, Options { plant: Some(plant), ..Options::default() });
        let noticed = report.violations.iter().any(|violation| says.iter().any(|says| violation.contains(says)));
        said.extend(report.violations);
        noticed
    });
    println!("{plant:?} was noticed by seed {noticed:?}");
    assert!(noticed.is_some(), "{plant:?} was not noticed, but {said:#?}");
}
