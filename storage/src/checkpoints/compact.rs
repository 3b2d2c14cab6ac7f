//! Reclaims space: compacts chains, prunes manifests that are no longer kept, and sweeps their chunks.

use super::layout::{self, chunk_key};
use super::{Checkpoints, Draft, Error, Manifest, Store, draft};
use crate::blocks::hold;

/// A chain of this length is due for compaction regardless of its size, because its manifests are kept in memory.
const CHAIN_MAX: usize = 1 << 18;
/// A chain whose increments are smaller than this is not yet due for compaction.
const INCREMENTS_BYTES_MIN: u64 = 1 << 20;
/// An increment is large if it exceeds this part of its snapshot.
const LARGE_INCREMENT_PARTS: u64 = 16;
/// The fixed cost of reading an increment, expressed as the bytes of a snapshot that can be read in the same time.
const CHECKPOINT_BYTES: u64 = 2_048;
/// A postponed compaction is overdue once the increments reach this multiple of the size at which it became due.
const OVERDUE_FACTOR: u64 = 64;
/// Commits have outrun compaction once the increments exceed both this multiple of their snapshot and this size.
const OUTRUN_FACTOR: u64 = 16;
const OUTRUN_BYTES_MIN: u64 = 128 << 20;
/// The number of checkpoints removed from the catalog per acquisition of its lock. This bounds the wait of a concurrent
/// commit.
const REMOVED_AT_ONCE: usize = 256;
/// After a commit, this many obsolete chunks are removed, plus twice the number that the commit wrote. The backlog of
/// obsolete chunks therefore never exceeds the peak number of kept chunks.
const SWEPT_MIN: u64 = 16;
/// A sweep stops after this many consecutive checkpoints that still have readers, unless its budget is larger.
const LOOKS_MIN: u64 = 256;

/// The result of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    pub epoch: u64,
    /// How many checkpoints were merged into one.
    pub checkpoints: usize,
    pub bytes_before: u64,
    pub bytes_after: u64,
}

impl Checkpoints {
    /// Returns whether the increments in the chain of a device's newest checkpoint are about as large as its snapshot,
    /// or whether a large snapshot dates from before an upgrade, so that readers cannot merge it by group.
    pub fn is_due(&self, device: &str) -> bool {
        let chain = hold(&self.0.catalog).chain_size(device).unwrap_or_default();
        self.exceeds(device, 1) || chain.lacks_groups && chain.increments > 0
    }

    /// Returns whether the chain is so long that its compaction must not be postponed any more.
    pub fn is_overdue(&self, device: &str) -> bool {
        self.exceeds(device, OVERDUE_FACTOR)
    }

    /// Returns whether commits add to the chain faster than compaction shortens it. A full checkpoint is then much cheaper.
    pub fn outruns_compaction(&self, device: &str) -> bool {
        let chain = hold(&self.0.catalog).chain_size(device);
        chain.is_some_and(|chain| chain.increments_bytes > (OUTRUN_FACTOR * chain.full_bytes).max(OUTRUN_BYTES_MIN))
    }

    fn exceeds(&self, device: &str, factor: u64) -> bool {
        let Some(chain) = hold(&self.0.catalog).chain_size(device) else { return false };
        let padding_bytes = hold(&self.0.logs).get(device).map_or(0, |log| log.padding_bytes());
        let bytes = chain.increments_bytes + chain.increments as u64 * CHECKPOINT_BYTES + padding_bytes;
        bytes > factor * chain.full_bytes.max(INCREMENTS_BYTES_MIN) || chain.increments + 1 >= CHAIN_MAX
    }

    /// Returns whether the newest checkpoint changes so many actors that a full checkpoint would have cost about as
    /// much. If the next checkpoint is full, no compaction is needed.
    pub fn changes_most(&self, device: &str) -> bool {
        let chain = hold(&self.0.catalog).chain_size(device);
        chain.is_some_and(|chain| chain.newest_bytes >= (chain.full_bytes / 2).max(INCREMENTS_BYTES_MIN))
    }

    /// Returns whether a few large increments have made the chain due. A full checkpoint then costs less than a compaction, which
    /// would also fall behind, and not many times as much as the next increment.
    pub fn grows_quickly(&self, device: &str) -> bool {
        let chain = hold(&self.0.catalog).chain_size(device).unwrap_or_default();
        chain.newest_bytes >= (chain.full_bytes / LARGE_INCREMENT_PARTS).max(INCREMENTS_BYTES_MIN)
            && self.is_due(device)
    }

