//! Keys and small values on a disk, behind a narrow trait. Checkpoints are stored in it.
//!
//! Until [`Blocks::sync`] has returned, a power failure may lose any of the writes, independently and in any order. It never
//! loses what was synced. [`Sled`] keeps that promise on top of sled 0.34, and hides these quirks of sled:
//!
//! - `flush` is not an fsync on Linux. It hands data to the disk, but flushes neither the file's length nor the disk's own cache.
//!   So the file is fsynced as well.
//! - sled reuses parts of its file (*segments*) once their contents are written elsewhere, and assumes that this is durable after
//!   `flush`. A power failure could then lose data that was synced long ago. So the file is also fsynced after every eighth of a
//!   segment that is put, concurrently with the next eighth. That suffices because a segment is reused a whole segment later at
//!   the earliest, and sled writes up to three bytes for each byte that is put.
//! - Pages over a quarter of a segment go to separate files, which are not fsynced and leak. A page has at most about twenty
//!   values, so 4 MiB segments and values of at most 32 KiB produce no such files. Larger segments would work too, but a commit
//!   waits for the segment that is being written.
//! - sled ends a damaged log at the damage, and silently drops the rest. [`Blocks::lost_syncs`] detects this: the number of the
//!   last sync is stored both in sled and in a file beside it.
//! - After a failed fsync, Linux marks the pages as clean, and reads return data that is not on the disk. So a store is reopened
//!   only after its files are dropped from the page cache.
//! - Opening fails while an earlier handle is still closing, so it is retried. It can also panic on a damaged file, and that
//!   panic becomes an error.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::Builder;

use crate::opening::{is_locked, open_patiently, wait_until_closed};
use crate::shortage::Shortage;

/// The largest value.
pub const VALUE_BYTES_MAX: usize = 32 * 1024;

/// Durable keys and values. All methods may be called from several threads, and all of them block.
pub trait Blocks: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Replaces the value as a whole. It has at most [`VALUE_BYTES_MAX`] bytes.
    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error>;

    /// Removes the value, if there is one.
    fn remove(&self, key: &[u8]) -> Result<(), Error>;

    /// Returns the first key at or after the given one.
    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Makes all earlier writes survive a power failure.
    fn sync(&self) -> Result<(), Error>;

    fn bytes_on_disk(&self) -> u64;

    /// Returns how many of the newest syncs were lost to damage of the disk: 0 if it is healthy.
    fn lost_syncs(&self) -> u64 {
        0
    }

    /// Returns how often the store was reopened after a failure. Writes that were not synced before then may be lost.
    fn reopened(&self) -> u64 {
        0
    }
}

/// What can go wrong. After any of these errors, the store must be reopened before the next write. [`Reopening`] does that.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no space is left on the disk of {}: free some, and it goes on; what is committed there is whole", .0.display())]
    DiskFull(PathBuf),
    #[error("{} is in use by another process: stop it, or use another folder", .0.display())]
    InUse(PathBuf),
    #[error(
        "{} is damaged ({what}): where it can still be opened, `ringhold storage verify` says what is lost and \
         `ringhold storage export` saves the rest; then move it away",
        path.display()
    )]
    Damaged { path: PathBuf, what: String },
    #[error("could not {doing} {}: {what}. Its files are whole", path.display())]
    Shortage { doing: &'static str, path: PathBuf, what: Shortage },
    #[error("could not {doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    /// An fsync failed. The writes since the previous one may be lost, even if later fsyncs succeed.
    #[error("could not sync {}: {source}. What was written since the last sync may be lost", path.display())]
    NotSynced { path: PathBuf, source: io::Error },
    /// The file that is being written is no longer at its path, so the next start would not find it.
    #[error(
        "{} was deleted or replaced while it was in use: nothing is committed there any more. Put it back, or stop the node and \
         restore it from a backup",
        .0.display()
    )]
    Gone(PathBuf),
}

