//! Texts and collections without a capacity: `String`, `List<T>`, `Dict<K, V>` and `Set<T>`.
//!
//! In a layout, each is a [`Handle`] of 16 bytes. It refers to a *buffer* with the text's bytes or the items. A dict's buffer has all
//! keys, and from the next multiple of eight bytes on all values. A schema describes the handle as a struct that begins with one array
//! of length zero for each of these columns.
//!
//! Outside a handler, the buffers follow the value's fixed part in its *tail*, and each handle has the distance to its buffer. So
//! `&bytes[offset..]` is a whole value for any part of a value. Nodes store and send such values [packed](super::packed).

use std::ops::{Deref, DerefMut};

use super::{Collection, Field, Shape, Struct, Type};
use crate::registry::STATE_BYTES_MAX;

/// Refers to the buffer of a growing text or collection. Zeros are an empty one.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct Handle {
    /// The distance from the handle to its buffer. In a handler, it is the buffer's address.
    pub at: u64,
    /// The number of bytes, items or entries.
    pub len: u32,
    /// How many of them fit into the buffer.
    pub room: u32,
}

impl Handle {
    /// The size of a handle.
    pub const BYTES: usize = size_of::<Handle>();
    /// The offset of [`Handle::len`].
    pub const LEN_AT: usize = std::mem::offset_of!(Handle, len);

    /// Reads the handle at the start of `bytes`.
    #[inline]
    pub fn read(bytes: &[u8]) -> Handle {
        let bits = u128::from_le_bytes(*bytes.first_chunk().expect("a handle has 16 bytes"));
        Handle { at: bits as u64, len: (bits >> 64) as u32, room: (bits >> 96) as u32 }
    }

    #[inline]
    pub(crate) fn write(self, to: &mut [u8]) {
        let bits = u128::from(self.at) | u128::from(self.len) << 64 | u128::from(self.room) << 96;
        to[..Handle::BYTES].copy_from_slice(&bits.to_le_bytes());
    }

    /// Returns the end of the buffer, if the handle is valid and the buffer lies within `bytes` from the handle on.
    #[inline]
    pub(crate) fn end_within(self, widths: Widths, bytes: usize) -> Option<usize> {
        let end = (self.at as usize).checked_add(widths.buffer_bytes(self.room as usize))?;
        let follows = self.room == 0 || self.at >= Handle::BYTES as u64;
        (self.len <= self.room && follows && end <= bytes).then_some(end)
    }
}

/// The size of an item in each column of a buffer. The second is zero unless the buffer is a dict's.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Widths(pub usize, pub usize);

impl Widths {
    /// The widths of a `String`.
    pub const TEXT: Widths = Widths(1, 0);

    /// Returns the offset of a column in a buffer with this much room.
    #[inline(always)]
    pub fn column_at(self, column: usize, room: usize) -> usize {
        if column == 0 { 0 } else { (room * self.0).next_multiple_of(8) }
    }

    /// Returns the size of a buffer with this much room.
    #[inline(always)]
    pub fn buffer_bytes(self, room: usize) -> usize {
        if self.1 == 0 { room * self.0 } else { self.column_at(1, room) + room * self.1 }
    }
}

/// Returns the bytes of the valid `String` that starts at `bytes`.
#[inline]
pub fn string_at(bytes: &[u8]) -> &[u8] {
    let Handle { at, len, .. } = Handle::read(bytes);
    &bytes[at as usize..][..len as usize]
}

/// A value with its tail would exceed [`STATE_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value would take more than {} MiB", STATE_BYTES_MAX >> 20)]
pub struct TooLarge;

/// A part of a value that is being written. It dereferences to the bytes from that part on, and can append buffers to the tail.
pub struct Out<'a> {
    bytes: &'a mut Vec<u8>,
    at: usize,
    bytes_max: usize,
}

