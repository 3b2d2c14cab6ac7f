//! A key-value store for small values, behind a narrow trait. The checkpoint store is built on it.
//!
//! Until [`Blocks::sync`] has returned, a power failure may lose any of the writes, independently and in any order.
//! Synced writes are never lost. [`Sled`] implements this guarantee on a disk, [`Reopening`] reopens that store after a
//! disk failure, [`ReadOnly`] leaves it unchanged, and [`InMemory`] needs no disk.

mod memory;
mod on_sled;
mod read_only;
mod reopening;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::commit_log::LogFiles;
use crate::shortage::Shortage;
pub use memory::InMemory;
pub use on_sled::Sled;
pub(crate) use on_sled::tree_bytes;
pub(crate) use on_sled::{damaged, damaged_metadata, find_gap, io_at, read_uncached, unreadable};
pub use read_only::ReadOnly;
pub(crate) use read_only::copy_tree;
pub use reopening::Reopening;

/// The maximum size of a value.
pub const VALUE_BYTES_MAX: usize = 32 * 1024;

/// A durable key-value store. All methods block, and may be called from several threads.
pub trait Blocks: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Replaces the whole value of a key. `value` must be at most [`VALUE_BYTES_MAX`] bytes long.
    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error>;

    /// Removes the value, if there is one.
    fn remove(&self, key: &[u8]) -> Result<(), Error>;

    /// Returns the first key at or after the given one.
    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Makes all earlier writes survive a power failure.
    fn sync(&self) -> Result<(), Error>;

    /// Makes at least the earlier writes to keys with this prefix survive a power failure.
    fn sync_prefix(&self, _prefix: &[u8]) -> Result<(), Error> {
        self.sync()
    }

    /// Returns the files for commit logs. If a store returns `None`, the logs are stored as ordinary values.
    fn log_files(&self) -> Option<Arc<dyn LogFiles>> {
        None
    }

    fn bytes_on_disk(&self) -> u64;

    /// Returns the divisor of the sizes from which checkpoints are packed and grouped. A simulated disk raises it, so that a few
    /// actors take the paths of millions.
    fn threshold_divisor(&self) -> usize {
        1
    }

    /// Returns the number of recent syncs that were lost to disk damage: 0 for a healthy disk.
    fn lost_syncs(&self) -> u64 {
        0
    }

    /// Returns the number of times that the store was reopened after a failure. Writes that were not synced before a
    /// reopening may be lost.
    fn reopened(&self) -> u64 {
        0
    }

    /// Returns the store itself if it has files that can be [checked and rewritten](crate::scrub::Files).
    fn on_disk(&self) -> Option<&Reopening> {
        None
    }
}

/// The result of checking one part of a store's files.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// The number of bytes read from the disk.
    pub bytes: u64,
    pub damage: Option<String>,
}

/// An error from a block store. After `DiskFull`, `Io` or `NotSynced`, the store must be reopened before the next
/// write, which [`Reopening`] does automatically.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no space is left on the disk of {}: free some space, and writing resumes; committed data is intact", .0.display())]
    DiskFull(PathBuf),
    #[error("{} is in use by another process: stop it, or use another directory", .0.display())]
    InUse(PathBuf),
    #[error(
        "{} is damaged ({what}): if it can still be opened, `ringhold storage verify` reports the lost data and \
         `ringhold storage export` saves the rest. Restore a backup, or move the directory away and start the node, which \
         then waits for a replica or for `ringhold storage accept-loss`",
        path.display()
    )]
    Damaged { path: PathBuf, what: String },
    #[error("could not {doing} {}: {what}. Its files are intact", path.display())]
    Shortage { doing: &'static str, path: PathBuf, what: Shortage },
    #[error("could not {doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    /// An fsync failed. The writes since the previous one may be lost, even if later fsyncs succeed.
    #[error("could not sync {}: {source}. Writes since the last sync may be lost", path.display())]
    NotSynced { path: PathBuf, source: io::Error },
    /// The file that is being written is no longer at its path, so the next start would not find it.
    #[error(
        "{} was deleted or replaced while it was in use: nothing is committed there any more. Put it back, or stop the node and \
         restore it from a backup",
        .0.display()
    )]
    Gone(PathBuf),
}

/// Locks a mutex and ignores poisoning: a panic elsewhere leaves the data as it was before or after a whole step.
pub(crate) fn hold<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the keys that start with the prefix, in order.
pub(crate) fn keys<'a>(blocks: &'a dyn Blocks, prefix: &'a [u8]) -> impl Iterator<Item = Result<Vec<u8>, Error>> + 'a {
    let mut from = prefix.to_vec();
    std::iter::from_fn(move || {
        let key = match blocks.first_from(&from).transpose()? {
            Ok(key) => key,
            Err(error) => return Some(Err(error)),
        };
        from = [key.as_slice(), b"\0"].concat();
        key.starts_with(prefix).then_some(Ok(key))
    })
}
