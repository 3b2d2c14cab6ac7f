//! One value of a packed row, as JSON shows it. Numbers and text are read without allocation.

use std::borrow::Cow;

use ringhold_actor::id::shard_of;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::Type;
use serde_json::Value;

use crate::name::{NameBuffer, name_of};
use crate::path::Kind;
use crate::selection::PackedColumn;
use crate::{bytes_at, csv, key_at, text_at, u32_at};

const IN_MEMORY: &str = "writing JSON to memory cannot fail";

pub(crate) enum Cell<'a> {
    Unsigned(u64),
    Signed(i64),
    F32(f32),
    F64(f64),
    Text(Cow<'a, str>),
    Json(Value),
}

const NULL: Cell = Cell::Json(Value::Null);

impl<'a> Cell<'a> {
    /// Reads a column of a packed row. Bytes that are not a value of their type are null.
    #[inline]
    pub fn read(column: &PackedColumn, packed: &'a [u8], names: &TypeNames, name: &'a mut NameBuffer) -> Cell<'a> {
        let Some(at) = column.locate(packed) else { return NULL };
        let part_of_id = |part: &str| {
            let id = json::from_bytes(&Type::ActorId, &packed[at..], names);
            Cell::Json(id.and_then(|id| id.get(part).cloned()).unwrap_or_default())
        };
        match &column.kind {
            Kind::Value(ty) => Cell::of_value(ty, &packed[at..], names),
            Kind::Key => Cell::Unsigned(key_at(packed, at).0),
            Kind::Name => name_of(key_at(packed, at), name).map_or(NULL, |name| Cell::Text(name.into())),
            Kind::Shard => Cell::Unsigned(shard_of(key_at(packed, at)) as u64),
            Kind::ActorKey => part_of_id("key"),
            Kind::ActorType => part_of_id("type"),
            Kind::Length { capacity } => Cell::Unsigned(u32_at(packed, at).min(*capacity).into()),
        }
    }

    fn of_value(ty: &Type, bytes: &'a [u8], names: &TypeNames) -> Cell<'a> {
        match ty {
            Type::U8 => Cell::Unsigned(bytes[0].into()),
            Type::U16 => Cell::Unsigned(u16::from_le_bytes(bytes_at(bytes, 0)).into()),
            Type::U32 => Cell::Unsigned(u32_at(bytes, 0).into()),
            Type::U64 => Cell::Unsigned(u64::from_le_bytes(bytes_at(bytes, 0))),
            Type::I8 => Cell::Signed(bytes[0].cast_signed().into()),
            Type::I16 => Cell::Signed(i16::from_le_bytes(bytes_at(bytes, 0)).into()),
            Type::I32 => Cell::Signed(i32::from_le_bytes(bytes_at(bytes, 0)).into()),
            Type::I64 => Cell::Signed(i64::from_le_bytes(bytes_at(bytes, 0))),
            Type::F32 => Cell::F32(f32::from_le_bytes(bytes_at(bytes, 0))),
            Type::F64 => Cell::F64(f64::from_le_bytes(bytes_at(bytes, 0))),
            Type::Struct(text) if let Some(capacity) = text.text_bytes() => {
                Cell::Text(String::from_utf8_lossy(text_at(bytes, 0, capacity)))
            }
            // JSON wraps in `Some` what can itself be null.
            Type::Enum(option)
                if let Some(held) = option.optional()
                    && !matches!(held.ty, Type::ActorId | Type::Enum(_))
                    && u32_at(bytes, 0) == 1 =>
            {
                Cell::of_value(&held.ty, &bytes[held.offset as usize..], names)
            }
            _ => Cell::Json(json::from_bytes(ty, bytes, names).unwrap_or_default()),
        }
    }

    pub fn into_value(self) -> Value {
        let float = |ty, bytes: &[u8]| json::from_bytes(ty, bytes, &TypeNames::default()).unwrap_or_default();
        match self {
            Cell::Unsigned(number) => number.into(),
            Cell::Signed(number) => number.into(),
            Cell::F32(number) => float(&Type::F32, &number.to_le_bytes()),
            Cell::F64(number) => float(&Type::F64, &number.to_le_bytes()),
            Cell::Text(text) => text.into(),
            Cell::Json(value) => value,
        }
    }

    pub fn write_json(self, out: &mut Vec<u8>) {
        let written = match self {
            Cell::Unsigned(number) => serde_json::to_writer(out, &number),
            Cell::Signed(number) => serde_json::to_writer(out, &number),
            Cell::F32(number) if number.is_finite() => serde_json::to_writer(out, &number),
            Cell::F64(number) if number.is_finite() => serde_json::to_writer(out, &number),
            Cell::Text(text) => serde_json::to_writer(out, &*text),
            other => serde_json::to_writer(out, &other.into_value()),
        };
        written.expect(IN_MEMORY);
    }

    pub fn write_csv(self, out: &mut Vec<u8>) {
        match self {
            Cell::Json(Value::Null) => {}
            Cell::Text(text) => csv::write_text(&text, out),
            Cell::Json(Value::String(text)) => csv::write_text(&text, out),
            Cell::Json(nested @ (Value::Array(_) | Value::Object(_))) => csv::write_text(&nested.to_string(), out),
            // These are numbers, which JSON has to write as text.
            Cell::F32(number) if !number.is_finite() => out.extend_from_slice(number.to_string().as_bytes()),
            Cell::F64(number) if !number.is_finite() => out.extend_from_slice(number.to_string().as_bytes()),
            plain => plain.write_json(out),
        }
    }
}
