//! An actor behaves the same natively, as C++ and from a source file: state, replies, sends, events and faults are identical to the
//! byte.
//!
//! To run more programs, or to repeat one:
//! `RINGHOLD_PROGRAMS=1000 RINGHOLD_PROGRAM_SEED=7 cargo test --workspace --test differential random_programs -- --include-ignored`.
//! `docs/internals/compiler.md` shows an example of a mismatch.

#[allow(clippy::all, unused)]
mod bulky;
#[allow(clippy::all, unused)]
mod checks;
#[allow(clippy::all, unused)]
mod corners;
#[allow(clippy::all, unused)]
mod effects;
#[allow(clippy::all, unused)]
mod events;
#[allow(clippy::all, unused)]
mod exact;
#[allow(clippy::all, unused)]
mod formulas;
mod from_source;
#[allow(clippy::all, unused)]
mod items;
#[allow(clippy::all, unused)]
mod keyed;
mod mathematics;
#[allow(clippy::all, unused)]
mod overflows;
#[allow(clippy::all, unused)]
mod times;
#[allow(clippy::all, unused)]
mod undone;
#[allow(clippy::all, unused)]
mod wide;

use ringhold_actor::plain::Plain;
use ringhold_actor::trial::{Delivery, skipped};
use ringhold_tests::differential::device::Kernel;
use ringhold_tests::differential::host::translation_unit;
use ringhold_tests::differential::nvrtc::{self, Nvrtc};
use ringhold_tests::differential::{Library, Mismatch, Plan, Subject, Tally, compare, programs as generator};

/// The programs that the build script wrote.
#[allow(warnings, clippy::all)]
mod programs {
    use ringhold_tests::differential::Subject;
    include!(concat!(env!("OUT_DIR"), "/programs.rs"));
}

/// Programs in one C++ translation unit, or in one ring kernel.
const UNIT: usize = 100;

/// Returns all actors of the shipped binary.
fn shipped() -> Vec<Subject> {
    use ringhold::shipped::flights::{aircraft, airport, carrier};
    use ringhold::shipped::{account, counter, rod};
    let subjects = vec![
        Subject::of::<account::Actor>(),
        Subject::of::<counter::Actor>(),
        Subject::of::<rod::Actor>(),
        Subject::of::<aircraft::Actor>(),
        Subject::of::<airport::Actor>(),
        Subject::of::<carrier::Actor>(),
    ];
    let mut registry = ringhold::Registry::new();
    ringhold::shipped::register(&mut registry).expect("the shipped types have names of their own");
    let registered: Vec<_> = registry.types().iter().map(|actor| actor.module).collect();
    let listed: Vec<_> = subjects.iter().map(|subject| subject.source.module).collect();
    assert_eq!(registered, listed, "every shipped actor is listed above");
    subjects
}

/// Compiles the subjects as C++ with this optimisation, and compares each with its handler in Rust.
fn in_cpp(
    subjects: &[Subject],
    foreign: &[&Subject],
    optimise: &str,
    sequences: u32,
    messages_max: usize,
) -> Vec<Tally> {
    let subjects: Vec<&Subject> = subjects.iter().collect();
    let mut library = Library::compile(&subjects, foreign, optimise).unwrap_or_else(|error| panic!("{error}"));
    let plan = Plan { sequences, messages_max, seed: 1 };
    let tallies = subjects.iter().enumerate().map(|(index, subject)| compare(subject, &mut library, index, plan));
    tallies.map(|tally| tally.unwrap_or_else(|mismatch| panic!("{mismatch}"))).collect()
}

#[test]
#[ignore = "slow"]
fn every_shipped_actor_is_the_same_in_cpp() {
    println!("{:?}", in_cpp(&shipped(), &[], "-O2", 10_000, 12));
}

#[test]
#[ignore = "slow"]
fn what_is_easily_got_wrong_is_the_same_in_cpp() {
    let sink = Subject::of::<programs::sink::Actor>();
    for optimise in ["-O0", "-O2"] {
        let tally = in_cpp(&[Subject::of::<corners::corners::Actor>()], &[&sink], optimise, 10_000, 12)[0];
        assert!(tally.faults > 1000 && tally.sends > 1000 && tally.replies > 1000 && tally.stops > 100, "{tally:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_loops_of_wide_actors_are_the_same_in_cpp() {
    for optimise in ["-O0", "-O2"] {
        let tally = in_cpp(&[Subject::of::<wide::wide::Actor>()], &[], optimise, 10_000, 12)[0];
        assert!(tally.faults > 1000 && tally.sends > 1000 && tally.replies > 1000, "{tally:?}");
    }
}

fn undone() -> [Subject; 2] {
    [Subject::of::<undone::ledger::Actor>(), Subject::of::<undone::field::Actor>()]
}

#[test]
#[ignore = "slow"]
fn a_fault_undoes_every_way_to_write_a_large_state() {
    for tally in in_cpp(&undone(), &[], "-O2", 1_500, 8) {
        assert!(tally.faults > 2_000 && tally.messages - tally.faults > 1_000, "{tally:?}");
    }
}

#[test]
fn rings_maps_and_references_in_options_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<items::items::Actor>()], &[], "-O2", 2_000, 8)[0];
    assert!(tally.faults > 300 && tally.replies > 1_000, "{tally:?}");
}

