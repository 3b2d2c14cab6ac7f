//! The in-memory index of a store's checkpoints. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, Weak};

use rustc_hash::FxHashSet;

use super::history::Entries;
use super::layout::PartInfo;
use super::packing::GROUPED_FROM_BYTES;
use super::{Damage, Error, Manifest, Mark};
use crate::blocks::hold;

/// An older restore point whose increments exceed this size is reduced to its snapshot, which saves disk space and
/// startup time.
const OLD_INCREMENTS_BYTES_MAX: u64 = 16 << 20;

/// The stored checkpoints, and the chunks that are waiting to be removed.
///
/// A checkpoint whose base is damaged or missing is itself marked as damaged.
pub(super) struct Catalog {
    devices: BTreeMap<String, Device>,
    /// For each device, the checkpoint that has been written but is not durable yet.
    pending: BTreeMap<String, Arc<Manifest>>,
    /// The devices and epochs of manifests that may be on the disk although their commits have failed.
    failed: BTreeSet<(String, u64)>,
    next_set: u64,
    /// Chunks to be removed.
    garbage: VecDeque<Garbage>,
    /// The history of each device. A history is notified of every commit until it is dropped.
    histories: HashMap<String, Weak<Mutex<Entries>>>,
}

#[derive(Default)]
struct Device {
    epochs: BTreeMap<u64, Stored>,
    /// Whether there may be checkpoints to remove.
    unpruned: bool,
    /// The cached size of the newest checkpoint's chain. Every commit needs this size and must not walk the chain to
    /// compute it.
    size: Option<ChainSize>,
    /// The highest epoch in the newest checkpoint's chain whose read has failed.
    suspect: Option<u64>,
    /// The sets of the checkpoints that [`latest_again`](super::Checkpoints::latest_again) may skip.
    verified: Vec<u64>,
}

/// The position of an intact checkpoint in its chain.
#[derive(Clone, Copy)]
struct Link {
    base: Option<u64>,
    /// The epoch of the full checkpoint on which the chain is based.
    full: u64,
    /// The total size of the chain's increments, up to and including this checkpoint.
    increments_bytes: u64,
}

/// The size of a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ChainSize {
    pub(super) full_bytes: u64,
    /// Whether the snapshot is large, and dates from a format without packing.
    pub(super) lacks_groups: bool,
    /// The number of incremental checkpoints. The next two fields are their total size and the size of the newest.
    pub(super) increments: usize,
    pub(super) increments_bytes: u64,
    pub(super) newest_bytes: u64,
}

impl ChainSize {
    /// Returns the size of this chain after `manifest` is appended. A full checkpoint starts a new chain.
    fn with(self, manifest: &Manifest) -> ChainSize {
        let bytes = manifest.bytes();
        if manifest.base.is_none() {
            let lacks_groups = !manifest.is_packed() && bytes > GROUPED_FROM_BYTES as u64;
            return ChainSize { full_bytes: bytes, lacks_groups, ..ChainSize::default() };
        }
        let (increments, increments_bytes) = (self.increments + 1, self.increments_bytes + bytes);
        ChainSize { increments, increments_bytes, newest_bytes: bytes, ..self }
    }
}

/// A checkpoint whose manifest is on the disk.
pub(super) struct Stored {
    /// `None` if the manifest cannot be read.
    pub(super) manifest: Option<Arc<Manifest>>,
    /// A description of the checkpoint's known damage.
    pub(super) damage: Option<String>,
    /// Whether the damage is in a checkpoint that this one depends on, which `damage` then names.
    inherited: bool,
}

/// The chunks of a removed checkpoint.
pub(super) struct Garbage {
    /// Any remaining reader of the checkpoint shares this reference.
    pub(super) manifest: Arc<Manifest>,
    /// The parts that are still to be removed.
    pub(super) parts: Vec<PartInfo>,
}

