//! Checks the checkpoints of a device or replica in small steps while commits continue, and removes damaged ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::catalog::Stored;
use super::layout::{FORMAT_KEY, Place, chunk_key, format_value};
use super::{Checkpoints, Damage, Error, Manifest, Store, replica_of};
use crate::blocks::{self, Reopening, hold};
use crate::commit_log::{self, Window};
use crate::scrub::Files;

/// The number of bytes that one step reads.
const STEP_BYTES: u64 = 1 << 20;
/// A smaller value counts as this size, because reading it costs as much.
const VALUE_BYTES_MIN: u64 = 4_096;

/// A check of everything that is stored under the name of a device or replica.
pub struct ChainCheck {
    store: Checkpoints,
    /// The checkpoints to read, the next one last. Their chunks are not removed while they are listed here.
    remaining: Vec<Arc<Manifest>>,
    /// The index of the next part of the current checkpoint, and the next chunk of that part.
    part: usize,
    chunk: u32,
    window: Window,
    findings: Findings,
}

/// The damage that a [`ChainCheck`] has found.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    name: String,
    /// Checkpoints with damaged chunks, each with the number of its set, if its manifest can be read.
    checkpoints: Vec<(Option<u64>, Damage)>,
    /// Descriptions of damaged values that can be restored from the store's memory.
    metadata: Vec<String>,
    adoptions: Vec<String>,
    term: Option<String>,
}

impl Findings {
    /// Describes the first damage, or returns `None` if everything is intact.
    pub fn damage(&self) -> Option<String> {
        let checkpoint = self.checkpoints.first().map(|(_, damage)| damage.to_string());
        checkpoint.or_else(|| self.metadata.iter().chain(&self.adoptions).chain(&self.term).next().cloned())
    }

    pub fn has_damaged_adoptions(&self) -> bool {
        !self.adoptions.is_empty()
    }
}

impl ChainCheck {
    /// Checks about 1 MiB, and returns the number of bytes read.
    ///
    /// # Errors
    /// If the disk fails in a way that does not indicate damage to the stored data.
    pub fn step(&mut self) -> Result<u64, Error> {
        let mut bytes = 0;
        while let Some(manifest) = self.remaining.last().filter(|_| bytes < STEP_BYTES).cloned() {
            bytes += self.read_next(&manifest)?.max(VALUE_BYTES_MIN);
        }
        Ok(bytes)
    }

    /// Returns whether all checkpoints have been read.
    pub fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Checks the values that belong to no checkpoint, and returns all findings.
    pub fn finish(mut self) -> Result<Findings, Error> {
        let (store, name) = (&*self.store.0, self.findings.name.clone());
        if !store.has_value(FORMAT_KEY, &format_value(store.format))? {
            self.findings.metadata.push("the format number of the checkpoints is damaged".into());
        }
        self.findings.adoptions = store.damaged_adoptions(&name)?.iter().map(|(_, why)| why.to_string()).collect();
        if replica_of(&name).is_some() {
            match self.store.copy_term(&name) {
                Err(why @ Error::Term { .. }) => self.findings.term = Some(why.to_string()),
                term => _ = term?,
            }
        }
        // Checkpoints that were removed or replaced meanwhile do not matter any more.
        self.findings.checkpoints.retain(|(set, damage)| store.is_kept(&name, damage.epoch, *set));
        Ok(self.findings)
    }

