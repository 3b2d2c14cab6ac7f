//! The actor types that are read as tables, and their rows as the checks need them.

use std::collections::BTreeMap;

use ringhold::ActorId;
use ringhold::client::{Rows, TableError};
use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::Schema;

use super::cards::card;
use crate::nodes::upgrade::Next;
use crate::recovery::actors::{journal, sketch};

/// An actor type. Each has a field `count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Journal,
    Sketch,
    Card,
}

/// The release whose layouts a reader expects: see `upgrade.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    First,
    Next,
}

/// One actor in a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub handled: u64,
    pub faults: u32,
    /// The field `count` of the state.
    pub count: u32,
    /// In the layout of the first release.
    pub state: Vec<u8>,
}

/// The actors of one type, by key.
pub type Contents = BTreeMap<u64, Found>;

impl Release {
    pub fn other(self) -> Release {
        match self {
            Release::First => Release::Next,
            Release::Next => Release::First,
        }
    }
}

impl Kind {
    pub fn id(self, key: u64) -> ActorId {
        match self {
            Kind::Journal => journal::id(key),
            Kind::Sketch => sketch::id(key),
            Kind::Card => card::id(key),
        }
    }

    pub fn schema(self, release: Release) -> Schema {
        match (self, release) {
            (Kind::Journal, Release::First) => journal::Actor::schema(),
            (Kind::Journal, Release::Next) => Next::<journal::Actor>::schema(),
            (Kind::Sketch, Release::First) => sketch::Actor::schema(),
            (Kind::Sketch, Release::Next) => Next::<sketch::Actor>::schema(),
            (Kind::Card, _) => card::Actor::schema(),
        }
    }

    /// Returns the name of the column `count`.
    pub fn count_column(self, release: Release) -> &'static str {
        match (self, release) {
            (Kind::Card, _) | (_, Release::First) => "count",
            (_, Release::Next) => "before.count",
        }
    }

    /// Decodes an actor of either release.
    pub fn found(self, handled: u64, faults: u32, state: &[u8]) -> Found {
        let (count, state) = match self {
            Kind::Journal => first_release(state, |state: &journal::State| state.count),
            Kind::Sketch => first_release(state, |state: &sketch::State| state.count),
            Kind::Card => first_release(state, |state: &card::State| state.count),
        };
        Found { handled, faults, count, state }
    }

    /// Decodes whole rows of either release, in order.
    pub fn decode(self, rows: &Rows) -> Vec<(u64, Found)> {
        let decode = |index| {
            let row = rows.row(index).expect("no columns were selected");
            (row.key.0, self.found(row.handled, row.faults, row.state))
        };
        (0..rows.len()).map(decode).collect()
    }
}

/// Returns a state's count and its bytes, without the field that the next release appends and with zeroed padding.
fn first_release<S: Plain>(bytes: &[u8], count: impl Fn(&S) -> u32) -> (u32, Vec<u8>) {
    let state = S::from_bytes(&bytes[..S::SIZE]).expect("a row holds a valid state");
    (count(&state), state.to_bytes())
}

/// Returns whether a node refused a read because its layout of the type differs from the reader's.
pub fn is_other_layout(error: &TableError) -> bool {
    error.code() == ringhold_wire::wire::Code::StateLayout
}

/// Describes rows briefly, as keys with their counts.
pub fn brief<'a>(rows: impl IntoIterator<Item = (&'a u64, &'a Found)>) -> String {
    let rows: Vec<String> = rows.into_iter().map(|(key, found)| format!("{key}: {}", found.count)).collect();
    format!("[{}]", rows.join(", "))
}

/// Describes the rows that only one of two tables has.
pub fn difference(one: &Contents, other: &Contents) -> String {
    let only = |here: &Contents, there: &Contents| brief(here.iter().filter(|(key, row)| there.get(key) != Some(row)));
    format!("{} against {}", only(one, other), only(other, one))
}
