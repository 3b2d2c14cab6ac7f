//! Collections as JSON.

use std::collections::HashSet;

use serde_json::Value;

use super::{Encoder, Error, Step, TypeNames, decode, parse, to_bytes};
use crate::schema::{Collection, Out, Type};

pub fn decode_collection(layout: &Collection, bytes: &[u8], names: &TypeNames) -> Value {
    let cell = |column: usize, slot: usize| {
        decode(layout.columns[column].1, &bytes[layout.offset(bytes, column, slot)..], names)
    };
    let name = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
    let slots = layout.slots(bytes);
    if layout.has_named_keys() {
        slots.map(|slot| (name(cell(0, slot)), cell(1, slot))).collect()
    } else if layout.is_map() {
        slots.map(|slot| Value::Array(vec![cell(0, slot), cell(1, slot)])).collect()
    } else {
        slots.map(|slot| cell(0, slot)).collect()
    }
}

impl<'a> Encoder<'a> {
    pub(super) fn collection(
        &mut self,
        layout: &Collection<'a>,
        value: &'a Value,
        to: &mut Out<'_>,
    ) -> Result<(), Error> {
        let (what, of) = if layout.has_named_keys() { ("an object", "entries") } else { ("an array", "items") };
        let expected = if layout.grows() { what.into() } else { format!("{what} of up to {} {of}", layout.capacity) };
        let entries: Vec<(Step, &Value)> = match value {
            Value::Object(object) if layout.has_named_keys() => {
                object.iter().map(|(name, value)| (Step::Name(name), value)).collect()
            }
            Value::Array(items) if !layout.has_named_keys() => {
                items.iter().enumerate().map(|(at, item)| (Step::Index(at), item)).collect()
            }
            _ => return Err(self.mismatch(&expected, value)),
        };
        if entries.len() > layout.capacity {
            return Err(self.error(&expected, format!("one of {}", entries.len())));
        }
        layout.begin(to, entries.len()).map_err(|why| self.too_large(why))?;
        let (last, mut keys) = (layout.columns.len() - 1, HashSet::new());
        for (slot, (step, value)) in entries.into_iter().enumerate() {
            let name = if let Step::Name(name) = step { Some(name) } else { None };
            self.at(step, |this| {
                let mut value = value;
                if layout.is_map() {
                    let key;
                    (key, value) = this.entry(layout.columns[0].1, name, value)?;
                    to.slot(layout, 0, slot).put_copy(layout.columns[0].1, &key);
                    if !keys.insert(key) {
                        return Err(this.error("each key once", "this one again".into()));
                    }
                }
                let (item, to) = (layout.columns[last].1, &mut to.slot(layout, last, slot));
                this.value(item, value, to)?;
                if layout.is_set() && !keys.insert(item.meaning(to)) {
                    return Err(this.error("each item of a set once", "this one again".into()));
                }
                Ok(())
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
