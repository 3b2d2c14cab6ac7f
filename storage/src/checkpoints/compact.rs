//! Reclaims space: compacts chains, prunes manifests that are no longer kept, and sweeps their chunks.

use super::layout::{self, chunk_key};
use super::{Checkpoints, Draft, Error, Manifest, Store, draft};
use crate::blocks::hold;

/// A chain this long is due to be compacted, whatever it holds.
const CHAIN_MAX: usize = 4_096;
/// A chain whose increments are smaller than this is not yet due for compaction.
const INCREMENTS_BYTES_MIN: u64 = 1 << 20;
/// The approximate overhead of a checkpoint, beyond its bytes.
const CHECKPOINT_BYTES: u64 = 4_096;
/// The most manifests that one commit, or one step of a compaction, removes.
const PRUNED_MAX: usize = 64;
/// After a commit, this many obsolete chunks are removed, plus twice the number that the commit wrote. So there is never more to
/// remove than was ever kept.
const SWEPT_MIN: u64 = 16;
/// A sweep gives up after so many checkpoints in a row that still have readers, unless its budget is larger.
const LOOKS_MIN: u64 = 256;

/// What a compaction did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    pub epoch: u64,
    /// How many checkpoints were merged into one.
    pub checkpoints: usize,
    pub bytes_before: u64,
    pub bytes_after: u64,
}

impl Checkpoints {
    /// Returns whether the chain of a device's newest checkpoint is long enough to be worth compacting.
    pub fn is_due(&self, device: &str) -> bool {
        let Some(chain) = hold(&self.0.catalog).chain_size(device) else { return false };
        let bytes = chain.increments_bytes + chain.increments as u64 * CHECKPOINT_BYTES;
        bytes > chain.full_bytes.max(INCREMENTS_BYTES_MIN) || chain.increments + 1 >= CHAIN_MAX
    }

    /// Returns whether the newest checkpoint changes so many actors that a full one would have cost about as much. If the next
    /// one is full, there is nothing to compact.
    pub fn changes_most(&self, device: &str) -> bool {
        let chain = hold(&self.0.catalog).chain_size(device);
        chain.is_some_and(|chain| chain.newest_bytes >= (chain.full_bytes / 2).max(INCREMENTS_BYTES_MIN))
    }

    /// Replaces the chain of a device's newest checkpoint with one full checkpoint, and removes what is no longer kept. Commits
    /// continue meanwhile. Returns `None` if there was nothing to do.
    ///
    /// `progress` receives the bytes done, out of the chain's total. It may sleep, to leave the disk to commits.
    pub fn compact(&self, device: &str, progress: &mut dyn FnMut(u64)) -> Result<Option<Compacted>, Error> {
        let chain = {
            // Read both under one lock: a concurrent commit may add a newer checkpoint and prune this one.
            let catalog = hold(&self.0.catalog);
            let newest = catalog.newest(device);
            newest.map(|epoch| catalog.chain(device, epoch)).transpose()?.unwrap_or_default()
        };
        let mut compacted = None;
        if chain.len() > 1 {
            let newest = &chain[0];
            let about = self.about(newest)?;
            let mut draft = Draft::new(self.0.clone(), draft::Placement::Own, device, newest.epoch, None);
            let bytes_before = chain.iter().map(|manifest| manifest.bytes()).sum();
            let copied = self.0.visit(&chain, progress, &mut |part, _, record| draft.append(part, record));
            if let Err(Error::Damaged(damage)) = &copied {
                hold(&self.0.catalog).mark_damaged(damage);
            }
            copied?;
            let full = draft.commit(about)?;
            let (epoch, bytes_after) = (full.epoch, full.bytes());
            compacted = Some(Compacted { epoch, checkpoints: chain.len(), bytes_before, bytes_after });
        }
        drop(chain);
        while self.0.prune(device) {}
        self.0.sweep(u64::MAX)?;
        Ok(compacted)
    }

    /// Removes some of what older checkpoints have left behind, after a commit. It takes about as long as writing the committed
    /// checkpoint.
    pub fn sweep(&self, committed: &Manifest) {
        self.0.sweep_after(committed);
    }
}

impl Store {
    pub(super) fn sweep_after(&self, committed: &Manifest) {
        self.prune(&committed.device);
        // An error that prevents the removal will also stop the next commit.
        let _ = self.sweep(SWEPT_MIN + 2 * committed.chunks());
    }

    /// Removes at most `budget` chunks of checkpoints that are gone and have no readers.
    pub(super) fn sweep(&self, mut budget: u64) -> Result<(), Error> {
        while budget > 0 {
            let Some(mut garbage) = hold(&self.catalog).take_garbage(budget.max(LOOKS_MIN)) else { break };
            let mut swept = Ok(());
            while let Some(part) = garbage.parts.last_mut().filter(|_| budget > 0 && swept.is_ok()) {
                if part.chunks == 0 {
                    garbage.parts.pop();
                    continue;
                }
                swept = self.blocks.remove(&chunk_key(garbage.manifest.set, part.number, part.chunks - 1));
                part.chunks -= swept.is_ok() as u32;
                budget -= 1;
            }
            if !garbage.parts.is_empty() {
                hold(&self.catalog).return_garbage(garbage);
            }
            swept?;
        }
        Ok(())
    }

    /// Removes up to [`PRUNED_MAX`] of a device's unwanted manifests, and returns whether there may be more.
    pub(super) fn prune(&self, device: &str) -> bool {
        for _ in 0..PRUNED_MAX {
            // The locks are taken for one manifest at a time, because commits need them.
            let _manifests = hold(&self.manifests);
            let Some(epoch) = hold(&self.catalog).next_unwanted(device, self.options.kept) else { return false };
            // A manifest that cannot be removed stays, with its chunks. The next commit meets the same error.
            if self.blocks.remove(&layout::manifest_key(device, epoch)).is_err() {
                return false;
            }
            hold(&self.catalog).remove(device, epoch);
        }
        true
    }
}
