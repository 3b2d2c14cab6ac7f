//! Compiles accepted and suggested code as actors, and checks that it behaves as in plain Rust.

use std::fmt::Write;

use proc_macro2::TokenStream;

use super::compile;

/// Code that computes `x` from `a` and `b: i64`, `n: u32` and `flag: bool`. The text between « and » is refused, and replaced by
/// its error's suggestion.
struct Case {
    code: &'static str,
    /// The same in plain Rust, where it is not the refused code itself.
    means: Option<&'static str>,
}

const fn plain(code: &'static str) -> Case {
    Case { code, means: None }
}

const fn means(code: &'static str, means: &'static str) -> Case {
    Case { code, means: Some(means) }
}

const CASES: &[Case] = &[
    // Loops.
    plain("for i in (0..8).rev() { x = x * 3 + i; }"),
    plain("for i in (a - 1..=b * 2).rev() { x = x * 3 + i; }"),
    plain("let mut to = b; for i in (a..to).rev() { to -= 1; x = x * 3 + i + to; }"),
    plain("'all: for i in (a..b).rev() { for j in 0..3 { if i + j == 4 { continue 'all; } x = x * 3 + j; } }"),
    plain("for i in (i8::MIN..=i8::MAX).rev() { if i == 3 { break; } x = (x * 3 + i as i64) % 1000; }"),
    plain("for item in [a, b, 3, 4] { x = x * 3 + item; }"),
    plain("let items = [a, b, 3, 4]; for item in items.iter().rev() { x = x * 3 + *item; }"),
    plain(
        "let items = [a, b, 3]; for (i, item) in items.iter().enumerate() { if i == 1 { continue; } x = x * 3 + *item; }",
    ),
    plain("let items = [a, b, 3]; for (i, item) in items.iter().enumerate().rev() { x = x * 3 + *item + i as i64; }"),
    plain(
        "let mut items = [a, b, 3]; for item in &mut items { *item += 2; } for item in &items { x = x * 3 + *item; }",
    ),
    plain(
        "let mut items = [[a, 1], [b, 3]]; for row in items.iter_mut() { for item in row { *item *= 2; x += *item; } } x += items[1][0];",
    ),
    plain("let mut left = b; while let 1..=9 = left { x = x * 3 + left; left -= 1; }"),
    // Arrays.
    plain("let mut items = [a, b, 3, 4]; items.swap(0, 2); items.swap(3, 3); for item in items { x = x * 3 + item; }"),
    plain(
        "let mut items = [a; 4]; items[1] = b; x = items.iter().sum::<i64>(); items.fill(7); x += items[3] + items.len() as i64;",
    ),
    plain("let items = [a, b, 3]; if items.contains(&3) && !items.contains(&99) { x = 5; }"),
    plain(
        "let items = [a, b, 3]; x = items.iter().copied().max().unwrap_or(0) * 5 + items.iter().copied().min().unwrap_or(0);",
    ),
    plain(
        "x = a.checked_add(i64::MAX).unwrap_or(b) ^ a.checked_mul(b).unwrap_or(3) ^ (n as u8).checked_sub(1).unwrap_or(9) as i64;",
    ),
    plain("x = i64::MIN.checked_mul(a - 5).unwrap_or(b) ^ (n as i8).checked_mul(100).unwrap_or(7) as i64;"),
    // References.
    plain("let mut pair = [a, b]; let first = &mut pair[0]; *first += 3; let all = &pair; x = all[0] * 3 + all[1];"),
    plain("let (mut p, mut q) = (a, b); let side = if flag { &mut p } else { &mut q }; *side += 5; x = p * 3 + q;"),
    plain("let (mut p, mut q) = (a, b); let mut at = &mut p; *at += 1; at = &mut q; *at += 2; x = p * 3 + q;"),
    plain("let items = [a, b]; let mut at = &items[0]; if flag { at = &items[1]; } x = *at;"),
    // Tuples.
    plain("let pair = (a, (n, flag)); let (p, (q, _)) = pair; x = p * 3 + q as i64 + pair.1.1 as i64;"),
    plain("x = match (a, flag) { (0, _) => 1, (..=-1, true) => 2, (p, false) if p > 5 => 3, (p, _) => p };"),
    plain("let (first, .., last) = (a, b, n, 4); x = first * 3 + last;"),
    // `Option` and `Result`.
    plain("let found = if flag { Some(a) } else { None }; x = match found { Some(0) => 7, Some(p) => p, None => -1 };"),
    plain("let found = if flag { Some(a) } else { None }; if let Some(p) = found { x = p; } x += found.unwrap_or(b);"),
    plain(
        "let mut held = Some((a, b)); if let Some((p, _)) = &mut held { *p += 1; } if let Some((p, q)) = held { x = p * 3 + q; }",
    ),
    plain("let mut held = Some(a); let had = held.take(); x = had.is_some() as i64 * 2 + held.is_none() as i64;"),
    plain(
        "let found: Result<i64, u32> = if flag { Ok(a) } else { Err(n) }; x = match found { Ok(p) => p, Err(e) => -(e as i64) };",
    ),
    plain(
        "let found = Some(a).ok_or(3u8); let lost = None.ok_or(n); x = found.is_ok() as i64 + lost.err().unwrap_or(0) as i64; let _ = lost.unwrap_or(1i8);",
    ),
    plain(
        "let done: Result<(), u32> = if flag { Ok(()) } else { Err(n) }; x = if let Err(e) = done { e as i64 } else { 9 };",
    ),
    plain(
        "for i in 0..4 { let Some(p) = (if i == n { None } else { Some(i as i64) }) else { continue }; x = x * 3 + p; }",
    ),
    plain(
        "for i in 0..4 { let (Some(mut p), q) = (if i == n { None } else { Some(a) }, b) else { break }; p += q; x = x * 3 + p; }",
    ),
    plain("x = if matches!(n, 1..=3) { 5 } else { 6 }; if matches!(Some(a), Some(p) if p > b) { x += 1; }"),
    // Iterators, closures, and references in their items.
    plain(
        "let items = [a, b, 3, 4]; x = items.iter().all(|&v| v > 0) as i64 * 2 + items.iter().any(|v| *v == a + 1) as \
         i64;",
    ),
    plain("let items = [a, b, 3, 4]; x = items.iter().position(|v| v == &3).map_or(-1, |i| i as i64);"),
    plain(
        "let items = [a, b, 3, 4]; x = items.iter().filter(|v| **v > 2).count() as i64 * 9 + items.iter().filter(|&&v| v \
         < b).sum::<i64>();",
    ),
    plain(
        "let items = [a, b, 3, 4]; x = items.iter().map(|v| v * 2 + a).sum::<i64>() + items.iter().product::<i64>();",
    ),
    plain(
        "let items = [a, b, 3, 4]; for (i, &v) in items.iter().rev().enumerate().skip(1) { x = x * 3 + v * i as i64; }",
    ),
    plain(
        "let items = [a, b, 3, 4]; for (p, q) in items.iter().zip(items.iter().skip(1)).rev() { x = x * 3 + (q - p); }",
    ),
    plain(
        "let items = [a, b, 3, b]; if let Some((i, v)) = items.iter().enumerate().max_by_key(|(_, v)| **v) { x = i as i64 \
         * 100 + *v; }",
    ),
    plain(
        "let items = [a, b, 3, a]; x = items.iter().enumerate().min_by_key(|pair| *pair.1).map_or(0, |pair| pair.0 as i64 \
         + pair.1);",
    ),
    plain(
        "let items = [a, b, 3]; x = *items.iter().max().unwrap_or(&0) * 9 + *items.iter().find(|v| **v > \
         2).unwrap_or(&-1);",
    ),
    plain(
        "let items = [a, b, 3]; if let Some(&least) = items.iter().min() { x = least; } x += \
         items.iter().last().copied().unwrap_or(0);",
    ),
    plain(
        "let mut items = [a, b, 3]; if let Some(v) = items.iter_mut().find(|v| **v > 2) { *v = -7; } x = \
         items.iter().fold(0, |s, v| s * 3 + v);",
    ),
    plain(
        "let mut items = [a, b, 3]; for (_, v) in items.iter_mut().enumerate().filter(|(i, _)| i % 2 == 0) { *v += 1; } x \
         = items[0] * items[2];",
    ),
    plain(
        "let mut items = [(a, 1), (b, 2)]; items.iter_mut().for_each(|(v, w)| *v += *w); for &(v, w) in &items { x = x * \
         3 + v * w; }",
    ),
    plain(
        "x = [a, b, 3].iter().map(|v| *v).filter(|v| v % 2 == 0).rev().enumerate().map(|(i, v)| v * i as i64).sum();",
    ),
    plain(
        "for i in (0..8).step_by(2) { x = x * 3 + i; } for i in (a as i16..=b as i16).step_by(3).rev() { x += x * 2 + i as i64; }",
    ),
    plain(
        "for i in (0..i64::MAX).step_by(1 << 40).skip(2).take(3) { x += i >> 40; } x += \
         (0..=u64::MAX).rev().skip(1).nth(1).unwrap_or(0) as i64;",
    ),
    plain("for i in (a..b).rev().step_by(2) { x = x * 3 + i; }"),
    plain("for i in (i8::MIN..=i8::MAX).skip(200).step_by(50) { x = x * 3 + i as i64; }"),
    plain(
        "let mut seen = 0; x = (0..9).map(|i| { seen += 1; i * a }).filter(|v| v % 3 != 1).take(2).sum::<i64>(); x = x * \
         10 + seen;",
    ),
    plain(
        "x = (0..20i64).filter(|i| i % 3 != 0).skip(2).step_by(2).skip_while(|&i| i < b).take_while(|i| *i < 17).fold(0, \
         |s, i| s * 3 + i);",
    ),
    plain(
        "x = (a..b).filter_map(|i| (i % 2 == 0).then(|| i * i)).find_map(|v| v.checked_sub(1).filter(|v| *v > \
         3)).unwrap_or_default();",
    ),
    plain(
        "'rows: for i in (0..4i64).map(|i| i * 2) { for j in (0..4).filter(|j| *j != a) { if j == i { continue 'rows; } x \
         = x * 2 + j; } }",
    ),
    plain(
        "x = (a..b).contains(&3) as i64 * 4 + (..=a).contains(&2) as i64 * 2 + (0.5..2.5).contains(&(n as f64)) as i64;",
    ),
    plain("let weights = [a as f64, -0.5, b as f64]; x = (weights.iter().map(|w| w * w).sum::<f64>() * 4.0) as i64;"),
    plain(
        "let items = [a, b, 3]; x = items.get(9).copied().unwrap_or(-1) + items.first().map_or(0, |v| v * 5) + \
         *items.last().unwrap_or(&0);",
    ),
    plain(
        "let mut items = [a, b, 3]; if let Some(v) = items.get_mut(1) { *v += 1; } match items.get(1) { Some(&6) | None \
         => x = 1, Some(v) => x = *v }",
    ),
    plain("if let Some(v) = [a, b].get(1) { x = *v; }"),
    plain(
        "let mut items = [b, 9, a, -2, 7, a, 30, 1, b, 0, 4, -9, 12, 5, 3]; items.sort(); x = items.iter().fold(0, |s, v| \
         s * 2 + v);",
    ),
    plain(
        "let mut items = [(b, 1), (a, 2), (b, 3), (0, 4), (a, 5)]; items.sort_by_key(|item| item.0); for (_, v) in items \
         { x = x * 10 + v; }",
    ),
    plain(
        "let mut items = [a, b, 3, 4, 5]; items.rotate_left(2); items.reverse(); items.rotate_right(5); \
         items.rotate_right(1); for v in items { x = x * 3 + v; }",
    ),
    plain("x = flag.then_some(a).map(|v| v + 1).and_then(|v| (v > 2).then_some(v * 2)).unwrap_or_else(|| b);"),
    plain(
        "let mut held = flag.then_some((a, b)); if let Some((p, _)) = held.as_mut() { *p += 1; } x = \
         held.as_ref().map_or(0, |pair| pair.0 * pair.1);",
    ),
    plain(
        "let held = flag.then_some(a); x = held.is_some_and(|v| v > 2) as i64 + held.or(Some(b)).or_else(|| \
         None).unwrap_or(0) * 2;",
    ),
    plain(
        "let done: Result<i64, u32> = if flag { Ok(a) } else { Err(n) }; x = done.map(|v| v * 2).map_err(|e| e as \
         i64).unwrap_or_else(|e| -e);",
    ),
    plain("let mut held = Some(a); x = held.take().unwrap_or({ held = Some(b); 1 }) * 100 + held.unwrap_or(0);"),
    plain(
        "let mut best = None; let items = [a, b, 3]; for v in &items { if *v > 2 { best = Some(v); } } x = best.map_or(0, \
         |v| *v);",
    ),
    plain(
        "let mut rows = [[a; 2]; 2]; let mut i = 0; rows[{ i += 1; i }].fill({ i -= 1; b }); x = rows[0][0] * 100 + \
         rows[1][1];",
    ),
    plain(
        "use Shape::*; let shape = if flag { Oblong { width: a, height: b } } else { Dot }; x = match shape { Dot => 1, \
         Oblong { width, .. } => width };",
    ),
    plain(
        "let (mut all, mut other) = ([Some(a), None], b); all.iter_mut().for_each(|v| *v.as_mut().unwrap_or(&mut other) += 1); \
         x = all[0].unwrap_or(0) * 100 + other;",
    ),
    plain(
        "let mut all = [a, b, 3]; \
         for (_, v) in all.iter_mut().enumerate().filter(|pair| [1, 2].iter().any(|i| *i == pair.0)) { *v += 1; } \
         let last: Option<(&i64, u8)> = all.last().map(|v| (v, 2)); x = all[0] + last.map_or(0, |(v, _)| v * 9);",
    ),
    plain("let done: Result<(), u32> = if flag { Ok(()) } else { Err(n) }; x = done.map(|()| a).unwrap_or(b);"),
    // `Ring` and `Map` behave as they do in ordinary programs.
    plain(
        "let mut ring: Ring<i64, 3> = Ring::new(); for i in a..b { x += ring.push(i).unwrap_or(0); } for v in ring.iter() \
         { x = x * 3 + v; }",
    ),
    plain(
        "let mut ring: Ring<i64, 3> = Ring::new(); for i in 0..5 { ring.push(i * b); } x = \
         ring.pop().unwrap_or(ring.len() as i64); ring.push(a); x += ring.iter().rev().fold(0, |s, v| s * 3 + v);",
    ),
    plain(
        "let mut ring = Ring::<Option<i64>, 2>::new(); ring.push(flag.then_some(a)); x = ring.first().map_or(9, |v| \
         v.unwrap_or(8)) + ring.get(1).is_none() as i64 * 100; ring.clear(); x += ring.is_empty() as i64;",
    ),
    plain(
        "let mut map: Map<i64, u32, 3> = Map::new(); for key in [a, b, 3, a, 4] { if let Some(count) = map.get_mut(&key) \
         { *count += 1; } else if !map.insert(key, 1) { x += 1000; } } for (key, count) in map.iter() { x = x * 2 + key * \
         *count as i64; }",
    ),
    plain(
        "let mut map: Map<i64, i64, 4> = Map::new(); for key in 0..4 { let _ = map.insert(key, key * a); } x = \
         map.remove(&(n as i64)).unwrap_or(-1); x += map.keys().fold(0, |s, k| s * 5 + k) + map.contains_key(&b) as i64;",
    ),
    means(
        "let mut map: Map<i64, i64, 4> = Map::new(); for key in 0..4 { let _ = map.insert(key, key); } \
         map.retain(|&key, value| { *value *= 2; key != a }); for value in map.values() { x = x * 10 + value; }",
        "for key in (0..4).filter(|key| *key != a) { x = x * 10 + key * 2; }",
    ),
    // Code that needs a different spelling here.
    means(
        "let mut all = [b as f32, f32::NAN, -0.5, a as f32, f32::NEG_INFINITY]; all.sort(); x = (all[1] * 10.0 + all[3]) as i64;",
        "let mut all = [b as f32, -0.5, a as f32]; all.sort_by(f32::total_cmp); x = (all[0] * 10.0 + all[2]) as i64;",
    ),
    means("let mut all = [a, b, 3, 4]; all.rotate_left(n); x = all[0];", "x = [a, b, 3, 4][n as usize % 4];"),
    means("x = Key::near(n, a as u32) as i64;", "x = Key::near(n, a as u32).0 as i64;"),
    means(
        "let near = id(Key::near(b as u32, n)); x = near.group() as i64 * 100 + near.member() as i64;",
        "x = b * 100 + i64::from(n);",
    ),
    means("let shape = «Dot»; x = matches!(shape, Shape::Dot) as i64;", "x = 1;"),
    means("let all = [a, b]; x = all.contains(«a») as i64;", "x = 1;"),
    // Conversions by name.
    plain("x = a * «i64::from(n + 2)»;"),
    plain("x = -«i64::from(n)» + «i64::from(flag)».max(b);"),
    plain("if «i64::from(n)» < b { x = 1; }"),
    plain("x = «i64::default()» + a; if «bool::default()» { x = 1; }"),
    plain("x = «i64::max(a + 1, b)» * 2;"),
    plain("x = «i64::abs(-5)» + «i64::pow(a - b, 2)»;"),
    means("if «(a * 0 + 8).is_power_of_two()» { x = 1; }", "x = 1;"),
    // Mismatched types: the code is not valid Rust, but its intent is clear.
    means("x = «n + 1»;", "x = i64::from(n + 1);"),
    means("x = a - «n»;", "x = a - i64::from(n);"),
    means("x = a; x -= «n»;", "x = a - i64::from(n);"),
    means("if a + «n» < b { x = 1; }", "if a + i64::from(n) < b { x = 1; }"),
    means("if «n & 2» { x = 1; }", "if (n & 2) != 0 { x = 1; }"),
    means("if flag == «n» { x = 1; }", "if flag == (n != 0) { x = 1; }"),
    means("x = «flag»;", "x = i64::from(flag);"),
    means("let half: f64 = «0x10»; x = (half / 32.0 * 8.0) as i64;", "x = 4;"),
    means("let half: f64 = «5u32»; x = (half / 2.0 * 4.0) as i64;", "x = 10;"),
    means("let whom: ActorId = «n + 1»; x = whom.key() as i64;", "x = i64::from(n + 1);"),
    means("let key: u32 = «id(7)»; x = key as i64;", "x = 7;"),
    // Variants.
    means(
        "let shape = «Shape::Oblong(a + 1, b)»; x = match shape { Shape::Oblong { width, height } => width * 2 - height, _ => 0 };",
        "x = (a + 1) * 2 - b;",
    ),
    means(
        "let shape = Shape::Oblong { width: a, height: b }; x = match shape { «Shape::Oblong(w, height)» => w * 2 - height, _ => 0 };",
        "x = a * 2 - b;",
    ),
];

