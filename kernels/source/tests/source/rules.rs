//! One program for each rule that the macro leaves to rustc, with the error and its location, and programs that come close.

use crate::{actor, assert_accepted, check, explain, rustc};

const ITEMS: &str = "
    impl State {
        fn grow(&mut self, by: u64) -> u64 { self.n += by; self.n }
        fn first(&mut self) -> &mut u64 { &mut self.n }
    }
    fn add(to: &mut u64, n: u64) { *to += n; }
    fn same(n: &u64) -> &u64 { n }
    fn draw(ctx: &mut Context, n: u64) -> u64 { ctx.random() + n }";

/// Handlers, each with a part of its error. `»` precedes the error's first token.
const BAD_HANDLERS: &[(&str, &str)] = &[
    ("let n: u64; ctx.reply(Reply::Is { »n });", "`n` may have no value here"),
    ("let r: &mut u64; »*r = 1;", "`r` may have no value"),
    ("let n; if state.n > 0 { n = 1; } state.m = »n;", "may have no value"),
    ("let mut n; while true { n = 1; break; } state.m = »n;", "may have no value"),
    ("let mut n; for i in 0..2u64 { n = i; } state.m = »n;", "may have no value"),
    ("let n; let _ = state.n > 0 && { n = 1; true }; state.m = »n;", "may have no value"),
    (
        "let mut o = None; for _ in 0..2 { let n = 5u64; if let Some(»p) = &mut o { *p = &n; } else { o = Some(&state.n); } }",
        "unsupported or do not agree",
    ),
    ("let mut o = None; if let Some(n) = o { state.n = »n as u64; } o = Some(());", "do not agree"),
    ("»match (state.some, 2u64) { (Some(b), 0) | (None | Some(b), b) => state.n = b }", "do not agree"),
    ("let flag: bool = »200bool;", "unknown suffix"),
    ("state.n = state.all[»1.5u64];", "unknown suffix"),
    ("match (1.0f32, 1u8) { (»1f32, _) => {} }", "unknown suffix"),
    ("»match (state.n, state.m) { (_, .., 5) => {} }", "non-exhaustive"),
    ("match (1u8,) { »(a, .., b) => {} }", "name at most that many"),
    ("let »None = state.some;", "is taken"),
    ("let n = 1u8; let »r#n = true; state.n = n + 1;", "remove `r#`"),
    ("let mut pair: (u8, u8); »pair.0 = 1;", "may have no value"),
    ("let n: u64; n = 1; »n = 2;", "`n` may be assigned twice"),
    ("let n: u64; loop { »n = 1; }", "may be assigned twice"),
    ("let n: u64; n = 1; »n += 2;", "may be assigned twice"),
    ("let n: u64; n = 1; add(&mut »n, 1);", "declare it with `let mut`"),
    ("let r = { let n = 1u64; »&n }; state.n = *r;", "this reference outlives `n`"),
    ("let mut r = &state.n; loop { let n = *r; r = »&n; }", "outlives `n`"),
    ("let r = loop { let n = 1u64; break »&n; }; state.n = *r;", "outlives `n`"),
    ("let r = same(»&(state.n + 1)); state.m = *r;", "outlives its temporary value"),
    (
        "if let Kind::Number { n } = &mut state.kind { »state.kind = Kind::Flag { on: true }; *n = 7; }",
        "cannot modify `state.kind` while the mutable reference from line 16 is in use",
    ),
    (
        "for n in state.ring.iter() { »state.ring.clear(); state.n += *n; }",
        "cannot modify `state.ring` while the reference",
    ),
    ("let r = &mut state.n; state.m = »state.n; *r = 1;", "cannot read `state.n`"),
    ("let r = &mut state.all[0]; »state.all[1] = 1; *r = 1;", "all items of an array count as one"),
    ("let r = state.first(); »state.m = 1; *r = 1;", "cannot modify `state.m`"),
    ("let r = &mut state.n; let s = &*r; »*r = 1; state.m = *s;", "cannot modify `r`"),
    ("let r = state.all.get(0); »state.all.fill(1); state.n = r.copied().unwrap_or(0);", "cannot modify `state.all`"),
    (
        "let mut o = None; o.replace(&state.n); »state.n = 1; state.m = o.copied().unwrap_or(0);",
        "cannot modify `state.n`",
    ),
    ("add(&mut state.n, »state.n);", "cannot read `state.n`"),
    ("state.grow(»state.grow(1));", "cannot modify `state`"),
    ("draw(ctx, »ctx.now());", "cannot use the context"),
    ("ctx.reply(Reply::Is { n: { »ctx.stop(); 1 } });", "cannot use the context"),
    ("let a = Some(&mut state.n); let b = a; let c = »a;", "`a` holds a `&mut`, and may have been moved on line 16"),
    ("let a = Some(&mut state.n); loop { if let Some(n) = »a { *n = 1; } }", "may have been moved"),
    ("let all = [Some(&mut state.n), None]; let first = »all[0];", "out of an array or a reference"),
    ("let all = [»Some(&mut state.n); 2];", "cannot repeat"),
    (
        "match state.some { None if { »state.some = Some(1); false } => {} _ => {} }",
        "a guard cannot modify `state.some`",
    ),
    (
        "match state.some { Some(n) if { »state.some = None; state.m = n; return; false } => {} _ => {} }",
        "a guard cannot modify `state.some`",
    ),
    (
        "match state.some { Some(n) if { let r = &n; »state.some = None; state.m = *r; return; false } => {} _ => {} }",
        "a guard cannot modify `state.some`",
    ),
    ("match &mut state.some { Some(n) if { »*n = 1; false } => {} _ => {} }", "a guard cannot modify `n`"),
    ("if let »whole @ Some(part) = &mut state.some { *part = 1; *whole = None; }", "cannot bind both"),
];

