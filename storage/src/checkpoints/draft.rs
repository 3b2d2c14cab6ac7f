//! Writes and commits checkpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Splitter};

use super::layout::{
    ABOUT, CHUNK_BYTES, PartInfo, Place, UNGROUPED, chunk_key, chunk_name, encode_chunk, manifest_key,
};
use super::merge::Wanted;
use super::mismatch::TypeCounts;
use super::packing::{PACKED_FROM_BYTES, Packer};
use super::{About, Error, Manifest, Mark, PARTS_MAX, Part, Store, logged};
use crate::blocks::hold;

/// A checkpoint that is being written. Dropping the draft discards its data.
pub struct Draft {
    store: Arc<Store>,
    place: Placement,
    device: String,
    epoch: u64,
    base: Option<u64>,
    set: u64,
    /// The number of times that the store had been reopened when this draft began.
    reopened: u64,
    /// The size of the draft while it is buffered in memory for the commit log.
    in_memory: Option<usize>,
    parts: BTreeMap<u32, Writing>,
    counts: TypeCounts,
    /// The size of everything that has been appended.
    unpacked_bytes: u64,
    /// The size from which the draft is packed, if the store's format allows that.
    packed_from_bytes: Option<u64>,
    /// Exists from that size on, until the draft is finished.
    packer: Option<Box<Packer>>,
    is_packed: bool,
}

/// A checkpoint that is completely written, but may not be durable. Dropping it without a commit discards its data.
pub struct Written {
    draft: Draft,
    manifest: Arc<Manifest>,
}

/// The position that a committed draft takes among its device's checkpoints.
#[derive(Clone, Copy)]
pub(super) enum Placement {
    /// After all checkpoints of its device.
    Newest,
    /// In place of the checkpoint with the same epoch.
    Own,
    /// In place of all checkpoints of its device.
    Alone,
    /// The draft is never committed, only sent to a replica.
    Nowhere,
}

#[derive(Default)]
struct Writing {
    splitter: Splitter,
    /// The bytes that have not been stored in a chunk yet.
    unstored: Vec<u8>,
    chunks: u32,
    /// How many chunks have a key, with or without a value.
    keys: u32,
    bytes: u64,
}

/// A larger increment is stored in blocks, like a snapshot. A log record is held in memory, and a replica writes it within one
/// request.
pub(super) const LOGGED_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(PACKED_FROM_BYTES < CHUNK_BYTES, "no chunk is stored before packing begins");
/// Processing this many bytes in memory takes about as long as handing the work to another thread and back.
const QUICK_BYTES_MAX: usize = 128 << 10;

/// Once a part has this many chunks, its keys are created ahead of their values, `KEYS_AHEAD` at a time.
///
/// sled rewrites a page of up to 16 values after about every ten insertions, and when it splits the page. If the page
/// has its keys and is split before the values arrive, a checkpoint of 16 MiB takes less than half the time.
const KEYS_AHEAD_FROM: u32 = 32;
const KEYS_AHEAD: u32 = 64;

impl Draft {
    pub(super) fn new(store: Arc<Store>, place: Placement, device: &str, epoch: u64, base: Option<u64>) -> Draft {
        let set = hold(&store.catalog).new_set();
        let (parts, counts) = Default::default();
        let reopened = store.blocks.reopened();
        let in_memory = base.map(|_| 0);
        // A run on top of a large snapshot without groups would make readers remember all actors of that snapshot.
        let awaits_compaction =
            base.is_some() && hold(&store.catalog).chain_size(device).is_some_and(|chain| chain.lacks_groups);
        let packed_from_bytes =
            (!awaits_compaction).then(|| (PACKED_FROM_BYTES / store.blocks.threshold_divisor()) as u64);
        Draft {
            store,
            place,
            device: device.into(),
            epoch,
            base,
            set,
            reopened,
            in_memory,
            parts,
            counts,
            unpacked_bytes: 0,
            packed_from_bytes,
            packer: None,
            is_packed: false,
        }
    }

    /// Returns whether appending this many bytes and finishing the draft are quick, and do not wait for the disk.
    pub fn is_quick(&self, bytes: usize) -> bool {
        bytes <= QUICK_BYTES_MAX && self.in_memory.is_some() && self.unpacked_bytes <= 4 * QUICK_BYTES_MAX as u64
    }