fn actor(code: &str) -> String {
    format!(
        "pub mod advised {{
            pub struct State {{ pub x: i64 }}
            pub enum Message {{ Run {{ a: i64, b: i64, n: u32, flag: bool }} }}
            pub enum Shape {{ Oblong {{ width: i64, height: i64 }}, Dot }}
            pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {{
                match message {{
                    Message::Run {{ a, b, n, flag }} => {{ let mut x = 0i64; {code} state.x = x; }}
                }}
            }}
        }}"
    )
}

impl Case {
    /// Returns the code with each refused part replaced in turn. The first error refers to the first part.
    fn advised(&self) -> String {
        let mut code = self.code.to_owned();
        while let (Some(from), Some(to)) = (code.find('«'), code.find('»')) {
            let tokens: TokenStream = actor(&code.replace(['«', '»'], "")).parse().expect("a case is Rust");
            let errors = compile(TokenStream::new(), tokens, Vec::new(), crate::overflow::Arithmetic::Strict)
                .err()
                .unwrap_or_else(|| panic!("accepted: {code}"))
                .0;
            let said: Vec<String> = errors.into_iter().map(|error| error.to_string()).collect();
            let advice = said.iter().find_map(|message| suggested(message)).unwrap_or_else(|| panic!("{said:#?}"));
            code.replace_range(from..to + '»'.len_utf8(), &advice);
        }
        code
    }
}

