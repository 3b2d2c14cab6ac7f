//! The recent checkpoints of a device, one after the other, from which its changes are read.
//!
//! A store merges and removes checkpoints as soon as recovery no longer needs them. While a [`History`] lives, it keeps them, within
//! limits. It is in memory only, and begins with the device's present chain.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use ringhold_kernels::id::{Key, TypeId};

use super::scan::{ALL_KEYS, KEYS_MAX, Keys, Records, halve};
use super::{Chain, Checkpoints, Error, Manifest, Mark, Scan, Seen, Store};
use crate::blocks::hold;

/// A history keeps this many bytes, or [`FULL_KEPT`] times the device's last full checkpoint if that is more.
const BYTES_KEPT: u64 = if cfg!(test) { 1 << 20 } else { 256 << 20 };
const FULL_KEPT: u64 = 6;
/// What a checkpoint counts beside its bytes, which limits their number.
const CHECKPOINT_BYTES: u64 = 512;
/// The most removals that one step reports.
const REMOVED_MAX: usize = 4_096;

/// See the module's documentation. Clones share it.
#[derive(Clone)]
pub struct History {
    store: Arc<Store>,
    entries: Arc<Mutex<Entries>>,
}

/// Oldest first. The first can be read without earlier ones: it is `whole`, or empty.
#[derive(Default)]
pub(super) struct Entries {
    list: VecDeque<Entry>,
    bytes: u64,
}

/// One checkpoint. After a compaction it exists in both forms; the empty one of a new device has neither.
struct Entry {
    mark: Mark,
    /// The changes since the entry before.
    increment: Option<Arc<Manifest>>,
    whole: Option<Arc<Manifest>>,
}

impl Entries {
    /// Notes a durable checkpoint.
    pub(super) fn add(&mut self, manifest: &Arc<Manifest>) {
        let (mark, size) = (Mark::of(manifest), |manifest: &Manifest| manifest.bytes() + CHECKPOINT_BYTES);
        let last = self.list.back().map(|last| last.mark.epoch);
        if manifest.base.is_none() && self.list.front().is_some_and(|first| mark < first.mark) {
            // The compaction of one that is no longer here.
            return;
        }
        match (manifest.base, self.list.iter_mut().rev().take_while(|entry| entry.mark >= mark).last()) {
            (None, Some(same)) if same.mark == mark && same.whole.is_none() => same.whole = Some(manifest.clone()),
            (None, None) => self.list.push_back(Entry { mark, increment: None, whole: Some(manifest.clone()) }),
            (Some(base), _) if Some(base) == last => {
                self.list.push_back(Entry { mark, increment: Some(manifest.clone()), whole: None });
            }
            // The device has gone back to an earlier checkpoint.
            _ => return *self = Entries::default(),
        }
        self.bytes += size(manifest);
        if manifest.base.is_some() {
            return;
        }
        while self.bytes > BYTES_KEPT.max(FULL_KEPT * manifest.bytes())
            && let Some(next) = self.list.iter().skip(1).position(|entry| entry.whole.is_some())
        {
            let gone = self.list.drain(..=next).flat_map(|entry| [entry.increment, entry.whole]).flatten();
            self.bytes -= gone.map(|manifest| size(&manifest)).sum::<u64>();
        }
    }

    /// Returns the chain of an entry.
    fn chain(&self, at: usize) -> Arc<[Arc<Manifest>]> {
        let mut chain = Vec::new();
        for entry in self.list.range(..=at).rev() {
            chain.extend(entry.whole.clone().or_else(|| entry.increment.clone()));
            if entry.whole.is_some() {
                break;
            }
        }
        chain.into()
    }
}

impl Checkpoints {
    /// Returns the history of a device that has this checkpoint, and begins one if there is none. Nothing of the device may be
    /// committed during the call, except by compaction.
    ///
    /// # Errors
    /// As [`Checkpoints::chain_of`].
    pub fn history(&self, device: &str, mark: Mark) -> Result<History, Error> {
        let mut catalog = hold(&self.0.catalog);
        let entries = catalog.history(device);
        let mut locked = hold(&entries);
        if !locked.list.iter().rev().any(|entry| entry.mark == mark) {
            *locked = Entries::default();
            match mark.epoch {
                0 => locked.list.push_back(Entry { mark: Mark::EMPTY, increment: None, whole: None }),
                epoch => catalog.chain(device, epoch)?.iter().rev().for_each(|manifest| locked.add(manifest)),
            }
        }
        drop(locked);
        Ok(History { store: self.0.clone(), entries })
    }
}

