//! A checkpoint that is being written.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Record, Splitter};
use ringhold_kernels::id::TypeId;

use super::layout::{ABOUT, CHUNK_BYTES, PartInfo, carried, chunk_key, chunk_name, empty_chunk, manifest_key, seal};
use super::{About, Error, Manifest, PARTS_MAX, Part, Store};
use crate::blocks::hold;

/// A checkpoint that is being written. Dropping it leaves nothing behind.
pub struct Draft {
    store: Arc<Store>,
    place: Placement,
    device: String,
    epoch: u64,
    base: Option<u64>,
    set: u64,
    /// How often the store had been reopened when this draft began.
    reopened: u64,
    parts: BTreeMap<u32, Writing>,
    /// Actors, and messages to them.
    counts: BTreeMap<TypeId, (u64, u64)>,
}

/// A checkpoint that is completely written, but may not be durable. Dropping it leaves nothing behind.
pub struct Written {
    draft: Draft,
    manifest: Arc<Manifest>,
}

/// Where a draft goes when it commits.
#[derive(Clone, Copy)]
pub(super) enum Placement {
    /// After all checkpoints of its device.
    Newest,
    /// In place of the checkpoint with the same epoch.
    Own,
    /// In place of all checkpoints of its device.
    Alone,
}

#[derive(Default)]
struct Writing {
    splitter: Splitter,
    chunk: Vec<u8>,
    chunks: u32,
    /// How many chunks have a key, with or without a value.
    keys: u32,
    bytes: u64,
}

/// Once a part has this many chunks, its keys are created ahead of their values, `KEYS_AHEAD` at a time.
///
/// sled rewrites a page of up to 16 values after about every ten insertions, and when it splits the page. If the page has its
/// keys and is split before the values arrive, a checkpoint of 16 MiB takes less than half the time.
const KEYS_AHEAD_FROM: u32 = 32;
const KEYS_AHEAD: u32 = 64;

impl Draft {
    pub(super) fn new(store: Arc<Store>, place: Placement, device: &str, epoch: u64, base: Option<u64>) -> Draft {
        let set = hold(&store.catalog).new_set();
        let (parts, counts) = Default::default();
        let reopened = store.blocks.reopened();
        Draft { store, place, device: device.into(), epoch, base, set, reopened, parts, counts }
    }

