//! Writes the random programs that `tests/differential` and the GPU suite compile: one file per program, and one list
//! for each of the two.
//!
//! `RINGHOLD_PROGRAMS` sets the number of programs for the tests, and `RINGHOLD_SUITE_PROGRAMS` the number for the
//! suite. `RINGHOLD_PROGRAM_SEED` is the seed of the first program; the following programs have consecutive seeds.

use std::fmt::Write;
use std::ops::Range;
use std::path::Path;

use programs::Program;

// The tests use more of this module than the build script does.
#[allow(dead_code)]
#[path = "src/differential/programs/mod.rs"]
mod programs;
#[path = "../node/src/gpu_check/random.rs"]
mod random;

/// `.ci/run all_random_programs` compares 200.
const PROGRAMS: u64 = 20;
/// A release build of the suite is meant for a GPU. Any other build only shows that the suite runs.
const SUITE_PROGRAMS_RELEASE: u64 = 200;
const SUITE_PROGRAMS: u64 = 8;
const FIRST_SEED: u64 = 1;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=src/differential/programs");
    println!("cargo::rerun-if-changed=../node/src/gpu_check/random.rs");
    let out = std::env::var("OUT_DIR").expect("cargo gives a build script a folder");
    let out = Path::new(&out);
    let first = number("RINGHOLD_PROGRAM_SEED", FIRST_SEED);
    let release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let of_tests = number("RINGHOLD_PROGRAMS", PROGRAMS);
    let of_suite = number("RINGHOLD_SUITE_PROGRAMS", if release { SUITE_PROGRAMS_RELEASE } else { SUITE_PROGRAMS });

    write(&out.join("sink.rs"), programs::SINK);
    let all: Vec<Program> = (first..first + of_tests.max(of_suite)).map(programs::program).collect();
    for program in &all {
        write(&out.join(format!("{}.rs", program.module)), &program.source);
    }
    list(out, "programs.rs", &all[..of_tests as usize], first..first + of_tests, "Subject::of");
    list(out, "suite_programs.rs", &all[..of_suite as usize], first..first + of_suite, "Specimen::of");
}

/// Writes a file that includes the programs' modules and calls the generic function named `what` for each actor.
fn list(out: &Path, file: &str, programs: &[Program], seeds: Range<u64>, what: &str) {
    let mut list = String::from("include!(concat!(env!(\"OUT_DIR\"), \"/sink.rs\"));\n");
    let mut subjects = String::new();
    let mut sources = String::new();
    for (seed, program) in seeds.zip(programs) {
        let file = format!("{}.rs", program.module);
        let _ = writeln!(list, "include!(concat!(env!(\"OUT_DIR\"), \"/{file}\"));");
        let _ = writeln!(subjects, "    {what}::<{}::Actor>(),", program.module);
        let _ = writeln!(sources, "    ({seed}, include_str!(concat!(env!(\"OUT_DIR\"), \"/{file}\"))),");
    }
    let made = what.trim_end_matches("::of");
    let _ = writeln!(list, "pub fn subjects() -> Vec<{made}> {{ vec![\n{subjects}] }}");
    let _ = writeln!(list, "pub const SOURCES: &[(u64, &str)] = &[\n{sources}];");
    write(&out.join(file), &list);
}

fn number(variable: &str, default: u64) -> u64 {
    println!("cargo::rerun-if-env-changed={variable}");
    match std::env::var(variable) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{variable}={text}: write a number")),
        Err(_) => default,
    }
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
}