impl Catalog {
    /// Builds the catalog from the manifests found on the disk. Each entry is a device, an epoch, and either the
    /// manifest or the reason why it cannot be read.
    pub(super) fn new(found: Vec<(String, u64, Result<Manifest, String>)>, next_set: u64) -> Catalog {
        let mut devices: BTreeMap<String, Device> = BTreeMap::new();
        for (device, epoch, read) in found {
            let stored = match read {
                Ok(manifest) => Stored { manifest: Some(Arc::new(manifest)), damage: None, inherited: false },
                Err(what) => Stored { manifest: None, damage: Some(what), inherited: false },
            };
            let device = devices.entry(device).or_insert_with(|| Device { unpruned: true, ..Device::default() });
            device.epochs.insert(epoch, stored);
        }
        devices.values_mut().for_each(Device::spread_damage);
        let (pending, failed, garbage, histories) = Default::default();
        Catalog { devices, pending, failed, next_set, garbage, histories }
    }

    /// Returns the number for a new set of chunks.
    pub(super) fn new_set(&mut self) -> u64 {
        self.next_set += 1;
        self.next_set - 1
    }

    /// Returns the names of the devices and replicas, in order.
    pub(super) fn devices(&self) -> impl Iterator<Item = &String> {
        self.devices.keys()
    }

    /// Returns a device's checkpoints with their epochs, oldest first.
    pub(super) fn checkpoints(&self, device: &str) -> impl DoubleEndedIterator<Item = (&u64, &Stored)> {
        self.devices.get(device).into_iter().flat_map(|device| &device.epochs)
    }

    pub(super) fn epochs_newest_first(&self, device: &str) -> Vec<u64> {
        self.checkpoints(device).rev().map(|(epoch, _)| *epoch).collect()
    }

    /// Returns the manifest of a device's newest checkpoint, if it can be read.
    pub(super) fn newest_manifest(&self, device: &str) -> Option<&Manifest> {
        self.devices.get(device)?.epochs.last_key_value()?.1.manifest.as_deref()
    }

    pub(super) fn newest(&self, device: &str) -> Option<u64> {
        self.devices.get(device)?.epochs.keys().next_back().copied()
    }

    /// Checks that a new checkpoint is allowed: its epoch must be the newest, and its base must be stored and intact.
    pub(super) fn admit(&self, device: &str, epoch: u64, base: Option<u64>) -> Result<(), Error> {
        if let Some(newest) = self.newest(device).filter(|newest| *newest >= epoch) {
            return Err(Error::Stale { device: device.into(), epoch, newest });
        }
        let Some(base) = base else { return Ok(()) };
        let why = match self.devices.get(device).and_then(|device| device.epochs.get(&base)) {
            Some(Stored { damage: None, .. }) => return Ok(()),
            Some(Stored { damage: Some(what), .. }) => what.clone(),
            None => "it is not kept".into(),
        };
        Err(Error::Base { device: device.into(), epoch, base, why })
    }

    pub(super) fn stored(&self, device: &str, epoch: u64) -> Option<&Stored> {
        self.devices.get(device)?.epochs.get(&epoch)
    }

    /// Returns a checkpoint's manifest, unless the checkpoint or one of its bases is known to be damaged.
    pub(super) fn manifest(&self, device: &str, epoch: u64) -> Result<&Arc<Manifest>, Error> {
        match self.stored(device, epoch) {
            Some(Stored { manifest: Some(manifest), damage: None, .. }) => Ok(manifest),
            Some(Stored { damage, .. }) => {
                let what = damage.clone().expect("an unreadable checkpoint is damaged");
                Err(Damage { device: device.into(), epoch, what }.into())
            }
            None => Err(Error::Unknown { device: device.into(), epoch }),
        }
    }

    /// Returns a checkpoint's chain, checked as far as is possible without reading chunks.
    pub(super) fn chain(&self, device: &str, epoch: u64) -> Result<Vec<Arc<Manifest>>, Error> {
        self.chain_until(device, epoch, None)
    }

    /// Returns the chain of a device's newest checkpoint, which is empty if the device has none.
    pub(super) fn newest_chain(&self, device: &str) -> Result<Vec<Arc<Manifest>>, Error> {
        self.newest(device).map_or(Ok(Vec::new()), |epoch| self.chain(device, epoch))
    }

