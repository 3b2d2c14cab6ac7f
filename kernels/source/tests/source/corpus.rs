//! The actors of this repository.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{check, explain, programs};

/// Returns the files of a directory that have this extension, with their text.
pub fn files(directory: &str, extension: &str) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory)).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|own| own == extension));
    paths.sort();
    assert!(!paths.is_empty(), "{directory}");
    paths.into_iter().map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

fn assert_all_accepted(sources: impl Iterator<Item = (String, String)>, at_least: usize) {
    let verdicts: Vec<_> = sources
        .map(|(name, source)| check(&source).map_err(|why| format!("{name}: {}", explain(&source, &why))))
        .collect();
    let refused: Vec<&str> = verdicts.iter().filter_map(|verdict| verdict.as_ref().err()).map(String::as_str).collect();
    assert!(refused.is_empty() && verdicts.len() >= at_least, "of {} sources:\n{}", verdicts.len(), refused.concat());
}

#[test]
fn the_examples_and_the_shipped_actors_pass() {
    let all = ["node/examples", "node/core/src/shipped", "kernels/macros/tests/ui/pass"]
        .map(|directory| files(directory, "rs"));
    let actors = all.into_iter().flatten().filter(|(_, text)| text.contains("\n#[ringhold::actor"));
    assert_all_accepted(actors.map(|(path, text)| (path.display().to_string(), text)), 15);
}

#[test]
#[ignore = "slow"]
fn the_programs_that_test_the_macro_are_compiled() {
    for (path, text) in files("kernels/macros/tests/ui/pass", "rs") {
        assert_eq!(crate::check_and_compile(&text), check(&text), "{}", path.display());
    }
}

#[test]
fn the_actors_of_the_manual_pass_unless_they_have_conversion_functions() {
    let pages = files("docs", "md");
    let blocks = pages.iter().flat_map(|(path, page)| {
        let blocks =
            page.split("\n```rust").skip(1).filter_map(|block| block.split_once('\n')?.1.split("\n```").next());
        let shown = |block: &str| {
            block.lines().filter(|line| *line != "#" && !line.starts_with("# ")).collect::<Vec<_>>().join("\n")
        };
        blocks.map(move |block| (path.display().to_string(), shown(block)))
    });
    let whole = |code: &str| code.contains("#[ringhold::actor") && syn::parse_file(code).is_ok();
    assert_all_accepted(blocks.filter(|(_, code)| whole(code) && !code.contains("pub fn state(old")), 8);
}

#[test]
fn whatever_the_macro_refuses_is_refused() {
    for (path, text) in files("kernels/macros/tests/ui/fail", "rs") {
        assert!(check(&text).is_err(), "{}", path.display());
    }
}

#[test]
#[ignore = "slow"]
fn random_programs_pass() {
    let seeds = (1..=100).chain(programs::SMALL_FROM..programs::SMALL_FROM + 200);
    assert_all_accepted(
        seeds.map(|seed| (format!("seed {seed}"), programs::SINK.to_owned() + &programs::program(seed).source)),
        300,
    );
}
