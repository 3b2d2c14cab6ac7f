//! The asks that actors have forwarded or kept. Their answers may come later, and from other devices.

use std::collections::BTreeMap;
use std::ops::Deref;

use ringhold_storage::checkpoints::pending::{GONE, LATER, LATER_CHANGES, decode_asks, encode_ask};

use crate::membership::shards::ShardSet;

/// Maps the key of each asker to the shard of the actor that was asked, and tracks the changes for checkpoints.
#[derive(Default)]
pub(in crate::device::dispatcher) struct DeferredAsks {
    asks: BTreeMap<u64, u16>,
    /// The epoch that was last written, and the keys that have changed since. `None` if all asks must be written.
    changed: Option<(u64, Vec<u64>)>,
    /// The epoch of a checkpoint that may contain only the changes, and its base.
    amendment: Option<(u64, u64)>,
}

impl Deref for DeferredAsks {
    type Target = BTreeMap<u64, u16>;

    fn deref(&self) -> &BTreeMap<u64, u16> {
        &self.asks
    }
}

impl DeferredAsks {
    pub fn insert(&mut self, key: u64, shard: u16) {
        self.asks.insert(key, shard);
        self.note_change(key);
    }

    pub fn remove(&mut self, key: u64) -> bool {
        self.asks.remove(&key).inspect(|_| self.note_change(key)).is_some()
    }

    fn note_change(&mut self, key: u64) {
        match &mut self.changed {
            Some((_, keys)) if keys.len() < self.asks.len() => keys.push(key),
            // All asks take less room than the changes.
            _ => self.changed = None,
        }
    }

    pub fn retain_shards(&mut self, stays: impl Fn(usize) -> bool) {
        self.asks.retain(|_, shard| stays((*shard).into()));
        self.changed = None;
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(self).asks.into_keys()
    }

    /// Lets the checkpoint `epoch` contain only the changes since `base`.
    pub fn allow_amendment(&mut self, epoch: u64, base: u64) {
        self.amendment = Some((epoch, base));
    }

    /// Writes the record for a checkpoint.
    pub fn write(&mut self, epoch: u64, mut record: impl FnMut(u8, &[u8])) {
        match self.changed.replace((epoch, Vec::new())) {
            Some((base, keys)) if self.amendment == Some((epoch, base)) && !self.asks.is_empty() => {
                let encode = |key| encode_ask(key, self.asks.get(&key).map_or(GONE, |shard| (*shard).into()));
                record(LATER_CHANGES, &keys.into_iter().flat_map(encode).collect::<Vec<u8>>());
            }
            _ => self.write_all(None, record),
        }
    }

    /// Writes a record of the asks to these shards, or to all.
    pub fn write_all(&self, shards: Option<&ShardSet>, mut record: impl FnMut(u8, &[u8])) {
        let asks = self.asks.iter().filter(|(_, shard)| shards.is_none_or(|shards| shards.contains((**shard).into())));
        let body: Vec<u8> = asks.flat_map(|(key, shard)| encode_ask(*key, (*shard).into())).collect();
        if !body.is_empty() {
            record(LATER, &body);
        }
    }

    /// Restores a record of [`DeferredAsks::write_all`].
    pub fn restore(&mut self, body: &[u8]) {
        decode_asks(body).for_each(|(key, shard)| self.insert(key, shard as u16));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(asks: &mut DeferredAsks, epoch: u64, base: Option<u64>) -> (u8, Vec<(u64, u64)>) {
        base.into_iter().for_each(|base| asks.allow_amendment(epoch, base));
        let mut found = (0, Vec::new());
        asks.write(epoch, |kind, body| found = (kind, decode_asks(body).collect()));
        found
    }

    #[test]
    fn only_changes_are_written_while_the_base_has_the_rest() {
        let asks = &mut DeferredAsks::default();
        (1..=3).for_each(|key| asks.insert(key, 7));
        assert_eq!(written(asks, 2, Some(1)), (LATER, vec![(1, 7), (2, 7), (3, 7)]));
        assert_eq!(written(asks, 3, Some(2)), (LATER_CHANGES, vec![]));
        asks.insert(4, 8);
        assert!(asks.remove(1) && !asks.remove(9));
        assert_eq!(written(asks, 4, Some(3)), (LATER_CHANGES, vec![(4, 8), (1, GONE)]));

        let all = (LATER, vec![(2, 7), (3, 7), (4, 8)]);
        assert_eq!(written(asks, 5, Some(3)), all, "checkpoint 4 has failed");
        assert_eq!(written(asks, 6, None), all, "a full checkpoint");
        for key in 10..20 {
            asks.insert(key, 7);
            asks.remove(key);
        }
        assert_eq!(written(asks, 7, Some(6)), all, "more changes than asks");
        asks.retain_shards(|shard| shard == 8);
        assert_eq!(written(asks, 8, Some(7)), (LATER, vec![(4, 8)]));
        asks.remove(4);
        assert_eq!(written(asks, 9, Some(8)), (0, vec![]));
    }
}
