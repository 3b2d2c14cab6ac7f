//! Tests the single-node scenario: seeds are reproducible and pass, and planted faults are detected.

use std::process::Command;

use ringhold_sim::observed::PlantedFault;
use ringhold_sim::scenario::{Figures, Options, Plant, Report, run};

fn plain(seed: u64) -> Report {
    run(seed, Options::default())
}

#[test]
fn the_same_seed_gives_the_same_trace_and_another_seed_another() {
    let (first, second, other) = (plain(3), plain(3), plain(4));
    assert_eq!((first.hash, first.events), (second.hash, second.events));
    assert_eq!(first.simulated, second.simulated);
    assert_ne!(first.hash, other.hash);
}

/// Addresses, hash seeds and process ids differ between processes; the trace must not.
#[test]
fn the_same_seed_gives_the_same_trace_in_another_process() {
    for seed in [5, 11] {
        let output = Command::new(env!("CARGO_BIN_EXE_ringhold-sim")).args(["--seed", &seed.to_string()]).output();
        let output = String::from_utf8(output.expect("the simulator starts").stdout).expect("it prints text");
        let here = plain(seed);
        let wanted = format!("seed {seed}: trace {:016x}, {} events", here.hash, here.events);
        assert!(output.contains(&wanted), "wanted `{wanted}` in:\n{output}");
    }
}

/// Seeds that once failed. 1795468941: a partitioned client delayed a drain, because its last acknowledgement came so
/// late that QUIC estimated a slow path and waited half a minute.
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn seeds_that_once_failed_pass() {
    const FAILED: &[u64] = &[1795468941];
    for &seed in FAILED {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
    }
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
    let mut sum = Figures::default();
    for seed in 0..40 {
        let report = plain(seed);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
        sum.add(&report.figures);
    }
    for (name, figure) in sum.named() {
        assert!(figure > 0, "no seed had any {name}");
    }
}

/// A planted fault makes seeds fail, with a report about that fault.
#[test]
#[ignore = "takes minutes: cargo test --workspace --test scenarios -- --ignored"]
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
        let noticed = (0..40).any(|seed| {
            let report = run(seed, Options { plant: Some(plant), ..Options::default() });
            report.violations.iter().any(|violation| violation.contains(says))
        });
        assert!(noticed, "{plant:?} was not noticed");
    }
}
