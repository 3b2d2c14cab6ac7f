//! Opens a store: checks its format, reads its manifests, and removes what unfinished drafts left.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use super::catalog::Catalog;
use super::layout::{self, FORMAT_KEY, SET_MAX, chunk_key, manifest_of, set_of, unseal};
use super::{Checkpoints, Error, FORMAT, Manifest, Options, Store, keys};
use crate::blocks::Blocks;

impl Checkpoints {
    /// Opens the store, or creates it if there is none. Removes what unfinished drafts left.
    pub fn open(blocks: Arc<dyn Blocks>, options: Options) -> Result<Checkpoints, Error> {
        check_format(&*blocks)?;
        let mut found = Vec::new();
        let mut sets = HashSet::new();
        for key in keys(&*blocks, b"m") {
            let key = key?;
            let (device, epoch) = manifest_of(&key).ok_or_else(|| Error::Foreign("a key that is none".into()))?;
            let read = read_manifest(&*blocks, &device, epoch, &key);
            sets.extend(read.as_ref().ok().map(|manifest| manifest.set));
            found.push((device, epoch, read));
        }
        // Chunks that seem orphaned may belong to an unreadable manifest, so they stay as long as it does.
        let damaged = found.iter().any(|(_, _, read)| read.is_err());
        let mut last = sets.iter().max().copied().unwrap_or(0);
        let mut from = chunk_key(0, 0, 0);
        while let Some(set) = blocks.first_from(&from)?.as_deref().and_then(set_of).filter(|set| *set <= SET_MAX) {
            last = last.max(set);
            if !sets.contains(&set) && !damaged {
                for key in keys(&*blocks, &chunk_key(set, 0, 0)[..9]) {
                    blocks.remove(&key?)?;
                }
            }
            from = chunk_key(set + 1, 0, 0);
        }
        let catalog = Catalog::new(found, last + 1);
        let devices: Vec<String> = catalog.devices().cloned().collect();
        let (manifests, catalog) = (Mutex::default(), Mutex::new(catalog));
        let store = Store { blocks, options, manifests, catalog };
        // An interrupted removal may have left some checkpoints and not others. That is not damage.
        devices.iter().for_each(|device| while store.prune(device) {});
        Ok(Checkpoints(Arc::new(store)))
    }
}

fn check_format(blocks: &dyn Blocks) -> Result<(), Error> {
    let found = match blocks.get(FORMAT_KEY)? {
        Some(value) => value,
        None if blocks.first_from(&[])?.is_none() => {
            let mut value = [[0; 4], FORMAT.to_le_bytes()].concat();
            layout::seal(FORMAT_KEY, &mut value);
            blocks.put(FORMAT_KEY, &value)?;
            return Ok(blocks.sync()?);
        }
        None => return Err(Error::Foreign("it says no format".into())),
    };
    let held = unseal(FORMAT_KEY, &found).map_err(|what| Error::Foreign(format!("its format {what}")))?;
    match held.try_into().map(u32::from_le_bytes) {
        Ok(FORMAT) => Ok(()),
        Ok(found) => Err(Error::OtherFormat { found }),
        Err(_) => Err(Error::Foreign("its format is no number".into())),
    }
}

fn read_manifest(blocks: &dyn Blocks, device: &str, epoch: u64, key: &[u8]) -> Result<Manifest, String> {
    let value = blocks.get(key).map_err(|error| format!("its manifest cannot be read: {error}"))?;
    let manifest = Manifest::from_value(device, epoch, &value.ok_or("its manifest is missing")?)
        .map_err(|what| if what.starts_with("its") { what } else { format!("its manifest {what}") })?;
    match manifest.base {
        Some(base) if base >= epoch => Err(format!("its base, {base}, is not before it")),
        _ => Ok(manifest),
    }
}
