//! Log files on a real disk.
//!
//! | name in the store's directory | content |
//! |---|---|
//! | `log/ID.NUMBER` | records |
//! | `log/ID.NUMBER.retired` | records that only readers need. A start removes the file |
//! | `ID.committed` | the witness. It is outside `log/`, so that the loss of that whole directory is noticed |

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use rustix::fs::{Advice, AtFlags, CWD, StatxFlags, makedev, statx};

use super::record::FILE_NUMBER_MAX;
use super::{FileId, LogFiles};
use crate::blocks::{Error, damaged, hold, io_at, read_uncached, unreadable};
use crate::deferred_sync::DeferredSync;

const LOG_DIRECTORY: &str = "log";
const WITNESS_EXTENSION: &str = "committed";
const RETIRED_EXTENSION: &str = "retired";
const FILE_BYTES_MAX: u64 = 4 << 20;
/// A file is filled with zeros ahead of its records, in steps of this size. A sync then has to write neither the file's length nor
/// its block map. `fallocate` would not achieve that, because the first write to each block changes the map.
const PREALLOCATION_BYTES: u64 = 256 << 10;
const OPEN_FILES_MAX: usize = 64;

/// The log files beside a store's sled files.
pub(crate) struct Directory {
    path: PathBuf,
    snapshots: PathBuf,
    is_writable: bool,
    open: Mutex<HashMap<FileId, Arc<OpenFile>>>,
}

struct OpenFile {
    path: PathBuf,
    file: File,
    /// The numbers of the device and the inode.
    identity: (u64, u64),
    length: AtomicU64,
    deferred: Arc<DeferredSync>,
}

impl Directory {
    pub fn new(store: &Path) -> Directory {
        Directory { path: store.into(), snapshots: store.join("sled/db"), is_writable: true, open: Mutex::default() }
    }

    /// Returns a view in which appends fail, and removals do nothing.
    pub fn read_only(store: &Path) -> Directory {
        Directory { is_writable: false, ..Directory::new(store) }
    }

    fn retired_path_of(&self, file: FileId) -> PathBuf {
        self.path_of(file).with_added_extension(RETIRED_EXTENSION)
    }

    fn path_of(&self, FileId { log, number }: FileId) -> PathBuf {
        match number {
            0 => self.path.join(format!("{log:016x}.{WITNESS_EXTENSION}")),
            number => self.path.join(LOG_DIRECTORY).join(format!("{log:016x}.{number:010}")),
        }
    }

    fn open(&self, id: FileId, creates: bool) -> Result<Arc<OpenFile>, Error> {
        if let Some(open) = hold(&self.open).get(&id) {
            return Ok(open.clone());
        }
        let path = self.path_of(id);
        let mut options = OpenOptions::new();
        let file =
            match options.read(true).write(self.is_writable).create(creates).truncate(false).mode(0o600).open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => File::open(self.retired_path_of(id)),
                file => file,
            };
        let file = file.map_err(io_at("open", &path))?;
        let metadata = file.metadata().map_err(io_at("open", &path))?;
        let (identity, length) = ((metadata.dev(), metadata.ino()), AtomicU64::new(metadata.len()));
        let mut open = hold(&self.open);
        if open.len() >= OPEN_FILES_MAX {
            open.clear();
        }
        let deferred = DeferredSync::new(path.clone());
        // Another thread may have opened the file and extended it meanwhile.
        Ok(open.entry(id).or_insert_with(|| Arc::new(OpenFile { path, file, identity, length, deferred })).clone())
    }

    fn create_log_directory(&self) -> Result<(), Error> {
        let path = self.path.join(LOG_DIRECTORY);
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io_at("create", &path)(error)),
            _ => sync_directory(&self.path),
        }
    }

    /// Checks that the next start would find this file, and the snapshots on which its records build.
    fn check_in_place(&self, open: &OpenFile) -> Result<(), Error> {
        // A query of the file's times would make Linux update them at the next write, and the sync would then write the inode too.
        let is_named = match statx(CWD, &open.path, AtFlags::empty(), StatxFlags::INO) {
            Ok(named) => (makedev(named.stx_dev_major, named.stx_dev_minor), named.stx_ino) == open.identity,
            Err(_) => fs::metadata(&open.path).is_ok_and(|named| (named.dev(), named.ino()) == open.identity),
        };
        if is_named && self.snapshots.exists() { Ok(()) } else { Err(Error::Gone(self.path.clone())) }
    }
}

