//! Tests the methods, copies and delivery of values that grow.

use ringhold_actor::event::Event;
use ringhold_actor::id::reserved::ANSWERS;

use super::*;

/// Runs a block that ends with a value of the type `ty`, in a handler with a state that grows and in one without.
#[track_caller]
fn evaluate(ty: &str, block: &str) -> Result<Value, Reason> {
    let [first, second] = ["pub text: String", "pub n: u8"].map(|state| {
        let source = format!(
            "#[ringhold::actor] pub mod probe {{
                pub struct State {{ {state} }}
                pub struct Pair {{ pub name: String, pub list: List<u8> }}
                pub enum Message {{ Go }}
                pub enum Reply {{ Is {{ value: {ty} }} }}
                fn pushed(mut list: List<u8>) -> List<u8> {{ list.push(9); list }}
                fn push_to(list: &mut List<u8>) -> u8 {{ list.push(7); 7 }}
                pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {{
                    let value = {{ {block} }};
                    ctx.reply(Reply::Is {{ value }});
                }}
            }}"
        );
        start(&source).ask_json(1, &json!("Go")).map(|reply| reply["Is"]["value"].clone())
    });
    assert_eq!(first, second, "{block}");
    first
}

#[test]
fn an_assignment_copies_the_value() {
    for (block, expected) in [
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
        ("let mut a = List::from([1u8]); let r = &a; let b = *r; a[0] = 2; (a, b)", json!([[2], [1]])),
        ("let mut a = List::from([1u8, 2]); for n in a { a[1] = 5; a.push(n); } (a, a)", json!([[1, 5, 1, 2], [1, 5, 1, 2]])),
        ("let mut a = List::from([1u8]); let b = a; a = pushed(a); a[0] = 2; (a, b)", json!([[2, 9], [1]])),
        (
            "let mut a = List::from([1u8]); loop { a = { let mut b = a; b[0] = 2; if b[0] == 2 { break; } b }; } (a, a)",
            json!([[1], [1]]),
        ),
    ] {
        assert_eq!(evaluate("(List<u8>, List<u8>)", block), Ok(expected), "{block}");
    }
}

#[test]
fn strings_share_no_changes() {
    let block = r#"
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
    assert_eq!(evaluate("List<String>", block), Ok(json!(["abcd", "abce", "ab!", "abceabce", "x"])));
}

#[test]
fn strings_are_searched_compared_and_sorted_by_their_bytes() {
    let block = r#"
        let s = String::from("größer");
        let t: Text<8> = "grö";
        let mut copy: Text<4> = "";
        assert!(copy.push_str(String::from("gr")));
        let mut words = List::from([String::from("b"), String::from("ab"), String::new(), String::from("a")]);
        words.sort();
        ((s.len() as u32, s.find("ß").unwrap_or(99) as u32, s.byte(0).unwrap_or(0)), [s.starts_with(t), s.ends_with("er"), s.contains("x"), s == "größer", s < String::from("h")], words, copy)"#;
    let expected = json!([[8, 4, 103], [true, true, false, true, true], ["", "a", "ab", "b"], "gr"]);
    assert_eq!(evaluate("((u32, u32, u8), [bool; 5], List<String>, Text<4>)", block), Ok(expected));
}

#[test]
fn a_position_outside_a_list_is_a_fault() {
    for change in ["a[2] = 1", "a.remove(2)", "a.insert(3, 1)", "a.swap(0, 2)", "a.clear(); a[0] = 1"] {
        let block = format!("let mut a = List::from([1u8, 2]); {change}; a");
        assert_eq!(evaluate("List<u8>", &block), Err(Reason::FaultIndexOutOfBounds), "{change}");
    }
}

#[test]
fn a_loop_frees_what_its_iterations_drop() {
    let block = "let mut big: List<u8> = List::new(); for _ in 0..100_000 { big.push(1); }
                 let mut sum = 0u64; for _ in 0..4_000 { sum += pushed(big).len() as u64; } sum";
    assert_eq!(evaluate("u64", block), Ok(json!(400_004_000)));
}