#[test]
fn timestamps_and_durations_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<times::times::Actor>()], &[], "-O2", 2_000, 8)[0];
    assert!(tally.faults > 300 && tally.replies > 1_000, "{tally:?}");
}

#[test]
fn decimals_dates_and_sets_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<exact::exact::Actor>()], &[], "-O2", 4_000, 8)[0];
    assert!(tally.faults > 1_000 && tally.replies > 5_000, "{tally:?}");
}

#[test]
fn assertions_and_overflows_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<checks::checks::Actor>()], &[], "-O2", 1_000, 8)[0];
    assert!(tally.faults > 300 && tally.replies > 300, "{tally:?}");
}

#[test]
fn operators_overflow_alike_in_cpp() {
    let subject = Subject::of::<overflows::overflows::Actor>();
    let mut library = Library::compile(&[&subject], &[], "-O2").unwrap_or_else(|error| panic!("{error}"));
    let id = overflows::overflows::id(1u64);
    let delivery = Delivery::ask(id, id, ringhold_actor::hlc::Hlc(1));
    for message in overflows::computations() {
        let (mut states, bytes) = ([(); 2].map(|()| vec![0; (subject.schema)().state.size()]), message.to_bytes());
        let native = (subject.run)(&mut states[0], &bytes, delivery);
        assert_eq!(native, library.run(0, &mut states[1], &bytes, delivery), "{message:?}");
    }
    let plan = Plan { sequences: 2_000, messages_max: 8, seed: 1 };
    let tally = compare(&subject, &mut library, 0, plan).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    assert!(tally.faults > 1_000 && tally.replies > 1_000, "{tally:?}");
}

#[test]
fn assertions_and_strict_arithmetic_fault_where_rust_panics() {
    use checks::checks::{chosen, mixed};
    let outcome = |work: &dyn Fn() -> i64| std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).ok();
    for (which, expected) in [(4, Some(10)), (5, Some(20)), (7, None), (101, None), (250, None)] {
        assert_eq!(outcome(&|| chosen(which)), expected, "{which}");
    }
    for (a, b) in [(127i8, 0i8), (127, 1), (-128, -1), (-128, 1), (-1, -128), (64, 2), (-64, 2)] {
        assert_eq!(outcome(&|| mixed(a, b, 0, 1).into()), a.checked_add(b).map(i64::from), "{a} + {b}");
        assert_eq!(outcome(&|| mixed(a, 0, b, 1).into()), a.checked_sub(b).map(i64::from), "{a} - {b}");
        assert_eq!(outcome(&|| mixed(a, 0, 0, b).into()), a.checked_mul(b).map(i64::from), "{a} * {b}");
    }
}

#[test]
fn text_keys_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<keyed::keyed::Actor>()], &[], "-O2", 2_000, 8)[0];
    assert!(tally.faults > 300 && tally.sends > 1_000 && tally.stops > 100, "{tally:?}");
}

fn emitters() -> [Subject; 3] {
    [Subject::of::<events::plane::Actor>(), Subject::of::<events::order::Actor>(), Subject::of::<events::grid::Actor>()]
}

#[test]
fn events_are_the_same_in_cpp() {
    for tally in in_cpp(&emitters(), &[], "-O2", 1_000, 8) {
        assert!(tally.faults > 100 && tally.events > 1_000, "{tally:?}");
    }
}

#[test]
fn mathematical_functions_are_the_same_in_cpp() {
    let tally = in_cpp(&[Subject::of::<formulas::formulas::Actor>()], &[], "-O2", 4_000, 12)[0];
    assert!(tally.faults == 0 && tally.replies > 10_000, "{tally:?}");
}

