//! The errors for invalid texts. In each example, `§` marks where the caret must be.

use super::*;
use crate::{Error, Filter, Order};

#[track_caller]
fn check<T>(parse: impl Fn(&str, &Type) -> Result<T, Error>, examples: &[(&str, &str)]) {
    for (marked, expected) in examples {
        let text = marked.replace('§', "");
        let Err(error) = parse(&text, &state()) else { panic!("`{text}` was accepted") };
        assert!(error.what.contains(expected) && Some(error.at) == marked.find('§'), "{marked}: {error}");
    }
}

#[test]
fn unknown_names_are_told_the_nearest() {
    let examples = [
        ("§balanse < 0", "unknown field `balanse`; did you mean `balance`?"),
        ("§balanse = total", "did you mean `balance`?"),
        ("0 < §Balance", "did you mean `balance`?"),
        ("§zzz = 1", "known: balance, total,"),
        ("§daily = 1", "did you mean `limits.daily`?"),
        ("limits.§dayly = 1", "`limits` has no field `dayly`; did you mean `daily`?"),
        ("status = §open", "`status` has no variant `open`; did you mean `Open`?"),
        ("status in (Open, §'Closd')", "did you mean `Closed`?"),
        ("status.§reason = 'x'", "did you mean `status.Closed.reason`?"),
        ("owner.§kye = 1", "did you mean `key`?"),
        ("balance.§cents = 1", "`balance` is a number (i64), and has no fields"),
        ("label[§0] = 1", "`label` is text, and has no items"),
        ("history.§0 = 1", "`history[0]`"),
        ("history[§3] = 1", "from 0 to 2"),
        ("recent[§-4] = 1", "from -3 to 2"),
        ("recent.§items = 1", "write `.len`"),
        ("visits[§'toolong'] is null", "text of up to 4 bytes"),
    ];
    check(Filter::parse, &examples);
}

#[test]
fn values_of_different_types_are_not_compared() {
    let examples = [
        ("label < §5", "`label` is text, and cannot be compared with a number"),
        ("balance = §'5'", "write a number, without quotes"),
        ("§'5' = balance", "cannot be compared with text"),
        ("label = §alice", "write text in quotes, \"alice\""),
        ("_key = §alice", "write text in quotes"),
        ("_name = §5", "compare `_key` with numbers"),
        ("_key = §'far too long'", "hash:far too long"),
        ("_key < §'bob'", "only `_name` is ordered as text"),
        ("active = §1", "`true` or `false`"),
        ("tier = §1", "one of Basic, Silver, Gold"),
        ("credit = §NULL", "`credit is null`"),
        ("score < §NaN", "NaN has no order"),
        ("score < §1e999", "too large"),
        ("owner.type < §'bank'", "no order"),
        ("balance < §total", "not with another field"),
        ("balance < §limits.daily", "not with another field"),
        ("status = §Status.Open", "a variant alone"),
        ("§\"balance\" < 0", "quotes make text"),
        ("§1 = 1", "has no field"),
        ("§limits = 1", "such as `limits.daily`"),
        ("§history = 1", "such as `history[0]`"),
        ("§recent = 1", "`recent.len`"),
        ("§owner = 'ING'", "`owner.key`"),
    ];
    check(Filter::parse, &examples);
}

#[test]
fn wrong_syntax_is_told_what_to_write() {
    let examples = [
        ("§ \n", "the filter is empty"),
        ("balance <§ ", "ends too early: expected a constant"),
        ("balance§", "expected an operator"),
        ("active and§", "expected a comparison"),
        ("active and §or active", "expected a comparison"),
        ("active §active", "expected `and`, `or` or the end"),
        ("§(active or (active)", "this `(` has no `)`"),
        ("active§)", "this `)` has no `(`"),
        ("balance in (§)", "expected a constant"),
        ("balance in §1, 2", "in parentheses"),
        ("balance between 1 §or 2", "upper bound"),
        ("balance not §= 1", "chained"),
        ("active is §true", "`null`"),
        ("history[1 §= 1", "`]`"),
        ("limits. §= 1", "a field after the dot"),
        ("label = §'open", "no closing '"),
        ("§`label = 1", "no closing backtick"),
        ("active §&& active", "write `and` instead of `&&`"),
        ("active §|| active", "write `or`"),
        ("§!active", "write `not`"),
        ("balance §=> 1", "write `>=`"),
        ("label = §‘a’", "typographic quote"),
        ("balance < §−1", "typographic dash"),
        ("balance < §10k", "`10k` is not a number"),
        ("balance < §1.2.3", "not a number"),
        ("balance < 1§,000", "without commas"),
        ("balance §+ 1 < 0", "no arithmetic"),
        ("0 < balance §< 5", "`between`"),
        ("§abs(balance) < 5", "no functions"),
        ("label §like 'a%'", "no `like`"),
        ("active§;", "unexpected character `;`"),
    ];
    check(Filter::parse, &examples);
}

