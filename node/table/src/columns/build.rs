//! Turns packed rows into columns.
//!
//! Rows are taken in blocks that fit the processor's cache. For each block, a column is given the offsets of its values, so its
//! type is dispatched on only once per block. [`Column::of_type`] and [`Column::append_values`] have the same cases in the same
//! order.

use ringhold_actor::id::{ActorId, Form, NameBuffer, UntypedKey, shard_of};
use ringhold_actor::schema::growing::string_at;
use ringhold_actor::schema::{Collection, Enum, Field, Scalar, Shape, Type, Variant};
use ringhold_actor::time;

use super::buffer::Buffer;
use super::{Column, Columns, DataType};
use crate::path::Kind;
use crate::{Rows, bytes_at, is_no_actor, key_at, name_at, text_at, u32_at, untyped_key_at};

const BLOCK_VALUES: usize = 256;

/// The offset of a value that is null.
const NULL: usize = usize::MAX;

const TYPE_ID_AT: usize = std::mem::offset_of!(ActorId, type_id);

impl Columns {
    pub(crate) fn build(rows: &Rows) -> Columns {
        let (selection, bytes, len) = (rows.selection(), rows.as_bytes(), rows.len());
        let columns = selection.columns.iter().map(|column| Column::of_kind(&column.name, &column.kind, len));
        let mut batch = Column { len, ..Column::nested("", DataType::Struct, columns) };
        let mut places = Vec::with_capacity(BLOCK_VALUES);
        for first in (0..len).step_by(BLOCK_VALUES) {
            for (column, packed) in batch.children.iter_mut().zip(&selection.columns) {
                let starts = (first..len.min(first + BLOCK_VALUES)).map(|i| rows.start(i));
                places.clear();
                places.extend(starts.map(|start| packed.locate(&bytes[start..]).map_or(NULL, |at| start + at)));
                column.append(&packed.kind, bytes, &places);
            }
        }
        Columns { batch }
    }
}

/// Constructors of empty columns. `capacity` is the number of values to reserve room for.
impl Column {
    fn of_kind(name: &str, kind: &Kind, capacity: usize) -> Column {
        match kind {
            Kind::Value(ty) => Column::of_type(name, ty, capacity),
            Kind::Key | Kind::ActorKey => Column::of_type(name, &Type::U64, capacity),
            Kind::Shard | Kind::ActorType | Kind::Length { .. } => Column::of_type(name, &Type::U32, capacity),
            Kind::Name | Kind::Form | Kind::ActorName | Kind::StoredName(_) | Kind::NoName => {
                Column::nested(name, DataType::Text, [])
            }
        }
    }

