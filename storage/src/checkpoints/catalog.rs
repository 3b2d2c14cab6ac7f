//! What a store knows about its checkpoints, in memory. Nothing here touches the disk.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};

use super::history::Entries;
use super::layout::PartInfo;
use super::{Damage, Error, Manifest};
use crate::blocks::hold;

/// The checkpoints that a store has, and the chunks that it has yet to remove.
///
/// A checkpoint whose base is damaged or missing is itself marked as damaged.
pub(super) struct Catalog {
    devices: BTreeMap<String, Device>,
    /// For each device, the checkpoint that is written and is being made durable.
    pending: BTreeMap<String, Arc<Manifest>>,
    next_set: u64,
    /// Chunks to be removed.
    garbage: VecDeque<Garbage>,
    /// By device. Each is told of its checkpoints for as long as it lives.
    histories: HashMap<String, Weak<Mutex<Entries>>>,
}

#[derive(Default)]
struct Device {
    epochs: BTreeMap<u64, Stored>,
    /// There may be checkpoints to remove.
    unpruned: bool,
    /// The checkpoints that are still to be removed, oldest first. Any change but a new increment empties it.
    unwanted: Vec<u64>,
    /// The size of the newest checkpoint's chain, if it is known. Each commit needs it, and must not walk the chain for it.
    size: Option<ChainSize>,
}

/// The size of a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ChainSize {
    pub(super) full_bytes: u64,
    /// The number of incremental checkpoints, their bytes, and the bytes of the newest of them.
    pub(super) increments: usize,
    pub(super) increments_bytes: u64,
    pub(super) newest_bytes: u64,
}

impl ChainSize {
    /// Returns the size of the chain that ends in this checkpoint, whose base ends the present one.
    fn with(self, manifest: &Manifest) -> ChainSize {
        let bytes = manifest.bytes();
        if manifest.base.is_none() {
            return ChainSize { full_bytes: bytes, ..ChainSize::default() };
        }
        let (increments, increments_bytes) = (self.increments + 1, self.increments_bytes + bytes);
        ChainSize { increments, increments_bytes, newest_bytes: bytes, ..self }
    }
}

/// A checkpoint whose manifest is on the disk.
pub(super) struct Stored {
    /// `None` if it cannot be read.
    pub(super) manifest: Option<Arc<Manifest>>,
    /// What is known to be wrong with the checkpoint.
    pub(super) damage: Option<String>,
}

/// Chunks of a checkpoint that is gone.
pub(super) struct Garbage {
    /// Any remaining reader of the checkpoint shares this reference.
    pub(super) manifest: Arc<Manifest>,
    /// The parts that are still to be removed.
    pub(super) parts: Vec<PartInfo>,
}

