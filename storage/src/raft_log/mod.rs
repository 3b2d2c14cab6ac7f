//! Storage for a Raft log: entries by index, small named records, and one snapshot.
//!
//! All contents are opaque to this module. Data that a call has made durable survives a power failure. An interrupted
//! call may or may not take effect, and an interrupted append may leave any prefix of its entries.
//!
//! # Torn writes and damage
//!
//! Every value has a checksum over its key and its contents, and every piece of an entry records which index was
//! durable when it was written. Entries up to the greatest such index must be present and intact, or the log reports
//! [`Error::Damaged`]. Bad entries after that index were never acknowledged, and are ignored. For the last append
//! before a power failure, damage cannot be distinguished from a torn write (Alagappan et al., *Protocol-Aware Recovery
//! for Consensus-Based Storage*, FAST 2018, §3.3.3, explains why). But sled checks its own file, and
//! [`Blocks::lost_syncs`] reports any loss.
//!
//! # Truncation
//!
//! A *cut* increments the log's *generation*, which every later entry carries. Leftover entries of an older generation
//! are ignored, whether or not the disk has removed them, so truncated entries never reappear. Opening the log is also
//! a cut.
//!
//! # Write failures
//!
//! After a failed write, for example on a full disk, nothing more is written until [`RaftLog::reopen`] has reread the
//! disk. After a failed *sync*, or any other disk error, reopening never succeeds, because data that the log returns
//! may not be on the disk although later syncs would succeed. The process must exit.
//!
//! # Format
//!
//! | key | value, after its crc32 |
//! |---|---|
//! | `F` | the format, u32: 1 |
//! | `B` | the *bounds*: first u64, end u64, generation u64 |
//! | `e`, index u64, piece u32 | generation u64, durable u64, size of the entry u32, the piece |
//! | `n`, a name | 1, the record; empty if there never was one |
//! | `s`, number u64, piece u32 | a piece of a snapshot |
//!
//! Numbers in keys are big-endian, so that they sort. Numbers in values are little-endian. The record `snapshot` holds
//! the number of the snapshot, u64, and its size, u64.

mod layout;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::blocks::{self, Blocks, hold};
use layout::{Bounds, Piece, SNAPSHOT, entry_key, record_key, seal, snapshot_key, unseal};
pub use layout::{ENTRY_BYTES_MAX, FORMAT, RECORD_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// A persistent Raft log. Every call blocks on the disk, and writes are serialized.
pub struct RaftLog {
    blocks: Arc<dyn Blocks>,
    /// The log's location, for error messages.
    place: PathBuf,
    /// How often the disk had been reopened when the log was opened.
    reopened: AtomicU64,
    /// Held while entries, bounds or records are written.
    writing: Mutex<Writing>,
    /// Held while the snapshot is written or read; taken before `writing`.
    snapshot: Mutex<Option<Snapshot>>,
    /// The entries that may be read. Held only briefly.
    bounds: Mutex<Bounds>,
}

/// Whether the log accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writing {
    Works,
    /// A write has failed, and the disk's contents are unknown until the log is reopened.
    Failed,
    /// A sync has failed, or may have.
    NotSynced,
}

impl Writing {
    fn after(self, error: &Error) -> Writing {
        match error {
            // sled also syncs in the background, and reports a failure of such a sync only as an I/O error.
            Error::Blocks(blocks::Error::NotSynced { .. } | blocks::Error::Io { .. }) => Writing::NotSynced,
            Error::Blocks(_) | Error::Damaged { .. } | Error::Failed(_) => Writing::Failed,
            _ => self,
        }
    }
}

#[derive(Clone, Copy)]
struct Snapshot {
    number: u64,
    bytes: u64,
}

/// The way back for a node that has lost its log.
pub const REMEDY: &str = "Run `ringhold node rejoin`, which keeps the node's keys and checkpoints, and start the node again. If \
                          the cluster has no quorum without this node, run `ringhold cluster recover` instead";

