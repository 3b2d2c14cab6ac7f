//! Layout hashes, which identify types in checkpoints, backups, exports and handshakes.
//!
//! A hash is the FNV-1a of a canonical text. **The text must never change**, or stored data could no longer be opened. It has the
//! form of Rust's derived `Debug` output, which the first releases hashed:
//!
//! ```text
//! Struct(Struct { name: "State", size: 8, align: 8, fields: [Field { name: "count", offset: 0, ty: U64 }] })
//! ```

use super::key::hashed_name;
use super::{Enum, Field, Schema, Struct, Type, Variant};
use crate::id::fnv1a;

impl Schema {
    /// Hashes every name, type, size and offset. Two builds can exchange this type's messages exactly when their hashes are equal.
    ///
    /// The documentation, the defaults and the number of threads are not part of the hash.
    pub fn layout_hash(&self) -> u64 {
        let [state, message, reply] = [&self.state, &self.message, &self.reply].map(type_text);
        fnv1a(format!("{} {state} {message} {reply}", self.name).as_bytes())
    }
}

impl Type {
    /// Hashes every name, type, size and offset within this type.
    pub fn layout_hash(&self) -> u64 {
        fnv1a(type_text(self).as_bytes())
    }
}

fn type_text(ty: &Type) -> String {
    match ty {
        Type::Bool => "Bool".into(),
        Type::U8 => "U8".into(),
        Type::U16 => "U16".into(),
        Type::U32 => "U32".into(),
        Type::U64 => "U64".into(),
        Type::I8 => "I8".into(),
        Type::I16 => "I16".into(),
        Type::I32 => "I32".into(),
        Type::I64 => "I64".into(),
        Type::F32 => "F32".into(),
        Type::F64 => "F64".into(),
        Type::ActorId => "ActorId".into(),
        Type::Array(item, length) => format!("Array({}, {length})", type_text(item)),
        Type::Struct(Struct { name, size, align, fields }) => {
            let (name, fields) = (quoted(hashed_name(name)), list(fields, field_text));
            format!("Struct(Struct {{ name: {name}, size: {size}, align: {align}, fields: {fields} }})")
        }
        Type::Enum(Enum { name, size, align, variants }) => {
            let (name, variants) = (quoted(name), list(variants, variant_text));
            format!("Enum(Enum {{ name: {name}, size: {size}, align: {align}, variants: {variants} }})")
        }
    }
}

fn field_text(Field { name, offset, ty, .. }: &Field) -> String {
    format!("Field {{ name: {}, offset: {offset}, ty: {} }}", quoted(name), type_text(ty))
}

fn variant_text(Variant { name, fields }: &Variant) -> String {
    format!("Variant {{ name: {}, fields: {} }}", quoted(name), list(fields, field_text))
}

fn list<T>(items: &[T], text: fn(&T) -> String) -> String {
    format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(", "))
}

fn quoted(name: &str) -> String {
    let mut text = String::from('"');
    for c in name.chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            ' '..='~' => text.push(c),
            // Letters are kept, and combining marks become `\u{…}`. Telling them apart needs the standard library's Unicode tables.
            _ => text.extend(c.escape_debug()),
        }
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    use crate::json::schema_from_text;

    /// Each line holds a layout hash, the hash of the state, and the schema as JSON. Never regenerate this file.
    ///
    /// Release 22bc14e9 wrote the first six schemas and their layout hashes, which are also in `node/tests/released/`. The last
    /// schema contains every kind of type, and non-ASCII names. That release accepts its layout hash in an export.
    const PINNED: &str = include_str!("pinned_hashes.txt");

    #[test]
    fn hashes_are_those_of_earlier_releases() {
        assert_eq!(PINNED.lines().count(), 7);
        for line in PINNED.lines() {
            let (hashes, json) = line.split_at(line.find(" {").unwrap());
            let schema = schema_from_text(json.as_bytes()).unwrap();
            let found = format!("{:016x} {:016x}", schema.layout_hash(), schema.state.layout_hash());
            assert_eq!(found, hashes, "{}", schema.name);
        }
    }
}
