//! Opens a store: checks its format, reads its manifests, and removes the chunks of unfinished drafts.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::catalog::Catalog;
use super::layout::{FORMAT_KEY, SET_MAX, chunk_key, format_value, manifest_key, manifest_of, set_of, unseal};
use super::logged::{self, Logged};
use super::{Checkpoints, Damage, Error, FORMAT, Manifest, Options, Store, keys};
use crate::blocks::{Blocks, ReadOnly, hold};
use crate::commit_log::{self, Pages};

/// A device, an epoch, and either the manifest or the reason why it cannot be read.
type Found = (String, u64, Result<Manifest, String>);

impl Checkpoints {
    /// Opens the store, or creates it if there is none. Removes the chunks of unfinished drafts.
    ///
    /// Earlier formats are subsets of [`FORMAT`], so such a store only gets the new number.
    pub fn open(blocks: Arc<dyn Blocks>, options: Options) -> Result<Checkpoints, Error> {
        let mut store = Store::open(blocks, options)?;
        if store.format < FORMAT {
            write_format(&*store.blocks)?;
            store.format = FORMAT;
        }
        let devices: Vec<String> = hold(&store.catalog).devices().cloned().collect();
        // An interrupted removal may have left some checkpoints and not others. That is not damage.
        devices.iter().for_each(|device| store.prune(device));
        Ok(Checkpoints(Arc::new(store)))
    }

    /// Opens the store at `path` for reading, with all of its restore points. No file of the store changes.
    pub fn inspect(path: &Path, options: Options) -> Result<Checkpoints, Error> {
        Checkpoints::inspect_in(Arc::new(ReadOnly::open(path)?), options)
    }

    /// Like [`Checkpoints::inspect`], for files that are already open.
    pub fn inspect_in(files: Arc<ReadOnly>, options: Options) -> Result<Checkpoints, Error> {
        let store = Store::open(files, options)?;
        hold(&store.catalog).hide_half_removed(store.options.kept);
        Ok(Checkpoints(Arc::new(store)))
    }
}

impl Store {
    fn open(blocks: Arc<dyn Blocks>, options: Options) -> Result<Store, Error> {
        let format = check_format(&*blocks)?;
        let log_files = blocks.log_files().unwrap_or_else(|| Arc::new(Pages::new(blocks.clone())));
        let mut logged: BTreeMap<String, Logged> = BTreeMap::new();
        let logs = commit_log::open(&log_files, |device, replayed| match logged.get_mut(device) {
            Some(found) => logged::replay(found, device, replayed),
            None => logged::replay(logged.entry(device.into()).or_default(), device, replayed),
        })?;
        let mut found = read_manifests(&*blocks, &mut logged)?;
        let mut next_set = remove_orphaned_chunks(&*blocks, &found)? + 1;
        let mut bases = Vec::new();
        for (device, logged) in logged {
            for (epoch, record) in logged {
                let read = record.map(|(manifest, base_at_us)| {
                    bases.push((found.len(), base_at_us));
                    next_set += 1;
                    Manifest { set: next_set - 1, ..manifest }
                });
                let lost = || "its record in the commit log is damaged or missing".to_string();
                found.push((device.clone(), epoch, read.ok_or_else(lost)));
            }
        }
        let misplaced = misplaced(&found, &bases);
        let mut catalog = Catalog::new(found, next_set);
        misplaced.iter().for_each(|damage| catalog.mark_damaged(damage));
        let logs = Mutex::new(logs.into_iter().map(|log| (log.name().to_string(), Arc::new(log))).collect());
        let (manifests, catalog) = (Mutex::default(), Mutex::new(catalog));
        Ok(Store { blocks, log_files, logs, format, options, manifests, catalog, listener: Mutex::default() })
    }
}