impl History {
    /// Returns what each checkpoint after `since` and up to `until` has changed of the actors with this type id, oldest first.
    /// Returns `None` if one of the two is not in the history.
    pub fn changes(&self, type_id: TypeId, since: Mark, until: Mark) -> Option<Vec<Changes>> {
        let entries = hold(&self.entries);
        let find = |mark| entries.list.iter().rposition(|entry| entry.mark == mark);
        let (since, until) = (find(since)?, find(until)?);
        let chain = |manifests| Chain { store: self.store.clone(), manifests };
        let of = |at: usize| match &entries.list[at].increment {
            Some(increment) => Changes(Kind::Increment(Records::new(chain([increment.clone()].into()), type_id))),
            None => {
                let (before, after) = (chain(entries.chain(at - 1)), chain(entries.chain(at)));
                Changes(Kind::Difference(Box::new(Difference::new(before, after, type_id))))
            }
        };
        (since <= until).then(|| (since + 1..=until).map(of).collect())
    }
}

/// The actors that one checkpoint has changed or removed, each once.
pub struct Changes(Kind);

enum Kind {
    Increment(Records),
    Difference(Box<Difference>),
}

impl Changes {
    /// As [`Scan::step`].
    ///
    /// # Errors
    /// If a checkpoint is damaged, or the disk fails.
    pub fn step(&mut self, mut each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        match &mut self.0 {
            Kind::Increment(records) => records.step(|seen, _| each(seen)),
            Kind::Difference(difference) => difference.step(each),
        }
    }
}

/// Compares a full checkpoint with the one before, by a hash of each actor. Like a scan, it takes the key space in parts if need be.
struct Difference {
    before: Chain,
    after: Chain,
    type_id: TypeId,
    keys: Keys,
    later: Vec<Keys>,
    hasher: RandomState,
    /// The actors of `before` that `after` has not shown yet.
    known: HashMap<Key, u64>,
    stage: Stage,
}

enum Stage {
    Before(Scan),
    After(Scan),
    Removed(Vec<Key>),
}

impl Difference {
    fn new(before: Chain, after: Chain, type_id: TypeId) -> Difference {
        let (stage, hasher) = (Stage::Before(before.scan(type_id)), RandomState::new());
        Difference { before, after, type_id, keys: ALL_KEYS, later: Vec::new(), hasher, known: HashMap::new(), stage }
    }

    fn step(&mut self, mut each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        let Difference { before, after, type_id, keys, later, hasher, known, stage } = self;
        match stage {
            Stage::Before(scan) => {
                let is_more = scan.step(|seen| {
                    if keys.contains(&seen.key().mix()) {
                        known.insert(seen.key(), hasher.hash_one(seen));
                    }
                    while known.len() > KEYS_MAX {
                        later.push(halve(keys));
                        let kept: Vec<_> = known.drain().filter(|(key, _)| keys.contains(&key.mix())).collect();
                        known.extend(kept);
                    }
                })?;
                if !is_more {
                    *stage = Stage::After(after.scan_of(*type_id, keys.clone()));
                }
            }
            Stage::After(scan) => {
                let is_more = scan.step(|seen| {
                    if known.remove(&seen.key()) != Some(hasher.hash_one(seen)) {
                        each(seen);
                    }
                })?;
                if !is_more {
                    let mut removed: Vec<Key> = known.drain().map(|(key, _)| key).collect();
                    removed.sort_unstable();
                    *stage = Stage::Removed(removed);
                }
            }
            Stage::Removed(removed) if !removed.is_empty() => {
                removed.drain(removed.len().saturating_sub(REMOVED_MAX)..).for_each(|key| each(Seen::Removed(key)));
            }
            Stage::Removed(_) => {
                let Some(next) = later.pop() else { return Ok(false) };
                (*stage, *keys) = (Stage::Before(before.scan_of(*type_id, next.clone())), next);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