    /// Appends bytes of records to a part; a record may come in several pieces.
    ///
    /// # Errors
    /// If the bytes are not records, or the disk fails. The draft is then unusable.
    pub fn append(&mut self, part: Part, bytes: &[u8]) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        if part.number() >= UNGROUPED {
            return Err(self.too_many_parts());
        }
        self.unpacked_bytes += bytes.len() as u64;
        if !self.is_packed && self.packed_from_bytes.is_some_and(|from| self.unpacked_bytes >= from) {
            self.begin_to_pack()?;
        }
        bytes.chunks(QUICK_BYTES_MAX).try_for_each(|bytes| self.add_records(part, bytes))
    }

    /// Starts over with a packer, and passes it the bytes so far.
    fn begin_to_pack(&mut self) -> Result<(), Error> {
        self.packer = Some(Box::new(Packer::new(self.store.blocks.threshold_divisor())));
        self.is_packed = true;
        self.counts = TypeCounts::default();
        self.in_memory = self.in_memory.map(|_| 0);
        for (number, part) in std::mem::take(&mut self.parts) {
            self.add_records(Part::of(number).expect("only records were appended"), &part.unstored)?;
        }
        Ok(())
    }

    fn add_records(&mut self, part: Part, bytes: &[u8]) -> Result<(), Error> {
        self.check_room(part.number())?;
        let Draft { parts, counts, packer, .. } = self;
        let counted = parts.entry(part.number()).or_default().splitter.feed(bytes, |record, bytes| {
            counts.add(&record);
            if let Some(packer) = packer {
                packer.push(part, &record, bytes);
            }
            Ok::<_, checkpoint::Error>(())
        });
        counted.map_err(|source| self.no_records(part, source))?;
        match self.packer.as_mut().map(|packer| packer.take_output()) {
            Some(output) => output.into_iter().try_for_each(|(number, blocks)| self.write(number, &blocks)),
            None => self.write(part.number(), bytes),
        }
    }

    /// Fails if this part would leave no room in the manifest for the metadata.
    fn check_room(&self, number: u32) -> Result<(), Error> {
        let is_full = self.parts.len() + 1 >= PARTS_MAX && number != ABOUT && !self.parts.contains_key(&number);
        if is_full { Err(self.too_many_parts()) } else { Ok(()) }
    }

    fn too_many_parts(&self) -> Error {
        Error::Parts { device: self.device.clone(), epoch: self.epoch }
    }

    /// Appends the contents of a chain, with each actor once. `progress` receives the number of bytes processed, out of
    /// the chain's total.
    pub(super) fn append_chain(&mut self, chain: &[Arc<Manifest>], progress: &mut dyn FnMut(u64)) -> Result<(), Error> {
        let (store, mut gathered, mut of) = (self.store.clone(), Vec::new(), Part::Node);
        store.visit(chain, Wanted::All, progress, &mut |part, _, record| {
            if part != of || gathered.len() >= CHUNK_BYTES {
                self.append(std::mem::replace(&mut of, part), &gathered)?;
                gathered.clear();
            }
            gathered.extend_from_slice(record);
            Ok::<_, Error>(())
        })?;
        self.append(of, &gathered)
    }

    /// Calls [`Draft::finish`], then [`Written::commit`] and [`Checkpoints::sweep`](super::Checkpoints::sweep).
    pub fn commit(self, about: About) -> Result<Arc<Manifest>, Error> {
        let store = self.store.clone();
        let manifest = self.finish(about)?.commit()?;
        if manifest.is_in_blocks() {
            store.sweep_after(&manifest);
        }
        Ok(manifest)
    }

    /// Writes the remaining data. The checkpoint can then be [sent to replicas](super::Checkpoints::lacks).
    pub fn finish(mut self, mut about: About) -> Result<Written, Error> {
        for (number, part) in &self.parts {
            let part_of = Part::of(*number).expect("only records were appended");
            part.splitter.finish().map_err(|source| self.no_records(part_of, source))?;
        }
        self.counts.fill_in(&mut about.types);
        for (number, blocks) in self.packer.take().map(|packer| packer.finish()).unwrap_or_default() {
            self.write(number, &blocks)?;
        }
        let metadata = about.to_bytes();
        self.unpacked_bytes += metadata.len() as u64;
        self.write(ABOUT, &metadata)?;
        let manifest = Arc::new(match self.in_memory {
            Some(_) => self.finish_in_memory(&about),
            None => {
                self.store_chunks(true)?;
                self.manifest(about.at_us, about.ring_pairs)
            }
        });
        if let Placement::Newest = self.place {
            hold(&self.store.catalog).set_pending(&manifest);
        }
        Ok(Written { draft: self, manifest })
    }

    fn finish_in_memory(&mut self, about: &About) -> Manifest {
        self.parts.values_mut().for_each(|part| part.chunks = part.unstored.len().div_ceil(CHUNK_BYTES) as u32);
        let manifest = self.manifest(about.at_us, about.ring_pairs);
        let base_at_us = {
            let catalog = hold(&self.store.catalog);
            // If the base is gone, the commit fails.
            self.base.and_then(|base| catalog.manifest(&self.device, base).ok()).map_or(0, |base| base.at_us)
        };
        let parts = std::mem::take(&mut self.parts);
        let content = logged::encode(&manifest, base_at_us, parts.into_values().map(|part| part.unstored));
        Manifest { place: Place::Memory(Arc::new(content)), ..manifest }
    }

    fn write(&mut self, number: u32, bytes: &[u8]) -> Result<(), Error> {
        self.check_room(number)?;
        let part = self.parts.entry(number).or_default();
        part.bytes += bytes.len() as u64;
        part.unstored.extend_from_slice(bytes);
        let has_chunk = part.unstored.len() >= CHUNK_BYTES;
        self.in_memory = self.in_memory.map(|held| held + bytes.len()).filter(|held| *held <= LOGGED_BYTES_MAX);
        if self.in_memory.is_none() && has_chunk { self.store_chunks(false) } else { Ok(()) }
    }

    /// Stores the full chunks of all parts. If `is_end` is set, also stores the final, partial chunks.
    fn store_chunks(&mut self, is_end: bool) -> Result<(), Error> {
        let blocks = &*self.store.blocks;
        let compresses = !self.is_packed;
        for (number, part) in &mut self.parts {
            let ready = part.unstored.len() - if is_end { 0 } else { part.unstored.len() % CHUNK_BYTES };
            for chunk in part.unstored[..ready].chunks(CHUNK_BYTES) {
                if !is_end && part.chunks >= KEYS_AHEAD_FROM.max(part.keys) {
                    part.keys = part.chunks + KEYS_AHEAD;
                    (part.chunks..part.keys)
                        .try_for_each(|ahead| blocks.put(&chunk_key(self.set, *number, ahead), &[]))?;
                }
                let key = chunk_key(self.set, *number, part.chunks);
                part.chunks += 1;
                blocks.put(&key, &encode_chunk(&chunk_name(&self.device, self.epoch, &key), chunk, compresses))?;
            }
            if ready > 0 {
                part.unstored = part.unstored[ready..].to_vec();
            }
            if is_end {
                (part.chunks..part.keys).try_for_each(|ahead| blocks.remove(&chunk_key(self.set, *number, ahead)))?;
                part.keys = part.chunks;
            }
        }
        Ok(())
    }

    fn manifest(&self, at_us: u64, ring_pairs: u32) -> Manifest {
        let info = |(number, part): (&u32, &Writing)| PartInfo {
            number: *number,
            chunks: part.chunks.max(part.keys),
            bytes: part.bytes,
        };
        Manifest {
            device: self.device.clone(),
            epoch: self.epoch,
            base: self.base,
            at_us,
            ring_pairs,
            set: self.set,
            parts: self.parts.iter().map(info).collect(),
            unpacked_bytes: self.is_packed.then_some(self.unpacked_bytes),
            place: Place::Blocks,
        }
    }

    fn no_records(&self, part: Part, source: checkpoint::Error) -> Error {
        Error::Records { device: self.device.clone(), epoch: self.epoch, part, source }
    }
}

