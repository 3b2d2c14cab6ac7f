//! A block store on sled 0.34. This module works around the following quirks of sled:
//!
//! - `flush` is not an fsync on Linux. It hands data to the disk, but flushes neither the file's length nor the disk's
//!   own cache. So the file is fsynced as well.
//! - sled reuses parts of its file (*segments*) once their contents are written elsewhere, and assumes that the new
//!   copy is durable after `flush`. A power failure could then lose data that was synced long ago. So the file is also
//!   fsynced each time an eighth of a segment has been put, concurrently with the next eighth. This is sufficient
//!   because sled writes a reused segment once it is full, and writes up to three bytes for each byte that is put. A
//!   flush writes the segment earlier, so after many puts the file is fsynced before a flush too.
//! - Pages larger than a quarter of a segment go to separate files, which are not fsynced and leak. A page contains at
//!   most about twenty values, so 4 MiB segments and values of at most 32 KiB produce no such files. Larger segments
//!   would work too, but a commit waits for the segment that is being written.
//! - sled truncates a damaged log at the damage, and silently drops the rest. [`Blocks::lost_syncs`] detects this: the
//!   number of the last sync is stored both in sled and in a separate file.
//! - After a failed fsync, Linux marks the pages as clean, and reads return data that is not on the disk. So a store is
//!   reopened only after its files are dropped from the page cache.
//! - Opening fails while an earlier handle is still closing, so it is retried. sled panics when it opens a damaged
//!   file, and when an fsync fails as it closes. [`Database`] contains those panics.

mod check;
mod segment;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread::Builder;

use super::{Blocks, Error, VALUE_BYTES_MAX, hold};
use crate::commit_log::{Directory, LogFiles};
use crate::deferred_sync::DeferredSync;
use crate::opening::{Database, contain_panic, damaged_derived_files, has_data, is_locked};
use crate::shortage::Shortage;
use check::Baseline;
pub(crate) use check::{find_gap, read_uncached, unreadable};

/// A block store in a directory.
///
/// | name | content |
/// |---|---|
/// | `sled/` | sled's files |
/// | `SYNCED` | the number of the last sync, u64, and the crc32 of these eight bytes, u32; little-endian |
pub struct Sled {
    path: PathBuf,
    /// Holds the number of the last sync.
    syncs: sled::Tree,
    db: Database,
    log: Arc<Log>,
    /// Requests a background fsync of the log while the next values are written. Sending blocks until the previous
    /// fsync is done.
    fsync: SyncSender<()>,
    synced: File,
    synced_later: Arc<DeferredSync>,
    /// The number of the last sync. Locked during a sync, so that the numbers are written in order.
    count: Mutex<u64>,
    segment_bytes: usize,
    /// The approximate number of bytes written since the log was last fsynced.
    unsynced: AtomicUsize,
    /// Whether enough was put since the last flush for sled to have freed a segment and begun to reuse it.
    may_have_reused: AtomicBool,
    /// Shared by puts and removals, and held exclusively during a flush.
    writing: RwLock<()>,
    lost_syncs: u64,
    baseline: Baseline,
}