#[test]
fn limits_hold_exactly() {
    let accepts = |text: &str| assert!(Filter::parse(text, &state()).is_ok());
    let (comparisons, padded) = (["active"; 64].join(" or "), format!("{:4096}", "active"));
    accepts(&comparisons);
    accepts(&padded);
    accepts(&format!("{}active{}", "(".repeat(64), ")".repeat(64)));
    accepts(&format!("_key in ({})", ["1"; 1000].join(",")));
    let examples = [
        (&*format!("{comparisons} or §active"), "more than 64 comparisons"),
        (&format!("{padded}§ "), "4097 bytes, and the limit is 4096"),
        (&format!("{}§{}", "(".repeat(65), "(".repeat(4000)), "more than 64 deep"),
        (&format!("{}§{}active", "not ".repeat(65), "not ".repeat(900)), "more than 64 deep"),
    ];
    check(Filter::parse, &examples);
    let awkward = awkward::State::describe();
    assert!(Order::parse("essay", &awkward).unwrap_err().what.contains("the limit is 1024"));
    let wide = <(ringhold_actor::collections::Map<u8, [u8; 40_000], 1>, u8)>::describe();
    assert!(Selection::parse(Some("`0`[1], `0`[2], `0`[3]"), &wide).is_ok());
    assert!(Selection::parse(Some("`0`[1], `0`[2], `0`[3], `0`[4]"), &wide).unwrap_err().what.contains("bytes a row"));
}

#[test]
fn wrong_orders_and_columns_say_where() {
    let orders = [
        ("§", "the sort order is empty"),
        ("balance §down", "`asc`, `desc`"),
        ("-balance §desc", "once"),
        ("balance,§", "expected a field"),
        ("total, §history", "cannot be sorted as a whole"),
    ];
    check(Order::parse, &orders);
    let columns = [
        ("§", "the list of columns is empty"),
        ("_name, §balanse", "did you mean `balance`?"),
        ("balance §total", "`,`"),
        ("§\"balance\"", "without quotes"),
        ("pair.0, §pair[0]", "`pair.0` is in the list twice"),
        ("total, §*", "`total` is in the list twice"),
    ];
    check(|text, state| Selection::parse(Some(text), state), &columns);
}

#[test]
fn an_error_is_short_and_safe_to_print() {
    let shown = |text: &str| Filter::parse(text, &state()).unwrap_err().to_string();
    assert_eq!(
        shown("label = 'é中'\nand totl > 1"),
        "unknown field `totl`; did you mean `total`?\n  label = 'é中' and totl > 1\n                    ^"
    );
    let long = "\x1b[2J\u{202e}\r".repeat(400);
    for text in [format!("_key = '{long}'"), format!("`{long}` = 1"), format!("label = '{long}' x"), long.repeat(9)] {
        let shown = shown(&text);
        assert!(shown.chars().count() < 550 && shown.lines().count() == 3, "{shown:?}");
        assert!(!shown.contains(['\x1b', '\r', '\u{202e}']), "{shown:?}");
    }
}

#[test]
fn no_text_and_no_state_causes_a_panic() {
    let paths = "balance rate label active status status.Closed.reason twice owner owner.key owner.type recent recent[-1] \
                 recent.len visits[a].weekly visits outcome.Err history[1] pair _name _key _shard *";
    let others =
        "= != < >= ( ) [ ] , . - and or not in is null between desc 0 1.5 1e 0x .5 'a' '' \" ` é Open NaN true";
    let (paths, others): (Vec<_>, Vec<_>) = (paths.split_whitespace().collect(), others.split(' ').collect());
    let (mut dice, ty, mut accepted) = (Dice::new(1), state(), 0);
    let samples: Vec<Sample> = (0..40).map(|_| dice.garbage()).collect();
    for _ in 0..20_000 {
        let mut text = dice.pick(&paths).to_owned();
        for _ in 0..dice.below(5) {
            let words = if dice.below(5) == 0 { &paths } else { &others };
            text.extend([dice.pick(&[" ", " ", ""]), dice.pick(words)]);
        }
        match Filter::parse(&text, &ty) {
            Ok(filter) => accepted += samples.iter().filter(|sample| filter.matches(&sample.row())).count().min(1),
            Err(error) => assert!(text.is_char_boundary(error.at) && error.to_string().ends_with('^'), "{text}"),
        }
        if let Ok(order) = Order::parse(&text, &ty) {
            order.push_key(&samples[dice.below(samples.len())].row(), &mut Vec::new());
        }
    }
    assert!(accepted > 100, "{accepted}");
    for columns in paths {
        let (rows, mut lines) = (rows(Some(columns), &samples), Vec::new());
        rows.write_json_lines(&names(), &mut lines);
        assert_eq!(serde_json::Deserializer::from_slice(&lines).into_iter::<Value>().flatten().count(), samples.len());
        rows.write_csv(&names(), &mut lines);
        assert!(rows.columns().iter().all(|column| column.len() == samples.len()));
    }
}
