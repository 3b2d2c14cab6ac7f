//! Input past a limit is refused, and input at the limit is checked.

use ringhold_source::SOURCE_BYTES_MAX;

use crate::{actor, assert_accepted, check, explain};

#[track_caller]
fn assert_refused(source: &str, exceeds_limit: bool, message: &str) {
    let refusal = check(source).unwrap_err();
    assert!(
        refusal.exceeds_limit == exceeds_limit && refusal.problems[0].message.contains(message),
        "{}",
        explain(source, &refusal)
    );
}

#[test]
fn a_file_has_a_largest_size() {
    let small = actor("", "");
    let largest = small.clone() + &" ".repeat(SOURCE_BYTES_MAX - small.len());
    assert_accepted(&largest);
    assert_refused(&(largest + " "), true, "larger than 256 KiB");
}

#[test]
fn brackets_and_chains_have_a_greatest_depth() {
    let nested = |depth: usize| actor("", &format!("state.n = {}1{};", "(".repeat(depth), ")".repeat(depth)));
    assert_accepted(&nested(62));
    assert_refused(&nested(63), true, "nested more than 64 deep");
    assert_refused(&nested(50_000), true, "nested more than 64 deep");
    for link in ["!", "1 + ", "return ", "if true { 1 } else ", "{ 1 } + ", "|| ", "&", "#[a] - ", "state.n = "] {
        assert_refused(&actor("", &format!("state.n = {} 1;", link.repeat(10_000))), true, "longer than 2048 tokens");
    }
    assert_accepted(&actor("", &format!("state.n = {} {{ 1 }};", "if state.m == 1 { 1 } else ".repeat(100))));
}

#[test]
fn long_lists_are_not_chains() {
    let functions: String = (0..700).map(|n| format!("/// Number {n}.\nfn f{n}() {{}}\n")).collect();
    let arms: String = (0..700).map(|n| format!("{n} => {{}}\n")).collect();
    assert_accepted(&actor(
        &functions,
        &format!("let _ = [{}]; match state.n {{ {arms} _ => {{}} }}", "1, ".repeat(3_000)),
    ));
}

#[test]
fn types_have_a_greatest_size_and_depth() {
    let chain = |count: usize, fields: &str| {
        let link = |n: usize| format!("pub struct S{} {{ {} }}", n + 1, fields.replace('T', &format!("S{n}")));
        actor(&format!("pub struct S0 {{ a: u8 }} {}", (0..count).map(link).collect::<String>()), "")
    };
    assert_refused(&chain(9, "a: [T; 1_000_000]"), false, "`S2` is larger than 16 MiB");
    assert_refused(&chain(200, "a: T, b: T"), false, "`S13` has more than 16384 fields");
    let in_message = chain(200, "a: T, b: T").replace("{ Go }", "{ Go { all: S200 } }");
    assert_refused(&in_message, false, "`Message` has too many fields");
    assert_refused(&chain(200, "a: T"), false, "`S64` is nested more than 64");
    assert_refused(
        &actor("", "let a = [1u8; 1_000_000]; let b = [a; 200];"),
        false,
        "this value is larger than 16 MiB",
    );
    assert_refused(
        &actor("", &format!("let a = [1u64; 1_000_000]; {}", "let a = a;".repeat(20))),
        false,
        "256 MiB of stack",
    );
}

#[test]
fn many_alternatives_and_calls_do_not_take_exponential_time() {
    let fields = |each: &str| (0..40).map(|n| format!("f{n}: {each},")).collect::<String>();
    let items = format!(
        "pub struct S {{ {} }} fn f(s: S) -> bool {{ matches!(s, S {{ {} }}) }}",
        fields("u8"),
        fields("1 | 3")
    );
    assert_accepted(&actor(&items, ""));
    let calls: String = (0..60).map(|n| format!("fn f{}(n: u64) -> u64 {{ f{n}(f{n}(n)) }}", n + 1)).collect();
    assert_accepted(&actor(&format!("fn f0(n: u64) -> u64 {{ n + 1 }} {calls}"), "state.n = f60(state.n);"));
}

#[test]
fn only_the_first_problems_are_reported() {
    let refusal = check(&actor("", &"nothing;\n".repeat(70))).unwrap_err();
    assert_eq!((refusal.problems.len(), refusal.omitted, refusal.problems[0].line), (50, 20, 9));
}
