//! One value of a packed row, as JSON shows it. Numbers and text are read without allocation.

use std::borrow::Cow;

use ringhold_actor::decimal::Decimal;
use ringhold_actor::id::{NameBuffer, shard_of};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::growing::string_at;
use ringhold_actor::schema::{Scalar, ScalarValue, Shape, Type};
use serde_json::Value;

use crate::path::Kind;
use crate::selection::PackedColumn;
use crate::{csv, decimal_at, key_at, name_at, text_at, u32_at, untyped_key_at};

const IN_MEMORY: &str = "writing JSON to memory cannot fail";

pub(crate) enum Cell<'a> {
    Scalar(ScalarValue),
    Text(Cow<'a, str>),
    Decimal(Decimal),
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
            Kind::StoredName(key) => {
                name_at(packed, at, *key).map_or(NULL, |text| Cell::Text(String::from_utf8_lossy(text)))
            }
            Kind::NoName => NULL,
            Kind::Key if names.is_string(Scalar::U64) => Cell::Text(key_at(packed, at).number().into()),
            Kind::Key => Cell::unsigned(key_at(packed, at).0),
            Kind::Name => untyped_key_at(packed, at).shown_name(name).map_or(NULL, |name| Cell::Text(name.into())),
            Kind::Form => untyped_key_at(packed, at).kind().map_or(NULL, |kind| Cell::Text(kind.into())),
            Kind::Shard => Cell::unsigned(shard_of(key_at(packed, at)) as u64),
            Kind::ActorName => unreachable!("no path ends in it"),
            Kind::ActorKey => part_of_id("key"),
            Kind::ActorType => part_of_id("type"),
            Kind::Length { capacity } => Cell::unsigned(u32_at(packed, at).min(*capacity).into()),
        }
    }

    fn of_value(ty: &Type, bytes: &'a [u8], names: &TypeNames) -> Cell<'a> {
        match ty.shape() {
            Shape::Scalar(scalar) if !names.is_string(scalar) => scalar.read(bytes).map_or(NULL, Cell::Scalar),
            Shape::Text(capacity) => Cell::Text(String::from_utf8_lossy(text_at(bytes, 0, capacity))),
            Shape::String => Cell::Text(String::from_utf8_lossy(string_at(bytes))),
            Shape::Decimal => Cell::Decimal(decimal_at(bytes, 0)),
            Shape::Option(some) if u32_at(bytes, 0) == 1 && !json::may_be_null(&some.ty) => {
                Cell::of_value(&some.ty, &bytes[some.offset as usize..], names)
            }
            _ => Cell::Json(json::from_bytes(ty, bytes, names).unwrap_or_default()),
        }
    }

    fn unsigned(number: u64) -> Cell<'a> {
        Cell::Scalar(ScalarValue::Unsigned(number))
    }

    pub fn into_value(self) -> Value {
        match self {
            Cell::Scalar(value) => json::scalar_to_json(value),
            Cell::Text(text) => text.into(),
            Cell::Decimal(decimal) => decimal.to_string().into(),
            Cell::Json(value) => value,
        }
    }

    pub fn write_json(self, out: &mut Vec<u8>) {
        let written = match self {
            Cell::Scalar(ScalarValue::Unsigned(number)) => serde_json::to_writer(out, &number),
            Cell::Scalar(ScalarValue::Signed(number)) => serde_json::to_writer(out, &number),
            Cell::Scalar(ScalarValue::F32(number)) if number.is_finite() => serde_json::to_writer(out, &number),
            Cell::Scalar(ScalarValue::F64(number)) if number.is_finite() => serde_json::to_writer(out, &number),
            Cell::Text(text) => serde_json::to_writer(out, &*text),
            other => serde_json::to_writer(out, &other.into_value()),
        };
        written.expect(IN_MEMORY);
    }

    pub fn write_csv(self, style: csv::CsvText, out: &mut Vec<u8>) {
        match self {
            Cell::Json(Value::Null) => {}
            Cell::Text(text) => csv::write_text(&text, style, out),
            Cell::Json(Value::String(text)) => csv::write_text(&text, style, out),
            Cell::Json(nested @ (Value::Array(_) | Value::Object(_))) => {
                csv::write_text(&nested.to_string(), style, out)
            }
            // These are numbers, which JSON has to write as text.
            Cell::Decimal(number) => out.extend_from_slice(number.to_string().as_bytes()),
            Cell::Scalar(ScalarValue::F32(number)) if !number.is_finite() => {
                out.extend_from_slice(number.to_string().as_bytes())
            }
            Cell::Scalar(ScalarValue::F64(number)) if !number.is_finite() => {
                out.extend_from_slice(number.to_string().as_bytes())
            }
            plain => plain.write_json(out),
        }
    }
}