const GOOD_HANDLERS: &[&str] = &[
    "match state.some { Some(n) if { state.m = n; state.some = None; return; false } => {} _ => {} }",
    "loop { match (state.n, state.m) { (n, 0) | (0, n) if n > 1 => state.n = n - 1, _ => break } }",
    "let n; if state.n > 0 { n = 1; } else { n = 2; } state.m = n;",
    "let n; match state.some { Some(some) => n = some, None => return } state.m = n;",
    "let n; loop { if state.n > 0 { n = 1; break; } } state.m = n;",
    "for i in 0..2u64 { let n; n = i; state.m = n; }",
    "let (n, m) = (&mut state.n, &mut state.m); *n = 1; state.n = 2; *m = 3;",
    "let r = &mut state.n; *r = 1; state.m = state.n;",
    "let r = &mut state.n; if state.m > 0 { *r = 1; } else { state.n = 2; }",
    "let mut r = &mut state.n; let s = &mut *r; r = &mut state.m; *r = 1; *s = 2;",
    "let r = { let s = &state.n; &*s }; state.m = *r;",
    "for n in state.all.iter_mut() { *n += state.n; state.m += 1; }",
    "state.grow(state.n); state.all[state.all[0]] = state.all[1]; state.ring.push(state.ring.len());",
    "if let Kind::Number { n } = &mut state.kind { *n = 7; state.kind = Kind::Flag { on: true }; }",
    "match &mut state.some { Some(n) if *n > state.m => *n = 1, _ => state.some = None }",
    "let a = Some(&mut state.n); match a { Some(n) if *n > 1 => *n = 0, other => { let _ = other.is_some(); } }",
    "let mut a = Some(&mut state.n); let b = a; a = b; let c = a;",
    "let Reply::Is { n } = Reply::Is { n: 1 }; let _ = matches!(Reply::Is { n }, Reply::Is { n: 1 });",
    "//! Documentation inside a function.",
    "state.m = *same(&state.n); ctx.reply(Reply::Is { n: draw(ctx, 1) + ctx.now() });",
];

/// Functions, each with a part of its error.
const BAD_ITEMS: &[(&str, &str)] = &[
    ("fn f(n: &u64) -> &u64 { let m = *n; »&m }", "cannot return a reference to `m`"),
    ("fn f(_r: &u64, n: u64) -> &u64 { return »&n; }", "cannot return a reference to `n`"),
    ("const »to: u64 = 1;", "needs capitals"),
    ("fn f(all: &[((), u8); 2]) -> &u8 { »all[{ return &all[0].1; 0 }].0; }", "unsupported"),
    ("impl State { fn f(&self, »other: &u64) -> &u64 { other } }", "cannot return a reference into `other`"),
    (
        "fn f(s: &mut State) -> &mut u64 { let r = &mut s.n; if *r > 0 { return r; } »s.n = 1; &mut s.m }",
        "cannot modify `s.n`",
    ),
];

const OTHERS: &str = "
#[ringhold::shared]
mod prices {
    pub struct Price { pub cents: u64 }
    pub struct Sealed { cents: u64 }
    struct Hidden { pub cents: u64 }
    pub fn seal() -> Sealed { Sealed { cents: own() } }
    fn own() -> u64 { 1 }
    pub fn larger<T: Integer>(a: T, b: T) -> T { if a > b { a } else { b } }
}
#[ringhold::actor(key = Text<4>)]
pub mod named {
    use super::prices::*;
    pub struct Own { pub n: u64 }
    pub struct State {}
    pub enum Message { Put { n: u64 }, Sell { price: Option<Price> }, Keep { own: Option<Own> }, Wait { asker: Asker } }
    pub enum Reply { Done { n: u8 } }
    impl Price { pub fn half(self) -> u64 { self.cents / 2 } }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}