/// A handle to sled's file, used for fsync.
struct Log {
    path: PathBuf,
    file: File,
    /// Set once an fsync has failed. The cached data may never reach the disk, and no later fsync would report that.
    failed: AtomicBool,
    /// Held during an fsync, because the system reports a failure to only one of several concurrent fsyncs.
    one: Mutex<()>,
    /// The file's content at the last fsync. Recorded only if a test enables it.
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
        let directory = path.join("sled");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .map_err(io_at("make the directory", &directory))?;
        let (file, synced_path) = (directory.join("db"), path.join("SYNCED"));
        // Without the number of the last sync, only the file itself shows that sled is about to drop records.
        let drops_records = lacks_sync_count(path)
            && File::open(&file).and_then(|file| find_gap(&file, segment_bytes)).is_ok_and(|gap| gap.is_some());
        let config = sled::Config::new().segment_size(segment_bytes).cache_capacity(CACHE_BYTES);
        let db = match Database::open(&directory, config) {
            Err(error) if is_locked(&error) => return Err(Error::InUse(path.into())),
            db => db.map_err(sled_at("open", path))?,
        };
        let syncs = contain_panic(|| db.open_tree(SYNCS_KEY)).map_err(sled_at("open", path))?;
        let count = contain_panic(|| syncs.get(SYNCS_KEY)).map_err(sled_at("open", path))?;
        let count = match count {
            Some(bytes) => u64::from_le_bytes(
                bytes.as_ref().try_into().map_err(|_| damaged(path, "the number of its last sync".into()))?,
            ),
            None => 0,
        };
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
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let synced = options.open(&synced_path).map_err(io_at("open", &synced_path))?;
        let mut witnessed = read_sync_count(&synced).or_else(|error| unreadable(&synced_path, error).map(|_| 0))?;
        if witnessed == 0 && (count > 0 || drops_records) {
            witnessed = count + u64::from(drops_records);
            synced.write_all_at(&encode_sync_count(witnessed), 0).map_err(io_at("write to", &synced_path))?;
        }
        // sled creates and renames files only when it opens.
        sync_tree(path).map_err(io_at("sync", path))?;
        let baseline = Baseline::read(&directory, &log.file, segment_bytes).map_err(io_at("read", &directory))?;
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
            synced_later: DeferredSync::new(synced_path),
            count: Mutex::new(count.max(witnessed)),
            segment_bytes,
            unsynced: AtomicUsize::new(0),
            may_have_reused: AtomicBool::new(false),
            writing: RwLock::default(),
            lost_syncs: witnessed.saturating_sub(count),
            baseline,
        })
    }

    /// Continues the sync numbering of the store that this one replaces.
    pub(super) fn continue_count_of(&self, replaced: &Sled) {
        *hold(&self.count) = *hold(&replaced.count);
    }

    /// Returns whether the next start would find the file that this store writes to.
    fn is_in_place(&self) -> bool {
        let file = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let named = fs::metadata(self.path.join("sled/db")).map(file);
        named.is_ok_and(|named| self.log.file.metadata().map(file).is_ok_and(|open| open == named))
    }

    /// Hands all data to the disk, without overwriting a segment whose new copy is not yet durable.
    fn flush(&self) -> Result<(), Error> {
        let _exclusive = self.writing.write().unwrap_or_else(PoisonError::into_inner);
        if self.may_have_reused.swap(false, Ordering::Relaxed) {
            self.log.fsync()?;
        }
        self.db.flush().map(drop).map_err(sled_at("sync", &self.path))
    }

    /// Makes a change that writes about `bytes`.
    fn write<T>(&self, bytes: usize, change: impl FnOnce() -> sled::Result<T>) -> Result<(), Error> {
        let _shared = self.writing.read().unwrap_or_else(PoisonError::into_inner);
        change().map_err(sled_at("write to", &self.path))?;
        if self.unsynced.fetch_add(bytes, Ordering::Relaxed) + bytes < self.segment_bytes / 8 {
            return Ok(());
        }
        self.unsynced.store(0, Ordering::Relaxed);
        self.may_have_reused.store(true, Ordering::Relaxed);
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

impl Drop for Sled {
    fn drop(&mut self) {
        // sled flushes when it closes.
        if *self.may_have_reused.get_mut() {
            _ = self.log.fsync();
        }
    }
}

impl Blocks for Sled {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.db.get(key).map_err(sled_at("read", &self.path))?.map(|value| value.to_vec()))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        assert!(value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", value.len());
        self.write(value.len(), || self.db.insert(key, value))
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        // sled rewrites a page after some removals from it. That costs at most half of the largest value per removal.
        self.write(self.segment_bytes / 256, || self.db.remove(key))
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let first = self.db.range(key..).keys().next().transpose();
        Ok(first.map_err(sled_at("read", &self.path))?.map(|key| key.to_vec()))
    }

    fn sync(&self) -> Result<(), Error> {
        let mut count = hold(&self.count);
        self.log.check()?;
        let next = *count + 1;
        let numbered = self.syncs.insert(SYNCS_KEY, &next.to_le_bytes()).map_err(sled_at("sync", &self.path));
        let flushed = numbered.and_then(|_| self.flush());
        self.log.failed.fetch_or(flushed.is_err(), Ordering::Relaxed);
        flushed?;
        self.log.fsync()?;
        if !self.is_in_place() {
            return Err(Error::Gone(self.path.clone()));
        }
        *count = next;
        // Written after the fsync, so that it never claims more than is on the disk. It need not be durable yet,
        // because it detects damage, not power failures.
        let witness = self.synced.write_all_at(&encode_sync_count(next), 0);
        self.synced_later.request();
        witness.map_err(io_at("write to", &self.path.join("SYNCED")))
    }

    fn log_files(&self) -> Option<Arc<dyn LogFiles>> {
        Some(Arc::new(Directory::new(&self.path)))
    }

    fn bytes_on_disk(&self) -> u64 {
        tree_bytes(&self.path)
    }

    fn lost_syncs(&self) -> u64 {
        self.lost_syncs
    }
}

