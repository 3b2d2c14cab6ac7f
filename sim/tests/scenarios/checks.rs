//! The assertions that the tests of all scenarios share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::process::Command;

use ringhold_sim::driver::Report;

/// Addresses, hash seeds and process ids differ between processes; the trace must not.
pub fn assert_reproducible<F>(scenario: &str, seeds: &[u64], run: impl Fn(u64) -> Report<F>) {
    let mut hashes = BTreeSet::new();
    for &seed in seeds {
        let (here, again) = (run(seed), run(seed));
        assert_eq!((here.hash, here.events, here.simulated), (again.hash, again.events, again.simulated));
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringhold-sim"));
        let output = command.args(["--scenario", scenario, "--seed", &seed.to_string()]).output();
        let output = String::from_utf8(output.expect("the simulator starts").stdout).expect("it prints text");
        let wanted = format!("seed {seed}: trace {:016x}, {} events", here.hash, here.events);
        assert!(output.contains(&wanted), "wanted `{wanted}` in:\n{output}");
        assert!(hashes.insert(here.hash), "seed {seed} has the trace of another seed");
    }
}

/// Asserts that the run has no violation, and returns its counters.
pub fn assert_passes<F>(report: Report<F>) -> F {
    assert!(report.violations.is_empty(), "seed {}: {:#?}", report.seed, report.violations);
    report.figures
}

/// Asserts that each counter is above zero in some run.
pub fn assert_exercised(counters: impl Iterator<Item = (&'static str, u64)>) {
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    counters.for_each(|(name, count)| *sums.entry(name).or_default() += count);
    for (name, sum) in sums {
        assert!(sum > 0, "no seed had any {name}");
    }
}

/// Asserts that one of the first `seeds` seeds reports the planted fault with one of the expected texts.
pub fn assert_noticed<F>(plant: impl Debug, seeds: u64, expected: &[&str], run: impl Fn(u64) -> Report<F>) {
    let mut reported = BTreeSet::new();
    let noticed = (0..seeds).find(|seed| {
        let violations = run(*seed).violations;
        let noticed = violations.iter().any(|violation| expected.iter().any(|text| violation.contains(text)));
        reported.extend(violations);
        noticed
    });
    println!("{plant:?} was noticed by seed {noticed:?}");
    assert!(noticed.is_some(), "{plant:?} was not noticed, but {reported:#?}");
}