    /// Like `chain`, but stops after the checkpoint `last` if the chain contains it.
    pub(super) fn chain_until(
        &self,
        device: &str,
        epoch: u64,
        last: Option<Mark>,
    ) -> Result<Vec<Arc<Manifest>>, Error> {
        self.manifest(device, epoch)?;
        let (mut chain, mut next) = (Vec::new(), epoch);
        for (epoch, stored) in self.devices[device].epochs.range(..=epoch).rev() {
            let Some(manifest) = stored.manifest.as_ref().filter(|_| *epoch == next) else { continue };
            chain.push(manifest.clone());
            match manifest.base {
                Some(base) if Some(Mark::of(manifest)) != last => next = base,
                _ => return Ok(chain),
            }
        }
        Err(Error::Unknown { device: device.into(), epoch: next })
    }

    /// Returns the size of the chain of a device's newest checkpoint, or `None` if that checkpoint is missing or
    /// damaged.
    pub(super) fn chain_size(&mut self, device: &str) -> Option<ChainSize> {
        if let Some(size) = self.devices.get(device)?.size {
            return Some(size);
        }
        let chain = self.chain(device, self.newest(device)?).ok()?;
        let size = chain.iter().rev().fold(ChainSize::default(), |size, manifest| size.with(manifest));
        Some(*self.devices.get_mut(device)?.size.insert(size))
    }

    /// Returns the epochs of a device's checkpoints that should be pruned, newest first. Later calls return nothing
    /// until the device's checkpoints change.
    pub(super) fn take_unwanted(&mut self, device: &str, kept: usize) -> Vec<u64> {
        let Some(found) = self.devices.get_mut(device).filter(|found| found.unpruned) else { return Vec::new() };
        found.unpruned = false;
        // A damaged checkpoint has no link.
        let mut links: Vec<(u64, Option<Link>)> = Vec::with_capacity(found.epochs.len());
        for (epoch, stored) in &found.epochs {
            let link = stored.manifest.as_ref().filter(|_| stored.damage.is_none()).and_then(|manifest| {
                let Some(base) = manifest.base else {
                    return Some(Link { base: None, full: *epoch, increments_bytes: 0 });
                };
                let below = links.last().filter(|(last, _)| *last == base);
                let below = below.or_else(|| links.get(links.binary_search_by_key(&base, |link| link.0).ok()?))?.1?;
                Some(Link { base: Some(base), increments_bytes: below.increments_bytes + manifest.bytes(), ..below })
            });
            links.push((*epoch, link));
        }
        // For each restore point, the link to the next checkpoint of its chain.
        let (mut points, mut unwanted) = (Vec::<Link>::new(), Vec::new());
        for (epoch, link) in links.into_iter().rev() {
            match (points.iter().position(|point| point.base == Some(epoch)), link) {
                (Some(point), Some(link)) => points[point] = link,
                _ if points.len() >= kept.max(1) => unwanted.push(epoch),
                (_, Some(link)) if points.iter().any(|point| point.full == link.full) => unwanted.push(epoch),
                (_, Some(link)) if !points.is_empty() && link.increments_bytes > OLD_INCREMENTS_BYTES_MAX => {
                    points.push(Link { base: Some(link.full), ..link });
                    unwanted.push(epoch);
                }
                (_, Some(link)) => points.push(link),
                // Keep a damaged checkpoint until there are enough newer ones, because an operator may want to inspect
                // it.
                (_, None) => {}
            }
        }
        unwanted
    }

    /// Forgets the unwanted checkpoints whose base is gone or damaged, which an interrupted removal leaves behind.
    pub(super) fn hide_half_removed(&mut self, kept: usize) {
        for device in self.devices().cloned().collect::<Vec<_>>() {
            for epoch in self.take_unwanted(&device, kept) {
                if self.stored(&device, epoch).is_some_and(|stored| stored.inherited) {
                    self.remove(&device, epoch);
                }
            }
        }
    }

    /// Returns ranges that cover `epochs` and no other checkpoint of the device. `epochs` must be sorted newest first.
    pub(super) fn ranges(&self, device: &str, epochs: &[u64]) -> Vec<RangeInclusive<u64>> {
        let (mut ranges, mut epochs) = (Vec::<RangeInclusive<u64>>::new(), epochs.iter().peekable());
        let mut is_open = false;
        for (epoch, _) in self.checkpoints(device).rev() {
            let is_listed = epochs.next_if_eq(&epoch).is_some();
            match ranges.last_mut() {
                Some(range) if is_listed && is_open => *range = *epoch..=*range.end(),
                _ if is_listed => ranges.push(*epoch..=*epoch),
                _ => {}
            }
            is_open = is_listed;
        }
        ranges
    }

