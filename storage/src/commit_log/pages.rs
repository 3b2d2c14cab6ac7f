//! Log files in a store that has only keys and values, such as memory or a simulated disk. Each page of a file is one value, so a
//! power failure tears a record as it does on a real disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use super::record::{self, FILE_NUMBER_MAX};
use super::{FileId, LogFiles};
use crate::blocks::{Blocks, Error, hold, keys};

/// The keys of all pages begin with this.
pub const PAGE_KEY_PREFIX: &[u8] = b"w";
const PAGE_BYTES: usize = 1_024;
/// Files are small, so that short tests fill several.
const FILE_BYTES_MAX: u64 = 32 << 10;

pub(crate) struct Pages {
    blocks: Arc<dyn Blocks>,
    /// The contents of the retired files.
    retired: Mutex<BTreeMap<FileId, Vec<u8>>>,
}

/// If a key and a value are a witness, returns the name of its log and the epoch of the last durable record,
/// which is 0 for a cancellation.
pub fn witnessed<'a>(key: &[u8], value: &'a [u8]) -> Option<(&'a str, u64)> {
    parse_key(key).filter(|(file, _)| file.number == 0)?;
    let (name, last) = record::read_witness(value)?;
    Some((name, if last.label.is_cancellation { 0 } else { last.label.epoch }))
}

fn prefix(file: FileId) -> Vec<u8> {
    [PAGE_KEY_PREFIX, &file.log.to_be_bytes(), &file.number.to_be_bytes()].concat()
}

fn key(file: FileId, page: usize) -> Vec<u8> {
    let page = u16::try_from(page).expect("the size of a record is limited");
    [&prefix(file)[..], &page.to_be_bytes()].concat()
}

fn parse_key(key: &[u8]) -> Option<(FileId, usize)> {
    let (log, rest) = key.strip_prefix(PAGE_KEY_PREFIX)?.split_first_chunk()?;
    let (number, page) = rest.split_first_chunk()?;
    let file = FileId { log: u64::from_be_bytes(*log), number: u64::from_be_bytes(*number) };
    (file.number <= FILE_NUMBER_MAX).then_some((file, u16::from_be_bytes(page.try_into().ok()?).into()))
}

impl Pages {
    pub fn new(blocks: Arc<dyn Blocks>) -> Pages {
        Pages { blocks, retired: Mutex::default() }
    }

    fn remove_pages(&self, file: FileId) -> Result<(), Error> {
        let prefix = prefix(file);
        for key in keys(&*self.blocks, &prefix) {
            self.blocks.remove(&key?)?;
        }
        self.blocks.sync_prefix(&prefix)
    }

    /// Reads these pages of a file, up to the last one that exists.
    fn pages(&self, file: FileId, pages: Range<usize>) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        for page in pages.clone() {
            if let Some(value) = self.blocks.get(&key(file, page))? {
                bytes.resize((page - pages.start) * PAGE_BYTES, 0);
                bytes.extend(value);
            }
        }
        Ok(bytes)
    }
}

impl LogFiles for Pages {
    fn list(&self) -> Result<Vec<FileId>, Error> {
        let mut files = BTreeSet::new();
        for key in keys(&*self.blocks, PAGE_KEY_PREFIX) {
            files.extend(parse_key(&key?).map(|(file, _)| file));
        }
        Ok(files.into_iter().collect())
    }

    fn recover(&self, file: FileId) -> Result<Vec<u8>, Error> {
        let (prefix, mut end) = (prefix(file), 0);
        self.blocks.sync_prefix(&prefix)?;
        for key in keys(&*self.blocks, &prefix) {
            end = parse_key(&key?).map_or(end, |(_, page)| page + 1);
        }
        self.pages(file, 0..end)
    }

    fn read(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let (start, end) = (range.start as usize, range.end as usize);
        let mut bytes = self.pages(file, start / PAGE_BYTES..end.div_ceil(PAGE_BYTES).min(1 << u16::BITS))?;
        // Checked afterwards, because the file may be retired during the read.
        if let Some(retired) = hold(&self.retired).get(&file) {
            return Ok(retired[start.min(retired.len())..end.min(retired.len())].to_vec());
        }
        bytes.drain(..bytes.len().min(start % PAGE_BYTES));
        bytes.truncate(end - start);
        Ok(bytes)
    }

    fn append(&self, file: FileId, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        let (first, kept) = (offset as usize / PAGE_BYTES, offset as usize % PAGE_BYTES);
        let mut all = if kept > 0 { self.pages(file, first..first + 1)? } else { Vec::new() };
        all.resize(kept, 0);
        all.extend_from_slice(bytes);
        for (page, value) in (first..).zip(all.chunks(PAGE_BYTES)) {
            self.blocks.put(&key(file, page), value)?;
        }
        self.blocks.sync_prefix(&prefix(file))
    }

    fn witness(&self, file: FileId, bytes: &[u8]) -> Result<(), Error> {
        self.blocks.put(&key(file, 0), bytes)
    }

    fn retire(&self, file: FileId) -> Result<(), Error> {
        let bytes = self.recover(file)?;
        // An earlier attempt may have removed some of the pages.
        hold(&self.retired).entry(file).or_insert(bytes);
        self.remove_pages(file)
    }

    fn remove(&self, file: FileId) -> Result<(), Error> {
        hold(&self.retired).remove(&file);
        self.remove_pages(file)
    }

    fn file_bytes_max(&self) -> u64 {
        FILE_BYTES_MAX
    }
}
