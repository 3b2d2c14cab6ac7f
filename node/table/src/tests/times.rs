//! Timestamps and durations in filters, orders, text formats and columns.

use super::*;
use crate::columns::DataType;
use crate::{Filter, Order};

#[ringhold::actor]
pub mod visit {
    pub struct State {
        pub seen: Timestamp,
        pub stay: Option<Duration>,
    }

    pub enum Message {
        Leave,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Leave => state.stay = None,
        }
    }
}

fn visits() -> [Sample; 3] {
    let states = [
        ("ada", json!({"seen": "2026-01-31T09:30:00Z", "stay": "90s"})),
        ("bob", json!({"seen": "1969-12-31T23:59:59.5Z", "stay": "2h"})),
        ("eve", json!({"seen": "2026-02-01", "stay": null})),
    ];
    states.map(|(key, state)| Sample {
        key: key.parse().unwrap(),
        state: json::to_bytes(&visit::State::describe(), &state, &names()).unwrap(),
    })
}

#[test]
fn times_are_compared_with_text_and_never_with_numbers() {
    let state = visit::State::describe();
    let selected = |text: &str| {
        let filter = Filter::parse(text, &state).unwrap_or_else(|error| panic!("{error}"));
        visits().map(|sample| filter.matches(&sample.row()))
    };
    assert_eq!(selected("seen < '2026-02-01'"), [true, true, false]);
    assert_eq!(selected("seen = '2026-01-31 10:30+01:00'"), [true, false, false]);
    assert_eq!(selected("stay between '1m' and '1h'"), [true, false, false]);
    for (text, hint) in [("stay > 90", "\"1.5s\""), ("seen > '2026-01-31 09:30'", "time zone")] {
        let error = Filter::parse(text, &state).unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }

    let order = Order::parse("seen", &state).unwrap();
    let [ada, bob, eve] = visits().map(|sample| {
        let mut key = Vec::new();
        order.push_key(&sample.row(), &mut key);
        key
    });
    assert!(bob < ada && ada < eve);
}

#[test]
fn times_are_text_in_json_and_have_their_own_column_types() {
    let selection = Selection::parse(Some("seen, stay"), &visit::State::describe()).unwrap();
    let mut bytes = Vec::new();
    visits().iter().for_each(|sample| selection.pack(&sample.row(), &mut bytes));
    let rows = Rows::new(Arc::new(selection), bytes).unwrap();
    assert_eq!(rows.values(1, &names()), [json!("1969-12-31T23:59:59.500000Z"), json!("7200s")]);

    let columns = rows.columns();
    let (seen, stay) = (columns.get("seen").unwrap(), columns.get("stay").unwrap());
    assert_eq!((seen.data_type(), stay.data_type()), (DataType::I64, DataType::I64));
    assert_eq!(seen.time(), Some(ringhold_actor::time::Kind::Timestamp));
    assert_eq!(stay.time(), Some(ringhold_actor::time::Kind::Duration));
    assert_eq!((seen.values::<i64>().unwrap()[1], stay.values::<i64>().unwrap()[0]), (-500_000, 90_000_000));
    assert!(stay.is_null(2));
}
