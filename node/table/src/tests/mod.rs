//! An actor with a field of every kind, and rows of it.

mod arrow;
mod columns;
mod errors;
mod exact;
mod filters;
mod formats;
mod keys;
mod model;
mod sent;
mod times;

use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::id::Key;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::Type;
use serde_json::{Value, json};

use crate::{Row, Rows, Selection};

#[ringhold::actor]
pub mod account {
    pub struct Limits {
        pub daily: u32,
        pub weekly: Option<i16>,
    }

    pub enum Status {
        Open,
        Frozen { until: u64 },
        Closed { reason: Text<6>, code: i8 },
    }

    pub enum Tier {
        Basic,
        Silver,
        Gold,
    }

    pub struct State {
        pub balance: i64,
        pub total: u64,
        pub active: bool,
        pub rate: f32,
        pub score: f64,
        pub label: Text<12>,
        pub limits: Limits,
        pub history: [i32; 3],
        pub pair: (u8, (i8, u16)),
        pub credit: Option<i64>,
        pub twice: Option<Option<u8>>,
        pub status: Status,
        pub tier: Tier,
        pub outcome: Result<u16, Tier>,
        pub owner: ActorId,
        pub reminder: Timer,
        pub recent: Ring<Option<u16>, 3>,
        pub visits: Map<Text<4>, Limits, 2>,
    }

    pub enum Message {
        Close,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Close => state.active = false,
        }
    }
}

/// Its fields have the names of keywords and of a table's own columns.
#[ringhold::actor]
pub mod awkward {
    pub struct State {
        pub _key: u8,
        pub and: u8,
        pub not: bool,
        pub desc: u8,
        pub essay: Text<2000>,
    }

    pub enum Message {
        Clear,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Clear => state.and = 0,
        }
    }
}

/// A row that owns its state.
struct Sample {
    key: Key,
    state: Vec<u8>,
}

impl Sample {
    /// Makes an account with these fields, and zeros in the others.
    fn new(key: &str, fields: Value) -> Sample {
        let ty = state();
        let mut whole = json::from_bytes(&ty, &vec![0; ty.size()], &names()).unwrap();
        whole.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        Sample { key: key.parse().unwrap(), state: json::to_bytes(&ty, &whole, &names()).unwrap() }
    }

    fn row(&self) -> Row<'_> {
        Row { key: self.key, handled: 7, faults: 2, state: &self.state }
    }
}

fn state() -> Type {
    account::State::describe()
}

fn names() -> TypeNames {
    TypeNames::new(["account", "bank"])
}

/// Returns alice, who has something in every field; bob, who has extremes; and 7, which is new.
fn samples() -> [Sample; 3] {
    let alice = json!({
        "balance": -5, "total": 1000, "active": true, "rate": 0.1, "score": 2.5, "label": "it's, \"me\"",
        "limits": {"daily": 10, "weekly": -3}, "history": [1, 2, 3], "pair": [4, [-5, 6]], "credit": 4, "twice": {"Some": null},
        "status": {"Closed": {"reason": "fraud", "code": -1}}, "tier": "Gold", "outcome": {"Err": "Silver"},
        "owner": {"type": "bank", "key": "ING"}, "recent": [8, null, 9], "visits": {"JFK": {"daily": 2, "weekly": null}},
    });
    let bob = json!({
        "balance": i64::MAX, "total": u64::MAX, "rate": "-inf", "score": "NaN", "label": "=1+1", "credit": 9,
        "twice": {"Some": 3}, "status": {"Frozen": {"until": 99}}, "outcome": {"Ok": 12}, "recent": [1],
        "owner": {"type": "account", "key": 7},
    });
    [Sample::new("alice", alice), Sample::new("bob", bob), Sample::new("7", json!({}))]
}

fn rows(columns: Option<&str>, samples: &[Sample]) -> Rows {
    let selection = Selection::parse(columns, &state()).unwrap_or_else(|error| panic!("{error}"));
    let mut bytes = Vec::new();
    samples.iter().for_each(|sample| selection.pack(&sample.row(), &mut bytes));
    assert_eq!(bytes.len(), samples.len() * selection.row_bytes());
    Rows::new(Arc::new(selection), bytes).unwrap()
}

struct Dice(ChaCha8Rng);

impl Dice {
    fn new(seed: u64) -> Dice {
        Dice(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.next_u32() as usize % bound
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Returns a key whose bytes are often nearly a name.
    fn key(&mut self) -> Key {
        let parts = ["a", "Z", "0", "7", " ", "-", ":", "=", "é", "中", "€", "\0", "\x7f", "name:", "hash:", "number:"];
        let text: String = (0..=self.below(8)).map(|_| self.pick(&parts)).collect();
        Key(text.bytes().take(8).rev().fold(0, |key, byte| key << 8 | u64::from(byte)))
    }

    /// Returns a state of bytes that are often valid tags and counts, and often not.
    fn garbage(&mut self) -> Sample {
        let word = |dice: &mut Dice| match dice.below(4) {
            0 => dice.0.next_u32(),
            _ => dice.below(4) as u32,
        };
        let state = (0..account::State::SIZE / 4).flat_map(|_| word(self).to_le_bytes()).collect();
        Sample { key: self.key(), state }
    }
}