    fn of_type(name: &str, ty: &Type, capacity: usize) -> Column {
        match ty.shape() {
            Shape::Scalar(Scalar::Bool) => Column::nested(name, DataType::Bool, []),
            Shape::Scalar(number) => Column {
                data: Buffer::with_capacity(capacity * number.size()),
                ..Column::nested(name, number.into(), [])
            },
            Shape::ActorId => {
                let parts = ID_PARTS.iter().map(|(name, kind)| Column::of_kind(name, kind, capacity));
                Column::nested(name, DataType::Struct, parts)
            }
            Shape::Array(item, len) => {
                let items = Column::of_type("item", item, capacity * len);
                Column::nested(name, DataType::FixedSizeList(len as u32), [items])
            }
            Shape::Text(_) | Shape::String => Column::nested(name, DataType::Text, []),
            Shape::Time(kind) => {
                let count = if kind == time::Kind::Date { DataType::I32 } else { DataType::I64 };
                Column { time: Some(kind), ..Column::nested(name, count, []) }
            }
            Shape::Decimal => Column::nested(name, DataType::Decimal, []),
            Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout) => {
                let part = |name, part: usize| Column::of_type(name, layout.columns[part].1, 0);
                let entry = || Column::nested("item", DataType::Struct, [part("key", 0), part("value", 1)]);
                Column::nested(name, DataType::List, [if layout.is_map() { entry() } else { part("item", 0) }])
            }
            Shape::Tuple(items) => Column::of_fields(name, items, capacity),
            Shape::Struct(of) => Column::of_fields(name, &of.fields, capacity),
            Shape::Option(some) if some.ty.is_option() => {
                Column::nested(name, DataType::Struct, [Column::of_type("Some", &some.ty, capacity)])
            }
            Shape::Option(some) => Column::of_type(name, &some.ty, capacity),
            Shape::Enum(of) if with_fields(of).next().is_none() => Column::nested(name, DataType::Text, []),
            Shape::Enum(of) => {
                let mut kind = String::from("kind");
                while of.variants.iter().any(|variant| variant.name == kind) {
                    kind.insert(0, '_');
                }
                let variants = with_fields(of).map(|(_, variant)| match variant.held() {
                    Some(held) => Column::of_type(&variant.name, &held.ty, capacity),
                    None => Column::of_fields(&variant.name, &variant.fields, capacity),
                });
                let kind = Column::nested(&kind, DataType::Text, []);
                Column::nested(name, DataType::Struct, std::iter::once(kind).chain(variants))
            }
        }
    }

    fn of_fields(name: &str, fields: &[Field], capacity: usize) -> Column {
        let fields = fields.iter().map(|field| Column::of_type(&field.name, &field.ty, capacity));
        Column::nested(name, DataType::Struct, fields)
    }

    pub(super) fn nested(name: &str, data_type: DataType, children: impl IntoIterator<Item = Column>) -> Column {
        let mut column = Column {
            name: name.into(),
            data_type,
            time: None,
            len: 0,
            null_count: 0,
            validity: Buffer::default(),
            offsets: Buffer::default(),
            data: Buffer::default(),
            children: children.into_iter().collect(),
        };
        if matches!(data_type, DataType::Text | DataType::List) {
            column.push_offsets(std::iter::once(0));
        }
        column
    }
}

/// The fields of the struct that an `ActorId` becomes. Each is read at the offset of the id, which begins with its key.
const ID_PARTS: [(&str, Kind); 3] = [("type", Kind::ActorType), ("key", Kind::ActorKey), ("name", Kind::ActorName)];

/// Methods that append values. `places` holds the offset in `bytes` of each value, or `NULL`.
impl Column {
    fn append(&mut self, kind: &Kind, bytes: &[u8], places: &[usize]) {
        match kind {
            Kind::Value(ty) => self.append_values(ty, bytes, places),
            Kind::Key | Kind::ActorKey => self.append_numbers::<8>(places, |at| bytes_at(bytes, at)),
            Kind::ActorType => self.append_numbers::<4>(places, |at| bytes_at(bytes, at + TYPE_ID_AT)),
            Kind::Shard => self.append_numbers(places, |at| (shard_of(key_at(bytes, at)) as u32).to_le_bytes()),
            Kind::Length { capacity } => {
                self.append_numbers(places, |at| u32_at(bytes, at).min(*capacity).to_le_bytes());
            }
            Kind::StoredName(key) => self.append_texts(places, |at, out| {
                name_at(bytes, at, *key)
                    .map(|text| out.extend_from_slice(String::from_utf8_lossy(text).as_bytes()))
                    .is_some()
            }),
            Kind::NoName => self.append_texts(places, |_, _| false),
            Kind::Name => self.append_names(places, |at| untyped_key_at(bytes, at)),
            Kind::Form => self.append_texts(places, |at, out| {
                untyped_key_at(bytes, at).kind().map(|kind| out.extend_from_slice(kind.as_bytes())).is_some()
            }),
            Kind::ActorName => {
                self.append_names(places, |at| UntypedKey { key: key_at(bytes, at), form: Form::Unknown })
            }
        }
    }

    fn append_names(&mut self, places: &[usize], key_at: impl Fn(usize) -> UntypedKey) {
        let mut buffer = NameBuffer::default();
        self.append_texts(places, |at, out| {
            key_at(at).shown_name(&mut buffer).map(|name| out.extend_from_slice(name.as_bytes())).is_some()
        });
    }

