//! Describes actor types as data, for printing and checking values and for refusing invalid ones.

pub mod carry;
pub mod former;
mod hash;
pub mod json;
mod scalar;
mod shape;

use std::cell::Cell;

use serde::{Deserialize, Deserializer, Serialize};

use crate::id::{ActorId, TypeId};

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
    pub threads_per_actor: u32,
    /// A struct.
    pub state: Type,
    /// An enum.
    pub message: Type,
    /// An enum.
    pub reply: Type,
}

/// A type of the subset. Offsets and sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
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
    ActorId,
    Array(#[serde(deserialize_with = "nested")] Box<Type>, u32),
    Struct(Struct),
    Enum(Enum),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Struct {
    pub name: String,
    pub size: u32,
    pub align: u32,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    /// From the start of the struct or enum that holds it.
    pub offset: u32,
    #[serde(deserialize_with = "nested")]
    pub ty: Type,
}

/// An enum: a u32 tag (the variant's index) at offset 0, followed by the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enum {
    pub name: String,
    pub size: u32,
    pub align: u32,
    pub variants: Vec<Variant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variant {
    pub name: String,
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
    pub fn type_id(&self) -> TypeId {
        TypeId::of(&self.name)
    }
}

/// A field in the macro's output: its name, its offset, and the function that describes its type.
#[doc(hidden)]
pub type FieldOf = (&'static str, u32, fn() -> Type);

/// The name of the only field of `Some`, `Ok` and `Err`, and of a text's bytes. No user-defined field has this name.
pub const HELD: &str = "0";

/// A variant in the macro's output.
#[doc(hidden)]
pub type VariantOf = (&'static str, &'static [FieldOf]);

fn fields_of(fields: &[FieldOf]) -> Vec<Field> {
    let fields = fields.iter().map(|(name, offset, ty)| Field { name: (*name).into(), offset: *offset, ty: ty() });
    fields.collect()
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
            Type::Struct(s) => s.name.clone(),
            Type::Enum(e) => e.name.clone(),
            other => other.scalar().map_or("ActorId", Scalar::name).into(),
        }
    }

    /// Returns the size of a value in bytes, including padding.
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

    /// Returns whether these bytes are a valid value: every bool is 0 or 1, and every tag names a variant.
    pub fn accepts(&self, bytes: &[u8]) -> bool {
        if bytes.len() < self.size() {
            return false;
        }
        let fields_accept =
            |fields: &[Field]| fields.iter().all(|field| field.ty.accepts(&bytes[field.offset as usize..]));
        match self {
            Type::Bool => bytes[0] <= 1,
            Type::Array(item, length) => (0..*length as usize).all(|i| item.accepts(&bytes[i * item.size()..])),
            Type::Struct(s) => fields_accept(&s.fields),
            Type::Enum(e) => {
                let tag = u32::from_le_bytes(bytes[..4].try_into().expect("an enum has a tag of four bytes"));
                e.variants.get(tag as usize).is_some_and(|variant| fields_accept(&variant.fields))
            }
            _ => true,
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
