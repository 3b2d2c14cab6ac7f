//! The events from one egress ring that wait for their checkpoint.

use ringhold_actor::message::{Header, append, split_first};

/// An empty buffer keeps at most this much memory.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// Packs the events into one buffer, because nearly every message may cause one.
#[derive(Default)]
pub(super) struct HeldEvents {
    /// For each event, its number in the ring and then its message.
    bytes: Vec<u8>,
    /// How many of the bytes precede the closed cut.
    closed: usize,
}

impl HeldEvents {
    #[inline]
    pub fn push(&mut self, in_ring: u64, header: &Header, payload: &[u8]) {
        self.bytes.extend_from_slice(&in_ring.to_le_bytes());
        append(&mut self.bytes, header, payload);
    }

    /// Whether any event waits for a later checkpoint than that of the closed cut.
    pub fn has_open(&self) -> bool {
        self.bytes.len() > self.closed
    }

    pub fn has_closed(&self) -> bool {
        self.closed > 0
    }

    /// Closes a cut before the event with this number in the ring.
    pub fn close(&mut self, egress: u64) {
        let mut rest = &self.bytes[..];
        while let Some((in_ring, _, _, after)) = split(rest)
            && in_ring < egress
        {
            rest = after;
        }
        self.closed = self.bytes.len() - rest.len();
    }

    /// Forgets the events of the closed cut, whose checkpoint is durable.
    pub fn commit(&mut self) {
        self.bytes.drain(..std::mem::take(&mut self.closed));
        self.bytes.shrink_to(SPARE_BYTES_MAX.max(2 * self.bytes.len()));
    }

    /// Holds the events of the closed cut for the next checkpoint.
    pub fn reopen(&mut self) {
        self.closed = 0;
    }

    pub fn all(&self) -> impl Iterator<Item = (Header, &[u8])> {
        messages(&self.bytes)
    }

    pub fn closing(&self) -> impl Iterator<Item = (Header, &[u8])> {
        messages(&self.bytes[..self.closed])
    }
}

fn split(bytes: &[u8]) -> Option<(u64, Header, &[u8], &[u8])> {
    let (in_ring, rest) = bytes.split_first_chunk()?;
    let (header, payload, rest) = split_first(rest)?;
    Some((u64::from_le_bytes(*in_ring), header, payload, rest))
}

fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (Header, &[u8])> {
    std::iter::from_fn(move || {
        let (_, header, payload, rest) = split(bytes)?;
        bytes = rest;
        Some((header, payload))
    })
}