#[test]
fn usual_loops_copy_no_list() {
    for body in [
        "for x in big { if x == 0 { out.push(x); } break; }",
        "big = pushed(big);",
        "if let Some(list) = some.as_mut() { list.push(1); }",
    ] {
        let block = format!(
            "let mut big = (0..100_000).fold(List::from([0u8]), |mut all, _| {{ all.push(1); all }});
             let (mut some, mut out) = (Some(big), List::from([0u8]));
             for _ in 0..5_000 {{ {body} }}
             big.len() as u32 + out.len() as u32 + some.map_or(0, |list| list.len() as u32)"
        );
        assert_eq!(evaluate("u32", &block), Ok(json!(205_003)), "{body}");
    }
}

#[test]
fn the_example_in_the_manual_works() {
    let page = include_str!("../../../../docs/growing-values.md");
    let mut shop = start(page.split("```").nth(1).unwrap().trim_start_matches("rust"));
    for text in ["tea at five", "coffee"] {
        shop.send_json(Kind::Tell, 1, &json!({"Post": {"by": "ada", "text": text}}));
    }
    let found = json!({"Found": {"posts": [{"by": "ada", "text": "tea at five"}]}});
    assert_eq!(shop.ask_json(1, &json!({"Search": {"word": "tea"}})), Ok(found));
    assert_eq!(shop.state_json(1)["counts"], json!({"ada": 2}));
}

#[test]
fn a_program_may_have_its_own_types_with_these_names() {
    let source = "#[ringhold::actor] pub mod probe {
        pub struct List { pub n: u8 }
        pub enum Dict { Empty }
        pub struct State { pub own: List, pub dict: Dict, pub text: String }
        pub enum Message { Go }
        impl List { fn new() -> List { List { n: 1 } } }
        pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) { state.own = List::new(); }
    }";
    let mut shop = start(source);
    shop.send_json(Kind::Tell, 1, &json!("Go"));
    assert_eq!(shop.state_json(1), json!({"own": {"n": 1}, "dict": "Empty", "text": ""}));
}

#[test]
fn a_string_that_is_passed_along_grows_in_place() {
    let block = r#"
        let all = (0..200_000).fold(String::new(), |mut all, _| { all.push_str("word "); all });
        let mut a = String::from("x");
        let mut b = a;
        b.push_str("y");
        let (mut c, mut d) = (b, b.substring(1, 2));
        c.push_str("1");
        b.push_str("2");
        d.push_str("3");
        a.push_str("4");
        let words = List::from([a, b, c, d]);
        (all.len() as u32, words, words.iter().max().unwrap_or(a), words.iter().min_by_key(|word| **word).copied().unwrap_or(b))"#;
    let expected = json!([1_000_000, ["x4", "xy2", "xy1", "y3"], "y3", "x4"]);
    assert_eq!(evaluate("(u32, List<String>, String, String)", block), Ok(expected));
}

const RELAY: &str = r#"
#[ringhold::actor]
pub mod relay {
    pub struct State {
        #[default("hello")]
        pub greeting: String,
        pub heard: List<String>,
        pub waiting: List<Asker>,
        pub timers: Dict<u8, Timer>,
    }
    pub enum Message {
        Pass { words: List<String>, hops: u64 },
        Later { word: String },
        Due { timer: Timer, word: String },
        Wait,
        Wake { word: String },
        Hear { word: String },
        Forward { word: String },
        Stop,
    }
    pub enum Reply { Words { words: List<String> } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { mut words, hops } => {
                words.push(state.greeting);
                state.heard = words;
                if hops > 0 {
                    ctx.send(id(hops + 10), Message::Pass { words, hops: hops - 1 });
                }
            }
            Message::Later { word } => {
                let timer = ctx.timer();
                state.timers.insert(1, timer);
                ctx.send_after(1, ctx.id(), Message::Due { timer, word });
            }
            Message::Due { word, .. } | Message::Hear { word } => state.heard.push(word),
            Message::Wait => return state.waiting.push(ctx.asker()),
            Message::Wake { word } => while let Some(asker) = state.waiting.pop() {
                ctx.answer(asker, Reply::Words { words: List::from([word]) });
            },
            Message::Forward { word } => return ctx.forward(id(2u64), Message::Hear { word }),
            Message::Stop => ctx.stop(),
        }
        ctx.emit(Reply::Words { words: state.heard });
        ctx.reply(Reply::Words { words: state.heard });
    }
}"#;

