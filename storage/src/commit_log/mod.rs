//! An append-only log of checksummed records, in which each record costs one write and one sync.
//!
//! Each device and each replica has its own log, which consists of numbered files. The content of a record is opaque here.
//! `docs/internals/storage.md` has the format.
//!
//! A record is synced before the next one is written, so a power failure can tear only the last one. To tell that from damage,
//! each record contains the position of its predecessor, and the position of the last record is written to a *witness* file
//! after the sync. A position that is mentioned but not found was durable, so it is reported as lost. The witness is synced
//! up to a second later. If the power fails before that, damage to the end of the log looks like a torn write.
//!
//! After a restart or a failed write, the log continues in a new file. So no record is ever written over a torn one.

mod directory;
mod pages;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::blocks::{Error, hold};
pub(crate) use directory::Directory;
pub(crate) use pages::Pages;
pub use pages::{PAGE_KEY_PREFIX, witnessed};
use record::{Label, Position};

/// How much a check of a record reads at least, so that small records do not each cost a read from the disk.
const CHECK_BYTES_MIN: u64 = 256 << 10;

/// Identifies a file of a log. The witness has the number 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    pub log: u64,
    pub number: u64,
}

/// The files of all logs of a store. All methods may be called from several threads, and all of them block.
pub trait LogFiles: Send + Sync {
    /// Lists the files, including the witnesses, when the store is opened. Removes the retired files.
    fn list(&self) -> Result<Vec<FileId>, Error>;

    /// Makes a file of an earlier process durable, and returns what the disk has of it.
    fn recover(&self, file: FileId) -> Result<Vec<u8>, Error>;

    /// Reads a range. Missing bytes are returned as zeros, or left out at the end.
    fn read(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, Error>;

    /// Like [`LogFiles::read`], but bypasses all caches.
    fn read_uncached(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, Error> {
        self.read(file, range)
    }

    /// Writes at the end of a file's data, and syncs it. Offset 0 creates the file.
    fn append(&self, file: FileId, offset: u64, bytes: &[u8]) -> Result<(), Error>;

    /// Replaces the content of a witness, without waiting for a sync.
    fn witness(&self, file: FileId, bytes: &[u8]) -> Result<(), Error>;

    /// Durably hides a file from the next start. It can still be read until it is removed or the process exits.
    fn retire(&self, file: FileId) -> Result<(), Error>;

    /// Removes a file durably, if it exists. It may be retired.
    fn remove(&self, file: FileId) -> Result<(), Error>;

    /// Returns the size from which a log continues in a new file.
    fn file_bytes_max(&self) -> u64;
}

/// The log of one device or replica.
pub(crate) struct CommitLog {
    files: Arc<dyn LogFiles>,
    name: String,
    id: u64,
    tail: Mutex<Tail>,
    /// The existing files, oldest first. Each [`Location`] shares the reference to its file.
    kept: Mutex<VecDeque<Arc<FileId>>>,
    /// The files that only readers still need. Locked while files are removed.
    retired: Mutex<Vec<Arc<FileId>>>,
    /// See [`CommitLog::padding_bytes`].
    padding_bytes: AtomicU64,
}

#[derive(Default)]
struct Tail {
    last: Position,
    /// The highest file number that has been used.
    number: u64,
    /// Whether the next record may follow the last one in its file.
    is_open: bool,
    /// Whether the last record or the witness may be the only evidence of a lost record, so that it must stay.
    is_evidence: bool,
    /// The highest epoch whose append has failed since the last one that succeeded. Its record may exist.
    failed: Option<u64>,
    /// Whether the witness was damaged or missing when the log was opened, and has not been written since.
    lacks_witness: bool,
}

/// Where a record is. Its file is not removed while this value exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    file: Arc<FileId>,
    offset: u32,
    /// The start of the content and the end of the record, as offsets in the file.
    content: u32,
    end: u32,
}

/// What opening a log finds, in the order in which it was written.
pub(crate) enum Replayed<'a> {
    Record(&'a [u8], Location),
    /// A record with this epoch was durable, and is damaged or missing.
    Lost(u64),
    /// At this point the newest record that counts has this epoch. If there is none, it is lost.
    Newest(u64),
}

impl Label {
    /// Returns what follows from a durable record with this label that cannot be read.
    fn lost(self) -> Option<Replayed<'static>> {
        let replayed = if self.is_cancellation { Replayed::Newest } else { Replayed::Lost };
        (self.epoch > 0).then(|| replayed(self.epoch))
    }

