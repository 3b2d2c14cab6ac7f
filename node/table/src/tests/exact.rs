//! Decimals, dates and sets in filters, orders, text formats and columns.

use super::*;
use crate::{Columns, DataType, Filter, Order, Scales};

#[ringhold::actor]
pub mod invoice {
    pub struct State {
        pub total: Decimal,
        pub due: Date,
        pub tags: Set<Text<4>, 2>,
        pub lines: Ring<Option<Decimal>, 2>,
    }

    pub enum Message {
        Close,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// In ascending order.
const TOTALS: [&str; 7] = ["-1E+3", "-9.50", "-0.00", "1E-9", "996.12", "996.125", "16642.920"];

fn invoices(totals: &[&str]) -> Vec<Sample> {
    let invoice = |(at, total): (usize, &&str)| {
        let tags = &["a", "b"][..at % 3];
        let state =
            json!({"total": total, "due": format!("2026-01-0{}", at + 1), "tags": tags, "lines": [null, "0.5"]});
        let state = json::to_bytes(&invoice::State::describe(), &state, &names()).unwrap();
        Sample { key: Key((totals.len() - at) as u64), state }
    };
    totals.iter().enumerate().map(invoice).collect()
}

fn packed(totals: &[&str]) -> Rows {
    let (selection, mut bytes) = (Selection::parse(Some("*"), &invoice::State::describe()).unwrap(), Vec::new());
    for sample in invoices(totals) {
        selection.pack(&sample.row(), &mut bytes);
    }
    Rows::new(Arc::new(selection), bytes).unwrap()
}

#[test]
fn filters_and_orders_go_by_value() {
    let state = invoice::State::describe();
    let selected = |text: &str| -> Vec<usize> {
        let filter = Filter::parse(text, &state).unwrap_or_else(|error| panic!("{error}"));
        invoices(&TOTALS).iter().enumerate().filter(|(_, it)| filter.matches(&it.row())).map(|(at, _)| at).collect()
    };
    assert_eq!(selected("total > 996.12"), [5, 6]);
    assert_eq!(selected("total > '50'"), [4, 5, 6]);
    assert_eq!(selected("total in (0, -9.5, 16642.92, 996.1200000000000000000000000000001)"), [1, 2, 6]);
    assert_eq!(selected("total < -9.50000000000000000000000000000001"), [0]);
    assert_eq!(selected("total >= -9.49999999999999999999999999999999 and total < 1e-9"), [2]);
    assert_eq!(selected("due between '2026-01-02' and '2026-01-03'"), [1, 2]);
    assert_eq!(selected("tags['b'] is not null or tags.len = 0"), [0, 2, 3, 5, 6]);
    for (text, hint) in [("total > '1,5'", "write a decimal like"), ("due = '2026-01-02 09:30Z'", "no time of day")] {
        let error = Filter::parse(text, &state).unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }

    let order = Order::parse("total", &state).unwrap();
    let key_of = |sample: &Sample| {
        let mut key = Vec::new();
        order.push_key(&sample.row(), &mut key);
        key
    };
    assert!(invoices(&TOTALS).iter().map(key_of).is_sorted());
}

#[test]
fn json_keeps_the_places_and_a_set_is_an_array() {
    let values = packed(&TOTALS).values(1, &names());
    assert_eq!(values, [json!("-9.50"), json!("2026-01-02"), json!(["a"]), json!([null, "0.5"])]);
    let with = |field: &str, value: Value| {
        let mut state = json!({"total": 5, "due": "2026-01-31", "tags": [], "lines": []});
        state[field] = value;
        json::to_bytes(&invoice::State::describe(), &state, &names()).map_err(|error| error.to_string())
    };
    assert!(with("tags", json!(["b", "a"])).is_ok());
    for (field, value, hint) in [
        ("total", json!(0.1), "write it as text"),
        ("total", json!("1,200.00"), "write a decimal like"),
        ("due", json!("2026-01-31T09:30:00Z"), "no time of day"),
        ("tags", json!(["a", "a"]), "each item of a set once"),
    ] {
        assert!(with(field, value).is_err_and(|error| error.contains(hint)), "{hint}");
    }
}

#[test]
fn arrow_gets_the_places_that_all_batches_need_and_never_rounds() {
    let scaled = |totals: &[&str], scales: &Scales| {
        let mut columns = packed(totals).columns();
        columns.scale_decimals(scales).map(|()| columns).map_err(|error| error.to_string())
    };
    let places = |columns: Columns| columns.get("total").unwrap().data_type();
    let mut scales = Scales::default();
    scales.include(&packed(&TOTALS).columns());
    assert_eq!(scaled(&["1.5"], &scales).map(places), Ok(DataType::ScaledDecimal(9)));
    let none = Scales::default();
    assert_eq!(scaled(&["1E+35", "0.5000000"], &none).map(places), Ok(DataType::ScaledDecimal(2)));
    let error = scaled(&["1E+35", "0.125"], &none).unwrap_err();
    assert!(error.contains("`total`") && error.contains("36 digits before the point and 3 after"), "{error}");
    let columns = packed(&TOTALS).columns();
    assert_eq!(columns.get("due").unwrap().values::<i32>().unwrap()[0], 20_454);
}