impl Written {
    /// Returns the manifest. The checkpoint stays readable while the manifest is held, even if it is never committed.
    pub(super) fn manifest(&self) -> Arc<Manifest> {
        self.manifest.clone()
    }

    /// Makes the checkpoint durable. On success, the whole checkpoint exists. On failure, it may or may not exist.
    ///
    /// If the checkpoint [is in blocks](Manifest::is_in_blocks), call [`Checkpoints::sweep`](super::Checkpoints::sweep)
    /// next. Callers that wait for the checkpoint need not wait for the sweep.
    pub fn commit(mut self) -> Result<Arc<Manifest>, Error> {
        let (store, manifest) = (self.draft.store.clone(), self.manifest.clone());
        if let Place::Memory(content) = &manifest.place {
            return store.append(&manifest, content);
        }
        store.blocks.sync()?;
        store.check_open(self.draft.reopened)?;
        let published = store.publish(&manifest, self.draft.place, self.draft.reopened);
        if matches!(published, Ok(()) | Err(Error::Blocks(_) | Error::Reopened)) {
            // The chunks now belong to the checkpoint. Its manifest may exist even if the disk has failed.
            self.draft.parts.clear();
        }
        published?;
        Ok(manifest)
    }
}

impl Drop for Written {
    fn drop(&mut self) {
        let mut catalog = hold(&self.draft.store.catalog);
        catalog.clear_pending(&self.manifest);
        if !std::mem::take(&mut self.draft.parts).is_empty() {
            // The chunks are removed once they are no longer being sent to a replica.
            catalog.discard(self.manifest.clone());
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.parts.is_empty() && self.in_memory.is_none() {
            hold(&self.store.catalog).discard(Arc::new(self.manifest(0, 0)));
        }
    }
}

impl Store {
    /// Fails if the store was reopened: earlier writes may then be lost, even if a later sync succeeds.
    pub(super) fn check_open(&self, reopened: u64) -> Result<(), Error> {
        match self.blocks.reopened() == reopened {
            true => Ok(()),
            false => Err(Error::Reopened),
        }
    }

