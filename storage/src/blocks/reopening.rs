//! Reopens the store after a disk failure.

mod rewrite;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::on_sled::{Sled, damaged, io_at, tree_bytes};
use super::{Blocks, Checked, Error, ReadOnly, hold};
use crate::commit_log::{Directory, LogFiles};
use crate::opening::wait_until_closed;

/// The largest store that is copied to memory if no disk has room.
const COPY_IN_MEMORY_BYTES_MAX: u64 = 256 << 20;

/// A [`Sled`] that is reopened after a disk failure, by the first call that can do so. After a full disk, it recovers
/// automatically once space is available.
pub struct Reopening {
    path: PathBuf,
    /// `None` after a failure. Write-locked during the reopening, when no thread may hold a handle.
    sled: RwLock<Option<Sled>>,
    reopened: AtomicU64,
    /// Serves reads while the store cannot be reopened. Nothing is written meanwhile, so the copy stays current.
    copy: RwLock<Option<ReadOnly>>,
    /// Whether a read may make that copy.
    may_copy: AtomicBool,
    /// During a rewrite, the keys that have changed and are yet to be copied.
    changed: Mutex<Option<BTreeSet<Vec<u8>>>>,
}

impl Reopening {
    /// Opens the store like [`Reopening::open`], but first drops its files from the page cache, because a previous
    /// process may have exited after a failed sync.
    pub fn open_from_disk(path: &Path) -> Result<Reopening, Error> {
        if path.join("sled/db").exists() {
            drop_page_cache(path).map_err(io_at("read", path))?;
        }
        Reopening::open(path)
    }

    /// Opens the store like [`Sled::open`].
    pub fn open(path: &Path) -> Result<Reopening, Error> {
        let sled = RwLock::new(Some(Sled::open(path)?));
        rewrite::remove_leftovers(path)?;
        Ok(Reopening {
            path: path.into(),
            sled,
            reopened: AtomicU64::new(0),
            copy: RwLock::default(),
            may_copy: AtomicBool::new(false),
            changed: Mutex::default(),
        })
    }

    /// See [`Files::check`](crate::scrub::Files::check).
    pub(crate) fn check(&self, part: u64) -> Result<Option<Checked>, Error> {
        self.with(|sled| sled.check(part))
    }

    /// Lets reads use a temporary copy of the store if the disk is full, until a sync succeeds. sled cannot open without writing.
    pub(crate) fn keep_readable(&self) -> Result<(), Error> {
        self.may_copy.store(true, Ordering::SeqCst);
        self.read(|_| Ok(()))
    }

    fn read<T>(&self, read: impl Fn(&dyn Blocks) -> Result<T, Error>) -> Result<T, Error> {
        // A read may fail because of a concurrent write, then because the store cannot be reopened, and then use the copy.
        let mut retries = 0..3;
        loop {
            if let Some(copy) = &*self.copy.read().unwrap_or_else(PoisonError::into_inner) {
                return read(copy);
            }
            match self.with(|sled| read(sled)) {
                Err(Error::DiskFull(_)) if self.may_copy.load(Ordering::SeqCst) && retries.next().is_some() => {
                    self.make_copy().inspect_err(|_| self.may_copy.store(false, Ordering::SeqCst))?;
                }
                done => return done,
            }
        }
    }

    /// Copies the store, unless another thread has copied or reopened it.
    fn make_copy(&self) -> Result<(), Error> {
        let sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        let mut copy = self.copy.write().unwrap_or_else(PoisonError::into_inner);
        if sled.is_some() || copy.is_some() {
            return Ok(());
        }
        drop_page_cache(&self.path).map_err(io_at("read", &self.path))?;
        let is_small = tree_bytes(&self.path.join("sled")) <= COPY_IN_MEMORY_BYTES_MAX;
        let opened = ReadOnly::open_with_fallback(&self.path, is_small.then_some(Path::new("/dev/shm")))?;
        self.check_complete(&opened)?;
        *copy = Some(opened);
        Ok(())
    }

    fn check_complete(&self, opened: &dyn Blocks) -> Result<(), Error> {
        match opened.lost_syncs() {
            0 => Ok(()),
            lost => Err(damaged(&self.path, format!("{lost} syncs are lost"))),
        }
    }

