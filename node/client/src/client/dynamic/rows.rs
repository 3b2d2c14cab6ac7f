//! Parts of tables and change feeds that the front ends print alike.

use std::ops::Range;
use std::sync::Arc;

use ringhold_actor::id::FullKey;
use ringhold_actor::schema::{Schema, Type};
use ringhold_table::{Row, Rows, Selection};
use serde_json::{Value, json};

use crate::client::Lacking;

/// The first columns of every row in a change feed.
pub const KEYS: [&str; 2] = ["_key", "_name"];

/// Lists [`KEYS`], and then the other selected columns.
pub fn with_keys(selection: &Selection) -> String {
    let others = selection.names().into_iter().filter(|name| !KEYS.contains(name));
    KEYS.into_iter().chain(others).collect::<Vec<_>>().join(",")
}

/// Builds rows that have only the columns [`KEYS`].
pub struct KeyRows {
    selection: Arc<Selection>,
    state: Type,
}

impl KeyRows {
    pub fn new(schema: &Schema) -> KeyRows {
        let selection = Selection::parse(Some(&KEYS.join(",")), &schema.state).expect("every type has these columns");
        KeyRows { selection: Arc::new(selection), state: schema.state.clone() }
    }

    pub fn of(&self, keys: &[FullKey]) -> Rows {
        let mut rows = Rows::empty(self.selection.clone());
        let mut state = vec![0; self.state.size()];
        for key in keys {
            key.write(&self.state, &mut state);
            rows.push(&Row { key: key.key, handled: key.form().join(0), faults: 0, state: &state });
        }
        rows
    }
}

/// Writes half-open ranges of shards as pairs.
pub fn ranges_json(shards: &[Range<u32>]) -> Value {
    shards.iter().map(|range| json!([range.start, range.end])).collect()
}

/// Describes the devices that cannot be read.
pub fn lacking_json(lacking: &[Lacking]) -> Value {
    let one =
        |of: &Lacking| json!({"device": of.device, "node": of.node, "shards": ranges_json(&of.shards), "why": of.why});
    lacking.iter().map(one).collect()
}
