//! Rows of a state with much unused capacity, between a node and a client.

use ringhold_actor::actor::Actor;

use super::*;
use crate::Received;

#[ringhold::actor(key = Text<10>)]
pub mod cart {
    pub struct Line {
        pub note: Text<600>,
        pub price: Option<f64>,
    }

    pub struct State {
        pub total: u64,
        pub lines: Map<Text<8>, Line, 8>,
        pub recent: Ring<Text<700>, 2>,
    }

    pub enum Message {
        Clear,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

const CARTS: u64 = 400;

fn state_of(number: u64) -> Vec<u8> {
    let lines: serde_json::Map<_, _> = (0..number % 4)
        .map(|at| (format!("sku{at}"), json!({"note": format!("for {number}"), "price": 1.5})))
        .collect();
    let state = json!({"total": number, "lines": lines, "recent": vec!["seen"; number as usize % 3]});
    let ty = cart::Actor::schema().state;
    let mut state = json::to_bytes(&ty, &state, &TypeNames::default()).unwrap();
    state[ty.key_at(ty.key_type()).unwrap()] = b'c';
    state
}

#[test]
fn a_client_gets_the_same_rows_in_bounded_batches() {
    let ty = cart::Actor::schema().state;
    for (columns, is_packed) in [
        (None, true),
        (Some("_name, _faults, lines"), true),
        (Some("recent[-1], recent, total, _handled"), true),
        (Some("_key, total"), false),
    ] {
        let selection = Arc::new(Selection::parse(columns, &ty).unwrap());
        let (mut plain, mut sent) = (Vec::new(), Vec::new());
        for number in 0..CARTS {
            let row = Row { key: Key(number), handled: 7, faults: 1, state: &state_of(number) };
            selection.pack(&row, &mut plain);
            selection.send(&row, &mut sent);
        }
        assert_eq!(10 * sent.len() < plain.len(), is_packed, "{columns:?}");

        let (mut received, mut taken) = (Received::new(sent.clone()), Vec::new());
        while !received.is_empty() {
            let rows = received.take(&selection, u64::MAX).unwrap();
            assert!(rows.as_bytes().len() < (1 << 20) + selection.row_bytes());
            taken.extend_from_slice(rows.as_bytes());
        }
        assert!(taken == plain, "{columns:?}");
        assert_eq!(Received::new(sent.clone()).take(&selection, 3).unwrap().len(), 3);
        let first = selection.sent_bytes(&sent).unwrap();
        assert!(Received::new(sent[..first - 1].to_vec()).take(&selection, 3).is_none());
    }
}

#[test]
fn a_stored_state_is_sent_as_it_is() {
    let ty = cart::Actor::schema().state;
    let selection = Selection::parse(None, &ty).unwrap();
    let (state, mut stored) = (state_of(3), Vec::new());
    ringhold_actor::schema::packed::Packing::of(&ty).pack(&state, &mut stored);
    let row = Row { key: Key(3), handled: 7, faults: 1, state: &state };
    let (mut from_plain, mut from_stored) = (Vec::new(), Vec::new());
    selection.send(&row, &mut from_plain);
    assert!(selection.sends_stored());
    selection.send_stored(&Row { state: &stored, ..row }, &mut from_stored);
    assert_eq!(from_plain, from_stored);
}
