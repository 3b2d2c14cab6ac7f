//! Examples of the rows that filters select, and of how orders sort.

use super::*;
use crate::{Filter, Order, state_hash};

#[track_caller]
fn selects(text: &str, expected: &str) {
    let filter = Filter::parse(text, &state()).unwrap_or_else(|error| panic!("{error}"));
    let keys: Vec<_> = samples().iter().filter(|s| filter.matches(&s.row())).map(|s| s.key.to_string()).collect();
    assert_eq!(keys.join(" "), expected, "{text}");
}

#[track_caller]
fn sorts(text: &str, expected: &str) {
    let (order, mut samples) = (Order::parse(text, &state()).unwrap(), samples());
    samples.sort_by_key(|sample| {
        let mut key = Vec::new();
        order.push_key(&sample.row(), &mut key);
        key
    });
    assert_eq!(samples.map(|sample| sample.key.to_string()).join(" "), expected, "{text}");
}

#[test]
fn integers_are_compared_exactly() {
    selects("balance < 0", "alice");
    selects("0 > balance", "alice");
    selects("balance = 9223372036854775807", "bob");
    selects("balance = 9223372036854775806", "");
    selects("balance > 9223372036854775806.5", "bob");
    selects("total = 18_446_744_073_709_551_615 and total == 0xffff_ffff_ffff_ffff", "bob");
    selects("total >= 18446744073709551616", "");
    selects("total > -1 and total < 1e400 and balance > -1e400", "alice bob 7");
    selects("total = 1e3 and total = 1000.00 and total = 10000e-1 and total <> 1000.5", "alice");
    selects("balance between -5.5 and -.5", "alice");
    selects("balance not between -4.5 and +1e-30", "alice bob");
    selects("balance in (0.5, 3, 0, -5.5, -5)", "alice 7");
}

#[test]
fn floats_equal_what_they_print_as() {
    selects("rate = 0.1 and not rate > 0.1 and score = 2.5", "alice");
    selects("rate = -0 and rate < 1e-60", "7");
    selects("rate < -1e39 and rate = -inf", "bob");
    selects("score = NaN", "bob");
    selects("score > 1 or score <= 1", "alice 7");
    selects("score != 0", "alice bob");
    selects("score in (nan, 0, inf)", "bob 7");
}

