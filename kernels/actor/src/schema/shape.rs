//! Classifies types for the code that reads and writes their values.
//!
//! A stored [`Type`] describes `Text`, `Ring`, `Map`, `Set`, tuples and `Option` as structs and enums with reserved names, which no
//! user-defined type can have. `Decimal` and the time types have a reserved field name. Only this module interprets those names.
//! The [growing](super::growing) types have the shapes of their counterparts with a capacity, except for `String`.

use super::growing::{Handle, Out, TooLarge, Widths};
use super::{Enum, Field, HELD, Scalar, Struct, Type};
use crate::registry::STATE_BYTES_MAX;
use crate::time;

/// The kind of a [`Type`], with the information needed to read and write its values.
#[derive(Clone, Debug)]
pub enum Shape<'a> {
    /// A boolean or a number.
    Scalar(Scalar),
    /// An `ActorId`, an `Asker` or a `Timer`. All three have the same layout.
    ActorId,
    /// An array: the type of its items, and its length.
    Array(&'a Type, usize),
    /// A `Text` or a [`Uuid`](Type::is_uuid), with its capacity in bytes. Unused bytes are zero.
    Text(usize),
    /// A `String`: see [`string_at`](super::growing::string_at).
    String,
    /// A `Timestamp` or a `Duration`: an `i64` of microseconds. Or a `Date`: an `i64` of days.
    Time(time::Kind),
    /// A `Decimal`.
    Decimal,
    /// A `Ring` or a `List`.
    Ring(Collection<'a>),
    /// A `Map` or a `Dict`.
    Map(Collection<'a>),
    /// A `Set`.
    Set(Collection<'a>),
    /// A tuple, with its items.
    Tuple(&'a [Field]),
    /// A user-defined struct.
    Struct(&'a Struct),
    /// An `Option`, with the field of `Some`. The tag is 0 for `None` and 1 for `Some`.
    Option(&'a Field),
    /// A user-defined enum, or a `Result`.
    Enum(&'a Enum),
}

/// The layout of a collection.
#[derive(Clone, Debug)]
pub struct Collection<'a> {
    /// The offset of a ring's head, the `u32` slot number of its oldest item. `None` for other collections.
    pub head_at: Option<usize>,
    /// The offset of the `u32` number of items.
    pub len_at: usize,
    /// The number of slots, which is at least 1. For a collection that grows, no value reaches it.
    pub capacity: usize,
    /// The offset and item type of each array: the items of a ring or a set, or a map's keys and then its values.
    pub columns: Vec<(usize, &'a Type)>,
    /// The distance between two slots, if the columns are [interleaved](Collection::unzipped).
    stride: Option<usize>,
    /// The widths of its buffer, if it grows. The offsets of the columns then count from the buffer.
    buffer: Option<Widths>,
    is_keyed: bool,
}

impl Type {
    /// Classifies the type.
    #[inline]
    pub fn shape(&self) -> Shape<'_> {
        match self {
            Type::Array(item, length) => Shape::Array(item, *length as usize),
            Type::Struct(of) => of.shape(),
            Type::Enum(of) => of.optional().map_or(Shape::Enum(of), Shape::Option),
            other => other.scalar().map_or(Shape::ActorId, Shape::Scalar),
        }
    }

    /// Returns the type as a [`Scalar`], if it is one.
    #[inline]
    pub fn scalar(&self) -> Option<Scalar> {
        Some(match self {
            Type::Bool => Scalar::Bool,
            Type::U8 => Scalar::U8,
            Type::U16 => Scalar::U16,
            Type::U32 => Scalar::U32,
            Type::U64 => Scalar::U64,
            Type::I8 => Scalar::I8,
            Type::I16 => Scalar::I16,
            Type::I32 => Scalar::I32,
            Type::I64 => Scalar::I64,
            Type::F32 => Scalar::F32,
            Type::F64 => Scalar::F64,
            Type::ActorId | Type::Array(..) | Type::Struct(_) | Type::Enum(_) => return None,
        })
    }

    /// Returns whether this is a tuple or a user-defined struct.
    pub(super) fn is_record(&self) -> bool {
        matches!(self.shape(), Shape::Tuple(_) | Shape::Struct(_))
    }

    /// Returns the type that an `Option` holds, or else this type.
    pub fn without_option(&self) -> &Type {
        if let Shape::Option(some) = self.shape() { &some.ty } else { self }
    }

    /// Returns whether this is an `Option`.
    pub fn is_option(&self) -> bool {
        matches!(self.shape(), Shape::Option(_))
    }
}

impl Struct {
    fn shape(&self) -> Shape<'_> {
        let built_in = match &self.fields[..] {
            _ if self.is_handle() => return self.growing_shape(),
            [Field { name, ty: Type::I64, offset: 0, .. }] if name == HELD => {
                let kinds = [time::Kind::Timestamp, time::Kind::Duration, time::Kind::Date];
                kinds.into_iter().find(|kind| kind.name() == self.name).map(Shape::Time)
            }
            [Field { name, .. }] if name == HELD && self.name == "Decimal" && self.size == 16 => Some(Shape::Decimal),
            [len, keys] if self.name.starts_with("Set<") => Collection::new(None, len, &[keys]).map(Shape::Set),
            [head, len, items] if self.name.starts_with("Ring<") => {
                Collection::new(Some(head), len, &[items]).map(Shape::Ring)
            }
            [len, keys, values] if self.name.starts_with("Map<") => {
                Collection::new(None, len, &[keys, values]).map(Shape::Map)
            }
            _ => None,
        };
        let other = || if self.is_tuple() { Shape::Tuple(&self.fields) } else { Shape::Struct(self) };
        built_in.or_else(|| self.text_bytes().map(Shape::Text)).unwrap_or_else(other)
    }

    fn growing_shape(&self) -> Shape<'_> {
        let of = |is_keyed| Collection {
            head_at: None,
            len_at: Handle::LEN_AT,
            capacity: STATE_BYTES_MAX,
            columns: self.columns().map(|item| (0, item)).collect(),
            stride: None,
            buffer: Some(self.widths()),
            is_keyed,
        };
        match self.columns().count() {
            2 => Shape::Map(of(true)),
            _ if self.name.starts_with("Set<") => Shape::Set(of(true)),
            _ if self.name.starts_with("List<") => Shape::Ring(of(false)),
            _ => Shape::String,
        }
    }

    #[doc(hidden)]
    pub fn text_bytes(&self) -> Option<usize> {
        (self.name.starts_with("Text<") || self.is_uuid()).then_some(self.size as usize)
    }

    #[doc(hidden)]
    pub fn is_tuple(&self) -> bool {
        self.name.starts_with('(')
    }
}

impl Enum {
    #[doc(hidden)]
    pub fn optional(&self) -> Option<&Field> {
        self.name.starts_with("Option<").then(|| self.variants.get(1)?.fields.first()).flatten()
    }
}

impl<'a> Collection<'a> {
    /// Returns `None` unless all of `arrays` are arrays with at least one item.
    fn new(head: Option<&Field>, len: &Field, arrays: &[&'a Field]) -> Option<Collection<'a>> {
        let (mut capacity, mut columns) = (0, Vec::new());
        for &array in arrays {
            let Type::Array(item, length @ 1..) = &array.ty else { return None };
            capacity = *length as usize;
            columns.push((array.offset as usize, &**item));
        }
        let head_at = head.map(|head| head.offset as usize);
        let len_at = len.offset as usize;
        Some(Collection { head_at, len_at, capacity, columns, stride: None, buffer: None, is_keyed: head.is_none() })
    }

    /// Returns whether it has no capacity.
    pub fn grows(&self) -> bool {
        self.buffer.is_some()
    }

    /// Returns whether this is a `Map`, a `Dict` or a `Set`.
    pub fn is_keyed(&self) -> bool {
        self.is_keyed
    }

    /// Returns the widths of the buffer of a collection that grows.
    pub fn widths(&self) -> Widths {
        self.buffer.expect("the collection grows")
    }

    /// Returns whether this is a `Map` or a `Dict`.
    pub fn is_map(&self) -> bool {
        self.is_keyed && self.columns.len() == 2
    }

    /// Returns whether this is a `Set`.
    pub fn is_set(&self) -> bool {
        self.is_keyed && self.columns.len() == 1
    }

    /// Returns whether this is a `Map` whose keys are single values that JSON can write as the names of an object.
    pub fn has_named_keys(&self) -> bool {
        let key = self.columns[0].1.shape();
        self.is_map()
            && matches!(key, Shape::Scalar(_) | Shape::Text(_) | Shape::String | Shape::Time(_) | Shape::Enum(_))
    }

    /// Returns a ring of pairs with one column for each half of a pair, or `None` if the items are not pairs.
    pub(super) fn unzipped(&self) -> Option<Collection<'a>> {
        let (start, pair) = self.columns[0];
        let Shape::Tuple(halves @ [_, _]) = pair.shape() else { return None };
        let columns = halves.iter().map(|half| (start + half.offset as usize, &half.ty)).collect();
        Some(Collection { columns, stride: Some(pair.size()), ..*self })
    }

    /// Returns the occupied slots of the collection that starts at `bytes`, the oldest first.
    pub fn slots(&self, bytes: &[u8]) -> impl ExactSizeIterator<Item = usize> + use<> {
        let count =
            |at: usize| u32::from_le_bytes(*bytes[at..].first_chunk().expect("a count has four bytes")) as usize;
        let (head, capacity) = (self.head_at.map_or(0, count), self.capacity);
        (0..count(self.len_at).min(capacity)).map(move |position| (head + position) % capacity)
    }

    /// Returns the offset of a slot in one of the [columns](Collection::columns) of the collection that starts at `bytes`.
    #[inline]
    pub fn offset(&self, bytes: &[u8], column: usize, slot: usize) -> usize {
        let (start, item) = self.columns[column];
        let buffer = self.buffer.map_or(0, |widths| {
            let Handle { at, room, .. } = Handle::read(bytes);
            at as usize + if self.stride.is_some() { 0 } else { widths.column_at(column, room as usize) }
        });
        buffer + start + slot * self.stride.unwrap_or_else(|| item.size())
    }

    /// Marks the first `len` slots of a zeroed collection as occupied, so that they can be written. `len` must not exceed a capacity.
    ///
    /// # Errors
    /// If the collection grows, and the value would be too large.
    pub fn begin(&self, out: &mut Out<'_>, len: usize) -> Result<(), TooLarge> {
        match self.buffer {
            Some(widths) => _ = out.allocate(widths, len)?,
            None => self.set_len(out, len),
        }
        Ok(())
    }

    /// Shortens a collection that has begun. The other slots must be zero.
    pub fn set_len(&self, bytes: &mut [u8], len: usize) {
        bytes[self.len_at..][..4].copy_from_slice(&(len as u32).to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{Map, Ring};
    use crate::plain::Plain;
    use crate::text::Text;

    #[test]
    fn built_in_types_have_their_own_shapes() {
        assert!(matches!(Text::<5>::describe().shape(), Shape::Text(5)));
        assert!(matches!(time::Duration::describe().shape(), Shape::Time(time::Kind::Duration)));
        assert!(matches!(<[u8; 3]>::describe().shape(), Shape::Array(Type::U8, 3)));
        assert!(matches!(<(u8, u32)>::describe().shape(), Shape::Tuple([_, Field { offset: 4, .. }])));
        assert!(matches!(Option::<u64>::describe().shape(), Shape::Option(Field { offset: 8, ty: Type::U64, .. })));
        assert!(matches!(Result::<u8, u8>::describe().shape(), Shape::Enum(_)));

        let ring = Ring::<u16, 3>::describe();
        let Shape::Ring(layout) = ring.shape() else { panic!("not a ring") };
        let bytes = (1..=4).collect::<Ring<u16, 3>>().to_bytes();
        let items: Vec<u8> = layout.slots(&bytes).map(|slot| bytes[layout.offset(&bytes, 0, slot)]).collect();
        assert_eq!(items, [2, 3, 4]);

        let map = Map::<u8, u64, 2>::describe();
        let Shape::Map(layout) = map.shape() else { panic!("not a map") };
        assert_eq!((layout.capacity, layout.columns), (2, vec![(4, &Type::U8), (8, &Type::U64)]));
    }

    #[test]
    fn a_user_type_with_a_similar_name_is_an_ordinary_struct_or_enum() {
        for name in ["Text", "Ring", "Map", "Set", "Decimal", "Date", "Texture"] {
            assert!(matches!(Type::structure(name, 1, 1, &[("0", 0, u8::describe, None)]).shape(), Shape::Struct(_)));
        }
        let own = Type::structure("Duration", 8, 8, &[("micros", 0, i64::describe, None)]);
        assert!(matches!(own.shape(), Shape::Struct(_)));
        let options = Type::enumeration("Options", 8, 4, &[("None", &[]), ("Some", &[("0", 4, u8::describe, None)])]);
        assert!(matches!(options.shape(), Shape::Enum(_)));
    }
}