/// An error of the Raft log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Blocks(blocks::Error),
    #[error(
        "the node's control data in {} is damaged ({what}): this node's Raft votes and log are unknown. {REMEDY}",
        place.display()
    )]
    Damaged { place: PathBuf, what: String },
    #[error(
        "the node's control data in {} has format {found}, and this build of Ringhold reads {FORMAT}: use the release \
         that wrote it",
        place.display()
    )]
    OtherFormat { place: PathBuf, found: u32 },
    #[error("the directory of the node's control data, {}, contains unrecognized data. {REMEDY}", .0.display())]
    Foreign(PathBuf),
    #[error(
        "an earlier write of the node's control data in {} has failed: the log must be reopened before the next write",
        .0.display()
    )]
    Failed(PathBuf),
    #[error(
        "a sync of the node's control data in {} has failed: the node's Raft votes and log may not be on the disk, \
         even if later syncs succeed. Check the disk, and restart the node",
        .0.display()
    )]
    NotSynced(PathBuf),
    #[error("{what} of {bytes} bytes is larger than {most}")]
    TooLarge { what: &'static str, bytes: usize, most: usize },
    #[error("entries starting at {first} do not follow a log that ends before {end}")]
    Gap { first: u64, end: u64 },
}

impl From<blocks::Error> for Error {
    fn from(error: blocks::Error) -> Error {
        match error {
            blocks::Error::Damaged { path, what } => Error::Damaged { place: path, what },
            error => Error::Blocks(error),
        }
    }
}

impl Error {
    /// Returns whether the stored log is damaged, so that no retry can succeed.
    pub fn is_damage(&self) -> bool {
        matches!(self, Error::Damaged { .. } | Error::Foreign(_))
    }

    /// Returns whether the error is transient, so that [`RaftLog::reopen`] may succeed later.
    pub fn can_pass(&self) -> bool {
        use blocks::Error::{DiskFull, Gone, Shortage};
        matches!(self, Error::Blocks(DiskFull(_) | Gone(_) | Shortage { .. }) | Error::Failed(_))
    }
}

impl RaftLog {
    /// Returns the files in which the log is stored.
    pub fn files(&self) -> crate::scrub::Files {
        crate::scrub::Files { blocks: self.blocks.clone(), checkpoints: None }
    }

    /// Opens the log, and creates it if it does not exist. `place` is its location, for error messages.
    pub fn open(blocks: Arc<dyn Blocks>, place: &Path) -> Result<RaftLog, Error> {
        let log = RaftLog {
            blocks,
            place: place.into(),
            reopened: AtomicU64::new(0),
            writing: Mutex::new(Writing::Failed),
            snapshot: Mutex::new(None),
            bounds: Mutex::new(Bounds::default()),
        };
        log.reopen()?;
        Ok(log)
    }

    /// Returns the error that blocks writes until [`RaftLog::reopen`] succeeds, if a write has failed.
    pub fn failure(&self) -> Option<Error> {
        self.check_usable().err()
    }

    /// Rereads the disk after a failed write, and continues from its contents, which include all data that was made
    /// durable.
    ///
    /// # Errors
    /// If the error is [transient](Error::can_pass), the call may be retried. After a failed sync it never succeeds.
    pub fn reopen(&self) -> Result<(), Error> {
        let mut snapshot = hold(&self.snapshot);
        let mut writing = hold(&self.writing);
        if *writing == Writing::NotSynced {
            return Err(Error::NotSynced(self.place.clone()));
        }
        let found = self.read_again();
        *writing = match &found {
            Ok(_) => Writing::Works,
            Err(error) => writing.after(error),
        };
        *snapshot = found?;
        Ok(())
    }

    /// Reads the log from the disk, makes it durable, and returns the current snapshot.
    fn read_again(&self) -> Result<Option<Snapshot>, Error> {
        let lost = self.blocks.lost_syncs();
        if lost > 0 {
            let writes = if lost == 1 { "write is".to_owned() } else { format!("{lost} writes are") };
            return Err(self.damaged(format!("the last {writes} lost")));
        }
        // The first read reopens a disk that has failed.
        let format = read_format(&*self.blocks, &self.place)?;
        self.reopened.store(self.blocks.reopened(), Ordering::SeqCst);
        if format.is_none() {
            create(&*self.blocks)?;
        }
        let bounds = self.blocks.get(layout::BOUNDS_KEY)?.and_then(|value| Bounds::read(&value));
        self.recover(bounds.ok_or_else(|| self.damaged("the log's bounds".into()))?)
    }

    /// Returns the indexes of the entries. If there are none, the range starts at the index of the next entry.
    pub fn range(&self) -> Range<u64> {
        let bounds = hold(&self.bounds);
        bounds.first..bounds.end
    }