fn encode_sync_count(count: u64) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&count.to_le_bytes());
    bytes[8..].copy_from_slice(&crc32fast::hash(&count.to_le_bytes()).to_le_bytes());
    bytes
}

/// Returns the sync number stored in the file, or 0 if the number is missing or damaged.
fn read_sync_count(file: &File) -> io::Result<u64> {
    let mut bytes = [0; 12];
    match file.read_exact_at(&mut bytes, 0) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
        Err(error) => return Err(error),
    }
    let count = u64::from_le_bytes(*bytes.first_chunk().expect("twelve bytes have eight"));
    Ok(if encode_sync_count(count) == bytes { count } else { 0 })
}

/// Returns the damaged or missing files of a store that hold no data. They are rebuilt when the store is opened or written.
pub(crate) fn damaged_metadata(store: &Path) -> Vec<PathBuf> {
    let mut paths = damaged_derived_files(&store.join("sled"));
    paths.extend(lacks_sync_count(store).then(|| store.join("SYNCED")));
    paths
}

/// Returns whether a store has data, but no intact number of its last sync.
fn lacks_sync_count(store: &Path) -> bool {
    let path = store.join("SYNCED");
    let count = File::open(&path).and_then(|file| read_sync_count(&file));
    has_data(&store.join("sled")) && count.map_or_else(|error| unreadable(&path, error).is_ok(), |count| count == 0)
}

/// Fsyncs everything in the directory, the directory itself, and its parent.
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

pub(crate) fn tree_bytes(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let within = if metadata.is_dir() { fs::read_dir(path).ok() } else { None };
    let within: u64 = within.into_iter().flatten().flatten().map(|entry| tree_bytes(&entry.path())).sum();
    within + metadata.blocks() * 512
}

pub(crate) fn damaged(path: &Path, what: String) -> Error {
    Error::Damaged { path: path.into(), what }
}

fn sled_at(doing: &'static str, path: &Path) -> impl FnOnce(sled::Error) -> Error {
    let path = path.to_path_buf();
    move |error| match error {
        sled::Error::Io(source) => io_at(doing, &path)(source),
        sled::Error::Corruption { .. } => damaged(&path, "sled found a wrong checksum".into()),
        sled::Error::ReportableBug(what) => damaged(&path, what),
        other => damaged(&path, other.to_string()),
    }
}