";
const USES: &str = "use super::{named, prices::*}; pub struct Own { pub n: u64 } fn to(ctx: &mut Context) { ctx.send(named::id(\"a\"), named::Message::Put { n: 1u64 }); }";

/// Handlers that use [`OTHERS`], each with a part of its error.
const BAD_USERS: &[(&str, &str)] = &[
    ("ctx.send(ctx.id(), named::Message::»Putt);", "no variant `Putt` in `named::Message`: did you mean `Put`?"),
    ("ctx.send(ctx.id(), named::Message::Put { n: »[0u64; 9] });", "expected `u64` for `n`, found `[u64; 9]`"),
    ("ctx.send(ctx.id(), named::Message::Put { n: »1u32 });", "convert it with `as u64`"),
    ("ctx.send(ctx.id(), named::Message::»Put {});", "missing fields: add `n`"),
    ("ctx.send(ctx.id(), named::Message::Put { n: 1u64, »m: 1u64 });", "no field `m`"),
    ("ctx.send(ctx.id(), named::Message::Put { n: 1u64, »n: 1u64 });", "given twice"),
    ("ctx.send(ctx.id(), named::Message::Keep { own: »Some(Own { n: 1 }) });", "found `Option<probe::Own>`"),
    ("ctx.send(ctx.id(), named::Message::Wait { asker: »ctx.asker() });", "expected `named::Asker`"),
    ("ctx.send(named::id(»7u64), named::Message::Put { n: 1u64 });", "which is a `Text<4>`, found a `u64`"),
    ("ctx.send(named::id(»\"seven\"), named::Message::Put { n: 1u64 });", "found a `Text<5>`"),
    ("ctx.send(id(»\"own\"), Message::Go);", "a key of `probe`, which is a `u64`"),
    ("state.n = »larger(state.n, 1);", "not available for this type"),
    ("state.n = »own();", "`own` is private to its shared module"),
    ("state.n = seal().»cents;", "`cents` is private"),
    ("let _ = »Sealed { cents: 1 };", "`cents` is private"),
    ("let _ = »Hidden { cents: 1 };", "`Hidden` is private"),
];

/// Items beside [`USES`], each with a part of its error.
const BAD_USING_ITEMS: &[(&str, &str)] = &[
    (
        "fn f(asker: named::Asker, ctx: &mut Context) { ctx.answer(asker, named::Reply::Done { n: »true }); }",
        "expected `u8`",
    ),
    ("impl Price { fn »half(self) -> u64 { 0 } }", "another actor defines this method"),
    ("use »super::nowhere;", "cannot find the module `nowhere`"),
    ("use »other::place::probe;", "write `super::probe`"),
];

/// Returns the programs that rustc refuses too, each with a part of its error.
fn bad_programs() -> Vec<(String, &'static str)> {
    let shared = |item: &str| format!("#[ringhold::shared] mod common {{ {item} }} {}", actor("", ""));
    let mut all = vec![
        (shared("pub fn f() -> ActorId { »id(1) }"), "a shared module cannot use `id(key)`"),
        (shared("pub struct S { pub »asker: Asker }"), "a shared module cannot use `Asker`"),
        (format!("#[ringhold::shared] mod common {{}} {}", actor("use super::»common;", "")), "is not used"),
        (actor("", "let »gen = 1;"), "reserved"),
        (actor("struct S { all: »[S; 2] } fn f(s: S) { let _ = Some(s).unwrap_or_default(); }", ""), "contain itself"),
        (actor("struct A { a: [u8; C.n] } struct B { n: u8 } const C: »B = B { n: 1 };", ""), "a separate constant"),
        (actor("", "let mut »self = 1;"), "only a method's receiver"),
        (actor("", "").replace("mod probe", "mod »ringhold"), "hides the crate"),
        (actor("struct S { a: »Nothing } const S0: S = S { a: [1] };", "let _ = S0;"), "no type `Nothing`"),
        (actor("", "").replace("ringhold::actor", "»ringhold::acter"), "write `#[ringhold::actor]`"),
        (actor("", "") + &actor("", "").replace("mod probe", "mod »probe"), "duplicate module"),
        (actor("", "") + "pub »struct", "syntax error"),
        (actor("", "let n = 1 »let m = 2;"), "syntax error"),
        (actor("", "let n = »\"open;"), "syntax error"),
    ];
    all.extend(BAD_HANDLERS.iter().map(|(body, error)| (actor(ITEMS, body), *error)));
    all.extend(BAD_ITEMS.iter().map(|(items, error)| (actor(items, ""), *error)));
    all.extend(BAD_USERS.iter().map(|(body, error)| (OTHERS.to_owned() + &actor(USES, body), *error)));
    all.extend(
        BAD_USING_ITEMS.iter().map(|(item, error)| (OTHERS.to_owned() + &actor(&format!("{USES} {item}"), ""), *error)),
    );
    all
}

