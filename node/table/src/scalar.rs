//! Reads the values that filters compare and orders sort by.

use ringhold_actor::collections::Shape;
use ringhold_actor::id::ActorId;
use ringhold_actor::id::shard_of;
use ringhold_actor::schema::Type;

use crate::name::{NAME_BYTES_MAX, NameBuffer, name_of};
use crate::path::{Kind, Path, Place, Source};
use crate::{Row, bytes_at, key_at, text_at, u32_at};

/// A value that can be compared. Bools, variants, keys and actor types are integers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scalar<'a> {
    Integer(i128),
    Float(f64),
    Text(&'a [u8]),
}

/// Reads one scalar from each row.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    place: Place,
    format: Format,
}

#[derive(Clone, Copy, Debug)]
enum Format {
    Key,
    Name,
    Handled,
    Faults,
    Shard,
    Bool,
    U8,
    U16,
    U32,
    U64,
    I8,
    I16,
    I32,
    I64,
    F32,
    F64,
    Text { capacity: usize },
    Tag { variants: usize },
    Length { capacity: u32 },
    ActorType,
}

impl Reader {
    /// Enters every `Option` at the end of the path, and returns the reader of what is in it. The error says which part of the
    /// value could be `used` (compared, sorted) instead.
    pub fn new(path: &mut Path, used: &str) -> Result<Reader, String> {
        while path.enter_option() {}
        let format = match (path.source, &path.kind) {
            (Source::Handled, _) => Format::Handled,
            (Source::Faults, _) => Format::Faults,
            (_, Kind::Key) => Format::Key,
            (_, Kind::Name) => Format::Name,
            (_, Kind::Shard) => Format::Shard,
            (_, Kind::ActorKey) => Format::U64,
            (_, Kind::ActorType) => Format::ActorType,
            (_, Kind::Length { capacity }) => Format::Length { capacity: *capacity },
            (_, Kind::Value(ty)) => Format::of(ty).ok_or_else(|| {
                let (name, kind) = (&path.name, path.kind.describe());
                format!("`{name}` is {kind}, which cannot be {used} as a whole{}", parts(name, ty))
            })?,
        };
        Ok(Reader { place: path.place.clone(), format })
    }

    /// Returns the value, or `None` if it is null. An invalid bool or tag is null.
    #[inline]
    pub fn read<'a>(&self, row: &Row<'a>, name: &'a mut NameBuffer) -> Option<Scalar<'a>> {
        let (state, at) = (row.state, self.place.locate(row.state)?);
        Some(Scalar::Integer(match self.format {
            Format::Name => return name_of(row.key, name).map(|name| Scalar::Text(name.as_bytes())),
            Format::Text { capacity } => return Some(Scalar::Text(text_at(state, at, capacity))),
            Format::F32 => return Some(Scalar::Float(f32::from_le_bytes(bytes_at(state, at)).into())),
            Format::F64 => return Some(Scalar::Float(f64::from_le_bytes(bytes_at(state, at)))),
            Format::Key => row.key.0.into(),
            Format::Handled => row.handled.into(),
            Format::Faults => row.faults.into(),
            Format::Shard => shard_of(row.key) as i128,
            Format::Bool => Some(state[at]).filter(|byte| *byte <= 1)?.into(),
            Format::U8 => state[at].into(),
            Format::U16 => u16::from_le_bytes(bytes_at(state, at)).into(),
            Format::U32 => u32_at(state, at).into(),
            Format::U64 => key_at(state, at).0.into(),
            Format::I8 => state[at].cast_signed().into(),
            Format::I16 => i16::from_le_bytes(bytes_at(state, at)).into(),
            Format::I32 => i32::from_le_bytes(bytes_at(state, at)).into(),
            Format::I64 => i64::from_le_bytes(bytes_at(state, at)).into(),
            Format::Tag { variants } => Some(u32_at(state, at)).filter(|tag| (*tag as usize) < variants)?.into(),
            Format::Length { capacity } => u32_at(state, at).min(capacity).into(),
            Format::ActorType => u32_at(state, at + std::mem::offset_of!(ActorId, type_id)).into(),
        }))
    }

    /// Returns how many bytes any of its values fits in. Floats are read as `f64`.
    pub fn value_bytes(&self) -> usize {
        match self.format {
            Format::Bool | Format::U8 | Format::I8 => 1,
            Format::U16 | Format::I16 => 2,
            Format::Faults | Format::Shard | Format::U32 | Format::I32 => 4,
            Format::Tag { .. } | Format::Length { .. } | Format::ActorType => 4,
            Format::Key | Format::Handled | Format::U64 | Format::I64 | Format::F32 | Format::F64 => 8,
            Format::Name => NAME_BYTES_MAX,
            Format::Text { capacity } => capacity,
        }
    }

    pub fn is_signed(&self) -> bool {
        matches!(self.format, Format::I8 | Format::I16 | Format::I32 | Format::I64)
    }
}

impl Format {
    fn of(ty: &Type) -> Option<Format> {
        Some(match ty {
            Type::Bool => Format::Bool,
            Type::U8 => Format::U8,
            Type::U16 => Format::U16,
            Type::U32 => Format::U32,
            Type::U64 => Format::U64,
            Type::I8 => Format::I8,
            Type::I16 => Format::I16,
            Type::I32 => Format::I32,
            Type::I64 => Format::I64,
            Type::F32 => Format::F32,
            Type::F64 => Format::F64,
            Type::Struct(text) => Format::Text { capacity: text.text_bytes()? },
            Type::Enum(of) => Format::Tag { variants: of.variants.len() },
            Type::ActorId | Type::Array(..) => return None,
        })
    }
}

/// Returns a hint that names parts of a compound value.
fn parts(name: &str, ty: &Type) -> String {
    match ty {
        Type::ActorId => format!(": use `{name}.key` or `{name}.type`, or filter by `{name} is null`"),
        Type::Array(..) => format!(": use an item, such as `{name}[0]`"),
        Type::Struct(of) if let Some(shape) = Shape::of(of) => {
            format!(": use `{name}.len` or `{name}[{}]`", if shape.is_map() { "KEY" } else { "0" })
        }
        Type::Struct(of) if let Some(field) = of.fields.first() => {
            format!(": use a field, such as `{name}.{}`", field.name)
        }
        _ => String::new(),
    }
}