    /// Replaces the chain of a device's newest checkpoint with one full checkpoint, and prunes obsolete checkpoints.
    /// Commits continue meanwhile. Returns `None` if there was nothing to compact.
    ///
    /// `progress` receives the number of bytes processed, out of the chain's total. The callback may sleep to leave
    /// disk bandwidth for commits.
    pub fn compact(&self, device: &str, progress: &mut dyn FnMut(u64)) -> Result<Option<Compacted>, Error> {
        if let Some(log) = hold(&self.0.logs).get(device) {
            log.forget_padding();
        }
        let chain = hold(&self.0.catalog).newest_chain(device)?;
        let mut compacted = None;
        if chain.len() > 1 {
            let newest = &chain[0];
            let mut draft = Draft::new(self.0.clone(), draft::Placement::Own, device, newest.epoch, None);
            let bytes_before = chain.iter().map(|manifest| manifest.bytes()).sum();
            let copied = draft.append_chain(&chain, progress);
            let about = copied.and_then(|()| self.about(newest));
            if let Err(Error::Damaged(damage)) = &about {
                hold(&self.0.catalog).mark_damaged(damage);
            }
            compacted = match draft.finish(about?)?.commit() {
                Ok(full) => Some(Compacted {
                    epoch: full.epoch,
                    checkpoints: chain.len(),
                    bytes_before,
                    bytes_after: full.bytes(),
                }),
                // The checkpoint was removed meanwhile.
                Err(Error::Unknown { .. }) => None,
                Err(why) => return Err(why),
            };
        }
        drop(chain);
        self.0.prune(device);
        self.0.sweep(u64::MAX)?;
        Ok(compacted)
    }

    /// Removes some of the data of obsolete checkpoints after a commit. This takes about as long as writing the
    /// committed checkpoint.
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

    /// Removes the log files, and at most `budget` chunks, of removed checkpoints that have no readers.
    pub(super) fn sweep(&self, mut budget: u64) -> Result<(), Error> {
        self.remove_obsolete_log_files()?;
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

    /// Removes the checkpoints of a device that are no longer kept.
    pub(super) fn prune(&self, device: &str) {
        let _manifests = hold(&self.manifests);
        let unwanted = hold(&self.catalog).take_unwanted(device, self.options.kept);
        if self.remove(device, &unwanted).is_err() {
            hold(&self.catalog).prune_again(device);
        }
    }

    /// Removes the checkpoints in `epochs`, which must be sorted newest first. Removal from the log is durable on
    /// return; removal from the blocks is durable after the next sync. The caller must hold [`Store::manifests`].
    ///
    /// # Errors
    /// If the disk fails. Some of the checkpoints may then have been removed, and may reappear after a restart.
    pub(super) fn remove(&self, device: &str, epochs: &[u64]) -> Result<(), Error> {
        if epochs.is_empty() {
            return Ok(());
        }
        let ranges = hold(&self.catalog).ranges(device, epochs);
        // The cancellation may be on the disk even if its write fails, so these checkpoints must not serve as bases any
        // more. Continuing after a failure also frees space on a full disk.
        let forgotten = self.forget_logged(device, &ranges);
        for epochs in epochs.chunks(REMOVED_AT_ONCE) {
            let in_blocks: Vec<u64> = {
                let catalog = hold(&self.catalog);
                let manifest = |epoch| catalog.stored(device, epoch).and_then(|stored| stored.manifest.as_ref());
                epochs
                    .iter()
                    .copied()
                    .filter(|epoch| manifest(*epoch).is_none_or(|found| found.is_in_blocks()))
                    .collect()
            };
            let removed =
                in_blocks.iter().try_for_each(|epoch| self.blocks.remove(&layout::manifest_key(device, *epoch)));
            let mut catalog = hold(&self.catalog);
            for epoch in epochs {
                // A manifest that may still be on the disk must keep its chunks.
                if removed.is_err() && in_blocks.contains(epoch) {
                    break;
                }
                catalog.remove(device, *epoch);
            }
            removed?;
        }
        forgotten
    }
}