#[test]
fn text_bools_and_variants_are_written_as_people_do() {
    selects(r#"label = 'it''s, "me"' and label = "it's, ""me""""#, "alice");
    selects("label = ''", "7");
    selects("label > '=' and label < 'it''s, \"me\" and far longer than the field'", "alice bob");
    selects("active", "alice");
    selects("NOT active AnD active = FALSE", "bob 7");
    selects("status = Open or 'Frozen' = status", "bob 7");
    selects("Closed = status and outcome = Err", "alice");
    selects("tier >= Silver", "alice");
    selects("status not in (Open, \"Closed\")", "bob");
    selects("active or balance = 0 and tier = Gold", "alice");
    selects("(active or balance = 0) and tier = Basic", "7");
}

#[test]
fn paths_reach_every_part_of_a_state() {
    selects(
        "limits.daily = 10 and limits.weekly = -3 and history[2] = 3 and pair.1.0 = -5 and pair[1][1] = 6",
        "alice",
    );
    selects("status.Closed.reason = 'fraud' and outcome.Err = Silver", "alice");
    selects("status.Frozen.until >= 0 and outcome.Ok = 12 and twice = 3", "bob");
    selects("owner.key = 'ING' and owner.type = 'bank'", "alice");
    selects("owner.key <= 7", "bob");
    selects("recent.len = 3 and recent[0] = 8 and recent[1] is null and recent[-1] = 9", "alice");
    selects("recent[-1] = 1 and recent[-2] is null and recent[1] is null", "bob");
    selects("visits['JFK'].daily = 2 and visits['JF'] is null and visits.len = 1", "alice");
}

#[test]
fn a_ring_that_has_wrapped_counts_from_its_oldest_item() {
    let mut account = account::State::zeros();
    (1..=5).for_each(|item| _ = account.recent.push(Some(item)));
    assert!(account.visits.insert("a".parse().unwrap(), account::Limits { daily: 1, weekly: None }));
    assert!(account.visits.insert("b".parse().unwrap(), account::Limits { daily: 2, weekly: Some(6) }));
    let samples = [Sample { key: Key(1), state: account.to_bytes() }];
    let values = rows(Some("recent[0], recent[2], recent[-2], visits[b].weekly"), &samples).values(0, &names());
    assert_eq!(values, [3, 5, 4, 6]);
}

#[test]
fn null_is_neither_true_nor_false() {
    selects("credit < 5", "alice");
    selects("not (credit < 5)", "bob");
    selects("credit not in (4)", "bob");
    selects("credit < 5 or balance = 0", "alice 7");
    selects("not (credit < 5 and balance != 0)", "bob 7");
    selects("credit is null and twice is null and owner is null and reminder is null", "7");
    selects("twice is not null and twice.Some is null", "alice");
    selects("status.Open is not null and limits is not null", "7");
    selects("status.Closed.code != 0", "alice");
}

#[test]
fn keys_are_found_by_name_and_by_number() {
    selects("_key = 'alice' and _name = 'alice' and _name = 'name:alice'", "alice");
    selects("_key in (7, 'bob')", "bob 7");
    selects("_name != 'alice'", "bob 7");
    selects("_name is null and _key = '7'", "7");
    selects("_name >= 'b'", "bob");
    selects("_handled = 7 and _faults = 2", "alice bob 7");
    selects(&format!("_shard = {}", ringhold_actor::id::shard_of(Key(7))), "7");
    let hashed = Sample::new("hash:a long name", json!({}));
    assert!(Filter::parse("_name = 'hash:a long name'", &state()).unwrap().matches(&hashed.row()));
}

#[test]
fn nulls_are_last_in_both_directions() {
    sorts("balance", "alice 7 bob");
    sorts("-total", "bob alice 7");
    sorts("credit ASC", "alice bob 7");
    sorts("credit desc", "bob alice 7");
    sorts("score desc", "alice 7 bob");
    sorts("active desc, _name desc", "alice bob 7");
    sorts("status", "7 bob alice");
    sorts("_handled", "7 bob alice");
}

#[test]
fn no_name_hides_a_field() {
    let ty = awkward::State::describe();
    let state = awkward::State { _key: 1, and: 2, not: true, desc: 3, ..Plain::zeros() }.to_bytes();
    let row = Row { key: Key(9), handled: 0, faults: 0, state: &state };
    for text in ["_key = 9 and `_key` = 1", "and = 2 and and > 1", "not = true and `not`", "not not = false"] {
        assert!(Filter::parse(text, &ty).unwrap().matches(&row), "{text}");
    }
    assert!(Order::parse("desc desc, not", &ty).is_ok());
    let whole = Selection::parse(None, &ty).unwrap();
    assert_eq!(whole.names()[..6], ["_key", "_name", "_handled", "_faults", "`_key`", "and"]);
    assert_eq!(Selection::parse(Some(&whole.names().join(",")), &ty).unwrap().names(), whole.names());
}

#[test]
fn the_hash_of_a_state_tells_layouts_apart_and_is_the_same_in_every_build() {
    assert_ne!(state_hash(&state()), state_hash(&awkward::State::describe()));
    let described =
        r#"Struct(Struct { name: "(u8)", size: 1, align: 1, fields: [Field { name: "0", offset: 0, ty: U8 }] })"#;
    let ty = Type::structure("(u8)", 1, 1, &[("0", 0, u8::describe, None)]);
    assert_eq!(state_hash(&ty), ringhold_actor::id::fnv1a(described.as_bytes()));
}