fn good_programs() -> Vec<String> {
    let sell =
        "ctx.send(named::id(\"four\"), named::Message::Sell { price: Some(Price { cents: 1 }) }); let _ = seal();";
    GOOD_HANDLERS.iter().map(|body| actor(ITEMS, body)).chain([OTHERS.to_owned() + &actor(USES, sell)]).collect()
}

/// Returns a report unless the program has exactly one error, at the `»`, which contains `expected`.
fn mismatch(marked: &str, expected: &str) -> Option<String> {
    let (before, _) = marked.split_once('»').expect("the error's location is marked");
    let (line, column) =
        (before.split('\n').count(), before.rsplit('\n').next().unwrap_or_default().chars().count() + 1);
    let source = marked.replace('»', "");
    let Err(refusal) = check(&source) else { return Some(format!("accepted, in spite of {expected}:\n{marked}")) };
    let is_expected = matches!(&refusal.problems[..], [only] if (only.line, only.column) == (line, column) && only.message.contains(expected));
    (!is_expected).then(|| format!("expected at {line}:{column}: {expected}\n{}\n", explain(&source, &refusal)))
}

fn assert_errors(programs: impl IntoIterator<Item = (String, &'static str)>) {
    let mismatches: String =
        programs.into_iter().filter_map(|(program, expected)| mismatch(&program, expected)).collect();
    assert!(mismatches.is_empty(), "{mismatches}");
}

#[test]
fn each_rule_has_its_error_at_its_token() {
    assert_errors(bad_programs());
}

#[test]
fn programs_that_keep_the_rules_pass() {
    good_programs().iter().for_each(|program| assert_accepted(program));
}

#[test]
fn what_only_a_source_file_or_a_node_forbids_is_refused() {
    let plain = actor("", "");
    let former = |items: &str| actor(&format!("pub mod {items}"), "").replace("actor]", "actor(version = 2)]");
    let unchanged = "»v1 { pub enum Message { Go } }";
    let nested = "»v1 { pub struct Inner { pub a: u8 } pub struct State { pub outer: Outer } } \
                  pub struct Outer { pub inner: Inner } pub struct Inner { pub a: i8 }";
    let with_outer = former(nested).replace("pub n: u64, pub m", "pub outer: Outer, pub m");
    assert_errors([
        ("»fn main() {}".into(), "the file has no actor"),
        ("»".into(), "the file has no actor"),
        (format!("»{}", plain.replace('\n', "\r")), "CR alone"),
        (format!("{plain} mod inner {{ »{plain} }}"), "at the top level"),
        (format!("»#[cfg(unix)] {plain}"), "conditional compilation"),
        (
            plain.clone() + &plain.replace("mod probe", "mod »twin").replace("actor]", "actor(name = \"probe\")]"),
            "two actor types",
        ),
        (actor("", "let »__item = 1;"), "reserved"),
        (plain.replace("enum Message { Go }", "enum »Message { Go { bytes: [u8; 999_997] } }"), "the limit is 1000000"),
        (
            former("v1 { pub struct State { pub k: u8 } pub fn »state(old: State) -> u8 { no::such(old) } }"),
            "built with cargo",
        ),
        (former("»v1 { pub struct State { pub gone: u8 } }"), "cannot convert this version by field names"),
        (former("v1 { struct »State { pub n: u8 } }"), "must be public"),
        (former(unchanged), "the same layout"),
        (
            with_outer
                .replace("pub struct Inner { pub a: u8 }", "pub const N: u8 = 1;")
                .replace("a: i8 }", "a: [i8; N] } const N: u8 = 2;"),
            "copy `",
        ),
        (with_outer, "copy `Outer` into it too"),
        (OTHERS.to_owned() + &actor(&format!("{USES} struct »Duration {{}}"), ""), "would hide the built-in"),
        (format!("{plain} »#[cfg_attr(unix, ringhold::actor)] mod other {{}}"), "conditional compilation"),
    ]);
    assert_accepted(
        &format!("\u{feff}use std::fs; {plain} fn main() {{}} #[cfg(test)] mod tests {{ {plain} }}")
            .replace('\n', "\r\n"),
    );
}

#[test]
#[ignore = "slow"]
fn rustc_has_the_same_verdicts() {
    let bad: Vec<String> = bad_programs().into_iter().map(|(program, _)| program.replace('»', "")).collect();
    let good = good_programs();
    let all: Vec<&str> = bad.iter().chain(&good).map(String::as_str).collect();
    for (number, error) in rustc::errors("rules", &all).into_iter().enumerate() {
        assert_eq!(error.is_some(), number < bad.len(), "{}\n{}", all[number], error.unwrap_or_default());
    }
}
