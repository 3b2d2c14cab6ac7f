//! Tests the costs of values that grow, their names, and the manual's example.

use super::*;

/// Runs a block that ends with a value of the type `ty`, in a handler with a state that grows and in one without.
#[track_caller]
fn evaluate(ty: &str, block: &str) -> Result<Value, Reason> {
    let [first, second] = ["pub text: String", "pub n: u8"].map(|state| {
        let source = format!(
            "#[ringhold::actor] pub mod probe {{
                pub struct State {{ {state} }}
                pub enum Message {{ Go }}
                pub enum Reply {{ Is {{ value: {ty} }} }}
                fn pushed(mut list: List<u8>) -> List<u8> {{ list.push(9); list }}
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