    fn write(&self, key: &[u8], write: impl FnOnce(&Sled) -> Result<(), Error>) -> Result<(), Error> {
        self.with(|sled| {
            let written = write(sled);
            // Record the key after the write, so that a rewrite either copies the new value or sees the key as changed.
            if let Some(changed) = &mut *hold(&self.changed) {
                changed.insert(key.to_vec());
            }
            written
        })
    }

    fn with<T>(&self, what: impl FnOnce(&Sled) -> Result<T, Error>) -> Result<T, Error> {
        let done = loop {
            let sled = self.sled.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(sled) = &*sled {
                break what(sled);
            }
            drop(sled);
            // Another thread may have seen the store fail again right after it was reopened.
            self.reopen()?;
        };
        // After a failed write, sled rejects all operations, even if the disk has recovered.
        if matches!(done, Err(Error::DiskFull(_) | Error::Io { .. } | Error::NotSynced { .. })) {
            *self.sled.write().unwrap_or_else(PoisonError::into_inner) = None;
        }
        done
    }

    fn reopen(&self) -> Result<(), Error> {
        let mut sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        if sled.is_some() {
            return Ok(());
        }
        drop_page_cache(&self.path).map_err(io_at("read", &self.path))?;
        let opened = Sled::open(&self.path)?;
        self.check_complete(&opened)?;
        *self.copy.write().unwrap_or_else(PoisonError::into_inner) = None;
        // Count the reopening before any thread can write to the reopened store.
        self.reopened.fetch_add(1, Ordering::SeqCst);
        *sled = Some(opened);
        Ok(())
    }
}

impl Blocks for Reopening {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.read(|store| store.get(key))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.write(key, |sled| sled.put(key, value))
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.write(key, |sled| sled.remove(key))
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.read(|store| store.first_from(key))
    }

    fn sync(&self) -> Result<(), Error> {
        self.with(Sled::sync).inspect(|()| self.may_copy.store(false, Ordering::SeqCst))
    }

    fn log_files(&self) -> Option<Arc<dyn LogFiles>> {
        Some(Arc::new(Directory::new(&self.path)))
    }

    fn bytes_on_disk(&self) -> u64 {
        tree_bytes(&self.path)
    }

    fn lost_syncs(&self) -> u64 {
        self.sled.read().unwrap_or_else(PoisonError::into_inner).as_ref().map_or(0, Sled::lost_syncs)
    }

    fn reopened(&self) -> u64 {
        self.reopened.load(Ordering::SeqCst)
    }

    fn on_disk(&self) -> Option<&Reopening> {
        Some(self)
    }
}

/// Waits until no handle has the store open, then makes the next reads of its files come from the disk.
pub(super) fn drop_page_cache(path: &Path) -> io::Result<()> {
    let log = File::open(path.join("sled/db"))?;
    wait_until_closed(&log);
    for entry in fs::read_dir(path.join("sled"))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let file = File::open(entry.path())?;
            // Only clean pages are dropped. It does not matter whether this sync succeeds: the next read returns the
            // data on the disk.
            let _ = file.sync_data();
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringhold_actor::trial::skipped;

    use super::*;
    use crate::small_disk::SmallDisk;

    #[test]
    fn a_store_resumes_with_all_synced_values_however_often_its_disk_was_full() {
        let scratch = tempfile::tempdir().unwrap();
        let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 32 << 10) else {
            return skipped("no tmpfs can be mounted here");
        };
        let path = disk.0.join("store");
        let value = |key: u32| vec![key as u8; 3_000];
        let mut synced = 0u32;
        for free_pages in [0, 1, 2, 3, 5, 8] {
            let store = Reopening::open(&path).unwrap();
            let mut commit = || {
                store.put(&synced.to_be_bytes(), &value(synced))?;
                store.sync().inspect(|()| synced += 1)
            };
            commit().unwrap();
            let ballast = disk.fill(free_pages);
            // Each failure after the first is an attempt to reopen the store.
            let failures: Vec<Error> = (0..1_000).filter_map(|_| commit().err()).take(4).collect();
            assert!(
                failures.len() == 4 && failures.iter().all(|why| matches!(why, Error::DiskFull(_))),
                "{failures:?}"
            );
            fs::remove_file(ballast).unwrap();
            commit().unwrap();
            for key in 0..synced {
                assert_eq!(store.get(&key.to_be_bytes()).unwrap(), Some(value(key)));
            }
        }
    }
}
