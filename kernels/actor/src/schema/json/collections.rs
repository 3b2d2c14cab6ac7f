//! A `Ring` and a `Map` as JSON.

use std::collections::HashSet;

use serde_json::Value;

use super::{Encoder, Error, Step, TypeNames, decode, parse, to_bytes};
use crate::collections::Shape;
use crate::schema::Type;

/// Whether it is a map whose keys can be the names in an object.
pub fn is_object(shape: &Shape) -> bool {
    shape.is_map() && *shape.columns[0].1 != Type::ActorId
}

pub fn decode_collection(shape: &Shape, bytes: &[u8], names: &TypeNames) -> Value {
    let cell =
        |column: usize, slot: usize| decode(shape.columns[column].1, &bytes[shape.offset(column, slot)..], names);
    let name = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
    let slots = shape.slots(bytes);
    if is_object(shape) {
        slots.map(|slot| (name(cell(0, slot)), cell(1, slot))).collect()
    } else if shape.is_map() {
        slots.map(|slot| Value::Array(vec![cell(0, slot), cell(1, slot)])).collect()
    } else {
        slots.map(|slot| cell(0, slot)).collect()
    }
}

impl<'a> Encoder<'a> {
    pub(super) fn collection(&mut self, shape: &Shape<'a>, value: &'a Value, to: &mut [u8]) -> Result<(), Error> {
        let (what, of) = if is_object(shape) { ("an object", "entries") } else { ("an array", "items") };
        let expected = format!("{what} of up to {} {of}", shape.capacity);
        let entries: Vec<(Step, &Value)> = match value {
            Value::Object(object) if is_object(shape) => {
                object.iter().map(|(name, value)| (Step::Name(name), value)).collect()
            }
            Value::Array(items) if !is_object(shape) => {
                items.iter().enumerate().map(|(at, item)| (Step::Index(at), item)).collect()
            }
            _ => return Err(self.mismatch(&expected, value)),
        };
        if entries.len() > shape.capacity {
            return Err(self.error(&expected, format!("one of {}", entries.len())));
        }
        shape.set_len(to, entries.len());
        let (last, mut keys) = (shape.columns.len() - 1, HashSet::new());
        for (slot, (step, value)) in entries.into_iter().enumerate() {
            let name = if let Step::Name(name) = step { Some(name) } else { None };
            self.at(step, |this| {
                let mut value = value;
                if shape.is_map() {
                    let key;
                    (key, value) = this.entry(shape.columns[0].1, name, value)?;
                    to[shape.offset(0, slot)..][..key.len()].copy_from_slice(&key);
                    if !keys.insert(key) {
                        return Err(this.error("each key once", "this one again".into()));
                    }
                }
                this.value(shape.columns[last].1, value, &mut to[shape.offset(last, slot)..])
            })?;
        }
        Ok(())
    }

    /// Returns the bytes of an entry's key, and its value. The key is the entry's name, or else the first of a pair.
    fn entry(&self, ty: &Type, name: Option<&str>, value: &'a Value) -> Result<(Vec<u8>, &'a Value), Error> {
        let is_text = matches!(ty, Type::Struct(_) | Type::Enum(_));
        let (key, value) = match (name, value) {
            (Some(name), _) => (parse(name).ok().filter(|_| !is_text).unwrap_or_else(|| name.into()), value),
            (None, Value::Array(pair)) if pair.len() == 2 => (pair[0].clone(), &pair[1]),
            _ => return Err(self.mismatch("a key and its value", value)),
        };
        let here = |error: Error| Error { hint: error.hint, ..self.error(&error.expected, error.found) };
        Ok((to_bytes(ty, &key, self.names).map_err(here)?, value))
    }
}