    /// Appends bytes of records to a part; a record may come in several pieces.
    ///
    /// # Errors
    /// If the bytes are not records, or the disk fails. The draft is then unusable.
    pub fn append(&mut self, part: Part, bytes: &[u8]) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        if !self.parts.contains_key(&part.number()) && self.parts.len() + 1 == PARTS_MAX {
            return Err(Error::Parts { device: self.device.clone(), epoch: self.epoch });
        }
        let counts = &mut self.counts;
        let splitter = &mut self.parts.entry(part.number()).or_default().splitter;
        let counted = splitter.feed(bytes, |record, _| {
            let (id, actor) = match record {
                Record::Actor { id, .. } => (id, 1),
                Record::Queued { header, .. } | Record::Timer { header, .. } | Record::Out { header, .. } => {
                    (header.to(), 0)
                }
                Record::Removed { .. } | Record::Cut(_) | Record::Node { .. } => return Ok(()),
            };
            let (actors, messages) = counts.entry(id.type_id).or_default();
            *actors += actor;
            *messages += 1 - actor;
            Ok::<_, checkpoint::Error>(())
        });
        counted.map_err(|source| self.no_records(part, source))?;
        self.write(part.number(), bytes)
    }

    /// Calls [`Draft::finish`], then [`Written::commit`] and [`Checkpoints::sweep`](super::Checkpoints::sweep).
    pub fn commit(self, about: About) -> Result<Arc<Manifest>, Error> {
        let store = self.store.clone();
        let manifest = self.finish(about)?.commit()?;
        store.sweep_after(&manifest);
        Ok(manifest)
    }

    /// Writes the rest. The checkpoint can then be [sent to replicas](super::Checkpoints::lacks).
    pub fn finish(mut self, mut about: About) -> Result<Written, Error> {
        for (number, part) in &self.parts {
            let part_of = Part::of(*number).expect("only records were appended");
            part.splitter.finish().map_err(|source| self.no_records(part_of, source))?;
        }
        for found in &mut about.types {
            // Summed over all tenants.
            let counts = self.counts.iter().filter(|(id, _)| found.type_id.is_type_of(**id));
            (found.actors, found.messages) =
                counts.fold((0, 0), |(a, m), (_, (actors, messages))| (a + actors, m + messages));
        }
        self.write(ABOUT, &about.to_bytes())?;
        for (number, part) in &mut self.parts {
            if carried(&part.chunk) > 0 {
                let key = chunk_key(self.set, *number, part.chunks);
                seal(&chunk_name(&self.device, self.epoch, &key), &mut part.chunk);
                part.chunks += 1;
                self.store.blocks.put(&key, &part.chunk)?;
            }
            for ahead in part.chunks..part.keys {
                self.store.blocks.remove(&chunk_key(self.set, *number, ahead))?;
            }
            part.keys = part.chunks;
        }
        let manifest = Arc::new(self.manifest(about.at_us, about.ring_pairs));
        if let Placement::Newest = self.place {
            hold(&self.store.catalog).set_pending(&manifest);
        }
        Ok(Written { draft: self, manifest })
    }

    fn write(&mut self, number: u32, mut bytes: &[u8]) -> Result<(), Error> {
        let part = self.parts.entry(number).or_default();
        part.bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            if part.chunk.is_empty() {
                part.chunk = empty_chunk();
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - carried(&part.chunk)));
            part.chunk.extend(taken);
            bytes = rest;
            if carried(&part.chunk) == CHUNK_BYTES {
                if part.chunks >= KEYS_AHEAD_FROM.max(part.keys) {
                    part.keys = part.chunks + KEYS_AHEAD;
                    for ahead in part.chunks..part.keys {
                        self.store.blocks.put(&chunk_key(self.set, number, ahead), &[])?;
                    }
                }
                let key = chunk_key(self.set, number, part.chunks);
                seal(&chunk_name(&self.device, self.epoch, &key), &mut part.chunk);
                part.chunks += 1;
                self.store.blocks.put(&key, &part.chunk)?;
                part.chunk.truncate(part.chunk.len() - CHUNK_BYTES);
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
        }
    }

    fn no_records(&self, part: Part, source: checkpoint::Error) -> Error {
        Error::Records { device: self.device.clone(), epoch: self.epoch, part, source }
    }
}

impl Written {
    /// Makes the checkpoint durable. On success, the whole checkpoint exists. On failure, it may exist. Call
    /// [`Checkpoints::sweep`](super::Checkpoints::sweep) next; callers that wait for the checkpoint need not wait for that.
    pub fn commit(mut self) -> Result<Arc<Manifest>, Error> {
        let (store, manifest) = (self.draft.store.clone(), self.manifest.clone());
        store.blocks.sync()?;
        store.check_open(self.draft.reopened)?;
        let published = store.publish(&manifest, self.draft.place, self.draft.reopened);
        if matches!(published, Ok(()) | Err(Error::Blocks(_) | Error::Reopened)) {
            // The chunks now belong to the checkpoint. If the disk has failed, its manifest may exist all the same.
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
            // Its chunks are removed once they are no longer being sent.
            catalog.discard(self.manifest.clone());
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.parts.is_empty() {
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

    /// Writes a manifest, whose chunks are durable, and syncs it.
    fn publish(&self, manifest: &Arc<Manifest>, place: Placement, reopened: u64) -> Result<(), Error> {
        let _manifests = hold(&self.manifests);
        // The checkpoints that it replaces.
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
                Placement::Own => {}
            }
        }
        for epoch in over.keys() {
            self.blocks.remove(&manifest_key(&manifest.device, *epoch))?;
        }
        self.blocks.put(&manifest.key(), &manifest.to_value())?;
        self.blocks.sync()?;
        self.check_open(reopened)?;
        hold(&self.catalog).commit(manifest, over);
        Ok(())
    }
}
