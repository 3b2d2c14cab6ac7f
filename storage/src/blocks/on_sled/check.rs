//! Checks sled's files while the store is in use.
//!
//! Reading values is not enough, because they may come from sled's cache or from the page cache. Also, sled replays its
//! log when it opens: one damaged record, even an obsolete one, makes sled drop the rest of that segment, or everything
//! newer. So this module reads the files directly from the disk and checks every record.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use rustix::fs::{Advice, Mode, OFlags};
use rustix::io::Errno;

use super::segment::{Extent, HEADER_BYTES, extent, gap};
use super::{Sled, io_at, sled_at};
use crate::blocks::{Checked, Error, hold};

/// The size of one read. Some file systems block writes to a file during a direct read.
const READ_BYTES: usize = 256 << 10;
/// The alignment that direct reads need.
const ALIGNMENT_BYTES: usize = 4_096;
/// The number of consecutive reads in which a segment must end early at the same offset to count as damaged.
const READS: usize = 3;
const PROBE_KEY: &[u8] = b"probe";

/// The state of the files when the store was opened.
pub(super) struct Baseline {
    /// The segments that sled had erased, and that have not been seen in use since.
    blank: Mutex<BTreeSet<u64>>,
    /// sled's configuration and snapshot files, with their checksums. sled writes them only when it opens.
    constant: Vec<(PathBuf, u32)>,
}

impl Baseline {
    pub(super) fn read(directory: &Path, log: &File, segment_bytes: usize) -> io::Result<Baseline> {
        let mut blank = BTreeSet::new();
        for index in 0..log.metadata()?.len().div_ceil(segment_bytes as u64) {
            let mut header = [0; HEADER_BYTES];
            let read = log.read_at(&mut header, index * segment_bytes as u64)?;
            if extent(&header[..read], segment_bytes) == Extent::Blank {
                blank.insert(index);
            }
        }
        let mut constant = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name == "conf" || name.starts_with("snap.")) {
                constant.push((entry.path(), crc32fast::hash(&fs::read(entry.path())?)));
            }
        }
        Ok(Baseline { blank: Mutex::new(blank), constant })
    }
}

impl Sled {
    /// Checks one part of the files: part 0 is sled's small files, and each further part is a segment. Returns `None`
    /// after the last part.
    pub(in crate::blocks) fn check(&self, part: u64) -> Result<Option<Checked>, Error> {
        if !self.is_in_place() {
            return Err(Error::Gone(self.path.clone()));
        }
        match part.checked_sub(1) {
            None => self.check_constant_files().map(Some),
            Some(index) => self.check_segment(index),
        }
    }

    fn check_constant_files(&self) -> Result<Checked, Error> {
        // If the log was truncated, this write leaves a hole, which the following parts find.
        self.probe()?;
        let mut checked = Checked::default();
        for (path, crc) in &self.baseline.constant {
            let read = fs::metadata(path).and_then(|metadata| read_uncached(path, 0, metadata.len() as usize));
            match read {
                Ok(bytes) if crc32fast::hash(&bytes) == *crc => checked.bytes += bytes.len() as u64,
                Ok(_) => checked.damage = Some(format!("{} has a wrong checksum", path.display())),
                Err(error) => checked.damage = Some(unreadable(path, error)?),
            }
        }
        Ok(checked)
    }

    /// Checks one segment. Both a damaged segment and one that is being written end early. But after another record has
    /// been flushed, the valid part of a segment that is being written has grown, and that of a damaged segment has
    /// not.
    fn check_segment(&self, index: u64) -> Result<Option<Checked>, Error> {
        let path = self.path.join("sled/db");
        let start = index * self.segment_bytes as u64;
        let (mut checked, mut before) = (Checked::default(), None);
        for _ in 0..READS {
            if before.is_some() {
                self.probe()?;
            }
            let bytes = match read_uncached(&path, start, self.segment_bytes) {
                Ok(bytes) if bytes.is_empty() => return Ok(None),
                Ok(bytes) => bytes,
                Err(error) => return Ok(Some(Checked { damage: Some(unreadable(&path, error)?), ..checked })),
            };
            checked.bytes += bytes.len() as u64;
            let found = extent(&bytes, self.segment_bytes);
            let mut blank = hold(&self.baseline.blank);
            if found != Extent::Blank {
                blank.remove(&index);
            }
            if found == Extent::Full || blank.contains(&index) || before.is_some_and(|before| before != found) {
                return Ok(Some(checked));
            }
            before = Some(found);
        }
        let offset = if let Some(Extent::Until { offset, .. }) = before { offset as u64 } else { 0 };
        checked.damage = Some(format!("{} has an invalid record at byte {}", path.display(), start + offset));
        Ok(Some(checked))
    }

    /// Appends a record to the log, and waits until it and all earlier records are in the file.
    fn probe(&self) -> Result<(), Error> {
        // sled writes nothing if a value stays the same.
        let other = |old: Option<&[u8]>| Some(vec![old.and_then(<[u8]>::first).map_or(0, |old| old.wrapping_add(1))]);
        self.syncs.update_and_fetch(PROBE_KEY, other).map_err(sled_at("write to", &self.path))?;
        let flushed = self.db.flush();
        self.log.failed.fetch_or(flushed.is_err(), Ordering::Relaxed);
        flushed.map(drop).map_err(sled_at("sync", &self.path))
    }
}

/// Returns the offset of the first invalid record that valid ones follow, in the file of a closed database. sled would drop them all.
pub(crate) fn find_gap(file: &File, segment_bytes: usize) -> io::Result<Option<u64>> {
    let (mut start, mut bytes) = (0, Vec::new());
    while file.take(segment_bytes as u64).read_to_end(&mut bytes)? > 0 {
        if let Some(offset) = gap(&bytes, segment_bytes) {
            return Ok(Some(start + offset as u64));
        }
        start += segment_bytes as u64;
        bytes.clear();
    }
    Ok(None)
}

/// Describes a failed read as damage, if the file or the disk caused it. Returns other failures as errors.
pub(crate) fn unreadable(path: &Path, error: io::Error) -> Result<String, Error> {
    match Errno::from_io_error(&error) {
        Some(Errno::IO | Errno::NOENT | Errno::BADMSG) => Ok(format!("cannot read {}: {error}", path.display())),
        _ => Err(io_at("check", path)(error)),
    }
}

/// Reads up to `length` bytes from the disk. Leaves the page cache unchanged if the file system allows that, because
/// the cache may hold the last good copy.
pub(crate) fn read_uncached(path: &Path, start: u64, length: usize) -> io::Result<Vec<u8>> {
    let direct = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty());
    match direct.map_err(io::Error::from).and_then(|file| read_aligned(&file.into(), start, length)) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => {
            let file = File::open(path)?;
            rustix::fs::fadvise(&file, start, (length as u64).try_into().ok(), Advice::DontNeed)?;
            read_aligned(&file, start, length)
        }
        read => read,
    }
}

fn read_aligned(file: &File, start: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; READ_BYTES + ALIGNMENT_BYTES];
    let skipped = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT_BYTES;
    let buffer = &mut buffer[skipped..][..READ_BYTES];
    let before = start as usize % ALIGNMENT_BYTES;
    let (start, length) = (start - before as u64, before + length);
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let read = file.read_at(buffer, start + bytes.len() as u64)?;
        bytes.extend_from_slice(&buffer[..read.min(length - bytes.len())]);
        if read < READ_BYTES {
            break;
        }
    }
    bytes.drain(..before.min(bytes.len()));
    Ok(bytes)
}
