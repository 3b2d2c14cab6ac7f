//! The machine code for a source file behaves like the macro's, and comes with the same schemas and the same C++.

use ringhold_tests::differential::{Plan, Subject, Tally, machine, programs as generator};

use super::{
    checks, corners, effects, exact, formulas, items, keyed, overflows, programs, report, shipped, times, wide,
};

fn load(source: &str) -> ringhold::Registry {
    machine::load(&(source.replace("super::super::programs::sink", "super::sink") + generator::SINK))
}

fn compare(source: &str, subjects: &[Subject], sequences: u32) -> Tally {
    let (loaded, mut tally) = (load(source), Tally::default());
    for subject in subjects {
        let plan = Plan { sequences, messages_max: 12, seed: 1 };
        tally.add(machine::compare(subject, &loaded, plan).unwrap_or_else(|mismatch| panic!("{mismatch}")));
    }
    tally
}

#[test]
fn the_shipped_actors_are_the_same() {
    let subjects = shipped();
    let tally = compare(include_str!("../../../node/core/src/shipped/mod.rs"), &subjects[..3], 100);
    assert!(tally.replies > 500, "{tally:?}");
    let tally = compare(include_str!("../../../node/core/src/shipped/flights.rs"), &subjects[3..], 300);
    assert!(tally.sends > 500, "{tally:?}");
}

#[test]
fn askers_timers_logs_and_calls_are_the_same() {
    let subjects = [Subject::of::<effects::desk::Actor>(), Subject::of::<effects::clerk::Actor>()];
    let tally = compare(include_str!("effects.rs"), &subjects, 2_000);
    assert!(tally.faults > 300 && tally.sends > 5_000 && tally.replies > 1_000 && tally.stops > 100, "{tally:?}");
}

#[test]
fn events_are_the_same() {
    let tally = compare(include_str!("events.rs"), &super::emitters(), 1_000);
    assert!(tally.faults > 300 && tally.events > 3_000, "{tally:?}");
}

#[test]
fn mathematical_functions_are_the_same() {
    let tally = compare(include_str!("formulas.rs"), &[Subject::of::<formulas::formulas::Actor>()], 4_000);
    assert!(tally.faults == 0 && tally.replies > 5_000, "{tally:?}");
}

#[test]
fn decimals_dates_and_sets_are_the_same() {
    let tally = compare(include_str!("exact.rs"), &[Subject::of::<exact::exact::Actor>()], 4_000);
    assert!(tally.faults > 1_000 && tally.replies > 5_000, "{tally:?}");
}

#[test]
fn assertions_and_overflows_are_the_same() {
    let tally = compare(include_str!("checks.rs"), &[Subject::of::<checks::checks::Actor>()], 1_000);
    assert!(tally.faults > 500 && tally.replies > 500, "{tally:?}");
}

#[test]
fn operators_overflow_alike() {
    let source = include_str!("overflows.rs");
    let tally = compare(source, &[Subject::of::<overflows::overflows::Actor>()], 20_000);
    assert!(tally.faults > 10_000 && tally.replies > 10_000, "{tally:?}");
}

#[test]
fn text_keys_and_times_are_the_same() {
    let tally = compare(include_str!("keyed.rs"), &[Subject::of::<keyed::keyed::Actor>()], 1_000);
    assert!(tally.faults > 100 && tally.sends > 500 && tally.stops > 50, "{tally:?}");
    let tally = compare(include_str!("times.rs"), &[Subject::of::<times::times::Actor>()], 1_000);
    assert!(tally.faults > 100 && tally.replies > 500, "{tally:?}");
}

#[test]
#[ignore = "slow"]
fn what_is_easily_got_wrong_is_the_same() {
    let tally = compare(include_str!("corners.rs"), &[Subject::of::<corners::corners::Actor>()], 10_000);
    assert!(tally.faults > 1_000 && tally.sends > 1_000 && tally.replies > 1_000 && tally.stops > 100, "{tally:?}");
    let tally = compare(include_str!("items.rs"), &[Subject::of::<items::items::Actor>()], 2_000);
    assert!(tally.faults > 300 && tally.replies > 1_000, "{tally:?}");
}

#[test]
#[ignore = "slow"]
fn large_states_and_wide_actors_are_the_same() {
    let tally = compare(include_str!("undone.rs"), &super::undone(), 1_000);
    assert!(tally.faults > 2_000 && tally.messages - tally.faults > 1_000, "{tally:?}");
    let subjects = [Subject::of::<wide::wide::Actor>(), Subject::of::<wide::sums::Actor>()];
    let tally = compare(include_str!("wide.rs"), &subjects, 1_000);
    assert!(tally.faults > 100 && tally.replies > 1_000, "{tally:?}");
}

#[test]
#[ignore = "slow"]
fn random_programs_are_the_same() {
    let (subjects, mut tally, mut reports) = (programs::subjects(), Tally::default(), Vec::new());
    for (subject, program) in subjects.iter().zip(programs::SOURCES) {
        match machine::compare(subject, &load(program.1), Plan { sequences: 100, messages_max: 8, seed: 1 }) {
            Ok(more) => tally.add(more),
            Err(mismatch) => reports.push(report(&mismatch, *program)),
        }
    }
    println!("{} programs, {tally:?}", subjects.len());
    assert!(reports.is_empty(), "{} of {} programs differ; the first:\n{}", reports.len(), subjects.len(), reports[0]);
}
