//! Reads the actors of one type from a checkpoint, a chunk at a time and in bounded memory, while the device keeps
//! running.
//!
//! A chain is read from its newest checkpoint to its oldest, and the first record of each actor wins. A scan therefore
//! has to remember the keys that it has seen in increments. If there are too many, the scan continues with half of the
//! key space, and then reads the chain again for the other half.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Record, Splitter};
use ringhold_kernels::id::{Key, TypeId};

use super::{Checkpoints, Damage, Error, Manifest, Mark, Part, Store};
use crate::blocks::hold;

/// The maximum number of keys that a scan remembers: the capacity of a hash table with 2²⁰ slots, which takes 9 MiB.
pub(super) const KEYS_MAX: usize = if cfg!(test) { 20 } else { 900_000 };

/// A checkpoint and all its bases. Their data is retained until this value is dropped.
#[derive(Clone)]
pub struct Chain {
    pub(super) store: Arc<Store>,
    /// Newest first. Empty before a device's first checkpoint.
    pub(super) manifests: Arc<[Arc<Manifest>]>,
}

/// A checkpoint's record of one actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Seen<'a> {
    /// `layout_hash` is the layout of the actor's type when the checkpoint was made.
    Actor {
        key: Key,
        handled: u64,
        faults: u32,
        state: &'a [u8],
        layout_hash: u64,
    },
    Removed(Key),
}

impl Seen<'_> {
    pub fn key(&self) -> Key {
        match *self {
            Seen::Actor { key, .. } | Seen::Removed(key) => key,
        }
    }
}

impl Checkpoints {
    /// Pins a checkpoint of a device. Epoch 0 is the empty checkpoint of a new device.
    ///
    /// # Errors
    /// If the checkpoint is no longer stored, or is known to be damaged.
    pub fn chain_of(&self, device: &str, epoch: u64) -> Result<Chain, Error> {
        let manifests = if epoch == 0 { Vec::new() } else { hold(&self.0.catalog).chain(device, epoch)? };
        Ok(Chain { store: self.0.clone(), manifests: manifests.into() })
    }
}

impl Chain {
    /// Returns the mark of the pinned checkpoint.
    pub fn mark(&self) -> Mark {
        self.manifests.first().map_or(Mark::EMPTY, |newest| Mark::of(newest))
    }

    /// Begins to read the actors that have this type id, each once.
    pub fn scan(&self, type_id: TypeId) -> Scan {
        self.scan_of(type_id, ALL_KEYS)
    }

    pub(super) fn scan_of(&self, type_id: TypeId, keys: Keys) -> Scan {
        let pass = Pass { keys, reported: 0 };
        Scan { records: Records::new(self.clone(), type_id), pass, later: Vec::new(), read: 0, met: HashSet::new() }
    }
}

/// A part of the key space, by [`Key::mix`].
pub(super) type Keys = RangeInclusive<u64>;
pub(super) const ALL_KEYS: Keys = 0..=u64::MAX;

/// Keeps the lower half of a part of the key space, and returns the upper one.
pub(super) fn halve(keys: &mut Keys) -> Keys {
    let (first, last) = (*keys.start(), *keys.end());
    let middle = first.midpoint(last);
    *keys = first..=middle;
    middle + 1..=last
}

/// An incremental reader of the actors of one type in a checkpoint. Reports each actor once.
pub struct Scan {
    records: Records,
    pass: Pass,
    later: Vec<Pass>,
    /// Records read in this pass.
    read: u64,
    met: HashSet<Key>,
}

/// One pass over the chain.
struct Pass {
    keys: Keys,
    /// The number of records that had been read when these keys were deferred. Those records have already been
    /// reported.
    reported: u64,
}

