//! Unpacks a value, and checks it.

use std::ops::Range;

use super::Invalid;
use super::plan::{Items, Scalars, Step, slots};

/// A count has at most 32 bits.
const COUNT_BYTES_MAX: usize = 5;

pub fn steps(of: &[Step], packed: &mut &[u8], value: &mut [u8]) -> Result<(), Invalid> {
    for step in of {
        match step {
            Step::Scalars { kind, at, bytes } => scalars(*kind, packed, &mut value[*at..at + bytes])?,
            Step::Text { at, capacity } => {
                let len = count(packed, *capacity)?;
                scalars(Scalars::Integers, packed, &mut value[*at..at + len])?;
            }
            Step::Array { items: of, count } => items(of, 0..*count, packed, value)?,
            Step::Collection { head_at, len_at, capacity, columns } => {
                let head = head_at.map_or(Ok(0), |at| number(packed, capacity - 1, &mut value[at..]))?;
                let len = number(packed, *capacity, &mut value[*len_at..])?;
                for column in columns {
                    for slots in slots(head, len, *capacity) {
                        items(column, slots, packed, value)?;
                    }
                }
            }
            Step::Enum { at, variants } => {
                let tag = number(packed, variants.len(), &mut value[*at..])?;
                steps(variants.get(tag).ok_or(Invalid)?, packed, value)?;
            }
        }
    }
    Ok(())
}

#[inline(always)]
fn items(of: &Items, slots: Range<usize>, packed: &mut &[u8], value: &mut [u8]) -> Result<(), Invalid> {
    if slots.is_empty() {
        return Ok(());
    }
    let at = |slot: usize| of.at + slot * of.item_bytes;
    if let Some(kind) = of.dense {
        return scalars(kind, packed, &mut value[at(slots.start)..at(slots.end)]);
    }
    for slot in slots {
        steps(&of.steps, packed, &mut value[at(slot)..])?;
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