/// The store in a folder.
///
/// | name | what |
/// |---|---|
/// | `sled/` | sled's files |
/// | `SYNCED` | the number of the last sync, u64, and the crc32 of these eight bytes, u32; little-endian |
pub struct Sled {
    path: PathBuf,
    db: sled::Db,
    /// Holds the number of the last sync.
    syncs: sled::Tree,
    log: Arc<Log>,
    /// Requests an fsync of the log while the next values are written. Sending waits until the previous one is done.
    fsync: SyncSender<()>,
    synced: File,
    /// The number of the last sync. Locked during a sync, so that the numbers are written in order.
    count: Mutex<u64>,
    segment_bytes: usize,
    /// The approximate number of bytes written since the log was last fsynced.
    unsynced: AtomicUsize,
    lost_syncs: u64,
}

/// sled's file, for fsync.
struct Log {
    path: PathBuf,
    file: File,
    /// An fsync has failed. The cached data may never reach the disk, and no later fsync would report that.
    failed: AtomicBool,
    /// Held during an fsync, because the system reports a failure to only one of several concurrent fsyncs.
    one: Mutex<()>,
    /// The file as of the last fsync, if a test asks for it.
    #[cfg(test)]
    fsynced: std::sync::OnceLock<Mutex<Vec<u8>>>,
    #[cfg(test)]
    is_late: AtomicBool,
}

impl Log {
    fn fsync(&self) -> Result<(), Error> {
        let _one = hold(&self.one);
        self.check()?;
        let done = self.file.sync_data().map_err(|source| Error::NotSynced { path: self.path.clone(), source });
        self.failed.fetch_or(done.is_err(), Ordering::Relaxed);
        #[cfg(test)]
        if let Some(fsynced) = self.fsynced.get() {
            *hold(fsynced) = fs::read(self.path.join("sled/db")).unwrap();
        }
        done
    }

    fn check(&self) -> Result<(), Error> {
        match self.failed.load(Ordering::Relaxed) {
            false => Ok(()),
            true => {
                let source = io::Error::other("an earlier sync failed");
                Err(Error::NotSynced { path: self.path.clone(), source })
            }
        }
    }
}

const SEGMENT_BYTES: usize = 4 << 20;
const CACHE_BYTES: u64 = 32 << 20;
const SYNCS_KEY: &[u8] = b"syncs";

impl Sled {
    /// Opens the store, and creates it if it does not exist.
    pub fn open(path: &Path) -> Result<Sled, Error> {
        Sled::open_sized(path, SEGMENT_BYTES)
    }

