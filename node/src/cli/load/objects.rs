//! Reads JSON objects: one on each line, an array of them, or the output of `actor list --json`.

use std::ops::ControlFlow;

use ringhold_kernels::json;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value};

use super::input::{Cell, Place, Problem, Record};

/// Visits the objects of a text. Fails at the first syntax error.
pub fn each(text: &str, visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>) -> Result<(), Problem> {
    let (mut values, mut columns) = (Deserializer::from_str(text).into_iter::<IgnoredAny>(), Vec::<String>::new());
    loop {
        let start = text.len() - text[values.byte_offset()..].trim_start_matches([' ', '\t', '\n', '\r']).len();
        let place = Place::at(start);
        let Some(next) = values.next() else { return Ok(()) };
        next.map_err(|error| place.problem(format!("invalid JSON: {error}")))?;
        // This parser also refuses an object that has a field twice.
        let value = json::parse(&text[start..values.byte_offset()]);
        let value = value.map_err(|error| place.problem(format!("invalid JSON: {error} of this value")))?;
        let items = match (&value, value.get("actors"), value.get("complete")) {
            (Value::Array(items), ..) | (_, Some(Value::Array(items)), Some(Value::Bool(true))) => Some(items),
            (_, Some(Value::Array(_)), Some(Value::Bool(false))) => {
                return Err(place.problem("the list of actors is incomplete: run `ringhold actor list` again"));
            }
            _ => None,
        };
        let objects = items.map_or(std::slice::from_ref(&value), Vec::as_slice);
        for (number, object) in (1..).zip(objects) {
            let cells = match object.as_object() {
                Some(fields) => {
                    if !fields.keys().eq(&columns) {
                        columns = fields.keys().cloned().collect();
                    }
                    Ok(fields.values().map(Cell::Json).collect())
                }
                None => Err("expected an object with a field for each column".into()),
            };
            if visit(Record { place: Place { item: items.and(Some(number)), ..place }, columns: &columns, cells })
                .is_break()
            {
                return Ok(());
            }
        }
    }
}
