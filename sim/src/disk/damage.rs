//! Damages data that a disk has reported as durable.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_storage::blocks::{Blocks, InMemory};

use super::{DiskState, SimDisk};

/// The key of a checkpoint store's format marker. It is never damaged: without it the store is not recognized as one.
const FORMAT_KEY: &[u8] = b"f";

/// The durable contents of a disk at one moment.
pub struct Image {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    syncs: u64,
}

/// A way in which a disk loses durable data. Each is relative to an earlier [`Image`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// One bit is flipped in each of a few values.
    FlipBits,
    /// A few values are truncated.
    TruncateValues,
    /// The store's file is truncated. All writes since the image are gone, and the store reports lost syncs when it is
    /// opened.
    TruncateFile,
    /// Some of the writes since the image are gone.
    LoseWrites,
    /// All writes since the image are silently lost.
    RollBack,
}

impl SimDisk {
    pub fn image(&self) -> Image {
        let inner = self.inner.lock();
        Image { values: inner.synced.clone(), syncs: inner.figures.syncs }
    }

    /// Damages the keys with this prefix. Returns how many values have changed.
    pub fn damage(&self, prefix: &str, fault: Fault, image: &Image) -> usize {
        let inner = &mut *self.inner.lock();
        let mut keys = inner.changed_since(image, prefix.as_bytes());
        match fault {
            Fault::FlipBits | Fault::TruncateValues => {
                keys = inner.pick_values(keys, prefix.as_bytes());
                for key in &keys {
                    let value = inner.synced.get_mut(key).expect("only stored values are picked");
                    let at = inner.random.below(value.len() as u64) as usize;
                    if fault == Fault::FlipBits {
                        value[at] ^= 1 << inner.random.below(8);
                    } else {
                        value.truncate(at);
                    }
                }
            }
            Fault::LoseWrites => {
                let lost_per_mille = inner.random.pick(&[100, 500]);
                keys.retain(|_| inner.random.per_mille(lost_per_mille));
                inner.restore(&keys, image);
            }
            Fault::TruncateFile if keys.is_empty() => {}
            Fault::TruncateFile => {
                inner.lost_syncs.insert(prefix.into(), inner.figures.syncs - image.syncs);
                inner.restore(&keys, image);
            }
            Fault::RollBack => inner.restore(&keys, image),
        }
        inner.trace.event(format_args!("{fault:?} changes {} values in `{prefix}`", keys.len()));
        keys.len()
    }

    /// Empties the disk, which must have no power.
    pub fn erase(&self) {
        let mut inner = self.inner.lock();
        inner.synced.clear();
        inner.lost_syncs.clear();
    }

    /// Returns a copy of the durable values with this prefix, with the prefix stripped from their keys.
    pub fn copy_of(&self, prefix: &str) -> InMemory {
        let copy = InMemory::default();
        for (key, value) in &self.inner.lock().synced {
            if let Some(key) = key.strip_prefix(prefix.as_bytes()) {
                copy.put(key, value).expect("memory accepts every write");
            }
        }
        copy
    }
}

impl DiskState {
    /// Returns the keys with this prefix that were written or removed since the image.
    fn changed_since(&self, image: &Image, prefix: &[u8]) -> BTreeSet<Vec<u8>> {
        let keys = self.synced.keys().chain(image.values.keys());
        keys.filter(|key| key.starts_with(prefix) && self.synced.get(*key) != image.values.get(*key)).cloned().collect()
    }

    /// Picks a few stored values, in half of the cases only among the recent ones.
    fn pick_values(&mut self, recent: BTreeSet<Vec<u8>>, prefix: &[u8]) -> BTreeSet<Vec<u8>> {
        let only_recent = self.random.per_mille(500) && recent.iter().any(|key| self.synced.contains_key(key));
        let eligible = |(key, value): &(&Vec<u8>, &Vec<u8>)| {
            key.strip_prefix(prefix).is_some_and(|key| key != FORMAT_KEY)
                && !value.is_empty()
                && (!only_recent || recent.contains(*key))
        };
        let keys: Vec<&Vec<u8>> = self.synced.iter().filter(eligible).map(|(key, _)| key).collect();
        let count = self.random.pick(&[1, 4, 16]).min(keys.len());
        (0..count).map(|_| self.random.pick(&keys).clone()).collect()
    }

    fn restore(&mut self, keys: &BTreeSet<Vec<u8>>, image: &Image) {
        for key in keys {
            match image.values.get(key) {
                Some(value) => self.synced.insert(key.clone(), value.clone()),
                None => self.synced.remove(key),
            };
        }
    }
}