pub(crate) fn io_at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_path_buf();
    move |source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::DiskFull(path),
        _ => match Shortage::of(&source) {
            Some(what) => Error::Shortage { doing, path, what },
            None => Error::Io { doing, path, source },
        },
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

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

    #[test]
    fn a_flush_begins_with_an_fsync_only_after_many_puts() {
        let scratch = tempfile::tempdir().unwrap();
        let store = Sled::open_sized(&scratch.path().join("store"), 512 << 10).unwrap();
        let fsynced = store.log.fsynced.get_or_init(Mutex::default);
        for (puts, expected) in [(1, false), (100, true), (1, false)] {
            (0..puts).for_each(|key: u8| store.put(&[key], &[key; 1_000]).unwrap());
            hold(fsynced).clear();
            store.flush().unwrap();
            assert_eq!(!hold(fsynced).is_empty(), expected, "after {puts} puts");
        }
    }

    #[test]
    fn a_store_whose_segments_were_reused_loses_nothing_with_its_derived_files() {
        const SEGMENT: usize = 64 << 10;
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("store");
        let value = |key: u8, round: u8| vec![key ^ round; 500];
        for round in 0..6u8 {
            let store = Sled::open_sized(&path, SEGMENT).unwrap();
            assert_eq!(store.lost_syncs(), 0);
            for key in 0..=u8::MAX {
                let expected =
                    round.checked_sub(1).filter(|before| key % 6 != *before).map(|before| value(key, before));
                assert_eq!(store.get(&[key]).unwrap(), expected, "round {round}");
                store.put(&[key], &value(key, round)).unwrap();
            }
            (0..=u8::MAX).filter(|key| key % 6 == round).for_each(|key| store.remove(&[key]).unwrap());
            store.sync().unwrap();
            drop(store);
            assert_eq!(damaged_metadata(&path), Vec::<PathBuf>::new());
            if round >= 3 {
                let files = fs::read_dir(path.join("sled")).unwrap().map(|entry| entry.unwrap().path());
                let derived = files.filter(|file| file.is_file() && !file.ends_with("db"));
                derived.chain([path.join("SYNCED")]).for_each(|file| fs::write(file, [7; 40]).unwrap());
                assert_eq!(damaged_metadata(&path).len(), 3);
            }
        }
    }

    /// As in a power failure, each page that sled wrote after the last fsync may or may not reach the disk. The file
    /// has either its old length or its new one.
    ///
    /// The segments are small, so that many are reused between two syncs.
    #[test]
    #[ignore = "slow"]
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
            // The power fails among the puts, or between the flush and the fsync of the next sync.
            for is_flushed in [false, true] {
                if is_flushed {
                    store.flush().unwrap();
                }
                let before = hold(store.log.fsynced.get().unwrap()).clone();
                let after = fs::read(path.join("sled/db")).unwrap();
                overwritten += (is_flushed && at_sync != after[..at_sync.len().min(after.len())]) as u32;
                let mut left = before.clone();
                left.resize(if below(2) == 0 { before.len() } else { after.len() }, 0);
                for (n, page) in left.chunks_mut(PAGE).enumerate() {
                    let written = after.get(n * PAGE..n * PAGE + page.len());
                    if let Some(written) = written.filter(|_| below(3) == 0) {
                        page.copy_from_slice(written);
                    }
                }
                let torn = scratch.path().join(format!("torn-{is_flushed}"));
                fs::create_dir_all(torn.join("sled/blobs")).unwrap();
                fs::copy(path.join("sled/conf"), torn.join("sled/conf")).unwrap();
                fs::copy(path.join("SYNCED"), torn.join("SYNCED")).unwrap();
                fs::write(torn.join("sled/db"), left).unwrap();
                let torn = Sled::open_sized(&torn, SEGMENT).unwrap();
                assert_eq!(torn.lost_syncs(), 0, "seed {seed}, flushed: {is_flushed}");
                for &key in &synced {
                    assert_eq!(torn.get(&key.to_be_bytes()).unwrap(), Some(value(key)), "seed {seed}");
                }
            }
        }
        assert!(overwritten > 10, "{overwritten}");
    }
}
