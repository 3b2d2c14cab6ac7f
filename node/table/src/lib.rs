//! Actors as the rows of a table: filters, sorting, columns, CSV, JSON and Arrow.
//!
//! This crate depends only on a state's layout, not on the source of the rows, so nodes and clients share it. Both parse the same
//! texts, and [`state_hash`] verifies that they use the same state type.
//!
//! Read [`Filter`] and [`Selection`] first. A node tests each [`Row`] with the filter and sends it with the selection. A client
//! turns the [`Received`] bytes into [`Rows`], and reads them as JSON, CSV or [`Columns`]. `docs/filters.md` describes the syntax.

#![deny(missing_docs)]

// The code that `#[actor]` generates refers to its runtime as `ringhold`.
#[cfg(test)]
extern crate ringhold_actor as ringhold;

mod cell;
mod columns;
mod csv;
mod error;
mod filter;
mod number;
mod order;
mod path;
mod reader;
mod rows;
mod selection;
mod sent;
#[cfg(test)]
mod tests;
mod tokens;

use ringhold_actor::decimal::Decimal;
use ringhold_actor::id::reserved::FAILED_TIMERS;
use ringhold_actor::id::{Form, Key, KeyType, UntypedKey};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::Type;

pub use columns::{ArrowArray, ArrowSchema, Column, Columns, DataType, Primitive, Scales, TooManyDigits};
pub use csv::{CSV_BOM, CsvText};
pub use error::Error;
pub use filter::Filter;
pub use order::Order;
pub use rows::Rows;
pub use selection::Selection;
pub use sent::Received;

/// One actor, as it is stored in a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    /// The actor's key.
    pub key: Key,
    /// How many messages the actor has handled, including faults, [joined](ringhold_actor::id::Form::join) with its key's form.
    pub handled: u64,
    /// How many times its handler has faulted.
    pub faults: u32,
    /// The bytes of its state. They need not be a valid value, but there must be as many as the type's size. A state that
    /// [grows](Type::grows) must be valid, and includes its tail.
    pub state: &'a [u8],
}

impl Row<'_> {
    fn untyped_key(&self) -> UntypedKey {
        UntypedKey { key: self.key, form: Form::split(self.handled).1 }
    }
}

/// Reads the key of the packed row at this offset, and the form behind it.
fn untyped_key_at(bytes: &[u8], at: usize) -> UntypedKey {
    UntypedKey { key: key_at(bytes, at), form: Form::from_u8(bytes[at + size_of::<Key>()]) }
}

/// Hashes every name, type, size and offset of a state. Two sides with the same hash read the same rows in the same way.
pub fn state_hash(state: &Type) -> u64 {
    // Clients that do not know `Text` and `Uuid` keys would misread `_name`. They compute the plain hash, and are refused.
    if state.key_type().is_stored() { !state.layout_hash() } else { state.layout_hash() }
}

/// Returns the `N` bytes at an offset.
#[inline]
fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("a value has as many bytes as its type")
}

/// Returns an enum's tag, or a count of a `Ring` or a `Map`.
#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes_at(bytes, at))
}

#[inline]
fn decimal_at(bytes: &[u8], at: usize) -> Decimal {
    Decimal::from_bytes(&bytes[at..]).expect("a row has the size of its type")
}

fn key_at(bytes: &[u8], at: usize) -> Key {
    Key(u64::from_le_bytes(bytes_at(bytes, at)))
}

/// Returns the bytes of a `Text` without its padding.
#[inline]
fn text_at(bytes: &[u8], at: usize, capacity: usize) -> &[u8] {
    let text = &bytes[at..at + capacity];
    &text[..text.iter().position(|byte| *byte == 0).unwrap_or(capacity)]
}

/// Returns the text of a `Text` or `Uuid` key, unless it is unknown.
#[inline]
fn name_at(bytes: &[u8], at: usize, key: KeyType) -> Option<&[u8]> {
    Some(text_at(bytes, at, key.bytes())).filter(|text| !text.is_empty())
}

/// Returns whether the `ActorId` at this offset is empty, or a timer that has failed. Its last four bytes are padding.
#[inline]
fn is_no_actor(bytes: &[u8], at: usize) -> bool {
    bytes_at::<12>(bytes, at) == [0; 12] || u32_at(bytes, at + size_of::<Key>()) == FAILED_TIMERS.0
}