    /// Reads the next chunk of a checkpoint, or its manifest after the last chunk.
    fn read_next(&mut self, manifest: &Manifest) -> Result<u64, Error> {
        let store = &*self.store.0;
        if let Place::Log(location) = &manifest.place {
            if !commit_log::check(&*store.log_files, location, &mut self.window)? {
                let (device, epoch) = (manifest.device.clone(), manifest.epoch);
                let what = "its record in the commit log is damaged or missing".into();
                self.findings.checkpoints.push((Some(manifest.set), Damage { device, epoch, what }));
            }
            self.remaining.pop();
            return Ok(manifest.packed_bytes());
        }
        while manifest.parts.get(self.part).is_some_and(|part| self.chunk == part.chunks) {
            (self.part, self.chunk) = (self.part + 1, 0);
        }
        let Some(part) = manifest.parts.get(self.part) else {
            if store.lacks_manifest(manifest)? {
                let Manifest { device, epoch, .. } = manifest;
                self.findings.metadata.push(format!("the manifest of checkpoint {epoch} of `{device}` is damaged"));
            }
            self.remaining.pop();
            (self.part, self.chunk) = (0, 0);
            return Ok(0);
        };
        let read = store.try_chunk(manifest, *part, self.chunk).or_else(|_| {
            // `try_chunk` reports a transient I/O error as damage too.
            store.read_value(&chunk_key(manifest.set, part.number, self.chunk))?;
            store.try_chunk(manifest, *part, self.chunk)
        });
        match read {
            Ok(chunk) => {
                self.chunk += 1;
                Ok(chunk.len() as u64)
            }
            Err(Error::Damaged(damage)) => {
                self.findings.checkpoints.push((Some(manifest.set), damage));
                self.part = manifest.parts.len();
                Ok(0)
            }
            Err(error) => Err(error),
        }
    }
}

impl Checkpoints {
    /// Returns the files in which the checkpoints are stored.
    pub fn files(&self) -> Files {
        Files { blocks: self.0.blocks.clone(), checkpoints: Some(self.clone()) }
    }

    /// Begins a check of the current checkpoints of a device or replica.
    pub fn check_chain(&self, name: &str) -> ChainCheck {
        let (mut remaining, mut findings) = (Vec::new(), Findings { name: name.into(), ..Findings::default() });
        for (epoch, Stored { manifest, damage, .. }) in hold(&self.0.catalog).checkpoints(name) {
            match damage.clone() {
                None => remaining.extend(manifest.clone()),
                Some(what) => {
                    let set = manifest.as_ref().map(|manifest| manifest.set);
                    findings.checkpoints.push((set, Damage { device: name.into(), epoch: *epoch, what }));
                }
            }
        }
        remaining.reverse();
        ChainCheck { store: self.clone(), remaining, part: 0, chunk: 0, window: Window::default(), findings }
    }

    /// Repairs the damage that can be fixed without another replica, and returns whether the newest checkpoint is
    /// intact. If so, the damaged checkpoints are removed. Otherwise they are only marked, so that they cannot serve as
    /// bases, and the next checkpoint must be a full one.
    pub fn repair(&self, findings: &Findings) -> Result<bool, Error> {
        let (store, name) = (&*self.0, findings.name.as_str());
        let manifests = hold(&store.manifests);
        for (set, damage) in &findings.checkpoints {
            // Marking takes time in proportion to the chain, and also marks everything that depends on the checkpoint.
            let is_marked = || hold(&store.catalog).manifest(name, damage.epoch).is_err();
            if store.is_kept(name, damage.epoch, *set) && !is_marked() {
                hold(&store.catalog).mark_damaged(damage);
            }
        }
        if !findings.metadata.is_empty() {
            for (key, value) in store.metadata(&[name.into()]) {
                if !store.has_value(&key, &value)? {
                    store.blocks.put(&key, &value)?;
                }
            }
        }
        let (is_intact, damaged) = {
            let catalog = hold(&store.catalog);
            let newest_first = || catalog.checkpoints(name).rev();
            let damaged = newest_first().filter(|(_, stored)| stored.damage.is_some()).map(|(epoch, _)| *epoch);
            (newest_first().next().is_none_or(|(_, stored)| stored.damage.is_none()), damaged.collect::<Vec<u64>>())
        };
        if is_intact {
            store.remove(name, &damaged)?;
        }
        drop(manifests);
        store.blocks.sync()?;
        Ok(is_intact)
    }

    /// Stores a replica's term again if it is damaged, lost, or older than `term`.
    pub fn restore_term(&self, name: &str, term: u64) -> Result<(), Error> {
        match self.copy_term(name) {
            Ok(stored) if stored >= term => Ok(()),
            Ok(_) | Err(Error::Term { .. }) => self.set_term(name, term),
            Err(error) => Err(error),
        }
    }

