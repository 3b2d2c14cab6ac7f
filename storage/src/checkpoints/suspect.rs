//! Handles the damage that readers meet while a store is in use.
//!
//! A failed read does not mark its checkpoint as damaged, because the failure may be transient and the checkpoint may be the only
//! one. It makes the chain *suspect*: the device replaces it with a full checkpoint, and a listener has it scrubbed.

use std::sync::Arc;

use super::layout::{Place, chunk_key, chunk_name, unseal};
use super::{Chain, Checkpoints, Damage, Error, Manifest, Store};
use crate::blocks::{self, hold};
use crate::commit_log::{self, Window};

/// After verifying this many bytes, a thread yields its core.
const YIELD_BYTES: u64 = 256 << 10;

pub(super) type Listener = Box<dyn Fn(&Damage) + Send>;

impl Checkpoints {
    /// Sets the function that is called when a read of a stored checkpoint or adoption fails. The function must not block.
    pub fn on_damage(&self, listener: impl Fn(&Damage) + Send + 'static) {
        *hold(&self.0.listener) = Some(Box::new(listener));
    }

    /// Returns whether the chain of a device's newest checkpoint is damaged or suspect, so that nothing should be based on it.
    pub fn needs_full(&self, device: &str) -> bool {
        hold(&self.0.catalog).needs_full(device)
    }
}

impl Chain {
    /// Verifies the checksums of the newest checkpoints that fit into `bytes_max`, without decoding them.
    ///
    /// # Errors
    /// If a reader would fail. The chain is then suspect.
    pub fn verify(&self, bytes_max: u64) -> Result<(), Error> {
        let (store, mut window) = (&*self.store, Window::cached());
        let (mut total, mut unyielded) = (0, 0);
        let fits = |manifest: &&Arc<Manifest>| {
            total += manifest.packed_bytes();
            total <= bytes_max
        };
        let count = self.manifests.iter().take_while(fits).count();
        let mut pace = |bytes: u64| {
            unyielded += bytes;
            if unyielded >= YIELD_BYTES {
                unyielded = 0;
                std::thread::yield_now();
            }
        };
        // Oldest first, which is the order of the log.
        for manifest in self.manifests[..count].iter().rev() {
            if let Place::Log(location) = &manifest.place
                && commit_log::check(&*store.log_files, location, &mut window).unwrap_or(false)
            {
                pace(manifest.packed_bytes());
                continue;
            }
            for part in &manifest.parts {
                for number in 0..part.chunks {
                    if !store.has_block(manifest, part.number, number) {
                        store.chunk(manifest, *part, number)?;
                    }
                    pace(part.bytes / u64::from(part.chunks));
                }
            }
        }
        Ok(())
    }
}

impl Store {
    /// Records a failed read, unless its checkpoint is obsolete or already marked as damaged.
    pub(super) fn suspect(&self, manifest: &Manifest, damage: &Damage) {
        let is_news = hold(&self.catalog).suspect(manifest);
        if is_news && let Some(listener) = &*hold(&self.listener) {
            listener(damage);
        }
    }

    /// Tells the listener if a read of a value that belongs to no checkpoint has met damage.
    pub(super) fn report(&self, device: &str, error: &Error) {
        let damage = match error {
            Error::Damaged(damage) => damage.clone(),
            Error::Blocks(blocks::Error::Damaged { what, .. }) => {
                Damage { device: device.into(), epoch: 0, what: what.clone() }
            }
            _ => return,
        };
        if let Some(listener) = &*hold(&self.listener) {
            listener(&damage);
        }
    }

    /// Returns whether the blocks contain this chunk with the right checksum.
    fn has_block(&self, manifest: &Manifest, part: u32, number: u32) -> bool {
        let key = chunk_key(manifest.set, part, number);
        let value = self.blocks.get(&key).ok().flatten();
        value.is_some_and(|value| unseal(&chunk_name(&manifest.device, manifest.epoch, &key), &value).is_ok())
    }
}
