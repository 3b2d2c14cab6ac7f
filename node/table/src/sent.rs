//! Rows on their way from a node to a client.
//!
//! A row that is mostly unused capacity travels [packed](ringhold_actor::schema::packed): a `u32` with the size of the rest, the row's key
//! and counters, and then its packed values. For a whole row, these values are the stored state. Other rows are not packed.

use std::sync::Arc;

use ringhold_actor::schema::growing::Out;
use ringhold_actor::schema::packed::Packing;

use crate::{Row, Rows, Selection};

const LENGTH_BYTES: usize = size_of::<u32>();
/// A batch of unpacked rows ends once it has this size.
const BATCH_BYTES: usize = 1 << 20;

/// How the rows of a selection are packed.
#[derive(Clone, Debug)]
pub(crate) struct Packed {
    /// The size of the key and the counters.
    pub head_bytes: usize,
    pub values: Packing,
}

impl Selection {
    /// Appends a row as it is sent.
    ///
    /// # Panics
    /// As [`Selection::pack`].
    pub fn send(&self, row: &Row, out: &mut Vec<u8>) {
        match &self.packed {
            None => self.pack(row, out),
            Some(Packed { values, .. }) if self.is_whole => self.send_with(row, out, |out| values.pack(row.state, out)),
            Some(Packed { head_bytes, values }) => {
                let mut plain = Vec::with_capacity(self.row_bytes());
                self.pack(row, &mut plain);
                self.send_with(row, out, |out| values.pack(&plain[*head_bytes..], out));
            }
        }
    }

    /// Returns whether [`Selection::send_stored`] can be used.
    pub fn sends_stored(&self) -> bool {
        self.is_whole && self.packed.is_some()
    }

    /// Like [`Selection::send`], for a row whose state is packed.
    pub fn send_stored(&self, row: &Row, out: &mut Vec<u8>) {
        debug_assert!(self.sends_stored());
        self.send_with(row, out, |out| out.extend_from_slice(row.state));
    }

    fn send_with(&self, row: &Row, out: &mut Vec<u8>, values: impl FnOnce(&mut Vec<u8>)) {
        let start = out.len();
        out.extend([0; LENGTH_BYTES]);
        self.pack_head(row, out);
        values(out);
        let length = (out.len() - start - LENGTH_BYTES) as u32;
        out[start..][..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    }

    /// Returns the size of the first of some sent rows, or `None` if it is cut off.
    pub fn sent_bytes(&self, sent: &[u8]) -> Option<usize> {
        let bytes = match self.packed {
            None => self.row_bytes(),
            Some(_) => LENGTH_BYTES + u32::from_le_bytes(*sent.first_chunk()?) as usize,
        };
        (bytes <= sent.len()).then_some(bytes)
    }
}

/// Sent rows, which are unpacked a batch at a time.
#[derive(Debug, Default)]
pub struct Received {
    bytes: Vec<u8>,
    /// The start of the next row.
    at: usize,
}

impl Received {
    /// Wraps the output of [`Selection::send`].
    pub fn new(bytes: Vec<u8>) -> Received {
        Received { bytes, at: 0 }
    }

    /// Returns whether all rows have been taken.
    pub fn is_empty(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Takes the next rows, up to `most`. Returns `None` if the bytes are no rows of this selection.
    pub fn take(&mut self, selection: &Arc<Selection>, most: u64) -> Option<Rows> {
        let row_bytes = selection.row_bytes();
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        let Some(Packed { head_bytes, values }) = &selection.packed else {
            let mut bytes = std::mem::take(&mut self.bytes);
            bytes.truncate(most.saturating_mul(row_bytes));
            return Rows::new(selection.clone(), bytes);
        };
        let mut rows = Rows::empty(selection.clone());
        while !self.is_empty() && rows.len() < most && rows.as_bytes().len() < BATCH_BYTES {
            let rest = &self.bytes[self.at..];
            let sent = &rest[..selection.sent_bytes(rest)?];
            self.at += sent.len();
            let (head, packed) = sent[LENGTH_BYTES..].split_at_checked(*head_bytes)?;
            let unpacked = rows.push_with(|bytes| {
                let start = bytes.len();
                bytes.extend_from_slice(head);
                bytes.resize(start + row_bytes, 0);
                values.unpack_growing(packed, Out::unlimited(bytes, start + head_bytes))
            });
            unpacked.ok()?;
        }
        Some(rows)
    }
}