impl Scan {
    /// Reads one more chunk, and calls `each` with every actor in the chunk. Returns `false` if no chunk was left.
    ///
    /// # Errors
    /// If the checkpoint is damaged, or the disk fails.
    pub fn step(&mut self, mut each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        let Scan { records, pass, later, read, met } = self;
        let is_more = records.step(|seen, is_increment| {
            let key = seen.key();
            *read += 1;
            if !pass.keys.contains(&key.mix()) {
                return;
            }
            let is_first = if is_increment { met.insert(key) } else { !met.contains(&key) };
            if is_first && *read > pass.reported && matches!(seen, Seen::Actor { .. }) {
                each(seen);
            }
            while met.len() > KEYS_MAX {
                later.push(Pass { keys: halve(&mut pass.keys), reported: pass.reported.max(*read) });
                // Draining keeps the table's size: after `retain`, its tombstones would make it grow.
                let kept: Vec<Key> = met.drain().filter(|key| pass.keys.contains(&key.mix())).collect();
                met.extend(kept);
            }
        })?;
        if !is_more && let Some(next) = later.pop() {
            (*records, *pass, *read) = (Records::new(records.chain.clone(), records.type_id), next, 0);
            met.clear();
            return Ok(true);
        }
        Ok(is_more)
    }
}

/// Reads all records of one type's actors from the checkpoints of a chain, newest checkpoint first.
pub(super) struct Records {
    chain: Chain,
    type_id: TypeId,
    /// The next chunk: indexes of its manifest and its part, and its number.
    manifest: usize,
    part: usize,
    chunk: u32,
    splitter: Splitter,
    /// The type's layout hash in the current manifest, once it has been looked up.
    layout_hash: Option<u64>,
}

impl Records {
    pub(super) fn new(chain: Chain, type_id: TypeId) -> Records {
        let splitter = Splitter::default();
        Records { chain, type_id, manifest: 0, part: 0, chunk: 0, splitter, layout_hash: None }
    }

    /// Like [`Scan::step`], but also tells `each` whether the record belongs to an increment.
    pub(super) fn step(&mut self, mut each: impl FnMut(Seen<'_>, bool)) -> Result<bool, Error> {
        let store = &self.chain.store;
        loop {
            let Some(manifest) = self.chain.manifests.get(self.manifest) else { return Ok(false) };
            let damage = |what| Error::from(Damage { device: manifest.device.clone(), epoch: manifest.epoch, what });
            let is_increment = manifest.base.is_some();
            let layout_hash = match self.layout_hash {
                Some(known) => known,
                None => {
                    let types = store.about(manifest)?.types;
                    let of = types.iter().find(|of| of.type_id.is_type_of(self.type_id));
                    // Skip a full checkpoint without actors of the type. An increment may still contain removals, which
                    // are not counted.
                    if !is_increment && of.is_none_or(|of| of.actors == 0) {
                        self.part = manifest.parts.len();
                    }
                    *self.layout_hash.insert(of.map_or(0, |of| of.layout_hash))
                }
            };
            let Some(&part) = manifest.parts.get(self.part) else {
                (self.manifest, self.part, self.layout_hash) = (self.manifest + 1, 0, None);
                continue;
            };
            if !matches!(Part::of(part.number), Some(Part::RingPair(_))) {
                self.part += 1;
                continue;
            }
            if self.chunk == part.chunks {
                std::mem::take(&mut self.splitter).finish().map_err(|error| damage(error.to_string()))?;
                (self.part, self.chunk) = (self.part + 1, 0);
                continue;
            }
            let chunk = store.chunk(manifest, part, self.chunk)?;
            self.chunk += 1;
            let fed = self.splitter.feed(&chunk, |record, _| {
                match record {
                    Record::Actor { id, handled, faults, state } if id.type_id == self.type_id => {
                        each(Seen::Actor { key: id.key, handled, faults, state, layout_hash }, is_increment);
                    }
                    Record::Removed { id } if id.type_id == self.type_id => each(Seen::Removed(id.key), is_increment),
                    _ => {}
                }
                Ok::<(), checkpoint::Error>(())
            });
            return fed.map(|()| true).map_err(|error| damage(error.to_string()));
        }
    }
}