    /// Appends entries, which are all durable on return. `first` is the index of the first one, and must follow the
    /// log's last entry.
    pub fn append(&self, first: u64, entries: &[Vec<u8>]) -> Result<(), Error> {
        if let Some(entry) = entries.iter().find(|entry| entry.len() > ENTRY_BYTES_MAX) {
            return Err(Error::TooLarge { what: "an entry", bytes: entry.len(), most: ENTRY_BYTES_MAX });
        }
        self.write(|| {
            let bounds = *hold(&self.bounds);
            if first != bounds.end {
                return Err(Error::Gap { first, end: bounds.end });
            }
            for (index, entry) in (first..).zip(entries) {
                for (number, value) in layout::pieces(index, entry, bounds.generation, bounds.end) {
                    self.blocks.put(&entry_key(index, number), &value)?;
                }
            }
            self.sync()?;
            hold(&self.bounds).end += entries.len() as u64;
            Ok(())
        })
    }

    /// Durably removes the entry `from` and all that follow, if there are any.
    pub fn truncate(&self, from: u64) -> Result<(), Error> {
        self.write(|| {
            let old = *hold(&self.bounds);
            if from >= old.end {
                return Ok(());
            }
            let end = from.max(old.first);
            self.set_bounds(Bounds { end, generation: old.generation + 1, ..old })?;
            self.remove_entries(end..old.end)
        })
    }

    /// Durably removes the entry `up_to` and all before it. If the log ends earlier, its next entry is the one after
    /// `up_to`.
    pub fn purge(&self, up_to: u64) -> Result<(), Error> {
        self.write(|| {
            let old = *hold(&self.bounds);
            let first = up_to + 1;
            if first <= old.first {
                return Ok(());
            }
            self.set_bounds(Bounds { first, end: old.end.max(first), ..old })?;
            self.remove_entries(old.first..first.min(old.end))
        })
    }