impl<'a> Out<'a> {
    /// Begins a value whose fixed part is all of `zeros`.
    #[inline]
    pub fn new(zeros: &'a mut Vec<u8>) -> Out<'a> {
        Out { bytes_max: STATE_BYTES_MAX.max(zeros.len()), bytes: zeros, at: 0 }
    }

    /// Continues at an offset of `bytes`, whose size has no limit.
    pub fn unlimited(bytes: &'a mut Vec<u8>, at: usize) -> Out<'a> {
        Out { bytes, at, bytes_max: usize::MAX }
    }

    /// Returns the part at an offset from this one.
    #[inline(always)]
    pub fn at(&mut self, offset: usize) -> Out<'_> {
        Out { bytes: self.bytes, at: self.at + offset, bytes_max: self.bytes_max }
    }

    /// Checks the size of the whole value. Copies and defaults are incomplete if it fails.
    ///
    /// # Errors
    /// If the value is too large.
    #[inline]
    pub fn check(&self) -> Result<(), TooLarge> {
        if self.bytes.len() <= self.bytes_max { Ok(()) } else { Err(TooLarge) }
    }

    /// Writes a `String`.
    ///
    /// # Errors
    /// If the value would be too large.
    pub fn put_string(&mut self, text: &[u8]) -> Result<(), TooLarge> {
        let at = self.allocate(Widths::TEXT, text.len())?;
        self[at..][..text.len()].copy_from_slice(text);
        Ok(())
    }

    /// Gives the handle here a zeroed buffer with `len` items, and returns its distance.
    #[inline]
    pub(super) fn allocate(&mut self, widths: Widths, len: usize) -> Result<usize, TooLarge> {
        let end = self.bytes.len().saturating_add(widths.buffer_bytes(len));
        if end > self.bytes_max || len > STATE_BYTES_MAX {
            return Err(TooLarge);
        }
        Ok(self.append(widths, len))
    }

    #[inline]
    fn append(&mut self, widths: Widths, len: usize) -> usize {
        let at = if len == 0 { 0 } else { self.bytes.len() - self.at };
        self.bytes.resize(self.bytes.len() + widths.buffer_bytes(len), 0);
        Handle { at: at as u64, len: len as u32, room: len as u32 }.write(self);
        at
    }

    /// Writes a copy of a valid value. The key of a state or a message that grows is left out.
    pub fn put_copy(&mut self, ty: &Type, value: &[u8]) {
        let fields = match ty {
            _ if self.check().is_err() => return,
            _ if !ty.grows() => return self[..ty.size()].copy_from_slice(&value[..ty.size()]),
            Type::Struct(of) if of.is_handle() => return self.put_buffer(ty, value),
            Type::Struct(of) => &of.fields,
            Type::Enum(of) => {
                let tag = value.first_chunk().expect("an enum has a tag");
                self[..tag.len()].copy_from_slice(tag);
                &of.variants[u32::from_le_bytes(*tag) as usize].fields
            }
            Type::Array(item, length) => {
                let offsets = (0..*length as usize).map(|index| index * item.size());
                return offsets.for_each(|at| self.at(at).put_copy(item, &value[at..]));
            }
            _ => unreachable!("no scalar grows"),
        };
        for Field { offset, ty, .. } in fields {
            self.at(*offset as usize).put_copy(ty, &value[*offset as usize..]);
        }
    }

    fn put_buffer(&mut self, ty: &Type, value: &[u8]) {
        let (Shape::Ring(of) | Shape::Map(of) | Shape::Set(of)) = ty.shape() else {
            let text = string_at(value);
            let at = self.append(Widths::TEXT, text.len());
            return self[at..][..text.len()].copy_from_slice(text);
        };
        self.append(of.widths(), of.slots(value).len());
        for (column, (_, item)) in of.columns.iter().enumerate() {
            for slot in of.slots(value) {
                self.slot(&of, column, slot).put_copy(item, &value[of.offset(value, column, slot)..]);
            }
        }
    }

    /// Returns a slot of the collection here, which has [begun](Collection::begin).
    #[inline]
    pub fn slot(&mut self, of: &Collection, column: usize, slot: usize) -> Out<'_> {
        let offset = of.offset(self, column, slot);
        self.at(offset)
    }
}

impl Deref for Out<'_> {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        &self.bytes[self.at..]
    }
}

impl DerefMut for Out<'_> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.at..]
    }
}

impl Type {
    /// Returns whether a value can contain a `String`, a `List`, a `Dict` or a `Set` without a capacity. It may then be longer than
    /// [`Type::size`].
    pub fn grows(&self) -> bool {
        let any = |fields: &[Field]| fields.iter().any(|field| field.ty.grows());
        match self {
            Type::Array(item, _) => item.grows(),
            Type::Struct(of) => of.is_handle() || any(&of.fields),
            Type::Enum(of) => of.variants.iter().any(|variant| any(&variant.fields)),
            _ => false,
        }
    }
}

impl Struct {
    #[inline]
    pub(crate) fn is_handle(&self) -> bool {
        self.size as usize == Handle::BYTES
            && self.columns().next().is_some()
            && self.fields[self.fields.len() - 1].name == "room"
    }

    /// Returns the types of the items in a handle's buffer.
    #[inline]
    pub(crate) fn columns(&self) -> impl Iterator<Item = &Type> {
        self.fields.iter().take(2).map_while(|field| match &field.ty {
            Type::Array(item, 0) => Some(&**item),
            _ => None,
        })
    }

    pub(crate) fn widths(&self) -> Widths {
        let mut sizes = self.columns().map(Type::size);
        Widths(sizes.next().unwrap_or(0), sizes.next().unwrap_or(0))
    }
}