    fn is_evidence(self) -> bool {
        self.is_cancellation && self.epoch > 0
    }
}

/// The exclusive right to append to a log.
pub(crate) struct Writer<'a> {
    log: &'a CommitLog,
    tail: MutexGuard<'a, Tail>,
}

/// The bytes that the last [`check`] has read from the disk.
#[derive(Default)]
pub(crate) struct Window {
    start: Option<(FileId, u64)>,
    bytes: Vec<u8>,
    is_cached: bool,
}

impl Window {
    /// Returns a window that sees the bytes that readers see, which may come from a cache.
    pub fn cached() -> Window {
        Window { is_cached: true, ..Window::default() }
    }
}

/// Opens all logs, and passes their records to `each` with the name of their log.
pub(crate) fn open(
    files: &Arc<dyn LogFiles>,
    mut each: impl FnMut(&str, Replayed<'_>),
) -> Result<Vec<CommitLog>, Error> {
    let mut by_log: BTreeMap<u64, Vec<FileId>> = BTreeMap::new();
    for file in files.list()? {
        by_log.entry(file.log).or_default().push(file);
    }
    let mut logs = Vec::new();
    for mut listed in by_log.into_values() {
        listed.sort();
        match replay(files, &listed, &mut each)? {
            Some(log) => logs.push(log),
            // The first record of this log was torn.
            None => listed.into_iter().try_for_each(|file| files.remove(file))?,
        }
    }
    Ok(logs)
}

/// Reads the files of one log. Returns `None` if they contain nothing valid.
fn replay(
    files: &Arc<dyn LogFiles>,
    listed: &[FileId],
    each: &mut impl FnMut(&str, Replayed<'_>),
) -> Result<Option<CommitLog>, Error> {
    let (mut name, mut witnessed) = (None, Position::default());
    let (mut tail, mut kept) = (Tail::default(), VecDeque::<Arc<FileId>>::new());
    let mut padding_bytes = 0;
    for file in listed {
        let bytes = match files.recover(*file) {
            // The witness holds no data, so one that cannot be read counts as missing.
            Err(Error::Damaged { .. }) if file.number == 0 => continue,
            bytes => bytes?,
        };
        if file.number == 0 {
            if let Some((of, position)) = record::read_witness(&bytes).filter(|(of, _)| id_of(of) == file.log) {
                (name, witnessed) = (Some(of.to_string()), position);
            }
            continue;
        }
        let file = Arc::new(*file);
        kept.push_back(file.clone());
        tail.number = file.number;
        let mut used_bytes = 0;
        for found in record::records(*file, &bytes) {
            // The process may have been killed between its first record and the witness.
            tail.lacks_witness = witnessed == Position::default() && found.previous != Position::default();
            let name = name.get_or_insert_with(|| found.name.to_string());
            // Files before the first one were removed because they were obsolete.
            if found.previous > tail.last && found.previous.file >= kept[0].number {
                found.previous.label.lost().into_iter().for_each(|lost| each(name, lost));
            }
            used_bytes = found.end;
            let (offset, content, end) = (found.offset as u32, found.content.start as u32, found.end as u32);
            each(name, Replayed::Record(&bytes[found.content], Location { file: file.clone(), offset, content, end }));
            (tail.last, tail.is_evidence) =
                (Position { file: file.number, end, label: found.label }, found.label.is_evidence());
            if tail.is_evidence {
                each(name, Replayed::Newest(found.label.epoch));
            }
        }
        padding_bytes += bytes.len().saturating_sub(used_bytes) as u64;
    }
    let Some(name) = name.filter(|name| id_of(name) == listed[0].log) else { return Ok(None) };
    if witnessed > tail.last {
        (tail.last, tail.number) = (witnessed, tail.number.max(witnessed.file));
        tail.is_evidence = witnessed.label.epoch > 0;
        witnessed.label.lost().into_iter().for_each(|lost| each(&name, lost));
    }
    let (tail, kept, padding_bytes) = (Mutex::new(tail), Mutex::new(kept), AtomicU64::new(padding_bytes));
    Ok(Some(CommitLog { tail, kept, padding_bytes, ..CommitLog::new(files.clone(), &name) }))
}

/// Returns the number of the log with this name. A name may be too long for a file, and may contain any character.
fn id_of(name: &str) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    u64::from_be_bytes(*digest.as_ref().first_chunk().expect("a digest has 32 bytes"))
}

impl CommitLog {
    /// Creates an empty log. Its first record creates a file.
    pub fn new(files: Arc<dyn LogFiles>, name: &str) -> CommitLog {
        let (tail, kept, retired, padding_bytes) = Default::default();
        CommitLog { files, name: name.into(), id: id_of(name), tail, kept, retired, padding_bytes }
    }

    /// Returns how many bytes the start has read behind the last records of files. Each restart leaves such a file.
    pub fn padding_bytes(&self) -> u64 {
        self.padding_bytes.load(Relaxed)
    }

    /// Records that a compaction takes care of the files that the start has found.
    pub fn forget_padding(&self) {
        self.padding_bytes.store(0, Relaxed);
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn writer(&self) -> Writer<'_> {
        Writer { log: self, tail: hold(&self.tail) }
    }

    /// Returns whether the loss of the last records could go unnoticed, because the witness is damaged or missing.
    pub fn lacks_witness(&self) -> bool {
        hold(&self.tail).lacks_witness
    }

    /// Copies the log's files as they are, including their damage, and leaves out those that cannot be read.
    pub fn copy_to(&self, to: &dyn LogFiles) -> Result<(), Error> {
        let (kept, last) = {
            let tail = hold(&self.tail);
            (hold(&self.kept).clone(), tail.last)
        };
        for file in &kept {
            match self.files.recover(**file) {
                Err(Error::Damaged { .. }) => {}
                bytes => to.append(**file, 0, &bytes?)?,
            }
        }
        if last == Position::default() {
            return Ok(());
        }
        to.witness(FileId { log: self.id, number: 0 }, &record::encode_witness(&self.name, last))
    }

    /// Returns the number of the newest file. No record is being appended to an earlier one.
    pub fn newest_file(&self) -> u64 {
        hold(&self.kept).back().map_or(0, |file| file.number)
    }

    /// Removes the files to which no [`Location`] refers. A restart needs no file before number `needed`.
    ///
    /// Files leave the log oldest first, because a record may cancel earlier ones. So a file that only readers need is retired
    /// before the later ones are removed.
    pub fn remove_obsolete_files(&self, needed: u64) -> Result<(), Error> {
        let mut retired = hold(&self.retired);
        let is_unused = |file: &Arc<FileId>| Arc::strong_count(file) == 1;
        while let Some(index) = retired.iter().position(is_unused) {
            self.files.remove(*retired[index])?;
            retired.swap_remove(index);
        }
        let oldest = || {
            let kept = hold(&self.kept);
            kept.front().filter(|file| is_unused(file)).map(|file| (**file, kept.len() == 1))
        };
        let obstacle = || {
            let kept = hold(&self.kept);
            let mut later = kept.iter().skip(1).take_while(|file| file.number < needed);
            later.any(is_unused).then(|| *kept[0])
        };
        loop {
            if let Some((file, false)) = oldest() {
                self.files.remove(file)?;
                hold(&self.kept).pop_front();
            } else if let Some(file) = obstacle() {
                self.files.retire(file)?;
                retired.extend(hold(&self.kept).pop_front());
            } else {
                break;
            }
        }
        // Only the removal of the last file has to keep records from being appended.
        if oldest().is_none() {
            return Ok(());
        }
        let mut tail = hold(&self.tail);
        if let (Some((file, true)), false) = (oldest(), tail.is_evidence) {
            tail.is_open = false;
            self.files.remove(FileId { number: 0, ..file })?;
            self.files.remove(file)?;
            hold(&self.kept).pop_front();
            tail.last = Position::default();
        }
        Ok(())
    }
}

impl Writer<'_> {
    /// Returns whether the disk has no trace of any record.
    pub fn is_empty(&self) -> bool {
        self.tail.last == Position::default() && hold(&self.log.kept).is_empty()
    }

    /// Returns whether the append of a record with this epoch or a higher one has failed, so that the record may exist.
    pub fn may_have(&self, epoch: u64) -> bool {
        self.tail.failed >= Some(epoch)
    }

    /// Appends a record and makes it durable. If the record is ever lost, `epoch` is reported.
    ///
    /// # Errors
    /// If the disk fails. The record may then exist.
    pub fn append(&mut self, epoch: u64, content: &[u8]) -> Result<Location, Error> {
        let written = self.write(Label { epoch, is_cancellation: false }, content);
        self.tail.failed = self.tail.failed.max(Some(epoch)).filter(|_| written.is_err());
        written
    }

    /// Appends a record that cancels earlier ones. `newest` is the epoch of the newest record that still counts.
    pub fn cancel(&mut self, newest: Option<u64>, content: &[u8]) -> Result<(), Error> {
        self.write(Label { epoch: newest.unwrap_or(0), is_cancellation: true }, content).map(drop)
    }

    fn write(&mut self, label: Label, content: &[u8]) -> Result<Location, Error> {
        let (log, tail) = (self.log, &mut *self.tail);
        let continues = tail.is_open && u64::from(tail.last.end) < log.files.file_bytes_max();
        if !continues {
            tail.number += 1;
            hold(&log.kept).push_back(Arc::new(FileId { log: log.id, number: tail.number }));
        }
        let file = hold(&log.kept).back().expect("an open log has a file").clone();
        let offset = if continues { tail.last.end.into() } else { 0 };
        let (bytes, content_at) = record::encode(*file, offset, &log.name, tail.last, label, content);
        tail.is_open = false;
        if let Err(why) = log.files.append(*file, offset, &bytes) {
            // Otherwise each attempt on a full disk would leave a file behind.
            if !continues && log.files.remove(*file).is_ok() {
                hold(&log.kept).pop_back();
            }
            return Err(why);
        }
        let end = (offset + bytes.len() as u64) as u32;
        tail.last = Position { file: file.number, end, label };
        (tail.is_open, tail.is_evidence) = (true, label.is_evidence());
        // The record is durable whether or not this succeeds.
        let witnessed = log.files.witness(FileId { number: 0, ..*file }, &record::encode_witness(&log.name, tail.last));
        tail.lacks_witness &= witnessed.is_err();
        Ok(Location { file, offset: offset as u32, content: (offset + content_at as u64) as u32, end })
    }
}

impl Location {
    pub fn file_number(&self) -> u64 {
        self.file.number
    }

    /// Reads a range of the record's content, without checking it.
    pub fn read(&self, files: &dyn LogFiles, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let start = u64::from(self.content);
        files.read(*self.file, start + range.start..start + range.end)
    }
}

/// Returns whether the next start would find a record. A `window` may be reused for records that are older than the window.
pub(crate) fn check(files: &dyn LogFiles, location: &Location, window: &mut Window) -> Result<bool, Error> {
    let (file, offset, end) = (*location.file, u64::from(location.offset), u64::from(location.end));
    let covers =
        |(of, start): &(FileId, u64)| *of == file && *start <= offset && end <= start + window.bytes.len() as u64;
    let start = match window.start.filter(covers) {
        Some((_, start)) => start,
        None => {
            let range = offset..end.max(offset + CHECK_BYTES_MIN);
            window.bytes = if window.is_cached { files.read(file, range) } else { files.read_uncached(file, range) }?;
            window.start.insert((file, offset)).1
        }
    };
    Ok(record::is_valid(file, offset, &window.bytes[(offset - start) as usize..]))
}
