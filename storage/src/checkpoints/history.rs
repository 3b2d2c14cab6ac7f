//! The sequence of a device's recent checkpoints, from which its changes are read.
//!
//! A store merges and removes checkpoints as soon as recovery no longer needs them. A [`History`] retains them, up to a
//! size limit, until it is dropped. The history exists only in memory, and starts with the device's current chain.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use ringhold_actor::id::{Key, TypeId};
use ringhold_actor::schema::packed::Packing;

use super::merge::{ALL_KEYS, KEYS_MAX, Keys, halve};
use super::{Chain, Checkpoints, Error, Manifest, Mark, Scan, Seen, Store};
use crate::blocks::hold;

/// A history keeps this many bytes, or [`FULL_KEPT`] times the device's last full checkpoint if that is more.
const BYTES_KEPT: u64 = if cfg!(test) { 1 << 20 } else { 256 << 20 };
const FULL_KEPT: u64 = 6;
/// A fixed overhead that is added to each checkpoint's size, which limits the number of retained checkpoints.
const CHECKPOINT_BYTES: u64 = 512;
/// The most removals that one step reports.
const REMOVED_MAX: usize = 4_096;

/// Retains a device's recent checkpoints so that their changes can be read. Clones share the same history.
#[derive(Clone)]
pub struct History {
    store: Arc<Store>,
    entries: Arc<Mutex<Entries>>,
}

/// The retained checkpoints, oldest first. The first entry needs no earlier one: it is `whole`, or empty.
#[derive(Default)]
pub(super) struct Entries {
    list: VecDeque<Entry>,
    bytes: u64,
}

/// One checkpoint. After a compaction, both `increment` and `whole` are set. For the empty checkpoint of a new device,
/// neither is.
#[derive(Clone)]
struct Entry {
    mark: Mark,
    /// The changes since the previous entry.
    increment: Option<Arc<Manifest>>,
    whole: Option<Arc<Manifest>>,
}

