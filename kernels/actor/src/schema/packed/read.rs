//! Unpacks a value, and checks it.

use std::ops::Range;

use super::Invalid;
use super::plan::{Growing, Items, Scalars, Step, slots};
use crate::schema::growing::Out;

/// A count has at most 32 bits.
const COUNT_BYTES_MAX: usize = 5;

/// The zeroed memory that a value is unpacked into. A position is an offset or an address.
pub trait Target {
    fn bytes(&mut self, at: usize, len: usize) -> &mut [u8];

    /// Gives the handle at `at` a zeroed buffer for `len` items, and returns the position of each column.
    fn allocate(&mut self, of: &Growing, at: usize, len: usize) -> Result<[usize; 2], Invalid>;

    /// Is called once the items of a set or a dict have been written.
    fn finish_keyed(&mut self, _of: &Growing, _at: usize) -> Result<(), Invalid> {
        Ok(())
    }
}

/// A value without a tail.
impl Target for [u8] {
    #[inline(always)]
    fn bytes(&mut self, at: usize, len: usize) -> &mut [u8] {
        &mut self[at..at + len]
    }

    fn allocate(&mut self, _: &Growing, _: usize, _: usize) -> Result<[usize; 2], Invalid> {
        Err(Invalid)
    }
}

impl Target for Out<'_> {
    #[inline(always)]
    fn bytes(&mut self, at: usize, len: usize) -> &mut [u8] {
        &mut self[at..at + len]
    }

    #[inline(always)]
    fn allocate(&mut self, of: &Growing, at: usize, len: usize) -> Result<[usize; 2], Invalid> {
        let start = at + self.at(at).allocate(of.widths, len).map_err(|_| Invalid)?;
        Ok([start, start + of.widths.column_at(1, len)])
    }
}

/// Unpacks the value at the position `value`.
pub fn steps<T: Target + ?Sized>(of: &[Step], packed: &mut &[u8], to: &mut T, value: usize) -> Result<(), Invalid> {
    for step in of {
        match step {
            Step::Scalars { kind, at, bytes } => scalars(*kind, packed, to.bytes(value + at, *bytes))?,
            Step::Text { at, capacity } => {
                let len = count(packed, *capacity)?;
                scalars(Scalars::Integers, packed, to.bytes(value + at, len))?;
            }
            Step::Array { items: of, count } => items(of, 0..*count, packed, to, value)?,
            Step::Collection { head_at, len_at, capacity, columns } => {
                let head = head_at.map_or(Ok(0), |at| number(packed, capacity - 1, to.bytes(value + at, 4)))?;
                let len = number(packed, *capacity, to.bytes(value + len_at, 4))?;
                for column in columns {
                    for slots in slots(head, len, *capacity) {
                        items(column, slots, packed, to, value)?;
                    }
                }
            }
            Step::Growing(of) => buffer(of, packed, to, value + of.at)?,
            Step::Enum { at, variants } => {
                let tag = number(packed, variants.len(), to.bytes(value + at, 4))?;
                steps(variants.get(tag).ok_or(Invalid)?, packed, to, value)?;
            }
        }
    }
    Ok(())
}

#[inline(always)]
fn buffer<T: Target + ?Sized>(of: &Growing, packed: &mut &[u8], to: &mut T, at: usize) -> Result<(), Invalid> {
    // Each item takes at least one byte.
    let len = count(packed, packed.len())?;
    if len == 0 {
        return Ok(());
    }
    for (column, start) in of.columns.iter().zip(to.allocate(of, at, len)?) {
        items(column, 0..len, packed, to, start)?;
    }
    if of.is_keyed() { to.finish_keyed(of, at) } else { Ok(()) }
}

#[inline(always)]
fn items<T: Target + ?Sized>(
    of: &Items,
    slots: Range<usize>,
    packed: &mut &[u8],
    to: &mut T,
    value: usize,
) -> Result<(), Invalid> {
    if slots.is_empty() {
        return Ok(());
    }
    let at = |slot: usize| value + of.at + slot * of.item_bytes;
    if let Some(kind) = of.dense {
        return scalars(kind, packed, to.bytes(at(slots.start), slots.len() * of.item_bytes));
    }
    for slot in slots {
        steps(&of.steps, packed, to, at(slot))?;
    }
    Ok(())
}

#[inline(always)]
fn scalars(kind: Scalars, packed: &mut &[u8], to: &mut [u8]) -> Result<(), Invalid> {
    let bytes = packed.split_off(..to.len()).ok_or(Invalid)?;
    if kind == Scalars::Bools && bytes.iter().any(|byte| *byte > 1) {
        return Err(Invalid);
    }
    to.copy_from_slice(bytes);
    Ok(())
}

/// Reads a count, and writes it to the start of `to` as a `u32`.
#[inline(always)]
fn number(packed: &mut &[u8], most: usize, to: &mut [u8]) -> Result<usize, Invalid> {
    let number = count(packed, most)?;
    to[..4].copy_from_slice(&(number as u32).to_le_bytes());
    Ok(number)
}

/// Reads a count of at most `most`.
#[inline(always)]
pub fn count(packed: &mut &[u8], most: usize) -> Result<usize, Invalid> {
    let mut count = 0;
    for place in 0..COUNT_BYTES_MAX {
        let byte = *packed.split_off_first().ok_or(Invalid)?;
        count |= usize::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return if count <= most { Ok(count) } else { Err(Invalid) };
        }
    }
    Err(Invalid)
}
