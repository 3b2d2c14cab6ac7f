//! Reads the actors of one type from a checkpoint, a chunk at a time and in bounded memory, while the device keeps
//! running.

use std::collections::VecDeque;
use std::sync::Arc;

use ringhold_actor::id::{Key, TypeId};
use ringhold_kernels::checkpoint::{Record, Stored};

use super::merge::{ALL_KEYS, Keys, Merge, Origin, Wanted};
use super::{Checkpoints, Error, Manifest, Mark, Store, Type};
use crate::blocks::hold;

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
        state: Stored<'a>,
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
        Scan {
            chain: self.clone(),
            type_id,
            keys,
            merge: None,
            layouts: Vec::new(),
            held: VecDeque::new(),
            owed_bytes: 0,
        }
    }

    /// Reads the metadata of a type in one of the checkpoints.
    fn type_at(&self, age: usize, type_id: TypeId) -> Result<Option<Type>, Error> {
        Ok(self.store.about(&self.manifests[age])?.types.into_iter().find(|of| of.type_id.is_type_of(type_id)))
    }
}

/// An incremental reader of the actors of one type in a checkpoint. Reports each actor once.
pub struct Scan {
    chain: Chain,
    type_id: TypeId,
    keys: Keys,
    /// Created by the first step.
    merge: Option<Box<Merge>>,
    /// The type's layout hash and the size of its state in each checkpoint, once they have been looked up.
    layouts: Vec<Option<(u64, usize)>>,
    /// Packed actors that have been read, but are left for later steps.
    held: VecDeque<Held>,
    /// The size of the layouts of the packed actors that have been reported, less [`UNPACKED_STEP_BYTES`] for each step.
    owed_bytes: usize,
}

/// A chunk can have hundreds of packed actors, each of which its reader unpacks. A step reports only about this much of their layouts,
/// and empty steps follow a larger state. The number of steps thus bounds a reader's time and memory.
const UNPACKED_STEP_BYTES: usize = 256 << 10;

struct Held {
    key: Key,
    handled: u64,
    faults: u32,
    packed: Box<[u8]>,
    layout_hash: u64,
    state_bytes: usize,
}

impl Scan {
    /// Reads about one more chunk, and calls `each` with every actor in it. Returns `false` if nothing was left.
    ///
    /// # Errors
    /// If the checkpoint is damaged, or the disk fails.
    pub fn step(&mut self, mut each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        let Scan { chain, type_id, keys, merge, layouts, held, owed_bytes } = self;
        *owed_bytes = owed_bytes.saturating_sub(UNPACKED_STEP_BYTES);
        if !held.is_empty() || *owed_bytes >= UNPACKED_STEP_BYTES {
            while *owed_bytes < UNPACKED_STEP_BYTES
                && let Some(Held { key, handled, faults, packed, layout_hash, state_bytes }) = held.pop_front()
            {
                *owed_bytes += state_bytes;
                each(Seen::Actor { key, handled, faults, state: Stored::Packed(&packed), layout_hash });
            }
            return Ok(true);
        }
        let has_snapshot = chain.manifests.last().is_some_and(|oldest| oldest.base.is_none());
        let merge = match merge {
            Some(merge) => merge,
            None => {
                // Skip a snapshot without actors of the type. An increment may still contain removals, which are not counted.
                let mut count = chain.manifests.len();
                if has_snapshot && chain.type_at(count - 1, *type_id)?.is_none_or(|of| of.actors == 0) {
                    count -= 1;
                }
                layouts.resize(count, None);
                merge.insert(Box::new(Merge::new(
                    chain.manifests[..count].into(),
                    Wanted::Type(*type_id),
                    keys.clone(),
                )))
            }
        };
        merge.step(&chain.store, |Origin { age, .. }, record, _| {
            match *record {
                Record::Actor { id, handled, faults, state } => {
                    let (layout_hash, state_bytes) = match &mut layouts[age] {
                        Some(known) => *known,
                        unknown => {
                            let of = chain.type_at(age, *type_id)?;
                            *unknown.insert(of.map_or((0, 0), |of| (of.layout_hash, of.state_bytes as usize)))
                        }
                    };
                    if let Stored::Packed(packed) = state {
                        if *owed_bytes >= UNPACKED_STEP_BYTES {
                            held.push_back(Held {
                                key: id.key,
                                handled,
                                faults,
                                packed: packed.into(),
                                layout_hash,
                                state_bytes,
                            });
                            return Ok(());
                        }
                        *owed_bytes += state_bytes.max(packed.len());
                    }
                    each(Seen::Actor { key: id.key, handled, faults, state, layout_hash });
                }
                Record::Removed { id } if !has_snapshot => each(Seen::Removed(id.key)),
                _ => {}
            }
            Ok(())
        })
    }
}