impl Entries {
    /// Records a durable checkpoint.
    pub(super) fn add(&mut self, manifest: &Arc<Manifest>) {
        let (mark, size) = (Mark::of(manifest), |manifest: &Manifest| manifest.bytes() + CHECKPOINT_BYTES);
        let last = self.list.back().map(|last| last.mark.epoch);
        if manifest.base.is_none() && self.list.front().is_some_and(|first| mark < first.mark) {
            // This is the compacted form of a checkpoint that has already left the history.
            return;
        }
        match (manifest.base, self.list.iter_mut().rev().take_while(|entry| entry.mark >= mark).last()) {
            (None, Some(same)) if same.mark == mark && same.whole.is_none() => same.whole = Some(manifest.clone()),
            (None, None) => self.list.push_back(Entry { mark, increment: None, whole: Some(manifest.clone()) }),
            (Some(base), _) if Some(base) == last => {
                self.list.push_back(Entry { mark, increment: Some(manifest.clone()), whole: None });
            }
            // The device has rolled back to an earlier checkpoint.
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
    /// Returns the device's history, and starts a new one unless the history contains the checkpoint `mark`. Only
    /// compaction may commit a checkpoint of the device during the call.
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
    /// Returns the changes to actors of this type in each checkpoint after `since` and up to `until`, oldest first.
    /// Returns `None` if either mark is not in the history.
    pub fn changes(&self, type_id: TypeId, layout: &Layout, since: Mark, until: Mark) -> Option<Vec<Changes>> {
        let entries = hold(&self.entries);
        let find = |mark| entries.list.iter().rposition(|entry| entry.mark == mark);
        let (since, until) = (find(since)?, find(until)?);
        let chain = |manifests| Chain { store: self.store.clone(), manifests };
        let of = |at: usize| match &entries.list[at].increment {
            Some(increment) => Changes(Kind::Increment(chain([increment.clone()].into()).scan(type_id))),
            None => {
                let (before, after) = (chain(entries.chain(at - 1)), chain(entries.chain(at)));
                Changes(Kind::Difference(Box::new(Difference::new(before, after, type_id, layout.clone()))))
            }
        };
        (since <= until).then(|| (since + 1..=until).map(of).collect())
    }

    /// Returns the checkpoints that precede each of the [changes](History::changes) between these marks. Returns `None` if
    /// either mark is not in the history.
    pub fn past(&self, since: Mark, until: Mark) -> Option<Past> {
        let entries = hold(&self.entries);
        let find = |mark| entries.list.iter().rposition(|entry| entry.mark == mark);
        let (since, until) = (find(since)?, find(until)?);
        let first = entries.list.range(..=since).rposition(|entry| entry.whole.is_some()).unwrap_or(0);
        (since <= until).then(|| {
            let entries = Entries { list: entries.list.range(first..=until).cloned().collect(), bytes: 0 };
            Past { store: self.store.clone(), entries, since: since - first }
        })
    }
}

/// The present layout of a type. A state of this layout has not changed merely because it was packed.
#[derive(Clone)]
pub struct Layout {
    pub hash: u64,
    pub packing: Arc<Packing>,
}

/// A part of a history. Its data is retained until this value is dropped.
pub struct Past {
    store: Arc<Store>,
    entries: Entries,
    since: usize,
}

impl Past {
    /// Returns the checkpoint to which the changes with this index apply.
    ///
    /// # Panics
    /// If the index is larger than the number of changes.
    pub fn before(&self, index: usize) -> Chain {
        Chain { store: self.store.clone(), manifests: self.entries.chain(self.since + index) }
    }
}

/// The actors that one checkpoint has changed or removed, each once.
pub struct Changes(Kind);

enum Kind {
    Increment(Scan),
    Difference(Box<Difference>),
}

impl Changes {
    /// Advances by one step, like [`Scan::step`].
    ///
    /// # Errors
    /// If a checkpoint is damaged, or the disk fails.
    pub fn step(&mut self, each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        match &mut self.0 {
            Kind::Increment(scan) => scan.step(each),
            Kind::Difference(difference) => difference.step(each),
        }
    }
}

/// Compares a full checkpoint with its predecessor, using a hash of each actor. Like a scan, it splits the key space
/// into several passes if necessary.
struct Difference {
    before: Chain,
    after: Chain,
    type_id: TypeId,
    keys: Keys,
    later: Vec<Keys>,
    hasher: Hasher,
    /// The hashes of the actors in `before` that have not been seen in `after` yet.
    known: HashMap<Key, u64>,
    stage: Stage,
}

struct Hasher {
    state: RandomState,
    layout: Layout,
    packed: Vec<u8>,
}

impl Hasher {
    fn hash(&mut self, seen: Seen<'_>) -> u64 {
        match seen {
            Seen::Actor { key, handled, faults, state, layout_hash } if layout_hash == self.layout.hash => {
                self.state.hash_one((key, handled, faults, self.layout.packing.stored(state, &mut self.packed)))
            }
            _ => self.state.hash_one(seen),
        }
    }
}

enum Stage {
    Before(Scan),
    After(Scan),
    Removed(Vec<Key>),
}

impl Difference {
    fn new(before: Chain, after: Chain, type_id: TypeId, layout: Layout) -> Difference {
        let stage = Stage::Before(before.scan(type_id));
        let hasher = Hasher { state: RandomState::new(), layout, packed: Vec::new() };
        Difference { before, after, type_id, keys: ALL_KEYS, later: Vec::new(), hasher, known: HashMap::new(), stage }
    }

    fn step(&mut self, mut each: impl FnMut(Seen<'_>)) -> Result<bool, Error> {
        let Difference { before, after, type_id, keys, later, hasher, known, stage } = self;
        match stage {
            Stage::Before(scan) => {
                let is_more = scan.step(|seen| {
                    if keys.contains(&seen.key().mix()) {
                        known.insert(seen.key(), hasher.hash(seen));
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
                    if known.remove(&seen.key()) != Some(hasher.hash(seen)) {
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
