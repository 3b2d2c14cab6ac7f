//! Finds and repairs damage in stores that are in use. The caller sets the pace: each check reads a few MiB at most.
//!
//! There are two levels. [`Files`] checks a store's bytes on the disk, and repairs them by writing new files.
//! [`ChainCheck`] checks that the checkpoints of one device or replica are complete. Repairing its [`Findings`]
//! requires another replica.

use std::collections::BTreeSet;
use std::sync::Arc;

pub use crate::blocks::Checked;
use crate::blocks::{Blocks, Error};
use crate::checkpoints::Checkpoints;
pub use crate::checkpoints::scrub::{ChainCheck, Findings};

/// The files of a store. A cheap handle; every call blocks on the disk.
#[derive(Clone)]
pub struct Files {
    pub(crate) blocks: Arc<dyn Blocks>,
    /// `None` for the Raft log, which must not lose any value.
    pub(crate) checkpoints: Option<Checkpoints>,
}

impl Files {
    /// Checks a part of the files, bypassing all caches. Parts are numbered from 0. Returns `None` after the last one,
    /// and for a store without files.
    pub fn check(&self, part: u64) -> Result<Option<Checked>, Error> {
        self.blocks.on_disk().map_or(Ok(None), |store| store.check(part))
    }

    /// Rewrites the files with all values that can still be read from the disk or from a cache. Returns whether any
    /// values were lost, in which case every chain must be checked. `progress` receives the bytes processed, and may
    /// sleep.
    ///
    /// # Errors
    /// If the disk fails or has no space for a second copy, or if the Raft log would lose values. The old files stay in
    /// use.
    pub fn rewrite(&self, progress: &mut dyn FnMut(u64)) -> Result<bool, Error> {
        let Some(store) = self.blocks.on_disk() else { return Ok(false) };
        match &self.checkpoints {
            Some(checkpoints) => checkpoints.rewrite(store, progress),
            None => Ok(store.rewrite(BTreeSet::new, progress)?.finish(None)?.has_gaps),
        }
    }
}