/// `docs/internals/compiler.md` states the bound.
#[test]
fn a_sum_of_floats_differs_by_its_order_and_no_more() {
    use ringhold_actor::actor::Actor as _;
    use ringhold_actor::id::{ActorId, Key};
    use ringhold_tests::differential::random::Random;
    use wide::sums::{Actor, Message, Reply, State};

    let subject = Subject::of::<Actor>();
    let mut library = Library::compile(&[&subject], &[], "-O2").unwrap_or_else(|error| panic!("{error}"));
    let (id, mut differ) = (ActorId::new(Actor::TYPE, Key(1)), 0);
    for seed in 0..1_000 {
        let mut random = Random::new(seed);
        let mut term = |scale: f64| (random.bits() as i64 as f64 / 9.0e18) * scale;
        let state = State {
            singles: std::array::from_fn(|i| term(10f64.powi(i as i32 % 12)) as f32),
            doubles: std::array::from_fn(|i| term(10f64.powi(i as i32 % 30))),
        };
        let (single, double) = (term(1e6) as f32, term(1e6));
        let message = Message::Sum { single, double }.to_bytes();
        let mut states = [state.to_bytes(), state.to_bytes()];
        let delivery = Delivery::ask(id, id, ringhold_actor::hlc::Hlc(seed));
        let native = (subject.run)(&mut states[0], &message, delivery).reply;
        let cpp = library.run(0, &mut states[1], &message, delivery).reply;
        let [native, cpp] = [native, cpp].map(|reply| Reply::from_bytes(&reply.expect("it replies")).expect("a reply"));
        let (Reply::Sum { single: a, double: b }, Reply::Sum { single: c, double: d }) = (native, cpp);
        let singles = state.singles.iter().fold(f64::from(single.abs()), |sum, x| sum + f64::from(x.abs()));
        let doubles = state.doubles.iter().fold(double.abs(), |sum, x| sum + x.abs());
        let bound = [1000.0 * f64::from(f32::EPSILON) * singles, 1000.0 * f64::EPSILON * doubles];
        let error = [f64::from(a) - f64::from(c), b - d].map(f64::abs);
        assert!(error[0] <= bound[0] && error[1] <= bound[1], "seed {seed}: {error:?}, at most {bound:?}");
        differ += u32::from(error[0] > 0.0) + u32::from(error[1] > 0.0);
    }
    assert!(differ > 1_000, "the orders are not as different as they should be: {differ} of 2000");
}

/// The number of programs whose GPU code is run.
const PTX_PROGRAMS: usize = 20;

#[test]
#[ignore = "needs NVRTC"]
fn the_code_for_a_gpu_does_the_same() {
    let Some(nvrtc) = Nvrtc::find() else { return skipped(format!("no NVRTC ({})", nvrtc::HOW_TO_GET_IT)) };
    let sink = Subject::of::<programs::sink::Actor>();
    let own = [Subject::of::<corners::corners::Actor>(), Subject::of::<wide::wide::Actor>()];
    let own: Vec<Subject> = own
        .into_iter()
        .chain(undone())
        .chain(emitters())
        .chain([Subject::of::<items::items::Actor>(), Subject::of::<times::times::Actor>()])
        .chain([Subject::of::<keyed::keyed::Actor>(), Subject::of::<checks::checks::Actor>()])
        .chain([Subject::of::<bulky::bulky::Actor>()])
        .collect();
    let overflows = Subject::of::<overflows::overflows::Actor>();
    let (shipped, random) = (shipped(), programs::subjects());
    let formulas = Subject::of::<formulas::formulas::Actor>();
    let exact = Subject::of::<exact::exact::Actor>();
    let units: [(Vec<&Subject>, &[&Subject], u32); 6] = [
        (shipped.iter().collect(), &[], 20),
        (own.iter().collect(), &[&sink], 20),
        (vec![&formulas], &[], 400),
        (vec![&exact], &[], 200),
        (vec![&overflows], &[], 200),
        (random.iter().take(PTX_PROGRAMS).collect(), &[&sink], 20),
    ];
    for (subjects, foreign, sequences) in units {
        let kernel = Kernel::compile_ptx(&subjects, foreign, &nvrtc).unwrap_or_else(|error| panic!("{error}"));
        for subject in subjects {
            let plan = Plan { sequences, messages_max: 10, seed: 1 };
            let tally = kernel.compare(subject, plan).unwrap_or_else(|mismatch| panic!("{mismatch}"));
            println!("{}: {tally:?}", subject.source.module);
        }
    }
}

/// Checks all random programs. `compare_unit` compiles some of them together with the sink, and compares each.
fn check_random_programs(compare_unit: impl Fn(&[&Subject], &Subject, Plan) -> Vec<Result<Tally, Box<Mismatch>>>) {
    let sink = Subject::of::<programs::sink::Actor>();
    let subjects = programs::subjects();
    let subjects: Vec<&Subject> = subjects.iter().collect();
    let plan = Plan { sequences: 100, messages_max: 8, seed: 1 };
    let mut tally = Tally::default();
    let mut reports = Vec::new();
    for (index, result) in subjects.chunks(UNIT).flat_map(|unit| compare_unit(unit, &sink, plan)).enumerate() {
        match result {
            Ok(more) => tally.add(more),
            Err(mismatch) => reports.push(report(&mismatch, programs::SOURCES[index])),
        }
    }
    println!("{} programs, {tally:?}", subjects.len());
    assert!(reports.is_empty(), "{} of {} programs differ; the first:\n{}", reports.len(), subjects.len(), reports[0]);
}

