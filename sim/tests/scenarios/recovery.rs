//! Tests the recovery scenario: seeds are reproducible and pass, and faults planted in recovery are detected.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_sim::recovery::{Figures, Options, Plant, run};
use ringhold_sim::scenario::Report;

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    let bin = env!("CARGO_BIN_EXE_ringhold-sim");
    for seed in [3, 5, 11] {
        let (here, again) = (plain(seed), plain(seed));
        assert_eq!((here.hash, here.events), (again.hash, again.events));
        let output = Command::new(bin).args(["--scenario", "recovery", "--seed", &seed.to_string()]).output();
        let output = String::from_utf8(output.expect("the simulator starts").stdout).expect("it prints text");
        let wanted = format!("seed {seed}: trace {:016x}, {} events", here.hash, here.events);
        assert!(output.contains(&wanted), "wanted `{wanted}` in:\n{output}");
    }
    assert_ne!(plain(3).hash, plain(4).hash);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
    let mut sum: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..200 {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        report.figures.named().into_iter().for_each(|(name, figure)| *sum.entry(name).or_default() += figure);
    }
    for (name, figure) in sum {
        assert!(figure > 0, "no seed had any {name}");
    }
}

/// Seeds that once failed. A client that connected after a restart got an earlier client's answers, because their
/// sessions had the same number. A resent message was refused because the node was short of a resource, although it had
/// been answered (8478). After the wall clock was set forward, a restarted host replaced the node's own stamps with
/// earlier ones (1).
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn seeds_that_once_failed_pass() {
    for seed in [1, 139, 343, 698, 715, 8478] {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
    }
}

/// A planted fault makes seeds fail, with a report about that fault.
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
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
        let mut said = BTreeSet::new();
        let noticed = (0..200).any(|seed| {
            let report = run(seed, Options { plant: Some(plant), ..Options::default() });
            let noticed = report.violations.iter().any(|violation| violation.contains(says));
            said.extend(report.violations);
            noticed
        });
        assert!(noticed, "{plant:?} was not noticed, but {said:#?}");
    }
}
