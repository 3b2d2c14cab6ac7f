//! Replaces damaged files with new ones while the store is in use.
//!
//! Writing a value again does not repair sled's log, because after a restart sled may drop everything that follows the
//! damage. So all readable values are copied into a new store in `rewrite/`, followed by the values that changed
//! meanwhile. Other calls block only while the last of these changes are copied and the two directories are atomically
//! exchanged.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use rustix::fs::{CWD, RenameFlags};

use super::Reopening;
use crate::blocks::on_sled::{Sled, damaged, io_at};
use crate::blocks::{Blocks, Error, hold};

const DIRECTORY: &str = "rewrite";
/// The disk space that must stay free for commits, in addition to a second copy of the files.
const SPARE_BYTES: u64 = 32 << 20;
/// Changes are copied in rounds, until a round has at most this many keys or `ROUNDS_MAX` is reached.
const LAST_CHANGES_MAX: usize = 64;
const ROUNDS_MAX: usize = 8;

/// A copy of a store that is about to replace the original. Dropping the copy leaves the store unchanged.
pub(crate) struct Rewrite<'a> {
    /// Declared first, so that it is closed before its directory is removed.
    new: Sled,
    tracking: Tracking<'a>,
    has_gaps: bool,
}

/// The old files after a rewrite. Dropping this closes and removes them, which takes a while.
pub(crate) struct Replaced<'a> {
    /// Whether values were lost.
    pub has_gaps: bool,
    _old: Option<Sled>,
    _tracking: Tracking<'a>,
}

/// While this exists, the store records which keys change.
struct Tracking<'a> {
    store: &'a Reopening,
    reopened: u64,
}

impl Reopening {
    /// Copies all readable values. After an unreadable key, continues at the next key in `landmarks`. `progress`
    /// receives the number of bytes copied, and may sleep. Only one rewrite may run at a time.
    pub(crate) fn rewrite(
        &self,
        landmarks: impl FnOnce() -> BTreeSet<Vec<u8>>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Rewrite<'_>, Error> {
        remove_leftovers(&self.path)?;
        let disk = rustix::fs::statvfs(&self.path).map_err(|errno| io_at("read", &self.path)(errno.into()))?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < self.bytes_on_disk() + SPARE_BYTES {
            return Err(Error::DiskFull(self.path.clone()));
        }
        *hold(&self.changed) = Some(BTreeSet::new());
        let tracking = Tracking { store: self, reopened: self.reopened() };
        let directory = self.path.join(DIRECTORY);
        let mut rewrite = Rewrite { new: Sled::open(&directory)?, tracking, has_gaps: false };
        rewrite.copy_all(landmarks, progress)?;
        // Opening replays everything written since sled last opened. Do that now, rather than while other calls are
        // blocked.
        rewrite.new.sync()?;
        drop(rewrite.new);
        rewrite.new = Sled::open(&directory)?;
        for _ in 0..ROUNDS_MAX {
            let changed = rewrite.tracking.take_changed();
            for key in &changed {
                let value = rewrite.tracking.read(|old| old.get(key))?;
                rewrite.store(key, value)?;
            }
            if changed.len() <= LAST_CHANGES_MAX {
                break;
            }
        }
        Ok(rewrite)
    }
}

impl<'a> Rewrite<'a> {
    fn copy_all(
        &mut self,
        landmarks: impl FnOnce() -> BTreeSet<Vec<u8>>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let landmarks = LazyCell::new(landmarks);
        let (mut from, mut done) = (Vec::new(), 0);
        loop {
            match self.tracking.read(|old| old.first_from(&from))? {
                Some(None) => return Ok(()),
                Some(Some(key)) => {
                    let value = self.tracking.read(|old| old.get(&key))?;
                    done += self.store(&key, value)?;
                    progress(done);
                    from = [key.as_slice(), b"\0"].concat();
                }
                None => {
                    self.has_gaps = true;
                    from.push(0);
                    let Some(next) = landmarks.range(from..).next() else { return Ok(()) };
                    from = next.clone();
                }
            }
        }
    }