/// Reads the manifests in the blocks. Each replaces a logged checkpoint of the same epoch, because it is the result of
/// a compaction.
fn read_manifests(blocks: &dyn Blocks, logged: &mut BTreeMap<String, Logged>) -> Result<Vec<Found>, Error> {
    let mut found = Vec::new();
    for key in keys(blocks, b"m") {
        let key = key?;
        let (device, epoch) = manifest_of(&key).ok_or_else(|| Error::Foreign("an invalid key".into()))?;
        let read = read_manifest(blocks, &device, epoch, &key);
        if let Some(logged) = logged.get_mut(&device).filter(|logged| logged.contains_key(&epoch)) {
            let is_torn =
                || blocks.get(&key).is_ok_and(|value| value.is_some_and(|value| Manifest::is_truncated(&value)));
            if read.is_err() && is_torn() {
                blocks.remove(&manifest_key(&device, epoch))?;
                blocks.sync()?;
                continue;
            }
            logged.remove(&epoch);
        }
        found.push((device, epoch, read));
    }
    Ok(found)
}

/// Finds logged checkpoints whose base has been replaced by another checkpoint with the same epoch. `bases` contains
/// the index of each logged checkpoint in `found`, and the time of its base.
fn misplaced(found: &[Found], bases: &[(usize, u64)]) -> Vec<Damage> {
    let in_blocks = found.iter().filter_map(|(.., read)| read.as_ref().ok()).take_while(|found| found.is_in_blocks());
    let times: BTreeMap<_, _> = in_blocks.map(|found| ((found.device.as_str(), found.epoch), found.at_us)).collect();
    let damage = |(index, base_at_us): &(usize, u64)| {
        let (device, epoch, read) = &found[*index];
        let base = read.as_ref().ok()?.base?;
        (times.get(&(device.as_str(), base))? != base_at_us).then(|| {
            let what = format!("its base, {base}, has been replaced by another checkpoint");
            Damage { device: device.clone(), epoch: *epoch, what }
        })
    };
    bases.iter().filter_map(damage).collect()
}

/// Removes the chunks that belong to no manifest, and returns the highest set that has been in use.
fn remove_orphaned_chunks(blocks: &dyn Blocks, found: &[Found]) -> Result<u64, Error> {
    let sets: HashSet<u64> = found.iter().filter_map(|(.., read)| Some(read.as_ref().ok()?.set)).collect();
    // Chunks that seem orphaned may belong to an unreadable manifest, so keep them while such a manifest exists.
    let damaged = found.iter().any(|(_, _, read)| read.is_err());
    let mut last = sets.iter().max().copied().unwrap_or(0);
    let mut from = chunk_key(0, 0, 0);
    while let Some(set) = blocks.first_from(&from)?.as_deref().and_then(set_of).filter(|set| *set <= SET_MAX) {
        last = last.max(set);
        if !sets.contains(&set) && !damaged {
            for key in keys(blocks, &chunk_key(set, 0, 0)[..9]) {
                blocks.remove(&key?)?;
            }
        }
        from = chunk_key(set + 1, 0, 0);
    }
    Ok(last)
}

/// Returns the store's format number. Writes the number first if the store is new.
fn check_format(blocks: &dyn Blocks) -> Result<u32, Error> {
    let found = match blocks.get(FORMAT_KEY)? {
        Some(value) => value,
        None if blocks.first_from(&[])?.is_none() => {
            write_format(blocks)?;
            return Ok(FORMAT);
        }
        None => return Err(Error::Foreign("it has no format number".into())),
    };
    let held = unseal(FORMAT_KEY, &found).map_err(|what| Error::Foreign(format!("its format {what}")))?;
    match held.try_into().map(u32::from_le_bytes) {
        Ok(found @ 1..=FORMAT) => Ok(found),
        Ok(found) => Err(Error::OtherFormat { found }),
        Err(_) => Err(Error::Foreign("its format number is invalid".into())),
    }
}

fn read_manifest(blocks: &dyn Blocks, device: &str, epoch: u64, key: &[u8]) -> Result<Manifest, String> {
    let value = blocks.get(key).map_err(|error| format!("its manifest cannot be read: {error}"))?;
    let manifest = Manifest::from_value(device, epoch, &value.ok_or("its manifest is missing")?)?;
    match manifest.base {
        Some(base) if base >= epoch => Err(format!("its base, {base}, is not an earlier checkpoint")),
        _ => Ok(manifest),
    }
}

fn write_format(blocks: &dyn Blocks) -> Result<(), Error> {
    blocks.put(FORMAT_KEY, &format_value(FORMAT))?;
    Ok(blocks.sync()?)
}