    /// Makes the next pruning examine all checkpoints of a device again.
    pub(super) fn prune_again(&mut self, device: &str) {
        self.devices.get_mut(device).into_iter().for_each(Device::changed);
    }

    /// Returns the device's checkpoint that has been written but is not durable yet.
    pub(super) fn pending(&self, device: &str) -> Option<&Arc<Manifest>> {
        self.pending.get(device)
    }

    pub(super) fn set_pending(&mut self, manifest: &Arc<Manifest>) {
        self.pending.insert(manifest.device.clone(), manifest.clone());
    }

    /// Records that a pending checkpoint is committed, or never will be.
    pub(super) fn clear_pending(&mut self, manifest: &Arc<Manifest>) {
        if self.pending.get(&manifest.device).is_some_and(|pending| Arc::ptr_eq(pending, manifest)) {
            self.pending.remove(&manifest.device);
        }
    }

    pub(super) fn failed_manifests(&self, device: &str) -> Vec<u64> {
        self.failed.iter().filter(|(of, _)| of == device).map(|(_, epoch)| *epoch).collect()
    }

    pub(super) fn set_failed(&mut self, device: &str, epoch: u64, has_failed: bool) {
        if has_failed {
            self.failed.insert((device.into(), epoch));
        } else {
            self.failed.retain(|(of, failed)| (of.as_str(), *failed) != (device, epoch));
        }
    }

    /// Returns the entries of a device's history. Creates an empty history if the device has none.
    pub(super) fn history(&mut self, device: &str) -> Arc<Mutex<Entries>> {
        let entries = self.histories.get(device).and_then(Weak::upgrade).unwrap_or_default();
        self.histories.insert(device.into(), Arc::downgrade(&entries));
        entries
    }

    /// Adds a durable checkpoint, which replaces the checkpoints in `over` and any checkpoint with the same epoch.
    pub(super) fn commit(&mut self, manifest: &Arc<Manifest>, mut over: BTreeMap<u64, Option<Arc<Manifest>>>) {
        if let Some(history) = self.histories.get(&manifest.device).and_then(Weak::upgrade) {
            hold(&history).add(manifest);
        }
        let device = self.devices.entry(manifest.device.clone()).or_default();
        let newest = device.epochs.keys().next_back().copied();
        if manifest.base.is_some() && manifest.base == newest {
            // A checkpoint on top of the newest one leaves nothing to prune.
            device.size = device.size.map(|size| size.with(manifest));
        } else {
            device.changed();
        }
        if manifest.base.is_none() {
            // A compaction does not replace the increments that were committed meanwhile.
            device.suspect.take_if(|suspect| *suspect <= manifest.epoch || over.contains_key(suspect));
        }
        for epoch in over.keys() {
            device.epochs.remove(epoch);
        }
        let stored = Stored { manifest: Some(manifest.clone()), damage: None, inherited: false };
        let old = device.epochs.insert(manifest.epoch, stored);
        self.clear_pending(manifest);
        self.set_failed(&manifest.device, manifest.epoch, false);
        over.extend(old.map(|entry| (manifest.epoch, entry.manifest)));
        over.into_values().flatten().for_each(|manifest| self.discard(manifest));
    }

    /// Replaces the sets of a device that were just verified, and returns the previous ones.
    pub(super) fn set_verified(&mut self, device: &str, sets: Vec<u64>) -> Vec<u64> {
        self.devices.get_mut(device).map_or(Vec::new(), |device| std::mem::replace(&mut device.verified, sets))
    }