    /// Stores the result of reading a key from the old files, and returns its size.
    fn store(&mut self, key: &[u8], read: Option<Option<Vec<u8>>>) -> Result<u64, Error> {
        self.has_gaps |= read.is_none();
        match read.flatten() {
            Some(value) => self.new.put(key, &value).map(|()| value.len() as u64),
            None => self.new.remove(key).map(|()| 0),
        }
    }

    /// Replaces the old files. If values were lost, `known` is stored first, and the store counts as reopened, so that
    /// unfinished work is abandoned.
    ///
    /// # Errors
    /// If the disk fails, or if values were lost and `known` is `None`.
    pub(crate) fn finish(mut self, known: Option<&[(Vec<u8>, Vec<u8>)]>) -> Result<Replaced<'a>, Error> {
        let store = self.tracking.store;
        let mut current = store.sled.write().unwrap_or_else(PoisonError::into_inner);
        let old = self.tracking.unchanged(&current)?;
        for key in self.tracking.take_changed() {
            self.store(&key, readable(old.get(&key))?)?;
        }
        if self.has_gaps {
            let known = known.ok_or_else(|| damaged(&store.path, "some values cannot be read any more".into()))?;
            // After a failed write, sled also refuses to read intact values. This sync fails in that case.
            old.sync()?;
            known.iter().try_for_each(|(key, value)| self.new.put(key, value))?;
        }
        self.new.continue_count_of(old);
        self.new.sync()?;
        drop(self.new);
        let (own, new) = (store.path.join("sled"), store.path.join(DIRECTORY).join("sled"));
        let exchanged = rustix::fs::renameat_with(CWD, &own, CWD, &new, RenameFlags::EXCHANGE);
        exchanged.map_err(|errno| io_at("replace", &own)(errno.into()))?;
        let old = current.take();
        if self.has_gaps {
            store.reopened.fetch_add(1, Ordering::SeqCst);
        }
        // Opening also makes the exchange durable. If it fails, the next call tries again.
        *current = Some(Sled::open(&store.path)?);
        Ok(Replaced { has_gaps: self.has_gaps, _old: old, _tracking: self.tracking })
    }
}

impl Tracking<'_> {
    /// Reads from the old files, and returns `None` for damage. Unlike other reads, a failure does not close the store,
    /// because reopening a damaged store loses the data that exists only in its cache.
    fn read<T>(&self, read: impl FnOnce(&Sled) -> Result<T, Error>) -> Result<Option<T>, Error> {
        let current = self.store.sled.read().unwrap_or_else(PoisonError::into_inner);
        readable(read(self.unchanged(&current)?))
    }

    /// Returns the old store, unless it has been closed since the rewrite began.
    fn unchanged<'a>(&self, current: &'a Option<Sled>) -> Result<&'a Sled, Error> {
        let old = current.as_ref().filter(|_| self.store.reopened() == self.reopened);
        old.ok_or_else(|| damaged(&self.store.path, "its disk failed during the repair".into()))
    }

    fn take_changed(&self) -> BTreeSet<Vec<u8>> {
        hold(&self.store.changed).replace(BTreeSet::new()).unwrap_or_default()
    }
}

impl Drop for Tracking<'_> {
    fn drop(&mut self) {
        *hold(&self.store.changed) = None;
        // If this fails, the next rewrite or the next start tries again.
        let _ = remove_leftovers(&self.store.path);
    }
}

fn readable<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Error::Damaged { .. } | Error::Io { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Removes an unfinished copy, or the files that a copy has replaced.
pub(super) fn remove_leftovers(store: &Path) -> Result<(), Error> {
    let directory = store.join(DIRECTORY);
    match fs::remove_dir_all(&directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_at("remove", &directory)(error)),
        _ => Ok(()),
    }
}
