//! Compares random filters and orders with a plain evaluation on the Rust values.

use std::cmp::Ordering;

use super::account::{State, Status};
use super::*;
use crate::{Filter, Order};

/// A value as the model sees it. Every number of the model is exact in an `f64`.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
enum Modelled {
    Number(f64),
    Text(String),
}

type Account = (Key, State);
type Getter = fn(&Account) -> Option<Modelled>;

const NUMBERS: [f64; 9] = [-4e9, -300.0, -2.0, -1.5, 0.0, 0.5, 1.0, 2.0, 70_000.0];
const TEXTS: [&str; 6] = ["", "a", "a b", "ab", "it's", "é"];

const FIELDS: [(&str, Getter); 11] = [
    ("balance", |(_, state)| number(state.balance as f64)),
    ("rate", |(_, state)| number(state.rate)),
    ("score", |(_, state)| number(state.score)),
    ("limits.daily", |(_, state)| number(state.limits.daily)),
    ("limits.weekly", |(_, state)| number(state.limits.weekly?)),
    ("history[1]", |(_, state)| number(state.history[1])),
    ("recent[-2]", |(_, state)| number((*state.recent.iter().rev().nth(1)?)?)),
    ("recent.len", |(_, state)| number(state.recent.len() as u32)),
    (
        "status.Closed.code",
        |(_, state)| if let Status::Closed { code, .. } = state.status { number(code) } else { None },
    ),
    ("label", |(_, state)| Some(Modelled::Text(state.label.to_string()))),
    ("_name", |(key, _)| key.shown_name(&mut Default::default()).map(|name| Modelled::Text(name.into()))),
];

fn number(value: impl Into<f64>) -> Option<Modelled> {
    Some(Modelled::Number(value.into()))
}

fn accounts(dice: &mut Dice) -> Vec<Account> {
    let mut accounts: Vec<Account> = (0..120).map(|_| (dice.key(), random_state(dice))).collect();
    accounts.sort_by_key(|(key, _)| key.mix());
    accounts.dedup_by_key(|(key, _)| *key);
    accounts
}

fn random_state(dice: &mut Dice) -> State {
    let mut state = State::zeros();
    let mut float = || {
        let ordinary = dice.pick(&NUMBERS);
        dice.pick(&[ordinary, ordinary, ordinary, -0.0, f64::NAN, f64::NEG_INFINITY])
    };
    (state.rate, state.score) = (float() as f32, float());
    (state.balance, state.history[1]) = (dice.pick(&NUMBERS) as i64, dice.pick(&NUMBERS) as i32);
    state.limits.daily = dice.pick(&NUMBERS) as u32;
    state.limits.weekly = (dice.below(3) > 0).then(|| dice.pick(&NUMBERS) as i16);
    state.label = dice.pick(&TEXTS).parse().unwrap();
    let closed = Status::Closed { reason: Plain::zeros(), code: dice.pick(&NUMBERS) as i8 };
    state.status = dice.pick(&[Status::Open, Status::Frozen { until: u64::MAX }, closed, closed]);
    for _ in 0..dice.below(6) {
        state.recent.push((dice.below(4) > 0).then(|| dice.pick(&NUMBERS) as u16));
    }
    state
}

/// Returns a filter, and its truth for each account: 0 is false, 1 unknown, 2 true.
fn condition(dice: &mut Dice, accounts: &[Account], depth: u32) -> (String, Vec<u8>) {
    if depth == 0 {
        return comparison(dice, accounts);
    }
    let (left, truths) = condition(dice, accounts, depth - 1);
    let (word, join): (_, fn(u8, u8) -> u8) = match dice.below(3) {
        0 => return (format!("not {left}"), truths.iter().map(|truth| 2 - truth).collect()),
        1 => ("and", u8::min),
        _ => ("or", u8::max),
    };
    let (right, others) = condition(dice, accounts, depth - 1);
    (format!("({left} {word} {right})"), truths.iter().zip(others).map(|(a, b)| join(*a, b)).collect())
}

