//! Packs a value.
//!
//! All unsafe functions here have the condition of [`Packing::pack_memory`](super::Packing::pack_memory).

use std::mem::MaybeUninit;
use std::ops::Range;

use super::plan::{Items, Scalars, Step, slots};

type Memory = [MaybeUninit<u8>];

const NAN_F32: u32 = 0x7fc0_0000;
const NAN_F64: u64 = 0x7ff8_0000_0000_0000;

pub unsafe fn steps(of: &[Step], value: &Memory, out: &mut Vec<u8>) {
    // SAFETY: a step names only fields that the value has.
    let field = |at: usize, bytes: usize| unsafe { value[at..at + bytes].assume_init_ref() };
    let number = |at: usize| u32::from_le_bytes(field(at, 4).try_into().expect("four bytes")) as usize;
    for step in of {
        match step {
            Step::Scalars { kind, at, bytes } => scalars(*kind, field(*at, *bytes), out),
            Step::Text { at, capacity } => {
                let text = without_trailing_zeros(field(*at, *capacity));
                count(text.len(), out);
                out.extend_from_slice(text);
            }
            // SAFETY: the caller's.
            Step::Array { items: of, count } => unsafe { items(of, 0..*count, value, out) },
            Step::Collection { head_at, len_at, capacity, columns } => {
                // Handlers read counts beyond the capacity in the same way.
                let head = head_at.map(|at| number(at) % capacity);
                let len = number(*len_at).min(*capacity);
                if let Some(head) = head {
                    count(head, out);
                }
                count(len, out);
                for column in columns {
                    for slots in slots(head.unwrap_or(0), len, *capacity) {
                        // SAFETY: the caller's.
                        unsafe { items(column, slots, value, out) };
                    }
                }
            }
            Step::Enum { at, variants } => {
                let tag = number(*at);
                count(tag, out);
                if let Some(fields) = variants.get(tag) {
                    // SAFETY: the caller's, and this is the active variant.
                    unsafe { steps(fields, value, out) };
                }
            }
        }
    }
}

#[inline(always)]
unsafe fn items(of: &Items, slots: Range<usize>, value: &Memory, out: &mut Vec<u8>) {
    if slots.is_empty() {
        return;
    }
    let at = |slot: usize| of.at + slot * of.item_bytes;
    if let Some(kind) = of.dense {
        // SAFETY: dense items have no padding.
        return scalars(kind, unsafe { value[at(slots.start)..at(slots.end)].assume_init_ref() }, out);
    }
    for slot in slots {
        // SAFETY: the caller's.
        unsafe { steps(&of.steps, &value[at(slot)..], out) };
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
fn without_trailing_zeros(mut text: &[u8]) -> &[u8] {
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
