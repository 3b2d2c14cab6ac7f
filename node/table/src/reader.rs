//! Reads the values that filters compare and orders sort by.

use ringhold_actor::id::{ActorId, Form, KeyType, NameBuffer, SHOWN_NAME_BYTES_MAX, UntypedKey, shard_of};
use ringhold_actor::schema::growing::string_at;
use ringhold_actor::schema::{Field, Scalar, ScalarValue, Shape, Type};

use crate::path::{Kind, Path, Place, Source};
use crate::{Row, decimal_at, name_at, text_at, u32_at};

/// A value that can be compared. Bools, variants, times, keys and actor types are integers, and a decimal is its rank.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Comparable<'a> {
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
    /// See [`with_form`].
    KeyWithForm,
    Name,
    Form,
    StoredName(KeyType),
    Handled,
    Faults,
    Shard,
    Scalar(Scalar),
    Decimal,
    Text {
        capacity: usize,
    },
    String,
    Tag {
        variants: usize,
    },
    Length {
        capacity: u32,
    },
    ActorType,
}

impl Reader {
    /// Enters every `Option` at the end of the path, and returns a reader for the innermost value. The error names a part of the
    /// value that can be `used` (compared, sorted) instead.
    pub fn new(path: &mut Path, used: &str) -> Result<Reader, String> {
        while path.enter_option() {}
        let format = match (path.source, &path.kind) {
            (Source::Handled, _) => Format::Handled,
            (Source::Faults, _) => Format::Faults,
            (_, Kind::Key) | (Source::Key, Kind::Value(_)) => Format::Key,
            (_, Kind::StoredName(key)) => Format::StoredName(*key),
            (_, Kind::NoName) => {
                return Err(format!("`_name` cannot be {used}, because the keys are `u64`s: use `_key`"));
            }
            (_, Kind::Name) => Format::Name,
            (_, Kind::Form) => Format::Form,
            (_, Kind::ActorName) => unreachable!("no path ends in it"),
            (_, Kind::Shard) => Format::Shard,
            (_, Kind::ActorKey) => Format::Scalar(Scalar::U64),
            (_, Kind::ActorType) => Format::ActorType,
            (_, Kind::Length { capacity }) => Format::Length { capacity: *capacity },
            (_, Kind::Value(ty)) => Format::of(ty).ok_or_else(|| {
                let (name, kind) = (&path.name, path.kind.describe());
                format!("`{name}` is {kind}, which cannot be {used} as a whole{}", parts(name, ty))
            })?,
        };
        Ok(Reader { place: path.place.clone(), format })
    }

    /// Returns a reader of a row's untyped key, for comparisons with [`with_form`].
    pub fn of_untyped_key(path: &Path) -> Reader {
        Reader { place: path.place.clone(), format: Format::KeyWithForm }
    }

    /// Returns the value, or `None` if it is null. An invalid bool or tag is null.
    #[inline]
    pub fn read<'a>(&self, row: &Row<'a>, name: &'a mut NameBuffer) -> Option<Comparable<'a>> {
        let (state, at) = (row.state, self.place.locate(row.state)?);
        Some(Comparable::Integer(match self.format {
            Format::Name => return row.untyped_key().shown_name(name).map(|name| Comparable::Text(name.as_bytes())),
            Format::Form => return row.untyped_key().kind().map(|kind| Comparable::Text(kind.as_bytes())),
            Format::StoredName(key) => return name_at(state, at, key).map(Comparable::Text),
            Format::Text { capacity } => return Some(Comparable::Text(text_at(state, at, capacity))),
            Format::String => return Some(Comparable::Text(string_at(&state[at..]))),
            Format::Scalar(scalar) => match scalar.read(&state[at..])? {
                ScalarValue::F32(float) => return Some(Comparable::Float(float.into())),
                ScalarValue::F64(float) => return Some(Comparable::Float(float)),
                ScalarValue::Bool(flag) => flag.into(),
                ScalarValue::Unsigned(integer) => integer.into(),
                ScalarValue::Signed(integer) => integer.into(),
            },
            Format::Decimal => decimal_at(state, at).rank(),
            Format::Key => row.key.0.into(),
            Format::KeyWithForm => with_form(row.untyped_key()),
            Format::Handled => Form::split(row.handled).0.into(),
            Format::Faults => row.faults.into(),
            Format::Shard => shard_of(row.key) as i128,
            Format::Tag { variants } => Some(u32_at(state, at)).filter(|tag| (*tag as usize) < variants)?.into(),
            Format::Length { capacity } => u32_at(state, at).min(capacity).into(),
            Format::ActorType => u32_at(state, at + std::mem::offset_of!(ActorId, type_id)).into(),
        }))
    }

    /// Returns how many bytes any of its values fits in, or `None` for a `String`. Floats are read as `f64`.
    pub fn value_bytes(&self) -> Option<usize> {
        Some(match self.format {
            Format::String => return None,
            Format::Key | Format::Handled | Format::Scalar(Scalar::F32) => 8,
            Format::Scalar(scalar) => scalar.size(),
            Format::Faults | Format::Shard | Format::Tag { .. } | Format::Length { .. } | Format::ActorType => 4,
            Format::Decimal | Format::KeyWithForm => size_of::<i128>(),
            Format::Name => SHOWN_NAME_BYTES_MAX,
            Format::Form => "number".len(),
            Format::StoredName(key) => key.bytes(),
            Format::Text { capacity } => capacity,
        })
    }

    pub fn is_signed(&self) -> bool {
        matches!(self.format, Format::Scalar(scalar) if scalar.is_signed()) || matches!(self.format, Format::Decimal)
    }
}

/// Returns an integer that tells a name from the number with its bits.
pub(crate) fn with_form(UntypedKey { key, form }: UntypedKey) -> i128 {
    i128::from(form as u8) << u64::BITS | i128::from(key.0)
}

impl Format {
    fn of(ty: &Type) -> Option<Format> {
        match ty.shape() {
            Shape::Scalar(scalar) => Some(Format::Scalar(scalar)),
            Shape::Time(_) => Some(Format::Scalar(Scalar::I64)),
            Shape::Decimal => Some(Format::Decimal),
            Shape::Text(capacity) => Some(Format::Text { capacity }),
            Shape::String => Some(Format::String),
            Shape::Enum(of) => Some(Format::Tag { variants: of.variants.len() }),
            Shape::Option(_) => unreachable!("the path has entered every `Option`"),
            Shape::ActorId
            | Shape::Array(..)
            | Shape::Ring(_)
            | Shape::Map(_)
            | Shape::Set(_)
            | Shape::Tuple(_)
            | Shape::Struct(_) => None,
        }
    }
}

/// Returns a hint that names parts of a compound value.
fn parts(name: &str, ty: &Type) -> String {
    let use_field = |field: Option<&Field>| {
        field.map_or(String::new(), |field| format!(": use a field, such as `{name}.{}`", field.name))
    };
    match ty.shape() {
        Shape::ActorId => format!(": use `{name}.key` or `{name}.type`, or filter by `{name} is null`"),
        Shape::Array(..) => format!(": use an item, such as `{name}[0]`"),
        Shape::Ring(_) => format!(": use `{name}.len` or `{name}[0]`"),
        Shape::Map(_) | Shape::Set(_) => format!(": use `{name}.len` or `{name}[KEY]`"),
        Shape::Tuple(items) => use_field(items.first()),
        Shape::Struct(of) => use_field(of.fields.first()),
        _ => String::new(),
    }
}