    /// Records that a read of a checkpoint has failed. Returns whether the checkpoint is stored and counted as intact.
    pub(super) fn suspect(&mut self, read: &Manifest) -> bool {
        let is_stored = self.manifest(&read.device, read.epoch).is_ok_and(|stored| stored.set == read.set);
        let Some(device) = self.devices.get_mut(&read.device).filter(|_| is_stored) else { return false };
        let mut newer = device.epochs.range(read.epoch..).skip(1).filter_map(|(_, stored)| stored.manifest.as_ref());
        if newer.all(|manifest| manifest.base.is_some()) {
            device.suspect = device.suspect.max(Some(read.epoch));
        }
        true
    }

    pub(super) fn needs_full(&self, device: &str) -> bool {
        let Some(Device { epochs, suspect, .. }) = self.devices.get(device) else { return false };
        suspect.is_some() || epochs.last_key_value().is_some_and(|(_, newest)| newest.damage.is_some())
    }

    /// Marks a checkpoint as damaged, so that no new checkpoint uses it as a base.
    pub(super) fn mark_damaged(&mut self, damage: &Damage) {
        let Some(device) = self.devices.get_mut(&damage.device) else { return };
        if let Some(entry) = device.epochs.get_mut(&damage.epoch) {
            entry.damage = Some(damage.what.clone());
            entry.inherited = false;
            device.spread_damage();
            device.changed();
        }
    }

    /// Forgets a checkpoint whose manifest was removed from the disk. Its chunks become garbage.
    pub(super) fn remove(&mut self, device: &str, epoch: u64) {
        let Some(device) = self.devices.get_mut(device) else { return };
        if device.epochs.last_key_value().is_some_and(|(newest, _)| *newest == epoch) {
            device.changed();
        }
        device.suspect.take_if(|suspect| *suspect == epoch);
        if let Some(manifest) = device.epochs.remove(&epoch).and_then(|entry| entry.manifest) {
            self.discard(manifest);
        }
    }

    /// Forgets a device whose checkpoints were all removed.
    pub(super) fn remove_device(&mut self, device: &str) {
        self.devices.remove(device);
        self.histories.remove(device);
    }

    /// Marks a checkpoint's chunks as garbage.
    pub(super) fn discard(&mut self, manifest: Arc<Manifest>) {
        if manifest.is_in_blocks() {
            self.garbage.push_back(Garbage { parts: manifest.parts.clone(), manifest });
        }
    }

    /// Takes the garbage of one checkpoint that has no readers. A history may pin thousands of checkpoints, so each
    /// call examines at most `looks` entries, and the next call resumes from there.
    pub(super) fn take_garbage(&mut self, looks: u64) -> Option<Garbage> {
        for _ in 0..looks.min(self.garbage.len() as u64) {
            if Arc::strong_count(&self.garbage[0].manifest) == 1 {
                return self.garbage.pop_front();
            }
            self.garbage.rotate_left(1);
        }
        None
    }

    /// Puts back garbage that was only partly removed.
    pub(super) fn return_garbage(&mut self, garbage: Garbage) {
        self.garbage.push_front(garbage);
    }
}

impl Device {
    /// Invalidates the cached chain size, and schedules pruning.
    fn changed(&mut self) {
        (self.unpruned, self.size) = (true, None);
    }

    /// Marks checkpoints that depend on damaged or missing ones as damaged too.
    fn spread_damage(&mut self) {
        const DEPENDS: &str = "it depends on checkpoint";
        let mut damaged: HashMap<u64, String> = HashMap::new();
        let all: FxHashSet<u64> = self.epochs.keys().copied().collect();
        // Bases come before the checkpoints that depend on them.
        for (epoch, entry) in &mut self.epochs {
            let base = entry.manifest.as_ref().and_then(|manifest| manifest.base);
            let below = base.and_then(|base| match damaged.get(&base) {
                Some(what) => Some(what.clone()),
                None => (!all.contains(&base)).then(|| format!("{DEPENDS} {base}, which is missing")),
            });
            if entry.damage.is_none() {
                entry.inherited = below.is_some();
                entry.damage = below;
            }
            // Report only the root cause, because a chain may contain many thousands of checkpoints.
            let inherited = entry.inherited;
            let cause = entry
                .damage
                .as_ref()
                .map(|what| if inherited { what.clone() } else { format!("{DEPENDS} {epoch}: {what}") });
            damaged.extend(cause.map(|cause| (*epoch, cause)));
        }
    }
}