impl LogFiles for Directory {
    fn list(&self) -> Result<Vec<FileId>, Error> {
        let mut files = Vec::new();
        for directory in [self.path.clone(), self.path.join(LOG_DIRECTORY)] {
            let entries = match fs::read_dir(&directory) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries.map_err(io_at("read", &directory))?,
            };
            for entry in entries {
                let path = entry.map_err(io_at("read", &directory))?.path();
                files.extend(parse_name(&path).filter(|file| self.path_of(*file) == path));
                if self.is_writable && path.extension().is_some_and(|extension| extension == RETIRED_EXTENSION) {
                    fs::remove_file(&path).map_err(io_at("remove", &path))?;
                }
            }
            if self.is_writable {
                sync_directory(&directory)?;
            }
        }
        Ok(files)
    }

    fn recover(&self, file: FileId) -> Result<Vec<u8>, Error> {
        let path = self.path_of(file);
        let read = || -> io::Result<Vec<u8>> {
            let (mut file, mut bytes) = (File::open(&path)?, Vec::new());
            // After a failed sync, the page cache has data that the disk lacks. So the result of this sync does not matter: the
            // read returns what is on the disk.
            let _ = file.sync_data();
            rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
            file.read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        read().or_else(|error| Err(damaged(&self.path, unreadable(&path, error)?)))
    }

    fn read(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let open = self.open(file, false)?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let mut done = 0;
        while done < bytes.len() {
            match open.file.read_at(&mut bytes[done..], range.start + done as u64) {
                Ok(0) => bytes.truncate(done),
                Ok(read) => done += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(io_at("read", &open.path)(error)),
            }
        }
        Ok(bytes)
    }

    fn read_uncached(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let path = self.path_of(file);
        let read = read_uncached(&path, range.start, (range.end - range.start) as usize);
        read.or_else(|error| unreadable(&path, error).map(|_| Vec::new()))
    }

    fn append(&self, file: FileId, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        if offset == 0 && self.is_writable {
            self.create_log_directory()?;
        }
        let open = self.open(file, offset == 0)?;
        let write = |bytes, at| open.file.write_all_at(bytes, at).map_err(io_at("write to", &open.path));
        write(bytes, offset)?;
        let end = offset + bytes.len() as u64;
        // Large records would write every byte twice, to save a small part of their time.
        if end > open.length.load(Relaxed) && bytes.len() as u64 <= PREALLOCATION_BYTES / 8 {
            static ZEROS: [u8; PREALLOCATION_BYTES as usize] = [0; PREALLOCATION_BYTES as usize];
            let length = end.next_multiple_of(PREALLOCATION_BYTES);
            write(&ZEROS[..(length - end) as usize], end)?;
            open.length.store(length, Relaxed);
        }
        open.file.sync_data().map_err(|source| Error::NotSynced { path: open.path.clone(), source })?;
        if offset == 0 {
            sync_directory(&self.path.join(LOG_DIRECTORY))?;
        }
        self.check_in_place(&open)
    }

    fn witness(&self, file: FileId, bytes: &[u8]) -> Result<(), Error> {
        let open = self.open(file, true)?;
        // Damage may have made the file longer.
        if open.length.swap(0, Relaxed) > bytes.len() as u64 {
            open.file.set_len(bytes.len() as u64).map_err(io_at("write to", &open.path))?;
        }
        open.file.write_all_at(bytes, 0).map_err(io_at("write to", &open.path))?;
        open.deferred.request();
        Ok(())
    }

    fn retire(&self, file: FileId) -> Result<(), Error> {
        if !self.is_writable {
            return Ok(());
        }
        let path = self.path_of(file);
        match fs::rename(&path, self.retired_path_of(file)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(io_at("rename", &path)(error)),
            _ => sync_directory(&self.path.join(LOG_DIRECTORY)),
        }
    }

    fn remove(&self, file: FileId) -> Result<(), Error> {
        if !self.is_writable {
            return Ok(());
        }
        // Closing a file frees its blocks, so that happens outside the lock.
        let _closed = hold(&self.open).remove(&file);
        let retired = self.retired_path_of(file);
        let path = if retired.exists() { retired } else { self.path_of(file) };
        match fs::remove_file(&path) {
            Ok(()) => sync_directory(path.parent().expect("a log file is in a directory")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_at("remove", &path)(error)),
        }
    }

    fn file_bytes_max(&self) -> u64 {
        FILE_BYTES_MAX
    }
}

fn parse_name(path: &Path) -> Option<FileId> {
    let (log, number) = path.file_name()?.to_str()?.split_once('.')?;
    let number = if number == WITNESS_EXTENSION { 0 } else { number.parse().ok()? };
    (number <= FILE_NUMBER_MAX).then_some(FileId { log: u64::from_str_radix(log, 16).ok()?, number })
}

fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(io_at("sync", path))
}
