//! Reads a closed store without changing a byte of it.
//!
//! sled has no read-only mode. It writes whenever it opens, and erases the records that follow damage. So it gets a temporary
//! copy of its files. The commit logs are read in place.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::on_sled::tree_bytes;
use super::{Blocks, Error, Sled, io_at, unreadable};
use crate::commit_log::{Directory, LogFiles};
use crate::scratch::Scratch;

/// The unit in which a file with unreadable parts is copied.
const SECTOR_BYTES: u64 = 4_096;

/// A view of a store. Writes reach only the temporary copy.
pub struct ReadOnly {
    path: PathBuf,
    /// Declared before its directory, so that it is closed first.
    copy: Sled,
    scratch: Scratch,
}

impl ReadOnly {
    /// Opens the store. A store that does not exist is empty.
    pub fn open(path: &Path) -> Result<ReadOnly, Error> {
        ReadOnly::open_with_fallback(path, path.parent())
    }

    /// Like [`ReadOnly::open`]. The copy goes below `fallback` if the directories for temporary files have no room.
    pub(super) fn open_with_fallback(path: &Path, fallback: Option<&Path>) -> Result<ReadOnly, Error> {
        let scratch = Scratch::new(tree_bytes(&path.join("sled")), fallback);
        let scratch = scratch.map_err(io_at("make a temporary copy of", path))?;
        for name in ["sled", "SYNCED"] {
            copy_tree(&path.join(name), &scratch.path().join(name))?;
        }
        let copy = Sled::open(scratch.path()).map_err(|error| about(path, error))?;
        Ok(ReadOnly { path: path.into(), copy, scratch })
    }

    /// Checks every record of sled's file, including the obsolete ones, and describes the first damage.
    pub fn check(&self) -> Result<Option<String>, Error> {
        let mut part = 0;
        while let Some(checked) = self.copy.check(part).map_err(|error| about(&self.path, error))? {
            if let Some(damage) = checked.damage {
                return Ok(Some(damage.replace(&*self.scratch.path().to_string_lossy(), &self.path.to_string_lossy())));
            }
            part += 1;
        }
        Ok(None)
    }
}

impl Blocks for ReadOnly {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.copy.get(key).map_err(|error| about(&self.path, error))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.copy.put(key, value)
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.copy.remove(key)
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.copy.first_from(key).map_err(|error| about(&self.path, error))
    }

    fn sync(&self) -> Result<(), Error> {
        Ok(())
    }

    fn log_files(&self) -> Option<Arc<dyn LogFiles>> {
        Some(Arc::new(Directory::read_only(&self.path)))
    }

    fn bytes_on_disk(&self) -> u64 {
        tree_bytes(&self.path)
    }

    fn lost_syncs(&self) -> u64 {
        self.copy.lost_syncs()
    }
}

/// Attributes the copy's damage to the store.
fn about(store: &Path, error: Error) -> Error {
    match error {
        Error::Damaged { what, .. } => Error::Damaged { path: store.into(), what },
        error => error,
    }
}

/// Copies a file or a directory, if it exists. The copies are writable even if the originals are not.
pub(crate) fn copy_tree(from: &Path, to: &Path) -> Result<(), Error> {
    let metadata = match fs::metadata(from) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata.map_err(io_at("read", from))?,
    };
    if metadata.is_dir() {
        fs::create_dir(to).map_err(io_at("create", to))?;
        return fs::read_dir(from).map_err(io_at("list", from))?.try_for_each(|entry| {
            let name = entry.map_err(io_at("list", from))?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))
        });
    }
    let mut source = File::open(from).map_err(io_at("read", from))?;
    let mut copy = File::create_new(to).map_err(io_at("create", to))?;
    if io::copy(&mut source, &mut copy).is_ok() {
        return Ok(());
    }
    // An unreadable sector becomes zeros, so that it costs only the records that need it.
    for start in (0..metadata.len()).step_by(SECTOR_BYTES as usize) {
        let mut sector = vec![0; SECTOR_BYTES.min(metadata.len() - start) as usize];
        if let Err(error) = source.read_exact_at(&mut sector, start) {
            unreadable(from, error)?;
        }
        copy.write_all_at(&sector, start).map_err(io_at("write to", to))?;
    }
    Ok(())
}
