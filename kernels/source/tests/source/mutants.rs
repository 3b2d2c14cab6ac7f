//! Compares the check with rustc on random programs: it must accept none that rustc refuses, and few that it refuses may be valid.
//!
//! `RINGHOLD_PROGRAM_SEED` chooses other programs.

use crate::random::Random;
use crate::{check, explain, programs, references, rustc};

fn first_seed() -> u64 {
    std::env::var("RINGHOLD_PROGRAM_SEED").map_or(0, |seed| seed.parse().expect("RINGHOLD_PROGRAM_SEED is a number"))
}

/// Makes one small change to a program, of the kind that an editing user makes. `below(n)` returns a random number below `n`.
pub fn mutate(source: &str, below: &mut dyn FnMut(usize) -> usize) -> String {
    let mut lines: Vec<String> = source.lines().map(String::from).collect();
    let at = below(lines.len());
    let near = (at + below(9)).saturating_sub(4).min(lines.len() - 1);
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    let words = |line: &str| -> Vec<(usize, String)> {
        let words = line.split(|c| !is_in_word(c)).filter(|word| !word.is_empty());
        words.map(|word| (word.as_ptr() as usize - line.as_ptr() as usize, word.into())).collect()
    };
    let (own, others) = (words(&lines[at]), words(&lines[near]));
    match below(12) {
        0 => lines[at].clear(),
        1 => lines.insert(near, lines[at].clone()),
        2 => lines.swap(at, near),
        3 => lines[at] = lines[at].replacen("mut ", "", 1),
        4 => lines[at] = lines[at].replacen('&', "&mut ", 1),
        5 if let Some((declaration, _)) = lines[at].split_once(" = ") => lines[at] = format!("{declaration};"),
        6 => lines[at] = format!("{{ {} }}", lines[at]),
        7 if !own.is_empty() => lines[at].insert_str(own[below(own.len())].0, ["&", "&mut ", "*", "mut "][below(4)]),
        _ if !own.is_empty() && !others.is_empty() => {
            let (start, word) = &own[below(own.len())];
            lines[at].replace_range(*start..start + word.len(), &others[below(others.len())].1);
        }
        _ => {}
    }
    lines.join("\n")
}

/// Returns whether a program has items outside its actors. The check ignores those, and rustc does not.
fn has_other_items(source: &str) -> bool {
    let is_other = |item: &syn::Item| !matches!(item, syn::Item::Mod(module) if !module.attrs.is_empty());
    syn::parse_file(source).is_ok_and(|file| file.items.iter().any(is_other))
}

/// Requires that rustc accepts all these programs, which the check has accepted.
fn assert_valid(project: &str, accepted: &[&str]) {
    let errors = rustc::errors(project, accepted);
    let invalid: Vec<String> =
        accepted.iter().zip(errors).filter_map(|(source, error)| Some(format!("{source}\n{}", error?))).collect();
    assert!(
        invalid.is_empty(),
        "rustc refuses {} of {} programs that passed:\n{}",
        invalid.len(),
        accepted.len(),
        invalid.join("\n")
    );
}

#[test]
#[ignore = "slow"]
fn the_verdicts_on_random_borrows_are_those_of_rustc() {
    const PROGRAMS: u64 = 1_000;
    let first = first_seed().wrapping_mul(PROGRAMS);
    let all: Vec<_> = (0..PROGRAMS)
        .map(|number| references::program(first.wrapping_add(number)))
        .map(|source| (crate::check_and_compile(&source), source))
        .collect();
    let accepted: Vec<&str> =
        all.iter().filter(|(verdict, _)| verdict.is_ok()).map(|(_, source)| source.as_str()).collect();
    let refused: Vec<_> =
        all.iter().filter_map(|(verdict, source)| Some((verdict.as_ref().err()?, source.as_str()))).collect();
    assert_valid("valid_borrows", &accepted);
    let errors = rustc::errors("invalid_borrows", &refused.iter().map(|(_, source)| *source).collect::<Vec<_>>());
    let by_borrows = errors.iter().flatten().filter(|error| error.starts_with("error[E0")).count();
    let valid: Vec<String> = refused
        .iter()
        .zip(&errors)
        .filter(|(_, error)| error.is_none())
        .map(|((why, source), _)| explain(source, why))
        .collect();
    println!(
        "{} passed, {by_borrows} break a rule that the macro leaves to rustc, and {} valid ones were refused:\n{}",
        accepted.len(),
        valid.len(),
        valid.concat()
    );
    assert!(accepted.len() > 200 && by_borrows > 200, "the programs must be valid and invalid");
    assert!(valid.len() * 20 < accepted.len(), "too many valid programs are refused");
}

#[test]
#[ignore = "slow"]
fn rustc_accepts_the_mutants_that_pass() {
    let (mut random, mut accepted, mut refused) = (Random::new(first_seed()), Vec::new(), 0);
    while accepted.len() < 120 {
        let seed = random.bits() >> 16;
        let original = match accepted.len() % 10 {
            0 => programs::SINK.to_owned() + &programs::program(seed % programs::SMALL_FROM).source,
            1..=5 => programs::SINK.to_owned() + &programs::program(programs::SMALL_FROM + seed).source,
            _ => references::program(seed),
        };
        // Each mutant that passes is changed further, so that one compilation tests several changes.
        let mut mutant = original.clone();
        for _ in 0..12 {
            let changed = mutate(&mutant, &mut |bound| random.below(bound));
            if changed.trim() == mutant.trim() || has_other_items(&changed) {
                continue;
            }
            if check(&changed).is_ok() { mutant = changed } else { refused += 1 }
        }
        accepted.extend(Some(mutant).filter(|mutant| *mutant != original));
    }
    println!("{refused} mutants were refused");
    assert!(refused > accepted.len());
    assert_valid("mutants", &accepted.iter().map(String::as_str).collect::<Vec<_>>());
}
