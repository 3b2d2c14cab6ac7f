//! Which source files pass the check, and which do not. The slow tests compare the verdicts with rustc's.

// The code that `#[ringhold::actor]` generates names this crate.
extern crate ringhold_actor as ringhold;

mod corpus;
mod fuzz;
#[allow(dead_code)]
#[path = "../../../../storage/tests/fuzzer/mod.rs"]
mod fuzzer;
mod limits;
mod mutants;
#[allow(dead_code)]
#[path = "../../../../tests/src/differential/programs/mod.rs"]
mod programs;
#[path = "../../../../node/src/gpu_check/random.rs"]
mod random;
mod references;
mod rules;
mod rustc;
mod schemas;

use ringhold_source::{Declared, Refusal, check};

/// Like `check`, and also generates the machine code, which Cranelift verifies.
fn check_and_compile(source: &str) -> Result<Vec<Declared>, Refusal> {
    #[cfg(feature = "cranelift")]
    return ringhold_source::compile(source).map(|(declared, _)| declared);
    #[cfg(not(feature = "cranelift"))]
    check(source)
}

/// Formats the problems of a source for a failed assertion.
fn explain(source: &str, refusal: &Refusal) -> String {
    refusal.problems.iter().map(|problem| format!("{}\n{}", problem.message, problem.excerpt(source))).collect()
}

#[track_caller]
fn assert_accepted(source: &str) {
    if let Err(refusal) = check(source) {
        panic!("{}", explain(source, &refusal));
    }
}

/// Returns an actor with these items, and this code in its handler.
fn actor(items: &str, body: &str) -> String {
    format!(
        "#[ringhold::actor]
pub mod probe {{
    pub enum Kind {{ Number {{ n: u64 }}, Flag {{ on: bool }} }}
    pub struct State {{ pub n: u64, pub m: u64, pub kind: Kind, pub ring: Ring<u64, 4>, pub all: [u64; 4], pub some: Option<u64> }}
    pub enum Message {{ Go }}
    pub enum Reply {{ Is {{ n: u64 }} }}
    {items}
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {{
        {body}
    }}
}}
"
    )
}