fn comparison(dice: &mut Dice, accounts: &[Account]) -> (String, Vec<u8>) {
    let (field, get) = dice.pick(&FIELDS);
    let mut constant = || match (dice.pick(&TEXTS), dice.pick(&NUMBERS)) {
        (text, _) if ["label", "_name"].contains(&field) => {
            (format!("'{}'", text.replace('\'', "''")), Modelled::Text(text.into()))
        }
        (_, number) => (dice.pick(&[format!("{number}"), format!("{number:e}")]), Modelled::Number(number)),
    };
    let ((a_text, a), (b_text, b)) = (constant(), constant());
    // Equality of names is that of keys, which the examples cover.
    let form = dice.below(if field == "_name" { 6 } else { 9 });
    let (text, test): (_, &dyn Fn(Modelled) -> bool) = match form {
        0 => (format!("{field} is not null"), &|_| true),
        1 => (format!("{field} < {a_text}"), &|value| value < a),
        2 => (format!("{field}>={a_text}"), &|value| value >= a),
        3 => (format!("{a_text} < {field}"), &|value| a < value),
        4 => (format!("{a_text} >= {field}"), &|value| a >= value),
        5 => (format!("{field} between {a_text} and {b_text}"), &|value| a <= value && value <= b),
        6 => (format!("{field} = {a_text}"), &|value| value == a),
        7 => (format!("{field} != {a_text}"), &|value| value != a),
        _ => (format!("{field} in ({a_text}, {b_text})"), &|value| value == a || value == b),
    };
    let of_null = u8::from(form != 0);
    (text, accounts.iter().map(|account| get(account).map_or(of_null, |value| 2 * u8::from(test(value)))).collect())
}

fn samples_of(accounts: &[Account]) -> Vec<Sample> {
    accounts.iter().map(|(key, state)| Sample { key: *key, state: state.to_bytes() }).collect()
}

#[test]
fn a_filter_selects_what_a_plain_evaluation_does() {
    let mut dice = Dice::new(2);
    let (accounts, ty) = (accounts(&mut dice), state());
    let samples = samples_of(&accounts);
    for round in 0..2000 {
        let (text, truths) = condition(&mut dice, &accounts, round % 4);
        let filter = Filter::parse(&text, &ty).unwrap_or_else(|error| panic!("{error}"));
        for ((sample, account), truth) in samples.iter().zip(&accounts).zip(truths) {
            assert_eq!(filter.matches(&sample.row()), truth == 2, "{text} on {account:?}");
        }
    }
}

#[test]
fn sort_keys_compare_as_their_values_do() {
    let mut dice = Dice::new(3);
    let accounts = accounts(&mut dice);
    let samples = samples_of(&accounts);
    for _ in 0..200 {
        let terms: Vec<_> =
            (0..=dice.below(3)).map(|_| (dice.pick(&FIELDS), dice.pick(&["", "asc", "desc"]))).collect();
        let text = terms.iter().map(|((field, _), way)| format!("{field} {way}")).collect::<Vec<_>>().join(",");
        let (order, mut keys) = (Order::parse(&text, &state()).unwrap(), Vec::new());
        samples.iter().for_each(|sample| order.push_key(&sample.row(), &mut keys));
        let key_bytes = order.key_bytes(&keys).unwrap();
        assert_eq!(keys.len(), samples.len() * key_bytes);
        let mut sorted: Vec<_> = keys.chunks(key_bytes).zip(&accounts).collect();
        sorted.sort_by_key(|(key, _)| *key);
        for [(_, a), (_, b)] in sorted.array_windows() {
            let by_terms = terms.iter().map(|((_, get), way)| compare(get(a), get(b), *way == "desc"));
            assert!(by_terms.fold(Ordering::Equal, Ordering::then).then(a.0.cmp(&b.0)).is_lt(), "{text}: {a:?}, {b:?}");
        }
    }
}

fn compare(a: Option<Modelled>, b: Option<Modelled>, is_descending: bool) -> Ordering {
    let rank = |value: &Option<Modelled>| (value.is_none(), matches!(value, Some(Modelled::Number(n)) if n.is_nan()));
    let by_value = a.partial_cmp(&b).unwrap_or(Ordering::Equal);
    rank(&a).cmp(&rank(&b)).then(if is_descending { by_value.reverse() } else { by_value })
}