    /// Returns the existing entries of a range, in order: as many as fit into `bytes_max`, but at least one.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Vec<u8>>, Error> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let there = self.range();
        for index in range.start.max(there.start)..range.end.min(there.end) {
            let entry = match self.read_entry(index) {
                Ok(entry) => entry.bytes,
                // The entry was removed in the meantime.
                Err(Error::Damaged { .. }) if !self.range().contains(&index) => break,
                Err(e) => return Err(e),
            };
            bytes += entry.len();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns the record with this name, if there ever was one.
    pub fn record(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let key = record_key(name);
        let Some(value) = self.blocks.get(&key)? else { return Ok(None) };
        match unseal(&key, &value) {
            Some([]) => Ok(None),
            Some([1, record @ ..]) => Ok(Some(record.to_vec())),
            _ => Err(self.damaged(format!("the record `{name}`"))),
        }
    }

    /// Replaces a named record atomically. The record is durable on return.
    pub fn set_record(&self, name: &str, record: &[u8]) -> Result<(), Error> {
        self.write(|| {
            self.put_record(name, record)?;
            self.sync()
        })
    }

    /// Replaces a record like [`RaftLog::set_record`], but it becomes durable only with the next durable write. Until
    /// then, a power failure may leave the previous record.
    pub fn note_record(&self, name: &str, record: &[u8]) -> Result<(), Error> {
        self.write(|| self.put_record(name, record))
    }

    /// Returns the snapshot, if there is one.
    pub fn snapshot(&self) -> Result<Option<Vec<u8>>, Error> {
        let snapshot = hold(&self.snapshot);
        let Some(Snapshot { number, bytes }) = *snapshot else { return Ok(None) };
        let mut content = Vec::with_capacity(bytes as usize);
        for piece in 0..layout::snapshot_pieces(bytes as usize) {
            let key = snapshot_key(number, piece);
            let value = self.blocks.get(&key)?;
            let part = value.as_deref().and_then(|value| unseal(&key, value));
            content.extend_from_slice(part.ok_or_else(|| self.damaged("the snapshot".into()))?);
        }
        if content.len() as u64 != bytes {
            return Err(self.damaged("the snapshot".into()));
        }
        Ok(Some(content))
    }

    /// Replaces the snapshot atomically. The snapshot is durable on return.
    pub fn set_snapshot(&self, content: &[u8]) -> Result<(), Error> {
        if content.len() > SNAPSHOT_BYTES_MAX {
            return Err(Error::TooLarge { what: "a snapshot", bytes: content.len(), most: SNAPSHOT_BYTES_MAX });
        }
        let mut snapshot = hold(&self.snapshot);
        let old = *snapshot;
        let new = Snapshot { number: old.map_or(0, |old| old.number + 1), bytes: content.len() as u64 };
        // The new snapshot is written beside the old one, and concurrently with entries.
        self.check_usable()?;
        let written = (0..layout::snapshot_pieces(content.len())).zip(content.chunks(layout::SNAPSHOT_PIECE_BYTES));
        for (piece, part) in written {
            let key = snapshot_key(new.number, piece);
            let put = self.blocks.put(&key, &seal(&key, &[part]));
            if let Err(error) = put.map_err(Error::from) {
                let mut writing = hold(&self.writing);
                *writing = writing.after(&error);
                return Err(error);
            }
        }
        self.write(|| {
            self.sync()?;
            self.put_record(SNAPSHOT, &[new.number.to_le_bytes(), new.bytes.to_le_bytes()].concat())?;
            self.sync()?;
            *snapshot = Some(new);
            for piece in old.into_iter().flat_map(|old| 0..layout::snapshot_pieces(old.bytes as usize)) {
                self.blocks.remove(&snapshot_key(new.number - 1, piece))?;
            }
            Ok(())
        })
    }

    /// Returns the approximate size on the disk.
    pub fn bytes_on_disk(&self) -> u64 {
        self.blocks.bytes_on_disk()
    }

    /// Finds the entries on the disk, given these bounds, and makes them durable. Returns the current snapshot.
    fn recover(&self, old: Bounds) -> Result<Option<Snapshot>, Error> {
        let mut durable = old.end;
        let mut end = old.first;
        // Collect the intact entries in order, skipping leftovers and stopping at the first gap.
        let mut whole = true;
        let mut loose = Vec::new();
        let mut from = entry_key(0, 0);
        while let Some(key) = self.blocks.first_from(&from)?.filter(|key| key.first() == from.first()) {
            let Some((index, _)) = layout::entry_of(&key) else { return Err(Error::Foreign(self.place.clone())) };
            let entry = match self.read_entry(index) {
                Ok(entry) => Some(entry),
                Err(Error::Damaged { .. }) => None,
                Err(e) => return Err(e),
            };
            // A leftover from an older generation is ignored, including its durable index.
            let counts = |entry: &Piece| index < old.end || entry.generation == old.generation;
            match entry.filter(|entry| index >= old.first && counts(entry)) {
                Some(entry) => {
                    if entry.generation == old.generation {
                        durable = durable.max(entry.durable);
                    }
                    whole &= index == end;
                    if whole {
                        end = index + 1;
                    } else {
                        loose.push(index);
                    }
                }
                None => loose.push(index),
            }
            from = entry_key(index + 1, 0);
        }
        if end < durable {
            return Err(self.damaged(format!("entry {end}")));
        }
        let snapshot = self.recover_snapshot()?;
        for index in loose {
            self.remove_entries(index..index + 1)?;
        }
        self.set_bounds(Bounds { first: old.first, end, generation: old.generation + 1 })?;
        Ok(snapshot)
    }

    fn recover_snapshot(&self) -> Result<Option<Snapshot>, Error> {
        let current = match self.record(SNAPSHOT)? {
            Some(record) => Some(layout::snapshot_of(&record).ok_or_else(|| self.damaged("the snapshot".into()))?),
            None => None,
        };
        let current = current.map(|(number, bytes)| Snapshot { number, bytes });
        let mut from = snapshot_key(0, 0);
        while let Some(key) = self.blocks.first_from(&from)?.filter(|key| key.first() == from.first()) {
            if current.is_none_or(|current| !key.starts_with(&snapshot_key(current.number, 0)[..9])) {
                self.blocks.remove(&key)?;
            }
            from = [key.as_slice(), &[0]].concat();
        }
        Ok(current)
    }

    /// Reads an entry, and checks that it is complete.
    fn read_entry(&self, index: u64) -> Result<Piece, Error> {
        let damaged = || self.damaged(format!("entry {index}"));
        let mut entry: Option<Piece> = None;
        for number in 0.. {
            let key = entry_key(index, number);
            let value = self.blocks.get(&key)?.ok_or_else(damaged)?;
            let piece = Piece::read(&key, &value).ok_or_else(damaged)?;
            let entry = match &mut entry {
                None => entry.insert(piece),
                Some(entry) if entry.belongs(&piece) => {
                    entry.bytes.extend_from_slice(&piece.bytes);
                    entry
                }
                Some(_) => return Err(damaged()),
            };
            match entry.bytes.len().cmp(&(entry.whole as usize)) {
                std::cmp::Ordering::Less => {}
                std::cmp::Ordering::Equal => break,
                std::cmp::Ordering::Greater => return Err(damaged()),
            }
        }
        entry.ok_or_else(damaged)
    }

    /// Removes any stored pieces of these entries. The removal need not be durable.
    fn remove_entries(&self, range: Range<u64>) -> Result<(), Error> {
        for index in range {
            // This scans the keys instead of relying on the first piece, which may be gone.
            let mut from = entry_key(index, 0);
            while let Some(key) =
                self.blocks.first_from(&from)?.filter(|key| key.starts_with(&entry_key(index, 0)[..9]))
            {
                self.blocks.remove(&key)?;
                from = [key.as_slice(), &[0]].concat();
            }
        }
        Ok(())
    }

    fn set_bounds(&self, bounds: Bounds) -> Result<(), Error> {
        self.blocks.put(layout::BOUNDS_KEY, &bounds.write())?;
        self.sync()?;
        *hold(&self.bounds) = bounds;
        Ok(())
    }

    fn put_record(&self, name: &str, record: &[u8]) -> Result<(), Error> {
        if record.len() > RECORD_BYTES_MAX {
            return Err(Error::TooLarge { what: "a record", bytes: record.len(), most: RECORD_BYTES_MAX });
        }
        let key = record_key(name);
        if self.blocks.get(&key)?.is_none() {
            // A new value may be torn, but a replacement is atomic. So first write a placeholder that is too small to
            // tear.
            self.blocks.put(&key, &seal(&key, &[]))?;
            self.sync()?;
        }
        Ok(self.blocks.put(&key, &seal(&key, &[&[1], record]))?)
    }

    /// Runs a write under the lock. If it fails midway, further writes are refused.
    fn write(&self, f: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let mut writing = hold(&self.writing);
        self.check(*writing)?;
        let done = f();
        done.inspect_err(|error| *writing = writing.after(error))
    }

    fn check_usable(&self) -> Result<(), Error> {
        self.check(*hold(&self.writing))
    }

    fn check(&self, writing: Writing) -> Result<(), Error> {
        match writing {
            Writing::Works => Ok(()),
            Writing::Failed => Err(Error::Failed(self.place.clone())),
            Writing::NotSynced => Err(Error::NotSynced(self.place.clone())),
        }
    }

    /// Syncs the pending writes. Fails if the disk was reopened since the log was opened, because some writes may be
    /// lost.
    fn sync(&self) -> Result<(), Error> {
        self.blocks.sync()?;
        match self.blocks.reopened() == self.reopened.load(Ordering::SeqCst) {
            true => Ok(()),
            false => Err(Error::Failed(self.place.clone())),
        }
    }

    /// Returns the error for a log whose values are each intact, but contradict each other.
    pub fn contradiction(&self, what: &str) -> Error {
        self.damaged(what.into())
    }

    fn damaged(&self, what: String) -> Error {
        Error::Damaged { place: self.place.clone(), what }
    }
}

/// Reads the format. Returns `None` if there is no log yet.
fn read_format(blocks: &dyn Blocks, place: &Path) -> Result<Option<u32>, Error> {
    let damaged = |what: &str| Error::Damaged { place: place.into(), what: what.into() };
    let Some(value) = blocks.get(layout::FORMAT_KEY)? else {
        // Only the bounds are written before the format.
        let first = blocks.first_from(&[])?;
        return match first.as_deref() {
            None | Some(layout::BOUNDS_KEY) if blocks.first_from(&[layout::BOUNDS_KEY, &[0]].concat())?.is_none() => {
                Ok(None)
            }
            Some(layout::BOUNDS_KEY) => Err(damaged("its format")),
            _ => Err(Error::Foreign(place.into())),
        };
    };
    let format = unseal(layout::FORMAT_KEY, &value).and_then(|format| format.try_into().ok()).map(u32::from_le_bytes);
    match format {
        Some(FORMAT) => Ok(Some(FORMAT)),
        Some(found) => Err(Error::OtherFormat { place: place.into(), found }),
        None => Err(damaged("its format")),
    }
}

fn create(blocks: &dyn Blocks) -> Result<(), Error> {
    blocks.put(layout::BOUNDS_KEY, &Bounds::default().write())?;
    blocks.sync()?;
    blocks.put(layout::FORMAT_KEY, &seal(layout::FORMAT_KEY, &[&FORMAT.to_le_bytes()]))?;
    Ok(blocks.sync()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_can_pass_and_one_that_fails_cannot() {
        let path = PathBuf::from("the folder");
        let full = Error::Blocks(blocks::Error::DiskFull(path.clone()));
        assert_eq!(Writing::Works.after(&full), Writing::Failed);
        let source = std::io::Error::other("the disk has failed");
        let failed = Error::Blocks(blocks::Error::Io { doing: "write to", path, source });
        assert_eq!(Writing::Works.after(&failed), Writing::NotSynced);
    }
}
