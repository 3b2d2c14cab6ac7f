//! Describes actor types as data, so that their values can be checked, converted and printed.

pub mod carry;
mod field;
pub mod former;
pub mod growing;
mod hash;
pub mod json;
mod key;
#[doc(hidden)]
pub mod lineage;
mod meaning;
#[doc(hidden)]
pub mod packed;
mod scalar;
mod shape;
#[doc(hidden)]
pub mod translated;
mod validity;

use std::cell::Cell;

use serde::{Deserialize, Deserializer, Serialize};

use crate::id::{ActorId, TypeId};
use growing::Handle;

pub use field::Field;
pub use growing::Out;
pub use scalar::{Scalar, ScalarValue};
pub use shape::{Collection, Shape};

/// An actor type's names, layouts and hash. A node sends it to clients, so that the CLI can parse and print messages of types
/// that it was not built with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The registered name.
    pub name: String,
    /// The first line of the module's documentation.
    pub about: String,
    /// How many GPU threads run one handler.
    pub threads_per_actor: u32,
    /// The state, which is a struct.
    pub state: Type,
    /// The messages, which are an enum.
    pub message: Type,
    /// The replies, which are an enum.
    pub reply: Type,
}

/// A type as it is stored and sent. Offsets and sizes are in bytes.
///
/// To read or write values, match on [`Type::shape`], which also recognises `Text`, collections, decimals, times, tuples and `Option`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// `bool`
    Bool,
    /// `u8`
    U8,
    /// `u16`
    U16,
    /// `u32`
    U32,
    /// `u64`
    U64,
    /// `i8`
    I8,
    /// `i16`
    I16,
    /// `i32`
    I32,
    /// `i64`
    I64,
    /// `f32`
    F32,
    /// `f64`
    F64,
    /// An `ActorId`, an `Asker` or a `Timer`.
    ActorId,
    /// An array: the type of its items, and its length.
    Array(#[serde(deserialize_with = "nested")] Box<Type>, u32),
    /// A struct, a tuple, a text, a collection, a `Decimal` or a time.
    Struct(Struct),
    /// An enum, an `Option` or a `Result`.
    Enum(Enum),
}

/// A struct with the C layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Struct {
    /// The name in Rust syntax.
    pub name: String,
    /// The size, including padding.
    pub size: u32,
    /// The alignment.
    pub align: u32,
    /// The fields, in the order of declaration.
    pub fields: Vec<Field>,
}

/// An enum: a u32 tag (the variant's index) at offset 0, followed by the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enum {
    /// The name in Rust syntax.
    pub name: String,
    /// The size, including the tag and padding.
    pub size: u32,
    /// The alignment.
    pub align: u32,
    /// The variants, in the order of their tags.
    pub variants: Vec<Variant>,
}

/// A variant of an enum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variant {
    /// The variant's name.
    pub name: String,
    /// The fields, in the order of declaration.
    pub fields: Vec<Field>,
}

/// How deeply the types in a decoded schema may be nested.
const DEPTH_MAX: u32 = 128;

/// Decodes a type within another type. Decoding is recursive and bincode has no depth limit, so a few kilobytes of invalid input
/// could otherwise overflow the stack.
fn nested<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    thread_local!(static DEPTH: Cell<u32> = const { Cell::new(0) });
    let depth = DEPTH.get();
    if depth == DEPTH_MAX {
        return Err(serde::de::Error::custom(format_args!("a type is nested more than {DEPTH_MAX} levels deep")));
    }
    DEPTH.set(depth + 1);
    let decoded = T::deserialize(from);
    DEPTH.set(depth);
    decoded
}

impl Schema {
    /// Returns the id that is derived from the name.
    pub fn type_id(&self) -> TypeId {
        TypeId::of(&self.name)
    }
}

/// A field in the macro's output: its name, its offset, the function that describes its type, and its default.
#[doc(hidden)]
pub type FieldOf = (&'static str, u32, fn() -> Type, Option<&'static [u8]>);

/// The name of the only field of `Some`, `Ok` and `Err`, of a text's bytes, and of a time or a decimal. No user-defined field has this name.
pub const HELD: &str = "0";

/// A variant in the macro's output.
#[doc(hidden)]
pub type VariantOf = (&'static str, &'static [FieldOf]);

fn fields_of(fields: &[FieldOf]) -> Vec<Field> {
    let field = |(name, offset, ty, default): &FieldOf| Field {
        default: default.map(Vec::from),
        ..Field::new(*name, *offset, ty())
    };
    fields.iter().map(field).collect()
}

impl Type {
    /// Builds a struct from static tables, which need no generated code.
    #[doc(hidden)]
    pub fn structure(name: &str, size: u32, align: u32, fields: &[FieldOf]) -> Type {
        Type::Struct(Struct { name: name.into(), size, align, fields: fields_of(fields) })
    }

    /// Builds an enum from static tables, which need no generated code.
    #[doc(hidden)]
    pub fn enumeration(name: &str, size: u32, align: u32, variants: &[VariantOf]) -> Type {
        let variants =
            variants.iter().map(|(name, fields)| Variant { name: (*name).into(), fields: fields_of(fields) });
        Type::Enum(Enum { name: name.into(), size, align, variants: variants.collect() })
    }