impl Catalog {
    /// Lists the manifests that were found on the disk: each with its device and epoch, or why it cannot be read.
    pub(super) fn new(found: Vec<(String, u64, Result<Manifest, String>)>, next_set: u64) -> Catalog {
        let mut devices: BTreeMap<String, Device> = BTreeMap::new();
        for (device, epoch, read) in found {
            let stored = match read {
                Ok(manifest) => Stored { manifest: Some(Arc::new(manifest)), damage: None },
                Err(what) => Stored { manifest: None, damage: Some(what) },
            };
            let device = devices.entry(device).or_insert_with(|| Device { unpruned: true, ..Device::default() });
            device.epochs.insert(epoch, stored);
        }
        devices.values_mut().for_each(Device::spread_damage);
        Catalog { devices, pending: BTreeMap::new(), next_set, garbage: VecDeque::new(), histories: HashMap::new() }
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

    /// Checks that a checkpoint may be made.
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

    /// Returns a checkpoint's chain, checked as far as is possible without reading chunks.
    pub(super) fn chain(&self, device: &str, epoch: u64) -> Result<Vec<Arc<Manifest>>, Error> {
        let unknown = || Error::Unknown { device: device.into(), epoch };
        let epochs = &self.devices.get(device).ok_or_else(unknown)?.epochs;
        let mut entry = epochs.get(&epoch).ok_or_else(unknown)?;
        let mut chain: Vec<Arc<Manifest>> = Vec::new();
        loop {
            let manifest = match entry {
                Stored { manifest: Some(manifest), damage: None } => manifest,
                Stored { damage, .. } => {
                    let what = damage.clone().expect("what cannot be read is damaged");
                    return Err(Damage { device: device.into(), epoch, what }.into());
                }
            };
            chain.push(manifest.clone());
            let Some(base) = manifest.base else { return Ok(chain) };
            entry = epochs.get(&base).expect("without its base it would be damaged");
        }
    }

    /// Returns the size of the chain of a device's newest checkpoint; `None` if there is none, or it is damaged.
    pub(super) fn chain_size(&mut self, device: &str) -> Option<ChainSize> {
        if let Some(size) = self.devices.get(device)?.size {
            return Some(size);
        }
        let chain = self.chain(device, self.newest(device)?).ok()?;
        let size = chain.iter().rev().fold(ChainSize::default(), |size, manifest| size.with(manifest));
        Some(*self.devices.get_mut(device)?.size.insert(size))
    }

    /// Returns the next checkpoint of a device to remove, if there is one. Each comes before its base.
    pub(super) fn next_unwanted(&mut self, device: &str, kept: usize) -> Option<u64> {
        if self.devices.get(device)?.unpruned {
            let mut unwanted = self.unwanted(device, kept);
            unwanted.reverse();
            let found = self.devices.get_mut(device)?;
            (found.unpruned, found.unwanted) = (false, unwanted);
        }
        self.devices.get(device)?.unwanted.last().copied()
    }

    /// Returns a device's checkpoints that should not be kept, newest first.
    fn unwanted(&self, device: &str, kept: usize) -> Vec<u64> {
        let Some(found) = self.devices.get(device) else { return Vec::new() };
        let mut wanted = BTreeSet::new();
        let (mut points, mut unwanted) = (0, Vec::new());
        for epoch in found.epochs.keys().rev() {
            if wanted.contains(epoch) {
                continue;
            }
            if points >= kept.max(1) {
                unwanted.push(*epoch);
                continue;
            }
            match self.chain(device, *epoch) {
                Ok(chain) if chain.iter().all(|manifest| !wanted.contains(&manifest.epoch)) => {
                    wanted.extend(chain.iter().map(|manifest| manifest.epoch));
                    points += 1;
                }
                Ok(_) => unwanted.push(*epoch),
                // It stays until there are enough newer ones, because an operator may want to inspect it.
                Err(_) => {}
            }
        }
        unwanted
    }

    /// Returns the device's checkpoint that is written and is being made durable.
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

    /// Returns the entries of a device's history, which are empty if it had none.
    pub(super) fn history(&mut self, device: &str) -> Arc<Mutex<Entries>> {
        let entries = self.histories.get(device).and_then(Weak::upgrade).unwrap_or_default();
        self.histories.insert(device.into(), Arc::downgrade(&entries));
        entries
    }

    /// Adds a durable checkpoint. It replaces those in `over`, and any of its own epoch.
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
        for epoch in over.keys() {
            device.epochs.remove(epoch);
        }
        let old = device.epochs.insert(manifest.epoch, Stored { manifest: Some(manifest.clone()), damage: None });
        self.clear_pending(manifest);
        over.extend(old.map(|entry| (manifest.epoch, entry.manifest)));
        over.into_values().flatten().for_each(|manifest| self.discard(manifest));
    }

    /// Remembers what turned out to be damaged, so that nothing is built on it.
    pub(super) fn mark_damaged(&mut self, damage: &Damage) {
        let Some(device) = self.devices.get_mut(&damage.device) else { return };
        if let Some(entry) = device.epochs.get_mut(&damage.epoch) {
            entry.damage = Some(damage.what.clone());
            device.spread_damage();
            device.changed();
        }
    }

    /// Forgets a checkpoint whose manifest was removed from the disk. Its chunks become garbage.
    pub(super) fn remove(&mut self, device: &str, epoch: u64) {
        let Some(device) = self.devices.get_mut(device) else { return };
        if device.unwanted.pop_if(|next| *next == epoch).is_none() {
            device.changed();
        }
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
        self.garbage.push_back(Garbage { parts: manifest.parts.clone(), manifest });
    }

    /// Takes the garbage of one checkpoint that has no readers. A history may hold thousands, so it looks at no more than `looks`, and
    /// goes on there the next time.
    pub(super) fn take_garbage(&mut self, looks: u64) -> Option<Garbage> {
        for _ in 0..looks.min(self.garbage.len() as u64) {
            if Arc::strong_count(&self.garbage[0].manifest) == 1 {
                return self.garbage.pop_front();
            }
            self.garbage.rotate_left(1);
        }
        None
    }

    /// Puts back what is left of garbage that was taken.
    pub(super) fn return_garbage(&mut self, garbage: Garbage) {
        self.garbage.push_front(garbage);
    }
}

impl Device {
    /// Forgets what was derived from the checkpoints.
    fn changed(&mut self) {
        (self.unpruned, self.size) = (true, None);
        self.unwanted.clear();
    }

    /// Marks checkpoints that depend on damaged or missing ones as damaged too.
    fn spread_damage(&mut self) {
        let mut damaged: HashMap<u64, String> = HashMap::new();
        let all: HashSet<u64> = self.epochs.keys().copied().collect();
        // Bases come before the checkpoints that depend on them.
        for (epoch, entry) in &mut self.epochs {
            let base = entry.manifest.as_ref().and_then(|manifest| manifest.base);
            let below = base.and_then(|base| match damaged.get(&base) {
                Some(what) => Some(format!("it stands on checkpoint {base}: {what}")),
                None => (!all.contains(&base)).then(|| format!("it stands on checkpoint {base}, which is missing")),
            });
            if entry.damage.is_none() {
                entry.damage = below;
            }
            damaged.extend(entry.damage.clone().map(|what| (*epoch, what)));
        }
    }
}
