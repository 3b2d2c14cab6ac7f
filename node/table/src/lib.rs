//! Actors as the rows of a table: filters, sorting, columns, CSV, JSON and Arrow.
//!
//! This crate knows a state's layout and nothing of where rows come from, so that node and client use the same code. Each parses
//! the same texts against the same state type, and [`state_hash`] tells whether they have the same one.
//!
//! Read [`Filter`] and [`Selection`] first. A node tests each [`Row`] with the one and packs it with the other. A client puts the
//! packed bytes into [`Rows`], and reads them as JSON, CSV or [`Columns`]. `docs/filters.md` is the reference of the texts.

// The code that `#[actor]` generates names its runtime so.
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
#[cfg(test)]
mod tests;
mod tokens;

use ringhold_actor::id::Key;
use ringhold_actor::schema::Type;

pub use columns::{ArrowArray, ArrowSchema, Column, Columns, DataType, Primitive};
pub use error::Error;
pub use filter::Filter;
pub use order::Order;
pub use rows::Rows;
pub use selection::Selection;

/// One actor, as a checkpoint has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    pub key: Key,
    /// How many messages it has handled, those that faulted included.
    pub handled: u64,
    /// How many times its handler has faulted.
    pub faults: u32,
    /// The bytes of its state. They need not be a valid value, but there must be as many as the type's size.
    pub state: &'a [u8],
}

/// Hashes every name, type, size and offset of a state. Two sides with the same hash read the same rows in the same way.
pub fn state_hash(state: &Type) -> u64 {
    state.layout_hash()
}

/// Returns the `N` bytes at an offset that a layout has given.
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
fn key_at(bytes: &[u8], at: usize) -> Key {
    Key(u64::from_le_bytes(bytes_at(bytes, at)))
}

/// Returns the bytes of a `Text` without its padding.
#[inline]
fn text_at(bytes: &[u8], at: usize, capacity: usize) -> &[u8] {
    let text = &bytes[at..at + capacity];
    &text[..text.iter().position(|byte| *byte == 0).unwrap_or(capacity)]
}

/// Returns whether the `ActorId` at this offset is that of no actor. Its last four bytes are padding.
#[inline]
fn is_no_actor(bytes: &[u8], at: usize) -> bool {
    bytes_at::<12>(bytes, at) == [0; 12]
}
