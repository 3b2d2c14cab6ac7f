//! Blocks of code with their results. Each runs in a handler whose state grows, and in one whose state does not.

use super::*;

/// The type of a block's value, the block, and its result.
type Case = (&'static str, String, Result<Value, Reason>);

/// An assignment copies the value.
fn copies() -> impl Iterator<Item = Case> {
    let cases = [
        ("let a = List::from([1u8]); let mut b = a; b.push(2); b[0] = 3; (a, b)", json!([[1], [3, 2]])),
        ("let mut a = List::from([1u8]); let b = a; a[0] = 2; (a, b)", json!([[2], [1]])),
        ("let a = List::from([1u8]); let b = pushed(a); (a, b)", json!([[1], [1, 9]])),
        ("let mut a: List<u8> = List::new(); let n = push_to(&mut a); a.push(n); (a, pushed(a))", json!([[7, 7], [7, 7, 9]])),
        ("let mut a = List::from([1u8]); let both = (a, { a[0] = 2; a }); both", json!([[1], [2]])),
        ("let mut all = [List::from([1u8]); 2]; all[0][0] = 5; (all[0], all[1])", json!([[5], [1]])),
        (
            "let mut all: List<List<u8>> = List::new(); let mut a = List::from([1u8]); all.push(a); a[0] = 2; all.push(a);
             let mut first = all[0]; first[0] = 4; (all[0], all[1])",
            json!([[1], [2]]),
        ),
        (
            r#"let p = Pair { name: String::from("a"), list: List::from([1]) }; let mut q = p; q.list[0] = 2; (p.list, q.list)"#,
            json!([[1], [2]]),
        ),
        (
            "let mut d: Dict<u8, List<u8>> = Dict::new(); d.insert(1, List::from([1])); let mut got = d.get(&1).copied().unwrap_or(List::new());
             got[0] = 2; (d.get(&1).copied().unwrap_or(List::new()), got)",
            json!([[1], [2]]),
        ),
        ("let mut a = List::from([1u8, 2]); let b = a; for n in b { a.push(n); } (a, b)", json!([[1, 2, 1, 2], [1, 2]])),
        (
            "let mut kept: List<u8> = List::new(); let mut last: List<u8> = List::new();
             for n in 0..40u8 { let made = pushed(List::from([n])); if n == 3 { kept = made; } last = pushed(made); } (kept, last)",
            json!([[3, 9], [39, 9, 9]]),
        ),
        ("let mut a = List::from([1u8]); let b = { let c = a; c }; a[0] = 2; (a, b)", json!([[2], [1]])),
        ("let mut a = List::from([1u8]); let b = { let c = a; let d = c; (d, 0u8) }; a[0] = 2; (a, b.0)", json!([[2], [1]])),
        ("let n = 3u8; let a = (&n, List::from([1u8])); let mut b = a; b.1[0] = *b.0; (a.1, b.1)", json!([[1], [3]])),
        ("let mut a = List::from([1u8]); let r = &a; let b = *r; a[0] = 2; (a, b)", json!([[2], [1]])),
        ("let mut a = List::from([1u8, 2]); for n in a { a[1] = 5; a.push(n); } (a, a)", json!([[1, 5, 1, 2], [1, 5, 1, 2]])),
        ("let mut a = List::from([1u8]); let b = a; a = pushed(a); a[0] = 2; (a, b)", json!([[2, 9], [1]])),
        (
            "let mut a = List::from([1u8]); loop { a = { let mut b = a; b[0] = 2; if b[0] == 2 { break; } b }; } (a, a)",
            json!([[1], [1]]),
        ),
    ];
    cases.into_iter().map(|(block, expected)| ("(List<u8>, List<u8>)", block.into(), Ok(expected)))
}

/// Strings share no changes, and are searched, compared and sorted by their bytes.
fn strings() -> [Case; 3] {
    let shared = r#"
        let mut a = String::from("ab");
        let _ = a.push_str(if a.is_empty() { "?" } else { "c" });
        let mut b = a;
        a.push_str("d");
        b.push_str("e");
        let mut part = a.substring(0, 2);
        part.push_str("!");
        let mut twice = b;
        twice.push_str(twice);
        let mut cleared = a;
        cleared.clear();
        cleared.push_str("x");
        List::from([a, b, part, twice, cleared])"#;
    let compared = r#"
        let s = String::from("größer");
        let t: Text<8> = "grö";
        let mut copy: Text<4> = "";
        assert!(copy.push_str(String::from("gr")));
        let mut words = List::from([String::from("b"), String::from("ab"), String::new(), String::from("a")]);
        words.sort();
        ((s.len() as u32, s.find("ß").unwrap_or(99) as u32, s.byte(0).unwrap_or(0)), [s.starts_with(t), s.ends_with("er"), s.contains("x"), s == "größer", s < String::from("h")], words, copy)"#;
    let counted = r#"
        let t: Text<4> = "aé";
        let mut long = String::new();
        for _ in 0..100 { long.push_str("é€a"); }
        (long.char_count(), String::new().char_count(), [t.byte(1), t.byte(3), t.byte(4), t.byte(-1i64)])"#;
    let results = json!([[8, 4, 103], [true, true, false, true, true], ["", "a", "ab", "b"], "gr"]);
    [
        ("List<String>", shared.into(), Ok(json!(["abcd", "abce", "ab!", "abceabce", "x"]))),
        ("((u32, u32, u8), [bool; 5], List<String>, Text<4>)", compared.into(), Ok(results)),
        ("(u32, u32, [Option<u8>; 4])", counted.into(), Ok(json!([300, 0, [195, null, null, null]]))),
    ]
}

/// A position outside a list is a fault.
fn positions() -> [Case; 5] {
    ["a[2] = 1", "a.remove(2)", "a.insert(3, 1)", "a.swap(0, 2)", "a.clear(); a[0] = 1"].map(|change| {
        ("List<u8>", format!("let mut a = List::from([1u8, 2]); {change}; a"), Err(Reason::FaultIndexOutOfBounds))
    })
}

/// Without their releases and their growth in place, these would exhaust the heap of a ring kernel.
fn loops() -> [Case; 2] {
    let freed = "let mut big: List<u64> = List::new(); for n in 0..500 { big.push(n); }
                 let mut sum = 0u64; for _ in 0..30 { let mut copy = big; copy.push(1); sum += copy.len() as u64; } sum";
    let passed = r#"(0..500).fold(String::new(), |mut all, _| { all.push_str("word "); all }).len() as u64"#;
    [("u64", freed.into(), Ok(json!(15_030))), ("u64", passed.into(), Ok(json!(2_500)))]
}

/// Keys of several parts, and declared collections whose items grow.
fn nested() -> [Case; 3] {
    let keys = r#"let mut all: Dict<(u8, String, Text<3>), u32> = Dict::new();
        for n in 0..100u32 { all.insert(((n % 50) as u8, String::from(if n % 2 == 0 { "a" } else { "ab" }), "x"), n); }
        for n in 0..45u8 { all.remove(&(n, String::from("a"), "x")); all.remove(&(n, String::from("ab"), "x")); }
        all.remove(&(47, String::from("ab"), "y"));
        let mut left: List<u32> = List::new(); for n in all.values() { left.push(*n); } left"#;
    let positions = "let (mut all, mut few): (Set<u32>, Map<u32, u8, 4>) = (Set::new(), Map::new());
        for n in 0..400 { all.insert(n); }
        for n in 0..200 { all.remove(&(2 * n)); }
        assert!(few.insert(7, 1) && few.insert(5, 2));
        [all.position(&399), all.position(&1), all.position(&257), all.position(&256), few.position(&5), few.position(&0)]";
    let ring = "let mut ring: Ring<List<u8>, 2> = Ring::new(); for n in 0..3u8 { ring.push(List::from([n])); }
        let mut copy = ring; for list in copy.iter_mut() { list.push(9); } (ring, copy)";
    [
        ("List<u32>", keys.into(), Ok(json!([95, 96, 97, 98, 99]))),
        ("[Option<u32>; 6]", positions.into(), Ok(json!([199, 0, 128, null, 1, null]))),
        ("(Ring<List<u8>, 2>, Ring<List<u8>, 2>)", ring.into(), Ok(json!([[[1], [2]], [[1, 9], [2, 9]]]))),
    ]
}

fn cases() -> Vec<Case> {
    copies().chain(strings()).chain(positions()).chain(loops()).chain(nested()).collect()
}

/// The name of each actor type, and its state.
const PROBES: [(&str, &str); 2] = [("with_text", "pub text: String"), ("with_number", "pub n: u8")];

pub fn source() -> String {
    let (mut replies, mut arms) = (String::new(), String::new());
    for (case, (ty, block, _)) in cases().iter().enumerate() {
        replies += &format!("Is{case} {{ value: {ty} }},\n");
        arms += &format!("{case} => {{ let value: {ty} = {{ {block} }}; ctx.reply(Reply::Is{case} {{ value }}); }}\n");
    }
    let probe = |(name, state)| {
        format!(
            "#[ringhold::actor] pub mod {name} {{
                pub struct State {{ {state} }}
                pub struct Pair {{ pub name: String, pub list: List<u8> }}
                pub enum Message {{ Go {{ case: u32 }} }}
                pub enum Reply {{ {replies} }}
                fn pushed(mut list: List<u8>) -> List<u8> {{ list.push(9); list }}
                fn push_to(list: &mut List<u8>) -> u8 {{ list.push(7); 7 }}
                pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {{
                    let Message::Go {{ case }} = message;
                    match case {{ {arms} _ => {{}} }}
                }}
            }}"
        )
    };
    PROBES.map(probe).concat()
}

pub fn each_block_has_its_result(engine: Engine) {
    let mut shop = start(engine, &[]);
    for (name, _) in PROBES {
        shop.address(name);
        for (case, (_, block, expected)) in cases().into_iter().enumerate() {
            let reply = shop.ask_json(1, &json!({"Go": {"case": case}}));
            assert_eq!(reply.map(|reply| reply[format!("Is{case}")]["value"].clone()), expected, "{name}: {block}");
        }
    }
}