    fn open_sized(path: &Path, segment_bytes: usize) -> Result<Sled, Error> {
        let folder = path.join("sled");
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(io_at("make the folder", &folder))?;
        let config = sled::Config::new().path(&folder).segment_size(segment_bytes).cache_capacity(CACHE_BYTES);
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let db = open_patiently(&config)?;
            let syncs = db.open_tree(SYNCS_KEY)?;
            let count = syncs.get(SYNCS_KEY)?;
            Ok((db, syncs, count))
        }));
        let (db, syncs, count) = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) if is_locked(&error) => return Err(Error::InUse(path.into())),
            Ok(Err(error)) => return Err(sled_at("open", path)(error)),
            Err(panic) => {
                return Err(match Shortage::in_panic(&*panic) {
                    Some(what) => Error::Shortage { doing: "open", path: path.into(), what },
                    None => damaged(path, "sled panicked over it".into()),
                });
            }
        };
        let count = match count {
            Some(bytes) => u64::from_le_bytes(
                bytes.as_ref().try_into().map_err(|_| damaged(path, "the number of its last sync".into()))?,
            ),
            None => 0,
        };
        let file = folder.join("db");
        let log = Arc::new(Log {
            path: path.into(),
            file: File::open(&file).map_err(io_at("open", &file))?,
            failed: AtomicBool::new(false),
            one: Mutex::default(),
            #[cfg(test)]
            fsynced: Default::default(),
            #[cfg(test)]
            is_late: Default::default(),
        });
        let synced_path = path.join("SYNCED");
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let synced = options.open(&synced_path).map_err(io_at("open", &synced_path))?;
        let witnessed = read_witness(&synced).map_err(io_at("read", &synced_path))?;
        // sled makes files and renames them when it opens, and at no other time.
        sync_tree(path).map_err(io_at("sync", path))?;
        let (fsync, wanted) = sync_channel::<()>(0);
        let synced_log = log.clone();
        let syncs_beside = move || wanted.iter().for_each(|()| _ = synced_log.fsync());
        Builder::new().name("fsync".into()).spawn(syncs_beside).map_err(io_at("start a thread for", path))?;
        Ok(Sled {
            path: path.into(),
            db,
            syncs,
            log,
            fsync,
            synced,
            count: Mutex::new(count.max(witnessed)),
            segment_bytes,
            unsynced: AtomicUsize::new(0),
            lost_syncs: witnessed.saturating_sub(count),
        })
    }

    /// Returns whether the next start would find the file that this store writes to.
    fn is_in_place(&self) -> bool {
        let file = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let named = fs::metadata(self.path.join("sled/db")).map(file);
        named.is_ok_and(|named| self.log.file.metadata().map(file).is_ok_and(|open| open == named))
    }

    fn wrote(&self, bytes: usize) -> Result<(), Error> {
        if self.unsynced.fetch_add(bytes, Ordering::Relaxed) + bytes < self.segment_bytes / 8 {
            return Ok(());
        }
        self.unsynced.store(0, Ordering::Relaxed);
        #[cfg(test)]
        if self.log.fsynced.get().is_some() {
            // In the worst case, the fsync takes until the next eighth has been put.
            let is_late = self.log.is_late.fetch_xor(true, Ordering::Relaxed);
            return if is_late { self.log.fsync() } else { Ok(()) };
        }
        self.log.check()?;
        self.fsync.send(()).expect("its thread ends when this is dropped");
        Ok(())
    }
}

impl Blocks for Sled {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.db.get(key).map_err(sled_at("read", &self.path))?.map(|value| value.to_vec()))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        assert!(value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", value.len());
        self.db.insert(key, value).map_err(sled_at("write to", &self.path))?;
        self.wrote(value.len())
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.db.remove(key).map_err(sled_at("write to", &self.path))?;
        // sled rewrites a page after some removals from it. That costs at most half of the largest value per removal.
        self.wrote(self.segment_bytes / 256)
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let first = self.db.range(key..).keys().next().transpose();
        Ok(first.map_err(sled_at("read", &self.path))?.map(|key| key.to_vec()))
    }

    fn sync(&self) -> Result<(), Error> {
        let mut count = hold(&self.count);
        self.log.check()?;
        let next = *count + 1;
        let flushed = self.syncs.insert(SYNCS_KEY, &next.to_le_bytes()).and_then(|_| self.db.flush());
        self.log.failed.fetch_or(flushed.is_err(), Ordering::Relaxed);
        flushed.map_err(sled_at("sync", &self.path))?;
        self.log.fsync()?;
        if !self.is_in_place() {
            return Err(Error::Gone(self.path.clone()));
        }
        *count = next;
        // Written after the fsync, so that it never claims more than is on the disk. It need not be durable itself, because it
        // detects damage, not power failures.
        let witness = self.synced.write_all_at(&witness(next), 0);
        witness.map_err(io_at("write to", &self.path.join("SYNCED")))
    }

    fn bytes_on_disk(&self) -> u64 {
        tree_bytes(&self.path)
    }

    fn lost_syncs(&self) -> u64 {
        self.lost_syncs
    }
}

/// A [`Sled`] that is reopened after a disk failure, by the first call that can do so. It recovers by itself once there is room.
pub struct Reopening {
    path: PathBuf,
    /// `None` after a failure. Write-locked during the reopening, when no thread may have a handle.
    sled: RwLock<Option<Sled>>,
    reopened: AtomicU64,
}