#[test]
#[ignore = "slow"]
fn random_programs_are_the_same_in_cpp() {
    check_random_programs(|unit, sink, plan| {
        let mut library = Library::compile(unit, &[sink], "-O1").unwrap_or_else(|error| panic!("{error}"));
        unit.iter().enumerate().map(|(index, subject)| compare(subject, &mut library, index, plan)).collect()
    });
}

#[test]
#[ignore = "slow"]
fn every_actor_written_by_hand_is_the_same_in_a_ring_kernel() {
    let sink = Subject::of::<programs::sink::Actor>();
    let mut subjects = shipped();
    subjects.push(Subject::of::<corners::corners::Actor>());
    subjects.push(Subject::of::<wide::wide::Actor>());
    subjects.extend(undone());
    subjects.extend(emitters());
    subjects.push(Subject::of::<items::items::Actor>());
    subjects.push(Subject::of::<keyed::keyed::Actor>());
    let subjects: Vec<&Subject> = subjects.iter().collect();
    let kernel = Kernel::compile(&subjects, &[&sink]).unwrap_or_else(|error| panic!("{error}"));
    for subject in subjects {
        let plan = Plan { sequences: 500, messages_max: 12, seed: 1 };
        let tally = kernel.compare(subject, plan).unwrap_or_else(|mismatch| panic!("{mismatch}"));
        println!("{}: {tally:?}", subject.source.module);
    }
}

#[test]
#[ignore = "slow"]
fn random_programs_are_the_same_in_a_ring_kernel() {
    check_random_programs(|unit, sink, plan| {
        let kernel = Kernel::compile(unit, &[sink]).unwrap_or_else(|error| panic!("{error}"));
        unit.iter().map(|subject| kernel.compare(subject, plan)).collect()
    });
}

/// Formats the information needed to reproduce a mismatch.
fn report(mismatch: &Mismatch, (seed, source): (u64, &str)) -> String {
    let source: String = source.lines().enumerate().map(|(at, line)| format!("{:4} {line}\n", at + 1)).collect();
    format!(
        "{mismatch}\n  program of seed {seed}:\n{source}  again with: RINGHOLD_PROGRAMS=1 RINGHOLD_PROGRAM_SEED={seed} \
         cargo test --workspace --test differential random_programs -- --include-ignored"
    )
}

#[test]
fn the_first_200_programs_use_every_operator_at_every_width() {
    let features: Vec<_> = (1..=200).flat_map(|seed| generator::program(seed).features).collect();
    let has = |feature: &String| features.contains(feature);
    let missing: Vec<_> = generator::all_features().into_iter().filter(|feature| !has(feature)).collect();
    assert!(missing.is_empty(), "no program has {missing:?}");
}

/// Architectures that Ringhold runs on. A given NVRTC knows only some of them.
const ARCHITECTURES: [u32; 7] = [70, 75, 80, 86, 89, 90, 100];
/// How many of the random programs NVRTC compiles. Each takes a few tenths of a second.
const NVRTC_PROGRAMS: usize = 20;

#[test]
#[ignore = "needs NVRTC"]
fn nvrtc_compiles_every_actor() {
    let Some(nvrtc) = Nvrtc::find() else {
        return skipped(format!("no NVRTC ({})", nvrtc::HOW_TO_GET_IT));
    };
    let known = nvrtc.architectures();
    let sink = Subject::of::<programs::sink::Actor>();
    let mut shipped = shipped();
    shipped.push(Subject::of::<corners::corners::Actor>());
    shipped.push(Subject::of::<wide::wide::Actor>());
    shipped.push(Subject::of::<wide::sums::Actor>());
    let shipped: Vec<&Subject> = shipped.iter().collect();
    for architecture in ARCHITECTURES.into_iter().filter(|architecture| known.contains(architecture)) {
        let source = translation_unit(&shipped, &[&sink]);
        nvrtc.compile(&source, architecture).unwrap_or_else(|said| panic!("sm_{architecture}: {said}"));
        println!("shipped actors for sm_{architecture}");
    }
    for (subject, (seed, _)) in programs::subjects().iter().zip(programs::SOURCES).take(NVRTC_PROGRAMS) {
        let source = translation_unit(&[subject], &[&sink]);
        nvrtc.compile(&source, 90).unwrap_or_else(|said| panic!("program of seed {seed}: {said}"));
    }
}