fn is_deferred_answer((header, payload): &&(Header, Vec<u8>)) -> bool {
    header.to().type_id == ANSWERS && Event::read(header, payload).is_none()
}

fn words(of: &[&str]) -> Value {
    json!({"Words": {"words": of}})
}

#[test]
fn messages_timers_events_and_broadcasts_carry_values_that_grow() {
    let mut shop = start(RELAY);
    let long = "x".repeat(20_000);
    shop.ask_json(1, &json!({"Pass": {"words": [long], "hops": 2}})).unwrap();
    assert_eq!(shop.state_json(11)["heard"], json!([long, "hello", "hello", "hello"]));
    assert_eq!(shop.output.iter().filter(|(header, payload)| Event::read(header, payload).is_some()).count(), 3);

    assert_eq!(shop.ask_json(2, &json!({"Later": {"word": "soon"}})), Ok(words(&[])));
    shop.send_json(Kind::Ask, 3, &json!({"Forward": {"word": "on"}}));
    shop.settle();
    let (_, answer) = shop.output.iter().find(is_deferred_answer).unwrap();
    let of = &shop.first_type().schema.reply;
    let answer = json::from_bytes(of, &payload::split(of, answer).unwrap().0, &TypeNames::default());
    assert_eq!(answer, Some(words(&["soon", "on"])));
    let key = shop.key(2).key;
    let shard = Key::of_broadcast(ringhold_actor::id::shard_of(key));
    let of = shop.first_type();
    let message = json::to_bytes(&of.schema.message, &json!({"Hear": {"word": "all"}}), &TypeNames::default()).unwrap();
    shop.push(Kind::Every, ActorId::new(of.type_id, shard), &payload::packed(&of.schema.message, message));
    assert_eq!(shop.state_json(2)["heard"], json!(["soon", "on", "all"]));
}

#[test]
fn askers_wait_in_a_list() {
    let mut shop = start(RELAY);
    let answers = |shop: &mut Shop, last: Value| {
        shop.output.clear();
        (0..3).for_each(|_| shop.send_json(Kind::Ask, 1, &json!("Wait")));
        shop.send_json(Kind::Tell, 1, &last);
        shop.settle();
        let later = shop.output.iter().filter(is_deferred_answer);
        // An answer ends with its kind, its reason and two more bytes.
        later.map(|(_, payload)| Reason::from_u8(payload[payload.len() - 3])).collect::<Vec<_>>()
    };
    assert_eq!(answers(&mut shop, json!({"Wake": {"word": "up"}})), [None; 3]);
    assert_eq!(answers(&mut shop, json!("Stop")), [Some(Reason::NoReply); 3]);
}

#[test]
fn a_message_with_a_key_twice_is_malformed() {
    let source = "#[ringhold::actor] pub mod probe {
        pub struct State { pub all: Set<u8> }
        pub enum Message { Keep { all: Set<u8> } }
        pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
            let Message::Keep { all } = message;
            state.all = all;
        }
    }";
    let mut shop = start(source);
    let to = ActorId::new(shop.first_type().type_id, Key(1));
    let packed = |items: [u8; 4]| [[12, 0, 0, 0xfe], [0; 4], items].concat();
    shop.push(Kind::Tell, to, &packed([3, 5, 6, 7]));
    for wrong in [packed([3, 1, 2, 1]), packed([4, 1, 2, 3]), vec![0; 24], vec![]] {
        shop.output.clear();
        shop.push(Kind::Ask, to, &wrong);
        shop.settle();
        assert_eq!(shop.output[0].0.reason(), Some(Reason::Malformed), "{wrong:?}");
    }
    assert_eq!(shop.state_json(1), json!({"all": [5, 6, 7]}));
}