impl Reopening {
    /// Opens the store like [`Reopening::open`], but reads from the disk itself: a previous process may have ended because a sync
    /// failed.
    pub fn open_from_disk(path: &Path) -> Result<Reopening, Error> {
        if path.join("sled/db").exists() {
            drop_page_cache(path).map_err(io_at("read", path))?;
        }
        Reopening::open(path)
    }

    /// Opens the store like [`Sled::open`].
    pub fn open(path: &Path) -> Result<Reopening, Error> {
        let sled = RwLock::new(Some(Sled::open(path)?));
        Ok(Reopening { path: path.into(), sled, reopened: AtomicU64::new(0) })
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
        // After a failed write, sled refuses everything, even if the disk has recovered.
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
        if opened.lost_syncs > 0 {
            return Err(damaged(&self.path, format!("{} syncs are lost", opened.lost_syncs)));
        }
        // Counted before any thread can write to it.
        self.reopened.fetch_add(1, Ordering::SeqCst);
        *sled = Some(opened);
        Ok(())
    }
}

impl Blocks for Reopening {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.with(|sled| sled.get(key))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.with(|sled| sled.put(key, value))
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.with(|sled| sled.remove(key))
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.with(|sled| sled.first_from(key))
    }

    fn sync(&self) -> Result<(), Error> {
        self.with(Sled::sync)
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
}

/// Waits until no handle has the store open, then makes the next reads of its files come from the disk.
fn drop_page_cache(path: &Path) -> io::Result<()> {
    let log = File::open(path.join("sled/db"))?;
    wait_until_closed(&log);
    for entry in fs::read_dir(path.join("sled"))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let file = File::open(entry.path())?;
            // Only clean pages are dropped. It does not matter whether this sync succeeds: the next read returns what is on the
            // disk.
            let _ = file.sync_data();
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

fn witness(count: u64) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&count.to_le_bytes());
    bytes[8..].copy_from_slice(&crc32fast::hash(&count.to_le_bytes()).to_le_bytes());
    bytes
}

/// Returns the number in the file, or 0 if it is missing or damaged.
fn read_witness(file: &File) -> io::Result<u64> {
    let mut bytes = [0; 12];
    match file.read_exact_at(&mut bytes, 0) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
        Err(error) => return Err(error),
    }
    let count = u64::from_le_bytes(*bytes.first_chunk().expect("twelve bytes have eight"));
    Ok(if witness(count) == bytes { count } else { 0 })
}

/// Fsyncs everything in the folder, the folder itself, and its parent.
fn sync_tree(path: &Path) -> io::Result<()> {
    fn sync(path: &Path) -> io::Result<()> {
        for entry in fs::read_dir(path)? {
            let path = entry?.path();
            if path.is_dir() { sync(&path)? } else { File::open(&path)?.sync_all()? }
        }
        File::open(path)?.sync_all()
    }
    sync(path)?;
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn tree_bytes(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let within = if metadata.is_dir() { fs::read_dir(path).ok() } else { None };
    let within: u64 = within.into_iter().flatten().flatten().map(|entry| tree_bytes(&entry.path())).sum();
    within + metadata.blocks() * 512
}

fn damaged(path: &Path, what: String) -> Error {
    Error::Damaged { path: path.into(), what }
}

fn sled_at(doing: &'static str, path: &Path) -> impl FnOnce(sled::Error) -> Error {
    let path = path.to_path_buf();
    move |error| match error {
        sled::Error::Io(source) => io_at(doing, &path)(source),
        sled::Error::Corruption { .. } => damaged(&path, "sled found a checksum that is wrong".into()),
        other => damaged(&path, other.to_string()),
    }
}

fn io_at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_path_buf();
    move |source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::DiskFull(path),
        _ => match Shortage::of(&source) {
            Some(what) => Error::Shortage { doing, path, what },
            None => Error::Io { doing, path, source },
        },
    }
}

/// Locks a mutex and ignores poisoning: a panic elsewhere leaves the data as it was before or after a whole step.
pub(crate) fn hold<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The store in memory, for nodes without a data folder. It can lose unsynced writes, so tests and simulation use it too.
#[derive(Debug, Default)]
pub struct InMemory(Mutex<Memory>);

