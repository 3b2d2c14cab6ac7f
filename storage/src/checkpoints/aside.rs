//! Copies the data of one device or replica into a new store, including its damage, before that data is overwritten.

use std::path::Path;

use super::layout::{FORMAT_KEY, chunk_key, format_value};
use super::{Checkpoints, Error, hold, keys, moves};
use crate::blocks::{self, Blocks, Sled};
use crate::commit_log::Directory;

impl Checkpoints {
    /// Returns whether any checkpoint or adoption is stored under this name, intact or not.
    pub fn has_data_of(&self, name: &str) -> bool {
        hold(&self.0.catalog).newest(name).is_some() || self.has_adoptions(name).unwrap_or(true)
    }

    /// Copies everything under these names into a new store at `path`, durably. Values that cannot be read are left out.
    /// Nothing may be committed under the names meanwhile.
    pub fn copy_aside(&self, names: &[String], path: &Path) -> Result<(), Error> {
        let (store, to) = (&*self.0, Sled::open(path)?);
        let copy = |key: &[u8]| match store.blocks.get(key) {
            Ok(Some(value)) => to.put(key, &value),
            Ok(None) | Err(blocks::Error::Damaged { .. }) => Ok(()),
            Err(error) => Err(error),
        };
        to.put(FORMAT_KEY, &format_value(store.format))?;
        // The chunks and log files of these checkpoints are not removed while they are listed here.
        let mut manifests = self.manifests();
        manifests.retain(|manifest| names.contains(&manifest.device));
        for name in names {
            store.log(name).copy_to(&Directory::new(path))?;
            keys(&*store.blocks, &moves::prefix(name)).map_while(Result::ok).try_for_each(|key| copy(&key))?;
        }
        for manifest in manifests.iter().filter(|manifest| manifest.is_in_blocks()) {
            for part in &manifest.parts {
                (0..part.chunks).try_for_each(|number| copy(&chunk_key(manifest.set, part.number, number)))?;
            }
            to.put(&manifest.key(), &manifest.to_value())?;
        }
        Ok(to.sync()?)
    }
}