/// Extracts the suggested code from an error message.
fn suggested(message: &str) -> Option<String> {
    let (_, after) = message.split_once("write ")?;
    let (_, code) = after.split_once('`')?;
    Some(code.split_once('`')?.0.to_owned())
}

#[test]
#[ignore = "slow"]
fn what_is_accepted_or_suggested_means_what_it_means_in_plain_rust() {
    let mut program = String::from("#![allow(warnings)]\nuse ringhold::plain::Plain;\n");
    let mut calls = String::new();
    for (number, case) in CASES.iter().enumerate() {
        let code = case.advised();
        let means = case.means.map_or_else(|| case.code.replace(['«', '»'], ""), str::to_owned);
        let _ = write!(
            program,
            "mod case_{number} {{
                #[ringhold::actor]
                {}
                use ringhold::rt::{{Key, Map, Ring}};
                use advised::Shape;
                pub fn plain(a: i64, b: i64, n: u32, flag: bool) -> i64 {{ let mut x = 0i64; {means} x }}
            }}\n",
            actor(&code),
        );
        let _ = write!(
            calls,
            "{{
                use case_{number}::advised::{{Actor, Message}};
                let (mut state, at) = ([0; 8], Default::default());
                let message = Message::Run {{ a, b, n, flag }}.to_bytes();
                let done = ringhold::trial::run::<Actor>(&mut state, &message, at, at, Default::default());
                let (advised, plain) = (i64::from_le_bytes(state), case_{number}::plain(a, b, n, flag));
                assert!(done.fault.is_none() && advised == plain, \"{{advised}} for {{plain}}: {{}}\", {code:?});
            }}\n"
        );
    }
    let _ = write!(
        program,
        "fn main() {{
            for (a, b, n, flag) in [(0i64, 5i64, 0u32, false), (2, 9, 3, true), (-4, 3, 2, false), (6, 6, 1, true), (7, 1, 4, true)] {{
                {calls}
            }}
        }}"
    );
    let path = std::env::temp_dir().join(format!("ringhold-advice-{}.rs", std::process::id()));
    std::fs::write(&path, program).expect("there is a folder for temporary files");
    let tests = trybuild::TestCases::new();
    tests.pass(&path);
    // Runs them.
    drop(tests);
    let _ = std::fs::remove_file(&path);
}