#[derive(Debug, Default)]
struct Memory {
    synced: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The writes to each key since the last sync, oldest first. `None` is a removal.
    unsynced: BTreeMap<Vec<u8>, Vec<Option<Vec<u8>>>>,
}

impl InMemory {
    /// Simulates a power failure: each key keeps its synced value or any one of the later writes. `pick` chooses, by returning a
    /// number below its argument.
    pub fn crash(&self, mut pick: impl FnMut(usize) -> usize) {
        let mut memory = hold(&self.0);
        for (key, mut writes) in std::mem::take(&mut memory.unsynced) {
            match pick(writes.len() + 1) {
                0 => {}
                kept => memory.settle(key, writes.swap_remove(kept - 1)),
            }
        }
    }
}

impl Memory {
    fn settle(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.synced.insert(key, value),
            None => self.synced.remove(&key),
        };
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.unsynced.entry(key.to_vec()).or_default().push(value.map(<[u8]>::to_vec));
    }

    fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        match self.unsynced.get(key).and_then(|writes| writes.last()) {
            Some(written) => written.as_ref(),
            None => self.synced.get(key),
        }
    }
}

impl Blocks for InMemory {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(hold(&self.0).get(key).cloned())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        assert!(value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", value.len());
        hold(&self.0).write(key, Some(value));
        Ok(())
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        hold(&self.0).write(key, None);
        Ok(())
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let memory = hold(&self.0);
        let synced = memory.synced.range(key.to_vec()..).map(|(key, _)| key).find(|key| memory.get(key).is_some());
        let unsynced = memory.unsynced.range(key.to_vec()..).map(|(key, _)| key).find(|key| memory.get(key).is_some());
        Ok(synced.into_iter().chain(unsynced).min().cloned())
    }

    fn sync(&self) -> Result<(), Error> {
        let mut memory = hold(&self.0);
        for (key, mut writes) in std::mem::take(&mut memory.unsynced) {
            let last = writes.pop().expect("a key is there for a write");
            memory.settle(key, last);
        }
        Ok(())
    }

