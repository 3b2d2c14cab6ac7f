//! Packs a value.
//!
//! All unsafe functions here have the condition of [`Packing::pack_memory`](super::Packing::pack_memory).

use std::mem::MaybeUninit;
use std::ops::Range;

use super::Invalid;
use super::plan::{Growing, Items, Scalars, Step, slots};
use crate::heap::Buffer;
use crate::schema::growing::Handle;

pub type Memory = [MaybeUninit<u8>];

const NAN_F32: u32 = 0x7fc0_0000;
const NAN_F64: u64 = 0x7ff8_0000_0000_0000;

/// Returns initialised bytes as memory.
pub fn memory(bytes: &[u8]) -> &Memory {
    // SAFETY: the types have the same layout, and the result is only read.
    unsafe { &*(std::ptr::from_ref(bytes) as *const Memory) }
}

/// Packs values whose buffers are in a heap, or else in their tails.
pub struct Writer<'o, const IN_HEAP: bool> {
    pub out: &'o mut Vec<u8>,
    /// How many more bytes the buffers may take.
    pub tail_left: usize,
}

impl<const IN_HEAP: bool> Writer<'_, IN_HEAP> {
    /// Fails if the buffers are too large, or lie outside the tail.
    pub unsafe fn steps(&mut self, of: &[Step], value: &Memory) -> Result<(), Invalid> {
        // SAFETY: a step names only fields that the value has.
        let field = |at: usize, bytes: usize| unsafe { value[at..at + bytes].assume_init_ref() };
        let number = |at: usize| u32::from_le_bytes(field(at, 4).try_into().expect("four bytes")) as usize;
        for step in of {
            match step {
                Step::Scalars { kind, at, bytes } => scalars(*kind, field(*at, *bytes), self.out),
                Step::Text { at, capacity } => {
                    let text = without_trailing_zeros(field(*at, *capacity));
                    count(text.len(), self.out);
                    self.out.extend_from_slice(text);
                }
                // SAFETY: the caller's.
                Step::Array { items, count } => unsafe { self.items(items, 0..*count, value)? },
                Step::Collection { head_at, len_at, capacity, columns } => {
                    // Handlers read counts beyond the capacity in the same way.
                    let head = head_at.map(|at| number(at) % capacity);
                    let len = number(*len_at).min(*capacity);
                    if let Some(head) = head {
                        count(head, self.out);
                    }
                    count(len, self.out);
                    for column in columns {
                        for slots in slots(head.unwrap_or(0), len, *capacity) {
                            // SAFETY: the caller's.
                            unsafe { self.items(column, slots, value)? };
                        }
                    }
                }
                Step::Growing(of) => {
                    let handle = Handle::read(field(of.at, Handle::BYTES));
                    // SAFETY: the caller's.
                    unsafe { self.buffer(of, handle, &value[of.at..])? };
                }
                Step::Enum { at, variants } => {
                    let tag = number(*at);
                    count(tag, self.out);
                    if let Some(fields) = variants.get(tag) {
                        // SAFETY: the caller's, and this is the active variant.
                        unsafe { self.steps(fields, value)? };
                    }
                }
            }
        }
        Ok(())
    }

    /// `value` starts at the handle.
    #[inline(always)]
    unsafe fn buffer(&mut self, of: &Growing, handle: Handle, value: &Memory) -> Result<(), Invalid> {
        let len = handle.len as usize;
        self.tail_left = self.tail_left.checked_sub(of.widths.buffer_bytes(len)).ok_or(Invalid)?;
        count(len, self.out);
        if len == 0 {
            return Ok(());
        }
        for (column, items) in of.columns.iter().enumerate() {
            // SAFETY: the caller's.
            unsafe {
                if IN_HEAP {
                    let buffer = Buffer::new(of, handle);
                    for slots in buffer.runs() {
                        let memory =
                            std::slice::from_raw_parts(buffer.item(column, 0).cast(), slots.end * items.item_bytes);
                        self.items(items, slots, memory)?;
                    }
                } else {
                    handle.end_within(of.widths, value.len()).ok_or(Invalid)?;
                    let at = handle.at as usize + of.widths.column_at(column, handle.room as usize);
                    self.items(items, 0..len, &value[at..])?;
                }
            }
        }
        Ok(())
    }

    #[inline(always)]
    unsafe fn items(&mut self, of: &Items, slots: Range<usize>, value: &Memory) -> Result<(), Invalid> {
        let at = |slot: usize| of.at + slot * of.item_bytes;
        match of.dense {
            _ if slots.is_empty() => {}
            // SAFETY: dense items have no padding.
            Some(kind) => scalars(kind, unsafe { value[at(slots.start)..at(slots.end)].assume_init_ref() }, self.out),
            None => {
                for slot in slots {
                    // SAFETY: the caller's.
                    unsafe { self.steps(&of.steps, &value[at(slot)..])? };
                }
            }
        }
        Ok(())
    }
}

#[inline(always)]
fn scalars(kind: Scalars, bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(bytes);
    match kind {
        Scalars::Integers | Scalars::Bools => {}
        Scalars::F32s => {
            for float in out[start..].as_chunks_mut().0 {
                if f32::from_le_bytes(*float).is_nan() {
                    *float = NAN_F32.to_le_bytes();
                }
            }
        }
        Scalars::F64s => {
            for float in out[start..].as_chunks_mut().0 {
                if f64::from_le_bytes(*float).is_nan() {
                    *float = NAN_F64.to_le_bytes();
                }
            }
        }
    }
}

#[inline(always)]
pub fn without_trailing_zeros(mut text: &[u8]) -> &[u8] {
    while let Some((before, last)) = text.split_last_chunk() {
        let last = u128::from_le_bytes(*last);
        if last != 0 {
            return &text[..text.len() - last.leading_zeros() as usize / 8];
        }
        text = before;
    }
    while let [before @ .., 0] = text {
        text = before;
    }
    text
}

#[inline(always)]
fn count(mut count: usize, out: &mut Vec<u8>) {
    while count >= 0x80 {
        out.push(count as u8 | 0x80);
        count >>= 7;
    }
    out.push(count as u8);
}
