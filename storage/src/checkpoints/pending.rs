//! Pending timers and deferred asks, of which an increment may contain only the changes.
//!
//! A record in the node's part says so. Without it, the checkpoint contains all of them. Readers see the merged
//! records.

use std::collections::BTreeMap;

use ringhold_kernels::checkpoint::{self, Record};

use super::layout::Reader;

/// Asks that may be answered later. For each: the asker's key u64, and the shard of the actor that was asked u64.
pub const LATER: u8 = 16;
/// Like [`LATER`], but lists only the changes since the base. An ask that is no longer pending has the shard [`GONE`].
pub const LATER_CHANGES: u8 = 18;
pub const GONE: u64 = u64::MAX;
/// A due time, u64. The base's timers that are due later are still pending, in addition to this checkpoint's.
pub const TIMERS_REPLACED: u8 = 19;

/// Encodes an ask for a [`LATER`] or [`LATER_CHANGES`] record.
pub fn encode_ask(key: u64, shard: u64) -> [u8; 16] {
    (u128::from(key) | u128::from(shard) << 64).to_le_bytes()
}

/// Returns the key and the shard of each ask in a record's body.
pub fn decode_asks(body: &[u8]) -> impl Iterator<Item = (u64, u64)> {
    let mut from = Reader(body);
    std::iter::from_fn(move || Some((from.u64()?, from.u64()?)))
}

/// Appends a [`TIMERS_REPLACED`] record, unless all timers are replaced.
pub fn push_timers_replaced(out: &mut Vec<u8>, replaced_us: u64) {
    if replaced_us != u64::MAX {
        checkpoint::push_node(out, TIMERS_REPLACED, &replaced_us.to_le_bytes());
    }
}

/// Merges the node parts of a chain, from the newest to the oldest.
#[derive(Default)]
pub(super) struct Pending {
    /// For each part that has been read, the due time up to which the timers of all older checkpoints are obsolete.
    replaced_us: Vec<u64>,
    asks: BTreeMap<u64, u64>,
    has_all_asks: bool,
    /// The current part's replacement time, and whether it lists only the changed asks.
    part_replaced_us: Option<u64>,
    part_amends_asks: bool,
}

impl Pending {
    /// Reads a record of the current part. Returns false if it is about something else.
    pub(super) fn take(&mut self, record: Record<'_>) -> bool {
        match record {
            Record::Node { kind: TIMERS_REPLACED, body } => self.part_replaced_us = Reader(body).u64(),
            Record::Node { kind: LATER | LATER_CHANGES, .. } if self.has_all_asks => {}
            Record::Node { kind: kind @ (LATER | LATER_CHANGES), body } => {
                self.part_amends_asks |= kind == LATER_CHANGES;
                decode_asks(body).for_each(|(key, shard)| _ = self.asks.entry(key).or_insert(shard));
            }
            _ => return false,
        }
        true
    }

    /// Finishes reading a part. Returns whether its base is needed.
    pub(super) fn end(&mut self, has_base: bool) -> bool {
        self.has_all_asks |= !(std::mem::take(&mut self.part_amends_asks) && has_base);
        let own_us = self.part_replaced_us.take().filter(|_| has_base).unwrap_or(u64::MAX);
        let replaced_us = self.replaced_us.last().map_or(own_us, |newer_us| own_us.max(*newer_us));
        self.replaced_us.push(replaced_us);
        !self.has_all_asks || replaced_us != u64::MAX
    }

    /// Returns whether a timer of the checkpoint at `index` in the chain is still pending.
    pub(super) fn has_timer(&self, index: usize, due_us: u64) -> bool {
        index == 0 || self.replaced_us.get(index - 1).is_some_and(|replaced_us| due_us > *replaced_us)
    }

    /// Appends the merged records. They describe changes if all parts did.
    pub(super) fn push_records(&self, out: &mut Vec<u8>) {
        let listed = self.asks.iter().filter(|(_, shard)| **shard != GONE || !self.has_all_asks);
        let body: Vec<u8> = listed.flat_map(|(key, shard)| encode_ask(*key, *shard)).collect();
        if !self.has_all_asks {
            checkpoint::push_node(out, LATER_CHANGES, &body);
        } else if !body.is_empty() {
            checkpoint::push_node(out, LATER, &body);
        }
        push_timers_replaced(out, self.replaced_us.last().copied().unwrap_or(u64::MAX));
    }
}
