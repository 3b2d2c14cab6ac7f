//! Removes the data of a device that no longer belongs to the node, or a device's newest checkpoints.

use super::layout::manifest_key;
use super::tag::tag_key;
use super::{Checkpoints, Error, Manifest, Store, hold};

impl Checkpoints {
    /// Removes all checkpoints and adoptions of a device that now runs on another node, from that node's data. A new
    /// device with the same name starts empty.
    pub fn forget_device(&self, device: &str) -> Result<(), Error> {
        let store = &*self.0;
        store.remove_after(device, None)?;
        self.forget_adoptions(device, u64::MAX)?;
        store.blocks.sync()?;
        // Remove the tag last, because untagged checkpoints are attributed to the current device.
        store.blocks.remove(&tag_key(device))?;
        store.sweep(u64::MAX)
    }

    /// Removes the newest checkpoint of a device or replica if its manifest is truncated. A truncated manifest results
    /// from a power failure during the commit, so the checkpoint was never committed. A manifest of full length with a
    /// wrong checksum is damage, and is kept.
    pub fn forget_torn(&self, device: &str) -> Result<(), Error> {
        let (epochs, is_readable) = {
            let catalog = hold(&self.0.catalog);
            let epochs: Vec<u64> = catalog.checkpoints(device).rev().take(2).map(|(epoch, _)| *epoch).collect();
            (epochs, catalog.newest_manifest(device).is_some())
        };
        let Some(newest) = epochs.first().filter(|_| !is_readable) else { return Ok(()) };
        match self.0.blocks.get(&manifest_key(device, *newest)) {
            Ok(Some(value)) if Manifest::is_truncated(&value) => self.forget_after(device, epochs.get(1).copied()),
            _ => Ok(()),
        }
    }

    /// Removes the checkpoints of a device or replica after `epoch`, or all of them if `epoch` is `None`. Used to
    /// discard damaged checkpoints.
    pub fn forget_after(&self, device: &str, epoch: Option<u64>) -> Result<(), Error> {
        let store = &*self.0;
        store.remove_after(device, epoch)?;
        Ok(store.blocks.sync()?)
    }
}

impl Store {
    /// Removes the checkpoints of a device or replica after `epoch`, or all of them if `epoch` is `None`. Does not sync
    /// the blocks.
    pub(super) fn remove_after(&self, device: &str, epoch: Option<u64>) -> Result<(), Error> {
        let _manifests = hold(&self.manifests);
        // Newest first, so that an interruption leaves no checkpoint without its base.
        let mut epochs = hold(&self.catalog).epochs_newest_first(device);
        epochs.retain(|newer| Some(*newer) > epoch);
        self.remove(device, &epochs)?;
        // The log may also contain records that are not in the catalog: failed commits, and increments that snapshots
        // have replaced.
        let first = epoch.map_or(0, |epoch| epoch.saturating_add(1));
        self.forget_logged(device, std::slice::from_ref(&(first..=u64::MAX)))?;
        if epoch.is_none() {
            hold(&self.catalog).remove_device(device);
        }
        Ok(())
    }
}