    /// Writes and syncs a manifest. Its chunks must already be durable.
    fn publish(&self, manifest: &Arc<Manifest>, place: Placement, reopened: u64) -> Result<(), Error> {
        let _manifests = hold(&self.manifests);
        // The checkpoints that the new one replaces.
        let mut over: BTreeMap<u64, Option<Arc<Manifest>>> = BTreeMap::new();
        {
            let catalog = hold(&self.catalog);
            match place {
                Placement::Newest => catalog.admit(&manifest.device, manifest.epoch, manifest.base)?,
                Placement::Alone => {
                    over.extend(
                        catalog.checkpoints(&manifest.device).map(|(epoch, entry)| (*epoch, entry.manifest.clone())),
                    );
                }
                Placement::Own | Placement::Nowhere => {
                    // The checkpoint may have been removed or replaced during its compaction.
                    if Mark::of(catalog.manifest(&manifest.device, manifest.epoch)?) != Mark::of(manifest) {
                        return Err(Error::Unknown { device: manifest.device.clone(), epoch: manifest.epoch });
                    }
                }
            }
        }
        if let Placement::Newest = place {
            // After a restart, the log record of a failed commit would take precedence over this checkpoint.
            let may_have_newer = self.log(&manifest.device).writer().may_have(manifest.epoch);
            if may_have_newer {
                self.forget_logged(&manifest.device, std::slice::from_ref(&(manifest.epoch..=u64::MAX)))?;
            }
            // Treat the commit as failed until it has succeeded.
            hold(&self.catalog).set_failed(&manifest.device, manifest.epoch, true);
        }
        for (epoch, _) in over.iter().filter(|(_, old)| old.as_ref().is_none_or(|old| old.is_in_blocks())) {
            self.blocks.remove(&manifest_key(&manifest.device, *epoch))?;
        }
        self.blocks.put(&manifest.key(), &manifest.to_value())?;
        self.blocks.sync()?;
        self.check_open(reopened)?;
        hold(&self.catalog).commit(manifest, over);
        if let Placement::Alone = place {
            // If a power failure prevents this, the old increments show up as damaged, because their base is gone.
            self.forget_logged(&manifest.device, std::slice::from_ref(&(0..=u64::MAX)))?;
        }
        Ok(())
    }
}
