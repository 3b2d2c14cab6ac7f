//! The code that `#[ringhold::actor]` accepts, and its errors for everything else.
//!
//! `TRYBUILD=overwrite .ci/cargo test --workspace --test ui -- --ignored` regenerates the expected errors.

#[test]
#[ignore = "slow"]
fn what_is_outside_the_subset_is_refused_at_its_token() {
    let cases = trybuild::TestCases::new();
    cases.compile_fail("tests/ui/fail/*.rs");
    cases.compile_fail("tests/ui/source_only/*.rs");
}

#[test]
#[ignore = "slow"]
fn what_is_inside_the_subset_compiles() {
    trybuild::TestCases::new().pass("tests/ui/pass/*.rs");
}
