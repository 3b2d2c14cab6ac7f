//! No text makes the check or the code generator panic or hang, and every problem has a place in the text.

use crate::{check_and_compile, corpus, fuzzer, mutants, references};

#[test]
#[ignore = "slow"]
fn mutated_sources_pass_or_are_refused_with_a_location() {
    let directories = ["kernels/macros/tests/ui/pass", "kernels/macros/tests/ui/fail", "node/examples"];
    let [valid, invalid, examples] = directories.map(|directory| corpus::files(directory, "rs"));
    fuzzer::run(2_000, |mutator| {
        let mut source = match mutator.below(8) {
            0..=2 => valid[mutator.below(valid.len())].1.clone(),
            3..=5 => invalid[mutator.below(invalid.len())].1.clone(),
            6 if mutator.below(4) == 0 => examples[mutator.below(examples.len())].1.clone(),
            _ => references::program(mutator.below(1 << 30) as u64),
        };
        if mutator.below(5) == 0 {
            let mut bytes = source.into_bytes();
            mutator.bytes(&mut bytes);
            source = String::from_utf8_lossy(&bytes).into_owned();
        } else {
            (0..=mutator.below(4)).for_each(|_| source = mutants::mutate(&source, &mut |bound| mutator.below(bound)));
        }
        let Err(refusal) = check_and_compile(&source) else { return true };
        for problem in &refusal.problems {
            assert!((1..=source.split('\n').count()).contains(&problem.line), "{problem:?}");
            assert!(problem.excerpt(&source).contains('^'));
        }
        false
    });
}