    fn append_values(&mut self, ty: &Type, bytes: &[u8], places: &[usize]) {
        match ty.shape() {
            Shape::Scalar(Scalar::Bool) => self.append_bools(bytes, &keep(places, 0, |at| bytes[at] <= 1)),
            Shape::Scalar(number) => match number.size() {
                1 => self.append_numbers::<1>(places, |at| bytes_at(bytes, at)),
                2 => self.append_numbers::<2>(places, |at| bytes_at(bytes, at)),
                4 => self.append_numbers::<4>(places, |at| bytes_at(bytes, at)),
                _ => self.append_numbers::<8>(places, |at| bytes_at(bytes, at)),
            },
            Shape::ActorId => {
                let places = keep(places, 0, |at| !is_no_actor(bytes, at));
                self.children
                    .iter_mut()
                    .zip(&ID_PARTS)
                    .for_each(|(child, (_, kind))| child.append(kind, bytes, &places));
                self.count(&places);
            }
            Shape::Array(item, len) => {
                let size = item.size();
                let items = places.iter().flat_map(|at| (0..len).map(|i| at.saturating_add(i * size)));
                self.children[0].append_in_blocks(item, bytes, items);
                self.count(places);
            }
            Shape::Text(capacity) => self.append_lossy(places, |at| text_at(bytes, at, capacity)),
            Shape::String => self.append_lossy(places, |at| string_at(&bytes[at..])),
            Shape::Time(time::Kind::Date) => self.append_numbers::<4>(places, |at| bytes_at(bytes, at)),
            Shape::Time(_) => self.append_numbers::<8>(places, |at| bytes_at(bytes, at)),
            Shape::Decimal => self.append_numbers::<16>(places, |at| bytes_at(bytes, at)),
            Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout) => {
                self.append_collections(&layout, bytes, places)
            }
            Shape::Tuple(items) => self.append_fields(items, bytes, places),
            Shape::Struct(of) => self.append_fields(&of.fields, bytes, places),
            Shape::Option(held) => {
                let places = keep(places, held.offset, |at| u32_at(bytes, at) == 1);
                if held.ty.is_option() {
                    self.children[0].append_values(&held.ty, bytes, &places);
                    self.count(&places);
                } else {
                    self.append_values(&held.ty, bytes, &places);
                }
            }
            Shape::Enum(of) => {
                let places = keep(places, 0, |at| (u32_at(bytes, at) as usize) < of.variants.len());
                match self.data_type {
                    DataType::Text => self.append_variant_names(of, bytes, &places),
                    _ => self.append_variants(of, bytes, &places),
                }
            }
        }
    }

    fn append_numbers<const N: usize>(&mut self, places: &[usize], read: impl Fn(usize) -> [u8; N]) {
        let (numbers, _) = self.data.extend_zeroed(places.len() * N).as_chunks_mut::<N>();
        for (number, at) in numbers.iter_mut().zip(places).filter(|(_, at)| **at != NULL) {
            *number = read(*at);
        }
        self.count(places);
    }

    fn append_bools(&mut self, bytes: &[u8], places: &[usize]) {
        let bits = self.data.grow_to((self.len + places.len()).div_ceil(8), 0);
        for (i, at) in (self.len..).zip(places).filter(|(_, at)| **at != NULL) {
            bits[i / 8] |= bytes[*at] << (i % 8);
        }
        self.count(places);
    }

    fn append_fields(&mut self, fields: &[Field], bytes: &[u8], places: &[usize]) {
        for (child, field) in self.children.iter_mut().zip(fields) {
            child.append_values(&field.ty, bytes, &keep(places, field.offset, |_| true));
        }
        self.count(places);
    }

    /// `write` appends the UTF-8 of the value at an offset, or returns `false` if that is null.
    pub(super) fn append_texts(&mut self, places: &[usize], mut write: impl FnMut(usize, &mut Vec<u8>) -> bool) {
        let (start, mut texts, mut places) = (self.data.len(), Vec::new(), places.to_vec());
        self.push_offsets(places.iter_mut().map(|at| {
            if *at != NULL && !write(*at, &mut texts) {
                *at = NULL;
            }
            start + texts.len()
        }));
        self.data.extend_zeroed(texts.len()).copy_from_slice(&texts);
        self.count(&places);
    }

    fn append_lossy<'a>(&mut self, places: &[usize], read: impl Fn(usize) -> &'a [u8]) {
        self.append_texts(places, |at, out| {
            match read(at) {
                ascii if ascii.is_ascii() => out.extend_from_slice(ascii),
                other => out.extend_from_slice(String::from_utf8_lossy(other).as_bytes()),
            }
            true
        });
    }

    fn append_variant_names(&mut self, of: &Enum, bytes: &[u8], places: &[usize]) {
        self.append_texts(places, |at, out| {
            out.extend_from_slice(of.variants[u32_at(bytes, at) as usize].name.as_bytes());
            true
        });
    }

    fn append_variants(&mut self, of: &Enum, bytes: &[u8], places: &[usize]) {
        self.children[0].append_variant_names(of, bytes, places);
        for (child, (tag, variant)) in self.children[1..].iter_mut().zip(with_fields(of)) {
            let has_tag = |at| u32_at(bytes, at) as usize == tag;
            match variant.held() {
                Some(held) => child.append_values(&held.ty, bytes, &keep(places, held.offset, has_tag)),
                None => child.append_fields(&variant.fields, bytes, &keep(places, 0, has_tag)),
            }
        }
        self.count(places);
    }

    fn append_collections(&mut self, layout: &Collection, bytes: &[u8], places: &[usize]) {
        let mut end = self.children[0].len;
        self.push_offsets(places.iter().map(|at| {
            end += if *at == NULL { 0 } else { layout.slots(&bytes[*at..]).len() };
            end
        }));
        let items = &mut self.children[0];
        let parts = if layout.is_map() { &mut items.children[..] } else { std::slice::from_mut(items) };
        for (i, part) in parts.iter_mut().enumerate() {
            let of_one = |at: &usize| {
                let at = *at;
                layout.slots(&bytes[at..]).map(move |slot| at + layout.offset(&bytes[at..], i, slot))
            };
            part.append_in_blocks(layout.columns[i].1, bytes, places.iter().filter(|at| **at != NULL).flat_map(of_one));
        }
        // The entries of a map are a struct, which is never null.
        self.children[0].len = end;
        self.count(places);
    }

    /// Appends any number of values, with the offsets of only one block in memory.
    fn append_in_blocks(&mut self, ty: &Type, bytes: &[u8], places: impl Iterator<Item = usize>) {
        let mut block = Vec::with_capacity(BLOCK_VALUES);
        places.for_each(|at| {
            block.push(at);
            if block.len() == BLOCK_VALUES {
                self.append_values(ty, bytes, &block);
                block.clear();
            }
        });
        self.append_values(ty, bytes, &block);
    }

    fn push_offsets(&mut self, offsets: impl ExactSizeIterator<Item = usize>) {
        let (words, _) = self.offsets.extend_zeroed(offsets.len() * size_of::<i32>()).as_chunks_mut();
        for (word, offset) in words.iter_mut().zip(offsets) {
            *word = i32::try_from(offset).expect("a column has less than 2 GiB of text, and fewer items").to_le_bytes();
        }
    }

    /// Records that these values were appended, and which of them are null.
    fn count(&mut self, places: &[usize]) {
        self.null_count += places.iter().filter(|at| **at == NULL).count();
        if self.null_count > 0 {
            let bits = self.validity.grow_to((self.len + places.len()).div_ceil(8), 0xff);
            for (i, at) in (self.len..).zip(places) {
                bits[i / 8] &= !(u8::from(*at == NULL) << (i % 8));
            }
        }
        self.len += places.len();
    }
}

/// Adds an offset to the places that pass a test, and makes the others null.
fn keep(places: &[usize], offset: u32, test: impl Fn(usize) -> bool) -> Vec<usize> {
    places.iter().map(|at| if *at != NULL && test(*at) { at + offset as usize } else { NULL }).collect()
}

/// Iterates over the variants that have fields, with their tags.
fn with_fields(of: &Enum) -> impl Iterator<Item = (usize, &Variant)> {
    of.variants.iter().enumerate().filter(|(_, variant)| !variant.fields.is_empty())
}