    /// Returns the type's name in Rust syntax.
    pub fn name(&self) -> String {
        match self {
            Type::Array(item, length) => format!("[{}; {length}]", item.name()),
            Type::Struct(s) if s.is_uuid() => "Uuid".into(),
            Type::Struct(s) => s.name.clone(),
            Type::Enum(e) => e.name.clone(),
            other => other.scalar().map_or("ActorId", Scalar::name).into(),
        }
    }

    /// Returns the size of a value in bytes, including padding. A value that [grows](Type::grows) also has a tail.
    pub fn size(&self) -> usize {
        match self {
            Type::Array(item, length) => item.size() * *length as usize,
            Type::Struct(s) => s.size as usize,
            Type::Enum(e) => e.size as usize,
            other => other.scalar().map_or(size_of::<ActorId>(), Scalar::size),
        }
    }

    /// Returns the fields of a type that is stored as a struct. Other types have none.
    pub fn fields(&self) -> &[Field] {
        if let Type::Struct(s) = self { &s.fields } else { &[] }
    }

    /// Returns whether these bytes can be decoded: every bool is 0 or 1, every tag names a variant, and all [buffers](growing) fit
    /// into the tail.
    pub fn accepts(&self, bytes: &[u8]) -> bool {
        bytes.len().checked_sub(self.size()).is_some_and(|mut tail_left| self.accepts_part(bytes, &mut tail_left))
    }

    /// Handles could share a buffer. Counting all of them against the tail bounds the time that any reader takes.
    fn accepts_part(&self, bytes: &[u8], tail_left: &mut usize) -> bool {
        if bytes.len() < self.size() {
            return false;
        }
        let mut fields_accept = |fields: &[Field]| {
            fields.iter().all(|field| field.ty.accepts_part(&bytes[field.offset as usize..], tail_left))
        };
        match self {
            Type::Bool => bytes[0] <= 1,
            Type::Array(item, length) => item.accepts_items(*length, bytes, tail_left),
            Type::Struct(s) if s.is_handle() => {
                let (handle, widths) = (Handle::read(bytes), s.widths());
                let buffer_bytes = widths.buffer_bytes(handle.len as usize).max(handle.len as usize);
                let Some(left) = handle.end_within(widths, bytes.len()).and(tail_left.checked_sub(buffer_bytes)) else {
                    return false;
                };
                *tail_left = left;
                s.columns().enumerate().all(|(column, item)| {
                    let at = handle.at as usize + widths.column_at(column, handle.room as usize);
                    item.accepts_items(handle.len, &bytes[at..], tail_left)
                })
            }
            Type::Struct(s) => fields_accept(&s.fields),
            Type::Enum(e) => {
                let tag = u32::from_le_bytes(bytes[..4].try_into().expect("an enum has a tag of four bytes"));
                e.variants.get(tag as usize).is_some_and(|variant| fields_accept(&variant.fields))
            }
            _ => true,
        }
    }

    fn accepts_items(&self, count: u32, bytes: &[u8], tail_left: &mut usize) -> bool {
        self.accepts_any() || (0..count as usize).all(|i| self.accepts_part(&bytes[i * self.size()..], tail_left))
    }

    /// Returns the offsets of the ids, askers and timers in a valid value.
    #[doc(hidden)]
    pub fn id_offsets(&self, bytes: &[u8]) -> Vec<usize> {
        let mut offsets = Vec::new();
        self.add_id_offsets(bytes, 0, &mut offsets);
        offsets
    }

    fn add_id_offsets(&self, bytes: &[u8], at: usize, offsets: &mut Vec<usize>) {
        let mut items = |item: &Type, start: usize, count: u32| {
            for index in (0..count as usize).take_while(|_| item.scalar().is_none()) {
                item.add_id_offsets(bytes, start + index * item.size(), offsets);
            }
        };
        let fields = match self {
            Type::ActorId => return offsets.push(at),
            Type::Array(item, length) => return items(item, at, *length),
            Type::Struct(of) if of.is_handle() => {
                let Handle { at: distance, len, room } = Handle::read(&bytes[at..]);
                for (column, item) in of.columns().enumerate() {
                    items(item, at + distance as usize + of.widths().column_at(column, room as usize), len);
                }
                return;
            }
            Type::Struct(of) => &of.fields,
            Type::Enum(of) => {
                let tag = u32::from_le_bytes(*bytes[at..].first_chunk().expect("an enum has a tag"));
                &of.variants[tag as usize].fields
            }
            _ => return,
        };
        for field in fields {
            field.ty.add_id_offsets(bytes, at + field.offset as usize, offsets);
        }
    }

    fn accepts_any(&self) -> bool {
        match self {
            Type::Bool | Type::Enum(_) => false,
            Type::Struct(of) if of.is_handle() => false,
            Type::Array(item, _) => item.accepts_any(),
            _ => self.fields().iter().all(|field| field.ty.accepts_any()),
        }
    }
}

impl Variant {
    /// Returns the variant's only field, if that is unnamed.
    pub fn held(&self) -> Option<&Field> {
        match self.fields.as_slice() {
            [field] if field.name == HELD => Some(field),
            _ => None,
        }
    }
}