    fn bytes_on_disk(&self) -> u64 {
        let memory = hold(&self.0);
        let synced = memory.synced.iter().map(|(key, value)| key.len() + value.len());
        let unsynced = memory
            .unsynced
            .iter()
            .flat_map(|(key, writes)| writes.iter().map(|value| key.len() + value.as_ref().map_or(0, Vec::len)));
        synced.chain(unsynced).sum::<usize>() as u64
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{RngCore, SeedableRng};

    use super::*;

    fn keys(blocks: &dyn Blocks) -> Vec<Vec<u8>> {
        let (mut keys, mut from) = (Vec::new(), Vec::new());
        while let Some(key) = blocks.first_from(&from).unwrap() {
            from = [key.as_slice(), &[0]].concat();
            keys.push(key);
        }
        keys
    }

    /// Compares the store with a map, using random keys that are often neighbours.
    fn is_a_map(blocks: &dyn Blocks) {
        let random = &mut ChaCha8Rng::seed_from_u64(1);
        let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for _ in 0..3_000 {
            let key = vec![(random.next_u32() % 3) as u8; (random.next_u32() % 4) as usize];
            match random.next_u32() % 4 {
                0 => {
                    blocks.remove(&key).unwrap();
                    model.remove(&key);
                }
                1 => blocks.sync().unwrap(),
                _ => {
                    let value = vec![random.next_u32() as u8; random.next_u32() as usize % 100];
                    blocks.put(&key, &value).unwrap();
                    model.insert(key.clone(), value);
                }
            }
            assert_eq!(blocks.get(&key).unwrap(), model.get(&key).cloned());
            assert_eq!(blocks.first_from(&key).unwrap().as_ref(), model.range(key..).next().map(|(key, _)| key));
        }
        assert_eq!(keys(blocks), model.into_keys().collect::<Vec<_>>());
        assert!(blocks.bytes_on_disk() > 0);
    }

    #[test]
    fn both_stores_are_maps() {
        is_a_map(&InMemory::default());
        let scratch = tempfile::tempdir().unwrap();
        is_a_map(&Sled::open(scratch.path()).unwrap());
    }

    #[test]
    fn memory_loses_unsynced_writes_one_by_one_and_no_others() {
        let disk = InMemory::default();
        disk.put(b"a", b"synced").unwrap();
        disk.put(b"b", b"synced").unwrap();
        disk.sync().unwrap();
        disk.put(b"a", b"1").unwrap();
        disk.put(b"a", b"2").unwrap();
        disk.remove(b"b").unwrap();
        disk.put(b"c", b"new").unwrap();
        assert_eq!(keys(&disk), [b"a", b"c"]);
        // Keeps the first write to a, no write to b, and the only write to c.
        let mut kept = [1, 0, 1].into_iter();
        disk.crash(|bound| kept.next().filter(|kept| *kept < bound).unwrap());
        let values = [&b"a"[..], b"b", b"c"].map(|key| disk.get(key).unwrap().unwrap());
        assert_eq!(values, [&b"1"[..], b"synced", b"new"]);
    }

    #[test]
    fn values_survive_a_reopening_and_the_folder_is_private() {
        use std::os::unix::fs::PermissionsExt;
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("checkpoints");
        for n in 0..3u8 {
            let store = Sled::open(&path).unwrap();
            assert_eq!((keys(&store).len(), store.lost_syncs()), (n as usize, 0));
            store.put(&[n], &vec![n; VALUE_BYTES_MAX]).unwrap();
            store.sync().unwrap();
            assert_eq!(store.get(&[n]).unwrap(), Some(vec![n; VALUE_BYTES_MAX]));
        }
        assert_eq!(fs::metadata(path.join("sled")).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn nothing_is_committed_in_a_folder_that_was_deleted_or_moved_away() {
        let scratch = tempfile::tempdir().unwrap();
        let [path, moved] = ["store", "moved"].map(|name| scratch.path().join(name));
        let store = Reopening::open(&path).unwrap();
        let commit = || store.put(b"a", b"1").and_then(|()| store.sync());
        commit().unwrap();
        fs::rename(&path, &moved).unwrap();
        assert!(matches!(commit(), Err(Error::Gone(_))));
        fs::rename(&moved, &path).unwrap();
        commit().unwrap();
        fs::remove_dir_all(&path).unwrap();
        assert!(matches!(commit(), Err(Error::Gone(_))));
        assert!(!path.exists(), "a new store in its place would hide the loss");
    }

    /// Returns whether the first page of a file is in the page cache, or `None` if the file system cannot tell.
    fn is_cached(path: &Path) -> Option<bool> {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        let (file, mut page) = (File::open(path).unwrap(), [0; 4096]);
        match preadv2(&file, &mut [io::IoSliceMut::new(&mut page)], 0, ReadWriteFlags::NOWAIT) {
            Ok(_) => Some(true),
            Err(Errno::AGAIN) => Some(false),
            Err(_) => None,
        }
    }

    #[test]
    fn a_store_whose_disk_has_failed_is_read_from_the_disk_again() {
        let scratch = tempfile::tempdir().unwrap();
        let store = Sled::open(scratch.path()).unwrap();
        store.put(b"a", b"1").unwrap();
        store.sync().unwrap();
        drop(store);
        let log = scratch.path().join("sled/db");
        fs::read(&log).unwrap();
        if is_cached(&log) != Some(true) {
            println!("skipped: the file system of {} does not tell what is cached", scratch.path().display());
            return;
        }
        // The query makes the kernel start to read the page. On a busy machine, the page can arrive before the answer.
        let dropped = (0..100).any(|_| {
            drop_page_cache(scratch.path()).unwrap();
            is_cached(&log) == Some(false)
        });
        assert!(dropped);
        assert_eq!(Sled::open(scratch.path()).unwrap().get(b"a").unwrap().as_deref(), Some(&b"1"[..]));
    }

    #[test]
    fn what_an_error_means_is_told_apart() {
        let path = Path::new("/x");
        let full = |code| sled_at("write to", path)(sled::Error::Io(io::Error::from_raw_os_error(code)));
        assert!(matches!(full(28), Error::DiskFull(_)) && matches!(full(122), Error::DiskFull(_)));
        assert!(full(28).to_string().contains("no space is left on the disk of /x"));
        assert!(full(5).to_string().contains("could not write to /x"), "{}", full(5));
        let damaged = sled_at("read", path)(sled::Error::Corruption { at: None, bt: () });
        assert!(damaged.to_string().contains("/x is damaged") && damaged.to_string().contains("storage verify"));
    }

    /// As in a power failure, each page that sled wrote after the last fsync may or may not reach the disk. The file has either
    /// its old length or its new one.
    ///
    /// The segments are small, so that many are reused between two syncs.
    #[test]
    fn a_power_failure_costs_nothing_that_was_synced() {
        const SEGMENT: usize = 512 << 10;
        const PAGE: usize = 4096;
        let mut overwritten = 0;
        for seed in 0..40 {
            let random = &mut ChaCha8Rng::seed_from_u64(seed);
            let mut below = |bound: u64| random.next_u64() % bound;
            let scratch = tempfile::tempdir().unwrap();
            let path = scratch.path().join("store");
            let store = Sled::open_sized(&path, SEGMENT).unwrap();
            store.log.fsynced.get_or_init(Mutex::default);
            let value = |key: u64| {
                let mut value = vec![key as u8; 1_000 + (key.wrapping_mul(0x9e37_79b9) % 3_000) as usize];
                value[..8].copy_from_slice(&key.to_le_bytes());
                value
            };
            let mut synced: Vec<u64> = Vec::new();
            let mut next = 0;
            for _ in 0..20 + below(40) {
                for _ in 0..1 + below(40) {
                    store.put(&u64::to_be_bytes(next), &value(next)).unwrap();
                    synced.push(next);
                    next += 1;
                }
                while synced.len() > 60 {
                    store.remove(&synced.remove(below(30) as usize).to_be_bytes()).unwrap();
                }
                store.sync().unwrap();
            }
            let at_sync = hold(store.log.fsynced.get().unwrap()).clone();
            // None of this is synced. Removed keys are not checked below.
            for _ in 0..below(2_000) {
                store.put(&u64::to_be_bytes(next), &value(next)).unwrap();
                next += 1;
                if !synced.is_empty() && below(40) == 0 {
                    store.remove(&synced.remove(below(synced.len() as u64) as usize).to_be_bytes()).unwrap();
                }
            }
            store.db.flush().unwrap();
            let before = hold(store.log.fsynced.get().unwrap()).clone();
            let after = fs::read(path.join("sled/db")).unwrap();
            overwritten += (at_sync != after[..at_sync.len().min(after.len())]) as u32;
            let mut left = before.clone();
            left.resize(if below(2) == 0 { before.len() } else { after.len() }, 0);
            for (n, page) in left.chunks_mut(PAGE).enumerate() {
                let written = after.get(n * PAGE..n * PAGE + page.len());
                if let Some(written) = written.filter(|_| below(3) == 0) {
                    page.copy_from_slice(written);
                }
            }
            let torn = scratch.path().join("torn");
            fs::create_dir_all(torn.join("sled/blobs")).unwrap();
            fs::copy(path.join("sled/conf"), torn.join("sled/conf")).unwrap();
            fs::copy(path.join("SYNCED"), torn.join("SYNCED")).unwrap();
            fs::write(torn.join("sled/db"), left).unwrap();
            let torn = Sled::open_sized(&torn, SEGMENT).unwrap();
            assert_eq!(torn.lost_syncs(), 0);
            for key in synced {
                assert_eq!(torn.get(&key.to_be_bytes()).unwrap(), Some(value(key)), "seed {seed}");
            }
        }
        assert!(overwritten > 10, "{overwritten}");
    }
}