    /// Removes the damaged adoptions of a replica. The device must then resend all its adoptions.
    pub fn forget_damaged_adoptions(&self, name: &str) -> Result<(), Error> {
        self.0.damaged_adoptions(name)?.into_iter().try_for_each(|(number, _)| self.forget_adoption(name, number))
    }

    /// See [`Files::rewrite`].
    pub(crate) fn rewrite(&self, files: &Reopening, progress: &mut dyn FnMut(u64)) -> Result<bool, blocks::Error> {
        let rewrite = files.rewrite(|| self.landmarks(), progress)?;
        // A checkpoint whose manifest is lost would silently disappear after a restart.
        let manifests = hold(&self.0.manifests);
        let names: Vec<String> = hold(&self.0.catalog).devices().cloned().collect();
        let replaced = rewrite.finish(Some(&self.0.metadata(&names)))?;
        drop(manifests);
        Ok(replaced.has_gaps)
    }

    /// Returns keys at which a scan can continue after an unreadable value.
    fn landmarks(&self) -> BTreeSet<Vec<u8>> {
        let mut keys: BTreeSet<Vec<u8>> = (0..=u8::MAX).map(|kind| vec![kind]).collect();
        for manifest in self.manifests().iter().filter(|manifest| manifest.is_in_blocks()) {
            for part in &manifest.parts {
                keys.extend((0..part.chunks).map(|number| chunk_key(manifest.set, part.number, number).to_vec()));
            }
            keys.extend([b"a", b"d", b"t"].map(|kind| [kind.as_slice(), manifest.device.as_bytes()].concat()));
        }
        keys
    }
}

impl Store {
    /// Returns whether the checkpoint of this epoch is still the one with this set of chunks.
    fn is_kept(&self, name: &str, epoch: u64, set: Option<u64>) -> bool {
        let catalog = hold(&self.catalog);
        catalog.stored(name, epoch).is_some_and(|stored| stored.manifest.as_ref().map(|manifest| manifest.set) == set)
    }

    /// Returns whether a checkpoint is in the catalog although its manifest on the disk is wrong or missing.
    fn lacks_manifest(&self, manifest: &Manifest) -> Result<bool, Error> {
        let is_stored = || self.has_value(&manifest.key(), &manifest.to_value());
        if is_stored()? {
            return Ok(false);
        }
        // The disk and the catalog agree only under this lock.
        let _manifests = hold(&self.manifests);
        Ok(self.is_kept(&manifest.device, manifest.epoch, Some(manifest.set)) && !is_stored()?)
    }

    /// Returns the keys and values of the format number and of the manifests of the named devices.
    fn metadata(&self, names: &[String]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let catalog = hold(&self.catalog);
        let stored = names.iter().flat_map(|name| catalog.checkpoints(name));
        let manifests = stored.filter_map(|(_, stored)| stored.manifest.as_ref());
        let values =
            manifests.filter(|manifest| manifest.is_in_blocks()).map(|manifest| (manifest.key(), manifest.to_value()));
        values.chain([(FORMAT_KEY.to_vec(), format_value(self.format))]).collect()
    }

    fn has_value(&self, key: &[u8], expected: &[u8]) -> Result<bool, Error> {
        Ok(self.read_value(key)?.is_some_and(|value| value == expected))
    }

    /// Reads a value. A damaged one counts as missing.
    fn read_value(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match self.blocks.get(key) {
            Err(blocks::Error::Damaged { .. }) => Ok(None),
            read => Ok(read?),
        }
    }

    pub(super) fn damaged_adoptions(&self, name: &str) -> Result<Vec<(u64, Damage)>, Error> {
        let mut damaged = Vec::new();
        for number in self.adoptions(name)? {
            // Retry once, because the first read also fails if the adoption is removed concurrently.
            match self.adoption(name, number).or_else(|_| self.adoption(name, number)) {
                Err(Error::Damaged(damage)) => damaged.push((number, damage)),
                read => _ = read?,
            }
        }
        Ok(damaged)
    }
}
